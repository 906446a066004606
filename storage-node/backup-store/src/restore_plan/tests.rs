use internal::{BackupFile, BackupMark, SavedHistory, TimelinePosition};
use object_store::memory::InMemory;
use placement::ClusterId;
use proto::v1::{HistorySettings, TableSettings};

use super::*;
use crate::increments::{changes_file, changes_path};
use crate::{Catalog, Store, damage};

const START_MS: u64 = 1_798_081_200_000;

fn time(after_ms: u64) -> String {
    format_time(START_MS + after_ms)
}

fn backup_id(second: u64) -> String {
    id::create(START_MS + second * 1_000, 0)
}

fn entry(table: u32, name: &str) -> TableEntry {
    let history = Some(HistorySettings { backup: true, ..HistorySettings::default() });
    let settings = Some(TableSettings { history, ..TableSettings::default() });
    TableEntry { table, name: name.to_owned(), settings, ..TableEntry::default() }
}

/// The store of a cluster whose tables change once in each second.
struct History {
    catalog: Catalog,
    tables: Vec<TableEntry>,
    second: u64,
    increments: u64,
    complete_after: u64,
    timeline: u64,
    /// How many revisions the partitions have lost.
    lost_revisions: u64,
}

impl History {
    fn new() -> Self {
        let store = Store::with_objects(Arc::new(InMemory::new()));
        let catalog = Catalog::new(store, ClusterId::from_bytes(&[5; 16]).unwrap());
        Self {
            catalog,
            tables: vec![entry(1, "orders"), entry(2, "other")],
            second: 0,
            increments: 0,
            complete_after: 0,
            timeline: 0,
            lost_revisions: 0,
        }
    }

    /// Backups at 100 s and 500 s, and increments until 600 s.
    async fn with_two_backups() -> Self {
        let mut history = Self::new();
        history
            .run_until(100)
            .await
            .back_up()
            .await
            .run_until(500)
            .await
            .back_up()
            .await
            .run_until(600)
            .await;
        history
    }

    /// Adds an increment every ten seconds.
    async fn run_until(&mut self, second: u64) -> &mut Self {
        while self.second < second {
            self.second += 10;
            self.increments += 1;
            let started_ms = START_MS + self.second * 1_000;
            let saved = self.tables.iter().filter(|table| is_continuous(table)).flat_map(|table| {
                [(0, 3), (4, 7)].map(|(first_bucket, last_bucket)| SavedHistory {
                    table: table.table,
                    first_bucket,
                    last_bucket,
                    complete_after: self.complete_after,
                    previous_revision: self.second - self.lost_revisions - 10,
                    revision: self.second - self.lost_revisions,
                    clock_ms: started_ms + 1,
                    ..SavedHistory::default()
                })
            });
            let number = self.increments;
            let saved = saved.collect();
            let tables = self.tables.clone();
            let position = Some(TimelinePosition { timeline: self.timeline, sequence: number });
            let increment =
                BackupIncrement { number, started_ms, saved, tables, position, ..BackupIncrement::default() };
            self.catalog.add_increment(&increment).await.unwrap();
        }
        self
    }

    async fn back_up(&mut self) -> &mut Self {
        let id = backup_id(self.second);
        let moment_ms = START_MS + self.second * 1_000;
        let timeline = self.timeline;
        let mut tables = Vec::new();
        for entry in &self.tables {
            let path = Catalog::data_path(&id, entry.table, 0, 7);
            self.catalog.store().create(&path, Vec::new()).await.unwrap();
            let table = entry.table;
            let revision = self.second - self.lost_revisions;
            let file = BackupFile {
                path,
                table,
                last_bucket: 7,
                revision,
                clock_ms: moment_ms,
                items: 5,
                ..BackupFile::default()
            };
            tables.push(BackupTable { entry: Some(entry.clone()), files: vec![file], timeline });
        }
        let source = Some(self.catalog.source(String::new(), &id));
        self.catalog
            .finish(&BackupManifest { source, moment_ms, tables, timeline, ..BackupManifest::default() })
            .await
            .unwrap();
        self
    }

