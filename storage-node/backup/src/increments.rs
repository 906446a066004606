//! Continuous backup: the metadata leader adds an increment every ten seconds.
//!
//! ```text
//!   the last increment: how far the changes of each bucket are saved
//!     ─▶ SaveChanges to all nodes: each saves the changes of the partitions that it leads
//!     ─▶ announce the next increment in the metadata ─▶ write it
//! ```
//!
//! The only record of the progress is the last increment in the store. So a new metadata leader continues from it,
//! and new leaders of partitions need to know nothing. If the metadata does not know that increment, the cluster was
//! set back, and a new timeline begins.

use std::sync::Arc;
use std::time::Duration;

use backup_store::increments::{self, continues, entry_in, is_continuous};
use backup_store::{BackupError, Catalog, IncrementLog, Inventory, StoreUrl};
use bytes::Bytes;
use control::meta_leader::MetaLeader;
use control::node_calls::NodeCalls;
use futures::future::join_all;
use internal::meta_command::Command;
use internal::{BackupIncrement, BackupMark, BucketRun, SaveChangesRequest};
use meta::MetaState;
use proto::failure;
use proto::v1::{Failure, Reason, TableEntry};
use runtime::seams::{clock, random};
use safety_rules::Rule;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::jobs::Problem;
use super::plan::automatic::{has_begun, saved_in};
use super::plan::buckets::{all_buckets, without};
use super::plan::saved_history::NewIncrement;
use super::plan::timeline::next_position;
use super::{Stores, moment, mount};

const INTERVAL: Duration = Duration::from_secs(10);
/// How often a node checks whether it is the metadata leader, and has to add one.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The most increments in a row that are added before they are due, because a new table waits for one.
const MAX_EARLY_INCREMENTS: u32 = 3;
/// A node saves as many changes as the store accepts in half of this time.
pub(super) const SAVE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a backup or the drop of a table waits for an increment.
const WAIT_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(400);
/// The pause between two attempts to take the moment of a mark.
const MARK_INTERVAL: Duration = Duration::from_secs(1);

/// Adds increments while this node is the metadata leader.
pub struct Increments {
    meta: Arc<MetaLeader>,
    node_calls: Arc<NodeCalls>,
    stores: Arc<Stores>,
    /// Locked while an increment is added.
    attempts: Mutex<RecentAttempts>,
    /// The last increment that this node has added.
    last: parking_lot::Mutex<Option<(StoreUrl, Arc<BackupIncrement>)>>,
}

/// What is known from the last attempts.
#[derive(Default)]
struct RecentAttempts {
    /// When the last increment was started, or tried.
    started_at: Option<Instant>,
    /// Whether it was added. After an error, the last increment is read again.
    has_succeeded: bool,
    /// The number of increments in a row that were added before they were due.
    early: u32,
}

/// An increment that was added.
struct AddedIncrement {
    catalog: Catalog,
    increment: Arc<BackupIncrement>,
    /// Whether all partitions have responded.
    is_complete: bool,
    /// Whether changes are left for the next increment.
    has_backlog: bool,
}

impl Increments {
    /// Creates the task of a node.
    pub(crate) fn new(meta: Arc<MetaLeader>, node_calls: Arc<NodeCalls>, stores: Arc<Stores>) -> Arc<Self> {
        Arc::new(Self {
            meta,
            node_calls,
            stores,
            attempts: Mutex::default(),
            last: parking_lot::Mutex::default(),
        })
    }

    /// The last increment that this node has added to a store.
    pub(crate) fn last_in(&self, store: &StoreUrl) -> Option<Arc<BackupIncrement>> {
        self.last.lock().as_ref().filter(|(url, _)| url == store).map(|(_, last)| Arc::clone(last))
    }

