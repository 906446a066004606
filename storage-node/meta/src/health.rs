//! The health of the cluster in one word. The status and the metric both take it from here.
//!
//! A problem becomes severe only if it lasts, so that a restart alerts no one on call. The health has no such
//! delay: it never contradicts the nodes and partitions that are shown beside it.

use proto::v1::problem::{Kind, Severity};
use proto::v1::status_response::Health;
use proto::v1::{Problem, StatusResponse};

use super::problems::members;
use super::reports::ObservedReports;
use super::state::MetaState;

/// Nodes that restart are back within this time, and a recovery can lose data.
const RECOVERY_ADVICE_DELAY_MS: u64 = 60_000;
const WAITING_ADVICE: &str = "Start the nodes that are down, and wait for the election.";

/// The health according to the metadata leader.
pub fn according_to_leader(
    state: &MetaState,
    observed: &ObservedReports<'_>,
    problems: &[Problem],
) -> Health {
    let alive = observed.alive();
    let is_complete = members(state.map()).all(|node| alive.contains(&node.id));
    assess(problems, is_complete, blocked_partitions(state, observed))
}

/// Replaces the advice to recover, unless nodes are unreachable and there was no leader for a while.
pub fn withhold_early_recovery_advice(status: &mut StatusResponse) {
    let all_respond = status.nodes.iter().all(|node| node.alive);
    for problem in &mut status.problems {
        let advises_recovery = matches!(problem.kind(), Kind::NoMetadataLeader | Kind::NoLeader);
        if advises_recovery && (all_respond || problem.since_ms_ago < RECOVERY_ADVICE_DELAY_MS) {
            WAITING_ADVICE.clone_into(&mut problem.advice);
        }
    }
}

/// Gives an unreachable node and its problem the same duration. Each may have missed the start of the outage.
pub fn align_outages(status: &mut StatusResponse) {
    for problem in status.problems.iter_mut().filter(|problem| problem.kind() == Kind::NodeUnreachable) {
        for (name, age_ms) in problem.names.iter().zip(&mut problem.names_since_ms_ago) {
            let mut lost = status.nodes.iter_mut().filter(|node| !node.alive);
            if let Some(node) = lost.find(|node| node.entry.as_ref().is_some_and(|entry| entry.name == *name))
            {
                *age_ms = node.last_heartbeat_ms_ago.max(*age_ms);
                node.last_heartbeat_ms_ago = *age_ms;
                problem.since_ms_ago = problem.since_ms_ago.max(*age_ms);
            }
        }
    }
}

/// `is_complete`: the metadata leader has recent reports of all nodes.
pub(super) fn assess(problems: &[Problem], is_complete: bool, blocked_partitions: u64) -> Health {
    if blocked_partitions > 0 || problems.iter().any(|problem| problem.severity() == Severity::Critical) {
        Health::Critical
    } else if !is_complete || problems.iter().any(impairs_health) {
        Health::Degraded
    } else {
        Health::Healthy
    }
}

/// Whether a cluster with this problem is not healthy.
pub(super) fn impairs_health(problem: &Problem) -> bool {
    problem.severity() != Severity::Info
        || matches!(
            problem.kind(),
            Kind::NodeUnreachable
                | Kind::BrokenLink
                | Kind::UnderReplicated
                | Kind::MissingMetaVoters
                | Kind::PartitionsStarting
                | Kind::FailedOperations
        )
}

/// The number of partitions that have lost their majority. Nodes whose reports are awaited are not lost.
pub(super) fn blocked_partitions(state: &MetaState, observed: &ObservedReports<'_>) -> u64 {
    let mut nodes = observed.alive();
    nodes.extend(observed.awaited(state.map()));
    let partitions = state.map().partitions.values();
    let visible = partitions.filter(|partition| !state.is_being_restored(partition.table));
    visible.filter(|partition| !partition.has_majority(&nodes)).count() as u64
}

#[cfg(test)]
mod tests {
    use internal::ReportRequest;
    use proto::v1::NodeStatus;

    use super::*;
    use crate::reports::Reports;
    use crate::testing::{cluster, must, node, table};

    fn problem(kind: Kind, severity: Severity) -> Problem {
        Problem { kind: kind.into(), severity: severity.into(), ..Problem::default() }
    }

    /// The health at this time after the election of the metadata leader, before any problem is listed.
    fn health(alive: &[u8], now_ms: u64) -> Health {
        let mut state = cluster(3);
        must(&mut state, table("orders", &[&[1, 2, 3]]));
        let mut reports = Reports::starting_at(0);
        alive.iter().for_each(|number| reports.record(node(*number), ReportRequest::default(), now_ms));
        let observed = ObservedReports { reports: &reports, now_ms, alive_within_ms: 3_000, max_lag: 10 };
        according_to_leader(&state, &observed, &[])
    }

    #[test]
    fn an_outage_has_one_duration_which_does_not_hasten_a_repair() {
        for (node_ms, problem_ms) in [(7_000, 17_000), (17_000, 7_000)] {
            let entry = Some(proto::v1::NodeEntry { name: "node-2".to_owned(), ..Default::default() });
            let node = NodeStatus {
                entry,
                last_heartbeat_ms_ago: node_ms,
                silence_ms: 2_000,
                ..NodeStatus::default()
            };
            let outage = Problem {
                kind: Kind::NodeUnreachable.into(),
                since_ms_ago: problem_ms,
                names: vec!["node-2".to_owned()],
                names_since_ms_ago: vec![problem_ms],
                ..Problem::default()
            };
            let mut status =
                StatusResponse { nodes: vec![node], problems: vec![outage], ..StatusResponse::default() };
            align_outages(&mut status);
            assert_eq!((status.nodes[0].last_heartbeat_ms_ago, status.nodes[0].silence_ms), (17_000, 2_000));
            assert_eq!(status.problems[0].since_ms_ago, 17_000);
        }
    }

    #[test]
    fn missing_nodes_count_at_once() {
        assert_eq!(health(&[1, 2, 3], 10_000), Health::Healthy);
        assert_eq!(health(&[1, 2], 10_000), Health::Degraded);
        assert_eq!(health(&[1], 10_000), Health::Critical);
    }

    #[test]
    fn a_new_metadata_leader_assumes_neither_that_nodes_are_alive_nor_that_they_are_lost() {
        assert_eq!(health(&[1], 500), Health::Degraded);
    }

    #[test]
    fn only_information_without_an_impact_is_healthy() {
        for (kind, severity, health) in [
            (Kind::SettingsPendingRestart, Severity::Info, Health::Healthy),
            (Kind::UnderReplicated, Severity::Info, Health::Degraded),
            (Kind::BackupFailed, Severity::Warning, Health::Degraded),
            (Kind::DiskNearlyFull, Severity::Critical, Health::Critical),
        ] {
            assert_eq!(assess(&[problem(kind, severity)], true, 0), health, "{kind:?}");
        }
    }

    #[test]
    fn a_recovery_is_advised_only_if_nodes_stay_away() {
        let is_advised = |alive, since_ms_ago| {
            let advice = "Recover.".to_owned();
            let lost = Problem { since_ms_ago, advice, ..problem(Kind::NoLeader, Severity::Critical) };
            let nodes = vec![NodeStatus { alive, ..NodeStatus::default() }];
            let mut status = StatusResponse { nodes, problems: vec![lost], ..StatusResponse::default() };
            withhold_early_recovery_advice(&mut status);
            status.problems[0].advice == "Recover."
        };
        assert!(is_advised(false, 60_000));
        assert!(!is_advised(false, 6_000) && !is_advised(true, 600_000));
    }
}
