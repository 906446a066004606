//! The problems of the cluster: what is wrong, since when, and how severe it is.
//!
//! ```text
//!   state + reports ─▶ find ─┐
//!                            ├▶ symptoms ─▶ ProblemList ─▶ problems, for the status,
//!   a node's map cache ──────┘              RULES          the metrics and the operator
//!     (see `local`)
//! ```
//!
//! A symptom is what is wrong now, even if that is normal for a short time, such as an election.
//! `RULES` decides by its duration whether it is a problem, and how severe it is.

use std::collections::{BTreeMap, BTreeSet};

use internal::OperationsReport;
use placement::{Node, NodeId, NodeState, Partition, PartitionId, PartitionMap, TableId, TableName};
use proto::v1::problem::{Kind, Severity};
use proto::v1::{NodeLoad, Problem};

use super::damage;
use super::meta_voters::desired_voters;
use super::reports::{Groups, MAX_CLOCK_SKEW_MS, NodeReport, ObservedReports};
use super::state::MetaState;
use super::voter_change::GroupView;

mod rules;

use rules::{RULES, Rule, SECOND};

/// The maximum number of names in a problem, and in its message.
const MAX_NAMES: usize = 8;
const MAX_NAMES_IN_MESSAGE: usize = 3;
/// A new metadata leader knows all symptoms after this time. Later ones are new.
const TAKEOVER_MS: u64 = 30_000;

/// A shorter wait of the log for the disk is normal under load.
const MIN_STALL_MS: u64 = 5 * SECOND;
/// Fewer operations say nothing about a table.
pub const MIN_OPERATIONS: u64 = 20;
/// A key is hot if it has this many calls in a second, and more than this part of those on its table.
const MIN_HOT_KEY_CALLS: u64 = 500;
const HOT_KEY_DIVISOR: u64 = 3;

/// What a symptom belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    MetaGroup,
    Node(NodeId),
    /// The connections from the first node to the second one.
    Link(NodeId, NodeId),
    Table(TableId),
    /// All tables without metrics of their own.
    OtherTables,
    Partition(PartitionId),
}

/// Something that is wrong now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Symptom {
    pub kind: Kind,
    pub subject: Subject,
    /// For how long it has existed at least.
    pub age_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PartitionHealth {
    pub has_leader: bool,
    /// The voters that are alive and have caught up. Without a leader, the lag is unknown, and all
    /// voters on alive nodes count.
    pub healthy: usize,
    /// The number of replicas that the table requires.
    pub wanted: usize,
}

/// The last list of problems that a node received from the metadata leader.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ReportedProblems {
    pub problems: Vec<Problem>,
    /// How long ago the node received them.
    pub ms_ago: u64,
}

/// The problems, and since when each node and partition has had them. Times are milliseconds on the
/// caller's monotonic clock.
#[derive(Debug, Clone, Default)]
pub struct ProblemList {
    problems: Vec<Problem>,
    /// When each symptom began. This can be before the clock started.
    began: BTreeMap<(Kind, Subject), i64>,
    /// The list of the previous metadata leader, with its age at `started_at_ms`.
    previous: Vec<Problem>,
    started_at_ms: u64,
    /// Whether the last update had all reports that can be expected.
    is_current: bool,
}

impl Rule {
    fn severity(&self, age_ms: u64) -> Option<Severity> {
        let reached = self.severities.iter().rev().find(|(from_ms, _)| age_ms >= *from_ms);
        reached.map(|(_, severity)| *severity)
    }

    fn problem(&self, severity: Severity, affected: &[(Subject, u64)], map: &PartitionMap) -> Problem {
        let named = affected.iter().take(MAX_NAMES);
        let named = named.filter_map(|(subject, age_ms)| Some((subject.name(map)?, *age_ms)));
        let (names, names_since_ms_ago): (Vec<String>, Vec<u64>) = named.unzip();
        let message = match names.as_slice() {
            [] => self.one.to_owned(),
            [name] => self.one.replace("NAME", name),
            several => {
                let shown = several.iter().take(MAX_NAMES_IN_MESSAGE).map(String::as_str);
                let more = (affected.len() > MAX_NAMES_IN_MESSAGE).then_some("…");
                let shown: Vec<&str> = shown.chain(more).collect();
                format!("{} {}: {}", affected.len(), self.several, shown.join(", "))
            }
        };
        Problem {
            kind: self.kind.into(),
            severity: severity.into(),
            since_ms_ago: affected.iter().map(|(_, age_ms)| *age_ms).max().unwrap_or_default(),
            affected: affected.len() as u64,
            names,
            message,
            advice: self.advice.to_owned(),
            last_reported_ms_ago: 0,
            names_since_ms_ago,
        }
    }
}

