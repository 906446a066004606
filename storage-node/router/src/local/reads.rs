//! Reads of keys on a replica of this node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, TryFutureExt};
use proto::v1::{BatchRequest, BatchResponse, ExistsResponse, Failure, GetResponse};
use proto::{MAX_READ_BYTES, OperationKind, ResultKind, failure};
use raft::{Group, GroupError, ReadOutcome};
use runtime::memory::{Purpose, UserId};
use runtime::seams::{clock, threads};
use state_machine::engine::{NonBlocking, StateEngine, StateError, StateResult, StateView};
use state_machine::item::StoredItem;
use state_machine::partition::descriptor::Descriptor;
use state_machine::partition::execution::{MAX_WORK_BYTES, Tier};
use state_machine::partition::operations::{MAX_OPERATION_READ_BYTES, read_limit_failure};
use state_machine::partition::parts;
use state_machine::partition::read::read_key;
use state_machine::partition::read_set::ReadSet;
use storage::prefetch::MAX_THREAD_BYTES;
use tokio::time::Instant;

use super::{LocalError, PendingResult};
use crate::operations::deadline_exceeded;

/// A request that waits longer would not follow its partition, and would delay a shutdown.
const MAX_DELETION_WAIT: Duration = Duration::from_millis(500);
/// A read with more work leaves its worker thread.
const MAX_INLINE_BYTES: usize = 2 << 20;

/// The values of a batch.
struct Budget {
    /// Also those that are not returned.
    read_bytes: usize,
    path_work: usize,
    /// The room in the response.
    remaining_bytes: usize,
}

