//! Membership changes: the steps from a group's current voters to the desired ones.
//!
//! Partitions and the meta group use the same rules, in this order:
//!
//! 1. A leader that will be removed first transfers leadership to a voter that stays: otherwise it
//!    would continue to lead.
//! 2. If no voter stays (a single replica is replaced), the group first grows to both replicas,
//!    then transfers leadership, then shrinks.
//! 3. New voters must have caught up and be reachable, and so must a majority of the future voters.
//!    Otherwise the change waits: it never makes a group less available.
//! 4. A future voter that Raft does not know yet is added as a learner.
//! 5. Promotions and demotions are one joint change. A leftover joint configuration is completed by
//!    requesting the same voters again.

use std::collections::{BTreeMap, BTreeSet};

use internal::change_replicas_request::Step as RequestStep;
use internal::{ChangeReplicasRequest, FollowerReport, GroupReport, LogId, VoterSet};
use placement::{NodeId, Partition, ReplicaId};
use proto::v1::{ReplicaEntry, ReplicaRole, SnapshotProgress};

/// A replica that lags by more bytes has not caught up, even if it lags by few entries.
const MAX_LAG_BYTES: u64 = 64 << 20;

/// A group as reported by its leader.
///
/// The voters and learners must be those of the *committed* configuration (for a joint one, all
/// voters of both halves), and `joint` must be set while a newer configuration is in progress.
/// Otherwise the map could record a change that a new leader reverts.
#[derive(Debug, Clone)]
pub(crate) struct GroupView<'a> {
    report: &'a GroupReport,
    /// The node of each replica, from the map.
    locations: BTreeMap<ReplicaId, NodeId>,
    alive: &'a BTreeSet<NodeId>,
    max_lag: u64,
}

/// A request to a group's leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaderStep {
    /// Add this replica as a learner.
    AddLearner {
        replica: ReplicaId,
        /// The node of the replica.
        node: NodeId,
    },
    /// Set the voters in one joint change, and remove learners that are not listed.
    SetVoters(BTreeSet<ReplicaId>),
    /// Transfer leadership to this voter.
    TransferTo(ReplicaId),
}

/// The next step of a membership change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum VoterChange {
    /// The group has the desired voters, and no change is in progress.
    Done,
    /// The leader must do this.
    Request(LeaderStep),
    /// No step is possible now, with the reason.
    Wait(String),
}

impl LeaderStep {
    /// The request to the leader of the group. The leader rejects it if its configuration is no
    /// longer the one that the decision is based on.
    pub fn to_request(
        &self,
        group: placement::PartitionId,
        configuration: Option<LogId>,
    ) -> ChangeReplicasRequest {
        let step = match self {
            Self::AddLearner { replica, node } => RequestStep::AddLearner(ReplicaEntry {
                replica: replica.0,
                node: placement::convert::node_bytes(*node),
                role: ReplicaRole::Learner.into(),
            }),
            Self::SetVoters(voters) => {
                RequestStep::Voters(VoterSet { replicas: voters.iter().map(|voter| voter.0).collect() })
            }
            Self::TransferTo(replica) => RequestStep::TransferTo(replica.0),
        };
        ChangeReplicasRequest { group: group.0, step: Some(step), configuration }
    }
}

impl<'a> GroupView<'a> {
    /// Creates a view of a partition's group. A follower that lags by more than `max_lag` entries
    /// has not caught up.
    pub(crate) fn new(
        partition: &Partition,
        report: &'a GroupReport,
        alive: &'a BTreeSet<NodeId>,
        max_lag: u64,
    ) -> Self {
        let locations = partition.replicas.iter().map(|replica| (replica.id, replica.node)).collect();
        Self { report, locations, alive, max_lag }
    }

    pub(crate) fn leader(&self) -> ReplicaId {
        ReplicaId(self.report.replica)
    }

    /// The voters, in both halves of a joint configuration.
    pub(crate) fn voters(&self) -> BTreeSet<ReplicaId> {
        self.report.voters.iter().map(|replica| ReplicaId(*replica)).collect()
    }

    pub(crate) fn learners(&self) -> BTreeSet<ReplicaId> {
        self.report.learners.iter().map(|replica| ReplicaId(*replica)).collect()
    }

    /// Whether a membership change is in progress.
    pub(crate) fn is_joint(&self) -> bool {
        self.report.joint
    }

    /// Whether a replica is reachable and has caught up. The leader always counts as healthy.
    pub(crate) fn is_healthy(&self, replica: ReplicaId) -> bool {
        if replica == self.leader() {
            return true;
        }
        let alive = self.locations.get(&replica).is_some_and(|node| self.alive.contains(node));
        let close =
            |lag: u64| lag <= self.max_lag && lag.saturating_mul(self.report.entry_bytes) <= MAX_LAG_BYTES;
        alive && self.lag(replica).is_some_and(close)
    }

    /// The lag of a follower in entries; none: the leader has no response from it yet.
    pub(crate) fn lag(&self, replica: ReplicaId) -> Option<u64> {
        let follower = self.follower(replica)?;
        let has_responded = follower.matched_index > 0 || self.report.last_index == 0;
        has_responded.then(|| self.report.last_index.saturating_sub(follower.matched_index))
    }

    /// The progress of the Raft snapshot that a replica receives; none: it receives none.
    pub(crate) fn snapshot_progress(&self, replica: ReplicaId) -> Option<SnapshotProgress> {
        self.follower(replica)?.snapshot_transfer
    }

    fn follower(&self, replica: ReplicaId) -> Option<&FollowerReport> {
        self.report.followers.iter().find(|follower| follower.replica == replica.0)
    }

