use internal::meta_command::Command;
use internal::{DropTable, GroupReport, IndexReport, RejectionKind, ReportRequest, RestoreReport, StartJob};
use placement::{PartitionId, Revision};
use proto::v1::{AlterTableRequest, BackupJob, BackupSource, IndexSettings, backup_job};

use super::*;
use crate::MapCache;
use crate::map_cache::apply_changes;
use crate::reports::Reports;
use crate::testing::{apply, assert_consistent, cluster, group, must, node, rejected, table};

const STARTED_MS: u64 = 100_000;

/// The command that restores a table with two partitions. `of` is its id in the backup.
fn restore(of: u32, started_ms: u64) -> Command {
    let Command::CreateTable(mut create) = table("orders", &[&[1, 2, 3], &[2, 3, 1]]) else { unreachable!() };
    create.indexes =
        vec![IndexSettings { name: "by-age".into(), path: "$.age".into(), ..IndexSettings::default() }];
    create.min_partitions = 1;
    let source = BackupSource { backup: "20261223T030000Z-1f0c".to_owned(), ..BackupSource::default() };
    let restore = TableRestore {
        source: Some(source),
        table: of,
        name: "orders".to_owned(),
        started_ms,
        ..TableRestore::default()
    };
    Command::RestoreTable(RestoreTable { create: Some(create), restore: Some(restore) })
}

fn show() -> Command {
    Command::ShowTable(ShowTable { table: 1, items: Some(5) })
}

fn name() -> TableName {
    TableName::parse("orders").unwrap()
}

/// The reports of three nodes. Node n leads partition n.
fn observe(restores: &[(u8, u64, RestoreProgress)], groups: &[GroupReport]) -> Reports {
    let mut reports = Reports::starting_at(0);
    for number in 1..=3 {
        let of_node = restores.iter().filter(|(node, ..)| *node == number);
        let restores = of_node.map(|(_, partition, progress)| RestoreReport {
            partition: *partition,
            progress: Some(progress.clone()),
        });
        let led = groups.iter().filter(|group| group.partition == u64::from(number));
        let report = ReportRequest {
            restores: restores.collect(),
            groups: led.cloned().collect(),
            clock_ms: STARTED_MS + 10_000,
            ..ReportRequest::default()
        };
        reports.record(node(number), report, 1_000);
    }
    reports
}

fn observed(reports: &Reports) -> ObservedReports<'_> {
    ObservedReports { reports, now_ms: 1_000, alive_within_ms: 3_000, max_lag: 10 }
}

#[test]
fn nodes_find_a_restored_table_only_once_it_is_shown() {
    let mut state = cluster(3);
    let mut map = MapCache::default();
    must(&mut state, restore(7, STARTED_MS));
    assert_consistent(&state);
    for shown in [false, true] {
        let response = state.changes_since(map.revision());
        apply_changes(&mut map, &response).unwrap();
        assert_eq!(map.table(&name()).is_some(), shown);
        assert_eq!(map.restore(TableId(1)).is_some(), !shown);
        assert_eq!(map.settings(TableId(1)).indexes.len(), 1);
        assert_eq!(map.owner_of(TableId(1), placement::Bucket(63)).unwrap().id, PartitionId(2));
        assert!(map.has_initial_state(PartitionId(2), node(3)));
        let for_clients = map.to_map_response(state.cluster().unwrap(), &placement::Leaders::default());
        assert_eq!(
            (for_clients.tables.len(), for_clients.partitions.len()),
            if shown { (1, 2) } else { (0, 0) }
        );
        // A node that has just started gets the whole map.
        let mut whole = MapCache::default();
        apply_changes(&mut whole, &state.changes_since(Revision(0))).unwrap();
        assert_eq!(whole, map);
        must(&mut state, show());
    }
    assert_consistent(&state);
    assert!(apply(&mut state, show()).already);
    assert!(apply(&mut state, Command::ShowTable(ShowTable { table: 99, items: Some(5) })).already);
}

#[test]
fn a_restore_never_replaces_a_table() {
    let mut state = cluster(3);
    must(&mut state, restore(7, STARTED_MS));
    assert!(apply(&mut state, restore(7, STARTED_MS + 5)).already, "a repeated request");
    assert_eq!(state.table_entry(TableId(1)).unwrap().restore.unwrap().started_ms, STARTED_MS);
    assert_eq!(rejected(&mut state, restore(8, STARTED_MS)), RejectionKind::TableExists);
    must(&mut state, show());
    assert_eq!(rejected(&mut state, restore(7, STARTED_MS)), RejectionKind::TableExists);
    let incomplete = RestoreTable { create: None, restore: Some(TableRestore::default()) };
    assert_eq!(rejected(&mut state, Command::RestoreTable(incomplete)), RejectionKind::Invalid);
}

