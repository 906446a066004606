//! One watch for each kind of object. Decisions read from these caches, and changes trigger a
//! reconcile of the affected resource.

use std::fmt::Debug;
use std::hash::Hash;

use crds::annotations::PAUSED;
use crds::cluster::Retention;
use crds::conditions::{ConditionType, find_condition};
use crds::{KVCluster, KVTable};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{
    ConfigMap, Node, PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, Pod, Service,
    ServiceAccount,
};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::runtime::reflector::{self, Store};
use kube::runtime::watcher;
use kube::{Api, Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::watch::{ChangeFilter, WatchEvent, watch_objects};
use super::work_queue::WorkQueue;
use crate::dataplane::NamespacedName;

/// The label selector for the operator's own objects.
const OWN_OBJECTS: &str = "app.kubernetes.io/managed-by=trilith-operator";
/// The label with the cluster of an object.
pub const INSTANCE: &str = "app.kubernetes.io/instance";

/// The scope of a watch: all namespaces or one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchScope {
    /// All namespaces.
    All,
    /// One namespace.
    Namespace(String),
}

impl WatchScope {
    /// The API for a kind in this scope.
    pub fn api<K>(&self, client: &Client) -> Api<K>
    where
        K: Resource<Scope = k8s_openapi::NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        match self {
            Self::All => Api::all(client.clone()),
            Self::Namespace(namespace) => Api::namespaced(client.clone(), namespace),
        }
    }
}

/// Caches of cluster-scoped resources. They are watched once, for all namespaces.
#[derive(Clone)]
pub struct ClusterScopedCaches {
    pub machines: Store<Node>,
    pub classes: Store<StorageClass>,
    /// Volumes, with the machines that can mount them.
    pub volumes: Store<PersistentVolume>,
    machines_changed: watch::Sender<()>,
}

/// One table or all tables of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableSelector {
    pub cluster: NamespacedName,
    /// The name of the table for clients. None: all tables.
    pub table: Option<String>,
}

/// The caches of all watched objects.
#[derive(Clone)]
pub struct Caches {
    pub clusters: Store<KVCluster>,
    pub tables: Store<KVTable>,
    /// The `StatefulSets` of clusters.
    pub sets: Store<StatefulSet>,
    /// The pods of clusters.
    pub pods: Store<Pod>,
    /// The claims of clusters.
    pub claims: Store<PersistentVolumeClaim>,
    /// The Services of clusters.
    pub services: Store<Service>,
    /// The settings of clusters.
    pub config_maps: Store<ConfigMap>,
    /// The `ServiceAccounts` of clusters.
    pub accounts: Store<ServiceAccount>,
    /// The disruption budgets of clusters.
    pub budgets: Store<PodDisruptionBudget>,
    /// The `NetworkPolicies` of clusters.
    pub policies: Store<NetworkPolicy>,
    pub machines: Store<Node>,
    pub classes: Store<StorageClass>,
    /// Volumes, with the machines that can mount them.
    pub volumes: Store<PersistentVolume>,
}

/// The queues of resources to reconcile, and the tasks that update the caches. The tasks are
/// stopped when this is dropped.
pub struct Watches {
    /// The clusters to reconcile.
    pub clusters: WorkQueue<NamespacedName>,
    /// The tables to reconcile.
    pub tables: WorkQueue<TableSelector>,
    /// The clusters whose users are reconciled.
    pub users: WorkQueue<NamespacedName>,
    /// The tasks that update the caches. None of them should end.
    pub tasks: JoinSet<()>,
}

