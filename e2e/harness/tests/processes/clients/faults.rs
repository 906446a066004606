//! All clients use one table while a node is killed and another one is paused. A tenth of the calls is
//! cancelled.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::driver::Driver;
use e2e::workload::{Keys, Load, PAUSE, check_history};
use e2e::{Cluster, Scenario, limit};
use futures::future::try_join_all;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use trilith_client::{Condition, Error};

use super::end;
use super::languages::Language;

const TABLE: &str = "shared";
const COUNTERS: &str = "counters";
/// The calls in flight of each client, besides its counter.
const WRITERS: u32 = 12;
const READERS: u32 = 4;
/// How soon all clients must write again after a fault.
const MAX_RECOVERY_TIME: Duration = Duration::from_secs(20);

/// Runs the clients, and checks that one history explains all results.
pub async fn run(scenario: &Scenario, cluster: &mut Cluster, languages: &[Language]) -> anyhow::Result<()> {
    cluster.create_table(TABLE, 4).await?;
    cluster.create_table(COUNTERS, 1).await?;
    let environment = [("TRILITH_DRIVER_ATTEMPT_MS", "1000".to_owned())];
    let mut clients = Vec::new();
    for language in languages {
        let driver = Arc::new(language.start(&cluster.endpoints(), &environment)?);
        clients.push(Client { driver, calls: Arc::default() });
    }
    let count = u32::try_from(clients.len())?;
    let load = Load {
        table: TABLE.to_owned(),
        keys: 40,
        writers: WRITERS * count,
        readers: READERS * count,
        // Not used: the drivers have their own.
        deadline: Duration::ZERO,
        seed: scenario.seed(),
        bug: None,
    };
    let running = load.start_on(&clients, Arc::default(), PAUSE);
    let counters: Vec<_> = languages.iter().map(|language| Arc::new(Counter::new(&language.name))).collect();
    let stop = Arc::new(AtomicBool::new(false));
    let mut tasks = JoinSet::new();
    for (counter, client) in counters.iter().zip(&clients) {
        tasks.spawn(Arc::clone(counter).run(Arc::clone(&client.driver), Arc::clone(&stop)));
    }

    all_count(&counters).await?;
    let partition = *cluster.partitions(COUNTERS).await?.first().context("no partition")?;
    let killed = cluster.leader_of(partition).await?;
    cluster.kill9(killed)?;
    all_count(&counters).await?;
    scenario.log("all clients write again after the leader was killed");
    cluster.start(killed).await?;
    cluster.await_healthy().await?;
    let paused = cluster.leader_of(partition).await?;
    cluster.pause(paused)?;
    all_count(&counters).await?;
    scenario.log("all clients write again after the leader was paused");
    cluster.resume(paused)?;
    all_count(&counters).await?;

    stop.store(true, Ordering::Release);
    while let Some(ended) = tasks.join_next().await {
        ended??;
    }
    let (history, errors) = running.finish().await?;
    let expected = ["the outcome is unknown", "Cancelled", "Unavailable", "DeadlineExceeded"];
    let unexpected = errors.iter().find(|error| !expected.iter().any(|name| error.contains(name)));
    ensure!(unexpected.is_none(), "unexpected error: {unexpected:?}");
    check_history(&cluster.client()?.table(TABLE), &history).await?;
    scenario.log(format_args!("the history has no violations: {:?}", history.counts()));
    let table = cluster.client()?.table(COUNTERS);
    for counter in &counters {
        let item = table.get(counter.key.clone()).await?.context("the counter is missing")?;
        let number: u64 = std::str::from_utf8(&item.value)?.parse()?;
        let [added, unknown] = [&counter.added, &counter.unknown].map(|count| count.load(Ordering::Acquire));
        ensure!(
            (added..=added + unknown).contains(&number),
            "{}: {number} was counted after {added} additions, and {unknown} with an unknown outcome",
            counter.key
        );
    }
    try_join_all(languages.iter().zip(&clients).map(|(language, client)| end(language, &client.driver)))
        .await?;
    Ok(())
}

