//! The status of the cluster: nodes, partitions, moves, and a summary.

use std::collections::{BTreeMap, BTreeSet};

use internal::{IndexReport, SettingsReport};
use placement::{NodeId, NodeState, Partition, PartitionId, PartitionMap, TableName, convert, describe};
use planner::Plan;
use proto::v1::index_status::State;
use proto::v1::problem::Kind;
use proto::v1::{
    IndexSettings, IndexStatus, MoveStatus, NodeStatus, PartitionStatus, Problem, StatusResponse,
};

use super::problems::PartitionHealth;
use super::reports::{Groups, ObservedReports};
use super::state::{MetaState, MoveRecord};
use super::voter_change::GroupView;
use super::{drain, health};

/// The maximum number of unhealthy partitions in a status.
const MAX_LISTED_PARTITIONS: usize = 32;

/// The node that creates the status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Responder {
    pub node: NodeId,
    /// The version of its release.
    pub version: String,
}

/// The numbers of unhealthy partitions.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct PartitionCounts {
    /// Partitions without a known leader.
    pub without_leader: u64,
    /// Partitions with fewer healthy voters than the table requires.
    pub under_replicated: u64,
    /// The ids of these partitions, at most 32.
    pub unhealthy: Vec<PartitionId>,
}

impl PartitionCounts {
    pub(super) fn add(&mut self, partition: PartitionId, health: PartitionHealth) {
        self.without_leader += u64::from(!health.has_leader);
        self.under_replicated += u64::from(!health.is_whole());
        if !(health.has_leader && health.is_whole()) && self.unhealthy.len() < MAX_LISTED_PARTITIONS {
            self.unhealthy.push(partition);
        }
    }
}

/// The status of the whole cluster. It is not balanced without a `plan`.
pub fn status(
    state: &MetaState,
    observed: &ObservedReports<'_>,
    problems: Vec<Problem>,
    answering: &Responder,
    plan: Option<&Plan>,
) -> StatusResponse {
    let alive = observed.alive();
    let groups = observed.reports.groups(&alive);
    let counts = count_partitions(state, &groups, &alive, observed.max_lag);
    let moves = state.active_moves().count() as u64;
    let map = state.map_without_tests();
    let balanced = plan.filter(|plan| moves == 0 && plan.is_balanced());
    let bytes = |id: [u8; 16]| bytes::Bytes::copy_from_slice(&id);
    let mut response = StatusResponse {
        cluster: state.cluster().map_or_default(|id| bytes(id.to_bytes())),
        this_node: bytes(answering.node.to_bytes()),
        version: answering.version.clone(),
        cluster_version: state.cluster_version(),
        map_revision: state.map().revision.0,
        meta_leader: groups.leader(PartitionId::META).map_or_default(convert::node_bytes),
        nodes: nodes(state, observed),
        tables: map.tables.len() as u64,
        partitions: map.partitions.len() as u64,
        partitions_without_leader: counts.without_leader,
        partitions_under_replicated: counts.under_replicated,
        unhealthy_partitions: counts.unhealthy.iter().map(|partition| partition.0).collect(),
        active_moves: moves,
        balanced: balanced.is_some(),
        idle_nodes: balanced.map_or_default(|plan| plan.idle_nodes.clone()),
        summary: String::new(),
        local: false,
        health: health::according_to_leader(state, observed, &problems).into(),
        problems,
        groups_not_fault_tolerant: drain::count_not_fault_tolerant(state, &groups, &alive, observed.max_lag),
        job: None,
    };
    response.summary = summary(state, &response, health::blocked_partitions(state, observed));
    response
}

/// The status of all nodes except removed ones, sorted by name.
pub fn nodes(state: &MetaState, observed: &ObservedReports<'_>) -> Vec<NodeStatus> {
    let alive = observed.alive();
    let behind = entries_behind(state, &observed.reports.groups(&alive), &alive, observed.max_lag);
    let mut nodes: Vec<_> =
        state.map().nodes.values().filter(|node| node.state != NodeState::Removed).collect();
    nodes.sort_by_key(|node| &node.name);
    let assigned = assigned_replicas(state.map());
    nodes
        .into_iter()
        .map(|node| NodeStatus {
            security: observed.reports.last_report(node.id).and_then(|last| last.report.security.clone()),
            damage: observed.reports.damage(node.id).cloned(),
            entry: state.node_entry(node.id),
            load: observed.reports.last_report(node.id).and_then(|last| last.report.load),
            alive: alive.contains(&node.id),
            last_heartbeat_ms_ago: observed.reports.outage_ms(node.id, observed.now_ms),
            silence_ms: observed.reports.silence_ms(node.id, observed.now_ms),
            has_meta_replica: state.meta().replica_on(node.id).is_some(),
            settings_pending_restart: settings_report(observed, node.id).pending_restart,
            version: observed.reports.last_report(node.id).map_or_default(|last| last.report.version.clone()),
            entries_behind: behind.get(&node.id).copied().unwrap_or_default(),
            assigned_replicas: assigned.get(&node.id).copied().unwrap_or_default(),
        })
        .collect()
}

