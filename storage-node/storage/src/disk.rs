//! Disk usage. On a nearly full disk, the node rejects writes that need space while there is still
//! space for its own log.

use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use internal::DiskLevel;
use parking_lot::Mutex;
use runtime::seams::clock;
use tokio::time::Instant;

use super::{StateFiles, compaction_headroom};

/// The space for writes between two checks. On a small disk, it is a fraction of the disk instead.
const MAX_BYTES_BETWEEN_CHECKS: u64 = 128 << 20;
const BYTES_BETWEEN_CHECKS_DIVISOR: u64 = 8;

/// No disk fills faster.
const MAX_BYTES_PER_MILLISECOND: u64 = 2 << 20;
const MIN_REFRESH_INTERVAL: Duration = Duration::from_millis(20);
/// The space of old files returns this long after their compaction at the latest. Reads keep them open, and the
/// file system frees them with its next commit.
const DELETION_DELAY: Duration = Duration::from_secs(1);

/// At most this fraction of a disk is reserved for the node itself. A disk of size 0 is never
/// nearly full: some file systems do not report their size.
const MAX_RESERVED_DIVISOR: u64 = 4;
/// On a smaller disk, the Raft log and compactions alone can use all the space.
const MIN_DISK_BYTES: u64 = 512 << 20;
/// A restore leaves this much space for other writes, and this fraction of the disk in addition.
const MIN_RESTORE_MARGIN_BYTES: u64 = 32 << 20;
const RESTORE_MARGIN_DIVISOR: u64 = 100;
/// A buffer of the Raft log has at most this fraction of the disk. The segments of the log take almost
/// four times the size of a buffer, also when they are empty.
const LOG_BUFFER_DIVISOR: u64 = 88;

/// The space that the node reserves for itself. The process exits if its log or a compaction runs
/// out of space.
fn reserved_bytes(total: u64) -> u64 {
    (compaction_headroom(total) + bytes_between_checks(total)).min(total / MAX_RESERVED_DIVISOR)
}

fn bytes_between_checks(total: u64) -> u64 {
    MAX_BYTES_BETWEEN_CHECKS.min(total / BYTES_BETWEEN_CHECKS_DIVISOR)
}

/// The part of the reserve for compactions.
fn compaction_reserve(total: u64) -> u64 {
    reserved_bytes(total) - bytes_between_checks(total)
}

/// Tells the space of the disk with a folder. Simulations replace it.
pub trait FileSystem: Debug + Send + Sync {
    fn space(&self, folder: &Path) -> io::Result<DiskSpace>;
}

#[derive(Debug, Clone, Copy)]
pub struct DiskSpace {
    pub free: u64,
    pub total: u64,
}

#[derive(Debug)]
pub struct RealFileSystem;

impl FileSystem for RealFileSystem {
    fn space(&self, folder: &Path) -> io::Result<DiskSpace> {
        let disk = rustix::fs::statvfs(folder)?;
        Ok(DiskSpace { free: disk.f_bavail * disk.f_frsize, total: disk.f_blocks * disk.f_frsize })
    }
}

/// The space that compactions take for a moment. The reserve is there for it, so it stops no writes.
#[derive(Debug, Default)]
struct CompactionSpace {
    files: Option<Weak<dyn StateFiles>>,
    bytes: u64,
    measured_at: Option<Instant>,
}

impl CompactionSpace {
    /// Returns its size. The free space has grown by `freed_bytes` since the last call.
    fn update(&mut self, freed_bytes: u64) -> u64 {
        let now = clock::now();
        let is_recent = self.measured_at.is_some_and(|at| now < at + DELETION_DELAY);
        self.bytes = if is_recent { self.bytes.saturating_sub(freed_bytes) } else { 0 };
        let measured = self.files.as_ref().and_then(Weak::upgrade).map(|files| files.compaction_bytes());
        if let Some(bytes) = measured.filter(|bytes| *bytes >= self.bytes) {
            self.bytes = bytes;
            self.measured_at = Some(now);
        }
        self.bytes
    }
}

