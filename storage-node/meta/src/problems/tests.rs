use internal::meta_command::Command;
use internal::{EndJob, GroupReport, ReportRequest, SettingsReport, StartJob};
use proto::v1::{BackupJob, NodeLoad};

use super::rules::MINUTE;
use super::*;
use crate::reports::{BackupAge, Reports};
use crate::testing::{cluster, group, must, node, table};

const HOUR: u64 = 60 * MINUTE;

fn observed(reports: &Reports, now_ms: u64) -> ObservedReports<'_> {
    ObservedReports { reports, now_ms, alive_within_ms: 3_000, max_lag: 10 }
}

/// The report of the partition's leader, its first replica. All replicas have caught up.
fn led(state: &MetaState, partition: u64) -> GroupReport {
    let replicas = &state.map().partitions[&PartitionId(partition)].replicas;
    let ids: Vec<u64> = replicas.iter().map(|replica| replica.id.0).collect();
    group(partition, ids[0], &ids, &[])
}

/// The list of a state in which only these symptoms have existed, for as long as they say.
fn list(symptoms: Vec<Symptom>) -> Vec<Problem> {
    ProblemList::default().update_from(symptoms, cluster(3).map(), 0).to_vec()
}

fn severity_after(kind: Kind, age_ms: u64) -> Option<Severity> {
    list(vec![Symptom { kind, subject: Subject::MetaGroup, age_ms }]).first().map(Problem::severity)
}

#[test]
fn a_healthy_cluster_has_no_problems() {
    let mut state = cluster(1);
    must(&mut state, table("orders", &[&[1], &[1]]));
    let mut reports = Reports::starting_at(0);
    let groups = vec![led(&state, 1), led(&state, 2)];
    reports.record(node(1), ReportRequest { groups, ..ReportRequest::default() }, 10_000);
    assert_eq!(find(&state, &observed(&reports, 10_000)).len(), 0);
    assert!(ProblemList::default().update(&state, &observed(&reports, 10_000)).is_empty());
}

#[test]
fn a_replica_that_is_behind_is_not_healthy_and_its_node_asks_for_space() {
    let mut state = cluster(3);
    must(&mut state, table("orders", &[&[1, 2, 3]]));
    let leader = ReportRequest { groups: vec![led(&state, 1)], ..ReportRequest::default() };
    let replicas_behind = vec![leader.groups[0].followers[0].replica];
    let behind =
        ReportRequest { replicas_behind, partitions_without_space: vec![1], ..ReportRequest::default() };
    let kinds_with = |follower: ReportRequest| {
        let mut reports = Reports::starting_at(0);
        reports.record(node(3), ReportRequest::default(), 10_000);
        reports.record(node(2), follower, 10_000);
        reports.record(node(1), leader.clone(), 10_000);
        let symptoms = find(&state, &observed(&reports, 10_000)).into_iter();
        let symptoms = symptoms.filter(|symptom| symptom.subject != Subject::MetaGroup);
        let problems = list(symptoms.map(|symptom| Symptom { age_ms: MINUTE, ..symptom }).collect());
        problems.iter().map(Problem::kind).collect::<Vec<_>>()
    };
    assert!(kinds_with(ReportRequest::default()).is_empty());
    assert_eq!(kinds_with(behind), [Kind::NoSpaceToCatchUp, Kind::UnderReplicated]);
}

