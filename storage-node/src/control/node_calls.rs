//! Requests to single nodes, this one included. Most are sent by the metadata leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use placement::NodeId;
use prost::Message;
use proto::failure;
use proto::v1::Failure;

use super::meta_client::MetaClient;

/// A request to a single node. Only the table in `node/calls.rs` implements it, together with its handler.
pub trait NodeCall: Message {
    type Response: Message + Default;
    const NAME: &'static str;
}

/// A running call, with the encoded response as its result. It is boxed, so that the handler is compiled
/// only once: see docs/internals/decisions/0002.
pub type RunningCall<'a> = BoxFuture<'a, Result<Bytes, Failure>>;

/// Executes encoded requests.
pub trait Dispatch: Send + Sync {
    /// None: the name is unknown.
    fn dispatch(&self, name: &str, request: Bytes) -> Option<RunningCall<'_>>;
}

/// Sends requests to single nodes.
pub struct NodeCalls {
    pub node: NodeId,
    pub meta_client: Arc<MetaClient>,
    /// Executes the requests to this node.
    pub local: Arc<dyn Dispatch>,
}

impl NodeCalls {
    /// Sends a request to a node, and waits for its response. Any failure can mean that the node has
    /// executed the request.
    pub async fn call<C: NodeCall>(
        &self,
        node: NodeId,
        request: &C,
        timeout: Duration,
    ) -> Result<C::Response, Failure> {
        decode(C::NAME, self.send(node, C::NAME, request.encode_to_vec().into(), timeout).await?)
    }

    async fn send(
        &self,
        node: NodeId,
        name: &str,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, Failure> {
        if node == self.node {
            let call = self.local.dispatch(name, request).ok_or_else(|| unknown_call(name))?;
            let is_late = |_| failure::retry_after("this node did not respond in time", 500);
            return tokio::time::timeout(timeout, call).await.map_err(is_late)?;
        }
        let unreachable = |why: &dyn std::fmt::Debug| {
            failure::retry_after(format!("node {node} does not respond: {why:?}"), 500)
        };
        let address = self.meta_client.peer_address(node);
        let address = address.ok_or_else(|| unreachable(&"its address is unknown"))?;
        let call = self.meta_client.call_at(&address, name, request, timeout).await;
        let response = call.map_err(|error| unreachable(&error))?;
        response.failure.map_or(Ok(response.response), Err)
    }
}

/// Decodes a request, and encodes the response.
pub fn handle<'a, Q: Message + Default, A: Message, F>(
    request: Bytes,
    handler: impl FnOnce(Q) -> F,
) -> RunningCall<'a>
where
    F: Future<Output = Result<A, Failure>> + Send + 'a,
{
    let call = Q::decode(request).map(handler).map_err(|error| failure::invalid(error.to_string()));
    Box::pin(async move { Ok(call?.await?.encode_to_vec().into()) })
}

pub fn decode<A: Message + Default>(name: &str, response: Bytes) -> Result<A, Failure> {
    A::decode(response)
        .map_err(|error| failure::internal(format!("cannot decode the response to {name}: {error}")))
}

pub fn unknown_call(name: &str) -> Failure {
    let message = format!("this node runs an older release that does not support the call {name}");
    Failure::new(proto::Code::Unimplemented, message, None)
}
