//! All keys and values of the log database.
//!
//! ```text
//! format      00                                        u32
//! checkpoint  00 │ 01                                   secret u64 │ segment u64 │ batch u64, see `segments`
//! newest      00 │ 02                                   segment u64 │ length u64
//! replica     01 │ replica u64                          state u8 │ group u64 │ bootstrap data
//! vote        02 │ replica u64                          term u64 │ voted for u64 │ committed u8
//! committed   03 │ replica u64                          term u64 │ index u64
//! purged      04 │ replica u64                          term u64 │ index u64
//! entry       05 │ replica u64 │ index u64              see `raft::entry` and `rocks::chunks`
//! chunk       05 │ replica u64 │ index u64 │ number u16 a part of the commands of a large entry
//! ```
//!
//! Integers are big-endian. So the entries of one replica are contiguous and ordered by index, and
//! one range delete purges them. A replica id is never reused, so it identifies a log.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::type_config::alias::LeaderIdOf;
use placement::{PartitionId, ReplicaId};

use super::engine::{Record, ReplicaRecord, ReplicaState};
use crate::entry::encode_entry;
use crate::type_config::{LogId, TypeConfig, Vote};

/// The format of the log: of everything in this file, and of the segments.
pub(crate) const FORMAT: u32 = 1;
pub(crate) const FORMAT_KEY: [u8; 1] = [0];
/// The key of the last checkpoint of the segments.
pub(crate) const CHECKPOINT_KEY: [u8; 2] = [0, 1];
/// The key of the newest segment.
pub(crate) const NEWEST_SEGMENT_KEY: [u8; 2] = [0, 2];

const ALIVE: u8 = 1;
const DESTROYING: u8 = 2;
const DAMAGED: u8 = 3;
const OUTDATED: u8 = 4;

/// The kinds of records of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    /// The record of the replica.
    Replica = 1,
    Vote = 2,
    /// Its commit position.
    Committed = 3,
    /// The last purged entry.
    Purged = 4,
    Entry = 5,
}

impl Kind {
    /// All kinds, in the order of their keys.
    pub(crate) const ALL: [Self; 5] = [Self::Replica, Self::Vote, Self::Committed, Self::Purged, Self::Entry];
}

/// The key of a replica's record of this kind. For entries, it is the start of their range.
pub(crate) fn replica_key(kind: Kind, replica: ReplicaId) -> [u8; 9] {
    let mut key = [0; 9];
    let mut to = &mut key[..];
    to.put_u8(kind as u8);
    to.put_u64(replica.0);
    key
}

pub(crate) fn entry_key(replica: ReplicaId, index: u64) -> [u8; 17] {
    let mut key = [0; 17];
    let mut to = &mut key[..];
    to.put_u8(Kind::Entry as u8);
    to.put_u64(replica.0);
    to.put_u64(index);
    key
}

pub(crate) fn chunk_key(replica: ReplicaId, index: u64, number: u16) -> [u8; 19] {
    let mut key = [0; 19];
    let mut to = &mut key[..];
    to.put_slice(&entry_key(replica, index));
    to.put_u16(number);
    key
}

/// A key after an entry and its chunks, and before the next entry.
pub(crate) fn entry_end(replica: ReplicaId, index: u64) -> [u8; 19] {
    chunk_key(replica, index, u16::MAX)
}

/// A key after all entries of this replica, and before those of the next one.
pub(crate) fn entries_end(replica: ReplicaId) -> [u8; 19] {
    entry_end(replica, u64::MAX)
}

/// The index in the key of an entry of this replica; `None` for any other key.
pub(crate) fn index_of(replica: ReplicaId, key: &[u8]) -> Option<u64> {
    let index = key.strip_prefix(&replica_key(Kind::Entry, replica))?;
    index.try_into().ok().map(u64::from_be_bytes)
}

/// The replica in a key of this kind.
pub(crate) fn replica_of(kind: Kind, key: &[u8]) -> Option<ReplicaId> {
    let replica = key.strip_prefix(&[kind as u8])?.first_chunk::<8>()?;
    Some(ReplicaId(u64::from_be_bytes(*replica)))
}

/// Receives the changes of a record, in order.
pub trait KeySink {
    /// Stores a value.
    fn put(&mut self, key: &[u8], value: Bytes);
    /// Removes a key.
    fn delete(&mut self, key: &[u8]);
    /// Removes the keys from `from` (included) to `to` (excluded).
    fn delete_range(&mut self, from: &[u8], to: &[u8]);
}

/// Translates a record into changes of keys. Both engines use this function, so they cannot differ.
pub fn lower(record: &Record, sink: &mut impl KeySink) {
    match record {
        Record::Append { replica, entries } => {
            for entry in entries {
                sink.put(&entry_key(*replica, entry.log_id.index()), encode_entry(entry));
            }
        }
        Record::Vote { replica, vote } => sink.put(&replica_key(Kind::Vote, *replica), encode_vote(vote)),
        Record::Committed { replica, log_id: Some(log_id) } => {
            sink.put(&replica_key(Kind::Committed, *replica), encode_log_id(log_id));
        }
        Record::Committed { replica, log_id: None } => sink.delete(&replica_key(Kind::Committed, *replica)),
        Record::Truncate { replica, from } => {
            sink.delete_range(&entry_key(*replica, *from), &entries_end(*replica));
        }
        Record::Purge { replica, log_id } => {
            sink.put(&replica_key(Kind::Purged, *replica), encode_log_id(log_id));
            sink.delete_range(&entry_key(*replica, 0), &entry_end(*replica, log_id.index()));
        }
        Record::Replica(record) => {
            sink.put(&replica_key(Kind::Replica, record.replica), encode_replica_record(record));
        }
        Record::Destroy { replica } => {
            sink.delete_range(&entry_key(*replica, 0), &entries_end(*replica));
            for kind in [Kind::Vote, Kind::Committed, Kind::Purged, Kind::Replica] {
                sink.delete(&replica_key(kind, *replica));
            }
        }
    }
}

