//! Reads of keys on a replica of this node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, TryFutureExt};
use proto::failure;
use proto::v1::{BatchRequest, BatchResponse, ExistsResponse, Failure, GetResponse};
use proto::{OperationKind, ResultKind};
use state_machine::engine::{StateEngine, StateResult};
use state_machine::item::StoredItem;
use state_machine::keys;
use state_machine::partition::descriptor::Descriptor;
use state_machine::partition::operations::{MAX_OPERATION_READ_BYTES, read_limit_failure};
use state_machine::partition::parts;
use state_machine::partition::read::read_key;
use tokio::time::Instant;

use super::{LocalError, PendingResult};
use crate::raft::{Group, ReadOutcome};
use crate::router::operations::deadline_exceeded;
use crate::router::read_memory::ReadMemory;
use crate::seams::{clock, threads};

/// A request that waits longer would not follow its partition, and would delay a shutdown.
const MAX_DELETION_WAIT: Duration = Duration::from_millis(500);

/// Begins a read. All reads of a batch share one read barrier.
pub(super) fn begin(
    group: &Arc<Group>,
    kind: OperationKind,
    memory: &ReadMemory,
    deadline: Instant,
) -> PendingResult {
    let Some(key) = awaited_key(&kind).cloned() else { return begin_read(group, kind, memory, deadline) };
    let [before, after] = [kind.clone(), kind].map(|kind| begin_read(group, kind, memory, deadline));
    let (group, keys) = (Arc::clone(group), [key]);
    async move {
        // It is registered before the read, so it misses no deletion.
        let waiter = group.applied().deletion_waiters().register(&keys, 0);
        match before.await? {
            ResultKind::Exists(ExistsResponse { exists: true }) => {}
            other => return Ok(other),
        }
        let wait = MAX_DELETION_WAIT.min(deadline.saturating_duration_since(clock::now()) / 2);
        let _ = tokio::time::timeout(wait, waiter.woken()).await;
        after.await
    }
    .boxed()
}

/// The key whose deletion an operation waits for.
pub(crate) fn awaited_key(kind: &OperationKind) -> Option<&Bytes> {
    match kind {
        OperationKind::Exists(exists) if exists.await_deletion && !exists.stale => Some(&exists.key),
        _ => None,
    }
}

fn begin_read(
    group: &Arc<Group>,
    kind: OperationKind,
    memory: &ReadMemory,
    deadline: Instant,
) -> PendingResult {
    let (group, replica) = (Arc::clone(group), Arc::clone(group));
    let cold = cold_items(&group, &kind);
    let turn = (!cold.is_empty()).then(|| memory.item_reader());
    async move {
        if let Some(turn) = turn {
            let turn = tokio::time::timeout_at(deadline, turn).await;
            let turn = turn.map_err(|_| LocalError::Failed(deadline_exceeded()))?;
            let reader = Arc::clone(&group);
            // The turn lasts until the thread is done, also if the request is cancelled.
            drop(threads::blocking(move || (prefetch(reader.engine(), &cold), turn)).await);
        }
        let read = |engine: &dyn StateEngine, clock_ms, now_ms| read(&group, &kind, engine, clock_ms, now_ms);
        let outcome = if kind.is_stale() {
            let clock_ms = group.applied().progress().clock_ms;
            match read(group.engine(), clock_ms, clock_ms)? {
                ReadOutcome::Read(outcome) => outcome,
                ReadOutcome::Due => return Err(LocalError::NoLeader),
            }
        } else {
            let outcome = tokio::time::timeout_at(deadline, group.read(read)).await;
            outcome.map_err(|_| LocalError::Failed(deadline_exceeded()))?.map_err(LocalError::of_read)?
        };
        outcome.inspect(|result| count(&group, &kind, result)).ok_or(LocalError::WrongEpoch)
    }
    .map_err(move |error| error.or_other_replica(&replica))
    .boxed()
}

/// The database keys of the items for which an operation would wait for the disk.
fn cold_items(group: &Group, kind: &OperationKind) -> Vec<Bytes> {
    if !group.engine().has_slow_reads() {
        return Vec::new();
    }
    let Some(owned) = group.applied().descriptor() else { return Vec::new() };
    let items =
        kind.keys().into_iter().filter_map(|key| Some(keys::item(owned.table, owned.bucket_of(key)?, key)));
    items.filter(|item| !group.engine().is_cached(item)).collect()
}

/// Loads items into the caches. On a worker thread, each wait for the disk would stop all other requests, and the
/// disk would get only one read at a time. The operation itself meets an error again.
fn prefetch(engine: &dyn StateEngine, items: &[Bytes]) -> StateResult<()> {
    let mut bytes = 0;
    for item in items {
        bytes += engine.get(item)?.map_or(0, |value| value.len());
        if bytes > MAX_OPERATION_READ_BYTES {
            break;
        }
    }
    Ok(())
}

/// Counts the reads of an operation as load of the partition.
fn count(group: &Group, kind: &OperationKind, result: &ResultKind) {
    group.count_operation(kind, result.encoded_len());
    group.count_reads(match kind {
        OperationKind::Batch(batch) => batch.operations.len(),
        _ => 1,
    });
}