impl Subject {
    /// The name of a node or table, or a partition as `table/id`.
    pub(super) fn name(self, map: &PartitionMap) -> Option<String> {
        match self {
            Self::MetaGroup => None,
            Self::Partition(PartitionId::META) => Some("0 (the meta group)".to_owned()),
            Self::Node(id) => {
                Some(map.nodes.get(&id).map_or_else(|| id.to_string(), |node| node.name.clone()))
            }
            Self::Link(from, to) => {
                Some(format!("{} to {}", Self::Node(from).name(map)?, Self::Node(to).name(map)?))
            }
            Self::Table(id) => {
                Some(map.tables.get(&id).map_or_else(|| id.0.to_string(), |table| table.name.to_string()))
            }
            Self::OtherTables => Some("other tables".to_owned()),
            Self::Partition(id) => {
                let table = map.partitions.get(&id).and_then(|partition| map.tables.get(&partition.table));
                Some(table.map_or_else(|| id.0.to_string(), |table| format!("{}/{}", table.name, id.0)))
            }
        }
    }
}

impl PartitionHealth {
    /// The health of a partition according to its leader.
    pub(crate) fn new(
        map: &PartitionMap,
        partition: &Partition,
        groups: &Groups<'_>,
        alive: &BTreeSet<NodeId>,
        max_lag: u64,
    ) -> Self {
        let group = groups.group(partition.id);
        let healthy = match group {
            Some(report) => {
                let view = GroupView::new(partition, report, alive, max_lag);
                // During a move, the group has its new voter before the map does.
                let mut voters = view.voters();
                voters.extend(partition.voters().map(|voter| voter.id));
                voters.into_iter().filter(|voter| view.is_healthy(*voter)).count()
            }
            None => partition.voters().filter(|voter| alive.contains(&voter.node)).count(),
        };
        Self { has_leader: group.is_some(), healthy, wanted: wanted_replicas(map, partition) }
    }

    /// Whether the partition has all its replicas.
    pub(crate) fn is_whole(&self) -> bool {
        self.healthy >= self.wanted
    }
}

impl ProblemList {
    /// Continues the list of the previous metadata leader.
    pub fn continuing(previous: ReportedProblems, now_ms: u64) -> Self {
        let ReportedProblems { mut problems, ms_ago } = previous;
        for problem in &mut problems {
            problem.since_ms_ago += ms_ago;
            problem.names_since_ms_ago.iter_mut().for_each(|age_ms| *age_ms += ms_ago);
        }
        Self { problems: problems.clone(), previous: problems, started_at_ms: now_ms, ..Self::default() }
    }

    /// The problems at the last update, most severe first.
    pub fn problems(&self) -> &[Problem] {
        &self.problems
    }

    /// Whether the problems are from the reports of the nodes, and not an earlier list that is kept until
    /// these arrive.
    pub fn is_current(&self) -> bool {
        self.is_current
    }

    /// Updates the list from the current state and reports.
    pub fn update(&mut self, state: &MetaState, observed: &ObservedReports<'_>) -> &[Problem] {
        // Without the reports, everything would seem to be broken.
        self.is_current = observed.awaited(state.map()).is_empty();
        if !self.is_current {
            return &self.problems;
        }
        self.update_from(find(state, observed), state.map(), observed.now_ms);
        let failed =
            [(Kind::BackupFailed, state.failed_backup()), (Kind::RestoreTestFailed, state.failed_test())];
        let failed = failed.into_iter().filter_map(|(kind, job)| Some((kind, job?.failure.clone())));
        for (kind, why) in failed.chain(observed.reports.backup_damage.clone()) {
            let failed = self.problems.iter_mut().filter(|problem| problem.kind() == kind);
            failed.for_each(|problem| problem.message = format!("{}: {why}", problem.message));
        }
        for problem in &mut self.problems {
            let Some(details) = damage::details(state, observed.reports, problem) else { continue };
            problem.message = format!("{}: {details}", problem.message);
        }
        &self.problems
    }

    pub(super) fn update_from(
        &mut self,
        symptoms: Vec<Symptom>,
        map: &PartitionMap,
        now_ms: u64,
    ) -> &[Problem] {
        if now_ms.saturating_sub(self.started_at_ms) > TAKEOVER_MS {
            self.previous.clear();
        }
        let now = now_ms.cast_signed();
        let began = symptoms.into_iter().map(|Symptom { kind, subject, age_ms }| {
            let known = self.began.get(&(kind, subject)).copied();
            let known = known.or_else(|| self.began_before(kind, subject, map));
            let observed = now - age_ms.cast_signed();
            ((kind, subject), known.map_or(observed, |known| known.min(observed)))
        });
        self.began = began.collect();
        // All unreachable nodes are known now. A later outage is another one.
        self.previous.retain(|problem| problem.kind() != Kind::NodeUnreachable);
        self.problems.clear();
        for severity in [Severity::Critical, Severity::Warning, Severity::Info] {
            for rule in &RULES {
                let symptoms = self.began.iter().filter(|((kind, _), _)| *kind == rule.kind);
                let ages = symptoms.map(|((_, subject), began)| (*subject, now.abs_diff(*began)));
                let affected: Vec<_> =
                    ages.filter(|(_, age_ms)| rule.severity(*age_ms) == Some(severity)).collect();
                if !affected.is_empty() {
                    self.problems.push(rule.problem(severity, &affected, map));
                }
            }
        }
        &self.problems
    }

