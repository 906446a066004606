//! The shared state of the reconcilers.

use std::collections::BTreeMap;
use std::sync::Arc;

use crds::cluster::Certificates;
use crds::{KVCluster, KVTable};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Namespace, Secret};
use k8s_openapi::jiff::Timestamp;
use kube::runtime::reflector::ObjectRef;
use kube::{Api, Client};
use parking_lot::Mutex;

use crate::dataplane::{Connections, NamespacedName, PeerTls, TableView};
use crate::faults::Fault;
use crate::runtime::caches::{self, Caches, TableSelector};
use crate::runtime::events::Events;
use crate::runtime::metrics::Metrics;
use crate::runtime::work_queue::WorkQueue;

/// The shared state of the reconcilers.
pub struct Context {
    /// The client of the API server.
    pub client: Client,
    /// The watched Kubernetes objects.
    pub caches: Caches,
    /// The tables to reconcile.
    pub table_queue: WorkQueue<TableSelector>,
    /// The clusters whose users are reconciled.
    pub user_queue: WorkQueue<NamespacedName>,
    /// The connections to Trilith clusters.
    pub connections: Connections,
    /// Publishes Events.
    pub events: Events,
    /// The metrics of the operator.
    pub metrics: Metrics,
    pub operator_namespace: String,
    /// The default image of storage nodes.
    pub node_image: String,
    /// The step at which the process exits, for tests.
    pub fault: Option<Fault>,
    /// When the `ServiceMonitor` of each cluster was last applied. `ServiceMonitors` are not
    /// watched, so this prevents a request in every reconcile.
    pub monitored: Mutex<BTreeMap<NamespacedName, MonitorUpdate>>,
    /// The end of the newest event of each cluster that was published as a Kubernetes Event, in
    /// milliseconds since 1970.
    pub published_until_ms: Mutex<BTreeMap<NamespacedName, u64>>,
    pub certificates: Mutex<BTreeMap<NamespacedName, CertificateSecrets>>,
    /// How often the backoff of each failing resource was doubled, by kind and name.
    pub failures: Mutex<BTreeMap<(String, NamespacedName), u32>>,
}

/// The last update of a cluster's `ServiceMonitor`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MonitorUpdate {
    /// The generation of the spec.
    pub generation: i64,
    /// Whether the API server knows the kind `ServiceMonitor`.
    pub kind_exists: bool,
    /// The time of the update.
    pub at: Timestamp,
}

/// The data of a Secret.
pub type Data = BTreeMap<String, ByteString>;

/// A Secret that may not exist, or why it cannot be used.
pub type ReadSecret = Result<Option<Secret>, String>;

/// The Secrets with the certificates of a cluster, as they were last read.
#[derive(Clone)]
pub struct CertificateSecrets {
    /// The UID of the `KVCluster`, and the Secrets that it declared.
    pub read_for: (Option<String>, Certificates),
    pub read_again_at: i64,
    /// The declared certificate for clients, or that of the operator's CA.
    pub clients_source: ReadSecret,
    /// The Secret from which the nodes load it.
    pub clients: ReadSecret,
    /// The declared certificate between nodes, or that of the operator's CA.
    pub peers_source: ReadSecret,
    /// The Secret from which the nodes load it.
    pub peers: ReadSecret,
    /// The last content of `peers`. The nodes still use it if that Secret is deleted.
    pub in_use: Option<Data>,
    /// When the operator saw it change; 0: it has not.
    pub changed_at: i64,
    /// The certificate with which the operator connects to the nodes.
    pub tls: Option<PeerTls>,
    /// The CAs that clients need to trust. None: they could not be read yet.
    pub client_authorities: Option<ByteString>,
}

impl Context {
    /// A cluster as it is declared. Its spec may be invalid: `cluster::last_valid` has the one in effect.
    pub fn declared_cluster(&self, key: &NamespacedName) -> Option<Arc<KVCluster>> {
        self.caches.clusters.get(&ObjectRef::new(&key.name).within(&key.namespace))
    }

    /// Triggers a reconcile for the tables of a cluster that were dropped or restored by hand. No Kubernetes
    /// object changes with that.
    pub fn queue_outdated_tables(&self, cluster: &NamespacedName, present: &[TableView]) {
        let ids: BTreeMap<_, _> =
            present.iter().map(|table| (table.name.as_str(), i64::from(table.id))).collect();
        let is_member = |table: &KVTable| caches::in_namespace_of(table, &table.spec.cluster) == *cluster;
        for table in self.caches.tables.state_filter(is_member) {
            let Some(status) = table.status.as_ref().filter(|status| status.table_id.is_some()) else {
                continue;
            };
            // The status of a missing table has no partitions.
            if status.partitions.and(status.table_id) != ids.get(table.table_name()).copied() {
                let table = Some(table.table_name().to_owned());
                self.table_queue.add(TableSelector { cluster: cluster.clone(), table });
            }
        }
    }

    /// Whether a cluster exists, and neither it nor its namespace is being deleted. Only then does a deleted
    /// resource delete its table, user or backup: the next cluster restores them. Kubernetes deletes the
    /// resources of a namespace in any order.
    pub async fn cluster_remains(&self, key: &NamespacedName) -> Result<bool, kube::Error> {
        if self.declared_cluster(key).is_none_or(|cluster| cluster.metadata.deletion_timestamp.is_some()) {
            return Ok(false);
        }
        let namespace = Api::<Namespace>::all(self.client.clone()).get_opt(&key.namespace).await?;
        Ok(namespace.and_then(|namespace| namespace.metadata.deletion_timestamp).is_none())
    }

    /// Removes all state of a deleted cluster.
    pub fn forget(&self, key: &NamespacedName) {
        self.connections.forget(key);
        self.monitored.lock().remove(key);
        self.published_until_ms.lock().remove(key);
        self.certificates.lock().remove(key);
        self.metrics.forget(key);
    }
}
