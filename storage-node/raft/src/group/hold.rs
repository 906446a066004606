//! Holding the writes of a partition for some milliseconds, so that several partitions can be pinned
//! at one moment.
//!
//! ```text
//!   hold_writes      no new entry, the one in progress is applied, the leader is confirmed
//!        │  the same for all other partitions, then the state is pinned
//!        ▼
//!   is_still_held    the hold has not ended, and this replica still is the leader of the same term
//! ```
//!
//! The second confirmation is what counts: no other leader can have acknowledged a write before it. So
//! the partition did not change between the two calls. The model `moment` in `e2e/models/` checks this.

use runtime::seams::clock;
use tokio::time::Instant;

use super::{Group, GroupError};
use crate::proposals::QueueHold;

/// Held writes. They continue at the deadline, or when this is dropped.
#[derive(Debug)]
pub struct WriteHold {
    /// The term in which the writes are held.
    pub(crate) term: u64,
    /// When they continue.
    pub until: Instant,
    queue: QueueHold,
}

impl Group {
    /// Stops proposing entries. Returns once the entry in progress is applied, and this replica is
    /// confirmed as the leader. New commands wait in the queue. Fails if this takes more than half of
    /// the time: the rest is for pinning the state. A second hold replaces the first.
    pub async fn hold_writes(&self, until: Instant) -> Result<WriteHold, GroupError> {
        self.timers.record_request();
        let queue = self.proposals.hold(until);
        let now = clock::now();
        let deadline = now + until.saturating_duration_since(now) / 2;
        let confirmed = async {
            queue.entries_completed().await;
            self.read_barrier().await
        };
        tokio::time::timeout_at(deadline, confirmed).await.map_err(|_| GroupError::Unavailable)??;
        // The result of the last entry may be unknown. In its term, a serving leader has applied
        // everything from before.
        let term = self.leadership.serving_term().ok_or(GroupError::Unavailable)?;
        Ok(WriteHold { term, until, queue })
    }

    /// Whether nothing was applied since the hold began. Confirms the leadership of this replica.
    pub async fn is_still_held(&self, hold: &WriteHold) -> bool {
        let is_leader = || self.leading_term() == Some(hold.term);
        if !hold.queue.is_active() || !is_leader() {
            return false;
        }
        let confirmed = tokio::time::timeout_at(hold.until, self.read_barrier()).await;
        matches!(confirmed, Ok(Ok(()))) && is_leader()
    }
}
