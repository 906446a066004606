//! The observed state of a cluster: Kubernetes objects and the view of the data plane, reduced to
//! what planning needs. It is not kept between reconciles.

use std::collections::{BTreeMap, BTreeSet};

use placement::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::update::UpdateRecord;
use crate::dataplane::DataPlane;

mod queries;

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
    pub rejected_preflights: BTreeMap<PreflightScope, String>,
}

/// A pod that shows whether the next pod of a node would be scheduled and started.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Preflight {
    /// Its seat is that of the node.
    pub pod: Pod,
    pub scope: PreflightScope,
    /// Whether its container has run and exited without an error.
    pub has_passed: bool,
    /// Whether the kubelet has rejected or evicted it, so that it never runs again.
    pub was_given_up: bool,
}

/// Where a preflight pod may run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum PreflightScope {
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
    pub priority_class: Option<String>,
    /// The hash of the declared inputs in its template.
    pub inputs: String,
    /// The hash of the settings for the start of a pod.
    pub start: String,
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
    /// The machines on which it could preempt a node.
    pub excluded_machines: BTreeSet<String>,
}

/// The pod template that all `StatefulSets` of a pool share, and what the operator has recorded about it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PoolTemplate {
    /// The hash of its inputs.
    pub inputs: String,
    /// The hash of its settings for the start of a pod.
    pub start: String,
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
        let location = self.machine.as_ref().map_or_else(
            || "it was not scheduled in time".to_owned(),
            |machine| format!("it did not become ready in time on machine {machine}"),
        );
        match &self.warning {
            Some(warning) => format!("{location}: {warning}"),
            None => format!("{location}, and Kubernetes reports no cause"),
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
