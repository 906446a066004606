//! The entry of all protocols: checks and prepares an operation, before [`super::attempts`] sends it to a leader.

use std::collections::HashMap;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use internal::{
    ExecuteEnvironment, ExecuteRequest, ExecuteResponse, PartitionRequest, PartitionResponse, TypedOperation,
};
use meta::MapCache;
use parking_lot::Mutex;
use peer_network::peers::Peers;
use placement::{Bucket, ClusterId, NodeId, PartitionId, Table};
use proto::v1::{Failure, Reason, Result as OperationResult, Sequence, TableSettings};
use proto::{OperationKind, failure};
use raft::Groups;
use runtime::admission::{Admission, Demand, Permit};
use runtime::memory::{Purpose, reserve_result};
use runtime::observability::Protocol;
use runtime::observability::metrics::Metrics;
use runtime::observability::slow::SlowOperations;
use runtime::observability::traces::Traces;
use runtime::security::access::{AccessControl, Action, Caller};
use state_machine::partition::execution;
use tokio::sync::watch;

use super::context::Context;
use super::in_flight::InFlightRequests;
use super::last_keys::LastKeys;
use super::limits::Limits;
use super::map_refresh::MapRefresh;
use super::numbering::{Number, Numbering};
use super::operation_properties::fill_in;
use super::read_snapshots::ReadSnapshots;
use super::redaction::Redaction;
use super::request_metrics::{Attempts, RequestMetrics};
use super::retry;
use super::scatter::BatchScope;
use super::touch::Touches;
use crate::scripts::{Scripts, script_digest};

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
    pub admission: Arc<Admission>,
    /// The metrics of the node.
    pub metrics: Arc<Metrics>,
    /// The log of slow operations.
    pub slow: Arc<SlowOperations>,
    /// The traces of operations, across nodes.
    pub traces: Arc<Traces>,
    /// The Lua scripts of this node.
    pub scripts: Arc<Scripts>,
    /// The subscribers, for PUBLISH in scripts and transactions.
    pub subscribers: Arc<dyn execution::Subscribers>,
}

/// Routes operations to the leaders of their partitions.
pub struct Router {
    pub(super) parts: Parts,
    /// The requests in flight, for a graceful shutdown.
    pub in_flight: InFlightRequests,
    pub(super) leader_hints: Mutex<HashMap<PartitionId, NodeId>>,
    /// The read snapshots of scans and queries on this node.
    pub(super) read_snapshots: Arc<ReadSnapshots>,
    pub(super) last_keys: Arc<LastKeys>,
    numbering: Numbering,
}

/// An admitted operation and its table.
pub(super) struct PreparedOperation {
    pub(super) table: Table,
    pub(super) request: PartitionRequest,
    pub(super) permit: Permit,
    /// The digest of the script of each Redis command. Empty: no command runs a script.
    pub(super) script_digests: Vec<Option<String>>,
}

impl PreparedOperation {
    pub(super) fn new(table: Table, request: PartitionRequest, permit: Permit) -> Self {
        let script_digests = match request.execute() {
            Some(execute) if request.may_grow() && execution::has_script(execute) => {
                execute.commands.iter().map(|line| script_digest(&line.words)).collect()
            }
            _ => Vec::new(),
        };
        Self { table, request, permit, script_digests }
    }

    /// The bucket that determines the partition.
    pub(super) fn bucket(&self) -> Option<Bucket> {
        match self.request.clear_request() {
            Some(clear) => u16::try_from(clear.first_bucket).ok().map(Bucket),
            None => self.request.first_key().map(|key| self.table.buckets.bucket_of_key(key)),
        }
    }
}

/// Why an operation was not prepared.
pub(super) enum PrepareError {
    Rejected(Failure),
    /// The map cache does not have the table of this operation.
    UnknownTable(PartitionRequest),
    /// The keys are in several slots, which the table does not allow according to the map cache.
    CrossSlot(PartitionRequest),
}

/// What to do with an operation that could only be prepared after a map refresh. Later operations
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
pub(super) type RoutedResult = (Result<PartitionResponse, Failure>, Attempts);