    async fn mark(&self, name: &str, increment: u64) -> Result<(), BackupError> {
        let started_ms = START_MS + increment * 10_000;
        self.catalog.add_mark(&BackupMark { name: name.to_owned(), increment, started_ms }).await
    }

    async fn lose(&self, path: &str) {
        self.catalog.store().delete(vec![path.to_owned()]).await.unwrap();
    }

    async fn overwrite(&self, path: &str) {
        self.lose(path).await;
        self.catalog.store().create(path, b"damaged".to_vec()).await.unwrap();
    }

    async fn inventory(&self) -> Inventory {
        Inventory::read(&self.catalog).await.unwrap()
    }

    /// The second of the backup, the first and last increment, and the restored second.
    async fn plan(&self, backup: &str, to: &str) -> Result<[u64; 4], String> {
        let plan = self.inventory().await.plan_table("orders", backup, to).await;
        let restore = plan.map_err(|error| error.to_string())?.restore;
        let second = |ms: u64| (ms - START_MS) / 1_000;
        let backup = second(id::started_ms(&restore.source.unwrap().backup).unwrap());
        Ok([backup, restore.first_increment, restore.last_increment, second(restore.time_ms)])
    }

    async fn assert_error(&self, to: &str, expected: &str) {
        let error = self.plan("", to).await.unwrap_err();
        assert!(error.contains(expected), "{to}: {error}");
    }
}

#[tokio::test]
async fn the_default_is_the_newest_saved_state() {
    let history = History::with_two_backups().await;
    assert_eq!(history.plan("", "").await, Ok([500, 51, 60, 600]));
    assert_eq!(history.plan(&backup_id(100), "").await, Ok([100, 0, 0, 100]));
    let cluster = history.inventory().await.plan_cluster("", "").await.unwrap();
    assert!(cluster.tables.iter().map(|table| table.restore.last_increment).eq([60, 60]));
    assert_eq!(cluster.metadata.increment, 60);
}

#[tokio::test]
async fn a_time_is_restored_from_the_newest_backup_before_it() {
    let mut history = History::new();
    history.run_until(100).await.back_up().await.run_until(290).await;
    // The store was away for so long that the nodes have discarded changes.
    history.second = 390;
    history.complete_after = 395;
    history.run_until(450).await;
    let before_the_gap = history.inventory().await.plan_table("orders", "", "").await.unwrap().restore;
    assert_eq!(
        (before_the_gap.last_increment, before_the_gap.left_out.as_str()),
        (29, "later changes were not saved completely")
    );
    history.run_until(500).await.back_up().await.run_until(600).await;

    assert_eq!(history.plan("", &time(100_000)).await, Ok([100, 0, 0, 100]));
    assert_eq!(history.plan("", &time(100_001)).await, Ok([100, 11, 11, 100]));
    assert_eq!(history.plan("", &time(289_999)).await, Ok([100, 11, 29, 289]));
    assert_eq!(history.plan("", &time(555_000)).await, Ok([500, 41, 46, 555]));
    for (to, advice) in [
        (time(350_000), format!("the nearest times are {} and {}", time(290_000), time(500_000))),
        (time(450_000), format!("the nearest times are {} and {}", time(290_000), time(500_000))),
        (time(700_000), format!("the nearest time is {}", time(600_000))),
        (time(50_000), format!("the nearest time is {}", time(100_000))),
        ("11:59".to_owned(), "is not a time".to_owned()),
        ("before".to_owned(), "no mark \"before\"".to_owned()),
    ] {
        history.assert_error(&to, &advice).await;
    }
    history.mark("before", 20).await.unwrap();
    assert_eq!(history.plan("", "before").await, Ok([100, 11, 20, 200]));
    assert!(matches!(history.mark("before", 21).await, Err(BackupError::Exists(_))));
}

