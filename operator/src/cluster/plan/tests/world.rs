//! A simulated world that executes plans: it behaves like Kubernetes and the data plane, as far as
//! planning can observe them. It also checks invariants: a step that must never happen fails the
//! test.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use crds::cluster::{RebalanceMode, Retention, SecurityMode};
use placement::{ClusterId, Move, NodeId, NodeState, PartitionId};
use proto::v1::{BackupJob, JobStatus, backup_job};
use uuid::Uuid;

use crate::cluster::intent::{Intent, PoolIntent, RebalanceIntent, RepairIntent, UpdateIntent};
use crate::cluster::observed::{
    Claim, FailedChange, Identity, Machine, NewPod, Observed, Pod, Recorded, Running, Seat, Set, Volume,
};
use crate::cluster::plan::{Gate, Plan, Restore, Step, new_pods, plan, restore_state};
use crate::cluster::validate::Fence;
use crate::cluster::windows::Windows;
use crate::dataplane::{ClusterView, DataPlane, NodeView, ProposedMove, SettingView, TableView};

pub const GIB: u64 = 1 << 30;
/// How long a container with too little memory runs, in seconds.
const CRASHED_AFTER: i64 = 60;
/// After this many seconds with a missing pod, planning has no timeout left for it.
const MISSING_POD_TIMEOUT: i64 = 100;

/// The usual desired state.
pub fn intent(replicas: u32) -> Intent {
    Intent {
        name: "kv".to_owned(),
        uid: ClusterId(Uuid::from_u128(0xc1)),
        pools: vec![pool("a", replicas)],
        pull: "without a secret".to_owned(),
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
        is_spread: true,
    }
}

pub fn seat(pool: &str, ordinal: u32) -> Seat {
    Seat { pool: pool.to_owned(), ordinal }
}

/// The memory of a pod. The end of its inputs names the size.
fn memory(inputs: &str) -> u32 {
    match inputs.rsplit('-').next() {
        Some("small") => 2,
        Some("large") => 6,
        _ => 4,
    }
}

/// The id of the node with this number.
pub fn id(number: u128) -> NodeId {
    NodeId(Uuid::from_u128(number))
}

#[expect(clippy::struct_excessive_bools, reason = "they are independent properties")]
#[derive(Clone)]
pub struct World {
    pub intent: Intent,
    pub observed: Observed,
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
    /// The `StatefulSets` whose pods were rejected. They try again only after a change of them, or of the
    /// number of their pods.
    backing_off: BTreeMap<String, (Set, usize)>,
    /// Whether drains complete by themselves.
    pub drains_end: bool,
    /// Whether a volume can only be used on the machine where a pod first used it.
    pub local_volumes: bool,
    /// Machines without room for another pod. Only the scheduler knows this.
    pub full: BTreeSet<String>,
    /// Whether Kubernetes deletes the pods on lost machines. They terminate when the machine is back.
    pub evicts: bool,
    /// Whether pods that never start exceed their timeout at once.
    pub skips_timeouts: bool,
    /// The node on each claim, by claim name.
    nodes_by_claim: BTreeMap<String, NodeId>,
    /// The view that the data plane returns once a majority of its nodes is running.
    offline: Option<Box<ClusterView>>,
    next: u128,
    created: u64,
    /// The plans and notes since the last run.
    pub transcript: String,
}

impl World {
    pub fn new(intent: Intent) -> Self {
        let machines = (1..=9).map(|number| {
            let zone = format!("z{}", (number - 1) % 3 + 1);
            let suits = ["a", "b"].map(str::to_owned).into();
            (format!("m{number}"), Machine { zone, ready: true, suits })
        });
        Self {
            intent,
            observed: Observed { now: 1_000_000, machines: machines.collect(), ..Observed::default() },
            broken: Vec::new(),
            crashing: Vec::new(),
            forbidden: Vec::new(),
            forbidden_later: Vec::new(),
            quota: None,
            backing_off: BTreeMap::new(),
            drains_end: true,
            local_volumes: false,
            full: BTreeSet::new(),
            evicts: false,
            skips_timeouts: true,
            nodes_by_claim: BTreeMap::new(),
            offline: None,
            next: 1,
            created: 0,
            transcript: String::new(),
        }
    }