impl Router {
    /// Creates the router of a node.
    pub fn new(parts: Parts) -> Arc<Self> {
        Arc::new(Self {
            parts,
            leader_hints: Mutex::default(),
            in_flight: InFlightRequests::default(),
            read_snapshots: Arc::default(),
            last_keys: Arc::default(),
            numbering: Numbering::default(),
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
    pub(crate) fn metrics(&self) -> &Arc<Metrics> {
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

    pub fn admission(&self) -> &Admission {
        &self.parts.admission
    }

    /// The rights of callers.
    pub fn access(&self) -> &Arc<AccessControl> {
        &self.parts.access
    }

    /// The Lua scripts of this node.
    pub fn scripts(&self) -> &Arc<Scripts> {
        &self.parts.scripts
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
        self.begin_measured(context, kind.into(), AfterRefresh::Reject, PartitionResponse::into_result)
    }

    /// Runs the first of some Redis commands on the partition of their first key. `identity` is the request id and
    /// the sequence number of the client, if it has any.
    pub async fn execute(
        self: &Arc<Self>,
        context: &Context,
        mut request: ExecuteRequest,
        identity: (String, Option<Sequence>),
    ) -> Result<ExecuteResponse, Failure> {
        let any_keys = context.protocol != Protocol::RedisCluster;
        let mut environment = ExecuteEnvironment { any_keys, ..execution::describe(&request) };
        if matches!(context.caller, Caller::User(_)) {
            self.parts.access.policy().describe_caller(&context.caller, &request.table, &mut environment)?;
        }
        let retry = retry::of_client(&context.caller, identity)?.filter(|_| environment.writes);
        request.environment = Some(environment);
        let request = PartitionRequest { retry, ..request.into() };
        ExecuteRequest::response(
            self.begin_measured(context, request, AfterRefresh::Run, std::convert::identity).await,
        )
    }

    /// Admits a request that reads no keys, or counts for no quota.
    pub(crate) fn admit_without_quota(
        &self,
        context: &Context,
        action: Action<'_>,
    ) -> Result<Permit, Failure> {
        self.parts.admission.authorize(context.protocol, &context.caller, action)?.admit_without_quota()
    }

    fn begin_measured<T: 'static>(
        self: &Arc<Self>,
        context: &Context,
        request: PartitionRequest,
        after_refresh: AfterRefresh,
        convert: fn(PartitionResponse) -> T,
    ) -> BoxFuture<'static, T> {
        let mut metrics = RequestMetrics::of(self, &request, context);
        let child = metrics.child_context(context);
        let context = &*child;
        let in_flight = self.in_flight.begin();
        let redaction = Redaction::of(&self.parts.access, &context.caller, &request);
        let prepared = if self.parts.access.knows_rights_of(&context.caller) {
            self.prepare(context, request)
        } else {
            // The node receives the security mode together with the tables.
            Err(PrepareError::UnknownTable(request))
        };
        let finish = move |metrics: RequestMetrics, (outcome, attempts): RoutedResult| {
            drop(in_flight);
            let mut outcome = outcome.unwrap_or_else(PartitionResponse::from);
            if let (Some(redaction), Some(result)) = (redaction, outcome.result_mut()) {
                redaction.apply(result);
            }
            metrics.end(&outcome, attempts);
            convert(outcome)
        };
        let outcome = match prepared {
            Ok(prepared) => self.begin_with_touches(context, prepared, &mut metrics),
            Err(PrepareError::Rejected(failure)) => {
                std::future::ready((Err(failure), Attempts::default())).boxed()
            }
            Err(PrepareError::UnknownTable(request) | PrepareError::CrossSlot(request)) => {
                let router = Arc::clone(self);
                let context = context.clone();
                return Box::pin(async move {
                    let result =
                        router.run_after_refresh(&context, request, after_refresh, &mut metrics).await;
                    finish(metrics, result)
                });
            }
        };
        outcome.map(move |result| finish(metrics, result)).boxed()
    }

    pub async fn run<O: TypedOperation>(
        self: &Arc<Self>,
        context: &Context,
        operation: O,
    ) -> Result<O::Response, Failure> {
        O::response(
            self.begin_measured(context, operation.into(), AfterRefresh::Run, std::convert::identity).await,
        )
    }

    /// Begins an operation, and touches the items that it read afterwards.
    fn begin_with_touches(
        self: &Arc<Self>,
        context: &Context,
        mut prepared: PreparedOperation,
        metrics: &mut RequestMetrics,
    ) -> BoxFuture<'static, RoutedResult> {
        let number = self.number(context, &mut prepared);
        let touches =
            prepared.request.operation().and_then(|kind| Touches::of(prepared.table.name.as_str(), kind));
        let holder = prepared.permit.user().holder(Purpose::Reads(prepared.table.id));
        let outcome = if prepared.request.may_span_partitions() {
            let (scope, operations) = BatchScope::of(prepared);
            self.scatter(context, scope, operations)
                .map(|batch| (Ok(batch.into()), Attempts::default()))
                .boxed()
        } else {
            let prepared = Arc::new(prepared);
            metrics.keep_commands(&prepared);
            if prepared.script_digests.is_empty() {
                self.begin_routed(context, prepared)
            } else {
                self.begin_with_scripts(context, prepared)
            }
        };
        if touches.is_none() && number.is_none() {
            return outcome;
        }
        let router = Arc::clone(self);
        let context = context.clone();
        async move {
            let (mut outcome, attempts) = outcome.await;
            drop(number);
            // The values wait for the touches. Without memory for that, they are returned at once.
            if let (Ok(response), Some(touches)) = (&mut outcome, touches)
                && let Some(outcome) = response.result_mut()
                && let Ok(_memory) =
                    reserve_result(&router.admission().pools.requests, holder, outcome.encoded_len())
            {
                touches.apply(&router, &context, outcome).await;
            }
            (outcome, attempts)
        }
        .boxed()
    }

    fn begin_with_scripts(
        self: &Arc<Self>,
        context: &Context,
        prepared: Arc<PreparedOperation>,
    ) -> BoxFuture<'static, RoutedResult> {
        let router = Arc::clone(self);
        let context = context.clone();
        async move {
            router.cache_scripts(context.caller.user_name(), &prepared).await;
            router.begin_routed(&context, prepared).await
        }
        .boxed()
    }

