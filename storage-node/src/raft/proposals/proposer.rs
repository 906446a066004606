//! The task that turns the queued commands of a group into entries, in their order.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::stream::{FuturesOrdered, StreamExt};
use openraft::async_runtime::watch::WatchReceiver;
use placement::TableId;
use prost::Message;
use proto::v1::effects::Base;
use proto::v1::{CommandBatch, command};
use tokio::time::{Instant, sleep_until};

use super::pacer::{MAX_ENTRIES_IN_FLIGHT, Pacer};
use super::{Evaluation, MAX_ENTRY_BYTES, Proposals, submit};
use crate::fair_share::{Lease, MIN_SHARED_BYTES};
use crate::observability::metrics::Metrics;
use crate::raft::group::RaftHandle;
use crate::raft::network::peers::Peers;
use crate::seams::clock;
use crate::seams::simulation::{self, Rule};

/// Without a majority, an entry stays in flight. Commands that wait behind it for this long are rejected: their
/// clients have given up, and they occupy memory that writes to other partitions need.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// No entry follows one that is this late, and it no longer counts towards the share of its table. Its group has
/// probably lost its majority, and each further entry would have an unknown outcome.
const OVERDUE_AFTER: Duration = Duration::from_millis(500);
/// A table that has the node to itself keeps the disks and the network busy.
const LIMITS_ALONE: Limits = Limits { entry_bytes: MAX_ENTRY_BYTES, in_flight_bytes: 2 * MAX_ENTRY_BYTES };
/// The writes of other tables wait behind these bytes: in the peer connections, the logs and the state machines.
pub(super) const LIMITS_WITH_NEIGHBOUR: Limits =
    Limits { entry_bytes: 512 << 10, in_flight_bytes: 256 << 10 };
/// Further bytes in flight fill a network of this speed during its round trip.
const NETWORK_BYTES_PER_MICROSECOND: usize = 256;
/// How often the round trip is looked up.
const ROUND_TRIP_INTERVAL: Duration = Duration::from_millis(200);

/// What an entry in flight holds: a part of its table's share if it is large, and a slot of the node.
type Turn = (Option<Lease<TableId>>, Lease<()>);

#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub entry_bytes: usize,
    /// A further large entry is proposed while less than this is in flight, for each thread of this node.
    in_flight_bytes: usize,
}

/// Proposes the entries of a group.
pub struct Proposer {
    pub proposals: Arc<Proposals>,
    pub raft: RaftHandle,
    /// None for the meta group, which never waits for its turn.
    pub table: Option<TableId>,
    pub peers: Arc<Peers>,
    /// The clock for the timestamps of entries.
    pub stamp: Arc<dyn Fn() -> u64 + Send + Sync>,
    pub metrics: Arc<Metrics>,
}

impl Proposer {
    /// Proposes entries until the queue is closed. Each entry waits until `ready` completes.
    pub async fn run<R: Future<Output = ()>>(self, mut evaluation: Evaluation, ready: impl Fn() -> R) {
        let proposals = &*self.proposals;
        let (mut results, mut in_flight) =
            (FuturesOrdered::new(), VecDeque::<(Instant, Option<Turn>)>::new());
        let (mut pacer, mut next_lookup) = (Pacer::new(clock::now()), clock::now());
        // The size of effects is known only after the turn. So that of the previous ones stands in for it.
        let mut effect_bytes = 0;
        let mut stall = Box::pin(sleep_until(clock::now()));
        loop {
            let (queued, now) = (proposals.ready_bytes(), clock::now());
            if in_flight.is_empty() && proposals.is_closed() {
                return;
            }
            if now >= next_lookup {
                (pacer.round_trip, next_lookup) = (self.round_trip(), now + ROUND_TRIP_INTERVAL);
            }
            let (round_trip, oldest) = (pacer.round_trip, in_flight.front().map(|(at, _)| *at));
            let limits = self.limits(queued, now);
            // Redis commands read the state, so they need the effects of all entries in flight.
            let may_evaluate = in_flight.is_empty()
                || evaluation.can_continue()
                || !simulation::is_enabled(Rule::EffectsNeedTheirBase);
            let is_blocked = in_flight.len() >= MAX_ENTRIES_IN_FLIGHT as usize
                || !may_evaluate && proposals.has_requests()
                || oldest.is_some_and(|at| now > at + round_trip + OVERDUE_AFTER);
            let start = match oldest {
                _ if is_blocked => None,
                // A full entry gains nothing by waiting.
                Some(_) if queued.is_none_or(|bytes| bytes < limits.entry_bytes) => pacer.next_entry_at(),
                _ => Some(now),
            };
            let is_due = queued.is_some() && start.is_some_and(|at| at <= now);
            let due = async {
                match (start, queued) {
                    (None, _) => proposals.filled.notified().await,
                    (Some(_), None) => proposals.wait().await,
                    // The next command may arrive before the timer fires.
                    (Some(at), Some(_)) => {
                        drop(tokio::time::timeout_at(at, proposals.arrived.notified()).await);
                    }
                }
            };
            tokio::select! {
                biased;
                Some((written, receivers)) = results.next() => {
                    in_flight.pop_front().inspect(|(at, _)| pacer.record_latency(at.elapsed()));
                    proposals.complete_entry();
                    proposals.put_back(evaluation.complete(written, receivers));
                    if in_flight.is_empty() {
                        evaluation.reset();
                    }
                    stall.as_mut().reset(clock::now() + STALL_TIMEOUT);
                }
                turn = self.turn(limits, round_trip, effect_bytes), if is_due => {
                    let Some(commands) = proposals.take(limits.entry_bytes, may_evaluate) else { continue };
                    ready().await;
                    let count = commands.len();
                    let (mut entry, receivers, rest) =
                        evaluation.entry(commands, (self.stamp)(), limits.entry_bytes).await;
                    effect_bytes = effect_bytes_of(&entry);
                    inject_bugs(&mut entry, in_flight.len());
                    self.metrics.entries_proposed.inc();
                    self.metrics.commands_proposed.inc_by((count - rest.len()) as u64);
                    proposals.put_back(rest);
                    let now = clock::now();
                    if in_flight.is_empty() {
                        stall.as_mut().reset(now + STALL_TIMEOUT);
                    } else {
                        self.metrics.entries_pipelined.inc();
                    }
                    pacer.record_proposal(now);
                    in_flight.push_back((now, turn));
                    results.push_back(submit(&self.raft, entry).await.map(|written| (written, receivers)));
                }
                () = due, if !is_due => {}
                () = &mut stall, if oldest.is_some() => {
                    proposals.reject_queued();
                    stall.as_mut().reset(clock::now() + STALL_TIMEOUT);
                }
            }
        }
    }

