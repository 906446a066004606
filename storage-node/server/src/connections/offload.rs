//! Keeps the long work of clients off the threads that serve heartbeats and probes.
//!
//! Parsers and encoders do not yield, and each protocol has many. So the time is measured where all of them pass:
//! in the polls of a client's tasks. The tasks of a user with many long polls move to other threads for a while.
//! There, the users and their protocols take turns.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use storage_node::memory::Pool;
use storage_node::seams::{clock, threads};
use tokio::task::yield_now;
use tokio::time::Instant;

use super::client::ClientConnection;

const LONG_POLL: Duration = Duration::from_millis(20);
/// A poll counts with at most this multiple of its processor time, so that preemptions alone offload no user.
const MAX_SLOWDOWN: u32 = 4;
/// A thread reads its processor time at most this often, because that takes a system call.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(1);
/// A long poll adds this multiple of its time to the debt of its user, which shrinks as time passes.
const DEBT_MULTIPLE: u32 = 20;
/// The same for a user that is offloaded. Otherwise all its tasks would return to the workers again and again.
const OFFLOADED_DEBT_MULTIPLE: u32 = 100;
/// The tasks of a user with more debt are offloaded.
const TOLERATED_DEBT: Duration = Duration::from_secs(2);
const MAX_DEBT: Duration = Duration::from_secs(30);
/// A login takes fewer polls. All clients are the same user until then, so they have no debt.
const MAX_POLLS_BEFORE_LOGIN: usize = 32;
/// A new task counts as this many, because a client can start many before the first of them is polled.
const POLLS_PER_TASK: usize = 8;
/// Users in the same cell have a common debt.
const CELLS: usize = 4096;

thread_local! {
    /// The last sample of this thread's processor time.
    static SAMPLE: Cell<Option<Sample>> = const { Cell::new(None) };
}

/// Decides where the tasks of clients run.
#[derive(Debug)]
pub struct Offloading {
    epoch: Instant,
    /// When each debt is repaid, in milliseconds since the epoch.
    repaid_at_ms: Box<[AtomicU64]>,
    /// An offloaded poll takes one unit.
    turns: Arc<Pool>,
}