#[test]
fn every_kind_of_symptom_is_found() {
    let mut state = cluster(3);
    must(&mut state, table("orders", &[&[1, 2, 3], &[2, 3, 1]]));
    let mut reports = Reports::starting_at(0);
    let load = NodeLoad { disk_nearly_full: true, ..NodeLoad::default() };
    let settings = SettingsReport { pending_restart: vec!["memory".to_owned()], ..SettingsReport::default() };
    let full = ReportRequest {
        load: Some(load),
        settings: Some(settings),
        clock_ms: 1_000_000,
        groups: vec![led(&state, 1)],
        ..ReportRequest::default()
    };
    reports.record(node(1), full, 20_000);
    // The second node has restarted five times, and its clock is ten seconds ahead.
    for uptime_ms in [6_000, 5_000, 4_000, 3_000, 2_000, 1_000] {
        let load = Some(NodeLoad { uptime_ms, ..NodeLoad::default() });
        let report = ReportRequest { load, clock_ms: 1_010_000, ..ReportRequest::default() };
        reports.record(node(2), report, 20_000);
    }
    reports.record(node(3), ReportRequest::default(), 10_000);

    let found = find(&state, &observed(&reports, 20_000));
    let found: Vec<_> = found.iter().map(|symptom| (symptom.kind, symptom.subject)).collect();
    let partition = |id| Subject::Partition(PartitionId(id));
    let node = |number| Subject::Node(node(number));
    let expected = [
        (Kind::DiskNearlyFull, node(1)),
        (Kind::SettingsPendingRestart, node(1)),
        (Kind::FrequentRestarts, node(2)),
        (Kind::ClockSkew, node(2)),
        (Kind::NodeUnreachable, node(3)),
        (Kind::MissingMetaVoters, Subject::MetaGroup),
        (Kind::UnderReplicated, partition(1)),
        (Kind::NoLeader, partition(2)),
        (Kind::UnderReplicated, partition(2)),
    ];
    assert_eq!(found, expected);
}

#[test]
fn a_link_is_broken_only_between_nodes_that_report() {
    let mut reports = Reports::starting_at(0);
    let broken_links = [node(2), node(3)].map(placement::convert::node_bytes).to_vec();
    reports.record(node(1), ReportRequest { broken_links, ..ReportRequest::default() }, 20_000);
    reports.record(node(2), ReportRequest::default(), 20_000);
    let found = find(&cluster(3), &observed(&reports, 20_000)).into_iter();
    let links = found.filter(|symptom| symptom.kind == Kind::BrokenLink);
    let problems = list(links.map(|symptom| Symptom { age_ms: 5_000, ..symptom }).collect());
    assert_eq!(problems[0].message, "the network link from node-1 to node-2 is broken");
}

#[test]
fn a_partition_that_never_had_a_leader_is_new() {
    let mut state = cluster(3);
    must(&mut state, table("orders", &[&[1, 2, 3]]));
    let mut reports = Reports::starting_at(0);
    let mut kinds = |applied_index| {
        let replica = GroupReport { partition: 1, applied_index, ..GroupReport::default() };
        let report = ReportRequest { groups: vec![replica], ..ReportRequest::default() };
        reports.record(node(1), report, 20_000);
        let found = find(&state, &observed(&reports, 20_000)).into_iter();
        let found = found.filter(|symptom| matches!(symptom.subject, Subject::Partition(_)));
        found.map(|symptom| symptom.kind).collect::<Vec<_>>()
    };
    assert_eq!(kinds(0), [Kind::PartitionsStarting, Kind::UnderReplicated]);
    assert_eq!(kinds(7), [Kind::NoLeader, Kind::UnderReplicated]);
    assert_eq!(severity_after(Kind::PartitionsStarting, 59_000), Some(Severity::Info));
}

#[test]
fn slow_and_failed_operations_are_counted_over_all_nodes() {
    let mut state = cluster(1);
    must(&mut state, table("orders", &[&[1]]));
    let found = |reports: &[(&str, u64, u64, u64)]| {
        let reports = reports.iter().map(|(table, completed, failed, slow)| OperationsReport {
            table: (*table).to_owned(),
            completed: *completed,
            failed: *failed,
            slow: *slow,
            ..OperationsReport::default()
        });
        let reports: Vec<_> = reports.collect();
        let symptoms = operation_symptoms(state.map(), reports.iter()).into_iter();
        symptoms.map(|symptom| (symptom.kind, symptom.subject)).collect::<Vec<_>>()
    };
    let orders = Subject::Table(TableId(1));
    assert_eq!(found(&[("orders", 20, 0, 1)]), [(Kind::SlowOperations, orders)]);
    assert!(found(&[("orders", 19, 19, 19)]).is_empty(), "there are too few operations");
    assert!(found(&[("orders", 50, 0, 1), ("orders", 50, 0, 0)]).is_empty(), "only 1 % are slow");
    assert_eq!(found(&[("", 100, 2, 0)]), [(Kind::FailedOperations, Subject::OtherTables)]);
    assert!(found(&[("dropped", 100, 100, 100)]).is_empty());
}

