//! Tests read snapshots. Pairs of keys always change together, and are far apart in the key order.
//! They are scanned in small pages while they change, leaders move, and partitions are split and
//! merged. Without a snapshot the two keys of a pair may have different values. With a snapshot
//! they never do, and if the snapshot is lost, the scan fails.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use e2e::commands::trilith;
use e2e::curl::curl;
use e2e::index_model::index;
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, reshape, until};
use proto::v1::{CreateTableRequest, IndexType, TransferLeadersRequest};
use tokio::task::JoinSet;
use trilith_client::{Error, Item, Operation, PutOptions, QueryOptions, ScanOptions, Table};

/// It is longer than `TIMEOUT`, so a wait for the release of a snapshot does not end by its expiry.
const MAX_LIFETIME: Duration = Duration::from_secs(300);
const TABLE: &str = "pairs";
const PAIRS: u64 = 200;
const WRITERS: u64 = 4;
const PAGE: u64 = 40;

#[tokio::test(flavor = "multi_thread")]
async fn all_pages_are_of_one_snapshot() -> anyhow::Result<()> {
    let scenario = Scenario::start("snapshots")?;
    let mut cluster = Cluster::form(ClusterOptions { partitions: 0, ..ClusterOptions::default() }).await?;
    let client = cluster.client()?;
    let admin = client.admin().with_deadline(TIMEOUT);
    let request = CreateTableRequest {
        name: TABLE.to_owned(),
        partitions: 2,
        replicas: 3,
        wait: true,
        indexes: vec![index("half", "$.half", IndexType::String)],
        ..CreateTableRequest::default()
    };
    admin.create_table(request).await?;
    let table = client.table(TABLE).with_deadline(TIMEOUT);
    for pair in 0..PAIRS {
        change(&table, pair, 0).await?;
    }
    let stop = Arc::new(AtomicBool::new(false));
    let written = Arc::new(AtomicU64::new(0));
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let table = table.clone();
        let stop = Arc::clone(&stop);
        let written = Arc::clone(&written);
        writers.spawn(async move {
            for number in 1.. {
                for pair in (0..PAIRS).filter(|pair| pair % WRITERS == writer) {
                    if stop.load(Ordering::Acquire) {
                        return Ok(());
                    }
                    change(&table, pair, number).await?;
                    written.fetch_add(1, Ordering::AcqRel);
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            }
            anyhow::Ok(())
        });
    }

    // Without a snapshot the values must differ, or the test would prove nothing.
    until("a scan without a snapshot returns different halves", async || {
        let options = ScanOptions { limit: Some(PAGE), ..ScanOptions::default() };
        let items = scan(&table, options, async |_| await_changes(&written).await).await?;
        ensure!(differing(&items)?.is_some(), "all halves are equal");
        Ok(())
    })
    .await?;
    let options = ScanOptions { limit: Some(PAGE), snapshot: Some(MAX_LIFETIME), ..ScanOptions::default() };
    let items = scan(&table, options.clone(), async |_| await_changes(&written).await).await?;
    check_pairs(&items, "between pages that wait for writes")?;

    // The replica that holds the snapshot need not be the leader.
    let items = scan(&table, options.clone(), async |page| {
        if page == 2 {
            admin.transfer_leaders(TransferLeadersRequest { node: "node-1".to_owned() }).await?;
        }
        await_changes(&written).await
    });
    check_pairs(&items.await?, "while leaders moved")?;
    for expected in [8, 1] {
        let items = scan(&table, options.clone(), async |page| {
            if page == 2 {
                reshape::set_partition_count(&admin, TABLE, expected).await?;
                reshape::await_partition_count(&cluster, TABLE, expected).await?;
            }
            await_changes(&written).await
        });
        check_pairs(&items.await?, "while the table was split or merged")?;
    }
    scenario.log("scans read one snapshot despite writes, leader moves, splits and merges");

    let items = query(&table, Some(MAX_LIFETIME), &written).await?;
    check_pairs(&items, "by an index")?;
    let items = query(&table, Some(MAX_LIFETIME), &written).await?;
    check_pairs(&items, "by an index, a second time")?;
    scenario.log("queries read one snapshot too");

    // Snapshots of finished scans must be released on all nodes.
    until("all snapshots are released", async || {
        for node in cluster.running().collect::<Vec<_>>() {
            let url = format!("http://{}/metrics", cluster.http_address(node)?);
            let metrics = curl(&["-s", &url]).await?.text();
            let line = metrics.lines().find(|line| line.starts_with("trilith_snapshots_held"));
            ensure!(line == Some("trilith_snapshots_held 0"), "node {node}: {line:?}");
        }
        Ok(())
    })
    .await?;

    let lifetime = Duration::from_millis(500);
    let short_lived = ScanOptions { snapshot: Some(lifetime), ..options.clone() };
    // The lifetime begins on the node, before the first page arrives here.
    let started = std::time::Instant::now();
    let (_, cursor) = until("the first page arrives", async || Ok(page(&table, &short_lived).await?)).await?;
    let message = until("the snapshot has expired", async || {
        match page(&table, &ScanOptions { cursor: cursor.clone(), ..short_lived.clone() }).await {
            Err(Error::SnapshotExpired(message)) => Ok(message),
            Err(error) => Err(error.into()),
            Ok(_) => bail!("the snapshot still exists"),
        }
    })
    .await?;
    ensure!(started.elapsed() >= lifetime, "the snapshot expired too early");
    ensure!(message.contains("restart without a cursor"), "{message}");

    // A scan must fail if the node with its snapshot is lost.
    let (_, cursor) = page(&table, &options).await?;
    for node in 0..cluster.node_count() {
        cluster.kill9(node)?;
        cluster.start(node).await?;
        cluster.await_healthy().await?;
    }
    let result = page(&table, &ScanOptions { cursor: cursor.clone(), ..options.clone() }).await;
    ensure!(matches!(result, Err(Error::SnapshotExpired(_))), "{result:?}");
    scenario.log("scans with an expired or lost snapshot are rejected");

    let result =
        page(&table, &ScanOptions { cursor: cursor.clone(), snapshot: None, ..options.clone() }).await;
    ensure!(matches!(result, Err(Error::BadCursor(_))), "{result:?}");
    let long = ScanOptions { snapshot: Some(MAX_LIFETIME + Duration::from_secs(1)), ..options.clone() };
    let result = page(&table, &long).await;
    ensure!(matches!(result, Err(Error::OverLimit { .. })), "{result:?}");
    check_rest_and_command_line(&cluster).await?;

    stop.store(true, Ordering::Release);
    while let Some(writer) = writers.join_next().await {
        writer??;
    }
    cluster.finish()
}

