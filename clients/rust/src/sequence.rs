//! Sequence numbers of writes, so that a write is applied only once even if it is sent several
//! times.
//!
//! A partition stores only the last responses of a session. If fast writes continued in the session of a slow one, its
//! retry would find no response. So they continue in another session, which has its own client id.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use proto::MAX_SESSION_RESPONSES;
use proto::v1::Sequence;
use uuid::Uuid;

use crate::operation::to_ms;

/// If this many sessions have writes in flight, the current one overflows. The retries of its oldest writes may
/// then get an unknown outcome.
const MAX_SESSIONS: usize = 32;

/// The sequence numbers of one client.
#[derive(Debug, Clone)]
pub(crate) struct Sequences(Arc<Mutex<Sessions>>);

#[derive(Debug)]
struct Sessions {
    all: Vec<Session>,
    /// The position of the one that takes new writes.
    current: usize,
}

#[derive(Debug)]
struct Session {
    client: Bytes,
    next: u64,
    /// Writes that may still be retried. Nodes store the responses from the lowest one on.
    in_flight: BTreeSet<u64>,
}

/// The sequence number of one write. Dropping it means that the write will not be retried.
#[derive(Debug)]
pub(crate) struct Ticket {
    sequences: Sequences,
    /// The position of its session.
    session: usize,
    sequence: u64,
}

impl Sequences {
    pub(crate) fn new_client() -> Self {
        Self(Arc::new(Mutex::new(Sessions { all: vec![Session::new()], current: 0 })))
    }

    /// Reserves a sequence number for each response of a write. The write has the first one.
    pub(crate) fn begin(&self, responses: u64) -> Ticket {
        let mut sessions = self.0.lock();
        let session = sessions.choose(responses);
        let sequence = sessions.all[session].begin(responses);
        Ticket { sequences: self.clone(), session, sequence }
    }
}

impl Sessions {
    /// The position of the session for a new write. It changes rarely, so that a log entry rewrites few sessions.
    fn choose(&mut self, responses: u64) -> usize {
        if !self.all[self.current].has_room(responses) {
            if let Some(idle) = self.all.iter().position(|session| session.in_flight.is_empty()) {
                self.current = idle;
            } else if self.all.len() < MAX_SESSIONS {
                self.current = self.all.len();
                self.all.push(Session::new());
            }
        }
        self.current
    }
}

impl Session {
    /// The client id comes from the operating system, because a generator in this process would return the same id in
    /// a fork.
    fn new() -> Self {
        Self {
            client: Bytes::copy_from_slice(Uuid::new_v4().as_bytes()),
            next: 1,
            in_flight: BTreeSet::new(),
        }
    }

    fn begin(&mut self, responses: u64) -> u64 {
        let sequence = self.next;
        self.next += responses;
        self.in_flight.insert(sequence);
        sequence
    }

    fn lowest_unacknowledged(&self) -> u64 {
        self.in_flight.first().copied().unwrap_or(self.next)
    }

    fn has_room(&self, responses: u64) -> bool {
        self.next + responses - self.lowest_unacknowledged() <= MAX_SESSION_RESPONSES as u64
    }
}

impl Ticket {
    /// The sequence number of the next attempt.
    pub(crate) fn sequence(&self, attempt: u32, age: Duration) -> Sequence {
        let session = &self.sequences.0.lock().all[self.session];
        Sequence {
            client_id: session.client.clone(),
            number: self.sequence,
            lowest_unacknowledged: session.lowest_unacknowledged(),
            attempt,
            age_ms: to_ms(age),
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.sequences.0.lock().all[self.session].in_flight.remove(&self.sequence);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_write_in_flight_is_the_lowest_unacknowledged() {
        let sequences = Sequences::new_client();
        let first = sequences.begin(1);
        let second = sequences.begin(1);
        let third = sequences.begin(1);
        drop(second);
        let retry = third.sequence(2, Duration::from_millis(40));
        assert_eq!((retry.number, retry.lowest_unacknowledged), (3, 1));
        assert_eq!((retry.attempt, retry.age_ms), (2, 40));
        drop(first);
        assert_eq!(third.sequence(0, Duration::ZERO).lowest_unacknowledged, 3);
    }

    #[test]
    fn later_writes_do_not_push_out_the_response_to_a_slow_one() {
        let sequences = Sequences::new_client();
        let mut used = BTreeSet::new();
        for responses in [1, 1_000, 1] {
            let _slow = sequences.begin(1);
            for _ in 0..3 * MAX_SESSION_RESPONSES {
                let retry = sequences.begin(responses).sequence(0, Duration::ZERO);
                assert!(
                    retry.number + responses - retry.lowest_unacknowledged <= MAX_SESSION_RESPONSES as u64
                );
                assert!(used.insert((retry.client_id, retry.number)));
            }
        }
        assert_eq!(sequences.0.lock().all.len(), 2, "a session is used again");
    }

    #[test]
    fn the_number_of_sessions_is_limited() {
        let sequences = Sequences::new_client();
        let writes: Vec<_> = (0..=MAX_SESSIONS * MAX_SESSION_RESPONSES).map(|_| sequences.begin(1)).collect();
        let clients: BTreeSet<_> =
            writes.iter().map(|write| write.sequence(0, Duration::ZERO).client_id).collect();
        assert_eq!(clients.len(), MAX_SESSIONS);
    }
}
