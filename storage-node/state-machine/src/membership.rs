//! The membership of a group: its replicas and which of them vote.
//!
//! ```text
//! record:      format u8 (1) │ applied │ changed at │ membership
//! position:    present u8 (0, 1) │ term u64 │ index u64, both only if present
//! membership:  configurations u8 │ (voters u16 │ replica u64 …) … │ replicas u16 │ (replica u64 │ node 16 bytes) …
//! ```

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use placement::NodeId;

use crate::LogPosition;

const FORMAT: u8 = 1;

/// Why bytes are not a membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidMembership(pub &'static str);

/// The replicas of a group.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Membership {
    /// The voters. While they change there are two configurations, and both need a majority.
    pub configurations: Vec<BTreeSet<u64>>,
    /// The nodes of all replicas, learners included.
    pub nodes: BTreeMap<u64, NodeId>,
}

impl Membership {
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        self.write(&mut out);
        out.freeze()
    }

    fn write(&self, out: &mut BytesMut) {
        out.put_u8(self.configurations.len() as u8);
        for voters in &self.configurations {
            out.put_u16(voters.len() as u16);
            voters.iter().for_each(|replica| out.put_u64(*replica));
        }
        out.put_u16(self.nodes.len() as u16);
        for (replica, node) in &self.nodes {
            out.put_u64(*replica);
            out.put_slice(&node.to_bytes());
        }
    }

    /// Decodes a membership. It decides which replicas vote, so only the exact encoding is accepted.
    pub fn decode(bytes: &[u8]) -> Result<Self, InvalidMembership> {
        let membership = Self::read(bytes)?;
        if membership.encode() != bytes {
            return Err(InvalidMembership("duplicate or trailing data in a membership"));
        }
        Ok(membership)
    }

    fn read(mut bytes: &[u8]) -> Result<Self, InvalidMembership> {
        let truncated = |_| InvalidMembership("truncated membership");
        let mut membership = Self::default();
        for _ in 0..bytes.try_get_u8().map_err(truncated)? {
            let count = bytes.try_get_u16().map_err(truncated)?;
            let voters = (0..count).map(|_| bytes.try_get_u64().map_err(truncated));
            membership.configurations.push(voters.collect::<Result<_, _>>()?);
        }
        for _ in 0..bytes.try_get_u16().map_err(truncated)? {
            let replica = bytes.try_get_u64().map_err(truncated)?;
            let mut id = [0; 16];
            bytes.try_copy_to_slice(&mut id).map_err(truncated)?;
            let node = NodeId::from_bytes(&id).ok_or(InvalidMembership("invalid node id"))?;
            membership.nodes.insert(replica, node);
        }
        Ok(membership)
    }
}

/// The membership that a group has applied, as it is stored with the state and sent with snapshots.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MembershipRecord {
    /// The last entry that the state contains.
    pub applied: Option<LogPosition>,
    /// The entry that set the membership.
    pub changed_at: Option<LogPosition>,
    /// The replicas.
    pub membership: Membership,
}

impl MembershipRecord {
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(FORMAT);
        for position in [self.applied, self.changed_at] {
            out.put_u8(u8::from(position.is_some()));
            if let Some(position) = position {
                out.put_u64(position.term);
                out.put_u64(position.index);
            }
        }
        self.membership.write(&mut out);
        out.freeze()
    }

    pub fn decode(mut bytes: &[u8]) -> Result<Self, InvalidMembership> {
        fn position(bytes: &mut &[u8]) -> Result<Option<LogPosition>, InvalidMembership> {
            let truncated = |_| InvalidMembership("truncated position in a membership record");
            if bytes.try_get_u8().map_err(truncated)? == 0 {
                return Ok(None);
            }
            let term = bytes.try_get_u64().map_err(truncated)?;
            let index = bytes.try_get_u64().map_err(truncated)?;
            Ok(Some(LogPosition { term, index }))
        }
        if bytes.try_get_u8() != Ok(FORMAT) {
            return Err(InvalidMembership("unknown format of a membership record"));
        }
        let applied = position(&mut bytes)?;
        let changed_at = position(&mut bytes)?;
        Ok(Self { applied, changed_at, membership: Membership::decode(bytes)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joint() -> Membership {
        let node = |number: u128| NodeId(uuid::Uuid::from_u128(number));
        Membership {
            configurations: vec![BTreeSet::from([1, 2]), BTreeSet::from([2, 3])],
            nodes: [(1, node(11)), (2, node(12)), (3, node(13))].into(),
        }
    }

    #[test]
    fn records_round_trip() {
        for record in [
            MembershipRecord::default(),
            MembershipRecord {
                applied: Some(LogPosition::new(2, 9)),
                changed_at: Some(LogPosition::new(1, 3)),
                membership: joint(),
            },
        ] {
            assert_eq!(MembershipRecord::decode(&record.encode()), Ok(record));
        }
        assert!(MembershipRecord::decode(&[9]).is_err());
        assert!(MembershipRecord::decode(&[1, 1, 0]).is_err());
    }

    #[test]
    fn only_the_exact_encoding_of_a_membership_is_accepted() {
        let bytes = joint().encode();
        assert_eq!(Membership::decode(&bytes), Ok(joint()));
        assert!(Membership::decode(&[&bytes[..], b"x"].concat()).is_err());
        // One configuration with replica 1 twice, and its node.
        let twice =
            [&[1, 0, 2][..], &[0, 0, 0, 0, 0, 0, 0, 1].repeat(2), &[0, 1], &[0; 7], &[1], &[0; 16]].concat();
        assert!(Membership::decode(&twice).is_err());
    }
}
