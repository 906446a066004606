//! Non-atomic batches: the operations are independent, but those for the same partition are sent
//! and written together.
//!
//! ```text
//!   operations ─▶ by partition ─┬─ writes, and reads of keys written by this batch ─▶ one command
//!                               └─ other reads ─▶ one read barrier, then read
//! ```
//!
//! Operations on the same key take effect in the order of the batch. A rejected operation does not
//! affect the others.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt, join_all};
use internal::{OperationEnvironment, PartitionRequest, PartitionResponse, Retry, TypedOperation as _};
use parking_lot::Mutex;
use placement::{PartitionId, Table};
use prost::Message as _;
use proto::v1::{
    BatchRequest, BatchResponse, Failure, GetResponse, Item, Operation, Reason, Result as OperationResult,
};
use proto::{MAX_READ_BYTES, OperationKind, ResultKind, failure};
use runtime::admission::Permit;
use runtime::memory::{PartialResults, Purpose};
use runtime::seams::random;
use state_machine::partition::operations::{
    MAX_OPERATION_READ_BYTES, check_read_limit, counted_bytes, read_limit_failure,
};
use tokio::sync::Semaphore;

use super::context::Context;
use super::operations::{PreparedOperation, Router};
use super::retry;

/// How many partitions a batch reads from at the same time: each response may fill a whole message.
const MAX_CONCURRENT_READS: usize = 8;
/// The result of a write is never dropped if it has at most this size.
const SMALL_RESULT_BYTES: usize = 512;
/// The retry delay after the map has changed during a batch.
const RETRY_DELAY_MS: (u64, u64) = (5, 20);
/// The limit on the messages and details of all failures in a response.
const MAX_FAILURE_BYTES: usize = 512 << 10;

/// What all operations of a batch share.
#[derive(Clone)]
pub(super) struct BatchScope {
    table: Table,
    permit: Permit,
    retry: Option<Retry>,
    environment: OperationEnvironment,
}

impl BatchScope {
    /// Takes a batch apart.
    pub(super) fn of(
        PreparedOperation { table, mut request, permit, .. }: PreparedOperation,
    ) -> (Arc<Self>, Vec<Operation>) {
        let scope = Self {
            table,
            permit,
            retry: request.retry.take(),
            environment: request.environment.unwrap_or_default(),
        };
        let Some(OperationKind::Batch(batch)) = request.into_operation() else {
            return (Arc::new(scope), Vec::new());
        };
        (Arc::new(scope), batch.operations)
    }

    /// Divides the read limit among the partitions in which writes return items. A partition must reject such a write
    /// before it is applied: afterwards, its result may be the only copy of a value.
    fn with_shared_read_limit<'a>(
        self: &Arc<Self>,
        batches: impl Iterator<Item = &'a PartitionBatch>,
    ) -> Arc<Self> {
        let shares = batches.filter(|batch| batch.writes_return_items).count() as u32;
        if shares <= 1 {
            return Arc::clone(self);
        }
        let mut scope = Self::clone(self);
        scope.environment.read_limit_shares =
            self.environment.read_limit_shares.max(1).saturating_mul(shares);
        Arc::new(scope)
    }

    /// The request for the operations with these indexes in the batch: a smaller batch, or a single operation.
    fn prepare(&self, indexes: &[usize], kind: OperationKind) -> Arc<PreparedOperation> {
        let retry = self.retry.as_ref().filter(|_| kind.is_write());
        let mut positions = Vec::new();
        if let Some(retry) = retry {
            let single = Some(&kind).filter(|kind| !kind.may_span_partitions());
            let operations = indexes.iter().zip(single.into_iter().chain(kind.inner()));
            positions.extend(operations.map(|(index, kind)| retry::position_in_batch(retry, *index, kind)));
        }
        let mut request = PartitionRequest {
            retry: retry.cloned(),
            positions,
            environment: Some(self.environment),
            ..kind.into()
        };
        if !request.may_span_partitions() {
            request.retry = request.retry_at(0);
            request.positions.clear();
        }
        Arc::new(PreparedOperation::new(self.table.clone(), request, self.permit.clone()))
    }
}

