//! All keys of the state database.
//!
//! ```text
//! table u32 │ bucket u16 │ kind u8 │ …            all integers are big-endian, so that the
//!                                                 order of the bytes is the order of a scan
//!
//! a table's data   table ≥ 1
//!   item           table │ bucket │ 1 │ key
//!   expiry         table │ bucket │ 2 │ deadline u64 │ key
//!   changes        table │ bucket │ 3 │ last revision u64    changes of one entry to the bucket
//!   index entry    table │ bucket │ 4 │ index u32 │ 1 │ value as `index::value` encodes it │ key
//!   index claim    table │ bucket │ 4 │ index u32 │ 2 │ length u16 │ {tag} │ value      the owner's key
//!   tree node      table │ bucket │ 5 │ length u32 │ key or its digest │ number u64    of a collection
//!   request id     table │ bucket │ 6 │ period u64 │ id                                a stored response
//!
//! reserved table 0, bucket 0
//!   format         0 │ 0 │ 0
//!   group record   0 │ 0 │ 16 │ group u64 │ record u8 │ …
//!   meta record    0 │ 0 │ 17 │ as defined in `meta::records`
//! ```
//!
//! The key contains the bucket, not the partition. So a partition is split without moving data, its
//! data is one key range, and an ordered scan merges one sorted iterator per bucket. A table that
//! stays in one partition has all items in its first bucket: see [`crate::partition::layout`].

use std::borrow::Cow;

use bytes::{BufMut, Bytes, BytesMut};
use placement::{Bucket, BucketRange, PartitionId, TableId};
use sha2::{Digest as _, Sha256};

/// The length of the table, the bucket and the kind.
pub const PREFIX_BYTES: usize = 4 + 2 + 1;
/// The tree nodes of a longer key have its digest. RocksDB keeps the bounds of all range deletions in memory, so these
/// must be small beside the data that they delete.
pub(crate) const MAX_OWNER_BYTES: usize = 128;
const ITEM: u8 = 1;
const EXPIRY: u8 = 2;
const CHANGES: u8 = 3;
const INDEX: u8 = 4;
const TREE_NODE: u8 = 5;
const REQUEST_ID: u8 = 6;
const INDEX_ENTRY: u8 = 1;
const INDEX_CLAIM: u8 = 2;
const RESERVED_TABLE: u32 = 0;
const FORMAT: u8 = 0;
const GROUP: u8 = 16;
const META: u8 = 17;

/// A record of a group, stored beside its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum GroupRecord {
    /// The last applied entry, the clock and the counters.
    Progress = 1,
    /// The last applied membership.
    Membership = 2,
    /// What the group owns.
    Descriptor = 3,
    /// A client's session. The client id follows in the key, and for a single response also its write.
    Session = 4,
    /// The settings of the table, as the group received them.
    Settings = 5,
    /// The size of the history at a revision, which follows in the key.
    HistoryMark = 6,
    /// The progress of an index, whose id follows in the key.
    Index = 7,
    /// For each user, when the last of its sessions was used that was dropped early.
    SessionWatermarks = 8,
    /// The split that created the group.
    Origin = 9,
    /// The start of the history of some buckets, if it is not the same for all.
    HistoryFloors = 10,
    /// The progress of the restore from a backup. It exists until the group has its first state.
    Restore = 11,
    /// The next record that moves to another layout.
    ReorderPosition = 12,
}

/// A range of keys: `start` is included, `end` is not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRange {
    /// The first key of the range.
    pub start: Bytes,
    /// The first key after the range.
    pub end: Bytes,
}

/// The same range of keys in each of several buckets.
#[derive(Debug, Clone)]
pub(crate) struct MultiBucketRange {
    /// The table.
    pub table: TableId,
    /// The buckets.
    pub buckets: BucketRange,
    /// The keys, without the table and the bucket.
    pub keys: KeyRange,
}

