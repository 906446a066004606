//! The first commands of `docs/operating/backup.md`.

use std::collections::BTreeSet;

use anyhow::ensure;
use e2e::commands::trilith;
use e2e::{Scenario, until};

use super::{BackupStore, admin, back_up, id_of};

#[tokio::test(flavor = "multi_thread")]
async fn the_documented_commands_work_with_a_folder() -> anyhow::Result<()> {
    let scenario = Scenario::start("backup")?;
    run_commands(&scenario, &BackupStore::folder(&std::env::temp_dir())?).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-backups"]
async fn the_documented_commands_work_with_s3() -> anyhow::Result<()> {
    let scenario = Scenario::start("backup-s3")?;
    run_commands(&scenario, &BackupStore::s3(&std::env::temp_dir()).await?).await
}

async fn run_commands(scenario: &Scenario, store: &BackupStore) -> anyhow::Result<()> {
    let cluster = store.cluster(8).await?;
    let endpoints = cluster.endpoints();
    let url = store.url();
    let run = async |words: &[&str]| trilith(&endpoints, words).await?.success();

    run(&["put", "a", "1"]).await?;
    run(&["put", "b", r#"{"total":12}"#]).await?;
    run(&["backup", "store", &url]).await?;
    run(&["backup", "now"]).await?;
    run(&["put", "a", "2"]).await?;
    run(&["restore", "default", "--as", "before"]).await?;
    let before = run(&["get", "--table", "before", "a"]).await?;
    ensure!(before == "1\n", "the restored value is {before:?}");
    ensure!(run(&["get", "a"]).await? == "2\n", "the existing table was changed");
    scenario.log("a table was restored beside the existing one");

    let mut read = vec!["backup", "read", &url, "-t", "default"];
    let credentials = match store {
        BackupStore::Folder(_) => None,
        BackupStore::S3(server) => Some(server.credentials().display().to_string()),
    };
    read.extend(credentials.iter().flat_map(|folder| ["--credentials", folder.as_str()]));
    let read = run(&read).await?;
    let exported = run(&["export", "-", "-t", "before"]).await?;
    let lines = |text: &str| text.lines().map(str::to_owned).collect::<BTreeSet<_>>();
    ensure!(lines(&read) == lines(&exported), "`backup read` prints {read}\n`export` prints {exported}");
    ensure!(read.lines().count() == 2, "{read}");

    let mut audited = 0;
    for node in cluster.running() {
        audited += cluster.log_of(node)?.matches(r#"call="StartBackup""#).count();
    }
    ensure!(audited == 2, "the audit log has {audited} lines for the start and the result of one backup");

    let taken = trilith(&endpoints, &["restore", "default"]).await?;
    ensure!(taken.status != Some(0) && taken.stderr.contains("already exists"), "{taken:?}");

    let admin = admin(&cluster)?;
    let first = back_up(&admin).await?;
    ensure!(!store.data_files(&id_of(&first))?.is_empty(), "the restored table was not saved");
    // The partitions of the restored table may still get its settings, which is a change.
    let second = until("a backup saves no data", async || {
        let next = back_up(&admin).await?;
        let files = store.data_files(&id_of(&next))?;
        ensure!(files.is_empty(), "a backup without changes has saved {files:?}");
        // A busy node can miss the short time in which writes wait.
        ensure!(next.has_one_moment, "{next:?}");
        Ok(next)
    })
    .await?;
    ensure!(second.items == 4, "{second:?}");
    scenario.log("a backup without changes uploads no data");

    // The second backup needs files of the first one.
    run(&["backup", "delete", &id_of(&first)]).await?;
    run(&["backup", "verify"]).await?;
    ensure!(!run(&["backup", "list"]).await?.contains(&id_of(&first)), "the deleted backup is listed");
    cluster.finish()
}
