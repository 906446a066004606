//! The endpoint of a replica, which tells its timers about each message.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::StreamExt;
use futures::stream::BoxStream;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use peer_network::endpoint::Endpoint;
use peer_network::raft_endpoint::RaftEndpoint;
use peer_network::snapshot_files::SnapshotFiles;
use raft_log::type_config::{SnapshotMeta, TypeConfig, Vote};
use runtime::seams::clock;

use super::policy::{self, Need};
use super::{Election, Timers};
use crate::min_log_index::MinLogIndex;
use crate::raft_state_machine::StateMachine;

/// Rejects vote requests while the replica relies on a leader. Rejects entries and snapshots as [`MinLogIndex`] says.
pub(crate) struct TimersEndpoint {
    inner: RaftEndpoint<StateMachine>,
    min_index: Arc<MinLogIndex>,
    timers: Arc<Timers>,
}

impl TimersEndpoint {
    pub(crate) fn new(
        inner: RaftEndpoint<StateMachine>,
        min_index: MinLogIndex,
        timers: Arc<Timers>,
    ) -> Self {
        Self { inner, min_index: Arc::new(min_index), timers }
    }
}

#[tonic::async_trait]
impl Endpoint for TimersEndpoint {
    fn append_stream(
        &self,
        input: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
    ) -> BoxStream<'static, Result<AppendResult<TypeConfig>, String>> {
        let timers = Arc::clone(&self.timers);
        let results = self.min_index.append_stream(&self.inner, input);
        results.inspect(move |result| timers.record_append(result)).boxed()
    }

    async fn append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, String> {
        self.min_index.check_entries(&request)?;
        let result = self.inner.append(request).await;
        self.timers.record_append(&result);
        result
    }

    async fn vote(&self, request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, String> {
        if !self.timers.admits(&request) {
            return self.inner.not_granted().await;
        }
        let response = self.inner.vote(request).await?;
        self.timers.record_message(|state, _| {
            if response.vote_granted {
                state.election = Election::Voted;
                state.claim = None;
                self.timers.hibernates.store(false, Ordering::Relaxed);
            }
        });
        Ok(response)
    }

    async fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, String> {
        if self.timers.admits(&request) {
            self.inner.pre_vote(request).await
        } else {
            self.inner.not_granted().await
        }
    }

    async fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Result<TransferLeaderResponse<TypeConfig>, String> {
        let term = request.from_leader().leader_id().term;
        self.timers.record_message(|state, now| {
            state.leader.transfer = state.leader.transfer.max(Some((term, now)));
            self.timers.hibernates.store(false, Ordering::Relaxed);
        });
        self.inner.transfer_leader(request).await
    }

    async fn install_snapshot(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        files: SnapshotFiles,
    ) -> Result<Vote, String> {
        self.min_index.check_snapshot(&meta, &files).await?;
        let own_vote = self.inner.install_snapshot(vote, meta, files).await?;
        if own_vote == vote {
            self.timers.record_leader_message();
        }
        Ok(own_vote)
    }

    fn set_hibernation(&self, leader: Vote, hibernate: bool) -> bool {
        let timers = &self.timers;
        let leader = leader.leader_id();
        let contact = hibernate.then(|| timers.contact(&timers.raft_view(), leader.voted_for)).flatten();
        let mut state = timers.state.lock();
        let hibernates = contact.zip(state.leader.heard_at).is_some_and(|(contact, at)| contact.covers(at));
        state.leader.hibernation_term = hibernates.then_some(leader.term);
        timers.hibernates.store(hibernates, Ordering::Relaxed);
        if hibernates {
            // The next check may be too late for that.
            state.claim = None;
            timers.run_election_timer(false);
        }
        hibernates
    }
}

impl Timers {
    /// Records a vote request, and returns whether Raft may process it. Raft itself rejects it only during a lease.
    fn admits(&self, request: &VoteRequest<TypeConfig>) -> bool {
        let candidate = request.vote.leader_id();
        let raft = self.raft_view();
        if request.leadership_transfer_from.is_some() {
            return true;
        }
        if raft.leads {
            // The candidate has restarted or was isolated, and needs a heartbeat.
            self.parts.signals.forget(candidate.voted_for);
            self.record_message(|_, _| ());
            return self.parts.lease.is_released(raft.term) || !self.does_quorum_respond(&raft);
        }
        // A leader that campaigns for a later term has given up its role, unless a further message proves otherwise.
        if raft.leader == Some(candidate.voted_for) && candidate.term > raft.term {
            self.record_message(|state, _| state.leader.heard_at = None);
        }
        let messages = self.state.lock().leader;
        let contact = self.leader_contact(&raft);
        let need = policy::follower(&messages, raft.term, contact, &self.parts.timing, clock::now());
        tracing::debug!(partition = %self.parts.group, %candidate, ?need, ?contact, "a candidate asks for a vote");
        need == Need::Tick
    }

    fn record_append(&self, result: &Result<AppendResult<TypeConfig>, String>) {
        if matches!(result, Ok(Ok(_) | Err(AppendError::Conflict { .. }))) {
            self.record_leader_message();
        }
    }

    fn record_leader_message(&self) {
        self.record_message(|state, now| state.leader.heard_at = Some(now));
    }
}
