//! The state and tasks of the metadata leader, in addition to the meta group's records.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use internal::meta_result::Outcome;
use internal::{LeaderHint, MetaCommand, MetaResult, QuotaUsage, ReportRequest, ReportResponse, command};
use meta::events::{self, EventLog};
use meta::leader_log::LeaderLog;
use meta::problems::{ProblemList, ReportedProblems};
use meta::reports::{BackupAge, ObservedReports};
use meta::{MetaState, Reports, health};
use parking_lot::Mutex;
use placement::{Leaders, NodeId, NodeState, PartitionId};
use prost::Message;
use proto::failure;
use proto::v1::status_response::Health;
use proto::v1::{ClusterEvent, DamageReport, Failure, Problem, Reason};
use raft::{Group, GroupError, Groups};
use runtime::seams::clock;
use state_machine::partition::CommandResult;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A node without a report for this long is not alive.
pub const ALIVE_TIMEOUT: Duration = Duration::from_millis(3_000);
/// How long an admin call waits for reports, which come every second. A forwarded call is repeated after 3 s.
pub const REPORT_TIMEOUT: Duration = Duration::from_millis(2_500);
/// The leader reports to itself every second. Without any report for this long, it was paused or had no quorum.
const MAX_REPORT_GAP_MS: u64 = 2_000;
/// The timeout for a command of the meta group. It may still be committed afterwards.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// A replica that lags by more entries has not caught up.
pub const MAX_LAG: u64 = 1_000;

/// The in-memory state of the metadata leader. A new leader collects it again.
pub struct MetaLeader {
    groups: Arc<Groups>,
    began: Instant,
    reports: Mutex<TermReports>,
    /// The last list of problems that this node received from the metadata leader, and when.
    reported: Mutex<(Vec<Problem>, Instant)>,
    /// The load and the recent operations in this node's last report.
    own_report: Mutex<ReportRequest>,
    /// The last reading of the wall clock, and when it was taken. Events have such times.
    wall_clock: Mutex<Option<(u64, Instant)>>,
    /// What this node has observed while it had no metadata leader.
    pub observed_events: Mutex<EventLog>,
    /// Notified when a report was received.
    pub report_received: Notify,
    /// Notified when the scheduler has new work.
    pub(crate) work_available: Notify,
}

#[derive(Default)]
struct TermReports {
    reports: Reports,
    problems: ProblemList,
    quota_usage: Vec<QuotaUsage>,
    leaders: LeaderLog,
    /// When the last report of any node was received, or else when the term began.
    received_at_ms: u64,
    term: u64,
}

/// The reports at one point in time.
pub struct ClusterView {
    reports: Reports,
    now_ms: u64,
    /// The term in which this node leads the meta group; 0: it does not.
    pub(crate) term: u64,
}

impl ClusterView {
    /// The reports with the parameters that status functions need.
    pub fn observed(&self) -> ObservedReports<'_> {
        let alive_within_ms = u64::try_from(ALIVE_TIMEOUT.as_millis()).unwrap_or(u64::MAX);
        ObservedReports { reports: &self.reports, now_ms: self.now_ms, alive_within_ms, max_lag: MAX_LAG }
    }

    /// The nodes that are alive.
    pub fn alive(&self) -> BTreeSet<NodeId> {
        self.observed().alive()
    }

    pub fn reports(&self) -> &Reports {
        &self.reports
    }

    /// Whether a node rejects writes, because its disk is nearly full.
    pub fn has_full_disk(&self, node: NodeId) -> bool {
        self.reports
            .last_report(node)
            .and_then(|last| last.report.load)
            .is_some_and(|load| load.disk_nearly_full)
    }

    /// The nodes that were silent for longer.
    pub fn silent_for(&self, state: &MetaState, longer_than: Duration) -> BTreeSet<NodeId> {
        let longer_than_ms = u64::try_from(longer_than.as_millis()).unwrap_or(u64::MAX);
        let nodes = state.map().nodes.values().filter(|node| node.state != NodeState::Removed);
        self.reports.silent_for(nodes.map(|node| node.id), self.now_ms, longer_than_ms)
    }
}

