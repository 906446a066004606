//! Writes and reads until it is stopped, and checks the results.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use futures::StreamExt as _;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use trilith_client::{Client, Options, PutOptions, ScanOptions, Table};

use super::Settings;
use super::report::{CounterValue, Report, Verdict};
use crate::history::History;
use crate::history::guarded::UnpoisonedMutex;
use crate::http_connection::HttpConnection;
use crate::open_loop::OpenLoopLoad;
use crate::workload::{Load, RunningLoad};

/// The retry interval of the first write.
const FIRST_WRITE_RETRY_DELAY: Duration = Duration::from_millis(50);
/// The timeout of the first write. It is sent again after that, because the node that it waits for
/// may be gone.
const FIRST_WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// The HTTP port of the nodes and of their Service.
const HTTP_PORT: u16 = 7402;
/// The timeout of a write over HTTP.
const HTTP_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between two writes of the counter, and between two writes over HTTP.
const COUNTER_INTERVAL: Duration = Duration::from_millis(20);
/// The maximum number of errors and violations in a report.
const MAX_REPORTED: usize = 20;
/// The timeout of the final scan.
const SCAN_TIMEOUT: Duration = Duration::from_secs(60);
/// The key of a counter. A single writer increments it, and readers on other machines read it.
pub const COUNTER_KEY: &str = "checker/counter";
/// The key of the first write.
const FIRST_KEY: &str = "checker/first";
/// The key of the writes over HTTP, percent-encoded.
const HTTP_KEY: &str = "checker%2Fhttp";

/// A running workload checker.
pub struct Checker {
    client: Client,
    table: Table,
    history: Arc<History>,
    closed_loop: UnpoisonedMutex<Option<RunningLoad>>,
    open_loop: UnpoisonedMutex<Option<OpenLoopLoad>>,
    counter_task: UnpoisonedMutex<Option<JoinHandle<()>>>,
    http_task: UnpoisonedMutex<Option<JoinHandle<()>>>,
    counter_writes: UnpoisonedMutex<Vec<CounterValue>>,
    status: UnpoisonedMutex<Status>,
}

#[derive(Default)]
struct Status {
    first_write_at: Option<u64>,
    waiting: Option<String>,
    failed: u64,
    errors: Vec<String>,
    http_writes: u64,
    http_errors: Vec<String>,
}

impl Checker {
    /// Creates the client. It connects on first use.
    pub fn new(settings: &Settings) -> anyhow::Result<Arc<Self>> {
        let options = settings.user_folder.as_deref().map(Options::from_secret).transpose()?;
        let client = Client::connect_lazy(vec![settings.endpoint.clone()], options.unwrap_or_default())?;
        let table = client.table(&settings.table).with_deadline(settings.deadline());
        Ok(Arc::new(Self {
            client,
            table,
            history: Arc::default(),
            closed_loop: UnpoisonedMutex::default(),
            open_loop: UnpoisonedMutex::default(),
            counter_task: UnpoisonedMutex::default(),
            http_task: UnpoisonedMutex::default(),
            counter_writes: UnpoisonedMutex::default(),
            status: UnpoisonedMutex::default(),
        }))
    }

    /// Waits for the first write, then starts the workload. Earlier errors are not counted, because
    /// the cluster or the table may not exist yet.
    pub async fn start(self: &Arc<Self>, settings: &Settings) {
        let table = self.table.clone().with_deadline(FIRST_WRITE_TIMEOUT);
        while let Err(error) = table.put(FIRST_KEY, "1", PutOptions::default()).await {
            self.status.lock().waiting = Some(error.to_string());
            sleep(FIRST_WRITE_RETRY_DELAY).await;
        }
        {
            let mut status = self.status.lock();
            status.first_write_at = Some(unix_millis());
            status.waiting = None;
        }
        let load = Load {
            table: settings.table.clone(),
            keys: settings.keys,
            writers: settings.writers,
            readers: settings.readers,
            deadline: settings.deadline(),
            seed: settings.seed,
            bug: None,
        };
        let rest = Duration::from_millis(settings.pause);
        let every = Duration::from_millis(settings.write_interval.max(1));
        *self.closed_loop.lock() =
            Some(load.start_with(std::slice::from_ref(&self.client), Arc::clone(&self.history), rest));
        *self.open_loop.lock() =
            Some(OpenLoopLoad::start(self.table.clone(), Arc::clone(&self.history), every));
        *self.counter_task.lock() = Some(tokio::spawn(Arc::clone(self).increment_counter()));
        if settings.user_folder.is_some() {
            return;
        }
        let host = settings.endpoint.split(':').next().unwrap_or_default().to_owned();
        let path = format!("/api/v1/tables/{}/kv", settings.table);
        *self.http_task.lock() = Some(tokio::spawn(Arc::clone(self).write_over_http(host, path)));
    }

    /// The current report.
    pub fn report(&self) -> Report {
        self.collect_errors();
        let counts = self.history.counts();
        let window = self.open_loop.lock().as_ref().map_or_default(OpenLoopLoad::measurements);
        let status = self.status.lock();
        Report {
            first_write_at: status.first_write_at,
            waiting: status.waiting.clone(),
            acknowledged: counts.acknowledged as u64,
            not_done: counts.not_applied as u64,
            unknown: counts.unknown as u64,
            reads: counts.reads as u64,
            failed_requests: status.failed,
            errors: status.errors.clone(),
            http_writes: status.http_writes,
            http_errors: status.http_errors.clone(),
            longest_gap_ms: millis(window.longest_gap),
            slowest_write_ms: millis(window.slowest),
        }
    }

