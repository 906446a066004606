//! Tracks requests in flight, for a graceful shutdown: the node first rejects new requests, then
//! waits until the accepted ones have completed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::sync::Notify;

/// Counts requests in flight. Clones share the count.
#[derive(Debug, Clone, Default)]
pub struct InFlightRequests {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    count: AtomicUsize,
    closed: AtomicBool,
    idle: Notify,
}

/// A request in flight. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct InFlightGuard {
    shared: Arc<Shared>,
}

impl InFlightRequests {
    /// Counts a request as in flight. Check [`InFlightRequests::is_closed`] only after this call: a
    /// request that finds it open is then waited for.
    pub(crate) fn begin(&self) -> InFlightGuard {
        self.shared.count.fetch_add(1, Ordering::SeqCst);
        InFlightGuard { shared: Arc::clone(&self.shared) }
    }

    /// Whether new requests must be rejected.
    pub fn is_closed(&self) -> bool {
        self.shared.closed.load(Ordering::SeqCst)
    }

    /// Makes [`InFlightRequests::is_closed`] return true, so that new requests are rejected.
    pub fn close(&self) {
        self.shared.closed.store(true, Ordering::SeqCst);
    }

    /// Waits until no request is in flight. After [`InFlightRequests::close`] later requests end at
    /// once.
    pub async fn wait_idle(&self) {
        loop {
            let idle = self.shared.idle.notified();
            if self.shared.count.load(Ordering::SeqCst) == 0 {
                return;
            }
            idle.await;
        }
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        let last = self.shared.count.fetch_sub(1, Ordering::SeqCst) == 1;
        if last && self.shared.closed.load(Ordering::SeqCst) {
            self.shared.idle.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn after_closing_it_is_idle_when_the_last_request_ends() {
        let requests = InFlightRequests::default();
        let first = requests.begin();
        let second = requests.begin();
        assert!(!requests.is_closed());
        requests.close();
        let mut idle = Box::pin(requests.wait_idle());
        drop(first);
        assert!((&mut idle).now_or_never().is_none());
        // A request that is rejected.
        drop(requests.begin());
        assert!((&mut idle).now_or_never().is_none());
        drop(second);
        idle.await;
    }
}
