//! Scenario 29. A team in another namespace gets the Secret of its user only with the consent of both sides,
//! and has only the rights that the owner of the cluster declares. A client outside of Kubernetes connects
//! through a `NodePort` with TLS, once the certificate has the name that it uses.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use crds::annotations::COPY_OF;
use crds::cluster::ServiceType;
use crds::{KVCluster, KVUser};
use e2e::commands;
use e2e::curl::curl;
use e2e::kubernetes::{Stage, chart, pods, samples};
use e2e::until::until_every;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use super::outside::ExternalClient;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const LOAD_BALANCER: &str = "balancer.example.test";

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    stage.ensure_operator().await?;
    let mut orders = samples::cluster("orders", 3);
    orders.spec.security = crds::cluster::Security::default();
    orders.spec.listeners.service.type_ = ServiceType::NodePort;
    stage.declare(&orders).await?;
    stage.declare(&samples::table("default", "orders")).await?;
    stage.await_ready("orders", "default").await?;

    let team = Stage::start(stage.kube.clone(), "team").await?;
    let outcome = serve(stage, &team).await;
    outcome.and(team.delete_namespace().await)
}

async fn serve(stage: &mut Stage, team: &Stage) -> anyhow::Result<()> {
    let copy = share_password(stage, team).await?;
    share_with_service_account(stage, team).await?;
    let outside = ExternalClient::find(stage, &copy).await?;
    connect_from_outside(stage, &outside).await?;

    let withdrawn = json!({ "spec": { "secret": { "copyTo": null } } });
    let rejection =
        stage.patch::<KVUser>("invoices", &withdrawn).await.err().context("copyTo was removed")?;
    ensure!(format!("{rejection:#}").contains("delete the KVUser"), "{rejection:#}");
    stage.delete::<KVUser>("invoices").await?;
    until_every("the password of the team is rejected", POLL_INTERVAL, async || {
        outside.get().await?.failed_with(1, "secret")
    })
    .await?;
    stage.delete::<KVCluster>("orders").await?;
    stage.await_reason::<KVUser>("reports", ("Ready", "False", "ClusterNotFound", "")).await
}

/// Returns the copy of the Secret in the team's namespace.
async fn share_password(stage: &Stage, team: &Stage) -> anyhow::Result<Secret> {
    team.declare(&empty_secret("invoices", None)?).await?;
    let grants = json!([{ "table": "default", "prefix": "invoice/", "rights": ["Read", "Write"] }]);
    let secret = json!({ "copyTo": team.namespace, "labels": { "team": "billing" } });
    stage
        .declare(&user("invoices", json!({ "cluster": "orders", "grants": grants, "secret": secret }))?)
        .await?;
    stage.await_reason::<KVUser>("invoices", ("Ready", "False", "CopyNotAccepted", COPY_OF)).await?;
    ensure!(team.api::<Secret>().get("invoices-trilith").await?.data.is_none(), "the team did not accept it");

    // The team asks for more than the owner has given it.
    team.declare(&empty_secret("admin", Some(stage))?).await?;
    let admin = user("admin", json!({ "cluster": "orders", "grants": [{ "rights": ["Admin"] }] }))?;
    stage.declare(&admin).await?;
    team.declare(&admin).await?;
    stage.await_condition::<KVUser>("admin", "Ready", "True").await?;
    team.await_reason::<KVUser>("admin", ("Ready", "False", "ClusterNotFound", "")).await?;
    ensure!(team.api::<Secret>().get("admin-trilith").await?.data.is_none(), "the team has another Secret");

    team.declare(&empty_secret("invoices", Some(stage))?).await?;
    stage.await_condition::<KVUser>("invoices", "Ready", "True").await?;
    let mounted = json!([{ "secret": { "name": "invoices-trilith" } }]);
    let refusal =
        run_pod(team, "invoices", &mounted, [&["put", "invoice/1", "paid"], &["put", "order/1", "x"]]);
    ensure!(refusal.await?.contains("has no right"), "the team wrote outside of its prefix");
    stage.log("the team has its password, and no other rights or Secrets");

    let has_label = |secret: &Secret| secret.labels().contains_key("team");
    ensure!(has_label(&stage.api::<Secret>().get("invoices-trilith").await?), "the Secret has no label");
    stage.patch::<KVUser>("invoices", &json!({ "spec": { "secret": { "labels": null } } })).await?;
    let is_removed = |secret: &Secret| (!has_label(secret)).then_some(()).context("it still has it");
    stage.await_check("the label is removed", "invoices-trilith", is_removed).await?;
    Ok(team.api::<Secret>().get("invoices-trilith").await?)
}

async fn share_with_service_account(stage: &Stage, team: &Stage) -> anyhow::Result<()> {
    team.declare(&empty_secret("reports", Some(stage))?).await?;
    let spec = json!({
        "cluster": "orders",
        "grants": [{ "rights": ["Read"] }],
        "authentication": { "serviceAccounts": [format!("{}/default", team.namespace)] },
        "secret": { "copyTo": team.namespace },
    });
    stage.declare(&user("reports", spec)?).await?;
    stage.await_condition::<KVUser>("reports", "Ready", "True").await?;
    let token = json!({ "path": "password", "audience": format!("trilith/{}/orders", stage.namespace) });
    let mounted = json!([{ "serviceAccountToken": token }, { "secret": { "name": "reports-trilith" } }]);
    let refusal = run_pod(team, "reports", &mounted, [&["get", "invoice/1"], &["put", "invoice/1", "x"]]);
    ensure!(refusal.await?.contains("has no right"), "a reader wrote");
    stage.log("a pod of the team reads with the token of its ServiceAccount");
    Ok(())
}

