//! The clock that timestamps log entries: the wall clock, checked against the other nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, Ordering};

use meta::reports::MAX_CLOCK_SKEW_MS;
use runtime::seams::clock::{self, WallClock};
use safety_rules::Rule;
use tokio::time::Instant;

/// A clock that has not jumped has skew only if it is ahead in this many consecutive checks. The common
/// time comes from reports, and is late by their delay. Under overload, that exceeds the allowed skew, and
/// a node that gave up leadership would add to the overload.
const CHECKS_UNTIL_SKEW: u32 = 30;

/// The node's wall clock, checked for jumps and skew.
///
/// It has skew if it differs by more than [`MAX_CLOCK_SKEW_MS`] from the common clock of all nodes.
/// It has jumped if it moved by more than that relative to the monotonic clock.
#[derive(Debug, Clone)]
pub struct NodeClock {
    wall: WallClock,
    started_at: Instant,
    /// The wall clock time at the start of the node. It is derived from the wall clock at the last
    /// agreement with other nodes, and before the first agreement from their clocks.
    started_at_ms: Arc<AtomicI64>,
    /// Whether the clock has ever agreed with the other nodes.
    has_agreed: Arc<AtomicBool>,
    has_skew: Arc<AtomicBool>,
    /// The number of checks since the last agreement.
    failed_checks: Arc<AtomicU32>,
}

impl NodeClock {
    /// Creates a clock that is trusted until other nodes disagree.
    pub fn new(wall: WallClock) -> Self {
        let started_at_ms = Arc::new(AtomicI64::new(wall.now_ms().cast_signed()));
        Self {
            wall,
            started_at: clock::now(),
            started_at_ms,
            has_agreed: Arc::default(),
            has_skew: Arc::default(),
            failed_checks: Arc::default(),
        }
    }

    /// The time for log entries. It is the wall clock time. If the wall clock has jumped since the
    /// last agreement with other nodes, it is the time without the jump.
    ///
    /// The clocks are compared only about once per second. An entry with a timestamp an hour ahead
    /// cannot be corrected afterwards. If entries had no timestamps in the meantime, new items
    /// would expire too early by the time that the partition's clock stood still.
    pub fn now_ms(&self) -> u64 {
        let steady = self.steady_ms();
        let now = self.wall.now_ms();
        let has_jumped = now.abs_diff(steady) > MAX_CLOCK_SKEW_MS;
        if has_jumped && safety_rules::is_enabled(Rule::ClocksAreCompared) { steady } else { now }
    }

    /// The same time; none: the clock has not agreed with other nodes yet.
    pub fn agreed_ms(&self) -> Option<u64> {
        self.has_agreed.load(Ordering::Acquire).then(|| self.now_ms())
    }

    /// The wall clock time without any check.
    pub fn wall_ms(&self) -> u64 {
        self.wall.now_ms()
    }

    /// Compares the clock with the common clock; 0: there is none, and nothing changes. Returns
    /// whether the clock has skew. The node must then give up all leaderships.
    pub fn check_skew(&self, common_ms: u64, took_ms: u64) -> bool {
        if common_ms == 0 {
            return self.has_skew.load(Ordering::Acquire);
        }
        let now = self.wall.now_ms();
        let measured = self.measured_ms();
        // The common time is older than now by at most the round trip.
        let apart = now.abs_diff(common_ms).saturating_sub(took_ms);
        let is_skewed = apart > MAX_CLOCK_SKEW_MS;
        let has_agreed = self.has_agreed.load(Ordering::Acquire);
        if is_skewed && has_agreed && !self.has_skew.load(Ordering::Acquire) {
            let may_be_delay = now > common_ms && now.abs_diff(self.steady_ms()) <= MAX_CLOCK_SKEW_MS;
            if may_be_delay && self.failed_checks.fetch_add(1, Ordering::AcqRel) + 1 < CHECKS_UNTIL_SKEW {
                return false;
            }
        }
        if !is_skewed || !has_agreed {
            let corrected = if is_skewed { common_ms } else { now };
            self.started_at_ms.store(corrected.wrapping_sub(measured).cast_signed(), Ordering::Release);
        }
        if !is_skewed {
            self.has_agreed.store(true, Ordering::Release);
            self.failed_checks.store(0, Ordering::Release);
        }
        if self.has_skew.swap(is_skewed, Ordering::AcqRel) != is_skewed {
            if is_skewed {
                tracing::error!(
                    apart_ms = apart,
                    "clock skew: this node's clock differs from the other nodes; it gives up leadership"
                );
            } else {
                tracing::info!("this node's clock agrees with the other nodes again");
            }
        }
        is_skewed
    }

    /// The time at the last agreement, plus the monotonic time since then.
    fn steady_ms(&self) -> u64 {
        self.measured_ms().saturating_add_signed(self.started_at_ms.load(Ordering::Acquire))
    }

    /// The monotonic time since the start of the node.
    fn measured_ms(&self) -> u64 {
        u64::try_from(clock::now().duration_since(self.started_at).as_millis()).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_node_that_starts_with_clock_skew_uses_the_time_of_the_others() {
        for wrong in [3_600_000, -3_600_000] {
            let wall = WallClock::simulated(10_000_000);
            let clocks = NodeClock::new(wall.clone());
            wall.shift(wrong);
            assert_eq!(clocks.now_ms(), 10_000_000);
            assert!(clocks.check_skew(10_000_100, 0));
            assert_eq!((clocks.now_ms(), clocks.agreed_ms()), (10_000_100, None));
            tokio::time::advance(Duration::from_secs(2)).await;
            assert_eq!(clocks.now_ms(), 10_002_100);
            wall.shift(0);
            assert!(!clocks.check_skew(10_002_000, 0));
            assert_eq!((clocks.now_ms(), clocks.agreed_ms()), (10_002_000, Some(10_002_000)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn delayed_reports_are_not_clock_skew() {
        let clocks = NodeClock::new(WallClock::simulated(1_000_000));
        let on_time = 1_000_000;
        let late = 999_300;
        let early = 1_000_700;
        for _ in 0..2 {
            assert!(!clocks.check_skew(on_time, 0));
            assert!((1..CHECKS_UNTIL_SKEW).all(|_| !clocks.check_skew(late, 0)));
        }
        assert!(clocks.check_skew(late, 0), "the clock stays ahead");
        assert!(!clocks.check_skew(on_time, 0));
        assert!(clocks.check_skew(early, 0), "a delay cannot make the common time early");
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_jump_is_accepted_once_other_nodes_agree() {
        let wall = WallClock::simulated(1_000_000);
        let clocks = NodeClock::new(wall.clone());
        assert!(!clocks.check_skew(1_000_000, 0));
        wall.shift(3_600_000);
        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!(clocks.now_ms(), 1_002_000);
        // There is no common clock, so nothing changes.
        assert!(!clocks.check_skew(0, 0));
        assert_eq!(clocks.now_ms(), 1_002_000);
        // The other nodes disagree. This node must give up leadership, and until then it ignores
        // the jump.
        assert!(clocks.check_skew(1_002_000, 0));
        assert_eq!(clocks.now_ms(), 1_002_000);
        // All nodes had the wrong time before.
        assert!(!clocks.check_skew(4_602_000, 0));
        assert_eq!(clocks.now_ms(), 4_602_000);
        // A gradual correction is accepted at once.
        wall.shift(3_600_300);
        assert_eq!(clocks.now_ms(), 4_602_300);
        wall.shift(0);
        assert_eq!(clocks.now_ms(), 4_602_000);
    }
}
