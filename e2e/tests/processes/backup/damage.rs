//! Damaged backups are detected. Nothing of them is served.

use std::fs::{self, OpenOptions};

use anyhow::{Context as _, ensure};
use client::{Admin, Error};
use e2e::Scenario;
use e2e::commands::trilith;
use e2e::files::flip_in_the_middle;
use proto::v1::VerifyBackupRequest;

use super::{
    BackupStore, admin, await_restore_problem, back_up, create_tables, drop_table, id_of, restore,
    start_restore,
};

/// Each table is damaged in another way, except for the last one.
const TABLES: [&str; 4] = ["changed", "truncated", "missing", "whole"];

#[tokio::test(flavor = "multi_thread")]
async fn damaged_backups_are_not_restored() -> anyhow::Result<()> {
    let scenario = Scenario::start("backup-damage")?;
    let store = BackupStore::start().await?;
    let cluster = store.cluster(0).await?;
    let (client, admin) = (cluster.client()?, admin(&cluster)?);
    create_tables(&cluster, &TABLES.map(|name| (name, 64))).await?;
    let backup = id_of(&back_up(&admin).await?);
    ensure!(damages(&admin).await?.is_empty(), "a new backup is damaged");

    let map = admin.map().await?;
    for name in TABLES {
        let table = map.tables.iter().find(|table| table.name == name).context("there is no such table")?;
        let folder = format!("/data/{backup}/{}/", table.table);
        let files = store.data_files(&backup)?;
        let file = files.iter().find(|file| file.to_string_lossy().contains(&folder));
        let file = file.with_context(|| format!("{name} has no file"))?;
        match name {
            "changed" => {
                flip_in_the_middle(file)?;
            }
            "truncated" => {
                let half = fs::metadata(file)?.len() / 2;
                OpenOptions::new().write(true).open(file)?.set_len(half)?;
            }
            "missing" => fs::remove_file(file)?,
            _ => {}
        }
    }
    let found = damages(&admin).await?;
    ensure!(found.len() == 3, "{found:?}");
    for (name, damage) in TABLES.iter().zip(&found) {
        ensure!(damage.contains(&format!("table {name}, buckets 0 to 63")), "{damage}");
    }
    trilith(&cluster.endpoints(), &["backup", "verify"]).await?.exited_with(1)?;
    scenario.log(format_args!("the damages are found:\n{}", found.join("\n")));

    for name in ["changed", "truncated", "missing"] {
        let copy = format!("{name}-copy");
        start_restore(&admin, name, &copy).await?;
        let problem = await_restore_problem(&admin, &copy).await?;
        ensure!(problem.contains(&backup), "the file is not named: {problem}");
        let read = client.table(&copy).get("key-00000").await;
        ensure!(matches!(read, Err(Error::UnknownTable(_))), "{copy} is visible: {read:?}");
        drop_table(&admin, &copy).await?;
    }
    restore(&admin, "whole", "whole-copy").await?;
    scenario.log("only the undamaged table can be restored");
    cluster.finish()
}

/// Verifies the newest backup.
async fn damages(admin: &Admin) -> anyhow::Result<Vec<String>> {
    let (mut request, mut damages) = (VerifyBackupRequest::default(), Vec::new());
    loop {
        let response = admin.verify_backup(request).await?;
        damages.extend(response.damages);
        if response.files == response.total_files {
            return Ok(damages);
        }
        request = VerifyBackupRequest { source: response.source, after_files: response.files };
    }
}
