//! Turns queued writes into effects, and the result of their entry into responses.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use placement::PartitionId;
use proto::v1::{Command, CommandBatch, Failure, Reason, Result as OperationResult, command};
use state_machine::engine::{StateEngine, StateError};
use state_machine::partition::execution::{
    Bounds, EvaluatedEntry, Evaluator, Host, Interruption, MAX_SMALL_MEMORY_BYTES, PinnedPartition, Tier,
    WriteRequest,
};
use state_machine::partition::operations::wrong_epoch;
use state_machine::partition::{CommandResult, Descriptor};

use super::{EntryResult, ProposeError, QueuedProposal};
use crate::fair_share::{FairShare, Lease};
use crate::raft::raft_state_machine::AppliedState;
use crate::seams::{clock, runtime, threads};

/// No further request begins after this time, so that the earlier ones need not wait.
const MAX_EVALUATION_TIME: Duration = Duration::from_millis(20);
/// The same on a thread that serves other requests.
const MAX_INLINE_TIME: Duration = Duration::from_millis(4);
/// A turn in [`Tier::Large`] counts for at most this long. Its partition may have no majority.
const LARGE_TURN_LIFETIME: Duration = Duration::from_secs(5);
/// The number of such turns on a node.
const LARGE_TURNS: usize = 2;

/// Each kind has its own queue for large turns, because a script can keep one for a second.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LargeWork {
    Scripts,
    Values,
}

/// Creates the entries of a group.
pub struct Evaluation {
    group: PartitionId,
    engine: Arc<dyn StateEngine>,
    applied: Arc<AppliedState>,
    large_turns: Arc<FairShare<LargeWork>>,
    awaited_turn: Option<LargeWork>,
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
}

/// Those who wait for an entry.
pub(super) struct Receivers {
    proposals: Vec<QueuedProposal>,
    /// Their responses if they are writes, and if their effects are applied.
    responses: Vec<OperationResult>,
    /// Large effects and responses stay in memory until then.
    _large_turn: Option<Lease<LargeWork>>,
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

impl Evaluation {
    pub fn new(
        group: PartitionId,
        engine: Arc<dyn StateEngine>,
        applied: Arc<AppliedState>,
        large_turns: Arc<FairShare<LargeWork>>,
    ) -> Self {
        Self { group, engine, applied, large_turns, awaited_turn: None, evaluator: None }
    }

    /// Whether it knows the effects of all entries in flight.
    pub(super) fn can_continue(&self) -> bool {
        self.evaluator.as_ref().is_some_and(|evaluator| evaluator.can_continue())
    }

    /// Forgets the entries in flight, and releases the pinned state.
    pub(super) fn reset(&mut self) {
        self.evaluator.iter_mut().for_each(|evaluator| evaluator.reset());
    }

    /// Waits for a turn in [`Tier::Large`], if the next entry is known to need one.
    pub(super) fn large_turn(&self) -> impl Future<Output = Option<Lease<LargeWork>>> + use<> {
        let awaited = self.awaited_turn.map(|work| (Arc::clone(&self.large_turns), work));
        async move {
            let (turns, work) = awaited?;
            Some(turns.acquire(work, LARGE_TURNS, LARGE_TURN_LIFETIME, || 1).await)
        }
    }

    /// Creates an entry from writes, or from commands. Without an entry, it returns those that still wait for one.
    pub(super) async fn entry(
        &mut self,
        mut proposals: Vec<QueuedProposal>,
        clock_ms: u64,
        max_bytes: usize,
        large_turn: Option<Lease<LargeWork>>,
    ) -> Result<NewEntry, Vec<QueuedProposal>> {
        self.awaited_turn = None;
        proposals.retain(|queued| !queued.is_abandoned());
        if proposals.first().ok_or_else(Vec::new)?.is_write() {
            return self.evaluate(proposals, clock_ms, max_bytes, large_turn).await;
        }
        self.reset();
        let commands = proposals.iter().map(|queued| Command { command: queued.proposal.command().cloned() });
        Ok(NewEntry {
            batch: CommandBatch { clock_ms, commands: commands.collect() },
            receivers: Receivers { proposals, responses: Vec::new(), _large_turn: None },
            rest: Vec::new(),
            effect_bytes: 0,
        })
    }