impl ClusterScopedCaches {
    /// Starts the watches. Their tasks should not end.
    pub fn start(client: &Client, tasks: &mut JoinSet<()>) -> Self {
        let machines_changed = watch::Sender::new(());
        let filter = ChangeFilter::default();
        let sender = machines_changed.clone();
        let all = watcher::Config::default;
        // The list of images is the largest part of a machine's status.
        let slim = |machine: &mut Node| {
            if let Some(status) = &mut machine.status {
                status.images = None;
            }
        };
        let machines = watch_objects(tasks, Api::all(client.clone()), all(), slim, move |event| {
            // Machines update their status often, but only a few fields matter.
            if filter.changed(&event, Node::name_any, scheduling_inputs).is_some() {
                sender.send_replace(());
            }
        });
        let classes = watch_objects(tasks, Api::all(client.clone()), all(), |_| {}, |_| {});
        // There may be many volumes of other applications.
        let slim = |volume: &mut PersistentVolume| {
            let node_affinity = volume.spec.take().and_then(|spec| spec.node_affinity);
            volume.spec = Some(PersistentVolumeSpec { node_affinity, ..PersistentVolumeSpec::default() });
            volume.status = None;
        };
        let volumes = watch_objects(tasks, Api::all(client.clone()), all(), slim, |_| {});
        Self { machines, classes, volumes, machines_changed }
    }
}

impl Caches {
    /// Starts the watches.
    pub fn start(
        client: &Client,
        watched: &WatchScope,
        cluster_scoped: &ClusterScopedCaches,
    ) -> (Self, Watches) {
        let cluster_queue = WorkQueue::default();
        let table_queue = WorkQueue::default();
        let mut tasks = JoinSet::new();
        let own = || watcher::Config::default().labels(OWN_OBJECTS).any_semantic();
        let all = watcher::Config::default;
        let pods = watch_owned(&mut tasks, watched.api(client), own(), &cluster_queue);
        tasks.spawn(watch_machines(
            cluster_scoped.machines_changed.subscribe(),
            pods.clone(),
            cluster_queue.clone(),
        ));
        let filter = ChangeFilter::default();
        let clusters = cluster_queue.clone();
        let tables = table_queue.clone();
        let user_queue = WorkQueue::default();
        let users = user_queue.clone();
        let on_cluster = move |event: WatchEvent<KVCluster>| {
            if let Some(cluster) = filter.changed(&event, namespaced_name, table_inputs) {
                users.add(cluster.clone());
                tables.add(TableSelector { cluster, table: None });
            }
            if let WatchEvent::Applied(cluster) | WatchEvent::Deleted(cluster) = event {
                clusters.add(namespaced_name(&cluster));
            }
        };
        let filter = ChangeFilter::default();
        let tables = table_queue.clone();
        let on_table = move |event: WatchEvent<KVTable>| {
            // Other resources for the same table are reconciled when one is created, deleted or
            // changed.
            let changed = filter.changed(&event, namespaced_name, |table| {
                (table.uid(), table.metadata.generation, table.metadata.deletion_timestamp.is_some())
            });
            // A dropped table may leave room for others.
            let is_dropped = matches!(
                &event,
                WatchEvent::Deleted(table) if table.spec.deletion_policy == Retention::Delete
            );
            if let (Some(_), WatchEvent::Applied(table) | WatchEvent::Deleted(table)) = (changed, event) {
                let cluster = in_namespace_of(&table, &table.spec.cluster);
                let table = (!is_dropped).then(|| table.table_name().to_owned());
                tables.add(TableSelector { cluster, table });
            }
        };
        let caches = Self {
            clusters: watch_objects(&mut tasks, watched.api(client), all(), |_| {}, on_cluster),
            tables: watch_objects(&mut tasks, watched.api(client), all(), |_| {}, on_table),
            sets: watch_owned(&mut tasks, watched.api(client), own(), &cluster_queue),
            claims: watch_owned(&mut tasks, watched.api(client), own(), &cluster_queue),
            services: watch_owned(&mut tasks, watched.api(client), own(), &cluster_queue),
            config_maps: watch_owned(&mut tasks, watched.api(client), own(), &cluster_queue),
            accounts: watch_owned(&mut tasks, watched.api(client), own(), &cluster_queue),
            budgets: watch_owned(&mut tasks, watched.api(client), own(), &cluster_queue),
            policies: watch_owned(&mut tasks, watched.api(client), own(), &cluster_queue),
            classes: cluster_scoped.classes.clone(),
            volumes: cluster_scoped.volumes.clone(),
            machines: cluster_scoped.machines.clone(),
            pods,
        };
        (caches, Watches { clusters: cluster_queue, tables: table_queue, users: user_queue, tasks })
    }

