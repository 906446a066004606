//! Closed-loop clients that write and read concurrently, and record a history.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use trilith_client::{Client, Condition, Error, GetOptions, PutOptions, Table};

use crate::history::guarded::UnpoisonedMutex;
use crate::history::{History, Outcome, Write};
use crate::watchers;

/// The usual pause of a client after each call. Without it, a few clients would use all processors, which
/// the nodes and other scenarios need too.
pub const PAUSE: Duration = Duration::from_millis(5);
/// The pause of a worker after an error, so that it does not spin while the cluster is down.
const ERROR_PAUSE: Duration = Duration::from_millis(20);

/// The parameters of the workload.
#[derive(Debug, Clone)]
pub struct Load {
    pub table: String,
    /// The number of keys that the workers share.
    pub keys: u32,
    /// The number of writers.
    pub writers: u32,
    /// The number of readers.
    pub readers: u32,
    /// The timeout of a call.
    pub deadline: Duration,
    /// The seed of their random decisions.
    pub seed: u64,
    /// An intentional client bug, to verify that the history check finds it.
    pub bug: Option<ClientBug>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientBug {
    /// It treats stale reads as linearizable.
    TrustsStaleReads,
    /// It repeats a write with an unknown outcome, and treats both as a single write.
    RepeatsUnknownWrites,
}

/// The calls of a worker. The drivers of clients in other languages have them too.
pub trait Keys: Clone + Send + Sync + 'static {
    /// Returns the value and the version of a key, if it exists.
    fn read(
        &self,
        key: &str,
        stale: bool,
    ) -> impl Future<Output = Result<Option<(String, u64)>, Error>> + Send;

    /// Returns the new version of the key, or none if the condition did not hold.
    fn write(
        &self,
        key: &str,
        value: &str,
        condition: Option<Condition>,
    ) -> impl Future<Output = Result<Option<u64>, Error>> + Send;

    /// Returns whether the key existed.
    fn remove(&self, key: &str) -> impl Future<Output = Result<bool, Error>> + Send;
}

impl Keys for Table {
    async fn read(&self, key: &str, stale: bool) -> Result<Option<(String, u64)>, Error> {
        let item = self.get_with(key.to_owned(), GetOptions { stale, ..GetOptions::default() }).await?;
        Ok(item.map(|item| (String::from_utf8_lossy(&item.value).into_owned(), item.version)))
    }

    async fn write(
        &self,
        key: &str,
        value: &str,
        condition: Option<Condition>,
    ) -> Result<Option<u64>, Error> {
        let options = PutOptions { condition, ..PutOptions::default() };
        let put = self.put(key.to_owned(), value.to_owned(), options).await?;
        Ok(put.applied.then_some(put.version))
    }

    async fn remove(&self, key: &str) -> Result<bool, Error> {
        Ok(self.delete(key.to_owned(), None).await?.deleted)
    }
}

/// A running workload.
#[derive(Debug)]
pub struct RunningLoad {
    /// The history of all operations.
    pub history: Arc<History>,
    errors: Arc<UnpoisonedMutex<Vec<String>>>,
    stop: Arc<AtomicBool>,
    workers: JoinSet<()>,
}

impl Load {
    /// Starts the workload with the usual pause after each call.
    pub fn start(&self, client: &Client) -> RunningLoad {
        self.start_with(std::slice::from_ref(client), Arc::default(), PAUSE)
    }

    /// Starts the workload on a shared history, with a pause after each call. The workers use the
    /// given clients in turn.
    pub fn start_with(&self, clients: &[Client], history: Arc<History>, pause: Duration) -> RunningLoad {
        let table = |client: &Client| client.table(&self.table).with_deadline(self.deadline);
        self.start_on(&clients.iter().map(table).collect::<Vec<_>>(), history, pause)
    }

    /// The same with clients that already have their table and deadline.
    pub fn start_on(&self, tables: &[impl Keys], history: Arc<History>, pause: Duration) -> RunningLoad {
        let errors = Arc::new(UnpoisonedMutex::default());
        let stop = Arc::new(AtomicBool::new(false));
        let mut workers = JoinSet::new();
        for (worker, table) in (0..self.writers + self.readers).zip(tables.iter().cycle()) {
            let worker = Worker {
                name: worker,
                writes: worker < self.writers,
                keys: self.keys,
                table: table.clone(),
                history: Arc::clone(&history),
                random: StdRng::seed_from_u64(self.seed.wrapping_add(u64::from(worker))),
                written: 0,
                errors: Arc::clone(&errors),
                pause,
                bug: self.bug,
            };
            workers.spawn(worker.run(Arc::clone(&stop)));
        }
        RunningLoad { history, errors, stop, workers }
    }
}

