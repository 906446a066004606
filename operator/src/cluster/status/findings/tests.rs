use crds::cluster::Pool;
use crds::{KVCluster, KVClusterSpec};
use placement::NodeId;
use uuid::Uuid;

use super::*;
use crate::cluster::apply::{BlockCause, BlockedStep};
use crate::cluster::intent::Intent;
use crate::cluster::observe::ClusterState;
use crate::cluster::observed::{Identity, Machine, ObservedCluster, Seat, Set};
use crate::cluster::plan::{Operation, Step};
use crate::cluster::validate::{ValidCluster, validate};
use crate::dataplane::{DataPlane, SettingView};
use crate::fixtures::node_view;

const NOW: i64 = 1_000_000;

/// A cluster, and what the operator found and did.
struct Case {
    cluster: ValidCluster,
    found: ClusterState,
    plan: Plan,
    outcome: Outcome,
}

impl Case {
    /// Three healthy nodes, each on its own machine.
    fn healthy() -> Self {
        let mut resource = KVCluster::new("kv", KVClusterSpec::of_pools(vec![Pool::new("a", 3)]));
        resource.spec.security.mode = SecurityMode::Open;
        resource.metadata.namespace = Some("shop".to_owned());
        resource.metadata.uid = Some(Uuid::from_u128(0xc1).to_string());
        let cluster = validate(&resource, "trilith-node:1", None).unwrap();
        let id = |ordinal: u32| NodeId(Uuid::from_u128(u128::from(ordinal) + 1));
        let pods = (0..3).map(|ordinal| Pod {
            name: format!("kv-a-{ordinal}-0"),
            seat: Seat { pool: "a".to_owned(), ordinal },
            machine: Some(format!("node{ordinal}")),
            ready: true,
            identity: Identity::Node(id(ordinal)),
            ..Pod::default()
        });
        let machines =
            (0..3).map(|ordinal| (format!("node{ordinal}"), Machine { ready: true, ..Machine::default() }));
        let nodes = (0..3).map(|ordinal| (id(ordinal), node_view(ordinal)));
        let view = ClusterView {
            meta_leader: Some(id(0)),
            nodes: nodes.collect(),
            balanced: true,
            idle_nodes: String::new(),
            ..ClusterView::default()
        };
        let observed = ObservedCluster {
            now: NOW,
            pods: pods.collect(),
            sets: Seat::of_pool("a", 3).map(|seat| (seat, Set { replicas: 1, ..Set::default() })).collect(),
            machines: machines.collect(),
            data: DataPlane::Known(Box::new(view)),
            ..ObservedCluster::default()
        };
        let found = ClusterState { observed, ..ClusterState::default() };
        Self { cluster, found, plan: Plan::default(), outcome: Outcome::default() }
    }

    /// The same cluster before it was created.
    fn new_cluster() -> Self {
        let found = ClusterState { observed: ObservedCluster::default(), ..ClusterState::default() };
        let plan = Plan { operation: Some(Operation::Create), ..Plan::default() };
        Self { found, plan, ..Self::healthy() }
    }

    /// An update waits for the second pod.
    fn rolling() -> Self {
        let mut case = Self::healthy();
        case.found.observed.pods[1].ready = false;
        case.plan.operation = Some(Operation::Roll);
        case.plan.waiting_for = Some("kv-a-1-0 is not ready yet".to_owned());
        case
    }

    fn with_problem(mut self, kind: Kind, severity: Severity) -> Self {
        let DataPlane::Known(view) = &mut self.found.observed.data else { panic!("no view") };
        view.problems.push(Problem {
            kind: kind.into(),
            severity: severity.into(),
            message: "the nodes say so".to_owned(),
            ..Problem::default()
        });
        self
    }

    fn report(&self) -> Report {
        findings(Facts {
            cluster: &self.cluster,
            intent: &Intent::from(&self.cluster),
            found: &self.found,
            plan: &self.plan,
            outcome: &self.outcome,
            invalid: None,
            api_error: None,
        })
    }
}

/// The status and the reason of a condition.
fn condition(report: &Report, type_: ConditionType) -> (ConditionStatus, Reason) {
    let found = report.findings.iter().find(|finding| finding.type_ == type_).unwrap();
    (found.status, found.reason)
}