#[test]
fn a_table_that_is_being_restored_can_only_be_dropped() {
    let mut state = cluster(3);
    must(&mut state, restore(7, STARTED_MS));
    let alter =
        AlterTableRequest { name: "orders".to_owned(), partitions: Some(8), ..AlterTableRequest::default() };
    assert_eq!(rejected(&mut state, Command::AlterTable(alter.clone())), RejectionKind::TableRestore);
    must(&mut state, Command::DropTable(DropTable { name: "orders".to_owned() }));
    assert!(state.map().partitions.is_empty());
    must(&mut state, restore(8, STARTED_MS));
    must(&mut state, Command::ShowTable(ShowTable { table: 2, items: Some(5) }));
    must(&mut state, Command::AlterTable(alter));
}

/// Otherwise, the next metadata leader would restore a dropped table again.
#[test]
fn the_restore_of_a_cluster_records_its_tables() {
    let mut state = cluster(3);
    let Command::RestoreTable(planned) = restore(7, 0) else { unreachable!() };
    let tables = planned.restore.into_iter().collect();
    let job = BackupJob {
        id: "a".to_owned(),
        kind: backup_job::Kind::ClusterRestore.into(),
        tables,
        ..BackupJob::default()
    };
    must(&mut state, Command::StartJob(StartJob { job: Some(job) }));
    must(&mut state, restore(7, STARTED_MS));
    must(&mut state, show());
    must(&mut state, Command::DropTable(DropTable { name: "orders".to_owned() }));
    must(&mut state, restore(8, STARTED_MS + 5));
    let table = &state.running_job().unwrap().tables[0];
    assert_eq!((table.table, table.started_ms, table.items), (7, STARTED_MS, Some(5)));
    let records = state.records().into_iter();
    let loaded = MetaState::load(records.filter_map(|change| Some((change.key, change.value?)))).unwrap();
    assert_eq!(loaded, state);
}

#[test]
fn a_table_is_complete_with_all_leaders_and_indexes() {
    let mut state = cluster(3);
    assert!(complete_tables(&state, &observed(&Reports::starting_at(0))).is_empty());
    must(&mut state, restore(7, STARTED_MS));
    let index = state.table_entry(TableId(1)).unwrap().settings.unwrap().indexes[0].id;
    let led = |partition: u64, built: State| {
        let replicas: Vec<u64> = state.map().partitions[&PartitionId(partition)]
            .replicas
            .iter()
            .map(|replica| replica.id.0)
            .collect();
        let report = IndexReport { index, state: built.into(), ..IndexReport::default() };
        GroupReport { indexes: vec![report], ..group(partition, replicas[0], &replicas, &[]) }
    };
    let complete = |groups: &[GroupReport]| complete_tables(&state, &observed(&observe(&[], groups)));
    assert!(complete(&[led(1, State::Ready)]).is_empty(), "a partition has no leader");
    assert!(complete(&[led(1, State::Ready), led(2, State::Building)]).is_empty());
    assert_eq!(complete(&[led(1, State::Ready), led(2, State::Ready)]), [TableId(1)]);
    assert_eq!(complete(&[led(1, State::Ready), led(2, State::Failed)]), [TableId(1)]);
}

#[test]
fn the_progress_is_that_of_the_slowest_replicas() {
    let mut state = cluster(3);
    must(&mut state, restore(7, STARTED_MS));
    let at = |bytes| RestoreProgress { bytes, total_bytes: 100, ..RestoreProgress::default() };
    let damaged = RestoreProgress { problem: "a file is damaged".to_owned(), is_permanent: true, ..at(20) };
    let restores =
        [(1, 1, at(100)), (2, 1, at(30)), (3, 1, at(60)), (2, 2, damaged.clone()), (3, 2, damaged)];
    let minority = restore_progress(&state, &observed(&observe(&restores[..4], &[])), &name()).unwrap();
    assert!(!minority.is_permanent);
    let reports = observe(&restores, &[]);
    let progress = restore_progress(&state, &observed(&reports), &name()).unwrap();
    // 50 of 200 bytes in 10 seconds.
    let expected = RestoreProgress {
        bytes: 50,
        total_bytes: 200,
        left_ms: 30_000,
        problem: "node-3: a file is damaged".to_owned(),
        is_permanent: true,
        items: None,
    };
    assert_eq!(progress, expected);
    let unknown = restore_progress(&state, &observed(&Reports::starting_at(0)), &name()).unwrap();
    assert_eq!(unknown, RestoreProgress::default());
    let none = Reports::starting_at(0);
    let silent = ObservedReports { now_ms: 9_000, ..observed(&none) };
    let silent = restore_progress(&state, &silent, &name()).unwrap();
    assert_eq!(silent.problem, "node-1 does not respond");
    must(&mut state, show());
    assert_eq!(restore_progress(&state, &observed(&reports), &name()), None);
}
