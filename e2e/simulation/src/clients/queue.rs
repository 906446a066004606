//! A Redis list as a queue. Each element is unique, and must be taken once and in the order of its producer.
//!
//! ```text
//!   producers ─ RPUSH ─▶ waiting ─┬─ LPOP, BLPOP ───▶ consumers
//!                                 └─ LMOVE, BLMOVE ─▶ done
//! ```
//!
//! With bursts, the first list gets tree nodes and loses them again. Consumers also leave while they are blocked.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use e2e::redis::Reply;
use futures::future::{join, join_all};
use tokio::time::{sleep, timeout};

use self::losses::Period;
use super::stage::Stage;
use crate::wire::redis::{self, RedisConnection};

mod losses;

const WAITING: &str = "{queue}waiting";
const DONE: &str = "{queue}done";
const PRODUCERS: u64 = 2;
const CONSUMERS: u64 = 2;
const MAX_BURST_COMMANDS: usize = 12;
/// An element is its id, filled up with dots.
const ELEMENT_BYTES: usize = 400;
/// A list of this length needs several tree nodes.
const LONG_LIST_LENGTH: i64 = 12;
/// With sparse traffic, the longest pause of a producer, and of a consumer that has left.
const MAX_IDLE_TIME: Duration = Duration::from_secs(4);
/// Half of the blocked consumers leave within this time.
const MAX_BLOCK_TIME: Duration = Duration::from_secs(1);
/// The time until a node sees that a client has left, and until its last attempt reaches the leader.
const TRANSIT_TIME: Duration = Duration::from_millis(100);
/// A command that does not block gets its first attempt even after its client has left. It may wait this long.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    /// One burst follows the other, and consumers use all kinds of commands.
    Bursts,
    /// The queue is mostly empty, and consumers block.
    Sparse,
}

/// The clients of the queue, and their observations.
pub struct Queue<'a> {
    stage: &'a Stage<'a>,
    table: &'a str,
    traffic: Traffic,
    /// The number of events so far, by which they are ordered.
    events: Cell<u64>,
    /// The elements that may have been pushed, by their ids.
    pushes: RefCell<BTreeMap<String, Push>>,
    pops: RefCell<Takes>,
    moves: RefCell<Takes>,
    /// The reads that have found the queue empty.
    empty_reads: RefCell<Vec<Period>>,
}

#[derive(Clone, Copy)]
struct Push {
    began: Duration,
    acknowledged: Option<Duration>,
}

#[derive(Default)]
struct Takes {
    acknowledged: Vec<Take>,
    /// Each command without a reply may have taken one element.
    unknown: Vec<Period>,
}

/// An element has left the queue between two events.
#[derive(Debug)]
struct Take {
    /// The digit of the producer, and a number that increases.
    id: String,
    began: u64,
    ended: u64,
}

impl<'a> Queue<'a> {
    pub fn new(stage: &'a Stage<'a>, table: &'a str, traffic: Traffic) -> Self {
        Self {
            stage,
            table,
            traffic,
            events: Cell::default(),
            pushes: RefCell::default(),
            pops: RefCell::default(),
            moves: RefCell::default(),
            empty_reads: RefCell::default(),
        }
    }

    /// Uses the queue until the end of the workload.
    pub async fn run(&self) {
        let producers =
            (0..PRODUCERS).map(|id| self.repeat(async move |connection| self.produce(connection, id).await));
        let consumers =
            (0..CONSUMERS).map(|_| self.repeat(async |connection| self.consume(connection).await));
        join(join_all(producers), join_all(consumers)).await;
    }

    /// Compares the lists with the replies.
    pub async fn check(&self) -> anyhow::Result<()> {
        let [waiting, done] = self.read(self.table).await?;
        let pops = self.pops.borrow();
        let moves = self.moves.borrow();
        self.check_order(pops.acknowledged.iter().chain(&moves.acknowledged).chain(&waiting))?;
        self.check_losses(&distinct_ids(pops.acknowledged.iter().chain(&waiting).chain(&done))?)?;
        let moved = distinct_ids(&moves.acknowledged)?;
        let done = distinct_ids(&done)?;
        ensure!(
            moved.is_subset(&done) && done.len() <= moved.len() + moves.unknown.len(),
            "the acknowledged moves and their target differ in {:?}, and {} moves had an unknown outcome",
            moved.symmetric_difference(&done).collect::<Vec<_>>(),
            moves.unknown.len()
        );
        let taken = pops.acknowledged.len() + moved.len();
        self.stage.clients.trace.log(format_args!("{taken} elements were taken from a queue, each once"));
        Ok(())
    }

    /// Checks that the lists of a restored table can be read, and are a possible state of the queue.
    pub async fn check_restored(&self, table: &str) -> anyhow::Result<()> {
        self.read(table).await.map(drop).with_context(|| format!("the queue in the restored table {table}"))
    }