/// Operations for one partition, with their indexes in the batch.
#[derive(Default)]
struct SubBatch {
    indexes: Vec<usize>,
    operations: Vec<Operation>,
}

impl SubBatch {
    fn push(&mut self, index: usize, kind: OperationKind) {
        self.indexes.push(index);
        self.operations.push(Operation::from(kind));
    }
}

/// The operations of a batch for one partition.
#[derive(Default)]
struct PartitionBatch {
    /// The keys that the batch writes. Only filled in if the batch also reads.
    written: HashSet<Bytes>,
    writes: SubBatch,
    writes_return_items: bool,
    reads: SubBatch,
}

impl Router {
    /// Begins all operations of a batch, the writes in their order and before this returns. The
    /// results are in the order of the operations.
    pub(super) fn scatter(
        self: &Arc<Self>,
        context: &Context,
        scope: Arc<BatchScope>,
        operations: Vec<Operation>,
    ) -> BoxFuture<'static, BatchResponse> {
        let count = operations.len();
        let mut valid = Vec::with_capacity(count);
        let mut rejected = Vec::new();
        for (index, operation) in operations.into_iter().enumerate() {
            let known = operation.operation.ok_or_else(|| failure::invalid("the operation is empty"));
            let known = known.and_then(|kind| self.limits().check_batched(&kind).map(|()| kind));
            match known.and_then(|kind| self.check_slots(scope.table.id, Some(&kind)).map(|()| kind)) {
                Ok(kind) => valid.push((index, kind)),
                Err(failure) => rejected.push((index, failure.into())),
            }
        }
        let parts = self.begin_sub_batches(context, &scope, valid);
        let max_read_bytes = scope.environment.max_read_bytes;
        async move {
            let mut results = vec![OperationResult::default(); count];
            for (index, result) in parts.await.into_iter().chain(rejected) {
                if let Some(slot) = results.get_mut(index) {
                    *slot = result;
                }
            }
            enforce_read_limit(&mut results, max_read_bytes);
            truncate_failures(&mut results);
            BatchResponse { results }
        }
        .boxed()
    }

    fn begin_sub_batches(
        self: &Arc<Self>,
        context: &Context,
        scope: &Arc<BatchScope>,
        operations: Vec<(usize, OperationKind)>,
    ) -> BoxFuture<'static, Vec<(usize, OperationResult)>> {
        let BatchScope { table, permit, .. } = &**scope;
        let map = self.map();
        let mut of_partitions: BTreeMap<PartitionId, PartitionBatch> = BTreeMap::new();
        let mut routed = Vec::with_capacity(operations.len());
        let mut some_read = false;
        let mut some_write = false;
        for (index, kind) in operations {
            let owner = kind.first_key().and_then(|key| map.route(table, key));
            let partition = owner.map_or(PartitionId::META, |owner| owner.id);
            let writes = kind.is_write();
            some_read |= !writes;
            some_write |= writes;
            routed.push((index, partition, writes, kind));
        }
        if some_read && some_write {
            for (_, partition, _, kind) in routed.iter().filter(|(_, _, writes, _)| *writes) {
                let written = &mut of_partitions.entry(*partition).or_default().written;
                written.extend(kind.keys().into_iter().cloned());
            }
        }
        for (index, partition, writes, kind) in routed {
            let batch = of_partitions.entry(partition).or_default();
            let in_order = writes
                || !batch.written.is_empty() && kind.keys().iter().any(|key| batch.written.contains(*key));
            batch.writes_return_items |= writes && kind.returns_items();
            if in_order { batch.writes.push(index, kind) } else { batch.reads.push(index, kind) }
        }
        let scope = &scope.with_shared_read_limit(of_partitions.values());
        let turns = Arc::new(Semaphore::new(MAX_CONCURRENT_READS));
        let is_limited = of_partitions.len() > MAX_CONCURRENT_READS;
        let mut begun = Vec::with_capacity(of_partitions.len());
        let waits = of_partitions.len() > 1 || some_read && some_write;
        let holder = permit.user().holder(Purpose::Reads(table.id));
        let memory = waits
            .then(|| Arc::new(Mutex::new(PartialResults::new(&self.admission().pools.requests, holder))));
        let mut push = |sub_batch| {
            begun.push(match &memory {
                Some(memory) => with_memory_limit(sub_batch, Arc::clone(memory)),
                None => sub_batch,
            });
        };
        for batch in of_partitions.into_values() {
            if !batch.writes.indexes.is_empty() {
                push(self.begin_sub_batch(context, scope, batch.writes));
            }
            if batch.reads.indexes.is_empty() {
                continue;
            }
            if !is_limited {
                push(self.begin_sub_batch(context, scope, batch.reads));
                continue;
            }
            let router = Arc::clone(self);
            let context = context.clone();
            let turns = Arc::clone(&turns);
            let scope = Arc::clone(scope);
            let read = async move {
                let _turn = turns.acquire().await;
                router.begin_sub_batch(&context, &scope, batch.reads).await
            };
            push(read.boxed());
        }
        if begun.len() == 1 {
            return begun.swap_remove(0);
        }
        async move {
            let _memory = memory;
            join_all(begun).await.into_iter().flatten().collect()
        }
        .boxed()
    }

    fn begin_sub_batch(
        self: &Arc<Self>,
        context: &Context,
        scope: &Arc<BatchScope>,
        mut sub_batch: SubBatch,
    ) -> BoxFuture<'static, Vec<(usize, OperationResult)>> {
        if let ([index], [_]) = (sub_batch.indexes.as_slice(), sub_batch.operations.as_slice()) {
            let index = *index;
            let kind = sub_batch.operations.pop().and_then(|operation| operation.operation);
            let Some(kind) = kind else { return std::future::ready(Vec::new()).boxed() };
            let done = self.begin_routed(context, scope.prepare(&[index], kind));
            return done
                .map(move |(outcome, _)| {
                    vec![(index, outcome.map_or_else(Into::into, PartitionResponse::into_result))]
                })
                .boxed();
        }
        let SubBatch { mut indexes, operations } = sub_batch;
        let mut prepared = scope.prepare(&indexes, batch_of(operations));
        let done = self.begin_routed(context, Arc::clone(&prepared));
        let router = Arc::clone(self);
        let context = context.clone();
        let scope = Arc::clone(scope);
        async move {
            let mut outcome = done.await.0.and_then(BatchRequest::response);
            let mut earlier = Vec::new();
            while let Ok(response) = &mut outcome
                && can_continue(&response.results)
                && !context.remaining().is_zero()
            {
                let mut rest = SubBatch::default();
                for ((index, kind), result) in
                    indexes.into_iter().zip(operations_of(&prepared)).zip(response.results.drain(..))
                {
                    if is_deferred(&result) {
                        rest.push(index, kind.clone());
                    } else {
                        earlier.push((index, result));
                    }
                }
                prepared = scope.prepare(&rest.indexes, batch_of(rest.operations));
                indexes = rest.indexes;
                outcome = router
                    .begin_routed(&context, Arc::clone(&prepared))
                    .await
                    .0
                    .and_then(BatchRequest::response);
            }
            let mut results: Vec<_> = match outcome {
                Ok(response) if response.results.len() == indexes.len() => {
                    indexes.into_iter().zip(response.results).collect()
                }
                Ok(_) => refuse_all(indexes, &failure::mismatched_result()),
                // The partition was split. Nothing was done, and the operations now belong to
                // several partitions.
                Err(failure) if failure.is_wrong_epoch() && !context.remaining().is_zero() => {
                    let pause = Duration::from_millis(random::between(RETRY_DELAY_MS.0, RETRY_DELAY_MS.1));
                    tokio::time::sleep(pause).await;
                    let mut retried = Vec::with_capacity(indexes.len());
                    for (index, kind) in indexes.into_iter().zip(operations_of(&prepared)) {
                        // The table may no longer allow any keys.
                        match router.check_slots(scope.table.id, Some(kind)) {
                            Ok(()) => retried.push((index, kind.clone())),
                            Err(failure) => earlier.push((index, failure.into())),
                        }
                    }
                    router.begin_sub_batches(&context, &scope, retried).await
                }
                Err(failure) => refuse_all(indexes, &failure),
            };
            results.append(&mut earlier);
            results
        }
        .boxed()
    }
}

