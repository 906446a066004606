//! Searches the states that faults and changes can produce together. The first one happens in a healthy
//! cluster, and the next one after each plan of the recovery from it. From every such state:
//!
//! 1. The operator comes to rest. Then the cluster is `Ready`, or its status names the cause.
//! 2. After a person has removed the causes, the cluster is `Ready`, unless most volumes are lost.
//!
//! `PLANNER_FAULTS=3` searches sequences of three instead of two, which takes minutes.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crds::cluster::Pool;
use crds::conditions::{ConditionStatus, ConditionType, Finding, Reason};
use crds::{KVCluster, KVClusterSpec};

use super::world::World;
use crate::cluster::apply::Outcome;
use crate::cluster::observe::ClusterState;
use crate::cluster::status::{Facts, findings};
use crate::cluster::validate::{ValidCluster, validate};

/// Longer than `repair.delay`, and half of `updates.timeout`.
const WAIT_SECONDS: u64 = 310;
/// The number of such waits without a change after which no timeout is left.
const QUIET_WAITS: usize = 3;
const MAX_ROUNDS: usize = 300;

/// The reasons whose messages name a machine, a pod or a field of the spec that needs a person.
const CAUSES: [Reason; 8] = [
    Reason::Blocked,
    Reason::NodesNotReady,
    Reason::ObjectRejected,
    Reason::PodFailing,
    Reason::RolledBack,
    Reason::SeveralFailures,
    Reason::SharedMachine,
    Reason::VolumesMissing,
];

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// All pods with the current template run out of memory again and again.
    OutOfMemory,
    MissingImage,
    Update,
    ScaleTo(u32),
    Hibernation,
    LostMachine(&'static str),
    MachinesReturn,
    LostVolume(&'static str),
    /// A pod is evicted while only the machines of other pods have room.
    SharedMachine,
    /// The spec is changed to pods that a policy rejects.
    ForbiddenUpdate,
    /// The same, but a dry run does not show the rejection.
    UpdateForbiddenLater,
    /// A policy rejects pods with the current template, and one of them is evicted.
    NewPolicy,
    /// A quota leaves no room for a further pod.
    FullQuota,
}

const FAULTS: [Fault; 16] = [
    Fault::OutOfMemory,
    Fault::MissingImage,
    Fault::Update,
    Fault::ScaleTo(4),
    Fault::ScaleTo(3),
    Fault::Hibernation,
    Fault::LostMachine("m2"),
    Fault::LostMachine("m3"),
    Fault::MachinesReturn,
    Fault::LostVolume("kv-a-1"),
    Fault::LostVolume("kv-a-2"),
    Fault::SharedMachine,
    Fault::ForbiddenUpdate,
    Fault::UpdateForbiddenLater,
    Fault::NewPolicy,
    Fault::FullQuota,
];

/// A state of the search. The transcript of the world says how it came about.
#[derive(Clone)]
struct State<'a> {
    cluster: &'a ValidCluster,
    world: World,
    lost_volumes: usize,
    quiet_waits: usize,
}

