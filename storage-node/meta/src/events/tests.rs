use internal::meta_command::Command;
use internal::meta_result::Outcome;
use internal::{
    AdvanceMove, ChangeSettings, DropTable, GroupReport, IndexReport, InitCluster, MetaCommand, RegisterNode,
    ReportRequest, SetNodeState, StartMoves,
};
use proto::v1::problem::Severity;
use proto::v1::{AlterTableRequest, IndexSettings, NodeLoad, NodeState, SettingUpdate};

use super::*;
use crate::problems::ProblemList;
use crate::reports::Reports;
use crate::testing::{entry, group, init, node, node_state, table};

const MINUTE: u64 = 60_000;

/// A cluster of three nodes that stores events.
fn cluster() -> MetaState {
    let mut state = MetaState::default();
    let Command::InitCluster(init) = init() else { unreachable!() };
    run(&mut state, 1, Command::InitCluster(InitCluster { first_node: Some(entry(1, "zone")), ..init }));
    for number in [2, 3] {
        run(&mut state, 1, Command::RegisterNode(RegisterNode { node: Some(entry(number, "zone")) }));
    }
    state
}

/// Applies a command that must be accepted, at this time.
fn run(state: &mut MetaState, at_ms: u64, command: Command) {
    let applied = state.apply_at(MetaCommand { command: Some(command) }, at_ms).unwrap();
    let outcome = applied.result.outcome.unwrap();
    assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
}

/// The events of a kind, newest first: message, begin, end and count.
fn events(state: &MetaState, kind: Kind) -> Vec<(String, u64, u64, u64)> {
    let request = ListEventsRequest { kinds: vec![kind.into()], ..ListEventsRequest::default() };
    let events = state.events().list(&request).into_iter();
    events.map(|event| (event.message, event.began_ms, event.ended_ms, event.count)).collect()
}

fn event(message: &str, began_ms: u64, ended_ms: u64, count: u64) -> (String, u64, u64, u64) {
    (message.to_owned(), began_ms, ended_ms, count)
}

fn unreachable(name: &str, age_ms: u64) -> Problem {
    Problem {
        kind: problem::Kind::NodeUnreachable.into(),
        severity: Severity::Info.into(),
        since_ms_ago: age_ms,
        affected: 1,
        names: vec![name.to_owned()],
        names_since_ms_ago: vec![age_ms],
        ..Problem::default()
    }
}

/// The subject, start and end of all events, oldest first.
fn periods(log: &EventLog) -> Vec<(&str, u64, u64)> {
    log.all().map(|event| (event.subject.as_str(), event.began_ms, event.ended_ms)).collect()
}

/// Records what an observer sees.
fn see(log: &mut EventLog, problems: &[Problem], now_ms: u64) {
    for event in log.compare(problems, now_ms) {
        log.record(event);
    }
}

#[test]
fn a_drain_is_one_event_that_counts_its_moves() {
    let mut state = cluster();
    run(&mut state, 2, table("orders", &[&[1], &[1]]));
    run(&mut state, 10, node_state(1, NodeState::Draining));
    let partitions: Vec<_> = state.map().partitions.values().cloned().collect();
    for partition in partitions {
        let replica = partition.replicas[0];
        let order =
            Move::Replace { partition: partition.id, replica: replica.id, from: replica.node, to: node(2) };
        run(
            &mut state,
            11,
            Command::StartMoves(StartMoves { moves: vec![(&order).into()], expected_revision: 0 }),
        );
        let id = state.active_moves().next().unwrap().id.0;
        let stages = [
            MoveStage::Queued,
            MoveStage::CatchingUp,
            MoveStage::Switching,
            MoveStage::CleaningUp,
            MoveStage::Done,
        ];
        for step in stages.windows(2) {
            let from = step[0].into();
            let to = step[1].into();
            let ending = MoveStage::Done.into();
            run(
                &mut state,
                12,
                Command::AdvanceMove(AdvanceMove { id, from, to, ending, ..AdvanceMove::default() }),
            );
        }
    }
    assert_eq!(events(&state, Kind::Drain), [event("node-1 is being drained", 10, 0, 2)]);
    run(&mut state, 20, node_state(1, NodeState::Serving));
    assert_eq!(events(&state, Kind::Drain), [event("the drain of node-1 was cancelled", 10, 20, 2)]);
    assert!(events(&state, Kind::Move).is_empty());

    let records = state.records().into_iter();
    let loaded = MetaState::load(records.filter_map(|change| Some((change.key, change.value?)))).unwrap();
    assert_eq!(loaded, state);
}

