//! Injects random faults into a cluster, alone and in combination, while clients write and read and
//! partitions are split, merged and moved. All guarantees must hold, and the cluster must recover.
//!
//! ```text
//!   plan               the faults, determined by the seed
//!   fault_injector     injects them
//!   admin_operations   splits, merges, moves and drains in the meantime
//!   this file          the load, and the final checks
//! ```
//!
//! Run it with `make torture`. It needs root for network namespaces and file systems.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::disk::Disk;
use e2e::network::Network;
use e2e::scenario::duration_or;
use e2e::serializability::SerializabilityCheck;
use e2e::ttl_check::TtlCheck;
use e2e::workload::{Load, check_history};
use e2e::{Cluster, ClusterOptions, Scenario, files, limit, replicas, until};
use futures::future::try_join_all;
use rand::RngExt as _;
use tokio::time::Instant;

use admin_operations::AdminOperations;
use fault_injector::FaultInjector;
use plan::{Kind, Round};

mod admin_operations;
mod fault_injector;
mod plan;

const TABLE: &str = "default";
/// The table for items with a TTL.
const TTL_TABLE: &str = "brief";
const TRANSACTIONS_TABLE: &str = "ledgers";
/// The timeout of a call. Some faults last longer.
const DEADLINE: Duration = Duration::from_secs(4);
/// How long after the last fault writes may take to continue.
const MAX_RECOVERY_TIME: Duration = Duration::from_secs(40);
const DISK_MIB: u64 = 1_024;
/// The configured memory limit of a node, which it must respect.
const MEMORY_MIB: u64 = 512;
/// The maximum size of a node's data at the end, when little of all written data is left.
const DATA_MIB: u64 = 400;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-torture"]
async fn all_guarantees_hold_despite_faults() -> anyhow::Result<()> {
    let scenario = Scenario::start("torture")?;
    let mut kinds = Kind::parse_list(&std::env::var("TRILITH_TORTURE_FAULTS").unwrap_or_default())?;
    let disk = Disk::mount(DISK_MIB).context("torture needs a file system of its own, and therefore root")?;
    let mut cluster = form(scenario.random(1).random_range(3..=5), round_trip_ms(&scenario), &disk).await?;
    let mut injector = FaultInjector::new(&scenario, &mut cluster, &disk);
    if !injector.can_drop_packets {
        kinds.retain(|kind| *kind != Kind::Loss);
    }
    ensure!(!kinds.is_empty(), "no kind of fault is possible");
    scenario.log(format_args!("{} nodes, kinds of faults: {kinds:?}", injector.cluster.node_count()));
    let result = torture(&mut injector, &kinds).await;
    let events = std::mem::take(&mut injector.events);
    if let Err(error) = result {
        let folder = save_failure(&cluster, scenario.seed(), &events, &error)?;
        return Err(error.context(format!(
            "`make torture SEED={}` repeats this run:\n  {}\nThe events and the nodes' logs are in {}.",
            scenario.seed(),
            events.join("\n  "),
            folder.display()
        )));
    }
    cluster.finish()
}

/// With odd seeds, the nodes are in distant zones. Their groups then have several entries in flight.
fn round_trip_ms(scenario: &Scenario) -> Option<u64> {
    (scenario.seed() % 2 == 1).then_some(10)
}

