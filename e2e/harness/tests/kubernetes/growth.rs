//! Scenario 38. A table grows under load until it is split by size. The cluster then goes from three nodes to six
//! and back. No request fails, the nodes use about the same space, and the space of moved replicas returns.

use std::time::{Duration, Instant};

use anyhow::ensure;
use crds::{ByteQuantity, KVCluster, KVTable, KVTableSpec};
use e2e::TIMEOUT;
use e2e::kubernetes::conditions::is_settled;
use e2e::kubernetes::workload_checker::WorkloadChecker;
use e2e::kubernetes::{Stage, samples};
use e2e::until::poll;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for moving gigabytes. It only ends hangs.
const MOVES_TIMEOUT: Duration = TIMEOUT.saturating_mul(3);
/// A partition is split above an eighth of it.
const VOLUME_MIB: u64 = 2_048;
const TABLE_MIB: u64 = 1_200;
const MIN_PARTITIONS: usize = 8;
/// The space that a node needs besides its share of the table: its log, and the overhead of its files.
const OTHER_MIB: u64 = 150;
const MAX_DIFFERENCE_PERCENT: u64 = 15;

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let mut cluster = samples::deleting_claims(samples::cluster("archive", 3));
    let pool = &mut cluster.spec.pools[0];
    pool.replicas = None;
    pool.storage.size = ByteQuantity::from(VOLUME_MIB << 20);
    pool.storage.storage_class_name = Some("limited".to_owned());
    let checker = stage.start_cluster(&cluster, &samples::table("default", "archive")).await?;
    let other_partitions = checker.cluster().await?.partitions.len();
    stage.declare(&KVTable::new("files", KVTableSpec::of_cluster("archive"))).await?;
    stage.await_ready("archive", "files").await?;

    checker.write_random("files", TABLE_MIB as usize).await?;
    let partitions = poll("the table is split", MOVES_TIMEOUT, POLL_INTERVAL, async || {
        let partitions = checker.cluster().await?.partitions.len() - other_partitions;
        ensure!(partitions >= MIN_PARTITIONS, "it has {partitions} partitions");
        Ok(partitions)
    });
    let partitions = partitions.await?;
    stage.record("partitions", partitions);

    for nodes in [6, 3] {
        let began = Instant::now();
        stage.kubectl(&format!("scale kvc/archive --replicas={nodes}")).await?;
        let used = poll("the data is spread", MOVES_TIMEOUT, POLL_INTERVAL, async || {
            is_settled(&stage.api::<KVCluster>().get("archive").await?)?;
            check_space(&checker, nodes).await
        });
        let used = used.await?;
        stage.record_since(&format!("to {nodes} nodes"), began);
        stage.record(&format!("MiB on {nodes} nodes"), format!("{used:?}"));
    }
    checker.verify_random("files", TABLE_MIB as usize).await?;
    let verdict = checker.finish_without_failures().await?;
    stage.record("longest gap", format!("{} ms", verdict.report.longest_gap_ms));
    Ok(())
}

/// Returns the mebibytes that each node uses.
async fn check_space(checker: &WorkloadChecker, count: u64) -> anyhow::Result<Vec<u64>> {
    let mut nodes = checker.cluster().await?.nodes;
    nodes.retain(|node| node.state == "serving");
    let used: Vec<u64> = nodes.iter().map(|node| node.disk_used_bytes >> 20).collect();
    let least = used.iter().min().copied().unwrap_or(0);
    let max_mib = (least * (100 + MAX_DIFFERENCE_PERCENT) / 100).min(3 * TABLE_MIB / count + OTHER_MIB);
    ensure!(
        used.len() as u64 == count && used.iter().all(|mib| *mib <= max_mib),
        "the nodes use {used:?} MiB"
    );
    Ok(used)
}
