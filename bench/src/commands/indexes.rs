//! The cost and the benefit of indexes: puts into a table with two indexes and without, and an
//! index query of 100 items compared with a scan of 100 items.
//!
//! Both tables are in one cluster and are measured alternately, so a ratio compares values measured
//! within seconds on one machine. The table that is measured first alternates by round.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bench::{
    cluster::{TrilithCluster, process::wait_until_idle},
    report::{Goal, Metric, Unit, metric::Sample},
};
use proto::v1::{CreateTableRequest, IndexSettings, IndexType};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tokio::time::Instant;
use trilith_client::{Client, Options, PutOptions, QueryFilter, QueryOptions, ScanOptions, Table};

use super::{Launcher, print_comparison, progress};

const PLAIN: &str = "plain";
const INDEXED: &str = "indexed";
const PARTITIONS: u32 = 8;
/// `KEYS / CITIES` is more than `PAGE_ITEMS`, so each city has enough items for a page.
const KEYS: u64 = 20_000;
const CITIES: u64 = 100;
const PAGE_ITEMS: u64 = 100;
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Flags of `indexes`.
#[derive(Debug, clap::Args)]
pub struct IndexesArguments {
    #[command(flatten)]
    launcher: Launcher,
    /// Number of rounds.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Measured seconds per load.
    #[arg(long, default_value_t = 4)]
    seconds: u64,
    /// Number of clients. Each makes one call at a time.
    #[arg(long, default_value_t = 64)]
    clients: u64,
}

/// Runs `indexes`.
pub async fn run(arguments: IndexesArguments) -> anyhow::Result<()> {
    let metrics = measure(&arguments).await?;
    print_comparison(["with the index", "without"], &metrics)
}

/// Measures all metrics. The value with the index comes first.
async fn measure(arguments: &IndexesArguments) -> anyhow::Result<Vec<Metric>> {
    let started = arguments.launcher.start_trilith(PARTITIONS, false).await?;
    let cluster = started.cluster;
    let client = Client::connect(cluster.endpoints(), Options::default()).await?;
    for (name, indexes) in [(PLAIN, Vec::new()), (INDEXED, vec![by_city(), by_age()])] {
        let request = CreateTableRequest {
            name: name.to_owned(),
            partitions: PARTITIONS,
            indexes,
            wait: true,
            ..CreateTableRequest::default()
        };
        client.admin().with_deadline(CALL_TIMEOUT).create_table(request).await?;
    }
    let (plain, indexed) = (client.table(PLAIN), client.table(INDEXED));
    progress("writing every key once");
    for table in [&plain, &indexed] {
        load(table, arguments.clients, LoadEnd::Keys(KEYS)).await?;
    }
    // A put may take up to 1.8 times as long, so the rate may drop to 1 / 1.8.
    let mut puts = Metric::new("put of 256 bytes of JSON, two indexes", Unit::PerSecond)
        .with_goal(Goal::AtLeast(1.0 / 1.8));
    let mut pages = Metric::new("a page of 100 items", Unit::Milliseconds).with_goal(Goal::AtMost(3.0));
    let mut keys = Metric::new("a page of 100 keys", Unit::Milliseconds);
    for round in 0..arguments.rounds {
        progress(&format!("round {} of {}", round + 1, arguments.rounds));
        let seconds = LoadEnd::Time(Duration::from_secs(arguments.seconds));
        for turn in 0..2 {
            wait_until_idle(&cluster.process_ids()?, IDLE_TIMEOUT).await?;
            if (turn + round) % 2 == 0 {
                puts.trilith.push(Sample::from(load(&indexed, arguments.clients, seconds).await?));
            } else {
                puts.baseline.push(Sample::from(load(&plain, arguments.clients, seconds).await?));
            }
        }
        wait_until_idle(&cluster.process_ids()?, IDLE_TIMEOUT).await?;
        for (metric, keys_only) in [(&mut pages, false), (&mut keys, true)] {
            metric.trilith.push(Sample::from(query(&indexed, keys_only, arguments.seconds).await?));
            metric.baseline.push(Sample::from(scan(&indexed, keys_only, arguments.seconds).await?));
        }
    }
    stop(cluster).await?;
    Ok(vec![puts, pages, keys])
}

async fn stop(cluster: TrilithCluster) -> anyhow::Result<()> {
    Ok(cluster.stop().await?)
}