#[test]
fn a_key_is_hot_if_it_has_a_third_of_the_calls_of_all_nodes() {
    let state = cluster(1);
    let is_hot = |nodes: &[(u64, u32, u64)]| {
        let reports = nodes.iter().map(|&(calls, hash, key_calls)| OperationsReport {
            completed: 10 * calls,
            calls,
            hottest_key: Some(internal::HottestKey { hash, calls: key_calls }),
            ..OperationsReport::default()
        });
        let reports: Vec<_> = reports.collect();
        operation_symptoms(state.map(), reports.iter()).iter().any(|symptom| symptom.kind == Kind::HotKey)
    };
    assert!(is_hot(&[(600, 1, 300), (600, 1, 300)]));
    assert!(!is_hot(&[(600, 1, 300), (600, 2, 300)]), "the keys differ");
    assert!(!is_hot(&[(400, 1, 400)]), "the table is not busy");
    assert!(!is_hot(&[(3_000, 1, 1_000)]), "the other keys have most calls");
}

#[test]
fn a_failed_backup_is_a_problem_with_its_reason_and_so_is_a_missing_one() {
    let mut state = cluster(1);
    let job = BackupJob { id: "a".to_owned(), ..BackupJob::default() };
    must(&mut state, Command::StartJob(StartJob { job: Some(job) }));
    let mut reports = Reports::starting_at(0);
    reports.record(node(1), ReportRequest::default(), 10_000);
    let mut list = ProblemList::default();
    assert!(list.update(&state, &observed(&reports, 10_000)).is_empty());

    let failure = "the disk of node-1 is nearly full".to_owned();
    must(&mut state, Command::EndJob(EndJob { id: "a".to_owned(), ended_ms: 9, failure }));
    reports.backups = BackupAge { newest_ms: None, overdue_ms: Some(HOUR) };
    let problems = list.update(&state, &observed(&reports, 10_000)).iter();
    let problems = problems.map(|problem| (problem.message.as_str(), problem.since_ms_ago));
    assert_eq!(
        problems.collect::<Vec<_>>(),
        [
            ("the last backup has failed: the disk of node-1 is nearly full", 0),
            ("the scheduled backup is overdue", HOUR),
        ]
    );
}

#[test]
fn what_is_normal_for_a_short_time_is_no_warning() {
    let normal = [
        ("an election, or a new table", Kind::NoLeader, 4_000, None),
        ("operations that wait for an election", Kind::FailedOperations, 20_000, Some(Severity::Info)),
        ("operations that wait for an election", Kind::SlowOperations, 20_000, Some(Severity::Info)),
        ("an election of the metadata leader", Kind::NoMetadataLeader, 4_000, None),
        ("a node that has just joined", Kind::NodeUnreachable, 1_000, None),
        ("a restart of a node", Kind::NodeUnreachable, 59_000, Some(Severity::Info)),
        ("a restart of a node", Kind::UnderReplicated, 59_000, Some(Severity::Info)),
        ("a late report", Kind::ClockSkew, 59_000, None),
    ];
    for (what, kind, age_ms, severity) in normal {
        assert_eq!(severity_after(kind, age_ms), severity, "{what}");
    }
    assert_eq!(severity_after(Kind::NoLeader, 5_000), Some(Severity::Critical));
    assert_eq!(severity_after(Kind::NodeUnreachable, 60_000), Some(Severity::Warning));
    assert_eq!(severity_after(Kind::DiskNearlyFull, 0), Some(Severity::Critical));
    assert_eq!(severity_after(Kind::SettingsPendingRestart, HOUR), Some(Severity::Info));
}

#[test]
fn the_documentation_has_the_same_rules() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operating/observability.md");
    let page = std::fs::read_to_string(path).unwrap();
    for rule in &RULES {
        let stages = rule.severities.iter().map(|(from_ms, severity)| {
            let severity = severity.name();
            match *from_ms {
                0 => format!("{severity} at once"),
                MINUTE => format!("{severity} after 1 min"),
                from_ms => format!("{severity} after {} s", from_ms / SECOND),
            }
        });
        let stages = stages.collect::<Vec<_>>().join(", ");
        let row = format!("| `{}` | {stages} |", rule.kind.name());
        assert!(page.contains(&row), "docs/operating/observability.md lacks the row {row}");
    }
}

