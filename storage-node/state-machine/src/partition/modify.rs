//! Changes that depend on the current value. They are evaluated when they are applied, so no other
//! write comes between the read and the write.

use bytes::{Bytes, BytesMut};
use commands::arguments::parse_integer;
use commands::decimal::Decimal;
use proto::v1::modify_request::Change;
use proto::v1::renew::Only;
use proto::v1::{
    ContentKind, CopyRequest, CopyResponse, Failure, Item, Lifetime, ModifyRequest, ModifyResponse, Reason,
    Renew, Replace, lifetime::Lasts,
};
use proto::{ResultKind, failure};

use super::operations::{Evaluation, holds, version_of};
use super::patching;
use crate::engine::StateResult;
use crate::item::StoredItem;

/// The response to a change, or the reason why nothing was changed.
type ModifyResult = Result<ModifyResponse, Failure>;

impl Evaluation<'_> {
    /// Changes an item depending on its current value.
    pub(super) fn modify(&mut self, modify: ModifyRequest) -> StateResult<ResultKind> {
        let max_bytes = usize::try_from(modify.max_bytes).unwrap_or(usize::MAX);
        let ModifyRequest { key, change, return_before, default_ttl_ms, condition, .. } = modify;
        let current = self.item(&key)?;
        let uses_value =
            return_before || !matches!(change, Some(Change::Replace(_) | Change::Take(_) | Change::Renew(_)));
        if uses_value && current.as_ref().is_some_and(|item| item.collection().is_some()) {
            return Ok(unsuitable(Reason::WrongType).into());
        }
        let before = match (&current, return_before) {
            (Some(item), true) => match self.show(&key, item.clone()) {
                Ok(shown) => Some(shown),
                Err(refused) => return Ok(refused.into()),
            },
            _ => None,
        };
        let met = condition.as_ref().is_none_or(|condition| holds(condition, current.as_ref()));
        self.require(met);
        let changed = match change {
            Some(change) if met => self.apply_change(key, change, current, max_bytes, default_ttl_ms)?,
            Some(_) => Ok(unchanged(current.as_ref())),
            None => Err(unknown_change()),
        };
        Ok(match changed {
            Ok(response) => ModifyResponse { before, ..response }.into(),
            Err(refused) => refused.into(),
        })
    }

    fn apply_change(
        &mut self,
        key: Bytes,
        change: Change,
        current: Option<StoredItem>,
        max_bytes: usize,
        default_ttl_ms: u64,
    ) -> StateResult<ModifyResult> {
        match change {
            Change::Replace(replace) => self.replace(key, replace, current.as_ref()),
            Change::Take(_) => self.take(key, current.as_ref()).map(Ok),
            Change::Renew(renew) => self.renew(key, &renew, current).map(Ok),
            Change::Add(by) => match add_integer(current.as_ref(), by) {
                Ok(number) => {
                    let changed = self.rewrite(key, current, default_ttl_ms, number.to_string().into())?;
                    Ok(changed.map(|response| ModifyResponse { number, ..response }))
                }
                Err(why) => Ok(Err(unsuitable(why))),
            },
            Change::AddDecimal(by) => match add_decimal(current.as_ref(), by.as_bytes()) {
                Ok(decimal) if decimal.len() <= max_bytes => {
                    let changed = self.rewrite(key, current, default_ttl_ms, decimal.clone().into())?;
                    Ok(changed.map(|response| ModifyResponse { decimal, ..response }))
                }
                Ok(_) => Ok(Err(unsuitable(Reason::ResultTooLarge))),
                Err(why) => Ok(Err(unsuitable(why))),
            },
            Change::Append(more) => {
                let value = current.as_ref().map(|item| item.value.clone()).unwrap_or_default();
                if value.len() + more.len() > max_bytes {
                    return Ok(Err(unsuitable(Reason::ResultTooLarge)));
                }
                let mut longer = BytesMut::with_capacity(value.len() + more.len());
                longer.extend_from_slice(&value);
                longer.extend_from_slice(&more);
                self.rewrite(key, current, default_ttl_ms, longer.freeze())
            }
            Change::Overwrite(over) => {
                let offset = usize::try_from(over.offset).unwrap_or(usize::MAX);
                match overwrite(current.as_ref(), offset, &over.value, max_bytes) {
                    Ok(Some(value)) => self.rewrite(key, current, default_ttl_ms, value),
                    Ok(None) => Ok(Ok(unchanged(current.as_ref()))),
                    Err(why) => Ok(Err(unsuitable(why))),
                }
            }
            Change::MergePatch(_) | Change::JsonPatch(_) => {
                match patching::patched(current.as_ref(), &change, max_bytes) {
                    Ok(value) => {
                        let mut item = self.with_value(current, default_ttl_ms, value);
                        item.content = ContentKind::Json;
                        self.write(key, item)
                    }
                    Err(refused) => Ok(Err(refused)),
                }
            }
        }
    }

    /// Copies or renames an item within the partition.
    pub(super) fn copy(&mut self, copy: CopyRequest) -> StateResult<ResultKind> {
        match self.item(&copy.from)? {
            Some(item) if item.collection().is_some() => Ok(unsuitable(Reason::WrongType).into()),
            source => self.copy_item(copy, source).map(Into::into),
        }
    }

    fn copy_item(&mut self, copy: CopyRequest, source: Option<StoredItem>) -> StateResult<CopyResponse> {
        let Some(item) = source else {
            self.require(false);
            return Ok(CopyResponse { source_absent: true, ..CopyResponse::default() });
        };
        if copy.from == copy.to {
            return Ok(CopyResponse {
                applied: self.require(copy.replace),
                version: item.version,
                ..CopyResponse::default()
            });
        }
        if !self.require(copy.replace || self.item(&copy.to)?.is_none()) {
            return Ok(CopyResponse::default());
        }
        if copy.remove_source {
            self.next_version();
            self.set(copy.from, None)?;
        }
        let version = self.next_version();
        self.set(copy.to, Some(StoredItem { version, ..item }))?;
        Ok(CopyResponse { applied: true, source_absent: false, version })
    }

    fn replace(
        &mut self,
        key: Bytes,
        replace: Replace,
        current: Option<&StoredItem>,
    ) -> StateResult<ModifyResult> {
        if !self.require(replace.condition.as_ref().is_none_or(|condition| holds(condition, current))) {
            return Ok(Ok(unchanged(current)));
        }
        let content = replace.content();
        let expires_at_ms = match &replace.lifetime {
            None => 0,
            Some(lifetime) => self.deadline(lifetime, current.map_or(0, |item| item.expires_at_ms)),
        };
        self.write(key, StoredItem { version: 0, expires_at_ms, content, value: replace.value })
    }

    fn take(&mut self, key: Bytes, current: Option<&StoredItem>) -> StateResult<ModifyResponse> {
        if current.is_none() {
            return Ok(ModifyResponse::default());
        }
        self.next_version();
        self.set(key, None)?;
        Ok(ModifyResponse { applied: true, ..ModifyResponse::default() })
    }

    fn renew(
        &mut self,
        key: Bytes,
        renew: &Renew,
        current: Option<StoredItem>,
    ) -> StateResult<ModifyResponse> {
        self.require(current.is_some());
        let Some(item) = current else { return Ok(ModifyResponse::default()) };
        let lifetime = renew.lifetime.unwrap_or_default();
        let expires_at_ms = self.deadline(&lifetime, item.expires_at_ms);
        let or_never = |expires_at_ms: u64| if expires_at_ms == 0 { u64::MAX } else { expires_at_ms };
        let applies = match renew.only() {
            Only::Always => true,
            Only::IfNoTtl => item.expires_at_ms == 0,
            Only::IfTtl => item.expires_at_ms > 0,
            Only::IfLater => or_never(expires_at_ms) > or_never(item.expires_at_ms),
            Only::IfEarlier => or_never(expires_at_ms) < or_never(item.expires_at_ms),
            Only::IfTtlAndEarlier => item.expires_at_ms > 0 && or_never(expires_at_ms) < item.expires_at_ms,
        };
        if !self.require(applies) {
            return Ok(unchanged(Some(&item)));
        }
        if renew.keep_version {
            let renewed = self.renew_quietly(key, item, expires_at_ms)?;
            return Ok(ModifyResponse { applied: true, ..unchanged(Some(&renewed)) });
        }
        self.write_unchecked(key, StoredItem { expires_at_ms, ..item })
    }

    /// Writes the item with another value.
    fn rewrite(
        &mut self,
        key: Bytes,
        current: Option<StoredItem>,
        default_ttl_ms: u64,
        value: Bytes,
    ) -> StateResult<ModifyResult> {
        let item = self.with_value(current, default_ttl_ms, value);
        self.write(key, item)
    }

    /// An existing item keeps its deadline. A new one gets the table's default TTL.
    fn with_value(&self, current: Option<StoredItem>, default_ttl_ms: u64, value: Bytes) -> StoredItem {
        match current {
            Some(item) => StoredItem { value, ..item },
            None => {
                let expires_at_ms = match default_ttl_ms {
                    0 => 0,
                    ttl_ms => self.progress.clock_ms.saturating_add(ttl_ms),
                };
                StoredItem { version: 0, expires_at_ms, content: ContentKind::Bytes, value }
            }
        }
    }

    /// Writes an item if its value meets the table's constraint.
    fn write(&mut self, key: Bytes, item: StoredItem) -> StateResult<ModifyResult> {
        match self.constraint.check(&item.value) {
            Ok(()) => self.write_unchecked(key, item).map(Ok),
            Err(refused) => Ok(Err(refused)),
        }
    }

    /// Writes an item with a new version. If it has expired already, it is removed instead.
    fn write_unchecked(&mut self, key: Bytes, item: StoredItem) -> StateResult<ModifyResponse> {
        let version = self.next_version();
        let size = item.value.len() as u64;
        let ended = item.is_due(self.progress.clock_ms);
        self.set(key, (!ended).then_some(StoredItem { version, ..item }))?;
        Ok(ModifyResponse { applied: true, version, size, ..ModifyResponse::default() })
    }

    /// The deadline of an item with this lifetime; 0: it never expires.
    fn deadline(&self, lifetime: &Lifetime, before_ms: u64) -> u64 {
        match lifetime.lasts {
            Some(Lasts::TtlMs(ttl_ms)) => self.progress.clock_ms.saturating_add(ttl_ms),
            // Time 0 is in the past too, but a deadline of 0 would mean that the item never
            // expires.
            Some(Lasts::ExpiresAtMs(until_ms)) => until_ms.max(1),
            Some(Lasts::Unchanged(_)) => before_ms,
            Some(Lasts::NoExpiry(_)) | None => 0,
        }
    }

    fn show(&mut self, key: &Bytes, item: StoredItem) -> Result<Item, Failure> {
        self.take_read_budget(item.value.len())?;
        Ok(item.into_item(key.clone(), self.progress.clock_ms))
    }
}