/// Monitors the file system of the data folder.
#[derive(Debug)]
pub struct DiskMonitor {
    file_system: Arc<dyn FileSystem>,
    path: PathBuf,
    percent: AtomicU8,
    nearly_full: AtomicBool,
    free_bytes: AtomicU64,
    total_bytes: AtomicU64,
    used_bytes: AtomicU64,
    compactions: Mutex<CompactionSpace>,
}

impl DiskMonitor {
    /// Creates a monitor. The disk is nearly full if less than `percent` of it is free, or less
    /// than the node reserves for itself. 0: never.
    pub fn new(path: &Path, percent: u8) -> io::Result<Self> {
        Self::on(Arc::new(RealFileSystem), path, percent)
    }

    /// The same on another file system.
    pub fn on(file_system: Arc<dyn FileSystem>, path: &Path, percent: u8) -> io::Result<Self> {
        let watch = Self {
            file_system,
            path: path.to_owned(),
            percent: AtomicU8::new(percent),
            nearly_full: AtomicBool::new(false),
            free_bytes: AtomicU64::new(0),
            total_bytes: AtomicU64::new(0),
            used_bytes: AtomicU64::new(0),
            compactions: Mutex::default(),
        };
        watch.refresh()?;
        let total = watch.total_bytes();
        if (1..MIN_DISK_BYTES).contains(&total) {
            tracing::warn!(
                total,
                needed = MIN_DISK_BYTES,
                "the disk is too small: writes may soon be rejected permanently"
            );
        }
        Ok(watch)
    }

    /// Lets the compactions of these files use their part of the reserve.
    pub fn allow_compactions(&self, files: &Arc<dyn StateFiles>) {
        self.compactions.lock().files = Some(Arc::downgrade(files));
    }

    /// The disk is nearly full if less than this is free.
    pub fn min_free_bytes(&self) -> u64 {
        let total = self.total_bytes();
        match u64::from(self.percent()) {
            0 => 0,
            percent => (total / 100 * percent).max(reserved_bytes(total)),
        }
    }

    /// Reads the disk usage again, and returns whether the disk is nearly full.
    pub fn refresh(&self) -> io::Result<bool> {
        let DiskSpace { free, total } = self.file_system.space(&self.path)?;
        let freed = free.saturating_sub(self.free_bytes.swap(free, Ordering::Relaxed));
        let compacting = self.compactions.lock().update(freed).min(compaction_reserve(total));
        self.total_bytes.store(total, Ordering::Relaxed);
        let before = self.nearly_full.load(Ordering::Relaxed);
        let needed = self.min_free_bytes();
        // Hysteresis: one more percent must be free before writes are accepted again.
        let full = needed > 0 && free + compacting < needed + if before { total / 100 } else { 0 };
        if full != before {
            self.nearly_full.store(full, Ordering::Relaxed);
            if full {
                tracing::error!(
                    free,
                    total,
                    "the disk is nearly full: writes are rejected, reads and deletes continue"
                );
            } else {
                tracing::info!(free, total, "the disk has free space again: writes are accepted");
            }
        }
        Ok(full)
    }

    /// Measures the size of the data folder.
    pub fn measure_usage(&self) {
        self.used_bytes.store(folder_size(&self.path), Ordering::Relaxed);
    }

    /// Whether writes must be rejected.
    pub fn is_nearly_full(&self) -> bool {
        self.nearly_full.load(Ordering::Relaxed)
    }

    /// Which writes must be rejected. The level is critical once half of the node's own reserve is used.
    pub fn level(&self) -> DiskLevel {
        match self.is_nearly_full() {
            false => DiskLevel::Normal,
            true if self.free_bytes() < reserved_bytes(self.total_bytes()) / 2 => DiskLevel::Critical,
            true => DiskLevel::NearlyFull,
        }
    }

    /// The time in which writes cannot use the spare space.
    pub fn refresh_interval(&self) -> Duration {
        Duration::from_millis(self.spare_bytes() / MAX_BYTES_PER_MILLISECOND).max(MIN_REFRESH_INTERVAL)
    }

