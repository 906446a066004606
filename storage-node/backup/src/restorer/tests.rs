use bytes::Bytes;
use internal::meta_command::Command;
use internal::meta_result::Outcome;
use internal::{DropTable, InitCluster, MetaCommand, ShowTable};
use meta::MetaState;
use meta::map_cache::apply_changes;
use raft::testing::eventually;
use raft::testing::host::{Host, entry};
use state_machine::engine::{Changes, StateEngine, StateView};
use state_machine::keys::{self, KeyRange};
use state_machine::partition::{ItemOrder, Progress};

use super::*;
use crate::restorer::replica_tests::TestBackup;

const GROUPS: [PartitionId; 2] = [PartitionId(1), PartitionId(2)];

/// A cluster of one node that restores a table with two partitions.
fn restoring(backup: &TestBackup) -> MetaState {
    restoring_into(backup, GROUPS.len())
}

fn restoring_into(backup: &TestBackup, partitions: usize) -> MetaState {
    let mut state = MetaState::default();
    let cluster = Bytes::from_static(&[0xcc; 16]);
    let init = InitCluster { cluster, first_node: Some(entry(1)), first_meta_replica: 1, settings: None };
    apply(&mut state, Command::InitCluster(init));
    apply(&mut state, backup.restore_table(partitions, 1));
    state
}

fn apply(state: &mut MetaState, command: Command) {
    let outcome = state.apply(MetaCommand { command: Some(command) }).unwrap().result.outcome;
    assert!(!matches!(outcome, Some(Outcome::Rejected(_))), "{outcome:?}");
}

fn map_of(state: &MetaState) -> Arc<MapCache> {
    let mut map = MapCache::default();
    apply_changes(&mut map, &state.changes_since(Revision(0))).unwrap();
    Arc::new(map)
}

/// Everything in the state of a node.
fn dump(host: &Host) -> BTreeMap<Bytes, Bytes> {
    let everything = KeyRange { start: Bytes::new(), end: Bytes::from_static(&[0xFF; 16]) };
    let mut walk = host.state.iterate(&everything, false).unwrap();
    let mut found = BTreeMap::new();
    while let Some((key, value)) = walk.current() {
        found.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        walk.advance().unwrap();
    }
    found
}