/// Counts the results of a partition while they wait for those of others. Values over the limit of the
/// batch or of the node are dropped at once, before the next partition is read.
fn with_memory_limit(
    sub_batch: BoxFuture<'static, Vec<(usize, OperationResult)>>,
    memory: Arc<Mutex<PartialResults>>,
) -> BoxFuture<'static, Vec<(usize, OperationResult)>> {
    let mut limited = sub_batch.map(move |mut results| {
        let mut memory = memory.lock();
        for (_, result) in &mut results {
            let held = match &result.result {
                Some(ResultKind::Get(GetResponse { item: Some(item) })) => {
                    match memory.bytes() + item.value.len() {
                        read if read > MAX_OPERATION_READ_BYTES => {
                            Err(read_limit_failure(MAX_READ_BYTES, read as u64))
                        }
                        read => memory.grow_to(read),
                    }
                }
                Some(ResultKind::Txn(_) | ResultKind::Modify(_))
                    if result.encoded_len() > SMALL_RESULT_BYTES =>
                {
                    let bytes = memory.bytes() + result.encoded_len();
                    memory.grow_to(bytes).map_err(|_| failure::response_dropped())
                }
                _ => Ok(()),
            };
            if let Err(failure) = held {
                *result = failure.into();
            }
        }
        results
    });
    match (&mut limited).now_or_never() {
        Some(results) => std::future::ready(results).boxed(),
        None => limited.boxed(),
    }
}

