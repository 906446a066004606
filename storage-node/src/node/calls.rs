//! The table of the requests that concern a single node, with their handlers.

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use placement::NodeId;
use proto::failure;
use proto::internal::{
    AwaitMessagesRequest, BecomeOnlyVoterRequest, BecomeOnlyVoterResponse, ClockRequest, ClockResponse,
    CompactRangeRequest, CopyMetricsRequest, DeliverMessagesRequest, DeliverMessagesResponse,
    DigestRangeRequest, DigestRangeResponse, DigestRef, EndDigestRequest, FindScriptRequest,
    FindScriptResponse, FlushScriptsRequest, HoldWritesRequest, HoldWritesResponse, InventoryRequest,
    InventoryResponse, KeepDifferencesRequest, ListClientsRequest, ListClientsResponse,
    ListSubscriptionsRequest, ListSubscriptionsResponse, MetricsRequest, MetricsResponse, PinStateRequest,
    PinStateResponse, ReportSubscribersRequest, ReportSubscribersResponse, ResetSlowLogRequest,
    SaveBucketsRequest, SaveBucketsResponse, SaveChangesRequest, SaveChangesResponse, VerifyFileRequest,
    VerifyFileResponse,
};
use proto::v1::{
    CheckBackupStoreRequest, CheckBackupStoreResponse, CompactNodeResponse, ListSlowOperationsRequest,
    ListSlowOperationsResponse, TopRequest, TopResponse, TransferLeadersRequest, TransferLeadersResponse,
};

use super::LEADER_TRANSFER_TIMEOUT;
use super::wait_sampler::WaitSampler;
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
pub type ClientList = OnceLock<Box<dyn Fn(&ListClientsRequest) -> ListClientsResponse + Send + Sync>>;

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
    pub waits: Arc<WaitSampler>,
    pub clocks: NodeClock,
}

macro_rules! node_calls {
    ($($request:ident -> $response:ty: |$node:ident, $call:pat_param| $handler:expr;)*) => {
        $(impl NodeCall for $request {
            type Response = $response;
            const NAME: &'static str = concat!("Node/", stringify!($request));
        })*

        impl Dispatch for Handlers {
            fn dispatch(&self, name: &str, request: Bytes) -> Option<RunningCall<'_>> {
                match name {
                    $($request::NAME => {
                        let $node = self;
                        Some(handle::<$request, $response, _>(request, |$call| async move { $handler }))
                    })*
                    _ => None,
                }
            }
        }
    };
}

node_calls! {
    HoldWritesRequest -> HoldWritesResponse: |node, call| node.saver.hold_writes(call).await;
    PinStateRequest -> PinStateResponse: |node, call| node.saver.pin_state(call).await;
    SaveBucketsRequest -> SaveBucketsResponse: |node, call| node.saver.save_buckets(call).await;
    SaveChangesRequest -> SaveChangesResponse: |node, call| node.saver.save_changes(call).await;
    CheckBackupStoreRequest -> CheckBackupStoreResponse: |node, call| node.saver.check_store(call).await;
    CompactRangeRequest -> CompactNodeResponse: |node, call| node.compactor.compact(call).await;
    VerifyFileRequest -> VerifyFileResponse: |node, call| node.scrub.verify_file(call).await;
    DigestRef -> (): |node, call| node.scrub.start_digest(call).await;
    DigestRangeRequest -> DigestRangeResponse: |node, call| node.scrub.digest_range(call).await;
    KeepDifferencesRequest -> (): |node, call| node.scrub.keep_differences(call).await;
    EndDigestRequest -> (): |node, call| {
        node.scrub.end_digest(call);
        Ok(())
    };
    BecomeOnlyVoterRequest -> BecomeOnlyVoterResponse: |node, call| node.groups.become_only_voter(call).await;
    InventoryRequest -> InventoryResponse: |node, _| meta_recovery::inventory(&node.groups, &node.folder).await;
    MetricsRequest -> MetricsResponse: |node, call| Ok(node.history.read(call).await);
    CopyMetricsRequest -> (): |node, call| {
        node.history.add_copy(&call.node, &call.step.unwrap_or_default());
        Ok(())
    };
    TopRequest -> TopResponse: |node, call| Ok(node.waits.top(&call));
    ListSlowOperationsRequest -> ListSlowOperationsResponse:
        |node, _| Ok(ListSlowOperationsResponse { operations: node.slow.recent(), missing_nodes: Vec::new() });
    ResetSlowLogRequest -> (): |node, _| {
        node.slow.reset_commands();
        Ok(())
    };
    DeliverMessagesRequest -> DeliverMessagesResponse: |node, call| {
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
    ReportSubscribersRequest -> ReportSubscribersResponse: |node, call| Ok(node.channels.remote.receive(call));
    ListSubscriptionsRequest -> ListSubscriptionsResponse: |node, call| Ok(node.channels.list(&call).await);
    ListClientsRequest -> ListClientsResponse:
        |node, call| Ok(node.client_list.get().map_or_default(|list| list(&call)));
    FindScriptRequest -> FindScriptResponse:
        |node, call| Ok(FindScriptResponse { source: node.scripts.source(&call.user, &call.digest) });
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
