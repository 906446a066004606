//! Splits and merges of a partition, including the freeze before a merge and its cancellation.

use std::sync::Arc;
use std::time::Duration;

use internal::{Freeze, command};
use openraft::async_runtime::watch::WatchReceiver;
use placement::{Epoch, PartitionId};
use runtime::seams::{clock, threads};
use state_machine::partition::CommandResult;

use super::{Group, GroupError};

/// How long the designated leader of a new partition tries to win an election.
const CAMPAIGN_TIMEOUT: Duration = Duration::from_secs(3);
/// The other replicas may not exist yet.
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// The maximum time until the log from before the last split or merge is purged.
const PURGE_TIMEOUT: Duration = Duration::from_secs(3);
/// A replica that is not frozen by then is behind, or the freeze was cancelled.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

impl Group {
    /// Applies a split, freeze, thaw or absorb command to the partition, unless this has happened
    /// already.
    pub async fn reshape(&self, command: command::Command) -> Result<(), GroupError> {
        match self.propose(command, None).await? {
            CommandResult::Reshaped(true) => Ok(()),
            _ => Err(GroupError::Rejected("the partition has changed since this was requested")),
        }
    }

    /// Waits until this replica is frozen and the freeze is on disk.
    pub async fn await_frozen(&self, freeze: &Freeze) -> Result<(), GroupError> {
        let into = Some(PartitionId(freeze.into));
        let epoch = Epoch(freeze.epoch);
        let deadline = clock::now() + FREEZE_TIMEOUT;
        let is_so =
            || self.applied.descriptor().is_some_and(|now| now.frozen_for == into && now.epoch == epoch);
        while !is_so() {
            if clock::now() >= deadline {
                return Err(GroupError::Rejected("this replica has not applied the freeze yet"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let engine = Arc::clone(&self.engine);
        Ok(threads::blocking(move || engine.flush_urgently()).await?)
    }

    /// Flushes everything that was applied before this call.
    pub async fn flush(&self) -> Result<(), GroupError> {
        let engine = Arc::clone(&self.engine);
        Ok(threads::blocking(move || engine.flush()).await?)
    }

    /// Starts an election at once. Only for a group that has had no leader yet, because no replica
    /// is bound to another leader.
    pub(crate) async fn campaign(&self) {
        let deadline = clock::now() + CAMPAIGN_TIMEOUT;
        let mut delay = RETRY_DELAY;
        while self.leader().is_none() && clock::now() < deadline {
            if self.raft.trigger().elect(true).await.is_err() {
                return;
            }
            tokio::time::sleep(delay).await;
            // Votes may take longer on a busy machine, and another election would invalidate them.
            delay *= 2;
        }
    }

    /// Whether some followers are empty, and so reject entries from before the last split or merge.
    /// These are learners, and voters whose node was down during a split.
    ///
    /// All followers of a new leader look empty for a moment. That only means that a follower which
    /// is far behind may need a snapshot.
    pub(super) fn has_empty_followers(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let answers = |replica| {
            membership.get_node(replica).is_some_and(|location| self.peers.is_responsive(location.node))
        };
        let mut followers = metrics.replication.iter().flatten();
        membership.membership().non_write_voter_ids().next().is_some()
            || followers
                .any(|(replica, matched)| *replica != self.replica.0 && matched.is_none() && answers(replica))
    }

    /// Whether a follower is missing entries from before the last split or merge, as far as is
    /// known.
    pub(crate) fn has_follower_before_reshaping(&self) -> bool {
        let since = self.applied.descriptor().map_or(0, |owned| owned.reshaped_at);
        self.first_missing().any <= since
    }

    /// Purges the log from before the last split or merge, once its effects are on disk. New
    /// replicas must not apply these entries. They contain writes to keys of other partitions, and
    /// writes that were rejected while the partition was frozen.
    pub(crate) async fn purge_log_before_reshaping(&self) -> Result<(), GroupError> {
        let since = self.applied.descriptor().map_or(0, |owned| owned.reshaped_at);
        if since == 0 || self.purge_index() >= Some(since) {
            return Ok(());
        }
        let pinned = self.engine.pin();
        let not_now = |_| GroupError::Unavailable;
        let flushed = self.flush_point(&pinned).map_err(not_now)?;
        self.flush().await?;
        self.record_flush(flushed, u64::MAX).await;
        let deadline = clock::now() + PURGE_TIMEOUT;
        // The purge takes effect only once the flush point is recorded.
        while self.purge_index() < Some(since) {
            if clock::now() >= deadline {
                return Err(GroupError::Rejected(
                    "the log from before the partition's last split or merge is still in use",
                ));
            }
            self.purge_log(since).await.map_err(|_| GroupError::Unavailable)?;
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Ok(())
    }

    fn purge_index(&self) -> Option<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.purged.map(|id| id.index())
    }
}
