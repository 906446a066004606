//! Runs the example shop: many shoppers want the same few products while a node is killed. The
//! shop's accounts must be consistent.

use std::cell::Cell;

use anyhow::{Context as _, ensure};
use e2e::programs::{find, run_to_end};
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT};
use tokio::process::Command;
use trilith_client::{Table, WatchOptions};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn no_item_is_sold_twice_while_a_node_is_killed() -> anyhow::Result<()> {
    let scenario = Scenario::start("shop")?;
    let mut cluster = Cluster::form(ClusterOptions { partitions: 0, ..ClusterOptions::default() }).await?;
    // Create the products first, so that the load does not wait for that.
    let new = shop(cluster.endpoints(), &["check"]).await?;
    ensure!(new.contains("0 orders, 0 items sold"), "{new}");
    let endpoints = cluster.endpoints();
    let is_restarted = Cell::new(false);
    let load = async {
        loop {
            // The load checks the accounts itself.
            let output = shop(endpoints.clone(), &["load", "--shoppers", "200", "--seconds", "8"]).await?;
            if is_restarted.get() {
                return anyhow::Ok(output);
            }
        }
    };
    let orders = cluster.client()?.table("shop-orders").with_deadline(TIMEOUT);
    let fault = async {
        await_changes(&orders).await?;
        cluster.kill9(1)?;
        await_changes(&orders).await?;
        cluster.start(1).await?;
        is_restarted.set(true);
        Ok(())
    };
    let (output, ()) = tokio::try_join!(load, fault)?;
    ensure!(!output.contains(" 0 items sold"), "nothing was sold: {output}");
    scenario.log(output.trim());
    cluster.finish()
}

/// Waits until the shoppers have made a hundred more changes to their orders.
async fn await_changes(orders: &Table) -> anyhow::Result<()> {
    let mut watch = orders.watch(WatchOptions::default());
    let mut changes = 0;
    let count = async {
        while changes < 100 {
            changes += watch.next().await?.events.len();
        }
        Ok(())
    };
    tokio::time::timeout(TIMEOUT, count).await.context("the shoppers place no orders")?
}

fn shop(endpoints: String, arguments: &[&str]) -> impl Future<Output = anyhow::Result<String>> + use<> {
    let arguments: Vec<_> = arguments.iter().map(|&argument| argument.to_owned()).collect();
    async move {
        let mut command = Command::new(find("trilith-shop")?);
        command.arg("--endpoint").arg(endpoints).args(&arguments);
        let output = run_to_end("trilith-shop", &mut command, b"").await?;
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{stdout}{stderr}");
        Ok(stdout.into_owned())
    }
}
