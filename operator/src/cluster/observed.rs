//! The observed state of a cluster: Kubernetes objects and the view of the data plane, reduced to
//! what planning needs. It is not kept between reconciles.

use std::collections::{BTreeMap, BTreeSet};

use placement::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::update::UpdateRecord;
use crate::dataplane::{DataPlane, NodeView};

/// How long a `StatefulSet` may take to create a pod, in seconds. A quota still counts the previous pod
/// for a moment, and a new `ServiceAccount` is not known at once.
pub const POD_CREATION_SECONDS: i64 = 10;
/// A new pod can be scheduled only when its volume exists, which takes up to this long.
pub const SCHEDULING_SECONDS: i64 = 30;
/// A node that responds after this many seconds has started successfully.
const MIN_WORKING_SECONDS: i64 = 60;
/// A ready pod needs longer than this to fail its probes. An earlier change is due to its last crash.
const MIN_UNREADY_SECONDS: i64 = 5;

/// The input of planning, together with the desired state.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ObservedCluster {
    /// The time, in seconds since 1970.
    pub now: i64,
    /// The pods of all pools.
    pub pods: Vec<Pod>,
    /// The pods that try a change before a node restarts with it.
    pub preflights: Vec<Preflight>,
    /// The claims of the cluster, including those of an earlier `KVCluster` with the same name.
    pub claims: Vec<Claim>,
    /// The `StatefulSets`. Each has one node.
    pub sets: BTreeMap<Seat, Set>,
    /// The template of each pool that has a `StatefulSet`.
    pub templates: BTreeMap<String, PoolTemplate>,
    /// The machines, by name. Empty if the operator may not read them.
    pub machines: BTreeMap<String, Machine>,
    /// The view of the data plane.
    pub data: DataPlane,
    /// What the status and the notes have recorded.
    pub recorded: RecordedStatus,
    /// The last cluster that has saved backups under this namespace and name.
    pub predecessor: Predecessor,
    /// Why the API server would reject pods, or the claims and `StatefulSets` that they still need. It is asked
    /// only about those that the plan depends on.
    pub rejections: BTreeMap<NewPod, String>,
    /// Why the API server would reject the preflight pods of the plan.
    pub rejected_preflights: BTreeMap<PreflightPlace, String>,
}

/// A pod that shows whether the next pod of a node would be scheduled and started.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Preflight {
    /// Its seat is that of the node.
    pub pod: Pod,
    pub place: PreflightPlace,
    /// Whether its container has run and exited without an error.
    pub has_passed: bool,
    /// Whether the kubelet has rejected or evicted it, so that it never runs again.
    pub was_given_up: bool,
}

/// Where a preflight pod may run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum PreflightPlace {
    /// Beside the present pod. It requests only what the next pod needs in addition.
    #[default]
    SameMachine,
    /// On any machine that can mount the volume of the node.
    AnyMachine,
}

/// A pod that a `StatefulSet` would create, in place of the one at its seat if there is any.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NewPod {
    pub seat: Seat,
    /// The hash of the inputs in its template.
    pub inputs: String,
}

/// A pod that its `StatefulSet` has not created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingPod {
    pub seat: Seat,
    /// The hash of the inputs in the template of the `StatefulSet`.
    pub inputs: String,
    /// Since when it is missing with this template, in seconds since 1970.
    pub since: i64,
}

/// The result of the search for a cluster's name in its backup store.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Predecessor {
    /// The store was not asked.
    #[default]
    Unknown,
    /// The search has failed, for this reason.
    Error(String),
    /// The store responds, and has no backup with the name.
    Absent,
    /// This cluster has the newest backups. It can be the cluster itself.
    Found(ClusterId),
}

/// What earlier reconciles have recorded in the status and in the notes. Most of it is needed while the
/// cluster does not respond.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RecordedStatus {
    /// The cluster version. None: the cluster has never responded.
    pub cluster_version: Option<u32>,
    /// Whether the cluster requires TLS and authentication.
    pub is_secure: bool,
    /// The hash of the sources from which the cluster has nothing more to restore.
    pub restore_hash: Option<String>,
    /// The names of the nodes in the cluster, by id.
    pub members: BTreeMap<NodeId, String>,
    /// Since when the cluster has not been available, in seconds since 1970; 0 if volumes are
    /// missing. None: it was available.
    pub unavailable_since: Option<i64>,
    /// The first missing pod of each pool.
    pub missing_pods: Vec<MissingPod>,
    pub timers: Timers,
}