    /// Responds to the proposals of an entry. Returns the writes that must be evaluated again.
    pub(super) fn complete(&mut self, written: EntryResult, receivers: Receivers) -> Vec<QueuedProposal> {
        let Receivers { proposals, responses, .. } = receivers;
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
                    queued.respond(Ok(CommandResult::Operation(response)));
                }
            }
            _ => proposals.into_iter().zip(results).for_each(|(queued, result)| queued.respond(Ok(result))),
        }
        Vec::new()
    }

    async fn evaluate(
        &mut self,
        writes: Vec<QueuedProposal>,
        now_ms: u64,
        max_bytes: usize,
        mut large_turn: Option<Lease<LargeWork>>,
    ) -> Result<NewEntry, Vec<QueuedProposal>> {
        let Some(descriptor) = self.applied.descriptor() else {
            writes.into_iter().for_each(|write| write.respond(not_done(&Interruption::NotOwned)));
            return Err(Vec::new());
        };
        let tier = match large_turn {
            Some(_) => Tier::Large,
            None if self.engine.has_slow_reads() => Tier::Thread,
            None => Tier::Inline,
        };
        let mut job = Job {
            engine: Arc::clone(&self.engine),
            applied: Arc::clone(&self.applied),
            descriptor,
            evaluator: self.evaluator.take().unwrap_or_else(|| Box::new(Evaluator::new(self.group))),
            writes,
            bounds: Bounds { now_ms, max_bytes, tier },
        };
        let failure = loop {
            if job.bounds.tier == Tier::Large && large_turn.is_none() {
                let has_script = job
                    .writes
                    .iter()
                    .filter_map(|queued| queued.proposal.write())
                    .any(WriteRequest::has_script);
                let work = if has_script { LargeWork::Scripts } else { LargeWork::Values };
                large_turn =
                    self.large_turns.acquire(work, LARGE_TURNS, LARGE_TURN_LIFETIME, || 1).now_or_never();
                if large_turn.is_none() {
                    // The proposer waits for the turn, so that it still completes the entries in flight.
                    self.awaited_turn = Some(work);
                    job.evaluator.reset();
                    self.evaluator = Some(job.evaluator);
                    return Err(job.writes);
                }
            }
            let outcome;
            (outcome, job) = match job.bounds.tier {
                Tier::Inline => (job.run(), job),
                Tier::Thread | Tier::Large => threads::blocking(move || (job.run(), job)).await,
            };
            match outcome {
                Ok(Ok(entry)) => {
                    self.evaluator = Some(job.evaluator);
                    return Ok(NewEntry::of_writes(entry, job.writes, large_turn));
                }
                Ok(Err(Interruption::NeedsTier(tier))) => job.bounds.tier = tier,
                Ok(Err(interruption)) => break not_done(&interruption),
                Err(_) => {
                    break Ok(failed(Reason::ExecutionFailed, "a command has panicked; nothing was done"));
                }
            }
        };
        job.writes.into_iter().for_each(|write| write.respond(failure.clone()));
        Err(Vec::new())
    }
}

impl NewEntry {
    fn of_writes(
        entry: EvaluatedEntry,
        mut writes: Vec<QueuedProposal>,
        large_turn: Option<Lease<LargeWork>>,
    ) -> Self {
        let large_turn =
            large_turn.filter(|_| entry.size.total() + entry.response_bytes > MAX_SMALL_MEMORY_BYTES);
        let rest = writes.split_off(entry.responses.len());
        let mut responses = Vec::with_capacity(writes.len());
        for response in entry.responses {
            match response {
                Ok(response) => responses.push(response),
                Err(interruption) => writes.remove(responses.len()).respond(not_done(&interruption)),
            }
        }
        let effects = Command { command: Some(command::Command::Effects(entry.effects)) };
        Self {
            batch: CommandBatch { clock_ms: entry.clock_ms, commands: vec![effects] },
            receivers: Receivers { proposals: writes, responses, _large_turn: large_turn },
            rest,
            effect_bytes: entry.size.logged,
        }
    }
}

impl Job {
    /// The effects are still private, so a bug in a command need not stop the partition.
    fn run(&mut self) -> std::thread::Result<Result<EvaluatedEntry, Interruption>> {
        let began = clock::now();
        let host = Host {
            scripts: self.writes.iter().rev().find_map(|write| write.scripts.as_deref()),
            removals: &self.applied.removals(),
            random: &runtime::random_u64,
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
