//! Tells damage from the other errors of RocksDB, and records it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;
use state_machine::engine::{StateError, StateResult};
use state_machine::keys::KeyRange;

use super::damage::{ANY_BLOB_FILE, Damage, is_disk_error};

/// The errors of one database. Its snapshots and iterators share this.
#[derive(Debug)]
pub(super) struct Errors {
    /// The folder of the database.
    pub path: PathBuf,
    damage: Arc<Damage>,
    /// The key ranges of the files that were removed, in order. A disk that keeps damaging files is not
    /// repaired, so there are few.
    removed: Mutex<Vec<KeyRange>>,
    removed_count: AtomicUsize,
    pub has_blob_files: AtomicBool,
}

impl Errors {
    pub(crate) fn new(path: &Path, damage: Arc<Damage>) -> Self {
        Self {
            path: path.to_owned(),
            damage,
            removed: Mutex::default(),
            removed_count: AtomicUsize::new(0),
            has_blob_files: AtomicBool::new(false),
        }
    }

    /// The error of a read.
    pub(crate) fn of(&self, what: &'static str, why: impl Into<String>) -> StateError {
        let why = why.into();
        if why.starts_with("Result incomplete") {
            return StateError::WouldBlock;
        }
        let is_corrupt = why.starts_with("Corruption");
        let is_unreadable = is_corrupt || is_disk_error(&why) && why.contains("While pread");
        match self.file_in(&why) {
            Some(number) if is_unreadable => self.damage.record_state_file(number, &why),
            None if is_corrupt && !why.contains(".sst") && self.has_blob_files.load(Ordering::Relaxed) => {
                self.damage.record_state_file(ANY_BLOB_FILE, &why);
            }
            // Other SST files are those of snapshots.
            None if is_corrupt && !why.contains(".sst") => self.damage.record_unusable_state(&why),
            _ => {
                if is_disk_error(&why) {
                    self.damage.record_disk_error(&why);
                }
                return StateError::Database { path: self.path.clone(), what, why };
            }
        }
        StateError::Corrupt { path: self.path.clone(), why }
    }

    /// The error for damage that is in none of the files that can be replaced.
    pub(crate) fn of_unknown_file(&self) -> StateError {
        let why = "a read has failed, but all blob files are intact".to_owned();
        self.damage.record_unusable_state(&why);
        StateError::Corrupt { path: self.path.clone(), why }
    }

    /// The error of a write. Damage means that a compaction has failed. RocksDB then rejects all writes
    /// until it is opened again.
    pub(crate) fn of_write(&self, what: &'static str, why: impl Into<String>) -> StateError {
        let error = self.of(what, why);
        if error.is_damage() {
            self.damage.restart.cancel();
        }
        error
    }

    /// The error of a database that does not open.
    pub(crate) fn of_open(&self, why: rocksdb::Error) -> StateError {
        let why = why.into_string();
        if why.starts_with("Corruption") || is_missing_file(&why) {
            return StateError::Corrupt { path: self.path.clone(), why };
        }
        if is_disk_error(&why) {
            self.damage.record_disk_error(&why);
        }
        StateError::Database { path: self.path.clone(), what: "does not open", why }
    }

    /// Whether a file is known as damaged.
    pub(crate) fn is_recorded(&self, number: u64) -> bool {
        self.damage.state_files().contains(&number)
    }

    /// Must be called before a file is removed. RocksDB's snapshots do not keep its keys.
    pub(crate) fn add_removed(&self, range: KeyRange) {
        let mut removed = self.removed.lock();
        removed.push(range);
        self.removed_count.store(removed.len(), Ordering::SeqCst);
    }

    /// The number of files that were removed so far.
    pub(crate) fn removed_count(&self) -> usize {
        self.removed_count.load(Ordering::SeqCst)
    }

    /// Fails if a snapshot has lost keys that were just read. `since` is the count at its creation.
    pub(crate) fn check_snapshot(
        &self,
        since: usize,
        is_read: impl Fn(&KeyRange) -> bool,
    ) -> StateResult<()> {
        if self.removed_count() == since || !self.removed.lock().iter().skip(since).any(is_read) {
            return Ok(());
        }
        let why = "a file of this snapshot was removed for a repair".to_owned();
        Err(StateError::Corrupt { path: self.path.clone(), why })
    }

    /// The number of the SST or blob file of this database that a message names.
    fn file_in(&self, message: &str) -> Option<u64> {
        let folder = format!("{}/", self.path.display());
        let mut names = message.split(&folder).skip(1);
        names.find_map(|rest| {
            let (number, end) = rest.split_once('.')?;
            number.parse().ok().filter(|_| end.starts_with("sst") || end.starts_with("blob"))
        })
    }
}

/// Whether an error says that a file of the database does not exist.
pub(super) fn is_missing_file(why: &str) -> bool {
    why.contains("No such file") && ["MANIFEST", ".sst", ".blob"].iter().any(|name| why.contains(name))
}
