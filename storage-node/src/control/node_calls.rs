//! Requests to single nodes, this one included. Most are sent by the metadata leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use placement::NodeId;
use prost::Message;
use proto::failure;
use proto::v1::{Failure, ListSlowOperationsRequest, ListSlowOperationsResponse};

use super::meta_client::MetaClient;
use crate::admin::compaction::Compactor;
use crate::backup::Saver;
use crate::observability::history::History;
use crate::observability::slow::SlowOperations;
use crate::raft::Groups;
use crate::repair::scrub::NodeScrub;

/// Sends requests to single nodes, and executes those for this node.
pub struct NodeCalls {
    /// This node.
    pub node: NodeId,
    /// Connections to other nodes.
    pub meta_client: Arc<MetaClient>,
    /// This node's replicas.
    pub groups: Arc<Groups>,
    /// Saves the data of this node in backups.
    pub saver: Arc<Saver>,
    /// Compacts the data of this node.
    pub compactor: Compactor,
    /// Verifies the data of this node.
    pub scrub: NodeScrub,
    /// The metrics of this node.
    pub history: Arc<History>,
    /// The slow operations that this node received.
    pub slow: Arc<SlowOperations>,
}

impl NodeCalls {
    /// Sends a request to a node, and waits for its response. Any failure can mean that the node has
    /// executed the request.
    pub async fn call<A: Message + Default>(
        &self,
        node: NodeId,
        method: &str,
        request: &impl Message,
        timeout: Duration,
    ) -> Result<A, Failure> {
        let request: Bytes = request.encode_to_vec().into();
        let response = if node == self.node {
            let unsupported = || failure::internal(format!("a node has no method {method}"));
            match tokio::time::timeout(timeout, self.execute(method, request)).await {
                Ok(response) => response.unwrap_or_else(|| Err(unsupported()))?,
                Err(_) => return Err(failure::retry_after("this node did not respond in time", 500)),
            }
        } else {
            let unreachable = |why: &dyn std::fmt::Debug| {
                failure::retry_after(format!("node {node} does not respond: {why:?}"), 500)
            };
            let address = self.meta_client.peer_address(node);
            let address = address.ok_or_else(|| unreachable(&"its address is unknown"))?;
            let call = self.meta_client.call_at(&address, method, request, timeout).await;
            let response = call.map_err(|error| unreachable(&error))?;
            match response.failure {
                Some(failure) => return Err(failure),
                None => response.response,
            }
        };
        A::decode(response).map_err(|error| failure::internal(format!("{method}: {error}")))
    }

    /// Executes a request to this node. None: this is no such method.
    pub fn execute<'a>(
        &'a self,
        method: &'a str,
        request: Bytes,
    ) -> BoxFuture<'a, Option<Result<Bytes, Failure>>> {
        Box::pin(async move {
            let Self { groups, saver, compactor, scrub, history, slow, .. } = self;
            Some(match method {
                "HoldWrites" => handle(request, |request| saver.hold_writes(request)).await,
                "PinState" => handle(request, |request| saver.pin_state(request)).await,
                "SaveBuckets" => handle(request, |request| saver.save_buckets(request)).await,
                "SaveChanges" => handle(request, |request| saver.save_changes(request)).await,
                "CheckStore" => handle(request, |request| saver.check_store(request)).await,
                "CompactRange" => handle(request, |request| compactor.compact(request)).await,
                "VerifyFile" => handle(request, |request| scrub.verify_file(request)).await,
                "StartDigest" => handle(request, |request| scrub.start_digest(request)).await,
                "DigestRange" => handle(request, |request| scrub.digest_range(request)).await,
                "KeepDifferences" => handle(request, |request| scrub.keep_differences(request)).await,
                "EndDigest" => {
                    handle(request, |request| async move {
                        scrub.end_digest(request);
                        Ok(())
                    })
                    .await
                }
                "Metrics" => handle(request, |request| async move { Ok(history.read(request).await) }).await,
                "SlowOperations" => {
                    let recent = |_: ListSlowOperationsRequest| async move {
                        let operations = slow.recent();
                        Ok(ListSlowOperationsResponse { operations, ..ListSlowOperationsResponse::default() })
                    };
                    handle(request, recent).await
                }
                "BecomeOnlyVoter" => handle(request, |request| groups.become_only_voter(request)).await,
                _ => return None,
            })
        })
    }
}

/// Decodes a request, and encodes the response.
pub(crate) async fn handle<Q, A, F>(request: Bytes, answer: impl FnOnce(Q) -> F) -> Result<Bytes, Failure>
where
    Q: Message + Default,
    A: Message,
    F: Future<Output = Result<A, Failure>>,
{
    let request = Q::decode(request).map_err(|error| failure::invalid(error.to_string()))?;
    answer(request).await.map(|answer| answer.encode_to_vec().into())
}
