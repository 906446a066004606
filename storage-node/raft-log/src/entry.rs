//! The encoding of a log entry, on disk and between peers.
//!
//! ```text
//! format u8 (1) │ kind u8 │ term u64 │ index u64 │ payload
//! ```
//!
//! Integers are big-endian. Kind 0 is a blank entry, 1 carries commands, 2 carries a membership.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::entry::RaftEntry;
use openraft::{EntryPayload, RaftTypeConfig};

use super::type_config::{Entry, EntryData, LogId, Membership, ReplicaLocation, TypeConfig};

const FORMAT: u8 = 1;
const HEADER_LEN: usize = 1 + 1 + 8 + 8;
const BLANK: u8 = 0;
const COMMANDS: u8 = 1;
const MEMBERSHIP: u8 = 2;

/// Why bytes cannot be decoded as a log entry.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum BadEntry {
    /// The entry was written by a newer version.
    #[error("log entry of format {0}; this program knows format {FORMAT}: run a newer one")]
    Format(u8),
    /// The entry is truncated or damaged.
    #[error("damaged log entry: {0}")]
    Damaged(&'static str),
}

/// Drops the commands of an entry, which the log still has.
pub fn without_commands(mut entry: Entry) -> Entry {
    if let EntryPayload::Normal(data) = &mut entry.payload {
        data.0 = Bytes::new();
    }
    entry
}

pub fn encode_entry(entry: &Entry) -> Bytes {
    let length = match &entry.payload {
        EntryPayload::Normal(data) => data.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    };
    let mut out = BytesMut::with_capacity(HEADER_LEN + length);
    write_entry(entry, &mut out);
    out.freeze()
}

/// Appends an encoded entry to a buffer.
pub(crate) fn write_entry(entry: &Entry, out: &mut impl BufMut) {
    out.put_u8(FORMAT);
    out.put_u8(match &entry.payload {
        EntryPayload::Blank => BLANK,
        EntryPayload::Normal(_) => COMMANDS,
        EntryPayload::Membership(_) => MEMBERSHIP,
    });
    out.put_u64(**entry.log_id.committed_leader_id());
    out.put_u64(entry.log_id.index());
    match &entry.payload {
        EntryPayload::Blank => {}
        EntryPayload::Normal(data) => out.put_slice(&data.0),
        EntryPayload::Membership(membership) => out.put_slice(&membership_out(membership).encode()),
    }
}

/// Decodes an entry. Its commands share the memory of `bytes`.
pub fn decode_entry(mut bytes: Bytes) -> Result<Entry, BadEntry> {
    if bytes.len() < HEADER_LEN {
        return Err(BadEntry::Damaged("shorter than its header"));
    }
    let format = bytes.get_u8();
    if format != FORMAT {
        return Err(BadEntry::Format(format));
    }
    let kind = bytes.get_u8();
    let term = bytes.get_u64();
    let index = bytes.get_u64();
    let payload = match kind {
        BLANK if bytes.is_empty() => EntryPayload::Blank,
        BLANK => return Err(BadEntry::Damaged("a blank entry with a payload")),
        COMMANDS => EntryPayload::Normal(EntryData(bytes)),
        MEMBERSHIP => EntryPayload::Membership(decode_membership(&bytes)?),
        _ => return Err(BadEntry::Damaged("unknown kind")),
    };
    Ok(Entry::new(LogId::new_term_index(term, index), payload))
}

/// The membership in the form that is encoded.
pub fn membership_out(membership: &Membership) -> state_machine::membership::Membership {
    state_machine::membership::Membership {
        configurations: membership.get_joint_config().clone(),
        nodes: membership.nodes().map(|(replica, location)| (*replica, location.node)).collect(),
    }
}

/// The opposite of [`membership_out`].
pub fn membership_in(membership: state_machine::membership::Membership) -> Result<Membership, BadEntry> {
    let state_machine::membership::Membership { configurations, nodes } = membership;
    if configurations.is_empty() && nodes.is_empty() {
        return Ok(Membership::default());
    }
    let nodes: BTreeMap<u64, ReplicaLocation> =
        nodes.into_iter().map(|(replica, node)| (replica, ReplicaLocation { node })).collect();
    Membership::new(configurations, nodes).map_err(|_| BadEntry::Damaged("a voter without a node"))
}

fn decode_membership(bytes: &[u8]) -> Result<Membership, BadEntry> {
    let membership = state_machine::membership::Membership::decode(bytes);
    membership_in(membership.map_err(|error| BadEntry::Damaged(error.0))?)
}

/// Fails to compile if the payload type of [`TypeConfig`] changes.
const _: fn() = || {
    fn same<T: RaftTypeConfig<Payload = super::type_config::Payload>>() {}
    same::<TypeConfig>();
};

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use placement::NodeId;

    use super::*;

    fn entry(payload: super::super::type_config::Payload) -> Entry {
        Entry::new(LogId::new_term_index(7, 42), payload)
    }

    #[test]
    fn entries_round_trip() {
        let location = |n: u128| ReplicaLocation { node: NodeId(uuid::Uuid::from_u128(n)) };
        let locations: BTreeMap<u64, ReplicaLocation> =
            [(1, location(11)), (2, location(12)), (3, location(13))].into();
        let joint = Membership::new(vec![BTreeSet::from([1, 2]), BTreeSet::from([2, 3])], locations).unwrap();
        for payload in [
            EntryPayload::Blank,
            EntryPayload::Normal(EntryData(Bytes::from_static(b"commands"))),
            EntryPayload::Membership(joint),
        ] {
            let before = entry(payload);
            assert_eq!(decode_entry(encode_entry(&before)).unwrap(), before);
        }
    }

    #[test]
    fn the_encoding_of_an_entry_is_stable() {
        let bytes = encode_entry(&entry(EntryPayload::Normal(EntryData(Bytes::from_static(b"x")))));
        assert_eq!(&bytes[..], [1, 1, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 42, b'x']);
    }

    #[test]
    fn damaged_bytes_are_rejected_with_a_reason() {
        assert_eq!(
            decode_entry(Bytes::from_static(b"short")),
            Err(BadEntry::Damaged("shorter than its header"))
        );
        let mut newer = encode_entry(&entry(EntryPayload::Blank)).to_vec();
        newer[0] = 9;
        assert_eq!(decode_entry(newer.into()), Err(BadEntry::Format(9)));
    }

    #[test]
    fn duplicate_and_trailing_data_is_rejected() {
        let locations = [(1, ReplicaLocation::default()), (2, ReplicaLocation::default())];
        let membership = Membership::new(vec![BTreeSet::from([1, 2])], BTreeMap::from(locations)).unwrap();
        for payload in [EntryPayload::Blank, EntryPayload::Membership(membership)] {
            let bytes = encode_entry(&entry(payload));
            let longer = [&bytes[..], b"x"].concat();
            assert!(matches!(decode_entry(longer.into()), Err(BadEntry::Damaged(_))));
        }
    }
}