    fn limits(&self, queued: Option<usize>, now: Instant) -> Limits {
        let table = self.table.filter(|_| queued >= Some(MIN_SHARED_BYTES));
        match table.is_some_and(|table| self.peers.recent_writes.has_neighbour(table, now)) {
            true => LIMITS_WITH_NEIGHBOUR,
            false => LIMITS_ALONE,
        }
    }

    /// Waits until the table and the node may have the next entry in flight.
    async fn turn(&self, limits: Limits, round_trip: Duration, effect_bytes: usize) -> Option<Turn> {
        let (table, lifetime) = (self.table?, round_trip + OVERDUE_AFTER);
        let threads = tokio::runtime::Handle::current().metrics().num_workers();
        let bytes = || self.proposals.ready_bytes().unwrap_or(0).min(limits.entry_bytes).max(effect_bytes);
        let capacity = threads * limits.in_flight_bytes
            + round_trip.as_micros() as usize * NETWORK_BYTES_PER_MICROSECOND;
        let share = match bytes() >= MIN_SHARED_BYTES {
            true => Some(self.peers.entries_in_flight.acquire(table, capacity, lifetime, bytes).await),
            false => None,
        };
        Some((share, self.peers.entry_slots.acquire(threads, round_trip, lifetime).await))
    }

    /// The round trip to the farthest voter that a commit needs.
    fn round_trip(&self) -> Duration {
        let membership = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
        let nodes = membership.voter_ids().filter_map(|voter| membership.get_node(&voter));
        let mut others: Vec<Duration> =
            nodes.filter_map(|place| self.peers.liveness().round_trip(place.node)).collect();
        others.sort_unstable();
        others.into_iter().take(membership.voter_ids().count() / 2).next_back().unwrap_or_default()
    }
}

/// The size of the effects in an entry. Small commands can have large ones.
fn effect_bytes_of(entry: &CommandBatch) -> usize {
    match entry.commands.first().and_then(|first| first.command.as_ref()) {
        Some(command::Command::Effects(effects)) => effects.encoded_len(),
        _ => 0,
    }
}

/// Breaks the rule for effects that a simulation has disabled. It changes nothing on a real node.
fn inject_bugs(entry: &mut CommandBatch, entries_in_flight: usize) {
    let first = entry.commands.first_mut().and_then(|first| first.command.as_mut());
    let Some(command::Command::Effects(effects)) = first else { return };
    if !simulation::is_enabled(Rule::EffectsNeedTheirBase)
        && let Some(Base::AfterIndex(index)) = &mut effects.base
    {
        *index = index.saturating_add(entries_in_flight as u64);
    }
    if !simulation::is_enabled(Rule::EffectsStoreResponses) {
        effects.requests.iter_mut().for_each(|request| request.response = None);
    }
}
