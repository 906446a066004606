//! The state of all nodes at one moment.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use placement::NodeId;
use proto::v1::{BucketRun, HoldWritesRequest, PinStateRequest};

use crate::control::meta_leader::MetaLeader;
use crate::control::node_calls::{NodeCall, NodeCalls};

/// How long writes are held for a moment.
const WRITE_HOLD_DURATION: Duration = Duration::from_millis(100);
const HOLD_TIMEOUT: Duration = Duration::from_millis(150);

/// Holds the writes to all partitions, and pins the state of all nodes, if the writes to enough buckets are
/// held. Returns the buckets that were held until then.
pub async fn take(
    meta: &MetaLeader,
    node_calls: &NodeCalls,
    moment: &Bytes,
    is_enough: impl Fn(&[BucketRun]) -> bool,
) -> Option<Vec<BucketRun>> {
    let hold_ms = WRITE_HOLD_DURATION.as_millis() as u32;
    let request = HoldWritesRequest { moment: moment.clone(), hold_ms };
    let alive = meta.view().alive();
    let responses = call_all(node_calls, alive, &request).await;
    let (nodes, held): (Vec<_>, Vec<_>) =
        responses.into_iter().map(|(node, response)| (node, response.held)).unzip();
    if !is_enough(&held.concat()) {
        return None;
    }
    // On a node that has not responded, the hold may begin after the moment.
    let request = PinStateRequest { moment: moment.clone() };
    let responses = call_all(node_calls, nodes, &request).await;
    Some(responses.into_iter().flat_map(|(_, response)| response.held).collect())
}

/// Sends a request to nodes. Returns the successful responses.
async fn call_all<C: NodeCall>(
    node_calls: &NodeCalls,
    nodes: impl IntoIterator<Item = NodeId>,
    request: &C,
) -> Vec<(NodeId, C::Response)> {
    let calls = nodes
        .into_iter()
        .map(|node| async move { Some((node, node_calls.call(node, request, HOLD_TIMEOUT).await.ok()?)) });
    join_all(calls).await.into_iter().flatten().collect()
}
