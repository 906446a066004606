//! Scenario 27. An autoscaler and `kubectl scale` change the size of a cluster. An idle table spreads over
//! the new nodes, and loses no item when they are removed again.
//!
//! The table has 2 GiB. `E2E_MEBIBYTES` sets another size.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use crds::{ByteQuantity, KVCluster, KVTable, KVTableSpec};
use e2e::kubernetes::conditions::is_settled;
use e2e::kubernetes::workload_checker::WorkloadChecker;
use e2e::kubernetes::{Stage, pods, samples};
use e2e::until::poll;
use e2e::{TIMEOUT, bulk_data};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use serde_json::json;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for moving gigabytes. It only ends hangs.
const MOVES_TIMEOUT: Duration = TIMEOUT.saturating_mul(3);
/// How much the bytes of a node may differ from the mean.
const MAX_DEVIATION_PERCENT: u64 = 25;

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    stage.ensure_operator().await?;
    quick_start(stage).await?;
    autoscaler(stage).await?;
    second_pool(stage).await?;
    stage.delete::<KVCluster>("orders").await?;
    idle_table(stage).await
}

/// The cluster of the README requires TLS and users. A command in one of its pods needs neither.
async fn quick_start(stage: &Stage) -> anyhow::Result<()> {
    stage.kubectl("apply -f examples/smallest.yaml").await?;
    stage.await_ready("orders", "default").await?;
    stage.kubectl("exec orders-main-0-0 -- trilith put a 1").await?;
    stage.await_settled("orders").await?;
    Ok(())
}

/// The autoscaler of the example enforces its minimum, which needs no metrics. The manifest of the
/// cluster does not undo that.
async fn autoscaler(stage: &Stage) -> anyhow::Result<()> {
    stage.kubectl("apply -f examples/autoscaler.yaml").await?;
    // The autoscaler asks for metrics only if it could read the size and the selector.
    let asks_for_metrics = |autoscaler: &HorizontalPodAutoscaler| {
        let conditions = autoscaler.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let reasons: Vec<&str> = conditions.filter_map(|condition| condition.reason.as_deref()).collect();
        ensure!(reasons.iter().any(|reason| reason.contains("Metric")), "its reasons are {reasons:?}");
        Ok(())
    };
    stage.await_check("the autoscaler asks for metrics", "orders", asks_for_metrics).await?;
    stage.patch::<HorizontalPodAutoscaler>("orders", &json!({ "spec": { "minReplicas": 4 } })).await?;
    await_size(stage, "orders", 4).await?;
    stage.delete::<HorizontalPodAutoscaler>("orders").await?;

    stage.kubectl("apply -f examples/smallest.yaml").await?;
    let nodes = stage.api::<KVCluster>().get("orders").await?.nodes();
    ensure!(nodes == 4, "the manifest has scaled the cluster to {nodes} nodes");
    stage.log("an autoscaler added a node, and the manifest kept it");
    Ok(())
}

/// Of several pools, only one without its own size is scaled. The role `edit` allows that, and `view` does not.
async fn second_pool(stage: &Stage) -> anyhow::Result<()> {
    let main = crds::cluster::Pool::new("main", 4);
    stage.patch::<KVCluster>("orders", &json!({ "spec": { "pools": [main] } })).await?;
    expect_error(stage, "scale kvc/orders --replicas=1", "have no effect").await?;
    let extra = crds::cluster::Pool { replicas: None, ..samples::pool("extra", 0) };
    stage.patch::<KVCluster>("orders", &json!({ "spec": { "pools": [extra, main], "replicas": 0 } })).await?;
    await_size(stage, "orders", 0).await?;

    for role in ["view", "edit"] {
        stage.kubectl(&format!("create rolebinding {role} --clusterrole={role} --user={role}")).await?;
    }
    stage.kubectl("get kvc/orders --subresource=scale --as=view").await?;
    expect_error(stage, "scale kvc/orders --replicas=1 --as=view", "forbidden").await?;
    stage.kubectl("scale kvc/orders --current-replicas=0 --replicas=1 --as=edit").await?;
    await_size(stage, "orders", 1).await?;
    let selector = stage.kubectl("get kvc/orders --subresource=scale -o jsonpath={.status.selector}").await?;
    let selected =
        pods::uids(&stage.api::<Pod>().list(&ListParams::default().labels(&selector)).await?.items);
    ensure!(selected.keys().eq(["orders-extra-0-0"]), "{selector} selects {selected:?}");
    let pods = stage.pods("orders").await?.len();
    ensure!(pods == 5, "the cluster has {pods} pods");
    stage.log("a second pool was scaled");
    Ok(())
}

