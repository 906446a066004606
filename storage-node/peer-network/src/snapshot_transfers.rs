//! The snapshots that this node is sending, and their progress.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use proto::v1::SnapshotProgress;
use runtime::seams::clock;
use tokio::time::Instant;

use super::connection::Route;

/// How long a replica may need the entries that were written during a transfer, after the snapshot
/// is installed.
const CATCH_UP_TIME: Duration = Duration::from_secs(60);

/// The transfers of all groups, by group and receiving replica.
#[derive(Debug, Default)]
pub struct SnapshotTransfers {
    active: Mutex<HashMap<(u64, u64), TransferProgress>>,
    /// When the last transfer of each group ended.
    ended: Mutex<HashMap<u64, Instant>>,
}

#[derive(Debug)]
struct TransferProgress {
    total_bytes: u64,
    sent_bytes: u64,
    began: Instant,
}

/// A transfer in progress. It ends when this is dropped.
pub(super) struct SnapshotTransfer<'a> {
    transfers: &'a SnapshotTransfers,
    to: (u64, u64),
}

impl SnapshotTransfers {
    /// Starts a transfer of about this size.
    pub(super) fn begin(&self, route: Route, bytes: u64) -> SnapshotTransfer<'_> {
        let to = (route.group, route.to);
        self.active
            .lock()
            .insert(to, TransferProgress { total_bytes: bytes, sent_bytes: 0, began: clock::now() });
        SnapshotTransfer { transfers: self, to }
    }

    /// Whether a snapshot of the group is being sent, or was sent recently.
    pub fn has_recent(&self, group: u64) -> bool {
        self.active.lock().keys().any(|(of, _)| *of == group)
            || self.ended.lock().get(&group).is_some_and(|over| over.elapsed() < CATCH_UP_TIME)
    }

    /// The progress of the snapshot for a replica. None if there is no transfer.
    pub fn progress(&self, group: u64, replica: u64) -> Option<SnapshotProgress> {
        let under_way = self.active.lock();
        let transfer = under_way.get(&(group, replica))?;
        let took = clock::now().saturating_duration_since(transfer.began).as_millis();
        let left = took * u128::from(transfer.total_bytes.saturating_sub(transfer.sent_bytes))
            / u128::from(transfer.sent_bytes.max(1));
        let left_ms = if transfer.sent_bytes == 0 { 0 } else { u64::try_from(left).unwrap_or(u64::MAX) };
        // The total size is an estimate.
        Some(SnapshotProgress {
            bytes: transfer.total_bytes.max(transfer.sent_bytes),
            sent_bytes: transfer.sent_bytes,
            left_ms,
        })
    }
}

impl SnapshotTransfer<'_> {
    /// Records that the receiver has only this many bytes after a broken connection.
    pub(crate) fn set_sent(&self, bytes: u64) {
        if let Some(transfer) = self.transfers.active.lock().get_mut(&self.to) {
            transfer.sent_bytes = bytes;
        }
    }

    /// Records that this many bytes were sent.
    pub(crate) fn add_sent(&self, bytes: usize) {
        if let Some(transfer) = self.transfers.active.lock().get_mut(&self.to) {
            transfer.sent_bytes += bytes as u64;
        }
    }
}

impl Drop for SnapshotTransfer<'_> {
    fn drop(&mut self) {
        {
            let mut over = self.transfers.ended.lock();
            over.retain(|_, over| over.elapsed() < CATCH_UP_TIME);
            over.insert(self.to.0, clock::now());
        }
        self.transfers.active.lock().remove(&self.to);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_remaining_time_is_estimated_from_the_rate_so_far() {
        let copies = SnapshotTransfers::default();
        let route = Route { group: 4, from: 1, to: 2 };
        let transfer = copies.begin(route, 1_000);
        assert_eq!(copies.progress(4, 2), Some(SnapshotProgress { bytes: 1_000, sent_bytes: 0, left_ms: 0 }));
        tokio::time::advance(Duration::from_secs(1)).await;
        transfer.add_sent(250);
        assert_eq!(copies.progress(4, 2).unwrap().left_ms, 3_000);
        assert!(copies.has_recent(4) && !copies.has_recent(5));
        drop(transfer);
        assert_eq!(copies.progress(4, 2), None);
        assert!(copies.has_recent(4), "the replica still needs the entries written since");
        tokio::time::advance(CATCH_UP_TIME).await;
        assert!(!copies.has_recent(4));
    }
}
