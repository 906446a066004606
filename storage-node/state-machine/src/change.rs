//! The changes of one entry to one bucket, as they are stored for watchers.
//!
//! ```text
//! format u8 (1) │ clock u64 │ last revision of the entry u64 │ change, change, …
//!
//! change      kind u8 │ revision u64 │ events │ key length u32 │ key │ after │ before │ tree nodes
//! events      length u32 │ the keyspace events of Redis    only if they do not follow from the kind
//! after       length u32 │ the new item                    only if the key was written
//! before      length u32 │ the previous item               only if the table keeps it
//! tree nodes  count u32 │ tree node, tree node, …          only if some have changed
//! tree node   number u64 │ written? u8 │ length u32 │ content    the last two only if it was written
//! cleared     kind u8 │ revision u64                       the whole bucket, nothing else
//! message     kind u8 │ revision u64 │ length u32 │ channel │ length u32 │ payload
//! ```
//!
//! The low four bits of the kind say what happened. The highest three say whether `before`, `tree_nodes`
//! and `events` follow. All integers are big-endian.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use internal::ChannelMessage;
use placement::Bucket;

use crate::item::StoredItem;
use crate::tree_nodes::TreeNodeChange;

const FORMAT: u8 = 1;
const HAS_BEFORE: u8 = 0x80;
const HAS_TREE_NODES: u8 = 0x40;
const HAS_EVENTS: u8 = 0x20;
const PUT: u8 = 1;
const DELETED: u8 = 2;
const EXPIRED: u8 = 3;
const CLEARED: u8 = 4;
const MESSAGE: u8 = 5;
const SHARD_MESSAGE: u8 = 6;

/// One change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredChange {
    /// The partition's counter after the change. It grows with each change.
    pub revision: u64,
    /// What happened.
    pub kind: ChangeKind,
    /// As in [`proto::v1::Event`].
    pub redis_events: Option<String>,
}

/// What happened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChangeKind {
    /// A key was written.
    Put {
        key: Bytes,
        item: StoredItem,
        /// The previous item, if there was one and the table keeps it.
        before: Option<StoredItem>,
        /// The tree nodes of a collection that were written or removed. Only continuous backups need them. Of
        /// the changes of a key in one entry, the last one has them.
        tree_nodes: Vec<TreeNodeChange>,
    },
    /// A key was removed.
    Removed {
        key: Bytes,
        /// Whether the item expired. Otherwise, a client deleted it.
        expired: bool,
        /// The previous item, if the table keeps it.
        before: Option<StoredItem>,
    },
    /// Everything in the bucket was removed.
    Cleared,
    /// A script or transaction has published a message.
    Message(ChannelMessage),
}

/// The changes of one entry to one bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeSet {
    /// The partition's clock when the entry was applied.
    pub clock_ms: u64,
    /// The revision of the entry's last change, which can be in another bucket.
    pub entry_end: u64,
    /// In the order in which they were made.
    pub changes: Vec<StoredChange>,
}

/// Why a change record cannot be decoded.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum BadChanges {
    /// It was written by a newer version.
    #[error("change record of format {0}, but this program knows only format {FORMAT}: upgrade this node")]
    Format(u8),
    /// It is truncated or damaged.
    #[error("damaged change record")]
    Damaged,
}

impl StoredChange {
    /// A change whose keyspace event follows from its kind.
    pub fn new(revision: u64, kind: ChangeKind) -> Self {
        Self { revision, kind, redis_events: None }
    }

    /// The changed key; `None` for a whole bucket or a message.
    pub fn key(&self) -> Option<&Bytes> {
        match &self.kind {
            ChangeKind::Put { key, .. } | ChangeKind::Removed { key, .. } => Some(key),
            ChangeKind::Cleared | ChangeKind::Message(_) => None,
        }
    }

    /// Whether only the deadline of an item changed. Only continuous backups need such a change.
    pub fn is_renewal(&self) -> bool {
        matches!(&self.kind, ChangeKind::Put { item, .. } if item.version < self.revision)
    }

    /// The approximate size in memory.
    pub fn size(&self) -> usize {
        const OVERHEAD_BYTES: usize = 96;
        let of_tree_node = |(_, content): &TreeNodeChange| {
            size_of::<TreeNodeChange>() + content.as_ref().map_or(0, Bytes::len)
        };
        let of = |item: &Option<StoredItem>| item.as_ref().map_or(0, |item| item.value.len());
        OVERHEAD_BYTES
            + self.redis_events.as_ref().map_or(0, String::len)
            + match &self.kind {
                ChangeKind::Put { key, item, before, tree_nodes } => {
                    key.len()
                        + item.value.len()
                        + of(before)
                        + tree_nodes.iter().map(of_tree_node).sum::<usize>()
                }
                ChangeKind::Removed { key, before, .. } => key.len() + of(before),
                ChangeKind::Cleared => 0,
                ChangeKind::Message(message) => message.channel.len() + message.payload.len(),
            }
    }

