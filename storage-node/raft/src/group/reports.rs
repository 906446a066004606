//! Status reports of a replica about its group.

use internal::{FollowerReport, GroupReport};
use openraft::async_runtime::watch::WatchReceiver;
use peer_network::wire;
use raft_log::type_config::{LogId, StoredMembership, position_of};
use runtime::observability::metrics::Lag;
use runtime::observability::waits::WaitCause;

use super::retention::FirstMissing;
use super::{Freshness, Group};
use crate::health::Health;

impl Group {
    /// The status of the group, as this replica knows it.
    pub fn report(&self) -> GroupReport {
        // Before the metrics are borrowed: `is_leader` borrows them too, and a second borrow
        // deadlocks if openraft writes in between.
        let leads = self.is_leader();
        let is_current = self.freshness() == Freshness::Current;
        let last_log = self.raft.data_metrics().borrow_watched().last_log;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leads = leads && metrics.current_leader == Some(self.replica.0);
        // The report contains the committed membership. A later change that is not committed sets
        // `joint`.
        let membership: &StoredMembership = &metrics.committed_membership_config;
        let configs = membership.get_joint_config();
        let followers = if leads {
            let of_each = metrics.replication.iter().flatten();
            of_each
                .map(|(replica, matched)| FollowerReport {
                    replica: *replica,
                    matched_index: matched.map_or(0, |id| id.index()),
                    snapshot_transfer: None,
                })
                .collect()
        } else {
            Vec::new()
        };
        let owned = self.applied.descriptor();
        GroupReport {
            partition: self.group.0,
            replica: self.replica.0,
            is_leader: leads,
            term: metrics.current_term,
            applied_index: metrics.last_applied.map_or(0, |id| id.index()),
            approximate_bytes: 0,
            quota_bytes: 0,
            expired_keys: 0,
            followers,
            voters: membership.voter_ids().collect(),
            learners: membership.membership().non_write_voter_ids().collect(),
            joint: configs.len() > 1 || metrics.membership_config.log_id() != membership.log_id(),
            last_index: metrics.last_log_index.unwrap_or(0),
            indexes: if leads { self.applied.indexes() } else { Vec::new() },
            descriptor: owned.map(|owned| owned.to_message()),
            entry_bytes: self.applied.entry_bytes(),
            last_term: last_log.map_or(0, |id| position_of(&id).term),
            clock_ms: self.applied.progress().clock_ms,
            configuration: metrics.membership_config.log_id().as_ref().map(wire::encode_log_id),
            is_damaged: self.applied.health().get() != Health::Healthy,
            is_current,
        }
    }

    /// Like [`Self::report`], but a leader first confirms its leadership with a quorum. An isolated
    /// leader considers itself the leader for long, and its membership may be outdated.
    pub async fn confirmed_report(&self) -> GroupReport {
        let confirmed = self.is_leader() && self.read_barrier().await.is_ok();
        let report = self.report();
        GroupReport { is_leader: confirmed && report.is_leader, ..report }
    }

    /// The first entries that the followers are missing, as far as is known. Nothing is missing if
    /// this replica is not the leader.
    pub(super) fn first_missing(&self) -> FirstMissing {
        let mut missing = FirstMissing::NOTHING;
        if !self.is_leader() {
            return missing;
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let followers = metrics.replication.iter().flatten();
        for (replica, matched) in followers.filter(|(replica, _)| **replica != self.replica.0) {
            let first = matched.map_or(0, |id| id.index() + 1);
            missing.any = missing.any.min(first);
            let location = metrics.membership_config.get_node(replica);
            if location.is_some_and(|location| self.peers.is_responsive(location.node)) {
                missing.responsive = missing.responsive.min(first);
            }
        }
        missing
    }

    /// Adds the writes of this leader that have no result yet, with what they wait for.
    pub fn count_waits(&self, add: &mut impl FnMut(WaitCause, usize)) {
        self.proposals.count_waits(|| self.commit_wait(), add);
    }

    /// What the oldest entry in flight waits for.
    fn commit_wait(&self) -> WaitCause {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let committed = metrics.local_committed;
        let synced = metrics.replication.as_ref().and_then(|all| *all.get(&self.replica.0)?);
        if metrics.last_applied < committed {
            if self.engine.is_stalled() { WaitCause::Disk } else { WaitCause::Execution }
        } else if metrics.last_log_index <= committed.map(|id| id.index()) {
            WaitCause::Processor
        } else if synced <= committed {
            WaitCause::Disk
        } else {
            WaitCause::Replication
        }
    }

    /// The entries that are committed according to the leader, and that this replica has not applied yet.
    pub fn entries_behind(&self) -> u64 {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let count = |id: Option<LogId>| id.map_or(0, |id| id.index().saturating_add(1));
        count(metrics.cluster_committed).saturating_sub(count(metrics.last_applied))
    }

    /// Records the replication lag of the followers, if this replica is the leader, and its own
    /// apply lag.
    pub fn count_lag(&self, lag: &mut Lag) {
        let leads = self.is_leader();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let count = |index: Option<u64>| index.map_or(0, |index| index.saturating_add(1));
        let index = |id: LogId| id.index();
        let unapplied =
            count(metrics.local_committed.map(index)).saturating_sub(count(metrics.last_applied.map(index)));
        lag.apply.add(self.group, unapplied);
        let last = count(metrics.last_log_index);
        let followers = metrics.replication.iter().flatten().filter(|_| leads);
        for (replica, matched) in followers.filter(|(replica, _)| **replica != self.replica.0) {
            if let Some(location) = metrics.membership_config.get_node(replica) {
                let behind = last.saturating_sub(count(matched.map(index)));
                lag.followers.add((self.group, location.node), behind);
            }
        }
    }
}
