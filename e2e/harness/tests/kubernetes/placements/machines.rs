//! Gives the machines the labels, taints, resources and other pods that placements refer to.

use anyhow::Context as _;
use e2e::kubernetes::Stage;
use serde_json::json;

/// The label of machines and of their neighbours: `old` or `new`.
pub const GENERATION: &str = "example.com/generation";
/// A label that all old machines share, while each new one has its own value.
pub const RACK: &str = "example.com/rack";
/// The taint of the old machines.
pub const TAINT: &str = "example.com/old";
/// An extended resource. Each machine has two, but the neighbour on an old machine uses one.
pub const SLOTS: &str = "example.com/slots";

pub struct Machines {
    pub old: Vec<String>,
    new: Vec<String>,
}

impl Machines {
    /// Also starts a pod of another application on each machine: its neighbour.
    pub async fn prepare(stage: &Stage) -> anyhow::Result<Self> {
        let six = stage.kube.machines.get(..6).context("this scenario needs six machines")?;
        let machines = Self { old: six[..3].to_vec(), new: six[3..].to_vec() };
        for machine in six {
            let is_old = machines.old.contains(machine);
            let generation = if is_old { "old" } else { "new" };
            let rack = if is_old { "old" } else { machine };
            stage
                .kubectl(&format!("label node {machine} --overwrite {GENERATION}={generation} {RACK}={rack}"))
                .await?;
            let slots = json!({ "status": { "capacity": { SLOTS: "2" }, "allocatable": { SLOTS: "2" } } });
            stage.kubectl(&format!("patch node {machine} --subresource=status --patch={slots}")).await?;
            stage.apply(&neighbour(machine, generation, u32::from(is_old))).await?;
        }
        stage
            .kubectl(&format!("taint nodes --overwrite --selector={GENERATION}=old {TAINT}:NoSchedule"))
            .await?;
        Ok(machines)
    }

    /// The machine that faults hit. The operator runs on the first one.
    pub fn victim(&self) -> &str {
        &self.old[1]
    }

    /// Ends all faults.
    pub async fn restore(&self, stage: &Stage) -> anyhow::Result<()> {
        stage.kube.restore_machine(self.victim()).await?;
        stage.kube.uncordon_all().await?;
        stage.kube.await_machine(self.victim(), true).await
    }

    /// Leaves the machines to other scenarios.
    pub async fn reset(&self, stage: &Stage) -> anyhow::Result<()> {
        stage.kubectl(&format!("taint nodes --selector={GENERATION}=old {TAINT}-")).await?;
        for machine in self.old.iter().chain(&self.new) {
            stage.kubectl(&format!("label node {machine} {GENERATION}- {RACK}-")).await?;
        }
        self.restore(stage).await
    }
}

fn neighbour(machine: &str, generation: &str, slots: u32) -> String {
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": format!("neighbour-{machine}"), "labels": { GENERATION: generation } },
        "spec": {
            "nodeSelector": { "kubernetes.io/hostname": machine },
            "tolerations": [{ "operator": "Exists" }],
            "securityContext": {
                "runAsNonRoot": true,
                "runAsUser": 10001,
                "seccompProfile": { "type": "RuntimeDefault" },
            },
            "containers": [{
                "name": "pause",
                "image": "local.test/pause:1",
                "resources": { "limits": { SLOTS: slots.to_string() } },
                "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } },
            }],
        },
    });
    pod.to_string()
}
