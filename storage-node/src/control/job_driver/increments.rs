//! Continuous backup: the metadata leader adds an increment every ten seconds.
//!
//! ```text
//!   the last increment: how far the changes of each bucket are saved
//!     ─▶ SaveChanges to all nodes: each saves the changes of the partitions that it leads
//!     ─▶ the next increment ─▶ after a gap, or for a new table: a backup
//! ```
//!
//! The only record is the last increment in the store. So a new metadata leader continues from it, and new
//! leaders of partitions need to know nothing.

use std::sync::Arc;
use std::time::Duration;

use backup::{BackupError, Catalog, Store, StoreUrl, id, increments};
use bytes::Bytes;
use futures::future::join_all;
use proto::v1::meta_command::Command;
use proto::v1::{
    BackupIncrement, BackupMark, BackupTable, BucketRun, Failure, MetaCommand, SaveChangesRequest,
    SaveChangesResponse, StartJob, TableEntry,
};
use proto::{Code, failure};
use state_machine::meta::MetaState;
use state_machine::partition::history::has_continuous_backup;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::buckets::{all_buckets, without};
use super::saved_history::NewIncrement;
use super::{Problem, moment};
use crate::backups::Stores;
use crate::control::backups::new_automatic_backup;
use crate::control::meta_leader::MetaLeader;
use crate::control::node_calls::NodeCalls;
use crate::seams::{clock, runtime};

const INTERVAL: Duration = Duration::from_secs(10);
/// How often a node checks whether it is the metadata leader, and has to add one.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A node reads changes for about five seconds. The store may need more time.
const SAVE_TIMEOUT: Duration = Duration::from_secs(30);
/// The minimum time between two backups that close gaps.
const MIN_BACKUP_INTERVAL_MS: u64 = 60_000;
/// The same after a failed one, which can leave many files in the store.
const FAILED_BACKUP_INTERVAL_MS: u64 = 600_000;
/// How often the newest backup is read again, in addition to the end of each job: it can be deleted.
const BACKUP_CHECK_INTERVAL: Duration = Duration::from_secs(300);
/// The number of increments that are checked then: the store can have lost some. Earlier ones were checked
/// before.
const CHECKED_INCREMENTS: u64 = 1_000;
/// The newest changes are late if the last ones are older.
const MAX_AGE_MS: u64 = 60_000;
/// How often a common moment is tried for a mark.
const MARK_ATTEMPTS: u32 = 3;
const MARK_INTERVAL: Duration = Duration::from_secs(1);

/// Adds increments while this node is the metadata leader.
pub struct Increments {
    meta: Arc<MetaLeader>,
    node_calls: Arc<NodeCalls>,
    stores: Arc<Stores>,
    /// Locked while an increment is added.
    known: Mutex<Known>,
}

/// What is known from the last increment.
#[derive(Default)]
struct Known {
    /// When the last increment was started, or tried.
    started_at: Option<Instant>,
    last: Option<(StoreUrl, BackupIncrement)>,
    backup: Option<KnownBackup>,
    /// When all changes could be restored the last time.
    complete_at: Option<Instant>,
}

/// The newest backup.
struct KnownBackup {
    store: StoreUrl,
    /// The last job that had ended when it was read.
    job: String,
    read_at: Instant,
    tables: Vec<BackupTable>,
}

/// An increment that was added.
struct Added {
    store: StoreUrl,
    catalog: Catalog,
    increment: BackupIncrement,
    /// Whether all partitions have responded.
    is_complete: bool,
}

impl Increments {
    /// Creates the task of a node.
    pub fn new(meta: Arc<MetaLeader>, node_calls: Arc<NodeCalls>, stores: Arc<Stores>) -> Arc<Self> {
        Arc::new(Self { meta, node_calls, stores, known: Mutex::default() })
    }