/// Read snapshots with REST and the command line.
async fn check_rest_and_command_line(cluster: &Cluster) -> anyhow::Result<()> {
    let endpoints = cluster.endpoints();
    let output =
        trilith(&endpoints, &["-t", TABLE, "-o", "json", "scan", "--limit", "10", "--snapshot", "1m"]);
    let output = output.await?;
    output.exited_with(0)?;
    ensure!(
        output.stdout.lines().count() == 10 && !output.stdout.contains("cursor"),
        "expected only items: {}",
        output.stdout
    );
    let page: serde_json::Value = serde_json::from_str(&output.stderr)?;
    let cursor = page["cursor"].as_str().context("there is no cursor in the output")?.to_owned();
    let next_page =
        ["-t", TABLE, "scan", "--limit", "10", "--keys-only", "--snapshot", "1m", "--cursor", &cursor];
    let keys = trilith(&endpoints, &next_page).await?.success()?;
    ensure!(keys.lines().count() == 10, "{keys}");
    let base = format!("http://{}/api/v1/tables/{TABLE}/kv/range?limit=10", cluster.http_address(1)?);
    let first =
        until("the first page arrives", async || curl(&[&format!("{base}&snapshot=0.5")]).await?.json(200))
            .await?;
    let cursor = first["cursor"].as_str().context("there is no cursor")?;
    until("the snapshot has expired", async || {
        let url = format!("{base}&snapshot=0.5&cursor={cursor}");
        curl(&[&url]).await?.problem(410, "snapshot-expired")?;
        Ok(())
    })
    .await?;
    curl(&[&format!("{base}&snapshot=301")]).await?.problem(400, "invalid-request")?;
    Ok(())
}