impl MultiBucketRange {
    /// The range in each bucket.
    pub(crate) fn in_each_bucket(&self) -> Vec<KeyRange> {
        let bound = |bucket, key: &Bytes| join(self.table, bucket, key);
        let KeyRange { start, end } = &self.keys;
        self.buckets
            .iter()
            .map(|bucket| KeyRange { start: bound(bucket, start), end: bound(bucket, end) })
            .collect()
    }
}

impl KeyRange {
    /// Whether no key can be in the range.
    pub(crate) fn is_empty(&self) -> bool {
        self.start >= self.end
    }

    /// A range in one bucket, without the table and the bucket.
    #[must_use]
    pub(crate) fn within_bucket(&self) -> Self {
        let bound = |key: &Bytes| key.slice_ref(within_bucket(key));
        Self { start: bound(&self.start), end: bound(&self.end) }
    }

    /// Whether the ranges have a key in common.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.start < other.end && other.start < self.end
    }

    /// The part that follows a key, or in reverse the part that precedes it.
    #[must_use]
    pub fn after(&self, key: &[u8], reverse: bool) -> Self {
        match reverse {
            true => Self { start: self.start.clone(), end: Bytes::copy_from_slice(key) },
            false => Self { start: [key, &[0]].concat().into(), end: self.end.clone() },
        }
    }

    /// The part from a key on. None: it is empty.
    pub fn starting_at(self, key: &Bytes) -> Option<Self> {
        Some(Self { start: self.start.max(key.clone()), end: self.end }).filter(|rest| !rest.is_empty())
    }

    /// Whether all keys of the other range are in this one.
    pub fn covers(&self, other: &Self) -> bool {
        self.start <= other.start && other.end <= self.end
    }
}

fn head(table: u32, bucket: u16, kind: u8, room: usize) -> BytesMut {
    let mut key = BytesMut::with_capacity(PREFIX_BYTES + room);
    key.put_u32(table);
    key.put_u16(bucket);
    key.put_u8(kind);
    key
}

/// The table of a key, its bucket, and the rest of it.
pub fn split(key: &[u8]) -> Option<(TableId, Bucket, &[u8])> {
    let (table, key) = key.split_first_chunk()?;
    let (bucket, key) = key.split_first_chunk()?;
    Some((TableId(u32::from_be_bytes(*table)), Bucket(u16::from_be_bytes(*bucket)), key))
}

/// The inverse of [`split`].
pub(crate) fn join(table: TableId, bucket: Bucket, rest: &[u8]) -> Bytes {
    [&table.0.to_be_bytes()[..], &bucket.0.to_be_bytes(), rest].concat().into()
}

/// A key without its table and its bucket. It determines the order of scans and queries.
pub(crate) fn within_bucket(key: &[u8]) -> &[u8] {
    key.get(PREFIX_BYTES - 1..).unwrap_or_default()
}

/// The key of an item.
pub fn item(table: TableId, bucket: Bucket, key: &[u8]) -> Bytes {
    let mut out = head(table.0, bucket.0, ITEM, key.len());
    out.put_slice(key);
    out.freeze()
}

/// Whether it is the key of an item.
pub fn is_item(key: &[u8]) -> bool {
    key.get(PREFIX_BYTES - 1) == Some(&ITEM)
}

/// Whether a range may contain items. It contains none if it lies within one bucket and after the
/// bucket's items.
pub fn may_have_items(run: &KeyRange) -> bool {
    let start = run.start.get(..PREFIX_BYTES);
    let end = run.end.get(..PREFIX_BYTES);
    let (Some([bucket @ .., kind]), Some([same @ .., _])) = (start, end) else { return true };
    bucket != same || *kind <= ITEM
}

/// The user's key in the key of an item.
pub fn user_key(item: &[u8]) -> &[u8] {
    item.get(PREFIX_BYTES..).unwrap_or_default()
}

