//! Reads everything that decisions about a cluster are based on: the cached objects and the view of
//! the data plane.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crds::annotations::{
    CLUSTER_ID, FENCED, FIRST_CLAIM, INPUTS_HASH, KUBECTL_RESTARTED_AT, NODE_ID, POOL, REMOVED_NODE,
    RESTARTED_AT, START_HASH,
};
use crds::cluster::SecurityMode;
use crds::cluster::status::NodeState;
use crds::conditions::{ConditionType, Reason, find_condition};
use crds::{ByteQuantity, KVCluster, KVClusterStatus};
use futures::future::join_all;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::{Api, Client, ResourceExt};
use placement::{ClusterId, NodeId};
use proto::v1::BackupSource;

use super::annotations::{self, DECLARED_VOLUME, DRAINED_NODE, NODE};
use super::machines;
use super::notes::Notes;
use super::objects::{
    names,
    ports::{GRPC, PEER},
};
use super::observed::{
    Claim, Identity, Machine, ObservedCluster, Pod, PoolTemplate, Predecessor, Preflight, RecordedStatus,
    RestartRequests, Seat, Set, Volume,
};
use super::stateful_sets::{self, StoredUpdate};
use super::validate::ValidCluster;
use crate::dataplane::{
    Connection, Connections, DataPlane, NamespacedName, PeerTls, ReportedIdentity, stable_message,
};
use crate::runtime::caches::{self, Caches};

mod container;
pub mod events;
mod sidecars;

/// A pod younger than this, in seconds, is asked for its identity, since it may not be the node
/// that its name suggests.
const IDENTITY_CHECK_SECONDS: i64 = 120;

/// The annotation of the default storage class.
const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";

/// The maximum number of nodes that are asked for the meta group's view, in parallel.
const MAX_QUERIED_MEMBERS: usize = 5;

/// The observed state of a cluster, and what is needed to execute a plan.
#[derive(Debug, Clone, Default)]
pub struct ClusterState {
    /// The input of planning.
    pub observed: ObservedCluster,
    /// The `StatefulSets`.
    pub sets: BTreeMap<Seat, Arc<StatefulSet>>,
    /// The IP address of each pod, if it has one.
    pub hosts: BTreeMap<String, String>,
    /// Whether the operator connects to the nodes as a peer, over TLS.
    pub uses_tls: bool,
    /// The id of the cluster, from the labels of the claims, or else the UID of the resource.
    pub cluster_id: ClusterId,
    /// Why the data plane is unreachable.
    pub unreachable_reason: String,
    pub notes: Notes,
}

impl ClusterState {
    /// Whether the deletion of the resource deletes its data. `--cascade=orphan` keeps everything: Kubernetes sets
    /// its finalizer, and removes that once the `StatefulSets` have no owner.
    pub fn is_data_deleted_with(&self, resource: &KVCluster) -> bool {
        let is_orphaning = resource.finalizers().iter().any(|finalizer| finalizer == "orphan")
            || self.sets.values().any(|set| set.owner_references().is_empty());
        resource.spec.claim_retention.when_deleted == crds::cluster::Retention::Delete && !is_orphaning
    }

    /// The address at which the operator connects to a pod.
    pub fn address(&self, pod: &str) -> Option<String> {
        let port = if self.uses_tls { PEER } else { GRPC };
        self.hosts.get(pod).map(|host| format!("{host}:{}", port.number))
    }

    /// The image in the current templates of the pools.
    pub fn image(&self) -> Option<&str> {
        self.sets.values().find_map(|set| stateful_sets::image(&set.spec.as_ref()?.template))
    }

    /// Whether the nodes require security now, or from their first second on.
    pub fn is_secure(&self) -> bool {
        let mut specs = self.sets.values().filter_map(|set| set.spec.as_ref());
        self.observed.recorded.is_secure || specs.any(|spec| stateful_sets::starts_secure(&spec.template))
    }

    /// Whether the cluster exists, and does not require security yet. A node that started with it could not join.
    pub fn is_open(&self) -> bool {
        let exists = !self.sets.is_empty() || self.observed.recorded.cluster_version.is_some();
        exists && !self.is_secure()
    }
}