/// Since when nodes are in a state that only counts if it lasts: seconds since 1970, by node id.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Timers {
    /// The node neither serves clients nor catches up.
    pub not_serving: BTreeMap<Uuid, i64>,
    /// Its machine would not accept its pod again.
    pub machine_closed: BTreeMap<Uuid, i64>,
}

/// The stable position of a pod: its pool and its ordinal there. Seats are ordered by pool name,
/// then by ordinal as a number.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Seat {
    pub pool: String,
    /// The number in the pool. Replacements leave gaps.
    pub ordinal: u32,
}

impl Seat {
    /// The seats of a new pool with this many pods.
    pub fn of_pool(pool: &str, pods: u32) -> impl Iterator<Item = Self> {
        (0..pods).map(|ordinal| Self { pool: pool.to_owned(), ordinal })
    }
}

#[expect(clippy::struct_excessive_bools, reason = "they are independent observations")]
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Pod {
    /// The name of the pod and of its node.
    pub name: String,
    /// The UID, a precondition for deletion.
    pub uid: String,
    pub seat: Seat,
    /// The machine that the pod runs on.
    pub machine: Option<String>,
    /// The hash of the declared inputs in its template.
    pub inputs: String,
    /// The hash of the image pull settings.
    pub pull: String,
    /// The last requests for a restart before the pod was created.
    pub restarts: RestartRequests,
    /// Whether the process of the node does not run, although the pod does.
    pub fenced: bool,
    /// The creation time, in seconds since 1970.
    pub created: i64,
    /// Whether the pod is ready: its node has joined, has caught up, and is not cut off.
    pub ready: bool,
    /// When the pod became ready, in seconds since 1970; 0 if unknown.
    pub ready_since: i64,
    /// When the pod stopped being ready, in seconds since 1970; 0 if unknown.
    pub unready_since: i64,
    /// Whether the container has never run. Such a pod has no state to lose.
    pub never_ran: bool,
    /// The current run of the container. None: it does not run.
    pub running: Option<CurrentRun>,
    /// How long the container ran before its last crash, in seconds, if it is in a crash loop.
    pub crashed_after: Option<i64>,
    /// The problem that Kubernetes reports in the status of the pod, or an empty string.
    pub problem: String,
    /// Whether the image cannot be pulled. This excludes invalid image names.
    pub lacks_image: bool,
    /// If it is late without such a problem: the last Warning Event about it or its pending claim.
    pub warning: Option<String>,
    /// Whether it is being deleted.
    pub deleting: bool,
    /// The node in the pod.
    pub identity: Identity,
}

/// The last requests to restart a pod. Each value is a new request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RestartRequests {
    /// From the annotation of the `KVCluster`.
    pub cluster: Option<String>,
    /// From `kubectl rollout restart`.
    pub kubectl: Option<String>,
}

/// The current run of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CurrentRun {
    /// When it began, in seconds since 1970.
    pub since: i64,
    /// Whether the node has opened its data and serves requests. After a crash this can take long.
    pub has_started: bool,
}

/// The node in a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Identity {
    /// The pod did not respond. It may be any node.
    #[default]
    Unknown,
    /// The node reports that it belongs to no cluster.
    NoCluster,
    /// A node of this cluster.
    Node(NodeId),
    /// A node of another cluster.
    OtherCluster(ClusterId),
}