pub(crate) fn encode_vote(vote: &Vote) -> Bytes {
    let mut out = BytesMut::with_capacity(17);
    out.put_u64(vote.leader_id.term);
    out.put_u64(vote.leader_id.voted_for);
    out.put_u8(u8::from(vote.committed));
    out.freeze()
}

pub fn decode_vote(mut bytes: &[u8]) -> Option<Vote> {
    let term = bytes.try_get_u64().ok()?;
    let voted_for = bytes.try_get_u64().ok()?;
    let committed = match bytes {
        [0] => false,
        [1] => true,
        _ => return None,
    };
    Some(Vote { leader_id: LeaderIdOf::<TypeConfig> { term, voted_for }, committed })
}

/// Encodes a log position.
pub(crate) fn encode_log_id(log_id: &LogId) -> Bytes {
    let mut out = BytesMut::with_capacity(16);
    out.put_u64(**log_id.committed_leader_id());
    out.put_u64(log_id.index());
    out.freeze()
}

/// Decodes a log position.
pub fn decode_log_id(mut bytes: &[u8]) -> Option<LogId> {
    let term = bytes.try_get_u64().ok()?;
    let index = bytes.try_get_u64().ok()?;
    bytes.is_empty().then(|| LogId::new_term_index(term, index))
}

/// Encodes a replica record without the replica's id.
pub(crate) fn encode_replica_record(record: &ReplicaRecord) -> Bytes {
    let mut out = BytesMut::with_capacity(9 + record.bootstrap.len());
    out.put_u8(match record.state {
        ReplicaState::Alive => ALIVE,
        ReplicaState::Destroying => DESTROYING,
        ReplicaState::Damaged => DAMAGED,
        ReplicaState::Outdated => OUTDATED,
    });
    out.put_u64(record.group.0);
    out.put_slice(&record.bootstrap);
    out.freeze()
}

pub fn decode_replica_record(replica: ReplicaId, mut bytes: &[u8]) -> Option<ReplicaRecord> {
    let state = match bytes.try_get_u8().ok()? {
        ALIVE => ReplicaState::Alive,
        DESTROYING => ReplicaState::Destroying,
        DAMAGED => ReplicaState::Damaged,
        OUTDATED => ReplicaState::Outdated,
        _ => return None,
    };
    let group = PartitionId(bytes.try_get_u64().ok()?);
    Some(ReplicaRecord { group, replica, bootstrap: Bytes::copy_from_slice(bytes), state })
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPLICA: ReplicaId = ReplicaId(0x0102);

    #[test]
    fn the_bytes_of_keys_are_pinned() {
        assert_eq!(FORMAT_KEY, [0]);
        assert_eq!(replica_key(Kind::Replica, REPLICA), [1, 0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(replica_key(Kind::Vote, REPLICA), [2, 0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(replica_key(Kind::Committed, REPLICA), [3, 0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(replica_key(Kind::Purged, REPLICA), [4, 0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(entry_key(REPLICA, 0x0304), [5, 0, 0, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 0, 0, 3, 4]);
        assert_eq!(chunk_key(REPLICA, 3, 0x0405), [5, 0, 0, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 0, 0, 0, 3, 4, 5]);
    }

    #[test]
    fn the_bytes_of_values_are_pinned() {
        let vote = Vote { leader_id: LeaderIdOf::<TypeConfig> { term: 7, voted_for: 9 }, committed: true };
        let bytes = encode_vote(&vote);
        assert_eq!(&bytes[..], [0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 9, 1]);
        assert_eq!(decode_vote(&bytes), Some(vote));

        let log_id = LogId::new_term_index(7, 42);
        let bytes = encode_log_id(&log_id);
        assert_eq!(&bytes[..], [0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 42]);
        assert_eq!(decode_log_id(&bytes), Some(log_id));

        let record = ReplicaRecord {
            group: PartitionId(3),
            replica: REPLICA,
            bootstrap: Bytes::from_static(b"b"),
            state: ReplicaState::Destroying,
        };
        let bytes = encode_replica_record(&record);
        assert_eq!(&bytes[..], [2, 0, 0, 0, 0, 0, 0, 0, 3, b'b']);
        assert_eq!(decode_replica_record(REPLICA, &bytes), Some(record));
    }

    #[test]
    fn the_entries_of_a_replica_are_contiguous_and_sorted_by_index() {
        let next = ReplicaId(REPLICA.0 + 1);
        assert!(entry_key(REPLICA, 255) < entry_key(REPLICA, 256));
        assert!(entry_key(REPLICA, u64::MAX)[..] < entries_end(REPLICA)[..]);
        assert!(entries_end(REPLICA)[..] < entry_key(next, 0)[..]);
        assert_eq!(index_of(REPLICA, &entry_key(REPLICA, 5)), Some(5));
        assert_eq!(index_of(REPLICA, &entry_key(next, 5)), None);
        assert_eq!(replica_of(Kind::Entry, &entry_key(next, 5)), Some(next));
        assert_eq!(replica_of(Kind::Vote, &entry_key(next, 5)), None);
    }

    #[test]
    fn damaged_values_are_rejected() {
        assert_eq!(decode_vote(&[0; 16]), None);
        assert_eq!(decode_vote(&[2; 17]), None);
        assert_eq!(decode_log_id(&[0; 17]), None);
        assert_eq!(decode_replica_record(REPLICA, &[9; 9]), None);
    }
}
