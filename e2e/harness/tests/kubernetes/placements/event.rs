//! What happens to the clusters, and the advice that is followed if there is no room.

use std::fmt;

use e2e::kubernetes::{Stage, machines};
use serde_json::json;

use super::case::{Case, Volumes};
use super::machines::Machines;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    LostMachine,
    /// A machine is lost, and no other one accepts pods. The status must quote the scheduler.
    NoRoom,
    /// The containers keep running.
    HungKubelet,
    /// All claims are deleted while their pods run. Then the cluster hibernates, and starts again.
    DeletedClaims,
    /// The storage class is deleted, and then a machine is lost. The status must name the class.
    RetiredClass,
    Drain,
    ChangedPlacement,
}

impl Event {
    pub const ALL: [Self; 7] = [
        Self::LostMachine,
        Self::NoRoom,
        Self::HungKubelet,
        Self::DeletedClaims,
        Self::RetiredClass,
        Self::Drain,
        Self::ChangedPlacement,
    ];

    /// Whether all machines work, so that no node may be left without one.
    pub fn is_planned(self) -> bool {
        matches!(self, Self::DeletedClaims | Self::Drain | Self::ChangedPlacement)
    }

    /// Whether no node may stay on the machine that faults hit.
    pub fn hits_machine(self) -> bool {
        !matches!(self, Self::DeletedClaims | Self::ChangedPlacement)
    }

    /// The storage class with which a cluster begins.
    pub fn first_class(self, volumes: Volumes) -> String {
        let prefix = if self == Self::RetiredClass { "retired-" } else { "" };
        format!("{prefix}{}", volumes.class())
    }

    /// Creates what the clusters need.
    pub async fn prepare(self, stage: &Stage) -> anyhow::Result<()> {
        for volumes in Volumes::ALL.into_iter().filter(|_| self == Self::RetiredClass) {
            let usual = stage.kubectl(&format!("get storageclass {} --output=json", volumes.class())).await?;
            let mut class: serde_json::Value = serde_json::from_str(&usual)?;
            class["metadata"] = json!({ "name": self.first_class(volumes) });
            stage.apply(&class.to_string()).await?;
        }
        Ok(())
    }

    /// The part that all clusters share.
    pub async fn begin(self, stage: &Stage, machines: &Machines) -> anyhow::Result<()> {
        if self != Self::NoRoom {
            stage.kube.uncordon_all().await?;
        }
        if self == Self::RetiredClass {
            let classes = Volumes::ALL.map(|volumes| self.first_class(volumes));
            stage.kubectl(&format!("delete storageclass {}", classes.join(" "))).await?;
        }
        match self {
            Self::LostMachine | Self::NoRoom | Self::RetiredClass => {
                machines::kill(machines.victim()).await?;
            }
            Self::HungKubelet => {
                machines::hang_kubelet(machines.victim()).await?;
            }
            Self::DeletedClaims | Self::Drain | Self::ChangedPlacement => {}
        }
        Ok(())
    }

    /// The part for each cluster.
    pub async fn affect(self, stage: &Stage, case: &Case) -> anyhow::Result<()> {
        match self {
            Self::LostMachine | Self::HungKubelet | Self::Drain => Ok(()),
            Self::NoRoom => case.await_advice(stage, "node(s) were unschedulable").await,
            Self::DeletedClaims => {
                stage.kubectl(&format!("delete pvc --wait=false --selector={}", case.selector())).await?;
                case.hibernate_and_start(stage).await
            }
            Self::RetiredClass => {
                case.await_advice(stage, &self.first_class(case.volumes)).await?;
                case.declare(stage, case.volumes.class(), false).await
            }
            Self::ChangedPlacement => case.declare(stage, case.volumes.class(), true).await,
        }
    }

    /// The shared part that runs while the clusters recover.
    pub async fn end(self, stage: &Stage, machines: &Machines) -> anyhow::Result<()> {
        match self {
            Self::NoRoom => stage.kube.uncordon_all().await,
            Self::Drain => {
                let storage = "--pod-selector=app.kubernetes.io/component=storage";
                stage.kubectl(&format!("drain {} {storage}", machines.victim())).await.map(drop)
            }
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}
