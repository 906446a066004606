//! Changes of a group's members, voters and leader.

use std::collections::{BTreeMap, BTreeSet};

use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::Precondition;
use placement::{NodeId, ReplicaId};
use raft_log::type_config::{LogId, ReplicaLocation, TypeConfig};
use runtime::seams::random;

use super::{Group, GroupError};

const MEMBERSHIP_CHANGED: &str = "the group's membership has changed since this was requested";

impl Group {
    /// Adds a learner and starts to replicate the log to it. Fails if the membership has changed
    /// since `expected_membership`.
    pub async fn add_learner(
        &self,
        replica: ReplicaId,
        node: NodeId,
        expected_membership: Option<LogId>,
    ) -> Result<(), GroupError> {
        self.purge_log_before_reshaping().await?;
        let learner = BTreeMap::from([(replica.0, ReplicaLocation { node })]);
        self.change_members(ChangeMembers::AddNodes(learner), true, expected_membership).await
    }

    /// Changes the voters in one joint step. All other replicas are removed, learners included. The
    /// leader must stay a voter, and new voters must be learners already. Fails if the membership
    /// has changed since `expected_membership`.
    pub async fn set_voters(
        &self,
        voters: BTreeSet<u64>,
        expected_membership: Option<LogId>,
    ) -> Result<(), GroupError> {
        let (known, strays) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let now = metrics.membership_config.membership();
            let strays: BTreeSet<u64> =
                now.non_write_voter_ids().filter(|learner| !voters.contains(learner)).collect();
            (voters.iter().all(|voter| now.get_node(voter).is_some()), strays)
        };
        if !known || !voters.contains(&self.replica.0) {
            return Err(GroupError::Rejected(
                "the new voters must include the leader, and only replicas that it knows",
            ));
        }
        // `ReplaceAllVoters` alone removes only former voters.
        let changes = vec![ChangeMembers::RemoveNodes(strays), ChangeMembers::ReplaceAllVoters(voters)];
        self.change_members(ChangeMembers::Batch(changes), false, expected_membership).await
    }

    /// Without the condition, two delayed requests could leave too few replicas that have the
    /// committed entries.
    async fn change_members(
        &self,
        change: ChangeMembers<u64, ReplicaLocation>,
        retain: bool,
        expected_membership: Option<LogId>,
    ) -> Result<(), GroupError> {
        self.timers.record_request();
        self.leadership.renew_lease().await;
        let still = expected_membership
            .map(|id| Precondition::LastMembershipLogId { last_membership_log_id: Some(id) });
        let changed = self.raft.change_membership_if(change, retain, still).await;
        changed.map(|_| ()).map_err(membership_error)
    }

    /// Starts to transfer leadership to another replica. The lease no longer covers reads in this
    /// term.
    pub async fn transfer_leader(
        &self,
        to: ReplicaId,
        expected_membership: Option<LogId>,
    ) -> Result<(), GroupError> {
        let now = *self.raft.metrics().borrow_watched().membership_config.log_id();
        if expected_membership.is_some() && expected_membership != now {
            return Err(GroupError::Rejected(MEMBERSHIP_CHANGED));
        }
        self.raft.trigger().transfer_leader(to.0).await.map_err(|_| GroupError::Unavailable)?;
        self.timers.record_request();
        Ok(())
    }

    /// Transfers leadership to the voter with the longest log, if this replica is the leader.
    /// Returns false if there is no such voter.
    pub(crate) async fn hand_over(&self, excluded: &BTreeSet<NodeId>) -> Result<bool, GroupError> {
        if !self.is_leader() {
            return Ok(false);
        }
        let target = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
            let followers = metrics.replication.iter().flatten();
            followers
                .filter(|(replica, _)| **replica != self.replica.0 && voters.contains(replica))
                .filter(|(replica, _)| {
                    let location = metrics.membership_config.get_node(replica);
                    location.is_some_and(|location| !excluded.contains(&location.node))
                })
                // With a fixed order, two damaged replicas would pass the leadership back and forth.
                .max_by_key(|(_, matched)| (matched.map(|id| id.index()), random::next_u64()))
                .map(|(replica, _)| ReplicaId(*replica))
        };
        match target {
            Some(target) => self.transfer_leader(target, None).await.map(|()| true),
            None => Ok(false),
        }
    }
}

fn membership_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> GroupError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            GroupError::NotLeader(forward.leader_node.map(|location| location.node))
        }
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => {
            GroupError::Unknown("the leader changed")
        }
        RaftError::APIError(ClientWriteError::PreconditionFailed(_)) => {
            GroupError::Rejected(MEMBERSHIP_CHANGED)
        }
        RaftError::APIError(ClientWriteError::ChangeMembershipError(_)) | RaftError::Fatal(_) => {
            GroupError::Unavailable
        }
    }
}
