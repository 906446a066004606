//! The cluster status as one node knows it. It is used while no metadata leader responds, and based
//! on the cached map and on the nodes that this node reaches.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use internal::ReportRequest;
use placement::{ClusterId, NodeId, NodeState, Partition, convert};
use proto::v1::problem::Kind;
use proto::v1::{NodeStatus, Problem, StatusResponse};

use super::health;
use super::map_cache::MapCache;
use super::problems::{
    PartitionHealth, ProblemList, ReportedProblems, Subject, Symptom, load_symptoms, operation_symptoms,
    partition_symptoms, wanted_replicas,
};
use super::status::{PartitionCounts, Responder, assigned_replicas};

/// The kinds of problems that a node checks for the whole cluster.
const CHECKED_KINDS: [Kind; 4] =
    [Kind::NoMetadataLeader, Kind::NoLeader, Kind::NodeUnreachable, Kind::UnderReplicated];

/// Builds the status from the cached map. `silence_ms` returns for how long another node has not
/// responded; none: it is reachable. `own` is the last report of this node, and `reported` the last list of
/// the metadata leader.
pub fn status(
    map: &MapCache,
    cluster: ClusterId,
    responder: &Responder,
    silence_ms: impl Fn(NodeId) -> Option<u64>,
    own: &ReportRequest,
    reported: ReportedProblems,
) -> StatusResponse {
    let mut members: Vec<_> =
        map.map().nodes.values().filter(|node| node.state != NodeState::Removed).collect();
    members.sort_by_key(|node| &node.name);
    let others = members.iter().filter(|node| node.id != responder.node);
    let silent: BTreeMap<NodeId, u64> =
        others.filter_map(|node| Some((node.id, silence_ms(node.id)?))).collect();
    let reachable = members.iter().map(|node| node.id).chain([responder.node]);
    let reachable: BTreeSet<NodeId> = reachable.filter(|node| !silent.contains_key(node)).collect();
    let assigned = assigned_replicas(map.map());
    let nodes = members.into_iter().map(|node| NodeStatus {
        entry: map.node_entry(node),
        alive: !silent.contains_key(&node.id),
        last_heartbeat_ms_ago: silent.get(&node.id).copied().unwrap_or_default(),
        silence_ms: silent.get(&node.id).copied().unwrap_or_default(),
        has_meta_replica: map.meta().replica_on(node.id).is_some(),
        assigned_replicas: assigned.get(&node.id).copied().unwrap_or_default(),
        ..NodeStatus::default()
    });
    let nodes = nodes.collect();
    let health = |partition: &Partition| PartitionHealth {
        has_leader: partition.has_majority(&reachable),
        healthy: partition.voters().filter(|voter| reachable.contains(&voter.node)).count(),
        wanted: wanted_replicas(map.map(), partition),
    };
    let mut counts = PartitionCounts::default();
    for partition in map.visible_partitions() {
        counts.add(partition.id, health(partition));
    }
    let is_hidden = |table| map.restore(table).is_some_and(|restore| !restore.test.is_empty());
    let mut response = StatusResponse {
        cluster: cluster.to_bytes().to_vec().into(),
        this_node: convert::node_bytes(responder.node),
        version: responder.version.clone(),
        cluster_version: map.cluster_version(),
        map_revision: map.revision().0,
        nodes,
        tables: map.map().tables.keys().filter(|table| !is_hidden(**table)).count() as u64,
        partitions: map.map().partitions.values().filter(|partition| !is_hidden(partition.table)).count()
            as u64,
        partitions_without_leader: counts.without_leader,
        partitions_under_replicated: counts.under_replicated,
        unhealthy_partitions: counts.unhealthy.iter().map(|partition| partition.0).collect(),
        local: true,
        problems: problems(map, &silent, health, own_symptoms(map, responder.node, own), reported),
        ..StatusResponse::default()
    };
    response.health = health::assess(&response.problems, false, counts.without_leader).into();
    response.summary = summary(&response, map.meta().has_majority(&reachable));
    response
}

/// The symptoms of this node itself.
fn own_symptoms(map: &MapCache, node: NodeId, own: &ReportRequest) -> Vec<Symptom> {
    let load = load_symptoms(own.load.unwrap_or_default());
    let load = load.map(|(kind, age_ms)| Symptom { kind, subject: Subject::Node(node), age_ms });
    load.chain(operation_symptoms(map.map(), own.operations.iter())).collect()
}

