//! The heartbeats of a group whose leader is on a busy node; see `raft::coalescing`.

use std::sync::atomic::Ordering;

use openraft::async_runtime::watch::WatchReceiver;
use placement::PartitionId;
use tokio::time::Instant;

use super::{Group, Timing};

/// A coalescing leader sends a heartbeat after this many heartbeat intervals without a message.
const INTERVALS_PER_HEARTBEAT: u32 = 10;
/// A replica starts its timers again after this many of those periods without contact. A leader can fail although
/// its node responds.
const MAX_MISSED_HEARTBEATS: u32 = 3;

impl Group {
    /// Stops the timers of an awake replica while pings can replace them, and sends the remaining heartbeats.
    /// `may_coalesce` says whether leaders on this node may rely on pings. With `pause_until`, timers that pings
    /// cannot replace are throttled. Called once per heartbeat interval.
    pub(in crate::raft) async fn coalesce_heartbeats(
        &self,
        may_coalesce: bool,
        pause_until: Option<Instant>,
        timing: Timing,
    ) {
        if self.group == PartitionId::META {
            return;
        }
        let period = timing.heartbeat_interval * INTERVALS_PER_HEARTBEAT;
        let max_silence = period * MAX_MISSED_HEARTBEATS;
        let (term, has_learners) = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            (
                metrics.vote.leader_id().term,
                metrics.membership_config.membership().non_write_voter_ids().next().is_some(),
            )
        };
        let is_acknowledged = |time| self.leadership.is_acknowledged_within(time, term);
        let leads = self.is_leader();
        let is_coalescing = if leads {
            // A learner is no part of the quorum, but needs heartbeats too.
            may_coalesce
                && !has_learners
                && !self.leadership.lease.is_released(term)
                && is_acknowledged(max_silence)
        } else {
            let since = self.leader().and_then(|node| {
                // Registers the node, so that it is pinged.
                self.peers.peer(node);
                self.peers.liveness().coalescing_since(node, timing.node_timeout())
            });
            // An earlier message may be from an earlier process.
            since.is_some_and(|since| {
                self.hibernation.has_heard_within(max_silence.min(since.elapsed()), term)
            })
        };
        self.hibernation.adapt_timers(is_coalescing, pause_until);
        if leads && is_coalescing {
            // Reads should not wait for a quorum.
            let has_reads = self.checked_reads.swap(self.reads(), Ordering::Relaxed) != self.reads();
            if !is_acknowledged(if has_reads { timing.heartbeat_interval } else { period }) {
                let _ =
                    tokio::time::timeout(timing.heartbeat_interval, self.raft.trigger().heartbeat()).await;
            }
        }
    }
}
