//! Records and lists what happens to the cluster. While no metadata leader responds, the node remembers it.

use std::sync::Arc;
use std::time::Duration;

use control::identity::DataFolder;
use internal::RecordEvents;
use meta::events::{self, EventLog};
use parking_lot::Mutex;
use proto::v1::problem::Kind;
use proto::v1::{ClusterEvent, Failure, ListEventsRequest, ListEventsResponse, Problem, StatusSource};
use router::Context;
use runtime::seams::{clock, threads};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Member;
use super::status::{LEADER_TIMEOUT, response_of_leader};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);
/// After a longer interval between two checks, this process was paused. All other nodes seem to be silent
/// then, until they have responded to the next pings.
const MAX_CHECK_GAP: Duration = Duration::from_millis(2_500);
/// How long this node observes nothing after such a pause.
const RESUME_DELAY: Duration = Duration::from_secs(2);
/// How often the node stores that it runs. The start of a downtime is at most this much too early.
const LAST_RUN_INTERVAL: Duration = Duration::from_secs(3);
/// Further pauses are not recorded while this many wait for a metadata leader.
const MAX_PENDING_PAUSES: usize = 16;

/// Detects the pauses of this process with the monotonic clock, so a jump of the wall clock is none.
struct PauseDetector {
    checked_at: Instant,
    observes_from: Instant,
}

impl PauseDetector {
    /// The duration of a pause since the previous check.
    fn check(&mut self) -> Option<Duration> {
        let gap = std::mem::replace(&mut self.checked_at, clock::now()).elapsed();
        (gap > MAX_CHECK_GAP).then(|| {
            self.observes_from = self.checked_at + RESUME_DELAY;
            gap
        })
    }
}

impl Member {
    /// The events from the source that the request selects.
    pub(super) async fn list_events(
        &self,
        context: &Context,
        request: &ListEventsRequest,
    ) -> Result<ListEventsResponse, Failure> {
        match request.source() {
            StatusSource::MetadataLeader => self.admin.call(request, context.deadline).await,
            StatusSource::AnyNode if self.meta.has_recent_response(LEADER_TIMEOUT) => {
                let listed = response_of_leader(context, self.admin.call(request, context.deadline)).await;
                Ok(listed.unwrap_or_else(|| self.local_events(request)))
            }
            StatusSource::AnyNode | StatusSource::AskedNode => Ok(self.local_events(request)),
        }
    }

    /// Records that this process has started with the data of an earlier one, and the downtime since that ran.
    pub(super) async fn record_restart(self: Arc<Self>, name: String, last_run_ms: Option<u64>) {
        let now_ms = self.clocks.wall_ms();
        let started_ms = now_ms.saturating_sub(units::milliseconds(self.started_at.elapsed()));
        let downtime = last_run_ms.and_then(|began_ms| events::downtime(&name, began_ms, now_ms));
        self.record_eventually(downtime.into_iter().chain([events::restart(&name, started_ms)]).collect())
            .await;
    }

    /// Stores regularly that this node runs, so that the next process knows when its downtime began.
    pub(super) async fn store_last_run(self: Arc<Self>, folder: Arc<DataFolder>) {
        loop {
            let folder = Arc::clone(&folder);
            let now_ms = self.clocks.wall_ms();
            if let Err(error) = threads::blocking(move || folder.store_last_run(now_ms)).await {
                tracing::debug!(%error, "cannot store the time of the last run");
            }
            tokio::time::sleep(LAST_RUN_INTERVAL).await;
        }
    }

    /// Records the problems of the cluster and the pauses of this process.
    pub(super) async fn record_events(self: Arc<Self>, name: String) {
        let (sender, mut pauses) = mpsc::channel::<ClusterEvent>(MAX_PENDING_PAUSES);
        let detector = Mutex::new(PauseDetector { checked_at: clock::now(), observes_from: clock::now() });
        // Queues the event of a pause. Returns whether this node can judge the other nodes.
        let check = || {
            let mut detector = detector.lock();
            let now_ms = self.clocks.wall_ms();
            let began_ms = detector.check().map(|gap| now_ms.saturating_sub(units::milliseconds(gap)));
            if let Some(pause) = began_ms.and_then(|began_ms| events::downtime(&name, began_ms, now_ms)) {
                let _ = sender.try_send(pause);
            }
            detector.checked_at >= detector.observes_from
        };
        // The other loops wait for a metadata leader, which must not look like a pause.
        let detect = async {
            while !sender.is_closed() {
                tokio::time::sleep(CHECK_INTERVAL).await;
                check();
            }
        };
        let record_pauses = async {
            while let Some(pause) = pauses.recv().await {
                self.record_eventually(vec![pause]).await;
            }
        };
        futures::future::join3(detect, record_pauses, self.record_problems(&check)).await;
    }

    /// Records events as soon as there is a metadata leader.
    async fn record_eventually(&self, events: Vec<ClusterEvent>) {
        while !self.record(events.clone()).await {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Compares the problems of the cluster with its events once per second. The metadata leader adds events
    /// for all nodes. Every other node adds what it saw while it had no metadata leader.
    async fn record_problems(&self, can_observe: impl Fn() -> bool) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let now_ms = self.clocks.wall_ms();
            let as_leader = self.meta.new_events(now_ms);
            if as_leader.is_none() && !self.meta.has_recent_response(LEADER_TIMEOUT) {
                if can_observe() {
                    self.observe(&self.local_status().problems, now_ms);
                }
                continue;
            }
            self.observe(&[], now_ms);
            let mut observed = self.observed_events();
            // After a short interruption, the metadata leader knows better which side was cut off.
            if !observed.iter().any(|event| event.problem() == Kind::NoMetadataLeader) {
                observed.clear();
            }
            let events: Vec<ClusterEvent> = as_leader.into_iter().flatten().chain(observed).collect();
            if events.is_empty() || self.record(events).await {
                *self.meta.observed_events.lock() = EventLog::default();
            }
        }
    }

    /// Begins and ends the events that this node observes itself.
    fn observe(&self, problems: &[Problem], now_ms: u64) {
        let mut observed = self.meta.observed_events.lock();
        for event in observed.compare(problems, now_ms) {
            observed.record(event);
        }
    }

    fn observed_events(&self) -> Vec<ClusterEvent> {
        let name = self.router.map().name_of(self.node);
        self.meta.observed_events.lock().observed_by(&name)
    }

    /// Returns whether the meta group has stored the events.
    async fn record(&self, events: Vec<ClusterEvent>) -> bool {
        let result = self.admin.call(&RecordEvents { events }, clock::now() + RECORD_TIMEOUT).await;
        result
            .inspect_err(|failure| tracing::debug!(why = failure.message, "cannot record events yet"))
            .is_ok()
    }

    fn local_events(&self, request: &ListEventsRequest) -> ListEventsResponse {
        let mut log = self.meta.local_state().map_or_default(|state| state.events().clone());
        for event in self.observed_events() {
            log.record(event);
        }
        ListEventsResponse { events: log.list(request), local: true }
    }
}
