//! Expiry: removes items at their deadline, and finds those that are due.

use bytes::Bytes;
use placement::Bucket;
use proto::OperationKind;
use proto::v1::{Expire, ExpireResult, ExpiryPosition, Lifetime, lifetime::Lasts, modify_request::Change};

use super::descriptor::Descriptor;
use super::indexes::{PartitionView, Replacement};
use super::rewrites::MAX_REWRITTEN_BYTES;
use super::state::PartitionState;
use crate::change::{ChangeKind, StoredChange};
use crate::engine::{StateResult, StateView};
use crate::item::StoredItem;
use crate::keys::{self, KeyRange};
use crate::pages::{MAX_SINGLE_DELETES, PagesOf};

impl PartitionState {
    /// Removes expired items, bucket by bucket, the earliest deadlines of each bucket first.
    pub(super) fn expire(&mut self, expire: &Expire, state: &dyn StateView) -> StateResult<ExpireResult> {
        let due_ms = expire.due_ms.min(self.progress.clock_ms);
        let last = expire.up_to.as_ref().map(|place| {
            let bucket = Bucket(u16::try_from(place.bucket).unwrap_or(u16::MAX));
            keys::expiry(self.descriptor.table, bucket, place.expires_at_ms, &place.key)
        });
        let (mut removed, mut bytes) = (0, 0);
        for bucket in self.descriptor.buckets.iter() {
            let due = keys::due_between(self.descriptor.table, bucket, self.nothing_due_before_ms, due_ms);
            let mut walk = state.iterate(&due, false)?;
            while let Some((entry, _)) = walk.current() {
                if last.as_ref().is_some_and(|last| entry > &last[..]) {
                    return Ok(ExpireResult { removed, more: true });
                }
                if let Some((expires_at_ms, key)) = keys::parse_expiry(entry)
                    && let Some(item_bytes) = self.expire_key(bucket, expires_at_ms, key, state)?
                {
                    (removed, bytes) = (removed + 1, bytes + item_bytes);
                }
                self.direct.delete(Bytes::copy_from_slice(entry));
                // Stale entries do not count, so all replicas stop at the same item.
                if bytes > MAX_REWRITTEN_BYTES {
                    return Ok(ExpireResult { removed, more: true });
                }
                walk.advance()?;
            }
        }
        self.nothing_due_before_ms = self.nothing_due_before_ms.max(due_ms);
        // If there is a last position, more may be due, whether or not this replica has found it.
        Ok(ExpireResult { removed, more: last.is_some() })
    }

    /// Removes an item if it still has the deadline of the expiry entry. Returns the size of its value and its
    /// index entries.
    fn expire_key(
        &mut self,
        bucket: Bucket,
        expires_at_ms: u64,
        key: &[u8],
        state: &dyn StateView,
    ) -> StateResult<Option<usize>> {
        let found = self.overlay.get(key, bucket, self.descriptor.table, state)?;
        let Some(item) = found.filter(|item| item.expires_at_ms == expires_at_ms) else { return Ok(None) };
        let key = Bytes::copy_from_slice(key);
        let (descriptor, overlay, clock_ms) = (&self.descriptor, &self.overlay, self.progress.clock_ms);
        let view = PartitionView { descriptor, overlay, state, clock_ms };
        let it = Replacement { bucket, key: &key, before: Some(&item), after: None };
        let index_bytes = self.indexes.bytes();
        // No index rejects a removal.
        let _ = self.indexes.replace(&it, &view)?;
        let page_key_bytes = item.page_count().min(MAX_SINGLE_DELETES) as usize * (key.len() + 64);
        let bytes = item.value.len() + page_key_bytes + self.indexes.bytes() - index_bytes;
        self.progress.counter += 1;
        let pages = PagesOf { table: self.descriptor.table, bucket, key: &key };
        pages.truncate(item.page_count(), 0, self.overlay.pages());
        let before = self.history.keeps_before().then_some(item);
        let what = ChangeKind::Removed { key: key.clone(), expired: true, before };
        self.history.record(bucket, StoredChange { revision: self.progress.counter, kind: what });
        self.overlay.set(key, bucket, None);
        Ok(Some(bytes))
    }
}