/// All items of a bucket.
pub fn items_of(table: TableId, bucket: Bucket) -> KeyRange {
    KeyRange {
        start: head(table.0, bucket.0, ITEM, 0).freeze(),
        end: head(table.0, bucket.0, ITEM + 1, 0).freeze(),
    }
}

/// A tree node of the collection under a key.
pub fn tree_node(table: TableId, bucket: Bucket, key: &[u8], number: u64) -> Bytes {
    let owner = tree_node_owner(key);
    let mut out = head(table.0, bucket.0, TREE_NODE, 4 + owner.len() + 8);
    out.put_u32(u32::try_from(key.len()).unwrap_or(u32::MAX));
    out.put_slice(&owner);
    out.put_u64(number);
    out.freeze()
}

/// What stands for a user's key in the keys of its tree nodes.
pub fn tree_node_owner(key: &[u8]) -> Cow<'_, [u8]> {
    if key.len() <= MAX_OWNER_BYTES { key.into() } else { Sha256::digest(key).to_vec().into() }
}

/// Whether it is the key of a tree node.
pub fn is_tree_node(key: &[u8]) -> bool {
    key.get(PREFIX_BYTES - 1) == Some(&TREE_NODE)
}

/// The [owner](tree_node_owner) and the number in the key of a tree node.
pub fn parse_tree_node(record: &[u8]) -> Option<(&[u8], u64)> {
    let (key, number) = record.get(PREFIX_BYTES + 4..)?.split_last_chunk()?;
    is_tree_node(record).then_some((key, u64::from_be_bytes(*number)))
}

/// The tree nodes of a collection whose numbers are above `kept` and at most `last`.
pub fn tree_nodes_between(table: TableId, bucket: Bucket, key: &[u8], kept: u64, last: u64) -> KeyRange {
    let bound = |number: u64| tree_node(table, bucket, key, number.saturating_add(1));
    KeyRange { start: bound(kept), end: bound(last) }
}

/// All tree nodes of a bucket.
pub fn tree_nodes_of(table: TableId, bucket: Bucket) -> KeyRange {
    KeyRange {
        start: head(table.0, bucket.0, TREE_NODE, 0).freeze(),
        end: head(table.0, bucket.0, TREE_NODE + 1, 0).freeze(),
    }
}

/// The entry of an item in its bucket's expiry index.
pub fn expiry(table: TableId, bucket: Bucket, expires_at_ms: u64, key: &[u8]) -> Bytes {
    let mut out = head(table.0, bucket.0, EXPIRY, 8 + key.len());
    out.put_u64(expires_at_ms);
    out.put_slice(key);
    out.freeze()
}

/// A bucket's expiry index up to a deadline, which is included.
pub fn due_by(table: TableId, bucket: Bucket, expires_at_ms: u64) -> KeyRange {
    due_between(table, bucket, 0, expires_at_ms)
}

/// A bucket's expiry index between two deadlines, both included. The range is empty if the second
/// is earlier.
pub(crate) fn due_between(table: TableId, bucket: Bucket, from_ms: u64, expires_at_ms: u64) -> KeyRange {
    let start = expiry(table, bucket, from_ms, b"");
    let end = match expires_at_ms.checked_add(1) {
        Some(after) => expiry(table, bucket, after, b""),
        None => head(table.0, bucket.0, EXPIRY + 1, 0).freeze(),
    };
    KeyRange { end: end.max(start.clone()), start }
}

/// The deadline and the user's key in an entry of the expiry index.
pub(crate) fn parse_expiry(entry: &[u8]) -> Option<(u64, &[u8])> {
    let (deadline, key) = entry.get(PREFIX_BYTES..)?.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*deadline), key))
}

/// The changes of an entry to a bucket, by the last revision of these changes.
pub(crate) fn changes(table: TableId, bucket: Bucket, last_revision: u64) -> Bytes {
    let mut out = head(table.0, bucket.0, CHANGES, 8);
    out.put_u64(last_revision);
    out.freeze()
}