/// The problems that this node sees, and others that the metadata leader last reported.
fn problems(
    map: &MapCache,
    silent: &BTreeMap<NodeId, u64>,
    health: impl Fn(&Partition) -> PartitionHealth,
    own: Vec<Symptom>,
    reported: ReportedProblems,
) -> Vec<Problem> {
    let no_leader = (Kind::NoMetadataLeader, Subject::MetaGroup, reported.ms_ago);
    let unreachable =
        silent.iter().map(|(node, age_ms)| (Kind::NodeUnreachable, Subject::Node(*node), *age_ms));
    let symptom = |(kind, subject, age_ms)| Symptom { kind, subject, age_ms };
    let cluster = [no_leader].into_iter().chain(unreachable).map(symptom);
    let mut symptoms: Vec<Symptom> = cluster.chain(own).collect();
    for partition in map.visible_partitions() {
        let mut silences: Vec<u64> =
            partition.voters().filter_map(|voter| silent.get(&voter.node).copied()).collect();
        silences.sort_unstable();
        // The majority was lost when this many voters were silent.
        let decisive = partition.voters().count().div_ceil(2);
        let since = |nth: usize| silences.iter().rev().nth(nth - 1).copied().unwrap_or_default();
        let leaderless_ms = since(decisive.max(1));
        let incomplete_ms = since(1);
        symptoms.extend(partition_symptoms(partition.id, health(partition), leaderless_ms, incomplete_ms));
    }
    // Only durations count here, so the time can start at 0.
    let mut list = ProblemList::continuing(reported.clone(), 0);
    let seen = list.update_from(symptoms, map.map(), 0);
    let is_seen = |problem: &Problem| {
        let mut same_kind = seen.iter().filter(|seen| seen.kind == problem.kind);
        same_kind.any(|seen| problem.names.iter().all(|name| seen.names.contains(name)))
    };
    let unchecked = reported.problems.iter();
    let unchecked = unchecked.filter(|problem| !CHECKED_KINDS.contains(&problem.kind()) && !is_seen(problem));
    let unchecked = unchecked.map(|problem| Problem {
        since_ms_ago: problem.since_ms_ago + reported.ms_ago,
        last_reported_ms_ago: reported.ms_ago.max(1),
        ..problem.clone()
    });
    let mut problems: Vec<Problem> = unchecked.collect();
    problems.extend_from_slice(seen);
    problems.sort_by_key(|problem| Reverse(problem.severity));
    problems
}

fn summary(status: &StatusResponse, can_elect: bool) -> String {
    if status.map_revision == 0 {
        return "This node has not received the partition map since it was started.".to_owned();
    }
    let unreachable = status.nodes.iter().filter(|node| !node.alive).count();
    let blocked = status.partitions_without_leader;
    let partitions = status.partitions;
    let consequence = match blocked {
        0 if can_elect => "the metadata group has no leader yet: the cluster cannot be changed".to_owned(),
        0 => "the metadata group has no majority: the cluster cannot be changed".to_owned(),
        _ if blocked == partitions => "no majority: reads and writes are blocked".to_owned(),
        _ => format!(
            "{blocked} of {partitions} partitions have no majority: their reads and writes are blocked"
        ),
    };
    format!("{unreachable} of {} nodes unreachable, {consequence}.", status.nodes.len())
}

#[cfg(test)]
mod tests {
    use proto::v1::NodeLoad;
    use proto::v1::problem::Severity;
    use proto::v1::status_response::Health;

    use super::*;
    use crate::map_cache::apply_changes;
    use crate::testing::{cluster, must, node, table};

    /// The status from node 3 while it does not reach the `unreachable` nodes. The metadata group
    /// is on node 1.
    fn ask(nodes: u8, partitions: &[&[u8]], unreachable: &[u8]) -> StatusResponse {
        let mut state = cluster(nodes);
        must(&mut state, table("orders", partitions));
        let mut map = MapCache::default();
        apply_changes(&mut map, &state.changes_since(placement::Revision(0))).unwrap();
        let responder = Responder { node: node(3), version: "0.1.0".to_owned() };
        let silence = |other| unreachable.iter().any(|number| node(*number) == other).then_some(7_000);
        status(&map, state.cluster().unwrap(), &responder, silence, &own(), reported())
    }

    /// This node's log has been waiting for the disk for six seconds.
    fn own() -> ReportRequest {
        let load = NodeLoad { log_stalled_ms: 6_000, ..NodeLoad::default() };
        ReportRequest { load: Some(load), ..ReportRequest::default() }
    }

