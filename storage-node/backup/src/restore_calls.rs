//! Starts restores. [`backup_store::Inventory`] plans them; the [`super::job_driver`] and the nodes do the
//! work.

use backup_store::{BackupError, Catalog, ClusterPlan, Inventory, TablePlan};
use control::meta_leader::{MetaLeader, REPORT_TIMEOUT};
use control::new_table::new_table;
use internal::meta_command::Command;
use internal::meta_result::Outcome;
use internal::restore::{LATEST, join};
use internal::{CancelRestore, CreateTable, RestoreTable};
use meta::restores::restore_progress;
use meta::{MetaState, status};
use placement::TableName;
use proto::failure;
use proto::v1::{
    BackupJob, BackupSource, ClusterSettings, CreateTableRequest, Failure, RestoreClusterRequest,
    RestoreClusterResponse, RestoreTableRequest, RestoreTableResponse, TableEntry, TableOptions,
    TableRestore, TestBackupRequest, TestBackupResponse, backup_job,
};
use runtime::seams::clock;
use safety_rules::Rule;
use state_machine::access::SecurityMode;

use super::Backups;
use super::calls::{find_cluster, invalid, no_backup, to_failure};
use super::jobs::{new_job, new_test, without_early_failure};
use super::plan::cluster_restore::with_existing_tables;

/// The supported numbers of replicas, in descending order.
const REPLICA_COUNTS: [u32; 4] = [7, 5, 3, 1];

impl Backups {
    pub async fn test_backup(&self, request: TestBackupRequest) -> Result<TestBackupResponse, Failure> {
        let (_, source, manifest) = self.find_backup(request.source.unwrap_or_default()).await?;
        self.meta.check_cluster_version("the backup", manifest.cluster_version).await?;
        let state = self.meta.state().await?;
        let job = match state.running_test().filter(|test| test.source.as_ref() == Some(&source)) {
            Some(test) => test.clone(),
            None => self.start_job(new_test(source, self.clocks.now_ms())).await?,
        };
        Ok(TestBackupResponse { job: Some(job) })
    }

    pub async fn restore_table(&self, request: RestoreTableRequest) -> Result<RestoreTableResponse, Failure> {
        let RestoreTableRequest { name, source, table, start, end, to } = request;
        let source = source.unwrap_or_default();
        self.meta.wait_for_reports(&*self.meta.state().await?, clock::now() + REPORT_TIMEOUT).await;
        if name.is_empty() {
            return Err(failure::invalid("the restored table needs a name"));
        }
        let table = if table.is_empty() { &name } else { &table };
        let name = TableName::parse(&name).map_err(invalid)?;
        let (catalog, store) = self.find_catalog(&source).await?;
        let mut inventory = Inventory::read(&catalog).await.map_err(to_failure)?;
        if self.meta.state().await?.cluster() == Some(catalog.cluster())
            && let Some(last) = store.parse().ok().and_then(|store| self.increments.last_in(&store))
        {
            inventory.expect_increment(last.number);
        }
        let (backup, to) = with_disabled_rules(&inventory, source.backup, to);
        let plan = inventory.plan_table(table, &backup, &to).await.map_err(|error| match error {
            BackupError::NotFound(what) if source.cluster.is_empty() => BackupError::NotFound(format!(
                "{what}; for the backups of another cluster, use `--cluster UUID`"
            )),
            error => error,
        });
        let TablePlan { entry, restore, cluster_version, .. } = plan.map_err(to_failure)?;
        self.meta.check_cluster_version("the backup", cluster_version).await?;
        let mut restore =
            TableRestore { start, end, started_ms: self.clocks.now_ms(), ..in_store(restore, &store) };
        if !restore.start.is_empty() || !restore.end.is_empty() {
            restore.is_partial = true;
            let parts = ["keys outside the requested range were left out".to_owned(), restore.left_out];
            restore.left_out = join(parts.into_iter().filter(|part| !part.is_empty()));
        }
        self.drop_failed_restore(name.as_str()).await?;
        let command =
            restore_command(&self.meta, &*self.meta.state().await?, &name, &entry, restore.clone())?;
        if let Some(Outcome::Table(TableEntry { restore: Some(active), .. })) =
            self.meta.propose(command).await?.outcome
        {
            restore = active;
        }
        Ok(RestoreTableResponse { restore: Some(restore) })
    }

