//! Groups that begin with data of a backup.

use std::path::PathBuf;
use std::sync::Arc;

use backup_store::{Catalog, DataFileEncoder, Store};
use bytes::Bytes;
use internal::backup_change::Change;
use internal::meta_command::Command;
use internal::{
    AdvanceMove, BackupChange, BackupFile, BackupIncrement, BackupManifest, BackupTable, CreateTable,
    NodeList, RestoreTable, ShowTable, StartMoves,
};
use peer_network::scratch::Scratch;
use peer_network::testing::node::{cluster, node_id};
use peer_network::throttle::SnapshotThrottle;
use placement::{Bucket, BucketCount, Move, PartitionId};
use prost::Message;
use proto::v1::{ContentKind, Item, MoveStage, TableEntry, TableRestore};
use raft::testing::cluster::TestCluster;
use raft::testing::eventually;
use raft::testing::host::Host;
use raft::testing::replica_node::dump;
use runtime::config::LiveConfig;
use state_machine::item::StoredItem;
use state_machine::partition::read::{ReadResult, read_key};
use storage::disk::DiskMonitor;
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::{RealStores, Restorer, Stores};

const BACKUP: &str = "20261223T030000Z-1f0c";
/// The id of the table in the backup, its greatest version, and the clock of its partitions.
const SAVED_TABLE: u32 = 7;
const SAVED_REVISION: u64 = 500;
const SAVED_MS: u64 = 1_000;
/// The restored time. The changes until then are in increments.
const UNTIL_MS: u64 = 2_000;
/// The partition of the restored table, after that of the test cluster's own table.
const RESTORED: PartitionId = PartitionId(2);

/// A backup of one table with three later changes, in a folder. Each of its two files has half of the buckets.
pub(crate) struct TestBackup {
    store: TempDir,
    scratch: TempDir,
    restore: TableRestore,
    files: Vec<BackupFile>,
}

impl TestBackup {
    /// Saves 60 small items, a third of which expires, a bucket with several blocks, and a list
    /// whose tree nodes are in several blocks.
    pub(crate) async fn write() -> Self {
        Self::write_in(false).await
    }

    /// The same, or in one file with a single order.
    pub(crate) async fn write_in(single_order: bool) -> Self {
        let mut items: Vec<Item> = (0..60)
            .map(|number| Item {
                key: format!("key-{number}").into(),
                value: format!("value-{number}").into(),
                version: number + 1,
                expires_at_ms: (number % 3 == 0).then_some(SAVED_MS + 1_000_000),
                ..Item::default()
            })
            .collect();
        items.extend((0..4_u8).map(|number| Item {
            key: format!("{{large}}-{number}").into(),
            value: vec![number; 700 << 10].into(),
            version: 100,
            ..Item::default()
        }));
        let header = [6_u64.to_be_bytes(), 900_u64.to_be_bytes()].concat().into();
        let content = ContentKind::List.into();
        items.push(Item { key: "list".into(), value: header, version: 100, content, ..Item::default() });
        let tree_node =
            |number: u8| Item::backup_tree_node("list".into(), number.into(), vec![number; 600 << 10].into());
        items.extend([1, 2, 3, 5, 6].map(tree_node));
        items.sort_by(|one, other| one.backup_position().cmp(&other.backup_position()));

        let store = tempfile::tempdir().unwrap();
        let url = format!("file://{}", store.path().display());
        let catalog = Catalog::new(Store::open(&url.parse().unwrap(), None).unwrap(), cluster());
        let entry = TableEntry {
            table: SAVED_TABLE,
            name: "orders".to_owned(),
            buckets: BucketCount::DEFAULT.get().into(),
            ..TableEntry::default()
        };
        let mut manifest = BackupManifest {
            source: Some(catalog.source(String::new(), BACKUP)),
            tables: vec![BackupTable { entry: Some(entry), ..BackupTable::default() }],
            ..BackupManifest::default()
        };
        catalog.begin(&manifest).await.unwrap();
        let mut files = Vec::new();
        for (first, last) in if single_order { vec![(0, 63)] } else { vec![(0, 31), (32, 63)] } {
            let file = BackupFile {
                path: Catalog::data_path(BACKUP, SAVED_TABLE, first, last),
                table: SAVED_TABLE,
                first_bucket: first.into(),
                last_bucket: last.into(),
                revision: SAVED_REVISION,
                clock_ms: SAVED_MS,
                single_order,
                ..BackupFile::default()
            };
            let mut upload = catalog.store().upload(&file.path);
            let mut encoder = DataFileEncoder::new(catalog.store(), file);
            for bucket in first..=last {
                let place = |key: &[u8]| {
                    if single_order { Bucket(0) } else { BucketCount::DEFAULT.bucket_of_key(key) }
                };
                let is_in = |item: &&Item| place(&item.key) == Bucket(bucket);
                items.iter().filter(is_in).for_each(|item| encoder.add(bucket, item));
            }
            upload.write(encoder.take()).await.unwrap();
            let (end, file) = encoder.finish();
            upload.write(end).await.unwrap();
            upload.finish().await.unwrap();
            files.push(file);
        }
        manifest.tables[0].files.clone_from(&files);
        catalog.finish(&manifest).await.unwrap();
        let changes = [("key-2", Some("changed")), ("key-4", None), ("new", Some("value"))];
        for (number, (key, value)) in (1..).zip(changes) {
            add_increment(&catalog, number, key, value).await;
        }
        let restore = TableRestore {
            source: Some(catalog.source(url, BACKUP)),
            table: SAVED_TABLE,
            started_ms: 50_000,
            first_increment: 1,
            last_increment: 3,
            until_ms: UNTIL_MS,
            ..TableRestore::default()
        };
        Self { store, scratch: tempfile::tempdir().unwrap(), restore, files }
    }

