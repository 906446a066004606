//! The endpoint of a replica that openraft runs, behind its vote guard.

use std::sync::Arc;

use futures::StreamExt;
use futures::stream::BoxStream;
use openraft::Raft;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::storage::{RaftStateMachine, Snapshot};
use raft_log::type_config::{SnapshotMeta, TypeConfig, Vote};

use super::endpoint::Endpoint;
use super::snapshot_files::SnapshotFiles;
use super::vote_guard::VoteGuard;

/// The endpoint of a replica.
pub struct RaftEndpoint<SM>
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = SnapshotFiles>,
{
    raft: Raft<TypeConfig, SM>,
    guard: Arc<VoteGuard>,
}

impl<SM> RaftEndpoint<SM>
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = SnapshotFiles>,
{
    /// Creates the endpoint of a replica.
    pub fn new(raft: Raft<TypeConfig, SM>, guard: Arc<VoteGuard>) -> Self {
        Self { raft, guard }
    }

    async fn stored_vote(&self) -> Result<Vote, String> {
        self.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(|fatal| fatal.to_string())
    }

    /// Rejects a vote request that Raft must not see. Like any other rejection, it tells the candidate about a
    /// higher term or a longer log.
    pub async fn not_granted(&self) -> Result<VoteResponse<TypeConfig>, String> {
        let state =
            self.raft.with_raft_state(|state| (*state.vote_ref(), state.log_ids.last().copied())).await;
        let (vote, last) = state.map_err(|fatal| fatal.to_string())?;
        Ok(VoteResponse::new(vote, last, false))
    }

    async fn end_guard_by_transfer(&self, from_leader: &Vote) -> Result<(), String> {
        if self.guard.is_active() {
            self.guard.end_by_transfer(from_leader, &self.stored_vote().await?);
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl<SM> Endpoint for RaftEndpoint<SM>
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = SnapshotFiles>,
{
    fn append_stream(
        &self,
        input: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
    ) -> BoxStream<'static, Result<AppendResult<TypeConfig>, String>> {
        self.raft.stream_append(input).map(|result| result.map_err(|fatal| fatal.to_string())).boxed()
    }

    async fn append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, String> {
        // The same as a stream with one append, but without openraft's task for a stream.
        self.raft.append_entries(request).await.map_err(|error| error.to_string())
    }

    async fn vote(&self, request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, String> {
        if let Some(from_leader) = &request.leadership_transfer_from {
            self.end_guard_by_transfer(from_leader).await?;
        }
        if self.guard.is_active() {
            return self.not_granted().await;
        }
        self.raft.vote(request).await.map_err(|error| error.to_string())
    }

    async fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, String> {
        if self.guard.is_active() {
            return self.not_granted().await;
        }
        self.raft.pre_vote(request).await.map_err(|error| error.to_string())
    }

    async fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Result<TransferLeaderResponse<TypeConfig>, String> {
        self.end_guard_by_transfer(request.from_leader()).await?;
        let answer =
            self.raft.handle_transfer_leader(request.clone()).await.map_err(|fatal| fatal.to_string())?;
        // openraft waits for the entries that the chosen replica is still missing. They also bring
        // the leader's vote, if it was not stored yet.
        if answer.is_ok() {
            self.end_guard_by_transfer(request.from_leader()).await?;
        }
        Ok(answer)
    }

    async fn install_snapshot(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        files: SnapshotFiles,
    ) -> Result<Vote, String> {
        let installed = self.raft.install_full_snapshot(vote, Snapshot { meta, snapshot: files }).await;
        installed.map(|answer| answer.vote).map_err(|fatal| fatal.to_string())
    }
}
