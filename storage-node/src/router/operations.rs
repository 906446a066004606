//! Runs operations on the leader of their partition, whichever node that is. All protocols use it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use placement::{Bucket, ClusterId, NodeId, Partition, PartitionId, Revision, Table};
use prost::Message;
use proto::failure;
use proto::v1::{
    Failure, ForwardRequest, Operation, Result as OperationResult, TableSettings, error_detail::Detail,
};
use proto::{Code, OperationKind, ResultKind, TypedOperation};
use state_machine::meta::MapCache;
use tokio::sync::watch;

use super::admission::Admission;
use super::context::Context;
use super::in_flight::InFlightRequests;
use super::limits::Limits;
use super::local::{LocalError, reads};
use super::map_refresh::MapRefresh;
use super::operation_properties::{fill_in, operation_label};
use super::quotas::Quotas;
use super::read_memory::ReadMemory;
use super::read_snapshots::ReadSnapshots;
use super::redaction::Redaction;
use super::request_metrics::{self, Attempts, RequestMetrics};
use super::retry;
use super::touch::{self, Touches};
use crate::observability::metrics::Metrics;
use crate::observability::slow::SlowOperations;
use crate::observability::traces::Traces;
use crate::raft::network::forward::ForwardError;
use crate::raft::network::peers::Peers;
use crate::raft::{Group, Groups};
use crate::seams::{clock, runtime};
use crate::security::access::AccessControl;
use crate::storage::disk::DiskMonitor;

/// A forwarded read is retried if there is no response within this time.
const FORWARDED_READ_TIMEOUT: Duration = Duration::from_secs(1);
const MIN_RETRY_DELAY_MS: u64 = 4;
const MAX_RETRY_DELAY_MS: u64 = 100;
/// The shortest retry delay for a client of an overloaded node.
const OVERLOAD_RETRY_DELAY_MS: u64 = 1_000;

/// Everything that the router needs.
pub struct Parts {
    pub cluster: ClusterId,
    /// This node.
    pub node: NodeId,
    /// The replicas on this node.
    pub groups: Arc<Groups>,
    /// The node's map cache.
    pub map: watch::Receiver<Arc<MapCache>>,
    /// The other nodes.
    pub peers: Arc<Peers>,
    /// Checks the rights of callers.
    pub access: Arc<AccessControl>,
    /// The size limits of requests.
    pub limits: Limits,
    /// Refreshes the map cache.
    pub map_refresh: Arc<MapRefresh>,
    /// The maximum size of the write queue.
    pub max_pending_write_bytes: usize,
    /// The maximum size of the partial results of all reads.
    pub max_read_bytes: usize,
    /// Watches the free space of the disk.
    pub disk: Arc<DiskMonitor>,
    /// The metrics of the node.
    pub metrics: Arc<Metrics>,
    /// The log of slow operations.
    pub slow: Arc<SlowOperations>,
    /// The traces of operations, across nodes.
    pub traces: Arc<Traces>,
}

/// Routes operations to the leaders of their partitions.
pub struct Router {
    pub(super) parts: Parts,
    /// The write queue's limit.
    pub admission: Admission,
    pub quotas: Quotas,
    /// The requests in flight, for a graceful shutdown.
    pub in_flight: InFlightRequests,
    pub(super) leader_hints: Mutex<HashMap<PartitionId, NodeId>>,
    /// The read snapshots of scans and queries on this node.
    pub(super) read_snapshots: Arc<ReadSnapshots>,
    pub(crate) read_memory: ReadMemory,
}

/// A validated operation and its table.
pub(super) struct Prepared {
    pub(super) table: Table,
    pub(super) kind: OperationKind,
}

/// Why an operation was not prepared.
pub(super) enum PrepareError {
    Rejected(Failure),
    /// The map cache does not have the table of this operation.
    UnknownTable(OperationKind),
}

/// What to do with an operation whose table was only found after a map refresh. Later operations
/// may have begun in the meantime.
#[derive(Clone, Copy)]
enum AfterRefresh {
    /// Run it. The caller does not rely on the order of operations.
    Run,
    /// Reject it, so that the caller begins it again.
    Reject,
}

