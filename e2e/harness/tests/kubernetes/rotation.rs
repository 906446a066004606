//! Scenario 32. Annotations rotate a password and both CAs under load. No request fails, also on new
//! connections, and no node restarts. Afterwards the old password and the old CAs are rejected. A deleted
//! Secret returns. A user whose `KVUser` was deleted while the cluster did not exist is dropped.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use crds::annotations::{ROTATE_CLIENTS_CA, ROTATE_PASSWORD, ROTATE_PEERS_CA};
use crds::cluster::ServiceType;
use crds::{KVCluster, KVUser};
use e2e::commands::CommandResult;
use e2e::kubernetes::{Stage, samples};
use e2e::until::until_every;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::outside::{ExternalClient, machine_address};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const MAX_TIME_WITHOUT_SECRET: Duration = Duration::from_secs(30);

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    stage.ensure_operator().await?;
    let mut orders = samples::cluster("orders", 3);
    orders.spec.security =
        serde_json::from_value(json!({ "mode": "Required", "rotationGracePeriod": "40s" }))?;
    orders.spec.listeners.service.type_ = ServiceType::NodePort;
    orders.spec.listeners.alternative_names = vec![machine_address(stage).await?];
    stage.declare(&orders).await?;
    stage.declare(&samples::table("default", "orders")).await?;
    stage.await_ready("orders", "default").await?;
    for name in ["writer", "second"] {
        let spec = json!({ "cluster": "orders", "grants": [{ "rights": ["Read", "Write"] }] });
        stage.declare(&KVUser::new(name, serde_json::from_value(spec)?)).await?;
        stage.await_condition::<KVUser>(name, "Ready", "True").await?;
    }
    let writer = stage.start_checker_as(Some("writer"), "orders", "default").await?;
    writer.await_first_write().await?;
    stage.await_settled("orders").await?;

    let pods = stage.pod_uids("orders").await?;
    rotate(stage).await?;
    ensure!(stage.pod_uids("orders").await? == pods, "the rotation restarted nodes");
    writer.await_more_writes(300).await?;
    stage.record("writes", writer.finish_without_failures().await?.report.acknowledged);

    delete_secret(stage).await?;
    delete_user_without_cluster(stage, &orders).await
}

async fn rotate(stage: &mut Stage) -> anyhow::Result<()> {
    let secrets = stage.api::<Secret>();
    let old = secrets.get("writer-trilith").await?;
    let old_peers = entry(&secrets.get("orders-peers-tls").await?, "ca.crt")?;
    let began = Instant::now();
    stage.patch::<KVUser>("writer", &annotations(json!({ ROTATE_PASSWORD: "1" }))).await?;
    stage
        .patch::<KVCluster>("orders", &annotations(json!({ ROTATE_CLIENTS_CA: "1", ROTATE_PEERS_CA: "1" })))
        .await?;
    let expiry = |user: &KVUser| user.status.clone()?.previous_password_expires_at;
    let has_expiry = |user: &KVUser| expiry(user).context("the status has no time");
    stage.await_check("the previous password will expire", "writer", has_expiry).await?;
    connect(stage, &old).await?.success().context("the previous Secret must work in the grace period")?;

    let mut polls = tokio::time::interval(POLL_INTERVAL);
    let new = loop {
        polls.tick().await;
        let current = secrets.get("writer-trilith").await?;
        ensure!(current.uid() == old.uid(), "the Secret was deleted");
        connect(stage, &current).await?.success().context("a new connection has failed")?;
        // Kubernetes updates the files of a changed pod at once, and others only after this grace period.
        let refresh = (began.elapsed().as_secs() / 5).to_string();
        stage.patch::<Pod>("writer", &annotations(json!({ "refresh": refresh }))).await?;
        let rotation =
            stage.api::<KVCluster>().get("orders").await?.status.and_then(|status| status.ca_rotation);
        let are_old_valid = [
            expiry(&stage.api::<KVUser>().get("writer").await?).is_some(),
            entry(&current, "ca.crt")?.contains(&entry(&old, "ca.crt")?),
            entry(&secrets.get("orders-peers-tls").await?, "ca.crt")?.contains(&old_peers),
        ];
        if rotation.is_none() && !are_old_valid.contains(&true) {
            break current;
        }
        ensure!(began.elapsed() < e2e::TIMEOUT, "the rotation does not end: {rotation:?}, {are_old_valid:?}");
    };
    stage.record_since("rotation with a grace period of 40 s", began);

    for (key, error) in [("password", "secret is wrong"), ("ca.crt", "use the current ca.crt")] {
        let mut mixed = new.clone();
        let previous = old.data.clone().unwrap_or_default().remove_entry(key);
        mixed.data.get_or_insert_default().extend(previous);
        connect(stage, &mixed).await?.failed_with(1, error)?;
    }
    stage.log("the old password and the old CA are rejected");
    Ok(())
}

async fn delete_secret(stage: &mut Stage) -> anyhow::Result<()> {
    let began = Instant::now();
    stage.delete::<Secret>("second-trilith").await?;
    await_access(stage, "second-trilith").await?;
    stage.record_since("deleted Secret returned after", began);
    ensure!(began.elapsed() < MAX_TIME_WITHOUT_SECRET, "the Secret was missing for {:?}", began.elapsed());
    Ok(())
}

async fn delete_user_without_cluster(stage: &Stage, orders: &KVCluster) -> anyhow::Result<()> {
    let second = stage.api::<Secret>().get("second-trilith").await?;
    stage.kubectl_trilith(&["user", "create", "by-hand", "--role", "reader"]).await?.success()?;
    let pods = stage.pods("orders").await?;
    stage.delete::<KVCluster>("orders").await?;
    for pod in pods {
        stage.await_gone::<Pod>(&pod.name_any()).await?;
    }
    stage.delete::<KVUser>("second").await?;
    stage.await_gone::<KVUser>("second").await?;

    stage.declare(orders).await?;
    stage.await_condition::<KVCluster>("orders", "Ready", "True").await?;
    await_access(stage, "writer-trilith").await?;
    until_every("the user without a KVUser is rejected", POLL_INTERVAL, async || {
        connect(stage, &second).await?.failed_with(1, "secret is wrong")
    })
    .await?;
    let users = stage.kubectl_trilith(&["user", "list"]).await?.success()?;
    let has = |name: &str| users.lines().any(|line| line.split_whitespace().next() == Some(name));
    ensure!(has("by-hand") && !has("second"), "the cluster has these users: {users}");
    Ok(())
}

async fn await_access(stage: &Stage, secret: &str) -> anyhow::Result<()> {
    until_every(&format!("{secret} gives access"), POLL_INTERVAL, async || {
        connect(stage, &stage.api::<Secret>().get(secret).await?).await?.success().map(drop)
    })
    .await
}

/// Opens a new connection with the files of this Secret, and authenticates.
async fn connect(stage: &Stage, secret: &Secret) -> anyhow::Result<CommandResult> {
    ExternalClient::find(stage, secret).await?.run(&["user", "whoami"]).await
}

fn entry(secret: &Secret, key: &str) -> anyhow::Result<String> {
    let value = secret.data.as_ref().and_then(|data| data.get(key));
    Ok(String::from_utf8(value.with_context(|| format!("the Secret has no {key}"))?.0.clone())?)
}

fn annotations(annotations: Value) -> Value {
    json!({ "metadata": { "annotations": annotations } })
}
