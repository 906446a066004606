//! Kills nodes under load, first one at a time, then all together. Acknowledged writes must
//! survive, failed writes must not appear, and all replicas must be equal.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::serializability::SerializabilityCheck;
use e2e::workload::{Load, check_history};
use e2e::{Cluster, ClusterOptions, Scenario, replicas, until};
use rand::RngExt as _;
use tokio::time::sleep;

const TABLE: &str = "default";
const LEDGERS: &str = "ledgers";
const KILLS: usize = 10;
/// The average interval between kills. It is short enough that some nodes are killed while they
/// catch up.
const KILL_INTERVAL: Duration = Duration::from_secs(2);

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_writes_survive_kills() -> anyhow::Result<()> {
    let scenario = Scenario::start("kills")?;
    let mut cluster = Cluster::form(ClusterOptions::default()).await?;
    let client = cluster.client()?;
    let deadline = Duration::from_secs(6);
    let seed = scenario.random(1).random();
    let load = Load { table: TABLE.to_owned(), keys: 200, writers: 6, readers: 2, deadline, seed, bug: None };
    let mut choices = scenario.random(2);

    cluster.create_table(LEDGERS, 2).await?;
    let table = client.table(LEDGERS).with_deadline(deadline);
    let transactions =
        SerializabilityCheck::start(&[table.clone(), table.clone()], 4, Duration::from_millis(5), seed);
    let running = load.start(&client);
    for _ in 0..KILLS {
        sleep(KILL_INTERVAL.mul_f64(choices.random_range(0.7..1.0))).await;
        let node = choices.random_range(0..cluster.node_count());
        cluster.kill9(node)?;
        sleep(KILL_INTERVAL.mul_f64(choices.random_range(0.0..0.3))).await;
        cluster.start(node).await?;
    }
    scenario.log(format_args!("{KILLS} kills of one node: {:?}", running.history.counts()));

    cluster.kill9_all()?;
    scenario.log("all three nodes are killed together");
    for node in 0..cluster.node_count() {
        cluster.start(node).await?;
    }
    cluster.await_healthy().await?;
    let before = running.history.counts().acknowledged;
    until("writes continue after all nodes were killed", async || {
        ensure!(running.history.counts().acknowledged > (before + 100).max(1_000), "too few writes");
        ensure!(transactions.acknowledged() > 100, "too few transactions");
        Ok(())
    })
    .await?;
    let (history, errors) = running.finish().await?;
    scenario.log(format_args!("the load has ended: {:?}, {} errors", history.counts(), errors.len()));

    let transfers = transactions.finish(&table).await?;
    scenario.log(format_args!("{transfers} transactions are serializable"));
    ensure!(transfers > 100, "too few transactions for a meaningful check");

    let items = replicas::check_equal(&cluster, TABLE).await?;
    scenario.log(format_args!("all three replicas hold the same {} items", items.len()));
    let found = check_history(&client.table(TABLE), &history).await?;
    ensure!(found == items.len(), "a scan finds {found} items, the replicas hold {}", items.len());
    ensure!(history.counts().acknowledged > 1_000, "too few writes for a meaningful check");
    cluster.finish().context("after all checks passed")
}
