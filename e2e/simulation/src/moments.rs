//! Takes the state of all partitions at one moment, as the metadata leader does for a backup. The delays
//! are longer, so that some holds end too early.

use std::time::Duration;

use bytes::Bytes;
use control::node_calls::NodeCalls;
use futures::future::join_all;
use internal::{BucketRun, HoldWritesRequest, HoldWritesResponse, PinStateRequest, PinStateResponse};
use placement::NodeId;
use proto::v1::Failure;
use runtime::seams::random;

use crate::bugs::Bug;

const HOLD_MS: u32 = 500;
const MAX_HOLD_DELAY_MS: u64 = 100;
const MAX_PIN_DELAY_MS: u64 = 600;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The pinned state of all nodes at one moment.
#[derive(Debug)]
pub struct Moment {
    pub id: Bytes,
    /// The buckets for which the state of a node counts.
    pub held: Vec<(NodeId, Vec<BucketRun>)>,
}

impl Moment {
    /// Holds the writes on all nodes, and then pins the state of those that have responded. The request
    /// may still reach the others, when it is too late.
    pub async fn take(calls: &NodeCalls, nodes: &[NodeId], bug: Option<Bug>) -> Self {
        let id = Bytes::copy_from_slice(random::uuid().as_bytes());
        let hold = &HoldWritesRequest { moment: id.clone(), hold_ms: HOLD_MS };
        let responses = join_all(nodes.iter().map(|node| async move {
            delay(MAX_HOLD_DELAY_MS).await;
            let response: Result<HoldWritesResponse, Failure> =
                calls.call(*node, hold, REQUEST_TIMEOUT).await;
            Some((*node, response.ok()?.held))
        }));
        let held: Vec<_> = responses.await.into_iter().flatten().collect();
        let pin = &PinStateRequest { moment: id.clone() };
        let responses = join_all(held.iter().map(|(node, _)| async move {
            delay(MAX_PIN_DELAY_MS).await;
            let response: Result<PinStateResponse, Failure> = calls.call(*node, pin, REQUEST_TIMEOUT).await;
            Some((*node, response.ok()?.held))
        }));
        let confirmed: Vec<_> = responses.await.into_iter().flatten().collect();
        Self { id, held: if bug == Some(Bug::UnconfirmedMoment) { held } else { confirmed } }
    }
}

async fn delay(max_ms: u64) {
    tokio::time::sleep(Duration::from_millis(random::between(0, max_ms))).await;
}