async fn connect_from_outside(stage: &mut Stage, outside: &ExternalClient) -> anyhow::Result<()> {
    let before = stage.pod_uids("orders").await?;
    let rejected = outside.get().await?;
    rejected.failed_with(1, "not valid for name")?;
    rejected.failed_with(1, "spec.listeners.alternativeNames")?;
    let began = Instant::now();
    declare_names(stage, &[&outside.address]).await?;
    until_every("the client connects to the address of a machine", POLL_INTERVAL, async || {
        let value = outside.get().await?.success()?;
        ensure!(value.trim() == "paid", "it has read {value:?}");
        Ok(())
    })
    .await?;
    stage.record_since("certificate with another address served after", began);

    // The test cluster has no controller for load balancers, which would write this status.
    let balanced = json!({ "spec": { "listeners": { "service": { "type": "LoadBalancer" } } } });
    stage.patch::<KVCluster>("orders", &balanced).await?;
    let ingress = json!({ "status": { "loadBalancer": { "ingress": [{ "hostname": LOAD_BALANCER }] } } });
    until_every("the certificate has the name of the load balancer", POLL_INTERVAL, async || {
        stage
            .api::<Service>()
            .patch_status("orders", &PatchParams::default(), &Patch::Merge(&ingress))
            .await?;
        outside.rest_status(LOAD_BALANCER).await
    })
    .await?;
    ensure!(stage.pod_uids("orders").await? == before, "other addresses restarted nodes");

    declare_names(stage, &[&outside.address, "kv.example.test"]).await?;
    stage.await_restarted("orders", &before).await?;
    stage.await_settled("orders").await?;
    let status = outside.rest_status("kv.example.test").await?;
    ensure!(status == 200, "REST responds to a declared name with {status}");
    Ok(())
}

impl ExternalClient {
    async fn get(&self) -> anyhow::Result<commands::CommandResult> {
        self.run(&["get", "invoice/1"]).await
    }

    /// Reads by REST under a host name. Fails if the certificate does not have it.
    async fn rest_status(&self, host: &str) -> anyhow::Result<u16> {
        let authority = self.folder.path().join("ca.crt").display().to_string();
        let login = format!("invoices:{}", std::fs::read_to_string(self.folder.path().join("password"))?);
        let resolved = format!("{host}:{}:{}", self.http_port, self.address);
        let url = format!("https://{host}:{}/api/v1/kv/invoice%2F1", self.http_port);
        Ok(curl(&["--cacert", &authority, "--user", &login, "--resolve", &resolved, &url]).await?.status)
    }
}

async fn declare_names(stage: &Stage, names: &[&str]) -> anyhow::Result<()> {
    stage
        .patch::<KVCluster>("orders", &json!({ "spec": { "listeners": { "alternativeNames": names } } }))
        .await
}

fn user(name: &str, spec: Value) -> anyhow::Result<KVUser> {
    Ok(KVUser::new(name, serde_json::from_value(spec)?))
}

/// A Secret of the team. It accepts the copy of a user in the namespace of `owner`, if one is given.
fn empty_secret(user: &str, owner: Option<&Stage>) -> anyhow::Result<Secret> {
    let annotations = owner.map(|owner| json!({ COPY_OF: format!("{}/{user}", owner.namespace) }));
    let metadata = json!({ "name": format!("{user}-trilith"), "annotations": annotations });
    Ok(serde_json::from_value(json!({ "metadata": metadata }))?)
}

/// Runs two commands as a user, with these sources of its files. The first one must succeed. Returns the
/// error of the second one.
async fn run_pod(
    team: &Stage,
    user: &str,
    sources: &Value,
    commands: [&[&str]; 2],
) -> anyhow::Result<String> {
    let endpoint = json!({ "secretKeyRef": { "name": format!("{user}-trilith"), "key": "endpoint" } });
    let container = |name: &str, arguments: &[&str]| {
        json!({
            "name": name,
            "image": team.kube.image("trilith", chart::TAG),
            "args": arguments,
            "env": [
                { "name": "TRILITH_ENDPOINT", "valueFrom": endpoint },
                { "name": "TRILITH_USER_FOLDER", "value": "/user" },
            ],
            "volumeMounts": [{ "name": "user", "mountPath": "/user", "readOnly": true }],
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } },
        })
    };
    let pod: Pod = serde_json::from_value(json!({
        "metadata": { "name": user },
        "spec": {
            "restartPolicy": "Never",
            "securityContext": {
                "runAsNonRoot": true,
                "runAsUser": 10001,
                "fsGroup": 10001,
                "seccompProfile": { "type": "RuntimeDefault" },
            },
            "containers": [container("allowed", commands[0]), container("refused", commands[1])],
            "volumes": [{ "name": "user", "projected": { "sources": sources } }],
        },
    }))?;
    team.declare(&pod).await?;
    // Kubernetes lists the containers by name.
    let ended = team.await_check("both containers have ended", user, |pod: &Pod| {
        <[_; 2]>::try_from(pods::terminations(pod).cloned().collect::<Vec<_>>()).ok().context("they have not")
    });
    let [allowed, refused] = ended.await?;
    ensure!(allowed.exit_code == 0, "{:?} has failed: {:?}", commands[0], allowed.message);
    Ok(refused.message.unwrap_or_default())
}
