//! Scenario 21. A cluster under load changes from `Open` over `Offered` to `Required` and back without a
//! restart. While security is required, an application without a user is locked out. One with a user has
//! no failed request, while the nodes get certificates of another CA, a node restarts and another one joins.
//! A pod reads with the token of its ServiceAccount, and cannot write. No acknowledged write is lost.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use crds::user::{Authentication, Grant, KVUserSpec, Right, UserSecret};
use crds::{KVCluster, KVUser};
use e2e::cluster::security::Certificates;
use e2e::kubernetes::{Stage, pods, samples};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Pod, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::PostParams;
use serde_json::json;

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let orders = samples::cluster("orders", 3);
    let checker = stage.start_cluster(&orders, &samples::table("default", "orders")).await?;
    checker.await_more_writes(300).await?;
    let before = stage.pod_uids("orders").await?;

    set_mode(stage, "Offered").await?;
    // The reason is `Altering` until the nodes have the declared mode.
    stage.await_reason::<KVCluster>("orders", ("Secure", "False", "Open", "")).await?;
    checker.await_more_writes(300).await?;
    stage.declare(&samples::table("private", "orders")).await?;
    declare_user(stage, "writer", vec![Right::Read, Right::Write], Vec::new()).await?;
    let writer = stage.start_checker_as(Some("writer"), "orders", "private").await?;
    writer.await_first_write().await?;
    set_mode(stage, "Required").await?;
    stage.await_condition::<KVCluster>("orders", "Secure", "True").await?;
    ensure!(stage.pod_uids("orders").await? == before, "the mode restarted nodes");
    declare_user(stage, "reader", vec![Right::Read], vec!["default".to_owned()]).await?;
    pods_use_their_tokens(stage).await?;
    let acknowledged = checker.report().await?.acknowledged;
    let began = Instant::now();
    replace_peer_certificates(stage).await?;
    stage.record_since("replacement of the CA between nodes", began);
    ensure!(stage.pod_uids("orders").await? == before, "new certificates restarted nodes");

    let restarted = stage.pod("orders-main-1-0").await?.metadata.uid;
    stage.delete::<Pod>("orders-main-1-0").await?;
    // The scheduler ignores a terminating pod, and could place the new one on the machine with its volume.
    pods::await_replacement(&stage.kube.client, &stage.namespace, "orders-main-1-0", restarted.as_deref())
        .await?;
    let pools = json!({ "pools": samples::cluster("orders", 4).spec.pools });
    stage.patch::<KVCluster>("orders", &json!({ "spec": pools })).await?;
    stage.await_settled("orders").await?;
    stage.log("a node restarted and another one joined over TLS");
    let now = checker.report().await?.acknowledged;
    ensure!(now == acknowledged, "{} writes were accepted without a user", now - acknowledged);
    writer.await_more_writes(300).await?;
    stage.record("writes with a user", writer.finish_without_failures().await?.report.acknowledged);

    set_mode(stage, "Open").await?;
    stage.await_condition::<KVCluster>("orders", "Secure", "False").await?;
    checker.await_more_writes(300).await?;
    stage.delete::<KVUser>("reader").await?;
    stage.await_gone::<KVUser>("reader").await?;
    stage.await_gone::<Secret>("reader-trilith").await?;
    let verdict = checker.finish().await?;
    stage.record("writes", verdict.report.acknowledged);
    Ok(())
}

async fn declare_user(
    stage: &Stage,
    name: &str,
    rights: Vec<Right>,
    service_accounts: Vec<String>,
) -> anyhow::Result<()> {
    let grants = vec![Grant { rights, ..Grant::default() }];
    let authentication = Authentication { service_accounts, ..Authentication::default() };
    let spec = KVUserSpec {
        cluster: "orders".to_owned(),
        grants,
        max_rate: None,
        authentication,
        secret: UserSecret::default(),
    };
    stage.declare(&KVUser::new(name, spec)).await?;
    stage.await_condition::<KVUser>(name, "Ready", "True").await
}

