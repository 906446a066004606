//! Requests to single nodes, this one included. Most are sent by the metadata leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use placement::NodeId;
use prost::Message;
use proto::failure;
use proto::v1::{self, Failure, Reason};

use super::meta_client::{CallError, MetaClient};

/// A request to a single node. Its handler is in `instance/src/calls.rs`.
pub trait NodeCall: Message {
    type Response: Message + Default;
    const NAME: &'static str;
}

macro_rules! node_calls {
    ($($module:ident::$request:ident -> $response:ty;)*) => {$(
        impl NodeCall for $module::$request {
            type Response = $response;
            const NAME: &'static str = concat!("Node/", stringify!($request));
        }
    )*};
}

node_calls! {
    internal::HoldWritesRequest -> internal::HoldWritesResponse;
    internal::PinStateRequest -> internal::PinStateResponse;
    internal::SaveBucketsRequest -> internal::SaveBucketsResponse;
    internal::SaveChangesRequest -> internal::SaveChangesResponse;
    v1::CheckBackupStoreRequest -> v1::CheckBackupStoreResponse;
    internal::CompactRangeRequest -> v1::CompactNodeResponse;
    internal::VerifyFileRequest -> internal::VerifyFileResponse;
    internal::DigestRef -> ();
    internal::DigestRangeRequest -> internal::DigestRangeResponse;
    internal::KeepDifferencesRequest -> ();
    internal::EndDigestRequest -> ();
    internal::BecomeOnlyVoterRequest -> internal::BecomeOnlyVoterResponse;
    internal::InventoryRequest -> internal::InventoryResponse;
    internal::MetricsRequest -> internal::MetricsResponse;
    internal::CopyMetricsRequest -> ();
    v1::TopRequest -> v1::TopResponse;
    internal::ResetSlowLogRequest -> ();
    internal::DeliverMessagesRequest -> internal::DeliverMessagesResponse;
    internal::AwaitMessagesRequest -> ();
    internal::ReportSubscribersRequest -> internal::ReportSubscribersResponse;
    internal::ListSubscriptionsRequest -> internal::ListSubscriptionsResponse;
    internal::FlushScriptsRequest -> ();
    internal::ClockRequest -> internal::ClockResponse;
    v1::TransferLeadersRequest -> v1::TransferLeadersResponse;
    v1::ListSlowOperationsRequest -> v1::ListSlowOperationsResponse;
    internal::ListClientsRequest -> internal::ListClientsResponse;
    internal::FindScriptRequest -> internal::FindScriptResponse;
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
    /// Sends a request to a node, and waits for its response. Without one, the outcome is unknown.
    pub async fn call<C: NodeCall>(
        &self,
        node: NodeId,
        request: &C,
        timeout: Duration,
    ) -> Result<C::Response, Failure> {
        decode(C::NAME, self.send(node, C::NAME, request.encode_to_vec().into(), timeout).await?)
    }

    /// The same for another node that the map of this one may not list.
    pub async fn call_at<C: NodeCall>(
        &self,
        node: NodeId,
        address: &str,
        request: &C,
        timeout: Duration,
    ) -> Result<C::Response, Failure> {
        decode(C::NAME, self.send_to(node, address, C::NAME, request.encode_to_vec().into(), timeout).await?)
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
            let is_late = |_| Failure::new(Reason::Incomplete, "this node did not respond in time");
            return tokio::time::timeout(timeout, call).await.map_err(is_late)?;
        }
        let address = self.meta_client.peer_address(node);
        let address = address.ok_or_else(|| unreachable(node, &"its address is unknown"))?;
        self.send_to(node, &address, name, request, timeout).await
    }

    async fn send_to(
        &self,
        node: NodeId,
        address: &str,
        name: &str,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, Failure> {
        let call = self.meta_client.call_at(address, name, request, timeout).await;
        let response = call.map_err(|error| match error {
            CallError::NotSent(why) => unreachable(node, &why),
            CallError::Status(status) => Failure::new(
                Reason::Incomplete,
                format!("node {node} does not respond: {}", status.message()),
            ),
        })?;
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
    Failure::new(Reason::NotSupported, message)
}

fn unreachable(node: NodeId, why: &dyn std::fmt::Debug) -> Failure {
    Failure::new(Reason::NodeUnreachable, format!("node {node} does not respond: {why:?}"))
}

#[cfg(test)]
mod tests {
    use raft::testing::host::Host;

    use super::*;
    use crate::meta_client::tests::client_of;

    struct HangingNode;

    impl Dispatch for HangingNode {
        fn dispatch(&self, _: &str, _: Bytes) -> Option<RunningCall<'_>> {
            Some(Box::pin(std::future::pending()))
        }
    }

    #[tokio::test]
    async fn only_a_call_that_was_not_sent_has_certainly_done_nothing() {
        let host = Host::start(1, &Arc::default()).await;
        let meta_client = client_of(&host, Vec::new());
        let calls = NodeCalls { node: host.node.id, meta_client, local: Arc::new(HangingNode) };
        let late = calls.send(host.node.id, "Call", Bytes::new(), Duration::ZERO).await.unwrap_err();
        assert!(late.is_unknown(), "{late:?}");
        let stranger = NodeId::from_bytes(&[9; 16]).unwrap();
        let not_sent = calls.send(stranger, "Call", Bytes::new(), Duration::ZERO).await.unwrap_err();
        assert!(not_sent.is_transient(), "{not_sent:?}");
        host.stop().await;
    }
}