/// The number of replicas on each node.
pub(super) fn assigned_replicas(map: &PartitionMap) -> BTreeMap<NodeId, u64> {
    let mut counts = BTreeMap::new();
    for replica in map.partitions.values().flat_map(|partition| &partition.replicas) {
        *counts.entry(replica.node).or_default() += 1;
    }
    counts
}

/// The number of entries that the replicas of each node still have to receive, as reported by the
/// leaders. A replica that has not responded yet has to receive the whole log.
fn entries_behind(
    state: &MetaState,
    groups: &Groups<'_>,
    alive: &BTreeSet<NodeId>,
    max_lag: u64,
) -> BTreeMap<NodeId, u64> {
    let mut behind = BTreeMap::new();
    for partition in state.map().partitions.values() {
        let Some(report) = groups.group(partition.id) else { continue };
        let view = GroupView::new(partition, report, alive, max_lag);
        for replica in partition.replicas.iter().filter(|replica| replica.id != view.leader()) {
            *behind.entry(replica.node).or_default() += view.lag(replica.id).unwrap_or(report.last_index);
        }
    }
    behind
}

/// Which cluster settings a node overrides, and which need a restart.
pub fn settings_report(observed: &ObservedReports<'_>, node: NodeId) -> SettingsReport {
    observed.reports.last_report(node).and_then(|last| last.report.settings.clone()).unwrap_or_default()
}

/// The status of all partitions except those of restore tests, or of those of one table, sorted by table and
/// buckets.
pub fn partitions(
    state: &MetaState,
    observed: &ObservedReports<'_>,
    table: Option<&TableName>,
) -> Vec<PartitionStatus> {
    let alive = observed.alive();
    let groups = observed.reports.groups(&alive);
    let mut wanted: Vec<&Partition> = match table {
        None => {
            let partitions = state.map().partitions.values();
            partitions.filter(|partition| !state.is_test_table(partition.table)).collect()
        }
        Some(name) => {
            let known = state.map().table_named(name);
            known.map_or_default(|table| state.map().partitions_of(table.id))
        }
    };
    wanted.sort_by_key(|partition| (partition.table, partition.buckets.first));
    wanted
        .into_iter()
        .map(|partition| {
            let group = groups.group(partition.id);
            let named = state.map().tables.get(&partition.table);
            PartitionStatus {
                entry: Some(convert::partition_entry(partition, groups.leader(partition.id))),
                table_name: named.map_or_default(|table| table.name.to_string()),
                approximate_bytes: group.map_or(0, |group| group.approximate_bytes),
                applied_index: group.map_or(0, |group| group.applied_index),
                expired_keys: group.map_or(0, |group| group.expired_keys),
                problem: describe_problem(state, partition, &groups, &alive, observed.max_lag)
                    .unwrap_or_default(),
            }
        })
        .collect()
}

/// The operations on a table that succeeded, since the start of each node.
pub fn operations(state: &MetaState, observed: &ObservedReports<'_>, table: &TableName) -> u64 {
    let reports = state.map().nodes.keys().filter_map(|node| observed.reports.last_report(*node));
    let counts = reports.flat_map(|last| &last.report.operations);
    counts.filter(|count| count.table == table.as_str()).map(|count| count.succeeded).sum()
}

