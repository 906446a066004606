//! Locks. A lock is a key with a TTL, which its holder renews.
//!
//! ```text
//!   put if absent ──applied──▶ held ──renewal not applied, validity ended, or released──▶ lost
//!      ▲     │                 │  ▲
//!      │     ▼                 └──┘ renewed each third of the TTL
//!   await the deletion
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use proto::v1::lifetime::Lasts;
use proto::v1::modify_request::Change;
use proto::v1::{Lifetime, Renew};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::error::Error;
use crate::operation::{Condition, PutOptions, to_ms};
use crate::table::Table;
use crate::txn::Compare;

/// A lock is renewed this many times per TTL. So it survives one renewal that hangs.
const RENEWALS_PER_TTL: u32 = 3;
/// The delay after a failed call. The call has already retried with a backoff.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The options of a lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockOptions {
    /// How long the lock outlasts its last renewal: 10 s by default, and at least 1 s. After a crash of the
    /// holder, others wait this long.
    pub ttl: Duration,
    /// The value of the key, such as the name of the holder. By default `{}`, which tables for JSON accept too.
    pub value: Bytes,
}

/// An acquired lock. It is renewed in the background. Dropping it releases it in the background: call
/// [`Lock::release`] before the program exits, or others must wait for the TTL.
///
/// A holder can lose the lock at any time, for example while its process is paused. So protect writes with
/// [`Lock::guard`], and send [`Lock::token`] with requests to other systems.
///
/// ```no_run
/// # async fn write_report(token: u64) {}
/// # async fn example(table: trilith_client::Table) -> trilith_client::Result<()> {
/// let lock = table.lock("report", trilith_client::LockOptions::default()).await?;
/// tokio::select! {
///     () = lock.lost() => eprintln!("the lock was lost"),
///     () = write_report(lock.token()) => {}
/// }
/// lock.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping a lock releases it"]
pub struct Lock {
    state: Arc<LockState>,
    renewal: JoinHandle<()>,
    /// The lock may be dropped outside of its runtime.
    runtime: Handle,
    /// Whether a release has got its response.
    is_released: AtomicBool,
}

/// What a lock shares with its renewal.
#[derive(Debug)]
struct LockState {
    table: Table,
    key: Bytes,
    token: u64,
    ttl: Duration,
    /// When the last successful put or renewal was first sent. The key's TTL cannot have started earlier.
    /// None: the lock is lost.
    renewed_at: watch::Sender<Option<Instant>>,
}

impl LockOptions {
    /// The minimum TTL.
    pub const MIN_TTL: Duration = Duration::from_secs(1);
}

impl Default for LockOptions {
    fn default() -> Self {
        Self { ttl: Duration::from_secs(10), value: Bytes::from_static(b"{}") }
    }
}

impl Table {
    /// Acquires the lock with this key. Waits while another client holds it, and while the cluster is
    /// unavailable. Drop the future to cancel the wait. Waiting clients are not served in order.
    pub async fn lock(&self, key: impl Into<Bytes>, options: LockOptions) -> Result<Lock, Error> {
        let key = key.into();
        loop {
            if let Some(lock) = acquire(self, &key, &options, Duration::MAX).await? {
                return Ok(lock);
            }
        }
    }

    /// Acquires the lock without waiting. None: another client holds it.
    pub async fn try_lock(&self, key: impl Into<Bytes>, options: LockOptions) -> Result<Option<Lock>, Error> {
        self.try_lock_for(key, options, Duration::ZERO).await
    }

    /// Like [`Table::lock`], but waits at most for this time. None: another client still holds the lock.
    /// If the last call has failed, the result is its error. A put in flight is awaited.
    pub async fn try_lock_for(
        &self,
        key: impl Into<Bytes>,
        options: LockOptions,
        wait: Duration,
    ) -> Result<Option<Lock>, Error> {
        let key = key.into();
        acquire(self, &key, &options, wait).await
    }
}

impl Lock {
    /// The fencing token. Each later holder of this lock has a greater one.
    pub fn token(&self) -> u64 {
        self.state.token
    }

    /// Whether the lock is still valid. A lost lock is never held again.
    pub fn is_held(&self) -> bool {
        self.state.renewed_at.borrow().is_some_and(|at| at.elapsed() < self.state.ttl)
    }

