//! Decides how many files level 0 collects before it is compacted: its width.
//!
//! Little memory means small flushes. With RocksDB's width of four, they pass through several levels, and each
//! level rewrites them several times. A wide level 0 goes to a base level of the same size instead, which halves
//! the bytes that a node writes. It costs reads and space, so it lasts only while much is written, and while the
//! disk has room. Decision 97 has the measurements.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// RocksDB's default. The width changes in such steps, because each change writes a file of options.
pub(super) const MIN_WIDTH: u64 = 4;
/// A scan reads a block of each file, and a get reads one in a hundred in vain.
const MAX_WIDTH: u64 = 28;
/// Level 0 collects the writes of at most this time.
const WINDOW: Duration = Duration::from_secs(120);
/// Level 0 takes at most this part of the spare space. Its compaction needs up to three times its size.
const SPARE_DIVISOR: u64 = 8;
/// A compaction into a small database writes little anyway.
const DATA_DIVISOR: u64 = 2;
/// Each byte in level 0 adds this many to RocksDB's estimate of the pending compactions.
const PENDING_BYTES_PER_BYTE: u64 = 12;

/// The limits at which RocksDB slows down all writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StallLimits {
    pub level0_files: u64,
    /// With this many, writes stop.
    pub level0_stop_files: u64,
    pub pending_compaction_bytes: u64,
}

/// What follows from the memory and the disk of a node.
#[derive(Debug, Clone, Copy)]
pub(super) struct Level0Limits {
    /// The approximate size of a flush.
    pub file_bytes: u64,
    /// Those for the least width.
    pub stalls: StallLimits,
}

/// The state of the database and of its disk.
#[derive(Debug, Clone, Copy)]
pub(super) struct Observation {
    pub now: Instant,
    /// All writes since the database was opened.
    pub written_bytes: u64,
    pub sst_bytes: u64,
    pub spare_bytes: u64,
    pub has_pending_compactions: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Level0 {
    limits: Level0Limits,
    /// The values of `written_bytes` during the window.
    written: VecDeque<(Instant, u64)>,
    width: u64,
    /// The width for which writes do not stall. It is greater while a wide level 0 is still being compacted.
    tolerated_width: u64,
}

impl Level0Limits {
    /// The size of the base level with the least width.
    pub(crate) fn narrowest_bytes(&self) -> u64 {
        MIN_WIDTH * self.file_bytes
    }
}

impl Level0 {
    pub(crate) fn new(limits: Level0Limits) -> Self {
        Self { limits, written: VecDeque::new(), width: MIN_WIDTH, tolerated_width: MIN_WIDTH }
    }

    /// Follows a database that was closed with this many files in level 0.
    pub(crate) fn tolerate(&mut self, files: u64) {
        self.tolerated_width = files.clamp(MIN_WIDTH, MAX_WIDTH);
    }

    pub(crate) fn width(&self) -> u64 {
        self.width
    }

    /// The size of the base level.
    pub(crate) fn base_bytes(&self) -> u64 {
        self.width * self.limits.file_bytes
    }

    /// Half as many files again may arrive during the compaction of level 0.
    pub(crate) fn stall_limits(&self) -> StallLimits {
        let Level0Limits { file_bytes, stalls } = self.limits;
        let further_files = (self.tolerated_width * 3 / 2 + 2).saturating_sub(stalls.level0_files);
        let further_bytes = (self.tolerated_width - MIN_WIDTH) * file_bytes;
        StallLimits {
            level0_files: stalls.level0_files + further_files,
            level0_stop_files: stalls.level0_stop_files + further_files,
            pending_compaction_bytes: stalls.pending_compaction_bytes
                + further_bytes * PENDING_BYTES_PER_BYTE,
        }
    }

    pub(crate) fn update(&mut self, seen: Observation) {
        self.written.push_back((seen.now, seen.written_bytes));
        while self.written.pop_front_if(|(at, _)| seen.now > *at + WINDOW).is_some() {}
        let recent_bytes = self.written.front().map_or(0, |(_, before)| seen.written_bytes - before);
        let width_of =
            |bytes: u64| (bytes / self.limits.file_bytes / MIN_WIDTH * MIN_WIDTH).clamp(MIN_WIDTH, MAX_WIDTH);
        let affordable = width_of(seen.spare_bytes / SPARE_DIVISOR);
        let width = width_of(recent_bytes.min(seen.sst_bytes / DATA_DIVISOR)).min(affordable);
        // The compactions that a smaller width causes are not pending yet.
        let is_draining = seen.has_pending_compactions || width < self.width;
        let tolerated = if is_draining { self.tolerated_width.min(2 * affordable) } else { MIN_WIDTH };
        self.tolerated_width = tolerated.max(width);
        self.width = width;
    }
}

#[cfg(test)]
mod tests {
    use runtime::seams::clock;

    use super::*;

    const MIB: u64 = 1 << 20;
    const STALLS: StallLimits =
        StallLimits { level0_files: 8, level0_stop_files: 12, pending_compaction_bytes: 2_500 * MIB };

    /// A default pod that holds 4 GiB, after a minute with 20 MiB of writes in each second.
    fn busy() -> (Level0, Observation) {
        let mut level0 = Level0::new(Level0Limits { file_bytes: 16 * MIB, stalls: STALLS });
        let mut seen = Observation {
            now: clock::now(),
            written_bytes: 0,
            sst_bytes: 4_096 * MIB,
            spare_bytes: 5_000 * MIB,
            has_pending_compactions: false,
        };
        level0.update(seen);
        assert_eq!((level0.width(), level0.stall_limits()), (MIN_WIDTH, STALLS));
        seen.now += Duration::from_secs(60);
        seen.written_bytes = 1_200 * MIB;
        level0.update(seen);
        (level0, seen)
    }

    #[test]
    fn level_0_is_wide_only_with_many_writes_much_data_and_room_on_the_disk() {
        let (level0, seen) = busy();
        assert_eq!((level0.width(), level0.base_bytes()), (28, 448 * MIB));
        for (changed, width) in [
            (Observation { spare_bytes: 1_500 * MIB, ..seen }, 8),
            (Observation { spare_bytes: 0, ..seen }, 4),
            (Observation { sst_bytes: 400 * MIB, ..seen }, 12),
            (Observation { now: seen.now + WINDOW, ..seen }, 4),
        ] {
            let mut level0 = level0.clone();
            level0.update(changed);
            assert_eq!(level0.width(), width, "{changed:?}");
        }
    }

    #[test]
    fn writes_do_not_stall_while_a_wide_level_0_is_compacted_unless_the_disk_is_full() {
        let (mut level0, seen) = busy();
        let idle = Observation { now: seen.now + WINDOW, ..seen };
        let compacting = Observation { has_pending_compactions: true, ..idle };
        let slowdown_after = |level0: &mut Level0, seen| {
            level0.update(seen);
            level0.stall_limits().level0_files
        };
        assert_eq!([idle, compacting].map(|seen| slowdown_after(&mut level0, seen)), [44, 44]);
        assert_eq!(slowdown_after(&mut level0.clone(), Observation { spare_bytes: 0, ..compacting }), 14);
        level0.update(idle);
        assert_eq!(level0.stall_limits(), STALLS);
    }
}
