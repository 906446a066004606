//! Redis commands on a replica of this node.
//!
//! ```text
//!   reads ────▶ prefetch ─▶ on this thread ─ needs the disk, or much work ─▶ on another thread
//!   blocking ─▶ as a read ─┬─ finds nothing ─▶ waits for a change, and responds without a reply
//!                          └─ would write ──┐
//!   writes ─────────────────────────────────┴▶ the queue of the group
//! ```

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use internal::{ExecuteRequest, ExecuteResponse, PartitionRequest, PartitionResponse, TypedOperation as _};
use placement::empty_key::stored_key;
use prost::Message;
use proto::v1::{Failure, Reason};
use raft::proposals::CommandServices;
use raft::{Group, ReadOutcome};
use runtime::admission::Permit;
use runtime::memory::{Holder, PartialResults, Purpose, UserId};
use runtime::seams::{clock, random, threads};
use state_machine::engine::{PinnedState, StateEngine, StateResult, StateView};
use state_machine::partition::descriptor::Descriptor;
use state_machine::partition::execution::{self, Host, Interruption, NoSpace, ReadView, Tier, WriteRequest};
use state_machine::partition::overlay::read_item;
use state_machine::partition::read::Clocks;
use state_machine::partition::read_set::ReadSet;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::cancellable::Cancellable;
use super::reads::while_owned;
use super::single_key::SingleKey;
use super::{LocalError, PendingResult, write_result};
use crate::Router;
use crate::operations::deadline_exceeded;

/// A read on another thread begins no further command after this time.
const MAX_READ_TIME: Duration = Duration::from_millis(100);
/// The same on a thread that serves other requests.
const MAX_READ_TIME_WITHOUT_BLOCKING: Duration = Duration::from_millis(2);
/// A blocking command pops nothing after a longer wait for a majority. Its client may have left meanwhile.
const MAX_WAIT_BEFORE_POP: Duration = Duration::from_secs(1);
/// The memory of a word of a blocking command without its text: among the waiters, and in each copy of the command.
const AWAITED_WORD_BYTES: usize = 288;

/// The result of a read on a thread that must not block.
enum Read {
    Done(ExecuteResponse),
    NeedsWrite,
    /// It must run on another thread, on this state.
    WouldBlock(Snapshot),
}

#[derive(Clone)]
struct Snapshot {
    state: Arc<dyn PinnedState>,
    descriptor: Descriptor,
    clocks: Clocks,
    revision: u64,
    /// The lowest one that may be enough.
    tier: Tier,
}

/// Begins a request. The connection of its client sends no further one until it has the response.
pub(super) fn begin(
    router: &Router,
    group: &Arc<Group>,
    permit: &Permit,
    whole: PartitionRequest,
    no_space: Option<Box<NoSpace>>,
    deadline: Instant,
) -> PendingResult {
    let fail = |error| std::future::ready(Err(error)).boxed();
    let Some(owned) = group.applied().descriptor() else { return fail(LocalError::WrongEpoch) };
    let writes = whole.is_write();
    let group = Arc::clone(group);
    let scripts = Arc::clone(router.scripts());
    let subscribers = Arc::clone(&router.parts.subscribers);
    let permit = permit.clone();
    async move {
        let request = whole.execute().expect("the caller has checked the type of the request");
        let awaited_keys = awaited_keys(request);
        let _memory = match awaited_keys.is_empty() {
            true => None,
            false => Some(reserve_wait(&group, request, permit.user().holder(Purpose::Waits(owned.table)))?),
        };
        let waiters = group.applied().waiters();
        let waiter =
            (!awaited_keys.is_empty()).then(|| waiters.register(&awaited_keys, request.blocked_since_ms));
        let blocking_line = waiter.as_ref().and_then(|_| request.commands.first().cloned());
        let began = clock::now();
        let wait_until = deadline.min(began + Duration::from_millis(request.block_ms));
        // An earlier attempt may have popped an element. Only the log tells.
        let is_first_attempt = whole.retry.as_ref().is_none_or(|retry| retry.attempt == 0);
        let mut outcome = None;
        if !writes || waiter.is_some() && is_first_attempt {
            let read = timeout_at(deadline, read(&group, request, permit.user())).await;
            outcome = read
                .map_err(|_| LocalError::Failed(deadline_exceeded()))?
                .map_err(|error| error.or_other_replica(&group))?;
            if outcome.is_none() && waiter.is_some() && began.elapsed() > MAX_WAIT_BEFORE_POP {
                return Err(LocalError::NoLeader);
            }
        }
        let mut execution_us = 0;
        let outcome = match outcome {
            Some(outcome) => outcome,
            None => {
                let user = request.environment.as_ref().map_or("", |environment| &environment.user);
                for digest in
                    request.commands.iter().filter_map(|line| redis_commands::scripts::digest_of(&line.words))
                {
                    if timeout_at(deadline, scripts.fetch(user, digest)).await.is_err() {
                        return Err(LocalError::NoLeader);
                    }
                }
                group.operations.count_commands(&owned, &request.commands, request.encoded_len());
                let write = WriteRequest::Operation { request: whole, user: permit.user().0, no_space };
                let services = CommandServices { scripts: scripts.engine(), subscribers };
                let response =
                    group.propose_with_services(write.into(), permit.pending_write(), Some(services));
                match write_result(response, deadline).await {
                    // It has only extended a TTL.
                    Err(LocalError::Failed(failure))
                        if !writes && failure.reason() == Reason::OutcomeUnknown =>
                    {
                        Err(LocalError::NoLeader)
                    }
                    result => {
                        let response = result?;
                        execution_us = response.execution_us;
                        ExecuteRequest::response(response).map_err(LocalError::Failed)
                    }
                }?
            }
        };
        match waiter {
            Some(waiter) if outcome.blocked.is_some() && outcome.blocked == blocking_line => {
                let _ = timeout_at(wait_until, waiter.woken()).await;
            }
            // The node of the client needs a resolved `$` at once. Another leader would resolve it again.
            Some(_) if outcome.blocked.is_some() => {}
            Some(waiter) => {
                drop(waiter);
                wake_next(&group, &awaited_keys);
            }
            None => {}
        }
        Ok(PartitionResponse { execution_us, ..outcome.into() })
    }
    .boxed()
}

