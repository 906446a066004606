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
use parking_lot::Mutex;
use placement::{PartitionId, Table};
use prost::Message as _;
use proto::failure;
use proto::v1::{
    BatchRequest, BatchResponse, Failure, GetResponse, Operation, Reason, Result as OperationResult,
};
use proto::{OperationKind, ResultKind};
use state_machine::partition::operations::{MAX_OPERATION_READ_BYTES, read_limit_failure};
use tokio::sync::Semaphore;

use super::context::Context;
use super::operations::{PreparedOperation, Router};
use crate::admission::Permit;
use crate::memory::{PartialResults, Purpose};
use crate::seams::runtime;

/// How many partitions a batch reads from at the same time: each response may fill a whole message.
const MAX_CONCURRENT_READS: usize = 8;
/// The result of a write is never dropped if it has at most this size.
const SMALL_RESULT_BYTES: usize = 512;
/// The retry delay after the map has changed during a batch.
const RETRY_DELAY_MS: (u64, u64) = (5, 20);

/// Operations for one partition, with their indexes in the batch.
#[derive(Default)]
struct SubBatch {
    places: Vec<usize>,
    operations: Vec<Operation>,
}

impl SubBatch {
    fn push(&mut self, place: usize, kind: OperationKind) {
        self.places.push(place);
        self.operations.push(Operation::from(kind));
    }
}

/// The operations of a batch for one partition.
#[derive(Default)]
struct PartitionBatch {
    /// The keys that the batch writes. Only filled in if the batch also reads.
    written: HashSet<Bytes>,
    writes: SubBatch,
    reads: SubBatch,
}