    /// Whether a majority of these replicas is healthy.
    pub(crate) fn has_quorum(&self, voters: &BTreeSet<ReplicaId>) -> bool {
        let healthy = voters.iter().filter(|voter| self.is_healthy(**voter)).count();
        healthy > voters.len() / 2
    }

    /// The next step towards these voters.
    pub(crate) fn next_change_to(&self, target: &BTreeSet<ReplicaId>) -> VoterChange {
        let voters = self.voters();
        if target.is_empty() {
            return VoterChange::Wait("a group needs at least one voter".to_owned());
        }
        if !self.is_joint() && voters == *target {
            return VoterChange::Done;
        }
        let learners = self.learners();
        let unknown = target.iter().find(|replica| !voters.contains(replica) && !learners.contains(replica));
        if let Some(replica) = unknown.copied() {
            return match self.locations.get(&replica).copied() {
                Some(node) => VoterChange::Request(LeaderStep::AddLearner { replica, node }),
                None => VoterChange::Wait(format!("replica {replica} is not in the map")),
            };
        }
        if let Some(late) = target.difference(&voters).find(|voter| !self.is_healthy(**voter)) {
            return VoterChange::Wait(format!(
                "replica {late} has not caught up, or its node is unreachable"
            ));
        }
        if !self.has_quorum(target) {
            return VoterChange::Wait("the future voters have no healthy majority".to_owned());
        }
        if target.contains(&self.leader()) {
            return VoterChange::Request(LeaderStep::SetVoters(target.clone()));
        }
        let staying: BTreeSet<_> = target.intersection(&voters).copied().collect();
        if staying.is_empty() {
            return VoterChange::Request(LeaderStep::SetVoters(voters.union(target).copied().collect()));
        }
        match self.most_caught_up(&staying) {
            Some(successor) => VoterChange::Request(LeaderStep::TransferTo(successor)),
            None => VoterChange::Wait("no remaining voter is healthy enough to become leader".to_owned()),
        }
    }

    /// The healthy replica with the smallest lag.
    fn most_caught_up(&self, among: &BTreeSet<ReplicaId>) -> Option<ReplicaId> {
        let healthy = among.iter().copied().filter(|replica| self.is_healthy(*replica));
        healthy.min_by_key(|replica| (self.lag(*replica), *replica))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{group, node, partition, replicas};

    fn next(voters: &[u64], joint: bool, leader: u64, behind: &[u64], target: &[u64]) -> VoterChange {
        let partition = partition(7, &[1, 2, 3, 4]);
        let mut report = group(7, leader, voters, &[4]);
        report.joint = joint;
        for follower in &mut report.followers {
            if behind.contains(&follower.replica) {
                follower.matched_index = 1;
            }
        }
        let alive = (1..=4).map(node).collect();
        GroupView::new(&partition, &report, &alive, 10).next_change_to(&replicas(target))
    }

    fn set(voters: &[u64]) -> VoterChange {
        VoterChange::Request(LeaderStep::SetVoters(replicas(voters)))
    }

    #[test]
    fn each_rule_decides_in_its_order() {
        let transfer = |to| VoterChange::Request(LeaderStep::TransferTo(ReplicaId(to)));
        assert_eq!(next(&[1, 2, 3], false, 1, &[], &[1, 2, 3]), VoterChange::Done);
        assert_eq!(next(&[1, 2, 3], false, 2, &[], &[2, 3, 4]), set(&[2, 3, 4]));
        // A leader that will be removed transfers leadership to the voter with the smallest lag.
        assert_eq!(next(&[1, 2, 3], false, 1, &[], &[2, 3, 4]), transfer(2));
        assert_eq!(next(&[1, 2, 3], false, 1, &[2], &[2, 3, 4]), transfer(3));
        // A leftover joint configuration is completed by a leader that stays.
        assert_eq!(next(&[1, 2, 3, 4], true, 2, &[], &[2, 3, 4]), set(&[2, 3, 4]));
        assert_eq!(next(&[1, 2, 3, 4], true, 1, &[], &[2, 3, 4]), transfer(2));
        assert_eq!(next(&[1, 2, 3], true, 1, &[], &[1, 2, 3]), set(&[1, 2, 3]));
        // A single replica is replaced: grow, transfer leadership, shrink.
        assert_eq!(next(&[1], false, 1, &[], &[4]), set(&[1, 4]));
        assert_eq!(next(&[1, 4], false, 1, &[], &[4]), transfer(4));
        assert_eq!(next(&[1, 4], false, 4, &[], &[4]), set(&[4]));
    }

    #[test]
    fn a_lag_of_few_large_entries_counts_by_bytes() {
        let partition = partition(7, &[1, 2, 3, 4]);
        let mut report = group(7, 2, &[1, 2, 3], &[4]);
        report.followers[2].matched_index = 95;
        let alive = (1..=4).map(node).collect();
        let next = |entry_bytes| {
            let report = GroupReport { entry_bytes, ..report.clone() };
            GroupView::new(&partition, &report, &alive, 10).next_change_to(&replicas(&[2, 3, 4]))
        };
        assert_eq!(next(1 << 20), set(&[2, 3, 4]));
        assert!(matches!(next(16 << 20), VoterChange::Wait(_)), "it lags by 80 MiB");
    }

    #[test]
    fn a_switch_that_would_weaken_the_group_waits() {
        for (voters, leader, behind, target) in [
            (&[1, 2, 3][..], 2, &[4][..], &[2, 3, 4][..]),
            (&[1, 2, 3], 1, &[2, 3], &[2, 3, 4]),
            (&[1, 2, 3], 1, &[2], &[1, 2]),
            (&[1, 2, 3], 1, &[], &[]),
        ] {
            assert!(
                matches!(next(voters, false, leader, behind, target), VoterChange::Wait(_)),
                "{target:?}"
            );
        }
    }
}