/// Reads the cached objects of a cluster, without any requests.
pub fn objects(caches: &Caches, cluster: &KVCluster, now: i64) -> ClusterState {
    let key = caches::namespaced_name(cluster);
    let own = cluster.metadata.uid.as_deref().and_then(|uid| uid.parse().ok()).unwrap_or_default();
    let mut pods = caches::of_cluster(&caches.pods, &key);
    let mut preflights: Vec<Preflight> = pods.iter().filter_map(|pod| preflight_of(&key.name, pod)).collect();
    preflights.sort_by(|one, other| one.pod.name.cmp(&other.pod.name));
    pods.retain(|pod| names::seat_of_pod(&key.name, &pod.name_any()).is_some());
    let claims = caches::of_cluster(&caches.claims, &key);
    let sets = caches::of_cluster(&caches.sets, &key);
    let machines = caches.machines.state();
    let classes = caches.classes.state();

    let claims = claims.iter().filter_map(|claim| {
        let machines = machines::of_claim(&caches.volumes, &machines, claim);
        let is_local = machines::is_local(&caches.volumes, claim);
        Some(Claim { machines, is_local, ..claim_of(&key.name, claim, &classes)? })
    });
    let mut claims: Vec<Claim> = claims.collect();
    claims.sort_by(|one, other| one.seat.cmp(&other.seat));
    let status = cluster.status.clone().unwrap_or_default();
    // If the claims are gone, the status still has the id. Before the cluster has responded, it may
    // have been written without a look at all claims.
    let recorded_id = status.cluster_id.as_ref().filter(|_| status.cluster_version.is_some());
    let recorded_id = recorded_id.and_then(|id| id.parse().ok());
    let cluster_id = cluster_id(&claims).or(recorded_id).unwrap_or(own);
    let hosts = pods.iter().filter_map(|pod| Some((pod.name_any(), host(pod)?))).collect();
    let machines: BTreeMap<String, Machine> = machines
        .iter()
        .map(|machine| (machine.name_any(), machines::observe(machine, &cluster.spec.pools, &pods)))
        .collect();
    let mut pods: Vec<Pod> = pods.iter().filter_map(|pod| pod_of(&key.name, pod)).collect();
    pods.sort_by(|one, other| one.seat.cmp(&other.seat));
    let sets: BTreeMap<Seat, Arc<StatefulSet>> = sets
        .into_iter()
        .filter(|set| set.metadata.deletion_timestamp.is_none())
        .filter_map(|set| Some((names::seat_of_set(&key.name, &set.name_any())?, set)))
        .collect();
    for pod in pods.iter_mut().filter(|pod| pod.machine.is_none()) {
        if let Some(missing) = missing_requirement(cluster, &claims, &machines, &pod.seat) {
            pod.problem = format!("it cannot be scheduled: {missing}");
        }
    }
    let notes = Notes::cached(caches, cluster);
    let observed = ObservedCluster {
        now,
        pods,
        preflights,
        claims,
        sets: sets.iter().map(|(seat, set)| (seat.clone(), set_of(set))).collect(),
        // The first `StatefulSet` of a pool counts: see `stateful_sets`.
        templates: sets.iter().rev().map(|(seat, set)| (seat.pool.clone(), template_of(set))).collect(),
        machines,
        data: DataPlane::Unknown,
        recorded: recorded(status, &notes),
        predecessor: Predecessor::Unknown,
        rejections: BTreeMap::new(),
        rejected_preflights: BTreeMap::new(),
    };
    ClusterState { observed, sets, hosts, cluster_id, notes, ..ClusterState::default() }
}

/// Asks the nodes which cluster has the newest backups of a name.
pub async fn find_predecessor(
    connections: &Connections,
    key: &NamespacedName,
    own: &BackupSource,
) -> Predecessor {
    let Some(connection) = connections.get(key) else { return Predecessor::Unknown };
    let Ok(member) = connection.member().await else { return Predecessor::Unknown };
    match member.last_saved_cluster(own).await {
        Ok(found) => found.map_or(Predecessor::Absent, Predecessor::Found),
        Err(error) => Predecessor::Error(stable_message(&error)),
    }
}

fn recorded(status: KVClusterStatus, notes: &Notes) -> RecordedStatus {
    let members = status.nodes.into_iter().filter(|node| node.state != NodeState::Removed);
    let available = find_condition(&status.conditions, ConditionType::Available);
    let unavailable = available.filter(|available| available.status != "True");
    let unavailable_since = unavailable.map(|condition| {
        // The discovery of missing volumes changes the condition, but not the situation.
        let is_known = condition.reason == Reason::VolumesMissing.as_str();
        if is_known { 0 } else { condition.last_transition_time.0.as_second() }
    });
    let holds =
        |type_| find_condition(&status.conditions, type_).is_some_and(|condition| condition.status == "True");
    RecordedStatus {
        missing_pods: notes.missing_pods.clone(),
        is_secure: holds(ConditionType::Secure),
        // The status may not have the result yet.
        restore_hash: notes.restore_hash.clone().filter(|_| holds(ConditionType::Restored)),
        cluster_version: status.cluster_version.and_then(|version| u32::try_from(version).ok()),
        members: members.filter_map(|node| Some((node.id?.parse().ok()?, node.name))).collect(),
        unavailable_since,
        timers: notes.timers.clone(),
    }
}