    /// Starts a new measurement of gaps and of writes over HTTP, and returns the report up to now.
    pub fn reset_gaps(&self) -> Report {
        let report = self.report();
        if let Some(paced) = self.open_loop.lock().as_ref() {
            paced.reset();
        }
        let mut status = self.status.lock();
        status.http_writes = 0;
        status.http_errors = Vec::new();
        report
    }

    /// The client, for queries of the cluster state.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The reads that returned less than what had been acknowledged when they began.
    pub fn find_stale(&self, reads: &[CounterValue]) -> Vec<CounterValue> {
        let counted = self.counter_writes.lock();
        let is_stale = |sight: &&CounterValue| {
            let known = counted.partition_point(|acknowledged| acknowledged.began < sight.began);
            let newest = known.checked_sub(1).and_then(|at| counted.get(at));
            newest.is_some_and(|newest| sight.count < newest.count)
        };
        reads.iter().filter(is_stale).copied().collect()
    }

    /// Stops the workload, reads all items, and checks the history.
    pub async fn finish(&self) -> Verdict {
        let before = self.report();
        let stopped = self.stop().await;
        let result = match stopped {
            Ok(()) => self.record_all().await,
            Err(error) => Err(error),
        };
        let report = Report {
            longest_gap_ms: before.longest_gap_ms,
            slowest_write_ms: before.slowest_write_ms,
            ..self.report()
        };
        match result {
            Ok(keys) => {
                let violations = self.history.violations();
                let descriptions = violations.iter().take(MAX_REPORTED).map(ToString::to_string).collect();
                Verdict { report, keys, violations: descriptions, check_error: None }
            }
            Err(error) => Verdict { report, check_error: Some(format!("{error:#}")), ..Verdict::default() },
        }
    }

    async fn stop(&self) -> anyhow::Result<()> {
        let load = self.closed_loop.lock().take();
        let paced = self.open_loop.lock().take();
        let tasks = [self.counter_task.lock().take(), self.http_task.lock().take()];
        tasks.into_iter().flatten().for_each(|task| task.abort());
        let mut errors = Vec::new();
        if let Some(paced) = paced {
            errors.extend(paced.finish().await?);
        }
        if let Some(load) = load {
            errors.extend(load.finish().await?.1);
        }
        self.record_errors(errors);
        Ok(())
    }

    /// Records all items of the keys in the history.
    async fn record_all(&self) -> anyhow::Result<u64> {
        let began = self.history.now();
        let scan = self.table.clone().with_deadline(SCAN_TIMEOUT).scan(ScanOptions::default());
        let mut items = Box::pin(scan.items());
        let mut found = BTreeMap::new();
        while let Some(item) = items.next().await {
            let item = item.context("the final scan failed")?;
            let key = String::from_utf8_lossy(&item.key).into_owned();
            if !key.starts_with("checker/") {
                found.insert(key, (String::from_utf8_lossy(&item.value).into_owned(), item.version));
            }
        }
        let keys = found.len() as u64;
        self.history.record_scan(began, found);
        Ok(keys)
    }

    /// Increments the counter, and records when each value was acknowledged.
    async fn increment_counter(self: Arc<Self>) {
        let mut count = 0_u64;
        loop {
            count += 1;
            match self.table.put(COUNTER_KEY, count.to_string(), PutOptions::default()).await {
                Ok(_) => self.counter_writes.lock().push(CounterValue { began: unix_millis(), count }),
                Err(error) => self.record_errors(vec![format!("{COUNTER_KEY}: {error}")]),
            }
            sleep(COUNTER_INTERVAL).await;
        }
    }

    /// Writes over HTTP, as an application without retries does. It connects to the Service, and
    /// uses a connection until the node closes it.
    async fn write_over_http(self: Arc<Self>, host: String, path: String) {
        let mut open: Option<HttpConnection> = None;
        for number in 0..u64::MAX {
            let write = async {
                let connection = match open.take() {
                    Some(connection) => connection,
                    None => HttpConnection::open((host.as_str(), HTTP_PORT)).await?,
                };
                connection.put(&path, HTTP_KEY, number).await
            };
            let written = timeout(HTTP_TIMEOUT, write).await.context("there is no response");
            match written.and_then(|written| written) {
                Ok(connection) => {
                    open = connection;
                    self.status.lock().http_writes += 1;
                }
                Err(error) => self.record_http_error(&error),
            }
            sleep(COUNTER_INTERVAL).await;
        }
    }

    fn record_http_error(&self, error: &anyhow::Error) {
        let mut status = self.status.lock();
        if status.http_errors.len() < MAX_REPORTED {
            status.http_errors.push(format!("{error:#}"));
        }
    }

    fn collect_errors(&self) {
        let mut errors = self.closed_loop.lock().as_ref().map_or_default(RunningLoad::take_errors);
        errors.extend(self.open_loop.lock().as_ref().map_or_default(OpenLoopLoad::take_errors));
        self.record_errors(errors);
    }

    fn record_errors(&self, errors: Vec<String>) {
        let mut status = self.status.lock();
        status.failed += errors.len() as u64;
        let room = MAX_REPORTED.saturating_sub(status.errors.len());
        status.errors.extend(errors.into_iter().take(room));
    }
}

/// The wall clock, by which reads on different machines are compared.
pub fn unix_millis() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, millis)
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
