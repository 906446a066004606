//! Forwards operations to the node that is the leader of their partition.

use std::sync::Arc;
use std::time::Duration;

use internal::message::Body;
use internal::{ForwardRequest, ForwardResponse};
use placement::NodeId;

use super::connection::ConnectionKind;
use super::peer_stream::CallError;
use super::peers::{NO_ROUTE, Peers};

/// Why a forwarded operation has no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ForwardError {
    /// The operation did not reach the other node. It can be retried on another one.
    #[error("the operation could not be sent to node {node}: {why}")]
    NotSent {
        /// The other node.
        node: NodeId,
        why: String,
    },
    /// The operation may have been executed.
    #[error("the operation was sent to node {node}, but there was no response: {why}")]
    Unknown {
        /// The other node.
        node: NodeId,
        why: String,
    },
}

/// Executes the operations that other nodes forward. Many run at the same time, up to a limit.
#[tonic::async_trait]
pub trait ForwardHandler: Send + Sync + 'static {
    /// The result. Failures are part of it.
    async fn operate(&self, request: ForwardRequest) -> ForwardResponse;
}

impl Peers {
    /// Has another node execute an operation, within the request's timeout.
    pub async fn forward(
        self: &Arc<Self>,
        node: NodeId,
        request: ForwardRequest,
    ) -> Result<ForwardResponse, ForwardError> {
        let limit = Duration::from_millis(request.timeout_ms);
        let peer = self.peer(node);
        let call = peer.connection(ConnectionKind::Operations).call(NO_ROUTE, Body::Forward(request));
        match tokio::time::timeout(limit, call).await {
            Ok(Ok(Body::ForwardResponse(answer))) => Ok(answer),
            Ok(Ok(_)) => Err(ForwardError::Unknown { node, why: "unexpected kind of response".to_owned() }),
            Ok(Err(CallError::NotSent(why) | CallError::Rejected(why))) => {
                Err(ForwardError::NotSent { node, why })
            }
            Ok(Err(CallError::Unknown(why))) => Err(ForwardError::Unknown { node, why }),
            Err(_) => Err(ForwardError::Unknown { node, why: format!("no response within {limit:?}") }),
        }
    }
}
