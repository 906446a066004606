//! The throughput of scans of a whole table with a million small items, in key order, through the
//! client library.

use std::time::{Duration, Instant};

use anyhow::ensure;
use bench::{
    cluster::process::wait_until_idle,
    report::{median, table},
};
use bytes::Bytes;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use proto::v1::CreateTableRequest;
use trilith_client::{Client, Operation, Options, PutOptions, ScanOptions, Table};

use super::{Launcher, print, progress};

const TABLE: &str = "scanned";
const PARTITIONS: u32 = 8;
const BATCH_ITEMS: u64 = 1_000;
const MAX_CONCURRENT_BATCHES: usize = 8;
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Flags of `scans`.
#[derive(Debug, clap::Args)]
pub struct ScansArguments {
    #[command(flatten)]
    launcher: Launcher,
    /// Number of items.
    #[arg(long, default_value_t = 1_000_000)]
    items: u64,
    /// Value size in bytes.
    #[arg(long, default_value_t = 16)]
    value_bytes: usize,
    /// Number of rounds. The table shows medians over them.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
}

/// Runs `scans`.
pub async fn run(arguments: ScansArguments) -> anyhow::Result<()> {
    let started = arguments.launcher.start_trilith(1, false).await?;
    let client = Client::connect(started.cluster.endpoints(), Options::default()).await?;
    let request = CreateTableRequest {
        name: TABLE.to_owned(),
        partitions: PARTITIONS,
        wait: true,
        ..CreateTableRequest::default()
    };
    client.admin().with_deadline(CALL_TIMEOUT).create_table(request).await?;
    let scanned = client.table(TABLE).with_deadline(CALL_TIMEOUT);
    progress(&format!("writing {} items", arguments.items));
    fill(&scanned, arguments.items, arguments.value_bytes).await?;
    wait_until_idle(&started.cluster.process_ids()?, IDLE_TIMEOUT).await?;

    let scans = [
        ("a scan of all", ScanOptions::default()),
        ("backwards", ScanOptions { reverse: true, ..ScanOptions::default() }),
        ("keys only", ScanOptions { keys_only: true, ..ScanOptions::default() }),
        ("stale", ScanOptions { stale: true, ..ScanOptions::default() }),
    ];
    let mut rates = vec![Vec::new(); scans.len()];
    for round in 0..arguments.rounds {
        for ((what, options), rates) in scans.iter().zip(&mut rates) {
            let start = Instant::now();
            let items = read(&scanned, options.clone()).await?;
            ensure!(
                items == arguments.items,
                "the scan returned {items} items instead of {}",
                arguments.items
            );
            let rate = items as f64 / start.elapsed().as_secs_f64();
            progress(&format!("round {} of {}: {what}: {rate:.0}/s", round + 1, arguments.rounds));
            rates.push(rate);
        }
    }
    started.cluster.stop().await?;
    let mut rows = vec![["measurement", "items per second"].map(str::to_owned).to_vec()];
    for ((what, _), rates) in scans.iter().zip(&rates) {
        rows.push(vec![(*what).to_owned(), format!("{:.0}", median(rates).unwrap_or_default())]);
    }
    print(&(table::aligned(&rows).join("\n") + "\n"))
}

async fn fill(table: &Table, items: u64, value_bytes: usize) -> anyhow::Result<()> {
    let value = Bytes::from(vec![b'v'; value_bytes]);
    let batches = (0..items).step_by(BATCH_ITEMS as usize).map(|first| {
        let keys = first..(first + BATCH_ITEMS).min(items);
        let put =
            |number: u64| Operation::put(format!("item{number:012}"), value.clone(), PutOptions::default());
        let (table, operations) = (table.clone(), keys.map(put).collect());
        async move {
            let outcome = table.batch(operations).await;
            outcome.results.into_iter().try_for_each(|result| result.map(drop))
        }
    });
    Ok(stream::iter(batches).buffer_unordered(MAX_CONCURRENT_BATCHES).try_collect::<()>().await?)
}

async fn read(table: &Table, options: ScanOptions) -> anyhow::Result<u64> {
    let (mut scan, mut items, mut last) = (table.scan(options.clone()), 0, Bytes::new());
    while let Some(page) = scan.next_page().await {
        let page = page?;
        items += page.items.len() as u64;
        if let Some(item) = page.items.last() {
            ensure!(
                last.is_empty() || (item.key > last) != options.reverse,
                "the scan returned keys out of order"
            );
            last = item.key.clone();
        }
    }
    Ok(items)
}
