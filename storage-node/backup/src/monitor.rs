//! Watches whether the newest state can be restored, on the node of the metadata leader. If not, it reports a
//! problem, and starts a backup.
//!
//! ```text
//!   each minute, and after each job:   are all files of the newest backup there, and the changes since?
//!   each second:                       does the last increment continue each table of this backup?
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use backup_store::{BackupError, Catalog, IncrementLog, Inventory, StoreUrl, id};
use control::meta_leader::MetaLeader;
use futures::future::try_join_all;
use internal::meta_command::Command;
use internal::{BackupManifest, StartJob};
use meta::MetaState;
use parking_lot::Mutex;
use proto::v1::problem::Kind;
use proto::v1::{BackupJob, TableEntry};
use runtime::seams::clock;
use tokio::time::Instant;

use super::increments::{Increments, tables};
use super::jobs::{Problem, new_automatic_backup};
use super::plan::automatic::Coverage;
use super::{Stores, mount};

const INTERVAL: Duration = Duration::from_secs(1);
/// How often the store is checked, and how soon after an error.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// After this many failed checks, the store counts as lost.
const MAX_FAILED_CHECKS: u32 = 6;
/// Each check looks at the newest increments, and at some older ones in turn. Those of a day take three hours.
const CHECKED_NEW_INCREMENTS: usize = 12;
const CHECKED_OLD_INCREMENTS: usize = 48;

/// Starts a backup if the newest one is damaged, lacks a table with continuous backup, or has a gap after it.
pub(crate) struct BackupMonitor {
    meta: Arc<MetaLeader>,
    stores: Arc<Stores>,
    increments: Arc<Increments>,
    is_check_requested: AtomicBool,
    is_backup_awaited: AtomicBool,
    replaced_job: Mutex<Option<BackupJob>>,
}

/// What the monitor knows while this node is the metadata leader.
#[derive(Default)]
struct MonitorState {
    /// The store, and the last job and restore test that had ended at the last check.
    checked_after: Option<(StoreUrl, [Option<String>; 2])>,
    next_check: Option<Instant>,
    /// None: the last check has failed.
    check: Option<StoreCheck>,
    /// The number of checks in a row that have not succeeded.
    failed_checks: u32,
    /// The next one of the older increments to check.
    cursor: u64,
    /// When all changes could be restored the last time.
    complete_at: Option<Instant>,
}

/// The result of a check.
#[derive(Default)]
struct StoreCheck {
    /// The newest backup. Empty: there is none, or it cannot be read.
    backup: Arc<BackupManifest>,
    damage: Option<(Kind, String)>,
}

impl BackupMonitor {
    /// Creates the task of a node.
    pub(crate) fn new(meta: Arc<MetaLeader>, stores: Arc<Stores>, increments: Arc<Increments>) -> Arc<Self> {
        Arc::new(Self {
            meta,
            stores,
            increments,
            is_check_requested: AtomicBool::new(false),
            is_backup_awaited: AtomicBool::new(false),
            replaced_job: Mutex::default(),
        })
    }

    /// Requests a check, because the store has changed or damage was found.
    pub(crate) fn check_soon(&self) {
        self.is_check_requested.store(true, Ordering::Relaxed);
    }

    /// Starts a backup without the usual pause, if one is needed. A mark waits for it.
    pub(crate) fn expedite_backup(&self) {
        self.is_backup_awaited.store(true, Ordering::Relaxed);
        self.check_soon();
    }

