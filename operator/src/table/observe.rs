//! Reads the state that decisions about a table are based on.

use std::collections::BTreeSet;

use crds::KVTable;
use crds::conditions::{ConditionType, Reason, find_condition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;
use placement::NodeId;
use proto::v1::{IndexStatus, KeyCount, KeyCounting, PartitionStatus, RestoreProgress, TableRestore};

use crate::cluster::last_valid;
use crate::cluster::plan::RESTORE_RETRY_SECONDS;
use crate::cluster::validate::is_being_restored;
use crate::context::Context;
use crate::dataplane::{TableView, stable_message, table_view};
use crate::reconciler::Pass;
use crate::runtime::status_metrics;

/// The observed state of a table.
#[expect(clippy::struct_excessive_bools, reason = "they are independent observations")]
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ObservedTable {
    /// The state of the table's cluster.
    pub cluster: Cluster,
    /// The table with this name, if the cluster responds and has one.
    pub table: Option<TableView>,
    /// The partitions of the table.
    pub partitions: Vec<PartitionStatus>,
    /// The indexes of the table, with their build progress.
    pub indexes: Vec<IndexStatus>,
    /// Set while the table is being restored from a backup.
    pub restore: Option<RestoreProgress>,
    /// Whether this restore has failed for good, and the next attempt is due.
    pub is_retry_due: bool,
    /// How the table was restored, if it is from a backup.
    pub restored: Option<TableRestore>,
    /// Whether the status has recorded a table of this resource.
    pub has_existed: bool,
    /// The value of `spec.restore` when the table last existed.
    pub used_restore: Option<crds::table::TableRestore>,
    /// The number of keys, if the status can show a new one.
    pub keys: Option<KeyCount>,
    /// The number of operations on the table.
    pub operations: u64,
    /// The nodes that the metadata leader can reach.
    pub alive: BTreeSet<NodeId>,
    /// All resources that declare a table with this name in this cluster, the oldest first.
    pub claimants: Vec<Claimant>,
    /// Whether the operator is paused for the table or its cluster.
    pub paused: bool,
    /// Whether the cluster is hibernated.
    pub hibernated: bool,
    /// Why the cluster is unavailable, so that it gets no new tables.
    pub unavailable: Option<String>,
}

/// A `KVTable` that declares a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claimant {
    /// The UID of the resource.
    pub uid: String,
    /// The name of the resource.
    pub name: String,
}

/// The state of a table's cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Cluster {
    /// There is no `KVCluster` with this name.
    #[default]
    Missing,
    /// The `KVCluster` is being deleted.
    Deleting,
    /// The cluster does not respond, for this reason.
    Unreachable(String),
    /// The cluster responds.
    Reachable,
}

/// A cluster counts as unavailable after this many seconds. For a moment, it is unavailable after
/// each creation of a table, until the new partitions have leaders.
const UNAVAILABLE_AFTER_SECONDS: i64 = 10;

/// Reads the state of a table. None: the cluster is available, but this operator has just started
/// and is not connected to it yet.
pub async fn observe(pass: &Pass<'_>, table: &KVTable) -> Option<ObservedTable> {
    let context = pass.context;
    let key = pass.cluster.clone();
    let now = pass.now;
    let mut observed = ObservedTable {
        claimants: claimants(context, table),
        paused: pass.is_paused,
        has_existed: table.status.as_ref().is_some_and(|status| status.table_id.is_some()),
        used_restore: table.status.as_ref().and_then(|status| status.observed_restore.clone()),
        ..ObservedTable::default()
    };
    let Some(cluster) = last_valid::cluster(context, &key) else { return Some(observed) };
    if cluster.metadata.deletion_timestamp.is_some() {
        observed.cluster = Cluster::Deleting;
        return Some(observed);
    }
    let status = cluster.status.as_ref();
    let condition = |type_| status.and_then(|status| find_condition(&status.conditions, type_));
    let ready = condition(ConditionType::Ready);
    let unready = ready.filter(|ready| ready.status != "True");
    let available = condition(ConditionType::Available);
    let serves = available.is_some_and(|available| available.status == "True");
    let since = |condition: &Condition| now.as_second() - condition.last_transition_time.0.as_second();
    observed.unavailable = available
        .filter(|available| !serves && since(available) >= UNAVAILABLE_AFTER_SECONDS)
        .map(|available| available.message.clone())
        .or_else(|| is_being_restored(&cluster).then(|| "it is being restored from a backup".to_owned()));
    let hibernated = cluster.spec.hibernate.is_enabled();
    observed.hibernated = hibernated;
    let why = match unready {
        _ if hibernated => "spec.hibernate is Enabled: all pods are stopped".to_owned(),
        Some(unready) => unready.message.clone(),
        None if ready.is_none() => "it has not been reconciled yet".to_owned(),
        None => "it was ready a moment ago".to_owned(),
    };
    // A new cluster does not have enough nodes for a table yet.
    let forming =
        ready.is_none() || unready.is_some_and(|unready| unready.reason == Reason::Bootstrapping.as_str());
    let connection = context.connections.get(&key);
    if connection.is_none() && serves && !forming && !hibernated {
        return None;
    }
    let Some(connection) = connection.filter(|_| !forming && !hibernated) else {
        observed.cluster = Cluster::Unreachable(why);
        return Some(observed);
    };
    let updated = table.status.as_ref().and_then(|status| status.metrics_updated_at.as_ref());
    let counting = match status_metrics::due_in(updated, now) {
        0 => KeyCounting::Quick,
        _ => KeyCounting::NotCounted,
    };
    // A list of all tables for each of them would keep the metadata leader busy.
    let response = async {
        let member = connection.member().await?;
        let described = member.describe_table(table.table_name(), counting).await?;
        Ok::<_, trilith_client::Error>((member, described))
    };
    let (member, described) = match response.await {
        Ok(response) => response,
        Err(error) => {
            tracing::debug!(table = table.name_any(), %error, "cannot describe the table");
            observed.cluster = Cluster::Unreachable(format!("{why}; {}", stable_message(&error)));
            return Some(observed);
        }
    };
    observed.cluster = Cluster::Reachable;
    observed.alive = member.alive();
    if let Some(described) = described {
        let entry = described.table.as_ref();
        let started_ms =
            entry.and_then(|entry| entry.restore.as_ref()).map_or(0, |restore| restore.started_ms);
        observed.is_retry_due = described.restore.as_ref().is_some_and(|progress| progress.is_permanent)
            && now.as_second() - (started_ms / 1000).cast_signed() >= RESTORE_RETRY_SECONDS;
        observed.restored = entry.and_then(|entry| entry.restored.clone());
        observed.table = described.table.map(table_view);
        observed.partitions = described.partitions;
        observed.indexes = described.indexes;
        observed.restore = described.restore;
        observed.keys = described.keys;
        observed.operations = described.operations;
    }
    Some(observed)
}

/// All resources that declare the same table. Resources that are being deleted still count.
/// Otherwise their successor would get a table that is about to be dropped.
fn claimants(context: &Context, table: &KVTable) -> Vec<Claimant> {
    let mut claimants: Vec<_> = context
        .caches
        .tables
        .state()
        .into_iter()
        .filter(|other| {
            other.namespace() == table.namespace()
                && other.spec.cluster == table.spec.cluster
                && other.table_name() == table.table_name()
        })
        .map(|other| {
            let created = other.creation_timestamp().map(|time| time.0);
            (created, other.uid().unwrap_or_default(), other.name_any())
        })
        .collect();
    claimants.sort();
    claimants.into_iter().map(|(_, uid, name)| Claimant { uid, name }).collect()
}
