//! Three default pods whose volumes are 70 % full, on a network disk, under overwrites, expiry, a queue, backups and
//! kills. `E2E_SECONDS` sets the duration, and `E2E_VOLUME_MIB` the size of a volume.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::redis::Connection;
use e2e::scenario::{duration_or, size_or};
use e2e::ttl_check::TtlCheck;
use e2e::workload::{Load, check_history};
use e2e::{Cluster, ClusterOptions, Scenario, commands, files, until};
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use rand::rngs::StdRng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use tokio::time::{Instant, sleep};
use trilith_client::{Operation, PutOptions, Table};

use crate::backup::{admin, await_job, progress, start_backup};

/// It has one partition, as in a new cluster.
const TABLE: &str = "default";
const HISTORY_TABLE: &str = "history";
const MEMORY_BYTES: u64 = 512 << 20;
const VALUE_BYTES: usize = 1_000;
/// The space of an item with its key, its index and its filter. The log and the file system come on top.
const ITEM_BYTES: u64 = 1_050;
const DATA_PERCENT: u64 = 62;
const BATCH_KEYS: u64 = 200;
/// Each of them writes and reads about 1,000 keys a second.
const CLIENTS: u64 = 2;
const CLIENT_KEYS: usize = 50;
const CLIENT_PAUSE: Duration = Duration::from_millis(20);
const QUEUE_LENGTH: i64 = 5_000;
/// A call outlasts a kill.
const DEADLINE: Duration = Duration::from_secs(60);
/// Each round has a backup, a time without faults, and a kill.
const QUIET_TIME: Duration = Duration::from_secs(60);
/// The peaks of the last third of the run may exceed those of the second third by this much.
const MAX_GROWTH_PERCENT: u64 = 15;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-torture"]
async fn nodes_with_full_volumes_on_a_slow_disk_stay_correct_and_bounded() -> anyhow::Result<()> {
    let scenario = Scenario::start("full volumes")?;
    let volume_bytes = size_or("E2E_VOLUME_MIB", 2_048)? << 20;
    let store = tempfile::tempdir()?;
    let store = format!("--backup-store=file://{}", store.path().display());
    let options = ClusterOptions {
        partitions: 0,
        // Leaders then change only by elections.
        arguments: vec!["--rebalance=off".to_owned(), store, "--backup-keep=last=1".to_owned()],
        memory_limit_bytes: Some(MEMORY_BYTES),
        volume_bytes: Some(volume_bytes),
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::form(options).await?;
    let endpoints = cluster.endpoints();
    commands::trilith(&endpoints, &["table", "create", TABLE, "--transactions=any-keys"]).await?.success()?;
    cluster.create_table(HISTORY_TABLE, 2).await?;
    let client = cluster.client()?;
    let table = client.table(TABLE).with_deadline(DEADLINE);
    let keys = volume_bytes / 100 * DATA_PERCENT / ITEM_BYTES;
    fill(&table, keys).await?;
    scenario.log(format_args!("{keys} keys are written"));

    let seed = scenario.random(1).random();
    let load = Load {
        table: HISTORY_TABLE.to_owned(),
        keys: 150,
        writers: 3,
        readers: 2,
        deadline: DEADLINE,
        seed,
        bug: None,
    };
    let history = load.start(&client);
    let ttl_check = TtlCheck::begin(table.clone(), Duration::from_millis(100), scenario.random(2));
    let stop = AtomicBool::new(false);
    let operations = AtomicU64::new(0);
    let clients =
        try_join_all((0..CLIENTS).map(|client| {
            overwrite_and_read(&table, keys, scenario.random(10 + client), &operations, &stop)
        }));
    let addresses = (0..3).map(|node| cluster.redis_address(node)).collect::<anyhow::Result<Vec<_>>>()?;
    let rounds = async {
        let peaks = run_rounds(&scenario, &mut cluster).await;
        stop.store(true, Ordering::Relaxed);
        peaks
    };
    let (peaks, _, popped) = tokio::try_join!(rounds, clients, use_queue(&addresses, &stop))?;

    let (history, errors) = history.finish().await?;
    check_history(&client.table(HISTORY_TABLE), &history).await?;
    let expiry = ttl_check.finish().await?;
    ensure!(expiry.violations.is_empty(), "items did not expire on time: {:?}", expiry.violations);
    scenario.log(format_args!(
        "{:?}, {} errors; {} cold keys; {popped} elements; {} items have expired",
        history.counts(),
        errors.len(),
        operations.into_inner(),
        expiry.expired
    ));
    ensure!(popped > 0 && expiry.expired > 0, "the load was too small");
    check_growth(&peaks)?;
    cluster.finish()
}

/// The key and the value follow from the number.
fn item(number: u64) -> (String, Vec<u8>) {
    let mut random = StdRng::seed_from_u64(number);
    let mut value = vec![0; VALUE_BYTES];
    random.fill_bytes(&mut value);
    (format!("{:016x}", random.next_u64()), value)
}

fn put(number: u64) -> Operation {
    let (key, value) = item(number);
    Operation::put(key, value, PutOptions::default())
}

async fn write(table: &Table, operations: Vec<Operation>) -> anyhow::Result<()> {
    Ok(table.batch(operations).await.into_iter().try_for_each(|result| result.map(drop))?)
}

async fn fill(table: &Table, keys: u64) -> anyhow::Result<()> {
    let batches = stream::iter((0..keys).step_by(BATCH_KEYS as usize));
    let batches = batches.map(|first| write(table, (first..keys.min(first + BATCH_KEYS)).map(put).collect()));
    batches.buffer_unordered(4).try_collect().await
}

/// No call may fail, so the volumes must never be nearly full.
async fn overwrite_and_read(
    table: &Table,
    keys: u64,
    mut random: StdRng,
    operations: &AtomicU64,
    stop: &AtomicBool,
) -> anyhow::Result<()> {
    let brief = PutOptions { ttl: Some(Duration::from_secs(10)), ..PutOptions::default() };
    while !stop.load(Ordering::Relaxed) {
        let mut writes: Vec<_> = (0..CLIENT_KEYS).map(|_| put(random.random_range(0..keys))).collect();
        let (key, value) = item(keys + u64::from(random.random::<u32>()));
        writes.push(Operation::put(key, value, brief));
        write(table, writes).await?;
        let (key, value) = item(random.random_range(0..keys));
        ensure!(table.get(key.clone()).await?.is_some_and(|item| item.value == value), "{key} is wrong");
        operations.fetch_add(CLIENT_KEYS as u64 + 1, Ordering::Relaxed);
        sleep(CLIENT_PAUSE).await;
    }
    Ok(())
}

/// Pushes numbers to a long list, and checks that they leave it in their order. Returns how many have.
async fn use_queue(addresses: &[std::net::SocketAddr], stop: &AtomicBool) -> anyhow::Result<u64> {
    let mut pushed = 0_u64;
    let mut last_popped = 0;
    let mut count = 0;
    for address in addresses.iter().cycle().take_while(|_| !stop.load(Ordering::Relaxed)) {
        sleep(CLIENT_PAUSE).await;
        let Ok(mut connection) = Connection::open(*address).await else { continue };
        // After a kill, the next node takes over. The outcome of the last command is then unknown.
        while !stop.load(Ordering::Relaxed) {
            let elements: Vec<_> =
                (pushed + 1..=pushed + 20).map(|number| format!("{number:0200}")).collect();
            pushed += elements.len() as u64;
            let words: Vec<_> =
                ["LPUSH", "queue"].into_iter().chain(elements.iter().map(String::as_str)).collect();
            let Ok(length) = connection.run(&words).await.and_then(|reply| reply.integer()) else { break };
            let surplus = (length - QUEUE_LENGTH).max(0).to_string();
            let popped = connection.run(&["RPOP", "queue", &surplus]).await;
            let Ok(popped) = popped.and_then(|reply| reply.array_items()) else { break };
            for element in popped {
                let number = str::from_utf8(element.bytes()?)?.parse()?;
                ensure!(number > last_popped, "{number} has left the queue after {last_popped}");
                last_popped = number;
                count += 1;
            }
            sleep(CLIENT_PAUSE).await;
        }
    }
    Ok(count)
}

/// Returns the most memory and disk space that a node has used in each round.
async fn run_rounds(scenario: &Scenario, cluster: &mut Cluster) -> anyhow::Result<Vec<[u64; 2]>> {
    let end = Instant::now() + duration_or(180);
    let admin = admin(cluster)?;
    let mut peaks = Vec::new();
    while Instant::now() < end {
        let terms_before = terms(cluster).await?;
        let quiet_until = Instant::now() + QUIET_TIME;
        // A backup has a low priority, so it takes minutes on a busy machine.
        let backup = start_backup(&admin).await?;
        let mut peak = [0; 2];
        while Instant::now() < quiet_until || progress(&admin, &backup).await?.1.ended_ms == 0 {
            for node in 0..cluster.node_count() {
                let memory = cluster.memory_of(node).with_context(|| format!("node {node} has exited"))?;
                peak = [peak[0].max(memory), peak[1].max(files::disk_bytes(cluster.data(node)?))];
            }
            sleep(Duration::from_secs(1)).await;
        }
        await_job(&admin, &backup).await?;
        ensure!(terms(cluster).await? == terms_before, "a leader has changed without a fault");
        let victim = peaks.len() % cluster.node_count();
        peaks.push(peak);
        cluster.kill9(victim)?;
        let killed_at = Instant::now();
        cluster.start(victim).await?;
        until("the node is ready", async || cluster.check_ready(victim).await).await?;
        let ready_after = killed_at.elapsed();
        cluster.await_healthy().await?;
        let [memory, disk] = peak.map(|bytes| bytes >> 20);
        scenario.log(format_args!(
            "{memory} MiB of memory, {disk} MiB of disk; ready {ready_after:.1?} after a kill"
        ));
    }
    Ok(peaks)
}

/// The terms of all groups, once each has a leader.
async fn terms(cluster: &Cluster) -> anyhow::Result<Vec<u64>> {
    let groups =
        [vec![0], cluster.partitions(TABLE).await?, cluster.partitions(HISTORY_TABLE).await?].concat();
    let term = async |group| {
        let report = cluster.group_at(cluster.leader_of(group).await?, group).await?;
        anyhow::Ok(report.context("the leader has no replica")?.term)
    };
    try_join_all(groups.into_iter().map(term)).await
}

fn check_growth(peaks: &[[u64; 2]]) -> anyhow::Result<()> {
    let (earlier, last) = peaks.split_at(peaks.len() - peaks.len() / 3);
    for (position, name) in ["memory", "disk space"].into_iter().enumerate() {
        let most = |peaks: &[[u64; 2]]| peaks.iter().map(|peak| peak[position]).max().unwrap_or(0);
        let limit = most(&earlier[earlier.len() / 2..]) / 100 * (100 + MAX_GROWTH_PERCENT);
        ensure!(most(last) <= limit, "the use of {name} keeps rising: {peaks:?}");
    }
    Ok(())
}