impl MetaLeader {
    /// Creates the state of a node that is not the metadata leader yet.
    pub fn new(groups: Arc<Groups>) -> Arc<Self> {
        Arc::new(Self {
            groups,
            began: clock::now(),
            reports: Mutex::default(),
            reported: Mutex::new((Vec::new(), clock::now())),
            own_report: Mutex::default(),
            wall_clock: Mutex::default(),
            observed_events: Mutex::default(),
            report_received: Notify::new(),
            work_available: Notify::new(),
        })
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// The meta group, if this node is its confirmed leader.
    pub fn group(&self) -> Option<Arc<Group>> {
        self.groups.meta_if_leader()
    }

    /// The state, read with linearizable consistency.
    pub async fn state(&self) -> Result<Arc<MetaState>, Failure> {
        let group = self.group().ok_or_else(not_leader)?;
        group.read_barrier().await.map_err(|error| group_failure(&error))?;
        let state = group.applied().meta().borrow().clone();
        state.ok_or_else(not_leader)
    }

    /// Rejects a feature that needs a cluster version above the active one: it would stop nodes of an older
    /// release.
    pub async fn check_cluster_version(&self, feature: &str, version: u32) -> Result<(), Failure> {
        let active = self.state().await?.cluster_version();
        if active >= version {
            return Ok(());
        }
        Err(failure::rejected(format!(
            "{feature} needs cluster version {version}, but version {active} is active: upgrade all nodes, and \
             then run `trilith cluster version --raise`"
        )))
    }

    /// The applied state, which may be slightly outdated.
    pub fn applied_state(&self) -> Option<Arc<MetaState>> {
        self.group()?.applied().meta().borrow().clone()
    }

    /// The state of this node's replica of the meta group, whether it leads or not. It may be outdated.
    pub fn local_state(&self) -> Option<Arc<MetaState>> {
        self.groups.get(PartitionId::META)?.applied().meta().borrow().clone()
    }

    /// The current reports.
    pub fn view(&self) -> ClusterView {
        // Leadership need not be confirmed here: if a quorum responds again in the same term, the
        // reports are still valid.
        let leading = self.groups.get(PartitionId::META).and_then(|group| group.leading_term());
        let term = leading.unwrap_or_default();
        let state = leading.and_then(|_| self.local_state());
        let now_ms = self.now_ms();
        let mut current = self.reports.lock();
        if current.term != term {
            // Reports from an earlier term are discarded.
            *current = TermReports {
                reports: Reports::starting_at(now_ms),
                problems: ProblemList::continuing(self.reported_problems(), now_ms),
                quota_usage: Vec::new(),
                leaders: LeaderLog::for_term(term),
                received_at_ms: now_ms,
                term,
            };
        }
        if now_ms.saturating_sub(current.received_at_ms) > MAX_REPORT_GAP_MS {
            current.reports.resume(now_ms);
        }
        let nodes = state.iter().flat_map(|state| state.map().nodes.values());
        for node in nodes.filter(|node| node.state != NodeState::Removed) {
            if current.reports.last_report(node.id).is_none() {
                let silence = self.is_unresponsive(node.id).then(|| self.time_since_pong(node.id));
                let recorded_ms =
                    state.as_ref().map_or(0, |state| self.recorded_outage_ms(state, &node.name));
                let outage_ms = silence.map_or(0, units::milliseconds).max(recorded_ms);
                current.reports.expect_report(node.id, outage_ms, now_ms);
            }
        }
        ClusterView { reports: current.reports.clone(), now_ms, term }
    }

    /// For how long a node has been unreachable according to the events. They outlast leaders and processes.
    pub fn recorded_outage_ms(&self, state: &MetaState, name: &str) -> u64 {
        let Some((wall_ms, read_at)) = *self.wall_clock.lock() else { return 0 };
        state.events().outage_ms(name, wall_ms.saturating_add(units::milliseconds(read_at.elapsed())))
    }

    /// Whether the latest ping of a node has failed.
    fn is_unresponsive(&self, node: NodeId) -> bool {
        self.groups.peers().liveness().is_unresponsive(node, Duration::ZERO)
    }

    fn time_since_pong(&self, node: NodeId) -> Duration {
        self.groups.peers().liveness().time_since_response(node).unwrap_or_default()
    }

    /// Updates the list of problems, and returns it. This must happen regularly, because the list
    /// contains since when a problem exists. None: this node is not the metadata leader.
    pub fn problems(&self) -> Option<Vec<Problem>> {
        let state = self.applied_state()?;
        let view = self.view();
        let mut current = self.reports.lock();
        // Without the reports of all nodes, tables seem smaller than they are.
        if view.observed().awaited(state.map()).is_empty() {
            current.quota_usage = meta::quotas::usage(&state, &view.observed());
        }
        Some(current.problems.update(&state, &view.observed()).to_vec())
    }

    /// The events that the metadata leader must record now. `now_ms` is the time since 1970. None: this node
    /// is not the metadata leader.
    pub fn new_events(&self, now_ms: u64) -> Option<Vec<ClusterEvent>> {
        *self.wall_clock.lock() = Some((now_ms, clock::now()));
        let state = self.applied_state()?;
        let view = self.view();
        let problems = {
            let current = self.reports.lock();
            // An earlier list would end events that continue.
            if !current.problems.is_current() {
                return Some(Vec::new());
            }
            current.problems.problems().to_vec()
        };
        Some(events::observe(&state, &view.observed(), &problems, now_ms))
    }

    /// The health of the cluster with these problems. None: this node is not the metadata leader.
    pub fn health(&self, problems: &[Problem]) -> Option<Health> {
        let state = self.applied_state()?;
        Some(health::according_to_leader(&state, &self.view().observed(), problems))
    }

    /// Records the load and the recent operations of this node, for its own view of the cluster.
    pub fn record_own_report(&self, report: &ReportRequest) {
        let load = report.load;
        let operations = report.operations.clone();
        *self.own_report.lock() = ReportRequest { load, operations, ..ReportRequest::default() };
    }

    /// The load and the recent operations in this node's last report.
    pub fn own_report(&self) -> ReportRequest {
        self.own_report.lock().clone()
    }

    /// The load in that report.
    pub fn own_load(&self) -> proto::v1::NodeLoad {
        self.own_report.lock().load.unwrap_or_default()
    }

    /// The last list of problems that this node received from the metadata leader. Before the first
    /// one, it is empty and as old as this process.
    pub fn reported_problems(&self) -> ReportedProblems {
        let reported = self.reported.lock();
        let (problems, at) = &*reported;
        let ms_ago = u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX);
        ReportedProblems { problems: problems.clone(), ms_ago }
    }

