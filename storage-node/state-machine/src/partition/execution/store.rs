//! The keys of a partition, as one command or transaction sees them.

use bytes::Bytes;
use commands::{Error, Item, Kind, Reply, Result, Store};
use placement::{Bucket, Slot};
use proto::failure;
use proto::v1::error_detail::Detail;
use proto::v1::{ContentKind, ExecuteEnvironment, Failure, WatchedKey};

use super::draft::Draft;
use super::{Interruption, MAX_RESULT_BYTES, ReadView, Unit, too_large};
use crate::engine::{StateError, StateResult};
use crate::item::{self, StoredItem};
use crate::keys::{self, KeyRange};
use crate::partition::operations::is_worth_a_touch;
use crate::partition::overlay::read_item;
use crate::partition::removals::Removals;

/// The work of a command or transaction, as bytes that are read. It delays all writes to the partition.
const MAX_WORK_BYTES: usize = 256 << 20;
/// The same on a thread that must not block.
const MAX_WORK_BYTES_WITHOUT_BLOCKING: usize = 512 << 10;
/// The work of finding a record.
const LOOKUP_BYTES: usize = 512;
/// A value is only copied, which is faster than decoding a page.
const COPIED_BYTES_PER_WORK: usize = 8;

/// A store for one unit. If it is dropped without a commit, its changes are rolled back.
pub(super) struct PartitionStore<'a> {
    view: ReadView<'a>,
    environment: &'a ExecuteEnvironment,
    /// None for a read.
    draft: Option<&'a mut Draft>,
    /// The only slot that may be used.
    slot: Option<Slot>,
    /// The key that was last read for a write, and the page count of its item.
    last_read: Option<(Bytes, u64)>,
    work_bytes: usize,
    interruption: Option<Interruption>,
}

impl<'a> PartitionStore<'a> {
    pub fn for_read(view: ReadView<'a>, unit: Unit<'a>) -> std::result::Result<Self, Interruption> {
        let (environment, slot) = (unit.environment, unit.slot(view.descriptor)?);
        Ok(Self { view, environment, draft: None, slot, last_read: None, work_bytes: 0, interruption: None })
    }

    pub fn for_write(
        view: ReadView<'a>,
        unit: Unit<'a>,
        draft: &'a mut Draft,
    ) -> std::result::Result<Self, Interruption> {
        let mut store = Self::for_read(view, unit)?;
        draft.begin();
        store.draft = Some(draft);
        Ok(store)
    }

    pub fn commit(&mut self) {
        self.draft.take().into_iter().for_each(Draft::commit);
    }

    pub fn roll_back(&mut self) {
        self.draft.take().into_iter().for_each(Draft::roll_back);
    }

    /// The size of the changes so far.
    pub fn effect_bytes(&self) -> usize {
        self.draft.as_ref().map_or(0, |draft| draft.uncommitted_bytes())
    }

    /// The reason for `Error::Interrupted`.
    pub fn take_interruption(&mut self) -> Interruption {
        self.interruption.take().unwrap_or(Interruption::NeedsWrite)
    }

    /// The version of a key, or 0 if it is absent, and the revision of the partition.
    pub fn version(&mut self, key: &Bytes) -> Result<(u64, u64)> {
        Ok((self.live_item(key)?.map_or(0, |item| item.version), self.view.revision))
    }

    /// Whether a key has changed since it was watched. In doubt it has.
    pub fn has_changed(&mut self, watched: &WatchedKey, removals: &Removals) -> Result<bool> {
        let WatchedKey { key, version, revision } = watched;
        Ok(match self.stored_item(key)? {
            Some(item) if !item.is_due(self.now_ms()) => item.version != *version,
            _ if *version > 0 => true,
            Some(expired) => expired.version > *revision,
            None => {
                removals.may_have_removed(key, *revision)
                    || self.draft.as_ref().is_some_and(|draft| draft.has_removed(key, *revision))
            }
        })
    }

    fn interrupt(&mut self, interruption: Interruption) -> Error {
        self.interruption = Some(interruption);
        Error::Interrupted
    }

    fn checked<T>(&mut self, result: StateResult<T>) -> Result<T> {
        result.map_err(|error| self.interrupt(Interruption::State(error)))
    }

    fn draft(&mut self) -> Result<&mut Draft> {
        if self.draft.is_none() {
            self.interruption = Some(Interruption::NeedsWrite);
        }
        self.draft.as_deref_mut().ok_or(Error::Interrupted)
    }