    /// The same backup. Its table is restored for a restore test.
    pub(crate) fn for_test(self) -> Self {
        let restore = TableRestore {
            test: "20261224T030000Z-1f0c".to_owned(),
            first_increment: 0,
            last_increment: 0,
            until_ms: 0,
            ..self.restore
        };
        Self { restore, ..self }
    }

    /// The command that restores the table. Each partition has replicas on the first nodes.
    pub(crate) fn restore_table(&self, partitions: usize, replicas: u64) -> Command {
        let nodes =
            (1..=replicas).map(|number| Bytes::copy_from_slice(&node_id(number).to_bytes())).collect();
        let create = CreateTable {
            name: "restored".to_owned(),
            buckets: BucketCount::DEFAULT.get().into(),
            replicas: replicas as u32,
            partitions: vec![NodeList { nodes }; partitions],
            ..CreateTable::default()
        };
        Command::RestoreTable(RestoreTable { create: Some(create), restore: Some(self.restore.clone()) })
    }

    /// The restorer of a node.
    pub(crate) fn restorer(&self, host: &Host) -> Arc<Restorer> {
        let folder = self.scratch.path().join(host.node.id.to_string());
        let disk = Arc::new(DiskMonitor::new(self.scratch.path(), 0).unwrap());
        let scratch = Arc::new(Scratch::open(folder, disk).unwrap());
        let stores = Stores::new(Arc::new(RealStores), LiveConfig::with_defaults());
        Restorer::new(Arc::clone(&host.groups), scratch, stores, Arc::new(SnapshotThrottle::new(0)))
    }

    /// Changes a byte in the middle of the first file. Returns the path of the file in the backup.
    pub(crate) fn damage(&self) -> &str {
        let path = &self.files[0].path;
        let on_disk: PathBuf = self.store.path().join(cluster().to_string()).join(path);
        let mut bytes = std::fs::read(&on_disk).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(on_disk, bytes).unwrap();
        path
    }
}