impl From<Failure> for PrepareError {
    fn from(failure: Failure) -> Self {
        Self::Rejected(failure)
    }
}

/// The result of an operation, and the attempts at it.
pub(super) type RoutedResult = (Result<ResultKind, Failure>, Attempts);

/// An attempt that has begun: the partition, the other node that it was forwarded to, and its
/// result.
type PendingAttempt = (PartitionId, Option<NodeId>, BoxFuture<'static, Attempt>);

enum Target {
    Local(Arc<Group>),
    Remote(NodeId),
    Unknown,
}

enum Attempt {
    Done(ResultKind),
    /// Nothing was done. Retry, at this node if one is named.
    Retry(Option<NodeId>),
    /// Nothing was done. The map was stale.
    MapChanged,
    Failed(Failure),
}

impl Router {
    /// Creates the router of a node.
    pub fn new(parts: Parts) -> Arc<Self> {
        let refused = parts.metrics.writes_rejected_overload.clone();
        let admission = Admission::new(parts.max_pending_write_bytes, refused);
        Arc::new(Self {
            quotas: Quotas::new(parts.metrics.rejected_by_quota.clone()),
            read_memory: ReadMemory::new(parts.max_read_bytes),
            parts,
            admission,
            leader_hints: Mutex::default(),
            in_flight: InFlightRequests::default(),
            read_snapshots: Arc::default(),
        })
    }

    /// The current map in the map cache.
    pub fn map(&self) -> Arc<MapCache> {
        Arc::clone(&self.parts.map.borrow())
    }

    /// A watch on the map cache.
    pub fn watch_map(&self) -> watch::Receiver<Arc<MapCache>> {
        self.parts.map.clone()
    }

    /// The metrics of the node.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.parts.metrics
    }

    pub fn cluster(&self) -> ClusterId {
        self.parts.cluster
    }

    /// The replicas on this node.
    pub fn groups(&self) -> &Arc<Groups> {
        &self.parts.groups
    }

    /// The other nodes.
    pub fn peers(&self) -> &Arc<Peers> {
        &self.parts.peers
    }

    /// The rights of callers.
    pub fn access(&self) -> &Arc<AccessControl> {
        &self.parts.access
    }

    /// The size limits of requests.
    pub fn limits(&self) -> &Limits {
        &self.parts.limits
    }

    /// Begins an operation. If this node is the leader, a write is in the group's queue when this
    /// returns. So the order of calls is the order of writes.
    pub fn begin(
        self: &Arc<Self>,
        context: &Context,
        kind: OperationKind,
    ) -> BoxFuture<'static, OperationResult> {
        self.begin_measured(context, kind, AfterRefresh::Reject)
    }

    fn begin_measured(
        self: &Arc<Self>,
        context: &Context,
        kind: OperationKind,
        after_refresh: AfterRefresh,
    ) -> BoxFuture<'static, OperationResult> {
        let metrics = RequestMetrics::of(self, &kind, context);
        let child = metrics.child_context(context);
        let context = &*child;
        let in_flight = self.in_flight.begin();
        let redaction = Redaction::of(&self.parts.access, &context.caller, &kind);
        let prepared = if self.parts.access.knows_rights_of(&context.caller) {
            let permitted = self.admit_operation(context, &kind);
            permitted.map_err(PrepareError::Rejected).and_then(|()| self.prepare(kind))
        } else {
            // The node receives the security mode together with the tables.
            Err(PrepareError::UnknownTable(kind))
        };
        let outcome = match prepared {
            Ok(prepared) => self.begin_with_touches(context, prepared),
            Err(PrepareError::Rejected(failure)) => {
                std::future::ready((Err(failure), Attempts::default())).boxed()
            }
            Err(PrepareError::UnknownTable(kind)) => {
                let (router, context) = (Arc::clone(self), context.clone());
                async move { router.run_after_refresh(&context, kind, after_refresh).await }.boxed()
            }
        };
        outcome
            .map(move |(outcome, attempts)| {
                drop(in_flight);
                let mut outcome = outcome.unwrap_or_else(ResultKind::Failure);
                if let Some(redaction) = redaction {
                    redaction.apply(&mut outcome);
                }
                metrics.end(&outcome, attempts);
                outcome.into()
            })
            .boxed()
    }

    /// Checks the rights and the rate limit of the caller.
    fn admit_operation(&self, context: &Context, kind: &OperationKind) -> Result<(), Failure> {
        let access = &self.parts.access;
        access.check_operation(context.protocol, &context.caller, kind)?;
        match kind {
            // Clearing a table takes one operation for each partition, and must not stop halfway.
            OperationKind::Clear(_) => Ok(()),
            kind => access.limit_rate(&context.caller, kind.inner().count().max(1)),
        }
    }

    pub async fn run<O: TypedOperation>(
        self: &Arc<Self>,
        context: &Context,
        operation: O,
    ) -> Result<O::Response, Failure> {
        O::response(self.begin_measured(context, operation.into(), AfterRefresh::Run).await)
    }

    /// Begins an operation, and touches the items that it read afterwards.
    fn begin_with_touches(
        self: &Arc<Self>,
        context: &Context,
        prepared: Prepared,
    ) -> BoxFuture<'static, RoutedResult> {
        let touches = Touches::of(prepared.table.name.as_str(), &prepared.kind);
        let outcome = match prepared {
            Prepared { kind: OperationKind::Batch(batch), table } if !batch.atomic => {
                self.scatter(context, &table, batch).map(|outcome| (Ok(outcome), Attempts::default())).boxed()
            }
            prepared => self.begin_routed(context, Arc::new(prepared)),
        };
        let Some(touches) = touches else { return outcome };
        let (router, context) = (Arc::clone(self), context.clone());
        async move {
            let (mut outcome, attempts) = outcome.await;
            if let Ok(outcome) = &mut outcome {
                touches.apply(&router, &context, outcome).await;
            }
            (outcome, attempts)
        }
        .boxed()
    }

    /// Continues with an operation whose table was not in the map cache.
    async fn run_after_refresh(
        self: &Arc<Self>,
        context: &Context,
        kind: OperationKind,
        after_refresh: AfterRefresh,
    ) -> RoutedResult {
        let rejected = |failure| (Err(failure), Attempts::default());
        let access = &self.parts.access;
        if let Err(failure) = access.wait_for_rights_of(&context.caller, context.deadline).await {
            return rejected(failure);
        }
        if let Err(failure) = access.check_operation(context.protocol, &context.caller, &kind) {
            return rejected(failure);
        }
        if let Err(failure) = self.find_table_or_refresh(context, kind.table()).await {
            return rejected(failure);
        }
        match after_refresh {
            AfterRefresh::Reject => return rejected(failure::wrong_epoch(self.map_entries(None))),
            AfterRefresh::Run => {}
        }
        match self.prepare(kind) {
            Ok(prepared) => self.begin_with_touches(context, prepared).await,
            Err(PrepareError::Rejected(failure)) => rejected(failure),
            // The table was dropped in the meantime.
            Err(PrepareError::UnknownTable(kind)) => rejected(failure::unknown_table(kind.table())),
        }
    }

    pub(super) fn prepare(&self, mut kind: OperationKind) -> Result<Prepared, PrepareError> {
        self.parts.limits.check(&kind)?;
        let table = match self.find_table(kind.table()) {
            Ok(table) => table,
            Err(failure) if matches!(failure.reason(), Some(Detail::UnknownTable(_))) => {
                return Err(PrepareError::UnknownTable(kind));
            }
            Err(failure) => return Err(failure.into()),
        };
        fill_in(&mut kind, &table, &self.parts.limits);
        let options = |settings: &TableSettings| (settings.max_rate, settings.touch_on_read_ms);
        let (max_rate, touch_on_read_ms) =
            self.map().stored_settings(table.id).map(options).unwrap_or_default();
        // Deletes always work.
        if max_rate > 0 && (kind.may_grow() || !kind.is_write()) {
            self.quotas.limit_rate(&table, max_rate, kind.inner().count().max(1), clock::now())?;
        }
        touch::fill_in(&mut kind, touch_on_read_ms);
        retry::complete(&mut kind);
        Ok(Prepared { table, kind })
    }

    pub(super) fn begin_routed(
        self: &Arc<Self>,
        context: &Context,
        prepared: Arc<Prepared>,
    ) -> BoxFuture<'static, RoutedResult> {
        let rejected = |failure| std::future::ready((Err(failure), Attempts::default())).boxed();
        let Some(bucket) = bucket_of(&prepared) else {
            return rejected(failure::invalid("an operation without a key"));
        };
        let map = self.map();
        let owner = map.owner_of(prepared.table.id, bucket);
        if self.in_flight.is_closed() {
            let partition = owner.map_or(PartitionId::META, |partition| partition.id);
            return rejected(self.shutting_down(partition));
        }
        let first = owner.map(|partition| (partition.id, self.target(partition, &prepared.kind, 0)));
        if let Some((_, Target::Local(group))) = &first
            && let Some(outcome) = reads::read_at_once(group, &prepared.kind)
        {
            return std::future::ready((Ok(outcome), Attempts::default())).boxed();
        }
        // Only the first attempt begins before this returns.
        let pending = first.map(|(id, target)| self.begin_attempt(context, id, target, &prepared.kind));
        let pending = (pending, map.revision());
        let (router, context) = (Arc::clone(self), context.clone());
        async move {
            let mut attempts = Attempts::default();
            let result = router.retry_until_done(context, prepared, bucket, pending, &mut attempts).await;
            (result, attempts)
        }
        .boxed()
    }

    async fn retry_until_done(
        self: Arc<Self>,
        context: Context,
        prepared: Arc<Prepared>,
        bucket: Bucket,
        (mut pending, first_revision): (Option<PendingAttempt>, Revision),
        attempts: &mut Attempts,
    ) -> Result<ResultKind, Failure> {
        let mut delay_ms = MIN_RETRY_DELAY_MS;
        let mut retries = 0;
        let mut redirects = 0;
        let mut map_revision = first_revision;
        loop {
            let mut retry_now = false;
            let mut partition = PartitionId::META;
            if let Some((id, forwarded_to, attempt)) = pending.take() {
                partition = id;
                attempts.count += 1;
                attempts.forwarded_to = forwarded_to;
                match attempt.await {
                    Attempt::Done(outcome) => return Ok(outcome),
                    Attempt::Failed(failure) => return Err(failure),
                    Attempt::Retry(Some(leader)) => {
                        self.note_leader(id, leader);
                        redirects += 1;
                        retry_now = redirects < 4;
                    }
                    Attempt::Retry(None) => {
                        self.leader_hints.lock().remove(&id);
                    }
                    // The parts of the operation may now belong to different partitions.
                    Attempt::MapChanged if prepared.kind.may_span_partitions() => {
                        self.request_map_refresh();
                        return Err(failure::wrong_epoch(self.map_entries_for(&prepared, id)));
                    }
                    Attempt::MapChanged => {
                        self.request_map_refresh();
                        self.wait_for_map_after(map_revision, Duration::from_millis(MAX_RETRY_DELAY_MS))
                            .await;
                        retry_now = true;
                    }
                }
            }
            if retry_now && context.remaining().is_zero() {
                return Err(failure::no_leader_in_time(partition));
            }
            if !retry_now {
                let delay = Duration::from_millis(runtime::random_between(delay_ms / 2, delay_ms));
                if context.remaining() <= delay {
                    return Err(failure::no_leader_in_time(partition));
                }
                tokio::time::sleep(delay).await;
                delay_ms = (delay_ms * 2).min(MAX_RETRY_DELAY_MS);
            }
            retries += 1;
            let map = self.map();
            map_revision = map.revision();
            if !map.map().tables.contains_key(&prepared.table.id) {
                return Err(failure::unknown_table(prepared.table.name.as_str()));
            }
            attempts.last_began = Some(clock::now());
            pending = map.owner_of(prepared.table.id, bucket).map(|partition| {
                let target = self.target(partition, &prepared.kind, retries);
                self.begin_attempt(&context, partition.id, target, &prepared.kind)
            });
        }
    }

    /// Rejects a request while the processors of this node are overloaded. The delay is long, because each retry
    /// costs processor time too.
    pub fn check_overload(&self) -> Result<(), Failure> {
        if !self.parts.peers.entry_slots.is_overloaded() {
            return Ok(());
        }
        self.parts.metrics.writes_rejected_overload.inc();
        let delay_ms = runtime::random_between(OVERLOAD_RETRY_DELAY_MS, 2 * OVERLOAD_RETRY_DELAY_MS);
        Err(failure::retry_after("this node is overloaded; nothing was done", delay_ms))
    }

    /// The error of a node that is shutting down: nothing was done, and the leader is another node.
    fn shutting_down(&self, partition: PartitionId) -> Failure {
        let leader = self.known_leader(partition).filter(|node| *node != self.parts.node);
        let map = self.map();
        let details = leader.and_then(|node| map.node_details(node));
        let address = details.map(|details| details.addresses.grpc.clone()).unwrap_or_default();
        failure::not_leader(partition, leader, address)
    }

    /// This node's replica of a partition, if it can serve the request: the leader, or for a stale
    /// read any voter. A learner may lack most of the data.
    pub(super) fn replica_for(&self, partition: &Partition, stale: bool) -> Option<Arc<Group>> {
        let group = self.parts.groups.get(partition.id)?;
        let votes = || partition.voters().any(|replica| replica.node == self.parts.node);
        (group.is_leader() || stale && votes()).then_some(group)
    }

    /// Selects the node for an attempt: this node if its replica can serve the request, otherwise
    /// the known leader. Every third attempt tries another replica, in turn.
    fn target(&self, partition: &Partition, kind: &OperationKind, retries: usize) -> Target {
        // A retry does not use a stale replica: it may not know of a split yet and not own the key.
        if let Some(group) = self.replica_for(partition, retries == 0 && kind.is_stale()) {
            return Target::Local(group);
        }
        let local = self.parts.groups.get(partition.id);
        let leader = self.known_leader(partition.id);
        let other = |node: &NodeId| *node != self.parts.node;
        if let Some(node) = leader.filter(other).filter(|_| retries % 3 != 2) {
            return Target::Remote(node);
        }
        let others: Vec<_> = partition.voters().map(|replica| replica.node).filter(other).collect();
        match (others.get(retries % others.len().max(1)), local) {
            (Some(node), _) => Target::Remote(*node),
            (None, Some(group)) => Target::Local(group),
            (None, None) => Target::Unknown,
        }
    }

    fn begin_attempt(
        self: &Arc<Self>,
        context: &Context,
        partition: PartitionId,
        target: Target,
        kind: &OperationKind,
    ) -> PendingAttempt {
        let forwarded_to = match &target {
            Target::Remote(node) => Some(*node),
            Target::Local(_) | Target::Unknown => None,
        };
        (partition, forwarded_to, self.attempt(context, partition, target, kind))
    }

    fn attempt(
        self: &Arc<Self>,
        context: &Context,
        partition: PartitionId,
        target: Target,
        kind: &OperationKind,
    ) -> BoxFuture<'static, Attempt> {
        let kind = || retry::with_waiting_time(kind, context.received_at.elapsed());
        match target {
            Target::Unknown => std::future::ready(Attempt::Retry(None)).boxed(),
            Target::Local(group) => {
                self.begin_local(&group, kind(), context.deadline).map(from_local).boxed()
            }
            Target::Remote(node) => {
                let (router, context, kind) = (Arc::clone(self), context.clone(), kind());
                let (operation, writes) = (encoded(&kind), kind.is_write());
                async move { router.forward(&context, partition, node, operation, writes).await }.boxed()
            }
        }
    }

    async fn forward(
        &self,
        context: &Context,
        partition: PartitionId,
        node: NodeId,
        operation: Bytes,
        writes: bool,
    ) -> Attempt {
        // Reserved until the response has arrived.
        let table = writes.then(|| self.map().partition(partition).map(|known| known.table)).flatten();
        let reserved = table.map(|table| self.admission.admit(table, operation.len()));
        if let Some(None) = reserved {
            return Attempt::Failed(failure::write_queue_full());
        }
        self.parts.metrics.forwarded.inc();
        let timeout =
            if writes { context.remaining() } else { context.remaining().min(FORWARDED_READ_TIMEOUT) };
        let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        let request = ForwardRequest {
            operation,
            timeout_ms,
            partition: partition.0,
            trace: self.parts.traces.context_to_forward(&context.trace),
            ..ForwardRequest::default()
        };
        match self.parts.peers.forward(node, request).await {
            Ok(response) => {
                match OperationResult::decode(response.result).ok().and_then(|done| done.result) {
                    // The other node has dropped the response.
                    Some(ResultKind::Failure(failure)) if !writes && failure.is_unknown() => {
                        Attempt::Retry(None)
                    }
                    Some(ResultKind::Failure(failure)) => from_local(Err(failure.into())),
                    Some(outcome) => Attempt::Done(outcome),
                    None if writes => Attempt::Failed(failure::outcome_unknown(
                        "the response of the other node cannot be decoded",
                    )),
                    None => Attempt::Failed(failure::internal(
                        "the response to a forwarded read cannot be decoded",
                    )),
                }
            }
            Err(ForwardError::NotSent { .. }) => Attempt::Retry(None),
            Err(ForwardError::Unknown { .. }) if !writes => Attempt::Retry(None),
            Err(ForwardError::Unknown { why, .. }) => Attempt::Failed(failure::outcome_unknown(&why)),
        }
    }

    /// Runs an operation that another node forwarded. It is never forwarded again.
    pub async fn run_forwarded(&self, request: ForwardRequest) -> Result<ResultKind, Failure> {
        let id = PartitionId(request.partition);
        let _in_flight = self.in_flight.begin();
        if self.in_flight.is_closed() {
            return Err(failure::not_leader(id, None, String::new()));
        }
        self.parts.metrics.forwarded_here.inc();
        let Some(kind) = Operation::decode(request.operation).ok().and_then(|result| result.operation) else {
            return Err(failure::invalid("this node does not support the type of a forwarded operation"));
        };
        let Some(group) = self.parts.groups.get(id) else {
            return Err(failure::not_leader(id, None, String::new()));
        };
        let deadline = clock::now() + Duration::from_millis(request.timeout_ms);
        let span =
            request_metrics::begin_forwarded(self, request.trace.as_ref(), operation_label(&kind), &group);
        let result = self.begin_local(&group, kind, deadline).await;
        let result = result.map_err(|error| self.failure_of(id, error));
        if let Some(span) = span {
            span.end(
                result.as_ref().map_or_else(request_metrics::failure_label, request_metrics::outcome_label),
            );
        }
        result
    }

    /// The error for the node that forwarded a request.
    pub(super) fn failure_of(&self, partition: PartitionId, error: LocalError) -> Failure {
        match error {
            LocalError::NotLeader(leader) => failure::not_leader(partition, leader, String::new()),
            LocalError::NoLeader => failure::not_leader(partition, None, String::new()),
            LocalError::WrongEpoch => failure::wrong_epoch(self.map_entries(self.map().partition(partition))),
            LocalError::Failed(failure) => failure,
        }
    }
}

fn from_local(outcome: Result<ResultKind, LocalError>) -> Attempt {
    match outcome {
        Ok(outcome) => Attempt::Done(outcome),
        Err(LocalError::NotLeader(leader)) => Attempt::Retry(leader),
        Err(LocalError::NoLeader) => Attempt::Retry(None),
        Err(LocalError::WrongEpoch) => Attempt::MapChanged,
        Err(LocalError::Failed(failure)) => Attempt::Failed(failure),
    }
}

/// Encodes an operation for another node.
fn encoded(kind: &OperationKind) -> Bytes {
    let mut out = BytesMut::with_capacity(kind.encoded_len());
    kind.encode(&mut out);
    out.freeze()
}

/// The bucket that determines the partition of an operation.
fn bucket_of(prepared: &Prepared) -> Option<Bucket> {
    match &prepared.kind {
        OperationKind::Clear(clear) => u16::try_from(clear.first_bucket).ok().map(Bucket),
        kind => kind.first_key().map(|key| prepared.table.buckets.bucket_of_key(key)),
    }
}

/// The error for a deadline that has passed.
pub fn deadline_exceeded() -> Failure {
    Failure::new(Code::DeadlineExceeded, "the deadline passed before there was a response", None)
}