    /// Waits until all caches contain the initial list.
    pub async fn wait_until_synced(&self) -> Result<(), reflector::store::WriterDropped> {
        self.clusters.wait_until_ready().await?;
        self.tables.wait_until_ready().await?;
        self.sets.wait_until_ready().await?;
        self.pods.wait_until_ready().await?;
        self.claims.wait_until_ready().await?;
        self.services.wait_until_ready().await?;
        self.config_maps.wait_until_ready().await?;
        self.accounts.wait_until_ready().await?;
        self.budgets.wait_until_ready().await?;
        self.policies.wait_until_ready().await?;
        self.machines.wait_until_ready().await?;
        self.volumes.wait_until_ready().await?;
        self.classes.wait_until_ready().await
    }
}

/// The objects of a cluster in a cache.
pub fn of_cluster<K>(store: &Store<K>, key: &NamespacedName) -> Vec<std::sync::Arc<K>>
where
    K: Resource<DynamicType = ()> + Clone + 'static,
{
    store.state_filter(|object| cluster_of(object).as_ref() == Some(key))
}

/// The namespace and name of a resource.
pub fn namespaced_name(resource: &impl ResourceExt) -> NamespacedName {
    in_namespace_of(resource, &resource.name_any())
}

/// The resource with this name in the namespace of another.
pub fn in_namespace_of(resource: &impl ResourceExt, name: &str) -> NamespacedName {
    NamespacedName { namespace: resource.namespace().unwrap_or_default(), name: name.to_owned() }
}

/// The cluster of an object, from its labels.
fn cluster_of<K: Resource>(object: &K) -> Option<NamespacedName> {
    let name = object.meta().labels.as_ref()?.get(INSTANCE)?.clone();
    Some(NamespacedName { namespace: object.meta().namespace.clone().unwrap_or_default(), name })
}

/// Reconciles all clusters when a machine changes. A new machine may be the place that a cluster
/// without a pod on it waits for.
async fn watch_machines(
    mut changed: watch::Receiver<()>,
    pods: Store<Pod>,
    queue: WorkQueue<NamespacedName>,
) {
    while changed.changed().await.is_ok() {
        for key in pods.state().iter().filter_map(|pod| cluster_of(pod.as_ref())) {
            queue.add(key);
        }
    }
}

/// The parts of a cluster that decisions about its tables depend on. Other parts of the status
/// change every few seconds during an operation, and must not trigger reconciles of all tables.
fn table_inputs(cluster: &KVCluster) -> impl Hash + use<> {
    let status = cluster.status.as_ref();
    let ready = status.and_then(|status| find_condition(&status.conditions, ConditionType::Ready));
    (
        cluster.uid(),
        cluster.metadata.generation,
        cluster.metadata.deletion_timestamp.is_some(),
        cluster.annotations().get(PAUSED).cloned(),
        ready.map(|ready| (ready.status.clone(), ready.reason.clone())),
    )
}

/// The parts of a machine that decide which pods it can run.
fn scheduling_inputs(machine: &Node) -> impl Hash + use<> {
    let spec = machine.spec.as_ref();
    let taints = spec.and_then(|spec| spec.taints.as_ref()).into_iter().flatten();
    let taints = taints.map(|taint| (taint.key.clone(), taint.value.clone(), taint.effect.clone()));
    (
        is_ready(machine),
        machine.labels().clone(),
        spec.and_then(|spec| spec.unschedulable),
        taints.collect::<Vec<_>>(),
    )
}

/// Whether Kubernetes reports a machine as ready.
pub fn is_ready(machine: &Node) -> bool {
    let conditions = machine.status.as_ref().and_then(|status| status.conditions.as_ref());
    conditions.is_some_and(|all| all.iter().any(|one| one.type_ == "Ready" && one.status == "True"))
}