/// The build progress of a table's indexes. A partition without a report counts as 0 %.
pub fn indexes(state: &MetaState, observed: &ObservedReports<'_>, table: &TableName) -> Vec<IndexStatus> {
    let alive = observed.alive();
    let groups = observed.reports.groups(&alive);
    let Some(table) = state.map().table_named(table) else { return Vec::new() };
    let declared = state.table_entry(table.id).and_then(|entry| entry.settings).unwrap_or_default().indexes;
    let partitions = state.map().partitions_of(table.id);
    let all = partitions.len().max(1) as u32;
    let of_one = |index: IndexSettings| {
        let mut status = IndexStatus { state: State::Ready.into(), ..IndexStatus::default() };
        for partition in &partitions {
            let reports = groups.group(partition.id).map_or_default(|group| group.indexes.as_slice());
            let report = reports.iter().find(|report| report.index == index.id);
            status.percent += report.map_or(0, |report| report.percent);
            match report.map_or(State::Building, IndexReport::state) {
                State::Failed if status.state() != State::Failed => {
                    status.state = State::Failed.into();
                    status.failure = report.map_or_default(|report| report.failure.clone());
                }
                State::Building if status.state() == State::Ready => status.state = State::Building.into(),
                _ => {}
            }
        }
        IndexStatus { percent: status.percent / all, index: Some(index), ..status }
    };
    declared.into_iter().map(of_one).collect()
}

/// The active moves, then the last ended ones.
pub fn moves(state: &MetaState, observed: &ObservedReports<'_>) -> Vec<MoveStatus> {
    let alive = observed.alive();
    let groups = observed.reports.groups(&alive);
    let under_way = state.active_moves().map(|record| {
        let mut status = move_status(state, record);
        let partition = state.map().partitions.get(&record.partition());
        if let (Some(new), Some(partition)) = (record.new_replica, partition)
            && let Some(report) = groups.group(partition.id)
        {
            let view = GroupView::new(partition, report, &alive, observed.max_lag);
            status.snapshot_transfer = view.snapshot_progress(new);
            status.entries_behind = view.lag(new).unwrap_or_default();
        }
        status
    });
    under_way.chain(state.ended_moves().map(|record| move_status(state, record))).collect()
}

fn move_status(state: &MetaState, record: &MoveRecord) -> MoveStatus {
    MoveStatus {
        id: record.id.0,
        r#move: Some((&record.order).into()),
        stage: record.stage.into(),
        detail: record.detail.clone(),
        line: describe(state.map(), &record.order),
        ..MoveStatus::default()
    }
}

/// Counts the unhealthy partitions, without those of tables that are being restored.
pub(crate) fn count_partitions(
    state: &MetaState,
    groups: &Groups<'_>,
    alive: &BTreeSet<NodeId>,
    max_lag: u64,
) -> PartitionCounts {
    let mut counts = PartitionCounts::default();
    let partitions = state.map().partitions.values();
    for partition in partitions.filter(|partition| !state.is_being_restored(partition.table)) {
        counts.add(partition.id, PartitionHealth::new(state.map(), partition, groups, alive, max_lag));
    }
    counts
}

/// A description of a partition's problems; none: it is healthy.
fn describe_problem(
    state: &MetaState,
    partition: &Partition,
    groups: &Groups<'_>,
    alive: &BTreeSet<NodeId>,
    max_lag: u64,
) -> Option<String> {
    let silent: Vec<String> = partition
        .voters()
        .filter(|voter| !alive.contains(&voter.node))
        .map(|voter| state.name_of(voter.node))
        .collect();
    let silent =
        if silent.is_empty() { String::new() } else { format!("; unreachable: {}", silent.join(", ")) };
    let health = PartitionHealth::new(state.map(), partition, groups, alive, max_lag);
    if !health.has_leader && state.is_being_restored(partition.table) {
        return Some(format!("being restored{silent}"));
    }
    if !health.has_leader {
        return Some(format!("no known leader{silent}"));
    }
    let PartitionHealth { healthy, wanted, .. } = health;
    (!health.is_whole()).then(|| format!("{healthy} of {wanted} replicas are alive and caught up{silent}"))
}