    /// An idle cluster with this many nodes, and a table with up to three replicas.
    pub fn settled(replicas: u32) -> Self {
        let mut world = Self::new(intent(replicas));
        world.run(50);
        world.view_mut().tables.push(TableView {
            id: 1,
            name: "orders".to_owned(),
            replicas: 3.min(replicas),
            partitions: 8,
            target_partitions: 0,
            buckets: 64,
            options: proto::v1::TableOptions::default(),
            indexes: Vec::new(),
            min_partitions: 8,
            max_partitions: 0,
            owner: String::new(),
        });
        for node in world.view_mut().nodes.values_mut() {
            (node.replicas, node.leaders) = (8, 2);
        }
        world.transcript.clear();
        assert!(world.plan().is_empty(), "a settled cluster has nothing to do: {}", world.plan());
        world
    }

    /// A cluster of three nodes on m1, m2 and m3. The other machines, up to this number, are free.
    pub fn on_machines(machines: usize) -> Self {
        let mut world = Self::settled(3);
        world.evicts = true;
        let last = format!("m{machines}");
        world.observed.machines.retain(|name, _| *name <= last);
        world
    }

    /// Binds the volumes to the machines of their pods.
    pub fn bind_volumes(&mut self) {
        self.local_volumes = true;
        for claim in &mut self.observed.claims {
            let pod = self.observed.pods.iter().find(|pod| pod.seat == claim.seat);
            claim.machines = pod.and_then(|pod| pod.machine.clone()).map(|machine| [machine].into());
        }
    }

    pub fn plan(&self) -> Plan {
        self.plan_with_dry_runs().0
    }

