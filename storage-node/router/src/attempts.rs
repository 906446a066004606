//! Sends a prepared operation to the leader of its partition, whichever node that is, until it has a result.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use internal::{ForwardRequest, PartitionRequest, PartitionResponse};
use peer_network::forward::ForwardError;
use placement::{Bucket, NodeId, Partition, PartitionId, Revision};
use prost::Message;
use proto::v1::{Failure, Reason};
use proto::{OperationKind, failure};
use raft::Group;
use runtime::admission::{Demand, Permit};
use runtime::memory::UserId;
use runtime::observability::waits::WaitCause;
use runtime::seams::{clock, random};

use super::context::Context;
use super::local::{self, LocalError};
use super::operation_properties::request_label;
use super::operations::{PreparedOperation, RoutedResult, Router};
use super::request_metrics::{self, Attempts};
use super::retry;

/// A forwarded read is retried if there is no response within this time.
const FORWARDED_READ_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a forwarded write that can be retried checks whether its node is still the leader.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The timeout of one attempt at a blocking command. Its deadline is minutes away, but its client may leave.
const BLOCKING_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const MIN_RETRY_DELAY_MS: u64 = 4;
const MAX_RETRY_DELAY_MS: u64 = 100;

/// An attempt that has begun: the partition, the other node that it was forwarded to, and its
/// result.
type PendingAttempt = (PartitionId, Option<NodeId>, BoxFuture<'static, Attempt>);

enum Target {
    Local(Arc<Group>),
    Remote(NodeId),
    Unknown,
}

enum Attempt {
    Done(PartitionResponse),
    /// Nothing was done. Retry, at this node if one is named.
    Retry(Option<NodeId>),
    /// Nothing was done. The map was stale.
    MapChanged,
    /// Nothing was done, and the client has left.
    Abandoned,
    Failed(Failure),
}

impl Router {
    /// Begins the first attempt at an operation. The future makes the others.
    pub(super) fn begin_routed(
        self: &Arc<Self>,
        context: &Context,
        prepared: Arc<PreparedOperation>,
    ) -> BoxFuture<'static, RoutedResult> {
        let rejected = |failure| std::future::ready((Err(failure), Attempts::default())).boxed();
        let Some(bucket) = prepared.bucket() else {
            return rejected(failure::invalid("an operation without a key"));
        };
        let map = self.map();
        let owner = map.owner_of(prepared.table.id, bucket);
        if self.in_flight.is_closed() {
            let partition = owner.map_or(PartitionId::META, |partition| partition.id);
            return rejected(self.shutting_down(partition));
        }
        let first = owner.map(|partition| (partition.id, self.target(partition, &prepared.request, 0)));
        if let Some((_, Target::Local(group))) = &first
            && let Some(outcome) = local::read_at_once(group, &prepared.request)
        {
            return std::future::ready((Ok(outcome), Attempts::default())).boxed();
        }
        // Only the first attempt begins before this returns.
        let pending = first
            .map(|(id, target)| self.begin_attempt(context, &prepared.permit, id, target, &prepared.request));
        let pending = (pending, map.revision());
        let router = Arc::clone(self);
        let context = context.clone();
        async move {
            let mut attempts = Attempts::default();
            let mut unknown = None;
            let result = router
                .retry_until_done(context, &prepared, bucket, pending, &mut attempts, &mut unknown)
                .await;
            match unknown {
                Some(unknown) => (retry::after_unknown(result, &prepared.request, unknown), attempts),
                None => (result, attempts),
            }
        }
        .boxed()
    }

    /// `unknown` receives the failure of an attempt that may have been applied.
    async fn retry_until_done(
        self: Arc<Self>,
        context: Context,
        prepared: &PreparedOperation,
        bucket: Bucket,
        (mut pending, first_revision): (Option<PendingAttempt>, Revision),
        attempts: &mut Attempts,
        unknown: &mut Option<Failure>,
    ) -> Result<PartitionResponse, Failure> {
        let mut request = Cow::Borrowed(&prepared.request);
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
                let outcome = match request.is_write() {
                    true => attempt.await,
                    false => context.while_client_waits(attempt).await.unwrap_or(Attempt::Abandoned),
                };
                match outcome {
                    Attempt::Done(outcome) => return Ok(outcome),
                    Attempt::Failed(failure)
                        if retry::may_resolve_outcome(&failure) && retry::is_retried_by_node(&request) =>
                    {
                        retry::count_attempt(request.to_mut());
                        self.leader_hints.lock().remove(&id);
                        *unknown = Some(failure);
                    }
                    // The caller cannot retry this itself: only this number finds the earlier attempt.
                    Attempt::Failed(failure) if unknown.is_some() && failure.is_transient() => {}
                    Attempt::Failed(failure) => return Err(failure),
                    Attempt::Abandoned => return Err(failure::no_leader_in_time(id)),
                    Attempt::Retry(Some(leader)) => {
                        self.note_leader(id, leader);
                        redirects += 1;
                        retry_now = redirects < 4;
                    }
                    Attempt::Retry(None) => {
                        self.leader_hints.lock().remove(&id);
                    }
                    // The parts of the operation may now belong to different partitions.
                    Attempt::MapChanged if prepared.request.may_span_partitions() => {
                        self.request_map_refresh();
                        return Err(failure::wrong_epoch(self.map_entries_for(prepared, id)));
                    }
                    Attempt::MapChanged => {
                        self.request_map_refresh();
                        self.wait_for_map_after(map_revision, Duration::from_millis(MAX_RETRY_DELAY_MS))
                            .await;
                        // After a change of the option and a split, no partition may own all keys.
                        self.check_slots(prepared.table.id, prepared.request.operation())?;
                        retry_now = true;
                    }
                }
            }
            if retry_now && context.remaining().is_zero() {
                return Err(failure::no_leader_in_time(partition));
            }
            if !retry_now {
                let delay = Duration::from_millis(random::between(delay_ms / 2, delay_ms));
                if context.remaining() <= delay {
                    return Err(failure::no_leader_in_time(partition));
                }
                self.parts.metrics.waits[WaitCause::Election].wait(tokio::time::sleep(delay)).await;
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
                let target = self.target(partition, &request, retries);
                self.begin_attempt(&context, &prepared.permit, partition.id, target, &request)
            });
        }
    }

    /// The error of a node that is shutting down: nothing was done, and the leader is another node.
    fn shutting_down(&self, partition: PartitionId) -> Failure {
        let leader = self.known_leader(partition).filter(|node| *node != self.parts.node);
        let map = self.map();
        let details = leader.and_then(|node| map.node_details(node));
        let address = details.map_or_default(|details| details.addresses.grpc.clone());
        failure::not_leader(partition, leader, address)
    }

    /// This node's replica of a partition, if it can serve the request: the leader, or for a stale
    /// read any voter that is not far behind. A learner may lack most of the data.
    pub(super) fn replica_for(&self, partition: &Partition, stale: bool) -> Option<Arc<Group>> {
        let group = self.parts.groups.get(partition.id)?;
        let votes = || partition.voters().any(|replica| replica.node == self.parts.node);
        (group.is_leader() || stale && votes() && group.freshness().is_readable()).then_some(group)
    }

    /// Selects the node for an attempt: this node if its replica can serve the request, otherwise
    /// the known leader. Every third attempt tries another replica, in turn.
    fn target(&self, partition: &Partition, request: &PartitionRequest, retries: usize) -> Target {
        // A retry does not use a stale replica: it may not know of a split yet and not own the key.
        if let Some(group) = self
            .replica_for(partition, retries == 0 && request.operation().is_some_and(OperationKind::is_stale))
        {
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
        permit: &Permit,
        partition: PartitionId,
        target: Target,
        request: &PartitionRequest,
    ) -> PendingAttempt {
        let forwarded_to = match &target {
            Target::Remote(node) => Some(*node),
            Target::Local(_) | Target::Unknown => None,
        };
        (partition, forwarded_to, self.attempt(context, permit, partition, target, request))
    }

    fn attempt(
        self: &Arc<Self>,
        context: &Context,
        permit: &Permit,
        partition: PartitionId,
        target: Target,
        request: &PartitionRequest,
    ) -> BoxFuture<'static, Attempt> {
        if context.has_client_left() {
            return std::future::ready(Attempt::Abandoned).boxed();
        }
        let deadline = match request.may_block() {
            true => context.deadline.min(clock::now() + BLOCKING_ATTEMPT_TIMEOUT),
            false => context.deadline,
        };
        let request = || retry::with_waiting_time(request, context.received_at.elapsed());
        match target {
            Target::Unknown => std::future::ready(Attempt::Retry(None)).boxed(),
            Target::Local(group) => {
                self.begin_local(&group, permit, request(), deadline).map(from_local).boxed()
            }
            Target::Remote(node) => {
                let router = Arc::clone(self);
                let context = context.clone().with_deadline(deadline);
                let request = request();
                let user = permit.user();
                let operation = request.encode_to_vec().into();
                let writes = request.is_write();
                let can_be_abandoned = writes && retry::is_retried_by_node(&request);
                async move {
                    tokio::select! {
                        biased;
                        attempt = router.forward(&context, user, partition, node, operation, writes) => attempt,
                        () = router.leader_lost(partition, node), if can_be_abandoned => {
                            Attempt::Failed(failure::outcome_unknown("the leader changed, or does not respond"))
                        }
                    }
                }
                .boxed()
            }
        }
    }

    /// Completes when a node is no longer the leader. One that hangs or is cut off closes no connection.
    async fn leader_lost(&self, partition: PartitionId, node: NodeId) {
        loop {
            tokio::time::sleep(LEADER_CHECK_INTERVAL).await;
            if !self.parts.peers.is_responsive(node)
                || self.known_leader(partition).is_some_and(|leader| leader != node)
            {
                return;
            }
        }
    }

    async fn forward(
        &self,
        context: &Context,
        user: UserId,
        partition: PartitionId,
        node: NodeId,
        operation: Bytes,
        writes: bool,
    ) -> Attempt {
        self.parts.metrics.forwarded.inc();
        let timeout =
            if writes { context.remaining() } else { context.attempt_timeout(FORWARDED_READ_TIMEOUT) };
        let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        let request = ForwardRequest {
            operation,
            timeout_ms,
            partition: partition.0,
            user: user.0,
            trace: self.parts.traces.context_to_forward(&context.trace),
            ..ForwardRequest::default()
        };
        match self.parts.peers.forward(node, request).await {
            Ok(response) => {
                let response =
                    PartitionResponse::decode(response.result).ok().filter(|done| done.content.is_some());
                match response.map(PartitionResponse::into_outcome) {
                    // The other node has dropped the response.
                    Some(Err(failure)) if !writes && failure.reason() == Reason::OutcomeUnknown => {
                        Attempt::Retry(None)
                    }
                    Some(outcome) => from_local(outcome.map_err(LocalError::from)),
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
    pub async fn run_forwarded(&self, forward: ForwardRequest) -> Result<PartitionResponse, Failure> {
        let id = PartitionId(forward.partition);
        let _in_flight = self.in_flight.begin();
        if self.in_flight.is_closed() {
            return Err(failure::not_leader(id, None, String::new()));
        }
        self.parts.metrics.forwarded_here.inc();
        let Some(request) =
            PartitionRequest::decode(forward.operation).ok().filter(|known| known.content.is_some())
        else {
            return Err(failure::invalid("this node does not support the type of a forwarded operation"));
        };
        let Some(group) = self.parts.groups.get(id) else {
            return Err(failure::not_leader(id, None, String::new()));
        };
        let permit = self.admit_forwarded(&group, forward.user, Demand::of(&request, 0))?;
        let deadline = clock::now() + Duration::from_millis(forward.timeout_ms);
        let span =
            request_metrics::begin_forwarded(self, forward.trace.as_ref(), request_label(&request), &group);
        let result = self.begin_local(&group, &permit, request, deadline).await;
        let result = result.map_err(|error| self.failure_of(id, error));
        if let Some(span) = span {
            span.end(
                result.as_ref().map_or_else(request_metrics::failure_label, request_metrics::outcome_label),
            );
        }
        result
    }

    pub(super) fn admit_forwarded(
        &self,
        group: &Group,
        user: u64,
        demand: Demand,
    ) -> Result<Permit, Failure> {
        // A replica that has no state yet is not the leader.
        let not_leader = || self.failure_of(group.group, LocalError::NotLeader(group.leader()));
        let table = group.applied().descriptor().ok_or_else(not_leader)?.table;
        self.parts.admission.admit_forwarded(UserId(user), table, demand)
    }

    /// The error for the node that forwarded a request.
    pub(super) fn failure_of(&self, partition: PartitionId, error: LocalError) -> Failure {
        match error {
            LocalError::NotLeader(leader) => failure::not_leader(partition, leader, String::new()),
            LocalError::NoLeader => failure::not_leader(partition, None, String::new()),
            LocalError::WrongEpoch => failure::wrong_epoch(self.map_entries(self.map().partition(partition))),
            LocalError::SnapshotEndsAt(_) => failure::snapshot_expired(),
            LocalError::Failed(failure) => failure,
        }
    }
}

fn from_local(outcome: Result<PartitionResponse, LocalError>) -> Attempt {
    match outcome {
        Ok(outcome) => Attempt::Done(outcome),
        Err(LocalError::NotLeader(leader)) => Attempt::Retry(leader),
        Err(LocalError::NoLeader) => Attempt::Retry(None),
        Err(LocalError::WrongEpoch) => Attempt::MapChanged,
        Err(LocalError::SnapshotEndsAt(_)) => Attempt::Failed(failure::snapshot_expired()),
        Err(LocalError::Failed(failure)) => Attempt::Failed(failure),
    }
}
