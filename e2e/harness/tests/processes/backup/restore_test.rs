//! A restore test proves that a backup can be restored, and names what is damaged.

use anyhow::{Context as _, ensure};
use e2e::commands::trilith;
use e2e::curl::curl;
use e2e::files::flip_in_the_middle;
use e2e::{Scenario, until};
use proto::v1::problem::Kind;
use proto::v1::{BackupSource, ListTablesRequest, TestBackupRequest};
use trilith_client::Admin;

use super::kills::restart_metadata_leader;
use super::{
    BackupStore, admin, await_job, back_up, create_tables, describe, id_of, limit_rate, progress,
    start_backup,
};

/// The tables, with their items of 16 KiB.
const TABLES: [(&str, usize); 3] = [("one", 256), ("two", 256), ("three", 256)];

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_test_passes_only_for_an_intact_backup() -> anyhow::Result<()> {
    let scenario = Scenario::start("backup-restore-test")?;
    let store = BackupStore::start().await?;
    let mut cluster = store.cluster(0).await?;
    let admin = admin(&cluster)?;
    create_tables(&cluster, &TABLES).await?;
    let backup = id_of(&back_up(&admin).await?);

    // At the lowest rate, each table takes some seconds.
    limit_rate(&admin, "1MiB").await?;
    let test = start_test(&admin, &backup).await?;
    until("the second table is being restored", async || {
        let (response, job) = progress(&admin, &test).await?;
        ensure!(job.ended_ms == 0, "the test has ended before the kill: {job:?}");
        ensure!(response.bytes > response.total_bytes / 3, "{response:?}");
        Ok(())
    })
    .await?;
    let tables = admin.list_tables(ListTablesRequest {}).await?.tables;
    ensure!(tables.len() == TABLES.len(), "the hidden table is listed: {tables:?}");
    restart_metadata_leader(&mut cluster).await?;
    scenario.log("the metadata leader was killed during the test");
    // Both can run at the same time.
    let next = start_backup(&admin).await?;
    limit_rate(&admin, "0").await?;
    await_job(&admin, &next).await?;
    await_job(&admin, &test).await?;
    let tested = describe(&admin, &backup).await?.last_test.context("the test is not listed")?;
    ensure!(tested.id == test && tested.failure.is_empty(), "{tested:?}");
    until("nothing is left of the hidden tables", async || {
        for node in cluster.running() {
            // Each node has one replica of every table, and one of the meta group.
            let replicas = cluster.metric(node, "trilith_replicas").await?;
            ensure!(replicas == TABLES.len() as u64 + 1, "node {node} has {replicas} replicas");
        }
        Ok(())
    })
    .await?;

    let tables = admin.list_tables(ListTablesRequest {}).await?.tables;
    let two = tables.iter().find(|table| table.name == "two").context("there is no table two")?;
    let folder = format!("/data/{backup}/{}/", two.table);
    let files = store.data_files(&backup)?;
    let file = files.iter().find(|file| file.to_string_lossy().contains(&folder));
    flip_in_the_middle(file.context("the table has no file")?)?;
    let failed = trilith(&cluster.endpoints(), &["backup", "test", &backup]).await?;
    failed.failed_with(1, "table two")?;
    ensure!(failed.stderr.contains("bucket"), "{failed:?}");
    until("the problem is reported", async || {
        let status = cluster.status_of(0).await?;
        let problem = status.problems.iter().find(|problem| problem.kind() == Kind::RestoreTestFailed);
        ensure!(problem.context("there is no problem")?.message.contains("table two"), "{status:?}");
        let metrics = format!("http://{}/metrics", cluster.http_address(cluster.leader_of(0).await?)?);
        let page = curl(&[&metrics]).await?.text();
        let mut series = page.lines().filter(|line| line.starts_with("trilith_problems{"));
        ensure!(series.any(|line| line.contains("restore_test_failed") && line.ends_with(" 1")), "no metric");
        Ok(())
    })
    .await?;
    scenario.log(format_args!("the damage is found: {}", failed.stderr.trim()));

    // The next backup does not refer to the damaged file.
    let repaired = id_of(&back_up(&admin).await?);
    trilith(&cluster.endpoints(), &["backup", "test", &repaired]).await?.success()?;
    cluster.finish()
}

async fn start_test(admin: &Admin, backup: &str) -> anyhow::Result<String> {
    let source = Some(BackupSource { backup: backup.to_owned(), ..BackupSource::default() });
    Ok(admin.test_backup(TestBackupRequest { source }).await?.job.unwrap_or_default().id)
}
