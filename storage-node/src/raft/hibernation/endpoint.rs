//! The endpoint of a replica that may hibernate and has a minimum log index.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::StreamExt;
use futures::stream::BoxStream;
use openraft::raft::{
    AppendEntriesRequest, StreamAppendResult, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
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
/// A message from the leader wakes a follower only after it is processed. During hibernation the
/// follower has received no heartbeats. If its election timer ran again before that, it could start
/// an election against its leader.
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
        if request.leadership_transfer || !self.hibernation.rejects_votes() {
            self.hibernation.wake();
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
    ) -> BoxStream<'static, Result<StreamAppendResult<TypeConfig>, String>> {
        let hibernation = Arc::clone(&self.hibernation);
        let results = self.min_index.append_stream(&self.inner, input);
        results.inspect(move |_| hibernation.record_append()).boxed()
    }

    async fn append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<StreamAppendResult<TypeConfig>, String> {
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
            None => self.inner.vote(request).await,
        }
    }

    async fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, String> {
        match self.rejection(&request).await {
            Some(rejection) => rejection,
            None => self.inner.pre_vote(request).await,
        }
    }

    async fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Result<TransferLeaderResponse<TypeConfig>, String> {
        // If the transfer fails, the followers must elect a leader without further delay.
        self.hibernation.transferred_term.fetch_max(request.from_leader().leader_id().term, Ordering::SeqCst);
        self.hibernation.touch();
        self.inner.transfer_leader(request).await
    }

    async fn install_snapshot(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        files: SnapshotFiles,
    ) -> Result<Vote, String> {
        self.hibernation.touch();
        self.min_index.check_snapshot(&meta, &files).await?;
        self.inner.install_snapshot(vote, meta, files).await
    }

    async fn hibernate(&self, vote: Vote, last: LogId) -> Result<bool, String> {
        self.hibernation.hibernate_as_follower(vote, last).await
    }
}