    /// Ten seconds ago, the metadata leader reported a full disk and another unreachable node.
    fn reported() -> ReportedProblems {
        let problem = |kind: Kind, severity: Severity, name: &str| Problem {
            kind: kind.into(),
            severity: severity.into(),
            since_ms_ago: 60_000,
            affected: 1,
            names: vec![name.to_owned()],
            ..Problem::default()
        };
        let full = problem(Kind::DiskNearlyFull, Severity::Critical, "node-2");
        let unreachable = problem(Kind::NodeUnreachable, Severity::Warning, "node-1");
        ReportedProblems { problems: vec![full, unreachable], ms_ago: 10_000 }
    }

    #[test]
    fn a_node_without_a_majority_reports_what_is_blocked() {
        let all = ask(3, &[&[1, 2, 3], &[2, 3, 1]], &[1, 2]);
        assert_eq!(all.summary, "2 of 3 nodes unreachable, no majority: reads and writes are blocked.");
        assert_eq!((all.partitions_without_leader, all.partitions_under_replicated), (2, 2));
        let alive: Vec<_> = all.nodes.iter().map(|node| (node.alive, node.last_heartbeat_ms_ago)).collect();
        assert_eq!(alive, [(false, 7_000), (false, 7_000), (true, 0)]);

        let some = ask(5, &[&[1, 2, 3], &[3, 4, 5]], &[1, 2]);
        let blocked = "1 of 2 partitions have no majority: their reads and writes are blocked";
        assert_eq!(some.summary, format!("2 of 5 nodes unreachable, {blocked}."));
        assert_eq!(some.unhealthy_partitions, [1]);
    }

    #[test]
    fn a_lost_majority_is_critical_before_it_is_a_problem() {
        let mut state = cluster(3);
        must(&mut state, table("orders", &[&[1, 2, 3]]));
        let mut map = MapCache::default();
        apply_changes(&mut map, &state.changes_since(placement::Revision(0))).unwrap();
        let responder = Responder { node: node(3), version: "0.1.0".to_owned() };
        let ask = |silence_ms: Option<u64>| {
            let own = ReportRequest::default();
            let reported = ReportedProblems::default();
            status(&map, state.cluster().unwrap(), &responder, |_| silence_ms, &own, reported)
        };
        let blocked = ask(Some(1_000));
        assert!(blocked.problems.is_empty());
        assert_eq!((blocked.health(), blocked.nodes[0].assigned_replicas), (Health::Critical, 1));
        assert_eq!(ask(None).health(), Health::Degraded, "one node alone cannot know that all is well");
    }

    #[test]
    fn partitions_work_without_a_metadata_leader() {
        let lost = ask(3, &[&[1, 2, 3]], &[1]);
        let why = "the metadata group has no majority: the cluster cannot be changed";
        assert_eq!(lost.summary, format!("1 of 3 nodes unreachable, {why}."));
        assert_eq!((lost.partitions_without_leader, lost.partitions_under_replicated), (0, 1));
        let electing = ask(3, &[&[1, 2, 3]], &[]);
        assert!(electing.summary.contains("has no leader yet"), "{}", electing.summary);
    }

    #[test]
    fn unknown_fields_are_empty() {
        let response = ask(3, &[&[1, 2, 3]], &[1, 2]);
        assert!(response.local && response.meta_leader.is_empty() && !response.balanced);
        assert!(response.nodes.iter().all(|node| node.load.is_none()));
        let responder = Responder { node: node(3), version: "0.1.0".to_owned() };
        let cluster = cluster(3).cluster().unwrap();
        let nothing = status(
            &MapCache::default(),
            cluster,
            &responder,
            |_| None,
            &ReportRequest::default(),
            ReportedProblems::default(),
        );
        assert!(nothing.summary.contains("has not received"), "{}", nothing.summary);
        assert!(nothing.problems.is_empty(), "the metadata leader has just responded");
    }

    #[test]
    fn the_list_has_what_this_node_sees_and_what_the_metadata_leader_last_reported() {
        let problems = ask(3, &[&[1, 2, 3]], &[1, 2]).problems;
        let shown = problems.iter().map(|problem| {
            let Problem { since_ms_ago, last_reported_ms_ago, .. } = *problem;
            (problem.severity(), problem.kind(), since_ms_ago, last_reported_ms_ago)
        });
        assert_eq!(
            shown.collect::<Vec<_>>(),
            [
                (Severity::Critical, Kind::DiskNearlyFull, 70_000, 10_000),
                (Severity::Critical, Kind::NoMetadataLeader, 10_000, 0),
                (Severity::Critical, Kind::NoLeader, 7_000, 0),
                (Severity::Warning, Kind::DiskStalled, 6_000, 0),
                (Severity::Warning, Kind::NodeUnreachable, 70_000, 0),
                (Severity::Info, Kind::NodeUnreachable, 7_000, 0),
            ]
        );
    }
}