/// The declared storage class or zone of a pod that does not exist. The scheduler only reports the
/// consequence.
fn missing_requirement(
    cluster: &KVCluster,
    claims: &[Claim],
    machines: &BTreeMap<String, Machine>,
    seat: &Seat,
) -> Option<String> {
    let claim = claims.iter().find(|claim| claim.seat == *seat);
    let pending = claim.filter(|claim| matches!(claim.volume, Volume::Pending | Volume::Restoring));
    if let Some(class) = pending.and_then(|claim| claim.missing_class.as_ref()) {
        return Some(format!("there is no storage class {class:?}"));
    }
    let zone = cluster.spec.pools.iter().find(|pool| pool.name == seat.pool)?.zone.as_ref()?;
    let is_missing = !machines.is_empty() && machines.values().all(|machine| machine.zone != *zone);
    is_missing.then(|| format!("no machine is in zone {zone:?}"))
}

/// Finds out whether new pods wait for the credentials of backup stores. Their status does not say so.
pub async fn find_missing_secret(client: &Client, cluster: &ValidCluster, found: &mut ClusterState) {
    let waits = |pod: &Pod| pod.never_ran && pod.machine.is_some() && pod.problem.is_empty();
    let Some(name) = cluster.backup_credentials.as_ref() else { return };
    if !found.observed.pods.iter().any(waits) {
        return;
    }
    let api: Api<core::Secret> = Api::namespaced(client.clone(), &cluster.namespace);
    if !matches!(api.get_opt(name).await, Ok(None)) {
        return;
    }
    for pod in found.observed.pods.iter_mut().filter(|pod| waits(pod)) {
        pod.problem = format!("there is no Secret {name:?} with the credentials of the backup store");
    }
}

/// Reads the state of the data plane. If it does not respond, the state stays unknown.
pub async fn query_data_plane(
    connections: &Connections,
    key: &NamespacedName,
    (tls, declared): (Option<PeerTls>, SecurityMode),
    found: &mut ClusterState,
) {
    if found.hosts.is_empty() {
        // The old addresses may belong to another cluster now, whose tables must not be read.
        connections.forget(key);
        "no pod has an address yet".clone_into(&mut found.unreachable_reason);
        return;
    }
    let mut attempts = vec![tls];
    // Nodes that were started without certificates accept no TLS. A cluster that requires it never
    // gets a plain connection, because anyone could respond.
    if attempts[0].is_some() && !found.is_secure() {
        attempts.insert(usize::from(declared != SecurityMode::Open), None);
    }
    let mut connected = None;
    let mut response = Ok(None);
    for tls in attempts {
        found.uses_tls = tls.is_some();
        match connections.connect(key, found.cluster_id, endpoints(found), tls) {
            Ok(connection) => response = connected.insert(connection).observe().await,
            Err(error) => {
                found.unreachable_reason = stable_message(&error);
                return;
            }
        }
        if response.is_ok() {
            break;
        }
    }
    let Some(connection) = connected else { return };
    match response {
        Ok(Some(view)) => found.observed.data = DataPlane::Known(Box::new(view)),
        Ok(None) => {
            found.observed.data = DataPlane::Uninitialised;
            "the nodes that respond belong to no cluster".clone_into(&mut found.unreachable_reason);
        }
        Err(error) => {
            tracing::debug!(cluster = key.name, %error, "cannot read the state of the data plane");
            found.unreachable_reason = stable_message(&error);
        }
    }
    identify(&connection, found).await;
    if found.observed.data.known().is_none() {
        query_members(&connection, found).await;
    }
    if let DataPlane::Known(view) = &found.observed.data
        && view.cluster != found.cluster_id
    {
        found.unreachable_reason =
            format!("the response came from cluster {}, not {}", view.cluster, found.cluster_id);
        let foreign = Identity::OtherCluster(view.cluster);
        for pod in found.observed.pods.iter_mut().filter(|pod| matches!(pod.identity, Identity::Node(_))) {
            pod.identity = foreign;
        }
        found.observed.data = DataPlane::Unknown;
        connections.forget(key);
        return;
    }
    if found.observed.data.known().is_some() {
        connections.watch(key);
        load_tombstones(connections, key, found).await;
    }
}