    /// Adds increments until the token is cancelled.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        while stop.run_until_cancelled(self.run_once()).await.is_some() {
            stop.run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL)).await;
        }
    }

    async fn run_once(&self) {
        let mut known = self.known.lock().await;
        let Some(state) = self.meta.applied_state().filter(|state| !tables(state).is_empty()) else {
            *known = Known::default();
            self.meta.record_late_changes(None);
            return;
        };
        let is_recent = known.started_at.is_some_and(|started| started.elapsed() < INTERVAL);
        // A new metadata leader must first know the other nodes.
        if is_recent || self.meta.common_ms(&state).is_none() {
            return;
        }
        let started = clock::now();
        known.started_at = Some(started);
        let result = async {
            let added = self.add(&mut known, Bytes::new()).await?;
            self.close_gap(&mut known, &added).await
        };
        let is_complete = result.await.unwrap_or_else(|Problem(problem)| {
            tracing::warn!(problem, "the newest changes are not in the backup store yet");
            false
        });
        if is_complete {
            known.complete_at = Some(started);
        }
        let late_ms = known.complete_at.get_or_insert(started).elapsed().as_millis();
        self.meta.record_late_changes((!is_complete).then(|| u64::try_from(late_ms).unwrap_or(u64::MAX)));
    }

    /// Adds an increment with all changes since the last one, up to now or up to a moment.
    async fn add(&self, known: &mut Known, moment: Bytes) -> Result<Added, Problem> {
        let url = self.stores.url().ok_or_else(|| Problem("the cluster has no backup store".to_owned()))?;
        let state = self.meta.state().await?;
        let cluster = state.cluster().ok_or_else(|| Problem("there is no cluster yet".to_owned()))?;
        Store::create_folder(&url)?;
        let catalog = Catalog::new(self.stores.open(&url)?, cluster);
        // After an error, the last increment is read again.
        let last = match known.last.take().filter(|(store, _)| *store == url) {
            Some((_, last)) => last,
            None => match catalog.increments().await? {
                Some(numbers) => last_increment(&catalog, *numbers.end()).await?,
                None => BackupIncrement::default(),
            },
        };
        let started_ms = self.meta.common_ms(&state);
        let started_ms = started_ms.ok_or_else(|| Problem("too few nodes have reported".to_owned()))?;
        let mut next = NewIncrement::new(&last, started_ms, &buckets_of(&tables(&state)));
        let number = next.get().number;
        let request = SaveChangesRequest {
            destination: Some(catalog.source(url.to_string(), "")),
            path: String::new(),
            saved: next.get().saved.clone(),
            moment,
            key_id: Some(catalog.store().key_id()),
        };
        let requests = self.meta.view().alive().into_iter().map(|node| {
            let path = increments::changes_path(number, runtime::random_u64());
            (node, SaveChangesRequest { path, ..request.clone() })
        });
        let requests: Vec<_> = requests.collect();
        let mut calls = Vec::with_capacity(requests.len());
        for (node, request) in &requests {
            calls.push(self.node_calls.call::<SaveChangesResponse>(
                *node,
                "SaveChanges",
                request,
                SAVE_TIMEOUT,
            ));
        }
        for ((node, _), response) in requests.iter().zip(join_all(calls).await) {
            match response {
                Ok(response) => next.add(response),
                Err(failure) => {
                    let node = state.name_of(*node);
                    tracing::warn!(node, why = failure.message, "the changes of a node are not saved yet");
                }
            }
        }
        // Fails if this node is no longer the metadata leader.
        self.meta.state().await?;
        catalog.add_increment(next.get()).await?;
        known.last = Some((url.clone(), next.get().clone()));
        Ok(Added { store: url, catalog, is_complete: next.is_complete(), increment: next.get().clone() })
    }

    /// Starts a backup if changes since the newest one are missing, or if it lacks a table. Returns whether
    /// everything can be restored up to now.
    async fn close_gap(&self, known: &mut Known, added: &Added) -> Result<bool, Problem> {
        let state = self.meta.state().await?;
        let ended = state.job().filter(|job| job.ended_ms != 0);
        let job = ended.map(|job| job.id.clone()).unwrap_or_default();
        let now_ms = added.increment.started_ms;
        let backup = match known.backup.take().filter(|backup| backup.is_current(&added.store, &job)) {
            Some(backup) => backup,
            None => {
                // The last job may have started after the increment.
                let latest_ms = ended.map_or(now_ms, |job| job.ended_ms.max(now_ms));
                let tables = newest_tables(&added.catalog, latest_ms).await?;
                KnownBackup { store: added.store.clone(), job, read_at: clock::now(), tables }
            }
        };
        let tables = tables(&state);
        let all_fit = |fits: fn(&BackupIncrement, &BackupTable) -> bool| {
            tables.iter().all(|table| {
                let is_same =
                    |saved: &&BackupTable| saved.entry.as_ref().is_some_and(|of| of.table == table.table);
                backup.tables.iter().find(is_same).is_some_and(|saved| fits(&added.increment, saved))
            })
        };
        // Another backup does not help if the last changes are only late.
        let (has_gap, is_restorable) = (!all_fit(increments::continues), all_fit(increments::follows));
        known.backup = Some(backup);

        let interval_ms = match state.failed_backup() {
            Some(_) => FAILED_BACKUP_INTERVAL_MS,
            None => MIN_BACKUP_INTERVAL_MS,
        };
        // A job from the future had a wrong clock.
        let is_due = ended.is_none_or(|job| now_ms.abs_diff(job.ended_ms) >= interval_ms);
        if has_gap && is_due && state.running_job().is_none() {
            let job = new_automatic_backup(added.catalog.cluster(), &added.store, now_ms);
            tracing::info!(job = job.id, "a backup starts, because changes since the last one are missing");
            let command = Some(Command::StartJob(StartJob { job: Some(job) }));
            self.meta.propose(MetaCommand { command }).await?;
        }
        let is_recent = added.increment.saved.iter().all(|run| run.clock_ms + MAX_AGE_MS > now_ms);
        Ok(is_restorable && is_recent)
    }

    /// Gives the present moment of all tables with continuous backup a name.
    pub async fn mark(&self, name: &str) -> Result<(), Failure> {
        let failed = |Problem(why)| failure::rejected(format!("the mark was not created: {why}"));
        let mut known = self.known.lock().await;
        let state = self.meta.state().await?;
        if tables(&state).is_empty() {
            let why = "no table has continuous backup: `trilith table alter TABLE --history-backup`";
            return Err(failed(Problem(why.to_owned())));
        }
        // Then few changes are left, and the state is pinned for a short time.
        self.add(&mut known, Bytes::new()).await.map_err(failed)?;
        for _ in 0..MARK_ATTEMPTS {
            let state = self.meta.state().await?;
            let buckets = buckets_of(&tables(&state));
            let moment = Bytes::copy_from_slice(runtime::random_uuid().as_bytes());
            let is_enough = |held: &[BucketRun]| without(&buckets, held).is_empty();
            let pinned = moment::take(&self.meta, &self.node_calls, &moment, is_enough).await;
            if pinned.is_some_and(|pinned| is_enough(&pinned)) {
                let added = self.add(&mut known, moment).await.map_err(failed)?;
                if added.is_complete {
                    let mark = BackupMark { name: name.to_owned(), increment: added.increment.number };
                    return added.catalog.add_mark(&mark).await.map_err(|error| match error {
                        BackupError::Exists(_) => {
                            Failure::new(Code::AlreadyExists, format!("the mark {name} already exists"), None)
                        }
                        error => failed(error.into()),
                    });
                }
            }
            tokio::time::sleep(MARK_INTERVAL).await;
        }
        Err(failed(Problem("a partition has no leader, or is slow: try again".to_owned())))
    }
}