/// The changes to a bucket after a revision.
pub fn changes_after(table: TableId, bucket: Bucket, revision: u64) -> KeyRange {
    let end = head(table.0, bucket.0, CHANGES + 1, 0).freeze();
    let start = revision.checked_add(1).map(|next| changes(table, bucket, next));
    KeyRange { start: start.unwrap_or_else(|| end.clone()), end }
}

/// The changes to a bucket up to a revision, which is included.
pub(crate) fn changes_up_to(table: TableId, bucket: Bucket, revision: u64) -> KeyRange {
    let KeyRange { start: end, .. } = changes_after(table, bucket, revision);
    KeyRange { start: head(table.0, bucket.0, CHANGES, 0).freeze(), end }
}

/// Whether a key is that of a change record.
pub fn is_change_record(key: &[u8]) -> bool {
    table_of(key) != Some(TableId(RESERVED_TABLE)) && key.get(PREFIX_BYTES - 1) == Some(&CHANGES)
}

/// The stored response for a request id.
pub(crate) fn request_id(table: TableId, bucket: Bucket, period: u64, id: &[u8]) -> Bytes {
    let mut out = head(table.0, bucket.0, REQUEST_ID, 8 + id.len());
    out.put_u64(period);
    out.put_slice(id);
    out.freeze()
}

/// The request ids of a bucket from before a period.
pub(crate) fn request_ids_before(table: TableId, bucket: Bucket, period: u64) -> KeyRange {
    KeyRange { start: request_id(table, bucket, 0, b""), end: request_id(table, bucket, period, b"") }
}

fn index_head(table: TableId, bucket: Bucket, index: u32, part: u8, room: usize) -> BytesMut {
    let mut out = head(table.0, bucket.0, INDEX, 5 + room);
    out.put_u32(index);
    out.put_u8(part);
    out
}

/// The entry of an item in an index of its bucket.
pub(crate) fn index_entry(table: TableId, bucket: Bucket, index: u32, value: &[u8], key: &[u8]) -> Bytes {
    let mut out = index_head(table, bucket, index, INDEX_ENTRY, value.len() + key.len());
    out.put_slice(value);
    out.put_slice(key);
    out.freeze()
}

/// The value and the user's key in an index entry, without a separator.
pub(crate) fn parse_index_entry(entry: &[u8]) -> &[u8] {
    entry.get(PREFIX_BYTES + 5..).unwrap_or_default()
}

/// The entries of an index in a bucket between two encoded positions.
pub(crate) fn index_entries(
    table: TableId,
    bucket: Bucket,
    index: u32,
    start: &[u8],
    end: &[u8],
) -> KeyRange {
    let bound = |value| index_entry(table, bucket, index, value, b"");
    KeyRange { start: bound(start), end: bound(end) }
}

/// All entries of an index in a bucket.
pub(crate) fn all_index_entries(table: TableId, bucket: Bucket, index: u32) -> KeyRange {
    let bound = |part| index_head(table, bucket, index, part, 0).freeze();
    KeyRange { start: bound(INDEX_ENTRY), end: bound(INDEX_ENTRY + 1) }
}

/// The claim on a unique value. It holds the key that owns the value within its `{tag}`.
pub(crate) fn index_claim(table: TableId, bucket: Bucket, index: u32, tag: &[u8], value: &[u8]) -> Bytes {
    let mut out = index_head(table, bucket, index, INDEX_CLAIM, 2 + tag.len() + value.len());
    out.put_u16(u16::try_from(tag.len()).unwrap_or(u16::MAX));
    out.put_slice(tag);
    out.put_slice(value);
    out.freeze()
}

/// All entries and claims of an index in a bucket.
pub(crate) fn index_of(table: TableId, bucket: Bucket, index: u32) -> KeyRange {
    let start = index_head(table, bucket, index, 0, 0).freeze();
    let end = index_head(table, bucket, index, u8::MAX, 0).freeze();
    KeyRange { start, end }
}