    /// The client must not get NOSCRIPT after the loss of the only node that has its script.
    async fn cache_scripts(&self, user: &str, prepared: &PreparedOperation) {
        let Some(request) = prepared.request.execute() else { return };
        for (line, digest) in request.commands.iter().zip(&prepared.script_digests) {
            let Some(digest) = digest else { continue };
            if let Some(source) = redis_commands::scripts::source_of(&line.words) {
                self.parts.scripts.remember(user, digest, source).await;
            } else if let Some(digest) = redis_commands::scripts::digest_of(&line.words) {
                self.parts.scripts.fetch(user, digest).await;
            }
        }
    }

    /// Numbers a write that its client has not identified. A gRPC client decides itself whether that is worth a
    /// stored response.
    fn number(&self, context: &Context, prepared: &mut PreparedOperation) -> Option<Number> {
        let request = &prepared.request;
        if context.protocol == Protocol::Grpc || request.retry.is_some() || !request.is_write() {
            return None;
        }
        let partition = self.map().owner_of(prepared.table.id, prepared.bucket()?)?.id;
        let batch = request.non_atomic_batch();
        let responses = batch.map_or(1, |batch| batch.inner().count().max(1));
        let (retry, number) =
            self.numbering.next(partition, prepared.permit.user(), responses, request.may_block());
        prepared.request.retry = Some(retry);
        Some(number)
    }

    /// Continues with an operation whose table was not in the map cache, or did not allow its keys.
    async fn run_after_refresh(
        self: &Arc<Self>,
        context: &Context,
        request: PartitionRequest,
        after_refresh: AfterRefresh,
        metrics: &mut RequestMetrics,
    ) -> RoutedResult {
        let rejected = |failure| (Err(failure), Attempts::default());
        let access = &self.parts.access;
        if let Err(failure) = access.wait_for_rights_of(&context.caller, context.deadline).await {
            return rejected(failure);
        }
        if let Err(failure) = access.check_operation(context.protocol, &context.caller, &request) {
            return rejected(failure);
        }
        let table = match self.find_table_or_refresh(context, request.table()).await {
            Ok(table) => table.id,
            Err(failure) => return rejected(failure),
        };
        if let Err(failure) = self.check_slots_or_refresh(context, table, request.operation()).await {
            return rejected(failure);
        }
        match after_refresh {
            AfterRefresh::Reject => return rejected(failure::wrong_epoch(self.map_entries(None))),
            AfterRefresh::Run => {}
        }
        match self.prepare(context, request) {
            Ok(prepared) => self.begin_with_touches(context, prepared, metrics).await,
            Err(PrepareError::Rejected(failure)) => rejected(failure),
            // The table was dropped in the meantime.
            Err(PrepareError::UnknownTable(request)) => rejected(failure::unknown_table(request.table())),
            Err(PrepareError::CrossSlot(_)) => rejected(failure::cross_slot()),
        }
    }

    /// Validates and admits an operation.
    pub(super) fn prepare(
        &self,
        context: &Context,
        mut request: PartitionRequest,
    ) -> Result<PreparedOperation, PrepareError> {
        let authorized =
            self.parts.admission.authorize_operation(context.protocol, &context.caller, &request)?;
        let checked = request.operation().map_or(Ok(()), |operation| self.parts.limits.check(operation));
        let table = match checked.and_then(|()| self.find_table(request.table())) {
            Ok(table) => table,
            Err(failure) => {
                // An invalid request has its cost too.
                authorized.admit_without_quota()?;
                let is_unknown = failure.reason() == Reason::UnknownTable;
                return Err(if is_unknown { PrepareError::UnknownTable(request) } else { failure.into() });
            }
        };
        if self.check_slots(table.id, request.operation()).is_err() {
            authorized.admit_without_quota()?;
            return Err(PrepareError::CrossSlot(request));
        }
        let options = |settings: &TableSettings| (settings.max_rate, settings.touch_on_read_ms);
        let (max_rate, touch_on_read_ms) = self.map().stored_settings(table.id).map_or_default(options);
        let permit = authorized.admit(&table, max_rate, Demand::of(&request, context.counted_operations))?;
        retry::identify(&mut request, &context.caller)?;
        fill_in(&mut request, &table, &self.parts.limits, touch_on_read_ms);
        Ok(PreparedOperation::new(table, request, permit))
    }
}

/// The error of a read whose deadline has passed. The outcome of a write would be unknown.
pub(crate) fn deadline_exceeded() -> Failure {
    Failure::new(Reason::DeadlineExceeded, "the deadline passed before there was a response")
}