#[test]
fn the_conditions_follow_the_problems_that_the_nodes_report() {
    use ConditionStatus::{False, True};
    let cases = [
        (Kind::NoLeader, Severity::Critical, False, True, False, Reason::NoLeader),
        (Kind::DiskNearlyFull, Severity::Critical, False, True, False, Reason::DiskNearlyFull),
        (Kind::UnderReplicated, Severity::Warning, True, True, False, Reason::UnderReplicated),
        (Kind::Unknown, Severity::Warning, True, True, False, Reason::Unhealthy),
        (Kind::NodeUnreachable, Severity::Info, True, False, True, Reason::AsDeclared),
    ];
    for (kind, severity, available, degraded, ready, reason) in cases {
        let report = Case::healthy().with_problem(kind, severity).report();
        assert_eq!(condition(&report, ConditionType::Available).0, available, "{kind:?}");
        assert_eq!(condition(&report, ConditionType::Degraded), (degraded, reason), "{kind:?}");
        assert_eq!(condition(&report, ConditionType::Ready), (ready, reason), "{kind:?}");
    }
}

#[test]
fn a_cluster_without_a_ready_pod_is_not_available() {
    let mut case = Case::healthy();
    case.found.observed.pods.iter_mut().for_each(|pod| pod.ready = false);
    assert_eq!(condition(&case.report(), ConditionType::Available).0, ConditionStatus::False);
}

#[test]
fn the_balance_names_idle_nodes_and_splits() {
    let mut case = Case::healthy();
    let DataPlane::Known(view) = &mut case.found.observed.data else { panic!("no view") };
    "orders-main-3 has no replicas".clone_into(&mut view.idle_nodes);
    assert_eq!(
        condition(&case.report(), ConditionType::Balanced),
        (ConditionStatus::True, Reason::IdleNodes)
    );
    let DataPlane::Known(view) = &mut case.found.observed.data else { panic!("no view") };
    view.idle_nodes = String::new();
    view.balanced = false;
    assert_eq!(
        condition(&case.report(), ConditionType::Balanced),
        (ConditionStatus::False, Reason::Rebalancing)
    );
}

#[test]
fn the_balance_is_unknown_until_a_new_node_has_reported() {
    let mut case = Case::healthy();
    assert_eq!(condition(&case.report(), ConditionType::Balanced).0, ConditionStatus::True);
    let DataPlane::Known(view) = &mut case.found.observed.data else { panic!("no view") };
    let id = NodeId(Uuid::from_u128(4));
    view.nodes.insert(id, NodeView { alive: false, leaders: 0, replicas: 0, ..node_view(3) });
    assert_eq!(condition(&case.report(), ConditionType::Balanced).0, ConditionStatus::Unknown);
}