fn watch_owned<K>(
    tasks: &mut JoinSet<()>,
    api: Api<K>,
    config: watcher::Config,
    queue: &WorkQueue<NamespacedName>,
) -> Store<K>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
{
    let queue = queue.clone();
    watch_objects(
        tasks,
        api,
        config,
        |_| {},
        move |event| {
            if let WatchEvent::Applied(object) | WatchEvent::Deleted(object) = event
                && let Some(key) = cluster_of(&object)
            {
                queue.add(key);
            }
        },
    )
}

/// Whether a namespace is in this scope.
pub fn includes_namespace(watched: &WatchScope, namespace: &str) -> bool {
    match watched {
        WatchScope::All => true,
        WatchScope::Namespace(one) => one == namespace,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crds::conditions::{ConditionStatus, ConditionType, Finding, Reason, merge_conditions};
    use crds::{KVClusterSpec, KVClusterStatus, KVTableSpec};
    use k8s_openapi::jiff::Timestamp;
    use serde_json::json;

    use super::*;
    use crate::fixtures::ApiServer;

    fn cluster(change: impl FnOnce(&mut KVClusterStatus)) -> WatchEvent<KVCluster> {
        let mut cluster = KVCluster::new("kv", KVClusterSpec::of_pools(Vec::new()));
        cluster.metadata.namespace = Some("shop".to_owned());
        let mut status = KVClusterStatus::default();
        change(&mut status);
        cluster.status = Some(status);
        WatchEvent::Applied(cluster)
    }

    fn ready(holds: ConditionStatus) -> impl FnOnce(&mut KVClusterStatus) {
        let message = "3 of 3".to_owned();
        let finding =
            Finding { type_: ConditionType::Ready, status: holds, reason: Reason::AsDeclared, message };
        move |status| status.conditions = merge_conditions(&[], &[finding], 1, Timestamp::UNIX_EPOCH)
    }

    #[test]
    fn tables_are_reconciled_only_for_relevant_changes_of_their_cluster() {
        let filter = ChangeFilter::default();
        let turned =
            |event: &WatchEvent<KVCluster>| filter.changed(event, namespaced_name, table_inputs).is_some();
        assert!(turned(&cluster(|_| {})), "the cluster is new");
        assert!(!turned(&cluster(|status| status.summary = Some("Rebalancing: 3 moves".to_owned()))));
        assert!(turned(&cluster(ready(ConditionStatus::True))));
        assert!(!turned(&cluster(ready(ConditionStatus::True))));
        assert!(turned(&cluster(ready(ConditionStatus::False))));
    }

    /// Many objects must not block the initial sync while no controller is running.
    #[tokio::test]
    async fn caches_are_synced_before_any_controller_runs() {
        const OBJECT_COUNT: usize = 3_000;
        let server = ApiServer::default();
        for number in 0..OBJECT_COUNT {
            let name = format!("kv{number}");
            let pod =
                json!({ "metadata": { "name": name, "namespace": "shop", "labels": { INSTANCE: name } } });
            server.seed(&format!("/api/v1/namespaces/shop/pods/{name}"), &pod);
            let mut table = KVTable::new(&name, KVTableSpec::of_cluster(&name));
            table.metadata.namespace = Some("shop".to_owned());
            server.seed(&format!("/apis/kv.trilith.dev/v1beta1/namespaces/shop/kvtables/{name}"), &table);
        }
        let client = server.client();
        let mut tasks = JoinSet::new();
        let cluster_scoped = ClusterScopedCaches::start(&client, &mut tasks);
        let (caches, _watches) =
            Caches::start(&client, &WatchScope::Namespace("shop".to_owned()), &cluster_scoped);
        let synced = tokio::time::timeout(Duration::from_mins(4), caches.wait_until_synced()).await;
        assert!(synced.is_ok_and(|synced| synced.is_ok()), "a watch must not wait for a controller");
        assert_eq!((caches.pods.len(), caches.tables.len()), (OBJECT_COUNT, OBJECT_COUNT));
    }
}