    /// Adds increments until it is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            self.run_once().await;
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn run_once(&self) {
        let mut attempts = self.attempts.lock().await;
        let Some((state, store)) = self.meta.applied_state().zip(self.stores.url()) else {
            *attempts = RecentAttempts::default();
            *self.last.lock() = None;
            return;
        };
        let tables = tables(&state);
        let last = self.last_in(&store).unwrap_or_default();
        let has_new_table = !tables.iter().all(|table| has_begun(&last, table));
        attempts.early *= u32::from(has_new_table);
        let is_due = attempts.started_at.is_none_or(|started| started.elapsed() >= INTERVAL);
        let is_early = has_new_table && attempts.early < MAX_EARLY_INCREMENTS;
        // One more increment records the end of the last table.
        let is_unused = tables.is_empty() && last.saved.is_empty();
        // A new metadata leader must first know the other nodes.
        if is_unused || !is_due && !is_early || self.meta.common_ms(&state).is_none() {
            return;
        }
        attempts.early += u32::from(!is_due);
        attempts.started_at = Some(clock::now());
        if let Err(Problem(problem)) = Box::pin(self.add(&mut attempts, Bytes::new())).await {
            tracing::warn!(problem, "the newest changes are not in the backup store yet");
        }
    }

    /// Saves the changes of a table before it is dropped, or its continuous backup ends. A store that does not
    /// respond must not prevent that. A restore then reports the earlier time.
    pub async fn save_last_changes(&self, table: &str) {
        let has_table = |state: Arc<MetaState>| tables(&state).iter().any(|entry| entry.name == table);
        if self.stores.url().is_none() || !self.meta.applied_state().is_some_and(has_table) {
            return;
        }
        if !self.add_until(|added| added.is_complete && !added.has_backlog).await {
            tracing::warn!(table, "the last changes of a table may be missing in the backup store");
        }
    }

    /// Saves the definition of a table before it is altered, so that a restore to any time finds it. A store that
    /// does not respond must not prevent the change.
    pub async fn save_definition(&self, table: &str) {
        let Some((state, store)) = self.meta.applied_state().zip(self.stores.url()) else { return };
        let Some(entry) = tables(&state).into_iter().find(|entry| entry.name == table) else { return };
        let last = self.last_in(&store).unwrap_or_default();
        let is_saved = entry_in(&last, &entry).is_some_and(|saved| saved.altered_ms == entry.altered_ms);
        if !is_saved && !self.add_until(|_| true).await {
            tracing::warn!(table, "the last definition of a table may be missing in the backup store");
        }
    }

    /// Waits until the changes of all tables with continuous backup are being saved. Increments cannot
    /// continue a backup from before that. After a timeout, the monitor finds the gap. Returns the ids of
    /// these tables.
    ///
    /// Fails until this metadata leader has added an increment: only then is the timeline in the metadata known to
    /// be right.
    pub(crate) async fn begin_new_tables(&self) -> Result<Vec<u32>, Problem> {
        let tables = tables(&*self.meta.state().await?);
        let has_all = |last: &BackupIncrement| tables.iter().all(|table| has_begun(last, table));
        if let Some(store) = self.stores.url()
            && !has_all(&self.last_in(&store).unwrap_or_default())
            && !self.add_until(|added| has_all(&added.increment)).await
            && self.last_in(&store).is_none()
        {
            return Err(Problem("continuous backup has not begun yet".to_owned()));
        }
        Ok(tables.iter().map(|table| table.table).collect())
    }