/// The command that removes the items which are due between two times, with at most `max_entries`
/// entries of the expiry index. Nothing is due before the first time.
pub fn due_items(
    state: &dyn StateView,
    descriptor: &Descriptor,
    (from_ms, due_ms): (u64, u64),
    max_entries: usize,
) -> StateResult<Expire> {
    let mut left = max_entries;
    for bucket in descriptor.buckets.iter() {
        let mut walk = state.iterate(&keys::due_between(descriptor.table, bucket, from_ms, due_ms), false)?;
        while let Some((entry, _)) = walk.current() {
            left = left.saturating_sub(1);
            if left == 0
                && let Some((expires_at_ms, key)) = keys::parse_expiry(entry)
            {
                let key = Bytes::copy_from_slice(key);
                let up_to = Some(ExpiryPosition { bucket: bucket.0.into(), expires_at_ms, key });
                return Ok(Expire { due_ms, up_to });
            }
            walk.advance()?;
        }
    }
    Ok(Expire { due_ms, up_to: None })
}

/// The earliest deadline in a partition's stored expiry index. No deadline may be earlier than
/// `from_ms`.
pub fn earliest_deadline(state: &dyn StateView, descriptor: &Descriptor, from_ms: u64) -> StateResult<u64> {
    let mut earliest = u64::MAX;
    for bucket in descriptor.buckets.iter() {
        let all = keys::due_between(descriptor.table, bucket, from_ms, u64::MAX);
        let walk = state.iterate(&all, false)?;
        if let Some((expires_at_ms, _)) = walk.current().and_then(|(entry, _)| keys::parse_expiry(entry)) {
            earliest = earliest.min(expires_at_ms);
        }
    }
    Ok(earliest)
}

/// The number of entries in a partition's expiry index that are due between two times. Counting
/// stops at a limit.
pub fn count_due(
    state: &dyn StateView,
    descriptor: &Descriptor,
    from_ms: u64,
    now_ms: u64,
) -> StateResult<u64> {
    const MAX_COUNT: u64 = 100_000;
    let mut count = 0;
    for bucket in descriptor.buckets.iter() {
        let due = keys::due_between(descriptor.table, bucket, from_ms, now_ms);
        let mut walk = state.iterate(&due, false)?;
        while walk.current().is_some() && count < MAX_COUNT {
            count += 1;
            walk.advance()?;
        }
    }
    Ok(count)
}

/// Whether a stored key is a stale entry of the expiry index, which no item has any more.
///
/// An item that is written and deleted before both changes reach the database leaves no such entry.
/// So replicas that have applied the same entries may differ in stale entries, and in nothing else.
pub fn is_stale_expiry_entry(
    state: &dyn StateView,
    descriptor: &Descriptor,
    entry: &[u8],
) -> StateResult<bool> {
    let Some((expires_at_ms, key)) = keys::parse_expiry(entry) else { return Ok(false) };
    let (table, bucket) = (descriptor.table, descriptor.bucket_count.bucket_of_key(key));
    let KeyRange { start, end } = keys::due_by(table, bucket, u64::MAX);
    if !(&start[..]..&end[..]).contains(&entry) {
        return Ok(false);
    }
    let item = state.get(&keys::item(table, bucket, key))?;
    let ends = item.and_then(|item| StoredItem::decode_head(&item).ok()).map(|(_, ends)| ends);
    Ok(ends != Some(expires_at_ms))
}

/// The earliest deadline that an operation may set. Deadlines of copied items are known already.
pub(super) fn earliest_deadline_of(kind: &OperationKind, clock_ms: u64) -> u64 {
    match kind {
        OperationKind::Get(get) if get.touch_ms > 0 => clock_ms.saturating_add(get.touch_ms),
        OperationKind::Put(put) if put.ttl_ms > 0 => clock_ms.saturating_add(put.ttl_ms),
        OperationKind::Modify(modify) => match &modify.change {
            Some(Change::Replace(replace)) => deadline_of(replace.lifetime.as_ref(), clock_ms),
            Some(Change::Renew(renew)) => deadline_of(renew.lifetime.as_ref(), clock_ms),
            _ if modify.default_ttl_ms > 0 => clock_ms.saturating_add(modify.default_ttl_ms),
            _ => u64::MAX,
        },
        _ => kind.inner().map(|inner| earliest_deadline_of(inner, clock_ms)).min().unwrap_or(u64::MAX),
    }
}

fn deadline_of(lifetime: Option<&Lifetime>, clock_ms: u64) -> u64 {
    match lifetime.and_then(|lifetime| lifetime.lasts) {
        Some(Lasts::TtlMs(ttl_ms)) => clock_ms.saturating_add(ttl_ms),
        Some(Lasts::ExpiresAtMs(until_ms)) => until_ms,
        _ => u64::MAX,
    }
}
