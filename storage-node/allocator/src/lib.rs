//! The memory allocator of the node.

use std::ffi::{c_int, c_long};

/// An operation makes dozens of allocations on each of three nodes, on any thread.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// `mi_option_purge_delay`: how long freed memory stays resident, in milliseconds.
const PURGE_DELAY_OPTION: c_int = 15;
const SHORT_PURGE_DELAY_MS: c_long = 10;
const SMALL_LIMIT_BYTES: usize = 1 << 30;

#[expect(unsafe_code, reason = "these functions only access an integer, after a check of its index")]
unsafe extern "C" {
    safe fn mi_option_set(option: c_int, value: c_long);
    #[cfg(test)]
    safe fn mi_option_get(option: c_int) -> c_long;
}

/// With a small memory limit, returns freed memory to the system sooner. Large values leave over 100 MiB
/// behind in the default of one second. Call this before other threads start.
pub fn adapt_to_limit(bytes: Option<usize>) {
    if bytes.is_some_and(|bytes| bytes <= SMALL_LIMIT_BYTES) {
        mi_option_set(PURGE_DELAY_OPTION, SHORT_PURGE_DELAY_MS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_small_limit_shortens_the_purge_delay() {
        adapt_to_limit(Some(4 << 30));
        assert_eq!(mi_option_get(PURGE_DELAY_OPTION), 1_000, "the option has another number now");
        adapt_to_limit(Some(512 << 20));
        assert_eq!(mi_option_get(PURGE_DELAY_OPTION), SHORT_PURGE_DELAY_MS);
    }
}