    /// Adds increments until one is enough. Returns false after a timeout.
    async fn add_until(&self, is_enough: impl Fn(&AddedIncrement) -> bool) -> bool {
        let add = async {
            let mut attempts = self.attempts.lock().await;
            while !Box::pin(self.add(&mut attempts, Bytes::new())).await.is_ok_and(|added| is_enough(&added))
            {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        };
        tokio::time::timeout(WAIT_TIMEOUT, add).await.is_ok()
    }

    /// Adds an increment with all changes since the last one, up to now or up to a moment.
    async fn add(&self, attempts: &mut RecentAttempts, moment: Bytes) -> Result<AddedIncrement, Problem> {
        let url = self.stores.url().ok_or_else(|| Problem("the cluster has no backup store".to_owned()))?;
        let cluster = self.meta.applied_state().and_then(|state| state.cluster());
        let cluster = cluster.ok_or_else(|| Problem("this node is not the metadata leader".to_owned()))?;
        let has_succeeded = std::mem::take(&mut attempts.has_succeeded);
        mount::prepare(&self.meta, &self.stores, &url).await?;
        let catalog = Catalog::new(self.stores.open(&url)?, cluster);
        catalog.check_encryption().await?;
        let mut last = match self.last_in(&url).filter(|_| has_succeeded) {
            // Another copy of the folder may have been mounted since.
            Some(last) if !url.is_folder() || catalog.has_increment(&last).await? => last,
            _ => Arc::new(last_increment(&catalog).await?),
        };
        let state = self.meta.state().await?;
        let started_ms = self.meta.common_ms(&state);
        let started_ms = started_ms.ok_or_else(|| Problem("too few nodes have reported".to_owned()))?;
        let saved = last.position.filter(|_| safety_rules::is_enabled(Rule::TimelinesAreSeparate));
        let position = next_position(saved, state.timeline_position());
        if saved.is_some_and(|saved| saved.timeline != position.timeline) {
            tracing::warn!(position.timeline, "the backup store has another history: a new timeline begins");
            let BackupIncrement { number, started_ms, .. } = *last;
            last = Arc::new(BackupIncrement { number, started_ms, ..BackupIncrement::default() });
        }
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
            let path = increments::changes_path(number, random::next_u64());
            (node, SaveChangesRequest { path, ..request.clone() })
        });
        let requests: Vec<_> = requests.collect();
        let mut calls = Vec::with_capacity(requests.len());
        for (node, request) in &requests {
            calls.push(self.node_calls.call(*node, request, SAVE_TIMEOUT));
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
        // This also fails if this node is no longer the metadata leader.
        self.meta.propose(Command::AnnounceIncrement(position)).await?;
        let definition = |entry: TableEntry| match is_continuous(&entry) {
            true => TableEntry { restored: None, ..entry },
            false => TableEntry {
                table: entry.table,
                identity: entry.identity,
                name: entry.name,
                ..TableEntry::default()
            },
        };
        let increment = Arc::new(BackupIncrement {
            tables: tables_of(&state).into_iter().map(definition).collect(),
            settings: Some(state.settings().clone()),
            users: state.users_message(),
            meta_revision: state.map().revision.0,
            position: Some(position),
            ..next.get().clone()
        });
        catalog.add_increment(&increment).await?;
        attempts.has_succeeded = true;
        *self.last.lock() = Some((url, Arc::clone(&increment)));
        Ok(AddedIncrement {
            catalog,
            is_complete: next.is_complete(),
            has_backlog: next.has_backlog,
            increment,
        })
    }

    /// Gives the present moment of all tables with continuous backup a name, if they can be restored to it.
    pub(crate) async fn mark(&self, name: &str) -> Result<(), Failure> {
        let mut attempts = self.attempts.lock().await;
        if tables(&*self.meta.state().await?).is_empty() {
            let why = "no table has continuous backup: `trilith table alter TABLE --history-backup`";
            return Err(no_mark(Problem(why.to_owned())));
        }
        // Then few changes are left, and the state is pinned for a short time.
        let added = self.add(&mut attempts, Bytes::new()).await.map_err(no_mark)?;
        added.check_backup().await?;
        for hold in moment::HOLDS {
            let state = self.meta.state().await?;
            let buckets = buckets_of(&tables(&state));
            let moment = Bytes::copy_from_slice(random::uuid().as_bytes());
            let is_enough = |held: &[BucketRun]| without(&buckets, held).is_empty();
            let pinned = moment::take(&self.meta, &self.node_calls, &moment, hold, is_enough).await;
            if pinned.is_some_and(|pinned| is_enough(&pinned)) {
                let added = self.add(&mut attempts, moment).await.map_err(no_mark)?;
                if added.has_backlog {
                    let why = "a mark needs all earlier changes, which are still being saved";
                    return Err(Failure::new(Reason::BackupNotReady, why));
                }
                if added.is_complete {
                    drop(attempts);
                    return Box::pin(added.mark(name)).await;
                }
            }
            tokio::time::sleep(MARK_INTERVAL).await;
        }
        Err(no_mark(Problem("a partition has no leader, or is slow: try again".to_owned())))
    }
}

