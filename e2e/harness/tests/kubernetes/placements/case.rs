//! The cluster of one case, and what must hold for it. This reads the pods and claims themselves, and asks the
//! nodes.

use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use crds::annotations::NODE_ID;
use crds::{KVCluster, KVTable};
use e2e::kubernetes::conditions::HasConditions as _;
use e2e::kubernetes::{Stage, pods, samples};
use e2e::until::until_every;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use serde_json::json;

use super::event::Event;
use super::placement::Placement;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const VALUE: &str = "1234567";

pub struct Case {
    pub event: Event,
    pub placement: Placement,
    pub volumes: Volumes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Volumes {
    Local,
    Zonal,
}

impl Volumes {
    pub const ALL: [Self; 2] = [Self::Local, Self::Zonal];

    pub fn class(self) -> &'static str {
        match self {
            Self::Local => "standard",
            Self::Zonal => "zonal",
        }
    }
}

impl Case {
    /// Creates the cluster with a node on each old machine, and writes an item.
    pub async fn start(&self, stage: &Stage) -> anyhow::Result<()> {
        let name = self.name();
        self.declare(stage, &self.event.first_class(self.volumes), false).await?;
        stage.declare(&KVTable::new(&name, crds::KVTableSpec::of_cluster(&name))).await?;
        stage.await_ready(&name, &name).await?;
        until_every(&format!("{self}: each old machine has a node"), POLL_INTERVAL, async || {
            let machines = stage.machines_of(&name).await?;
            ensure!(machines.len() == 3 && stage.pods(&name).await?.len() == 3, "they run on {machines:?}");
            self.run_command(stage, &format!("put key {VALUE}")).await
        })
        .await?;
        stage.await_settled(&name).await
    }

    pub async fn declare(&self, stage: &Stage, class: &str, is_changed: bool) -> anyhow::Result<()> {
        let name = self.name();
        let mut cluster = samples::with_repair_delay(samples::cluster(&name, 3), "20s");
        cluster.spec.pools = vec![serde_json::from_value(self.placement.pool(&name, class, is_changed))?];
        stage.declare(&samples::deleting_claims(cluster)).await
    }

    pub async fn hibernate_and_start(&self, stage: &Stage) -> anyhow::Result<()> {
        let name = self.name();
        stage.patch::<KVCluster>(&name, &json!({ "spec": { "hibernate": "Enabled" } })).await?;
        self.await_no_pods(stage).await?;
        let claims = stage.claims(&name).await?;
        let kept = claims.iter().filter(|claim| claim.metadata.deletion_timestamp.is_none()).count();
        ensure!(kept >= 3, "the cluster hibernates with {kept} claims");
        stage.patch::<KVCluster>(&name, &json!({ "spec": { "hibernate": "Disabled" } })).await
    }

    /// Waits until a condition has this phrase.
    pub async fn await_advice(&self, stage: &Stage, phrase: &str) -> anyhow::Result<()> {
        let has_phrase = |cluster: &KVCluster| {
            let messages: Vec<&str> =
                cluster.conditions().iter().map(|found| found.message.as_str()).collect();
            ensure!(messages.iter().any(|message| message.contains(phrase)), "it says {messages:?}");
            Ok(())
        };
        stage.await_check(&format!("the status says {phrase:?}"), &self.name(), has_phrase).await
    }

    /// Waits until the cluster is fully replicated on machines where it can stay, and reads its item.
    pub async fn await_recovery(&self, stage: &Stage) -> anyhow::Result<()> {
        let name = self.name();
        let stranded = until_every("the cluster is fully replicated", POLL_INTERVAL, async || {
            let pods = stage.pods(&name).await?;
            let claims = stage.claims(&name).await?;
            if let Some(pod) = stranded_node(&pods, &claims).filter(|_| self.event.is_planned()) {
                return Ok(Some(pod));
            }
            let cluster = stage.api::<KVCluster>().get(&name).await?;
            let summary = cluster.status.as_ref().and_then(|status| status.summary.clone());
            let checks = self.check_objects(stage, &pods, &claims).and_then(|()| check_status(&cluster));
            checks.with_context(|| format!("the status is {:?}", summary.unwrap_or_default()))?;
            Ok(None)
        });
        if let Some(pod) = stranded.await? {
            anyhow::bail!("{pod} was stopped, but cannot be scheduled again");
        }
        let value = self.run_command(stage, "get key").await?;
        ensure!(value.contains(VALUE), "the item is {value:?}");
        Ok(())
    }

