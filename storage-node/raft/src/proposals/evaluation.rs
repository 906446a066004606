//! Turns queued writes into effects, and the result of their entry into responses.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use internal::{Command, CommandBatch, PartitionResponse, command};
use placement::PartitionId;
use proto::v1::{Failure, Reason};
use runtime::admission::Load;
use runtime::memory::{Holder, Purpose, Reservation, UserId};
use runtime::seams::{clock, random, threads};
use state_machine::engine::{StateEngine, StateError};
use state_machine::partition::execution::{
    Bounds, EvaluatedEntry, Evaluator, Host, Interruption, PinnedPartition, Tier, WriteRequest,
};
use state_machine::partition::operations::wrong_epoch;
use state_machine::partition::{CommandResult, Descriptor};

use super::{EntryResult, Proposals, ProposeError, QueuedProposal};
use crate::raft_state_machine::AppliedState;

/// No further request begins after this time, so that the earlier ones need not wait.
const MAX_EVALUATION_TIME: Duration = Duration::from_millis(20);
/// The same on a thread that serves other requests.
const MAX_INLINE_TIME: Duration = Duration::from_millis(4);
/// Effects are in the entry, in the log, and in a message and a frame for each of two followers.
const COPIES_OF_EFFECTS: usize = 6;
/// Many entries with larger effects in one append would delay other tables.
const MAX_LAGGING_EFFECT_BYTES: usize = 192 << 10;

/// Creates the entries of a group. It gives each evaluation its thread and its memory.
pub(crate) struct EvaluationDriver {
    group: PartitionId,
    engine: Arc<dyn StateEngine>,
    applied: Arc<AppliedState>,
    load: Arc<Load>,
    /// The memory that the last evaluation has not found.
    awaited: Option<(Tier, Holder)>,
    /// Absent until there are writes.
    evaluator: Option<Box<Evaluator>>,
}

/// An entry that is ready for Raft.
pub(super) struct NewEntry {
    pub batch: CommandBatch,
    pub receivers: Receivers,
    /// The writes that did not fit into it.
    pub rest: Vec<QueuedProposal>,
    /// The size of its effects. Small writes can have large ones.
    pub effect_bytes: usize,
    has_messages: bool,
    /// The memory of large effects and responses.
    pub memory: Option<Reservation>,
}

/// Lets an evaluation run in a tier.
pub(super) struct TierMemory {
    tier: Tier,
    reservation: Reservation,
}

/// Those who wait for an entry.
pub(super) struct Receivers {
    proposals: Vec<QueuedProposal>,
    /// Their responses if they are writes, and if their effects are applied.
    responses: Vec<PartitionResponse>,
}

/// All that an evaluation takes to another thread.
struct Job {
    engine: Arc<dyn StateEngine>,
    applied: Arc<AppliedState>,
    descriptor: Descriptor,
    evaluator: Box<Evaluator>,
    writes: Vec<QueuedProposal>,
    bounds: Bounds,
}

impl EvaluationDriver {
    pub(crate) fn new(
        group: PartitionId,
        engine: Arc<dyn StateEngine>,
        applied: Arc<AppliedState>,
        load: Arc<Load>,
    ) -> Self {
        Self { group, engine, applied, load, awaited: None, evaluator: None }
    }

    /// Whether it knows the effects of all entries in flight.
    pub(super) fn can_continue(&self) -> bool {
        self.evaluator.as_ref().is_some_and(|evaluator| evaluator.can_continue())
    }

    /// Whether followers may apply an entry some tens of milliseconds late. Watches would wait for that, and so
    /// would subscribers, and commands such as a split.
    pub(super) fn followers_may_lag(&self, entry: &NewEntry) -> bool {
        (1..=MAX_LAGGING_EFFECT_BYTES).contains(&entry.effect_bytes)
            && !entry.has_messages
            && !self.applied.is_watchable()
    }

    /// Forgets the entries in flight, and releases the pinned state.
    pub(super) fn reset(&mut self) {
        self.evaluator.iter_mut().for_each(|evaluator| evaluator.reset());
    }

    /// If the last evaluation has found no memory: the user that needs it, and the wait for it.
    pub(super) fn awaited_memory(&mut self) -> Option<(UserId, impl Future<Output = TierMemory> + use<>)> {
        self.awaited.take().map(|(tier, holder)| (holder.user, self.reserve(tier, holder)))
    }

    fn reserve(&self, tier: Tier, holder: Holder) -> impl Future<Output = TierMemory> + use<> {
        let pool = Arc::clone(self.load.pools.for_evaluation(tier.memory_bytes()));
        // In this tier, up to half of the memory usually is a value that becomes an effect.
        let bytes = tier.memory_bytes() * if tier == Tier::Medium { COPIES_OF_EFFECTS / 2 } else { 1 };
        async move { TierMemory { tier, reservation: pool.reserve(holder, bytes).await } }
    }