#[test]
fn repeated_changes_are_counted_and_the_oldest_events_of_a_kind_are_removed() {
    let mut state = cluster();
    let set = |state: &mut MetaState, at_ms, value: u64| {
        let update = SettingUpdate { name: "slow_operation".to_owned(), value: Some(format!("{value}ms")) };
        let change = ChangeSettings {
            settings: vec![update],
            by: "anna".to_owned(),
            at_ms,
            ..ChangeSettings::default()
        };
        run(state, at_ms, Command::ChangeSettings(change));
    };
    set(&mut state, 100, 1);
    set(&mut state, 200, 2);
    let message = "settings were changed by anna: slow_operation";
    assert_eq!(events(&state, Kind::Setting), [event(message, 100, 200, 2)]);
    let joined = events(&state, Kind::Node);
    for number in 1..=MAX_EVENTS_PER_KIND as u64 {
        set(&mut state, number * 11 * MINUTE, 2 + number);
    }
    let kept = events(&state, Kind::Setting);
    assert_eq!(
        (kept.len(), kept.last()),
        (MAX_EVENTS_PER_KIND, Some(&event(message, 11 * MINUTE, 11 * MINUTE, 1)))
    );
    assert_eq!(events(&state, Kind::Node), joined, "each kind has its own limit");
}

#[test]
fn tables_have_events_for_their_creation_change_and_end() {
    let mut state = cluster();
    run(&mut state, 10, table("orders", &[&[1]]));
    let alter =
        |replicas| AlterTableRequest { name: "orders".to_owned(), replicas, ..AlterTableRequest::default() };
    run(&mut state, 20, Command::AlterTable(alter(Some(3))));
    run(&mut state, 21, Command::AlterTable(alter(Some(3))));
    run(&mut state, 30, Command::DropTable(DropTable { name: "orders".to_owned() }));
    assert_eq!(
        events(&state, Kind::Table),
        [
            event("table orders was dropped", 30, 30, 1),
            event("table orders was changed", 20, 20, 1),
            event("table orders was created", 10, 10, 1),
        ]
    );
}

#[test]
fn a_lost_node_is_one_event_from_its_failure_to_its_return() {
    let mut log = EventLog::default();
    see(&mut log, &[unreachable("node-2", 3_000)], 100_000);
    see(&mut log, &[unreachable("node-2", 4_000)], 101_000);
    let lost = log.all().next().unwrap().clone();
    assert_eq!((lost.began_ms, lost.ended_ms, lost.message.as_str()), (97_000, 0, "node-2 is unreachable"));
    see(&mut log, &[], 125_000);
    let ended = log.all().next().unwrap().clone();
    assert_eq!((ended.began_ms, ended.ended_ms, ended.count), (97_000, 125_000, 1));

    // A new metadata leader finds that the same outage continues.
    see(&mut log, &[unreachable("node-2", 31_000)], 129_000);
    see(&mut log, &[], 130_000);
    assert_eq!(periods(&log), [("node-2", 97_000, 130_000)]);
}

#[test]
fn each_outage_is_an_event_of_its_own() {
    let mut log = EventLog::default();
    // The last one begins before the end of the previous one was recorded.
    for (node, at_ms) in [("node-2", 10_000), ("node-3", 20_000), ("node-2", 30_000), ("node-2", 33_500)] {
        see(&mut log, &[unreachable(node, 3_000)], at_ms);
        see(&mut log, &[], at_ms + 1_000);
    }
    assert_eq!(
        periods(&log),
        [
            ("node-2", 7_000, 11_000),
            ("node-3", 17_000, 21_000),
            ("node-2", 27_000, 31_000),
            ("node-2", 31_000, 34_500),
        ]
    );
    let listed = log.list(&ListEventsRequest::default());
    assert!(listed.iter().eq(log.all().rev()), "the newest is first");
}

