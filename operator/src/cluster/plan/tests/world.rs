//! A simulated world that executes plans: it behaves like Kubernetes and the data plane, as far as
//! planning can observe them. It also checks invariants: a step that must never happen fails the
//! test.

mod data_plane;
mod invariants;
mod kubernetes;
mod preflights;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use crds::cluster::{RebalanceMode, Retention, SecurityMode};
use placement::{ClusterId, Move, NodeId, PartitionId};
use uuid::Uuid;

pub use kubernetes::{BrokenDisk, DISK_ERROR, NEW_GROUP, UNSCHEDULABLE, Volumes, memory};

use crate::cluster::intent::{Intent, PoolIntent, RebalanceIntent, RepairIntent, UpdateIntent};
use crate::cluster::observed::{
    Identity, ObservedCluster, Placement, Pod, PreflightScope, RecordedStatus, SCHEDULING_SECONDS, Seat,
};
use crate::cluster::plan::{Plan, Restore, Step, new_pods, plan, restore_state, timers};
use crate::cluster::validate::Fence;
use crate::cluster::windows::Windows;
use crate::dataplane::{ClusterView, DataPlane, NodeView, ProposedMove};

/// The seconds that pass in each round.
const ROUND_SECONDS: u64 = 5;
pub const GIB: u64 = 1 << 30;
/// How long a container with too little memory runs, in seconds.
const SECONDS_UNTIL_CRASH: i64 = 60;
/// After this many seconds with a missing pod, planning has no timeout left for it.
const MISSING_POD_TIMEOUT: i64 = 100;

/// The usual desired state.
pub fn intent(replicas: u32) -> Intent {
    Intent {
        name: "kv".to_owned(),
        uid: ClusterId(Uuid::from_u128(0xc1)),
        pools: vec![pool("a", replicas)],
        start: "without a secret".to_owned(),
        paused: false,
        hibernate: false,
        update: UpdateIntent {
            paused: false,
            windows: Windows::default(),
            timeout: 600,
            proceed_with_leaders: false,
            allow_single_replica: false,
        },
        restarted_at: None,
        fence: Fence::default(),
        raises_version: true,
        repair: RepairIntent { enabled: true, delay: 300 },
        rebalance: RebalanceIntent { mode: RebalanceMode::Auto, concurrent: 4, approved: None },
        claims_when_scaled: Retention::Delete,
        security: SecurityMode::Open,
        restore: None,
        declared_in: "KVCluster shop/kv".to_owned(),
        settings: BTreeMap::new(),
    }
}

pub fn pool(name: &str, replicas: u32) -> PoolIntent {
    PoolIntent {
        name: name.to_owned(),
        replicas,
        inputs: "one".to_owned(),
        storage: 10 * GIB,
        max_storage: None,
        storage_class: None,
        attributes_class: None,
        is_spread: true,
        priority_class: None,
    }
}

pub fn seat(pool: &str, ordinal: u32) -> Seat {
    Seat { pool: pool.to_owned(), ordinal }
}

/// The id of the node with this number.
pub fn id(number: u128) -> NodeId {
    NodeId(Uuid::from_u128(number))
}

