//! Drives backups and restores, on the node of the metadata leader.
//!
//! ```text
//!   backup:   hold writes ─▶ pin the state of all nodes ─▶ draft of the manifest
//!             ─▶ ask the nodes for missing buckets, until there are none ─▶ manifest ─▶ end of the job
//!   restore:  users, settings and tables of the manifest ─▶ end of the job
//!   test:     restore one hidden table after the other ─▶ end of the restore test
//!   always:   show restored tables that are complete, start scheduled backups and restore tests
//! ```
//!
//! What is done follows from the records, the store and the answers of the nodes. So a new metadata
//! leader continues where the last one stopped.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use backup_store::{Catalog, StoreUrl};
use control::meta_leader::MetaLeader;
use control::node_calls::NodeCalls;
use internal::meta_command::Command;
use internal::{EndJob, ShowTable};
use meta::{MetaState, restores};
use placement::ClusterId;
use proto::v1::{BackupJob, BackupSource, backup_job};
use runtime::seams::clock;
use tokio::time::Instant;

use self::cluster_restore::ClusterRestore;
use self::restore_test::TestDriver;
use self::saving::Backup;
use self::schedule::NewestBackup;
use super::increments::Increments;
use super::jobs::{JobProgress, Problem};
use super::plan::cluster_restore::LastProgress;
use super::{Backups, Stores};

mod cluster_restore;
mod restore_test;
mod saving;
mod schedule;

/// The pause while there is progress, and otherwise.
const BUSY_INTERVAL: Duration = Duration::from_millis(50);
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// A step that takes longer is waiting for the store: requests to nodes end earlier.
const SLOW_STEP: Duration = Duration::from_secs(6);
/// The pauses after errors of the store.
const MIN_ERROR_PAUSE: Duration = Duration::from_secs(1);
const MAX_ERROR_PAUSE: Duration = Duration::from_secs(30);
/// A backup that takes longer fails, so that it does not block later jobs forever. A restore can take
/// longer, but fails after this time without progress.
const MAX_JOB_TIME: Duration = Duration::from_secs(24 * 3_600);

/// Drives the running job of a cluster.
pub(crate) struct JobDriver {
    meta: Arc<MetaLeader>,
    node_calls: Arc<NodeCalls>,
    stores: Arc<Stores>,
    increments: Arc<Increments>,
    progress: Arc<JobProgress>,
    /// The running job, as far as this node has driven it.
    backup: Option<Backup>,
    restore: Option<ClusterRestore>,
    last_progress: Option<LastProgress>,
    /// The running restore test.
    test: TestDriver,
    /// The newest backup in the store.
    newest: NewestBackup,
    /// When to try again after an error, and the pause after the next one.
    retry_at: Option<Instant>,
    error_pause: Duration,
    /// Since when the store lacks files that were complete.
    incomplete_since: Option<Instant>,
}

/// The result of a step.
enum Step {
    /// The next step can be done at once.
    Next,
    /// The nodes are working.
    Wait,
    /// The job ends. The text is empty, or the reason for its failure.
    End(String),
}