    /// Whether the metadata leader has responded to a report of this node within this time.
    pub fn has_recent_response(&self, within: Duration) -> bool {
        self.reported.lock().1.elapsed() <= within
    }

    /// Records the list of problems in a response of the metadata leader.
    pub fn record_problems(&self, problems: Vec<Problem>) {
        *self.reported.lock() = (problems, clock::now());
    }

    /// The common time of all nodes; none: too few of them have reported.
    pub fn common_ms(&self, state: &MetaState) -> Option<u64> {
        let view = self.view();
        let members = state.map().nodes.values().filter(|node| node.state != NodeState::Removed).count();
        let observed = view.observed();
        observed.reports.common_clock_ms(&observed.alive(), members, observed.now_ms)
    }

    /// Records for how long the newest changes of tables with continuous backup cannot be restored. None:
    /// they can, or there are no such tables.
    pub fn record_late_changes(&self, late_ms: Option<u64>) {
        self.reports.lock().reports.late_changes_ms = late_ms;
    }

    /// Records a damaged or missing file in the backup store, with the problem that it causes.
    pub fn record_backup_damage(&self, damage: Option<(proto::v1::problem::Kind, String)>) {
        self.reports.lock().reports.backup_damage = damage;
    }

    /// Records the report of a node that cannot use its data.
    pub fn record_damage(&self, node: NodeId, damage: DamageReport) {
        self.reports.lock().reports.record_damage(node, Some(damage));
    }

    /// Records the age of the newest backup, and for how long a successful restore test is overdue.
    pub fn record_backups(&self, backups: BackupAge, overdue_test_ms: Option<u64>) {
        let reports = &mut self.reports.lock().reports;
        reports.backups = backups;
        reports.overdue_test_ms = overdue_test_ms;
    }

    /// When the newest complete backup was started. None: it is not known, or this node is not the
    /// metadata leader.
    pub fn newest_backup_ms(&self) -> Option<u64> {
        self.group()?;
        self.reports.lock().reports.backups.newest_ms
    }

    /// When the last successful restore test was started. None: there was none, or this node is not the
    /// metadata leader.
    pub fn restore_test_ms(&self) -> Option<u64> {
        Some(self.applied_state()?.successful_test()?.started_ms)
    }

    /// Waits until every node has reported, or was silent for long enough to count as dead. A new
    /// metadata leader has no reports yet, and would otherwise place tables as if it were the only
    /// node.
    pub async fn wait_for_reports(&self, state: &MetaState, deadline: Instant) {
        self.wait_until(deadline, |view| {
            let alive = view.alive();
            let gone = view.silent_for(state, ALIVE_TIMEOUT);
            let mut nodes = state.map().nodes.values().filter(|node| node.state != NodeState::Removed);
            nodes.all(|node| alive.contains(&node.id) || gone.contains(&node.id))
        })
        .await;
    }

