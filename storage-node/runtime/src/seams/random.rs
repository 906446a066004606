//! Random numbers that a simulation can seed.

use std::cell::RefCell;
use std::convert::Infallible;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng, TryRng};
use uuid::Uuid;

thread_local! {
    static RANDOM: RefCell<SmallRng> = RefCell::new(rand::make_rng());
}

/// Seeds the random numbers of this thread. A simulation runs on one thread and calls it once.
pub fn seed(seed: u64) {
    RANDOM.with_borrow_mut(|random| *random = SmallRng::seed_from_u64(seed));
}

/// A random number.
pub fn next_u64() -> u64 {
    RANDOM.with_borrow_mut(|random| random.random())
}

/// A random number from an inclusive range, for jitter.
pub fn between(low: u64, high: u64) -> u64 {
    RANDOM.with_borrow_mut(|random| random.random_range(low..=high.max(low)))
}

pub fn uuid() -> Uuid {
    let mut bytes = [0; 16];
    RANDOM.with_borrow_mut(|random| random.fill(&mut bytes));
    uuid::Builder::from_random_bytes(bytes).into_uuid()
}

/// Uses the seedable generator of this thread.
#[derive(Debug, Clone, Copy, Default)]
pub struct SeededRandom;

impl TryRng for SeededRandom {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        RANDOM.with_borrow_mut(|random| random.try_next_u32())
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        RANDOM.with_borrow_mut(|random| random.try_next_u64())
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        RANDOM.with_borrow_mut(|random| random.try_fill_bytes(bytes))
    }
}
