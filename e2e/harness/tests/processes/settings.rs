//! Tests settings of the whole cluster: they are applied at runtime, survive restarts, and never
//! keep a node from starting.

use anyhow::ensure;
use e2e::commands::{CommandResult, trilith};
use e2e::{Cluster, ClusterOptions, Scenario, until};
use proto::v1::{ChangeSettingsRequest, SettingUpdate};
use serde_json::Value;

#[tokio::test(flavor = "multi_thread")]
async fn settings_apply_to_all_nodes() -> anyhow::Result<()> {
    let scenario = Scenario::start("settings")?;
    let mut cluster = Cluster::form(ClusterOptions::default()).await?;
    let endpoints = cluster.endpoints();
    let config = async |words: &[&str]| trilith(&endpoints, &[&["config"], words].concat()).await;

    config(&["set", "log_level", "debug", "--by", "anna"]).await?.exited_with(0)?;
    for node in 0..cluster.node_count() {
        until("the node logs debug messages", async || {
            ensure!(cluster.log_of(node)?.contains("DEBUG"), "there are no debug messages");
            Ok(())
        })
        .await?;
    }
    config(&["unset", "log_level"]).await?.exited_with(0)?;
    scenario.log("all nodes apply a dynamic setting immediately");

    config(&["set", "slow_operations", "1s"]).await?.failed_with(3, "did you mean \"slow_operation\"?")?;
    config(&["set", "name", "x"]).await?.failed_with(1, "where the node is started")?;
    config(&["set", "max_connections=5", "max_batch_bytes=1"]).await?.failed_with(1, "max_batch_bytes")?;
    config(&["set", "max_connections", "5", "--if-version", "1"]).await?.failed_with(3, "have version 2")?;
    ensure!(
        value(config(&["get", "max_connections"]).await?)? == "10000",
        "a part of the request was applied"
    );
    scenario.log("invalid settings are rejected as a whole");

    config(&["set", "max_value_bytes=2KiB"]).await?.exited_with(0)?;
    waits_on(&endpoints, "max_value_bytes", 3).await?;
    cluster.stop(1).await?;
    cluster.start(1).await?;
    waits_on(&endpoints, "max_value_bytes", 2).await?;
    let long = "x".repeat(3_000);
    let put = async |endpoint: String| trilith(&endpoint, &["put", "a", &long]).await;
    put(cluster.endpoint(0)?).await?.exited_with(0)?;
    put(cluster.endpoint(1)?).await?.failed_with(1, "length of the value")?;
    scenario.log("a static setting lists the nodes that need a restart, and applies after it");

    config(&["set", "max_batch_bytes=64KiB"]).await?.exited_with(0)?;
    waits_on(&endpoints, "max_batch_bytes", 3).await?;
    cluster.kill9_all()?;
    // The node's own value limit exceeds the cluster's batch limit. The node must start anyway.
    cluster.start_with(0, &["--max-value-bytes", "1MiB", "--slow-operation", "2s"]).await?;
    ensure!(
        cluster.log_of(0)?.contains("the cluster settings are ignored"),
        "the log does not report the ignored settings"
    );
    cluster.start_with(1, &["--slow-operation", "2s"]).await?;
    cluster.start_with(2, &["--slow-operation", "2s"]).await?;
    cluster.await_healthy().await?;
    waits_on(&endpoints, "max_value_bytes", 0).await?;
    put(cluster.endpoint(0)?).await?.exited_with(0)?;
    put(cluster.endpoint(2)?).await?.failed_with(1, "length of the value")?;
    scenario.log("the settings survive a restart of all nodes, and a node's own flags take precedence");

    config(&["set", "slow_operation", "1s"]).await?.failed_with(1, "change it there")?;
    let declared = ChangeSettingsRequest {
        settings: vec![SettingUpdate { name: "slow_operation".to_owned(), value: Some("1s".to_owned()) }],
        declared_in: "KVCluster shop/main".to_owned(),
        ..ChangeSettingsRequest::default()
    };
    cluster.client()?.admin().change_settings(declared).await?;
    config(&["set", "slow_operation", "1s"]).await?.failed_with(1, "KVCluster shop/main")?;
    scenario.log("a setting that all nodes override is rejected for users, and stored for a KVCluster");

    let history = config(&["history"]).await?.success()?;
    ensure!(history.contains("anna") && history.contains("(default)"), "{history}");
    let difference = config(&["diff", "0"]).await?.success()?;
    ensure!(difference.contains("max_value_bytes: (default) -> 2KiB"), "{difference}");
    apply_files(&endpoints).await?;
    scenario.log("a file sets and unsets its own settings, and does not change those of others");
    cluster.finish()
}

/// Applies settings from files. `max_value_bytes` was set by a person, and `slow_operation` by a
/// `KVCluster`.
async fn apply_files(endpoints: &str) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let apply = async |name: &str, text: &str, more: &[&str]| {
        let path = folder.path().join(name);
        std::fs::write(&path, text)?;
        let path = path.display().to_string();
        trilith(endpoints, &[&["config", "apply", path.as_str()], more].concat()).await
    };
    let current = async |name: &str| value(trilith(endpoints, &["config", "get", name]).await?);

    let text = "max_connections: 500\nbloom_bits: 12\n";
    let planned = apply("a.yaml", text, &["--dry-run"]).await?.success()?;
    ensure!(planned.contains("max_connections: (default) -> 500"), "{planned}");
    ensure!(current("max_connections").await? == "10000", "a dry run has changed a setting");
    apply("a.yaml", text, &[]).await?.exited_with(0)?;
    ensure!(current("max_connections").await? == "500", "the file was not applied");

    let moved = apply("b.yaml", "max_connections: 500\n", &[]).await?.success()?;
    ensure!(moved.contains("bloom_bits: 12 -> (default)") && !moved.contains("max_conn"), "{moved}");
    let other = apply("c.yaml", "max_connections: 400\n", &["--source", "c"]).await?;
    other.failed_with(1, "source default")?;

    let wrong = "max_connections: 300\nslow_operation: 9s\nmax_value_bytes: 4KiB\nbloom_bits: 99\nfly: 1\n";
    let refused = apply("b.yaml", wrong, &[]).await?;
    for part in ["KVCluster shop/main", "config unset max_value_bytes", "bloom_bits: ", "\"fly\""] {
        refused.failed_with(1, part)?;
    }
    ensure!(current("max_connections").await? == "500", "a part of an invalid file was applied");
    Ok(())
}

fn value(done: CommandResult) -> anyhow::Result<String> {
    Ok(done.success()?.trim().to_owned())
}

/// Waits until this many nodes need a restart to apply a setting.
async fn waits_on(endpoints: &str, name: &str, nodes: usize) -> anyhow::Result<()> {
    until("the nodes say what waits", async || {
        let listed: Value = serde_json::from_str(
            &trilith(endpoints, &["config", "get", name, "--output", "json"]).await?.success()?,
        )?;
        let waiting = listed.get("pendingRestartOn").and_then(Value::as_array).map_or(0, Vec::len);
        ensure!(waiting == nodes, "it is pending on {waiting} nodes");
        Ok(())
    })
    .await
}
