//! A Redis list as a queue. Each element is unique, and must be taken once and in the order of its producer.
//!
//! ```text
//!   producers ─ RPUSH ─▶ waiting ─┬─ LPOP, BLPOP ───▶ consumers
//!                                 └─ LMOVE, BLMOVE ─▶ done
//! ```
//!
//! Producers push in bursts. So the first list gets pages and loses them again, and consumers must wait.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::limit::until;
use futures::future::{join, join_all};
use proto::v1::ExecuteRequest;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, sleep};

use super::{HISTORY_TABLE, RECOVERY_TIMEOUT};
use crate::redis::{self, RedisClient, RedisPort};

const WAITING: &str = "{queue} waiting";
const DONE: &str = "{queue} done";
const PRODUCERS: u64 = 2;
const CONSUMERS: u64 = 2;
const MAX_BURST_COMMANDS: usize = 12;
/// An element is its id, filled up with dots.
const ELEMENT_BYTES: usize = 400;
/// A list of this length needs several pages.
const PAGED_LENGTH: usize = 12;
const BLOCK_MS: u64 = 300;
const SCRIPT: &str = "return redis.call(unpack(ARGV))";

/// The clients of the queue, and their observations.
#[derive(Default)]
pub struct Queue {
    ports: Vec<RedisPort>,
    pause: Duration,
    /// The number of events so far, by which they are ordered.
    events: Cell<u64>,
    /// The ids of the elements that may have been pushed, and whether that was acknowledged.
    pushes: RefCell<BTreeMap<String, bool>>,
    pops: RefCell<Takes>,
    moves: RefCell<Takes>,
}

#[derive(Default)]
struct Takes {
    acknowledged: Vec<Take>,
    /// Each command with an unknown outcome may have taken one element.
    unknown: usize,
}

/// An element has left the queue between two events.
#[derive(Debug)]
struct Take {
    /// The digit of the producer, and a number that increases.
    id: String,
    began: u64,
    ended: u64,
}

impl Queue {
    pub fn new(ports: &[RedisPort], pause: Duration) -> Self {
        Self { ports: ports.to_vec(), pause, ..Self::default() }
    }

    /// Uses the queue for some time, and waits for the outcome of all commands.
    pub async fn run(&self, seed: u64, duration: Duration) {
        let end = Instant::now() + duration;
        let client = |number: u64| {
            let seed = seed.wrapping_add(number);
            (RedisClient::new(&self.ports, seed), StdRng::seed_from_u64(seed))
        };
        let producers = (0..PRODUCERS).map(|number| self.produce(number, client(number), end));
        let consumers = (0..CONSUMERS).map(|number| self.consume(client(PRODUCERS + number), end));
        join(join_all(producers), join_all(consumers)).await;
    }

    /// Compares the lists with the replies. Returns the number of elements that were taken.
    pub async fn check(&self) -> anyhow::Result<usize> {
        let [waiting, done] = self.read(HISTORY_TABLE).await?;
        let (pushes, pops, moves) = (self.pushes.borrow(), self.pops.borrow(), self.moves.borrow());
        self.check_order(pops.acknowledged.iter().chain(&moves.acknowledged).chain(&waiting))?;
        let found = distinct_ids(pops.acknowledged.iter().chain(&waiting).chain(&done))?;
        let missing =
            pushes.iter().filter(|(id, is_acknowledged)| **is_acknowledged && !found.contains(id.as_str()));
        let missing: Vec<_> = missing.map(|(id, _)| id).collect();
        ensure!(
            missing.len() <= pops.unknown,
            "the queue has lost {missing:?}, but only {} pops had an unknown outcome",
            pops.unknown
        );
        let (moved, done) = (distinct_ids(&moves.acknowledged)?, distinct_ids(&done)?);
        ensure!(
            moved.is_subset(&done) && done.len() <= moved.len() + moves.unknown,
            "the acknowledged moves and their target differ in {:?}, and {} moves had an unknown outcome",
            moved.symmetric_difference(&done).collect::<Vec<_>>(),
            moves.unknown
        );
        Ok(pops.acknowledged.len() + moved.len())
    }

    /// Checks that the lists of a restored table can be read, and are a possible state of the queue.
    pub async fn check_restored(&self, table: &str) -> anyhow::Result<()> {
        self.read(table).await.map(drop).with_context(|| format!("the queue in the restored table {table}"))
    }

    async fn produce(&self, producer: u64, (client, mut random): (RedisClient, StdRng), end: Instant) {
        while Instant::now() < end {
            for _ in 0..random.random_range(1..=MAX_BURST_COMMANDS) {
                let count: usize = random.random_range(1..=2);
                self.push(
                    &client,
                    (0..count).map(|_| format!("{producer}-{:08}", self.next_event())).collect(),
                )
                .await;
            }
            let mut length = None;
            while length != Some(0) && Instant::now() < end {
                let response = client.execute(redis::request(HISTORY_TABLE, &[&["LLEN", WAITING]])).await;
                length = response
                    .ok()
                    .and_then(|response| redis::values(&response, 0).pop()?.parse::<usize>().ok());
                if length >= Some(PAGED_LENGTH) {
                    tracing::debug!("Redis: the queue has pages");
                }
                sleep(self.pause * 2).await;
            }
        }
    }