/// Runs a pod with the ServiceAccount of the user `reader`. One container reads, the other one writes.
async fn pods_use_their_tokens(stage: &Stage) -> anyhow::Result<()> {
    let node = stage.pod("orders-main-0-0").await?;
    let image = pods::image(&node).context("the node has no image")?;
    let container = |name: &str, arguments: &[&str]| {
        json!({
            "name": name,
            "image": image,
            "command": ["/usr/local/bin/trilith"],
            "args": arguments,
            "env": [
                { "name": "TRILITH_ENDPOINT", "value": format!("orders.{}.svc:7400", stage.namespace) },
                { "name": "TRILITH_USER_FOLDER", "value": "/user" },
            ],
            "volumeMounts": [{ "name": "user", "mountPath": "/user", "readOnly": true }],
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } },
        })
    };
    let token = json!({ "path": "password", "audience": format!("trilith/{}/orders", stage.namespace) });
    let sources = json!([{ "serviceAccountToken": token }, { "secret": { "name": "reader-trilith" } }]);
    let pod: Pod = serde_json::from_value(json!({
        "metadata": { "name": "reader" },
        "spec": {
            "restartPolicy": "Never",
            "automountServiceAccountToken": false,
            "securityContext": {
                "runAsNonRoot": true,
                "runAsUser": 10001,
                "fsGroup": 10001,
                "seccompProfile": { "type": "RuntimeDefault" },
            },
            "containers": [container("read", &["scan", "--limit", "1"]), container("write", &["put", "k", "v"])],
            "volumes": [{ "name": "user", "projected": { "sources": sources } }],
        },
    }))?;
    stage.api::<Pod>().create(&PostParams::default(), &pod).await?;
    let ended = stage.await_check("both containers have ended", "reader", |pod: &Pod| {
        let ended: Vec<_> = pods::terminations(pod).cloned().collect();
        ensure!(ended.len() == 2, "{} containers have ended", ended.len());
        Ok(ended)
    });
    let ended = ended.await?;
    let messages: Vec<_> = ended.iter().map(|end| end.message.clone().unwrap_or_default()).collect();
    ensure!(ended.iter().filter(|end| end.exit_code == 0).count() == 1, "the containers said {messages:?}");
    ensure!(messages.iter().any(|message| message.contains("has no right")), "they said {messages:?}");
    stage.log("a pod reads with the token of its ServiceAccount, and cannot write");
    stage.delete::<Pod>("reader").await
}

/// Lets the nodes use certificates of another CA among themselves.
async fn replace_peer_certificates(stage: &Stage) -> anyhow::Result<()> {
    let folder = Certificates::create().await?;
    let files = ["ca.crt", "tls.crt", "tls.key"].map(|name| {
        std::fs::read(folder.nodes().join("peers").join(name)).map(|text| (name.to_owned(), ByteString(text)))
    });
    let files: BTreeMap<_, _> = files.into_iter().collect::<Result<_, _>>()?;
    let metadata = ObjectMeta { name: Some("own".to_owned()), ..ObjectMeta::default() };
    stage.declare(&Secret { metadata, data: Some(files.clone()), ..Secret::default() }).await?;
    let certificates = json!({ "certificates": { "peers": "own" } });
    stage.patch::<KVCluster>("orders", &json!({ "spec": { "security": certificates } })).await?;
    let check = |secret: &Secret| {
        ensure!(secret.data.as_ref() == Some(&files), "the previous CA is still trusted");
        Ok(())
    };
    stage.await_check("only the new CA is trusted", "orders-peers-tls", check).await?;
    stage.log("the nodes have certificates of another CA");
    Ok(())
}

async fn set_mode(stage: &Stage, mode: &str) -> anyhow::Result<()> {
    stage.patch::<KVCluster>("orders", &json!({ "spec": { "security": { "mode": mode } } })).await
}
