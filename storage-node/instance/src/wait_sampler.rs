//! Finds out where requests wait. About ten times a second, it counts the requests at each place.
//!
//! So a request pays for no timer at each of its steps. PostgreSQL's `pg_wait_sampling` works in the same way.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use control::meta_leader::MetaLeader;
use parking_lot::Mutex;
use proto::v1::{NodeLoad, TopNode, TopRequest, TopResponse, TopWait};
use raft::Groups;
use raft_log::Log;
use runtime::admission::{Signal, State};
use runtime::observability::metrics::Metrics;
use runtime::observability::request_sample::WINDOW_SECONDS;
use runtime::observability::waits::WaitCause;
use runtime::seams::clock;
use state_machine::partition::execution::METER_REJECTIONS;
use tokio::time::{Instant, sleep_until};

/// With equal intervals, the samples would always meet the same phase of a processor quota.
const INTERVALS_MS: [u64; 10] = [53, 127, 89, 149, 61, 113, 71, 139, 97, 101];
/// Timers are late by up to this much on an idle machine.
const TIMER_RESOLUTION: Duration = Duration::from_millis(2);

pub(crate) struct WaitSampler {
    metrics: Arc<Metrics>,
    groups: Arc<Groups>,
    log: Arc<Log>,
    meta: Arc<MetaLeader>,
    /// Those at the end of each second, the oldest first.
    totals: Mutex<VecDeque<Totals>>,
}

/// The counters since the start of the node.
struct Totals {
    at: Instant,
    /// The time and the rejections of each cause.
    waits: [(Duration, u64); WaitCause::ALL.len()],
    /// The sum and the number.
    delays: (Duration, u64),
    syncs: (Duration, u64),
    load: NodeLoad,
}

impl WaitSampler {
    pub(crate) fn new(
        metrics: &Arc<Metrics>,
        groups: Arc<Groups>,
        log: Arc<Log>,
        meta: Arc<MetaLeader>,
    ) -> Arc<Self> {
        Arc::new(Self { metrics: Arc::clone(metrics), groups, log, meta, totals: Mutex::default() })
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let mut delays = (Duration::ZERO, 0);
        let mut states = Vec::new();
        loop {
            self.record_totals(delays);
            for interval in INTERVALS_MS.map(Duration::from_millis) {
                let due = clock::now() + interval;
                sleep_until(due).await;
                let delay = due.elapsed().saturating_sub(TIMER_RESOLUTION);
                delays = (delays.0 + delay, delays.1 + 1);
                self.sample(interval + delay, !delay.is_zero());
            }
            self.metrics.requests.begin_second();
            self.report_storage();
            states = self.log_changes(&states);
        }
    }

    /// Who has caused the load of this node, and where its requests have waited.
    pub(crate) fn top(&self, request: &TopRequest) -> TopResponse {
        let requests = &self.metrics.requests;
        let calls = requests.calls();
        let states = self.states().into_iter().map(|state| state.name().to_owned()).collect();
        let totals = self.totals.lock();
        let node = totals.front().zip(totals.back()).map_or_default(|(first, last)| last.since(first));
        drop(totals);
        let nodes = vec![TopNode { calls, states, ..node }];
        TopResponse { nodes, ..requests.top(&request.table, request.limit as usize) }
    }

    /// If this task was late, the requests have waited for a processor too, whatever they would wait for next.
    fn sample(&self, time: Duration, is_late: bool) {
        let waits = &self.metrics.waits;
        let mut waiting = WaitCause::ALL.map(|cause| waits[cause].waiting());
        self.groups.matching(|group| {
            group.count_waits(&mut |cause, count| waiting[cause as usize] += count as u64);
            false
        });
        if is_late {
            let unlimited = WaitCause::ALL.iter().zip(&mut waiting).filter(|(cause, _)| !cause.is_limit());
            let requests: u64 = unlimited.map(|(_, count)| std::mem::take(count)).sum();
            waiting[WaitCause::Processor as usize] = requests;
        }
        for (cause, count) in WaitCause::ALL.into_iter().zip(waiting).filter(|(_, count)| *count > 0) {
            waits[cause].add_waited(time.mul_f64(count as f64));
        }
    }

    fn record_totals(&self, delays: (Duration, u64)) {
        let waits = &self.metrics.waits;
        waits[WaitCause::Meter].count_rejections(METER_REJECTIONS.swap(0, Ordering::Relaxed));
        let syncs = self.log.metrics().fsync_seconds();
        let new = Totals {
            at: clock::now(),
            waits: WaitCause::ALL.map(|cause| (waits[cause].waited(), waits[cause].rejections())),
            delays,
            syncs: (syncs.sum(), syncs.count()),
            load: self.meta.own_load(),
        };
        let mut totals = self.totals.lock();
        if totals.len() > WINDOW_SECONDS {
            totals.pop_front();
        }
        totals.push_back(new);
    }

    fn report_storage(&self) {
        let load = self.groups.peers().load();
        let engine = self.groups.engine();
        if engine.max_write_rate().is_some() {
            load.report(Signal::CompactionsBehind);
        }
        if engine.has_slow_reads() {
            load.report(Signal::SlowReads);
        }
    }

    fn states(&self) -> Vec<State> {
        State::ALL.into_iter().filter(|state| self.groups.peers().load().is(*state)).collect()
    }

    /// Returns the states now. Two of them change too often for the log.
    fn log_changes(&self, before: &[State]) -> Vec<State> {
        let mut states = self.states();
        states.retain(|state| !matches!(state, State::Busy | State::SlowReads));
        if states != before {
            let names: Vec<_> = states.iter().map(|state| state.name()).collect();
            tracing::info!(states = names.join(","), "the load of this node has changed its states");
        }
        states
    }
}

impl Totals {
    fn since(&self, first: &Self) -> TopNode {
        let seconds = (self.at - first.at).as_secs_f64();
        let mean = |(sum, count): (Duration, u64), (first_sum, first_count): (Duration, u64)| {
            (count > first_count)
                .then(|| sum.saturating_sub(first_sum).as_secs_f64() / (count - first_count) as f64)
        };
        let uptime_ms = self.load.uptime_ms.saturating_sub(first.load.uptime_ms).max(1);
        let cores = |of: fn(&NodeLoad) -> u64| {
            of(&self.load).saturating_sub(of(&first.load)) as f64 / uptime_ms as f64
        };
        let waits = WaitCause::ALL.into_iter().zip(self.waits.into_iter().zip(first.waits));
        let waits = waits.filter(|(_, (now, before))| now != before).map(|(cause, (now, before))| TopWait {
            cause: cause.name().to_owned(),
            is_limit: cause.is_limit(),
            description: cause.description().to_owned(),
            requests: now.0.saturating_sub(before.0).as_secs_f64() / seconds,
            rejections: (now.1 - before.1) as f64 / seconds,
        });
        let mut waits: Vec<_> = waits.collect();
        waits.sort_by(|one, other| other.requests.total_cmp(&one.requests));
        TopNode {
            processor_used_cores: cores(|load| load.processor_used_ms),
            processor_free_cores: cores(|load| load.processor_free_ms),
            processor_delay_seconds: mean(self.delays, first.delays).unwrap_or_default(),
            sync_seconds: mean(self.syncs, first.syncs),
            waits,
            ..TopNode::default()
        }
    }
}
