//! Small sample resources for the scenarios.

use crds::cluster::{Pool, RebalanceMode, Retention, SecurityMode};
use crds::{ByteQuantity, KVCluster, KVClusterSpec, KVTable, KVTableSpec, TimeSpan};
use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

/// A cluster with one pool `main` of this many nodes. The workload checker has no user, so the cluster is
/// open.
pub fn cluster(name: &str, replicas: i32) -> KVCluster {
    let mut spec = KVClusterSpec::of_pools(vec![pool("main", replicas)]);
    spec.security.mode = SecurityMode::Open;
    KVCluster::new(name, spec)
}

/// A pool of this many nodes.
pub fn pool(name: &str, replicas: i32) -> Pool {
    let mut pool = Pool::new(name, replicas);
    pool.storage.size = ByteQuantity::new("1Gi");
    pool.resources = requests("50m", "512Mi");
    pool
}

/// The resource requests of a node.
pub fn requests(cpu: &str, memory: &str) -> ResourceRequirements {
    let requests = [("cpu", cpu), ("memory", memory)];
    let requests = requests.map(|(name, quantity)| (name.to_owned(), Quantity(quantity.to_owned())));
    ResourceRequirements { requests: Some(requests.into()), ..ResourceRequirements::default() }
}

/// Sets the memory request and limit of all nodes.
pub fn with_memory(mut cluster: KVCluster, memory: &str) -> KVCluster {
    for pool in &mut cluster.spec.pools {
        pool.resources = requests("50m", memory);
        pool.resources.limits = Some([("memory".to_owned(), Quantity(memory.to_owned()))].into());
    }
    cluster
}

/// A table with eight partitions of three replicas.
pub fn table(name: &str, cluster: &str) -> KVTable {
    KVTable::new(name, KVTableSpec { partitions: 8, ..KVTableSpec::of_cluster(cluster) })
}

/// Sets the delay before lost replicas are replaced.
pub fn with_repair_delay(mut cluster: KVCluster, delay: &'static str) -> KVCluster {
    cluster.spec.repair.delay = TimeSpan::new(delay);
    cluster
}

/// Sets how long an update may take before it is rolled back.
pub fn with_update_timeout(mut cluster: KVCluster, timeout: &'static str) -> KVCluster {
    cluster.spec.updates.timeout = TimeSpan::new(timeout);
    cluster
}

/// Sets who starts moves that balance the cluster.
pub fn with_rebalance_mode(mut cluster: KVCluster, mode: RebalanceMode) -> KVCluster {
    cluster.spec.rebalance.mode = mode;
    cluster
}

/// Keeps the claims of removed nodes.
pub fn keeping_claims(mut cluster: KVCluster) -> KVCluster {
    cluster.spec.claim_retention.when_scaled = Retention::Retain;
    cluster
}

/// Deletes the claims when the cluster is deleted.
pub fn deleting_claims(mut cluster: KVCluster) -> KVCluster {
    cluster.spec.claim_retention.when_deleted = Retention::Delete;
    cluster
}
