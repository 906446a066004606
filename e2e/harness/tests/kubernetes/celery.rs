//! Scenario 33. The files of `examples/celery` run jobs with TLS and a user, also after storage pods were
//! deleted. Then a client without TLS is admitted.

use anyhow::{Context as _, ensure};
use crds::{KVCluster, KVUser};
use e2e::kubernetes::{Stage, pods};
use e2e::until;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt as _;
use kube::api::ListParams;
use serde_json::json;

const TRILITH: &str = include_str!("../../../../examples/celery/trilith.yaml");
const WORKER: &str = include_str!("../../../../examples/celery/worker.yaml");
const CLUSTER: &str = "jobs";

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    stage.ensure_operator().await?;
    stage.apply(TRILITH).await?;
    stage.await_ready(CLUSTER, "default").await?;
    stage.await_condition::<KVUser>("celery", "Ready", "True").await?;
    stage.await_condition::<KVCluster>(CLUSTER, "Secure", "True").await?;
    let image = stage.kube.image("trilith-celery", "dev");
    stage.apply(&WORKER.replace("local.test/trilith-celery:dev", &image)).await?;
    stage.kubectl("rollout status deployment/celery").await?;
    let version = python(stage, "--version").await?;
    ensure!(version.starts_with("Python 3.15."), "the image has {version}");
    run_job(stage).await?;
    stage.log("a job is done");

    // The Service chooses the node of each connection. After all pods, each connection was broken.
    for pod in stage.pods(CLUSTER).await? {
        let name = pod.name_any();
        stage.await_min_available(CLUSTER, 2).await?;
        stage.delete::<Pod>(&name).await?;
        pods::await_replacement(&stage.kube.client, &stage.namespace, &name, pod.uid().as_deref()).await?;
        run_job(stage).await?;
        stage.log(format_args!("a job is done after the deletion of {name}"));
    }
    let workers = stage.api::<Pod>().list(&ListParams::default().labels("app=celery")).await?;
    let restarts: Vec<i32> = workers.iter().map(pods::restarts).collect();
    ensure!(restarts == [0], "the workers have {restarts:?} restarts");

    allow_plaintext(stage).await?;
    // A worker stops slowly without its broker.
    stage.delete::<Deployment>("celery").await
}

async fn allow_plaintext(stage: &Stage) -> anyhow::Result<()> {
    let security = json!({ "mode": "Required", "plaintextClients": "Enabled" });
    stage.patch::<KVCluster>(CLUSTER, &json!({ "spec": { "security": security } })).await?;
    stage.await_reason::<KVCluster>(CLUSTER, ("Secure", "True", "PlaintextClients", "without TLS")).await?;
    let uri = until("the Secret has a URI without TLS", async || {
        let mut data = stage.api::<Secret>().get("celery-trilith").await?.data.unwrap_or_default();
        Ok(String::from_utf8(data.remove("plaintext-redis-uri").context("the key is missing")?.0)?)
    })
    .await?;
    let user =
        python(stage, &format!("-c print(__import__('redis').from_url('{uri}').acl_whoami())")).await?;
    ensure!(user == "celery", "a client without TLS is {user:?}");
    stage.log("a client authenticates without TLS");
    Ok(())
}

async fn run_job(stage: &Stage) -> anyhow::Result<()> {
    let sum = python(stage, "tasks.py 2 3").await?;
    ensure!(sum == "5", "the result of the job is {sum:?}");
    Ok(())
}

/// Runs Python in the pod of the worker, and returns its output.
async fn python(stage: &Stage, arguments: &str) -> anyhow::Result<String> {
    let output = stage.kubectl(&format!("exec deployment/celery -- python {arguments}")).await?;
    Ok(output.trim().to_owned())
}
