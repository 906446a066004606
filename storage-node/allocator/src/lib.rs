//! The memory allocator of the node.

use std::ffi::{c_int, c_long};
use std::hint::black_box;

/// An operation makes dozens of allocations on each of three nodes, on any thread.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// `mi_option_purge_delay`: how long freed memory stays resident, in milliseconds.
const PURGE_DELAY_OPTION: c_int = 15;
/// `mi_option_arena_purge_mult`: a factor of that delay for most of the memory.
const PURGE_FACTOR_OPTION: c_int = 24;
const SHORT_PURGE_DELAY_MS: c_long = 10;
const SMALL_LIMIT_BYTES: usize = 1 << 30;

#[expect(unsafe_code, reason = "these functions take no pointers, and check the index of an option")]
unsafe extern "C" {
    safe fn mi_collect(force: bool);
    safe fn mi_option_set(option: c_int, value: c_long);
    #[cfg(test)]
    safe fn mi_option_get(option: c_int) -> c_long;
}

/// With a small memory limit, returns freed memory to the system sooner. Large values leave over 100 MiB
/// behind in the default of one second. Call this before other threads start.
pub fn adapt_to_limit(bytes: Option<usize>) {
    mi_option_set(PURGE_FACTOR_OPTION, 1);
    if bytes.is_some_and(|bytes| bytes <= SMALL_LIMIT_BYTES) {
        mi_option_set(PURGE_DELAY_OPTION, SHORT_PURGE_DELAY_MS);
    }
}

/// Returns freed memory to the system now. Call this regularly: after a race between two threads, mimalloc
/// 3.3 stops doing it by itself until the next call. See decision 0080.
pub fn purge() {
    // A thread that has never allocated has no heap, and mimalloc would ignore the call.
    drop(black_box(Box::new(0_u8)));
    mi_collect(true);
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    /// The options are global.
    static OPTIONS: Mutex<()> = Mutex::new(());

    #[test]
    #[cfg(target_os = "linux")]
    fn a_purge_on_another_thread_returns_freed_memory() {
        let resident_mib = || {
            let status = std::fs::read_to_string("/proc/self/status").unwrap();
            let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
            line.trim_end_matches("kB").trim().parse::<u64>().unwrap() >> 10
        };
        let _lock = OPTIONS.lock();
        let delay = mi_option_get(PURGE_DELAY_OPTION);
        mi_option_set(PURGE_DELAY_OPTION, 3_600_000);
        drop(black_box(vec![vec![1_u8; 1 << 20]; 64]));
        let before = resident_mib();
        std::thread::scope(|scope| drop(scope.spawn(purge)));
        let after = resident_mib();
        mi_option_set(PURGE_DELAY_OPTION, delay);
        assert!(after + 48 < before, "{before} MiB before, {after} MiB after");
    }

    #[test]
    fn only_a_small_limit_shortens_the_purge_delay() {
        let _lock = OPTIONS.lock();
        assert_eq!(mi_option_get(PURGE_FACTOR_OPTION), 4, "the option has another number or default now");
        adapt_to_limit(Some(4 << 30));
        assert_eq!(mi_option_get(PURGE_FACTOR_OPTION), 1);
        assert_eq!(mi_option_get(PURGE_DELAY_OPTION), 1_000, "the option has another number now");
        adapt_to_limit(Some(512 << 20));
        assert_eq!(mi_option_get(PURGE_DELAY_OPTION), SHORT_PURGE_DELAY_MS);
    }
}
