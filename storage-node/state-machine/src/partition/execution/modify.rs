//! Native changes that depend on the current value. They share their rules with Redis commands: see
//! [`redis_commands::values`].

use bytes::Bytes;
use proto::failure;
use proto::v1::lifetime::Lasts;
use proto::v1::modify_request::Change;
use proto::v1::renew::Only;
use proto::v1::{
    ContentKind, CopyRequest, CopyResponse, Failure, Lifetime, ModifyRequest, ModifyResponse, Reason, Renew,
    Replace,
};
use redis_commands::values::{self, DECIMAL_WORK_BYTES, DeadlineCondition, ValueError};

use super::draft::JSON_WORK_PER_BYTE;
use super::meter::{Cost, MeteredResult, Stop};
use super::native::{NativeUnit, check, require, version_of};
use crate::item::StoredItem;
use crate::partition::operations::unsuitable;
use crate::partition::patching::Patch;

/// A patch mostly moves bytes, which is faster than decoding a tree node.
const PATCHED_BYTES_PER_WORK: usize = 4;

impl NativeUnit<'_> {
    /// Changes an item depending on its current value.
    pub(crate) fn modify(&mut self, modify: &ModifyRequest) -> MeteredResult<ModifyResponse> {
        let change = modify.change.as_ref().ok_or_else(|| failure::invalid("a modify needs a change"))?;
        let current = self.store.item(&modify.key)?;
        let uses_value = modify.returns_before() || !matches!(change, Change::Replace(_) | Change::Renew(_));
        if uses_value && current.as_ref().is_some_and(|item| item.content.is_collection()) {
            return Err(unsuitable(Reason::WrongType).into());
        }
        check(modify.condition, current.as_ref())?;
        let before = current.clone().filter(|_| modify.returns_before());
        if let Some(item) = &before {
            self.count_read(&modify.key, item.value.len())?;
        }
        let before = before.map(|item| item.into_item(modify.key.clone(), self.store.now_ms()));
        Ok(ModifyResponse { before, ..self.change(&modify.key, change, current)? })
    }

    /// Copies or renames an item within the partition.
    pub(crate) fn copy(&mut self, copy: &CopyRequest) -> MeteredResult<CopyResponse> {
        let missing = || Failure::new(Reason::NoSuchKey, "the source of the copy does not exist");
        let item = self.store.item(&copy.source)?.ok_or_else(missing)?;
        if item.content.is_collection() {
            return Err(unsuitable(Reason::WrongType).into());
        }
        if !copy.replace {
            let destination = self.store.item(&copy.destination)?;
            require(destination.is_none(), destination.as_ref())?;
        }
        if copy.source == copy.destination {
            return Ok(CopyResponse { version: item.version });
        }
        if copy.remove_source {
            self.store.delete(&copy.source)?;
        }
        Ok(CopyResponse { version: self.store.copy(&copy.destination, item)? })
    }

    fn change(
        &mut self,
        key: &Bytes,
        change: &Change,
        current: Option<StoredItem>,
    ) -> MeteredResult<ModifyResponse> {
        let max_bytes = usize::try_from(self.environment.max_value_bytes).unwrap_or(usize::MAX);
        let old = current.as_ref().map(|item| &item.value[..]);
        let mut content = current.as_ref().map_or(ContentKind::Bytes, |item| item.content);
        let mut number = 0;
        let mut decimal = String::new();
        let value = match change {
            Change::Replace(replace) => return self.replace(key, replace, current.as_ref()),
            Change::Renew(renew) => return self.renew(key, renew, current),
            Change::Take(_) => return self.take(key, current.is_some()),
            Change::Add(by) => {
                number = values::add_integer(old, *by)?;
                number.to_string().into()
            }
            Change::AddDecimal(by) => {
                self.store.meter.charge(DECIMAL_WORK_BYTES)?;
                decimal = values::add_decimal(old, by.as_bytes(), max_bytes)?;
                decimal.clone().into()
            }
            Change::Append(more) => values::append(old.unwrap_or_default(), more, max_bytes)?,
            Change::Overwrite(part) if part.value.is_empty() => return Ok(unchanged(current.as_ref())),
            Change::Overwrite(part) => {
                let offset = usize::try_from(part.offset).unwrap_or(usize::MAX);
                values::overwrite(old.unwrap_or_default(), offset, &part.value, max_bytes)?
            }
            Change::MergePatch(text) | Change::JsonPatch(text) => {
                self.store.meter.charge(JSON_WORK_PER_BYTE * (text.len() + old.map_or(0, <[u8]>::len)))?;
                content = ContentKind::Json;
                self.patch(&Patch::parse(change)?, old, max_bytes)?
            }
        };
        // An existing item keeps its deadline.
        let expires_at_ms =
            current.map_or(self.deadline_after(self.environment.default_ttl_ms), |item| item.expires_at_ms);
        let response = self.write(key, StoredItem { version: 0, expires_at_ms, content, value })?;
        Ok(ModifyResponse { number, decimal, ..response })
    }

    /// The work of a patch counts also if it fails.
    fn patch(&mut self, patch: &Patch<'_>, value: Option<&[u8]>, max_bytes: usize) -> MeteredResult<Bytes> {
        let memory_bytes = patch.max_memory_bytes(value.unwrap_or_default(), max_bytes);
        let work_bytes = patch.operations().saturating_mul(memory_bytes) / PATCHED_BYTES_PER_WORK;
        self.store.meter.announce(Cost { work_bytes, memory_bytes })?;
        let mut moved_bytes = 0;
        let patched = patch.apply(value, max_bytes, &mut moved_bytes);
        self.store.meter.charge(moved_bytes / PATCHED_BYTES_PER_WORK)?;
        Ok(patched?)
    }

    fn replace(
        &mut self,
        key: &Bytes,
        replace: &Replace,
        current: Option<&StoredItem>,
    ) -> MeteredResult<ModifyResponse> {
        let expires_at_ms = self.deadline(replace.lifetime, current.map_or(0, |item| item.expires_at_ms));
        let value = replace.value.clone();
        self.write(key, StoredItem { version: 0, expires_at_ms, content: replace.content(), value })
    }

    fn take(&mut self, key: &Bytes, exists: bool) -> MeteredResult<ModifyResponse> {
        if exists {
            self.store.delete(key)?;
        }
        Ok(ModifyResponse::default())
    }

    fn renew(
        &mut self,
        key: &Bytes,
        renew: &Renew,
        current: Option<StoredItem>,
    ) -> MeteredResult<ModifyResponse> {
        let item = current.ok_or_else(|| failure::condition_not_met(0))?;
        let expires_at_ms = self.deadline(renew.lifetime, item.expires_at_ms);
        let conditions: &[_] = match renew.only() {
            Only::Unspecified => &[],
            Only::IfNoTtl => &[DeadlineCondition::HasNone],
            Only::IfTtl => &[DeadlineCondition::HasOne],
            Only::IfLater => &[DeadlineCondition::Later],
            Only::IfEarlier => &[DeadlineCondition::Earlier],
            Only::IfTtlAndEarlier => &[DeadlineCondition::HasOne, DeadlineCondition::Earlier],
        };
        let holds = conditions.iter().all(|condition| condition.holds(item.expires_at_ms, expires_at_ms));
        require(holds, Some(&item))?;
        if renew.keep_version {
            let renewed = self.store.set_deadline(key, item, expires_at_ms)?;
            return Ok(unchanged(Some(&renewed)));
        }
        self.write(key, StoredItem { expires_at_ms, ..item })
    }

    fn write(&mut self, key: &Bytes, item: StoredItem) -> MeteredResult<ModifyResponse> {
        let size = item.size();
        let version = self.store.put(key, item)?;
        Ok(ModifyResponse { version, size, ..ModifyResponse::default() })
    }

    /// The deadline of an item with this lifetime; 0: it never expires.
    fn deadline(&self, lifetime: Option<Lifetime>, before_ms: u64) -> u64 {
        match lifetime.and_then(|lifetime| lifetime.lasts) {
            Some(Lasts::TtlMs(ttl_ms)) => self.store.now_ms().saturating_add(ttl_ms),
            // Time 0 is in the past too, but a deadline of 0 would mean that the item never expires.
            Some(Lasts::ExpiresAtMs(until_ms)) => until_ms.max(1),
            Some(Lasts::Unchanged(_)) => before_ms,
            Some(Lasts::NoExpiry(_)) => 0,
            None => self.deadline_after(self.environment.default_ttl_ms),
        }
    }
}

impl From<ValueError> for Stop {
    fn from(error: ValueError) -> Self {
        Self::Rejected(unsuitable(match error {
            ValueError::NotAnInteger => Reason::NotAnInteger,
            ValueError::NotANumber => Reason::NotANumber,
            ValueError::Overflow => Reason::Overflow,
            ValueError::NotFinite => Reason::NotFinite,
            ValueError::TooLong(_) => Reason::ResultTooLarge,
        }))
    }
}

fn unchanged(current: Option<&StoredItem>) -> ModifyResponse {
    ModifyResponse {
        version: version_of(current),
        size: current.map_or(0, StoredItem::size),
        ..ModifyResponse::default()
    }
}

#[cfg(test)]
mod tests;