/// The operator uses only TLS while the condition is true.
#[test]
fn a_cluster_with_plaintext_clients_says_so_and_stays_secure() {
    for (plaintext, reason) in [("off", Reason::AsDeclared), ("on", Reason::PlaintextClients)] {
        let mut case = Case::healthy();
        case.cluster.security = serde_json::from_str(r#"{"mode": "Required"}"#).unwrap();
        let DataPlane::Known(view) = &mut case.found.observed.data else { panic!("no view") };
        for (name, value) in [("security", "required"), (PLAINTEXT_CLIENTS, plaintext)] {
            let setting = SettingView { value: value.to_owned(), declared_in: String::new(), changed_at: 0 };
            view.settings.insert(name.to_owned(), setting);
        }
        assert_eq!(condition(&case.report(), ConditionType::Secure), (ConditionStatus::True, reason));
    }
}

#[test]
fn an_overloaded_cluster_is_degraded_but_ready() {
    let report = Case::healthy().with_problem(Kind::SlowOperations, Severity::Warning).report();
    assert_eq!(condition(&report, ConditionType::Degraded), (ConditionStatus::True, Reason::Overloaded));
    assert_eq!(condition(&report, ConditionType::Ready).0, ConditionStatus::True);
}

#[test]
fn a_cluster_without_a_recent_backup_is_ready() {
    let mut case = Case::healthy();
    assert_eq!(condition(&case.report(), ConditionType::BackedUp).1, Reason::NoBackups);
    let DataPlane::Known(view) = &mut case.found.observed.data else { panic!("no view") };
    for name in ["backup_store", "backup_schedule"] {
        let setting = SettingView { value: "set".to_owned(), declared_in: String::new(), changed_at: 0 };
        view.settings.insert(name.to_owned(), setting);
    }
    let report = case.report();
    assert_eq!(condition(&report, ConditionType::BackedUp), (ConditionStatus::True, Reason::AsDeclared));
    assert_eq!(report.summary, "ready");
    let case = case.with_problem(Kind::BackupFailed, Severity::Warning);
    let report = case.report();
    assert_eq!(condition(&report, ConditionType::BackedUp), (ConditionStatus::False, Reason::BackupFailed));
    assert_eq!(condition(&report, ConditionType::Degraded).0, ConditionStatus::False);
    assert_eq!(condition(&report, ConditionType::Ready).0, ConditionStatus::True);
    assert_eq!(report.summary, "BackupFailed: the nodes say so");
    // A problem of backups does not hide another one.
    let report = case.with_problem(Kind::UnderReplicated, Severity::Warning).report();
    assert_eq!(condition(&report, ConditionType::Ready), (ConditionStatus::False, Reason::UnderReplicated));
}

#[test]
fn only_damage_of_the_newest_backup_changes_a_condition() {
    let report = Case::healthy().with_problem(Kind::BackupDamaged, Severity::Warning).report();
    assert_eq!(condition(&report, ConditionType::BackedUp), (ConditionStatus::False, Reason::BackupDamaged));
    assert_eq!(condition(&report, ConditionType::Ready).0, ConditionStatus::True);
    let report = Case::healthy().with_problem(Kind::OldBackupDamaged, Severity::Info).report();
    assert_eq!(report, Case::healthy().report());
}

#[test]
fn a_lost_machine_is_named_during_an_update() {
    let mut case = Case::rolling().with_problem(Kind::NodeUnreachable, Severity::Info);
    let report = case.report();
    assert_eq!(report.summary, "Rolling: kv-a-1-0 is not ready yet");
    assert_eq!(condition(&report, ConditionType::Degraded).0, ConditionStatus::False, "a restart is normal");

    case.found.observed.machines.get_mut("node0").unwrap().ready = false;
    assert_eq!(
        case.report().summary,
        "NodesNotReady: Kubernetes reports node0 as not ready; kv-a-0-0 still runs on it",
        "only the kubelet is silent"
    );

    let DataPlane::Known(view) = &mut case.found.observed.data else { panic!("no view") };
    view.nodes.values_mut().find(|node| node.name == "kv-a-0-0").unwrap().alive = false;
    let report = case.report();
    assert_eq!(report.summary, "NodesNotReady: node0 is unreachable; kv-a-0-0 runs on it");
    assert_eq!(condition(&report, ConditionType::Reconciling), (ConditionStatus::True, Reason::Rolling));

    case.plan.problems = vec![PlanProblem { reason: Reason::Blocked, message: "add a machine".to_owned() }];
    let stalled = condition(&case.report(), ConditionType::Stalled);
    assert_eq!(stalled, (ConditionStatus::True, Reason::Blocked), "waiting does not help");
}

#[test]
fn a_rejected_object_is_the_reason_why_a_new_cluster_is_not_created() {
    let mut case = Case::new_cluster();
    assert_eq!(case.report().summary, "Bootstrapping: create");
    let seat = Seat { pool: "a".to_owned(), ordinal: 0 };
    let step = Step::CreateStatefulSet {
        seat,
        name: "kv-a-0".to_owned(),
        own: crate::cluster::observed::NodeRecord::default(),
    };
    let why = "exceeded quota".to_owned();
    case.outcome.blocked = Some(BlockedStep { step, why, by: BlockCause::ApiServer });
    let report = case.report();
    assert_eq!(report.summary, "ObjectRejected: blocked: create StatefulSet kv-a-0: exceeded quota");
    assert_eq!(condition(&report, ConditionType::Ready).1, Reason::ObjectRejected);
    assert_eq!(condition(&report, ConditionType::Available).1, Reason::Bootstrapping);
}

#[test]
fn an_existing_cluster_without_a_quorum_is_not_reported_as_new() {
    let mut case = Case::healthy();
    case.found.observed.data = DataPlane::Unknown;
    case.plan.operation = Some(Operation::Create);
    case.plan.waiting_for = Some("no majority of the nodes responds yet".to_owned());
    assert_eq!(case.report().summary, "AwaitingQuorum: no majority of the nodes responds yet");
}

#[test]
fn a_bad_change_is_the_reason_why_a_pod_fails() {
    let mut case = Case::rolling();
    case.found.observed.pods[1].problem = "ImagePullBackOff: not found".to_owned();
    assert_eq!(case.report().summary, "PodFailing: kv-a-1-0: ImagePullBackOff: not found");
    let message = "the change of pool a was rolled back".to_owned();
    case.plan =
        Plan { problems: vec![PlanProblem { reason: Reason::RolledBack, message }], ..Plan::default() };
    let report = case.report();
    assert_eq!(report.summary, "RolledBack: the change of pool a was rolled back");
    assert_eq!(condition(&report, ConditionType::Ready).1, Reason::RolledBack);
}

#[test]
fn a_new_pod_may_wait_for_its_volume() {
    let mut case = Case::rolling();
    let pod = &mut case.found.observed.pods[1];
    pod.problem = "it cannot be scheduled: the volume is not bound".to_owned();
    pod.machine = None;
    pod.created = NOW - 5;
    assert_eq!(condition(&case.report(), ConditionType::Degraded).0, ConditionStatus::False);
    case.found.observed.now = NOW + 30;
    assert_eq!(condition(&case.report(), ConditionType::Degraded).1, Reason::PodFailing);
}

#[test]
fn lost_volumes_make_a_cluster_unavailable() {
    let mut case = Case::new_cluster();
    let message = "only 0 of 3 claims are left".to_owned();
    case.plan =
        Plan { problems: vec![PlanProblem { reason: Reason::VolumesMissing, message }], ..Plan::default() };
    let report = case.report();
    assert_eq!(report.summary, "VolumesMissing: only 0 of 3 claims are left");
    for type_ in [ConditionType::Available, ConditionType::Ready] {
        assert_eq!(condition(&report, type_), (ConditionStatus::False, Reason::VolumesMissing));
    }
}

#[test]
fn a_restart_that_waits_for_its_window_is_neither_done_nor_in_progress() {
    let mut case = Case::healthy();
    let message = "3 nodes are restarted on Monday".to_owned();
    case.plan.postponed = Some(PlanProblem { reason: Reason::OutsideMaintenanceWindow, message });
    let report = case.report();
    assert_eq!(report.summary, "OutsideMaintenanceWindow: 3 nodes are restarted on Monday");
    for type_ in [ConditionType::Ready, ConditionType::Reconciling, ConditionType::Stalled] {
        assert_eq!(condition(&report, type_).0, ConditionStatus::False);
    }
}

/// The moves of a table that has lost its only replica never end.
#[test]
fn moves_neither_hide_an_obstacle_nor_count_as_unfinished_work() {
    let mut case = Case::healthy();
    case.plan.operation = Some(Operation::Rebalance);
    case.plan.waiting_for = Some("waiting for 2 moves".to_owned());
    assert_eq!(condition(&case.report(), ConditionType::Ready).0, ConditionStatus::True);
    let message = "see `trilith cluster recover`".to_owned();
    case.plan.problems = vec![PlanProblem { reason: Reason::Blocked, message }];
    assert_eq!(case.report().summary, "Blocked: see `trilith cluster recover`");
}

/// Helm would roll the release back.
#[test]
fn a_failure_that_may_end_by_itself_does_not_stall_a_cluster() {
    for (by, stalls) in [
        (BlockCause::ApiServer, true),
        (BlockCause::Unreachable, false),
        (BlockCause::DataPlane, false),
        (BlockCause::SafetyCheck, false),
    ] {
        let mut case = Case::healthy();
        let step = Step::Join { pod: "kv-a-3-0".to_owned() };
        case.outcome.blocked = Some(BlockedStep { step, why: String::new(), by });
        let report = case.report();
        assert_eq!(condition(&report, ConditionType::Stalled).0, stalls.into(), "{by:?}");
        assert_eq!(condition(&report, ConditionType::Reconciling).0, (!stalls).into(), "{by:?}");
    }
}

#[test]
fn a_fenced_node_is_the_reason_why_a_cluster_is_degraded() {
    let mut case = Case::rolling().with_problem(Kind::NodeUnreachable, Severity::Warning);
    let message = "kv-a-1-0 is fenced".to_owned();
    case.plan = Plan { problems: vec![PlanProblem { reason: Reason::Fenced, message }], ..Plan::default() };
    let report = case.report();
    assert_eq!(report.summary, "Fenced: kv-a-1-0 is fenced");
    assert_eq!(condition(&report, ConditionType::Ready).1, Reason::Fenced);
}