async fn idle_table(stage: &mut Stage) -> anyhow::Result<()> {
    let mebibytes = bulk_data::mebibytes_or(2_048);
    let mut cluster = samples::deleting_claims(samples::cluster("archive", 3));
    cluster.spec.pools[0].replicas = None;
    cluster.spec.pools[0].storage.size = ByteQuantity::new("10Gi");
    stage.declare(&cluster).await?;
    stage.declare(&KVTable::new("files", KVTableSpec::of_cluster("archive"))).await?;
    // The workload of the checker waits for its table forever, so the cluster has no load.
    let checker = stage.start_checker("archive", "missing").await?;
    stage.await_ready("archive", "files").await?;
    checker.write_random("files", mebibytes).await?;
    stage.record("table", format!("{mebibytes} MiB"));
    let auditor = stage.start_auditor("archive", &checker);

    let began = Instant::now();
    stage.kubectl("scale kvc/archive --current-replicas=3 --replicas=6").await?;
    await_size(stage, "archive", 6).await?;
    let used = poll("the data is spread", MOVES_TIMEOUT, POLL_INTERVAL, async || {
        is_settled(&stage.api::<KVCluster>().get("archive").await?)?;
        check_spread(&checker).await
    });
    let used = used.await?;
    stage.record_since("3 to 6 nodes", began);
    stage.record("MiB on the nodes", format!("{used:?}"));

    expect_error(stage, "scale kvc/archive --replicas=0", "set hibernate: Enabled").await?;
    stage.kubectl("scale kvc/archive --replicas=2").await?;
    let why = ("Stalled", "True", "Blocked", "a table has 3 replicas");
    stage.await_reason::<KVCluster>("archive", why).await?;
    let nodes = checker.cluster().await?.nodes;
    ensure!(nodes.len() == 6 && nodes.iter().all(|node| node.state == "serving"), "the nodes are {nodes:?}");

    let began = Instant::now();
    stage.kubectl("scale kvc/archive --replicas=3").await?;
    await_size(stage, "archive", 3).await?;
    stage.record_since("6 to 3 nodes", began);
    auditor.check()?;
    checker.verify_random("files", mebibytes).await
}

/// Waits until the subresource has this size, and no operation is in progress.
async fn await_size(stage: &Stage, name: &str, replicas: i32) -> anyhow::Result<()> {
    poll(&format!("{name} is scaled to {replicas}"), MOVES_TIMEOUT, POLL_INTERVAL, async || {
        let cluster = stage.api::<KVCluster>().get(name).await?;
        let sizes = [Some(cluster.spec.replicas), cluster.status.as_ref().and_then(|status| status.replicas)];
        ensure!(sizes == [Some(replicas); 2], "the spec and the status have {sizes:?}");
        is_settled(&cluster)
    })
    .await
}

/// Checks that six nodes hold about the same number of bytes. Returns their mebibytes.
async fn check_spread(checker: &WorkloadChecker) -> anyhow::Result<Vec<u64>> {
    let nodes = checker.cluster().await?.nodes;
    let used: Vec<u64> = nodes.iter().map(|node| node.disk_used_bytes >> 20).collect();
    let mean = used.iter().sum::<u64>() / 6;
    let is_even = used.iter().all(|used| used.abs_diff(mean) * 100 <= mean * MAX_DEVIATION_PERCENT);
    let zones: Vec<&str> = nodes.iter().map(|node| node.zone.as_str()).collect();
    ensure!(used.len() == 6 && mean > 0 && is_even, "the nodes hold {used:?} MiB, in the zones {zones:?}");
    Ok(used)
}

/// Checks that a command of kubectl fails with this phrase.
async fn expect_error(stage: &Stage, arguments: &str, phrase: &str) -> anyhow::Result<()> {
    let error = stage.kubectl(arguments).await.err().with_context(|| format!("{arguments} succeeds"))?;
    ensure!(error.to_string().contains(phrase), "{error}");
    Ok(())
}
