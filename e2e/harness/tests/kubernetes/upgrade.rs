//! An earlier revision is upgraded to the working tree, under load and with TLS and backups: the operator and
//! the nodes, both back again, forward again, and then the cluster version. No request may fail, and no write
//! may be lost. The backups of the earlier revision must be restored.
//!
//! It runs only on request: `make test-upgrade FROM=REVISION`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use crds::KVCluster;
use e2e::kubernetes::chart::{self, InstallOptions};
use e2e::kubernetes::{Stage, pods};
use e2e::programs;
use e2e::until::until_every;
use e2e::workload_checker::data_types::REDIS_CLIENTS;
use serde_json::{Value, json};

use crate::application::{Application, TABLES, Verdicts, start_store};
use crate::backup::CREDENTIALS;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Three updates of three nodes, and a refused one of one node.
const MAX_RESTARTS: u64 = 10;

/// The images and the chart of a revision.
struct Release {
    tag: &'static str,
    chart: PathBuf,
    /// The version that its nodes report.
    version: String,
    /// The highest cluster version that they support.
    cluster_version: u32,
}

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let folder = std::env::var_os("TRILITH_E2E_PREVIOUS").context("run this with `make test-upgrade`")?;
    let old = Release::read(Path::new(&folder), "previous")?;
    let new = Release::read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."), chart::TAG)?;
    stage.record("cluster versions", format!("{} and {}", old.cluster_version, new.cluster_version));
    let upgraded = upgrade(stage, &old, &new).await;
    // Restore the expected operator and CRDs for the next scenarios, also after a failure.
    let restored = stage.ensure_operator().await;
    upgraded.and(restored)
}

async fn upgrade(stage: &mut Stage, old: &Release, new: &Release) -> anyhow::Result<()> {
    // A new installation does not replace the CRDs that an earlier one has left.
    old.kubectl_with_crds("apply")?;
    install(stage, old).await?;
    let store = start_store(stage).await?;
    let orders = json!({
        "apiVersion": "kv.trilith.dev/v1beta1",
        "kind": "KVCluster",
        "metadata": { "name": "orders" },
        "spec": {
            "image": old.node_image(stage),
            "pools": [{
                "name": "main",
                "replicas": 3,
                "storage": { "size": "1Gi" },
                "resources": { "requests": { "cpu": "50m", "memory": "512Mi" } },
            }],
            "listeners": { "redis": "Enabled" },
            "security": { "mode": "Required" },
            "backup": { "store": store.url(), "credentials": CREDENTIALS, "schedule": "* * * * *" },
            "updates": { "clusterVersion": "Keep" },
        },
    });
    stage.apply(&orders.to_string()).await?;
    let application = Application::start(stage).await?;
    let steps = Steps { stage, application: &application };
    steps.check("the earlier revision runs", old, old).await?;
    let old_backup = application.data_types.back_up().await?;

    steps.replace_operator(new, 1).await?;
    steps.check("the operator is upgraded", old, old).await?;
    steps.replace_nodes(new).await?;
    steps.check("the nodes are upgraded", new, old).await?;
    steps.replace_nodes(old).await?;
    steps.check("the nodes are downgraded", old, old).await?;
    steps.replace_operator(old, 2).await?;
    steps.check("the operator is downgraded", old, old).await?;
    steps.replace_operator(new, 3).await?;
    steps.replace_nodes(new).await?;
    steps.check("both are upgraded again", new, old).await?;
    steps.change(json!({ "updates": { "clusterVersion": "Auto" } })).await?;
    steps.check("the cluster version is that of the working tree", new, new).await?;
    if new.cluster_version > old.cluster_version {
        steps.attempt_downgrade(old, new).await?;
        steps.check("a downgrade was refused", new, new).await?;
    }
    steps.end_schedule().await?;

    let mut verdicts = Verdicts::default();
    let errors = application.stop(stage, &mut verdicts).await;
    let requests = check_requests(&application, &errors).await;
    verdicts.record(stage, "requests", requests);
    let continuous = restore_changes(stage, &application, &old_backup.backup).await;
    verdicts.record(stage, "restored changes", continuous);
    let restored = application.data_types.check_restore(&old_backup).await;
    verdicts.record(stage, "restored old backup", restored.map(|comparison| comparison.to_string()));
    verdicts.check()
}

