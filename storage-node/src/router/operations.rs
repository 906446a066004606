//! The entry of all protocols: checks and prepares an operation, before [`super::attempts`] sends it to a leader.

use std::collections::HashMap;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use placement::{Bucket, ClusterId, NodeId, PartitionId, Table};
use proto::failure;
use proto::v1::{
    ExecuteEnvironment, ExecuteRequest, ExecuteResponse, Failure, Reason, Result as OperationResult,
    TableSettings,
};
use proto::{OperationKind, ResultKind, TypedOperation};
use state_machine::meta::MapCache;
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
use super::touch::{self, Touches};
use crate::admission::{Admission, Demand, Permit};
use crate::memory::{Purpose, reserve_result};
use crate::observability::Protocol;
use crate::observability::metrics::Metrics;
use crate::observability::slow::SlowOperations;
use crate::observability::traces::Traces;
use crate::raft::Groups;
use crate::raft::network::peers::Peers;
use crate::scripts::{Scripts, script_digest};
use crate::security::access::{AccessControl, Action, Caller};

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
    pub(super) kind: OperationKind,
    pub(super) permit: Permit,
    /// The digest of the script of each Redis command. Empty: no command runs a script.
    pub(super) script_digests: Vec<Option<String>>,
}

impl PreparedOperation {
    pub(super) fn new(table: Table, kind: OperationKind, permit: Permit) -> Self {
        let script_digests = match &kind {
            OperationKind::Execute(request) if kind.may_grow() && execution::has_script(request) => {
                request.commands.iter().map(|line| script_digest(&line.words)).collect()
            }
            _ => Vec::new(),
        };
        Self { table, kind, permit, script_digests }
    }

    /// The bucket that determines the partition.
    pub(super) fn bucket(&self) -> Option<Bucket> {
        match &self.kind {
            OperationKind::Clear(clear) => u16::try_from(clear.first_bucket).ok().map(Bucket),
            kind => kind.first_key().map(|key| self.table.buckets.bucket_of_key(key)),
        }
    }
}