/// All entries and claims of all indexes in a bucket.
pub(crate) fn indexes_of(table: TableId, bucket: Bucket) -> KeyRange {
    KeyRange {
        start: head(table.0, bucket.0, INDEX, 0).freeze(),
        end: head(table.0, bucket.0, INDEX + 1, 0).freeze(),
    }
}

/// All data in a range of buckets of a table.
pub fn data_of(table: TableId, buckets: BucketRange) -> KeyRange {
    let end = match buckets.last.0.checked_add(1) {
        Some(next) => head(table.0, next, 0, 0).freeze(),
        None => Bytes::copy_from_slice(&(table.0 + 1).to_be_bytes()),
    };
    KeyRange { start: head(table.0, buckets.first.0, 0, 0).freeze(), end }
}

/// The table of a key.
pub fn table_of(key: &[u8]) -> Option<TableId> {
    key.first_chunk().map(|table| TableId(u32::from_be_bytes(*table)))
}

/// All keys of a table.
pub fn all_of_table(table: TableId) -> KeyRange {
    data_of(table, BucketRange { first: Bucket(0), last: Bucket(u16::MAX) })
}

/// All keys of the database.
pub fn all() -> KeyRange {
    KeyRange { start: Bytes::from_static(&[0]), end: Bytes::from_static(&[0xFF; 16]) }
}

/// The format of the database.
pub fn format() -> Bytes {
    head(RESERVED_TABLE, 0, FORMAT, 0).freeze()
}

pub fn group_record(group: PartitionId, record: GroupRecord) -> Bytes {
    let mut out = head(RESERVED_TABLE, 0, GROUP, 9);
    out.put_u64(group.0);
    out.put_u8(record as u8);
    out.freeze()
}

/// The record of a client's session in a group.
pub fn session(group: PartitionId, client: &[u8; 16]) -> Bytes {
    let mut out = BytesMut::from(group_record(group, GroupRecord::Session).as_ref());
    out.put_slice(client);
    out.freeze()
}

/// The record of a single response in a session. It follows the record of the session.
pub(crate) fn session_response(
    group: PartitionId,
    client: &[u8; 16],
    (sequence, batch_index): (u64, u32),
) -> Bytes {
    let mut out = BytesMut::from(session(group, client).as_ref());
    out.put_u64(sequence);
    out.put_u32(batch_index);
    out.freeze()
}

/// The client in the key of a session or of a response.
pub(crate) fn session_client(key: &[u8]) -> Option<[u8; 16]> {
    key.get(PREFIX_BYTES + 9..)?.first_chunk().copied()
}

/// The sequence number and the batch index in the key of a response. None: it is the key of a session.
pub(crate) fn session_write(key: &[u8]) -> Option<(u64, u32)> {
    let (sequence, batch_index) = key.get(PREFIX_BYTES + 9 + 16..)?.split_first_chunk()?;
    Some((u64::from_be_bytes(*sequence), u32::from_be_bytes(batch_index.try_into().ok()?)))
}

/// All sessions of a group.
pub(crate) fn sessions_of(group: PartitionId) -> KeyRange {
    all_of(group, GroupRecord::Session)
}

/// The progress of a group with an index.
pub(crate) fn index_record(group: PartitionId, index: u32) -> Bytes {
    let mut out = BytesMut::from(group_record(group, GroupRecord::Index).as_ref());
    out.put_u32(index);
    out.freeze()
}

/// The mark with the size of a group's history at a revision.
pub(crate) fn history_mark(group: PartitionId, revision: u64) -> Bytes {
    let mut out = BytesMut::from(group_record(group, GroupRecord::HistoryMark).as_ref());
    out.put_u64(revision);
    out.freeze()
}