#[test]
fn a_flapping_node_displaces_only_its_own_events() {
    let mut log = EventLog::default();
    log.record(restart("node-3", 1));
    for number in 1..=2 * MAX_EVENTS_PER_KIND as u64 {
        see(&mut log, &[unreachable("node-2", 3_000)], number * MINUTE);
        see(&mut log, &[], number * MINUTE + 1_000);
    }
    let kept = periods(&log);
    assert_eq!((kept.len(), kept[0]), (MAX_EVENTS_PER_KIND, ("node-3", 1, 1)));
    assert_eq!(kept[1].2, 202 * MINUTE + 1_000, "its newest events are kept");
}

#[test]
fn a_node_without_a_leader_adds_what_it_saw_later() {
    let mut state = cluster();
    let mut seen = EventLog::default();
    let no_leader = Problem {
        kind: problem::Kind::NoMetadataLeader.into(),
        message: "there is no metadata leader".to_owned(),
        since_ms_ago: 5_000,
        affected: 1,
        ..Problem::default()
    };
    // What the metadata leader reported earlier is not observed now.
    let earlier = Problem { last_reported_ms_ago: 1, ..unreachable("node-9", 5_000) };
    see(&mut seen, &[no_leader, unreachable("node-2", 5_000), earlier], 50_000);
    see(&mut seen, &[], 90_000);
    let report = |state: &mut MetaState, observer: &str| {
        run(state, 95_000, Command::RecordEvents(RecordEvents { events: seen.observed_by(observer) }));
    };
    // Both survivors report the same failure, and one of them repeats it.
    for observer in ["node-1", "node-3", "node-3"] {
        report(&mut state, observer);
    }
    assert_eq!(events(&state, Kind::Election), [event("there is no metadata leader", 45_000, 90_000, 1)]);
    let lost = event("node-2 is unreachable", 45_000, 90_000, 1);
    assert!(events(&state, Kind::Node).contains(&lost), "{:?}", events(&state, Kind::Node));

    // Now only the third node was isolated, while the others had a leader.
    let mut state = cluster();
    let isolated = state.events().compare(&[unreachable("node-3", 3_000)], 48_000);
    run(&mut state, 48_000, Command::RecordEvents(RecordEvents { events: isolated }));
    report(&mut state, "node-3");
    assert!(events(&state, Kind::Election).is_empty());
}

#[test]
fn a_change_of_a_node_is_not_a_part_of_its_problem() {
    let mut state = cluster();
    let lost = state.events().compare(&[unreachable("node-3", 3_000)], 48_000);
    run(&mut state, 48_000, Command::RecordEvents(RecordEvents { events: lost }));
    let Command::SetNodeState(remove) = node_state(3, NodeState::Removed) else { unreachable!() };
    run(&mut state, 50_000, Command::SetNodeState(SetNodeState { presumed_dead: true, ..remove }));
    let removed = event("node-3 was removed from the cluster", 50_000, 50_000, 1);
    assert_eq!(events(&state, Kind::Node).first(), Some(&removed));
}

#[test]
fn each_restart_is_recorded_once_beside_the_outage() {
    let mut log = EventLog::default();
    see(&mut log, &[unreachable("node-2", 3_000)], 10_000);
    for started_ms in [11_000, 11_000, 12_000] {
        log.record(restart("node-2", started_ms));
    }
    see(&mut log, &[], 13_000);
    assert_eq!(
        periods(&log),
        [("node-2", 7_000, 13_000), ("node-2", 11_000, 11_000), ("node-2", 12_000, 12_000)]
    );
}

