//! Backups and restores with real nodes. Start reading at `documented`.
//!
//! `make test-backups` runs the slow scenarios. `make test-s3` repeats all with an S3 server.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use e2e::commands::{CommandResult, trilith};
use e2e::{Cluster, TIMEOUT, until};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use k8s_openapi::jiff::Timestamp;
use proto::v1::history_settings::Keep;
use proto::v1::{
    BackupJob, BackupSource, BackupSummary, ChangeSettingsRequest, CreateTableRequest, DescribeTableRequest,
    DropTableRequest, GetJobRequest, HistorySettings, JobStatus, ListBackupsRequest, RestoreProgress,
    RestoreTableRequest, SettingUpdate, StartBackupRequest, TableOptions,
};
use trilith_client::{Admin, PutOptions, ScanOptions, Table};

use self::store::BackupStore;

mod azure;
mod cluster_restore;
mod collections;
mod continuous;
mod damage;
mod documented;
mod emergencies;
mod kills;
mod moment;
mod recovery_point;
mod restore_test;
mod restores;
mod retention;
mod security;
mod store;
mod store_failures;
mod tables;

pub fn admin(cluster: &Cluster) -> anyhow::Result<Admin> {
    Ok(cluster.client()?.admin().with_deadline(TIMEOUT))
}

/// Runs `trilith` with the words of a line.
async fn run(cluster: &Cluster, line: &str) -> anyhow::Result<CommandResult> {
    trilith(&cluster.endpoints(), &line.split(' ').collect::<Vec<_>>()).await
}

/// Runs lines that must succeed. Returns the output of the last one.
async fn run_all(cluster: &Cluster, lines: &[&str]) -> anyhow::Result<String> {
    let mut output = String::new();
    for line in lines {
        output = run(cluster, line).await?.success()?;
    }
    Ok(output)
}

/// Changes a cluster setting.
async fn set(admin: &Admin, name: &str, value: &str) -> anyhow::Result<()> {
    let setting = SettingUpdate { name: name.to_owned(), value: Some(value.to_owned()) };
    let request = ChangeSettingsRequest { settings: vec![setting], ..ChangeSettingsRequest::default() };
    admin.change_settings(request).await?;
    Ok(())
}

/// Limits the rate of backups and restores. 0: there is no limit.
async fn limit_rate(admin: &Admin, bytes_per_second: &str) -> anyhow::Result<()> {
    // The metadata leader may have been killed.
    until("the rate is changed", async || set(admin, "snapshot_bytes_per_second", bytes_per_second).await)
        .await
}

/// Starts a backup, and returns its id.
pub async fn start_backup(admin: &Admin) -> anyhow::Result<String> {
    let started = admin.start_backup(StartBackupRequest {}).await?;
    Ok(started.job.context("the response has no job")?.id)
}

pub async fn progress(admin: &Admin, id: &str) -> anyhow::Result<(JobStatus, BackupJob)> {
    let response = admin.get_job(GetJobRequest { id: id.to_owned() }).await?.status.unwrap_or_default();
    let job = response.job.clone().context("the response has no job")?;
    Ok((response, job))
}

/// Waits until a job ends, which must succeed.
pub async fn await_job(admin: &Admin, id: &str) -> anyhow::Result<()> {
    let job = until("the job ends", async || {
        let (response, job) = progress(admin, id).await?;
        let JobStatus { bytes, total_bytes, problem, .. } = response;
        ensure!(job.ended_ms != 0, "{bytes} of {total_bytes} bytes: {problem}");
        Ok(job)
    });
    let failure = job.await?.failure;
    ensure!(failure.is_empty(), "the job has failed: {failure}");
    Ok(())
}

/// Backs up the cluster.
async fn back_up(admin: &Admin) -> anyhow::Result<BackupSummary> {
    let id = until("no earlier backup is running", async || {
        let started = admin.start_backup(StartBackupRequest {}).await?;
        ensure!(!started.already, "{started:?}");
        Ok(started.job.unwrap_or_default().id)
    })
    .await?;
    await_job(admin, &id).await?;
    describe(admin, &id).await
}

async fn describe(admin: &Admin, id: &str) -> anyhow::Result<BackupSummary> {
    let source = Some(BackupSource { backup: id.to_owned(), ..BackupSource::default() });
    let backups = admin.list_backups(ListBackupsRequest { source }).await?.backups;
    backups.into_iter().next().context("the backup is not listed")
}

fn id_of(backup: &BackupSummary) -> String {
    backup.source.clone().unwrap_or_default().backup
}

/// Restores a table of the newest backup under another name, and waits until clients see it.
async fn restore(admin: &Admin, table: &str, name: &str) -> anyhow::Result<()> {
    start_restore(admin, table, name).await?;
    await_table(admin, name).await
}