    /// The bucket of a key that the unit may use. The node has checked the keys that it knows.
    fn bucket_of(&self, key: &[u8]) -> Result<Bucket> {
        let limit = self.environment.max_key_bytes;
        if key.is_empty() || key.len() as u64 > limit {
            return Err(Error::over_limit(format!("a key has 1 to {limit} bytes")));
        }
        let slot = Slot::of_key(key);
        if self.slot.is_some_and(|only| only != slot) {
            return Err(cross_slot());
        }
        Ok(self.view.descriptor.bucket_count.bucket_of(slot))
    }

    /// The item of a key, even if it has expired.
    fn stored_item(&mut self, key: &Bytes) -> Result<Option<StoredItem>> {
        let (table, bucket, state) = (self.view.descriptor.table, self.bucket_of(key)?, self.view.state);
        let item = match &self.draft {
            Some(draft) => draft.overlay().get(key, bucket, table, state),
            None => read_item(state, table, bucket, key),
        };
        let item = self.checked(item)?;
        if self.draft.is_some() {
            self.last_read = Some((key.clone(), item.as_ref().map_or(0, StoredItem::page_count)));
        }
        // One large value is no reason to read it again on another thread.
        let is_exempt = self.view.must_not_block && self.work_bytes < LOOKUP_BYTES;
        let value_bytes = item.as_ref().filter(|_| !is_exempt).map_or(0, |item| item.value.len());
        self.charge(LOOKUP_BYTES + value_bytes / COPIED_BYTES_PER_WORK)?;
        Ok(item)
    }

    fn live_item(&mut self, key: &Bytes) -> Result<Option<StoredItem>> {
        let Some(item) = self.stored_item(key)? else { return Ok(None) };
        Ok(self.is_live(item.expires_at_ms)?.then_some(item))
    }

    fn is_live(&mut self, expires_at_ms: u64) -> Result<bool> {
        let is_due = item::is_due(expires_at_ms, self.view.clocks.partition_ms);
        if !is_due && item::is_due(expires_at_ms, self.view.clocks.leader_ms) {
            return Err(self.interrupt(Interruption::Expiring));
        }
        Ok(!is_due)
    }

    /// The error for a write that the table rejects. It names no key that the caller may not read.
    fn rejection(&self, failure: Failure) -> Error {
        let readable = super::granted(self.environment, &self.environment.readable);
        Error::Aborted(Reply::err(match failure.details() {
            Some(Detail::UniqueViolation(violation)) if !commands::has_prefix(&violation.key, readable) => {
                failure::unique_violation(&violation.index, Bytes::new()).message
            }
            _ => failure.message,
        }))
    }

    fn check_effects(&self) -> Result<()> {
        if self.effect_bytes() > MAX_RESULT_BYTES { Err(too_large()) } else { Ok(()) }
    }
}