    /// When a symptom began according to the previous metadata leader. Its list is bounded: if it
    /// does not name all subjects, this may be any of them.
    fn began_before(&self, kind: Kind, subject: Subject, map: &PartitionMap) -> Option<i64> {
        let name = subject.name(map);
        let had = |problem: &&Problem| {
            let is_named = name.as_ref().is_some_and(|name| problem.names.contains(name));
            problem.kind() == kind && (is_named || problem.affected > problem.names.len() as u64)
        };
        let age_ms = self.previous.iter().filter(had).map(|problem| problem.since_ms_ago).max()?;
        Some(self.started_at_ms.cast_signed() - age_ms.cast_signed())
    }
}

/// The message of a problem about one node, table or partition.
pub(super) fn message_about(kind: Kind, name: &str) -> String {
    let rule = RULES.iter().find(|rule| rule.kind == kind);
    rule.map_or_default(|rule| rule.one.replace("NAME", name))
}

/// The symptoms in a node's own report, with the age of each.
pub(super) fn load_symptoms(load: NodeLoad) -> impl Iterator<Item = (Kind, u64)> {
    let stalled = load.log_stalled_ms >= MIN_STALL_MS;
    let checks = [
        (load.disk_nearly_full, Kind::DiskNearlyFull, 0),
        (stalled, Kind::DiskStalled, load.log_stalled_ms),
        (load.write_queue_full, Kind::WriteQueueFull, 0),
    ];
    checks.into_iter().filter(|(exists, ..)| *exists).map(|(_, kind, age_ms)| (kind, age_ms))
}

/// The tables on which more than 1 % of the recent operations were slow or failed, and those with a hot key,
/// according to the nodes that received the operations.
pub(super) fn operation_symptoms<'a>(
    map: &PartitionMap,
    reports: impl Iterator<Item = &'a OperationsReport>,
) -> Vec<Symptom> {
    let mut tables: BTreeMap<&str, OperationsReport> = BTreeMap::new();
    let mut keys: BTreeMap<&str, BTreeMap<u32, u64>> = BTreeMap::new();
    for report in reports {
        if let Some(key) = report.hottest_key {
            *keys.entry(&report.table).or_default().entry(key.hash).or_default() += key.calls;
        }
        let sum = tables.entry(&report.table).or_default();
        sum.calls += report.calls;
        sum.completed += report.completed;
        sum.failed += report.failed;
        sum.slow += report.slow;
    }
    let mut symptoms = Vec::new();
    for (name, sum) in tables.into_iter().filter(|(_, sum)| sum.completed >= MIN_OPERATIONS) {
        let table = TableName::parse(name).ok().and_then(|name| map.table_named(&name));
        let subject = match table {
            _ if name.is_empty() => Subject::OtherTables,
            Some(table) => Subject::Table(table.id),
            None => continue,
        };
        for (kind, count) in [(Kind::FailedOperations, sum.failed), (Kind::SlowOperations, sum.slow)] {
            if count * 100 > sum.completed {
                symptoms.push(Symptom { kind, subject, age_ms: 0 });
            }
        }
        let hottest = keys.get(name).and_then(|keys| keys.values().max());
        if hottest.is_some_and(|calls| *calls >= MIN_HOT_KEY_CALLS && *calls > sum.calls / HOT_KEY_DIVISOR) {
            symptoms.push(Symptom { kind: Kind::HotKey, subject, age_ms: 0 });
        }
    }
    symptoms
}

/// The number of replicas that the table of a partition requires.
pub(super) fn wanted_replicas(map: &PartitionMap, partition: &Partition) -> usize {
    map.tables.get(&partition.table).map_or(0, |table| usize::from(table.replicas))
}

/// The symptoms of a partition, with the age of each.
pub(super) fn partition_symptoms(
    partition: PartitionId,
    health: PartitionHealth,
    leaderless_ms: u64,
    incomplete_ms: u64,
) -> impl Iterator<Item = Symptom> {
    let subject = Subject::Partition(partition);
    let leaderless = Symptom { kind: Kind::NoLeader, subject, age_ms: leaderless_ms };
    let incomplete = Symptom { kind: Kind::UnderReplicated, subject, age_ms: incomplete_ms };
    let leaderless = (!health.has_leader).then_some(leaderless);
    leaderless.into_iter().chain((!health.is_whole()).then_some(incomplete))
}