#[expect(clippy::struct_excessive_bools, reason = "they are independent observations")]
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Claim {
    pub name: String,
    pub uid: String,
    pub seat: Seat,
    /// The cluster that owns the data, from the label.
    pub cluster: Option<ClusterId>,
    /// The node that owns the data. The label is set when the node joins.
    pub node: Option<NodeId>,
    /// The last node on this claim that was removed from the cluster, from the label.
    pub removed_node: Option<NodeId>,
    /// The last node on this claim whose replicas have all moved, from the label.
    pub drained_node: Option<NodeId>,
    /// The state of its volume.
    pub volume: Volume,
    /// The storage class.
    pub class: Option<String>,
    /// The storage class, if it does not exist.
    pub missing_class: Option<String>,
    /// Whether the storage class is the default one.
    pub has_default_class: bool,
    pub attributes_class: Option<String>,
    /// Why the volume has not got that attributes class.
    pub modify_problem: Option<String>,
    /// It is empty if the operator has not created the claim.
    pub declared: DeclaredVolume,
    /// Whether the cluster is created on this claim.
    pub first: bool,
    /// The requested size in bytes.
    pub requested: u64,
    /// Whether the storage class allows volume expansion. None if unknown.
    pub growable: Option<bool>,
    /// Why the volume expansion failed, or an empty string.
    pub resize_problem: String,
    /// The machines that can mount the volume, or the one for which it is being created. None: all.
    pub machines: Option<BTreeSet<String>>,
    /// Whether the volume is a disk of one machine.
    pub is_local: bool,
    /// Whether it is being deleted.
    pub deleting: bool,
}

/// What the spec declared when a claim was created or last changed. Only a change of the spec replaces a volume,
/// and not a volume that has grown or a new default class.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DeclaredVolume {
    /// The size in bytes.
    pub size: u64,
    pub class: Option<String>,
    pub attributes_class: Option<String>,
}

/// The state of a claim's volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Volume {
    /// The volume exists.
    #[default]
    Bound,
    /// There is no volume yet. The operator created the claim, for an empty one.
    Pending,
    /// There is no volume yet. The operator did not create the claim, so the volume may have data.
    Restoring,
    /// The volume was deleted.
    Lost,
}

/// The `StatefulSet` of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Set {
    /// The requested number of pods: 1, or 0 during hibernation.
    pub replicas: u32,
    /// The last request of `kubectl rollout restart`.
    pub restarted_at: Option<String>,
    /// The creation time, in seconds since 1970.
    pub created: i64,
    pub own: NodeRecord,
}

/// What the operator records in the `StatefulSet` of one node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeRecord {
    /// Where the pod may run until its node has joined, and those that it replaces are gone.
    pub placement: Option<Placement>,
    /// The hash of the earlier template that it keeps, because that of its pool may not run where its volume is.
    pub kept_inputs: Option<String>,
    /// How many nodes in a row have failed before this one, without a cause that Kubernetes knows.
    pub failed_predecessors: u32,
}

/// Where a new pod may run, in addition to the rules of its pool.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Placement {
    /// The names of the pods that leave. The scheduler does not count them.
    pub replaces: BTreeSet<String>,
    /// The pods that count on their machines, because those may be broken, but not in their zones.
    pub avoids: BTreeSet<String>,
    /// The maximum number of the cluster's pods on its machine, including itself.
    pub max_per_machine: Option<usize>,
    /// The same for its zone.
    pub max_per_zone: Option<usize>,
}

/// The pod template that all `StatefulSets` of a pool share, and what the operator has recorded about it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PoolTemplate {
    /// The hash of its inputs.
    pub inputs: String,
    /// The hash of its image pull settings.
    pub pull: String,
    /// The last request of the `KVCluster` for a restart.
    pub restarted_at: Option<String>,
    /// The names of the nodes whose processes do not run.
    pub fenced: BTreeSet<String>,
    pub update: UpdateRecord,
    /// Why the overdue pod of the pool was not created.
    pub create_error: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Machine {
    /// Its zone, or an empty string.
    pub zone: String,
    /// Whether Kubernetes reports the machine as ready.
    pub ready: bool,
    /// Whether it accepts no new pods of the cluster, because of a cordon or a taint.
    pub cordoned: bool,
    /// Whether it is about to be drained: it has a cordon, or the taint of an autoscaler that removes it.
    pub is_leaving: bool,
    /// The pools that select other machines, by their labels.
    pub unselected_by: BTreeSet<String>,
    /// The pools whose pods the machine can run, whether or not other pods leave room for them.
    pub suits: BTreeSet<String>,
}

impl Pod {
    /// Whether the pod has not been ready for at least this many seconds.
    pub fn is_overdue(&self, now: i64, within: i64) -> bool {
        !self.ready && now - self.created.max(self.unready_since) >= within
    }

    /// Whether the pod is ready, or may only lack the other nodes for that. Without a majority, no pod is ready.
    pub fn works(&self, now: i64) -> bool {
        self.ready || (self.responds() && self.has_run_for(MIN_WORKING_SECONDS, now))
    }

