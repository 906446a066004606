//! A table that is scanned all the time, while other clients write it. Every scan must return all keys that
//! never change, in order.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::ensure;
use e2e::workload::{Load, PAUSE, RunningLoad};
use e2e::{Cluster, TIMEOUT};
use tokio::task::JoinHandle;
use trilith_client::{Error, Operation, PutOptions, ScanOptions, Table};

pub const TABLE: &str = "scanned";
/// The number of keys that never change.
const FIXED_KEYS: u64 = 300;

/// The table with its clients.
pub struct ScannedTable {
    count: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    scans: JoinHandle<anyhow::Result<()>>,
    load: RunningLoad,
}

impl ScannedTable {
    /// Creates the table, and starts the clients.
    pub async fn start(cluster: &Cluster, seed: u64) -> anyhow::Result<Self> {
        cluster.create_table(TABLE, 4).await?;
        let client = cluster.client()?;
        let table = client.table(TABLE).with_deadline(TIMEOUT);
        let put = |number| Operation::put(fixed(number), "unchanged", PutOptions::default());
        for result in table.batch((0..FIXED_KEYS).map(put).collect()).await {
            result?;
        }
        let deadline = Duration::from_secs(20);
        let load =
            Load { table: TABLE.to_owned(), keys: 200, writers: 2, readers: 2, deadline, seed, bug: None };
        let count = Arc::<AtomicU64>::default();
        let stop = Arc::<AtomicBool>::default();
        let scans = tokio::spawn(scan(table, Arc::clone(&count), Arc::clone(&stop)));
        Ok(Self { count, stop, scans, load: load.start(&client) })
    }

    /// The number of complete scans.
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Acquire)
    }

    /// Fails if a scan was wrong.
    pub async fn check(&mut self) -> anyhow::Result<()> {
        if self.scans.is_finished() {
            (&mut self.scans).await??;
        }
        Ok(())
    }

    /// Stops the clients, and checks their results.
    pub async fn finish(self) -> anyhow::Result<()> {
        self.stop.store(true, Ordering::Release);
        self.scans.await??;
        // Clients of a killed node may get errors.
        let (history, _) = self.load.finish().await?;
        history.check()
    }
}

fn fixed(number: u64) -> String {
    format!("fixed-{number:04}")
}

async fn scan(table: Table, scans: Arc<AtomicU64>, stop: Arc<AtomicBool>) -> anyhow::Result<()> {
    while !stop.load(Ordering::Acquire) {
        let reverse = scans.load(Ordering::Acquire) % 2 == 1;
        let mut options = ScanOptions { limit: Some(40), reverse, ..ScanOptions::default() };
        let mut found = BTreeSet::new();
        let mut last = None::<String>;
        loop {
            tokio::time::sleep(PAUSE).await;
            let page = match table.scan(options.clone()).next_page().await {
                Some(Ok(page)) => page,
                Some(Err(Error::Unavailable(_) | Error::DeadlineExceeded(_))) => continue,
                Some(Err(error)) => return Err(error.into()),
                None => break,
            };
            for item in page.items {
                let key = String::from_utf8(item.key.to_vec())?;
                let in_order =
                    last.as_ref().is_none_or(|last| if reverse { key < *last } else { key > *last });
                ensure!(in_order, "{key} was returned after {last:?}");
                if key.starts_with("fixed-") {
                    found.insert(key.clone());
                }
                last = Some(key);
            }
            if page.cursor.is_empty() {
                break;
            }
            options.cursor = page.cursor;
        }
        let missing = (0..FIXED_KEYS).map(fixed).find(|key| !found.contains(key));
        ensure!(missing.is_none(), "{missing:?} was not returned, {} fixed keys were", found.len());
        scans.fetch_add(1, Ordering::AcqRel);
    }
    Ok(())
}