/// The addresses to connect to: those of ready pods, which have joined the cluster, or else all.
fn endpoints(found: &ClusterState) -> Vec<String> {
    let of = |ready: bool| -> Vec<String> {
        let pods = found.observed.pods.iter().filter(|pod| pod.ready || !ready);
        pods.filter_map(|pod| found.address(&pod.name)).collect()
    };
    let ready = of(true);
    if ready.is_empty() { of(false) } else { ready }
}

/// Determines the node in each pod. A pod is not asked if its name, claim and age leave no doubt.
async fn identify(connection: &Connection, found: &mut ClusterState) {
    let view = found.observed.data.known();
    let answers = found.observed.pods.iter().map(|pod| async {
        let claimed = found.observed.claim(&pod.seat).and_then(|claim| claim.node);
        let known = view.and_then(|view| view.node_named(&pod.name)).filter(|node| {
            node.alive
                && claimed == Some(node.id)
                && pod.ready
                && found.observed.now - pod.created > IDENTITY_CHECK_SECONDS
        });
        if let Some(node) = known {
            return Identity::Node(node.id);
        }
        let Some(address) = found.address(&pod.name) else { return Identity::Unknown };
        match connection.identify(&address).await {
            Ok(ReportedIdentity::NoCluster) => Identity::NoCluster,
            Ok(ReportedIdentity::Node(node, cluster)) if cluster == found.cluster_id => Identity::Node(node),
            Ok(ReportedIdentity::Node(_, cluster)) => Identity::OtherCluster(cluster),
            Err(error) => {
                tracing::debug!(pod = pod.name, %error, "cannot read the identity of a pod");
                Identity::Unknown
            }
        }
    });
    let answers = join_all(answers).await;
    for (pod, identity) in found.observed.pods.iter_mut().zip(answers) {
        pod.identity = identity;
    }
}

/// Reads the view through other members. The first queried pod may belong to no cluster while
/// others do.
async fn query_members(connection: &Connection, found: &mut ClusterState) {
    let members = found.observed.pods.iter().filter(|pod| matches!(pod.identity, Identity::Node(_)));
    let addresses = members.filter_map(|pod| found.address(&pod.name));
    // Each member forwards to the metadata leader, so a few are enough.
    let addresses: Vec<String> = addresses.take(MAX_QUERIED_MEMBERS).collect();
    if !addresses.is_empty() {
        found.observed.data = DataPlane::Unknown;
    }
    for answer in join_all(addresses.iter().map(|address| connection.observe_at(address))).await {
        match answer {
            Ok(Some(view)) => {
                found.observed.data = DataPlane::Known(Box::new(view));
                return;
            }
            Ok(None) => {}
            Err(error) => found.unreachable_reason = stable_message(&error),
        }
    }
}

/// Reads the tombstones of nodes that claims or pods refer to, but that the cluster does not list.
async fn load_tombstones(connections: &Connections, key: &NamespacedName, found: &mut ClusterState) {
    let claimed = found.observed.claims.iter().filter_map(|claim| claim.node);
    let running = found.observed.pods.iter().filter_map(|pod| match pod.identity {
        Identity::Node(node) => Some(node),
        _ => None,
    });
    let referenced: BTreeSet<NodeId> = claimed.chain(running).collect();
    let DataPlane::Known(view) = &mut found.observed.data else { return };
    let unlisted = referenced.into_iter().filter(|node| !view.nodes.contains_key(node)).collect();
    match connections.removed(key, unlisted).await {
        Ok(removed) => view.tombstones = removed,
        // They stay unknown, and so do all decisions that depend on them.
        Err(error) => tracing::debug!(%error, "cannot read which nodes were removed"),
    }
}

fn cluster_id(claims: &[Claim]) -> Option<ClusterId> {
    let held = claims.iter().find(|claim| claim.node.is_some()).and_then(|claim| claim.cluster);
    held.or_else(|| claims.iter().find(|claim| claim.first).and_then(|claim| claim.cluster))
}

/// Converts a pod for planning. None if it does not belong to the cluster.
pub(super) fn pod_of(cluster: &str, pod: &core::Pod) -> Option<Pod> {
    let pool = pod.labels().get(POOL)?;
    let seat = names::seat_of_pod(cluster, &pod.name_any()).filter(|seat| seat.pool == *pool)?;
    Some(pod_at(seat, pod))
}