    /// Whether the node responds, and the pod has ceased to be ready since its container started.
    pub fn has_lost_readiness(&self) -> bool {
        self.responds()
            && self.problem.is_empty()
            && self.has_run_for(MIN_UNREADY_SECONDS, self.unready_since)
    }

    /// Whether a node of this cluster responds in the pod.
    pub fn responds(&self) -> bool {
        matches!(self.identity, Identity::Node(_))
    }

    /// Whether the pod waits to join a cluster: it responds, has no data, and is not being deleted.
    pub fn can_join(&self) -> bool {
        self.identity == Identity::NoCluster && !self.deleting
    }

    /// Why the pod did not become ready, as far as Kubernetes reports it.
    pub fn failure(&self) -> String {
        if !self.problem.is_empty() {
            return self.problem.clone();
        }
        let place = self.machine.as_ref().map_or_else(
            || "it was not scheduled in time".to_owned(),
            |machine| format!("it did not become ready in time on machine {machine}"),
        );
        match &self.warning {
            Some(warning) => format!("{place}: {warning}"),
            None => format!("{place}, and Kubernetes reports no cause"),
        }
    }

    /// Whether the scheduler has found no machine for the pod.
    pub fn is_unschedulable(&self) -> bool {
        self.machine.is_none() && !self.problem.is_empty()
    }

    /// Whether the container crashes again and again, and has not outlived its last crash: it does
    /// not work, and has not run longer than before the crash.
    pub fn is_crashing(&self, now: i64) -> bool {
        !self.works(now) && self.crashed_after.is_some_and(|ran| !self.has_run_for(ran, now))
    }

    /// Whether the pod can be deleted without asking the data plane, because Kubernetes shows that
    /// its container does not work. A node that does not respond is no evidence of that.
    pub fn is_stuck(&self, now: i64) -> bool {
        self.never_ran || self.is_crashing(now)
    }

    /// Whether the container runs for more than this many seconds.
    pub fn has_run_for(&self, seconds: i64, now: i64) -> bool {
        self.running.is_some_and(|running| now - running.since > seconds)
    }

    /// Whether the container runs, and the node still opens its data.
    pub fn is_starting(&self) -> bool {
        self.running.is_some_and(|running| !running.has_started)
    }
}

impl Machine {
    /// Whether it can run a new pod of a pool, if other pods leave room.
    pub fn can_run(&self, pool: &str) -> bool {
        self.ready && self.suits.contains(pool)
    }
}

impl Claim {
    /// The node that owns the data, unless the claim records its removal.
    pub fn member(&self) -> Option<NodeId> {
        self.node.filter(|_| self.node != self.removed_node)
    }
}

impl ObservedCluster {
    /// Whether the machine of a pod is not ready.
    pub fn is_on_lost_machine(&self, pod: &Pod) -> bool {
        pod.machine.as_ref().and_then(|name| self.machines.get(name)).is_some_and(|machine| !machine.ready)
    }

    /// Whether the volume of a seat is a disk of a cordoned machine. Its pod cannot restart.
    pub fn is_bound_to_cordoned_machine(&self, seat: &Seat) -> bool {
        self.machine_of_disk(seat).is_some_and(|machine| machine.cordoned)
    }

    /// The machine that has the volume of a seat as one of its disks.
    pub fn machine_of_disk(&self, seat: &Seat) -> Option<&Machine> {
        let claim = self.claim(seat).filter(|claim| claim.is_local)?;
        self.machines.get(claim.machines.as_ref()?.first()?)
    }

    /// The machine of the pod at a seat, or else that of its disk.
    pub fn machine_of(&self, seat: &Seat) -> Option<&Machine> {
        let scheduled = self.pod(seat).and_then(|pod| self.machines.get(pod.machine.as_ref()?));
        scheduled.or_else(|| self.machine_of_disk(seat))
    }

    /// Whether a machine without a pod of the cluster can run one of a pool.
    pub fn has_free_machine(&self, pool: &str) -> bool {
        let is_free = |name| self.pods.iter().all(|pod| pod.machine.as_ref() != Some(name));
        self.machines.iter().any(|(name, machine)| machine.can_run(pool) && is_free(name))
    }