#[tokio::test]
async fn a_damaged_or_lost_increment_affects_only_the_times_that_need_it() {
    let history = History::with_two_backups().await;
    for number in [1, 9, 10, 30, 50] {
        history.overwrite(&format!("increments/0/{number}")).await;
    }
    history.lose("increments/0/15").await;
    assert_eq!(history.plan("", &time(139_999)).await, Ok([100, 11, 14, 139]));
    assert_eq!(history.plan("", "").await, Ok([500, 51, 60, 600]));
    let advice = format!("increments/0/15; the nearest times are {} and {}", time(140_000), time(500_000));
    history.assert_error(&time(200_000), &advice).await;
    history.lose("increments/0/11").await;
    history.assert_error(&time(139_999), "increments/0/11").await;

    history.overwrite("increments/0/60").await;
    history.assert_error("", &format!("the nearest time is {}", time(590_000))).await;
    history.catalog.delete(&[&backup_id(100)], Vec::new()).await.unwrap();
}

#[tokio::test]
async fn a_damaged_file_of_changes_affects_only_its_table() {
    let history = History::with_two_backups().await;
    damage::record(history.catalog.store(), &changes_file(&changes_path(55, 7), 1, 0)).await.unwrap();
    history.assert_error("", &format!("the nearest time is {}", time(540_000))).await;
    assert_eq!(history.plan("", &time(540_000)).await, Ok([500, 51, 54, 540]));
    let cluster = history.inventory().await.plan_cluster("", "").await.unwrap();
    assert_eq!((cluster.failures[0].0.as_str(), cluster.tables[0].restore.last_increment), ("orders", 60));
}

#[tokio::test]
async fn an_earlier_backup_replaces_a_damaged_one_only_with_all_changes() {
    let newest = backup_id(500);
    for path in [format!("backups/{newest}"), Catalog::data_path(&newest, 1, 0, 7)] {
        for is_lost in [false, true] {
            let damage = async |history: &History| {
                if is_lost { history.lose(&path).await } else { history.overwrite(&path).await }
            };
            let history = History::with_two_backups().await;
            damage(&history).await;
            assert_eq!(history.plan("", "").await, Ok([100, 11, 60, 600]));
            let mut inventory = history.inventory().await;
            assert!(inventory.expired("last=1".parse().unwrap(), u64::MAX).await.unwrap().is_empty());

            let mut history = History::new();
            history.tables[0].settings = None;
            history.run_until(100).await.back_up().await.run_until(500).await.back_up().await;
            damage(&history).await;
            history.assert_error("", &format!("the nearest time is {}", time(100_000))).await;
            assert_eq!(history.plan("", &time(100_000)).await, Ok([100, 0, 0, 100]));
        }
    }
}

#[tokio::test]
async fn a_table_that_was_created_again_does_not_hide_the_dropped_one() {
    let mut history = History::with_two_backups().await;
    history.tables[0].table = 3;
    history.run_until(610).await.back_up().await.run_until(650).await;
    let choice = format!("`--backup {} --to latest` (backup of {}, items: 5", backup_id(500), time(500_000));
    history.assert_error("", &choice).await;
    assert_eq!(history.plan(&backup_id(500), LATEST).await, Ok([500, 51, 60, 600]));
    assert_eq!(history.plan("", &time(555_000)).await, Ok([500, 51, 56, 555]));

    history.tables[0] = TableEntry { restored: Some(TableRestore::default()), ..entry(4, "orders") };
    history.run_until(660).await.back_up().await;
    assert_eq!(history.plan("", "").await, Ok([660, 0, 0, 660]));

    let partial = TableRestore { is_partial: true, ..TableRestore::default() };
    history.tables[0] = TableEntry { restored: Some(partial), ..entry(5, "orders") };
    history.run_until(670).await.back_up().await;
    history.assert_error("", "several tables").await;
}

