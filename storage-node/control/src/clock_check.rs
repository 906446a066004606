//! Clock check at startup. A node compares its clock with the other nodes before it can become
//! leader of anything, because wrong timestamps cannot be corrected afterwards.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future;
use internal::{ClockRequest, ClockResponse};
use meta::reports::common_clock;
use prost::Message as _;
use runtime::seams::clock;

use super::meta_client::MetaClient;
use super::node_calls::NodeCall as _;
use super::node_clock::NodeClock;

/// Nodes that have not responded within this time are skipped.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(200);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Compares clocks until the node's clock agrees with the others, here or in a response of the
/// metadata leader. A cluster of one node has nothing to compare with.
pub async fn confirm_clock(meta_client: Arc<MetaClient>, clocks: NodeClock) {
    while clocks.agreed_ms().is_none() {
        let addresses = meta_client.candidates();
        let began = clock::now();
        let responses =
            future::join_all(addresses.iter().map(|address| request_time(&meta_client, address))).await;
        let times: Vec<(u64, u64)> =
            responses.into_iter().flatten().map(|response| (response.wall_ms, response.agreed_ms)).collect();
        if !times.is_empty() {
            let own = (clocks.wall_ms(), 0);
            let took_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
            clocks.check_skew(common_clock(times.into_iter().chain([own])).unwrap_or(0), took_ms);
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn request_time(meta_client: &MetaClient, address: &str) -> Option<ClockResponse> {
    let call = meta_client.call_at(address, ClockRequest::NAME, Bytes::new(), REQUEST_TIMEOUT);
    let reply = tokio::time::timeout(REQUEST_TIMEOUT, call).await.ok()?.ok()?;
    ClockResponse::decode(reply.response).ok().filter(|times| times.wall_ms > 0)
}