    /// The claims that are being deleted although they have the data of a node. Only their pods keep them.
    pub fn deleted_claims_in_use(&self) -> impl Iterator<Item = &Claim> {
        self.claims.iter().filter(|claim| {
            claim.deleting
                && self.sets.contains_key(&claim.seat)
                && self.has_member_data(&claim.seat)
                && self.pod(&claim.seat).is_some_and(|pod| pod.machine.is_some())
        })
    }

    /// Whether the data of a node would be lost if the pod at its seat stopped.
    pub fn must_keep_pod(&self, seat: &Seat) -> bool {
        self.deleted_claims_in_use().any(|claim| claim.seat == *seat)
    }

    /// The hash of the template that the `StatefulSet` at a seat keeps instead of that of its pool.
    pub fn kept_inputs(&self, seat: &Seat) -> Option<&String> {
        self.sets.get(seat)?.own.kept_inputs.as_ref()
    }

    pub fn keeps_template(&self, seat: &Seat) -> bool {
        self.kept_inputs(seat).is_some()
    }

    /// The hash of the template in the `StatefulSet` at a seat.
    pub fn inputs_at(&self, seat: &Seat) -> Option<&String> {
        self.kept_inputs(seat).or_else(|| Some(&self.templates.get(&seat.pool)?.inputs))
    }

    /// Where the pod of a seat may run, in addition to the rules of its pool.
    pub fn placement(&self, seat: &Seat) -> Option<&Placement> {
        self.sets.get(seat)?.own.placement.as_ref()
    }

    /// Whether a pod cannot be scheduled whatever its template is: no machine in service can mount its volume.
    pub fn is_stranded(&self, pod: &Pod) -> bool {
        let is_usable =
            |name| self.machines.get(name).is_some_and(|machine| machine.ready && !machine.cordoned);
        let machines = self.claim(&pod.seat).and_then(|claim| claim.machines.as_ref());
        pod.machine.is_none() && machines.is_some_and(|machines| !machines.iter().any(is_usable))
    }

    /// The machine for which the volume of a seat is being created.
    pub fn selected_machine(&self, seat: &Seat) -> Option<&str> {
        let claim = self.claim(seat).filter(|claim| claim.volume == Volume::Pending)?;
        claim.machines.as_ref()?.first().map(String::as_str)
    }

    /// Whether a pod with the same template is ready.
    pub fn works_elsewhere(&self, pod: &Pod) -> bool {
        self.pods.iter().any(|other| other.ready && other.inputs == pod.inputs)
    }