#[expect(clippy::struct_excessive_bools, reason = "they are independent properties")]
#[derive(Clone)]
pub struct World {
    pub intent: Intent,
    pub observed: ObservedCluster,
    /// Inputs whose pods never start.
    pub broken: Vec<String>,
    /// Inputs whose pods crash again and again, because they have too little memory.
    pub crashing: Vec<String>,
    /// Inputs whose pods a policy rejects.
    pub forbidden: Vec<String>,
    /// The same for a policy that does not apply to dry runs.
    pub forbidden_later: Vec<String>,
    /// The memory that a quota allows for all pods: see [`memory`].
    pub quota: Option<u32>,
    /// The number of claims that a quota allows.
    pub claim_quota: Option<usize>,
    /// The `StatefulSets` whose pods were rejected, with their inputs and the last retry at that time. They try
    /// again only after a change of these.
    backing_off: BTreeMap<Seat, (String, Option<i64>)>,
    /// Whether drains complete by themselves.
    pub drains_end: bool,
    /// Where new volumes can be used.
    pub volumes: Volumes,
    /// The zones of pools that have one.
    pub pool_zones: BTreeMap<String, String>,
    /// The zones in which an autoscaler adds machines for pending pods.
    pub autoscaled_zones: BTreeSet<String>,
    /// Machines whose pods reach nothing, although Kubernetes considers them ready.
    pub cut_off: BTreeSet<String>,
    /// Machines whose kubelet has stopped, while their containers run.
    pub hung: BTreeSet<String>,
    /// The pods that do not become ready, although their nodes run.
    pub never_ready: BTreeSet<String>,
    /// The machines that inputs with the suffix [`NEW_GROUP`] select. All other inputs select the others.
    pub new_group: BTreeSet<String>,
    /// Whether the pods have a required anti-affinity by zone.
    pub one_per_zone: bool,
    /// The storage classes that were deleted.
    pub retired_classes: BTreeSet<String>,
    /// Whether the API server admits preflight pods. Without them, the transcripts of updates are shorter.
    pub admits_preflights: bool,
    /// Whether a `LimitRange` rejects the small requests of a preflight pod beside the present one.
    pub has_min_requests: bool,
    /// Machines whose local disk is broken, although Kubernetes considers them ready.
    pub broken_disks: BTreeMap<String, BrokenDisk>,
    /// Machines whose pods `kubectl drain` evicts as soon as the budget allows it.
    pub draining: BTreeSet<String>,
    /// The zones of zonal volumes, by claim name.
    volume_zones: BTreeMap<String, String>,
    /// The placement with which the pod of each seat was created.
    placements: BTreeMap<Seat, Placement>,
    /// The voters of each partition.
    pub partitions: Vec<BTreeSet<NodeId>>,
    /// Machines without room for another pod. Only the scheduler knows this.
    pub full: BTreeSet<String>,
    /// Whether Kubernetes deletes the pods on lost machines. They terminate when the machine is back.
    pub evicts: bool,
    /// Whether pods that never start exceed their timeout at once.
    pub skips_timeouts: bool,
    /// The node on each claim, by claim name.
    pub nodes_by_claim: BTreeMap<String, NodeId>,
    /// The view that the data plane returns once a majority of the meta group is running.
    offline: Option<Box<ClusterView>>,
    next: u128,
    created: u64,
    added_machines: usize,
    /// The plans and notes since the last run.
    pub transcript: String,
    /// Whether the transcript has the plans. A search is faster without them.
    pub records_plans: bool,
}

impl World {
    pub fn new(intent: Intent) -> Self {
        let mut world = Self {
            intent,
            observed: ObservedCluster { now: 1_000_000, ..ObservedCluster::default() },
            broken: Vec::new(),
            crashing: Vec::new(),
            forbidden: Vec::new(),
            forbidden_later: Vec::new(),
            quota: None,
            backing_off: BTreeMap::new(),
            drains_end: true,
            claim_quota: None,
            volumes: Volumes::Network,
            pool_zones: BTreeMap::new(),
            autoscaled_zones: BTreeSet::new(),
            cut_off: BTreeSet::new(),
            hung: BTreeSet::new(),
            never_ready: BTreeSet::new(),
            new_group: BTreeSet::new(),
            one_per_zone: false,
            retired_classes: BTreeSet::new(),
            admits_preflights: false,
            has_min_requests: false,
            broken_disks: BTreeMap::new(),
            draining: BTreeSet::new(),
            volume_zones: BTreeMap::new(),
            placements: BTreeMap::new(),
            partitions: Vec::new(),
            full: BTreeSet::new(),
            evicts: false,
            skips_timeouts: true,
            nodes_by_claim: BTreeMap::new(),
            offline: None,
            next: 1,
            created: 0,
            added_machines: 0,
            transcript: String::new(),
            records_plans: true,
        };
        world.set_machines(9);
        world
    }

    /// An idle cluster with this many nodes, and a table with up to three replicas.
    pub fn settled(replicas: u32) -> Self {
        let mut world = Self::new(intent(replicas));
        world.run(50);
        world.create_table();
        world.transcript.clear();
        assert!(world.plan().is_empty(), "a settled cluster has nothing to do: {}", world.plan());
        world
    }

    /// A cluster of three nodes on m1, m2 and m3. The other machines, up to this number, are free.
    pub fn on_machines(machines: usize) -> Self {
        let mut world = Self::settled(3);
        world.evicts = true;
        world.set_machines(machines);
        world
    }

    pub fn plan(&self) -> Plan {
        self.plan_with_dry_runs().0
    }

