//! The interface through which peers reach local replicas.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use internal::SnapshotHead;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use raft_log::type_config::{SnapshotMeta, TypeConfig, Vote};

use super::snapshot_files::{ReceivedFiles, SnapshotFiles};

/// The replicas of this node.
pub trait Replicas: Send + Sync + 'static {
    /// The endpoint of a local replica. None if this node does not have the replica; the message is
    /// then rejected.
    fn endpoint(&self, group: u64, replica: u64) -> Option<Arc<dyn Endpoint>>;

    /// Records that a leader offers a snapshot. Returns whether the replica waits for one without running, because it
    /// has given up its state.
    fn record_offer(&self, _group: u64, _replica: u64) -> bool {
        false
    }

    /// Starts such a replica from a snapshot.
    fn start_from(
        self: Arc<Self>,
        _head: SnapshotHead,
        _files: ReceivedFiles,
    ) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(std::future::ready(Err("no replica waits for a snapshot".to_owned())))
    }
}

/// A local replica. If a method returns an error, the replica has stopped or failed.
#[tonic::async_trait]
pub trait Endpoint: Send + Sync + 'static {
    /// Processes a stream of appends, many of which may be in flight. Returns one result for each,
    /// in the same order. The stream ends after the first result that is not a success, or with the
    /// input.
    fn append_stream(
        &self,
        input: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
    ) -> BoxStream<'static, Result<AppendResult<TypeConfig>, String>>;

    /// Processes a single append: a heartbeat.
    async fn append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, String>;

    /// Processes a vote request.
    async fn vote(&self, request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, String>;

    /// Processes a pre-vote request.
    async fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, String>;

    /// Processes a leadership transfer, to this replica or to another.
    async fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Result<TransferLeaderResponse<TypeConfig>, String>;

    /// Installs a snapshot from the leader. Returns the replica's vote. If it is higher than the
    /// leader's vote, the sender was deposed and nothing was installed.
    async fn install_snapshot(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        files: SnapshotFiles,
    ) -> Result<Vote, String>;

    /// Starts or ends hibernation after a successful heartbeat. Returns whether the replica hibernates. The default is
    /// for replicas that cannot.
    fn set_hibernation(&self, _leader: Vote, _hibernate: bool) -> bool {
        false
    }
}