    /// Completes when the lock is lost, released or dropped.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut renewed_at = self.state.renewed_at.subscribe();
        async move {
            // An error means that the lock was dropped.
            let _ = renewed_at.wait_for(Option::is_none).await;
        }
    }

    /// The compare that holds as long as the cluster has this lock. Like all keys of a transaction, the
    /// lock's key must be in its slot.
    pub fn guard(&self) -> Compare {
        Compare::version_equals(self.state.key.clone(), self.state.token)
    }

    /// Releases the lock. Returns whether this call has deleted its key: false if the lock has expired or
    /// was released before. After an error it is no longer renewed, so it expires.
    pub async fn release(&self) -> Result<bool, Error> {
        self.stop();
        if self.is_released.load(Ordering::Relaxed) {
            return Ok(false);
        }
        let deleted = self.state.delete().await?;
        self.is_released.store(true, Ordering::Relaxed);
        Ok(deleted)
    }

    fn start(state: LockState) -> Self {
        let state = Arc::new(state);
        let renewal = tokio::spawn(Arc::clone(&state).renew_until_lost());
        Self { state, renewal, runtime: Handle::current(), is_released: AtomicBool::new(false) }
    }

    fn stop(&self) {
        self.state.renewed_at.send_replace(None);
        self.renewal.abort();
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.stop();
        if !*self.is_released.get_mut() {
            let state = Arc::clone(&self.state);
            // If this fails, the key expires.
            self.runtime.spawn(async move { state.delete().await });
        }
    }
}

impl LockState {
    async fn renew_until_lost(self: Arc<Self>) {
        while let Some(age) = self.age() {
            let renewal = async {
                sleep(self.interval().saturating_sub(age)).await;
                loop {
                    match self.renew().await {
                        Ok(renewed_at) => return renewed_at,
                        Err(error) => tracing::debug!(%error, "a lock was not renewed"),
                    }
                    sleep(RETRY_DELAY).await;
                }
            };
            let renewed_at = timeout(self.ttl.saturating_sub(age), renewal).await.ok().flatten();
            // The holder may have seen the end of the validity already. A late response must not undo it.
            self.renewed_at.send_modify(|last| {
                *last = last.filter(|at| at.elapsed() < self.ttl).and(renewed_at);
            });
        }
    }

    /// Extends the TTL. Returns when the request was first sent, or none if the lock is lost.
    async fn renew(&self) -> Result<Option<Instant>, Error> {
        let lifetime = Some(Lifetime { lasts: Some(Lasts::TtlMs(to_ms(self.ttl))) });
        let change = Change::Renew(Renew { lifetime, keep_version: true, ..Renew::default() });
        let table = self.table.clone().with_deadline(self.interval());
        let sent_at = Instant::now();
        let response = table.change(self.key.clone(), change, Some(Condition::Version(self.token))).await?;
        Ok(response.applied.then_some(sent_at))
    }

    async fn delete(&self) -> Result<bool, Error> {
        Ok(self.table.delete(self.key.clone(), Some(Condition::Version(self.token))).await?.deleted)
    }

    /// The time since the last renewal. None: the lock is lost.
    fn age(&self) -> Option<Duration> {
        self.renewed_at.borrow().map(|at| at.elapsed())
    }

    fn interval(&self) -> Duration {
        self.ttl / RENEWALS_PER_TTL
    }
}

async fn acquire(
    table: &Table,
    key: &Bytes,
    options: &LockOptions,
    wait: Duration,
) -> Result<Option<Lock>, Error> {
    if options.ttl < LockOptions::MIN_TTL {
        return Err(Error::InvalidArgument("the TTL of a lock must be at least 1 s".into()));
    }
    let started = Instant::now();
    let mut is_free = true;
    let mut last = Ok(None);
    loop {
        let left = wait.saturating_sub(started.elapsed());
        last = if is_free {
            is_free = false;
            // If the caller cancels, the task drops a lock that it has acquired, which releases it.
            let attempt = tokio::spawn(put_if_absent(table.clone(), key.clone(), options.clone()));
            attempt.await.map_err(|error| Error::Internal(error.to_string().into()))?
        } else {
            let Ok(exists) = timeout(left, table.exists_bytes(key.clone(), true)).await else { return last };
            is_free = exists == Ok(false);
            exists.map(|_| None)
        };
        let left = wait.saturating_sub(started.elapsed());
        let delay = match &last {
            Ok(None) => Duration::ZERO,
            Err(error) if error.is_transient() => RETRY_DELAY,
            _ => return last,
        };
        if !delay.is_zero() {
            sleep(delay.min(left)).await;
        }
        if delay >= left {
            return last;
        }
    }
}

async fn put_if_absent(table: Table, key: Bytes, options: LockOptions) -> Result<Option<Lock>, Error> {
    let LockOptions { ttl, value } = options;
    let if_absent =
        PutOptions { ttl: Some(ttl), condition: Some(Condition::Absent), ..PutOptions::default() };
    let sent_at = Instant::now();
    let put = table.put(key.clone(), value, if_absent).await?;
    if !put.applied {
        return Ok(None);
    }
    let state =
        LockState { table, key, token: put.version, ttl, renewed_at: watch::Sender::new(Some(sent_at)) };
    if sent_at.elapsed() >= state.interval() {
        // The response was late, so the key may have expired already.
        let Some(renewed_at) = state.renew().await? else { return Ok(None) };
        state.renewed_at.send_replace(Some(renewed_at));
    }
    Ok(Some(Lock::start(state)))
}