impl Offloading {
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            epoch: clock::now(),
            repaid_at_ms: (0..CELLS).map(|_| AtomicU64::new(0)).collect(),
            turns: Pool::new(threads::worker_count()),
        })
    }

    /// Starts a further task of a client, or returns it if the client is offloaded. Its connection must then poll
    /// it. Thousands of tasks would fill the queues of the workers, and outlive their connections.
    pub fn try_spawn<F>(self: &Arc<Self>, client: &Arc<ClientConnection>, task: F) -> Result<(), F>
    where
        F: Future + Send + 'static,
    {
        if client.is_unauthenticated() {
            client.polls_before_login.fetch_add(POLLS_PER_TASK, Ordering::Relaxed);
        }
        if self.must_offload(client, clock::now()) {
            return Err(task);
        }
        tokio::spawn(Arc::clone(self).run(Arc::clone(client), Box::pin(task)));
        Ok(())
    }

    /// Runs a task of a client to its end.
    pub async fn run<F>(self: Arc<Self>, client: Arc<ClientConnection>, mut task: Pin<Box<F>>)
    where
        F: Future + Send + 'static,
    {
        while !self.poll_on_worker(&client, task.as_mut()).await {
            let this = Arc::clone(&self);
            let own = Arc::clone(&client);
            let offloaded = async move { (!this.poll_in_turns(&own, task.as_mut()).await).then_some(task) };
            // A task would notice the end of its connection only in its turn. New connections come faster than turns.
            match Box::pin(client.closed.run_until_cancelled(threads::offload(offloaded))).await.flatten() {
                Some(unfinished) => task = unfinished,
                None => return,
            }
        }
    }

    /// Polls a task until it must be offloaded. Returns whether it has ended.
    async fn poll_on_worker<F: Future>(&self, client: &ClientConnection, mut task: Pin<&mut F>) -> bool {
        poll_fn(|context| {
            let now = clock::now();
            if self.must_offload(client, now) {
                return Poll::Ready(false);
            }
            self.poll_measured(client, now, task.as_mut(), context).map(|_| true)
        })
        .await
    }

    /// Polls a task once in each turn, while it is offloaded. Returns whether it has ended.
    async fn poll_in_turns<F: Future>(&self, client: &ClientConnection, mut task: Pin<&mut F>) -> bool {
        while self.must_offload(client, clock::now()) {
            let mut turn = Some(self.turns.reserve(client.holder(), 1).await);
            // The other ready tasks join the queue of the pool meanwhile.
            yield_now().await;
            let poll_until_woken = poll_fn(|context| match turn.take() {
                Some(_turn) => self.poll_measured(client, clock::now(), task.as_mut(), context).map(|_| true),
                None => Poll::Ready(false),
            });
            if poll_until_woken.await {
                return true;
            }
        }
        false
    }

    fn poll_measured<F: Future>(
        &self,
        client: &ClientConnection,
        began: Instant,
        task: Pin<&mut F>,
        context: &mut Context<'_>,
    ) -> Poll<F::Output> {
        let sample = Sample::recent(began);
        let polled = task.poll(context);
        let mut time = began.elapsed();
        if time >= LONG_POLL && !self.exceeds_debt(client, began) {
            time = time.min(sample.elapsed() * MAX_SLOWDOWN);
        }
        self.record_poll(client, began, time);
        polled
    }

    fn must_offload(&self, client: &ClientConnection, now: Instant) -> bool {
        if client.is_unauthenticated() {
            return client.polls_before_login.load(Ordering::Relaxed) > MAX_POLLS_BEFORE_LOGIN;
        }
        client.large_reservations.load(Ordering::Relaxed) > 0 || self.exceeds_debt(client, now)
    }

    fn exceeds_debt(&self, client: &ClientConnection, now: Instant) -> bool {
        let repaid_at_ms = self.debt_of(client).load(Ordering::Relaxed);
        repaid_at_ms > 0 && repaid_at_ms > self.millis(now + TOLERATED_DEBT)
    }

    fn record_poll(&self, client: &ClientConnection, began: Instant, time: Duration) {
        if client.is_unauthenticated() {
            client.polls_before_login.fetch_add(1, Ordering::Relaxed);
        } else if time >= LONG_POLL {
            let multiple =
                if self.exceeds_debt(client, began) { OFFLOADED_DEBT_MULTIPLE } else { DEBT_MULTIPLE };
            let debt = self.debt_of(client);
            debt.fetch_max(self.millis(began), Ordering::Relaxed);
            debt.fetch_add((time * multiple).as_millis() as u64, Ordering::Relaxed);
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

/// The processor time that a thread had used a moment ago.
#[derive(Clone, Copy)]
struct Sample {
    processor_time: Duration,
    expires_at: Instant,
}

impl Sample {
    fn recent(now: Instant) -> Self {
        let sample = SAMPLE.get().filter(|sample| now < sample.expires_at).unwrap_or_else(|| Self {
            processor_time: clock::thread_processor_time(),
            expires_at: now + SAMPLE_INTERVAL,
        });
        SAMPLE.set(Some(sample));
        sample
    }

    /// The least processor time that the thread has used since the call of [`Self::recent`].
    fn elapsed(self) -> Duration {
        clock::thread_processor_time().saturating_sub(self.processor_time + SAMPLE_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use parking_lot::Mutex;
    use storage_node::memory::UserId;
    use storage_node::observability::Protocol;
    use storage_node::security::access::Transport;
    use tokio::task::JoinSet;

    use super::*;
    use crate::connections::Connections;

    fn client_of(user: &str) -> Arc<ClientConnection> {
        ClientConnection::of_user(Protocol::Http, UserId::named(user.as_bytes()))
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

    #[tokio::test]
    async fn only_a_poll_that_uses_the_processor_counts() {
        let offloading = Offloading::new();
        let client = client_of("ann");
        let has_debt = || offloading.debt_of(&client).load(Ordering::Relaxed) > 0;
        offloading.poll_on_worker(&client, pin!(async { std::thread::sleep(2 * LONG_POLL) })).await;
        assert!(!has_debt());
        let end = clock::thread_processor_time() + 2 * LONG_POLL;
        offloading
            .poll_on_worker(&client, pin!(async { while clock::thread_processor_time() < end {} }))
            .await;
        assert!(has_debt());
    }

    #[tokio::test]
    async fn an_offloaded_user_does_not_wait_for_all_tasks_of_another() {
        let offloading = Offloading::new();
        let order = Arc::new(Mutex::new(Vec::new()));
        let mut tasks = JoinSet::new();
        for user in ["eve"; 30].into_iter().chain(["ann"]) {
            let client = client_of(user);
            client.large_reservations.store(1, Ordering::Relaxed);
            let order = Arc::clone(&order);
            tasks
                .spawn(Arc::clone(&offloading).run(client, Box::pin(async move { order.lock().push(user) })));
        }
        tasks.join_all().await;
        assert!(order.lock()[..3].contains(&"ann"), "{order:?}");
    }

    #[tokio::test]
    async fn a_task_that_waits_for_its_turn_ends_with_its_connection() {
        let connections = Connections::new(1, 1 << 20);
        let offloading = connections.offloading();
        let client = client_of("eve");
        let _turn = offloading.turns.reserve(client.holder(), 1).await;
        client.large_reservations.store(1, Ordering::Relaxed);
        let connection = connections.run_until_replaced(&client, async {});
        let mut task = pin!(Arc::clone(offloading).run(client, Box::pin(async {})));
        assert!(futures::poll!(&mut task).is_pending());
        drop(connection);
        assert!(futures::poll!(task).is_ready());
    }

    #[tokio::test]
    async fn a_client_starts_few_tasks_before_its_login() {
        let offloading = Offloading::new();
        let started = |client| (0..100).filter(|_| offloading.try_spawn(&client, async {}).is_ok()).count();
        assert_eq!(
            started(ClientConnection::new(Protocol::Grpc, String::new(), Transport::new(None), true)),
            4
        );
        assert_eq!(started(client_of("ann")), 100);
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
