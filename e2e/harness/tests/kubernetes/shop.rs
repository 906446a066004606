//! Scenario 13. One `helm install` creates the operator, a cluster and the shop. Then a customer
//! buys something.

use std::process::Stdio;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use crds::{KVCluster, KVUser};
use e2e::curl::curl;
use e2e::kubernetes::{Stage, chart, pods};
use e2e::{TIMEOUT, until};
use kube::Api;
use kube::api::DeleteParams;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

/// The default names of the chart.
const CLUSTER: &str = "trilith";
const SHOP: &str = "service/trilith-shop";
const USER: &str = "trilith-shop";

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    chart::uninstall(&stage.kube).await?;
    let values =
        ["cluster.create=true", "cluster.spec.claimRetention.whenDeleted=Delete", "shop.enabled=true"];
    let values = values.map(str::to_owned).to_vec();
    let began = Instant::now();
    // Helm waits until the shop is ready, which needs the cluster.
    chart::install(&stage.kube, &chart::InstallOptions { values, ..chart::InstallOptions::default() })
        .await?;
    stage.record("helm install to open shop", format!("{:.1} s", began.elapsed().as_secs_f64()));
    let bought = match buy(stage).await {
        Ok(()) => chart::test().await,
        failed => failed,
    };
    // Uninstalling the chart does not delete the cluster, and its namespace is not that of the
    // scenario.
    let left = drop_cluster(stage).await;
    bought.and(left)
}

async fn buy(stage: &Stage) -> anyhow::Result<()> {
    let clusters: Api<KVCluster> = Api::namespaced(stage.kube.client.clone(), chart::NAMESPACE);
    let status = clusters.get(CLUSTER).await?.status.unwrap_or_default();
    // The release and the cluster have the same name, so their objects could conflict.
    let conflict = status.conditions.iter().find(|condition| condition.reason == "ObjectConflict");
    ensure!(conflict.is_none(), "an object of the chart conflicts with one of the cluster: {conflict:?}");
    let (_forwarding, shop) = forward(SHOP, 80).await?;
    let request = async |method: &str, path: &str, body: Value| {
        curl(&["--request", method, "--data", &body.to_string(), &format!("{shop}/api/{path}")]).await
    };
    let page = curl(&[&shop]).await?.with_status(200)?.text();
    ensure!(page.contains("<html"), "the shop has no page: {page}");
    let found = request("POST", "search", json!({})).await?.json(200)?;
    let product = found.pointer("/0/id").and_then(Value::as_str).context("the search has no results")?;
    let cart = json!({ "lines": [{ "product": product, "count": 1 }] });
    request("PUT", "carts/of-anna", cart).await?.with_status(204)?;
    let ordered = request("PUT", "orders/of-anna", json!({ "cart": "of-anna" })).await?.json(200)?;
    ensure!(ordered.get("state") == Some(&json!("placed")), "the order was not placed: {ordered}");
    let again = request("PUT", "orders/of-anna", json!({ "cart": "of-anna" })).await?.json(200)?;
    ensure!(again == ordered, "repeating the order returns another result: {again}");
    stage.log(format_args!("{product} is sold"));
    Ok(())
}

/// Forwards a local port to a service. The address works until the returned process is dropped.
async fn forward(service: &str, port: u16) -> anyhow::Result<(Child, String)> {
    let mut child = Command::new("kubectl")
        .args(["--namespace", chart::NAMESPACE, "port-forward", "--address", "127.0.0.1", service])
        .arg(format!(":{port}"))
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .context("cannot run kubectl")?;
    let mut line = String::new();
    let output = child.stdout.as_mut().context("kubectl has no output")?;
    tokio::time::timeout(TIMEOUT, BufReader::new(output).read_line(&mut line))
        .await
        .context("kubectl printed nothing")??;
    let address = line.split(' ').find(|word| word.starts_with("127.0.0.1:"));
    let address = format!("http://{}", address.with_context(|| format!("kubectl printed {line:?}"))?);
    Ok((child, address))
}

async fn drop_cluster(stage: &Stage) -> anyhow::Result<()> {
    let clusters: Api<KVCluster> = Api::namespaced(stage.kube.client.clone(), chart::NAMESPACE);
    let users: Api<KVUser> = Api::namespaced(stage.kube.client.clone(), chart::NAMESPACE);
    users.delete(USER, &DeleteParams::default()).await?;
    clusters.delete(CLUSTER, &DeleteParams::default()).await?;
    until("the cluster is deleted", async || {
        let pods = pods::of_cluster(&stage.kube.client, chart::NAMESPACE, CLUSTER).await?.len();
        ensure!(clusters.get_opt(CLUSTER).await?.is_none() && pods == 0, "{pods} pods are left");
        Ok(())
    })
    .await
}