    pub async fn restore_cluster(
        &self,
        request: RestoreClusterRequest,
    ) -> Result<RestoreClusterResponse, Failure> {
        Ok(RestoreClusterResponse { job: Some(self.start_cluster_restore(request).await?) })
    }

    async fn start_cluster_restore(&self, request: RestoreClusterRequest) -> Result<BackupJob, Failure> {
        let source = request.source.unwrap_or_default();
        self.meta.wait_for_reports(&*self.meta.state().await?, clock::now() + REPORT_TIMEOUT).await;
        let (store, url) = self.open_store(&source).await?;
        let catalog = find_cluster(&store, &source).await?.ok_or_else(no_backup)?;
        let mut inventory = Inventory::read(&catalog).await.map_err(to_failure)?;
        let plan = inventory.plan_cluster(&source.backup, &request.to).await.map_err(to_failure)?;
        let ClusterPlan { backup, metadata, tables, failures, mut left_out } = plan;
        self.meta.check_cluster_version("the backup", backup.cluster_version).await?;
        if !backup.cluster_name.is_empty() {
            let successors =
                Catalog::unsaved_successors(&store, &backup.cluster_name, metadata.time_ms).await;
            left_out.extend(successors.map_err(to_failure)?.iter().map(|cluster| {
                format!("the changes of the later cluster {cluster} were left out, because it has no complete backup")
            }));
        }
        let to =
            if request.to.is_empty() && source.backup.is_empty() { LATEST.to_owned() } else { request.to };
        let source = catalog.source(url.clone(), &backup.source.clone().unwrap_or_default().backup);
        let state = self.meta.state().await?;
        let is_same = |job: &&BackupJob| {
            job.kind() == backup_job::Kind::ClusterRestore
                && job.source.as_ref() == Some(&source)
                && job.to == to
        };
        if let Some(running) = state.running_job().filter(is_same) {
            return Ok(without_early_failure(running.clone()));
        }
        let newest = Box::pin(inventory.newest_settings()).await.map_err(to_failure)?;
        left_out.extend(self.check_security(&state, &metadata.settings, &newest)?);
        if state.running_job().is_none() && state.has_restores() {
            for name in
                tables.iter().map(|table| &table.entry.name).chain(failures.iter().map(|(name, _)| name))
            {
                self.drop_failed_restore(name).await?;
            }
        }
        let job = BackupJob {
            kind: backup_job::Kind::ClusterRestore.into(),
            source: Some(source),
            to,
            time_ms: metadata.time_ms,
            increment: metadata.increment,
            tables: tables.into_iter().map(|table| in_store(table.restore, &url)).collect(),
            left_out,
            ..new_job(self.clocks.now_ms())
        };
        let has_tables = !job.tables.is_empty();
        let job = with_existing_tables(job, failures, &*self.meta.state().await?);
        // It would only add users and settings to a cluster that is in use.
        if has_tables && job.tables.is_empty() {
            return Err(failure::rejected(format!("nothing was restored: {}", job.failure)));
        }
        self.start_job(job).await.map(without_early_failure)
    }