/// Why an operation was not prepared.
pub(super) enum PrepareError {
    Rejected(Failure),
    /// The map cache does not have the table of this operation.
    UnknownTable(OperationKind),
    /// The keys are in several slots, which the table does not allow according to the map cache.
    CrossSlot(OperationKind),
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
pub(super) type RoutedResult = (Result<ResultKind, Failure>, Attempts);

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
        if matches!(kind, OperationKind::Execute(_)) {
            return std::future::ready(failure::invalid("a stream cannot contain Redis commands").into())
                .boxed();
        }
        self.begin_measured(context, kind, AfterRefresh::Reject)
    }

    /// Runs the first of some Redis commands on the partition of their first key.
    pub async fn execute(
        self: &Arc<Self>,
        context: &Context,
        mut request: ExecuteRequest,
    ) -> Result<ExecuteResponse, Failure> {
        let any_keys = context.protocol != Protocol::RedisCluster;
        let mut environment = ExecuteEnvironment { any_keys, ..execution::describe(&request) };
        if matches!(context.caller, Caller::User(_)) {
            self.parts.access.policy().describe_caller(&context.caller, &request.table, &mut environment)?;
        }
        request.environment = Some(environment);
        self.run(context, request).await
    }

    /// Admits a request that reads no keys, or counts for no quota.
    pub fn admit_without_quota(&self, context: &Context, action: Action<'_>) -> Result<Permit, Failure> {
        self.parts.admission.authorize(context.protocol, &context.caller, action)?.admit_without_quota()
    }

    fn begin_measured(
        self: &Arc<Self>,
        context: &Context,
        kind: OperationKind,
        after_refresh: AfterRefresh,
    ) -> BoxFuture<'static, OperationResult> {
        let mut metrics = RequestMetrics::of(self, &kind, context);
        let child = metrics.child_context(context);
        let context = &*child;
        let in_flight = self.in_flight.begin();
        let redaction = Redaction::of(&self.parts.access, &context.caller, &kind);
        let prepared = if self.parts.access.knows_rights_of(&context.caller) {
            self.prepare(context, kind)
        } else {
            // The node receives the security mode together with the tables.
            Err(PrepareError::UnknownTable(kind))
        };
        let finish = move |metrics: RequestMetrics, (outcome, attempts): RoutedResult| {
            drop(in_flight);
            let mut outcome = outcome.unwrap_or_else(ResultKind::Failure);
            if let Some(redaction) = redaction {
                redaction.apply(&mut outcome);
            }
            metrics.end(&outcome, attempts);
            outcome.into()
        };
        let outcome = match prepared {
            Ok(prepared) => self.begin_with_touches(context, prepared, &mut metrics),
            Err(PrepareError::Rejected(failure)) => {
                std::future::ready((Err(failure), Attempts::default())).boxed()
            }
            Err(PrepareError::UnknownTable(kind) | PrepareError::CrossSlot(kind)) => {
                let router = Arc::clone(self);
                let context = context.clone();
                return Box::pin(async move {
                    let result = router.run_after_refresh(&context, kind, after_refresh, &mut metrics).await;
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
        O::response(self.begin_measured(context, operation.into(), AfterRefresh::Run).await)
    }

    /// Begins an operation, and touches the items that it read afterwards.
    fn begin_with_touches(
        self: &Arc<Self>,
        context: &Context,
        mut prepared: PreparedOperation,
        metrics: &mut RequestMetrics,
    ) -> BoxFuture<'static, RoutedResult> {
        let number = self.number(context, &mut prepared);
        let touches = Touches::of(prepared.table.name.as_str(), &prepared.kind);
        let holder = prepared.permit.user().holder(Purpose::Reads(prepared.table.id));
        let outcome = match prepared {
            PreparedOperation { kind: OperationKind::Batch(batch), table, permit, .. } if !batch.atomic => {
                self.scatter(context, &permit, &table, batch)
                    .map(|outcome| (Ok(outcome), Attempts::default()))
                    .boxed()
            }
            prepared => {
                let prepared = Arc::new(prepared);
                metrics.keep_commands(&prepared, context);
                if prepared.script_digests.is_empty() {
                    self.begin_routed(context, prepared)
                } else {
                    self.begin_with_scripts(context, prepared)
                }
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
            if let (Ok(outcome), Some(touches)) = (&mut outcome, touches)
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
        let OperationKind::Execute(request) = &prepared.kind else { return };
        for (line, digest) in request.commands.iter().zip(&prepared.script_digests) {
            let Some(digest) = digest else { continue };
            if let Some(source) = commands::scripts::source_of(&line.words) {
                self.parts.scripts.remember(user, digest, source).await;
            } else if let Some(digest) = commands::scripts::digest_of(&line.words) {
                self.parts.scripts.fetch(user, digest).await;
            }
        }
    }

    /// Completes the retry information of a write, and numbers it unless its client can.
    fn number(&self, context: &Context, prepared: &mut PreparedOperation) -> Option<Number> {
        retry::sanitize(&mut prepared.kind, context.protocol);
        let mut number = None;
        if context.protocol != Protocol::Grpc && prepared.kind.is_write() && prepared.kind.retry().is_none() {
            let partition =
                prepared.bucket().and_then(|bucket| Some(self.map().owner_of(prepared.table.id, bucket)?.id));
            let kind = &mut prepared.kind;
            let responses = if kind.may_span_partitions() { kind.inner().count().max(1) } else { 1 };
            let may_block = matches!(kind, OperationKind::Execute(execute) if execute.blocked_since_ms > 0);
            if let (Some(field), Some(partition)) = (kind.retry_mut(), partition) {
                let (retry, next) =
                    self.numbering.next(partition, prepared.permit.user(), responses, may_block);
                (*field, number) = (Some(retry), Some(next));
            }
        }
        retry::complete(&mut prepared.kind);
        number
    }

    /// Continues with an operation whose table was not in the map cache, or did not allow its keys.
    async fn run_after_refresh(
        self: &Arc<Self>,
        context: &Context,
        kind: OperationKind,
        after_refresh: AfterRefresh,
        metrics: &mut RequestMetrics,
    ) -> RoutedResult {
        let rejected = |failure| (Err(failure), Attempts::default());
        let access = &self.parts.access;
        if let Err(failure) = access.wait_for_rights_of(&context.caller, context.deadline).await {
            return rejected(failure);
        }
        if let Err(failure) = access.check_operation(context.protocol, &context.caller, &kind) {
            return rejected(failure);
        }
        let table = match self.find_table_or_refresh(context, kind.table()).await {
            Ok(table) => table.id,
            Err(failure) => return rejected(failure),
        };
        if let Err(failure) = self.check_slots_or_refresh(context, table, &kind).await {
            return rejected(failure);
        }
        match after_refresh {
            AfterRefresh::Reject => return rejected(failure::wrong_epoch(self.map_entries(None))),
            AfterRefresh::Run => {}
        }
        match self.prepare(context, kind) {
            Ok(prepared) => self.begin_with_touches(context, prepared, metrics).await,
            Err(PrepareError::Rejected(failure)) => rejected(failure),
            // The table was dropped in the meantime.
            Err(PrepareError::UnknownTable(kind)) => rejected(failure::unknown_table(kind.table())),
            Err(PrepareError::CrossSlot(_)) => rejected(failure::cross_slot()),
        }
    }

    /// Validates and admits an operation.
    pub(super) fn prepare(
        &self,
        context: &Context,
        mut kind: OperationKind,
    ) -> Result<PreparedOperation, PrepareError> {
        let authorized =
            self.parts.admission.authorize_operation(context.protocol, &context.caller, &kind)?;
        let table = match self.parts.limits.check(&kind).and_then(|()| self.find_table(kind.table())) {
            Ok(table) => table,
            Err(failure) => {
                // An invalid request has its cost too.
                authorized.admit_without_quota()?;
                let is_unknown = failure.reason() == Reason::UnknownTable;
                return Err(if is_unknown { PrepareError::UnknownTable(kind) } else { failure.into() });
            }
        };
        if self.check_slots(table.id, &kind).is_err() {
            authorized.admit_without_quota()?;
            return Err(PrepareError::CrossSlot(kind));
        }
        fill_in(&mut kind, &table, &self.parts.limits);
        let options = |settings: &TableSettings| (settings.max_rate, settings.touch_on_read_ms);
        let (max_rate, touch_on_read_ms) =
            self.map().stored_settings(table.id).map(options).unwrap_or_default();
        let permit = authorized.admit(&table, max_rate, Demand::of(&kind, context.counted_operations))?;
        touch::fill_in(&mut kind, touch_on_read_ms);
        Ok(PreparedOperation::new(table, kind, permit))
    }
}

/// The error of a read whose deadline has passed. The outcome of a write would be unknown.
pub fn deadline_exceeded() -> Failure {
    Failure::new(Reason::DeadlineExceeded, "the deadline passed before there was a response")
}