    /// The machine and the zone in which a node runs, or last ran.
    pub fn place_of<'a>(&'a self, node: &'a NodeView) -> (&'a str, &'a str) {
        let pod = self.pods.iter().find(|pod| pod.name == node.name);
        let machine = pod.and_then(|pod| pod.machine.as_ref()).unwrap_or(&node.host);
        (machine, self.machines.get(machine).map_or(&node.zone, |machine| &machine.zone))
    }

    /// Whether a seat has a node of the cluster, according to its claim or the status.
    pub fn has_member_data(&self, seat: &Seat) -> bool {
        let is_recorded = |pod: &Pod| self.recorded.members.values().any(|name| *name == pod.name);
        self.claim(seat).is_some_and(|claim| claim.member().is_some())
            || self.pod(seat).is_some_and(is_recorded)
    }

    /// Whether the node on the claim of a seat was removed from the cluster, and no other one has its name.
    pub fn is_removed(&self, seat: &Seat) -> bool {
        let Some(view) = self.data.known() else { return false };
        self.claim(seat).and_then(|claim| claim.node).is_some_and(|node| view.tombstones.contains(&node))
            && self.pod(seat).is_none_or(|pod| view.node_named(&pod.name).is_none())
    }

    /// The pod at a seat.
    pub fn pod(&self, seat: &Seat) -> Option<&Pod> {
        self.pods.iter().find(|pod| pod.seat == *seat)
    }

    /// The claim of a seat.
    pub fn claim(&self, seat: &Seat) -> Option<&Claim> {
        self.claims.iter().find(|claim| claim.seat == *seat)
    }

    /// The seats of a pool whose `StatefulSets` request a pod.
    pub fn started_seats(&self, pool: &str) -> impl Iterator<Item = &Seat> {
        self.sets
            .iter()
            .filter(move |(seat, set)| seat.pool == pool && set.replicas > 0)
            .map(|(seat, _)| seat)
    }

    /// Those of them that have no pod.
    pub fn empty_seats(&self, pool: &str) -> impl Iterator<Item = &Seat> {
        self.started_seats(pool).filter(|seat| self.pod(seat).is_none())
    }

    /// The first pod of a pool that its `StatefulSet` has not created. Those with the template of the pool come first.
    pub fn missing_pod(&self, pool: &str) -> Option<MissingPod> {
        let seat = self.empty_seats(pool).min_by_key(|seat| self.keeps_template(seat))?.clone();
        let inputs = self.inputs_at(&seat)?.clone();
        let mut recorded = self.recorded.missing_pods.iter();
        let recorded = recorded.find(|recorded| recorded.seat == seat && recorded.inputs == inputs);
        Some(MissingPod { seat, inputs, since: recorded.map_or(self.now, |recorded| recorded.since) })
    }

    /// The same, if the `StatefulSet` has had enough time.
    pub fn overdue_pod(&self, pool: &str) -> Option<MissingPod> {
        self.missing_pod(pool).filter(|missing| self.now - missing.since >= POD_CREATION_SECONDS)
    }

    /// Why the API server would reject a pod with these inputs. None: it would not, or it was not asked.
    pub fn rejection(&self, seat: &Seat, inputs: &str) -> Option<&str> {
        self.rejections.get(&NewPod { seat: seat.clone(), inputs: inputs.to_owned() }).map(String::as_str)
    }

    /// The message of the API server about a missing pod. A dry run shows the current cause, but some
    /// rules apply only to the requests of the `StatefulSet`.
    pub fn why_missing(&self, pod: &MissingPod) -> Option<&str> {
        self.rejection(&pod.seat, &pod.inputs)
            .or_else(|| self.templates.get(&pod.seat.pool)?.create_error.as_deref())
    }

    /// The hash of the last template with which all pods of a pool were ready.
    pub fn good_inputs(&self, pool: &str) -> Option<&String> {
        self.templates.get(pool)?.update.good_inputs()
    }

    /// Whether any machine has a zone. That is assumed if the operator may not read them.
    pub fn has_zones(&self) -> bool {
        self.machines.is_empty() || self.machines.values().any(|machine| !machine.zone.is_empty())
    }

    /// The zone of a pod, from its machine.
    pub fn zone(&self, pod: &Pod) -> &str {
        let machine = pod.machine.as_ref().and_then(|name| self.machines.get(name));
        machine.map_or("", |machine| machine.zone.as_str())
    }

    /// Whether the cluster was ever created: it has responded before, a claim has the data of a
    /// node, or a pod runs a node. Such a cluster is never created again, even if all its volumes
    /// are lost.
    pub fn was_created(&self) -> bool {
        self.recorded.cluster_version.is_some()
            || self.claims.iter().any(|claim| claim.node.is_some())
            || self.pods.iter().any(|pod| matches!(pod.identity, Identity::Node(_)))
    }

    /// The cluster version, or the last known one. None: the cluster has never responded.
    pub fn cluster_version(&self) -> Option<u32> {
        self.data.known().map(|view| view.cluster_version).or(self.recorded.cluster_version)
    }

    /// Whether the data of a node is still there: a pod runs the node, or a claim has its volume. A
    /// restored volume may be created only when its pod starts. A node may fail before its claim gets the label.
    pub fn has_data_of(&self, node: NodeId) -> bool {
        let held = |claim: &Claim| {
            let pod = self.pod(&claim.seat);
            let is_unlabelled = claim.node.is_none()
                && claim.volume == Volume::Bound
                && pod.is_some_and(|pod| {
                    pod.identity == Identity::Unknown && self.recorded.members.get(&node) == Some(&pod.name)
                });
            let is_empty = pod.is_some_and(|pod| pod.identity == Identity::NoCluster);
            is_unlabelled || (claim.node == Some(node) && claim.volume != Volume::Lost && !is_empty)
        };
        self.pods.iter().any(|pod| pod.identity == Identity::Node(node)) || self.claims.iter().any(held)
    }
}
