//! The contents of a segment: consecutive batches of records.
//!
//! ```text
//! checksum u32 │ length u32 │ number u64 │ records, `length` bytes │ zeros up to a multiple of 8
//!
//! encrypted records: nonce, 16 bytes │ records
//!
//! append      1 │ replica u64 │ count u32 │ { length u32 │ entry, see `raft::entry` }
//! vote        2 │ replica u64 │ as in `keys`
//! committed   3 │ replica u64 │ as in `keys`, or nothing
//! truncate    4 │ replica u64 │ from u64
//! purge       5 │ replica u64 │ as in `keys`
//! replica     6 │ replica u64 │ length u32 │ as in `keys`
//! destroy     7 │ replica u64
//! ```
//!
//! Integers are little-endian here, except in parts that other modules encode. Batches are numbered
//! without gaps, across segments. Files are reused, and old batches in them have lower numbers. The
//! checksum begins with a secret of this log, so that no client can store a value that looks like a
//! batch.
//!
//! Each batch has its own nonce, because its place in the file is written again: by the next batch
//! after a crash, and when the file is reused.

use bytes::{Buf, BufMut, Bytes};
use encryption::{Cipher, NONCE_BYTES, NoRandomness};
use placement::ReplicaId;

use crate::engine::Record;
use crate::entry::{decode_entry, write_entry};
use crate::keys;

const HEAD: usize = 4 + 4 + 8;
/// Batches begin at multiples of this, so that they can be found after damage.
const ALIGNMENT: usize = 8;

const APPEND: u8 = 1;
const VOTE: u8 = 2;
const COMMITTED: u8 = 3;
const TRUNCATE: u8 = 4;
const PURGE: u8 = 5;
const REPLICA: u8 = 6;
const DESTROY: u8 = 7;

const VOTE_BYTES: usize = 17;
const LOG_ID_BYTES: usize = 16;

/// A complete batch.
#[derive(Debug)]
pub struct Batch<'a> {
    /// The encoded records, see [`decode`].
    pub(crate) records: &'a [u8],
    /// The length of the batch in its segment.
    pub length: usize,
}

/// Appends a batch to `out`.
pub fn encode(
    records: &[Record],
    secret: u64,
    number: u64,
    cipher: Option<&Cipher>,
    out: &mut Vec<u8>,
) -> Result<(), NoRandomness> {
    let begin = out.len();
    // A buffer that grows would copy the large entries in it.
    out.reserve(HEAD + NONCE_BYTES + records.iter().map(Record::size).sum::<usize>());
    out.resize(begin + HEAD + cipher.map_or(0, |_| NONCE_BYTES), 0);
    records.iter().for_each(|record| put_record(record, out));
    if let Some(cipher) = cipher {
        cipher.encrypt_record(out.get_mut(begin + HEAD..).unwrap_or_default())?;
    }
    let records = out.get(begin + HEAD..).unwrap_or_default();
    let length = records.len() as u32;
    let checksum = checksum(secret, length, number, records);
    overwrite(out, begin, &checksum.to_le_bytes());
    overwrite(out, begin + 4, &length.to_le_bytes());
    overwrite(out, begin + 8, &number.to_le_bytes());
    out.resize(out.len().next_multiple_of(ALIGNMENT), 0);
    Ok(())
}

/// Fills in bytes that were reserved.
fn overwrite(out: &mut [u8], at: usize, bytes: &[u8]) {
    if let Some(free) = out.get_mut(at..at + bytes.len()) {
        free.copy_from_slice(bytes);
    }
}

/// The batch with this number, if it is complete at the beginning of these bytes.
pub fn first(bytes: &[u8], secret: u64, number: u64) -> Option<Batch<'_>> {
    let (found, length, batch) = head(bytes)?;
    (found == number).then_some(())?;
    whole(bytes, secret, length, number)?;
    Some(batch)
}

