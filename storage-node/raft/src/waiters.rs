//! Requests that wait on the leader for a change of their keys: blocking commands, and clients of a lock.
//!
//! A waiter is only woken. The node of its client then sends the command again, if the client is still connected.
//! So no element is popped for a client that has left while it waited.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// When the client began to wait, and a number that is unique.
type Position = (u64, u64);

/// The waiters of a partition. Their requests reserve their memory.
#[derive(Debug, Default)]
pub struct Waiters(Mutex<Queues>);

#[derive(Debug, Default)]
struct Queues {
    /// Each entry has the key of its own request, so none keeps the buffer of a request that has ended.
    by_key: BTreeMap<(Bytes, Position), Arc<Notify>>,
    last_number: u64,
}

/// A command that waits. It leaves the queues when it is dropped.
pub struct Waiter<'a> {
    waiters: &'a Waiters,
    keys: &'a [Bytes],
    position: Position,
    woken: Arc<Notify>,
}

impl Waiters {
    /// Notices changes of these keys from now on.
    pub fn register<'a>(&'a self, keys: &'a [Bytes], since_ms: u64) -> Waiter<'a> {
        let mut queues = self.0.lock();
        let woken = Arc::new(Notify::new());
        queues.last_number += 1;
        let position = (since_ms, queues.last_number);
        for key in keys {
            queues.by_key.insert((key.clone(), position), Arc::clone(&woken));
        }
        Waiter { waiters: self, keys, position, woken }
    }

    /// Wakes this many of the earliest waiters of each key.
    pub fn wake(&self, keys: &[(Bytes, u64)]) {
        let mut queues = self.0.lock();
        for (key, count) in keys {
            if queues.by_key.is_empty() {
                return;
            }
            for (_, woken) in queues.by_key.extract_if(waiters_of(key), |_, _| true).take(*count as usize) {
                woken.notify_one();
            }
        }
    }

    /// Those of the keys for which a request waits, with the number of such requests.
    pub(crate) fn awaited<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> Vec<(Bytes, u64)> {
        let queues = self.0.lock();
        if queues.by_key.is_empty() {
            return Vec::new();
        }
        let with_count = |key: Bytes| {
            let count = queues.by_key.range(waiters_of(&key)).count() as u64;
            (count > 0).then_some((key, count))
        };
        keys.map(Bytes::copy_from_slice).filter_map(with_count).collect()
    }

    /// Whether a command waits for a key.
    pub fn is_awaited(&self, key: &Bytes) -> bool {
        self.0.lock().by_key.range(waiters_of(key)).next().is_some()
    }
}

fn waiters_of(key: &Bytes) -> RangeInclusive<(Bytes, Position)> {
    (key.clone(), (0, 0))..=(key.clone(), (u64::MAX, u64::MAX))
}

impl Waiter<'_> {
    /// Completes once one of its keys has changed.
    pub async fn woken(&self) {
        self.woken.notified().await;
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut queues = self.waiters.0.lock();
        for key in self.keys {
            queues.by_key.remove(&(key.clone(), self.position));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn the_earliest_waiters_are_woken_one_for_each_element() {
        let waiters = Waiters::default();
        let keys = [Bytes::from("a"), Bytes::from("b")];
        let all = [30, 10, 20].map(|since_ms| waiters.register(&keys, since_ms));
        waiters.wake(&[("b".into(), 2), ("c".into(), 5)]);
        assert_eq!(all.each_ref().map(|waiter| waiter.woken().now_or_never().is_some()), [false, true, true]);
        drop(all);
        assert!(waiters.0.lock().by_key.is_empty());
    }

    #[test]
    fn a_later_waiter_does_not_keep_the_request_of_an_earlier_one() {
        let waiters = Waiters::default();
        let request = Bytes::from(vec![b'a'; 1000]);
        let first_keys = [request.slice(..1)];
        let first = waiters.register(&first_keys, 1);
        let second_keys = [Bytes::from("a")];
        let _second = waiters.register(&second_keys, 2);
        assert_eq!(waiters.awaited([&b"a"[..], b"b"].into_iter()), [("a".into(), 2)]);
        drop(first);
        drop(first_keys);
        assert!(request.is_unique());
    }
}
