//! The operations that a log entry may hold, evaluated where they are applied.

use bytes::Bytes;
use placement::{Bucket, BucketRange};
use proto::v1::{
    ClearRequest, ClearResponse, Condition, DeleteRequest, DeleteResponse, ExistsResponse, Failure,
    GetRequest, GetResponse, Limit, OverLimit, PutRequest, PutResponse, Reason, Result as OperationResult,
    WrongEpoch, condition::Is, error_detail::Detail,
};
use proto::{OperationKind, ResultKind, failure};

use super::descriptor::Descriptor;
use super::history::History;
use super::indexes::{Indexes, PartitionView, Replacement};
use super::overlay::Overlay;
use super::parts;
use super::progress::Progress;
use super::rewrites;
use super::value_constraint::ValueConstraint;
use crate::change::{ChangeKind, StoredChange};
use crate::engine::{StateResult, StateView};
use crate::item::StoredItem;
use crate::keys;
use crate::pages::{PageChange, PagesOf};

/// Limit on the bytes of values that one batch or transaction may read.
pub const MAX_OPERATION_READ_BYTES: usize = 16 << 20;
/// Limit for all operations of one entry: their results are in memory at the same time. Both limits
/// are part of the format, because every replica must come to the same results.
pub const MAX_ENTRY_READ_BYTES: usize = 64 << 20;

/// Evaluates operations one after another. Each sees the changes of the ones before it.
pub struct Evaluation<'a> {
    /// What the partition owns.
    pub descriptor: &'a Descriptor,
    /// The stored state.
    pub state: &'a dyn StateView,
    /// Pending changes to it.
    pub overlay: &'a mut Overlay,
    /// The clock and the counter.
    pub progress: &'a mut Progress,
    /// The table's constraint on values.
    pub constraint: &'a ValueConstraint,
    /// Records changes for watchers.
    pub history: &'a mut History,
    /// The secondary indexes.
    pub indexes: &'a mut Indexes,
    /// Why an index rejects the operation.
    pub rejection: Option<Failure>,
    /// Whether the condition of an operation did not hold.
    pub has_unmet_condition: bool,
    /// How many bytes of values this operation may still read.
    pub read_budget: usize,
    /// How many bytes of values the entry's operations may still read.
    pub entry_read_budget: &'a mut usize,
    /// The bytes of values and index entries that this operation has written, without those in its request.
    pub rewritten_bytes: usize,
}

