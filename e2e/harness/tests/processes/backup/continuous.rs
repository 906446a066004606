//! A table with continuous backup is restored to any time, although nodes fail and partitions change.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use e2e::disk::Disk;
use e2e::reshape::{await_partition_count, set_partition_count};
use e2e::{Scenario, TIMEOUT, until};
use k8s_openapi::jiff::Timestamp;
use proto::v1::problem::Kind;
use proto::v1::{
    AlterTableRequest, HistorySettings, MarkBackupRequest, RestoreTableRequest, TableOptions,
    VerifyBackupRequest,
};
use trilith_client::{Admin, Error, PutOptions, Table};

use super::{
    BackupStore, admin, await_restorable, await_table, back_up, check_restored, contents,
    create_continuous_table, fill, set,
};

const TABLE: &str = "orders";
const KEYS: usize = 40;
const MARK: &str = "before-migration";
/// Times are restored to the millisecond.
const PAUSE: Duration = Duration::from_millis(3);

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_write_is_undone_by_a_restore_to_a_time() -> anyhow::Result<()> {
    let store = BackupStore::start().await?;
    let cluster = store.cluster(1).await?;
    let admin = admin(&cluster)?;
    create_continuous_table(&admin, TABLE, 2).await?;
    await_restorable(&admin, Timestamp::now()).await?;
    let table = cluster.client()?.table(TABLE).with_deadline(TIMEOUT);
    write(&table, "right").await?;
    let (time, expected) = state_now(&table).await?;
    write(&table, "wrong").await?;
    await_restorable(&admin, Timestamp::now()).await?;
    restore(&admin, "restored", &time).await?;
    check_restored(&cluster, "restored", &expected).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-backups"]
async fn a_table_is_restored_to_any_time() -> anyhow::Result<()> {
    let scenario = Scenario::start("backup-continuous")?;
    let store = BackupStore::start().await?;
    let new_store = BackupStore::folder(&std::env::temp_dir())?;
    let mut cluster = store.cluster(1).await?;
    let client = cluster.client()?;
    let admin = admin(&cluster)?;
    create_continuous_table(&admin, TABLE, 4).await?;
    let table = client.table(TABLE).with_deadline(TIMEOUT);
    write(&table, "first").await?;
    // The first backup starts by itself.
    await_restorable(&admin, Timestamp::now()).await?;

    let mut states = Vec::new();
    for partitions in [2, 8, 3] {
        write(&table, &format!("{partitions} partitions")).await?;
        states.push(state_now(&table).await?);
        table.delete(format!("key-{partitions}"), None).await?;
        states.push(state_now(&table).await?);
        set_partition_count(&admin, TABLE, partitions).await?;
        await_partition_count(&cluster, TABLE, partitions).await?;
    }
    let mark = MarkBackupRequest { name: MARK.to_owned() };
    admin.mark_backup(mark.clone()).await?;
    states.push((MARK.to_owned(), contents(&table).await?));
    let again = admin.mark_backup(mark).await;
    ensure!(matches!(again, Err(Error::AlreadyExists(_))), "the mark was replaced: {again:?}");

    // At least one of them leads partitions or the meta group.
    for node in 0..2 {
        cluster.kill9(node)?;
        write(&table, &format!("without node {node}")).await?;
        states.push(state_now(&table).await?);
        cluster.start(node).await?;
    }
    write(&table, "wrong").await?;
    await_restorable(&admin, Timestamp::now()).await?;

    for (number, (to, _)) in states.iter().enumerate() {
        restore(&admin, &format!("restored-{number}"), to).await?;
    }
    for (number, (to, expected)) in states.iter().enumerate() {
        let name = format!("restored-{number}");
        await_table(&admin, &name).await?;
        let found = contents(&client.table(&name).with_deadline(TIMEOUT)).await?;
        ensure!(found == *expected, "the state at {to} differs: {found:?}, expected {expected:?}");
    }
    scenario.log(format_args!("{} states were restored", states.len()));
    let verified = admin.verify_backup(VerifyBackupRequest::default()).await?;
    ensure!(verified.damages.is_empty(), "{:?}", verified.damages);

    // Without its own backup, the changes in the new store could not be restored.
    set(&admin, "backup_store", &new_store.url()).await?;
    await_restorable(&admin, Timestamp::now()).await?;
    scenario.log("a new store gets a backup by itself");

    // Changes are missing, until there is another backup.
    let mut gap = String::new();
    for backup in [false, true] {
        let history = Some(HistorySettings { backup, ..HistorySettings::default() });
        let name = TABLE.to_owned();
        admin
            .alter_table(AlterTableRequest {
                name,
                options: Some(TableOptions { history, ..TableOptions::default() }),
                ..AlterTableRequest::default()
            })
            .await?;
        if !backup {
            write(&table, "not saved").await?;
            (gap, _) = state_now(&table).await?;
        }
    }
    back_up(&admin).await?;
    await_restorable(&admin, Timestamp::now()).await?;
    let error = restore(&admin, "gap", &gap).await.err().context("a time without changes was restored")?;
    ensure!(error.to_string().contains("the nearest times are"), "{error}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-backups"]
async fn a_gap_after_a_long_outage_of_the_store_is_reported_and_closed() -> anyhow::Result<()> {
    let scenario = Scenario::start("backup-gap")?;
    // The node keeps at most 32 MiB of unsaved changes for the partition.
    let disk = Disk::mount(512)?;
    let mut store = BackupStore::start().await?;
    let cluster = store.node_on(&disk).await?;
    let admin = admin(&cluster)?;
    let table = cluster.client()?.table(TABLE).with_deadline(TIMEOUT);
    create_continuous_table(&admin, TABLE, 1).await?;
    await_restorable(&admin, Timestamp::now()).await?;
    write(&table, "before").await?;
    let before = state_now(&table).await?;
    await_restorable(&admin, Timestamp::now()).await?;

    store.take_away()?;
    fill(&table, 1_500).await?;
    let (gap, _) = state_now(&table).await?;
    fill(&table, 1_500).await?;
    let await_problem = async |is_expected: bool| {
        until("the problem is reported only while it lasts", async || {
            let problems = cluster.status_of(0).await?.problems;
            let is_late = problems.iter().any(|problem| problem.kind() == Kind::ContinuousBackupLate);
            ensure!(is_late == is_expected, "{problems:?}");
            Ok(())
        })
        .await
    };
    await_problem(true).await?;
    scenario.log("writes have continued without the store, and the problem is reported");
    store.bring_back().await?;
    await_problem(false).await?;
    write(&table, "after").await?;
    let after = state_now(&table).await?;
    await_restorable(&admin, Timestamp::now()).await?;

    let error = restore(&admin, "gap", &gap).await.err().context("a time without changes was restored")?;
    ensure!(error.to_string().contains("the nearest times are"), "{error}");
    scenario.log(format_args!("a backup has closed the gap: {error}"));
    for (name, (to, expected)) in [("before", before), ("after", after)] {
        restore(&admin, name, &to).await?;
        check_restored(&cluster, name, &expected).await?;
    }
    cluster.finish()
}

/// Gives all keys a value.
async fn write(table: &Table, value: &str) -> anyhow::Result<()> {
    for key in 0..KEYS {
        until("the key is written", async || {
            table.put(format!("key-{key}"), value.to_owned(), PutOptions::default()).await?;
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// The present time, and the contents of the table. There are no writes at the same time.
async fn state_now(table: &Table) -> anyhow::Result<(String, BTreeMap<Bytes, Bytes>)> {
    Ok((time_now().await, contents(table).await?))
}

/// A time after all earlier writes, and before all later ones.
pub(super) async fn time_now() -> String {
    tokio::time::sleep(PAUSE).await;
    let now = Timestamp::now().to_string();
    tokio::time::sleep(PAUSE).await;
    now
}

async fn restore(admin: &Admin, name: &str, to: &str) -> anyhow::Result<()> {
    let name = name.to_owned();
    let table = TABLE.to_owned();
    let to = to.to_owned();
    admin.restore_table(RestoreTableRequest { name, table, to, ..RestoreTableRequest::default() }).await?;
    Ok(())
}
