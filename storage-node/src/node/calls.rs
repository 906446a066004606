//! The table of the requests that concern a single node, with their handlers.

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use placement::NodeId;
use proto::failure;
use proto::v1::{self, ClockResponse, ListSlowOperationsResponse, TransferLeadersResponse};

use super::LEADER_TRANSFER_TIMEOUT;
use crate::admin::compaction::Compactor;
use crate::backup::Saver;
use crate::control::identity::DataFolder;
use crate::control::node_calls::{Dispatch, NodeCall, RunningCall, handle};
use crate::control::node_clock::NodeClock;
use crate::observability::history::History;
use crate::observability::slow::SlowOperations;
use crate::pub_sub::{Channels, CommittedMessages};
use crate::raft::Groups;
use crate::repair::meta_recovery;
use crate::repair::scrub::NodeScrub;
use crate::scripts::Scripts;

/// Lists the Redis connections of this node. It is not set without a Redis listener.
pub type ClientList = OnceLock<Box<dyn Fn(&v1::ListClientsRequest) -> v1::ListClientsResponse + Send + Sync>>;

/// The parts of this node that execute such requests.
pub struct Handlers {
    pub id: NodeId,
    pub channels: Arc<Channels>,
    pub committed_messages: Arc<CommittedMessages>,
    pub client_list: Arc<ClientList>,
    pub groups: Arc<Groups>,
    pub folder: Arc<DataFolder>,
    pub saver: Arc<Saver>,
    pub compactor: Compactor,
    pub scrub: NodeScrub,
    pub scripts: Arc<Scripts>,
    pub history: Arc<History>,
    pub slow: Arc<SlowOperations>,
    pub clocks: NodeClock,
}

macro_rules! node_calls {
    ($($request:ident -> $response:ty: |$node:ident, $call:pat_param| $handler:expr;)*) => {
        $(impl NodeCall for v1::$request {
            type Response = $response;
            const NAME: &'static str = concat!("Node/", stringify!($request));
        })*

        impl Dispatch for Handlers {
            fn dispatch(&self, name: &str, request: Bytes) -> Option<RunningCall<'_>> {
                match name {
                    $(v1::$request::NAME => {
                        let $node = self;
                        Some(handle::<v1::$request, $response, _>(request, |$call| async move { $handler }))
                    })*
                    _ => None,
                }
            }
        }
    };
}

node_calls! {
    HoldWritesRequest -> v1::HoldWritesResponse: |node, call| node.saver.hold_writes(call).await;
    PinStateRequest -> v1::PinStateResponse: |node, call| node.saver.pin_state(call).await;
    SaveBucketsRequest -> v1::SaveBucketsResponse: |node, call| node.saver.save_buckets(call).await;
    SaveChangesRequest -> v1::SaveChangesResponse: |node, call| node.saver.save_changes(call).await;
    CheckBackupStoreRequest -> v1::CheckBackupStoreResponse: |node, call| node.saver.check_store(call).await;
    CompactRangeRequest -> v1::CompactNodeResponse: |node, call| node.compactor.compact(call).await;
    VerifyFileRequest -> v1::VerifyFileResponse: |node, call| node.scrub.verify_file(call).await;
    DigestRef -> (): |node, call| node.scrub.start_digest(call).await;
    DigestRangeRequest -> v1::DigestRangeResponse: |node, call| node.scrub.digest_range(call).await;
    KeepDifferencesRequest -> (): |node, call| node.scrub.keep_differences(call).await;
    EndDigestRequest -> (): |node, call| {
        node.scrub.end_digest(call);
        Ok(())
    };
    BecomeOnlyVoterRequest -> v1::BecomeOnlyVoterResponse: |node, call| node.groups.become_only_voter(call).await;
    InventoryRequest -> v1::InventoryResponse: |node, _| meta_recovery::inventory(&node.groups, &node.folder).await;
    MetricsRequest -> v1::MetricsResponse: |node, call| Ok(node.history.read(call).await);
    ListSlowOperationsRequest -> ListSlowOperationsResponse:
        |node, _| Ok(ListSlowOperationsResponse { operations: node.slow.recent(), missing_nodes: Vec::new() });
    ResetSlowLogRequest -> (): |node, _| {
        node.slow.reset_commands();
        Ok(())
    };
    DeliverMessagesRequest -> v1::DeliverMessagesResponse: |node, call| {
        if NodeId::from_bytes(&call.node) == Some(node.id) {
            Ok(node.channels.receive(&call).await)
        } else {
            Err(failure::invalid("the messages are for another node"))
        }
    };
    AwaitMessagesRequest -> (): |node, call| {
        node.committed_messages.await_delivery(&call).await;
        Ok(())
    };
    ReportSubscribersRequest -> v1::ReportSubscribersResponse: |node, call| Ok(node.channels.remote.receive(call));
    ListSubscriptionsRequest -> v1::ListSubscriptionsResponse: |node, call| Ok(node.channels.list(&call).await);
    ListClientsRequest -> v1::ListClientsResponse:
        |node, call| Ok(node.client_list.get().map(|list| list(&call)).unwrap_or_default());
    FindScriptRequest -> v1::FindScriptResponse:
        |node, call| Ok(v1::FindScriptResponse { source: node.scripts.source(&call.user, &call.digest) });
    FlushScriptsRequest -> (): |node, call| {
        node.scripts.flush_local(&call.user);
        Ok(())
    };
    ClockRequest -> ClockResponse: |node, _| {
        Ok(ClockResponse { wall_ms: node.clocks.wall_ms(), agreed_ms: node.clocks.agreed_ms().unwrap_or(0) })
    };
    TransferLeadersRequest -> TransferLeadersResponse: |node, _| {
        let (transferred, left) = node.groups.hand_over_all(&HashSet::new(), LEADER_TRANSFER_TIMEOUT).await;
        Ok(TransferLeadersResponse { transferred: transferred as u64, left: left as u64 })
    };
}
