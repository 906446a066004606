//! Metrics and slow operations of the whole cluster. The called node collects them from all nodes.

use std::cmp::Reverse;
use std::time::Duration;

use control::node_calls::NodeCall;
use futures::stream::{self, Stream, StreamExt as _};
use internal::{CopyMetricsRequest, MetricsRequest, MetricsResponse, MetricsStep};
use placement::{NodeId, NodeState, convert};
use proto::v1::{Failure, ListSlowOperationsRequest, ListSlowOperationsResponse, SlowOperation};
use proto::{Right, failure};
use router::Context;
use runtime::security::access::{AccessControl, Action, Caller};

use super::Member;

/// The timeout for the response of a node.
const NODE_TIMEOUT: Duration = Duration::from_millis(800);
/// A node whose pings have failed for this long is not asked.
const MAX_PING_SILENCE: Duration = Duration::from_secs(1);
/// The number of nodes that are asked at the same time, if the request or a response can be large.
const MAX_PARALLEL_LARGE_CALLS: usize = 4;
const MAX_SMALL_REQUEST_BYTES: usize = 64 << 10;

/// Decides what a caller may see of the requests of others.
pub(super) struct Viewer<'a> {
    access: &'a AccessControl,
    caller: &'a Caller,
}

/// A node that does not respond in time.
#[derive(Debug)]
pub struct SilentNode {
    pub silence: Duration,
    /// The steps of which another node has a copy.
    pub copied_steps: Vec<MetricsStep>,
}

impl<'a> Viewer<'a> {
    pub(crate) fn new(access: &'a AccessControl, caller: &'a Caller) -> Self {
        Self { access, caller }
    }

    /// The key may have been cut, so the caller needs the right for all keys that begin with it.
    pub(crate) fn may_read(&self, table: &str, prefix: &[u8]) -> bool {
        self.may(Action::Keys { table, prefix, right: Right::Read })
    }

    /// Whether the caller may see the name, the connections and the scripts of a user.
    pub(crate) fn may_see(&self, user: &str) -> bool {
        user == self.caller.user_name() || self.is_admin()
    }

    pub(crate) fn is_admin(&self) -> bool {
        self.may(Action::Administer)
    }

    fn may(&self, action: Action<'_>) -> bool {
        self.access.knows_rights_of(self.caller) && self.access.policy().check(self.caller, action).is_ok()
    }
}

impl Member {
    /// All nodes of the cluster.
    pub fn node_ids(&self) -> Vec<NodeId> {
        let map = self.router.map();
        let members = map.map().nodes.values().filter(|node| node.state != NodeState::Removed);
        members.map(|node| node.id).collect()
    }

    /// The metrics of these nodes.
    pub fn metrics_of(
        &self,
        nodes: Vec<NodeId>,
        request: MetricsRequest,
    ) -> impl Stream<Item = (NodeId, Result<MetricsResponse, SilentNode>)> + Send {
        let silence_of = move |node: NodeId| {
            let silence = self.router.peers().liveness().time_since_response(node);
            // It was never reachable since this process started.
            silence.unwrap_or_else(|| self.started_at.elapsed())
        };
        // A node that hangs would delay each chart for the whole timeout.
        let liveness = self.router.peers().liveness();
        let (unresponsive, asked): (Vec<_>, Vec<_>) =
            nodes.into_iter().partition(|node| liveness.is_unresponsive(*node, MAX_PING_SILENCE));
        let responses = self.ask_nodes(asked, request.clone());
        stream::iter(unresponsive).map(|node| (node, None)).chain(responses).then(move |(node, response)| {
            let request = MetricsRequest { copy_of: convert::node_bytes(node), ..request.clone() };
            async move {
                if let Some(response) = response {
                    return (node, Ok(response));
                }
                let keeper = Some(self.keeper_of(node))
                    .filter(|keeper| !liveness.is_unresponsive(*keeper, MAX_PING_SILENCE));
                let mut copied_steps = Vec::new();
                if let Some(keeper) = keeper {
                    copied_steps = self.ask_node(keeper, &request).await.unwrap_or_default().steps;
                }
                (node, Err(SilentNode { silence: silence_of(node), copied_steps }))
            }
        })
    }

    /// Sends a step of this node to another one, which shows it after the loss of this one.
    pub(super) async fn copy_metrics(&self, step: MetricsStep) {
        let keeper = self.keeper_of(self.node);
        if keeper != self.node {
            self.ask_node(
                keeper,
                &CopyMetricsRequest { node: convert::node_bytes(self.node), step: Some(step) },
            )
            .await;
        }
    }

    /// The nodes form a ring in the order of their IDs.
    fn keeper_of(&self, node: NodeId) -> NodeId {
        let nodes = self.node_ids();
        nodes.iter().find(|other| **other > node).or(nodes.first()).copied().unwrap_or(node)
    }

    /// The last slow operations of the cluster, newest first. The keys are missing that the caller may not
    /// read. Only administrators see the scripts and the connections of other users.
    pub(super) async fn list_slow_operations(
        &self,
        context: &Context,
        request: ListSlowOperationsRequest,
    ) -> Result<ListSlowOperationsResponse, Failure> {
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
        let viewer = Viewer::new(self.router.access(), &context.caller);
        let map = self.router.map();
        let redacted = |mut operation: SlowOperation| {
            operation.key.take_if(|key| !viewer.may_read(&operation.table, key));
            if !viewer.may_see(&operation.user) {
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
    use internal::{AwaitMessagesRequest, MessagePosition, ReportSubscribersRequest, ReportedSubscription};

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
