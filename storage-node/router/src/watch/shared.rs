//! One watch of a whole table for all connections of this node: for its messages, or for CLIENT TRACKING.
//!
//! It is never resumed. When it ends, its connections may miss events, and must close.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use placement::{Bucket, Table, TableId};
use proto::v1::{BeginWatch, Event, Failure, Interest};
use runtime::memory::{Purpose, Reservation, UserId};
use runtime::seams::clock;
use runtime::security::access::Caller;
use state_machine::watch::resume_token::RangePosition;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{Subject, Watch};
use crate::{Context, Router};

/// A watch without connections continues for this long. Some libraries subscribe for each request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Passes the events of one table to connections.
pub trait Consumer: Send + Sync + 'static {
    const SUBJECT: Subject;
    /// The watch ends after one or two of these without contact to the leader of a partition.
    const CONTACT_INTERVAL: Duration;
    /// The memory of the consumer, without what its connections reserve.
    const HELD_BYTES: usize = 0;

    /// It is called at least once in each contact interval, if need be without events.
    fn consume(&self, events: Vec<Event>) -> impl Future<Output = ()> + Send;
}

/// The shared watches for one kind of consumer.
pub struct SharedWatches<C>(Arc<Mutex<BTreeMap<TableId, Arc<SharedWatch<C>>>>>);

/// It runs for as long as a connection holds it.
pub struct SharedWatch<C> {
    pub consumer: C,
    /// The consumer has got all events up to here.
    positions: watch::Sender<Vec<RangePosition>>,
    ended: CancellationToken,
}

impl<C> Default for SharedWatches<C> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<C: Consumer> SharedWatches<C> {
    /// The running watch of a table.
    pub fn get(&self, table: TableId) -> Option<Arc<SharedWatch<C>>> {
        self.0.lock().get(&table).filter(|shared| !shared.has_ended()).cloned()
    }

    /// Returns a watch that gets all events from now on. It checks no rights. A new one ends with `stop`.
    pub async fn join(
        &self,
        router: &Arc<Router>,
        context: &Context,
        table: &Table,
        stop: &CancellationToken,
        consumer: impl FnOnce() -> C,
    ) -> Result<Arc<SharedWatch<C>>, Failure> {
        if let Some(running) = self.get(table.id) {
            return Ok(running);
        }
        let all_keys = Interest { without_values: true, ..Interest::default() };
        let begin = BeginWatch {
            table: table.name.to_string(),
            interests: if C::SUBJECT == Subject::Changes { vec![all_keys] } else { Vec::new() },
            progress_ms: C::CONTACT_INTERVAL.as_millis() as u64,
            ..BeginWatch::default()
        };
        let context = Context { caller: Caller::System, ..context.clone() };
        let watch = Box::pin(Watch::of(C::SUBJECT, router, &context, begin)).await?;
        let mut all = self.0.lock();
        if let Some(earlier) = all.get(&table.id).filter(|shared| !shared.has_ended()) {
            return Ok(Arc::clone(earlier));
        }
        let positions = watch::Sender::new(watch.positions().collect());
        let shared = Arc::new(SharedWatch { consumer: consumer(), positions, ended: stop.child_token() });
        all.insert(table.id, Arc::clone(&shared));
        let memory = router
            .admission()
            .pools
            .requests
            .empty_reservation(UserId::WATCHES.holder(Purpose::Waits(table.id)));
        tokio::spawn(Self(Arc::clone(&self.0)).run(table.id, Arc::clone(&shared), watch, memory));
        Ok(shared)
    }

    async fn run(self, table: TableId, shared: Arc<SharedWatch<C>>, watch: Watch, memory: Reservation) {
        let end = shared.ended.clone().drop_guard();
        if let Some(Err(failure)) = shared.ended.run_until_cancelled(self.feed(&shared, watch, memory)).await
        {
            let cause = failure.message;
            tracing::warn!(%table, cause, "Redis connections are closed, because they may miss events");
        }
        drop(end);
        self.0.lock().retain(|_, shared| !shared.has_ended());
    }

    /// Returns when no connection needs the watch any more.
    async fn feed(
        &self,
        shared: &Arc<SharedWatch<C>>,
        mut watch: Watch,
        mut memory: Reservation,
    ) -> Result<(), Failure> {
        let mut used_at = clock::now();
        while !shared.has_ended() {
            // The number of partitions limits it.
            memory.force_resize(C::HELD_BYTES + watch.held_bytes());
            shared.consumer.consume(watch.next().await?.events).await;
            shared.positions.send_replace(watch.positions().collect());
            // No connection joins under this lock. The map and this task have one reference each.
            let _all = self.0.lock();
            if Arc::strong_count(shared) > 2 {
                used_at = clock::now();
            } else if used_at.elapsed() > IDLE_TIMEOUT {
                shared.ended.cancel();
            }
        }
        Ok(())
    }
}

impl<C> SharedWatch<C> {
    pub fn has_ended(&self) -> bool {
        self.ended.is_cancelled()
    }

    /// Waits until the watch has ended. Cancel safe.
    pub async fn ended(&self) {
        self.ended.cancelled().await;
    }

    /// Waits until the consumer has got the event with this revision.
    pub async fn reached(&self, bucket: Bucket, revision: u64) {
        let is_after =
            |position: &RangePosition| position.buckets.contains(bucket) && position.after >= revision;
        // The sender outlives this call.
        let _ = self.positions.subscribe().wait_for(|positions| positions.iter().any(is_after)).await;
    }
}
