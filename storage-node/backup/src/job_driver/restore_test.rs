//! Restore tests: the tables of a backup are restored one after the other under hidden names, with one replica
//! of each partition. The nodes compare the items with the backup, and then apply the changes since.

use std::time::Duration;

use backup_store::Inventory;
use control::meta_leader::ALIVE_TIMEOUT;
use internal::meta_command::Command;
use internal::{BackupManifest, BackupTable, DropTable, NodeList, RestoreTable};
use meta::MetaState;
use placement::{TableName, convert};
use proto::v1::{BackupJob, BackupSource, Reason, RestoreProgress, TableEntry, TableRestore};
use runtime::seams::{clock, random};
use tokio::time::Instant;

use super::{JobDriver, MAX_JOB_TIME, Problem, SLOW_STEP, Step};
use crate::plan::restore_test::{Decision, bytes_of, decide, free_bytes, place};
use crate::restore_calls::{in_store, restore_command};

/// The pause after an error.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The running restore test, as far as this node has driven it.
#[derive(Default)]
pub(crate) struct TestDriver {
    id: String,
    manifest: BackupManifest,
    /// It has a cache, so a step that was too slow is faster the next time.
    inventory: Option<Inventory>,
    /// When to try again after an error.
    retry_at: Option<Instant>,
}

impl JobDriver {
    /// Does the next step of the running restore test, and drops hidden tables that are no longer needed.
    pub(super) async fn follow_test(&mut self, state: &MetaState) {
        for name in state.obsolete_test_tables() {
            if let Err(error) =
                self.meta.propose(Command::DropTable(DropTable { name: name.to_string() })).await
            {
                // The next pass tries again.
                tracing::debug!(why = error.message, "a table of a restore test cannot be dropped yet");
            }
        }
        let Some(test) = state.running_test() else {
            self.test = TestDriver::default();
            return;
        };
        if self.test.retry_at.is_some_and(|at| clock::now() < at) {
            return;
        }
        if Duration::from_millis(self.now_ms(state, test) - test.started_ms) > MAX_JOB_TIME {
            self.end(state, test, "the restore test did not end within 24 hours".to_owned()).await;
            return;
        }
        // A slow store must not delay a backup, whose pinned states would be released.
        let step = tokio::time::timeout(SLOW_STEP, self.advance_test(test, state)).await;
        let is_slow = |_| Err(Problem("the backup store does not respond, or is slow".to_owned()));
        match step.unwrap_or_else(is_slow) {
            Ok(Step::End(failure)) => self.end(state, test, failure).await,
            Ok(Step::Next | Step::Wait) => {}
            Err(Problem(problem)) => {
                tracing::warn!(test = test.id, problem, "a restore test makes no progress");
                self.progress.update(test, |known| known.problem = problem);
                self.test.retry_at = Some(clock::now() + RETRY_INTERVAL);
            }
        }
    }

    async fn advance_test(&mut self, test: &BackupJob, state: &MetaState) -> Result<Step, Problem> {
        let source = test.source.clone().unwrap_or_default();
        if self.test.id != test.id {
            let manifest = match self.open(&source)?.manifest(&source.backup).await {
                Err(error) if error.is_permanent() => return Ok(Step::End(error.to_string())),
                manifest => manifest?,
            };
            self.test = TestDriver { id: test.id.clone(), manifest, ..TestDriver::default() };
        }
        let tables = &self.test.manifest.tables;
        let (decision, progress) = decide(state, &self.meta.view(), tables);
        if let Some(RestoreProgress { bytes, total_bytes, problem, .. }) = progress {
            self.progress.update(test, |known| {
                known.bytes = bytes;
                known.total_bytes = total_bytes;
                known.problem = problem;
            });
        }
        match decision {
            Decision::Restore(table) => Box::pin(self.test_table(test, source, &table.clone(), state)).await,
            Decision::Wait => Ok(Step::Wait),
            Decision::End(failure) => Ok(Step::End(failure)),
        }
    }

    /// Starts to restore a table under a hidden name.
    async fn test_table(
        &mut self,
        test: &BackupJob,
        source: BackupSource,
        table: &BackupTable,
        state: &MetaState,
    ) -> Result<Step, Problem> {
        self.meta.wait_for_reports(state, clock::now() + ALIVE_TIMEOUT).await;
        let name = TableName::parse(&format!("restore-test-{}", random::uuid()));
        let name = name.map_err(|error| Problem(error.to_string()))?;
        let saved = TableEntry { replicas: 1, ..table.entry.clone().unwrap_or_default() };
        let inventory = match self.test.inventory.take() {
            Some(inventory) => inventory,
            None => Inventory::read(&self.open(&source)?).await?,
        };
        let plan = match self.test.inventory.insert(inventory).plan_test(&saved, &source.backup).await {
            Err(error) if error.is_permanent() => return Ok(Step::End(error.to_string())),
            plan => plan?,
        };
        let started_ms = self.now_ms(state, test);
        let restore =
            TableRestore { started_ms, test: test.id.clone(), ..in_store(plan.restore, &source.store) };
        let mut command = restore_command(&self.meta, state, &name, &saved, restore)?;
        if let Command::RestoreTable(RestoreTable { create: Some(create), .. }) = &mut command {
            let partition_bytes = bytes_of(table) / create.partitions.len().max(1) as u64;
            let nodes = place(create.partitions.len(), partition_bytes, free_bytes(state, &self.meta.view()));
            for (list, node) in create.partitions.iter_mut().zip(nodes) {
                *list = NodeList { nodes: vec![convert::node_bytes(node)] };
            }
        }
        match self.meta.propose(command).await {
            // The nodes have no memory for more replicas, or the cluster has too many tables.
            Err(failure) if matches!(failure.reason(), Reason::NoRoomForReplicas | Reason::OverLimit) => {
                Ok(Step::End(format!("table {}: {}", saved.name, failure.message)))
            }
            Err(failure) => Err(failure.into()),
            Ok(_) => Ok(Step::Next),
        }
    }
}