    /// Waits for the reports that are about to arrive: those of awaited nodes that respond to pings.
    pub async fn wait_for_responsive_nodes(&self, state: &MetaState, deadline: Instant) {
        self.wait_until(deadline, |view| {
            view.observed().awaited(state.map()).into_iter().all(|node| self.is_unresponsive(node))
        })
        .await;
    }

    /// Waits until every partition with a reachable majority has a known leader, or until the deadline.
    /// While partitions are new or elect leaders, nodes would otherwise seem to have fewer leaders
    /// than they will have, and get more.
    pub async fn wait_for_leaders(&self, state: &MetaState, deadline: Instant) {
        self.wait_until(deadline, |view| {
            let partitions = state.map().partitions.values();
            let visible = partitions.filter(|partition| !state.is_being_restored(partition.table));
            !view.reports.awaits_leaders(visible, &view.alive())
        })
        .await;
    }

    async fn wait_until(&self, deadline: Instant, condition: impl Fn(&ClusterView) -> bool) {
        loop {
            let notified = self.report_received.notified();
            if condition(&self.view()) || clock::now() >= deadline {
                return;
            }
            // Check again without a new report too, because nodes become silent.
            let next_check = deadline.min(clock::now() + Duration::from_millis(100));
            let _ = tokio::time::timeout_at(next_check, notified).await;
        }
    }

    /// The leaders of all partitions, as reported.
    pub(crate) fn leaders(&self) -> Leaders {
        let view = self.view();
        view.reports.groups(&view.alive()).leaders()
    }

    /// Records a node's report.
    pub fn record_report(&self, node: NodeId, report: ReportRequest) -> ReportResponse {
        let Some(state) = self.applied_state() else {
            return ReportResponse { not_leader: true, ..ReportResponse::default() };
        };
        let removed = state.map().nodes.get(&node).is_some_and(|node| node.state == NodeState::Removed);
        let members = state.map().nodes.values().filter(|node| node.state != NodeState::Removed).count();
        let view = self.view();
        let alive = view.alive();
        let hint = |(partition, node): (PartitionId, NodeId)| LeaderHint {
            partition: partition.0,
            node: node.to_bytes().to_vec().into(),
        };
        let mut current = self.reports.lock();
        current.leaders.record(node, &report.groups, &alive);
        let response = ReportResponse {
            common_clock_ms: view.reports.common_clock_ms(&alive, members, view.now_ms).unwrap_or(0),
            removed,
            leaders: current.leaders.since(report.leaders_known).map(hint).collect(),
            leaders_known: current.leaders.version(),
            problems: current.problems.problems().to_vec(),
            quota_usage: current.quota_usage.clone(),
            ..ReportResponse::default()
        };
        let now_ms = self.now_ms();
        current.reports.record(node, report, now_ms);
        current.received_at_ms = now_ms;
        self.report_received.notify_waiters();
        response
    }

    /// Proposes a command, and waits until it is applied.
    pub async fn propose(&self, command: impl Into<MetaCommand>) -> Result<MetaResult, Failure> {
        let group = self.group().ok_or_else(not_leader)?;
        let proposal = group.propose(command::Command::Meta(command.into().encode_to_vec().into()), None);
        let Ok(result) = tokio::time::timeout(COMMIT_TIMEOUT, proposal).await else {
            return Err(failure::outcome_unknown("the meta group did not commit the command in time"));
        };
        let CommandResult::Meta(bytes) = result.map_err(|error| group_failure(&error))? else {
            return Err(failure::internal("a meta command returned the result of another command"));
        };
        let answer = MetaResult::decode(bytes).map_err(|error| failure::internal(error.to_string()))?;
        self.work_available.notify_one();
        match answer.outcome {
            Some(Outcome::Rejected(rejection)) => Err(rejection
                .failure
                .unwrap_or_else(|| failure::internal("the command was rejected without a reason"))),
            _ => Ok(answer),
        }
    }
}

/// The error for a caller that must find the current metadata leader.
pub fn not_leader() -> Failure {
    failure::not_leader(PartitionId::META, None, String::new())
}

fn group_failure(error: &GroupError) -> Failure {
    match error {
        GroupError::NotLeader(_) | GroupError::Unavailable => not_leader(),
        GroupError::Unknown(why) => failure::outcome_unknown(why),
        GroupError::Rejected(why) => failure::internal(*why),
        GroupError::State(error) => failure::internal(error.to_string()),
    }
}

/// Whether a failure only means that another node is the metadata leader.
pub fn is_not_leader(failure: &Failure) -> bool {
    failure.reason() == Reason::NotLeader
}