    /// The plan, and the observed state with the results of its dry runs.
    pub fn plan_with_dry_runs(&self) -> (Plan, ObservedCluster) {
        let mut observed = self.observed.clone();
        if !self.admits_preflights || self.quota.is_some() {
            let scopes = [PreflightScope::SameMachine, PreflightScope::AnyMachine];
            observed.rejected_preflights =
                scopes.map(|scope| (scope, "exceeded quota, requested: 4".to_owned())).into();
        } else if self.has_min_requests {
            observed.rejected_preflights.insert(PreflightScope::SameMachine, "minimum cpu usage".to_owned());
        }
        // Without a majority, the remaining nodes fail their probes.
        for pod in observed.pods.iter_mut().filter(|_| self.offline.is_some()) {
            pod.ready = false;
            pod.ready_since = 0;
        }
        loop {
            let plan = plan(&self.intent, &observed);
            let known = observed.rejections.len();
            let pods = new_pods(&self.intent, &observed, &plan).into_iter();
            observed.rejections.extend(pods.filter_map(|pod| self.dry_run(&pod).map(|why| (pod, why))));
            if observed.rejections.len() == known {
                return (plan, observed);
            }
        }
    }

    pub fn view(&self) -> &ClusterView {
        self.observed.data.known().expect("the data plane responds")
    }

    pub fn view_mut(&mut self) -> &mut ClusterView {
        match &mut self.observed.data {
            DataPlane::Known(view) => view,
            other => panic!("the data plane does not respond: {other:?}"),
        }
    }

    pub fn node_mut(&mut self, name: &str) -> &mut NodeView {
        self.view_mut().nodes.values_mut().find(|node| node.name == name).expect("such a node")
    }

    pub fn pod_mut(&mut self, name: &str) -> &mut Pod {
        self.observed.pods.iter_mut().find(|pod| pod.name == name).expect("such a pod")
    }

    pub fn propose(&mut self, order: Move, line: &str) {
        self.view_mut().proposal.push(ProposedMove { order, line: line.to_owned() });
    }

    /// Simulates the loss of a pod's machine.
    pub fn lose(&mut self, name: &str, silent_for: u64) {
        let pod = self.pod_mut(name);
        pod.ready = false;
        pod.created = 0;
        pod.identity = Identity::Unknown;
        let machine = pod.machine.clone().expect("a machine");
        self.observed.machines.get_mut(&machine).expect("the machine").ready = false;
        let node = self.node_mut(name);
        node.alive = false;
        node.unreachable_seconds = silent_for;
    }

    /// A machine stops responding, with all pods on it.
    pub fn lose_machine(&mut self, name: &str) {
        self.observed.machines.get_mut(name).expect("the machine").ready = false;
        self.hung.remove(name);
    }

    /// Lets time pass in which nothing happens.
    pub fn wait(&mut self, seconds: u64) {
        self.observed.now += seconds as i64;
        if let DataPlane::Known(view) = &mut self.observed.data {
            let unreachable = view.nodes.values_mut().filter(|node| !node.alive);
            unreachable.for_each(|node| node.unreachable_seconds += seconds);
        } else {
            self.observed.recorded.unavailable_since.get_or_insert(self.observed.now - seconds as i64);
        }
    }

    /// Adds a line to the transcript.
    pub fn note(&mut self, note: &str) {
        let _ = writeln!(self.transcript, "({note})");
    }

    /// Executes one plan, and advances the world. Returns whether anything changed.
    pub fn advance(&mut self) -> bool {
        let plan = self.plan();
        self.execute_plan(&plan, |_| false);
        let has_evicted = self.evict_drained_pods(&plan);
        // Retries do not end while a pod is rejected.
        self.settle() || has_evicted || plan.steps.iter().any(|step| !matches!(step, Step::RetryPods { .. }))
    }

    /// The data plane stops responding until a majority of the meta group is running.
    pub fn lose_quorum(&mut self) {
        if let DataPlane::Known(view) = std::mem::take(&mut self.observed.data) {
            self.offline = Some(view);
        }
    }

    /// Plans and executes until the plan is empty and the world is stable.
    pub fn run(&mut self, max_rounds: usize) -> String {
        self.run_until(max_rounds, |_| false)
    }

