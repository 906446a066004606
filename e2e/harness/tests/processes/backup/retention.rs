//! Backups start by schedule, and old ones are deleted.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, ensure};
use e2e::{Scenario, TIMEOUT, until};
use proto::v1::{ChangeSettingsRequest, DeleteBackupRequest, SettingUpdate};

use super::{
    BackupStore, admin, await_job, back_up, backup_ids, check_restored, contents, drop_table, fill, id_of,
    limit_rate, restore_progress, set, start_backup, start_restore,
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-backups"]
async fn a_scheduled_backup_replaces_an_old_one() -> anyhow::Result<()> {
    let scenario = Scenario::start("backup-schedule")?;
    let store = BackupStore::start().await?;
    let cluster = store.cluster(1).await?;
    let admin = admin(&cluster)?;
    let old = id_of(&back_up(&admin).await?);

    // What a failed backup has left.
    let files = store.data_files(&old)?;
    let folder = files[0].ancestors().find(|folder| folder.ends_with(&old)).context("no folder")?;
    let cluster_folder = folder.parent().and_then(Path::parent).context("no folder")?;
    let failed = "19991231T030000Z-0000";
    for path in [format!("data/{failed}/1/0-63"), format!("started/{failed}")] {
        let path = cluster_folder.join(path);
        fs::create_dir_all(path.parent().context("no folder")?)?;
        fs::write(path, "")?;
    }
    ensure!(store.data_files(failed)?.len() == 1);
    back_up(&admin).await?;
    ensure!(store.data_files(failed)?.is_empty(), "the files of a failed backup stay");

    set(&admin, "backup_keep", "last=1").await?;
    set(&admin, "backup_schedule", "* * * * *").await?;
    let new = until("the only backup is a scheduled one", async || {
        let ids = backup_ids(&admin).await?;
        ensure!(ids.len() == 1 && !ids.contains(&old), "{ids:?}");
        Ok(ids.concat())
    })
    .await?;
    scenario.log(format_args!("{new} has replaced {old}"));
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-backups"]
async fn a_backup_stays_while_it_is_the_last_good_one_or_is_being_restored() -> anyhow::Result<()> {
    let scenario = Scenario::start("backup-retention")?;
    let store = BackupStore::start().await?;
    let cluster = store.cluster(1).await?;
    let admin = admin(&cluster)?;
    let table = cluster.client()?.table("default").with_deadline(TIMEOUT);
    set(&admin, "backup_keep", "last=1").await?;
    // At the lowest rate, a backup or a restore of these items takes 20 seconds.
    fill(&table, 1_280).await?;
    let expected = contents(&table).await?;
    let old = id_of(&back_up(&admin).await?);

    fill(&table, 1).await?;
    limit_rate(&admin, "1MiB").await?;
    for _ in 0..10 {
        let id = start_backup(&admin).await?;
        let settings = vec![SettingUpdate { name: "backup_store".to_owned(), value: None }];
        admin.change_settings(ChangeSettingsRequest { settings, ..ChangeSettingsRequest::default() }).await?;
        let error = await_job(&admin, &id).await.err().context("a backup without a store is complete")?;
        ensure!(error.to_string().contains("backup_store was removed"), "{error:#}");
        set(&admin, "backup_store", &store.url()).await?;
    }
    let ids = backup_ids(&admin).await?;
    ensure!(ids == [old.as_str()], "the backups are {ids:?}");
    scenario.log("the last good backup stays after ten failed ones");

    start_restore(&admin, "default", "copy").await?;
    drop_table(&admin, "default").await?;
    let new = id_of(&back_up(&admin).await?);
    let deleted = admin.delete_backup(DeleteBackupRequest { id: old.clone() }).await;
    let ids = backup_ids(&admin).await?;
    ensure!(restore_progress(&admin, "copy").await?.is_some(), "the restore has ended too early");
    ensure!(deleted.is_err_and(|error| error.to_string().contains("copy")), "the deletion was not rejected");
    ensure!(ids == [new, old.clone()], "the backups are {ids:?}");
    limit_rate(&admin, "0").await?;
    check_restored(&cluster, "copy", &expected).await?;
    scenario.log("an expired backup stays while it is being restored");

    let newest = id_of(&back_up(&admin).await?);
    let ids = backup_ids(&admin).await?;
    ensure!(ids == [newest] && store.data_files(&old)?.is_empty(), "the backups are {ids:?}");
    cluster.finish()
}