/// Waits until every client has added to its counter several times.
async fn all_count(counters: &[Arc<Counter>]) -> anyhow::Result<()> {
    let added = |counter: &Arc<Counter>| counter.added.load(Ordering::Acquire);
    let before: Vec<_> = counters.iter().map(added).collect();
    limit::until("all clients write", MAX_RECOVERY_TIME, async || {
        for (counter, before) in counters.iter().zip(&before) {
            ensure!(added(counter) > before + 10, "{} does not", counter.key);
        }
        Ok(())
    })
    .await
}

/// A key that one client counts up, with additions and the command INCR in turn.
#[derive(Debug)]
struct Counter {
    key: String,
    added: AtomicU64,
    unknown: AtomicU64,
}

impl Counter {
    fn new(key: &str) -> Self {
        Self { key: key.to_owned(), added: AtomicU64::default(), unknown: AtomicU64::default() }
    }

    async fn run(self: Arc<Self>, driver: Arc<Driver>, stop: Arc<AtomicBool>) -> anyhow::Result<()> {
        let calls = [
            json!({ "op": "add", "table": COUNTERS, "key": self.key, "by": 1 }),
            json!({ "op": "command", "table": COUNTERS, "arguments": ["INCR", self.key] }),
        ];
        for call in calls.iter().cycle() {
            if stop.load(Ordering::Acquire) {
                break;
            }
            match driver.call(call.clone()).await? {
                Ok(_) => self.added.fetch_add(1, Ordering::AcqRel),
                Err(error) if error.name == "OutcomeUnknown" => self.unknown.fetch_add(1, Ordering::AcqRel),
                Err(_) => 0,
            };
        }
        Ok(())
    }
}

/// A client as the workload uses it.
#[derive(Debug, Clone)]
struct Client {
    driver: Arc<Driver>,
    calls: Arc<AtomicU64>,
}

impl Client {
    async fn call(&self, mut call: Value) -> Result<Value, Error> {
        call["table"] = TABLE.into();
        let number = self.calls.fetch_add(1, Ordering::Relaxed);
        if number.is_multiple_of(10) {
            call["cancel_after_ms"] = (number / 10 % 20).into();
        }
        match self.driver.call(call).await {
            Ok(Ok(result)) => Ok(result),
            Ok(Err(error)) if error.name == "OutcomeUnknown" => Err(Error::OutcomeUnknown(error.message)),
            Ok(Err(error)) => Err(Error::Unavailable(error.to_string().into())),
            Err(error) => Err(Error::Internal(format!("the driver failed: {error:#}").into())),
        }
    }
}

impl Keys for Client {
    async fn read(&self, key: &str, stale: bool) -> Result<Option<(String, u64)>, Error> {
        let item = self.call(json!({ "op": "get", "key": key, "stale": stale })).await?;
        let value = item["value"].as_str().map(str::to_owned);
        Ok(value.zip(item["version"].as_u64()))
    }

    async fn write(
        &self,
        key: &str,
        value: &str,
        condition: Option<Condition>,
    ) -> Result<Option<u64>, Error> {
        let mut call = json!({ "op": "put", "key": key, "value": value });
        match condition {
            None => {}
            Some(Condition::Absent) => call["if"] = json!({ "absent": true }),
            Some(Condition::Exists) => call["if"] = json!({ "exists": true }),
            Some(Condition::Version(version)) => call["if"] = json!({ "version": version }),
        }
        let put = self.call(call).await?;
        Ok(put["version"].as_u64().filter(|_| put["applied"] == true))
    }

    async fn remove(&self, key: &str) -> Result<bool, Error> {
        Ok(self.call(json!({ "op": "delete", "key": key })).await?["deleted"] == true)
    }
}