/// Restores all partitions in the smallest steps. Stops after a number of steps, and returns whether
/// all are complete.
async fn restore(host: &Host, backup: &TestBackup, map: &MapCache, mut steps: usize) -> bool {
    let restorer = backup.restorer(host);
    for target in GROUPS.into_iter().filter_map(|group| Target::of(map, host.node.id, group)) {
        let begun = host.groups.begin_restore(target.group, target.owned).await.unwrap();
        let Some(marker) = begun else { continue };
        let table = restorer.table_backup(&target).await.unwrap();
        let mut partition = PartitionRestore::new(&restorer, target, table, marker).with_small_steps();
        loop {
            if steps == 0 {
                return false;
            }
            steps -= 1;
            let step = partition.read().await.unwrap();
            if partition.write(step).await.unwrap() {
                break;
            }
        }
    }
    true
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_after_any_step_does_not_change_the_result() {
    let backup = TestBackup::write().await;
    let book = Arc::default();
    let map = map_of(&restoring(&backup));
    let host = Host::start(1, &book).await;
    assert!(restore(&host, &backup, &map, usize::MAX).await);
    let expected = dump(&host);
    let has_tree_nodes_or_deadlines =
        GROUPS.map(|group| Progress::read(&*host.state, group).unwrap().has_tree_nodes_or_deadlines);
    assert_eq!(
        has_tree_nodes_or_deadlines,
        [true, true],
        "one partition has the list, and the other one TTLs"
    );
    host.stop().await;
    assert_eq!(expected.keys().filter(|key| keys::is_item(key)).count(), 65);
    let tree_nodes = expected.keys().filter_map(|key| keys::parse_tree_node(key));
    assert!(tree_nodes.map(|(_, number)| number).eq([1, 2, 3, 5, 6]));
    // Without a flush, the position is lost, but not the imported items.
    for is_flushed in [false, true] {
        for steps in 0.. {
            let mut host = Host::start(1, &book).await;
            let is_complete = restore(&host, &backup, &map, steps).await;
            if is_flushed {
                host.state.flush().unwrap();
            }
            host.crash().await;
            assert!(restore(&host, &backup, &map, usize::MAX).await);
            assert!(dump(&host) == expected, "after a crash after {steps} steps, the state is different");
            host.stop().await;
            if is_complete {
                assert!(steps > 20, "the steps are too large for this test");
                break;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_order_stays_in_one_partition_and_is_divided_among_several() {
    let restored = async |backup: &TestBackup, partitions, steps_before_crash| {
        let map = map_of(&restoring_into(backup, partitions));
        let mut host = Host::start(1, &Arc::default()).await;
        restore(&host, backup, &map, steps_before_crash).await;
        host.state.flush().unwrap();
        host.crash().await;
        assert!(restore(&host, backup, &map, usize::MAX).await);
        let layout = raft::groups::descriptor_in(GROUPS[0], &*host.state).unwrap().unwrap().layout;
        let largest = Progress::read(&*host.state, GROUPS[0]).unwrap().largest_value_bytes;
        let mut records = dump(&host);
        records.retain(|key, _| keys::table_of(key) != Some(TableId(0)));
        if partitions == 1 {
            assert_eq!(records.values().map(|value| value.len() as u64).max(), Some(largest));
        }
        host.stop().await;
        (records, layout.target())
    };
    let (by_bucket, order) = restored(&TestBackup::write().await, 1, 0).await;
    assert_eq!(order, ItemOrder::ByBucket);
    let in_first_bucket =
        |(key, value): (&Bytes, &Bytes)| match keys::table_of(key).filter(|_| keys::is_item(key)) {
            Some(table) => (keys::item(table, placement::Bucket(0), keys::user_key(key)), value.clone()),
            None => (key.clone(), value.clone()),
        };
    let single = by_bucket.iter().map(in_first_bucket).collect();

    let backup = TestBackup::write_in(true).await;
    let expected = [(1, (single, ItemOrder::Single)), (2, (by_bucket, ItemOrder::ByBucket))];
    for (partitions, expected) in expected {
        for steps in [0, 1, 3] {
            assert!(
                restored(&backup, partitions, steps).await == expected,
                "{partitions} partitions, {steps} steps"
            );
        }
    }
    let (_, order) = restored(&backup.for_test(), 1, 1).await;
    assert_eq!(order, ItemOrder::Single, "a restore test compares it as a whole");
}

/// Their records need far more memory than their keys and values, which have about twelve bytes here.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_step_has_few_small_items() {
    let backup = TestBackup::write().await;
    let map = map_of(&restoring(&backup));
    let host = Host::start(1, &Arc::default()).await;
    let restorer = backup.restorer(&host);
    let mut records = Vec::new();
    for group in GROUPS {
        let target = Target::of(&map, host.node.id, group).unwrap();
        let marker = host.groups.begin_restore(group, target.owned).await.unwrap().unwrap();
        let table = restorer.table_backup(&target).await.unwrap();
        let mut partition = PartitionRestore::new(&restorer, target, table, marker).with_steps_of(1_000);
        loop {
            let step = partition.read().await.unwrap();
            records.push(step.records());
            if partition.write(step).await.unwrap() {
                break;
            }
        }
    }
    assert!(records.iter().sum::<usize>() > 60 && records.iter().all(|count| *count < 20), "{records:?}");
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_file_is_named_and_its_partition_is_not_created() {
    let backup = TestBackup::write().await;
    let damaged = backup.damage();
    let host = Host::start(1, &Arc::default()).await;
    let restorer = backup.restorer(&host);
    let map = map_of(&restoring(&backup));
    let (_maps, receiver) = watch::channel(Arc::clone(&map));
    let task = tokio::spawn(Arc::clone(&restorer).run(receiver));
    eventually("the damaged file is reported", || {
        let reports = restorer.reports();
        let mut problems = reports.iter().filter_map(|report| report.progress.as_ref());
        problems.any(|progress| progress.problem.contains(damaged))
    })
    .await;
    eventually("the other partition is complete", || host.groups.is_restored(GROUPS[1]).unwrap()).await;
    host.groups.apply_map(&map).await.unwrap();
    assert!(host.groups.get(GROUPS[0]).is_none() && host.groups.has_pending_work());
    assert!(host.groups.get(GROUPS[1]).is_some());
    task.abort();
    host.stop().await;
}

/// Deletes an item of a bucket while the rest of the bucket is restored.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_test_finds_a_missing_item() {
    let backup = TestBackup::write().await.for_test();
    let book = Arc::default();
    let map = map_of(&restoring(&backup));
    let host = Host::start(1, &book).await;
    assert!(restore(&host, &backup, &map, usize::MAX).await, "the backup is intact");
    host.stop().await;

    let host = Host::start(1, &book).await;
    let restorer = backup.restorer(&host);
    let is_large = |key: &Bytes| keys::is_item(key) && keys::user_key(key).starts_with(b"{large}");
    let mut is_deleted = false;
    let mut problems = Vec::new();
    for group in GROUPS {
        let target = Target::of(&map, host.node.id, group).unwrap();
        let marker = host.groups.begin_restore(group, target.owned).await.unwrap().unwrap();
        let table = restorer.table_backup(&target).await.unwrap();
        let mut partition = PartitionRestore::new(&restorer, target, table, marker).with_small_steps();
        loop {
            let step = partition.read().await.unwrap();
            match partition.write(step).await {
                Ok(true) => break,
                Ok(false) => {}
                Err(error) => {
                    assert!(error.is_permanent());
                    problems.push(error.to_string());
                    break;
                }
            }
            if let Some(item) = dump(&host).into_keys().find(is_large).filter(|_| !is_deleted) {
                let mut changes = Changes::default();
                changes.delete(item);
                host.state.write(changes).unwrap();
                is_deleted = true;
            }
        }
    }
    assert!(problems.len() == 1 && problems[0].contains("5 items instead of 6"), "{problems:?}");
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancelled_restore_is_erased() {
    let backup = TestBackup::write().await;
    let book = Arc::default();
    let mut state = restoring(&backup);
    let before = map_of(&state);
    apply(&mut state, Command::DropTable(DropTable { name: "restored".to_owned() }));
    let after = map_of(&state);

    // While it runs, or after it is complete.
    let host = Host::start(1, &book).await;
    let (maps, receiver) = watch::channel(before.clone());
    let task = tokio::spawn(backup.restorer(&host).run(receiver));
    eventually("a partition is complete", || host.groups.is_restored(GROUPS[0]).unwrap()).await;
    maps.send_replace(after.clone());
    eventually("all data is erased", || dump(&host).is_empty()).await;
    task.abort();
    host.stop().await;

    // After a restart.
    let mut host = Host::start(1, &book).await;
    assert!(!restore(&host, &backup, &before, 3).await);
    host.crash().await;
    assert!(!dump(&host).is_empty());
    let (_maps, receiver) = watch::channel(after);
    let task = tokio::spawn(backup.restorer(&host).run(receiver));
    eventually("all data is erased", || dump(&host).is_empty()).await;
    task.abort();
    host.stop().await;
}

/// The other replicas have completed the table, so this one takes a snapshot of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_incomplete_replica_begins_empty_after_its_table_is_shown() {
    let backup = TestBackup::write().await;
    let mut state = restoring(&backup);
    let host = Host::start(1, &Arc::default()).await;
    assert!(!restore(&host, &backup, &map_of(&state), 3).await);
    apply(&mut state, Command::ShowTable(ShowTable { items: None, table: 1 }));
    let map = map_of(&state);
    host.groups.apply_map(&map).await.unwrap();
    assert!(host.groups.get(GROUPS[0]).is_none(), "the replica would begin with a part of the data");
    let (_maps, receiver) = watch::channel(Arc::clone(&map));
    let task = tokio::spawn(backup.restorer(&host).run(receiver));
    eventually("the incomplete data is erased", || host.groups.restores().unwrap().is_empty()).await;
    host.groups.apply_map(&map).await.unwrap();
    let group = host.groups.get(GROUPS[0]).unwrap();
    assert_eq!(group.applied().progress().applied, None);
    assert!(!dump(&host).keys().any(|key| keys::is_item(key)));
    task.abort();
    host.stop().await;
}
