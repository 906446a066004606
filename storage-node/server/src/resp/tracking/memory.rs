//! The memory of tracked keys and their invalidations. An invalidation of all keys can always replace them, so
//! they use the evictable part of the pool for requests.

use std::sync::Arc;

use runtime::memory::{Holder, Pool, Reservation};

pub(crate) struct EvictableMemory {
    pool: Arc<Pool>,
    reservation: Reservation,
}

impl EvictableMemory {
    pub(crate) fn new(pool: &Arc<Pool>, holder: Holder) -> Self {
        Self { pool: Arc::clone(pool), reservation: pool.evictable().empty_reservation(holder) }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.reservation.bytes()
    }

    pub(crate) fn holder(&self) -> Holder {
        self.reservation.holder()
    }

    /// Returns whether there was room.
    pub(crate) fn grow(&mut self, bytes: usize) -> bool {
        !self.pool.must_evict() && self.reservation.resize(self.bytes() + bytes).is_ok()
    }

    pub(crate) fn release(&mut self, bytes: usize) {
        self.reservation.force_resize(self.bytes() - bytes);
    }

    pub(crate) fn release_all(&mut self) {
        self.reservation.force_resize(0);
    }

    /// Whether requests need this memory.
    pub(crate) fn must_evict(&self) -> bool {
        self.bytes() > 0 && self.pool.must_evict()
    }
}