/// The revision in the key of a mark.
pub(crate) fn history_mark_revision(key: &[u8]) -> Option<u64> {
    key.get(PREFIX_BYTES + 9..)?.try_into().ok().map(u64::from_be_bytes)
}

/// All marks of a group.
pub(crate) fn history_marks_of(group: PartitionId) -> KeyRange {
    all_of(group, GroupRecord::HistoryMark)
}

fn all_of(group: PartitionId, record: GroupRecord) -> KeyRange {
    let mut end = head(RESERVED_TABLE, 0, GROUP, 9);
    end.put_u64(group.0);
    end.put_u8(record as u8 + 1);
    KeyRange { start: group_record(group, record), end: end.freeze() }
}

/// The key of the same record of another group; `None` if the key is not that of a group's record.
pub(crate) fn record_of_another(key: &[u8], group: PartitionId) -> Option<Bytes> {
    let record = key.get(PREFIX_BYTES + 8..).filter(|record| !record.is_empty())?;
    let mut out = head(RESERVED_TABLE, 0, GROUP, 8 + record.len());
    out.put_u64(group.0);
    out.put_slice(record);
    Some(out.freeze())
}

/// The kind of a group's record, see [`GroupRecord`].
pub(crate) fn record_kind(key: &[u8]) -> Option<u8> {
    key.get(PREFIX_BYTES + 8).copied()
}

/// The group of a record's key.
pub fn record_group(key: &[u8]) -> Option<PartitionId> {
    let (group, _) = key.get(PREFIX_BYTES..)?.split_first_chunk::<8>()?;
    Some(PartitionId(u64::from_be_bytes(*group)))
}

/// The records of this group and of all groups with greater ids.
pub fn records_from(group: PartitionId) -> KeyRange {
    KeyRange { start: records_of(group).start, end: head(RESERVED_TABLE, 0, GROUP + 1, 0).freeze() }
}

/// All records of a group, without its data.
pub fn records_of(group: PartitionId) -> KeyRange {
    let bound = |group: Option<u64>| match group {
        Some(group) => {
            let mut out = head(RESERVED_TABLE, 0, GROUP, 8);
            out.put_u64(group);
            out.freeze()
        }
        None => head(RESERVED_TABLE, 0, GROUP + 1, 0).freeze(),
    };
    KeyRange { start: bound(Some(group.0)), end: bound(group.0.checked_add(1)) }
}

/// A record of the meta group's state.
pub fn meta_record(record: &[u8]) -> Bytes {
    let mut out = head(RESERVED_TABLE, 0, META, record.len());
    out.put_slice(record);
    out.freeze()
}

/// The part of the key that `meta::records` defines.
pub fn parse_meta_record(key: &[u8]) -> &[u8] {
    key.get(PREFIX_BYTES..).unwrap_or_default()
}

