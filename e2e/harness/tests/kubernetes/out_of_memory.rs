//! Scenario 15. All nodes are killed again and again, because they have too little memory. The status
//! says so, and they get a higher limit although no node responds.

use std::time::{Duration, Instant};

use anyhow::ensure;
use crds::{KVCluster, Switch};
use e2e::kubernetes::{Stage, samples};
use e2e::until::until_every;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Less than a node needs without any data, but enough for the container runtime. The memory pages of the program
/// need not count, because the runtime may have cached them.
const TOO_LITTLE: &str = "12Mi";

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let mut orders = samples::cluster("orders", 3);
    let checker = stage.start_cluster(&orders, &samples::table("default", "orders")).await?;
    checker.await_more_writes(300).await?;

    // After hibernation all nodes start with the new limit at once.
    orders.spec.hibernate = Switch::Enabled;
    stage.declare(&orders).await?;
    until_every("all pods are stopped", POLL_INTERVAL, async || {
        let left = stage.pods("orders").await?.len();
        ensure!(left == 0, "{left} pods are left");
        Ok(())
    })
    .await?;
    orders.spec.hibernate = Switch::Disabled;
    orders = samples::with_memory(orders, TOO_LITTLE);
    let began = Instant::now();
    stage.declare(&orders).await?;
    let why = ("Degraded", "True", "PodFailing", "OOMKilled");
    stage.await_reason::<KVCluster>("orders", why).await?;
    stage.record_since("reported after", began);

    let began = Instant::now();
    orders = samples::with_memory(orders, "512Mi");
    stage.declare(&orders).await?;
    stage.await_settled("orders").await?;
    stage.record_since("ready with more memory after", began);
    let verdict = checker.finish().await?;
    stage.record("longest gap", format!("{} ms", verdict.report.longest_gap_ms));
    Ok(())
}