impl Evaluation<'_> {
    /// Evaluates one operation. A failure is a result like any other and leaves no changes behind.
    pub fn run(&mut self, operation: OperationKind) -> StateResult<OperationResult> {
        if let Some(refused) = ownership_failure(self.descriptor, &operation) {
            return Ok(refused);
        }
        match operation {
            OperationKind::Batch(batch) => self.atomic_batch(batch),
            OperationKind::Txn(txn) => self.transaction(txn),
            OperationKind::Clear(clear) => Ok(self.clear(&clear)),
            // Only an index can reject a single operation.
            single if !self.indexes.has_active() => self.single(single),
            single => self.single_or_roll_back(single),
        }
    }

    /// Evaluates an operation that contains no others.
    pub(super) fn single(&mut self, operation: OperationKind) -> StateResult<OperationResult> {
        if let Err(failure) = rewrites::check_operation(self.rewritten_bytes) {
            return Ok(self.rejection.insert(failure).clone().into());
        }
        let (before, given) = (self.rewritten_bytes, rewrites::given_bytes(&operation));
        let result = match operation {
            OperationKind::Put(put) => self.put(put)?.into(),
            OperationKind::Delete(delete) => self.delete(delete)?.into(),
            OperationKind::Get(get) => self.get(get)?.into(),
            OperationKind::Exists(exists) => {
                ExistsResponse { exists: self.item(&exists.key)?.is_some() }.into()
            }
            OperationKind::Modify(modify) => self.modify(modify)?.into(),
            OperationKind::Copy(copy) => self.copy(copy)?.into(),
            OperationKind::Batch(_)
            | OperationKind::Txn(_)
            | OperationKind::Clear(_)
            | OperationKind::Execute(_) => {
                let message = "a batch or transaction cannot contain another one";
                failure::invalid(message).into()
            }
        };
        self.rewritten_bytes = before.max(self.rewritten_bytes.saturating_sub(given));
        Ok(result)
    }

    fn get(&mut self, get: GetRequest) -> StateResult<ResultKind> {
        let found = self.item(&get.key)?;
        let clock_ms = self.progress.clock_ms;
        if get.without_value {
            let item = found.map(|item| item.into_item_without_value(get.key, clock_ms));
            return Ok(GetResponse { item }.into());
        }
        if let Err(refused) = self.take_read_budget(found.as_ref().map_or(0, |item| item.value.len())) {
            return Ok(refused.into());
        }
        let found = found.map(|item| self.touch(&get, item)).transpose()?;
        // Without a limit on the selected parts: a transaction may delete the value, so this read must
        // not fail alone.
        let shown = found.map(|item| parts::show(item, &get, clock_ms, usize::MAX)).transpose();
        Ok(shown.map_or_else(ResultKind::Failure, |item| GetResponse { item }.into()))
    }

    /// Extends the TTL of an item that is read, if the read asks for that and the extension is
    /// worth a write.
    fn touch(&mut self, get: &GetRequest, item: StoredItem) -> StateResult<StoredItem> {
        let left_ms = item.expires_at_ms.saturating_sub(self.progress.clock_ms);
        if get.touch_ms == 0 || item.expires_at_ms == 0 || !is_worth_a_touch(left_ms, get.touch_ms) {
            return Ok(item);
        }
        self.renew_quietly(get.key.clone(), item, self.progress.clock_ms.saturating_add(get.touch_ms))
    }

    /// Takes the size of a value off the read budget.
    pub(super) fn take_read_budget(&mut self, bytes: usize) -> Result<(), Failure> {
        if bytes > self.read_budget {
            return Err(read_limit_failure((MAX_OPERATION_READ_BYTES - self.read_budget + bytes) as u64));
        }
        if bytes > *self.entry_read_budget {
            let message = "concurrent reads exceed the byte limit of this partition: retry later";
            return Err(Failure::new(Reason::ReadDeferred, message));
        }
        self.read_budget -= bytes;
        *self.entry_read_budget -= bytes;
        Ok(())
    }

    /// Removes everything in a bucket range, as far as the partition owns it. It must own the first bucket.
    fn clear(&mut self, clear: &ClearRequest) -> OperationResult {
        let owned = |bucket: u32| {
            u16::try_from(bucket).ok().map(Bucket).filter(|bucket| self.descriptor.buckets.contains(*bucket))
        };
        let last_bucket = clear.last_bucket.min(self.descriptor.buckets.last.0.into());
        let Some((first, last)) = owned(clear.first_bucket).zip(owned(last_bucket)) else {
            return wrong_epoch(b"");
        };
        let revision = self.next_version();
        let buckets = BucketRange { first, last };
        for bucket in buckets.iter() {
            self.history.record(bucket, StoredChange { revision, kind: ChangeKind::Cleared });
        }
        self.overlay.clear(buckets);
        for bucket in buckets.iter().filter(|_| self.progress.has_pages) {
            self.overlay.pages().delete_range(keys::pages_of(self.descriptor.table, bucket));
        }
        self.indexes.clear(buckets, self.descriptor);
        ClearResponse { last_bucket }.into()
    }

    fn put(&mut self, put: PutRequest) -> StateResult<ResultKind> {
        if let Some(condition) = &put.condition {
            let current = self.item(&put.key)?;
            if !self.require(holds(condition, current.as_ref())) {
                let version = version_of(current.as_ref());
                return Ok(PutResponse { applied: false, version }.into());
            }
        }
        if let Err(refused) = self.constraint.check(&put.value) {
            return Ok(refused.into());
        }
        let version = self.next_version();
        let expires_at_ms = match put.ttl_ms {
            0 => 0,
            ttl_ms => self.progress.clock_ms.saturating_add(ttl_ms),
        };
        let item = StoredItem { version, expires_at_ms, content: put.content(), value: put.value };
        self.set(put.key, Some(item))?;
        Ok(PutResponse { applied: true, version }.into())
    }

    fn delete(&mut self, delete: DeleteRequest) -> StateResult<DeleteResponse> {
        let current = self.item(&delete.key)?;
        let meant = delete.condition.as_ref().is_none_or(|condition| holds(condition, current.as_ref()));
        if !self.require(meant) || current.is_none() {
            return Ok(DeleteResponse { deleted: false, version: version_of(current.as_ref()) });
        }
        // A delete takes a version too, although no item carries it: a key that is put again must
        // have a greater version than ever before.
        self.next_version();
        self.set(delete.key, None)?;
        Ok(DeleteResponse { deleted: true, version: 0 })
    }

    /// Records whether a condition of the current operation holds, and returns that.
    pub(super) fn require(&mut self, holds: bool) -> bool {
        self.has_unmet_condition |= !holds;
        holds
    }

    /// The item of a key, unless it has expired.
    pub(super) fn item(&self, key: &[u8]) -> StateResult<Option<StoredItem>> {
        let bucket = self.owned_bucket(key);
        let found = self.overlay.get(key, bucket, self.descriptor.table, self.state)?;
        Ok(found.filter(|item| !item.is_due(self.progress.clock_ms)))
    }

    /// Sets the item of a key; `None` removes it. The caller has already increased the counter. If
    /// an index rejects the item, nothing is set, and the caller rolls back the rest of the
    /// operation.
    pub(super) fn set(&mut self, key: Bytes, item: Option<StoredItem>) -> StateResult<()> {
        self.set_with_pages(key, item, Vec::new(), None)
    }

    /// The same for a collection whose pages change too. `old_count` is the page count of the stored item, if it is
    /// known.
    pub(super) fn set_with_pages(
        &mut self,
        key: Bytes,
        item: Option<StoredItem>,
        pages: Vec<PageChange>,
        old_count: Option<u64>,
    ) -> StateResult<()> {
        let bucket = self.owned_bucket(&key);
        let may_drop_pages = self.progress.has_pages && old_count.is_none();
        let found = match self.indexes.has_active() || self.history.keeps_before() || may_drop_pages {
            true => self.overlay.get(&key, bucket, self.descriptor.table, self.state)?,
            false => None,
        };
        let replacement = Replacement { bucket, key: &key, before: found.as_ref(), after: item.as_ref() };
        if let Err(refused) = self.update_indexes(&replacement)? {
            self.rejection.get_or_insert(refused);
            return Ok(());
        }
        let new_count = item.as_ref().map_or(0, StoredItem::page_count);
        self.progress.has_pages |= new_count > 0;
        if self.progress.has_pages {
            let owner = PagesOf { table: self.descriptor.table, bucket, key: &key };
            let old_count = old_count.or(found.as_ref().map(StoredItem::page_count));
            owner.truncate(old_count.unwrap_or(0), new_count, self.overlay.pages());
            pages.iter().for_each(|page| owner.change(page.clone(), self.overlay.pages()));
        }
        if self.history.is_on() {
            // Only a continuous backup needs the pages.
            let pages = if self.history.records_renewals() { pages } else { Vec::new() };
            let clock_ms = self.progress.clock_ms;
            let before = found.filter(|item| self.history.keeps_before() && !item.is_due(clock_ms));
            self.rewritten_bytes += before.as_ref().map_or(0, |item| item.value.len());
            let what = match &item {
                Some(item) => ChangeKind::Put { key: key.clone(), item: item.clone(), before, pages },
                None => ChangeKind::Removed { key: key.clone(), expired: false, before },
            };
            self.history.record(bucket, StoredChange { revision: self.progress.counter, kind: what });
        }
        self.rewritten_bytes += item.as_ref().map_or(0, |item| item.value.len());
        self.overlay.set(key, bucket, item);
        Ok(())
    }

    /// Changes the deadline of an item. The version stays, and watchers are not notified. With continuous
    /// backup, the change gets a revision.
    pub(super) fn renew_quietly(
        &mut self,
        key: Bytes,
        item: StoredItem,
        expires_at_ms: u64,
    ) -> StateResult<StoredItem> {
        let bucket = self.owned_bucket(&key);
        let renewed = StoredItem { expires_at_ms, ..item.clone() };
        let replacement = Replacement { bucket, key: &key, before: Some(&item), after: Some(&renewed) };
        // Indexes reject only values, and the value stays.
        let _ = self.update_indexes(&replacement)?;
        if self.history.records_renewals() {
            let revision = self.next_version();
            let kind =
                ChangeKind::Put { key: key.clone(), item: renewed.clone(), before: None, pages: Vec::new() };
            self.history.record(bucket, StoredChange { revision, kind });
        }
        self.rewritten_bytes += renewed.value.len();
        self.overlay.set(key, bucket, Some(renewed.clone()));
        Ok(renewed)
    }

    fn owned_bucket(&self, key: &[u8]) -> Bucket {
        self.descriptor.bucket_of(key).expect("the ownership of all keys is checked before a command runs")
    }

    /// Updates the indexes for an item, unless one of them rejects it.
    fn update_indexes(&mut self, replacement: &Replacement<'_>) -> StateResult<Result<(), Failure>> {
        let (descriptor, overlay, state) = (self.descriptor, &*self.overlay, self.state);
        let view = PartitionView { descriptor, overlay, state, clock_ms: self.progress.clock_ms };
        let before = self.indexes.bytes();
        let result = self.indexes.replace(replacement, &view);
        self.rewritten_bytes += self.indexes.bytes() - before;
        result
    }

    pub(super) fn next_version(&mut self) -> u64 {
        self.progress.counter += 1;
        self.progress.counter
    }
}

