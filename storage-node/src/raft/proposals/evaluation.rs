//! Turns queued Redis commands into effects, and the result of their entry into responses.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use commands::spec::Access;
use proto::v1::{Command, CommandBatch, CommandLine, Failure, Reason, Result as OperationResult, command};
use state_machine::engine::{StateEngine, StateError};
use state_machine::partition::CommandResult;
use state_machine::partition::execution::{Bounds, Evaluator, Host, Interruption, find};
use state_machine::partition::operations::wrong_epoch;

use super::{EntryResult, PendingReply, ProposeError, QueuedCommand, distribute};
use crate::raft::raft_state_machine::AppliedState;
use crate::seams::{clock, runtime, threads};

/// No further command begins after this time, so that the earlier ones and other writes need not wait.
const MAX_EVALUATION_TIME: Duration = Duration::from_millis(20);
/// The limits for an evaluation on a thread that serves other requests.
const MAX_CHEAP_COMMANDS: usize = 256;
const MAX_CHEAP_TIME: Duration = Duration::from_millis(4);

/// Evaluates the Redis commands of a group.
pub struct Evaluation {
    engine: Arc<dyn StateEngine>,
    applied: Arc<AppliedState>,
    /// Absent until there are commands.
    evaluator: Option<Box<Evaluator>>,
    group: placement::PartitionId,
}

/// Those who wait for an entry.
#[derive(Default)]
pub(super) struct Receivers {
    /// Present if the entry begins with effects: their requests, and the responses if they are applied.
    evaluated: Option<Vec<(QueuedCommand, OperationResult)>>,
    others: Vec<PendingReply>,
}

impl Evaluation {
    pub fn new(
        group: placement::PartitionId,
        engine: Arc<dyn StateEngine>,
        applied: Arc<AppliedState>,
    ) -> Self {
        Self { engine, applied, evaluator: None, group }
    }

    /// Whether it knows the effects of all entries in flight.
    pub(super) fn can_continue(&self) -> bool {
        self.evaluator.as_ref().is_some_and(|evaluator| evaluator.can_continue())
    }

    /// Forgets the entries in flight, and releases the pinned state.
    pub(super) fn reset(&mut self) {
        self.evaluator.iter_mut().for_each(|evaluator| evaluator.reset());
    }

    /// Creates an entry. Also returns the requests that did not fit into it.
    pub(super) async fn entry(
        &mut self,
        mut queued: Vec<QueuedCommand>,
        clock_ms: u64,
        max_bytes: usize,
    ) -> (CommandBatch, Receivers, Vec<QueuedCommand>) {
        let mut requests: Vec<_> = queued.extract_if(.., |queued| queued.request().is_some()).collect();
        // Their clients have given up. Slow scripts would otherwise build a backlog that never ends.
        requests.retain(|request| !request.reply.reply.is_closed());
        let mut entry = CommandBatch { clock_ms, commands: Vec::with_capacity(queued.len() + 1) };
        let mut receivers = Receivers::default();
        if !requests.is_empty() {
            requests = self.evaluate(requests, max_bytes, &mut entry, &mut receivers).await;
        }
        if !queued.is_empty() || receivers.evaluated.is_none() {
            self.reset();
        }
        for QueuedCommand { command, reply, .. } in queued {
            entry.commands.push(command);
            receivers.others.push(reply);
        }
        (entry, receivers, requests)
    }

    /// Responds to the commands of an entry. Returns the requests that must be evaluated again.
    pub(super) fn complete(&mut self, mut written: EntryResult, receivers: Receivers) -> Vec<QueuedCommand> {
        let mut again = Vec::new();
        if let Some(evaluated) = receivers.evaluated {
            match written.as_mut().map(|results| (!results.is_empty()).then(|| results.remove(0))) {
                Ok(Some(CommandResult::EffectsApplied(collections))) => {
                    self.applied.waiters().wake(&collections);
                    evaluated.into_iter().for_each(|(request, response)| respond(request, Ok(response)));
                }
                Ok(Some(CommandResult::EffectsRejected(duplicates))) => {
                    self.reset();
                    let mut duplicates = duplicates.into_iter();
                    for (request, _) in evaluated {
                        match duplicates.next().flatten() {
                            Some(response) => respond(request, Ok(response)),
                            None => again.push(request),
                        }
                    }
                }
                other => {
                    self.reset();
                    let error =
                        other.err().cloned().unwrap_or(ProposeError::Unknown("the entry has no result"));
                    evaluated.into_iter().for_each(|(request, _)| respond(request, Err(error.clone())));
                }
            }
        }
        distribute(written, receivers.others);
        again
    }

