//! Scenario 36. One `kubectl apply` moves a cluster with local volumes to other machines and another storage class.
//! No request may fail, and no partition may ever have fewer than three replicas.

use std::time::Instant;

use anyhow::{Context as _, ensure};
use crds::KVCluster;
use e2e::kubernetes::{Stage, samples};
use serde_json::{Value, json};

const GROUP: &str = "example.com/group";
const CLASS: &str = "migration";

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let six = stage.kube.machines.get(..6).context("this scenario needs six machines")?.to_vec();
    let (old, new) = six.split_at(3);
    for (machines, group) in [(old, "old"), (new, "new")] {
        stage.kubectl(&format!("label node {} --overwrite {GROUP}={group}", machines.join(" "))).await?;
    }
    let mut class: Value =
        serde_json::from_str(&stage.kubectl("get storageclass standard --output=json").await?)?;
    class["metadata"] = json!({ "name": CLASS });
    stage.apply(&class.to_string()).await?;
    let checker = stage.start_cluster(&orders("old", None), &samples::table("default", "orders")).await?;
    checker.await_more_writes(1_000).await?;
    stage.await_settled("orders").await?;

    let auditor = stage.start_auditor("orders", &checker);
    let began = Instant::now();
    let migration = async {
        stage.declare(&orders("new", Some(CLASS))).await?;
        stage.await_settled("orders").await
    };
    checker.while_fully_replicated(migration).await?;
    stage.record_since("moved after", began);

    let used = stage.machines_of("orders").await?;
    ensure!(used.len() == 3 && used.iter().all(|machine| new.contains(machine)), "the nodes run on {used:?}");
    let claims = stage.claims("orders").await?;
    let classes: Vec<_> =
        claims.iter().filter_map(|claim| claim.spec.as_ref()?.storage_class_name.as_ref()).collect();
    ensure!(classes == [CLASS; 3], "the claims have the classes {classes:?}");
    auditor.check()?;
    checker.await_more_writes(300).await?;
    let verdict = checker.finish_without_failures().await?;
    stage.record("writes", verdict.report.acknowledged);
    stage.record("longest gap", format!("{} ms", verdict.report.longest_gap_ms));
    stage.kubectl(&format!("label node {} {GROUP}-", six.join(" "))).await?;
    stage.kubectl(&format!("delete storageclass {CLASS}")).await.map(drop)
}

fn orders(group: &str, class: Option<&str>) -> KVCluster {
    let mut cluster = samples::cluster("orders", 3);
    let pool = &mut cluster.spec.pools[0];
    pool.pod_template.spec.node_selector = Some([(GROUP.to_owned(), group.to_owned())].into());
    pool.storage.storage_class_name = class.map(str::to_owned);
    cluster
}
