//! The memory of a result between its arrival and the next poll of its request.
//!
//! Results come from the tasks of peers and of Raft groups. On a busy node, the task of the client takes them much
//! more slowly than they arrive.

use std::sync::Arc;

use super::holder::Holder;
use super::pool::{Pool, Reservation, ReserveError};

/// A result up to this size needs no reservation, and is never dropped.
pub const SMALL_RESULT_BYTES: usize = 4 << 10;
/// A holder may always have this much, so that large results do not displace the outcomes of ordinary writes.
const HOLDER_ALLOWANCE_BYTES: usize = 1 << 20;

/// Reserves the memory of a result that must wait. On an error, the caller drops the result.
pub fn reserve_result(
    pool: &Arc<Pool>,
    holder: Holder,
    bytes: usize,
) -> Result<Option<Reservation>, ReserveError> {
    if bytes <= SMALL_RESULT_BYTES {
        return Ok(None);
    }
    let mut memory = pool.empty_reservation(holder);
    if let Err(error) = memory.resize(bytes) {
        let held = pool.used_by_holder(holder);
        // One result must reach its connection, because only that closes the stalled clients that fill the pool.
        let is_first = held == 0 && pool.required() <= pool.capacity();
        if held + bytes > HOLDER_ALLOWANCE_BYTES && !is_first {
            return Err(error);
        }
        memory.force_resize(bytes);
    }
    Ok(Some(memory))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::{Purpose, UserId};

    const MIB: usize = 1 << 20;

    /// Reserves results for a user until one is dropped.
    fn fill(pool: &Arc<Pool>, user: &str, bytes: usize) -> Vec<Reservation> {
        let holder = UserId::named(user.as_bytes()).holder(Purpose::Peers);
        (0..10_000).map_while(|_| reserve_result(pool, holder, bytes).ok().flatten()).collect()
    }

    #[test]
    fn large_results_stay_within_the_share_of_their_user() {
        let pool = Pool::new(64 * MIB);
        let first = fill(&pool, "eve", 8 * MIB);
        assert_eq!(first.len(), 6);
        assert_eq!(fill(&pool, "ann", 4 * MIB).len(), 3);
    }

    #[test]
    fn a_full_pool_is_exceeded_by_one_large_result_and_the_allowances() {
        let pool = Pool::new(64 * MIB);
        let _stalled = pool.try_reserve(UserId::SYSTEM.holder(Purpose::Peers), 60 * MIB).unwrap();
        let first = fill(&pool, "eve", 8 * MIB);
        assert_eq!(first.len(), 1);
        assert_eq!(fill(&pool, "ann", 8 * MIB).len(), 0);
        assert_eq!(fill(&pool, "ann", HOLDER_ALLOWANCE_BYTES / 16).len(), 16);
        assert!(matches!(reserve_result(&pool, first[0].holder(), SMALL_RESULT_BYTES), Ok(None)));
    }
}
