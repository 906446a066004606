//! The desired state of a cluster, reduced to what planning needs.
//!
//! It is derived from the validated spec in one place. So planning does not depend on Kubernetes types,
//! and its tests are easy to read.

use std::collections::BTreeMap;

use crds::cluster::{ClusterVersion, RebalanceMode, Retention, SecurityMode};
use placement::ClusterId;

use super::objects::{inputs, names};
use super::observed::Seat;
use super::validate::{Fence, RestoreSources, ValidCluster};
use super::windows::Windows;

/// The desired state of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Intent {
    /// The name of the `KVCluster`.
    pub name: String,
    /// The UID of the `KVCluster`. It is also the cluster's id, unless existing claims carry
    /// another id.
    pub uid: ClusterId,
    /// The pools, in the order of the spec.
    pub pools: Vec<PoolIntent>,
    /// The hash of the settings for the start of a pod.
    pub start: String,
    /// Whether the operator may only update the status.
    pub paused: bool,
    /// Whether all pods are stopped and the claims kept.
    pub hibernate: bool,
    /// How pods are restarted.
    pub update: UpdateIntent,
    /// The request to restart all pods. Each value is a new request.
    pub restarted_at: Option<String>,
    /// The nodes whose processes must not run.
    pub fence: Fence,
    /// Whether the cluster version is raised once every node supports a newer one.
    pub raises_version: bool,
    /// How nodes are replaced.
    pub repair: RepairIntent,
    /// How replicas and leaders are balanced.
    pub rebalance: RebalanceIntent,
    /// What happens to the claims of nodes that were removed.
    pub claims_when_scaled: Retention,
    /// How the nodes treat plain connections and anonymous clients.
    pub security: SecurityMode,
    /// Where the cluster gets its data from.
    pub restore: Option<RestoreSources>,
    /// The resource that declares the settings. The data plane rejects changes from elsewhere and
    /// names this resource.
    pub declared_in: String,
    /// The declared settings that nodes apply at runtime.
    pub settings: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolIntent {
    pub name: String,
    /// The number of nodes.
    pub replicas: u32,
    /// The hash of the inputs that need a restart.
    pub inputs: String,
    /// The size of each claim, in bytes.
    pub storage: u64,
    /// The size up to which claims grow if their volumes are full.
    pub max_storage: Option<u64>,
    /// The storage class of the claims. None: the default class.
    pub storage_class: Option<String>,
    pub attributes_class: Option<String>,
    /// Whether the operator spreads the pods. Otherwise, the spec has its own constraints.
    pub is_spread: bool,
    pub priority_class: Option<String>,
}

/// How pods are restarted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpdateIntent {
    /// Whether no pod may be restarted now.
    pub paused: bool,
    /// When pods that work may be restarted.
    pub windows: Windows,
    /// How long a restarted pod may take to become ready, in seconds.
    pub timeout: i64,
    /// Whether a pod may be restarted while its node has leaders.
    pub proceed_with_leaders: bool,
    /// Whether a restart may make partitions with one replica unavailable.
    pub allow_single_replica: bool,
}

/// How nodes are replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepairIntent {
    /// Whether nodes are replaced at all.
    pub enabled: bool,
    /// How long a node may not serve before it is replaced, in seconds.
    pub delay: u64,
}

/// How replicas and leaders are balanced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RebalanceIntent {
    /// How moves are started.
    pub mode: RebalanceMode,
    /// The maximum number of concurrent moves.
    pub concurrent: usize,
    /// The id of the approved plan.
    pub approved: Option<String>,
}

impl From<&ValidCluster> for Intent {
    fn from(cluster: &ValidCluster) -> Self {
        let pools = cluster.pools.iter().map(|pool| PoolIntent {
            name: pool.spec.name.clone(),
            replicas: pool.replicas,
            inputs: inputs::hash(cluster, pool),
            storage: pool.storage_bytes,
            max_storage: pool.max_storage_bytes,
            storage_class: pool.spec.storage.storage_class_name.clone(),
            attributes_class: pool.spec.storage.volume_attributes_class_name.clone(),
            is_spread: pool.spec.pod_template.spec.topology_spread_constraints.is_none(),
            priority_class: pool.spec.pod_template.spec.priority_class_name.clone(),
        });
        let repair = cluster.repair_after;
        Self {
            name: cluster.name.clone(),
            uid: cluster.uid,
            pools: pools.collect(),
            start: inputs::start_hash(cluster),
            paused: cluster.paused,
            hibernate: cluster.hibernate,
            update: UpdateIntent {
                paused: cluster.updates.paused,
                windows: cluster.updates.windows.clone(),
                timeout: i64::try_from(cluster.updates.timeout.as_secs()).unwrap_or(i64::MAX),
                proceed_with_leaders: cluster.updates.proceed_with_leaders,
                allow_single_replica: cluster.updates.allow_single_replica,
            },
            restarted_at: cluster.restarted_at.clone(),
            fence: cluster.fence.clone(),
            raises_version: cluster.updates.cluster_version == ClusterVersion::Auto,
            repair: RepairIntent { enabled: repair.is_some(), delay: repair.unwrap_or_default().as_secs() },
            rebalance: RebalanceIntent {
                mode: cluster.rebalance.mode,
                concurrent: cluster.rebalance.concurrent_moves as usize,
                approved: cluster.rebalance.approved_plan.clone(),
            },
            claims_when_scaled: cluster.claim_retention.when_scaled,
            security: cluster.security.mode,
            restore: cluster.restore.clone(),
            declared_in: format!("KVCluster {}/{}", cluster.namespace, cluster.name),
            settings: cluster.runtime_settings.clone(),
        }
    }
}

impl Intent {
    /// The pool with this name.
    pub fn pool(&self, name: &str) -> Option<&PoolIntent> {
        self.pools.iter().find(|pool| pool.name == name)
    }

    /// The declared number of nodes of a pool; 0 if the spec does not contain the pool.
    pub fn replicas(&self, pool: &str) -> u32 {
        self.pool(pool).map_or(0, |pool| pool.replicas)
    }

    /// The declared number of nodes.
    pub fn nodes(&self) -> u32 {
        self.pools.iter().map(|pool| pool.replicas).sum()
    }

    /// The seat of a node, from its name.
    pub fn seat_of(&self, name: &str) -> Option<Seat> {
        names::seat_of_pod(&self.name, name)
    }

    /// The name of the `StatefulSet` at a seat.
    pub fn set_name(&self, seat: &Seat) -> String {
        names::stateful_set(&self.name, &seat.pool, seat.ordinal)
    }

    /// The name of the pod and node at a seat.
    pub fn pod_name(&self, seat: &Seat) -> String {
        names::pod(&self.name, &seat.pool, seat.ordinal)
    }

    /// The name of a seat's claim, as the `StatefulSet` expects it.
    pub fn claim_name(&self, seat: &Seat) -> String {
        names::claim(&self.name, &seat.pool, seat.ordinal)
    }
}
