//! A capacity that many holders share.
//!
//! A holder may have a multiple of what it leaves free. So one that is alone gets most of the pool, a new one
//! finds room, and busy ones converge to equal shares. Network switches share their buffers in this way
//! (dynamic thresholds, by Choudhury and Hahne).

use std::collections::{BTreeMap, VecDeque};
use std::mem::discriminant;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::holder::{Holder, UserId};
use crate::observability::waits::WaitCounters;

/// A holder that is alone gets three quarters.
const HOLDER_MULTIPLE: usize = 3;
/// A user gets five sixths, so its busiest table leaves room for its others.
const USER_MULTIPLE: usize = 5;
/// Data that can be dropped at any time may take this part of a pool.
const EVICTABLE_DIVISOR: usize = 4;

/// A number of bytes, or of other units.
#[derive(Debug)]
pub struct Pool {
    capacity: usize,
    /// It changes only under the lock.
    used: AtomicUsize,
    state: Mutex<State>,
    evictable: OnceLock<Arc<Pool>>,
    /// The pool counts the waits. Only its callers know whether a refusal rejects a request.
    pub counters: WaitCounters,
}

/// A part of a pool. Dropping it releases the part.
#[derive(Debug)]
pub struct Reservation {
    pool: Arc<Pool>,
    holder: Holder,
    bytes: usize,
}

/// Why a pool refuses a reservation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReserveError {
    HolderShare,
    UserShare,
    Capacity,
}

#[derive(Debug, Default)]
struct State {
    holders: BTreeMap<Holder, usize>,
    users: BTreeMap<UserId, usize>,
    /// The holders that wait, in the order of their turns.
    queues: Vec<(Holder, VecDeque<Waiter>)>,
}

#[derive(Debug)]
struct Waiter {
    bytes: usize,
    grant: oneshot::Sender<Reservation>,
}

/// Serves the waiters behind one that leaves.
struct WaiterGuard<'a>(&'a Arc<Pool>);

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.0.serve_waiters(self.0.state.lock());
    }
}

impl Pool {
    pub fn new(capacity: usize) -> Arc<Self> {
        Self::with_counters(capacity, WaitCounters::default())
    }

    pub(crate) fn with_counters(capacity: usize, counters: WaitCounters) -> Arc<Self> {
        Arc::new(Self {
            capacity,
            used: AtomicUsize::new(0),
            state: Mutex::default(),
            evictable: OnceLock::new(),
            counters,
        })
    }

    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// The share of a holder that is alone. Only a single reservation can be larger.
    pub fn max_share(&self) -> usize {
        self.capacity / (HOLDER_MULTIPLE + 1) * HOLDER_MULTIPLE
    }

    /// All reservations, also those in [`Self::evictable`].
    pub fn used(&self) -> usize {
        self.required() + self.evictable.get().map_or(0, |evictable| evictable.used())
    }