fn by_city() -> IndexSettings {
    let (name, path) = ("city".to_owned(), "$.address.city".to_owned());
    IndexSettings { name, path, r#type: IndexType::String.into(), ..IndexSettings::default() }
}

fn by_age() -> IndexSettings {
    let (name, path) = ("age".to_owned(), "$.age".to_owned());
    IndexSettings { name, path, r#type: IndexType::Number.into(), ..IndexSettings::default() }
}

#[derive(Debug, Clone, Copy)]
enum LoadEnd {
    /// After every key is written once.
    Keys(u64),
    /// After this time.
    Time(Duration),
}

/// Runs puts with clients that make one call at a time. Returns the puts per second.
async fn load(table: &Table, clients: u64, until: LoadEnd) -> anyhow::Result<f64> {
    let (begin, next) = (Instant::now(), Arc::new(AtomicU64::new(0)));
    let mut running = tokio::task::JoinSet::new();
    for client in 0..clients {
        let (table, next) = (table.clone().with_deadline(CALL_TIMEOUT), Arc::clone(&next));
        let mut random = SmallRng::seed_from_u64(client);
        running.spawn(async move {
            loop {
                let count = next.fetch_add(1, Ordering::Relaxed);
                let number = match until {
                    LoadEnd::Keys(keys) if count >= keys => return Ok::<_, trilith_client::Error>(()),
                    LoadEnd::Keys(_) => count,
                    LoadEnd::Time(time) if begin.elapsed() >= time => return Ok(()),
                    LoadEnd::Time(_) => random.random_range(0..KEYS),
                };
                let key = format!("person{number:010}");
                table.put(key, person(&mut random), PutOptions::default()).await?;
            }
        });
    }
    while let Some(result) = running.join_next().await {
        result??;
    }
    let done = next.load(Ordering::Relaxed).saturating_sub(clients);
    Ok(done as f64 / begin.elapsed().as_secs_f64())
}

/// About 256 bytes of JSON.
fn person(random: &mut SmallRng) -> String {
    let (city, age) = (random.random_range(0..CITIES), random.random_range(0..100));
    let note: String = (0..150).map(|_| char::from(random.random_range(b'a'..=b'z'))).collect();
    format!(
        r#"{{"name":"John Doe","age":{age},"address":{{"street":"Long road 7","city":"city {city:03}","zip":"3011"}},"note":"{note}"}}"#
    )
}

/// The median latency of an index query of 100 items, in milliseconds.
async fn query(table: &Table, keys_only: bool, seconds: u64) -> anyhow::Result<f64> {
    let mut random = SmallRng::seed_from_u64(1);
    median_of(seconds, async || {
        let wanted = QueryFilter::Equals(format!("city {:03}", random.random_range(0..CITIES)));
        let options =
            QueryOptions { filter: wanted, limit: Some(PAGE_ITEMS), keys_only, ..QueryOptions::default() };
        let page = table.query("city", &options).next_page().await;
        Ok(page.transpose()?.map_or(0, |page| page.items.len()))
    })
    .await
}

/// The median latency of a scan of 100 items from a random key, in milliseconds.
async fn scan(table: &Table, keys_only: bool, seconds: u64) -> anyhow::Result<f64> {
    let mut random = SmallRng::seed_from_u64(1);
    median_of(seconds, async || {
        let start = format!("person{:010}", random.random_range(0..KEYS - PAGE_ITEMS)).into();
        let options = ScanOptions { start, limit: Some(PAGE_ITEMS), keys_only, ..ScanOptions::default() };
        let page = table.scan(options).next_page().await;
        Ok(page.transpose()?.map_or(0, |page| page.items.len()))
    })
    .await
}

async fn median_of(seconds: u64, mut ask: impl AsyncFnMut() -> anyhow::Result<usize>) -> anyhow::Result<f64> {
    let (begin, mut times) = (Instant::now(), Vec::new());
    while begin.elapsed() < Duration::from_secs(seconds) {
        let start = Instant::now();
        let items = ask().await?;
        times.push(start.elapsed().as_secs_f64() * 1_000.0);
        anyhow::ensure!(items > 50, "expected a page of about 100 items, got {items}");
    }
    bench::report::median(&times).ok_or_else(|| anyhow::anyhow!("no call finished within the measured time"))
}