pub(super) fn members(map: &PartitionMap) -> impl Iterator<Item = &Node> {
    map.nodes.values().filter(|node| node.state != NodeState::Removed)
}

/// The symptoms according to the reports of the nodes.
fn find(state: &MetaState, observed: &ObservedReports<'_>) -> Vec<Symptom> {
    let map = state.map();
    let reports = observed.reports;
    let now_ms = observed.now_ms;
    let alive = observed.alive();
    let groups = reports.groups(&alive);
    let common_ms = reports.common_clock_ms(&alive, members(map).count(), now_ms);
    let has_skew = |last: &NodeReport| {
        let now = last.report.clock_ms + now_ms.saturating_sub(last.received_at_ms);
        last.report.clock_ms > 0 && common_ms.is_some_and(|common| now.abs_diff(common) > MAX_CLOCK_SKEW_MS)
    };

    let mut symptoms = Vec::new();
    for node in members(map) {
        let mut add = |kind, age_ms| symptoms.push(Symptom { kind, subject: Subject::Node(node.id), age_ms });
        if let Some(since_ms) = reports.restarting_ms(node.id, now_ms) {
            add(Kind::FrequentRestarts, since_ms);
        }
        if !alive.contains(&node.id) {
            add(Kind::NodeUnreachable, reports.outage_ms(node.id, now_ms));
            continue;
        }
        let Some(last) = reports.last_report(node.id) else { continue };
        load_symptoms(last.report.load.unwrap_or_default()).for_each(|(kind, age_ms)| add(kind, age_ms));
        if !last.report.partitions_without_space.is_empty() {
            add(Kind::NoSpaceToCatchUp, 0);
        }
        if has_skew(last) {
            add(Kind::ClockSkew, 0);
        }
        if last.report.settings.as_ref().is_some_and(|settings| !settings.pending_restart.is_empty()) {
            add(Kind::SettingsPendingRestart, 0);
        }
    }
    for (from, to) in groups.broken_links() {
        symptoms.push(Symptom { kind: Kind::BrokenLink, subject: Subject::Link(*from, *to), age_ms: 0 });
    }
    let serving = members(map).filter(|node| node.state == NodeState::Serving).count();
    let voters = state.meta().voters().filter(|voter| alive.contains(&voter.node)).count();
    if voters < desired_voters(serving) {
        symptoms.push(Symptom { kind: Kind::MissingMetaVoters, subject: Subject::MetaGroup, age_ms: 0 });
    }
    if state.failed_backup().is_some() {
        symptoms.push(Symptom { kind: Kind::BackupFailed, subject: Subject::MetaGroup, age_ms: 0 });
    }
    if let Some(age_ms) = reports.backups.overdue_ms {
        symptoms.push(Symptom { kind: Kind::BackupOverdue, subject: Subject::MetaGroup, age_ms });
    }
    if state.failed_test().is_some() {
        symptoms.push(Symptom { kind: Kind::RestoreTestFailed, subject: Subject::MetaGroup, age_ms: 0 });
    }
    if let Some(age_ms) = reports.overdue_test_ms {
        symptoms.push(Symptom { kind: Kind::RestoreTestOverdue, subject: Subject::MetaGroup, age_ms });
    }
    if let Some((kind, _)) = reports.backup_damage {
        symptoms.push(Symptom { kind, subject: Subject::MetaGroup, age_ms: 0 });
    }
    if let Some(age_ms) = reports.late_changes_ms {
        symptoms.push(Symptom { kind: Kind::ContinuousBackupLate, subject: Subject::MetaGroup, age_ms });
    }
    symptoms.extend(operation_symptoms(map, reports.operations(&alive)));
    symptoms.extend(damage::symptoms(state, reports));
    symptoms.extend(super::quotas::symptoms(state, observed));
    symptoms.extend(super::transactions::symptoms(state, observed));
    let mut starting: Option<BTreeSet<PartitionId>> = None;
    for partition in map.partitions.values().filter(|partition| !state.is_being_restored(partition.table)) {
        let health = PartitionHealth::new(map, partition, &groups, &alive, observed.max_lag);
        let is_starting = !health.has_leader
            && starting.get_or_insert_with(|| reports.starting_partitions(&alive)).contains(&partition.id);
        let found = partition_symptoms(partition.id, health, 0, 0);
        symptoms.extend(found.map(|symptom| match symptom.kind {
            Kind::NoLeader if is_starting => Symptom { kind: Kind::PartitionsStarting, ..symptom },
            _ => symptom,
        }));
    }
    symptoms
}

#[cfg(test)]
mod tests;