    /// Frees the tree nodes of a collection, which watchers do not need.
    pub(crate) fn drop_tree_nodes(&mut self) {
        if let ChangeKind::Put { key, item, tree_nodes, .. } = &mut self.kind
            && item.collection().is_some()
        {
            *tree_nodes = Vec::new();
            // Copies, because they can share the memory of an entry with the tree nodes.
            *key = Bytes::copy_from_slice(key);
            item.value = Bytes::copy_from_slice(&item.value);
        }
    }

    /// A copy that shares no memory with this change, without the tree nodes.
    fn copy(&self) -> Self {
        let copy = |bytes: &Bytes| Bytes::copy_from_slice(bytes);
        let copy_item = |item: &StoredItem| StoredItem { value: copy(&item.value), ..*item };
        let kind = match &self.kind {
            ChangeKind::Put { key, item, before, .. } => ChangeKind::Put {
                key: copy(key),
                item: copy_item(item),
                before: before.as_ref().map(copy_item),
                tree_nodes: Vec::new(),
            },
            ChangeKind::Removed { key, expired, before } => ChangeKind::Removed {
                key: copy(key),
                expired: *expired,
                before: before.as_ref().map(copy_item),
            },
            ChangeKind::Cleared => ChangeKind::Cleared,
            ChangeKind::Message(message) => ChangeKind::Message(ChannelMessage {
                channel: copy(&message.channel),
                payload: copy(&message.payload),
                is_shard: message.is_shard,
            }),
        };
        Self { revision: self.revision, kind, redis_events: self.redis_events.clone() }
    }

    fn encode(&self, out: &mut BytesMut) {
        let (kind, before) = match &self.kind {
            ChangeKind::Put { before, tree_nodes, .. } if tree_nodes.is_empty() => (PUT, before.as_ref()),
            ChangeKind::Put { before, .. } => (PUT | HAS_TREE_NODES, before.as_ref()),
            ChangeKind::Removed { expired: false, before, .. } => (DELETED, before.as_ref()),
            ChangeKind::Removed { expired: true, before, .. } => (EXPIRED, before.as_ref()),
            ChangeKind::Cleared => (CLEARED, None),
            ChangeKind::Message(message) => (if message.is_shard { SHARD_MESSAGE } else { MESSAGE }, None),
        };
        out.put_u8(
            kind | before.map_or(0, |_| HAS_BEFORE) | self.redis_events.as_ref().map_or(0, |_| HAS_EVENTS),
        );
        out.put_u64(self.revision);
        if let Some(events) = &self.redis_events {
            put_block(out, events.as_bytes());
        }
        if let ChangeKind::Message(message) = &self.kind {
            put_block(out, &message.channel);
            put_block(out, &message.payload);
        }
        if let Some(key) = self.key() {
            put_block(out, key);
        }
        if let ChangeKind::Put { item, .. } = &self.kind {
            put_block(out, &item.encode());
        }
        if let Some(before) = before {
            put_block(out, &before.encode());
        }
        if let ChangeKind::Put { tree_nodes, .. } = &self.kind
            && !tree_nodes.is_empty()
        {
            put_tree_nodes(out, tree_nodes);
        }
    }

    fn decode(bytes: &mut Bytes) -> Result<Self, BadChanges> {
        let kind = bytes.try_get_u8().map_err(|_| BadChanges::Damaged)?;
        let revision = bytes.try_get_u64().map_err(|_| BadChanges::Damaged)?;
        let item =
            |bytes: &mut Bytes| StoredItem::decode(take_block(bytes)?).map_err(|_| BadChanges::Damaged);
        let before = |bytes: &mut Bytes| (kind & HAS_BEFORE != 0).then(|| item(bytes)).transpose();
        let redis_events = match kind & HAS_EVENTS {
            0 => None,
            _ => Some(String::from_utf8(take_block(bytes)?.to_vec()).map_err(|_| BadChanges::Damaged)?),
        };
        let what = match kind & !(HAS_BEFORE | HAS_EVENTS) {
            put if put & !HAS_TREE_NODES == PUT => {
                let key = take_block(bytes)?;
                let item = item(bytes)?;
                let before = before(bytes)?;
                let tree_nodes = if put == PUT { Vec::new() } else { take_tree_nodes(bytes)? };
                ChangeKind::Put { key, item, before, tree_nodes }
            }
            gone @ (DELETED | EXPIRED) => {
                let key = take_block(bytes)?;
                ChangeKind::Removed { key, expired: gone == EXPIRED, before: before(bytes)? }
            }
            CLEARED if kind == CLEARED => ChangeKind::Cleared,
            _ if matches!(kind, MESSAGE | SHARD_MESSAGE) => ChangeKind::Message(ChannelMessage {
                channel: take_block(bytes)?,
                payload: take_block(bytes)?,
                is_shard: kind == SHARD_MESSAGE,
            }),
            _ => return Err(BadChanges::Damaged),
        };
        Ok(Self { revision, kind: what, redis_events })
    }
}

