//! Backups of a node with two partitions, in a folder.

use backup_store::increments::changes_path;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use backup_store::{BackupError, Catalog, DataFileReader, Store};
use internal::meta_command::Command;
use internal::{
    BackupFile, BackupManifest, BackupTable, CreateTable, InitCluster, MetaCommand, NodeList,
    SaveChangesRequest, SavedHistory,
};
use meta::map_cache::apply_changes;
use meta::{MapCache, MetaState};
use placement::{BucketCount, ClusterId, Revision};
use proto::v1::{GetRequest, HistorySettings, PutRequest, TableEntry, TableSettings};
use raft::testing::host::{Host, entry};
use raft::testing::replica_node::put;
use raft::testing::{DEADLINE, eventually};
use runtime::config::LiveConfig;
use state_machine::partition::execution::Proposal;
use tempfile::TempDir;
use uuid::Uuid;

use super::*;
use crate::OpenStore;

const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(42));
const PARTITIONS: [PartitionId; 2] = [PartitionId(1), PartitionId(2)];
const FIRST_HALF: BucketRun = BucketRun { table: 1, first_bucket: 0, last_bucket: 31 };
const SECOND_HALF: BucketRun = BucketRun { table: 1, first_bucket: 32, last_bucket: 63 };
const BACKUPS: [&str; 2] = ["20261223T030000Z-0001", "20261224T030000Z-0002"];

/// Opens folders, but fails this many times first.
struct FailingStores(Mutex<usize>);

impl OpenStore for FailingStores {
    fn open(&self, url: &StoreUrl, credentials: Option<&Path>) -> Result<Store, BackupError> {
        let mut failures = self.0.lock();
        if *failures > 0 {
            *failures -= 1;
            return Err(BackupError::Options("the folder is not mounted".to_owned()));
        }
        Store::open(url, credentials)
    }
}

struct TestNode {
    host: Host,
    saver: Arc<Saver>,
    disk: Arc<DiskMonitor>,
    url: StoreUrl,
    _folder: TempDir,
}

impl TestNode {
    async fn start(store_failures: usize) -> Self {
        let host = Host::start(1, &Arc::default()).await;
        let node = Bytes::copy_from_slice(&host.node.id.to_bytes());
        let init = InitCluster {
            cluster: Bytes::copy_from_slice(&CLUSTER.to_bytes()),
            first_node: Some(entry(1)),
            first_meta_replica: 1,
            settings: None,
        };
        let table = CreateTable {
            name: "orders".to_owned(),
            buckets: 64,
            replicas: 1,
            partitions: vec![NodeList { nodes: vec![node] }; 2],
            ..CreateTable::default()
        };
        let mut meta = MetaState::default();
        let mut map = MapCache::default();
        for command in [Command::InitCluster(init), Command::CreateTable(table)] {
            meta.apply(MetaCommand { command: Some(command) }).unwrap();
        }
        apply_changes(&mut map, &meta.changes_since(Revision(0))).unwrap();
        host.groups.apply_map(&map).await.unwrap();
        eventually("both partitions have a leader", || {
            let groups = PARTITIONS.iter().filter_map(|partition| host.groups.get(*partition));
            groups.filter(|group| group.lease_holds()).count() == 2
        })
        .await;
        let folder = tempfile::tempdir().unwrap();
        let url: StoreUrl = format!("file://{}", folder.path().display()).parse().unwrap();
        let disk = Arc::new(DiskMonitor::new(folder.path(), 0).unwrap());
        let saver = new_saver(&host, &disk, store_failures);
        Self { host, saver, disk, url, _folder: folder }
    }

    async fn write(&self, key: &str, value: &str) {
        let partition = PARTITIONS[usize::from(is_in_second_half(key))];
        self.host.groups.get(partition).unwrap().propose(put(key, value), None).await.unwrap();
    }

    /// Gives all keys a value. They are in both partitions.
    async fn write_all(&self, value: &str) {
        for key in keys() {
            self.write(&key, value).await;
        }
    }