async fn form(nodes: usize, round_trip_ms: Option<u64>, disk: &Disk) -> anyhow::Result<Cluster> {
    let network =
        Network::with_namespaces().context("torture needs network namespaces, and therefore root")?;
    let arguments = vec!["--memory".to_owned(), format!("{MEMORY_MIB}MiB")];
    let shape = ClusterOptions {
        nodes: nodes - 1,
        network,
        arguments,
        fault_injection: true,
        round_trip_ms,
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start_nodes(shape).await?;
    cluster.start_node(Some(disk.path().join("node")), &[]).await?;
    cluster.create_cluster().await?;
    cluster.create_table(TABLE, 4).await?;
    cluster.create_table(TTL_TABLE, 2).await?;
    cluster.create_table(TRANSACTIONS_TABLE, 2).await?;
    cluster.await_healthy().await?;
    Ok(cluster)
}

async fn torture(injector: &mut FaultInjector<'_>, kinds: &[Kind]) -> anyhow::Result<()> {
    let scenario = injector.scenario;
    let nodes = injector.cluster.node_count();
    let client = injector.cluster.client()?;
    let load = Load {
        table: TABLE.to_owned(),
        keys: 150,
        writers: 5,
        readers: 4,
        deadline: DEADLINE,
        seed: scenario.random(2).random(),
        bug: None,
    };
    let running = load.start(&client);
    let table = client.table(TTL_TABLE).with_deadline(DEADLINE);
    let ttl_check = TtlCheck::begin(table, Duration::from_millis(100), scenario.random(3));

    let table = client.table(TRANSACTIONS_TABLE).with_deadline(DEADLINE);
    let tables = [table.clone(), table.clone()];
    let transactions =
        SerializabilityCheck::start(&tables, 4, Duration::from_millis(20), scenario.random(6).random());

    let admin = client.admin().with_deadline(DEADLINE);
    let admin_operations = AdminOperations { scenario, admin: &admin, table: TABLE, nodes };
    let await_writes = async || {
        let before = running.history.counts().acknowledged;
        limit::until("writes continue", MAX_RECOVERY_TIME, async || {
            let more = running.history.counts().acknowledged - before;
            ensure!(more >= 200, "{more} writes");
            Ok(())
        })
        .await
    };
    let stop = AtomicBool::new(false);
    let faults = async {
        let began = Instant::now();
        let lasts = duration_or(60);
        let mut random = scenario.random(4);
        let mut count = 0;
        while began.elapsed() < lasts {
            let round = Round::draw(&mut random, nodes, kinds);
            injector.run(&round).await?;
            count += round.faults.len();
            if round.allows_recovery {
                await_writes().await?;
            }
        }
        anyhow::Ok(count)
    };
    let faults = async {
        let count = faults.await;
        stop.store(true, Ordering::Release);
        count
    };
    let (count, ()) = tokio::join!(faults, admin_operations.run(scenario.random(5), &stop));
    let count = count?;
    let healed = Instant::now();
    injector.record(format!("the last of {count} faults has ended"));
    await_writes().await?;
    injector.start_all()?;
    injector.cluster.await_healthy().await?;
    injector.record(format!("the cluster is healthy after {:.1} s", healed.elapsed().as_secs_f64()));
    admin_operations.settle().await?;
    injector.cluster.await_healthy().await?;
    injector.check_running()?;
    let pipelined = until("entries are pipelined between zones", async || {
        let counts = (0..nodes).map(|node| injector.cluster.metric(node, "trilith_entries_pipelined_total"));
        let count: u64 = try_join_all(counts).await?.iter().sum();
        ensure!(count > 0 || round_trip_ms(scenario).is_none(), "each has waited for the one before");
        Ok(count)
    })
    .await?;
    injector.record(format!("{pipelined} entries were pipelined since the nodes started"));

    let (history, errors) = running.finish().await?;
    injector.record(format!("the load has ended: {:?}, {} errors", history.counts(), errors.len()));
    let ttl_report = ttl_check.finish().await?;
    injector.record(format!(
        "items with a TTL: {} found before their expiry, {} expired",
        ttl_report.present, ttl_report.expired
    ));
    let transfers = transactions.finish(&table).await?;
    injector.record(format!("{transfers} transactions are serializable"));
    let found = check_history(&client.table(TABLE), &history).await?;
    for table in [TABLE, TTL_TABLE, TRANSACTIONS_TABLE] {
        replicas::check_equal(injector.cluster, table).await?;
    }
    injector.record(format!("found {found} items, and all replicas are equal"));
    ensure!(
        ttl_report.violations.is_empty(),
        "{} items did not expire on time:\n{}",
        ttl_report.violations.len(),
        ttl_report.violations.join("\n")
    );
    ensure!(
        history.counts().acknowledged > 1_000 && ttl_report.expired > 50 && transfers > 100,
        "too few writes for a meaningful check"
    );
    check_resource_usage(injector).await
}

/// Checks the memory and disk usage of all nodes, now that little data is left.
async fn check_resource_usage(injector: &mut FaultInjector<'_>) -> anyhow::Result<()> {
    for node in 0..injector.cluster.node_count() {
        let (memory, data) = until("the usage of a node is within its limits", async || {
            let memory = injector.cluster.memory_of(node)? >> 20;
            let data = files::disk_bytes(injector.cluster.data(node)?) >> 20;
            ensure!(
                memory <= MEMORY_MIB,
                "node {node} uses {memory} MiB of memory, the limit is {MEMORY_MIB}"
            );
            ensure!(data <= DATA_MIB, "node {node} uses {data} MiB of disk, the limit is {DATA_MIB}");
            Ok((memory, data))
        })
        .await?;
        injector.record(format!("node {node} uses {memory} MiB of memory and {data} MiB of disk"));
    }
    Ok(())
}

/// Saves the logs and the list of events after a failure.
fn save_failure(
    cluster: &Cluster,
    seed: u64,
    events: &[String],
    error: &anyhow::Error,
) -> anyhow::Result<PathBuf> {
    let folder = std::env::temp_dir().join(format!("trilith-torture-{seed}"));
    cluster.copy_logs(&folder)?;
    std::fs::write(folder.join("faults.txt"), format!("{}\n\n{error:?}\n", events.join("\n")))?;
    Ok(folder)
}
