//! How much of the log is kept after its entries are flushed.
//!
//! If no follower is behind, the log keeps the entries since the previous flush. A replica that
//! stops now is missing nothing older. Entries that are purged this soon never leave the log's
//! [segments](raft_log::segments).
//!
//! A leader keeps the entries that a follower is missing, until a snapshot would be smaller. It
//! keeps them longer for a follower that responds and is only slow, which probably catches up
//! before a snapshot could arrive. Retained entries never block writes. They use only a part of the
//! free disk space, because compactions need the rest.

use std::collections::VecDeque;

/// Entries up to this size are kept for a follower that is missing them, even if a snapshot is
/// smaller.
const MIN_RETAINED_BYTES: u64 = 16 << 20;
/// The same for a follower that responds. This is more than is written while a snapshot is sent and
/// installed. Without the entries after a snapshot, the follower would need another one.
const MIN_RETAINED_BYTES_RESPONSIVE: u64 = 128 << 20;
/// A follower that responds may be behind by this many times the size of a snapshot.
const MAX_SNAPSHOTS_BEHIND: u64 = 4;
/// Entries up to this size are always kept for a follower that is missing them.
const ALWAYS_RETAINED_BYTES: u64 = 64 << 10;
/// Retained entries use less than the free disk space divided by this.
const SPARE_SPACE_DIVISOR: u64 = 4;
/// While a follower receives a snapshot, they may use this many times the space that is still free. That is three
/// quarters of what was free without them.
const TRANSFER_SPARE_FACTOR: u64 = 3;

/// The first entry that some follower is missing. Only a leader knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FirstMissing {
    /// Among all followers.
    pub any: u64,
    /// Among the followers whose node responds.
    pub responsive: u64,
}

impl FirstMissing {
    /// No follower is missing anything.
    pub(crate) const NOTHING: Self = Self { any: u64::MAX, responsive: u64::MAX };
}

/// The limits for the retained entries.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RetentionLimits {
    /// The size of a snapshot of the partition.
    pub snapshot_bytes: u64,
    /// The space that may be written before the disk is nearly full, or this group's share of it.
    pub spare_bytes: u64,
}

impl RetentionLimits {
    /// The limits while a follower receives a snapshot, which is useless without the entries after it. They may use
    /// most of the spare space of the whole disk, but not all: the disk would then reject writes.
    pub(crate) fn during_transfer(self, disk_spare_bytes: u64) -> Self {
        let spare_bytes = disk_spare_bytes.saturating_mul(TRANSFER_SPARE_FACTOR * SPARE_SPACE_DIVISOR);
        Self { spare_bytes: spare_bytes.max(self.spare_bytes), ..self }
    }
}

/// The flush points that determine what is purged.
#[derive(Debug, Default)]
pub(crate) struct Retention {
    /// The last entry of each flush point, and the size of all entries that were applied by then.
    /// Flush points are dropped once enough was applied since.
    flush_points: VecDeque<(u64, u64)>,
    /// The last entry of the newest flush point.
    last: Option<u64>,
}

