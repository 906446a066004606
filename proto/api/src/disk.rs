//! When replicas leave a disk. The metadata leader and the operator must agree on this.

use crate::v1::NodeLoad;

impl NodeLoad {
    /// Replicas are moved off a disk from this part of its usable space on.
    pub const EVICTION_PERCENT: u64 = 90;

    /// The free bytes until replicas are moved off this disk. None: its size is unknown.
    pub fn disk_room(&self) -> Option<u64> {
        self.disk_room_below(Self::EVICTION_PERCENT)
    }

    /// The free bytes until this part of the disk is used, without the node's reserve.
    pub fn disk_room_below(&self, percent: u64) -> Option<u64> {
        let limit =
            self.disk_total_bytes.saturating_sub(self.disk_reserved_bytes).saturating_mul(percent) / 100;
        let used = self.disk_total_bytes.saturating_sub(self.disk_free_bytes);
        if self.disk_nearly_full {
            Some(0)
        } else {
            (self.disk_total_bytes > 0).then(|| limit.saturating_sub(used))
        }
    }
}