#[tokio::test]
async fn the_restore_of_a_cluster_names_dropped_and_new_tables() {
    let mut history = History::with_two_backups().await;
    history.tables[1] = entry(3, "new");
    history.run_until(620).await.mark("mark", 62).await.unwrap();
    let left_out = [
        "table other was left out, because it had been dropped",
        "table new was left out, because it had no backup yet",
    ];
    for (to, named) in [("", 2), ("mark", 2), (&time(615_000), 2), (&time(605_000), 1)] {
        let plan = history.inventory().await.plan_cluster("", to).await.unwrap();
        assert!(plan.tables.iter().map(|table| &table.entry.name).eq(["orders"]), "{to}");
        assert_eq!(plan.left_out, left_out[..named], "{to}");
    }
}

#[tokio::test]
async fn increments_are_deleted_with_the_last_backup_that_needs_them() {
    let history = History::with_two_backups().await;
    let catalog = &history.catalog;
    history.mark("before", 20).await.unwrap();
    damage::record(catalog.store(), "increments/0/30").await.unwrap();
    catalog.delete(&[&backup_id(100)], Vec::new()).await.unwrap();
    assert_eq!(catalog.increments().await.unwrap(), Some(49..=60));
    assert!(catalog.mark("before").await.is_err());
    assert_eq!(history.inventory().await.known_damage().await.unwrap(), None);
    assert!(history.plan("", &time(555_000)).await.is_ok());
    catalog.delete(&[&backup_id(500)], Vec::new()).await.unwrap();
    assert_eq!(catalog.increments().await.unwrap(), Some(59..=60), "the next one must be number 61");
}

#[tokio::test]
async fn the_changes_of_two_timelines_are_never_mixed() {
    let mut history = History::with_two_backups().await;
    history.mark("old", 55).await.unwrap();
    history.timeline = 1;
    history.lost_revisions = 400;
    history.tables[1].name = "renamed".to_owned();
    history.run_until(1_100).await;
    assert_eq!(history.plan("", "").await, Ok([500, 51, 60, 600]));
    let cluster = history.inventory().await.plan_cluster("", "").await.unwrap();
    assert_eq!((cluster.metadata.increment, cluster.tables[1].entry.name.as_str()), (60, "other"));
    assert!(cluster.tables[0].restore.left_out.contains("was set back"));
    history.assert_error(&time(1_050_000), "the cluster was set back before then").await;

    history.timeline = 2;
    history.lost_revisions = 1_000;
    history.run_until(1_200).await.back_up().await.run_until(1_250).await;
    assert_eq!(history.plan("", "").await, Ok([1_200, 121, 125, 1_250]));
    assert_eq!(history.plan("", "old").await, Ok([500, 51, 55, 550]));
    assert_eq!(history.plan("", &time(595_000)).await, Ok([500, 51, 60, 595]));
}

#[tokio::test]
async fn a_table_with_the_id_and_name_of_a_lost_one_is_another_table() {
    let mut history = History::with_two_backups().await;
    history.tables[0].identity = 7;
    history.run_until(700).await;
    assert_eq!(history.plan("", "").await, Ok([500, 51, 60, 600]));
    history.back_up().await;
    history.assert_error("", "several tables had the name").await;
    assert_eq!(history.plan(&backup_id(500), LATEST).await, Ok([500, 51, 60, 600]));
}

#[tokio::test]
async fn a_restore_to_a_time_has_the_definition_of_that_time() {
    let mut history = History::with_two_backups().await;
    for second in [605, 615] {
        history.tables[0].default_ttl_ms = second;
        history.tables[0].altered_ms = START_MS + second * 1_000;
        history.run_until(second + 5).await;
    }
    for (after_ms, ttl_ms) in [(500_001, 0), (604_999, 0), (605_000, 605), (614_999, 605), (615_000, 615)] {
        let mut inventory = history.inventory().await;
        let plan = inventory.plan_table("orders", "", &time(after_ms)).await.unwrap();
        assert_eq!(plan.entry.default_ttl_ms, ttl_ms, "{after_ms}");
        let cluster = inventory.plan_cluster("", &time(after_ms)).await.unwrap();
        assert_eq!(inventory.entry(&cluster.tables[0].restore).await.unwrap(), plan.entry, "{after_ms}");
    }
}