/// Whether a touch extends the remaining TTL by more than a tenth of the new TTL. Smaller
/// extensions are skipped, so that frequent reads do not cause frequent writes. This is part of the
/// format, as is everything that decides what is applied.
pub fn is_worth_a_touch(left_ms: u64, touch_ms: u64) -> bool {
    touch_ms.saturating_sub(left_ms) > touch_ms / 10
}

/// The failure of an operation if the partition does not own all of its keys.
pub fn ownership_failure(descriptor: &Descriptor, operation: &OperationKind) -> Option<OperationResult> {
    let is_foreign = |key: &&Bytes| descriptor.bucket_of(key).is_none();
    let foreign = match operation.key() {
        // Most operations have one key, and need no list.
        Some(key) => Some(key).filter(is_foreign),
        None => operation.keys().into_iter().find(is_foreign),
    };
    foreign.map(|key| wrong_epoch(key))
}

/// The failure of a read that exceeds the limit of its batch or transaction.
pub fn read_limit_failure(actual: u64) -> Failure {
    let limit = MAX_OPERATION_READ_BYTES as u64;
    let message = format!(
        "the batch or transaction reads {actual} bytes, but the limit is {limit}: split it into smaller ones"
    );
    let what = Limit::ReadBytes.into();
    Failure::new(Reason::OverLimit, message).with_detail(Detail::OverLimit(OverLimit { what, limit, actual }))
}

pub(super) fn holds(condition: &Condition, current: Option<&StoredItem>) -> bool {
    match condition.is {
        Some(Is::Absent(_)) => current.is_none(),
        Some(Is::Exists(_)) => current.is_some(),
        Some(Is::Version(version)) => current.is_some_and(|item| item.version == version),
        None => true,
    }
}

pub(super) fn version_of(current: Option<&StoredItem>) -> u64 {
    current.map_or(0, |item| item.version)
}

/// The failure of an operation on a key that the partition does not own, or no longer owns. The
/// router adds the map entries that the sender needs.
pub fn wrong_epoch(key: &[u8]) -> OperationResult {
    let message = format!("the partition does not own key {:?}", String::from_utf8_lossy(key));
    Failure::new(Reason::WrongEpoch, message).with_detail(Detail::WrongEpoch(WrongEpoch::default())).into()
}