/// Serves reads that need not wait: see [`super::reads::read_at_once`].
pub(super) fn read_at_once(group: &Group, request: &ExecuteRequest) -> Option<ExecuteResponse> {
    let read =
        |engine: &dyn StateEngine, clock_ms, now_ms| try_read(group, request, engine, clock_ms, now_ms);
    match (request.block_ms == 0).then(|| group.read_at_once(read))? {
        Ok(Some(Some(Read::Done(outcome)))) => Some(counted(group, request, outcome)),
        _ => None,
    }
}

/// The keys of a single blocking command.
fn awaited_keys(request: &ExecuteRequest) -> Vec<Bytes> {
    match &request.commands[..] {
        [line] if request.blocked_since_ms > 0 => {
            execution::keys_of(&line.words).cloned().map(stored_key).collect()
        }
        _ => Vec::new(),
    }
}

/// Reserves the memory that a blocking command holds on the leader.
fn reserve_wait(group: &Group, request: &ExecuteRequest, holder: Holder) -> Result<PartialResults, Failure> {
    let words: usize = request.commands.iter().map(|line| line.words.len()).sum();
    let mut memory = PartialResults::new(&group.load.pools.requests, holder);
    memory.grow_to(request.encoded_len() + words * AWAITED_WORD_BYTES).map(|()| memory)
}

/// A command that is served may have been woken for an element that it did not take.
fn wake_next(group: &Group, keys: &[Bytes]) {
    let Some(owned) = group.applied().descriptor() else { return };
    let waiters = group.applied().waiters();
    let exists = |key: &Bytes| {
        let item = owned.bucket_of(key).map(|bucket| read_item(group.engine(), &owned, bucket, key));
        matches!(item, Some(Ok(Some(_))))
    };
    let left = keys.iter().filter(|key| waiters.is_awaited(key) && exists(key));
    waiters.wake(&left.map(|key| (key.clone(), 1)).collect::<Vec<_>>());
}

/// A linearizable read. None: the first command must write.
async fn read(
    group: &Arc<Group>,
    request: &ExecuteRequest,
    user: UserId,
) -> Result<Option<ExecuteResponse>, LocalError> {
    let reads = |owned| ReadSet::of_commands(owned, request, true);
    if let Some(prefetch) = group.prefetch(user, Purpose::Reads, reads) {
        prefetch.await;
    }
    let read =
        |engine: &dyn StateEngine, clock_ms, now_ms| try_read(group, request, engine, clock_ms, now_ms);
    let mut snapshot =
        match group.read(read).await.map_err(LocalError::of_read)?.ok_or(LocalError::WrongEpoch)? {
            Read::Done(outcome) => return Ok(Some(counted(group, request, outcome))),
            Read::NeedsWrite => return Ok(None),
            Read::WouldBlock(snapshot) => snapshot,
        };
    let mut response = read_on_thread(group, request, user, snapshot.clone()).await;
    while let Err(Interruption::NeedsTier(tier)) = response
        && tier > snapshot.tier
    {
        snapshot.tier = tier;
        response = read_on_thread(group, request, user, snapshot.clone()).await;
    }
    match response {
        Ok(response) => Ok(Some(counted(group, request, response))),
        Err(Interruption::NeedsWrite) => Ok(None),
        Err(Interruption::NotOwned | Interruption::NoRoom) => Err(LocalError::WrongEpoch),
        Err(Interruption::NeedsTier(_)) => Err(LocalError::NoLeader),
        Err(Interruption::State(error)) => Err(error.into()),
        // The router sends it again.
        Err(Interruption::Expiring) => {
            group.advance_clock().await.map_err(LocalError::of_read)?;
            Err(LocalError::NoLeader)
        }
    }
}

