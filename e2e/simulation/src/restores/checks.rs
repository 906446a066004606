//! The restores of a scenario. Each one equals the model at the time that it reports, or fails with a clear
//! error. It must not fail if the state is certainly saved.

use anyhow::{Context as _, bail, ensure};
use backup_store::increments::is_continuous;
use e2e::limit::until_every;
use e2e::watchers;
use internal::restore::{LATEST, format_time, job_summary, table_summary};
use proto::v1::{
    BackupJob, BackupSource, DescribeTableRequest, GetJobRequest, RestoreClusterRequest, RestoreTableRequest,
    TableRestore,
};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use trilith_client::Error;

use super::model::{CLOCK_TOLERANCE_MS, Items, ModelTable, SavedState};
use super::{Outage, POLL_INTERVAL, Scenario, TIMEOUT, now_ms};
use crate::site::BACKUP_NAME;

/// The name of a table that is restored beside the existing one.
const COPY: &str = "copy";
/// A repeated restore avoids the damage that the last one has found.
const ATTEMPTS: usize = 2;
const AMBIGUOUS: &str = "several tables had the name";
/// An error is clear if it has one of these reasons.
const REASONS: [&str; 6] =
    ["cannot be restored", "the backup store has no", "is damaged", "encrypted", "backup format", AMBIGUOUS];

/// A restored table, or the error for the user.
type RestoreResult = Result<TableRestore, String>;

impl Scenario {
    /// Restores a table without any option, and makes a choice if the error asks for one.
    pub(super) async fn restore_newest(&mut self, name: &str) -> anyhow::Result<()> {
        let known = self.tables.len();
        let mut result = self.restore_table(name, "", "").await?;
        let choices = result.clone().err().filter(|error| error.contains(AMBIGUOUS)).unwrap_or_default();
        let choices: Vec<_> =
            choices.split("--backup ").skip(1).filter_map(|choice| choice.split(' ').next()).collect();
        if let Some(backup) = choices.choose(&mut self.random) {
            result = self.restore_table(name, backup, LATEST).await?;
        }
        self.forget_expired().await?;
        let named =
            self.tables[..known].iter().filter(|table| table.cluster == self.cluster && table.name == name);
        let named: Vec<_> = named.collect();
        let is_intact = |table: &ModelTable| table.saved.as_ref().is_some_and(|saved| !saved.may_be_damaged);
        ensure!(choices.len() <= named.len(), "the choices are not different tables");
        match result {
            Ok(restore) => {
                let source = self.source_of(&restore)?;
                source.check_is_newest(&restore)?;
                let is_hidden = |other: &&&ModelTable| {
                    is_intact(other)
                        && (other.id > source.id || other.id < source.id && source.restored.is_none())
                };
                if let Some(hidden) = named.iter().find(is_hidden).filter(|_| choices.is_empty()) {
                    bail!("table {} was restored without a choice, and hides table {}", source.id, hidden.id);
                }
            }
            Err(error) => {
                let mut possible = named.iter().rev().take(if choices.is_empty() { 1 } else { named.len() });
                ensure!(
                    named.is_empty() || !possible.all(|table| is_intact(table)),
                    "a saved table is lost: {error}"
                );
            }
        }
        Ok(())
    }

    /// Restores a table to a random time or mark.
    pub(super) async fn restore_earlier(&mut self, name: &str) -> anyhow::Result<()> {
        let table = self.live(name).filter(|table| table.is_continuous);
        let saved = table.and_then(|table| table.saved.clone()).filter(|saved| !saved.may_be_damaged);
        let certain =
            saved.as_ref().map_or(0..0, |saved| saved.backup_ms..saved.until_ms - CLOCK_TOLERANCE_MS);
        let times = if certain.is_empty() || self.random.random() {
            now_ms() - 40_000..now_ms()
        } else {
            certain.clone()
        };
        let mark = self.marks.choose(&mut self.random).filter(|_| self.random.random_ratio(1, 3)).cloned();
        let time_ms = match &mark {
            Some(mark) => mark.trim_start_matches("mark-").parse()?,
            None => self.random.random_range(times),
        };
        match self.restore_table(name, "", &mark.clone().unwrap_or_else(|| format_time(time_ms))).await? {
            Ok(restore) if mark.is_some() => {
                ensure!(restore.time_ms + CLOCK_TOLERANCE_MS >= time_ms, "it is before the mark");
            }
            Ok(restore) => ensure!(
                [time_ms, 0].contains(&restore.until_ms) && restore.time_ms == time_ms,
                "it has another time"
            ),
            Err(error) => {
                let ids = self.backup_ids().await?;
                let is_kept = saved.is_some_and(|saved| ids.contains(&saved.backup));
                ensure!(!is_kept || !certain.contains(&time_ms), "a saved time is lost: {error}");
            }
        }
        Ok(())
    }