impl State<'_> {
    fn inject(&mut self, fault: Fault) {
        let world = &mut self.world;
        world.note(&format!("{fault:?}"));
        let pool = &mut world.intent.pools[0];
        match fault {
            Fault::OutOfMemory => world.crashing.push(world.observed.sets["a"].inputs.clone()),
            Fault::MissingImage => {
                pool.inputs.push_str("-bad");
                world.broken.push(pool.inputs.clone());
            }
            Fault::Update => pool.inputs.push_str("-next"),
            Fault::ScaleTo(nodes) => pool.replicas = nodes,
            Fault::Hibernation => {
                world.intent.hibernate = true;
                world.advance();
                world.intent.hibernate = false;
            }
            Fault::LostMachine(name) => world.lose_machine(name),
            Fault::MachinesReturn => {
                world.observed.machines.values_mut().for_each(|machine| machine.ready = true);
            }
            Fault::LostVolume(pod) => {
                self.lost_volumes += 1;
                world.replace_volume(pod);
            }
            Fault::SharedMachine => {
                world.observed.pods.retain(|pod| pod.name != "kv-a-2");
                world.full = world.observed.machines.keys().filter(|name| *name != "m1").cloned().collect();
            }
            Fault::ForbiddenUpdate => {
                pool.inputs.push_str("-forbidden");
                world.forbidden.push(pool.inputs.clone());
            }
            Fault::UpdateForbiddenLater => {
                pool.inputs.push_str("-forbidden");
                world.forbidden_later.push(pool.inputs.clone());
            }
            Fault::NewPolicy => {
                world.forbidden.push(world.observed.sets["a"].inputs.clone());
                world.observed.pods.retain(|pod| pod.name != "kv-a-0");
            }
            Fault::FullQuota => world.quota = Some(world.used_memory()),
        }
        world.settle();
        world.full.clear();
        self.quiet_waits = 0;
    }

    /// Executes one plan, or waits for a timeout. Returns false once the operator has come to rest.
    fn advance(&mut self) -> bool {
        if self.world.advance() {
            self.quiet_waits = 0;
        } else {
            self.world.wait(WAIT_SECONDS);
            self.quiet_waits += 1;
        }
        self.quiet_waits <= QUIET_WAITS
    }

    /// Runs until the operator has come to rest. Returns the condition `Ready`, or its cause.
    fn rest(&mut self) -> Finding {
        self.quiet_waits = 0;
        let rests = (0..MAX_ROUNDS).any(|_| !self.advance());
        assert!(rests, "the operator never comes to rest");
        let (plan, observed) = self.world.plan_with_dry_runs();
        let found = ClusterState { observed, ..ClusterState::default() };
        let report = findings(Facts {
            cluster: self.cluster,
            intent: &self.world.intent,
            found: &found,
            plan: &plan,
            outcome: &Outcome::default(),
            api_error: None,
        });
        let condition = |type_| report.findings.iter().find(|finding| finding.type_ == type_);
        let degraded = condition(ConditionType::Degraded).filter(|it| it.status == ConditionStatus::True);
        let rejected = condition(ConditionType::Progressing).filter(|it| it.reason == Reason::ObjectRejected);
        let status = degraded.or(rejected).or(condition(ConditionType::Ready)).expect("a condition").clone();
        self.world.note(&format!("{}: {}", status.reason, status.message));
        let is_complete = self.world.observed.missing_pod("a").is_none();
        assert!(is_complete || rejected.is_some(), "the status does not say why a pod is missing");
        status
    }

    fn check(&mut self) {
        let is_ready = |it: &Finding| it.type_ == ConditionType::Ready && it.status == ConditionStatus::True;
        let status = self.rest();
        if is_ready(&status) {
            return;
        }
        assert!(CAUSES.contains(&status.reason), "the status names no cause");

        self.world.quota = None;
        self.inject(Fault::MachinesReturn);
        self.inject(Fault::Update);
        let mut status = self.rest();
        if status.reason == Reason::SharedMachine && status.message.contains("replace it") {
            self.world.replace_volume(status.message.split(' ').next().expect("a pod"));
            status = self.rest();
        }
        let is_lost = status.reason == Reason::VolumesMissing && self.lost_volumes > 1;
        assert!(is_ready(&status) || is_lost, "there is no way out");
        if !is_lost {
            let pool = &self.world.intent.pools[0];
            assert!(self.world.observed.pods.iter().all(|pod| pod.ready && pod.inputs == pool.inputs));
            assert_eq!(self.world.view().nodes.len(), pool.replicas as usize);
        }
    }

    /// Checks all sequences of up to this many further faults. Returns their number.
    fn search(&self, faults: u32) -> usize {
        let mut checked = 0;
        for fault in FAULTS {
            let mut state = self.clone();
            state.inject(fault);
            let mut end = state.clone();
            // The world panics if a step violates an invariant.
            let is_correct = catch_unwind(AssertUnwindSafe(|| end.check())).is_ok();
            assert!(is_correct, "{}", end.world.transcript);
            checked += 1;
            let mut continues = faults > 1;
            while continues {
                // More time without a change makes no new state.
                if state.quiet_waits == 0 {
                    checked += state.search(faults - 1);
                }
                continues = state.advance();
            }
        }
        checked
    }
}

fn search(machines: usize, local_volumes: bool) {
    let mut resource = KVCluster::new("kv", KVClusterSpec::of_pools(vec![Pool::new("a", 3)]));
    resource.metadata.namespace = Some("shop".to_owned());
    resource.metadata.uid = Some(uuid::Uuid::from_u128(0xc1).to_string());
    let cluster = validate(&resource, "trilith-node:1", None).unwrap();
    let mut world = World::on_machines(machines);
    world.skips_timeouts = false;
    if local_volumes {
        world.bind_volumes();
    }
    let faults = std::env::var("PLANNER_FAULTS").map_or(2, |faults| faults.parse().unwrap());
    let checked = State { cluster: &cluster, world, lost_volumes: 0, quiet_waits: 0 }.search(faults);
    eprintln!("{checked} sequences of faults were checked");
}

#[test]
fn every_state_has_a_way_out_without_a_free_machine() {
    search(3, false);
}

#[test]
fn every_state_has_a_way_out_with_a_free_machine() {
    search(4, false);
}

#[test]
fn every_state_has_a_way_out_with_local_volumes_and_no_free_machine() {
    search(3, true);
}

#[test]
fn every_state_has_a_way_out_with_local_volumes_and_a_free_machine() {
    search(4, true);
}