    async fn hold(&self, moment: &'static str, hold_ms: u32) -> Result<Vec<BucketRun>, Failure> {
        let response = self.saver.hold_writes(HoldWritesRequest { moment: moment.into(), hold_ms }).await;
        response.map(|response| sorted(response.held))
    }

    async fn pin(&self, moment: &'static str) -> Vec<BucketRun> {
        sorted(self.saver.pin_state(PinStateRequest { moment: moment.into() }).await.unwrap().held)
    }

    async fn take_moment(&self, moment: &'static str) {
        assert_eq!(self.hold(moment, 1_000).await.unwrap(), [FIRST_HALF, SECOND_HALF]);
        assert_eq!(self.pin(moment).await, [FIRST_HALF, SECOND_HALF]);
    }

    fn request(&self, backup: &str, moment: &'static str, missing: &[BucketRun]) -> SaveBucketsRequest {
        SaveBucketsRequest {
            destination: Some(self.catalog().source(self.url.to_string(), backup)),
            moment: moment.into(),
            missing: missing.to_vec(),
            ..SaveBucketsRequest::default()
        }
    }

    /// Repeats a request until nothing is pending. Returns the files, and the problems in between.
    async fn save(&self, request: &SaveBucketsRequest) -> (Vec<BackupFile>, BTreeSet<String>) {
        let deadline = clock::now() + DEADLINE;
        let mut problems = BTreeSet::new();
        loop {
            let mut response = self.saver.save_buckets(request.clone()).await.unwrap();
            if response.pending.is_empty() {
                response.files.sort_by_key(|file| file.first_bucket);
                return (response.files, problems);
            }
            assert!(clock::now() < deadline, "not saved within {DEADLINE:?}: {}", response.problem);
            problems.extend(Some(response.problem).filter(|problem| !problem.is_empty()));
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Completes the first backup.
    async fn finish_first(&self, files: &[BackupFile]) {
        let entry = TableEntry { name: "orders".to_owned(), table: 1, buckets: 64, ..TableEntry::default() };
        let manifest = BackupManifest {
            source: Some(self.catalog().source(String::new(), BACKUPS[0])),
            tables: vec![BackupTable { entry: Some(entry), files: files.to_vec(), timeline: 0 }],
            ..BackupManifest::default()
        };
        self.catalog().finish(&manifest).await.unwrap();
    }

    fn catalog(&self) -> Catalog {
        Catalog::new(Store::open(&self.url, None).unwrap(), CLUSTER)
    }

    /// The items in some files. None is there twice.
    async fn items(&self, files: &[BackupFile]) -> BTreeMap<String, String> {
        let catalog = self.catalog();
        let mut items = BTreeMap::new();
        for file in files {
            let reader = DataFileReader::open(catalog.store(), file).await.unwrap();
            for bucket in reader.buckets() {
                let mut bucket = reader.read(bucket, None);
                while let Some(read) = bucket.next().await.unwrap() {
                    for item in read {
                        let [key, value] =
                            [item.key, item.value].map(|text| String::from_utf8(text.to_vec()).unwrap());
                        assert!(items.insert(key, value).is_none(), "an item is saved twice");
                    }
                }
            }
        }
        items
    }
}

fn new_saver(host: &Host, disk: &Arc<DiskMonitor>, store_failures: usize) -> Arc<Saver> {
    let stores =
        Stores::new(Arc::new(FailingStores(Mutex::new(store_failures))), LiveConfig::with_defaults());
    Saver::new(Arc::clone(&host.groups), stores, Arc::clone(&host.node.throttle), Arc::clone(disk))
}

fn keys() -> impl Iterator<Item = String> {
    (0..100).map(|key| format!("key-{key}"))
}

fn is_in_second_half(key: &str) -> bool {
    BucketCount::DEFAULT.bucket_of_key(key.as_bytes()).0 >= 32
}

fn sorted(mut runs: Vec<BucketRun>) -> Vec<BucketRun> {
    runs.sort_by_key(|run| run.first_bucket);
    runs
}

#[tokio::test]
async fn all_items_are_saved_once_even_if_the_node_restarts_in_between() {
    let mut node = TestNode::start(0).await;
    node.write_all("old").await;
    node.take_moment("moment").await;
    node.write_all("new").await;
    let (mut files, _) = node.save(&node.request(BACKUPS[0], "moment", &[FIRST_HALF])).await;

    // The pinned state is lost, and the node pins the rest again.
    node.saver = new_saver(&node.host, &node.disk, 0);
    let rest = node.request(BACKUPS[0], "moment", &[SECOND_HALF]);
    assert!(node.save(&rest).await.0.is_empty());
    let rest = SaveBucketsRequest { unpinned: vec![SECOND_HALF], ..rest };
    let (others, _) = node.save(&rest).await;
    assert_eq!(node.save(&rest).await.0, others, "complete files are saved again");
    files.extend(others);

    let expected = |key: String| {
        let value = if is_in_second_half(&key) { "new" } else { "old" };
        (key, value.to_owned())
    };
    assert_eq!(node.items(&files).await, keys().map(expected).collect());
    assert_eq!(files.len(), 2);
    assert!(files[0].moment == "moment" && files[1].moment != "moment");
    assert_eq!(node.catalog().data_files(BACKUPS[0]).await.unwrap().len(), 2, "a file was uploaded twice");
    node.host.stop().await;
}

#[tokio::test]
async fn files_that_have_not_changed_are_not_saved_again() {
    let node = TestNode::start(0).await;
    node.write_all("old").await;
    node.take_moment("first").await;
    let (before, _) = node.save(&node.request(BACKUPS[0], "first", &[FIRST_HALF, SECOND_HALF])).await;
    node.finish_first(&before).await;

    let changed = keys().find(|key| !is_in_second_half(key)).unwrap();
    node.write(&changed, "new").await;
    node.take_moment("second").await;
    let request = node.request(BACKUPS[1], "second", &[FIRST_HALF, SECOND_HALF]);
    let request = SaveBucketsRequest { previous: BACKUPS[0].to_owned(), ..request };
    let (after, _) = node.save(&request).await;
    assert_eq!((before.len(), after.len()), (2, 2));
    assert!(after[0].path != before[0].path && after[1].path == before[1].path);
    assert!(after.iter().all(|file| file.moment == "second"));
    assert_eq!(node.catalog().data_files(BACKUPS[1]).await.unwrap().len(), 1);
    let items = node.items(&after).await;
    assert_eq!(items.len(), keys().count());
    assert!(items.iter().all(|(key, value)| value == if *key == changed { "new" } else { "old" }));
    node.host.stop().await;
}

/// After the cluster was set back, other writes can reach the revision of a lost history.
#[tokio::test]
async fn a_file_of_another_history_is_not_reused() {
    let node = TestNode::start(0).await;
    node.write_all("value").await;
    node.take_moment("first").await;
    let (mut before, _) = node.save(&node.request(BACKUPS[0], "first", &[FIRST_HALF, SECOND_HALF])).await;
    before[0].changed_ms -= 1;
    node.finish_first(&before).await;

    node.take_moment("second").await;
    let request = node.request(BACKUPS[1], "second", &[FIRST_HALF, SECOND_HALF]);
    let request = SaveBucketsRequest { previous: BACKUPS[0].to_owned(), ..request };
    let (after, _) = node.save(&request).await;
    assert!(after[0].path != before[0].path && after[1].path == before[1].path);
    node.host.stop().await;
}

#[tokio::test]
async fn a_deadline_that_a_read_has_renewed_is_saved() {
    let node = TestNode::start(0).await;
    let key = Bytes::from(keys().find(|key| !is_in_second_half(key)).unwrap());
    let group = node.host.groups.get(PARTITIONS[0]).unwrap();
    let put = PutRequest { key: key.clone(), ttl_ms: 60_000, ..PutRequest::default() };
    group.propose(Proposal::operation(put), None).await.unwrap();
    node.take_moment("first").await;
    let (before, _) = node.save(&node.request(BACKUPS[0], "first", &[FIRST_HALF, SECOND_HALF])).await;
    node.finish_first(&before).await;

    let touch = GetRequest { key, touch_ms: 600_000, ..GetRequest::default() };
    group.propose(Proposal::operation(touch), None).await.unwrap();
    node.take_moment("second").await;
    let request = node.request(BACKUPS[1], "second", &[FIRST_HALF, SECOND_HALF]);
    let request = SaveBucketsRequest { previous: BACKUPS[0].to_owned(), ..request };
    let (after, _) = node.save(&request).await;
    assert_eq!(after[0].revision, before[0].revision);
    assert!(after[0].path != before[0].path && after[1].path == before[1].path);
    node.host.stop().await;
}

/// A renewed deadline has no revision, and could have been on its way with an earlier time.
#[tokio::test]
async fn files_that_were_saved_without_holding_writes_are_saved_again() {
    let node = TestNode::start(0).await;
    node.write_all("value").await;
    let all = vec![FIRST_HALF, SECOND_HALF];
    let request = node.request(BACKUPS[0], "first", &all);
    let (before, _) = node.save(&SaveBucketsRequest { unpinned: all.clone(), ..request }).await;
    node.finish_first(&before).await;
    node.take_moment("second").await;
    let request = node.request(BACKUPS[1], "second", &all);
    let request = SaveBucketsRequest { previous: BACKUPS[0].to_owned(), ..request };
    let (after, _) = node.save(&request).await;
    assert_eq!((before.len(), after.len()), (2, 2));
    assert!(before.iter().zip(&after).all(|(before, after)| before.path != after.path));
    node.host.stop().await;
}

#[tokio::test]
async fn a_node_without_the_key_of_the_others_saves_nothing() {
    let node = TestNode::start(0).await;
    node.write_all("value").await;
    node.take_moment("moment").await;
    let key_id = Some(Bytes::from_static(b"key"));
    let request = node.request(BACKUPS[0], "moment", &[FIRST_HALF, SECOND_HALF]);
    let request = SaveBucketsRequest { key_id: key_id.clone(), ..request };
    let refused = async {
        loop {
            let response = node.saver.save_buckets(request.clone()).await.unwrap();
            assert!(response.files.is_empty(), "{response:?}");
            if response.problem.contains("this node has no `encryption_key`") {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(DEADLINE, refused).await.expect("the problem is reported");

    let destination = Some(node.catalog().source(node.url.to_string(), ""));
    let request = SaveChangesRequest { destination, key_id, ..SaveChangesRequest::default() };
    let failure = node.saver.save_changes(request).await.unwrap_err();
    assert!(failure.message.contains("this node has no `encryption_key`"), "{failure:?}");
    node.host.stop().await;
}

#[tokio::test]
async fn no_changes_are_saved_to_a_folder_without_the_previous_increment() {
    let node = TestNode::start(0).await;
    let destination = Some(node.catalog().source(node.url.to_string(), ""));
    let request =
        SaveChangesRequest { destination, path: changes_path(2, 0), ..SaveChangesRequest::default() };
    let failure = node.saver.save_changes(request.clone()).await.unwrap_err();
    assert!(failure.message.contains("mount the store"), "{failure:?}");
    let previous = internal::BackupIncrement { number: 1, ..Default::default() };
    node.catalog().add_increment(&previous).await.unwrap();
    node.saver.save_changes(request).await.unwrap();
    node.host.stop().await;
}

#[tokio::test]
async fn changes_are_saved_once_and_up_to_a_moment() {
    let node = TestNode::start(0).await;
    for partition in PARTITIONS {
        let history = Some(HistorySettings { backup: true, ..HistorySettings::default() });
        let settings = TableSettings { version: 1, history, ..TableSettings::default() };
        node.host.groups.get(partition).unwrap().configure(settings.into()).await.unwrap();
    }
    node.write_all("first").await;
    let save = async |saved: &[SavedHistory], moment: &'static str| {
        let request = SaveChangesRequest {
            destination: Some(node.catalog().source(node.url.to_string(), "")),
            path: changes_path(1, random::next_u64()),
            saved: saved.to_vec(),
            moment: moment.into(),
            key_id: None,
        };
        let response = node.saver.save_changes(request).await.unwrap();
        for file in &response.files {
            node.catalog().verify(file).await.unwrap();
        }
        let changes: u64 = response.files.iter().map(|file| file.items).sum();
        (response.saved, changes)
    };
    let new = SavedHistory { table: 1, last_bucket: 63, ..SavedHistory::default() };
    let (saved, changes) = save(&[new], "").await;
    assert_eq!(changes, keys().count() as u64);
    assert!(saved.iter().all(|run| run.complete_after == 0 && run.clock_ms > 0), "{saved:?}");
    assert_eq!(
        saved.iter().map(|run| (run.first_bucket, run.last_bucket)).collect::<Vec<_>>(),
        [(0, 31), (32, 63)]
    );
    assert_eq!(save(&saved, "").await.1, 0, "nothing has changed");

    node.write("key-1", "second").await;
    node.take_moment("moment").await;
    node.write("key-1", "third").await;
    let (marked, changes) = save(&saved, "moment").await;
    assert_eq!(changes, 1);
    assert_eq!(save(&marked, "").await.1, 1);
    node.host.stop().await;
}

#[tokio::test]
async fn errors_of_the_store_only_delay_a_backup() {
    let node = TestNode::start(3).await;
    node.write_all("value").await;
    node.take_moment("moment").await;
    let request = node.request(BACKUPS[0], "moment", &[FIRST_HALF, SECOND_HALF]);
    let (files, problems) = node.save(&request).await;
    assert!(problems.iter().any(|problem| problem.contains("is not mounted")), "{problems:?}");
    assert_eq!(node.items(&files).await.len(), keys().count());
    node.host.stop().await;
}

#[tokio::test]
async fn a_moment_counts_only_if_writes_were_held_until_the_state_was_pinned() {
    let node = TestNode::start(0).await;
    assert_eq!(node.hold("moment", 200).await.unwrap(), [FIRST_HALF, SECOND_HALF]);
    // These wait until the hold ends.
    node.write_all("value").await;
    assert!(node.pin("moment").await.is_empty());
    // Otherwise the partitions would count for a moment at which others were pinned long ago.
    assert!(node.hold("moment", 200).await.is_err());
    assert!(node.pin("unknown").await.is_empty());
    node.host.stop().await;
}

#[tokio::test]
async fn a_hold_ends_on_request() {
    let node = TestNode::start(0).await;
    assert_eq!(node.hold("moment", 1_000).await.unwrap(), [FIRST_HALF, SECOND_HALF]);
    node.hold("other", 0).await.unwrap();
    assert_eq!(node.saver.state.lock().held.len(), 2);
    node.hold("moment", 0).await.unwrap();
    assert!(node.pin("moment").await.is_empty());
    node.host.stop().await;
}

#[tokio::test]
async fn a_nearly_full_disk_releases_the_pinned_state() {
    let node = TestNode::start(0).await;
    node.take_moment("moment").await;
    node.disk.set_percent(100);
    assert!(node.disk.refresh().unwrap());
    let request = node.request(BACKUPS[0], "moment", &[FIRST_HALF, SECOND_HALF]);
    let response = node.saver.save_buckets(request).await.unwrap();
    assert!(response.problem.contains("nearly full") && response.pending.is_empty(), "{response:?}");
    assert!(node.saver.pinned_state(&"moment".into()).is_none());
    node.host.stop().await;
}