fn batch_of(operations: Vec<Operation>) -> OperationKind {
    BatchRequest { operations, ..BatchRequest::default() }.into()
}

fn operations_of(batch: &PreparedOperation) -> impl Iterator<Item = &OperationKind> {
    batch.request.operation().into_iter().flat_map(OperationKind::inner)
}

/// Whether operations did not fit into their entry, and the results of the others are small enough to wait
/// for them.
fn can_continue(results: &[OperationResult]) -> bool {
    results.iter().any(is_deferred) && results.iter().all(|result| result.encoded_len() <= SMALL_RESULT_BYTES)
}

fn is_deferred(result: &OperationResult) -> bool {
    matches!(&result.result, Some(ResultKind::Failure(failure)) if failure.reason() == Reason::WriteDeferred)
}

fn refuse_all(indexes: Vec<usize>, failure: &Failure) -> Vec<(usize, OperationResult)> {
    indexes.into_iter().map(|index| (index, failure.clone().into())).collect()
}

/// All results of a batch are sent in one message. Gets whose items exceed its limit are replaced by an error. The
/// partitions have already limited the items of writes.
fn enforce_read_limit(results: &mut [OperationResult], limit: u64) {
    let is_get = |result: &OperationResult| matches!(result.result, Some(ResultKind::Get(_)));
    let mut read: usize =
        results.iter().filter(|result| !is_get(result)).map(|result| item_bytes(result, limit)).sum();
    for result in results.iter_mut().filter(|result| is_get(result)) {
        let bytes @ 1.. = item_bytes(result, limit) else { continue };
        if let Err(over_limit) = check_read_limit(read, read + bytes, limit) {
            *result = over_limit.into();
        }
        read += bytes;
    }
}

fn truncate_failures(results: &mut [OperationResult]) {
    let failures = results.iter_mut().filter_map(|result| match &mut result.result {
        Some(ResultKind::Failure(failure)) => Some(failure),
        _ => None,
    });
    let failures: Vec<_> = failures.collect();
    let max_bytes = MAX_FAILURE_BYTES / failures.len().max(1);
    failures.into_iter().for_each(|failure| failure.truncate(max_bytes));
}

/// What the items of a result count towards the limit.
fn item_bytes(result: &OperationResult, limit: u64) -> usize {
    let of = |item: &Option<Item>| {
        item.as_ref().map_or(0, |item| counted_bytes(&item.key, item.value.len(), limit))
    };
    match &result.result {
        Some(ResultKind::Get(get)) => of(&get.item),
        Some(ResultKind::Modify(modify)) => of(&modify.before),
        Some(ResultKind::Txn(txn)) => txn.results.iter().map(|result| item_bytes(result, limit)).sum(),
        _ => 0,
    }
}