impl Retention {
    /// Records that the state is flushed up to `entry`. `bytes` is the size of all entries that are
    /// applied by now. Returns the last entry that may be purged.
    pub(crate) fn record_flush(
        &mut self,
        entry: u64,
        bytes: u64,
        limits: RetentionLimits,
        missing: FirstMissing,
    ) -> Option<u64> {
        let RetentionLimits { snapshot_bytes, spare_bytes } = limits;
        let max_bytes = spare_bytes / SPARE_SPACE_DIVISOR;
        let limit = snapshot_bytes.max(MIN_RETAINED_BYTES).min(max_bytes);
        let responsive_limit = snapshot_bytes
            .saturating_mul(MAX_SNAPSHOTS_BEHIND)
            .max(MIN_RETAINED_BYTES_RESPONSIVE)
            .min(max_bytes.max(MIN_RETAINED_BYTES));
        // Flush points that are close together count as one.
        if self
            .flush_points
            .back()
            .is_none_or(|(_, last)| bytes - last >= (limit / 16).max(ALWAYS_RETAINED_BYTES / 16))
        {
            self.flush_points.push_back((entry, bytes));
        }
        let mut purged = None;
        while let Some((entry, _)) =
            self.flush_points.pop_front_if(|(_, then)| bytes - *then >= responsive_limit)
        {
            purged = Some(entry);
        }
        let over_limit = self.flush_points.iter().take_while(|(_, then)| bytes - *then >= limit).last();
        // Entries that a follower needs to catch up within this limit are kept even on a nearly
        // full disk: a snapshot would need far more space.
        let needed = self.flush_points.iter().rev().find(|(entry, _)| *entry < missing.any);
        let over_limit =
            over_limit.filter(|_| needed.is_none_or(|(_, then)| bytes - then >= ALWAYS_RETAINED_BYTES));
        let over_limit = over_limit.and_then(|(entry, _)| (entry + 1).min(missing.responsive).checked_sub(1));
        let previous = self.last.replace(entry).map_or(0, |before| before + 1);
        purged.max(over_limit).max(previous.min(missing.any).checked_sub(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A follower that is down and is missing all entries.
    const AWAY: FirstMissing = FirstMissing { any: 0, responsive: u64::MAX };
    const SLOW: FirstMissing = FirstMissing { any: 0, responsive: 0 };

    fn lacks(entry: u64) -> FirstMissing {
        FirstMissing { any: entry, responsive: entry }
    }

    fn copy_of(copy: u64) -> RetentionLimits {
        RetentionLimits { snapshot_bytes: copy, spare_bytes: u64::MAX }
    }

    #[test]
    fn retention_is_limited_by_the_size_of_entries() {
        let mut retention = Retention::default();
        let mut flushed = |entry, bytes, copy| retention.record_flush(entry, bytes, copy_of(copy), AWAY);
        assert_eq!(flushed(10, 0, 0), None);
        assert_eq!(flushed(11, MIN_RETAINED_BYTES / 16 - 1, 0), None);
        assert_eq!(flushed(20, MIN_RETAINED_BYTES - 1, 0), None);
        assert_eq!(
            flushed(30, MIN_RETAINED_BYTES, 0),
            Some(10),
            "the second flush point was too close to the first"
        );
        assert_eq!(flushed(90, 8 * MIN_RETAINED_BYTES, 9 * MIN_RETAINED_BYTES), None, "a snapshot is larger");
        assert_eq!(flushed(91, 8 * MIN_RETAINED_BYTES, 0), Some(20));
        for entry in 100..200 {
            flushed(entry, 8 * MIN_RETAINED_BYTES + entry, 0);
        }
        assert!(retention.flush_points.len() < 3, "a partition with few writes keeps a short list");
    }

    #[test]
    fn entries_are_kept_longer_for_a_follower_that_responds() {
        for (copy, limit) in [
            (0, MIN_RETAINED_BYTES_RESPONSIVE),
            (4 * MIN_RETAINED_BYTES_RESPONSIVE, 16 * MIN_RETAINED_BYTES_RESPONSIVE),
        ] {
            let mut retention = Retention::default();
            let mut flushed =
                |entry, bytes, lacking| retention.record_flush(entry, bytes, copy_of(copy), lacking);
            assert_eq!(flushed(10, 0, SLOW), None);
            assert_eq!(flushed(20, limit / 4, SLOW), None);
            assert_eq!(flushed(30, limit / 2, lacks(15)), Some(14), "the follower has made progress");
            assert_eq!(flushed(40, limit, lacks(15)), Some(14));
            assert_eq!(
                flushed(50, limit + limit / 4, lacks(15)),
                Some(20),
                "the follower needs a snapshot now"
            );
        }
    }

    #[test]
    fn retained_entries_use_a_part_of_the_free_disk_space() {
        for (lacking, last) in [(AWAY, 40), (SLOW, 30)] {
            let mut retention = Retention::default();
            let mut flushed = |entry, bytes, spare| {
                let spare = SPARE_SPACE_DIVISOR * spare;
                retention.record_flush(
                    entry,
                    bytes,
                    RetentionLimits { snapshot_bytes: 100 * MIN_RETAINED_BYTES, spare_bytes: spare },
                    lacking,
                )
            };
            assert_eq!(flushed(10, 0, 50 * MIN_RETAINED_BYTES), None);
            assert_eq!(flushed(20, 20 * MIN_RETAINED_BYTES, 30 * MIN_RETAINED_BYTES), None);
            assert_eq!(
                flushed(30, 25 * MIN_RETAINED_BYTES, 25 * MIN_RETAINED_BYTES),
                Some(10),
                "the limit is reached"
            );
            assert_eq!(flushed(40, 26 * MIN_RETAINED_BYTES, 0), Some(last), "the disk is nearly full");
        }
    }

    #[test]
    fn the_entries_after_a_snapshot_use_most_of_the_free_disk_space_but_not_all() {
        const FREE_ENTRIES: u64 = 100;
        let mut retention = Retention::default();
        let mut purged = 0;
        let mut most = 0;
        for entry in 1..=3 * FREE_ENTRIES {
            most = most.max(entry - purged);
            let spare_bytes = FREE_ENTRIES.saturating_sub(entry - purged) * MIN_RETAINED_BYTES;
            let limits = RetentionLimits { snapshot_bytes: 1_000 * MIN_RETAINED_BYTES, spare_bytes };
            let limits = limits.during_transfer(spare_bytes);
            purged =
                retention.record_flush(entry, entry * MIN_RETAINED_BYTES, limits, SLOW).unwrap_or(purged);
        }
        assert!((70..90).contains(&most), "{most} entries were retained");
    }

    #[test]
    fn a_few_missing_entries_are_kept_even_on_a_full_disk() {
        let mut retention = Retention::default();
        let mut flushed = |entry, bytes| {
            let away = FirstMissing { any: 15, responsive: u64::MAX };
            retention.record_flush(
                entry,
                bytes,
                RetentionLimits { snapshot_bytes: 100 * MIN_RETAINED_BYTES, spare_bytes: 0 },
                away,
            )
        };
        assert_eq!(flushed(10, 0), None);
        assert_eq!(flushed(20, ALWAYS_RETAINED_BYTES - 1), Some(10));
        assert_eq!(flushed(30, ALWAYS_RETAINED_BYTES), Some(20), "the follower needs a snapshot now");
    }

    #[test]
    fn entries_that_no_follower_is_missing_are_purged_at_the_next_flush() {
        let mut retention = Retention::default();
        let mut flushed = |entry, bytes, lacking| retention.record_flush(entry, bytes, copy_of(0), lacking);
        assert_eq!(flushed(10, 1, FirstMissing::NOTHING), None, "a replica that stops now may need it");
        assert_eq!(flushed(20, 2, FirstMissing::NOTHING), Some(10), "this replica is a follower");
        assert_eq!(
            flushed(30, 3, lacks(50)),
            Some(20),
            "this replica is the leader, and all followers have more"
        );
        assert_eq!(flushed(40, 4, lacks(26)), Some(25), "one follower has stopped");
        assert_eq!(flushed(50, 5, lacks(26)), Some(25));
        assert_eq!(flushed(60, 6, lacks(60)), Some(50), "the follower has caught up");
    }
}
