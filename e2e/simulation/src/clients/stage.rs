//! What the clients of the wire protocols share: the nodes, the time, and their random choices.

use std::cell::{OnceCell, RefCell, RefMut};
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, bail};
use e2e::limit::until;
use e2e::redis::Reply;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, sleep, timeout};

use super::{Clients, RECOVERY_TIMEOUT};
use crate::faults::Fault;
use crate::wire::Connection;
use crate::wire::redis::{self, RedisConnection};

/// Most clients wait for a reply for longer than any outage.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

/// A running workload.
pub struct Stage<'a> {
    pub clients: &'a Clients,
    start: Instant,
    random: RefCell<StdRng>,
    first_redis_error: OnceCell<String>,
}

impl<'a> Stage<'a> {
    /// The workload and its faults start now.
    pub fn new(clients: &'a Clients) -> Self {
        let random = RefCell::new(StdRng::seed_from_u64(!clients.seed));
        Self { clients, start: Instant::now(), random, first_redis_error: OnceCell::new() }
    }

    /// The time since the start, as in the schedule of the faults.
    pub fn now(&self) -> Duration {
        self.start.elapsed()
    }

    pub fn time_left(&self) -> Duration {
        self.clients.duration.saturating_sub(self.now())
    }

    pub fn is_running(&self) -> bool {
        !self.time_left().is_zero()
    }

    pub fn random(&self) -> RefMut<'_, StdRng> {
        self.random.borrow_mut()
    }

    pub fn number(&self, range: Range<usize>) -> usize {
        self.random().random_range(range)
    }

    pub fn once_in(&self, times: usize) -> bool {
        self.number(0..times) == 0
    }

    pub fn up_to(&self, max: Duration) -> Duration {
        max.mul_f64(self.random().random())
    }

    pub fn any_node(&self) -> usize {
        self.number(0..self.clients.nodes)
    }

    /// Waits for about this many of the clients' usual pauses.
    pub async fn pause(&self, pauses: u32) {
        sleep(self.up_to(self.clients.pause * pauses * 2).min(self.time_left())).await;
    }

    /// Waits for replies, or gives up at a random moment. The caller then drops its connection.
    pub async fn or_leave<T>(&self, replies: impl Future<Output = Option<T>>) -> Option<T> {
        let limit = match self.number(0..20) {
            0 => self.up_to(Duration::from_millis(30)),
            1..=4 => self.up_to(Duration::from_secs(5)),
            _ => REPLY_TIMEOUT,
        };
        timeout(limit, replies).await.inspect_err(|_| tracing::debug!("event: a client has left")).ok()?
    }

    /// Connects to any node that runs, ready or not.
    pub async fn connect(&self, port: u16) -> Connection {
        self.on_any_node(async |node| Connection::open(node, port).await).await
    }

    pub async fn connect_redis(&self, table: &str) -> RedisConnection<'_> {
        self.on_any_node(async |node| self.open_redis(node, table).await).await
    }

    pub async fn open_redis(&self, node: usize, table: &str) -> Option<RedisConnection<'_>> {
        RedisConnection::open(node, table, &self.first_redis_error).await
    }

    /// Runs reads in one transaction, after the faults.
    pub async fn read(&self, table: &str, lines: &[String]) -> anyhow::Result<Vec<Reply>> {
        let read = async || {
            let reply = self.connect_redis(table).await.call_all(&redis::transaction(lines)).await;
            reply.context("the connection has failed")?.array_items()
        };
        until("a Redis client can read", RECOVERY_TIMEOUT, read).await
    }

    /// The latest arrival of a request that would arrive at this time without faults.
    pub fn with_delays(&self, arrival: Duration, transit: Duration) -> Duration {
        let faults = self.clients.faults.iter();
        let delays =
            faults.filter(|scheduled| matches!(scheduled.fault, Fault::Hold(..) | Fault::SlowDisk(..)));
        delays.fold(arrival, |at, delay| if delay.from <= at { at.max(delay.to + transit) } else { at })
    }

    /// Checks that no Redis reply was an error. An injected bug must be found by its harm to the data instead.
    pub fn check_replies(&self) -> anyhow::Result<()> {
        match self.first_redis_error.get().filter(|_| self.clients.bug.is_none()) {
            Some(error) => bail!("a valid Redis command had an error as its reply: {error}"),
            None => Ok(()),
        }
    }

    async fn on_any_node<T>(&self, open: impl AsyncFn(usize) -> Option<T>) -> T {
        loop {
            sleep(RECONNECT_PAUSE).await;
            if let Some(connection) = open(self.any_node()).await {
                return connection;
            }
        }
    }
}
