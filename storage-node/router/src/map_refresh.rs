//! Requests a refresh of the partition map. A caller that must not use a stale map waits until the
//! node has the map that the metadata leader had after the request.

use std::cmp;

use tokio::sync::watch;

/// Connects the callers that need a refresh with the map watcher.
///
/// Requests are numbered. One response of the metadata leader completes all requests that were made
/// before the request to the leader.
pub struct MapRefresh {
    requested: watch::Sender<u64>,
    completed: watch::Sender<u64>,
}

impl Default for MapRefresh {
    fn default() -> Self {
        Self { requested: watch::channel(0).0, completed: watch::channel(0).0 }
    }
}

impl MapRefresh {
    /// Requests a refresh, because the map may be stale. Returns the number of the request.
    pub(crate) fn request(&self) -> u64 {
        let mut number = 0;
        self.requested.send_modify(|requested| {
            *requested += 1;
            number = *requested;
        });
        number
    }

    /// Waits until the map cache is at least as new as the metadata leader's map was at this call.
    pub(crate) async fn wait(&self) {
        let number = self.request();
        let mut completed = self.completed.subscribe();
        // The channel cannot close: `self` owns the sender.
        let _ = completed.wait_for(|completed| *completed >= number).await;
    }

    /// The number of the latest request, for the map watcher.
    pub fn requests(&self) -> watch::Receiver<u64> {
        self.requested.subscribe()
    }

    /// Completes all requests up to this number.
    pub fn complete(&self, up_to: u64) {
        self.completed.send_modify(|completed| *completed = cmp::max(*completed, up_to));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_response_completes_only_earlier_requests() {
        let refresh = Arc::new(MapRefresh::default());
        assert_eq!(refresh.request(), 1);
        let mut waiting = Box::pin(refresh.wait());
        assert!(waiting.as_mut().now_or_never().is_none());
        refresh.complete(1);
        assert!(waiting.as_mut().now_or_never().is_none(), "this response is for an earlier request");
        assert_eq!(*refresh.requests().borrow(), 2);
        refresh.complete(2);
        waiting.await;
    }
}