impl AddedIncrement {
    /// Fails unless it continues the newest backup. While a mark waits for one, no writes are held for it.
    async fn check_backup(&self) -> Result<(), Failure> {
        let backup = match self.catalog.manifest("").await {
            Err(error) if !error.is_permanent() => return Err(no_mark(error.into())),
            backup => backup.unwrap_or_default(),
        };
        let is_continued =
            |saved| continues(&self.increment, saved) || !safety_rules::is_enabled(Rule::MarksAreRestorable);
        let mut tables = self.increment.tables.iter().filter(|table| is_continuous(table));
        let Some(table) = tables.find(|table| !saved_in(&backup, table).is_some_and(is_continued)) else {
            return Ok(());
        };
        let why = format!("a mark needs a backup of table {}, which is not complete yet", table.name);
        Err(Failure::new(Reason::BackupNotReady, why))
    }

    /// Gives its end a name, if the planner of restores can reach it.
    async fn mark(self, name: &str) -> Result<(), Failure> {
        let BackupIncrement { number: increment, started_ms, .. } = *self.increment;
        if safety_rules::is_enabled(Rule::MarksAreRestorable) {
            let mut inventory =
                Inventory::read(&self.catalog).await.map_err(|error| no_mark(error.into()))?;
            inventory.check_mark(name, self.increment).await.map_err(|error| match error {
                BackupError::NotRestorable(why) => {
                    Failure::new(Reason::BackupNotReady, format!("a mark needs a new backup: {why}"))
                }
                error => no_mark(error.into()),
            })?;
        }
        let mark = BackupMark { name: name.to_owned(), increment, started_ms };
        self.catalog.add_mark(&mark).await.map_err(|error| match error {
            BackupError::Exists(_) => {
                Failure::new(Reason::AlreadyExists, format!("the mark {name} already exists"))
            }
            error => Failure::new(Reason::Incomplete, format!("the mark may not have been stored: {error}")),
        })
    }
}

fn no_mark(Problem(why): Problem) -> Failure {
    failure::rejected(format!("the mark was not created: {why}"))
}

/// The state from which the next increment continues. If the newest ones cannot be read, it saves their
/// changes again, as far as the nodes still have them.
async fn last_increment(catalog: &Catalog) -> Result<BackupIncrement, BackupError> {
    let mut log = IncrementLog::read(catalog).await?;
    let readable = log.newest().await?.unwrap_or_default();
    Ok(BackupIncrement { number: log.newest_number(), ..Arc::unwrap_or_clone(readable) })
}

/// The tables with continuous backup that clients can see.
pub(crate) fn tables(state: &MetaState) -> Vec<TableEntry> {
    tables_of(state).into_iter().filter(is_continuous).collect()
}

fn buckets_of(tables: &[TableEntry]) -> Vec<BucketRun> {
    tables.iter().map(all_buckets).collect()
}

/// The tables that a backup has: all that clients can see.
pub(crate) fn tables_of(state: &MetaState) -> Vec<TableEntry> {
    let entries = state.map().tables.keys().filter_map(|table| state.table_entry(*table));
    entries.filter(|entry| entry.restore.is_none()).collect()
}
