//! Delays large evaluations while the process is near its memory limit.
//!
//! No pool counts the fragmentation of the allocator, or the buffers of connections and compactions. Their peaks
//! must not coincide with that of a large evaluation.

use std::sync::Arc;
use std::time::Duration;

use storage_node::memory::Pool;
use storage_node::observability::metrics::process;

/// A large evaluation begins if this much is free: for itself, and for the copies of its entry.
const HEADROOM_BYTES: usize = 160 << 20;
/// With a lower limit, full caches would leave no such headroom.
const MIN_LIMIT_BYTES: usize = 512 << 20;
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Memory that stays in use must not stop large evaluations, so a pause ends after this many checks.
const CHECKS_PER_PAUSE: u64 = 40;
/// The allocator also needs purges without pressure: see decision 0080.
const CHECKS_PER_PURGE: u64 = 200;

/// Watches the memory until the process ends. Blocks the thread.
pub fn watch(limit: Option<usize>, large_evaluations: &Arc<Pool>, purge_allocator: fn()) {
    let threshold = limit.filter(|limit| *limit >= MIN_LIMIT_BYTES).map(|limit| limit - HEADROOM_BYTES);
    for check in 1.. {
        std::thread::sleep(CHECK_INTERVAL);
        let has_pressure = threshold.is_some_and(|bytes| process::anonymous_bytes() > Some(bytes as u64));
        throttle(large_evaluations, has_pressure, check);
        if has_pressure || check.is_multiple_of(CHECKS_PER_PURGE) {
            purge_allocator();
        }
    }
}

fn throttle(pool: &Arc<Pool>, has_pressure: bool, check: u64) {
    pool.set_paused(has_pressure && !check.is_multiple_of(CHECKS_PER_PAUSE));
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt as _;
    use storage_node::memory::{Purpose, UserId};

    use super::*;

    #[test]
    fn work_waits_for_the_end_of_the_pressure_but_not_forever() {
        for (last_pressure, expected) in [(0, 1), (5, 6), (u64::MAX, CHECKS_PER_PAUSE)] {
            let pool = Pool::new(1);
            let mut work = pin!(pool.reserve(UserId::SYSTEM.holder(Purpose::Peers), 1));
            let began = (1..100).find(|check| {
                throttle(&pool, *check <= last_pressure, *check);
                work.as_mut().now_or_never().is_some()
            });
            assert_eq!(began, Some(expected));
        }
    }
}
