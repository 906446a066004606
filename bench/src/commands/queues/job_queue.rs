//! A reliable job queue on lists, whose clients record what happens to each job.
//!
//! ```text
//! producers ── LPUSH ──► jobs ── BLMOVE ──► working:N ── run, LREM ──► finished
//!                          ▲                    │
//!                          └─ LMOVE, when idle ─┘
//! ```
//!
//! Clients repeat each command until it succeeds. So a job is lost only if the server loses a write that it
//! has acknowledged.

use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    time::Duration,
};

use anyhow::{Context as _, anyhow, ensure};
use bench::load::Timeline;
use futures::future::try_join_all;
use redis::{FromRedisValue, Value, aio::MultiplexedConnection};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::server::{VALUE_BYTES, command, connect};

const PRODUCERS: usize = 16;
const WORKERS: usize = 16;
/// A producer pauses when the queue is longer than this.
const BACKLOG: u64 = 1_000;
const PRODUCER_PAUSE: Duration = Duration::from_millis(50);
const WARM_UP: Duration = Duration::from_secs(1);
/// After this time without a reply, a client connects again.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// A command that fails for this long ends the run.
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(1);

/// What the clients saw in one run.
#[derive(Debug, Clone, Copy)]
pub struct Outcome {
    /// Finished jobs per second before the fault.
    pub per_second: f64,
    /// The longest time in which no job finished.
    pub pause: Duration,
    pub acknowledged: u64,
    /// Acknowledged jobs that never ran.
    pub lost: u64,
    /// Jobs that ran more than once.
    pub repeated: u64,
}

/// The state that all clients share. They run on one task.
struct Jobs {
    /// Jobs have the numbers below this one. A producer ends only after its job is acknowledged.
    created: Cell<u64>,
    finished: Cell<u64>,
    /// How often each job ran.
    runs: RefCell<HashMap<u64, u32>>,
    timeline: RefCell<Timeline>,
    is_stopping: Cell<bool>,
    has_producers: Cell<bool>,
}

struct Client {
    addresses: watch::Receiver<Vec<String>>,
    /// Selects the address. It grows with each failure.
    turn: usize,
    connection: Option<MultiplexedConnection>,
    after_write: Option<&'static str>,
}

/// Runs the queue for `duration`, then `fault`, then twice as long again, and drains it.
///
/// The clients are spread over `addresses`. If `fault` returns an address, all move to it at once.
/// `after_write` is pipelined behind each command.
pub async fn run(
    addresses: Vec<String>,
    after_write: Option<&'static str>,
    duration: Duration,
    fault: impl Future<Output = anyhow::Result<Option<String>>>,
) -> anyhow::Result<Outcome> {
    let (announcer, addresses) = watch::channel(addresses);
    let client = |turn: usize| Client { addresses: addresses.clone(), turn, connection: None, after_write };
    let jobs = Jobs {
        created: Cell::new(0),
        finished: Cell::new(0),
        runs: RefCell::default(),
        timeline: RefCell::new(Timeline::new(Instant::now() + WARM_UP)),
        is_stopping: Cell::new(false),
        has_producers: Cell::new(true),
    };
    let producers = async {
        try_join_all((0..PRODUCERS).map(|number| jobs.produce(client(number)))).await?;
        jobs.has_producers.set(false);
        anyhow::Ok(())
    };
    let workers = try_join_all((0..WORKERS).map(|number| jobs.work(client(number), number)));
    let schedule = async {
        sleep(WARM_UP).await;
        let (start, before) = (Instant::now(), jobs.finished.get());
        sleep(duration).await;
        let per_second = (jobs.finished.get() - before) as f64 / start.elapsed().as_secs_f64();
        ensure!(per_second > 0.0, "no job finished before the fault");
        if let Some(primary) = fault.await? {
            announcer.send_replace(vec![primary]);
        }
        sleep(duration * 2).await;
        jobs.is_stopping.set(true);
        anyhow::Ok(per_second)
    };
    let (per_second, (), _) = tokio::try_join!(schedule, producers, workers)?;
    let (acknowledged, runs) = (jobs.created.get(), jobs.runs.take());
    let pause = jobs.timeline.borrow().longest_gap();
    Ok(Outcome {
        per_second,
        pause,
        acknowledged,
        lost: (0..acknowledged).filter(|job| !runs.contains_key(job)).count() as u64,
        repeated: runs.values().filter(|&&count| count > 1).count() as u64,
    })
}

impl Jobs {
    async fn produce(&self, mut client: Client) -> anyhow::Result<()> {
        while !self.is_stopping.get() {
            let job = self.created.replace(self.created.get() + 1);
            let length: u64 = client.call(&format!("LPUSH jobs {job:0VALUE_BYTES$}")).await?;
            if length > BACKLOG {
                sleep(PRODUCER_PAUSE).await;
            }
        }
        Ok(())
    }

    async fn work(&self, mut client: Client, number: usize) -> anyhow::Result<()> {
        loop {
            let is_draining = !self.has_producers.get();
            let taken: Option<String> =
                client.call(&format!("BLMOVE jobs working:{number} RIGHT LEFT 0.2")).await?;
            if let Some(job) = taken {
                let id = job.parse::<u64>().with_context(|| format!("the queue contains {job:?}"))?;
                *self.runs.borrow_mut().entry(id).or_default() += 1;
                client.call::<u64>(&format!("LREM working:{number} 1 {job}")).await?;
                self.finished.set(self.finished.get() + 1);
                self.timeline.borrow_mut().record(Instant::now());
            } else {
                // A job stays in the list of a worker if the reply to BLMOVE was lost.
                let stalled: Option<String> =
                    client.call(&format!("LMOVE working:{number} jobs LEFT RIGHT")).await?;
                if stalled.is_none() && is_draining {
                    return Ok(());
                }
            }
        }
    }
}

impl Client {
    /// Sends a command until it succeeds.
    async fn call<T: FromRedisValue>(&mut self, line: &str) -> anyhow::Result<T> {
        let mut pipeline = redis::pipe();
        pipeline.add_command(command(line));
        if let Some(after_write) = self.after_write {
            pipeline.add_command(command(after_write));
        }
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        loop {
            let address = self.addresses.borrow().iter().cycle().nth(self.turn).cloned().unwrap_or_default();
            let sent = tokio::select! {
                biased;
                Ok(()) = self.addresses.changed() => Err(anyhow!("the primary has changed")),
                sent = send(&mut self.connection, &address, &pipeline) => sent,
            };
            match sent {
                Ok(reply) => return Ok(redis::from_redis_value(reply)?),
                Err(error) => ensure!(
                    Instant::now() < deadline,
                    "`{line:.40}` failed for {RECOVERY_TIMEOUT:?}, last at {address}: {error:#}"
                ),
            }
            self.connection = None;
            self.turn += 1;
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Connects if necessary, and returns the first reply once all have arrived.
async fn send(
    connection: &mut Option<MultiplexedConnection>,
    address: &str,
    pipeline: &redis::Pipeline,
) -> anyhow::Result<Value> {
    let open = match connection.take() {
        Some(open) => open,
        None => connect(address, REPLY_TIMEOUT).await?,
    };
    let replies: Vec<Value> = pipeline.query_async(connection.insert(open)).await?;
    replies.into_iter().next().context("the pipeline has no reply")
}
