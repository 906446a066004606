//! Requests that wait on the leader for a change of their keys: blocking commands, and clients of a lock.
//!
//! A waiter is only woken. The node of its client then sends the command again, if the client is still connected.
//! So no element is popped for a client that has left while it waited.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// When the client began to wait, and a number that is unique.
type Position = (u64, u64);

/// The waiters of a partition. Connections and forwarded requests limit their number.
#[derive(Debug, Default)]
pub struct Waiters(Mutex<Queues>);

#[derive(Debug, Default)]
struct Queues {
    by_key: HashMap<Bytes, BTreeMap<Position, Arc<Notify>>>,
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
            queues.by_key.entry(key.clone()).or_default().insert(position, Arc::clone(&woken));
        }
        Waiter { waiters: self, keys, position, woken }
    }

    /// Wakes this many of the earliest waiters of each key.
    pub fn wake(&self, keys: &[(Bytes, u64)]) {
        let mut queues = self.0.lock();
        for (key, count) in keys {
            let Some(queue) = queues.by_key.get_mut(key) else { continue };
            for (_, (_, woken)) in (0..*count).zip(std::iter::from_fn(|| queue.pop_first())) {
                woken.notify_one();
            }
        }
    }

    /// Those of the keys for which a request waits, with the number of such requests.
    pub fn awaited<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> Vec<(Bytes, u64)> {
        let queues = self.0.lock();
        if queues.by_key.is_empty() {
            return Vec::new();
        }
        let awaited = keys.filter_map(|key| queues.by_key.get_key_value(key));
        awaited.map(|(key, queue)| (key.clone(), queue.len() as u64)).collect()
    }

    /// Whether a command waits for a key.
    pub fn is_awaited(&self, key: &[u8]) -> bool {
        self.0.lock().by_key.get(key).is_some_and(|queue| !queue.is_empty())
    }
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
            let Some(queue) = queues.by_key.get_mut(key) else { continue };
            queue.remove(&self.position);
            if queue.is_empty() {
                queues.by_key.remove(key);
            }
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
}
