//! Scenario 34. The counters of `examples/grpc` use TLS, generated stubs, request ids and a service config. They run
//! through a rolling update, a scale-out and the loss of a leader's machine. Each fails at its first error, at a
//! wrong sum, and at a missing event.

use anyhow::{Context as _, ensure};
use crds::{KVCluster, KVUser};
use e2e::kubernetes::machines::{self, MachineResult};
use e2e::kubernetes::{Stage, pods, samples};
use e2e::until;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::json;

const CLUSTER: &str = "orders";
const USER: &str = "
apiVersion: kv.trilith.dev/v1beta1
kind: KVUser
metadata: {name: counter}
spec: {cluster: orders, grants: [{table: default, rights: [Read, Write]}]}";
const PROGRAMS: [(&str, [&str; 2]); 2] =
    [("go", ["/app/go", "counter"]), ("python", ["python", "/app/python/counter.py"])];

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let mut orders = samples::cluster(CLUSTER, 3);
    orders.spec.security = crds::cluster::Security::default();
    stage.ensure_operator().await?;
    stage.declare(&orders).await?;
    stage.declare(&samples::table("default", CLUSTER)).await?;
    stage.apply(USER).await?;
    stage.await_ready(CLUSTER, "default").await?;
    stage.await_condition::<KVUser>("counter", "Ready", "True").await?;
    stage.await_condition::<KVCluster>(CLUSTER, "Secure", "True").await?;
    for (language, command) in PROGRAMS {
        start_counter(stage, language, command).await?;
    }
    let pod = format!("{CLUSTER}-main-0-0");
    await_progress(stage, &pod).await?;

    let before = stage.pod_uids(CLUSTER).await?;
    orders.spec.image = Some(stage.kube.image("trilith-node", "next"));
    stage.declare(&orders).await?;
    stage.await_restarted(CLUSTER, &before).await?;
    stage.await_settled(CLUSTER).await?;
    await_progress(stage, &pod).await?;
    stage.log("all nodes were replaced");

    orders.spec.pools = vec![samples::pool("main", 5)];
    stage.declare(&orders).await?;
    stage.await_min_available(CLUSTER, 4).await?;
    stage.await_settled(CLUSTER).await?;
    await_progress(stage, &pod).await?;
    stage.log("two nodes were added");

    let (leader, machine, survivor) = choose_leader(stage, &pod).await?;
    ensure!(machines::kill(&machine).await? == MachineResult::Done, "{machine} cannot be killed");
    await_progress(stage, &survivor).await?;
    stage.log(format_args!("{machine} has lost power, with the leader {leader}"));

    trilith(stage, &survivor, "put stop 1").await?;
    for (language, _) in PROGRAMS {
        let phase = until("the counter exits", async || {
            let phase = phase(stage, language).await?;
            ensure!(phase != "Running", "it is running");
            Ok(phase)
        })
        .await?;
        let output = stage.kubectl(&format!("logs {language}")).await?;
        ensure!(phase == "Succeeded", "the counter in {language} has failed: {output}");
        stage.record(language, output.lines().last().unwrap_or_default());
    }
    stage.kube.restore_machine(&machine).await?;
    stage.kube.await_machine(&machine, true).await
}

async fn start_counter(stage: &Stage, language: &str, command: [&str; 2]) -> anyhow::Result<()> {
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": language },
        "spec": {
            "restartPolicy": "Never",
            "nodeSelector": { "kubernetes.io/hostname": stage.kube.stable_machine()? },
            "securityContext": { "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } },
            "containers": [{
                "name": "counter",
                "image": stage.kube.image("trilith-grpc", "dev"),
                "command": command,
                "env": [{ "name": "TRILITH_USER_FOLDER", "value": "/user" }],
                "volumeMounts": [{ "name": "user", "mountPath": "/user", "readOnly": true }],
                "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } },
            }],
            "volumes": [{ "name": "user", "secret": { "secretName": "counter-trilith" } }],
        },
    });
    stage.apply(&pod.to_string()).await
}

/// Waits until each counter of both programs has grown by 20.
async fn await_progress(stage: &Stage, pod: &str) -> anyhow::Result<()> {
    let read = async || -> anyhow::Result<Vec<u64>> {
        let items = trilith(stage, pod, "scan --prefix counters/").await?;
        let counts =
            items.lines().filter_map(|line| line.rsplit('\t').next()?.parse().ok()).collect::<Vec<_>>();
        ensure!(counts.len() == 16, "the counters are {items}");
        Ok(counts)
    };
    let mut first = None;
    until("the counters grow", async || {
        for (language, _) in PROGRAMS {
            if phase(stage, language).await? == "Failed" {
                return Ok(Err(anyhow::anyhow!(
                    "{language}: {}",
                    stage.kubectl(&format!("logs {language}")).await?
                )));
            }
        }
        let counts = read().await?;
        let first = first.get_or_insert_with(|| counts.clone());
        ensure!(
            first.iter().zip(&counts).all(|(first, now)| *now >= first + 20),
            "{first:?}, then {counts:?}"
        );
        Ok(Ok(()))
    })
    .await?
}

/// A leader of a partition that is alone on its machine, that machine, and another node.
async fn choose_leader(stage: &Stage, pod: &str) -> anyhow::Result<(String, String, String)> {
    let partitions = trilith(stage, pod, "cluster partitions --table default").await?;
    let leaders: Vec<&str> = partitions.lines().filter_map(|line| line.split_whitespace().nth(3)).collect();
    let mut nodes = Vec::new();
    for pod in stage.pods(CLUSTER).await? {
        nodes.push((pod.name_any(), pods::machine(&pod)?));
    }
    let stable = stage.kube.stable_machine()?;
    let is_alone = |machine: &str| nodes.iter().filter(|(_, other)| other == machine).count() == 1;
    let found = nodes
        .iter()
        .find(|(name, machine)| leaders.contains(&name.as_str()) && machine != stable && is_alone(machine));
    let (leader, machine) =
        found.with_context(|| format!("no leader is alone on its machine: {nodes:?}\n{partitions}"))?;
    let (survivor, _) = nodes.iter().find(|(name, _)| name != leader).context("there is only one node")?;
    Ok((leader.clone(), machine.clone(), survivor.clone()))
}

async fn phase(stage: &Stage, pod: &str) -> anyhow::Result<String> {
    Ok(stage.api::<Pod>().get(pod).await?.status.and_then(|status| status.phase).unwrap_or_default())
}

async fn trilith(stage: &Stage, pod: &str, arguments: &str) -> anyhow::Result<String> {
    stage.kubectl(&format!("exec {pod} -- trilith {arguments}")).await
}
