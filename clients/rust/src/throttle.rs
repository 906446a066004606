//! Limits the calls to an overloaded node.
//!
//! A rejection costs a node processor time too, so the rejections of a tenfold overload would leave it none for
//! writes. After a rejection, the client repeats it for further calls, without sending them.

use std::sync::Arc;

use parking_lot::RwLock;
use proto::v1::{Failure, Reason};
use tokio::time::Instant;

/// The node still gets this many calls at a time. It accepts twice as many.
const MAX_CALLS_IN_OVERLOAD: usize = 8;

/// The calls for keys that are in flight to one node.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    /// Each call has a clone.
    calls: Arc<()>,
    /// The last rejection, and the end of its retry delay.
    rejection: RwLock<Option<(Failure, Instant)>>,
}

impl Throttle {
    /// Returns what a call holds while it is in flight, or the node's last rejection.
    pub(crate) fn admit(&self) -> Result<Arc<()>, Failure> {
        if Arc::strong_count(&self.calls) > MAX_CALLS_IN_OVERLOAD
            && let Some((rejection, until)) = &*self.rejection.read()
            && Instant::now() < *until
        {
            return Err(rejection.clone());
        }
        Ok(Arc::clone(&self.calls))
    }

    /// Records a failure that the node has sent.
    pub(crate) fn record(&self, failure: &Failure) {
        if failure.reason() == Reason::Overloaded
            && let Some(until) = failure.retry_delay().and_then(|delay| Instant::now().checked_add(delay))
        {
            *self.rejection.write() = Some((failure.clone(), until));
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::failure;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn few_calls_are_sent_during_the_retry_delay_of_an_overload() {
        let throttle = Throttle::default();
        let admitted = || (0..100).map_while(|_| throttle.admit().ok()).collect::<Vec<_>>().len();
        throttle.record(&failure::write_queue_full());
        throttle.record(&failure::too_many_snapshots(1));
        assert_eq!(admitted(), 100);
        throttle.record(&failure::overloaded());
        assert_eq!([admitted(), admitted()], [MAX_CALLS_IN_OVERLOAD; 2]);
        tokio::time::sleep(failure::overloaded().retry_delay().unwrap()).await;
        assert_eq!(admitted(), 100);
    }
}