/// Adds an increment that writes or removes a key.
async fn add_increment(catalog: &Catalog, number: u64, key: &'static str, value: Option<&'static str>) {
    let bucket = BucketCount::DEFAULT.bucket_of_key(key.as_bytes()).0;
    let change = match value {
        Some(value) => {
            let version = SAVED_REVISION + number;
            Change::Put(Item { key: key.into(), value: value.into(), version, ..Item::default() })
        }
        None => Change::Removed(key.into()),
    };
    let change = BackupChange {
        bucket: bucket.into(),
        clock_ms: UNTIL_MS,
        revision: SAVED_REVISION + number,
        change: Some(change),
        tree_nodes: Vec::new(),
    };
    let file = BackupFile {
        path: format!("changes/0/{number}"),
        table: SAVED_TABLE,
        last_bucket: 63,
        ..BackupFile::default()
    };
    let mut upload = catalog.store().upload(&file.path);
    let mut encoder = DataFileEncoder::new(catalog.store(), file);
    let first_bucket = if bucket < 32 { 0 } else { 32 };
    encoder.add(first_bucket, &Item { value: change.encode_to_vec().into(), ..Item::default() });
    let (content, file) = encoder.finish();
    upload.write(content).await.unwrap();
    upload.finish().await.unwrap();
    let increment = BackupIncrement { number, files: vec![file], ..BackupIncrement::default() };
    catalog.add_increment(&increment).await.unwrap();
}

/// An item of the restored partition on a node.
fn item(host: &Host, key: &str) -> Option<StoredItem> {
    let owned = host.groups.get(RESTORED)?.applied().descriptor()?;
    match read_key(&*host.state, &owned, key.as_bytes(), 0, 0).unwrap() {
        ReadResult::Item(item) => Some(item),
        ReadResult::Absent | ReadResult::Expiring => None,
    }
}

#[tokio::test]
async fn a_restored_group_elects_a_leader_and_sends_snapshots() {
    let backup = TestBackup::write().await;
    let mut world = TestCluster::with_partitions(4, 1).await;
    world.apply_meta(backup.restore_table(1, 3));
    let (maps, map) = watch::channel(Arc::new(world.map()));
    let mut restorers = JoinSet::new();
    for host in &world.hosts {
        restorers.spawn(backup.restorer(host).run(map.clone()));
    }
    world.settle().await;
    world.leader(RESTORED).await;
    for host in &world.hosts[..3] {
        assert_eq!(item(host, "key-1").unwrap().value, "value-1");
        assert_eq!(item(host, "key-2").unwrap().value, "changed");
        assert!(item(host, "key-4").is_none());
    }
    assert!(world.hosts[3].groups.get(RESTORED).is_none());
    world.write(RESTORED, "key-1", "after").await;
    let leader = world.leader(RESTORED).await;
    let written = world.hosts.iter().filter_map(|host| item(host, "key-1")).map(|item| item.version).max();
    assert!(written.unwrap() > 50_000_000, "a version may be used twice: {written:?}");

    world.apply_meta(Command::ShowTable(ShowTable { items: None, table: 2 }));
    let order = Move::Add { partition: RESTORED, to: node_id(4) };
    world.apply_meta(Command::StartMoves(StartMoves { moves: vec![(&order).into()], expected_revision: 0 }));
    let (id, from) = world.meta.active_moves().map(|record| (record.id, record.stage)).next().unwrap();
    world.apply_meta(Command::AdvanceMove(AdvanceMove {
        id: id.0,
        from: from.into(),
        to: MoveStage::CatchingUp.into(),
        ..AdvanceMove::default()
    }));
    maps.send_replace(Arc::new(world.map()));
    world.settle().await;
    let learner = world.meta.move_record(id).unwrap().new_replica.unwrap();
    leader.add_learner(learner, node_id(4), None).await.unwrap();
    eventually("all replicas have applied the same entries", || {
        let applied: Vec<_> = world.hosts.iter().map(|host| host.applied(RESTORED)).collect();
        applied[0].is_some() && applied.iter().all(|index| *index == applied[0])
    })
    .await;
    assert!(world.hosts[3].node.received.read().snapshot_bytes_received > 0, "it came as a snapshot");
    let first = dump(&world.hosts[0].groups.get(RESTORED).unwrap());
    for host in &world.hosts[1..] {
        assert!(first == dump(&host.groups.get(RESTORED).unwrap()), "the replicas differ");
    }
    drop(restorers);
    world.stop().await;
}
