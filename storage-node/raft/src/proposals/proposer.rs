//! The task that turns the queued commands of a group into entries.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::stream::{FuturesOrdered, FuturesUnordered, StreamExt};
use internal::effects::Base;
use internal::{CommandBatch, DiskLevel, command};
use openraft::async_runtime::watch::WatchReceiver;
use peer_network::peers::Peers;
use placement::TableId;
use runtime::admission::fair_share::{MIN_SHARED_BYTES, Turn};
use runtime::memory::Reservation;
use runtime::observability::metrics::Metrics;
use runtime::observability::waits::WaitCause;
use runtime::seams::{clock, threads};
use safety_rules::Rule;
use state_machine::partition::execution::{NoSpace, Proposal, WriteRequest};
use state_machine::sizes::MAX_ENTRY_BYTES;
use tokio::time::{Instant, sleep_until, timeout};

use super::decision::{Decision, Inputs, OVERDUE_THRESHOLD, decide};
use super::evaluation::TierMemory;
use super::latency::Latency;
use super::{EvaluationDriver, Proposals, QueuedProposal, STALL_TIMEOUT, submit};
use crate::group::RaftHandle;
use crate::group::leadership::Leadership;

/// A table that has the node to itself keeps the disks and the network busy.
const LIMITS_ALONE: Limits = Limits { entry_bytes: MAX_ENTRY_BYTES, in_flight_bytes: 2 * MAX_ENTRY_BYTES };
/// The writes of other tables wait behind these bytes: in the peer connections, the logs and the state machines.
pub(super) const LIMITS_WITH_NEIGHBOUR: Limits = Limits { entry_bytes: 256 << 10, in_flight_bytes: 64 << 10 };
/// Further bytes in flight fill a network of this speed during its round trip.
const NETWORK_BYTES_PER_MICROSECOND: usize = 256;
/// How often the round trip is looked up.
const ROUND_TRIP_INTERVAL: Duration = Duration::from_millis(200);

/// What an entry in flight holds: a part of its table's share if it is large, and a slot of the node.
type EntryTurn = (Option<Turn<TableId>>, Turn<()>);

#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub entry_bytes: usize,
    /// A further large entry is proposed while less than this is in flight, for each thread of this node.
    in_flight_bytes: usize,
}

/// Proposes the entries of a group.
pub(crate) struct Proposer {
    pub proposals: Arc<Proposals>,
    pub raft: RaftHandle,
    /// None for the meta group, which never waits for its turn.
    pub table: Option<TableId>,
    pub peers: Arc<Peers>,
    pub leadership: Arc<Leadership>,
    /// The clock for the timestamps of entries.
    pub stamp: Arc<dyn Fn() -> u64 + Send + Sync>,
    pub metrics: Arc<Metrics>,
}

impl Proposer {
    /// Proposes entries until the queue is closed.
    pub(crate) async fn run(self, mut driver: EvaluationDriver) {
        let proposals = &*self.proposals;
        let mut results = FuturesOrdered::new();
        let mut in_flight = VecDeque::<(Instant, Option<EntryTurn>)>::new();
        let mut latency = Latency::new(Duration::ZERO);
        let mut next_lookup = clock::now();
        // The size of effects is known only after the turn. So that of the previous ones stands in for it.
        let mut effect_bytes = 0;
        let mut stall = Box::pin(sleep_until(clock::now()));
        // A user that waits for memory keeps its place in the pool. Its writes are the next ones once it has it.
        let mut awaited_memory = FuturesUnordered::new();
        let mut memory: Option<TierMemory> = None;
        while !in_flight.is_empty() || !proposals.is_closed() {
            let now = clock::now();
            if now >= next_lookup {
                latency.round_trip = self.round_trip();
                next_lookup = now + ROUND_TRIP_INTERVAL;
            }
            let backlog = proposals.backlog();
            if backlog.is_none() {
                memory = None;
            }
            let limits = self.limits(backlog.map(|backlog| backlog.bytes), now);
            let ignores_effects = !safety_rules::is_enabled(Rule::EffectsNeedTheirBase);
            if ignores_effects {
                driver.reset();
            }
            let decision = decide(Inputs {
                now,
                backlog,
                entries_in_flight: in_flight.len(),
                oldest: in_flight.front().map(|(at, _)| *at),
                knows_effects: driver.can_continue() || ignores_effects,
                max_entry_bytes: limits.entry_bytes,
                latency: &latency,
            });
            let turn = self.turn(limits, latency.round_trip, effect_bytes);
            tokio::select! {
                biased;
                Some((written, receivers)) = results.next() => {
                    in_flight.pop_front().inspect(|(at, _)| latency.record(at.elapsed()));
                    proposals.complete_entry();
                    proposals.put_back(driver.complete(written, receivers));
                    if in_flight.is_empty() {
                        driver.reset();
                    }
                    stall.as_mut().reset(clock::now() + STALL_TIMEOUT);
                }
                Some(reserved) = awaited_memory.next(), if memory.is_none() && !awaited_memory.is_empty() => {
                    proposals.set_awaiting_memory(memory.insert(reserved).user(), false);
                }
                turn = turn, if decision == Decision::Propose => {
                    let memory = memory.take();
                    let only = memory.as_ref().map(TierMemory::user);
                    let Some(mut taken) = proposals.take(limits.entry_bytes, only) else { continue };
                    self.check_disks(&mut taken);
                    self.leadership.renew_lease().await;
                    let count = taken.len();
                    let activity = proposals.begin(WaitCause::Execution);
                    let entry = driver.entry(proposals, taken, (self.stamp)(), limits.entry_bytes, memory).await;
                    drop(activity);
                    let Ok(mut entry) = entry.map_err(|waiting| proposals.put_back(waiting)) else {
                        proposals.complete_entry();
                        if let Some((user, reservation)) = driver.awaited_memory() {
                            proposals.set_awaiting_memory(user, true);
                            awaited_memory.push(reservation);
                        }
                        continue;
                    };
                    effect_bytes = entry.effect_bytes;
                    self.leadership.lease.let_followers_lag(driver.followers_may_lag(&entry));
                    inject_bugs(&mut entry.batch, in_flight.len());
                    self.metrics.entries_proposed.inc();
                    self.metrics.commands_proposed.inc_by((count - entry.rest.len()) as u64);
                    proposals.put_back(entry.rest);
                    let now = clock::now();
                    if in_flight.is_empty() {
                        stall.as_mut().reset(now + STALL_TIMEOUT);
                    } else {
                        self.metrics.entries_pipelined.inc();
                    }
                    in_flight.push_back((now, turn));
                    let result = submit(&self.raft, entry.batch).await;
                    results.push_back(hold(entry.memory, result).map(|written| (written, entry.receivers)));
                }
                () = self.wait(decision) => {}
                () = &mut stall, if !in_flight.is_empty() => {
                    proposals.reject_queued();
                    memory = None;
                    stall.as_mut().reset(clock::now() + STALL_TIMEOUT);
                }
            }
        }
    }

