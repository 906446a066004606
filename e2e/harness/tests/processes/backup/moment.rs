//! Backups during writes. Amounts are transferred between keys of different partitions: first one
//! balance is reduced, then another one is increased. So at each moment, a writer's sum is complete or
//! lacks one unit. If partitions were saved at different moments, it would have more, or lack more.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::commands::trilith;
use e2e::reshape::{await_partition_count, set_partition_count};
use e2e::workload::PAUSE;
use e2e::{Scenario, TIMEOUT, until};
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::task::JoinSet;
use trilith_client::{Error, PutOptions, Table};

use super::{
    BackupStore, admin, await_job, back_up, contents, fill, id_of, limit_rate, restore, run_all, start_backup,
};

const TABLE: &str = "default";
const WRITERS: u64 = 4;
const ACCOUNTS: usize = 8;
const BALANCE: i64 = 1_000;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-backups"]
async fn a_backup_has_one_moment() -> anyhow::Result<()> {
    let scenario = Scenario::start("backup-moment")?;
    let store = BackupStore::start().await?;
    let cluster = store.cluster(8).await?;
    let client = cluster.client()?;
    let admin = admin(&cluster)?;
    let transfers = Transfers::start(&scenario, &client.table(TABLE).with_deadline(TIMEOUT)).await?;
    for round in 0..3 {
        transfers.await_more().await?;
        let backup = back_up(&admin).await?;
        ensure!(backup.has_one_moment, "the partitions were saved at several moments");
        let name = format!("restored-{round}");
        restore(&admin, TABLE, &name).await?;
        let table = client.table(&name).with_deadline(TIMEOUT);
        let mut sums: BTreeMap<String, i64> = BTreeMap::new();
        for (key, value) in contents(&table).await? {
            let key = String::from_utf8(key.to_vec())?;
            let writer = key.split_once('/').context("the key has no writer")?.0.to_owned();
            *sums.entry(writer).or_default() += std::str::from_utf8(&value)?.parse::<i64>()?;
        }
        let complete = BALANCE * ACCOUNTS as i64;
        ensure!(sums.len() as u64 == WRITERS, "{sums:?}");
        ensure!(sums.values().all(|sum| (complete - 1..=complete).contains(sum)), "{sums:?}");
        scenario.log(format_args!("backup {} has the right sums: {sums:?}", id_of(&backup)));
    }
    transfers.finish().await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-backups"]
async fn the_command_says_if_a_backup_has_several_moments() -> anyhow::Result<()> {
    let store = BackupStore::start().await?;
    let mut cluster = store.cluster(1).await?;
    run_all(&cluster, &["table create single --partitions 3 --replicas 1"]).await?;
    // Its partition of the table has no leader until the moment is taken.
    cluster.kill9(2)?;
    let endpoints = cluster.endpoints();
    let restart = async {
        until("the moment is taken", async || {
            ensure!(!store.files("started")?.is_empty(), "there is no draft");
            Ok(())
        })
        .await?;
        cluster.start(2).await
    };
    let (backup, ()) = tokio::try_join!(trilith(&endpoints, &["backup", "now"]), restart)?;
    let output = backup.success()?;
    ensure!(output.contains("several moments"), "{output}");
    cluster.finish()
}

/// Partitions are split and merged, and a node joins, while a slow backup runs.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-backups"]
async fn a_backup_continues_while_partitions_change() -> anyhow::Result<()> {
    let scenario = Scenario::start("backup-reshape")?;
    let store = BackupStore::start().await?;
    let mut cluster = store.cluster(2).await?;
    let client = cluster.client()?;
    let admin = admin(&cluster)?;
    cluster.create_table("fixed", 2).await?;
    let fixed = client.table("fixed").with_deadline(TIMEOUT);
    fill(&fixed, 600).await?;
    let expected = contents(&fixed).await?;
    let transfers = Transfers::start(&scenario, &client.table(TABLE).with_deadline(TIMEOUT)).await?;

    limit_rate(&admin, "1MiB").await?;
    let id = start_backup(&admin).await?;
    for partitions in [8, 1] {
        set_partition_count(&admin, "fixed", partitions).await?;
        set_partition_count(&admin, TABLE, partitions).await?;
        if partitions == 8 {
            cluster.add_node().await?;
        }
        for table in ["fixed", TABLE] {
            await_partition_count(&cluster, table, partitions).await?;
        }
        scenario.log(format_args!("the tables have {partitions} partitions"));
    }
    limit_rate(&admin, "0").await?;
    await_job(&admin, &id).await?;
    transfers.finish().await?;

    set_partition_count(&admin, "fixed", 4).await?;
    restore(&admin, "fixed", "copy").await?;
    let found = contents(&client.table("copy").with_deadline(TIMEOUT)).await?;
    ensure!(found == expected, "{} of {} items were restored, or some differ", found.len(), expected.len());
    restore(&admin, TABLE, "accounts").await?;
    let accounts = contents(&client.table("accounts").with_deadline(TIMEOUT)).await?.len();
    ensure!(accounts == WRITERS as usize * ACCOUNTS, "{accounts} accounts were restored");
    cluster.finish()
}

/// Writers that transfer units between their accounts.
struct Transfers {
    stop: Arc<AtomicBool>,
    count: Arc<AtomicU64>,
    writers: JoinSet<anyhow::Result<()>>,
}

impl Transfers {
    /// Creates all accounts, and starts the writers.
    async fn start(scenario: &Scenario, table: &Table) -> anyhow::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let count = Arc::new(AtomicU64::new(0));
        for writer in 0..WRITERS {
            for account in 0..ACCOUNTS {
                write(table, writer, account, BALANCE).await?;
            }
        }
        let mut writers = JoinSet::new();
        for writer in 0..WRITERS {
            let random = scenario.random(10 + writer);
            writers.spawn(transfer(table.clone(), writer, random, Arc::clone(&stop), Arc::clone(&count)));
        }
        Ok(Self { stop, count, writers })
    }

    async fn await_more(&self) -> anyhow::Result<()> {
        let before = self.count.load(Ordering::Acquire);
        until("there are more transfers", async || {
            let more = self.count.load(Ordering::Acquire) - before;
            ensure!(more > 100, "{more} transfers");
            Ok(())
        })
        .await
    }

    async fn finish(mut self) -> anyhow::Result<()> {
        self.stop.store(true, Ordering::Release);
        while let Some(writer) = self.writers.join_next().await {
            writer??;
        }
        Ok(())
    }
}

async fn transfer(
    table: Table,
    writer: u64,
    mut random: StdRng,
    stop: Arc<AtomicBool>,
    count: Arc<AtomicU64>,
) -> anyhow::Result<()> {
    let mut balances = [BALANCE; ACCOUNTS];
    while !stop.load(Ordering::Acquire) {
        let from = random.random_range(0..ACCOUNTS);
        let to = (from + random.random_range(1..ACCOUNTS)) % ACCOUNTS;
        for (account, change) in [(from, -1), (to, 1)] {
            let balance = balances.get_mut(account).context("there is no such account")?;
            *balance += change;
            write(&table, writer, account, *balance).await?;
        }
        count.fetch_add(1, Ordering::AcqRel);
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

/// Writes a balance. Only one writer uses the account, so a write with an unknown outcome is repeated.
async fn write(table: &Table, writer: u64, account: usize, balance: i64) -> anyhow::Result<()> {
    let key = format!("writer-{writer}/{account}");
    let value = balance.to_string();
    loop {
        match table.put(key.clone(), value.clone(), PutOptions::default()).await {
            Ok(_) => return Ok(()),
            Err(Error::OutcomeUnknown(_) | Error::Unavailable(_) | Error::DeadlineExceeded(_)) => {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}