#[tokio::test]
async fn a_mark_after_a_gap_needs_a_backup_and_keeps_it() {
    const DAY: u64 = 86_400;
    let check = async |history: &History| {
        let marked = Arc::new(history.catalog.increment(history.increments).await.unwrap());
        history.inventory().await.check_mark("mark", marked).await
    };
    let expired = async |history: &History, keep: &str| {
        history.inventory().await.expired(keep.parse().unwrap(), u64::MAX).await.unwrap()
    };
    let mut history = History::new();
    history.run_until(100).await.back_up().await.run_until(110).await;
    check(&history).await.unwrap();
    history.second = DAY;
    history.complete_after = DAY;
    history.run_until(DAY + 10).await;
    assert!(matches!(check(&history).await, Err(BackupError::NotRestorable(_))));
    history.back_up().await.run_until(DAY + 20).await.back_up().await.run_until(DAY + 30).await;
    check(&history).await.unwrap();

    let mark =
        BackupMark { name: "mark".to_owned(), increment: 14, started_ms: START_MS + (DAY + 30) * 1_000 };
    history.run_until(DAY + 40).await.back_up().await;
    assert_eq!(expired(&history, "daily=2").await, [DAY + 20, DAY + 10].map(backup_id));
    history.catalog.add_mark(&mark).await.unwrap();
    assert_eq!(expired(&history, "daily=2").await, [backup_id(DAY + 10)]);
    assert_eq!(expired(&history, "last=1").await.len(), 3, "the mark is before the oldest backup");
}

#[tokio::test]
async fn a_later_backup_with_an_earlier_clock_does_not_hide_a_mark() {
    let history = History::with_two_backups().await;
    history.mark("mark", 60).await.unwrap();
    let mut later = history.catalog.manifest(&backup_id(500)).await.unwrap();
    later.source = Some(history.catalog.source(String::new(), &backup_id(600)));
    later.tables[0].files[0].revision = 601;
    later.tables[0].files[0].clock_ms = START_MS + 600_000;
    history.catalog.finish(&later).await.unwrap();
    assert_eq!(history.plan("", "mark").await, Ok([500, 51, 60, 600]));
}

#[test]
fn a_backup_with_several_moments_reports_the_earliest() {
    let files = [1_000, 4_000].map(|clock_ms| BackupFile { clock_ms, ..BackupFile::default() });
    let table = BackupTable { entry: None, files: files.into(), timeline: 0 };
    let chain = Chain { first: None, last: None, end: ChainEnd::NotContinuous };
    let target = Target { to: LATEST.to_owned(), time_ms: None, mark: None };
    let plan = TablePlan::new(&BackupManifest::default(), &table, &chain, &target);
    assert_eq!((plan.restore.time_ms, plan.restore.until_ms, plan.requestable_ms), (1_000, 4_000, 4_000));
}

#[tokio::test]
async fn an_unreadable_manifest_is_known_after_later_backups() {
    for is_lost in [true, false] {
        let mut history = History::new();
        history.tables[0].settings = None;
        history.run_until(10).await.back_up().await.run_until(20).await.back_up().await.tables.remove(0);
        history.run_until(30).await.back_up().await;
        let path = format!("backups/{}", backup_id(20));
        match is_lost {
            true => history.lose(&path).await,
            false => history.overwrite(&path).await,
        }
        history.assert_error("", &path).await;
        assert!(history.inventory().await.known_damage().await.unwrap().unwrap().contains(&path));
        history.catalog.delete(&[&backup_id(20)], Vec::new()).await.unwrap();
        assert_eq!(history.inventory().await.known_damage().await.unwrap(), None);
    }
}