    /// The job before the last automatic backup. Its caller may still ask for the result.
    pub(crate) fn replaced_job(&self) -> Option<BackupJob> {
        self.replaced_job.lock().clone()
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut known = MonitorState::default();
        loop {
            Box::pin(self.run_once(&mut known)).await;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn run_once(&self, known: &mut MonitorState) {
        let state = self.meta.applied_state();
        let tables = state.as_deref().map_or_default(tables);
        let is_complete = match state.zip(self.stores.url()) {
            Some((state, store)) => {
                self.protect(known, &state, &store, &tables).await.unwrap_or_else(|Problem(problem)| {
                    tracing::warn!(problem, "the backups cannot be checked");
                    // Tables with continuous backup have a problem of their own.
                    if known.failed_checks > MAX_FAILED_CHECKS && state.job().is_some() && tables.is_empty() {
                        let why = "the backup store cannot be read".to_owned();
                        self.meta.record_backup_damage(Some((Kind::BackupDamaged, why)));
                    }
                    false
                })
            }
            None => {
                known.checked_after = None;
                known.check = None;
                self.meta.record_backup_damage(None);
                false
            }
        };
        let is_late = !is_complete && !tables.is_empty();
        let complete_at =
            known.complete_at.insert(known.complete_at.filter(|_| is_late).unwrap_or_else(clock::now));
        self.meta.record_late_changes(is_late.then(|| complete_at.elapsed().as_millis() as u64));
    }

    /// Returns whether the tables with continuous backup can be restored up to now.
    async fn protect(
        &self,
        known: &mut MonitorState,
        state: &MetaState,
        store: &StoreUrl,
        tables: &[TableEntry],
    ) -> Result<bool, Problem> {
        // A new metadata leader must first know the other nodes.
        let Some((cluster, now_ms)) = state.cluster().zip(self.meta.common_ms(state)) else {
            return Ok(false);
        };
        let ended = state.job().filter(|job| job.ended_ms != 0);
        let tested = state.restore_tests().iter().find(|test| test.ended_ms != 0);
        let inputs = Some((store.clone(), [ended, tested].map(|job| job.map(|job| job.id.clone()))));
        let is_due = known.next_check.is_none_or(|at| at <= clock::now()) || known.checked_after != inputs;
        if self.is_check_requested.swap(false, Ordering::Relaxed) || is_due {
            known.checked_after = inputs;
            known.check = None;
            known.next_check = Some(clock::now() + RETRY_INTERVAL);
            known.failed_checks += 1;
            mount::check(state, store)?;
            let catalog = Catalog::new(self.stores.open(store)?, cluster);
            let latest_ms = ended.map_or(now_ms, |job| job.ended_ms.max(now_ms));
            let inventory = Inventory::read(&catalog).await?;
            let check = Box::pin(StoreCheck::run(&catalog, inventory, latest_ms, &mut known.cursor)).await?;
            let Some(check) = check else {
                self.check_soon();
                return Ok(false);
            };
            self.meta.record_backup_damage(check.damage.clone());
            known.failed_checks = 0;
            known.check = Some(check);
            known.next_check = Some(clock::now() + CHECK_INTERVAL);
        }
        let Some(check) = &known.check else { return Ok(false) };
        let last = self.increments.last_in(store).unwrap_or_default();
        let is_damaged = matches!(check.damage, Some((Kind::BackupDamaged, _)));
        let is_awaited = self.is_backup_awaited.swap(false, Ordering::Relaxed);
        let coverage =
            Coverage { tables, backup: &check.backup, is_damaged, is_awaited, last_increment: &last };
        if let Some(cause) = coverage.due_backup(&store.to_string(), state.job(), now_ms)
            && self.meta.state().await?.job() == state.job()
        {
            let job = new_automatic_backup(cluster, store, self.meta.common_ms(state).unwrap_or(now_ms));
            tracing::info!(job = job.id, ?cause, "an automatic backup starts");
            *self.replaced_job.lock() = ended.cloned();
            self.meta.propose(Command::StartJob(StartJob { job: Some(job) })).await?;
        }
        Ok(coverage.is_complete(now_ms))
    }
}

impl StoreCheck {
    /// Checks the store. None: the check must be repeated, because a concurrent deletion looks like damage.
    async fn run(
        catalog: &Catalog,
        inventory: Inventory,
        latest_ms: u64,
        cursor: &mut u64,
    ) -> Result<Option<Self>, BackupError> {
        let listed = inventory.ids().to_vec();
        let check = Self::of_newest(catalog, inventory, latest_ms, cursor).await?;
        // A deletion removes the backup from the list before it removes its files.
        let is_outdated = check.damage.is_some() && catalog.ids().await? != listed;
        Ok((!is_outdated).then_some(check))
    }

    /// Checks the newest backup up to a time. Later backups had a wrong clock, and would hide all newer ones.
    async fn of_newest(
        catalog: &Catalog,
        mut inventory: Inventory,
        latest_ms: u64,
        cursor: &mut u64,
    ) -> Result<Self, BackupError> {
        let is_past = |id: &&String| id::started_ms(id).is_some_and(|started_ms| started_ms <= latest_ms);
        let Some(newest) = inventory.ids().iter().find(is_past).cloned() else { return Ok(Self::default()) };
        let backup = match inventory.manifest(&newest).await? {
            Ok(backup) => backup,
            Err(why) => return Ok(Self { damage: Some((Kind::BackupDamaged, why)), ..Self::default() }),
        };
        let mut numbers = IncrementLog::read(catalog).await?.since(&backup).await?;
        let mut checked: Vec<u64> = numbers.by_ref().rev().take(CHECKED_NEW_INCREMENTS).collect();
        let first = if numbers.contains(cursor) { *cursor } else { *numbers.start() };
        checked.extend(numbers.skip_while(|number| *number < first).take(CHECKED_OLD_INCREMENTS));
        if !checked.is_empty() {
            try_join_all(checked.into_iter().map(|number| catalog.check_increment(number))).await?;
            inventory = Inventory::read(catalog).await?;
            *cursor = first + CHECKED_OLD_INCREMENTS as u64;
        }
        let mut damage = inventory.known_damage().await?.map(|why| (Kind::OldBackupDamaged, why));
        for table in &backup.tables {
            if let (_, Some(why)) = inventory.restorable_until(&backup, table).await? {
                tracing::warn!(why, "the newest backup or the changes since cannot be restored");
                damage = Some((Kind::BackupDamaged, why));
                break;
            }
        }
        Ok(Self { backup, damage })
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use backup_store::Store;
    use placement::ClusterId;

    use super::*;

    fn open(folder: &Path, key: u8) -> Catalog {
        let store = Store::open(&format!("file://{}", folder.display()).parse().unwrap(), None).unwrap();
        Catalog::new(store.with_keys(&[key; 32]).unwrap(), ClusterId::from_bytes(&[5; 16]).unwrap())
    }

    /// Creates an empty backup, and returns its id.
    async fn back_up(catalog: &Catalog, moment_ms: u64) -> String {
        let id = id::create(moment_ms, 0);
        let source = Some(catalog.source(String::new(), &id));
        catalog.finish(&BackupManifest { source, moment_ms, ..BackupManifest::default() }).await.unwrap();
        id
    }

    async fn check_at(catalog: &Catalog, latest_ms: u64) -> StoreCheck {
        let inventory = Inventory::read(catalog).await.unwrap();
        StoreCheck::run(catalog, inventory, latest_ms, &mut 0).await.unwrap().unwrap()
    }

    #[tokio::test]
    async fn a_backup_from_the_future_or_with_a_lost_key_does_not_count() {
        let folder = tempfile::tempdir().unwrap();
        let catalog = open(folder.path(), 1);
        for moment_ms in [1_000, 2_000, 9_000] {
            back_up(&catalog, moment_ms).await;
        }
        let check = check_at(&catalog, 2_500).await;
        assert_eq!((check.backup.moment_ms, check.damage), (2_000, None));
        let check = check_at(&open(folder.path(), 2), 2_500).await;
        assert!(matches!(check.damage, Some((Kind::BackupDamaged, _))));
    }

    #[tokio::test]
    async fn a_backup_that_is_deleted_during_a_check_is_not_damaged() {
        let folder = tempfile::tempdir().unwrap();
        let catalog = open(folder.path(), 1);
        back_up(&catalog, 1_000).await;
        let newest = back_up(&catalog, 2_000).await;
        let inventory = Inventory::read(&catalog).await.unwrap();
        catalog.delete_fenced(async { Ok::<_, ()>(vec![newest.as_str()]) }).await.unwrap().unwrap();
        assert!(StoreCheck::run(&catalog, inventory, 2_500, &mut 0).await.unwrap().is_none());
        let check = check_at(&catalog, 2_500).await;
        assert_eq!((check.backup.moment_ms, check.damage), (1_000, None));
    }
}
