//! Numbers the writes of Redis, REST and text clients, as the native clients number their own.
//!
//! The router can then retry a write whose outcome is unknown, and its client sees only a pause. A partition
//! stores the responses of a session until they are acknowledged, and rewrites the session with each entry. So a
//! session has few open writes, and serves one partition: a partition without a leader must not delay the
//! acknowledgements of others. It also serves one user, whose responses must not displace those of another.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use internal::Retry;
use parking_lot::Mutex;
use placement::PartitionId;
use runtime::memory::UserId;
use runtime::seams::random;

/// A session takes no write that would give it more unacknowledged responses, unless it has none.
const MAX_OPEN_RESPONSES: usize = 256;
/// Beyond this many pairs of a partition and a user, all sessions are replaced. That forgets those of partitions that are gone.
const MAX_PARTITIONS: usize = 16_384;

/// The sessions of this node, by partition, by user, and by whether they are for blocking commands.
#[derive(Debug, Default)]
pub(crate) struct Numbering(Mutex<HashMap<(PartitionId, u64, bool), Vec<SharedSession>>>);

type SharedSession = Arc<Mutex<Session>>;

#[derive(Debug)]
struct Session {
    client: Bytes,
    lowest_unacknowledged: u64,
    /// The writes from that one on: their number of responses, and whether they are done.
    writes: VecDeque<(usize, bool)>,
    open_responses: usize,
}

/// The number of a write. It is acknowledged when this is dropped.
#[derive(Debug)]
pub(crate) struct Number {
    session: SharedSession,
    sequence: u64,
}

impl Numbering {
    /// Numbers a write that has this many responses. Any partition accepts the number. A write that may block has
    /// a session to itself, because it would delay the acknowledgement of later ones.
    pub(crate) fn next(
        &self,
        partition: PartitionId,
        user: UserId,
        responses: usize,
        may_block: bool,
    ) -> (Retry, Number) {
        let responses = if may_block { MAX_OPEN_RESPONSES } else { responses };
        let mut partitions = self.0.lock();
        if partitions.len() > MAX_PARTITIONS {
            partitions.clear();
        }
        let sessions = partitions.entry((partition, user.0, may_block)).or_default();
        let has_room = |session: &&SharedSession| {
            let open = session.lock().open_responses;
            open == 0 || open + responses <= MAX_OPEN_RESPONSES
        };
        let shared = sessions.iter().find(has_room).cloned().unwrap_or_else(|| {
            let client = Bytes::copy_from_slice(random::uuid().as_bytes());
            let new =
                Session { client, lowest_unacknowledged: 1, writes: VecDeque::new(), open_responses: 0 };
            Arc::clone(sessions.push_mut(Arc::new(Mutex::new(new))))
        });
        let mut session = shared.lock();
        let client = session.client.clone();
        let lowest_unacknowledged = session.lowest_unacknowledged;
        let sequence = lowest_unacknowledged + session.writes.len() as u64;
        session.writes.push_back((responses, false));
        session.open_responses += responses;
        drop(session);
        let retry = Retry { client, sequence, lowest_unacknowledged, of_node: true, ..Retry::default() };
        (retry, Number { session: shared, sequence })
    }
}

impl Drop for Number {
    fn drop(&mut self) {
        let mut session = self.session.lock();
        let position = (self.sequence - session.lowest_unacknowledged) as usize;
        session.writes.get_mut(position).into_iter().for_each(|(_, is_done)| *is_done = true);
        while let Some((responses, _)) = session.writes.pop_front_if(|(_, is_done)| *is_done) {
            session.lowest_unacknowledged += 1;
            session.open_responses -= responses;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_acknowledged_only_after_all_earlier_ones() {
        let numbering = Numbering::default();
        let next = || numbering.next(PartitionId(1), UserId::ANONYMOUS, 1, false);
        let first = next();
        let second = next();
        drop(second);
        assert_eq!(next().0.lowest_unacknowledged, 1);
        drop(first);
        let (retry, _) = next();
        assert_eq!((retry.sequence, retry.lowest_unacknowledged), (4, 4));
    }

    #[test]
    fn a_session_with_many_open_writes_takes_no_more() {
        let numbering = Numbering::default();
        let (large, open) = numbering.next(PartitionId(1), UserId::ANONYMOUS, 1_000, false);
        assert_ne!(numbering.next(PartitionId(1), UserId::ANONYMOUS, 1, false).0.client, large.client);
        drop(open);
        assert_eq!(numbering.next(PartitionId(1), UserId::ANONYMOUS, 1, false).0.client, large.client);
        assert_ne!(numbering.next(PartitionId(2), UserId::ANONYMOUS, 1, false).0.client, large.client);
        assert_ne!(numbering.next(PartitionId(1), UserId::named(b"eve"), 1, false).0.client, large.client);
    }
}