/// Whether a complete batch with this number or a later one begins anywhere in these bytes. They
/// must begin at a multiple of the alignment.
pub fn holds_later(bytes: &[u8], secret: u64, number: u64) -> bool {
    // There cannot be more batches in between than fit.
    let latest = number.saturating_add((bytes.len() / HEAD) as u64);
    (0..bytes.len()).step_by(ALIGNMENT).filter_map(|at| bytes.get(at..)).any(|rest| {
        head(rest).is_some_and(|(found, length, _)| {
            (number..=latest).contains(&found) && whole(rest, secret, length, found).is_some()
        })
    })
}

fn head(bytes: &[u8]) -> Option<(u64, u32, Batch<'_>)> {
    let mut head = bytes.get(4..HEAD)?;
    let length = head.get_u32_le();
    let number = head.get_u64_le();
    let records = bytes.get(HEAD..HEAD.checked_add(length as usize)?)?;
    Some((number, length, Batch { records, length: (HEAD + records.len()).next_multiple_of(ALIGNMENT) }))
}

fn whole(bytes: &[u8], secret: u64, length: u32, number: u64) -> Option<()> {
    let stored = u32::from_le_bytes(*bytes.first_chunk()?);
    let records = bytes.get(HEAD..HEAD + length as usize)?;
    (stored == checksum(secret, length, number, records)).then_some(())
}

fn checksum(secret: u64, length: u32, number: u64, records: &[u8]) -> u32 {
    let of_head = [&secret.to_le_bytes()[..], &length.to_le_bytes(), &number.to_le_bytes()];
    let head = of_head.into_iter().fold(0, crc32c::crc32c_append);
    crc32c::crc32c_append(head, records)
}

fn put_record(record: &Record, out: &mut Vec<u8>) {
    let mut head = |kind: u8, replica: &ReplicaId| {
        out.put_u8(kind);
        out.put_u64_le(replica.0);
    };
    match record {
        Record::Append { replica, entries } => {
            head(APPEND, replica);
            out.put_u32_le(entries.len() as u32);
            for entry in entries {
                let at = out.len();
                out.put_u32_le(0);
                write_entry(entry, out);
                let length = (out.len() - at - 4) as u32;
                overwrite(out, at, &length.to_le_bytes());
            }
        }
        Record::Vote { replica, vote } => {
            head(VOTE, replica);
            out.put_slice(&keys::encode_vote(vote));
        }
        Record::Committed { replica, log_id } => {
            head(COMMITTED, replica);
            out.put_u8(log_id.is_some().into());
            if let Some(log_id) = log_id {
                out.put_slice(&keys::encode_log_id(log_id));
            }
        }
        Record::Truncate { replica, from } => {
            head(TRUNCATE, replica);
            out.put_u64_le(*from);
        }
        Record::Purge { replica, log_id } => {
            head(PURGE, replica);
            out.put_slice(&keys::encode_log_id(log_id));
        }
        Record::Replica(record) => {
            head(REPLICA, &record.replica);
            let bytes = keys::encode_replica_record(record);
            out.put_u32_le(bytes.len() as u32);
            out.put_slice(&bytes);
        }
        Record::Destroy { replica } => head(DESTROY, replica),
    }
}

/// Decodes the records of a batch; `None` if they are not valid.
pub fn decode(records: &[u8], cipher: Option<&Cipher>) -> Option<Vec<Record>> {
    match cipher {
        Some(cipher) => decode_plain(&cipher.decrypt_record(records)?),
        None => decode_plain(records),
    }
}

fn decode_plain(mut bytes: &[u8]) -> Option<Vec<Record>> {
    let mut records = Vec::new();
    while !bytes.is_empty() {
        records.push(take_record(&mut bytes)?);
    }
    Some(records)
}