fn preflight_of(cluster: &str, pod: &core::Pod) -> Option<Preflight> {
    let (seat, scope) = names::seat_of_preflight(cluster, &pod.name_any())?;
    let status = pod.status.clone().unwrap_or_default();
    let was_given_up = status.phase.as_deref() == Some("Failed");
    let is_gated =
        pod.spec.as_ref().is_some_and(|spec| spec.scheduling_gates.iter().flatten().next().is_some());
    let mut observed = pod_at(seat, pod);
    if was_given_up {
        observed.problem =
            [status.reason, status.message].into_iter().flatten().collect::<Vec<_>>().join(": ");
    } else if observed.machine.is_none() && (is_gated || status.nominated_node_name.is_some()) {
        // The scheduler has not refused it: it waits for a controller, or for a preemption.
        observed.problem.clear();
    }
    Some(Preflight {
        pod: observed,
        scope,
        has_passed: container::read(pod, None).has_completed,
        was_given_up,
    })
}

fn pod_at(seat: Seat, pod: &core::Pod) -> Pod {
    let name = pod.name_any();
    let status = pod.status.as_ref();
    let condition = |name: &str| {
        let conditions = status.and_then(|status| status.conditions.as_ref());
        conditions.and_then(|all| all.iter().find(|one| one.type_ == name))
    };
    let readiness = condition("Ready");
    let ready = readiness.is_some_and(|ready| ready.status == "True");
    let turned = readiness.and_then(|condition| condition.last_transition_time.as_ref());
    let turned = turned.map_or(0, |time| time.0.as_second());
    let container = container::read(pod, condition("PodScheduled"));
    Pod {
        seat,
        uid: pod.uid().unwrap_or_default(),
        machine: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
        priority_class: pod.spec.as_ref().and_then(|spec| spec.priority_class_name.clone()),
        inputs: pod.annotations().get(INPUTS_HASH).cloned().unwrap_or_default(),
        start: pod.annotations().get(START_HASH).cloned().unwrap_or_default(),
        restarts: restart_requests(Some(pod.annotations())),
        fenced: fenced(Some(pod.annotations())).contains(&name),
        created: pod.creation_timestamp().map_or(0, |time| time.0.as_second()),
        ready,
        ready_since: if ready { turned } else { 0 },
        unready_since: if ready { 0 } else { turned },
        never_ran: container.never_ran,
        running: container.running,
        crashed_after: container.crashed_after,
        problem: match container.problem {
            none if none.is_empty() => sidecars::problem(pod).unwrap_or_default(),
            problem => problem,
        },
        lacks_image: container.lacks_image,
        warning: None,
        deleting: pod.metadata.deletion_timestamp.is_some(),
        identity: Identity::Unknown,
        name,
    }
}

/// The requests for a restart in the annotations of a pod or template.
fn restart_requests(annotations: Option<&BTreeMap<String, String>>) -> RestartRequests {
    let value = |name: &str| annotations.and_then(|all| all.get(name).cloned());
    RestartRequests { cluster: value(RESTARTED_AT), kubectl: value(KUBECTL_RESTARTED_AT) }
}