impl Release {
    /// Reads what to expect from the sources, so that the wrong programs would be noticed.
    fn read(root: &Path, tag: &'static str) -> anyhow::Result<Self> {
        let value = |file: &str, name: &str| {
            let text = fs::read_to_string(root.join(file)).with_context(|| format!("cannot read {file}"))?;
            let value = text.lines().find_map(|line| line.strip_prefix(name));
            let value = value.with_context(|| format!("{file} has no {name}"))?;
            anyhow::Ok(value.trim_matches([' ', '"', ';']).to_owned())
        };
        let supported =
            value("storage-node/control/src/lib.rs", "pub const SUPPORTED_CLUSTER_VERSION: u32 =")?;
        let version = value("charts/trilith/Chart.yaml", "appVersion:")?;
        Ok(Self { tag, chart: root.join("charts/trilith"), version, cluster_version: supported.parse()? })
    }

    fn node_image(&self, stage: &Stage) -> String {
        stage.kube.image("trilith-node", self.tag)
    }

    fn kubectl_with_crds(&self, verb: &str) -> anyhow::Result<()> {
        let crds = self.chart.join("crds").display().to_string();
        let arguments = [verb, "--server-side", "--force-conflicts", "--filename", &crds];
        programs::run_blocking("kubectl", &arguments).map(drop)
    }
}

struct Steps<'a> {
    stage: &'a Stage,
    application: &'a Application,
}

impl Steps<'_> {
    /// Replaces the operator and the CRDs. No node may restart.
    async fn replace_operator(&self, release: &Release, number: u32) -> anyhow::Result<()> {
        let before = self.stage.pod_uids("orders").await?;
        install(self.stage, release).await?;
        // Only the new operator can apply this change, and it has checked the pods after that.
        let annotations = json!({ "operator": number.to_string() });
        self.change(json!({ "listeners": { "service": { "annotations": annotations } } })).await?;
        ensure!(self.stage.pod_uids("orders").await? == before, "nodes restarted with the operator");
        Ok(())
    }

    async fn replace_nodes(&self, release: &Release) -> anyhow::Result<()> {
        let before = self.stage.pod_uids("orders").await?;
        self.patch(json!({ "image": release.node_image(self.stage) })).await?;
        self.stage.await_restarted("orders", &before).await?;
        self.stage.await_settled("orders").await
    }

    /// The first node with the old release must refuse to start, and get the new one back.
    async fn attempt_downgrade(&self, old: &Release, new: &Release) -> anyhow::Result<()> {
        let stage = self.stage;
        let before = self.stage.pod_uids("orders").await?;
        self.patch(json!({ "image": old.node_image(stage), "updates": { "timeout": "45s" } })).await?;
        let reason = format!("needs cluster version {}", new.cluster_version);
        stage
            .await_reason::<KVCluster>("orders", ("Degraded", "True", "RolledBack", reason.as_str()))
            .await?;
        let image = new.node_image(stage);
        until_every("the pod has the new release again", POLL_INTERVAL, async || {
            let pods = stage.pods("orders").await?;
            let ready =
                pods.iter().filter(|pod| pods::is_ready(pod) && pods::image(pod) == Some(image.as_str()));
            ensure!(ready.count() == 3, "not all pods are ready with {image}");
            Ok(())
        })
        .await?;
        self.change(json!({ "image": image, "updates": { "timeout": "10m" } })).await?;
        let after = stage.pod_uids("orders").await?;
        let replaced = after.iter().filter(|(name, uid)| before.get(*name) != Some(*uid)).count();
        ensure!(replaced == 1, "the downgrade replaced {replaced} pods");
        Ok(())
    }

    /// Waits for the next scheduled backup, and removes the schedule.
    async fn end_schedule(&self) -> anyhow::Result<()> {
        let before = backups(self.stage).await?;
        until_every("a scheduled backup is complete", POLL_INTERVAL * 3, async || {
            let now = backups(self.stage).await?;
            ensure!(now.iter().any(|id| !before.contains(id) && !id.ends_with("-auto")), "there are {now:?}");
            Ok(())
        })
        .await?;
        self.stage.await_condition::<KVCluster>("orders", "BackedUp", "True").await?;
        self.change(json!({ "backup": { "schedule": null } })).await
    }

    /// Checks which release the nodes run, whose cluster version is active, and that the loads continue.
    async fn check(&self, step: &str, running: &Release, active: &Release) -> anyhow::Result<()> {
        let image = running.node_image(self.stage);
        for pod in self.stage.pods("orders").await? {
            ensure!(pods::image(&pod) == Some(image.as_str()), "{step}: a pod has {:?}", pods::image(&pod));
            ensure!(pods::restarts(&pod) == 0, "{step}: a node has crashed");
        }
        until_every(step, POLL_INTERVAL, async || {
            let cluster = self.application.checker.cluster().await?;
            let expected = cluster.nodes.iter().filter(|node| {
                node.alive
                    && node.version == running.version
                    && node.supports_version == running.cluster_version
            });
            ensure!(expected.count() == 3, "the nodes are {:?}", cluster.nodes);
            let status = self.stage.api::<KVCluster>().get("orders").await?.status.unwrap_or_default();
            let versions = (cluster.cluster_version, status.cluster_version);
            ensure!(
                versions == (active.cluster_version, Some(i64::from(active.cluster_version))),
                "the nodes and the status have the cluster versions {versions:?}"
            );
            Ok(())
        })
        .await?;
        self.stage.log(format_args!("{step}: {image} with cluster version {}", active.cluster_version));
        self.application.await_more_writes(self.stage).await
    }

    async fn change(&self, spec: Value) -> anyhow::Result<()> {
        self.patch(spec).await?;
        self.stage.await_settled("orders").await
    }

    async fn patch(&self, spec: Value) -> anyhow::Result<()> {
        self.stage.patch::<KVCluster>("orders", &json!({ "spec": spec })).await
    }
}

