//! The values that this node has read for a response that is not complete yet. A complete response counts as
//! memory of its connection. What a blocked command holds on the leader counts in the same way.

use std::sync::Arc;

use proto::failure;
use proto::v1::Failure;

use super::holder::Holder;
use super::pool::{Pool, Reservation};

/// A request may always hold this much, so that large reads do not block small ones.
const SMALL_READ_BYTES: usize = 16 << 10;

/// The partial results of one request. Dropping it releases their memory.
#[derive(Debug)]
pub struct PartialResults {
    reservation: Reservation,
    bytes: usize,
}

impl PartialResults {
    pub fn new(pool: &Arc<Pool>, holder: Holder) -> Self {
        Self { reservation: pool.empty_reservation(holder), bytes: 0 }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether it takes memory from other requests.
    pub fn is_large(&self) -> bool {
        self.reservation.bytes() > 0
    }

    /// Reserves memory for results of this total size. The reservation never shrinks.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), Failure> {
        if bytes > self.bytes {
            let counted = bytes.saturating_sub(SMALL_READ_BYTES);
            if self.reservation.resize(counted).is_err() {
                self.reservation.pool().counters.count_rejections(1);
                return Err(failure::memory_limit_reached());
            }
            self.bytes = bytes;
        }
        Ok(())
    }
}