    /// Replaces the cluster, and restores the last one with its name, as the operator does.
    pub(super) async fn lose_cluster(&mut self) -> anyhow::Result<()> {
        let lost = self.cluster;
        let known = self.tables.len();
        self.cluster = lost + 1;
        self.marks = Vec::new();
        self.interrupt(Outage::Loss { successor: self.cluster }).await?;
        let source = Some(BackupSource { cluster_name: BACKUP_NAME.to_owned(), ..BackupSource::default() });
        let request = RestoreClusterRequest { source, to: String::new() };
        let mut job = match self.admin().restore_cluster(request).await {
            Ok(started) => started.job.unwrap_or_default(),
            // The operator starts an empty cluster then.
            Err(Error::NotFound(_)) => BackupJob::default(),
            Err(error) => {
                let error = self.clear_error(error)?;
                ensure!(self.may_be_damaged, "an intact cluster cannot be restored: {error}");
                return Ok(());
            }
        };
        if !job.id.is_empty() {
            job = until_every("the restore ends", TIMEOUT, POLL_INTERVAL, async || {
                let progress = self
                    .admin()
                    .get_job(GetJobRequest { id: job.id.clone() })
                    .await?
                    .status
                    .unwrap_or_default();
                progress.job.filter(|job| job.ended_ms != 0).context(progress.problem)
            })
            .await?;
            self.log(format_args!(
                "the cluster is restored: {}; failure: {:?}",
                job_summary(&job),
                job.failure
            ));
        }
        ensure!(job.failure.is_empty() || self.may_be_damaged, "an intact cluster was not restored");
        let mut restored = Vec::new();
        for table in &job.tables {
            let result = self.await_table(&table.name).await?;
            if result.is_err() || table.name == COPY {
                self.drop_table(&table.name).await?;
            }
            restored.extend(result);
        }
        for table in &self.tables[..known] {
            let is_named = job.failure.contains(&format!("table {}", table.name));
            match (restored.iter().find(|restore| table.is_source_of(restore)), table.dropped_ms) {
                (Some(_), Some(dropped_ms)) => ensure!(
                    job.time_ms <= dropped_ms + CLOCK_TOLERANCE_MS,
                    "the dropped table {} is back",
                    table.name
                ),
                (Some(restore), None) => table.check_is_newest(restore)?,
                (None, None) if table.cluster == lost && table.saved.is_some() => {
                    ensure!(is_named, "table {} is missing without an error", table.name);
                }
                (None, _) => {}
            }
        }
        Ok(())
    }

    /// Restores a table under its name if that is free, and else as a temporary copy.
    async fn restore_table(&mut self, table: &str, backup: &str, to: &str) -> anyhow::Result<RestoreResult> {
        let name = if self.live(table).is_some() { COPY } else { table };
        self.log(format_args!("restore {table} as {name}, backup {backup:?}, to {to:?}"));
        let source = Some(BackupSource { backup: backup.to_owned(), ..BackupSource::default() });
        let request = RestoreTableRequest {
            name: name.to_owned(),
            table: table.to_owned(),
            source,
            to: to.to_owned(),
            ..RestoreTableRequest::default()
        };
        let mut result = Err(String::new());
        let mut exists = false;
        for _ in 0..ATTEMPTS {
            if let Err(error) = self.admin().restore_table(request.clone()).await {
                result = Err(self.clear_error(error)?);
                break;
            }
            result = Box::pin(self.await_table(name)).await?;
            exists = true;
            if result.is_ok() {
                break;
            }
        }
        if exists && (result.is_err() || name == COPY) {
            self.drop_table(name).await?;
        }
        Ok(result)
    }

    /// Waits for the end of a table's restore, compares it with the model, and adds it to the model.
    async fn await_table(&mut self, name: &str) -> anyhow::Result<RestoreResult> {
        let described = until_every("the restore of the table ends", TIMEOUT, POLL_INTERVAL, async || {
            let request = DescribeTableRequest { name: name.to_owned(), ..DescribeTableRequest::default() };
            let described = self.admin().describe_table(request).await?;
            ensure!(
                described.restore.as_ref().is_none_or(|progress| progress.is_permanent),
                "{:?}",
                described.restore
            );
            Ok(described)
        })
        .await?;
        if let Some(progress) = described.restore {
            return self.clear_reason(progress.problem).map(Err);
        }
        let entry = described.table.unwrap_or_default();
        let restore = entry.restored.clone().context("the table does not say what was restored")?;
        self.log(format_args!(
            "{name} has id {}, and of table {}: {}",
            entry.table,
            restore.table,
            table_summary(&restore)
        ));
        let items = watchers::contents(&self.client.table(name).with_deadline(TIMEOUT)).await?;
        let items: Items = items.into_iter().map(|(key, (_, value))| (key, value)).collect();
        let source = self.source_of(&restore)?;
        source.check_items(&restore, &items).with_context(|| format!("{restore:?}"))?;
        ensure!(is_continuous(&entry) == source.is_continuous, "the table has other settings");
        self.tables.push(ModelTable {
            cluster: self.cluster,
            id: entry.table,
            name: name.to_owned(),
            is_continuous: is_continuous(&entry),
            restored: Some(items),
            ..ModelTable::default()
        });
        Ok(Ok(restore))
    }

    /// Retention may delete the backups of a dropped table, but never the last one of an existing table.
    async fn forget_expired(&mut self) -> anyhow::Result<()> {
        let ids = self.backup_ids().await?;
        let dropped =
            self.tables.iter_mut().filter(|table| table.dropped_ms.is_some() && self.setup.has_retention);
        dropped
            .for_each(|table| drop(table.saved.take_if(|SavedState { backup, .. }| !ids.contains(backup))));
        Ok(())
    }

    fn source_of(&self, restore: &TableRestore) -> anyhow::Result<&ModelTable> {
        self.tables
            .iter()
            .find(|table| table.is_source_of(restore))
            .context("the restored table never existed")
    }

    fn clear_error(&self, error: Error) -> anyhow::Result<String> {
        ensure!(!error.is_unreachable(), error);
        self.clear_reason(error.to_string())
    }

    fn clear_reason(&self, error: String) -> anyhow::Result<String> {
        self.log(format_args!("the restore fails: {error}"));
        ensure!(REASONS.iter().any(|reason| error.contains(reason)), "the error is not clear: {error}");
        Ok(error)
    }
}
