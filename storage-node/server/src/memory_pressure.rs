//! Delays large evaluations while the process is near its memory limit.
//!
//! No pool counts the fragmentation of the allocator, or the buffers of connections and compactions. Their peaks
//! must not coincide with that of a large evaluation.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use storage_node::memory::Pool;
use storage_node::observability::metrics::process;
use storage_node::seams::threads;

/// A large evaluation begins if this much is free: for itself, and for the copies of its entry.
const HEADROOM_BYTES: usize = 160 << 20;
/// With a lower limit, full caches would leave no such headroom.
const MIN_LIMIT_BYTES: usize = 512 << 20;
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Checks are skipped while this growth would leave the headroom free.
const MAX_GROWTH_PER_CHECK_BYTES: usize = 64 << 20;
/// Memory that stays in use must not stop large evaluations. So a pause takes one check for each such part of the
/// headroom that is missing.
const MISSING_BYTES_PER_CHECK: usize = 512 << 10;

/// Watches the memory on a thread until the process ends, unless the limit is absent or too low.
pub fn watch(limit: Option<usize>, large_evaluations: Arc<Pool>, purge_allocator: fn()) -> io::Result<()> {
    let Some(limit) = limit.filter(|limit| *limit >= MIN_LIMIT_BYTES) else { return Ok(()) };
    threads::spawn("memory", move || {
        let mut pause = Pause::default();
        loop {
            let free_bytes = limit.saturating_sub(process::anonymous_bytes().unwrap_or(0) as usize);
            let missing_bytes = HEADROOM_BYTES.saturating_sub(free_bytes);
            pause.update(&large_evaluations, missing_bytes);
            if missing_bytes > 0 {
                purge_allocator();
            }
            let intervals = free_bytes.saturating_sub(HEADROOM_BYTES) / MAX_GROWTH_PER_CHECK_BYTES;
            std::thread::sleep((CHECK_INTERVAL * intervals as u32).clamp(CHECK_INTERVAL, MAX_CHECK_INTERVAL));
        }
    })
    .map(drop)
}

/// The time under pressure since the last large evaluation.
#[derive(Default)]
struct Pause {
    checks: usize,
}

impl Pause {
    fn update(&mut self, pool: &Arc<Pool>, missing_bytes: usize) {
        self.checks = if missing_bytes == 0 || pool.used() > 0 { 0 } else { self.checks + 1 };
        pool.set_paused(self.checks < missing_bytes / MISSING_BYTES_PER_CHECK);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt as _;
    use storage_node::memory::{Purpose, UserId};

    use super::*;

    /// The checks at which two evaluations begin, if each takes ten.
    fn starts(missing_mib: impl Fn(usize) -> usize) -> [usize; 2] {
        let pool = Pool::new(1);
        let mut pause = Pause::default();
        let mut checks = (1..1000).inspect(|check| pause.update(&pool, missing_mib(*check) << 20));
        std::array::from_fn(|_| {
            let mut work = pin!(pool.reserve(UserId::SYSTEM.holder(Purpose::Peers), 1));
            let (start, _memory) =
                checks.find_map(|check| Some((check, work.as_mut().now_or_never()?))).unwrap();
            checks.nth(9);
            start
        })
    }

    #[test]
    fn work_waits_longer_with_more_pressure_but_not_forever() {
        assert_eq!(starts(|_| 0), [1, 12]);
        assert_eq!(starts(|_| 10), [20, 50]);
        assert_eq!(starts(|_| 160), [320, 650]);
        assert_eq!(starts(|check| if check < 5 { 100 } else { 0 }), [5, 16]);
    }
}