/// The meta group's whole state.
pub fn meta_records() -> KeyRange {
    KeyRange {
        start: head(RESERVED_TABLE, 0, META, 0).freeze(),
        end: head(RESERVED_TABLE, 0, META + 1, 0).freeze(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: TableId = TableId(0x0102_0304);
    const BUCKET: Bucket = Bucket(0x0506);

    #[test]
    fn the_bytes_are_pinned() {
        assert_eq!(&item(TABLE, BUCKET, b"k")[..], [1, 2, 3, 4, 5, 6, 1, b'k']);
        assert_eq!(&expiry(TABLE, BUCKET, 7, b"k")[..], [1, 2, 3, 4, 5, 6, 2, 0, 0, 0, 0, 0, 0, 0, 7, b'k']);
        assert_eq!(&format()[..], [0, 0, 0, 0, 0, 0, 0]);
        let progress = group_record(PartitionId(9), GroupRecord::Progress);
        assert_eq!(&progress[..], [0, 0, 0, 0, 0, 0, 16, 0, 0, 0, 0, 0, 0, 0, 9, 1]);
        assert_eq!(session(PartitionId(9), &[7; 16])[15], 4);
        assert_eq!(&meta_record(b"n")[..], [0, 0, 0, 0, 0, 0, 17, b'n']);
        assert_eq!(&changes(TABLE, BUCKET, 7)[..], [1, 2, 3, 4, 5, 6, 3, 0, 0, 0, 0, 0, 0, 0, 7]);
        assert_eq!(&history_mark(PartitionId(9), 8)[14..], [9, 6, 0, 0, 0, 0, 0, 0, 0, 8]);
        assert_eq!(&request_id(TABLE, BUCKET, 7, b"i")[6..], [6, 0, 0, 0, 0, 0, 0, 0, 7, b'i']);
        let entry = index_entry(TABLE, BUCKET, 9, &[2, 1], b"k");
        assert_eq!(&entry[..], [1, 2, 3, 4, 5, 6, 4, 0, 0, 0, 9, 1, 2, 1, b'k']);
        let claim = index_claim(TABLE, BUCKET, 9, b"t", &[2, 1]);
        assert_eq!(&claim[..], [1, 2, 3, 4, 5, 6, 4, 0, 0, 0, 9, 2, 0, 1, b't', 2, 1]);
        assert_eq!(&index_record(PartitionId(9), 8)[14..], [9, 7, 0, 0, 0, 8]);
    }

    #[test]
    fn keys_can_be_parsed() {
        assert_eq!(user_key(&item(TABLE, BUCKET, b"key")), b"key");
        assert_eq!(parse_expiry(&expiry(TABLE, BUCKET, 99, b"key")), Some((99, &b"key"[..])));
        assert_eq!(session_client(&session(PartitionId(3), &[5; 16])), Some([5; 16]));
        assert_eq!(parse_meta_record(&meta_record(b"xyz")), b"xyz");
        assert_eq!(history_mark_revision(&history_mark(PartitionId(3), 12)), Some(12));
        assert_eq!(parse_index_entry(&index_entry(TABLE, BUCKET, 9, &[2, 1], b"k")), [2, 1, b'k']);
    }

    #[test]
    fn ranges_contain_their_own_keys_only() {
        let inside = |range: &KeyRange, key: &[u8]| &range.start[..] <= key && key < &range.end[..];
        let buckets = BucketRange { first: Bucket(2), last: Bucket(3) };
        let data = data_of(TABLE, buckets);
        assert!(
            inside(&data, &item(TABLE, Bucket(2), b"")) && inside(&data, &expiry(TABLE, Bucket(3), 1, b""))
        );
        assert!(
            !inside(&data, &item(TABLE, Bucket(4), b""))
                && !inside(&data, &item(TABLE, Bucket(1), &[255; 9]))
        );
        let due = due_by(TABLE, BUCKET, 10);
        assert!(
            inside(&due, &expiry(TABLE, BUCKET, 10, &[255; 9]))
                && !inside(&due, &expiry(TABLE, BUCKET, 11, b""))
        );
        let records = records_of(PartitionId(9));
        assert!(inside(&records, &session(PartitionId(9), &[255; 16])));
        assert!(!inside(&records, &group_record(PartitionId(10), GroupRecord::Progress)));
        assert!(!inside(&items_of(TABLE, BUCKET), &expiry(TABLE, BUCKET, 0, b"")));
        let index = index_of(TABLE, BUCKET, 9);
        let claim = index_claim(TABLE, BUCKET, 9, &[255; 9], &[255; 9]);
        assert!(inside(&index, &claim) && inside(&index, &index_entry(TABLE, BUCKET, 9, b"", b"")));
        assert!(inside(&indexes_of(TABLE, BUCKET), &claim));
        assert!(!inside(&index, &index_entry(TABLE, BUCKET, 10, b"", b"")));
        assert!(!inside(&index_entries(TABLE, BUCKET, 9, &[0], &[255]), &claim));
    }
}
