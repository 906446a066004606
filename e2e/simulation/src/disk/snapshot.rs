//! Volume snapshots.

use std::path::Path;
use std::sync::Arc;

use state_machine::engine::{StateEngine as _, StateResult};

use super::{Disk, LogDisk};
use crate::state_disk::all_keys;

impl Disk {
    /// Fills an empty disk with the synced data of one that has crashed.
    pub fn copy_from(&self, other: &Self, scratch: &Path) -> StateResult<()> {
        *self.log.lock() = Arc::new(LogDisk::new(other.log.lock().after_crash(), self.bug));
        self.state().memory.import(&other.state().contents(&all_keys())?, scratch)?;
        self.flush_state()
    }
}
