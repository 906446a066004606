//! Sequence numbers of writes, so that a write is applied only once even if it is sent several
//! times.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use proto::v1::Retry;
use uuid::Uuid;

use crate::operation::to_ms;

/// The sequence numbers of one client.
#[derive(Debug, Clone)]
pub(crate) struct Sequences {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    client: Bytes,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    next: u64,
    /// Writes that may still be retried. Nodes store responses from the lowest one on, so one slow
    /// write keeps all later responses. Nodes limit their number.
    in_flight: BTreeSet<u64>,
}

/// The sequence number of one write. Dropping it means that the write will not be retried.
#[derive(Debug)]
pub(crate) struct Ticket {
    sequences: Sequences,
    sequence: u64,
}

impl Sequences {
    /// Sequence numbers of a new client. The client id comes from the operating system, because a
    /// generator in this process would return the same id in a fork.
    pub(crate) fn new_client() -> Self {
        Self::new(Uuid::new_v4().into_bytes())
    }

    /// Sequence numbers of the client with this id.
    fn new(client: [u8; 16]) -> Self {
        let numbers = State { next: 1, in_flight: BTreeSet::new() };
        let shared = Shared { client: Bytes::copy_from_slice(&client), state: Mutex::new(numbers) };
        Self { shared: Arc::new(shared) }
    }

    /// Reserves the next sequence number.
    pub(crate) fn begin(&self) -> Ticket {
        let mut numbers = self.shared.state.lock();
        let sequence = numbers.next;
        numbers.next += 1;
        numbers.in_flight.insert(sequence);
        Ticket { sequences: self.clone(), sequence }
    }
}

impl Ticket {
    /// The retry information of the next attempt.
    pub(crate) fn retry(&self, attempt: u32, age: Duration) -> Retry {
        let lowest = self.sequences.shared.state.lock().in_flight.first().copied();
        Retry {
            client: self.sequences.shared.client.clone(),
            sequence: self.sequence,
            lowest_unacknowledged: lowest.unwrap_or(self.sequence),
            attempt,
            age_ms: to_ms(age),
            ..Retry::default()
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.sequences.shared.state.lock().in_flight.remove(&self.sequence);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_write_in_flight_is_the_lowest_unacknowledged() {
        let sequences = Sequences::new([7; 16]);
        let (first, second, third) = (sequences.begin(), sequences.begin(), sequences.begin());
        drop(second);
        let retry = third.retry(2, Duration::from_millis(40));
        assert_eq!((retry.sequence, retry.lowest_unacknowledged), (3, 1));
        assert_eq!((retry.attempt, retry.age_ms), (2, 40));
        drop(first);
        assert_eq!(third.retry(0, Duration::ZERO).lowest_unacknowledged, 3);
    }
}
