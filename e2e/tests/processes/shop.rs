//! Runs the example shop: many shoppers want the same few products while a node is killed. The
//! shop's accounts must be consistent.

use std::time::Duration;

use anyhow::ensure;
use e2e::programs::{find, run_to_end};
use e2e::{Cluster, ClusterOptions, Scenario};
use tokio::process::Command;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn no_item_is_sold_twice_while_a_node_is_killed() -> anyhow::Result<()> {
    let scenario = Scenario::start("shop")?;
    let mut cluster = Cluster::form(ClusterOptions { partitions: 0, ..ClusterOptions::default() }).await?;
    // Create the products first, so that the load does not wait for that.
    let new = shop(cluster.endpoints(), &["check"]).await?;
    ensure!(new.contains("0 orders, 0 items sold"), "{new}");
    let crowd = ["load", "--shoppers", "200", "--seconds", "8"];
    let shopping = tokio::spawn(shop(cluster.endpoints(), &crowd));
    tokio::time::sleep(Duration::from_secs(2)).await;
    cluster.kill9(1)?;
    tokio::time::sleep(Duration::from_secs(3)).await;
    cluster.start(1).await?;
    // The load checks the accounts itself.
    let output = shopping.await??;
    ensure!(!output.contains(" 0 items sold"), "nothing was sold: {output}");
    scenario.log(output.trim());
    cluster.finish()
}

fn shop(endpoints: String, arguments: &[&str]) -> impl Future<Output = anyhow::Result<String>> + use<> {
    let arguments: Vec<_> = arguments.iter().map(|&argument| argument.to_owned()).collect();
    async move {
        let mut command = Command::new(find("trilith-shop")?);
        command.arg("--endpoint").arg(endpoints).args(&arguments);
        let output = run_to_end("trilith-shop", &mut command, b"").await?;
        let (stdout, stderr) =
            (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        ensure!(output.status.success(), "{stdout}{stderr}");
        Ok(stdout.into_owned())
    }
}
