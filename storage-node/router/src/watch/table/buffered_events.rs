//! Events of one partition that were read but not sent yet.

use std::collections::VecDeque;

use placement::PartitionId;
use prost::Message as _;
use proto::DEFAULT_READ_BYTES;
use proto::v1::Event;
use proto::v1::event::Kind;
use state_machine::watch::resume_token::RangePosition;

pub(super) struct BufferedEvents {
    pub partition: PartitionId,
    /// The position before these events.
    pub positions: Vec<RangePosition>,
    pub events: VecDeque<Event>,
    /// The initial items of the table are complete with the last of these events.
    pub items_sent: bool,
}

impl BufferedEvents {
    /// Takes up to `max_events` events that fit into a response, and any more events of the same revision as the
    /// last one, because a token cannot point into a revision. Initial items have no token.
    pub(crate) fn take(&mut self, max_events: usize) -> Vec<Event> {
        let mut events: Vec<Event> = Vec::new();
        let mut bytes = 0;
        while let Some(next) = self.events.front() {
            bytes += next.encoded_len() as u64;
            let is_full = events.len() >= max_events || bytes > DEFAULT_READ_BYTES;
            if is_full
                && events
                    .last()
                    .is_some_and(|last| last.revision != next.revision || last.kind() == Kind::Item)
            {
                break;
            }
            events.extend(self.events.pop_front());
        }
        if let Some(last) = events.last() {
            for position in &mut self.positions {
                position.after = position.after.max(last.revision);
            }
        }
        events
    }
}

#[cfg(test)]
mod tests {
    use placement::{Bucket, BucketRange};

    use super::*;

    #[test]
    fn a_watch_can_resume_after_each_part_of_a_batch() {
        let range = |first, last| BucketRange { first: Bucket(first), last: Bucket(last) };
        let before = vec![
            RangePosition { buckets: range(0, 3), after: 4 },
            RangePosition { buckets: range(4, 7), after: 6 },
        ];
        let event = |revision| Event { revision, ..Event::default() };
        let events = [5, 7, 7, 8].map(event).into();
        let mut rest =
            BufferedEvents { partition: PartitionId(1), positions: before, events, items_sent: false };
        let mut taken = Vec::new();
        while !rest.events.is_empty() {
            let revisions: Vec<u64> = rest.take(1).iter().map(|event| event.revision).collect();
            taken.push((revisions, rest.positions.iter().map(|position| position.after).collect::<Vec<_>>()));
        }
        // The position of buckets that were ahead does not move back, and events of one revision
        // stay together.
        assert_eq!(taken, [(vec![5], vec![5, 6]), (vec![7, 7], vec![7, 7]), (vec![8], vec![8, 8])]);
    }
}