    /// A few cheap commands run on this thread. Others may wait for the disk, and scripts may take a second.
    async fn evaluate(
        &mut self,
        requests: Vec<QueuedCommand>,
        max_bytes: usize,
        entry: &mut CommandBatch,
        receivers: &mut Receivers,
    ) -> Vec<QueuedCommand> {
        let Some(descriptor) = self.applied.descriptor() else {
            requests.into_iter().for_each(|request| respond(request, Ok(wrong_epoch(b""))));
            return Vec::new();
        };
        let mut evaluator = self.evaluator.take().unwrap_or_else(|| Box::new(Evaluator::new(self.group)));
        let (engine, removals, now_ms) = (Arc::clone(&self.engine), self.applied.removals(), entry.clock_ms);
        let is_cheap = !engine.has_slow_reads() && are_cheap(&requests);
        let run = move |evaluator: &mut Evaluator, requests: &[QueuedCommand], must_not_block| {
            let began = clock::now();
            let host = Host {
                scripts: requests.last().and_then(|request| request.scripts.as_deref()),
                removals: &removals,
                random: &runtime::random_u64,
                elapsed: &|| began.elapsed(),
                max_time: if must_not_block { MAX_CHEAP_TIME } else { MAX_EVALUATION_TIME },
            };
            let (all, bounds) = (
                requests.iter().filter_map(QueuedCommand::request),
                Bounds { now_ms, max_bytes, must_not_block },
            );
            // The effects are still private, so a bug in a command need not stop the partition.
            catch_unwind(AssertUnwindSafe(|| {
                evaluator.evaluate(all, || (engine.pin(), descriptor), bounds, host)
            }))
        };
        let (evaluator, requests, evaluated) = match is_cheap.then(|| run(&mut evaluator, &requests, true)) {
            None | Some(Ok(Err(StateError::WouldBlock))) => {
                threads::blocking(move || {
                    let evaluated = run(&mut evaluator, &requests, false);
                    (evaluator, requests, evaluated)
                })
                .await
            }
            Some(evaluated) => (evaluator, requests, evaluated),
        };
        self.evaluator = Some(evaluator);
        let mut requests = requests.into_iter();
        let evaluated = match evaluated {
            Ok(Ok(evaluated)) => evaluated,
            failed => {
                let panicked = || {
                    Ok(Failure::new(Reason::ExecutionFailed, "a command has panicked; nothing was done")
                        .into())
                };
                let response =
                    failed.ok().and_then(Result::err).map_or_else(panicked, |error| read_error(&error));
                requests.for_each(|request| respond(request, response.clone()));
                return Vec::new();
            }
        };
        let waiting = receivers.evaluated.insert(Vec::with_capacity(evaluated.responses.len()));
        for (response, request) in evaluated.responses.into_iter().zip(&mut requests) {
            match response {
                Ok(response) => waiting.push((request, response)),
                Err(Interruption::State(error)) => respond(request, read_error(&error)),
                Err(_) => respond(request, Ok(wrong_epoch(b""))),
            }
        }
        entry.clock_ms = evaluated.clock_ms;
        entry.commands.push(Command { command: Some(command::Command::Effects(evaluated.effects)) });
        requests.collect()
    }
}

fn are_cheap(requests: &[QueuedCommand]) -> bool {
    let mut lines = requests.iter().filter_map(QueuedCommand::request).flat_map(|request| &request.commands);
    let is_script =
        |line: &CommandLine| find(&line.words).is_some_and(|command| command.access == Access::Script);
    !lines.by_ref().take(MAX_CHEAP_COMMANDS).any(is_script) && lines.next().is_none()
}

fn respond(request: QueuedCommand, response: Result<OperationResult, ProposeError>) {
    let _ = request.reply.reply.send(response.map(CommandResult::Operation));
}

/// Nothing was done. A replica with a damaged file transfers leadership, so the request can be sent again.
fn read_error(error: &StateError) -> Result<OperationResult, ProposeError> {
    match error {
        StateError::Corrupt { .. } => Err(ProposeError::Unavailable),
        StateError::Damaged { .. } => Ok(Failure::new(Reason::DataDamaged, error.to_string()).into()),
        _ => Ok(Failure::new(Reason::ExecutionFailed, error.to_string()).into()),
    }
}
