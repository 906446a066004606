//! The SST and blob files of RocksDB.

use std::fs::File;
use std::path::Path;
use std::sync::atomic::Ordering;

use encryption::DataFile;
use rocksdb::WaitForCompactOptions;
use rocksdb::checkpoint::Checkpoint;
use rustix::fs::{Advice, fadvise};
use state_machine::engine::StateResult;
use state_machine::keys::{self, KeyRange};

use super::RocksState;
use crate::damage::{ANY_BLOB_FILE, is_disk_error};
use crate::errors::is_missing_file;
use crate::{StateFile, StateFiles};

/// The maximum time to wait for running compactions. A file that one of them reads is not removed.
const COMPACTION_TIMEOUT_MICROS: u64 = 60_000_000;

impl StateFiles for RocksState {
    fn list(&self) -> StateResult<Vec<StateFile>> {
        let files = self.db.live_files().map_err(self.failed("does not return its files"))?;
        let files = files.into_iter().filter_map(|file| {
            Some(StateFile {
                number: file.name.trim_start_matches('/').strip_suffix(".sst")?.parse().ok()?,
                bytes: file.size as u64,
                keys: KeyRange { start: file.start_key?.into(), end: file.end_key?.into() },
                is_removable: file.level > 0,
            })
        });
        let unnamed = self.errors.is_recorded(ANY_BLOB_FILE).then_some((ANY_BLOB_FILE, 0));
        let blob_files = blob_files::list(&self.db).into_iter().chain(unnamed);
        let blob_files = blob_files.map(|(number, bytes)| StateFile {
            number,
            bytes,
            keys: keys::all(),
            is_removable: false,
        });
        let mut files: Vec<StateFile> = files.chain(blob_files).collect();
        files.sort_unstable_by_key(|file| file.number);
        Ok(files)
    }

    fn verify(&self, file: &StateFile) -> StateResult<()> {
        if file.number == ANY_BLOB_FILE {
            return self.find_damaged_blob_file();
        }
        let is_blob_file = file.keys == keys::all();
        let path = self.errors.path.join(format!(
            "{:06}.{}",
            file.number,
            if is_blob_file { "blob" } else { "sst" }
        ));
        let verify = |direct_reads| encryption::verify_sst(&path, self.cipher.as_ref(), direct_reads);
        let is_damage = |why: &str| why.starts_with("Corruption") || is_disk_error(why);
        let verified = if is_blob_file {
            // The disk is verified, not the page cache.
            drop_from_page_cache(&path);
            DataFile::open(&path, self.cipher.as_ref())
                .and_then(blob_files::verify)
                .map_err(|why| why.to_string())
        } else {
            verify(true).or_else(|why| if is_damage(&why) { Err(why) } else { verify(false) })
        };
        match verified {
            Ok(()) if self.errors.is_recorded(file.number) => {
                // Only the page cache may be damaged.
                drop_from_page_cache(&path);
                Ok(())
            }
            Ok(()) => Ok(()),
            // A compaction has deleted it.
            Err(_) if !self.list()?.iter().any(|live| live.number == file.number) => Ok(()),
            // Not all messages name the file.
            Err(why) if why.contains(".sst") && !why.contains("No such file") => {
                Err(self.errors.of("cannot be read", why))
            }
            Err(why) => {
                Err(self.errors.of("cannot be read", format!("Corruption: {}: {why}", path.display())))
            }
        }
    }

    fn set_compactions(&self, enabled: bool) -> StateResult<()> {
        if self.compactions.load(Ordering::Relaxed) == enabled {
            return Ok(());
        }
        let disabled = [("disable_auto_compactions", if enabled { "false" } else { "true" })];
        self.db.set_options(&disabled).map_err(self.failed("rejects an option"))?;
        self.compactions.store(enabled, Ordering::Relaxed);
        if enabled {
            return Ok(());
        }
        let mut wait = WaitForCompactOptions::default();
        wait.set_timeout(COMPACTION_TIMEOUT_MICROS);
        self.db.wait_for_compact(&wait).map_err(self.write_failed("does not complete its compactions"))
    }

    fn checkpoint(&self, folder: &Path) -> StateResult<()> {
        let created = Checkpoint::new(&self.db).and_then(|checkpoint| checkpoint.create_checkpoint(folder));
        created.map_err(|why| {
            if is_missing_file(why.as_ref()) {
                self.errors.of_open(why)
            } else {
                self.errors.of_write("cannot be copied", why)
            }
        })
    }

    fn remove(&self, file: &StateFile) -> StateResult<bool> {
        // The format may be among the deleted keys.
        self.check_format()?;
        self.errors.add_removed(file.all_keys());
        let removed = self.db.delete_file_in_range(&file.keys.start, &file.keys.end);
        removed.map_err(self.write_failed("cannot remove a file"))?;
        Ok(!self.list()?.iter().any(|live| live.number == file.number))
    }

    fn tune(&self, spare_bytes: u64) -> StateResult<()> {
        self.check_disk_reads();
        self.adjust_level0(spare_bytes)?;
        self.adjust_garbage_collection(spare_bytes)
    }

    fn find_garbage(&self) {
        self.compact_keys_of_blobs();
    }

    fn limit_present_garbage(&self) {
        let numbers = blob_files::list(&self.db).into_iter().map(|(number, _)| number);
        self.blob_collection.lock().strict_up_to = numbers.max();
    }

    /// Their new files replace old ones of at least the same size. Old files that an iterator keeps do not count.
    fn compaction_bytes(&self) -> u64 {
        if self.property("rocksdb.num-running-compactions") == 0 {
            return 0;
        }
        let all_bytes = blob_files::all_file_bytes(&self.db);
        let needed_bytes =
            self.property("rocksdb.total-sst-files-size") + self.property("rocksdb.total-blob-file-size");
        all_bytes.saturating_sub(needed_bytes)
    }
}

impl RocksState {
    /// Records the blob file that a failed read did not name. If all are intact, the damage is elsewhere.
    fn find_damaged_blob_file(&self) -> StateResult<()> {
        let mut files =
            self.list()?.into_iter().filter(|file| file.number != ANY_BLOB_FILE && file.keys == keys::all());
        files.try_for_each(|file| self.verify(&file))?;
        Err(self.errors.of_unknown_file())
    }
}

/// If this fails, the next read finds any damage again.
fn drop_from_page_cache(path: &Path) {
    let _ = File::open(path).map(|file| fadvise(file, 0, None, Advice::DontNeed));
}

#[cfg(test)]
mod tests;