fn take_record(bytes: &mut &[u8]) -> Option<Record> {
    let kind = bytes.try_get_u8().ok()?;
    let replica = ReplicaId(bytes.try_get_u64_le().ok()?);
    Some(match kind {
        APPEND => {
            let count = bytes.try_get_u32_le().ok()?;
            let entries = (0..count).map(|_| {
                let length = bytes.try_get_u32_le().ok()? as usize;
                // A copy: a slice would keep the whole segment in memory.
                decode_entry(Bytes::copy_from_slice(take(bytes, length)?)).ok()
            });
            Record::Append { replica, entries: entries.collect::<Option<_>>()? }
        }
        VOTE => Record::Vote { replica, vote: keys::decode_vote(take(bytes, VOTE_BYTES)?)? },
        COMMITTED => {
            let log_id = match bytes.try_get_u8().ok()? {
                0 => None,
                1 => Some(keys::decode_log_id(take(bytes, LOG_ID_BYTES)?)?),
                _ => return None,
            };
            Record::Committed { replica, log_id }
        }
        TRUNCATE => Record::Truncate { replica, from: bytes.try_get_u64_le().ok()? },
        PURGE => Record::Purge { replica, log_id: keys::decode_log_id(take(bytes, LOG_ID_BYTES)?)? },
        REPLICA => {
            let length = bytes.try_get_u32_le().ok()? as usize;
            Record::Replica(keys::decode_replica_record(replica, take(bytes, length)?)?)
        }
        DESTROY => Record::Destroy { replica },
        _ => return None,
    })
}

fn take<'a>(bytes: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (taken, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(taken)
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use openraft::entry::RaftEntry;
    use openraft::type_config::alias::LeaderIdOf;
    use placement::PartitionId;

    use super::*;
    use crate::engine::{ReplicaRecord, ReplicaState};
    use crate::type_config::{Entry, EntryData, LogId, TypeConfig, Vote};

    fn every_kind() -> Vec<Record> {
        let replica = ReplicaId(7);
        let log_id = LogId::new_term_index(3, 4);
        let payload = EntryPayload::Normal(EntryData(Bytes::from_static(b"commands")));
        let entries = vec![Entry::new(log_id, payload), Entry::new(log_id, EntryPayload::Blank)];
        let vote = Vote { leader_id: LeaderIdOf::<TypeConfig> { term: 7, voted_for: 9 }, committed: true };
        let group = PartitionId(2);
        let bootstrap = Bytes::from_static(b"bootstrap");
        vec![
            Record::Append { replica, entries },
            Record::Vote { replica, vote },
            Record::Committed { replica, log_id: Some(log_id) },
            Record::Committed { replica, log_id: None },
            Record::Truncate { replica, from: 5 },
            Record::Purge { replica, log_id },
            Record::Replica(ReplicaRecord { group, replica, bootstrap, state: ReplicaState::Alive }),
            Record::Destroy { replica },
        ]
    }

    #[test]
    fn records_can_be_decoded_and_a_part_is_not_mistaken_for_all() {
        let mut bytes = Vec::new();
        encode(&every_kind(), 1, 42, None, &mut bytes).unwrap();
        let batch = first(&bytes, 1, 42).unwrap();
        assert_eq!(batch.length, bytes.len());
        assert_eq!(decode(batch.records, None), Some(every_kind()));
        assert!(
            (1..batch.records.len()).all(|end| decode_plain(&batch.records[..end]) != Some(every_kind()))
        );
    }

    #[test]
    fn the_bytes_of_a_batch_are_pinned() {
        let mut bytes = Vec::new();
        encode(&[Record::Truncate { replica: ReplicaId(7), from: 5 }], 1, 42, None, &mut bytes).unwrap();
        let head = [17, 0, 0, 0, 42, 0, 0, 0, 0, 0, 0, 0];
        let record = [4, 7, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0];
        assert_eq!(bytes[4..], [&head[..], &record, &[0; 7]].concat());
        assert_eq!(bytes[..4], checksum(1, 17, 42, &record).to_le_bytes());
    }

    #[test]
    fn a_batch_is_valid_only_with_its_own_number_and_secret() {
        let mut bytes = vec![0; 24];
        let mut batch = Vec::new();
        encode(&every_kind(), 1, 42, None, &mut batch).unwrap();
        assert!(first(&batch, 1, 41).is_none() && first(&batch, 2, 42).is_none());
        bytes.extend(&batch);
        assert!(holds_later(&bytes, 1, 42) && holds_later(&bytes, 1, 40));
        // An old batch in a reused file, and a value that looks like a batch.
        assert!(!holds_later(&bytes, 1, 43) && !holds_later(&bytes, 2, 42));
        assert!(!holds_later(&bytes[..bytes.len() - 8], 1, 42));
    }
}
