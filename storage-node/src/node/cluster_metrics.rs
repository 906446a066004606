//! Metrics and slow operations of the whole cluster. The called node collects them from all nodes.

use std::cmp::Reverse;
use std::time::Duration;

use futures::stream::{self, Stream, StreamExt as _};
use placement::{NodeId, NodeState};
use proto::internal::{MetricsRequest, MetricsResponse};
use proto::v1::{Failure, ListSlowOperationsRequest, ListSlowOperationsResponse, SlowOperation};
use proto::{Right, failure};

use super::Member;
use crate::control::node_calls::NodeCall;
use crate::router::Context;
use crate::security::access::Action;

/// The timeout for the response of a node.
const NODE_TIMEOUT: Duration = Duration::from_millis(800);
/// A node whose pings have failed for this long is not asked.
const MAX_PING_SILENCE: Duration = Duration::from_secs(1);
/// The number of nodes that are asked at the same time, if the request or a response can be large.
const MAX_PARALLEL_LARGE_CALLS: usize = 4;
const MAX_SMALL_REQUEST_BYTES: usize = 64 << 10;

impl Member {
    /// All nodes of the cluster.
    pub fn node_ids(&self) -> Vec<NodeId> {
        let map = self.router.map();
        let members = map.map().nodes.values().filter(|node| node.state != NodeState::Removed);
        members.map(|node| node.id).collect()
    }

    /// The metrics of these nodes, or for how long a node has been silent that does not respond in time.
    pub fn metrics_of(
        &self,
        nodes: Vec<NodeId>,
        request: MetricsRequest,
    ) -> impl Stream<Item = (NodeId, Result<MetricsResponse, Duration>)> + Send {
        let silence_of = move |node: NodeId| {
            let silence = self.router.peers().liveness().time_since_response(node);
            // It was never reachable since this process started.
            silence.unwrap_or_else(|| self.started_at.elapsed())
        };
        // A node that hangs would delay each chart for the whole timeout.
        let liveness = self.router.peers().liveness();
        let (unresponsive, asked): (Vec<_>, Vec<_>) =
            nodes.into_iter().partition(|node| liveness.is_unresponsive(*node, MAX_PING_SILENCE));
        stream::iter(unresponsive).map(|node| (node, None)).chain(self.ask_nodes(asked, request)).map(
            move |(node, response): (NodeId, Option<MetricsResponse>)| {
                (node, response.ok_or_else(|| silence_of(node)))
            },
        )
    }

    /// The last slow operations of the cluster, newest first. The keys are missing that the caller may not
    /// read. Only administrators see the scripts and the connections of other users.
    pub(super) async fn list_slow_operations(
        &self,
        context: &Context,
        request: ListSlowOperationsRequest,
    ) -> Result<ListSlowOperationsResponse, Failure> {
        let access = self.router.access();
        let nodes = if request.node.is_empty() {
            self.node_ids()
        } else {
            let found = self.find_node(&request.node);
            vec![found.ok_or_else(|| failure::unknown_node(&request.node))?]
        };
        let table = request.table.clone();
        let limit = request.limit as usize;
        let responses: Vec<(NodeId, Option<ListSlowOperationsResponse>)> =
            self.ask_nodes(nodes, request).collect().await;
        let policy = access.policy();
        let may_read = |operation: &SlowOperation| {
            let prefix = operation.key.as_deref().unwrap_or_default();
            let action = Action::Keys { table: &operation.table, prefix, right: Right::Read };
            access.knows_rights_of(&context.caller) && policy.check(&context.caller, action).is_ok()
        };
        let map = self.router.map();
        let is_admin = access.knows_rights_of(&context.caller)
            && policy.check(&context.caller, Action::Administer).is_ok();
        let redacted = |mut operation: SlowOperation| {
            if !may_read(&operation) {
                operation.key = None;
            }
            if !is_admin && operation.user != context.caller.user_name() {
                let SlowOperation { script, user, client_address, client_name, .. } = &mut operation;
                [script, user, client_address, client_name].into_iter().for_each(String::clear);
            }
            operation
        };
        let mut listed = ListSlowOperationsResponse::default();
        for (node, response) in responses {
            let node = map.name_of(node);
            let Some(response) = response else {
                listed.missing_nodes.push(node);
                continue;
            };
            let operations = response.operations.into_iter();
            let selected = operations.filter(|operation| table.is_empty() || operation.table == table);
            listed.operations.extend(
                selected.map(|operation| SlowOperation { node: node.clone(), ..redacted(operation) }),
            );
        }
        listed.operations.sort_by_key(|operation| Reverse(operation.ended_ms));
        listed.operations.truncate(if limit == 0 { usize::MAX } else { limit });
        Ok(listed)
    }

    /// Sends a request to nodes. None: a node does not respond in time.
    pub fn ask_nodes<C: NodeCall + Clone>(
        &self,
        nodes: Vec<NodeId>,
        request: C,
    ) -> impl Stream<Item = (NodeId, Option<C::Response>)> + Send {
        let max_calls = max_parallel_calls(&request);
        let ask = move |node: NodeId| {
            let request = request.clone();
            async move { (node, self.ask_node(node, &request).await) }
        };
        stream::iter(nodes).map(ask).buffer_unordered(max_calls)
    }

    /// None: the node does not respond in time.
    async fn ask_node<C: NodeCall>(&self, node: NodeId, request: &C) -> Option<C::Response> {
        // A node that has crashed would delay the response for the whole timeout.
        if node != self.node && self.is_silent(node) {
            return None;
        }
        let call = self.node_calls.call(node, request, NODE_TIMEOUT);
        tokio::time::timeout(NODE_TIMEOUT, call).await.ok()?.ok()
    }
}

/// Small calls go to all nodes at once, so that the timeouts of slow nodes do not add up.
fn max_parallel_calls<C: NodeCall>(request: &C) -> usize {
    // Only strings, bytes and repeated fields have a destructor.
    let has_fixed_size_response = !std::mem::needs_drop::<C::Response>();
    let is_small = has_fixed_size_response && request.encoded_len() <= MAX_SMALL_REQUEST_BYTES;
    if is_small { usize::MAX } else { MAX_PARALLEL_LARGE_CALLS }
}

#[cfg(test)]
mod tests {
    use proto::internal::{
        AwaitMessagesRequest, MessagePosition, ReportSubscribersRequest, ReportedSubscription,
    };

    use super::*;

    #[test]
    fn only_calls_that_can_be_large_wait_for_each_other() {
        let positions = (0..1024).map(|bucket| MessagePosition { bucket, revision: u64::MAX }).collect();
        assert_eq!(max_parallel_calls(&AwaitMessagesRequest { table: 1, positions }), usize::MAX);

        let report = |count| ReportSubscribersRequest {
            subscriptions: vec![ReportedSubscription::default(); count],
            ..Default::default()
        };
        assert_eq!(max_parallel_calls(&report(10)), usize::MAX);
        assert_eq!(max_parallel_calls(&report(100_000)), MAX_PARALLEL_LARGE_CALLS);
        assert_eq!(max_parallel_calls(&MetricsRequest::default()), MAX_PARALLEL_LARGE_CALLS);
    }
}
