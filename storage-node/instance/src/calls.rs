//! The table of the requests that concern a single node, with their handlers.

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};

use backup::Saver;
use bytes::Bytes;
use control::identity::DataFolder;
use control::node_calls::{Dispatch, NodeCall, RunningCall, handle};
use control::node_clock::NodeClock;
use internal::{
    AwaitMessagesRequest, BecomeOnlyVoterRequest, ClockRequest, ClockResponse, CompactRangeRequest,
    CopyMetricsRequest, DeliverMessagesRequest, DigestRangeRequest, DigestRef, EndDigestRequest,
    FindScriptRequest, FindScriptResponse, FlushScriptsRequest, HoldWritesRequest, InventoryRequest,
    KeepDifferencesRequest, ListClientsRequest, ListClientsResponse, ListSubscriptionsRequest,
    MetricsRequest, PinStateRequest, ReportSubscribersRequest, ResetSlowLogRequest, SaveBucketsRequest,
    SaveChangesRequest, VerifyFileRequest,
};
use placement::NodeId;
use proto::failure;
use proto::v1::{
    CheckBackupStoreRequest, ListSlowOperationsRequest, ListSlowOperationsResponse, TopRequest,
    TransferLeadersRequest, TransferLeadersResponse,
};
use pub_sub::{Channels, CommittedMessages};
use raft::Groups;
use repair::meta_recovery;
use repair::scrub::NodeScrub;
use router::scripts::Scripts;
use runtime::observability::history::History;
use runtime::observability::slow::SlowOperations;

use super::LEADER_TRANSFER_TIMEOUT;
use super::wait_sampler::WaitSampler;
use crate::cluster_admin::compaction::Compactor;

/// Lists the Redis connections of this node. It is not set without a Redis listener.
pub(crate) type ClientList = OnceLock<Box<dyn Fn(&ListClientsRequest) -> ListClientsResponse + Send + Sync>>;

/// The parts of this node that execute such requests.
pub(crate) struct Handlers {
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
    ($($request:ident: |$node:ident, $call:pat_param| $handler:expr;)*) => {
        impl Dispatch for Handlers {
            fn dispatch(&self, name: &str, request: Bytes) -> Option<RunningCall<'_>> {
                match name {
                    $($request::NAME => {
                        type Response = <$request as NodeCall>::Response;
                        let $node = self;
                        Some(handle::<$request, Response, _>(request, |$call| async move { $handler }))
                    })*
                    _ => None,
                }
            }
        }
    };
}

node_calls! {
    HoldWritesRequest: |node, call| node.saver.hold_writes(call).await;
    PinStateRequest: |node, call| node.saver.pin_state(call).await;
    SaveBucketsRequest: |node, call| node.saver.save_buckets(call).await;
    SaveChangesRequest: |node, call| node.saver.save_changes(call).await;
    CheckBackupStoreRequest: |node, call| node.saver.check_store(call).await;
    CompactRangeRequest: |node, call| node.compactor.compact(call).await;
    VerifyFileRequest: |node, call| node.scrub.verify_file(call).await;
    DigestRef: |node, call| node.scrub.start_digest(call).await;
    DigestRangeRequest: |node, call| node.scrub.digest_range(call).await;
    KeepDifferencesRequest: |node, call| node.scrub.keep_differences(call).await;
    EndDigestRequest: |node, call| {
        node.scrub.end_digest(call);
        Ok(())
    };
    BecomeOnlyVoterRequest: |node, call| node.groups.become_only_voter(call).await;
    InventoryRequest: |node, _| meta_recovery::inventory(&node.groups, &node.folder).await;
    MetricsRequest: |node, call| Ok(node.history.read(call).await);
    CopyMetricsRequest: |node, call| {
        node.history.add_copy(&call.node, &call.step.unwrap_or_default());
        Ok(())
    };
    TopRequest: |node, call| Ok(node.waits.top(&call));
    ListSlowOperationsRequest:
        |node, _| Ok(ListSlowOperationsResponse { operations: node.slow.recent(), missing_nodes: Vec::new() });
    ResetSlowLogRequest: |node, _| {
        node.slow.reset_commands();
        Ok(())
    };
    DeliverMessagesRequest: |node, call| {
        if NodeId::from_bytes(&call.node) == Some(node.id) {
            Ok(node.channels.receive(&call).await)
        } else {
            Err(failure::invalid("the messages are for another node"))
        }
    };
    AwaitMessagesRequest: |node, call| {
        node.committed_messages.await_delivery(&call).await;
        Ok(())
    };
    ReportSubscribersRequest: |node, call| Ok(node.channels.remote.receive(call));
    ListSubscriptionsRequest: |node, call| Ok(node.channels.list(&call).await);
    ListClientsRequest:
        |node, call| Ok(node.client_list.get().map_or_default(|list| list(&call)));
    FindScriptRequest:
        |node, call| Ok(FindScriptResponse { source: node.scripts.source(&call.user, &call.digest) });
    FlushScriptsRequest: |node, call| {
        node.scripts.flush_local(&call.user);
        Ok(())
    };
    ClockRequest: |node, _| {
        Ok(ClockResponse { wall_ms: node.clocks.wall_ms(), agreed_ms: node.clocks.agreed_ms().unwrap_or(0) })
    };
    TransferLeadersRequest: |node, _| {
        let (transferred, left) = node.groups.hand_over_all(&HashSet::new(), LEADER_TRANSFER_TIMEOUT).await;
        Ok(TransferLeadersResponse { transferred: transferred as u64, left: left as u64 })
    };
}