#[test]
fn the_most_severe_problem_is_first_and_the_names_are_bounded() {
    let mut state = cluster(3);
    must(&mut state, table("orders", &[&[1, 2, 3][..]; 20]));
    let lost = |id| Symptom {
        kind: Kind::UnderReplicated,
        subject: Subject::Partition(PartitionId(id)),
        age_ms: MINUTE + id,
    };
    let mut symptoms: Vec<_> = (1..=20).map(lost).collect();
    let nodes = [(1, Kind::SettingsPendingRestart), (3, Kind::NodeUnreachable), (2, Kind::DiskNearlyFull)];
    let of_node = |(number, kind)| Symptom { kind, subject: Subject::Node(node(number)), age_ms: MINUTE };
    symptoms.extend(nodes.map(of_node));
    let mut list = ProblemList::default();
    let problems = list.update_from(symptoms, state.map(), 0);

    let messages: Vec<&str> = problems.iter().map(|problem| problem.message.as_str()).collect();
    assert_eq!(
        messages,
        [
            "node-2 rejects writes, because its disk is nearly full",
            "node-3 is unreachable",
            "20 partitions have too few healthy replicas: orders/1, orders/2, orders/3, …",
            "node-1 applies changed settings only after a restart",
        ]
    );
    let partitions = &problems[2];
    assert_eq!((partitions.affected, partitions.names.len()), (20, MAX_NAMES));
    assert_eq!(partitions.since_ms_ago, MINUTE + 20, "the first of them counts");
    assert!(RULES.iter().all(|rule| rule.advice.len() <= 80), "the command line shows it in one line");
}

#[test]
fn a_problem_ends_with_its_symptom_and_then_begins_anew() {
    let state = cluster(3);
    let full = || vec![Symptom { kind: Kind::DiskNearlyFull, subject: Subject::Node(node(1)), age_ms: 0 }];
    let mut list = ProblemList::default();
    list.update_from(full(), state.map(), 1_000);
    assert_eq!(list.update_from(full(), state.map(), 9_000)[0].since_ms_ago, 8_000);
    assert!(list.update_from(Vec::new(), state.map(), 10_000).is_empty());
    assert_eq!(list.update_from(full(), state.map(), 11_000)[0].since_ms_ago, 0);
}

#[test]
fn a_new_metadata_leader_continues_the_list() {
    let state = cluster(3);
    let silent = |number, age_ms| Symptom {
        kind: Kind::NodeUnreachable,
        subject: Subject::Node(node(number)),
        age_ms,
    };
    let previous = ReportedProblems { problems: list(vec![silent(3, HOUR)]), ms_ago: 1_000 };
    let mut list = ProblemList::continuing(previous, 50_000);
    // It has no reports yet, so it does not know better.
    let reports = Reports::starting_at(50_000);
    let kept = list.update(&state, &observed(&reports, 51_000));
    assert_eq!(
        kept.iter().map(|problem| problem.message.as_str()).collect::<Vec<_>>(),
        ["node-3 is unreachable"]
    );

    let problems = list.update_from(vec![silent(2, 4_000), silent(3, 4_000)], state.map(), 54_000);
    let since = problems.iter().map(|problem| (problem.message.as_str(), problem.since_ms_ago));
    assert_eq!(
        since.collect::<Vec<_>>(),
        [("node-3 is unreachable", HOUR + 5_000), ("node-2 is unreachable", 4_000)]
    );
    list.update_from(Vec::new(), state.map(), 55_000);
    let problems = list.update_from(vec![silent(3, 4_000)], state.map(), 60_000);
    assert_eq!(problems[0].since_ms_ago, 4_000, "this is another failure");
}

#[test]
fn a_metadata_leader_that_was_paused_blames_only_nodes_that_stay_silent() {
    let state = cluster(3);
    let mut reports = Reports::starting_at(0);
    (1..=3).for_each(|number| reports.record(node(number), ReportRequest::default(), 10_000));
    reports.resume(30_000);
    let mut list = ProblemList::default();
    assert!(list.update(&state, &observed(&reports, 30_500)).is_empty());
    assert!(!list.is_current());

    (1..=2).for_each(|number| reports.record(node(number), ReportRequest::default(), 33_000));
    let problems = list.update(&state, &observed(&reports, 33_500)).iter();
    let problems = problems.map(|problem| (problem.message.as_str(), problem.since_ms_ago));
    assert_eq!(problems.collect::<Vec<_>>(), [("node-3 is unreachable", 23_500)]);
    assert!(list.is_current());
}