impl ChangeSet {
    pub fn encode(&self) -> Bytes {
        let size: usize = self.changes.iter().map(StoredChange::size).sum();
        let mut out = BytesMut::with_capacity(17 + size);
        out.put_u8(FORMAT);
        out.put_u64(self.clock_ms);
        out.put_u64(self.entry_end);
        self.changes.iter().for_each(|change| change.encode(&mut out));
        out.freeze()
    }

    /// Decodes the result of [`ChangeSet::encode`]. Keys and values share the bytes.
    pub fn decode(mut bytes: Bytes) -> Result<Self, BadChanges> {
        match bytes.try_get_u8() {
            Ok(FORMAT) => {}
            Ok(other) => return Err(BadChanges::Format(other)),
            Err(_) => return Err(BadChanges::Damaged),
        }
        let clock_ms = bytes.try_get_u64().map_err(|_| BadChanges::Damaged)?;
        let entry_end = bytes.try_get_u64().map_err(|_| BadChanges::Damaged)?;
        let mut changes = Vec::new();
        while bytes.has_remaining() {
            changes.push(StoredChange::decode(&mut bytes)?);
        }
        Ok(Self { clock_ms, entry_end, changes })
    }
}

fn put_block(out: &mut BytesMut, bytes: &[u8]) {
    out.put_u32(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    out.put_slice(bytes);
}

fn take_block(bytes: &mut Bytes) -> Result<Bytes, BadChanges> {
    let length = bytes.try_get_u32().map_err(|_| BadChanges::Damaged)? as usize;
    if length > bytes.len() {
        return Err(BadChanges::Damaged);
    }
    Ok(bytes.split_to(length))
}

fn put_tree_nodes(out: &mut BytesMut, tree_nodes: &[TreeNodeChange]) {
    out.put_u32(u32::try_from(tree_nodes.len()).unwrap_or(u32::MAX));
    for (number, content) in tree_nodes {
        out.put_u64(*number);
        out.put_u8(content.is_some().into());
        if let Some(content) = content {
            put_block(out, content);
        }
    }
}

fn take_tree_nodes(bytes: &mut Bytes) -> Result<Vec<TreeNodeChange>, BadChanges> {
    let count = bytes.try_get_u32().ok().filter(|count| *count > 0).ok_or(BadChanges::Damaged)?;
    let mut tree_nodes = Vec::new();
    for _ in 0..count {
        let number = bytes.try_get_u64().map_err(|_| BadChanges::Damaged)?;
        let content = match bytes.try_get_u8() {
            Ok(0) => None,
            Ok(1) => Some(take_block(bytes)?),
            _ => return Err(BadChanges::Damaged),
        };
        tree_nodes.push((number, content));
    }
    Ok(tree_nodes)
}

/// A change, with its position in the partition's history. It keeps its whole log entry or record in memory.
#[derive(Debug, Clone)]
pub struct ChangeRef {
    /// The bucket of the key.
    pub(crate) bucket: Bucket,
    set: Arc<ChangeSet>,
    at: usize,
}

/// A change that shares no memory with other data. Watches keep only these.
#[derive(Debug)]
pub struct OwnedChange {
    /// The bucket of the key.
    pub bucket: Bucket,
    /// The partition's clock at the time of the change.
    pub clock_ms: u64,
    pub change: StoredChange,
    at: usize,
}

impl ChangeRef {
    /// The change at an index of a set.
    pub fn new(bucket: Bucket, set: Arc<ChangeSet>, at: usize) -> Option<Self> {
        (at < set.changes.len()).then_some(Self { bucket, set, at })
    }

    pub fn change(&self) -> Option<&StoredChange> {
        self.set.changes.get(self.at)
    }

    pub fn revision(&self) -> u64 {
        self.change().map_or(0, |change| change.revision)
    }

    /// The position among all changes of the partition.
    pub fn position(&self) -> (u64, Bucket, usize) {
        (self.revision(), self.bucket, self.at)
    }

    /// The partition's clock at the time of the change.
    pub(crate) fn clock_ms(&self) -> u64 {
        self.set.clock_ms
    }

    /// The revision of the last change of the same entry.
    pub(crate) fn entry_end(&self) -> u64 {
        self.set.entry_end
    }

    /// The approximate size.
    pub fn size(&self) -> usize {
        self.change().map_or(0, StoredChange::size)
    }

    /// Copies the change for watchers.
    pub fn to_owned_change(&self) -> Option<OwnedChange> {
        let change = self.change()?.copy();
        Some(OwnedChange { bucket: self.bucket, clock_ms: self.clock_ms(), change, at: self.at })
    }
}

impl OwnedChange {
    /// The position among all changes of the partition.
    pub fn position(&self) -> (u64, Bucket, usize) {
        (self.change.revision, self.bucket, self.at)
    }
}

#[cfg(test)]
mod tests {
    use proto::v1::ContentKind;

    use super::*;

    fn item(version: u64) -> StoredItem {
        StoredItem { version, expires_at_ms: 0, content: ContentKind::Text, value: Bytes::from_static(b"v") }
    }

    fn every_kind() -> ChangeSet {
        let key = Bytes::from_static(b"k");
        let change = StoredChange::new;
        let put = |item, before, tree_nodes| ChangeKind::Put { key: key.clone(), item, before, tree_nodes };
        let tree_nodes = vec![(1, Some(Bytes::from_static(b"leaf"))), (2, None), (7, Some(Bytes::new()))];
        ChangeSet {
            clock_ms: 5,
            entry_end: 6,
            changes: vec![
                change(1, put(item(1), None, Vec::new())),
                change(2, put(item(2), Some(item(1)), tree_nodes)),
                change(3, ChangeKind::Removed { key: key.clone(), expired: false, before: Some(item(2)) }),
                change(4, ChangeKind::Removed { key: key.clone(), expired: true, before: None }),
                change(5, ChangeKind::Cleared),
            ],
        }
    }

    #[test]
    fn changes_can_be_decoded() {
        assert_eq!(ChangeSet::decode(every_kind().encode()), Ok(every_kind()));
    }

    #[test]
    fn an_owned_change_does_not_keep_its_record() {
        let mut set = every_kind();
        let message = ChannelMessage { channel: "c".into(), payload: "p".into(), is_shard: false };
        set.changes.push(StoredChange::new(6, ChangeKind::Message(message)));
        let record = set.encode();
        let decoded = Arc::new(ChangeSet::decode(record.clone()).unwrap());
        let changes = (0..).map_while(|at| ChangeRef::new(Bucket(0), Arc::clone(&decoded), at));
        let owned: Vec<_> = changes.filter_map(|change| change.to_owned_change()).collect();
        assert!(!record.is_unique());
        drop(decoded);
        assert!(record.is_unique());
        if let ChangeKind::Put { tree_nodes, .. } = &mut set.changes[1].kind {
            tree_nodes.clear();
        }
        assert_eq!(owned.into_iter().map(|owned| owned.change).collect::<Vec<_>>(), set.changes);
    }

    #[test]
    fn the_bytes_are_pinned() {
        let mut set = every_kind();
        set.changes.truncate(1);
        let mut wanted = vec![1, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 6];
        wanted.extend([1, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 1, b'k', 0, 0, 0, 18]);
        wanted.extend_from_slice(&item(1).encode());
        assert_eq!(&set.encode()[..], wanted);
    }

    #[test]
    fn truncated_records_are_rejected() {
        let whole = every_kind().encode();
        let ends: Vec<usize> = (1..=5)
            .map(|count| {
                let mut set = every_kind();
                set.changes.truncate(count);
                set.encode().len()
            })
            .collect();
        for length in (0..whole.len()).filter(|length| *length != 17 && !ends.contains(length)) {
            assert_eq!(ChangeSet::decode(whole.slice(..length)), Err(BadChanges::Damaged), "{length}");
        }
        let newer = [&[2_u8][..], &whole[1..]].concat();
        assert_eq!(ChangeSet::decode(newer.into()), Err(BadChanges::Format(2)));
        let mut odd = whole.to_vec();
        odd[whole.len() - 9] |= HAS_BEFORE;
        assert_eq!(ChangeSet::decode(odd.into()), Err(BadChanges::Damaged), "a clear has no previous item");
    }
}
