//! Checks conditions in the status of resources.

use anyhow::{Context as _, ensure};
use crds::{KVBackup, KVCluster, KVTable, KVUser};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt as _;

/// A resource with conditions.
pub trait HasConditions {
    /// The kind, for messages.
    const KIND: &'static str;
    fn conditions(&self) -> &[Condition];
    /// The generation of the spec.
    fn generation(&self) -> i64;
    /// The observed generation of the status.
    fn observed_generation(&self) -> i64;

    /// The condition of a type. Fails while the status is older than the spec.
    fn condition(&self, type_: &str) -> anyhow::Result<&Condition> {
        ensure!(
            self.observed_generation() >= self.generation(),
            "the status is of generation {}, the spec of generation {}",
            self.observed_generation(),
            self.generation()
        );
        let found = self.conditions().iter().find(|condition| condition.type_ == type_);
        found.with_context(|| format!("there is no condition {type_}"))
    }

    /// Checks the status of a condition.
    fn check_condition(&self, type_: &str, status: &str) -> anyhow::Result<()> {
        let condition = self.condition(type_)?;
        ensure!(
            condition.status == status,
            "{type_} is {} ({}): {}",
            condition.status,
            condition.reason,
            condition.message
        );
        Ok(())
    }

    /// Checks the status, the reason, and the message of a condition.
    fn check_reason(&self, type_: &str, status: &str, reason: &str, phrase: &str) -> anyhow::Result<()> {
        self.check_condition(type_, status)?;
        let condition = self.condition(type_)?;
        ensure!(
            condition.reason == reason && condition.message.contains(phrase),
            "{type_} is {status}, but with reason {}: {}",
            condition.reason,
            condition.message
        );
        Ok(())
    }
}

macro_rules! has_conditions {
    ($($kind:ident),*) => {
        $(impl HasConditions for $kind {
            const KIND: &'static str = stringify!($kind);

            fn conditions(&self) -> &[Condition] {
                self.status.as_ref().map_or(&[], |status| &status.conditions)
            }

            fn generation(&self) -> i64 {
                self.metadata.generation.unwrap_or_default()
            }

            fn observed_generation(&self) -> i64 {
                self.status.as_ref().and_then(|status| status.observed_generation).unwrap_or_default()
            }
        })*
    };
}

has_conditions!(KVCluster, KVTable, KVUser, KVBackup);

/// Checks that a cluster matches its spec and no operation is in progress.
pub fn is_settled(cluster: &KVCluster) -> anyhow::Result<()> {
    cluster.check_condition("Ready", "True")?;
    cluster.check_condition("Degraded", "False")?;
    cluster.check_condition("Balanced", "True")?;
    let status = cluster.status.as_ref().context("the cluster has no status")?;
    ensure!(status.operation.is_none(), "an operation is in progress: {:?}", status.operation);
    let declared = cluster.nodes();
    let there: i32 = status.pools.iter().map(|pool| pool.replicas).sum();
    let updated: i32 = status.pools.iter().map(|pool| pool.updated).sum();
    ensure!(
        (there, updated) == (declared, declared),
        "{} has {there} pods, {updated} of them up to date, and {declared} are declared",
        cluster.name_any()
    );
    Ok(())
}
