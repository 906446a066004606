//! Starts scheduled backups and restore tests, watches the age of the newest backup, and deletes old ones.

use std::time::Duration;

use backup_store::{Catalog, Inventory, StoreUrl, id};
use internal::StartJob;
use internal::meta_command::Command;
use meta::MetaState;
use meta::reports::BackupAge;
use proto::v1::{BackupJob, backup_job};
use runtime::seams::clock;
use tokio::time::Instant;

use super::{JobDriver, Problem, SLOW_STEP};
use crate::calls::{is_tested, restored_from};
use crate::jobs::{new_backup, new_test, source};
use crate::plan::schedule;

/// How often the store is read again, in addition to the end of each job: backups can be deleted.
const LIST_INTERVAL: Duration = Duration::from_secs(300);

/// The newest complete backup, as the store had it at the last look.
#[derive(Debug, Default)]
pub(crate) struct NewestBackup {
    started_ms: Option<u64>,
    /// Empty: there is none, or it is not known.
    id: String,
    store: Option<StoreUrl>,
    /// The last job that had ended.
    job: String,
    listed_at: Option<Instant>,
}

impl JobDriver {
    /// Starts the backup and the restore test that are due, and records whether they are overdue.
    pub(super) async fn follow_schedules(&mut self, state: &MetaState) {
        let config = self.stores.config();
        let store = config.backup_store.as_ref();
        let backups = config.backup_schedule.as_ref();
        let tests = config.backup_test_schedule.as_ref();
        let is_used = store.is_some() || backups.or(tests).is_some();
        let Some(now_ms) = is_used.then(|| self.meta.common_ms(state)).flatten() else {
            return self.meta.record_backups(BackupAge::default(), None);
        };
        self.find_newest(store, state, now_ms).await;
        let newest_ms = self.newest.started_ms;
        let backup = backups.map_or_default(|times| schedule::backup(times, state, newest_ms, now_ms));
        let test = tests.map_or_default(|times| schedule::restore_test(times, state, now_ms));
        self.meta.record_backups(BackupAge { newest_ms, overdue_ms: backup.overdue_ms }, test.overdue_ms);
        let Some((cluster, store)) = state.cluster().zip(store) else { return };
        if backup.starts {
            self.start_scheduled(state, new_backup(cluster, store, now_ms)).await;
        } else if test.starts && !self.newest.id.is_empty() {
            self.start_scheduled(state, new_test(source(cluster, store, &self.newest.id), now_ms)).await;
        }
    }

    /// Starts a scheduled backup or restore test.
    async fn start_scheduled(&self, state: &MetaState, job: BackupJob) {
        // A new metadata leader may not have applied the last jobs yet.
        let Ok(current) = self.meta.state().await else { return };
        let is_current = current.job() == state.job() && current.restore_tests() == state.restore_tests();
        if !is_current {
            return;
        }
        tracing::info!(job = job.id, kind = ?job.kind(), "a scheduled job starts");
        if let Err(error) = self.meta.propose(Command::StartJob(StartJob { job: Some(job) })).await {
            // The next pass tries again.
            tracing::debug!(why = error.message, "a scheduled job cannot start yet");
        }
    }

    /// Reads which backup is the newest, if that can have changed.
    async fn find_newest(&mut self, store: Option<&StoreUrl>, state: &MetaState, now_ms: u64) {
        if self.newest.store.as_ref() != store {
            self.newest = NewestBackup { store: store.cloned(), ..NewestBackup::default() };
        }
        let Some(store) = store else { return };
        let ended = state.job().filter(|job| job.ended_ms != 0);
        let job = ended.map_or_default(|job| job.id.clone());
        let is_recent = self.newest.listed_at.is_some_and(|at| at.elapsed() < LIST_INTERVAL);
        if is_recent && self.newest.job == job {
            return;
        }
        match self.list(store, state).await {
            Ok(ids) => {
                let started = ids.iter().filter_map(|id| id::started_ms(id));
                self.newest.started_ms = started.filter(|started_ms| *started_ms <= now_ms).max();
                self.newest.id = ids.into_iter().next().unwrap_or_default();
            }
            Err(Problem(problem)) => {
                tracing::warn!(problem, "the backups in the store cannot be listed");
                let complete =
                    ended.filter(|job| job.kind() == backup_job::Kind::Backup && job.failure.is_empty());
                self.newest.started_ms = self.newest.started_ms.max(complete.map(|job| job.started_ms));
            }
        }
        self.newest.job = job;
        self.newest.listed_at = Some(clock::now());
    }

    async fn list(&self, store: &StoreUrl, state: &MetaState) -> Result<Vec<String>, Problem> {
        let cluster = state.cluster().ok_or_else(|| Problem("there is no cluster yet".to_owned()))?;
        let catalog = Catalog::new(self.stores.open(store)?, cluster);
        let ids = tokio::time::timeout(SLOW_STEP, catalog.ids()).await;
        Ok(ids.map_err(|_| Problem("the backup store does not respond, or is slow".to_owned()))??)
    }

    /// Deletes the backups that the setting `backup_keep` does not select, and the files of failed ones. This is
    /// a part of a successful backup, so no other one can run meanwhile. After an error, the next backup tries
    /// again.
    pub(super) async fn delete_expired(&self, job: &BackupJob, catalog: &Catalog) {
        let deletion = async {
            let mut inventory = Inventory::read(catalog).await?;
            let expired = match self.stores.config().backup_keep {
                Some(keep) => inventory.expired(keep, job.started_ms).await?,
                None => Vec::new(),
            };
            if expired.is_empty() && !catalog.has_drafts().await? {
                return Ok(());
            }
            let fence = async {
                self.check_is_current(job).await?;
                let state = self.meta.state().await?;
                let mut expired: Vec<&str> = expired.iter().map(String::as_str).collect();
                expired.retain(|id| restored_from(&state, id).is_none() && !is_tested(&state, id));
                tracing::info!(?expired, "old and failed backups are deleted");
                Ok::<_, Problem>(expired)
            };
            catalog.delete_fenced(fence).await?
        };
        if let Err(Problem(problem)) = Box::pin(deletion).await {
            tracing::warn!(problem, "old backups cannot be deleted");
        }
    }
}