    async fn push(&self, client: &RedisClient, ids: Vec<String>) {
        let elements: Vec<_> = ids.iter().map(|id| format!("{id:.<ELEMENT_BYTES$}")).collect();
        let words: Vec<_> =
            ["RPUSH", WAITING].into_iter().chain(elements.iter().map(String::as_str)).collect();
        let is_acknowledged = match client.execute(redis::request(HISTORY_TABLE, &[&words[..]])).await {
            Err(error) if error.is_definite() => return,
            result => result.is_ok(),
        };
        self.pushes.borrow_mut().extend(ids.into_iter().map(|id| (id, is_acknowledged)));
    }

    async fn consume(&self, (client, mut random): (RedisClient, StdRng), end: Instant) {
        while Instant::now() < end {
            let moves: bool = random.random();
            let (command, blocking): (&[&str], &[&str]) = match moves {
                true => (
                    &["LMOVE", WAITING, DONE, "LEFT", "RIGHT"],
                    &["BLMOVE", WAITING, DONE, "LEFT", "RIGHT", "0"],
                ),
                false => (&["LPOP", WAITING], &["BLPOP", WAITING, "0"]),
            };
            let began = self.next_event();
            let (way, request) = match random.random_range(0..4) {
                0 => ("alone", redis::request(HISTORY_TABLE, &[command])),
                1 => ("in a transaction", redis::request(HISTORY_TABLE, &[command, &["LLEN", WAITING]])),
                2 => {
                    let words = [&["EVAL", SCRIPT, "2", WAITING, DONE][..], command].concat();
                    ("in a script", redis::request(HISTORY_TABLE, &[&words[..]]))
                }
                _ => {
                    let request = redis::request(HISTORY_TABLE, &[blocking]);
                    ("by blocking", ExecuteRequest { block_ms: BLOCK_MS, blocked_since_ms: began, ..request })
                }
            };
            let takes = if moves { &self.moves } else { &self.pops };
            match client.execute(request).await {
                Ok(response) if response.blocked.is_some() => tracing::debug!("Redis: a consumer has waited"),
                Ok(response) => {
                    if let Some(element) = redis::values(&response, 0).pop() {
                        tracing::debug!("Redis: {} {way}", if moves { "moved" } else { "popped" });
                        takes.borrow_mut().acknowledged.push(self.take(&element, began));
                    }
                }
                Err(error) => takes.borrow_mut().unknown += usize::from(!error.is_definite()),
            }
            sleep(self.pause).await;
        }
    }

    /// Reads both lists at one moment, and checks them. Their elements count as taken one after the other.
    async fn read(&self, table: &str) -> anyhow::Result<[Vec<Take>; 2]> {
        let client = RedisClient::new(&self.ports, 0);
        let request = redis::request(table, &[&["LRANGE", WAITING, "0", "-1"], &["LRANGE", DONE, "0", "-1"]]);
        let read = async || anyhow::Ok(client.execute(request.clone()).await?);
        let response = until("the queue can be read", RECOVERY_TIMEOUT, read).await?;
        let lists = [0, 1].map(|command| {
            let elements = redis::values(&response, command);
            elements.iter().map(|element| self.take(element, self.next_event())).collect::<Vec<_>>()
        });
        distinct_ids(lists.iter().flatten())?;
        lists.iter().try_for_each(|list| self.check_order(list))?;
        Ok(lists)
    }

    /// Checks that each element was pushed, and was not taken before an earlier one of its producer.
    fn check_order<'a>(&self, takes: impl IntoIterator<Item = &'a Take>) -> anyhow::Result<()> {
        let mut takes: Vec<&Take> = takes.into_iter().collect();
        takes.sort_by(|one, other| one.id.cmp(&other.id));
        // The earlier element of the same producer that was taken last.
        let mut latest: Option<&Take> = None;
        for take in takes {
            let pushed = self.pushes.borrow().get(&take.id).copied();
            let is_acknowledged =
                pushed.with_context(|| format!("the queue had {:?}, which was not pushed", take.id))?;
            latest = latest.filter(|earlier| earlier.id.get(..1) == take.id.get(..1));
            ensure!(
                latest.is_none_or(|earlier| earlier.began < take.ended),
                "the queue is out of order: {take:?} is before {latest:?}"
            );
            // A push with an unknown outcome may be applied after later ones.
            if is_acknowledged && latest.is_none_or(|earlier| earlier.began < take.began) {
                latest = Some(take);
            }
        }
        Ok(())
    }

    /// A take that ends now.
    fn take(&self, element: &str, began: u64) -> Take {
        Take { id: element.trim_end_matches('.').to_owned(), began, ended: self.next_event() }
    }

    /// It is never 0.
    fn next_event(&self) -> u64 {
        self.events.set(self.events.get() + 1);
        self.events.get()
    }
}

/// Fails if an element occurs twice.
fn distinct_ids<'a>(takes: impl IntoIterator<Item = &'a Take>) -> anyhow::Result<BTreeSet<&'a str>> {
    let mut ids = BTreeSet::new();
    for take in takes {
        ensure!(ids.insert(take.id.as_str()), "the queue had {:?} twice", take.id);
    }
    Ok(ids)
}