impl RunningLoad {
    /// The errors since the last call.
    pub fn take_errors(&self) -> Vec<String> {
        std::mem::take(&mut self.errors.lock())
    }

    /// Stops the workload when all pending calls have an outcome. Returns the errors since the last
    /// [`RunningLoad::take_errors`].
    pub async fn finish(mut self) -> anyhow::Result<(Arc<History>, Vec<String>)> {
        self.stop.store(true, Ordering::Release);
        while let Some(worker) = self.workers.join_next().await {
            worker.context("a worker failed")?;
        }
        let errors = self.take_errors();
        Ok((self.history, errors))
    }
}

struct Worker<K> {
    name: u32,
    writes: bool,
    keys: u32,
    table: K,
    history: Arc<History>,
    random: StdRng,
    written: u64,
    errors: Arc<UnpoisonedMutex<Vec<String>>>,
    pause: Duration,
    bug: Option<ClientBug>,
}

impl<K: Keys> Worker<K> {
    async fn run(mut self, stop: Arc<AtomicBool>) {
        while !stop.load(Ordering::Acquire) {
            let key = format!("key-{:04}", self.random.random_range(0..self.keys));
            let done = match (self.writes, self.random.random_range(0..10)) {
                (false, _) => self.read(&key).await.map(|_| ()),
                (true, 0) => self.delete(&key).await,
                (true, 1..=3) => self.compare_and_put(&key).await,
                (true, _) => self.put(&key, None).await,
            };
            if let Err(error) = done {
                self.errors.lock().push(format!("{key}: {error}"));
                tokio::time::sleep(ERROR_PAUSE).await;
            }
            if !self.pause.is_zero() {
                tokio::time::sleep(self.pause).await;
            }
        }
    }

    async fn read(&self, key: &str) -> Result<Option<u64>, Error> {
        let began = self.history.now();
        let item = self.table.read(key, self.bug == Some(ClientBug::TrustsStaleReads)).await?;
        let version = item.as_ref().map(|(_, version)| *version);
        self.history.record_read(key, began, item);
        Ok(version)
    }

    async fn put(&mut self, key: &str, condition: Option<Condition>) -> Result<(), Error> {
        self.written += 1;
        let value = format!("{key} by {} #{}", self.name, self.written);
        let attempt = self.history.begin_write(key, Write::Put(value.clone(), condition));
        let mut result = self.table.write(key, &value, condition).await;
        if self.bug == Some(ClientBug::RepeatsUnknownWrites)
            && result.as_ref().is_err_and(|error| !error.is_definite())
        {
            result = self.table.write(key, &value, condition).await;
        }
        let outcome = match &result {
            Ok(Some(version)) => Outcome::Acknowledged(Some(*version)),
            Ok(None) => Outcome::NotApplied,
            Err(error) => outcome_of(error),
        };
        self.history.end_write(&attempt, outcome);
        result.map(|_| ())
    }

    async fn compare_and_put(&mut self, key: &str) -> Result<(), Error> {
        let condition = self.read(key).await?.map_or(Condition::Absent, Condition::Version);
        self.put(key, Some(condition)).await
    }

    async fn delete(&mut self, key: &str) -> Result<(), Error> {
        let began = self.history.now();
        let attempt = self.history.begin_write(key, Write::Delete);
        let result = self.table.remove(key).await;
        let outcome = match &result {
            Ok(true) => Outcome::Acknowledged(None),
            Ok(false) => {
                self.history.record_read(key, began, None);
                Outcome::NotApplied
            }
            Err(error) => outcome_of(error),
        };
        self.history.end_write(&attempt, outcome);
        result.map(|_| ())
    }
}

/// Scans a table after the last write, and checks the whole history. Returns the number of items.
pub async fn check_history(table: &Table, history: &History) -> anyhow::Result<usize> {
    let began = history.now();
    let items = watchers::contents(table).await?;
    let count = items.len();
    let items = items.into_iter().map(|(key, (version, value))| (key, (value, version)));
    history.record_scan(began, items.collect());
    history.check()?;
    Ok(count)
}

/// The outcome of a failed write, as its writer knows it.
pub(crate) fn outcome_of(error: &Error) -> Outcome {
    if error.is_definite() { Outcome::NotApplied } else { Outcome::Unknown }
}