impl JobDriver {
    /// Creates a driver. It is active while this node is the metadata leader.
    pub(crate) fn new(backups: &Backups) -> Self {
        Self {
            meta: Arc::clone(&backups.meta),
            node_calls: Arc::clone(&backups.node_calls),
            stores: Arc::clone(&backups.stores),
            increments: Arc::clone(&backups.increments),
            progress: Arc::clone(&backups.progress),
            backup: None,
            restore: None,
            last_progress: None,
            test: TestDriver::default(),
            newest: NewestBackup::default(),
            retry_at: None,
            error_pause: MIN_ERROR_PAUSE,
            incomplete_since: None,
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(mut self) {
        loop {
            let is_busy = Box::pin(self.run_once()).await;
            tokio::time::sleep(if is_busy { BUSY_INTERVAL } else { IDLE_INTERVAL }).await;
        }
    }

    /// One pass. Returns whether the next step can be done at once.
    async fn run_once(&mut self) -> bool {
        let applied = self.meta.applied_state();
        match &applied {
            Some(state) => self.follow_schedules(state).await,
            None => {
                self.newest = NewestBackup::default();
                self.test = TestDriver::default();
            }
        }
        // Most clusters have nothing else to do here most of the time. To see that needs no other node.
        let has_work = |state: Arc<MetaState>| {
            state.running_job().is_some() || state.running_test().is_some() || state.has_restores()
        };
        if !applied.is_some_and(has_work) {
            self.forget_job();
            return false;
        }
        // Reading the state fails if this node is not the metadata leader.
        let Ok(state) = self.meta.state().await else {
            self.forget_job();
            return false;
        };
        if state.has_restores() {
            self.show_complete_tables(&state).await;
        }
        self.follow_test(&state).await;
        let Some(job) = state.running_job().cloned() else {
            self.forget_job();
            return false;
        };
        if self.retry_at.is_some_and(|at| clock::now() < at) {
            return false;
        }
        if let Some(failure) = self.timeout(&state, &job) {
            self.end(&state, &job, failure.to_owned()).await;
            return false;
        }
        let progress = Arc::clone(&self.progress);
        let result = {
            let mut step = pin!(self.advance(&job, &state));
            match tokio::time::timeout(SLOW_STEP, step.as_mut()).await {
                Ok(result) => result,
                Err(_) => {
                    let problem = "the backup store does not respond, or is slow";
                    progress.update(&job, |known| problem.clone_into(&mut known.problem));
                    step.await
                }
            }
        };
        match result {
            Ok(step) => {
                self.retry_at = None;
                self.error_pause = MIN_ERROR_PAUSE;
                match step {
                    Step::Next => true,
                    Step::Wait => false,
                    Step::End(failure) => {
                        self.end(&state, &job, failure).await;
                        false
                    }
                }
            }
            Err(Problem(problem)) => {
                tracing::warn!(job = job.id, problem, "a backup or restore makes no progress");
                progress.update(&job, |known| known.problem = problem);
                // The store is opened again, with the current credentials.
                self.backup = None;
                self.restore = None;
                self.retry_at = Some(clock::now() + self.error_pause);
                self.error_pause = (self.error_pause * 2).min(MAX_ERROR_PAUSE);
                false
            }
        }
    }

    async fn advance(&mut self, job: &BackupJob, state: &MetaState) -> Result<Step, Problem> {
        if job.kind() == backup_job::Kind::ClusterRestore {
            self.restore_cluster(job, state).await
        } else {
            self.back_up(job, state).await
        }
    }

    /// Why a job takes too long. None: it does not.
    fn timeout(&mut self, state: &MetaState, job: &BackupJob) -> Option<&'static str> {
        if job.kind() == backup_job::Kind::ClusterRestore {
            let now = clock::now();
            let last_progress = self.last_progress.get_or_insert_with(|| LastProgress::new(now));
            let is_late = last_progress.record(self.progress.bytes_of(job), now) > MAX_JOB_TIME;
            return is_late.then_some("the restore made no progress for 24 hours");
        }
        let time = Duration::from_millis(self.now_ms(state, job) - job.started_ms);
        (time > MAX_JOB_TIME).then_some("the job did not end within 24 hours")
    }

    fn forget_job(&mut self) {
        self.backup = None;
        self.restore = None;
        self.last_progress = None;
        self.retry_at = None;
        self.incomplete_since = None;
        self.error_pause = MIN_ERROR_PAUSE;
    }

    async fn show_complete_tables(&self, state: &MetaState) {
        let view = self.meta.view();
        let complete = restores::complete_tables(state, &view.observed());
        for table in complete.into_iter().filter(|table| !state.is_test_table(*table)) {
            tracing::info!(%table, "a restored table is complete");
            let name = state.map().tables.get(&table).map(|table| &table.name);
            let items =
                name.and_then(|name| restores::restore_progress(state, &view.observed(), name)?.items);
            if let Err(error) =
                self.meta.propose(Command::ShowTable(ShowTable { table: table.0, items })).await
            {
                tracing::debug!(why = error.message, "a restored table cannot be shown yet");
            }
        }
    }

    async fn end(&mut self, state: &MetaState, job: &BackupJob, failure: String) {
        let ended_ms = self.now_ms(state, job);
        if failure.is_empty() {
            tracing::info!(job = job.id, "a backup or restore is complete");
        } else {
            tracing::error!(job = job.id, failure, "a backup or restore has failed");
        }
        if let Err(error) =
            self.meta.propose(Command::EndJob(EndJob { id: job.id.clone(), ended_ms, failure })).await
        {
            // The next pass tries again.
            tracing::debug!(why = error.message, "the end of a job cannot be recorded yet");
        }
    }

    /// Fails if this job has ended, or if this node is no longer the metadata leader. Must be called
    /// right before each write to the store.
    async fn check_is_current(&self, job: &BackupJob) -> Result<(), Problem> {
        let state = self.meta.state().await?;
        match state.running_job().is_some_and(|running| running.id == job.id) {
            true => Ok(()),
            false => Err(Problem("the job has ended".to_owned())),
        }
    }

    /// The common time of all nodes; at least the start of the job.
    fn now_ms(&self, state: &MetaState, job: &BackupJob) -> u64 {
        self.meta.common_ms(state).unwrap_or(0).max(job.started_ms)
    }

    /// The folder of the cluster in the store of a job.
    fn open(&self, source: &BackupSource) -> Result<Catalog, Problem> {
        let url: StoreUrl = source.store.parse()?;
        let cluster = ClusterId::from_bytes(&source.cluster);
        let cluster = cluster.ok_or_else(|| Problem("the job has no valid cluster id".to_owned()))?;
        Ok(Catalog::new(self.stores.open(&url)?, cluster))
    }
}