/// The names of the nodes whose processes do not run, from the annotations of a pod or template.
fn fenced(annotations: Option<&BTreeMap<String, String>>) -> BTreeSet<String> {
    let names = annotations.and_then(|all| all.get(FENCED)).map_or_default(String::as_str);
    names.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

fn claim_of(
    cluster: &str,
    claim: &core::PersistentVolumeClaim,
    classes: &[Arc<StorageClass>],
) -> Option<Claim> {
    let pool = claim.labels().get(POOL)?;
    let name = claim.name_any();
    let spec = claim.spec.as_ref()?;
    let requests = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    let requested = requests.and_then(|requests| requests.get("storage"));
    let class = spec.storage_class_name.clone().filter(|name| !name.is_empty());
    let known = class.as_ref().and_then(|name| classes.iter().find(|class| class.name_any() == *name));
    let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
    let label = |name: &str| claim.labels().get(name);
    Some(Claim {
        seat: names::seat_of_claim(cluster, &name).filter(|seat| seat.pool == *pool)?,
        uid: claim.uid().unwrap_or_default(),
        cluster: label(CLUSTER_ID).and_then(|id| id.parse().ok()),
        node: label(NODE_ID).and_then(|id| id.parse().ok()),
        removed_node: label(REMOVED_NODE).and_then(|id| id.parse().ok()),
        drained_node: label(DRAINED_NODE).and_then(|id| id.parse().ok()),
        first: label(FIRST_CLAIM).is_some_and(|value| value == "true"),
        volume: match phase {
            Some("Pending") if is_restored(claim) => Volume::Restoring,
            Some("Pending") => Volume::Pending,
            Some("Lost") => Volume::Lost,
            _ => Volume::Bound,
        },
        // Without the permission to read storage classes, all are unknown.
        missing_class: class.clone().filter(|_| known.is_none() && !classes.is_empty()),
        class,
        has_default_class: known.is_some_and(|class| {
            class.annotations().get(DEFAULT_CLASS).is_some_and(|is_default| is_default == "true")
        }),
        attributes_class: spec.volume_attributes_class_name.clone().filter(|name| !name.is_empty()),
        modify_problem: modify_problem(claim),
        declared: annotations::record(claim, DECLARED_VOLUME),
        requested: requested.and_then(|size| ByteQuantity::new(&size.0).bytes().ok()).unwrap_or_default(),
        growable: known.map(|class| class.allow_volume_expansion == Some(true)),
        resize_problem: error_in(claim, &["ControllerResizeError", "NodeResizeError"]).unwrap_or_default(),
        machines: None,
        is_local: false,
        deleting: claim.metadata.deletion_timestamp.is_some(),
        name,
    })
}

/// Whether a claim differs from those that the operator creates: it names the source of its data, an
/// existing volume or a node, or no cluster.
fn is_restored(claim: &core::PersistentVolumeClaim) -> bool {
    let has_source = claim.spec.as_ref().is_some_and(|spec| {
        spec.data_source.is_some()
            || spec.data_source_ref.is_some()
            || spec.volume_name.is_some()
            || spec.selector.is_some()
    });
    has_source || claim.labels().contains_key(NODE_ID) || !claim.labels().contains_key(CLUSTER_ID)
}

/// The message of the first of these conditions that holds.
fn error_in(claim: &core::PersistentVolumeClaim, conditions: &[&str]) -> Option<String> {
    let mut all = claim.status.as_ref()?.conditions.as_ref()?.iter();
    let failed = all.find(|one| conditions.contains(&one.type_.as_str()) && one.status == "True")?;
    Some(failed.message.clone().unwrap_or_else(|| failed.type_.clone()))
}

fn modify_problem(claim: &core::PersistentVolumeClaim) -> Option<String> {
    let change = claim.status.as_ref()?.modify_volume_status.as_ref()?;
    let status = || format!("its modifyVolumeStatus is {}", change.status);
    error_in(claim, &["ModifyVolumeError"]).or_else(|| (change.status != "InProgress").then(status))
}

pub(super) fn set_of(set: &StatefulSet) -> Set {
    let spec = set.spec.as_ref();
    let template = spec.and_then(|spec| spec.template.metadata.as_ref()?.annotations.as_ref());
    Set {
        replicas: spec
            .and_then(|spec| spec.replicas)
            .map_or(0, |replicas| u32::try_from(replicas).unwrap_or(0)),
        restarted_at: restart_requests(template).kubectl,
        created: set.creation_timestamp().map_or(0, |time| time.0.as_second()),
        own: annotations::record(set, NODE),
    }
}

fn template_of(set: &StatefulSet) -> PoolTemplate {
    let spec = set.spec.as_ref();
    let template = spec.and_then(|spec| spec.template.metadata.as_ref()?.annotations.as_ref());
    let StoredUpdate { record, pool_template, .. } = StoredUpdate::of(set);
    let of_pool =
        pool_template.as_ref().and_then(|template| template.metadata.as_ref()?.annotations.as_ref());
    let hash = |name: &str| of_pool.or(template).and_then(|annotations| annotations.get(name).cloned());
    PoolTemplate {
        inputs: hash(INPUTS_HASH).unwrap_or_default(),
        start: hash(START_HASH).unwrap_or_default(),
        restarted_at: restart_requests(template).cluster,
        fenced: fenced(template),
        update: record,
        create_error: None,
    }
}

/// The IP address of a pod, as in a URL.
pub(super) fn host(pod: &core::Pod) -> Option<String> {
    if pod.metadata.deletion_timestamp.is_some() {
        return None;
    }
    let ip = pod.status.as_ref()?.pod_ip.as_ref().filter(|ip| !ip.is_empty())?;
    Some(if ip.contains(':') { format!("[{ip}]") } else { ip.clone() })
}

#[cfg(test)]
mod tests;