fn unchanged(current: Option<&StoredItem>) -> ModifyResponse {
    ModifyResponse {
        applied: false,
        version: version_of(current),
        size: current.map_or(0, |item| item.value.len() as u64),
        ..ModifyResponse::default()
    }
}

fn add_integer(current: Option<&StoredItem>, by: i64) -> Result<i64, Reason> {
    let number = match current {
        Some(item) => parse_integer(&item.value).ok_or(Reason::NotAnInteger)?,
        None => 0,
    };
    number.checked_add(by).ok_or(Reason::Overflow)
}

fn add_decimal(current: Option<&StoredItem>, by: &[u8]) -> Result<String, Reason> {
    let number = match current {
        Some(item) => Decimal::parse(&item.value).ok_or(Reason::NotANumber)?,
        None => Decimal::parse(b"0").ok_or(Reason::NotANumber)?,
    };
    let by = Decimal::parse(by).ok_or(Reason::NotANumber)?;
    number.add(&by).map(|sum| sum.show()).ok_or(Reason::NotFinite)
}

/// The value with a part overwritten; `None` if that changes nothing.
fn overwrite(
    current: Option<&StoredItem>,
    offset: usize,
    part: &[u8],
    most: usize,
) -> Result<Option<Bytes>, Reason> {
    if part.is_empty() {
        return Ok(None);
    }
    let end = offset.checked_add(part.len()).filter(|end| *end <= most).ok_or(Reason::ResultTooLarge)?;
    let mut value = current.map(|item| item.value.to_vec()).unwrap_or_default();
    value.resize(value.len().max(end), 0);
    if let Some(target) = value.get_mut(offset..end) {
        target.copy_from_slice(part);
    }
    Ok(Some(value.into()))
}

fn unknown_change() -> Failure {
    failure::invalid("this node does not know this kind of change")
}

pub(super) fn unsuitable(reason: Reason) -> Failure {
    let message = match reason {
        Reason::NotAnInteger => "the value is not a 64-bit integer",
        Reason::NotANumber => "the value is not a number",
        Reason::Overflow => "the sum does not fit into a 64-bit integer",
        Reason::NotFinite => "the sum is not finite",
        Reason::ResultTooLarge => "the new value would exceed the size limit",
        Reason::WrongType => "the key holds a collection: use Redis commands for its elements",
        _ => "the value has the wrong type for this operation",
    };
    Failure::new(reason, message)
}

#[cfg(test)]
mod tests;
