//! The endpoint of a replica that may hibernate and has a minimum log index.

use std::sync::Arc;

use futures::StreamExt;
use futures::stream::BoxStream;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};

use super::Hibernation;
use crate::raft::min_log_index::MinLogIndex;
use crate::raft::network::endpoint::Endpoint;
use crate::raft::network::snapshot_files::SnapshotFiles;
use crate::raft::type_config::{LogId, SnapshotMeta, TypeConfig, Vote};

/// Wakes the replica when a message arrives, and lets it hibernate at the request of its leader.
/// Rejects entries and snapshots as [`MinLogIndex`] says.
///
/// A message wakes a follower only after it is processed, and a pre-vote does not wake it. During
/// hibernation the follower has received no heartbeats. If its election timer ran again before
/// that, it would start an election against its leader or the candidate at once.
pub struct HibernationEndpoint<E> {
    inner: E,
    min_index: Arc<MinLogIndex>,
    hibernation: Arc<Hibernation>,
}

impl<E: Endpoint> HibernationEndpoint<E> {
    /// Wraps the endpoint of an awake replica.
    pub fn new(inner: E, min_index: MinLogIndex, hibernation: Arc<Hibernation>) -> Self {
        Self { inner, min_index: Arc::new(min_index), hibernation }
    }

    /// The rejection of a vote request while the leader hibernates and its node responds. If this
    /// replica is the leader, it renews the hibernation. None if the request must be processed.
    ///
    /// Vote requests do not count as use of the group. On a busy node, late heartbeats cause many of
    /// them, and they would keep all groups awake.
    async fn rejection(
        &self,
        request: &VoteRequest<TypeConfig>,
    ) -> Option<Result<VoteResponse<TypeConfig>, String>> {
        if request.leadership_transfer_from.is_some()
            || !self.hibernation.rejects_votes_for(request.vote.leader_id().voted_for)
        {
            return None;
        }
        self.hibernation.renew_soon();
        let state = self
            .hibernation
            .raft
            .with_raft_state(|state| (*state.vote_ref(), state.log_ids.last().copied()))
            .await;
        Some(match state {
            Ok((vote, last)) => Ok(VoteResponse::new(vote, last, false)),
            Err(fatal) => Err(fatal.to_string()),
        })
    }
}

#[tonic::async_trait]
impl<E: Endpoint> Endpoint for HibernationEndpoint<E> {
    fn append_stream(
        &self,
        input: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
    ) -> BoxStream<'static, Result<AppendResult<TypeConfig>, String>> {
        let hibernation = Arc::clone(&self.hibernation);
        let results = self.min_index.append_stream(&self.inner, input);
        results.inspect(move |_| hibernation.record_append()).boxed()
    }

    async fn append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, String> {
        let result = match self.min_index.check_entries(&request) {
            Ok(()) => self.inner.append(request).await,
            Err(rejection) => Err(rejection),
        };
        self.hibernation.record_append();
        result
    }

    async fn vote(&self, request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, String> {
        match self.rejection(&request).await {
            Some(rejection) => rejection,
            None => {
                let response = self.inner.vote(request).await;
                self.hibernation.wake();
                response
            }
        }
    }

    async fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, String> {
        match self.rejection(&request).await {
            Some(rejection) => rejection,
            None => {
                let response = self.inner.pre_vote(request).await;
                if response.as_ref().is_ok_and(|response| response.vote_granted) {
                    self.hibernation.log_pre_vote();
                }
                response
            }
        }
    }

    async fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Result<TransferLeaderResponse<TypeConfig>, String> {
        self.hibernation.record_transfer(request.from_leader().leader_id().term);
        let is_candidate = *request.to_node_id() == self.hibernation.replica.0;
        let response = self.inner.transfer_leader(request).await;
        if is_candidate {
            self.hibernation.touch();
        }
        response
    }

    async fn install_snapshot(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        files: SnapshotFiles,
    ) -> Result<Vote, String> {
        self.min_index.check_snapshot(&meta, &files).await?;
        let response = self.inner.install_snapshot(vote, meta, files).await;
        self.hibernation.touch();
        response
    }

    async fn hibernate(&self, vote: Vote, last: LogId) -> Result<bool, String> {
        self.hibernation.hibernate_as_follower(vote, last).await
    }
}