    /// The reservations that limit further ones.
    pub fn required(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// The part for data that can be dropped at any time. It has its own shares, and never makes another
    /// reservation fail. In return, its holders drop their data while [`Self::must_evict`].
    pub fn evictable(&self) -> &Arc<Self> {
        self.evictable.get_or_init(|| Self::new(self.capacity / EVICTABLE_DIVISOR))
    }

    /// Whether other reservations need the memory of evictable data.
    pub fn must_evict(&self) -> bool {
        self.used() > self.capacity
    }

    pub fn used_by(&self, user: UserId) -> usize {
        self.state.lock().users.get(&user).copied().unwrap_or(0)
    }

    pub(crate) fn used_by_holder(&self, holder: Holder) -> usize {
        self.state.lock().holders.get(&holder).copied().unwrap_or(0)
    }

    pub fn empty_reservation(self: &Arc<Self>, holder: Holder) -> Reservation {
        Reservation { pool: Arc::clone(self), holder, bytes: 0 }
    }

    /// Reserves at once, ahead of those that wait. More than the capacity counts as the capacity.
    pub fn try_reserve(self: &Arc<Self>, holder: Holder, bytes: usize) -> Result<Reservation, ReserveError> {
        let mut reservation = self.empty_reservation(holder);
        reservation.resize(bytes.min(self.capacity)).map(|()| reservation)
    }

    /// Waits for a reservation. Users take turns, and so do the holders of a user. More than the capacity counts
    /// as the capacity, so such work runs alone.
    ///
    /// The caller must hold nothing of this pool, or two callers could wait for each other.
    pub async fn reserve(self: &Arc<Self>, holder: Holder, bytes: usize) -> Reservation {
        // It is dropped after the receiver, so the pool then sees that this waiter has left.
        let _guard = WaiterGuard(self);
        let (grant, granted) = oneshot::channel();
        self.enqueue(holder, Waiter { bytes: bytes.min(self.capacity), grant });
        self.counters
            .wait(tokio::task::unconstrained(granted))
            .await
            .expect("a pool drops only waiters that have left")
    }

    fn enqueue(self: &Arc<Self>, holder: Holder, waiter: Waiter) {
        let mut state = self.state.lock();
        match state.queues.iter_mut().find(|(waiting, _)| *waiting == holder) {
            Some((_, queue)) => queue.push_back(waiter),
            None => state.queues.push((holder, VecDeque::from([waiter]))),
        }
        self.serve_waiters(state);
    }

    fn serve_waiters(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        let mut served = Vec::new();
        while let Some((holder, waiter)) = self.next_waiter(&mut state) {
            self.record(&mut state, holder, 0, waiter.bytes);
            served.push((holder, waiter));
        }
        // A waiter may just have left. Its reservation is then dropped here, which takes the lock.
        drop(state);
        for (holder, Waiter { bytes, grant }) in served {
            let _ = grant.send(Reservation { pool: Arc::clone(self), holder, bytes });
        }
    }

    fn next_waiter(&self, state: &mut State) -> Option<(Holder, Waiter)> {
        state.queues.retain_mut(|(_, queue)| {
            while queue.pop_front_if(|waiter| waiter.grant.is_closed()).is_some() {}
            !queue.is_empty()
        });
        let position = self.next_queue(state)?;
        let (served, queue) = state.queues.get_mut(position)?;
        let served = *served;
        let waiter = queue.pop_front()?;
        state.queues.sort_by_key(|(holder, _)| {
            let is_same_user = holder.user == served.user;
            let is_same_kind = is_same_user && discriminant(&holder.purpose) == discriminant(&served.purpose);
            (is_same_user, is_same_kind, *holder == served)
        });
        Some((served, waiter))
    }

    /// A waiter is overtaken only by those that do not use what it lacks. Otherwise small reservations would
    /// starve a large one.
    fn next_queue(&self, state: &State) -> Option<usize> {
        let mut waiting_users = Vec::new();
        for (position, (holder, queue)) in state.queues.iter().enumerate() {
            if waiting_users.contains(&holder.user) {
                continue;
            }
            match self.check(state, *holder, 0, queue.front()?.bytes) {
                Ok(()) => return Some(position),
                Err(ReserveError::HolderShare) => {}
                Err(ReserveError::UserShare) => waiting_users.push(holder.user),
                Err(ReserveError::Capacity) => break,
            }
        }
        None
    }

    /// Checks whether a reservation may grow. The only one of a holder or a user needs no share.
    fn check(&self, state: &State, holder: Holder, from: usize, to: usize) -> Result<(), ReserveError> {
        let free = self.capacity.checked_sub((self.required() - from).saturating_add(to));
        let exceeds_share = |usage: Option<&usize>, multiple: usize| {
            let others = usage.map_or(0, |used| used - from);
            others > 0 && others.saturating_add(to) > free.unwrap_or(0).saturating_mul(multiple)
        };
        if exceeds_share(state.holders.get(&holder), HOLDER_MULTIPLE) {
            return Err(ReserveError::HolderShare);
        }
        if exceeds_share(state.users.get(&holder.user), USER_MULTIPLE) {
            return Err(ReserveError::UserShare);
        }
        free.map(drop).ok_or(ReserveError::Capacity)
    }

    fn record(&self, state: &mut State, holder: Holder, from: usize, to: usize) {
        self.used.store(self.required() - from + to, Ordering::Relaxed);
        record_usage(&mut state.holders, holder, from, to);
        record_usage(&mut state.users, holder.user, from, to);
    }
}

fn record_usage<K: Ord + Copy>(usages: &mut BTreeMap<K, usize>, key: K, from: usize, to: usize) {
    let usage = usages.entry(key).or_default();
    *usage = *usage - from + to;
    if *usage == 0 {
        usages.remove(&key);
    }
}

impl Reservation {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn holder(&self) -> Holder {
        self.holder
    }

    pub(crate) fn pool(&self) -> &Pool {
        &self.pool
    }

    /// An empty reservation of the same holder in the same pool.
    #[must_use]
    pub fn empty_copy(&self) -> Self {
        self.pool.empty_reservation(self.holder)
    }

    /// Changes the size. Only growth can fail, and the old size then remains.
    pub fn resize(&mut self, bytes: usize) -> Result<(), ReserveError> {
        if bytes <= self.bytes {
            self.force_resize(bytes);
            return Ok(());
        }
        let mut state = self.pool.state.lock();
        self.pool.check(&state, self.holder, self.bytes, bytes)?;
        self.pool.record(&mut state, self.holder, self.bytes, bytes);
        self.bytes = bytes;
        Ok(())
    }

    /// Changes the size without a check: to shrink, or for data that takes the place of other reserved data.
    pub fn force_resize(&mut self, bytes: usize) {
        if bytes == self.bytes {
            return;
        }
        let mut state = self.pool.state.lock();
        self.pool.record(&mut state, self.holder, self.bytes, bytes);
        self.bytes = bytes;
        if !state.queues.is_empty() {
            self.pool.serve_waiters(state);
        }
    }

    /// Passes the reservation to another holder, also beyond its share.
    pub fn transfer(&mut self, holder: Holder) {
        if holder != self.holder {
            let mut state = self.pool.state.lock();
            self.pool.record(&mut state, self.holder, self.bytes, 0);
            self.pool.record(&mut state, holder, 0, self.bytes);
            self.holder = holder;
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.force_resize(0);
    }
}

#[cfg(test)]
mod tests;