/// A summary in one sentence. It has the reason for the health, even before that is a problem.
fn summary(state: &MetaState, status: &StatusResponse, blocked_partitions: u64) -> String {
    if state.cluster().is_none() {
        return "The cluster is not initialised: run `trilith cluster init`.".to_owned();
    }
    let (severe, notes): (Vec<_>, Vec<_>) =
        status.problems.iter().partition(|problem| health::impairs_health(problem));
    let is_listed = |kind: Kind| severe.iter().any(|problem| problem.kind() == kind);
    let mut parts = Vec::new();
    if blocked_partitions > 0 && !is_listed(Kind::NoLeader) {
        parts.push(format!("no majority for {}", units::counted(blocked_partitions, "partition")));
    }
    parts.extend(severe.iter().map(|problem| problem.message.clone()));
    let missing = status.nodes.iter().filter(|node| !node.alive).count();
    if missing > 0 && !is_listed(Kind::NodeUnreachable) {
        parts.push(format!("no report from {} yet", units::counted(missing, "node")));
    }
    if status.active_moves > 0 {
        parts.push(units::counted(status.active_moves, "active move"));
    } else if !status.balanced {
        parts.push("not balanced".to_owned());
    }
    let holds = format!(
        "{}, {}, {}",
        units::counted(status.nodes.len(), "node"),
        units::counted(status.tables, "table"),
        units::counted(status.partitions, "partition")
    );
    if parts.is_empty() {
        let notes = notes.into_iter().map(|problem| problem.message.clone());
        let all: Vec<String> = std::iter::once(holds).chain(notes).collect();
        format!("Healthy: {}.", all.join("; "))
    } else {
        let text = parts.join("; ");
        let mut names = status.nodes.iter().filter_map(|node| node.entry.as_ref()).map(|entry| &entry.name);
        if names.any(|name| text.split(' ').next() == Some(name.as_str())) {
            return format!("{text}; {holds}.");
        }
        format!("{}; {holds}.", units::capitalize(&text))
    }
}

#[cfg(test)]
mod tests {
    use internal::meta_command::Command;
    use internal::{AdvanceMove, GroupReport, ReportRequest};
    use proto::v1::status_response::Health;

    use super::*;
    use crate::problems::ProblemList;
    use crate::reports::Reports;
    use crate::testing::{cluster, group, must, node, start_move, table};