    /// Creates an entry from writes, or from commands. Without an entry, it returns those that still wait for one.
    pub(super) async fn entry(
        &mut self,
        queue: &Proposals,
        mut proposals: Vec<QueuedProposal>,
        clock_ms: u64,
        max_bytes: usize,
        memory: Option<TierMemory>,
    ) -> Result<NewEntry, Vec<QueuedProposal>> {
        proposals.retain(|queued| !queued.is_abandoned());
        if proposals.first().ok_or_else(Vec::new)?.is_write() {
            return self.evaluate(queue, proposals, clock_ms, max_bytes, memory).await;
        }
        self.reset();
        let commands = proposals.iter().map(|queued| Command { command: queued.proposal.command().cloned() });
        Ok(NewEntry {
            batch: CommandBatch { clock_ms, commands: commands.collect() },
            receivers: Receivers { proposals, responses: Vec::new() },
            memory: None,
            rest: Vec::new(),
            effect_bytes: 0,
            has_messages: false,
        })
    }

    /// Responds to the proposals of an entry. Returns the writes that must be evaluated again.
    pub(super) fn complete(&mut self, written: EntryResult, receivers: Receivers) -> Vec<QueuedProposal> {
        let Receivers { proposals, responses } = receivers;
        let results = match written {
            Ok(results) => results,
            Err(error) => {
                self.reset();
                proposals.into_iter().for_each(|queued| queued.respond(Err(error.clone())));
                return Vec::new();
            }
        };
        match results.first() {
            Some(CommandResult::EffectsRejected) => {
                self.reset();
                return proposals;
            }
            Some(CommandResult::EffectsApplied(collections)) => {
                self.applied.waiters().wake(collections);
                for (queued, response) in proposals.into_iter().zip(responses) {
                    queued.respond_applied(response, &self.load.pools.requests);
                }
            }
            _ => proposals.into_iter().zip(results).for_each(|(queued, result)| queued.respond(Ok(result))),
        }
        Vec::new()
    }

    async fn evaluate(
        &mut self,
        queue: &Proposals,
        writes: Vec<QueuedProposal>,
        now_ms: u64,
        max_bytes: usize,
        mut memory: Option<TierMemory>,
    ) -> Result<NewEntry, Vec<QueuedProposal>> {
        let Some(descriptor) = self.applied.descriptor() else {
            writes.into_iter().for_each(|write| write.respond(not_done(&Interruption::NotOwned)));
            return Err(Vec::new());
        };
        let tier = memory.as_ref().map_or(Tier::Inline, |memory| memory.tier);
        let mut job = Job {
            engine: Arc::clone(&self.engine),
            applied: Arc::clone(&self.applied),
            descriptor,
            evaluator: self.evaluator.take().unwrap_or_else(|| {
                Box::new(Evaluator::with_schemas(self.group, Arc::clone(&self.load.schemas)))
            }),
            writes,
            bounds: Bounds { now_ms, max_bytes, tier },
        };
        let new_session_bytes = self.load.new_session_bytes.load(Ordering::Relaxed);
        job.evaluator.limit_new_sessions(Some(new_session_bytes).filter(|bytes| *bytes > 0));
        let mut interrupted = 0;
        let failure = loop {
            let tier = job.bounds.tier;
            if tier > Tier::Inline && memory.is_none() {
                let holder = job.holder(interrupted);
                memory = self.reserve(tier, holder).now_or_never();
                if memory.is_none() {
                    // The proposer waits for the memory, so that entries complete, and other users go on.
                    self.awaited = Some((tier, holder));
                    job.evaluator.reset();
                    self.evaluator = Some(job.evaluator);
                    return Err(job.writes);
                }
            }
            let began = clock::now();
            let outcome;
            // The thread keeps the memory, because it goes on if the replica stops.
            (outcome, job, memory) = match tier {
                Tier::Inline => (job.run(), job, memory),
                _ => threads::blocking(move || (job.run(), job, memory)).await,
            };
            let took = began.elapsed();
            // An evaluation ends with the write that has made it late. Of many short ones, that is a fair sample.
            let last = match &outcome {
                Ok(Ok(entry)) => entry.responses.len().saturating_sub(1),
                _ => job.evaluator.evaluated().unwrap_or(0),
            };
            if took > MAX_INLINE_TIME
                && let Some(user) = job.writes.get(last).and_then(QueuedProposal::user)
            {
                queue.charge(user, took);
            }
            match outcome {
                Ok(Ok(mut entry)) => {
                    if let Some(Ok(response)) = entry.responses.last_mut() {
                        response.execution_us = u32::try_from(took.as_micros()).unwrap_or(u32::MAX);
                    }
                    self.evaluator = Some(job.evaluator);
                    return Ok(NewEntry::of_writes(entry, job.writes, memory));
                }
                Ok(Err(Interruption::NeedsTier(tier))) => {
                    job.bounds.tier = tier;
                    interrupted = last;
                    memory = None;
                }
                Ok(Err(interruption)) => break not_done(&interruption),
                Err(_) => {
                    let failure = failed(Reason::ExecutionFailed, "a command has panicked; nothing was done");
                    let Some(culprit) = job.evaluator.evaluated().filter(|at| *at < job.writes.len()) else {
                        break Ok(failure);
                    };
                    job.writes.remove(culprit).respond(Ok(failure));
                    return Err(job.writes);
                }
            }
        };
        job.writes.into_iter().for_each(|write| write.respond(failure.clone()));
        Err(Vec::new())
    }
}