impl KnownBackup {
    fn is_current(&self, store: &StoreUrl, job: &str) -> bool {
        self.store == *store && self.job == job && self.read_at.elapsed() < BACKUP_CHECK_INTERVAL
    }
}

/// The last increment in a store. If it cannot be read, for example after a change of the key, the next one
/// begins with the oldest changes that the nodes have.
async fn last_increment(catalog: &Catalog, number: u64) -> Result<BackupIncrement, BackupError> {
    match catalog.increment(number).await {
        Err(BackupError::Key(_) | BackupError::Damaged { .. }) => {
            Ok(BackupIncrement { number, ..BackupIncrement::default() })
        }
        last => last,
    }
}

/// The tables of the newest backup until a time. There are none if it cannot be read, or if the store has
/// lost an increment since. Later backups had a wrong clock, and would hide all newer ones.
async fn newest_tables(catalog: &Catalog, latest_ms: u64) -> Result<Vec<BackupTable>, BackupError> {
    let is_past = |id: &String| id::started_ms(id).is_some_and(|started_ms| started_ms <= latest_ms);
    let Some(newest) = catalog.ids().await?.into_iter().find(is_past) else { return Ok(Vec::new()) };
    let manifest = match catalog.manifest(&newest).await {
        Err(BackupError::NotFound(_) | BackupError::Key(_) | BackupError::Damaged { .. }) => {
            return Ok(Vec::new());
        }
        manifest => manifest?,
    };
    match lost_increment(catalog, &newest).await {
        Ok(Some(number)) => {
            tracing::warn!(number, "the backup store has lost an increment of the continuous backup");
            Ok(Vec::new())
        }
        Err(error @ BackupError::Store { .. }) => Err(error),
        // Another backup does not help against a damaged increment from before it.
        _ => Ok(manifest.tables),
    }
}