    /// Data that needed a user becomes open only by an explicit setting. Returns a remark in that case.
    fn check_security(
        &self,
        state: &MetaState,
        saved: &ClusterSettings,
        newest: &ClusterSettings,
    ) -> Result<Option<String>, Failure> {
        let mode = |settings: &ClusterSettings| {
            settings
                .settings
                .iter()
                .find(|setting| setting.name == "security")?
                .value
                .parse::<SecurityMode>()
                .ok()
        };
        let nodes = status::nodes(state, &self.meta.view().observed());
        let has_certificates = nodes.iter().filter(|node| node.alive).all(|node| {
            node.security
                .as_ref()
                .is_some_and(|security| security.certificate_expires_ms > self.clocks.now_ms())
        });
        let [was_required, was_required_last] =
            [saved, newest].map(|settings| mode(settings) == Some(SecurityMode::Required));
        match mode(state.settings()) {
            _ if !was_required && !was_required_last => Ok(None),
            None if !was_required => Err(failure::rejected(
                "the saved cluster required security after this time: choose the mode of this cluster first, with \
                 `trilith config set security MODE`",
            )),
            None if !has_certificates => Err(failure::rejected(
                "the saved cluster required security, but these nodes have no certificates: restart them with \
                 certificates",
            )),
            Some(SecurityMode::Open | SecurityMode::Offered) => Ok(Some(
                "the saved cluster required security, but this one allows anonymous access".to_owned(),
            )),
            _ => Ok(None),
        }
    }

    /// Drops a table whose restore cannot succeed, so that another one can take its place. No client has seen it.
    async fn drop_failed_restore(&self, name: &str) -> Result<(), Failure> {
        let state = self.meta.state().await?;
        let table = TableName::parse(name).map_err(invalid)?;
        let progress = restore_progress(&state, &self.meta.view().observed(), &table);
        if let Some(table) =
            state.map().table_named(&table).filter(|_| progress.is_some_and(|progress| progress.is_permanent))
        {
            self.meta.propose(Command::CancelRestore(CancelRestore { table: table.id.0 })).await?;
            self.monitor.check_soon();
        }
        Ok(())
    }
}

/// The command that restores a table of a backup. A smaller cluster gives it fewer replicas.
pub(crate) fn restore_command(
    meta: &MetaLeader,
    state: &MetaState,
    name: &TableName,
    saved: &TableEntry,
    restore: TableRestore,
) -> Result<Command, Failure> {
    let settings = saved.settings.clone().unwrap_or_default();
    let most = saved.replicas.min(state.serving_nodes().count() as u32);
    let replicas = REPLICA_COUNTS.into_iter().find(|count| *count <= most);
    let request = CreateTableRequest {
        name: name.to_string(),
        partitions: if saved.wanted_partitions > 0 { saved.wanted_partitions } else { saved.partitions },
        replicas: replicas.unwrap_or(1),
        buckets: saved.buckets,
        options: Some(TableOptions::of(saved)),
        // A copy beside the table has no owner.
        owner: if saved.name == name.as_str() { saved.owner.clone() } else { String::new() },
        wait: false,
        indexes: settings.indexes,
        max_partitions: saved.max_partitions,
    };
    let create =
        CreateTable { min_partitions: saved.min_partitions, ..new_table(meta, state, name, &request)? };
    Ok(Command::RestoreTable(RestoreTable { create: Some(create), restore: Some(restore) }))
}

/// Completes the plan of a table with the URL of its store.
pub(crate) fn in_store(restore: TableRestore, store: &str) -> TableRestore {
    let source = restore.source.map(|source| BackupSource { store: store.to_owned(), ..source });
    let until_ms =
        if safety_rules::is_enabled(Rule::RestoresEndAtTheirTime) { restore.until_ms } else { u64::MAX };
    TableRestore { source, until_ms, ..restore }
}

/// The backup and the time of a request. They differ only if a simulation has injected a bug.
fn with_disabled_rules(inventory: &Inventory, backup: String, to: String) -> (String, String) {
    match inventory.ids().first().filter(|_| backup.is_empty() && to.is_empty()) {
        Some(newest) if !safety_rules::is_enabled(Rule::RestoresIncludeChanges) => (newest.clone(), to),
        Some(newest) if !safety_rules::is_enabled(Rule::AmbiguousRestoresFail) => {
            (newest.clone(), LATEST.to_owned())
        }
        _ => (backup, to),
    }
}