impl TierMemory {
    pub(crate) fn user(&self) -> UserId {
        self.reservation.holder().user
    }
}

impl NewEntry {
    fn of_writes(entry: EvaluatedEntry, mut writes: Vec<QueuedProposal>, memory: Option<TierMemory>) -> Self {
        let kept_bytes = entry.size.logged * COPIES_OF_EFFECTS + entry.size.derived + entry.response_bytes;
        let mut memory = memory
            .filter(|memory| memory.tier > Tier::Thread && kept_bytes > Tier::Thread.memory_bytes())
            .map(|memory| memory.reservation);
        if let Some(memory) = &mut memory {
            memory.force_resize(kept_bytes.min(memory.bytes()));
        }
        let rest = writes.split_off(entry.responses.len());
        let mut responses = Vec::with_capacity(writes.len());
        for response in entry.responses {
            match response {
                Ok(response) => responses.push(response),
                Err(interruption) => writes.remove(responses.len()).respond(not_done(&interruption)),
            }
        }
        let has_messages = !entry.effects.messages.is_empty();
        let effects = Command { command: Some(command::Command::Effects(entry.effects)) };
        Self {
            batch: CommandBatch { clock_ms: entry.clock_ms, commands: vec![effects] },
            receivers: Receivers { proposals: writes, responses },
            memory,
            rest,
            effect_bytes: entry.size.logged,
            has_messages,
        }
    }
}

impl Job {
    /// The memory counts for the user of the next script from this position on, or else of the next write.
    fn holder(&self, position: usize) -> Holder {
        let table = self.descriptor.table;
        let rest = self.writes.get(position..).unwrap_or_default();
        let script = rest.iter().find(|queued| queued.proposal.write().is_some_and(WriteRequest::has_script));
        let user = script.or(rest.first()).and_then(QueuedProposal::user).unwrap_or(UserId::SYSTEM);
        user.holder(if script.is_some() { Purpose::Scripts(table) } else { Purpose::Writes(table) })
    }

    /// The effects are still private, so a bug in a command need not stop the partition.
    fn run(&mut self) -> std::thread::Result<Result<EvaluatedEntry, Interruption>> {
        let began = clock::now();
        let services = self.writes.iter().rev().find_map(|write| write.services.as_ref());
        let host = Host {
            scripts: services.and_then(|services| services.scripts.as_deref()),
            subscribers: services.map(|services| &*services.subscribers),
            removals: &self.applied.removals(),
            random: &random::next_u64,
            elapsed: &|| began.elapsed(),
            max_time: if self.bounds.tier == Tier::Inline { MAX_INLINE_TIME } else { MAX_EVALUATION_TIME },
        };
        let pin = || {
            let state = self.engine.pin();
            PinnedPartition { state, descriptor: self.descriptor, sessions: self.applied.shared_sessions() }
        };
        let requests = self.writes.iter().filter_map(|queued| queued.proposal.write());
        catch_unwind(AssertUnwindSafe(|| self.evaluator.evaluate(requests, pin, self.bounds, host)))
    }
}

/// The response to a write that had no effect.
fn not_done(interruption: &Interruption) -> Result<CommandResult, ProposeError> {
    match interruption {
        // A replica with a damaged file transfers leadership, so the request can be sent again.
        Interruption::State(StateError::Corrupt { .. }) => Err(ProposeError::Unavailable),
        Interruption::State(error @ StateError::Damaged { .. }) => {
            Ok(failed(Reason::DataDamaged, &error.to_string()))
        }
        Interruption::State(error) => Ok(failed(Reason::ExecutionFailed, &error.to_string())),
        _ => Ok(CommandResult::Operation(wrong_epoch())),
    }
}

fn failed(reason: Reason, message: &str) -> CommandResult {
    CommandResult::Operation(Failure::new(reason, message).into())
}
