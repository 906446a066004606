//! The state of all nodes at one moment.

use std::time::Duration;

use bytes::Bytes;
use control::meta_leader::MetaLeader;
use control::node_calls::{NodeCall, NodeCalls};
use futures::future::join_all;
use internal::{BucketRun, HoldWritesRequest, PinStateRequest};
use placement::NodeId;

/// The longest time for which writes are held, in each attempt to take a moment. A hold ends as soon as the state
/// is pinned, which takes about four round trips. So only a slow network or a busy node uses the later ones.
pub(crate) const HOLDS: [Duration; 4] =
    [Duration::from_millis(100), Duration::from_millis(400), MAX_HOLD, MAX_HOLD];
pub(crate) const MAX_HOLD: Duration = Duration::from_secs(1);

/// Holds the writes to all partitions, and pins the state of all nodes, if the writes to enough buckets are
/// held. Returns the buckets that were held until then.
pub(crate) async fn take(
    meta: &MetaLeader,
    node_calls: &NodeCalls,
    moment: &Bytes,
    hold: Duration,
    is_enough: impl Fn(&[BucketRun]) -> bool,
) -> Option<Vec<BucketRun>> {
    let request = HoldWritesRequest { moment: moment.clone(), hold_ms: hold.as_millis() as u32 };
    let alive = meta.view().alive();
    // The rest of the time is for pinning the state.
    let responses = call_all(node_calls, alive, &request, hold * 3 / 4).await;
    let (nodes, held): (Vec<_>, Vec<_>) =
        responses.into_iter().map(|(node, response)| (node, response.held)).unzip();
    if !is_enough(&held.concat()) {
        call_all(node_calls, nodes, &HoldWritesRequest { hold_ms: 0, ..request }, hold).await;
        return None;
    }
    // On a node that has not responded, the hold may begin after the moment.
    let request = PinStateRequest { moment: moment.clone() };
    let responses = call_all(node_calls, nodes, &request, hold * 2).await;
    Some(responses.into_iter().flat_map(|(_, response)| response.held).collect())
}

/// Sends a request to nodes. Returns the successful responses.
async fn call_all<C: NodeCall>(
    node_calls: &NodeCalls,
    nodes: impl IntoIterator<Item = NodeId>,
    request: &C,
    timeout: Duration,
) -> Vec<(NodeId, C::Response)> {
    let calls = nodes
        .into_iter()
        .map(|node| async move { Some((node, node_calls.call(node, request, timeout).await.ok()?)) });
    join_all(calls).await.into_iter().flatten().collect()
}
