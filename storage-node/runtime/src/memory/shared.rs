//! One allocation that several connections keep, such as a published message.
//!
//! It counts for one of them at a time. When that one is done with it, another takes over. So it counts once,
//! and in the end for the slowest connection.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// The memory of a connection.
pub trait Account: Send + Sync {
    /// Returns false if there is no room.
    fn reserve(&self, bytes: usize) -> bool;
    /// The same without a limit, for memory that has counted for another account.
    fn take_over(&self, bytes: usize);
    fn release(&self, bytes: usize);
}

pub struct SharedAllocation {
    bytes: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By the number of their claim.
    accounts: BTreeMap<u64, Arc<dyn Account>>,
    /// The claim for which the allocation counts.
    payer: Option<u64>,
    last_number: u64,
}

/// An account keeps the allocation until this is dropped.
pub struct Claim {
    allocation: Arc<SharedAllocation>,
    number: u64,
}

/// The memory of the allocation's own state, and that of each claim in it.
const STATE_BYTES: usize = 384;
const CLAIM_BYTES: usize = 48;

impl SharedAllocation {
    /// None: it is so small that each connection should count it.
    pub fn new(bytes: usize) -> Option<Arc<Self>> {
        (bytes > STATE_BYTES).then(|| Arc::new(Self { bytes: bytes + STATE_BYTES, state: Mutex::default() }))
    }

    /// None: the account has no room. That includes one that has taken over more than its share.
    pub fn claim(self: &Arc<Self>, account: Arc<dyn Account>) -> Option<Claim> {
        let mut state = self.state.lock();
        if !account.reserve(CLAIM_BYTES + state.payer.map_or(self.bytes, |_| 0)) {
            return None;
        }
        state.last_number += 1;
        let number = state.last_number;
        state.payer.get_or_insert(number);
        state.accounts.insert(number, account);
        Some(Claim { allocation: Arc::clone(self), number })
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut state = self.allocation.state.lock();
        let Some(account) = state.accounts.remove(&self.number) else { return };
        if state.payer != Some(self.number) {
            return account.release(CLAIM_BYTES);
        }
        account.release(CLAIM_BYTES + self.allocation.bytes);
        // The latest claim usually ends last, so few accounts take over.
        state.payer = state.accounts.last_key_value().map(|(number, next)| {
            next.take_over(self.allocation.bytes);
            *number
        });
    }
}