    pub async fn delete(&self, stage: &Stage) -> anyhow::Result<()> {
        let name = self.name();
        stage.delete::<KVTable>(&name).await?;
        stage.delete::<KVCluster>(&name).await?;
        until_every(&format!("{self}: the cluster is deleted"), POLL_INTERVAL, async || {
            stage
                .kubectl(&format!("delete pods --force --wait=false --selector={}", self.selector()))
                .await?;
            ensure!(stage.api::<KVCluster>().get_opt(&name).await?.is_none(), "it still exists");
            Ok(())
        })
        .await
    }

    pub fn selector(&self) -> String {
        format!("app.kubernetes.io/instance={}", self.name())
    }

    fn name(&self) -> String {
        format!("{}-{}", self.event, self.placement)
    }

    fn check_objects(
        &self,
        stage: &Stage,
        pods: &[Pod],
        claims: &[PersistentVolumeClaim],
    ) -> anyhow::Result<()> {
        let ready = pods.iter().filter(|pod| pods::is_ready(pod)).count();
        ensure!([ready, pods.len(), claims.len()] == [3; 3], "{ready} of {} pods are ready", pods.len());
        let mut machines: Vec<String> = pods.iter().map(pods::machine).collect::<Result<_, _>>()?;
        machines.sort();
        machines.dedup();
        let old = &stage.kube.machines[..3];
        let is_changed = self.event == Event::ChangedPlacement;
        let max_on_old = if is_changed { self.placement.max_on_old_machines() } else { 3 };
        ensure!(
            machines.len() == 3
                && !(self.event.hits_machine() && machines.contains(&old[1]))
                && machines.iter().filter(|machine| old.contains(machine)).count() <= max_on_old,
            "the nodes run on {machines:?}"
        );
        for claim in claims {
            let spec = serde_json::to_value(&claim.spec)?;
            let is_small = spec["resources"]["requests"]["storage"] == "1Gi";
            ensure!(claim.metadata.deletion_timestamp.is_none(), "{} is being deleted", claim.name_any());
            ensure!(
                spec["storageClassName"] == self.volumes.class(),
                "{} has the old class",
                claim.name_any()
            );
            ensure!(is_small || !is_changed, "{} has the old size", claim.name_any());
        }
        Ok(())
    }

    async fn await_no_pods(&self, stage: &Stage) -> anyhow::Result<()> {
        until_every("the cluster hibernates", POLL_INTERVAL, async || {
            let left = stage.pods(&self.name()).await?.len();
            ensure!(left == 0, "{left} pods are left");
            Ok(())
        })
        .await
    }

    /// Runs `trilith` with the table of the case, in one of its pods.
    async fn run_command(&self, stage: &Stage, arguments: &str) -> anyhow::Result<String> {
        let name = self.name();
        let pod = stage.pods(&name).await?.pop().context("there is no pod")?.name_any();
        stage.kubectl(&format!("exec {pod} -- trilith --table {name} {arguments}")).await
    }
}

fn check_status(cluster: &KVCluster) -> anyhow::Result<()> {
    e2e::kubernetes::conditions::is_settled(cluster)?;
    cluster.check_condition("FaultTolerant", "True")
}

/// A pod with the data of a node, for which the scheduler finds no machine.
fn stranded_node(pods: &[Pod], claims: &[PersistentVolumeClaim]) -> Option<String> {
    let is_unschedulable = |pod: &&Pod| {
        let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        conditions.any(|condition| condition.type_ == "PodScheduled" && condition.status == "False")
    };
    let has_data = |pod: &String| {
        claims
            .iter()
            .any(|claim| claim.name_any() == format!("data-{pod}") && claim.labels().contains_key(NODE_ID))
    };
    pods.iter().filter(is_unschedulable).map(Pod::name_any).find(has_data)
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let volumes = format!("{:?}", self.volumes).to_lowercase();
        write!(f, "{} {} {volumes}", self.event, self.placement)
    }
}