#[test]
fn a_downtime_that_no_other_node_saw_is_recorded_once() {
    let mut log = EventLog::default();
    for _ in 0..2 {
        log.record(downtime("node-2", 10_000, 30_000).unwrap());
    }
    assert_eq!(periods(&log), [("node-2", 10_000, 30_000)]);
    assert_eq!(log.outage_ms("node-2", 31_000), 0, "it has ended");
    assert_eq!(downtime("node-2", 10_000, 12_000), None);
    assert_eq!(downtime("node-2", 30_000, 10_000), None, "the clock was set back");
}

#[test]
fn a_downtime_extends_an_outage_whose_start_the_leader_missed() {
    let mut log = EventLog::default();
    see(&mut log, &[unreachable("node-2", 3_000)], 28_000);
    log.record(downtime("node-2", 10_000, 30_000).unwrap());
    assert_eq!((log.outage_ms("node-2", 30_000), log.outage_ms("node-1", 30_000)), (20_000, 0));
    see(&mut log, &[], 31_000);
    assert_eq!(periods(&log), [("node-2", 10_000, 31_000)]);
}

#[test]
fn the_early_start_of_a_downtime_does_not_change_known_outages() {
    let mut log = EventLog::default();
    for (seen_ms, ended_ms) in [(10_000, 12_000), (16_000, 21_000)] {
        see(&mut log, &[unreachable("node-2", 3_000)], seen_ms);
        see(&mut log, &[], ended_ms);
    }
    log.record(downtime("node-2", 11_000, 20_000).unwrap());
    assert_eq!(periods(&log), [("node-2", 7_000, 12_000), ("node-2", 13_000, 21_000)]);
}

#[test]
fn an_index_build_is_an_event_until_the_index_is_ready() {
    let mut state = cluster();
    run(&mut state, 10, table("orders", &[&[1]]));
    let index =
        IndexSettings { name: "by-city".to_owned(), path: "$.city".to_owned(), ..IndexSettings::default() };
    let alter = AlterTableRequest {
        name: "orders".to_owned(),
        add_indexes: vec![index],
        ..AlterTableRequest::default()
    };
    run(&mut state, 20, Command::AlterTable(alter));
    let building = event("index by-city of table orders is being built", 20, 0, 0);
    assert_eq!(events(&state, Kind::Index), [building]);

    let mut reports = Reports::starting_at(0);
    let mut after = |index_state: State, now_ms| {
        let index = IndexReport { index: 1, state: index_state.into(), ..IndexReport::default() };
        let group = GroupReport { indexes: vec![index], ..group(1, 1, &[1], &[]) };
        reports.record(node(1), ReportRequest { groups: vec![group], ..ReportRequest::default() }, 0);
        let observed = ObservedReports { reports: &reports, now_ms: 0, alive_within_ms: 3_000, max_lag: 10 };
        observe(&state, &observed, &[], now_ms)
    };
    assert!(after(State::Building, 30).is_empty());
    let built = after(State::Ready, 40);
    run(&mut state, 40, Command::RecordEvents(RecordEvents { events: built }));
    let built = event("index by-city of table orders was built", 20, 40, 0);
    assert_eq!(events(&state, Kind::Index), [built]);
}

/// The list of problems and the events must use the same names.
#[test]
fn the_problems_of_a_real_list_become_events() {
    let mut state = cluster();
    let mut reports = Reports::starting_at(0);
    let load = Some(NodeLoad { log_stalled_ms: 6_000, ..NodeLoad::default() });
    for number in [1, 2, 3] {
        reports.record(node(number), ReportRequest { load, ..ReportRequest::default() }, 60_000);
    }
    let observed = ObservedReports { reports: &reports, now_ms: 60_000, alive_within_ms: 3_000, max_lag: 10 };
    let mut list = ProblemList::default();
    let problems = list.update(&state, &observed).to_vec();
    let new = observe(&state, &observed, &problems, 1_000_000);
    run(&mut state, 1_000_000, Command::RecordEvents(RecordEvents { events: new }));
    let stalled =
        |number| event(&format!("the disk of node-{number} does not complete a write"), 994_000, 0, 1);
    assert_eq!(events(&state, Kind::Disk), [stalled(3), stalled(2), stalled(1)]);
}
