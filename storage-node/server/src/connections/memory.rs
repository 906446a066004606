//! The memory that the connections of all listeners share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use runtime::memory::{Pool, Reservation, UserId};
use runtime::seams::clock;
use tokio::time::Instant;

use super::client::ClientConnection;

/// Each connection may always use this much memory, so small requests are served whatever others hold.
pub(crate) const ALLOWANCE_BYTES: usize = 64 << 10;
/// At the memory limit, connections are closed that have released none of their memory for this long.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The pool for requests, and the connections that use it.
#[derive(Debug)]
pub(crate) struct RequestMemory {
    pub(super) pool: Arc<Pool>,
    next_id: AtomicU64,
    holders: Mutex<Holders>,
}

/// The clients that hold more than their allowance, by connection ID.
#[derive(Debug, Default)]
struct Holders {
    clients: BTreeMap<u64, Arc<ClientConnection>>,
    searched_at: Option<Instant>,
}

/// The memory of one connection. Dropping it releases the memory.
#[derive(Debug)]
pub(super) struct Account {
    pub id: u64,
    all: Arc<RequestMemory>,
    client: Arc<ClientConnection>,
    /// Without the allowance.
    reservation: Reservation,
}

/// The pool is full, or the user has its share.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node's memory limit for connections is reached")]
pub(crate) struct MemoryLimitReached;

impl RequestMemory {
    pub(crate) fn new(pool: Arc<Pool>) -> Arc<Self> {
        Arc::new(Self { pool, next_id: AtomicU64::new(1), holders: Mutex::default() })
    }

    pub(super) fn open_account(self: &Arc<Self>, client: Arc<ClientConnection>) -> Account {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let reservation = self.pool.empty_reservation(client.holder());
        Account { id, all: Arc::clone(self), client, reservation }
    }

    /// What is left of half the share of a client's user, and at most half of the free memory.
    pub(super) fn spare_bytes(&self, client: &ClientConnection) -> usize {
        let half_share = self.pool.max_share() / 2;
        let used = self.pool.required();
        // The usual case takes no lock.
        let own = if used < half_share / 2 { used } else { self.used_by_user_of(client) };
        half_share.saturating_sub(own).min(self.pool.capacity().saturating_sub(used) / 2)
    }

    fn used_by_user_of(&self, client: &ClientConnection) -> usize {
        self.pool.used_by(client.holder().user)
    }

    /// Closes the connections that have released no memory since the last search. Otherwise a client that
    /// stops sending or reading would block all large requests of its user. Another user is affected only if
    /// it has more than the refused one wants.
    fn close_stalled(&self, refused: UserId, wanted_bytes: usize) {
        let mut holders = self.holders.lock();
        let now = clock::now();
        if holders.searched_at.is_some_and(|last| now < last + STALL_TIMEOUT) {
            return;
        }
        holders.searched_at = Some(now);
        for client in holders.clients.values() {
            let is_cause = client.holder().user == refused || self.used_by_user_of(client) > wanted_bytes;
            if client.is_stalled.swap(true, Ordering::Relaxed) && is_cause {
                client.replace();
            }
        }
    }
}

impl Account {
    /// Sets the memory of the connection. On an error the old size stays.
    pub(crate) fn resize(&mut self, bytes: usize) -> Result<(), MemoryLimitReached> {
        let before = self.reservation.bytes();
        let after = bytes.saturating_sub(ALLOWANCE_BYTES);
        if after == 0 && before == 0 {
            return Ok(());
        }
        if after <= before {
            self.force_resize(bytes);
            return Ok(());
        }
        let pool = &self.all.pool;
        // It would not help to close other connections.
        if after > pool.max_share() {
            return Err(MemoryLimitReached);
        }
        let needs_login =
            self.client.is_unauthenticated() && pool.required() - before + after > pool.capacity() / 2;
        self.reservation.transfer(self.client.holder());
        if needs_login || self.reservation.resize(after).is_err() {
            let user = self.reservation.holder().user;
            self.all.close_stalled(user, (pool.used_by(user) - before).saturating_add(after));
            return Err(MemoryLimitReached);
        }
        self.record_change(before);
        Ok(())
    }

    /// The same without a limit.
    pub(crate) fn force_resize(&mut self, bytes: usize) {
        let before = self.reservation.bytes();
        self.reservation.transfer(self.client.holder());
        self.reservation.force_resize(bytes.saturating_sub(ALLOWANCE_BYTES));
        self.record_change(before);
    }

    fn record_change(&self, before: usize) {
        let after = self.reservation.bytes();
        if after < before {
            self.client.is_stalled.store(false, Ordering::Relaxed);
        }
        if before == 0 && after > 0 {
            self.all.holders.lock().clients.insert(self.id, Arc::clone(&self.client));
        } else if before > 0 && after == 0 {
            self.all.holders.lock().clients.remove(&self.id);
        }
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.force_resize(0);
    }
}
