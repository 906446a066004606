//! Replicas that have deleted their state to make room for the snapshot of their leader.
//!
//! Raft cannot run without a state that reaches its log. So the snapshot is installed as a [copy](super::copies).
//! Another copy would not do: a leader that has begun to offer snapshots sends no entries until one is accepted.

use std::sync::Arc;
use std::time::Duration;

use internal::SnapshotHead;
use peer_network::snapshot_files::ReceivedFiles;
use placement::{PartitionId, ReplicaId};
use raft_log::engine::ReplicaState;
use runtime::seams::{clock, fatal};
use tokio::sync::oneshot;

use super::copies::unfit;
use super::{Groups, RepairError, StateCopy, StopCause};

/// A leader repeats its offer about once a second. After this time, there is no leader, or a new one that does not
/// know what the replica needs.
const OFFER_TIMEOUT: Duration = Duration::from_secs(5);

impl Groups {
    /// Whether a stopped replica gets a snapshot from its leader, so that it need not fetch a copy.
    pub fn expects_snapshot(&self, group: PartitionId) -> bool {
        let is_receiving = self.parts.peers.is_receiving_snapshot(group);
        let mut stopped = self.stopped.lock();
        let Some(stopped) = stopped.get_mut(&group).filter(|stopped| stopped.cause == StopCause::NoSpace)
        else {
            return false;
        };
        if is_receiving {
            stopped.offered_at = Some(clock::now());
        }
        stopped.offered_at.unwrap_or(stopped.since).elapsed() < OFFER_TIMEOUT
    }

    /// Returns whether the replica has deleted its state for such a snapshot.
    pub(super) fn record_snapshot_offer(&self, group: PartitionId, replica: ReplicaId) -> bool {
        let mut stopped = self.stopped.lock();
        let Some(stopped) = stopped.get_mut(&group).filter(|stopped| stopped.record.replica == replica)
        else {
            return false;
        };
        stopped.offered_at = Some(clock::now());
        stopped.record.state == ReplicaState::Outdated
    }

    /// Installs the snapshot, and starts the replica.
    pub(super) async fn start_outdated(
        self: Arc<Self>,
        head: &SnapshotHead,
        files: ReceivedFiles,
    ) -> Result<(), RepairError> {
        let outdated = self.damaged().into_iter().find(|stopped| stopped.replica.0 == head.to_replica);
        let outdated = outdated.filter(|stopped| stopped.is_erased);
        let outdated = outdated.ok_or_else(|| unfit("the replica no longer waits for a snapshot"))?;
        let copy = StateCopy::of(head, files)?;
        self.check_copy(&outdated, &copy)?;
        let (done, result) = oneshot::channel();
        let groups = Arc::clone(&self);
        // A task of its own, because the sender may stop waiting at any time.
        let install = async move { drop(done.send(groups.install(&outdated, copy).await)) };
        {
            let mut tasks = self.tasks.lock();
            while tasks.try_join_next().is_some() {}
            tasks.spawn(fatal::stop_on_panic(install));
        }
        result.await.map_err(|_| unfit("this node is shutting down"))?
    }
}