/// Begins a read. All reads of a batch share one read barrier.
pub(super) fn begin(
    group: &Arc<Group>,
    kind: OperationKind,
    user: UserId,
    deadline: Instant,
) -> PendingResult {
    let Some(key) = awaited_key(&kind).cloned() else { return begin_read(group, kind, user, deadline) };
    let [before, after] = [kind.clone(), kind].map(|kind| begin_read(group, kind, user, deadline));
    let group = Arc::clone(group);
    let keys = [key];
    async move {
        // It is registered before the read, so it misses no deletion.
        let waiter = group.applied().deletion_waiters().register(&keys, 0);
        let before = before.await?;
        if !matches!(before.result(), Some(ResultKind::Exists(ExistsResponse { exists: true }))) {
            return Ok(before);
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

fn begin_read(group: &Arc<Group>, kind: OperationKind, user: UserId, deadline: Instant) -> PendingResult {
    let replica = Arc::clone(group);
    let group = Arc::clone(group);
    async move {
        let outcome = tokio::time::timeout_at(deadline, read_in_lowest_tier(&group, &kind, user)).await;
        let outcome =
            outcome.map_err(|_| LocalError::Failed(deadline_exceeded()))?.map_err(LocalError::of_read)?;
        outcome.inspect(|result| count(&group, &kind, result)).map(Into::into).ok_or(LocalError::WrongEpoch)
    }
    .map_err(move |error| error.or_other_replica(&replica))
    .boxed()
}

async fn read_in_lowest_tier(
    group: &Arc<Group>,
    kind: &OperationKind,
    user: UserId,
) -> Result<Option<ResultKind>, GroupError> {
    // A replica that has no state yet is not the leader.
    let table = group.applied().descriptor().ok_or_else(|| GroupError::NotLeader(group.leader()))?.table;
    let reads = |owned| ReadSet::of_keys(owned, kind.keys().into_iter().cloned());
    if let Some(prefetch) = group.prefetch(user, Purpose::Reads, reads) {
        prefetch.await;
    }
    // The prefetch may have found the first large value.
    let large_bytes = large_value_bytes(group, kind);
    if large_bytes.is_none() {
        match read_in_tier(group, kind, Tier::Inline).await {
            Err(GroupError::State(error)) if matches!(*error, StateError::WouldBlock) => {}
            outcome => return outcome,
        }
    }
    // A leader without a majority must not hold the memory while it waits.
    if !kind.is_stale() {
        group.read(|_, _, _| Ok(ReadOutcome::Read(()))).await?;
    }
    let bytes = large_bytes
        .filter(|_| kind.key().is_some())
        .map_or(MAX_OPERATION_READ_BYTES, |bytes| bytes + MAX_THREAD_BYTES);
    let _memory = group.load.pools.reads.reserve(user.holder(Purpose::Scans(table)), bytes).await;
    let outcome = read_in_tier(group, kind, Tier::Medium).await;
    // Otherwise any number of former workers could encode values that no pool counts.
    threads::return_to_worker().await;
    outcome
}

async fn read_in_tier(
    group: &Group,
    kind: &OperationKind,
    tier: Tier,
) -> Result<Option<ResultKind>, GroupError> {
    let read = |engine: &dyn StateEngine, clock_ms, now_ms| {
        let read = || read(group, kind, engine, clock_ms, now_ms, tier);
        if tier == Tier::Inline { read() } else { threads::block_in_place(read) }
    };
    if !kind.is_stale() {
        return group.read(read).await;
    }
    super::check_readable(group)?;
    let clock_ms = group.applied().progress().clock_ms;
    match read(group.engine(), clock_ms, clock_ms)? {
        ReadOutcome::Read(outcome) => Ok(outcome),
        ReadOutcome::Due => Err(GroupError::Unavailable),
    }
}

/// The size of a value whose read would delay the other work of a worker thread.
fn large_value_bytes(group: &Group, kind: &OperationKind) -> Option<usize> {
    let engine = group.engine();
    let owned = engine.has_large_values().then(|| group.applied().descriptor())??;
    kind.keys().into_iter().find_map(|key| owned.large_value_bytes(key, engine))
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
/// item is large or on a slow disk, and none is about to expire.
pub(super) fn read_at_once(group: &Group, kind: &OperationKind) -> Option<ResultKind> {
    if kind.is_stale() || awaited_key(kind).is_some() || large_value_bytes(group, kind).is_some() {
        return None;
    }
    let read = |engine: &dyn StateEngine, clock_ms, now_ms| {
        read(group, kind, &NonBlocking(engine), clock_ms, now_ms, Tier::Inline)
    };
    // An error is ignored here: the normal path runs into it again and handles it.
    group.read_at_once(read).ok().flatten().flatten().inspect(|result| count(group, kind, result))
}

/// Reads the keys of an operation. Returns none if the partition does not own all of them.
fn read(
    group: &Group,
    kind: &OperationKind,
    engine: &dyn StateView,
    clock_ms: u64,
    now_ms: u64,
    tier: Tier,
) -> StateResult<ReadOutcome<Option<ResultKind>>> {
    let owns = |owned: &Descriptor| match kind.key() {
        Some(key) => owned.bucket_of(key).is_some(),
        None => kind.keys().into_iter().all(|key| owned.bucket_of(key).is_some()),
    };
    while_owned(group, owns, |owned| match kind {
        OperationKind::Batch(batch) => read_batch(batch, engine, owned, clock_ms, now_ms, tier),
        kind => {
            let mut unlimited = Budget { read_bytes: 0, path_work: 0, remaining_bytes: usize::MAX };
            read_single(kind, engine, owned, clock_ms, now_ms, tier, &mut unlimited)
        }
    })
}

/// Reads keys that the partition owns from before the read until after it. Returns none otherwise.
///
/// Ownership is checked for each read, because the group may wait until it has caught up. Meanwhile
/// the partition may have been split, and another partition may have acknowledged newer values. Or the items may
/// have moved to another layout.
pub(crate) fn while_owned<T>(
    group: &Group,
    owns: impl Fn(&Descriptor) -> bool,
    read: impl FnOnce(&Descriptor) -> StateResult<ReadOutcome<T>>,
) -> StateResult<ReadOutcome<Option<T>>> {
    let Some(owned) = group.applied().descriptor().filter(&owns) else { return Ok(ReadOutcome::Read(None)) };
    Ok(match read(&owned)? {
        ReadOutcome::Read(found) => {
            let after = group.applied().descriptor();
            let still =
                after.is_some_and(|after| after == owned || after.layout == owned.layout && owns(&after));
            ReadOutcome::Read(still.then_some(found))
        }
        ReadOutcome::Due => ReadOutcome::Due,
    })
}

fn read_batch(
    batch: &BatchRequest,
    engine: &dyn StateView,
    descriptor: &Descriptor,
    clock_ms: u64,
    now_ms: u64,
    tier: Tier,
) -> StateResult<ReadOutcome<ResultKind>> {
    let mut results = Vec::with_capacity(batch.operations.len());
    let mut budget = Budget { read_bytes: 0, path_work: 0, remaining_bytes: MAX_OPERATION_READ_BYTES };
    for kind in batch.operations.iter().filter_map(|operation| operation.operation.as_ref()) {
        if tier == Tier::Inline && budget.read_bytes > MAX_INLINE_BYTES {
            return Err(StateError::WouldBlock);
        }
        if budget.read_bytes > MAX_WORK_BYTES {
            results.push(read_limit_failure(MAX_READ_BYTES, budget.read_bytes as u64).into());
            continue;
        }
        match read_single(kind, engine, descriptor, clock_ms, now_ms, tier, &mut budget)? {
            ReadOutcome::Read(outcome) => results.push(outcome.into()),
            ReadOutcome::Due => return Ok(ReadOutcome::Due),
        }
    }
    Ok(ReadOutcome::Read(ResultKind::Batch(BatchResponse { results })))
}

fn read_single(
    kind: &OperationKind,
    engine: &dyn StateView,
    descriptor: &Descriptor,
    clock_ms: u64,
    now_ms: u64,
    tier: Tier,
    budget: &mut Budget,
) -> StateResult<ReadOutcome<ResultKind>> {
    let key = kind.key().map_or(&[][..], |key| &key[..]);
    Ok(match ReadOutcome::of(read_key(engine, descriptor, key, clock_ms, now_ms)?) {
        ReadOutcome::Read(item) => {
            let bytes = item.as_ref().map_or(0, |item| item.value.len());
            budget.read_bytes += bytes;
            if let OperationKind::Get(get) = kind
                && !get.paths.is_empty()
            {
                let work = budget.path_work + parts::work_of(get, bytes);
                if let Err(failure) = parts::check_work(work) {
                    return Ok(ReadOutcome::Read(ResultKind::Failure(failure)));
                }
                if tier == Tier::Inline && work > MAX_INLINE_BYTES {
                    return Err(StateError::WouldBlock);
                }
                budget.path_work = work;
            }
            ReadOutcome::Read(read_result(kind, item, now_ms, &mut budget.remaining_bytes))
        }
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
                    read_limit_failure(
                        MAX_READ_BYTES,
                        (MAX_OPERATION_READ_BYTES - *remaining_bytes + bytes) as u64,
                    )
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

#[cfg(test)]
mod tests {
    use proto::v1::{ContentKind, GetRequest};
    use state_machine::engine::Changes;
    use state_machine::keys;
    use state_machine::memory::MemoryState;

    use super::*;

    /// Whether each get of a batch succeeds. Each reads 12 KiB, and has this many paths.
    fn read_with_paths(paths: &[usize], tier: Tier) -> StateResult<Vec<bool>> {
        let owned = raft::testing::replica_node::descriptor();
        let value = format!(r#"{{"text":"{}"}}"#, "x".repeat(12 << 10)).into();
        let item = StoredItem { version: 1, expires_at_ms: 0, content: ContentKind::Json, value };
        let mut changes = Changes::default();
        changes.put(keys::item(owned.table, owned.bucket_of(b"key").unwrap(), b"key"), item.encode());
        let state = MemoryState::default();
        state.write(changes)?;
        let get = |count: &usize| {
            let paths = (0..*count).map(|number| format!("$.a{number}.*")).collect();
            GetRequest { key: "key".into(), paths, ..GetRequest::default() }.into()
        };
        let batch = BatchRequest { operations: paths.iter().map(get).collect(), ..BatchRequest::default() };
        let ReadOutcome::Read(ResultKind::Batch(response)) = read_batch(&batch, &state, &owned, 0, 0, tier)?
        else {
            panic!("nothing has expired")
        };
        Ok(response.results.iter().map(|found| matches!(found.result, Some(ResultKind::Get(_)))).collect())
    }

    #[test]
    fn paths_with_much_work_leave_the_worker_thread() {
        assert_eq!(read_with_paths(&[1], Tier::Inline).unwrap(), [true]);
        assert!(matches!(read_with_paths(&[64], Tier::Inline), Err(StateError::WouldBlock)));
    }

    #[test]
    fn the_work_of_paths_has_its_own_limit_in_a_batch() {
        let succeeded = read_with_paths(&[&[64; 80][..], &[0]].concat(), Tier::Medium).unwrap();
        assert_eq!(succeeded[..75], [true; 75], "they have more work than a batch may read");
        assert_eq!(succeeded[76..], [false, false, false, false, true]);
    }
}