/// The first increment since a backup that the store has lost.
async fn lost_increment(catalog: &Catalog, backup: &str) -> Result<Option<u64>, BackupError> {
    let Some(numbers) = catalog.readable_increments().await? else { return Ok(None) };
    let last = *numbers.end();
    let first = catalog.first_increment_after(numbers, backup).await?;
    catalog.missing_increment(first.max(last.saturating_sub(CHECKED_INCREMENTS))..=last).await
}

/// The tables with continuous backup that clients can see.
fn tables(state: &MetaState) -> Vec<TableEntry> {
    let entries = state.map().tables.keys().filter_map(|table| state.table_entry(*table));
    let is_saved = |table: &TableEntry| table.restore.is_none() && is_continuous(table);
    entries.filter(is_saved).collect()
}

/// Whether a table has continuous backup.
pub fn is_continuous(table: &TableEntry) -> bool {
    table.settings.as_ref().is_some_and(has_continuous_backup)
}

fn buckets_of(tables: &[TableEntry]) -> Vec<BucketRun> {
    tables.iter().map(all_buckets).collect()
}

#[cfg(test)]
mod tests {
    use placement::ClusterId;
    use proto::v1::BackupManifest;

    use super::*;

    #[tokio::test]
    async fn a_new_store_or_key_starts_again() {
        let (folder, credentials) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let store: StoreUrl = format!("file://{}", folder.path().display()).parse().unwrap();
        let with_key = |key: &str| {
            std::fs::write(credentials.path().join("encryption_key"), key.repeat(32)).unwrap();
            let store = Store::open(&store, Some(credentials.path())).unwrap();
            Catalog::new(store, ClusterId::from_bytes(&[5; 16]).unwrap())
        };
        let backups = [(1_000, 1), (2_000, 2), (9_000, 0)];
        let catalog = with_key("0a");
        for (started_ms, tables) in backups {
            let manifest = BackupManifest {
                source: Some(catalog.source(String::new(), &id::create(started_ms, 0))),
                tables: vec![BackupTable::default(); tables],
                ..BackupManifest::default()
            };
            catalog.finish(&manifest).await.unwrap();
        }
        assert_eq!(newest_tables(&catalog, 2_500).await.unwrap().len(), 2, "the last one has a wrong clock");
        let increment = BackupIncrement { number: 7, started_ms: 5, ..BackupIncrement::default() };
        catalog.add_increment(&increment).await.unwrap();
        assert_eq!(last_increment(&catalog, 7).await.unwrap(), increment);
        assert_eq!(newest_tables(&catalog, 2_500).await.unwrap().len(), 2);
        let later = BackupIncrement { number: 9, started_ms: 9_000, ..BackupIncrement::default() };
        catalog.add_increment(&later).await.unwrap();
        assert!(newest_tables(&catalog, 2_500).await.unwrap().is_empty(), "the store has lost increment 8");

        let catalog = with_key("1b");
        assert!(newest_tables(&catalog, 2_500).await.unwrap().is_empty());
        let last = last_increment(&catalog, 7).await.unwrap();
        assert_eq!((last.number, last.started_ms), (7, 0));

        let known = KnownBackup { store, job: "one".to_owned(), read_at: clock::now(), tables: Vec::new() };
        let other: StoreUrl = "file:///other".parse().unwrap();
        assert!(known.is_current(&known.store, "one"));
        assert!(!known.is_current(&other, "one") && !known.is_current(&known.store, "two"));
    }
}