    /// The plan, and the observed state with the results of its dry runs.
    pub fn plan_with_dry_runs(&self) -> (Plan, Observed) {
        let mut observed = self.observed.clone();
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

    /// The memory of all pods.
    pub fn used_memory(&self) -> u32 {
        self.observed.pods.iter().map(|pod| memory(&pod.inputs)).sum()
    }

    /// Why the API server would reject a pod.
    fn dry_run(&self, new: &NewPod) -> Option<String> {
        if self.forbidden.contains(&new.inputs) {
            return Some(format!("a policy forbids {}", new.inputs));
        }
        let others = self.used_memory() - self.observed.pod(&new.seat).map_or(0, |pod| memory(&pod.inputs));
        let is_exceeded = others + memory(&new.inputs) > self.quota?;
        is_exceeded.then(|| format!("exceeded quota, requested: {}", memory(&new.inputs)))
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
        (node.alive, node.unreachable_seconds) = (false, silent_for);
    }

    /// A machine stops responding, with all pods on it.
    pub fn lose_machine(&mut self, name: &str) {
        self.observed.machines.get_mut(name).expect("the machine").ready = false;
        for pod in self.observed.pods.iter_mut().filter(|pod| pod.machine.as_deref() == Some(name)) {
            (pod.ready, pod.unready_since, pod.identity) = (false, self.observed.now, Identity::Unknown);
        }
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
        // Retries do not end while a pod is rejected.
        self.settle() || plan.steps.iter().any(|step| !matches!(step, Step::RetryPods { .. }))
    }

    /// The data plane stops responding until a majority of its nodes is running.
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

    /// Executes the steps of a plan. Returns whether `stop` has ended it.
    fn execute_plan(&mut self, plan: &Plan, mut stop: impl FnMut(&Step) -> bool) -> bool {
        if !plan.is_empty() {
            let _ = write!(self.transcript, "{plan}");
        }
        plan.steps.iter().any(|step| {
            self.check_invariants(step);
            self.execute(step);
            stop(step)
        })
    }

    /// Fails the test if a step violates an invariant.
    fn check_invariants(&self, step: &Step) {
        match step {
            Step::DeleteClaim { claim, unchecked: false, .. } => {
                let held = self.nodes_by_claim.get(claim);
                let removed = held.is_none_or(|node| self.view().tombstones.contains(node));
                assert!(removed, "{step}, but its node was not removed");
            }
            Step::DeleteFailingClaim { node, .. } | Step::RestartPod { gate: Gate::Drained { node }, .. } => {
                assert_eq!(self.view().nodes[node].replicas, 0, "{step}, but it has replicas");
            }
            Step::ScaleStatefulSet { pool, from: Some(from), to } if to < from && !self.intent.hibernate => {
                assert_eq!(from - to, 1, "one pod at a time: {step}");
                let claim = self.intent.claim_name(&seat(pool, *to));
                let removed = self.nodes_by_claim.get(&claim).is_none_or(|node| {
                    self.observed.data.known().is_some_and(|view| view.tombstones.contains(node))
                });
                assert!(removed, "{step}, but the node on {claim} was not removed");
            }
            Step::DeleteStatefulSet { pool } => {
                let needed = self.nodes_by_claim.iter().find(|(claim, node)| {
                    claim.starts_with(&format!("data-kv-{pool}-")) && !self.view().tombstones.contains(node)
                });
                assert!(needed.is_none(), "{step}, but {needed:?} was not removed");
            }
            Step::Init { .. } => {
                assert!(self.nodes_by_claim.is_empty(), "{step}, over existing data");
                let version = self.observed.recorded.cluster_version;
                assert_eq!(version, None, "{step}, but the cluster existed before");
            }
            Step::DeletePendingClaim { claim, .. } => {
                let claim = self.observed.claims.iter().find(|other| other.name == *claim);
                assert_eq!(claim.expect("such a claim").volume, Volume::Pending, "{step}");
            }
            Step::ForceDeletePod { pod, unchecked: false, .. } => {
                let held = self.nodes_by_claim.get(&format!("data-{pod}"));
                let removed = held.is_none_or(|node| self.view().tombstones.contains(node));
                assert!(removed, "{step}, but its node may still run");
            }
            Step::Join { pod } => {
                let claim = format!("data-{pod}");
                let is_temporary =
                    self.observed.claims.iter().any(|other| other.name == claim && other.temporary);
                let machine = |name: &str| {
                    let pod = self.observed.pods.iter().find(|other| other.name == *name);
                    pod.and_then(|pod| pod.machine.clone())
                };
                let mut others = self.observed.pods.iter().filter(|other| other.name != *pod);
                let is_alone = others.all(|other| other.machine != machine(pod));
                assert!(!is_temporary || is_alone, "{step}, but it shares a machine");
            }
            Step::RestartPod { pod, gate, .. }
            | Step::MovePod { pod, gate, .. }
            | Step::FencePod { pod, gate, .. }
                if *gate != Gate::Forced =>
            {
                let pod = self.observed.pods.iter().find(|other| other.name == *pod).expect("such a pod");
                let inputs = self.observed.sets[&pod.seat.pool].inputs.clone();
                let rejection = self.dry_run(&NewPod { seat: pod.seat.clone(), inputs });
                assert!(
                    !pod.ready || rejection.is_none(),
                    "{step}, but the pod cannot return: {rejection:?}"
                );
                let runs = pod.ready || !pod.never_ran;
                assert!(!runs || *gate != Gate::NeverRan, "{step}, but it runs and is not checked");
                let crashes = pod.is_crashing(self.observed.now);
                assert!(crashes || *gate != Gate::Crashing, "{step}, but it does not crash");
                let down = self.observed.pods.iter().filter(|other| !other.ready && other.name != pod.name);
                let node = |name: &str| self.observed.data.known().and_then(|view| view.node_named(name));
                let down = down.filter(|other| node(&other.name).is_some());
                assert!(!pod.ready || down.count() == 0, "{step}, but another pod is not ready");
            }
            _ => {}
        }
    }

    fn execute(&mut self, step: &Step) {
        match step {
            Step::CreateClaim { seat, claim, size, first } => {
                self.created += 1;
                self.observed.claims.push(Claim {
                    name: claim.clone(),
                    uid: format!("claim-{}", self.created),
                    seat: seat.clone(),
                    cluster: Some(self.intent.uid),
                    first: *first,
                    requested: *size,
                    class: self.intent.pool(&seat.pool).and_then(|pool| pool.storage_class.clone()),
                    ..Claim::default()
                });
            }
            Step::MarkClaim { claim } => self.claim_mut(claim).first = true,
            Step::LabelClaim { claim, node } => self.claim_mut(claim).node = Some(*node),
            Step::MarkRemoved { claim, node } => self.claim_mut(claim).removed_node = Some(*node),
            Step::MarkTemporary { claim, temporary } => self.claim_mut(claim).temporary = *temporary,
            Step::GrowClaim { claim, to, .. } => self.claim_mut(claim).requested = *to,
            Step::DeleteClaim { claim, .. } | Step::DeletePendingClaim { claim, .. } => {
                self.observed.claims.retain(|other| other.name != *claim);
                self.nodes_by_claim.remove(claim);
            }
            Step::DeleteFailingClaim { claim, .. } => self.claim_mut(claim).deleting = true,
            Step::RestartPod { pod, gate: Gate::Drained { .. }, .. } => self.delete_claim_and_pod(pod),
            Step::ScaleStatefulSet { pool, from, to } => {
                let declared = self.intent.pool(pool).map(|pool| pool.inputs.clone());
                let set = self.observed.sets.entry(pool.clone()).or_default();
                assert_eq!(from.unwrap_or(0), set.replicas);
                // A pool without pods follows the spec.
                if let Some(inputs) = declared
                    .filter(|inputs| from.unwrap_or(0) == 0 && set.failed_inputs.as_ref() != Some(inputs))
                {
                    (set.inputs, set.pull) = (inputs, self.intent.pull.clone());
                }
                set.replicas = *to;
            }
            Step::SwitchTemplate { pool, to } => {
                let (pull, restarted_at) = (self.intent.pull.clone(), self.intent.restarted_at.clone());
                let set = self.observed.sets.get_mut(pool).expect("a set");
                set.inputs.clone_from(to);
                (set.pull, set.restarts.cluster) = (pull, restarted_at);
                if set.failed_inputs.as_ref() == Some(to) {
                    (set.failed_inputs, set.failed_pull) = (None, None);
                }
            }
            Step::RollBackTemplate { pool, failed, back_to } => {
                let rejected = self.observed.missing_pod(pool).map(|missing| FailedChange {
                    inputs: failed.clone(),
                    pod: self.intent.pod_name(&missing.seat),
                    problem: "it was rejected".to_owned(),
                });
                let set = self.observed.sets.get_mut(pool).expect("a set");
                set.inputs.clone_from(back_to);
                set.failed_inputs = Some(failed.clone());
                set.failed_pull = Some(set.pull.clone());
                let pod = self.observed.pods.iter().find(|pod| pod.inputs == *failed && !pod.ready);
                self.observed.recorded.failed_change = rejected.or(pod.map(|pod| FailedChange {
                    inputs: failed.clone(),
                    pod: pod.name.clone(),
                    problem: pod.problem.clone(),
                }));
            }
            Step::RecordGoodTemplate { pool, inputs, cluster_version } => {
                let set = self.observed.sets.get_mut(pool).expect("a set");
                (set.good_inputs, set.good_cluster_version) = (Some(inputs.clone()), Some(*cluster_version));
            }
            Step::ForgetGoodTemplate { pool } => {
                self.observed.sets.get_mut(pool).expect("a set").good_inputs = None;
            }
            Step::RetryPods { pool } => {
                self.observed.sets.get_mut(pool).expect("a set").retried_at = Some(self.observed.now);
            }
            Step::DeleteStatefulSet { pool } => {
                self.observed.sets.remove(pool);
                self.observed.pods.retain(|pod| pod.seat.pool != *pool);
            }
            Step::Init { pod } => {
                let view = ClusterView {
                    cluster: self.intent.uid,
                    cluster_version: 1,
                    balanced: true,
                    idle_nodes: String::new(),
                    ..ClusterView::default()
                };
                self.observed.data = DataPlane::Known(Box::new(view));
                let node = self.join(pod);
                self.view_mut().meta_leader = Some(node);
            }
            Step::Join { pod } => {
                self.join(pod);
            }
            Step::Restore(request) => {
                let job = BackupJob {
                    kind: backup_job::Kind::ClusterRestore.into(),
                    source: request.source.clone(),
                    to: request.to.clone(),
                    ..BackupJob::default()
                };
                self.view_mut().job = Some(JobStatus { job: Some(job), ..JobStatus::default() });
            }
            Step::Drain { node, .. } => self.state(*node, NodeState::Draining),
            Step::Undrain { node, .. } => self.state(*node, NodeState::Serving),
            Step::Remove { node, .. } => {
                let removed = self.view_mut().nodes.remove(node).expect("a node");
                assert_eq!(removed.state, NodeState::Drained, "only a drained node is removed");
                self.view_mut().tombstones.insert(*node);
                if self.view().meta_leader == Some(*node) {
                    self.view_mut().meta_leader = self.view().nodes.keys().next().copied();
                }
                // A removed node starts again with a new identity and an empty folder.
                for pod in self.observed.pods.iter_mut().filter(|pod| pod.identity == Identity::Node(*node)) {
                    pod.identity = Identity::NoCluster;
                    pod.ready = false;
                }
            }
            Step::TransferLeaders { node, .. } => {
                self.view_mut().nodes.get_mut(node).expect("a node").leaders = 0;
            }
            Step::AddTemporaryPod { pool, to, tried } => {
                let set = self.observed.sets.get_mut(pool).expect("a set");
                assert_eq!(*to, set.replicas + 1);
                (set.replicas, set.tried_machines) = (*to, tried.clone());
            }
            Step::ClearTriedMachines { pool } => {
                self.observed.sets.get_mut(pool).expect("a set").tried_machines.clear();
            }
            Step::RestartPod { pod, .. }
            | Step::MovePod { pod, .. }
            | Step::FencePod { pod, .. }
            | Step::ForceDeletePod { pod, .. } => {
                if let Step::MovePod { pool, tried, .. } = step {
                    self.observed.sets.get_mut(pool).expect("a set").tried_machines.clone_from(tried);
                }
                if let Step::FencePod { pool, fenced, .. } = step {
                    self.observed.sets.get_mut(pool).expect("a set").fenced.clone_from(fenced);
                }
                self.observed.pods.retain(|other| other.name != *pod);
                for node in
                    self.observed.data.clone().known().into_iter().flat_map(|view| view.nodes.values())
                {
                    if node.name == *pod {
                        self.node_mut(pod).alive = false;
                    }
                }
            }
            Step::StartMoves { orders, .. } => {
                self.view_mut().proposal.retain(|proposed| !orders.contains(&proposed.order));
                for order in orders {
                    if let Some(to) = order.to() {
                        self.view_mut().nodes.get_mut(&to).expect("a node").leaders += 1;
                    }
                }
            }
            Step::CancelMove { id } => self.view_mut().moves.retain(|moving| moving.id != *id),
            Step::DeclareSettings { declared_in, settings } => {
                let changed_at = self.observed.now;
                let declared = |(name, value): (&String, &String)| {
                    let (value, declared_in) = (value.clone(), declared_in.clone());
                    (name.clone(), SettingView { value, declared_in, changed_at })
                };
                self.view_mut().settings = settings.iter().map(declared).collect();
            }
            Step::RaiseVersion { from, to } => {
                let view = self.view_mut();
                assert_eq!(view.cluster_version, *from);
                assert!(view.nodes.values().all(|node| node.supports_version >= *to), "all support it");
                view.cluster_version = *to;
            }
            Step::ConfirmDeletion => {}
        }
    }

    fn state(&mut self, node: NodeId, state: NodeState) {
        self.view_mut().nodes.get_mut(&node).expect("a node").state = state;
    }

    fn claim_mut(&mut self, name: &str) -> &mut Claim {
        self.observed.claims.iter_mut().find(|claim| claim.name == name).expect("such a claim")
    }

    fn join(&mut self, name: &str) -> NodeId {
        let node = id(self.next);
        self.next += 1;
        let pod = self.pod_mut(name);
        pod.identity = Identity::Node(node);
        let claim = format!("data-{name}");
        self.nodes_by_claim.insert(claim, node);
        // The data plane gives the name of a leaving node to the new node.
        for other in self.view_mut().nodes.values_mut().filter(|other| other.name == name) {
            other.name = format!("{name}~{}", other.id.0.as_u128());
        }
        let has_meta_replica = self.view().nodes.values().filter(|node| node.has_meta_replica).count() < 3;
        let view = NodeView {
            id: node,
            name: name.to_owned(),
            program: "0.1.0".to_owned(),
            supports_version: 1,
            state: NodeState::Serving,
            alive: true,
            unreachable_seconds: 0,
            zone: String::new(),
            host: String::new(),
            leaders: 0,
            replicas: 0,
            has_meta_replica,
            disk_used: 0,
            disk_total: 0,
            disk_room: None,
            disk_failing: false,
            certificate_expires: 0,
            peers_checksum: 0,
            requires_security: false,
        };
        self.view_mut().nodes.insert(node, view);
        node
    }

    /// Advances Kubernetes and the data plane. Returns whether anything changed.
    pub fn settle(&mut self) -> bool {
        let before = self.observed.clone();
        self.observed.now += 5;
        let now = self.observed.now;
        let sets = self.observed.sets.clone();
        self.observed
            .pods
            .retain(|pod| sets.get(&pod.seat.pool).is_some_and(|set| pod.seat.ordinal < set.replicas));
        self.evict();
        // A deleted pod wakes its `StatefulSet` too.
        self.backing_off.retain(|pool, (set, pods)| {
            let now = self.observed.pods.iter().filter(|pod| pod.seat.pool == *pool).count();
            sets.get(pool) == Some(set) && *pods == now
        });
        for (pool, set) in &sets {
            if !self.backing_off.contains_key(pool) {
                self.start_pool(pool, set, now);
            }
        }
        let Observed { pods, machines, data, .. } = &mut self.observed;
        let is_up = |name: &String| machines.get(name).is_some_and(|machine| machine.ready);
        for pod in pods.iter_mut().filter(|pod| pod.machine.as_ref().is_some_and(is_up)) {
            if let (Identity::Node(node), Some(view)) = (pod.identity, data.known())
                && view.tombstones.contains(&node)
            {
                (pod.identity, pod.ready) = (Identity::NoCluster, false);
            }
            if self.broken.contains(&pod.inputs) {
                pod.never_ran = true;
                pod.problem = "ImagePullBackOff".to_owned();
                if self.skips_timeouts {
                    pod.created = pod.created.max(1_000_000) - 700;
                }
                continue;
            }
            if self.crashing.contains(&pod.inputs) {
                (pod.ready, pod.running, pod.crashed_after) = (false, None, Some(CRASHED_AFTER));
                (pod.problem, pod.identity) = ("OOMKilled".to_owned(), Identity::Unknown);
                continue;
            }
            if let Identity::Node(_) = pod.identity
                && !pod.ready
            {
                (pod.ready, pod.ready_since) = (true, now);
            }
        }
        if self.observed.data == DataPlane::Unknown
            && !self.observed.pods.is_empty()
            && self.nodes_by_claim.is_empty()
        {
            let answers = self.observed.pods.iter().any(|pod| pod.identity == Identity::NoCluster);
            if answers {
                self.observed.data = DataPlane::Uninitialised;
            }
        }
        self.reconnect();
        let up: Vec<NodeId> = self
            .observed
            .pods
            .iter()
            .filter(|pod| pod.ready)
            .filter_map(|pod| if let Identity::Node(node) = pod.identity { Some(node) } else { None })
            .collect();
        self.update_nodes(&up);
        let drains_end = self.drains_end;
        if let DataPlane::Known(view) = &mut self.observed.data {
            view.not_fault_tolerant = u64::from(view.nodes.values().any(|node| !node.alive));
            // Replicas can only move if there are enough other nodes.
            let room = view.serving_alive().count() as u32 >= view.max_replicas();
            for node in view.nodes.values_mut() {
                if node.state == NodeState::Draining && drains_end && room {
                    (node.state, node.replicas, node.leaders, node.has_meta_replica) =
                        (NodeState::Drained, 0, 0, false);
                }
            }
            let ids: Vec<NodeId> = view.nodes.keys().copied().collect();
            for node in ids {
                let voters = view.nodes.values().filter(|node| node.has_meta_replica).count();
                let node = view.nodes.get_mut(&node).expect("a node");
                node.has_meta_replica |= voters < 3 && node.state == NodeState::Serving && node.alive;
            }
        }
        let missing_pods: Vec<_> = sets.keys().filter_map(|pool| self.observed.missing_pod(pool)).collect();
        let awaits_pod = missing_pods.iter().any(|pod| now - pod.since < MISSING_POD_TIMEOUT);
        self.record_status();
        self.observed.recorded.missing_pods = missing_pods;
        // Planning waits until a new pod has run for longer than a crashed one. The last plan must have seen that.
        let is_ready = |pod: &Pod| pod.ready && self.offline.is_none();
        let is_new = |pod: &Pod| {
            !is_ready(pod) && !pod.has_run_for(CRASHED_AFTER, before.now) && pod.running.is_some()
        };
        let waits = awaits_pod || self.observed.pods.iter().any(is_new);
        let mut after = self.observed.clone();
        after.now = before.now;
        waits || after != before
    }

    /// Only running nodes respond, and without a majority no node does.
    fn update_nodes(&mut self, up: &[NodeId]) {
        let DataPlane::Known(view) = &mut self.observed.data else { return };
        for node in view.nodes.values_mut() {
            node.alive = up.contains(&node.id);
            node.unreachable_seconds = if node.alive { 0 } else { node.unreachable_seconds.max(1) };
        }
        if view.nodes.values().filter(|node| node.alive).count() * 2 <= view.nodes.len() {
            self.lose_quorum();
        }
    }

    /// The status records what is needed while the data plane does not respond.
    fn record_status(&mut self) {
        let Some(view) = self.observed.data.known() else { return };
        let members = view.nodes.values().map(|node| (node.id, node.name.clone())).collect();
        let fenced = self.observed.pods.iter().filter(|pod| pod.fenced);
        let fenced = fenced.map(|pod| pod.name.clone()).collect();
        let is_restored = matches!(
            restore_state(&self.intent, &self.observed),
            Some(Restore::Complete(_) | Restore::Recorded)
        );
        self.observed.recorded = Recorded {
            restore_hash: self.intent.restore.clone().filter(|_| is_restored).map(|sources| sources.hash),
            cluster_version: Some(view.cluster_version),
            members,
            fenced,
            failed_change: self.observed.recorded.failed_change.take(),
            ..Recorded::default()
        };
    }

    /// The data plane responds again once a majority of its nodes is running.
    fn reconnect(&mut self) {
        let Some(mut view) = self.offline.take() else { return };
        let up = |node: &NodeId| {
            let pods = &self.observed.pods;
            pods.iter().any(|pod| pod.ready && pod.identity == Identity::Node(*node))
        };
        if view.nodes.keys().filter(|node| up(node)).count() * 2 <= view.nodes.len() {
            self.offline = Some(view);
            return;
        }
        for node in view.nodes.values_mut() {
            (node.alive, node.unreachable_seconds) = (up(&node.id), 1);
        }
        self.observed.data = DataPlane::Known(view);
    }

    /// Deletes pods on lost machines, and those that can be scheduled now, so that they start again.
    fn evict(&mut self) {
        let machines = self.observed.machines.clone();
        let is_ready = |pod: &Pod| {
            let machine = pod.machine.as_ref().and_then(|machine| machines.get(machine));
            machine.is_some_and(|machine| machine.ready)
        };
        for pod in self.observed.pods.iter_mut().filter(|pod| pod.machine.is_some() && !is_ready(pod)) {
            pod.deleting |= self.evicts;
        }
        let pending = self.observed.pods.iter().filter(|pod| pod.machine.is_none());
        let startable: Vec<Seat> =
            pending.map(|pod| pod.seat.clone()).filter(|seat| self.schedule(seat).is_some()).collect();
        let evicts = self.evicts;
        self.observed.pods.retain(|pod| {
            let has_terminated = evicts && pod.deleting && is_ready(pod);
            !has_terminated && !startable.contains(&pod.seat)
        });
    }

    /// The machine for a pod. Like the scheduler, it prefers an even spread, but does not insist.
    fn schedule(&self, seat: &Seat) -> Option<String> {
        let volume = self.observed.claim(seat).and_then(|claim| claim.machines.as_ref());
        let others = || self.observed.pods.iter().filter(move |pod| pod.seat != *seat);
        let suitable = self.observed.machines.iter().filter(|(name, machine)| {
            machine.ready
                && machine.suits.contains(&seat.pool)
                && !self.full.contains(*name)
                && volume.is_none_or(|machines| machines.contains(*name))
        });
        let best = suitable.min_by_key(|(name, machine)| {
            let in_zone = others().filter(|pod| self.observed.zone(pod) == machine.zone).count();
            let there = others().filter(|pod| pod.machine.as_ref() == Some(*name)).count();
            (in_zone, there, *name)
        });
        best.map(|(name, _)| name.clone())
    }

    /// Creates the missing pods that are admitted. Under a quota, those without a node come first, which is
    /// the worst order.
    fn start_pool(&mut self, pool: &str, set: &Set, now: i64) {
        let mut seats: Vec<Seat> = Seat::of_pool(pool, set.replicas).collect();
        if self.quota.is_some() {
            seats.sort_by_key(|seat| self.nodes_by_claim.contains_key(&self.intent.claim_name(seat)));
        }
        let mut error = None;
        for seat in seats {
            let is_forbidden = self.forbidden_later.contains(&set.inputs);
            let rejection = self.dry_run(&NewPod { seat: seat.clone(), inputs: set.inputs.clone() });
            match rejection.or(is_forbidden.then(|| "a webhook denied the request".to_owned())) {
                Some(why) if self.observed.pod(&seat).is_none() => error = Some(why),
                _ => self.start(&seat, set, now),
            }
        }
        if error.is_some() {
            let pods = self.observed.pods.iter().filter(|pod| pod.seat.pool == pool).count();
            let set = self.observed.sets.get_mut(pool).expect("a set");
            set.create_error = error;
            self.backing_off.insert(pool.to_owned(), (set.clone(), pods));
        }
    }

    fn start(&mut self, seat: &Seat, set: &Set, now: i64) {
        // The operator creates claims while it reaches the cluster. Otherwise the `StatefulSet` does.
        if self.observed.claim(seat).is_none() && self.offline.is_some() {
            let (claim, size) = (self.intent.claim_name(seat), 10 * GIB);
            self.execute(&Step::CreateClaim { seat: seat.clone(), claim, size, first: false });
        }
        if self.observed.pod(seat).is_some() || self.observed.claim(seat).is_none() {
            return;
        }
        self.created += 1;
        let name = self.intent.pod_name(seat);
        let machine = self.schedule(seat);
        if machine.is_none() {
            self.observed.pods.push(Pod {
                uid: format!("pod-{}", self.created),
                inputs: set.inputs.clone(),
                pull: set.pull.clone(),
                restarts: set.restarts.clone(),
                created: now,
                seat: seat.clone(),
                never_ran: true,
                problem: "it cannot be scheduled".to_owned(),
                name,
                ..Pod::default()
            });
            return;
        }
        if self.local_volumes {
            self.claim_mut(&format!("data-{name}")).machines = Some(machine.iter().cloned().collect());
        }
        let broken = self.broken.contains(&set.inputs);
        let held = self.nodes_by_claim.get(&format!("data-{name}")).copied();
        let removed = held.is_some_and(|node| {
            self.observed.data.known().is_some_and(|view| view.tombstones.contains(&node))
        });
        let fenced = set.fenced.contains(&name);
        let identity = match held {
            _ if broken || fenced => Identity::Unknown,
            Some(node) if !removed => Identity::Node(node),
            _ => Identity::NoCluster,
        };
        self.observed.pods.push(Pod {
            uid: format!("pod-{}", self.created),
            machine,
            inputs: set.inputs.clone(),
            pull: set.pull.clone(),
            restarts: set.restarts.clone(),
            fenced,
            created: now,
            running: (!broken).then_some(Running { since: now, has_started: !fenced }),
            seat: seat.clone(),
            identity,
            name,
            ..Pod::default()
        });
    }

    /// Deletes all claims and pods. The `StatefulSets` create new, empty ones.
    pub fn delete_all_claims_and_pods(&mut self) {
        self.lose_quorum();
        self.nodes_by_claim.clear();
        self.observed.pods.clear();
        for claim in &mut self.observed.claims {
            (claim.node, claim.first) = (None, false);
        }
    }

    /// Deletes a pod and its claim. The `StatefulSet` creates new, empty ones.
    pub fn replace_volume(&mut self, name: &str) {
        let claim = format!("data-{name}");
        self.nodes_by_claim.remove(&claim);
        self.observed.pods.retain(|pod| pod.name != name);
        for claim in self.observed.claims.iter_mut().filter(|other| other.name == claim) {
            (claim.node, claim.machines, claim.first) = (None, None, false);
        }
    }

    pub fn delete_claim_and_pod(&mut self, name: &str) {
        let claim = format!("data-{name}");
        let uid =
            self.observed.claims.iter().find(|other| other.name == claim).map(|claim| claim.uid.clone());
        self.nodes_by_claim.remove(&claim);
        self.observed.pods.retain(|pod| pod.name != name);
        if self.observed.data.known().is_none() {
            // Planning does not change the pool, so the `StatefulSet` creates the claim again.
            self.claim_mut(&claim).node = None;
            return;
        }
        self.observed.claims.retain(|other| Some(&other.uid) != uid.as_ref());
        let node = self.node_mut(name);
        (node.alive, node.unreachable_seconds) = (false, 1);
    }
}

/// The order to move a replica.
pub fn replace(partition: u64, from: NodeId, to: NodeId) -> Move {
    Move::Replace { partition: PartitionId(partition), replica: placement::ReplicaId(partition), from, to }
}