    /// The limit in percent.
    pub(crate) fn percent(&self) -> u8 {
        self.percent.load(Ordering::Relaxed)
    }

    /// Changes the limit. It takes effect at the next [`DiskMonitor::refresh`].
    pub fn set_percent(&self, percent: u8) {
        self.percent.store(percent, Ordering::Relaxed);
    }

    /// The number of bytes that can be written before the disk is nearly full.
    pub fn spare_bytes(&self) -> u64 {
        match self.total_bytes() {
            0 => u64::MAX,
            _ => self.free_bytes().saturating_sub(self.min_free_bytes()),
        }
    }

    /// Whether a new replica of this size leaves enough space for the node's own log.
    pub fn has_room_for_replica(&self, bytes: u64) -> bool {
        self.has_room_after_deletion(bytes, 0)
    }

    /// The same, once this much other data is deleted.
    pub fn has_room_after_deletion(&self, bytes: u64, deleted_bytes: u64) -> bool {
        let free = self.free_bytes().saturating_add(deleted_bytes);
        free.saturating_sub(bytes) >= reserved_bytes(self.total_bytes()) / 2
    }

    /// Whether a restore may write more. It stops before the disk is nearly full, so that other tables
    /// still accept writes. It writes faster than the periodic check notices, so this reads the usage again.
    pub fn has_room_for_restore(&self) -> bool {
        let margin = MIN_RESTORE_MARGIN_BYTES + self.total_bytes() / RESTORE_MARGIN_DIVISOR;
        // The periodic check reports errors.
        !self.refresh().unwrap_or_default() && self.spare_bytes() >= margin
    }

    /// Whether there is space for a new file, such as a flushed memtable or a Raft snapshot to
    /// send.
    pub fn has_room_for_file(&self) -> bool {
        self.free_bytes() >= reserved_bytes(self.total_bytes()) / 8
    }

    /// The size of a buffer of the Raft log: the configured one, or less on a small disk.
    pub fn log_buffer_bytes(&self, configured: usize) -> usize {
        match self.total_bytes() {
            0 => configured,
            total => configured.min((total.max(MIN_DISK_BYTES) / LOG_BUFFER_DIVISOR) as usize),
        }
    }

    /// The free space.
    pub fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Relaxed)
    }

    /// The size of the file system.
    pub fn total_bytes(&self) -> u64 {
        self.total_bytes.load(Ordering::Relaxed)
    }

    /// The size of the data folder at the last measurement.
    pub fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Ordering::Relaxed)
    }
}

/// Detects that the free space shrinks while little is left.
#[derive(Debug, Default)]
pub struct SpaceDecline {
    /// The most free space since the last detection.
    highest_bytes: u64,
    previous_bytes: u64,
}

impl SpaceDecline {
    /// True for each further tenth of `min_free_bytes` that is used, if less than 1.5 times that much will be free
    /// after two further calls.
    pub fn is_critical(&mut self, free_bytes: u64, min_free_bytes: u64) -> bool {
        let last_decline = std::mem::replace(&mut self.previous_bytes, free_bytes).saturating_sub(free_bytes);
        let expected_bytes = free_bytes.saturating_sub(2 * last_decline);
        self.highest_bytes = self.highest_bytes.max(free_bytes);
        let is_critical =
            expected_bytes < min_free_bytes / 2 * 3 && self.highest_bytes - free_bytes > min_free_bytes / 10;
        if is_critical {
            self.highest_bytes = free_bytes;
        }
        is_critical
    }
}

/// The size of all files in a folder.
pub fn folder_size(folder: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(folder) else { return 0 };
    entries
        .flatten()
        .filter_map(|entry| {
            let kind = entry.metadata().ok()?;
            Some(if kind.is_dir() { folder_size(&entry.path()) } else { kind.len() })
        })
        .sum()
}

#[cfg(test)]
mod tests {
    use placement::{Bucket, TableId};
    use state_machine::engine::{Changes, StateEngine as _};
    use state_machine::keys;

    use super::*;
    use crate::{RocksState, RocksStateOptions};