impl Store for PartitionStore<'_> {
    fn now_ms(&self) -> u64 {
        self.view.clocks.leader_ms
    }

    fn get(&mut self, key: &Bytes) -> Result<Option<Item>> {
        Ok(self.live_item(key)?.map(item_of))
    }

    fn set(&mut self, key: &Bytes, item: Option<Item>) -> Result<()> {
        let (bucket, view) = (self.bucket_of(key)?, self.view);
        self.charge(LOOKUP_BYTES + item.as_ref().map_or(0, |item| item.value.len()))?;
        let item = item.map(stored_item_of).filter(|item| !item.is_due(view.clocks.leader_ms));
        let replaced_page_count = self.last_read.take_if(|(read, _)| read == key).map(|(_, count)| count);
        let written = self.draft()?.write(key, bucket, item, replaced_page_count, view);
        self.checked(written)?.map_err(|failure| self.rejection(failure))?;
        self.check_effects()
    }

    fn touch(&mut self, key: &Bytes) -> Result<()> {
        let (touch_ms, view) = (self.environment.touch_ms, self.view);
        let item = if touch_ms > 0 { self.live_item(key)? } else { None };
        let now_ms = view.clocks.leader_ms;
        let is_worth_it = |item: &StoredItem| {
            item.expires_at_ms > 0 && is_worth_a_touch(item.expires_at_ms - now_ms, touch_ms)
        };
        if let Some(item) = item.filter(is_worth_it) {
            let bucket = self.bucket_of(key)?;
            self.draft()?.renew(
                key,
                bucket,
                StoredItem { expires_at_ms: now_ms.saturating_add(touch_ms), ..item },
            );
        }
        self.check_effects()
    }

    fn page(&mut self, key: &Bytes, number: u64) -> Result<Bytes> {
        let page = match self.draft.as_ref().and_then(|draft| draft.page(key, number)) {
            Some(pending) => pending,
            None => {
                let stored = self.view.state.get(&keys::page(
                    self.view.descriptor.table,
                    self.bucket_of(key)?,
                    key,
                    number,
                ));
                self.checked(stored)?
            }
        };
        let page = page.ok_or_else(|| self.damaged(key))?;
        self.charge(LOOKUP_BYTES + page.len())?;
        Ok(page)
    }

    fn set_page(&mut self, key: &Bytes, number: u64, page: Option<Bytes>) -> Result<()> {
        self.bucket_of(key)?;
        self.charge(LOOKUP_BYTES + page.as_ref().map_or(0, Bytes::len))?;
        self.draft()?.write_page(key, number, page);
        self.check_effects()
    }

    fn keys(&mut self, prefix: &[u8]) -> Result<Vec<Bytes>> {
        if self.slot.is_some() {
            return Err(cross_slot());
        }
        let (descriptor, state) = (self.view.descriptor, self.view.state);
        let mut deadlines = std::collections::BTreeMap::new();
        for bucket in descriptor.buckets.iter() {
            let start = keys::item(descriptor.table, bucket, prefix);
            let range = KeyRange { start: start.clone(), end: keys::items_of(descriptor.table, bucket).end };
            let mut items = self.checked(state.iterate(&range, false))?;
            while let Some((key, value)) = items.current().filter(|(key, _)| key.starts_with(&start)) {
                let key = Bytes::copy_from_slice(keys::user_key(key));
                // Each key counts for more than its work, because it stays in memory.
                self.charge(LOOKUP_BYTES + 4 * key.len() + value.len())?;
                let (_, expires_at_ms) = StoredItem::decode_head(value).map_err(|_| self.damaged(&key))?;
                deadlines.insert(key, Some(expires_at_ms));
                self.checked(items.advance())?;
            }
        }
        let pending = self.draft.iter().flat_map(|draft| draft.overlay().items());
        let pending = pending.filter(|(key, _)| key.starts_with(prefix));
        deadlines.extend(pending.map(|(key, item)| (key.clone(), item.map(|item| item.expires_at_ms))));
        let mut found = Vec::new();
        for (key, expires_at_ms) in deadlines {
            if expires_at_ms.map(|expires_at_ms| self.is_live(expires_at_ms)).transpose()? == Some(true) {
                found.push(key);
            }
        }
        Ok(found)
    }

    fn charge(&mut self, bytes: usize) -> Result<()> {
        self.work_bytes = self.work_bytes.saturating_add(bytes);
        if self.view.must_not_block && self.work_bytes > MAX_WORK_BYTES_WITHOUT_BLOCKING {
            return Err(self.interrupt(Interruption::State(StateError::WouldBlock)));
        }
        if self.work_bytes > MAX_WORK_BYTES {
            return Err(Error::over_limit(
                "the command would delay other requests for too long; nothing was done: use fewer keys or elements at once",
            ));
        }
        Ok(())
    }

    fn damaged(&mut self, key: &Bytes) -> Error {
        let what =
            format!("a collection in slot {} of table {}", Slot::of_key(key), self.view.descriptor.table);
        self.interrupt(Interruption::State(StateError::Damaged {
            what,
            why: "a page is missing or invalid".to_owned(),
        }))
    }
}

impl Drop for PartitionStore<'_> {
    fn drop(&mut self) {
        self.roll_back();
    }
}

const COLLECTIONS: [(Kind, ContentKind); 5] = [
    (Kind::Hash, ContentKind::Hash),
    (Kind::List, ContentKind::List),
    (Kind::Set, ContentKind::Set),
    (Kind::SortedSet, ContentKind::SortedSet),
    (Kind::Stream, ContentKind::Stream),
];

/// The Redis type of an item.
pub fn kind_of(content: ContentKind) -> Kind {
    COLLECTIONS.iter().find(|(_, other)| *other == content).map_or(Kind::String, |(kind, _)| *kind)
}

fn item_of(stored: StoredItem) -> Item {
    let kind = kind_of(stored.content);
    let content = if kind == Kind::String { stored.content as u8 } else { 0 };
    Item { kind, expires_at_ms: stored.expires_at_ms, value: stored.value, content }
}

/// The item without a version.
fn stored_item_of(item: Item) -> StoredItem {
    let content = match COLLECTIONS.iter().find(|(kind, _)| *kind == item.kind) {
        Some((_, content)) => *content,
        None => ContentKind::try_from(i32::from(item.content)).unwrap_or_default(),
    };
    StoredItem { version: 0, expires_at_ms: item.expires_at_ms, content, value: item.value }
}

fn cross_slot() -> Error {
    let remedies = failure::cross_slot().message;
    Error::Aborted(Reply::Error(format!(
        "CROSSSLOT a key is not in the slot of the declared keys: {remedies}"
    )))
}