/// Changes both keys of a pair. A write with an unknown outcome is repeated.
async fn change(table: &Table, pair: u64, number: u64) -> anyhow::Result<()> {
    let put = |half: &str| {
        let value = format!(r#"{{"half":"{half}","pair":{pair},"number":{number}}}"#);
        Operation::put(format!("{half}{{{pair}}}"), value, PutOptions::default())
    };
    loop {
        match table.batch_atomic(vec![put("a"), put("z")]).await {
            Ok(_) => return Ok(()),
            Err(Error::OutcomeUnknown(_) | Error::Unavailable(_) | Error::DeadlineExceeded(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Waits until enough pairs have changed to make a difference.
async fn await_changes(written: &AtomicU64) -> anyhow::Result<()> {
    let before = written.load(Ordering::Acquire);
    until("there are more writes", async || {
        let now = written.load(Ordering::Acquire);
        ensure!(now > before + PAIRS / 4, "{}", now - before);
        Ok(())
    })
    .await
}

async fn page(table: &Table, options: &ScanOptions) -> Result<(Vec<Item>, bytes::Bytes), Error> {
    match table.scan(options.clone()).next_page().await {
        Some(Ok(page)) => Ok((page.items, page.cursor)),
        Some(Err(error)) => Err(error),
        None => Ok((Vec::new(), bytes::Bytes::new())),
    }
}

/// Scans all items page by page, and calls `between` after each page.
async fn scan(
    table: &Table,
    mut options: ScanOptions,
    mut between: impl AsyncFnMut(usize) -> anyhow::Result<()>,
) -> anyhow::Result<Vec<Item>> {
    let mut all = Vec::new();
    for number in 1.. {
        let (items, cursor) = page(table, &options).await?;
        all.extend(items);
        if cursor.is_empty() {
            break;
        }
        options.cursor = cursor;
        between(number).await?;
    }
    Ok(all)
}

async fn query(table: &Table, snapshot: Option<Duration>, written: &AtomicU64) -> anyhow::Result<Vec<Item>> {
    let mut options = QueryOptions { limit: Some(PAGE), snapshot, ..QueryOptions::default() };
    let mut all = Vec::new();
    while let Some(page) = table.query("half", &options).next_page().await {
        let page = page?;
        all.extend(page.items);
        if page.cursor.is_empty() {
            break;
        }
        options.cursor = page.cursor;
        await_changes(written).await?;
    }
    Ok(all)
}

/// A pair whose two values differ.
fn differing(items: &[Item]) -> anyhow::Result<Option<u64>> {
    let mut numbers: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    for item in items {
        let value: serde_json::Value = serde_json::from_slice(&item.value)?;
        let pair = value["pair"].as_u64().context("the item has no pair")?;
        numbers.entry(pair).or_default().push(value["number"].as_u64().context("the item has no number")?);
    }
    ensure!(numbers.len() as u64 == PAIRS, "{} pairs", numbers.len());
    ensure!(numbers.values().all(|halves| halves.len() == 2), "not every pair has two items");
    Ok(numbers.iter().find(|(_, halves)| halves.first() != halves.last()).map(|(pair, _)| *pair))
}

fn check_pairs(items: &[Item], when: &str) -> anyhow::Result<()> {
    let differs = differing(items)?;
    ensure!(differs.is_none(), "{when}: the halves of {differs:?} differ");
    Ok(())
}
