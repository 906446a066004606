//! The progress of a group, written in the same batch as the data that it applied.
//!
//! ```text
//! format u8 (1) │ applied? u8 │ term u64 │ index u64 │ clock u64 │ counter u64 │ request id period u64
//!               │ history from u64 │ history bytes u64 │ last effects u64 │ has tree nodes or deadlines? u8
//!               │ last message u64 │ messages from u64 │ largest value u64
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use placement::PartitionId;

use crate::LogPosition;
use crate::engine::{StateError, StateResult, StateView};
use crate::keys::{self, GroupRecord};

const FORMAT: u8 = 1;
const LENGTH: usize = 3 + 11 * 8;

/// The progress of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Progress {
    /// The last entry that was applied.
    pub applied: Option<LogPosition>,
    /// The partition's clock: the latest time that an entry carried.
    pub clock_ms: u64,
    /// The source of versions and revisions. It grows by one with each change.
    pub counter: u64,
    /// The last period in which a [request id](super::request_ids) was stored. 0: none is stored.
    pub request_id_period: u64,
    /// Changes up to this revision are not kept. Later ones are, if the partition keeps history.
    pub history_from: u64,
    /// How many bytes of history were ever written. It never decreases: how much is kept follows
    /// from the marks.
    pub history_bytes: u64,
    /// The id of the effects in the last entry, if they were applied. Otherwise 0.
    pub last_effects: u64,
    /// Whether an item has ever had tree nodes or a deadline. Until then, a put need not read the item that
    /// it replaces.
    pub has_tree_nodes_or_deadlines: bool,
    /// The revision of the last published message.
    pub last_message: u64,
    /// The history has all messages after this revision, even if it keeps no changes.
    pub messages_from: u64,
    /// No value or tree node has been larger. It bounds the memory of a read from the disk.
    pub largest_value_bytes: u64,
}

impl Progress {
    /// Reads the progress of a group.
    pub fn read(view: &dyn StateView, group: PartitionId) -> StateResult<Self> {
        let Some(bytes) = view.get(&keys::group_record(group, GroupRecord::Progress))? else {
            return Ok(Self::default());
        };
        Self::decode(&bytes)
            .map_err(|why| StateError::Damaged { what: format!("the progress of partition {group}"), why })
    }

    /// The index of the last applied entry, as effects name it. `u64::MAX`: there is none.
    pub(crate) fn applied_index(&self) -> u64 {
        self.applied.map_or(u64::MAX, |last| last.index)
    }

    /// Merges the progress of an absorbed partition, so that no version is used twice. The start of
    /// the history is not part of this.
    pub(crate) fn absorb(&mut self, other: &Self) {
        self.clock_ms = self.clock_ms.max(other.clock_ms);
        self.counter = self.counter.max(other.counter);
        self.request_id_period = self.request_id_period.max(other.request_id_period);
        self.history_bytes = self.history_bytes.saturating_add(other.history_bytes);
        self.has_tree_nodes_or_deadlines |= other.has_tree_nodes_or_deadlines;
        self.last_message = self.last_message.max(other.last_message);
        self.messages_from = self.messages_from.max(other.messages_from);
        self.largest_value_bytes = self.largest_value_bytes.max(other.largest_value_bytes);
    }

    pub(super) fn record_value(&mut self, value: &[u8]) {
        self.largest_value_bytes = self.largest_value_bytes.max(value.len() as u64);
    }

    /// Whether the history may have changes or messages up to this revision.
    pub fn has_history_up_to(&self, revision: u64) -> bool {
        revision > self.history_from || revision.min(self.last_message) > self.messages_from
    }

    pub fn encode(&self) -> Bytes {
        let (term, index) = self.applied.map_or((0, 0), |id| (id.term, id.index));
        let mut out = BytesMut::with_capacity(LENGTH);
        out.put_u8(FORMAT);
        out.put_u8(self.applied.is_some().into());
        out.put_u64(term);
        out.put_u64(index);
        out.put_u64(self.clock_ms);
        out.put_u64(self.counter);
        out.put_u64(self.request_id_period);
        out.put_u64(self.history_from);
        out.put_u64(self.history_bytes);
        out.put_u64(self.last_effects);
        out.put_u8(self.has_tree_nodes_or_deadlines.into());
        out.put_u64(self.last_message);
        out.put_u64(self.messages_from);
        out.put_u64(self.largest_value_bytes);
        out.freeze()
    }

    /// Decodes the result of [`Progress::encode`].
    pub fn decode(mut bytes: &[u8]) -> Result<Self, String> {
        if bytes.first() != Some(&FORMAT) {
            return Err(format!("format {:?}, but this program knows only format {FORMAT}", bytes.first()));
        }
        if bytes.len() != LENGTH {
            return Err(format!("{} bytes instead of {LENGTH}", bytes.len()));
        }
        bytes.advance(1);
        let present = bytes.get_u8() != 0;
        let term = bytes.get_u64();
        let index = bytes.get_u64();
        Ok(Self {
            applied: present.then(|| LogPosition::new(term, index)),
            clock_ms: bytes.get_u64(),
            counter: bytes.get_u64(),
            request_id_period: bytes.get_u64(),
            history_from: bytes.get_u64(),
            history_bytes: bytes.get_u64(),
            last_effects: bytes.get_u64(),
            has_tree_nodes_or_deadlines: bytes.get_u8() != 0,
            last_message: bytes.get_u64(),
            messages_from: bytes.get_u64(),
            largest_value_bytes: bytes.get_u64(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_are_pinned_and_read_back() {
        let progress = Progress {
            applied: Some(LogPosition::new(2, 3)),
            clock_ms: 4,
            counter: 5,
            request_id_period: 6,
            history_from: 7,
            history_bytes: 8,
            last_effects: 9,
            has_tree_nodes_or_deadlines: true,
            last_message: 12,
            messages_from: 11,
            largest_value_bytes: 13,
        };
        let bytes = progress.encode();
        assert_eq!(bytes.len(), LENGTH);
        assert_eq!(&bytes[..2], [1, 1]);
        assert_eq!([9, 17, 25, 33, 41, 49, 57, 65, 66].map(|last| bytes[last]), [2, 3, 4, 5, 6, 7, 8, 9, 1]);
        assert_eq!(Progress::decode(&bytes), Ok(progress));
        assert_eq!(Progress::decode(&Progress::default().encode()), Ok(Progress::default()));
        assert!(Progress::decode(&bytes[1..]).is_err());
        assert!(Progress::decode(&bytes[..LENGTH - 1]).is_err());
    }
}