    /// Three nodes and three partitions with three replicas. Node n has the leader of partition n.
    fn state() -> MetaState {
        let mut state = cluster(3);
        must(&mut state, table("orders", &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]]));
        state
    }

    fn led(state: &MetaState, partition: u64) -> GroupReport {
        let replicas: Vec<u64> = state.map().partitions[&PartitionId(partition)]
            .replicas
            .iter()
            .map(|replica| replica.id.0)
            .collect();
        group(partition, replicas[0], &replicas, &[])
    }

    fn reports(state: &MetaState, alive: &[u8]) -> Reports {
        let mut reports = Reports::starting_at(0);
        for number in alive {
            let mut groups = vec![led(state, u64::from(*number))];
            if *number == 1 {
                groups.push(group(0, 1, &[1], &[]));
            }
            reports.record(node(*number), ReportRequest { groups, ..ReportRequest::default() }, 10_000);
        }
        reports
    }

    /// The status after the state has lasted for this long.
    fn ask(state: &MetaState, reports: &Reports, lasted_ms: u64) -> StatusResponse {
        let observed = ObservedReports { reports, now_ms: 10_500, alive_within_ms: 3_000, max_lag: 10 };
        let now_ms = observed.now_ms + lasted_ms;
        let alive_within_ms = observed.alive_within_ms + lasted_ms;
        let mut list = ProblemList::default();
        list.update(state, &observed);
        let problems = list.update(state, &ObservedReports { now_ms, alive_within_ms, ..observed }).to_vec();
        let responder = Responder { node: node(1), version: "0.1.0".to_owned() };
        status(state, &observed, problems, &responder, Some(&Plan::default()))
    }

    #[test]
    fn the_summary_of_a_healthy_cluster() {
        let state = state();
        let status = ask(&state, &reports(&state, &[1, 2, 3]), 0);
        assert_eq!(status.summary, "Healthy: 3 nodes, 1 table, 3 partitions.");
        assert!(status.balanced && status.unhealthy_partitions.is_empty());
        assert_eq!(status.meta_leader, convert::node_bytes(node(1)));
        assert_eq!(status.health(), Health::Healthy);
    }

    #[test]
    fn a_cluster_with_a_missing_node_is_not_healthy_and_knows_its_replicas() {
        let state = state();
        let status = ask(&state, &reports(&state, &[1, 2]), 0);
        assert_eq!(status.summary, "node-3 is unreachable; 3 nodes, 1 table, 3 partitions.");
        assert_eq!((status.health(), status.nodes[2].assigned_replicas), (Health::Degraded, 3));

        let unlisted = StatusResponse { problems: Vec::new(), ..status };
        assert_eq!(
            summary(&state, &unlisted, 2),
            "No majority for 2 partitions; no report from 1 node yet; 3 nodes, 1 table, 3 partitions."
        );
    }

    #[test]
    fn problems_are_counted_and_in_the_summary() {
        let mut state = state();
        let status = ask(&state, &reports(&state, &[1, 2]), 120_000);
        assert_eq!(status.partitions_without_leader, 1);
        assert_eq!(status.partitions_under_replicated, 3);
        assert_eq!(status.unhealthy_partitions, [1, 2, 3]);
        let summary = "Partition orders/3 has no leader; node-3 is unreachable; 3 partitions have too few \
                       healthy replicas: orders/1, orders/2, orders/3; the meta group does not have all its \
                       voters; ";
        assert!(status.summary.starts_with(summary), "{}", status.summary);

        let mv = placement::Move::TransferLeader { partition: PartitionId(1), from: node(1), to: node(2) };
        start_move(&mut state, mv);
        let status = ask(&state, &reports(&state, &[1, 2, 3]), 0);
        assert_eq!(status.summary, "1 active move; 3 nodes, 1 table, 3 partitions.");
        let reports = reports(&state, &[1, 2, 3]);
        let observed =
            ObservedReports { reports: &reports, now_ms: 10_500, alive_within_ms: 3_000, max_lag: 10 };
        assert_eq!(moves(&state, &observed)[0].line, "partition 1 of orders: leader from node-1 to node-2");
    }

    #[test]
    fn a_partition_lacks_no_replica_while_a_move_switches_its_voters() {
        let mut state = cluster(4);
        must(&mut state, table("orders", &[&[1, 2, 3]]));
        let id = PartitionId(1);
        let replicas = |state: &MetaState| -> Vec<u64> {
            state.map().partitions[&id].replicas.iter().map(|replica| replica.id.0).collect()
        };
        let replica = placement::ReplicaId(replicas(&state)[2]);
        let order = placement::Move::Replace { partition: id, replica, from: node(3), to: node(4) };
        let advance = AdvanceMove {
            id: start_move(&mut state, order).0,
            from: proto::v1::MoveStage::Queued.into(),
            to: proto::v1::MoveStage::CatchingUp.into(),
            ..AdvanceMove::default()
        };
        must(&mut state, Command::AdvanceMove(advance));
        let [first, second, _, new] = replicas(&state)[..] else { panic!("the move has added no replica") };
        let mut reports = Reports::starting_at(0);
        for number in 1..=4 {
            let groups =
                (number == 1).then(|| group(1, first, &[first, second, new], &[])).into_iter().collect();
            reports.record(node(number), ReportRequest { groups, ..ReportRequest::default() }, 10_000);
        }
        assert_eq!(ask(&state, &reports, 0).partitions_under_replicated, 0);
    }

    #[test]
    fn the_status_of_a_node_has_the_lag_of_its_replicas() {
        let state = state();
        let mut late = led(&state, 1);
        late.followers[0].matched_index = 40;
        late.followers[1].matched_index = 0;
        let mut reports = Reports::starting_at(0);
        let report =
            ReportRequest { groups: vec![late], version: "0.1.0".into(), ..ReportRequest::default() };
        reports.record(node(1), report, 10_000);
        let observed =
            ObservedReports { reports: &reports, now_ms: 10_500, alive_within_ms: 3_000, max_lag: 10 };
        let lags = nodes(&state, &observed).into_iter().map(|node| (node.version, node.entries_behind));
        assert_eq!(
            lags.collect::<Vec<_>>(),
            [("0.1.0".into(), 0), (String::new(), 60), (String::new(), 100)]
        );
    }

    #[test]
    fn the_status_of_a_partition_has_its_problems() {
        let state = state();
        let reports = reports(&state, &[1, 2]);
        let observed =
            ObservedReports { reports: &reports, now_ms: 10_000, alive_within_ms: 3_000, max_lag: 10 };
        let problems: Vec<String> =
            partitions(&state, &observed, None).into_iter().map(|status| status.problem).collect();
        let few = "2 of 3 replicas are alive and caught up; unreachable: node-3";
        assert_eq!(problems, [few, few, "no known leader; unreachable: node-3"]);
        let unknown = TableName::parse("unknown").unwrap();
        assert!(partitions(&state, &observed, Some(&unknown)).is_empty());
    }
}
