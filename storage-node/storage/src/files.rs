//! The SST and blob files of the state, for scrubs and repairs.

use std::path::Path;

use bytes::Bytes;
use state_machine::engine::StateResult;
use state_machine::keys::KeyRange;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateFile {
    /// Newer files have higher numbers.
    pub number: u64,
    /// The size.
    pub bytes: u64,
    /// From its first key to its last one. If the last key ends a range deletion, it is the start of another
    /// group's keys, and not in the file. So the end is excluded here, as in any range.
    /// A blob file may have any key.
    pub keys: KeyRange,
    /// Whether it can be removed while the database is open. Files of level 0 and blob files cannot.
    pub is_removable: bool,
}

impl StateFile {
    /// All keys that the file may have, including the last one.
    pub fn all_keys(&self) -> KeyRange {
        KeyRange { start: self.keys.start.clone(), end: Bytes::from([&self.keys.end[..], &[0]].concat()) }
    }
}

/// The files of a state database. All methods may block.
pub trait StateFiles: Send + Sync {
    /// The files that are in use, ordered by number.
    fn list(&self) -> StateResult<Vec<StateFile>>;

    /// Reads a file from the disk, and verifies all its checksums. Damage is recorded, as for any read.
    fn verify(&self, file: &StateFile) -> StateResult<()>;

    /// Stops or resumes compactions. One that reads a damaged file makes the database read-only. Stopping
    /// waits for those that are running.
    fn set_compactions(&self, enabled: bool) -> StateResult<()>;

    /// Keeps the present state in a new folder, by hard links.
    fn checkpoint(&self, folder: &Path) -> StateResult<()>;

    /// Removes a file, and maybe others within its keys. Older values would reappear, so all of its keys must
    /// have been deleted. Returns whether it is gone.
    fn remove(&self, file: &StateFile) -> StateResult<bool>;

    /// Adapts the database to its load and its disk: the width of level 0, and whether compactions free the space
    /// of large values. `spare_bytes` may still be written to the disk. Call this regularly.
    fn tune(&self, _spare_bytes: u64) -> StateResult<()> {
        Ok(())
    }

    /// Finds large values that were overwritten or deleted, by a compaction of their keys.
    fn find_garbage(&self) {}

    /// Lets the present blob files keep only little garbage. A removed replica leaves some in each of them, and no
    /// overwrites may follow that would make their collection cheaper.
    fn limit_present_garbage(&self) {}

    /// The space that the running compactions will free when they end. It does not wait for the disk.
    fn compaction_bytes(&self) -> u64 {
        0
    }
}