    /// The same, but stops after the step for which `stop` returns true. The rest of the plan is
    /// not executed, as if the operator was killed.
    pub fn run_until(&mut self, max_rounds: usize, mut stop: impl FnMut(&Step) -> bool) -> String {
        for _ in 0..max_rounds {
            let plan = self.plan();
            if plan.is_empty() && !self.settle() {
                let _ = write!(self.transcript, "{plan}");
                return std::mem::take(&mut self.transcript);
            }
            if plan.is_empty() {
                continue;
            }
            if self.execute_plan(&plan, &mut stop) {
                self.transcript.push_str("  (stops here)\n");
                return std::mem::take(&mut self.transcript);
            }
            self.settle();
        }
        panic!("the cluster never becomes stable:\n{}", self.transcript)
    }

    /// Lets all timeouts pass. Fails if the operator still changes something at the end.
    pub fn run_for_an_hour(&mut self) -> String {
        let mut steps = String::new();
        for _ in 0..9 {
            steps.push_str(&self.run(100));
            self.wait(400);
        }
        let last = self.run(100);
        assert!(!last.contains("  - "), "this never ends:\n{steps}{last}");
        steps
    }

    /// Checks that nodes serve on exactly these machines, and that no other objects or problems are left.
    #[track_caller]
    pub fn assert_healthy_on(&self, machines: &[&str]) {
        assert_eq!(self.plan().to_string(), "no operation\n");
        let mut hosts: Vec<&str> = self.view().serving_alive().map(|node| node.host.as_str()).collect();
        hosts.sort_unstable();
        assert_eq!(hosts, machines);
        let ObservedCluster { pods, claims, sets, .. } = &self.observed;
        assert_eq!([self.view().nodes.len(), pods.len(), claims.len(), sets.len()], [machines.len(); 4]);
    }

    /// Executes the steps of a plan. Returns whether `stop` has ended it.
    pub fn execute_plan(&mut self, plan: &Plan, mut stop: impl FnMut(&Step) -> bool) -> bool {
        if !plan.is_empty() && self.records_plans {
            let _ = write!(self.transcript, "{plan}");
        }
        plan.steps.iter().any(|step| {
            self.check_invariants(step);
            self.execute(step);
            stop(step)
        })
    }

    /// Advances Kubernetes and the data plane. Returns whether anything changed, or a short timeout runs.
    pub fn settle(&mut self) -> bool {
        let planned_at = self.observed.now;
        self.wait(ROUND_SECONDS);
        let before = self.observed.clone();
        let partitions = self.partitions.clone();
        self.advance_kubernetes();
        self.advance_data_plane();
        let pools = self.observed.templates.keys();
        let missing_pods: Vec<_> = pools.filter_map(|pool| self.observed.missing_pod(pool)).collect();
        let awaits_pod = missing_pods.iter().any(|pod| before.now - pod.since < MISSING_POD_TIMEOUT);
        self.record_status();
        self.observed.recorded.missing_pods = missing_pods;
        // Planning waits until a new pod has run for longer than a crashed one. The last plan must have seen that.
        let is_new = |pod: &Pod| match pod.running {
            Some(_) => {
                (!pod.ready || self.offline.is_some()) && !pod.has_run_for(SECONDS_UNTIL_CRASH, planned_at)
            }
            None => pod.machine.is_none() && planned_at - pod.created < SCHEDULING_SECONDS,
        };
        let preflights = self.observed.preflights.iter();
        awaits_pod
            || preflights.filter(|preflight| !preflight.has_passed).any(|preflight| is_new(&preflight.pod))
            || self.observed.pods.iter().any(is_new)
            || self.observed != before
            || self.partitions != partitions
    }

    /// The status records what is needed while the data plane does not respond.
    fn record_status(&mut self) {
        let Some(view) = self.observed.data.known() else { return };
        let members = view.nodes.values().map(|node| (node.id, node.name.clone())).collect();
        let is_restored = matches!(
            restore_state(&self.intent, &self.observed),
            Some(Restore::Complete(_) | Restore::Recorded)
        );
        self.observed.recorded = RecordedStatus {
            restore_hash: self.intent.restore.clone().filter(|_| is_restored).map(|sources| sources.hash),
            cluster_version: Some(view.cluster_version),
            members,
            timers: timers(&self.intent, &self.observed),
            ..RecordedStatus::default()
        };
    }
}

/// The order to move a replica.
pub fn replace(partition: u64, from: NodeId, to: NodeId) -> Move {
    Move::Replace { partition: PartitionId(partition), replica: placement::ReplicaId(partition), from, to }
}