    const DISK_BYTES: u64 = 1 << 30;

    /// A disk on which a folder may take this much.
    #[derive(Debug)]
    struct Room(AtomicU64);

    impl FileSystem for Room {
        fn space(&self, folder: &Path) -> io::Result<DiskSpace> {
            Ok(DiskSpace { free: self.0.load(Ordering::Relaxed) - folder_size(folder), total: DISK_BYTES })
        }
    }

    #[test]
    fn the_new_files_of_a_compaction_stop_no_writes() {
        let folder = tempfile::tempdir().unwrap();
        let options = RocksStateOptions {
            disk_bytes: Some(DISK_BYTES),
            background_bytes_per_second: 20 << 20,
            ..RocksStateOptions::default()
        };
        let state = RocksState::open(folder.path(), options).unwrap();
        for round in 0..2_u32 {
            let mut changes = Changes::default();
            for number in 0..12_000 {
                let key = keys::item(TableId(2), Bucket(1), &(2 * number + round).to_be_bytes());
                changes.put(key, rand::random::<[u8; 1_024]>().to_vec().into());
            }
            state.write(changes).unwrap();
            state.flush().unwrap();
        }
        let at_limit = folder_size(folder.path()) + reserved_bytes(DISK_BYTES);
        let room = Arc::new(Room(AtomicU64::new(at_limit + (8 << 20))));
        let disk = DiskMonitor::on(Arc::clone(&room) as _, folder.path(), 5).unwrap();
        disk.allow_compactions(&(Arc::clone(&state) as _));

        let mut least_free = u64::MAX;
        std::thread::scope(|scope| {
            let compaction = scope.spawn(|| state.compact());
            while !compaction.is_finished() {
                assert!(!disk.refresh().unwrap());
                least_free = least_free.min(disk.free_bytes());
            }
        });
        assert!(least_free < disk.min_free_bytes(), "the compaction has not used the reserve");
        assert!(!disk.refresh().unwrap());
        room.0.store(at_limit - (8 << 20), Ordering::Relaxed);
        assert!(disk.refresh().unwrap(), "the compaction has ended");
    }

    #[test]
    fn only_a_decline_near_the_limit_is_critical() {
        let mut decline = SpaceDecline::default();
        let free = [900, 800, 400, 390, 380, 140, 135, 129, 129, 60, 60, 55, 400, 390];
        let critical = free.into_iter().filter(|free| decline.is_critical(*free, 100));
        assert_eq!(critical.collect::<Vec<_>>(), [400, 140, 129, 60]);
        assert!(!SpaceDecline::default().is_critical(10, 100), "a node has started with a full disk");
    }

    #[test]
    fn a_node_reserves_a_larger_part_of_a_small_disk() {
        for (mebibytes, percent) in [(100, 25), (1 << 10, 20), (10 << 10, 9), (100 << 10, 2), (1000 << 10, 0)]
        {
            assert_eq!(
                reserved_bytes(mebibytes << 20) * 100 / (mebibytes << 20),
                percent,
                "of {mebibytes} MiB"
            );
        }
        assert_eq!(reserved_bytes(0), 0, "the size is unknown");
    }

    #[test]
    fn the_disk_is_nearly_full_below_the_limit() {
        let folder = tempfile::tempdir().unwrap();
        let never = DiskMonitor::new(folder.path(), 0).unwrap();
        assert!(!never.is_nearly_full());
        assert_eq!(never.spare_bytes(), never.free_bytes());
        let full = DiskMonitor::new(folder.path(), 100).unwrap();
        assert!(full.is_nearly_full());
        assert_eq!(full.spare_bytes(), 0);
        assert!(full.free_bytes() > 0 && full.total_bytes() >= full.free_bytes());
        std::fs::write(folder.path().join("x"), [0; 1000]).unwrap();
        full.measure_usage();
        assert_eq!(full.used_bytes(), 1000);
        assert!(full.has_room_for_replica(1000));
        assert!(!full.has_room_for_replica(full.free_bytes()));
    }
}