/// Serves reads that need not wait: the leader lease is valid, the partition owns the keys, no
/// item is on a slow disk, and none is about to expire.
pub(super) fn read_at_once(group: &Group, kind: &OperationKind) -> Option<ResultKind> {
    if kind.is_stale() || awaited_key(kind).is_some() || !cold_items(group, kind).is_empty() {
        return None;
    }
    let read = |engine: &dyn StateEngine, clock_ms, now_ms| read(group, kind, engine, clock_ms, now_ms);
    // An error is ignored here: the normal path runs into it again and handles it.
    group.read_at_once(read).ok().flatten().flatten().inspect(|result| count(group, kind, result))
}

/// Reads the keys of an operation. Returns none if the partition does not own all of them.
fn read(
    group: &Group,
    kind: &OperationKind,
    engine: &dyn StateEngine,
    clock_ms: u64,
    now_ms: u64,
) -> StateResult<ReadOutcome<Option<ResultKind>>> {
    let owns = |owned: &Descriptor| match kind.key() {
        Some(key) => owned.bucket_of(key).is_some(),
        None => kind.keys().into_iter().all(|key| owned.bucket_of(key).is_some()),
    };
    while_owned(group, owns, |owned| match kind {
        OperationKind::Batch(batch) => read_batch(batch, engine, owned, clock_ms, now_ms),
        kind => {
            let mut unlimited = usize::MAX;
            read_single(kind, engine, owned, clock_ms, now_ms, &mut unlimited)
        }
    })
}

/// Reads keys that the partition owns from before the read until after it. Returns none otherwise.
///
/// Ownership is checked for each read, because the group may wait until it has caught up. Meanwhile
/// the partition may have been split, and another partition may have acknowledged newer values.
pub(crate) fn while_owned<T>(
    group: &Group,
    owns: impl Fn(&Descriptor) -> bool,
    read: impl FnOnce(&Descriptor) -> StateResult<ReadOutcome<T>>,
) -> StateResult<ReadOutcome<Option<T>>> {
    let Some(owned) = group.applied().descriptor().filter(&owns) else { return Ok(ReadOutcome::Read(None)) };
    Ok(match read(&owned)? {
        ReadOutcome::Read(found) => {
            let after = group.applied().descriptor();
            let still = after.is_some_and(|after| after == owned || owns(&after));
            ReadOutcome::Read(still.then_some(found))
        }
        ReadOutcome::Due => ReadOutcome::Due,
    })
}

fn read_batch(
    batch: &BatchRequest,
    engine: &dyn StateEngine,
    descriptor: &Descriptor,
    clock_ms: u64,
    now_ms: u64,
) -> StateResult<ReadOutcome<ResultKind>> {
    let mut results = Vec::with_capacity(batch.operations.len());
    let mut remaining_bytes = MAX_OPERATION_READ_BYTES;
    for kind in batch.operations.iter().filter_map(|operation| operation.operation.as_ref()) {
        match read_single(kind, engine, descriptor, clock_ms, now_ms, &mut remaining_bytes)? {
            ReadOutcome::Read(outcome) => results.push(outcome.into()),
            ReadOutcome::Due => return Ok(ReadOutcome::Due),
        }
    }
    Ok(ReadOutcome::Read(ResultKind::Batch(BatchResponse { results, applied: true })))
}

fn read_single(
    kind: &OperationKind,
    engine: &dyn StateEngine,
    descriptor: &Descriptor,
    clock_ms: u64,
    now_ms: u64,
    remaining_bytes: &mut usize,
) -> StateResult<ReadOutcome<ResultKind>> {
    let key = kind.key().map_or(&[][..], |key| &key[..]);
    Ok(match ReadOutcome::of(read_key(engine, descriptor, key, clock_ms, now_ms)?) {
        ReadOutcome::Read(item) => ReadOutcome::Read(read_result(kind, item, now_ms, remaining_bytes)),
        ReadOutcome::Due => ReadOutcome::Due,
    })
}

fn read_result(
    kind: &OperationKind,
    item: Option<StoredItem>,
    clock_ms: u64,
    remaining_bytes: &mut usize,
) -> ResultKind {
    match kind {
        OperationKind::Get(get) => {
            let mut take = |bytes: usize| -> Result<(), Failure> {
                let left = remaining_bytes.checked_sub(bytes);
                *remaining_bytes = left.ok_or_else(|| {
                    read_limit_failure((MAX_OPERATION_READ_BYTES - *remaining_bytes + bytes) as u64)
                })?;
                Ok(())
            };
            let stored = item.as_ref().filter(|_| !get.without_value).map_or(0, |item| item.value.len());
            let shown = take(stored).and_then(|()| {
                let item = item
                    .map(|item| parts::show(item, get, clock_ms, MAX_OPERATION_READ_BYTES))
                    .transpose()?;
                // Several paths may select the same value.
                take(item.as_ref().map_or(0, |item| item.value.len()).saturating_sub(stored))?;
                Ok(item)
            });
            shown.map_or_else(ResultKind::Failure, |item| ResultKind::Get(GetResponse { item }))
        }
        OperationKind::Exists(_) => ResultKind::Exists(ExistsResponse { exists: item.is_some() }),
        _ => ResultKind::Failure(failure::internal("a write was handled as a read")),
    }
}
