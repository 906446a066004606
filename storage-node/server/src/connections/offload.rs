//! Keeps the long work of clients off the threads that serve heartbeats and probes.
//!
//! Parsers and encoders do not yield, and each protocol has many. So the time is measured where all of them pass:
//! in the polls of a client's tasks. The tasks of a user with many long polls move to other threads for a while.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use storage_node::seams::{clock, threads};
use tokio::time::Instant;

use super::client::ClientConnection;

/// A shorter poll may only have been preempted.
const LONG_POLL: Duration = Duration::from_millis(20);
/// A long poll adds this multiple of its time to the debt of its user, which shrinks as time passes.
const DEBT_MULTIPLE: u32 = 20;
/// The tasks of a user with more debt are offloaded.
const TOLERATED_DEBT: Duration = Duration::from_secs(1);
const MAX_DEBT: Duration = Duration::from_secs(30);
/// A login takes fewer polls. All clients are the same user until then, so they have no debt.
const MAX_POLLS_BEFORE_LOGIN: usize = 64;
/// Users in the same cell have a common debt.
const CELLS: usize = 4096;

/// Decides where the tasks of clients run.
#[derive(Debug)]
pub struct Offloading {
    epoch: Instant,
    /// When each debt is repaid, in milliseconds since the epoch.
    repaid_at_ms: Box<[AtomicU64]>,
}

impl Offloading {
    pub fn new() -> Arc<Self> {
        Arc::new(Self { epoch: clock::now(), repaid_at_ms: (0..CELLS).map(|_| AtomicU64::new(0)).collect() })
    }

    /// Runs a task of a client to its end.
    pub async fn run<F>(self: Arc<Self>, client: Arc<ClientConnection>, mut task: Pin<Box<F>>)
    where
        F: Future + Send + 'static,
    {
        while !self.poll_while(false, &client, task.as_mut()).await {
            let this = Arc::clone(&self);
            let client = Arc::clone(&client);
            let offloaded =
                async move { (!this.poll_while(true, &client, task.as_mut()).await).then_some(task) };
            match Box::pin(threads::offload(offloaded)).await {
                Some(unfinished) => task = unfinished,
                None => return,
            }
        }
    }

    /// Polls a task while it is in the right place. Returns whether it has ended.
    async fn poll_while<F: Future>(
        &self,
        is_offloaded: bool,
        client: &ClientConnection,
        mut task: Pin<&mut F>,
    ) -> bool {
        poll_fn(|context| {
            let began = clock::now();
            if self.must_offload(client, began) != is_offloaded {
                return Poll::Ready(false);
            }
            let polled = task.as_mut().poll(context).map(|_| true);
            self.record_poll(client, began, began.elapsed());
            polled
        })
        .await
    }

    fn must_offload(&self, client: &ClientConnection, now: Instant) -> bool {
        if client.is_unauthenticated() {
            return client.polls_before_login.load(Ordering::Relaxed) > MAX_POLLS_BEFORE_LOGIN;
        }
        let repaid_at_ms = self.debt_of(client).load(Ordering::Relaxed);
        client.large_reservations.load(Ordering::Relaxed) > 0
            || repaid_at_ms > 0 && repaid_at_ms > self.millis(now + TOLERATED_DEBT)
    }

    fn record_poll(&self, client: &ClientConnection, began: Instant, time: Duration) {
        if client.is_unauthenticated() {
            client.polls_before_login.fetch_add(1, Ordering::Relaxed);
        } else if time >= LONG_POLL {
            let debt = self.debt_of(client);
            debt.fetch_max(self.millis(began), Ordering::Relaxed);
            debt.fetch_add((time * DEBT_MULTIPLE).as_millis() as u64, Ordering::Relaxed);
            debt.fetch_min(self.millis(began + time + MAX_DEBT), Ordering::Relaxed);
        }
    }

    fn debt_of(&self, client: &ClientConnection) -> &AtomicU64 {
        &self.repaid_at_ms[client.holder().user.0 as usize % CELLS]
    }

    fn millis(&self, time: Instant) -> u64 {
        (time - self.epoch).as_millis() as u64
    }
}

#[cfg(test)]
mod tests {
    use storage_node::memory::UserId;
    use storage_node::observability::Protocol;
    use tokio::task::yield_now;

    use super::*;

    fn client_of(user: &str) -> Arc<ClientConnection> {
        let client = ClientConnection::local(Protocol::Http);
        client.assign_to(UserId::named(user.as_bytes()));
        client
    }

    #[test]
    fn repeated_long_polls_offload_all_tasks_of_their_user_for_a_while() {
        let offloading = Offloading::new();
        let now = clock::now();
        (0..1000).for_each(|_| offloading.record_poll(&client_of("ann"), now, LONG_POLL / 2));
        offloading.record_poll(&client_of("ann"), now, LONG_POLL);
        (0..1000).for_each(|_| offloading.record_poll(&client_of("eve"), now, LONG_POLL));
        assert!(!offloading.must_offload(&client_of("ann"), now));
        assert!(offloading.must_offload(&client_of("eve"), now));
        assert!(!offloading.must_offload(&client_of("eve"), now + MAX_DEBT));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_task_leaves_the_workers_during_a_large_request_and_its_new_tasks_do_not() {
        let is_offloaded = || std::thread::current().name() == Some("offload");
        let client = client_of("ann");
        let own = Arc::clone(&client);
        let task = async move {
            assert!(!is_offloaded());
            own.large_reservations.store(1, Ordering::Relaxed);
            yield_now().await;
            assert!(is_offloaded());
            assert!(!tokio::spawn(async move { is_offloaded() }).await.unwrap());
            own.large_reservations.store(0, Ordering::Relaxed);
            while is_offloaded() {
                yield_now().await;
            }
        };
        tokio::time::timeout(4 * MAX_DEBT, Offloading::new().run(client, Box::pin(task))).await.unwrap();
    }
}