    /// A disk may have filled up while the writes were queued. Small ones can have large effects, such as COPY.
    fn check_disks(&self, proposals: &mut [QueuedProposal]) {
        let nodes = || {
            let membership = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
            membership.nodes().map(|(_, location)| location.node).collect()
        };
        let Some((level, node)) = self.peers.fullest_disk(nodes) else { return };
        for queued in proposals {
            if let Proposal::Write(WriteRequest::Operation { no_space, .. }) = &mut queued.proposal {
                let known =
                    no_space.get_or_insert_with(|| Box::new(NoSpace::on_disk(level, &node.to_string())));
                known.allows_only_deletes = level == DiskLevel::Critical;
            }
        }
    }

    /// Waits for the event that a decision names.
    async fn wait(&self, decision: Decision) {
        match decision {
            Decision::AwaitProposal => self.proposals.wait().await,
            Decision::AwaitFullEntry => self.proposals.filled.notified().await,
            Decision::Propose | Decision::AwaitCompletion => std::future::pending().await,
        }
    }

    fn limits(&self, queued: Option<usize>, now: Instant) -> Limits {
        let table = self.table.filter(|_| queued >= Some(MIN_SHARED_BYTES));
        match table.is_some_and(|table| self.peers.load().recent_writes.has_neighbour(table, now)) {
            true => LIMITS_WITH_NEIGHBOUR,
            false => LIMITS_ALONE,
        }
    }

    /// Waits until the table and the node may have the next entry in flight.
    async fn turn(&self, limits: Limits, round_trip: Duration, effect_bytes: usize) -> Option<EntryTurn> {
        let table = self.table?;
        let lifetime = round_trip + OVERDUE_THRESHOLD;
        let threads = threads::worker_count();
        let bytes = || {
            self.proposals
                .backlog()
                .map_or(0, |backlog| backlog.bytes)
                .min(limits.entry_bytes)
                .max(effect_bytes)
        };
        let capacity = threads * limits.in_flight_bytes
            + round_trip.as_micros() as usize * NETWORK_BYTES_PER_MICROSECOND;
        let load = self.peers.load();
        let mut share = None;
        if bytes() >= MIN_SHARED_BYTES {
            let _activity = self.proposals.begin(WaitCause::EntryBytes);
            let acquired = load.entry_bytes.acquire(table, capacity, lifetime, bytes);
            share = Some(load.waits[WaitCause::EntryBytes].wait(acquired).await);
        }
        let activity = self.proposals.begin(WaitCause::EntrySlots);
        let slot = load.entry_slot(threads, round_trip, lifetime).await;
        drop(activity);
        // Requests that have arrived join this entry, and the groups of a round begin together.
        tokio::task::yield_now().await;
        Some((share, slot))
    }

    /// The round trip to the farthest voter that a commit needs.
    fn round_trip(&self) -> Duration {
        let membership = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
        let nodes = membership.voter_ids().filter_map(|voter| membership.get_node(&voter));
        let mut others: Vec<Duration> =
            nodes.filter_map(|location| self.peers.liveness().round_trip(location.node)).collect();
        others.sort_unstable();
        others.into_iter().take(membership.voter_ids().count() / 2).next_back().unwrap_or_default()
    }
}

/// Keeps the memory of large effects until their entry has a result. A partition without a majority must not
/// block the evaluations of all others, so the time is limited.
async fn hold<T>(memory: Option<Reservation>, result: impl Future<Output = T>) -> T {
    let mut result = pin!(result);
    if let Some(_memory) = memory
        && let Ok(result) = timeout(STALL_TIMEOUT, &mut result).await
    {
        return result;
    }
    result.await
}

/// Breaks the rule for effects that a simulation has disabled. It changes nothing on a real node.
fn inject_bugs(entry: &mut CommandBatch, entries_in_flight: usize) {
    let first = entry.commands.first_mut().and_then(|first| first.command.as_mut());
    let Some(command::Command::Effects(effects)) = first else { return };
    if !safety_rules::is_enabled(Rule::EffectsNeedTheirBase)
        && let Some(Base::AfterIndex(index)) = &mut effects.base
    {
        *index = index.saturating_add(entries_in_flight as u64);
    }
    if !safety_rules::is_enabled(Rule::EffectsStoreResponses) {
        effects.responses.clear();
    }
}