impl Router {
    /// Begins all operations of a batch, the writes in their order and before this returns. The
    /// results are in the order of the operations.
    pub(super) fn scatter(
        self: &Arc<Self>,
        context: &Context,
        permit: &Permit,
        table: &Table,
        batch: BatchRequest,
    ) -> BoxFuture<'static, ResultKind> {
        let count = batch.operations.len();
        let mut valid = Vec::with_capacity(count);
        let mut rejected = Vec::new();
        for (index, operation) in batch.operations.into_iter().enumerate() {
            let unknown = || failure::invalid("this node does not support the type of the operation");
            let known = operation.operation.ok_or_else(unknown);
            let known = known.and_then(|kind| self.limits().check_batched(&kind).map(|()| kind));
            match known.and_then(|kind| self.check_slots(table.id, &kind).map(|()| kind)) {
                Ok(kind) => valid.push((index, kind)),
                Err(failure) => rejected.push((index, failure.into())),
            }
        }
        let parts = self.begin_sub_batches(context, permit, table, valid);
        async move {
            let mut results = vec![OperationResult::default(); count];
            for (index, result) in parts.await.into_iter().chain(rejected) {
                if let Some(slot) = results.get_mut(index) {
                    *slot = result;
                }
            }
            refuse_what_is_too_much(&mut results);
            BatchResponse { results, applied: true }.into()
        }
        .boxed()
    }

    fn begin_sub_batches(
        self: &Arc<Self>,
        context: &Context,
        permit: &Permit,
        table: &Table,
        operations: Vec<(usize, OperationKind)>,
    ) -> BoxFuture<'static, Vec<(usize, OperationResult)>> {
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
            if in_order { batch.writes.push(index, kind) } else { batch.reads.push(index, kind) }
        }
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
            if !batch.writes.places.is_empty() {
                push(self.begin_sub_batch(context, permit, table, batch.writes));
            }
            if batch.reads.places.is_empty() {
                continue;
            }
            if !is_limited {
                push(self.begin_sub_batch(context, permit, table, batch.reads));
                continue;
            }
            let router = Arc::clone(self);
            let context = context.clone();
            let table = table.clone();
            let turns = Arc::clone(&turns);
            let permit = permit.clone();
            let read = async move {
                let _turn = turns.acquire().await;
                router.begin_sub_batch(&context, &permit, &table, batch.reads).await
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
        permit: &Permit,
        table: &Table,
        mut sub_batch: SubBatch,
    ) -> BoxFuture<'static, Vec<(usize, OperationResult)>> {
        if let ([place], [_]) = (sub_batch.places.as_slice(), sub_batch.operations.as_slice()) {
            let place = *place;
            let kind = sub_batch.operations.pop().and_then(|operation| operation.operation);
            let Some(kind) = kind else { return std::future::ready(Vec::new()).boxed() };
            let done = self
                .begin_routed(context, Arc::new(PreparedOperation::new(table.clone(), kind, permit.clone())));
            return done
                .map(move |(outcome, _)| vec![(place, outcome.unwrap_or_else(ResultKind::Failure).into())])
                .boxed();
        }
        let SubBatch { mut places, operations } = sub_batch;
        let mut prepared = prepare(permit, table, operations);
        let done = self.begin_routed(context, Arc::clone(&prepared));
        let router = Arc::clone(self);
        let context = context.clone();
        async move {
            let mut outcome = done.await.0;
            let mut earlier = Vec::new();
            while let Ok(ResultKind::Batch(response)) = &mut outcome
                && can_continue(&response.results)
                && !context.remaining().is_zero()
            {
                let mut rest = SubBatch::default();
                for ((place, kind), result) in
                    places.into_iter().zip(prepared.kind.inner()).zip(response.results.drain(..))
                {
                    if is_deferred(&result) {
                        rest.push(place, kind.clone());
                    } else {
                        earlier.push((place, result));
                    }
                }
                (places, prepared) =
                    (rest.places, prepare(&prepared.permit, &prepared.table, rest.operations));
                outcome = router.begin_routed(&context, Arc::clone(&prepared)).await.0;
            }
            let mut results: Vec<_> = match outcome {
                Ok(ResultKind::Batch(response)) if response.results.len() == places.len() => {
                    places.into_iter().zip(response.results).collect()
                }
                Ok(_) => refuse_all(places, &failure::mismatched_result()),
                // The partition was split. Nothing was done, and the operations now belong to
                // several partitions.
                Err(failure) if failure.is_wrong_epoch() && !context.remaining().is_zero() => {
                    let pause =
                        Duration::from_millis(runtime::random_between(RETRY_DELAY_MS.0, RETRY_DELAY_MS.1));
                    tokio::time::sleep(pause).await;
                    let mut retried = Vec::with_capacity(places.len());
                    for (place, kind) in places.into_iter().zip(prepared.kind.inner()) {
                        // The table may no longer allow any keys.
                        match router.check_slots(prepared.table.id, kind) {
                            Ok(()) => retried.push((place, kind.clone())),
                            Err(failure) => earlier.push((place, failure.into())),
                        }
                    }
                    router.begin_sub_batches(&context, &prepared.permit, &prepared.table, retried).await
                }
                Err(failure) => refuse_all(places, &failure),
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
                        read if read > MAX_OPERATION_READ_BYTES => Err(read_limit_failure(read as u64)),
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

fn prepare(permit: &Permit, table: &Table, operations: Vec<Operation>) -> Arc<PreparedOperation> {
    let batch = BatchRequest { operations, ..BatchRequest::default() };
    Arc::new(PreparedOperation::new(table.clone(), batch.into(), permit.clone()))
}

/// Whether operations did not fit into their entry, and the results of the others are small enough to wait
/// for them.
fn can_continue(results: &[OperationResult]) -> bool {
    results.iter().any(is_deferred) && results.iter().all(|result| result.encoded_len() <= SMALL_RESULT_BYTES)
}

fn is_deferred(result: &OperationResult) -> bool {
    matches!(&result.result, Some(ResultKind::Failure(failure)) if failure.reason() == Reason::WriteDeferred)
}

fn refuse_all(places: Vec<usize>, failure: &Failure) -> Vec<(usize, OperationResult)> {
    places.into_iter().map(|place| (place, failure.clone().into())).collect()
}

/// All results of a batch are sent in one message. Values that exceed its maximum size are replaced
/// by an error.
fn refuse_what_is_too_much(results: &mut [OperationResult]) {
    let mut read = 0;
    for result in results {
        let Some(ResultKind::Get(GetResponse { item: Some(item) })) = &result.result else { continue };
        read += item.value.len();
        if read > MAX_OPERATION_READ_BYTES {
            *result = read_limit_failure(read as u64).into();
        }
    }
}
