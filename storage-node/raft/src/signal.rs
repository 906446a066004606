//! Tells a watch which of its partitions have new events.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use placement::PartitionId;
use tokio::sync::Notify;

/// The partitions with new events. Cleared when the watch reads it.
#[derive(Debug, Default)]
pub struct Signal {
    ready: Mutex<BTreeSet<PartitionId>>,
    raised: Notify,
}

impl Signal {
    /// Marks a partition as one that may have new events.
    pub fn raise(&self, partition: PartitionId) {
        if self.ready.lock().insert(partition) {
            self.raised.notify_one();
        }
    }

    /// Takes the marked partitions. Waits until there is at least one.
    pub async fn take(&self) -> BTreeSet<PartitionId> {
        loop {
            let ready = std::mem::take(&mut *self.ready.lock());
            if !ready.is_empty() {
                return ready;
            }
            self.raised.notified().await;
        }
    }
}
