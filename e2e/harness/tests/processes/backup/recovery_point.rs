//! Leaders change all the time, and then all nodes are lost with their disks. A new cluster restores the
//! time that the old one had reported, and random times before it.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use e2e::reshape::start_random_move;
use e2e::workload::PAUSE;
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT};
use k8s_openapi::jiff::Timestamp;
use proto::v1::{BackupSource, RestoreTableRequest};
use rand::RngExt as _;
use trilith_client::{PutOptions, Table};

use super::{
    BackupStore, admin, await_restorable, await_table, backup_ids, contents, create_continuous_table,
    drop_table,
};

const TABLE: &str = "orders";
const PARTITIONS: u32 = 4;
const KEYS: usize = 40;
const LOAD_DURATION: Duration = Duration::from_secs(20);
/// Each partition gets another leader about once a second.
const TRANSFER_INTERVAL: Duration = Duration::from_millis(1_000 / PARTITIONS as u64);
const RESTORES: usize = 100;
const CONCURRENT_RESTORES: usize = 10;
/// Times are restored to the millisecond.
const TOLERANCE_MS: i64 = 3;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-backups"]
async fn every_time_up_to_the_reported_one_is_restored_after_all_nodes_are_lost() -> anyhow::Result<()> {
    let scenario = Scenario::start("backup-recovery-point")?;
    let store = BackupStore::start().await?;
    let mut lost = store.cluster(0).await?;
    let lost_admin = admin(&lost)?;
    let table = lost.client()?.table(TABLE).with_deadline(TIMEOUT);
    create_continuous_table(&lost_admin, TABLE, PARTITIONS).await?;
    let mut partitions = Vec::new();
    for number in 0..KEYS {
        partitions.push(lost.partition_of(TABLE, key(number).as_bytes()).await?);
    }
    await_restorable(&lost_admin, Timestamp::now()).await?;

    let start = Timestamp::now();
    let mut random = scenario.random(1);
    let mut writes = Vec::new();
    let mut transfers = 0;
    let transfer_leaders = async {
        loop {
            transfers += u32::from(start_random_move(&lost_admin, &mut random).await?.starts_with("started"));
            tokio::time::sleep(TRANSFER_INTERVAL).await;
        }
    };
    let latest = tokio::select! {
        latest = await_restorable(&lost_admin, start + LOAD_DURATION) => latest,
        failed = write_numbers(&table, &mut writes) => failed,
        failed = transfer_leaders => failed,
    }?;
    // After a gap, another backup would start by itself.
    ensure!(backup_ids(&lost_admin).await?.len() == 1, "changes were missing");
    ensure!(transfers >= LOAD_DURATION.as_secs() as u32, "only {transfers} leaders were moved");
    lost.kill9_all()?;
    lost.finish()?;
    scenario.log(format_args!("all nodes are lost after {} writes and {transfers} transfers", writes.len()));

    let cluster = Cluster::form(ClusterOptions { nodes: 1, ..store.cluster_options() }).await?;
    let client = cluster.client()?;
    let admin = admin(&cluster)?;
    let start = start.as_millisecond();
    let latest = latest.as_millisecond();
    let mut times: Vec<i64> = (1..RESTORES).map(|_| random.random_range(start..latest)).collect();
    times.push(latest);
    let times: Vec<_> = times.iter().zip(0..).map(|(time, number)| (format!("at-{number}"), *time)).collect();
    for times in times.chunks(CONCURRENT_RESTORES) {
        for (name, time) in times {
            let request = RestoreTableRequest {
                name: name.clone(),
                source: Some(BackupSource { store: store.url(), ..BackupSource::default() }),
                table: TABLE.to_owned(),
                to: Timestamp::from_millisecond(*time)?.to_string(),
                ..RestoreTableRequest::default()
            };
            admin.restore_table(request).await?;
        }
        for (name, time) in times {
            await_table(&admin, name).await?;
            let items = contents(&client.table(name).with_deadline(TIMEOUT)).await?;
            check_prefixes(&items, *time, &writes, &partitions).with_context(|| format!("at {time} ms"))?;
            drop_table(&admin, name).await?;
        }
    }
    cluster.finish()
}

fn key(write: usize) -> String {
    format!("key-{}", write % KEYS)
}

/// Writes 0, 1, 2 and so on to the keys in turn, and records when each write has started and ended.
async fn write_numbers<T>(table: &Table, writes: &mut Vec<RangeInclusive<i64>>) -> anyhow::Result<T> {
    loop {
        let number = writes.len();
        let began = Timestamp::now().as_millisecond();
        writes.push(began..=i64::MAX);
        table.put(key(number), number.to_string(), PutOptions::default()).await?;
        writes[number] = began..=Timestamp::now().as_millisecond();
        tokio::time::sleep(PAUSE).await;
    }
}

/// Checks that each partition has exactly its writes up to some number, and that this number fits the time.
fn check_prefixes(
    items: &BTreeMap<Bytes, Bytes>,
    time: i64,
    writes: &[RangeInclusive<i64>],
    partitions: &[u64],
) -> anyhow::Result<()> {
    let mut found = BTreeMap::new();
    let mut newest = BTreeMap::<u64, usize>::new();
    for (key, value) in items {
        let number: usize = std::str::from_utf8(value)?.parse()?;
        found.insert(String::from_utf8(key.to_vec())?, number);
        let newest = newest.entry(partitions[number % KEYS]).or_default();
        *newest = number.max(*newest);
    }
    let mut expected = BTreeMap::new();
    for (number, write) in writes.iter().enumerate() {
        if newest.get(&partitions[number % KEYS]).is_some_and(|newest| number <= *newest) {
            ensure!(*write.start() <= time + TOLERANCE_MS, "write {number} is later: {write:?}");
            expected.insert(key(number), number);
        } else {
            ensure!(*write.end() >= time - TOLERANCE_MS, "write {number} is missing: {write:?}");
        }
    }
    ensure!(found == expected, "the items are {found:?}, expected {expected:?}");
    Ok(())
}
