//! Changes the options of the open database with its load and its disk: see [`crate::level0`].

use std::sync::atomic::Ordering;

use runtime::observability::metrics::process;
use runtime::seams::clock;
use state_machine::engine::StateResult;

use super::RocksState;
use crate::level0::{Level0, MIN_WIDTH, Observation, StallLimits};

impl RocksState {
    /// The number of files at which level 0 is compacted.
    pub fn level0_width(&self) -> u64 {
        self.level0.lock().width()
    }

    pub(super) fn stall_limits(&self) -> StallLimits {
        self.level0.lock().stall_limits()
    }

    /// A wide level 0 from before a restart must not stop the replay of the log.
    pub(super) fn tolerate_level0(&self) -> StateResult<()> {
        self.change_level0(|level0| level0.tolerate(self.level0_files()))
    }

    pub(super) fn adjust_level0(&self, spare_bytes: u64) -> StateResult<()> {
        let seen = Observation {
            now: clock::now(),
            written_bytes: self.written_bytes.load(Ordering::Relaxed),
            sst_bytes: self.property("rocksdb.live-sst-files-size"),
            spare_bytes,
            has_pending_compactions: self.pending_compaction_bytes() > 0,
        };
        self.change_level0(|level0| level0.update(seen))
    }

    pub(super) fn check_disk_reads(&self) {
        if let Some(bytes) = process::disk_read_bytes() {
            self.shared.read_latency.record_disk_reads(bytes, clock::now());
        }
    }

    /// Writers need the lock, so it is not held while RocksDB writes its options. There is only one caller.
    fn change_level0(&self, change: impl FnOnce(&mut Level0)) -> StateResult<()> {
        let mut level0 = self.level0.lock().clone();
        let before = options_of(&level0);
        change(&mut level0);
        let after = options_of(&level0);
        if after != before {
            // The deletes in a single flush would otherwise start the compaction of the whole level.
            blob_files::set_compact_on_deletion_in_level0(&self.db, level0.width() == MIN_WIDTH);
            let options: Vec<_> = after.iter().map(|(name, value)| (*name, value.as_str())).collect();
            self.db.set_options(&options).map_err(self.failed("rejects an option"))?;
        }
        *self.level0.lock() = level0;
        Ok(())
    }
}

fn options_of(level0: &Level0) -> [(&'static str, String); 5] {
    let stalls = level0.stall_limits();
    [
        ("level0_file_num_compaction_trigger", level0.width()),
        ("max_bytes_for_level_base", level0.base_bytes()),
        ("level0_slowdown_writes_trigger", stalls.level0_files),
        ("level0_stop_writes_trigger", stalls.level0_stop_files),
        ("soft_pending_compaction_bytes_limit", stalls.pending_compaction_bytes),
    ]
    .map(|(name, value)| (name, value.to_string()))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use placement::{Bucket, TableId};
    use rocksdb::WaitForCompactOptions;
    use state_machine::engine::{Changes, StateEngine as _};
    use state_machine::keys;
    use tempfile::TempDir;

    use crate::{RocksState, RocksStateOptions, StateFiles as _};

    const KEYS: u32 = 25_000;

    fn key(number: u32) -> Bytes {
        keys::item(TableId(2), Bucket(1), &number.to_be_bytes())
    }

    /// Writes all keys to the last level.
    fn fill(state: &RocksState) {
        let mut changes = Changes::default();
        for number in 0..KEYS {
            changes.put(key(number), rand::random::<[u8; 1_024]>().to_vec().into());
        }
        state.write(changes).unwrap();
        state.compact();
    }

    fn level0_files_after_deletes(state: &RocksState, numbers: impl Iterator<Item = u32>) -> u64 {
        let mut changes = Changes::default();
        numbers.for_each(|number| changes.delete(key(number)));
        state.write(changes).unwrap();
        state.flush().unwrap();
        state.db.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
        state.level0_files()
    }

    #[test]
    fn a_flush_with_deletes_starts_a_compaction_only_while_level_0_is_narrow() {
        let folder = TempDir::new().unwrap();
        let options = RocksStateOptions { write_buffer_bytes: 1 << 20, ..RocksStateOptions::default() };
        let state = RocksState::open(folder.path(), options).unwrap();
        state.tune(u64::MAX).unwrap();
        fill(&state);
        state.tune(u64::MAX).unwrap();
        assert_eq!(state.level0_width(), 12, "half of the data");

        assert_eq!(level0_files_after_deletes(&state, 0..2_000), 1);
        state.tune(0).unwrap();
        assert_eq!(state.level0_width(), 4, "the disk is full");
        assert_eq!(level0_files_after_deletes(&state, 0..2_000), 0);
    }

    #[test]
    fn deletes_start_a_compaction_only_if_they_remove_a_tenth_of_a_range() {
        let folder = TempDir::new().unwrap();
        let state = RocksState::open(folder.path(), RocksStateOptions::default()).unwrap();
        fill(&state);
        assert_eq!(level0_files_after_deletes(&state, (0..KEYS).step_by(12)), 1, "a twelfth of all keys");
        assert_eq!(
            level0_files_after_deletes(&state, (1..KEYS).step_by(9)),
            0,
            "a ninth, in more than 8 MiB"
        );
    }
}