    /// Repeats an action, with a new connection after each failure.
    async fn repeat(&self, action: impl AsyncFn(&mut RedisConnection<'_>) -> Option<()>) {
        while self.stage.is_running() {
            let mut connection = self.stage.connect_redis(self.table).await;
            while self.stage.is_running() && action(&mut connection).await.is_some() {}
            drop(connection);
            self.idle().await;
        }
    }

    async fn idle(&self) {
        if self.traffic == Traffic::Sparse {
            sleep(self.stage.up_to(MAX_IDLE_TIME).min(self.stage.time_left())).await;
        }
    }

    /// Pushes elements, and waits until the queue is empty.
    async fn produce(&self, connection: &mut RedisConnection<'_>, producer: u64) -> Option<()> {
        let stage = self.stage;
        let further = if self.traffic == Traffic::Bursts { stage.number(0..MAX_BURST_COMMANDS) } else { 0 };
        for _ in 0..=further {
            stage.or_leave(self.push(connection, producer)).await?;
        }
        while stage.is_running() {
            stage.pause(2).await;
            let began = stage.now();
            match connection.call(&format!("LLEN {WAITING}")).await? {
                Reply::Integer(0) => {
                    self.empty_reads.borrow_mut().push(began..=stage.now());
                    break;
                }
                Reply::Integer(LONG_LIST_LENGTH..) => tracing::debug!("event: the queue has tree nodes"),
                _ => {}
            }
        }
        self.idle().await;
        Some(())
    }

    async fn push(&self, connection: &mut RedisConnection<'_>, producer: u64) -> Option<()> {
        let ids: Vec<_> =
            (0..self.stage.number(1..3)).map(|_| format!("{producer}-{:08}", self.next_event())).collect();
        let elements: Vec<_> = ids.iter().map(|id| format!("{id:.<ELEMENT_BYTES$}")).collect();
        let began = self.stage.now();
        let record = |acknowledged| {
            self.pushes.borrow_mut().extend(ids.iter().map(|id| (id.clone(), Push { began, acknowledged })));
        };
        record(None);
        connection.call(&format!("RPUSH {WAITING} {}", elements.join(" "))).await?;
        record(Some(self.stage.now()));
        Some(())
    }

    /// Tries to take an element.
    async fn consume(&self, connection: &mut RedisConnection<'_>) -> Option<()> {
        let stage = self.stage;
        let moves = stage.once_in(3);
        let line =
            if moves { format!("LMOVE {WAITING} {DONE} LEFT RIGHT") } else { format!("LPOP {WAITING}") };
        let blocks = self.traffic == Traffic::Sparse || stage.once_in(4);
        let (way, commands) = match stage.number(0..3) {
            _ if blocks => ("by blocking", vec![redis::command(&format!("B{line} {}", stage.number(0..3)))]),
            0 => ("alone", vec![redis::command(&line)]),
            1 => ("in a transaction", redis::transaction(&[line, format!("LLEN {WAITING}")])),
            _ => ("in a script", vec![redis::script(WAITING, &[line])]),
        };
        let takes = if moves { &self.moves } else { &self.pops };
        let began = self.next_event();
        let sent = stage.now();
        let limit = if blocks && stage.once_in(2) { stage.up_to(MAX_BLOCK_TIME) } else { stage.time_left() };
        let Ok(Some(reply)) = timeout(limit, connection.call_all(&commands)).await else {
            let last_attempt = stage.now() + if blocks { Duration::ZERO } else { COMMAND_TIMEOUT };
            takes
                .borrow_mut()
                .unknown
                .push(sent..=stage.with_delays(last_attempt + TRANSIT_TIME, TRANSIT_TIME));
            tracing::debug!("event: a consumer has no reply");
            return None;
        };
        if let Some(element) = redis::strings(&reply).pop() {
            tracing::debug!("event: {} {way}", if moves { "moved" } else { "popped" });
            takes.borrow_mut().acknowledged.push(self.take(&element, began));
        }
        stage.pause(1).await;
        Some(())
    }

    /// Checks that an element is missing only if the connection of a pop broke while it was pushed or queued.
    fn check_losses(&self, found: &BTreeSet<&str>) -> anyhow::Result<()> {
        let pushes = self.pushes.borrow();
        let empty_reads = self.empty_reads.borrow();
        let missing =
            pushes.iter().filter(|(id, _)| !found.contains(id.as_str())).filter_map(|(id, push)| {
                let acknowledged = push.acknowledged?;
                let empty = empty_reads.iter().find(|read| *read.start() >= acknowledged);
                Some((id, push.began..=empty.map_or(self.stage.now(), |read| *read.end())))
            });
        let (ids, periods): (Vec<_>, Vec<_>) = missing.unzip();
        let pops = &self.pops.borrow().unknown;
        let Some(lost) = losses::find_unexplained(&periods, pops) else { return Ok(()) };
        bail!(
            "the queue in table {} has lost {} within {:?} of the workload; pops without a reply: {pops:?}",
            self.table,
            ids[lost],
            periods[lost]
        )
    }

    /// Reads both lists at one moment, and checks them. Their elements count as taken one after the other.
    async fn read(&self, table: &str) -> anyhow::Result<[Vec<Take>; 2]> {
        let replies =
            self.stage.read(table, &[WAITING, DONE].map(|list| format!("LRANGE {list} 0 -1"))).await?;
        let lists = [0, 1].map(|list| {
            let elements = redis::strings(&replies[list]);
            elements.iter().map(|element| self.take(element, self.next_event())).collect::<Vec<_>>()
        });
        distinct_ids(lists.iter().flatten())?;
        lists.iter().try_for_each(|list| self.check_order(list))?;
        Ok(lists)
    }

    /// Checks that each element was pushed, and was not taken before an earlier one of its producer.
    fn check_order<'t>(&self, takes: impl IntoIterator<Item = &'t Take>) -> anyhow::Result<()> {
        let mut takes: Vec<&Take> = takes.into_iter().collect();
        takes.sort_by(|one, other| one.id.cmp(&other.id));
        // The earlier element of the same producer that was taken last.
        let mut latest: Option<&Take> = None;
        for take in takes {
            let pushed = self.pushes.borrow().get(&take.id).map(|push| push.acknowledged.is_some());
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