/// Runs `helm upgrade` with the chart of a release, and checks that its operator and CRDs are in use.
async fn install(stage: &Stage, release: &Release) -> anyhow::Result<()> {
    let values = vec![format!("image.tag={}", release.tag)];
    let folder = Some(release.chart.clone());
    chart::install(&stage.kube, &InstallOptions { values, folder, ..InstallOptions::default() }).await?;
    let operator = stage.kube.operator_pod().await?;
    let expected = stage.kube.image("trilith-operator", release.tag);
    ensure!(
        pods::image(&operator) == Some(expected.as_str()),
        "the operator is {:?}",
        pods::image(&operator)
    );
    release.kubectl_with_crds("diff").context("the installed CRDs differ from those of the chart")
}

/// No request may fail. A Redis client may only lose its connection when its node stops.
async fn check_requests(application: &Application, errors: &[String]) -> anyhow::Result<String> {
    ensure!(errors.is_empty(), "requests failed: {}", errors.join("\n  "));
    let reconnects = application.data_types.report().await?.reconnects;
    ensure!(reconnects <= MAX_RESTARTS * REDIS_CLIENTS, "Redis clients lost {reconnects} connections");
    Ok("none failed".to_owned())
}

/// Restores the present state from a backup of the old release, and all changes since.
async fn restore_changes(stage: &Stage, application: &Application, backup: &str) -> anyhow::Result<String> {
    let present = application.data_types.present_state(&TABLES).await?;
    // A restore would begin with the newest backup.
    for id in backups(stage).await?.iter().filter(|id| *id != backup) {
        stage.kubectl_trilith(&["backup", "delete", id]).await?.success()?;
    }
    let comparison = application.data_types.check_restore(&present).await?;
    let used = &comparison.backups;
    ensure!(used.iter().all(|id| id == backup), "the restore began with {used:?}, not with {backup}");
    Ok(comparison.to_string())
}

/// The ids of all complete backups.
async fn backups(stage: &Stage) -> anyhow::Result<Vec<String>> {
    let output = stage.kubectl_trilith(&["backup", "list", "-o", "json"]).await?.success()?;
    let list: Value = serde_json::from_str(&output)?;
    let backups = list["backups"].as_array().context("the output has no backups")?;
    Ok(backups.iter().filter_map(|backup| backup["id"].as_str()).map(str::to_owned).collect())
}