async fn start_restore(admin: &Admin, table: &str, name: &str) -> anyhow::Result<()> {
    let request = RestoreTableRequest {
        name: name.to_owned(),
        table: table.to_owned(),
        ..RestoreTableRequest::default()
    };
    admin.restore_table(request).await?;
    Ok(())
}

async fn await_table(admin: &Admin, name: &str) -> anyhow::Result<()> {
    until("the restored table is complete", async || {
        let progress = restore_progress(admin, name).await?;
        ensure!(progress.is_none(), "{progress:?}");
        Ok(())
    })
    .await
}

/// Creates tables of one partition with this number of items.
async fn create_tables(cluster: &Cluster, tables: &[(&str, usize)]) -> anyhow::Result<()> {
    for (name, items) in tables {
        cluster.create_table(name, 1).await?;
        fill(&cluster.client()?.table(name).with_deadline(TIMEOUT), *items).await?;
    }
    Ok(())
}

/// Writes items of 16 KiB that cannot be compressed.
async fn fill(table: &Table, items: usize) -> anyhow::Result<()> {
    let puts = (0..items).map(|number| {
        let table = table.clone();
        async move {
            let mut value = vec![0_u8; 16 << 10];
            rand::fill(&mut value[..]);
            table.put(format!("key-{number:05}"), value, PutOptions::default()).await.map(drop)
        }
    });
    stream::iter(puts).buffer_unordered(16).try_collect::<()>().await?;
    Ok(())
}

/// All keys and values of a table.
async fn contents(table: &Table) -> anyhow::Result<BTreeMap<Bytes, Bytes>> {
    let mut scan = table.scan(ScanOptions::default());
    let mut all = BTreeMap::new();
    while let Some(page) = scan.next_page().await {
        all.extend(page?.items.into_iter().map(|item| (item.key, item.value)));
    }
    Ok(all)
}

/// Creates a table with continuous backup. It keeps hardly any changes that are saved already.
async fn create_continuous_table(admin: &Admin, name: &str, partitions: u32) -> anyhow::Result<()> {
    let keep = Keep::Bounded.into();
    let keep_ms = 600_000;
    let keep_bytes = 1 << 20;
    let request = CreateTableRequest {
        name: name.to_owned(),
        partitions,
        wait: true,
        options: Some(TableOptions {
            history: Some(HistorySettings { keep, keep_ms, keep_bytes, backup: true, before: false }),
            ..TableOptions::default()
        }),
        ..CreateTableRequest::default()
    };
    admin.create_table(request).await?;
    Ok(())
}

/// Waits until a time can be restored from the newest backup. Returns the latest such time.
async fn await_restorable(admin: &Admin, time: Timestamp) -> anyhow::Result<Timestamp> {
    until("the time can be restored", async || {
        let backups = admin.list_backups(ListBackupsRequest::default()).await?.backups;
        let until_ms = backups.first().context("there is no backup")?.restorable_until_ms;
        let latest = Timestamp::from_millisecond(until_ms.cast_signed())?;
        ensure!(latest > time, "restorable until {latest}");
        Ok(latest)
    })
    .await
}

/// The ids of all complete backups, newest first.
async fn backup_ids(admin: &Admin) -> anyhow::Result<Vec<String>> {
    Ok(admin.list_backups(ListBackupsRequest::default()).await?.backups.iter().map(id_of).collect())
}

/// The progress of a restore. None: the table is complete.
async fn restore_progress(admin: &Admin, name: &str) -> anyhow::Result<Option<RestoreProgress>> {
    let request = DescribeTableRequest { name: name.to_owned(), ..DescribeTableRequest::default() };
    Ok(admin.describe_table(request).await?.restore)
}

/// Waits until a restore reports a problem, and returns it.
async fn await_restore_problem(admin: &Admin, name: &str) -> anyhow::Result<String> {
    until("the restore reports a problem", async || {
        let progress = restore_progress(admin, name).await?.context("the table is visible")?;
        ensure!(!progress.problem.is_empty(), "{progress:?}");
        Ok(progress.problem)
    })
    .await
}

async fn drop_table(admin: &Admin, name: &str) -> anyhow::Result<()> {
    admin.drop_table(DropTableRequest { name: name.to_owned() }).await?;
    Ok(())
}

/// Waits for a restored table, which must have these items.
async fn check_restored(
    cluster: &Cluster,
    name: &str,
    expected: &BTreeMap<Bytes, Bytes>,
) -> anyhow::Result<()> {
    await_table(&admin(cluster)?, name).await?;
    let found = contents(&cluster.client()?.table(name).with_deadline(TIMEOUT)).await?;
    ensure!(found == *expected, "{name} has {} of {} items, or some differ", found.len(), expected.len());
    Ok(())
}