/// Waits for the memory of the snapshot's tier. The thread stops at its next record if this future is dropped.
async fn read_on_thread(
    group: &Group,
    request: &ExecuteRequest,
    user: UserId,
    Snapshot { state, descriptor, clocks, revision, tier }: Snapshot,
) -> Result<ExecuteResponse, Interruption> {
    let (pool, purpose) = match tier {
        Tier::Inline | Tier::Thread => (&group.load.pools.evaluations, Purpose::Reads(descriptor.table)),
        Tier::Medium => (&group.load.pools.reads, Purpose::Scans(descriptor.table)),
        Tier::Large => (&group.load.pools.large_evaluations, Purpose::Scans(descriptor.table)),
    };
    let memory = pool.reserve(user.holder(purpose), tier.memory_bytes()).await;
    let request = request.clone();
    let removals = group.applied().removals();
    let cancellation = CancellationToken::new();
    let _cancel_on_drop = cancellation.clone().drop_guard();
    let read = move || {
        let began = clock::now();
        let host = Host {
            scripts: None,
            subscribers: None,
            removals: &removals,
            random: &random::next_u64,
            elapsed: &|| began.elapsed(),
            max_time: MAX_READ_TIME,
        };
        let state = &Cancellable { state: &*state, cancellation: &cancellation };
        let view = ReadView { state, descriptor: &descriptor, clocks, revision, tier };
        // The reservation lasts until the response has left the thread.
        (execution::read(&request, host, |run| run(view)), memory)
    };
    threads::blocking(read).await.0
}

/// Each command reads one key of the latest state, or else a snapshot without the disk.
fn try_read(
    group: &Group,
    request: &ExecuteRequest,
    engine: &dyn StateEngine,
    partition_ms: u64,
    leader_ms: u64,
) -> StateResult<ReadOutcome<Option<Read>>> {
    let revision = group.applied().progress().counter;
    let before = group.applied().descriptor();
    let clocks = Clocks { partition_ms, leader_ms };
    let removals = group.applied().removals();
    let began = clock::now();
    let elapsed = &|| began.elapsed();
    let max_time = MAX_READ_TIME_WITHOUT_BLOCKING;
    let host = Host {
        scripts: None,
        subscribers: None,
        removals: &removals,
        random: &random::next_u64,
        elapsed,
        max_time,
    };
    while_owned(
        group,
        |owned| before == Some(*owned),
        |descriptor| {
            let mut pinned = None;
            let response = execution::read(request, host, |run| {
                let mut run_on = |state: &dyn StateView| {
                    run(ReadView { state, descriptor, clocks, revision, tier: Tier::Inline })
                };
                // Later commands must not see an earlier state than this one.
                if pinned.is_none() {
                    let single = SingleKey::new(engine);
                    match (run_on(&single), single.large_value_bytes()) {
                        // The reply has a copy of the value.
                        (Err(_), Some(bytes)) => {
                            return Err(Interruption::NeedsTier(Tier::with_memory(2 * bytes)));
                        }
                        (Err(Interruption::NeedsTier(_)), None) if !single.is_cold() => {}
                        (result, _) => return result,
                    }
                }
                run_on(&**pinned.get_or_insert_with(|| engine.pin_cached()))
            });
            Ok(ReadOutcome::Read(match response {
                Ok(response) => Some(Read::Done(response)),
                Err(Interruption::NeedsWrite) => Some(Read::NeedsWrite),
                Err(Interruption::NotOwned | Interruption::NoRoom) => None,
                Err(Interruption::Expiring) => return Ok(ReadOutcome::Due),
                Err(Interruption::NeedsTier(tier)) => Some(Read::WouldBlock(Snapshot {
                    state: engine.pin(),
                    descriptor: *descriptor,
                    clocks,
                    revision,
                    tier,
                })),
                Err(Interruption::State(error)) => return Err(error),
            }))
        },
    )
    .map(|outcome| match outcome {
        ReadOutcome::Read(read) => ReadOutcome::Read(read.flatten()),
        ReadOutcome::Due => ReadOutcome::Due,
    })
}

/// Counts the commands that have a reply as load of the partition.
fn counted(group: &Group, request: &ExecuteRequest, response: ExecuteResponse) -> ExecuteResponse {
    if let Some(owned) = group.applied().descriptor() {
        let lines = request.commands.get(..response.replies.len()).unwrap_or_default();
        group.operations.count_commands(&owned, lines, response.replies.iter().map(Bytes::len).sum());
        group.count_reads(lines.len().max(1));
    }
    response
}
