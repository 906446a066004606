//! The restore of a whole cluster: users, settings, and then one table after the other. What exists
//! already is not changed.

use backup_store::{BackupError, Catalog, Inventory, SavedMetadata};
use control::meta_leader::ALIVE_TIMEOUT;
use internal::meta_command::Command;
use internal::{ChangeSettings, Users};
use meta::MetaState;
use placement::TableName;
use proto::v1::{BackupJob, ClusterSettings, Credential, TableEntry, TableRestore};
use runtime::seams::clock;

use super::{JobDriver, Problem, Step};
use crate::plan::cluster_restore::{Tables, missing_parts, missing_settings, tables};
use crate::restore_calls::restore_command;

/// A running restore of a cluster.
pub(crate) struct ClusterRestore {
    id: String,
    /// The definitions of its tables.
    entries: Vec<TableEntry>,
}

impl JobDriver {
    /// Does the next step of the restore of a cluster.
    pub(super) async fn restore_cluster(
        &mut self,
        job: &BackupJob,
        state: &MetaState,
    ) -> Result<Step, Problem> {
        let source = job.source.clone().unwrap_or_default();
        let restore = match self.restore.take().filter(|restore| restore.id == job.id) {
            Some(restore) => restore,
            None => {
                let catalog = self.open(&source)?;
                let (metadata, entries) = match Box::pin(read_definitions(&catalog, job)).await {
                    Err(error) if error.is_permanent() => return Ok(Step::End(error.to_string())),
                    definitions => definitions?,
                };
                // The order matters: with the settings, security can become required.
                self.restore_users(state, metadata.users).await?;
                self.restore_settings(job, state, &metadata.settings).await?;
                ClusterRestore { id: job.id.clone(), entries }
            }
        };
        let step = self.restore_tables(job, state, &restore.entries).await;
        self.restore = Some(restore);
        Ok(step)
    }

    async fn restore_users(&self, state: &MetaState, users: Users) -> Result<(), Problem> {
        let existing = state.users_message().unwrap_or_default().users;
        // An identity belongs to one user.
        let is_free = |identity: &Credential| !existing.iter().any(|user| user.identities.contains(identity));
        // The token issuer is not restored: it may be that of another Kubernetes cluster.
        for mut saved in users.users {
            saved.identities.retain(is_free);
            let existing = existing.iter().find(|user| user.name == saved.name);
            for request in missing_parts(existing, &saved) {
                self.meta.propose(Command::PutUser(request)).await?;
            }
        }
        Ok(())
    }

    async fn restore_settings(
        &self,
        job: &BackupJob,
        state: &MetaState,
        saved: &ClusterSettings,
    ) -> Result<(), Problem> {
        let now_ms = self.now_ms(state, job);
        let settings = missing_settings(state.settings(), saved);
        if settings.is_empty() {
            return Ok(());
        }
        let by = format!("restore of backup {}", job.source.clone().unwrap_or_default().backup);
        let change = ChangeSettings { settings, by, at_ms: now_ms, ..ChangeSettings::default() };
        self.meta.propose(Command::ChangeSettings(change)).await?;
        Ok(())
    }

    /// Starts to restore the next table, or waits for those that are being restored.
    async fn restore_tables(&self, job: &BackupJob, state: &MetaState, entries: &[TableEntry]) -> Step {
        let Tables { startable, bytes, mut problem, end } =
            tables(job, state, &self.meta.view().observed(), entries, self.now_ms(state, job));
        let mut step = end.map_or(Step::Wait, Step::End);
        for (name, saved, restore) in startable {
            match self.start_table(state, &name, saved, restore).await {
                // The places of the next table depend on those of this one.
                Ok(()) => {
                    step = Step::Next;
                    break;
                }
                Err(Problem(why)) => problem = format!("table {name}: {why}"),
            }
        }
        let total_bytes = job.tables.iter().map(|table| table.bytes).sum();
        self.progress.update(job, |known| {
            known.bytes = bytes;
            known.total_bytes = total_bytes;
            known.problem = problem;
        });
        step
    }

    async fn start_table(
        &self,
        state: &MetaState,
        name: &TableName,
        saved: &TableEntry,
        restore: TableRestore,
    ) -> Result<(), Problem> {
        self.meta.wait_for_reports(state, clock::now() + ALIVE_TIMEOUT).await;
        self.meta.propose(restore_command(&self.meta, state, name, saved, restore)?).await?;
        Ok(())
    }
}

/// Reads the users and settings, and the definitions of the tables that are not started yet.
async fn read_definitions(
    catalog: &Catalog,
    job: &BackupJob,
) -> Result<(SavedMetadata, Vec<TableEntry>), BackupError> {
    let backup = catalog.manifest(&job.source.clone().unwrap_or_default().backup).await?;
    let increment = if job.increment > 0 { Some(catalog.increment(job.increment).await?) } else { None };
    let metadata = SavedMetadata::new(&backup, increment.as_ref());
    let mut inventory = Inventory::read(catalog).await?;
    let mut entries = Vec::new();
    for table in job.tables.iter().filter(|table| table.started_ms == 0) {
        entries.push(inventory.entry(table).await?);
    }
    Ok((metadata, entries))
}
