//! Backups and restores do not expose data.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use anyhow::ensure;
use e2e::cluster::security::Certificates;
use e2e::{Cluster, ClusterOptions};

use super::store::CREATE_ORDERS;
use super::{BackupStore, admin, backup_ids, run, run_all};

fn node(arguments: Vec<String>) -> ClusterOptions {
    ClusterOptions { nodes: 1, partitions: 0, arguments, ..ClusterOptions::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn earlier_keys_decrypt_and_plain_backups_are_refused() -> anyhow::Result<()> {
    let store = BackupStore::folder(&std::env::temp_dir())?;
    let credentials = tempfile::tempdir()?;
    let [old, new] = ["o", "n"].map(|letter| letter.repeat(32));
    let file = credentials.path().join("encryption_key");
    let options = || node(vec![format!("--backup-credentials={}", credentials.path().display())]);
    store.node_with_orders().await?.finish()?;
    fs::write(&file, &old)?;
    let cluster = Cluster::start_nodes(options()).await?;
    run(&cluster, &format!("cluster init --restore {}", store.url()))
        .await?
        .failed_with(1, "is not encrypted")?;

    run_all(
        &cluster,
        &[&format!("backup store {}", store.url()), CREATE_ORDERS, "backup mark first", "backup now"],
    )
    .await?;
    run_all(&cluster, &["put -t orders key old", "backup mark old"]).await?;
    let next = tempfile::NamedTempFile::new()?;
    fs::write(&next, format!("{new}\n{old}\n"))?;
    next.persist(&file)?;
    run_all(&cluster, &["put -t orders key new", "backup now", "backup mark new"]).await?;
    for mark in ["old", "new"] {
        let value = run_all(
            &cluster,
            &[&format!("restore orders --as {mark} --to {mark}"), &format!("get -t {mark} key")],
        )
        .await?;
        ensure!(value.trim() == mark, "{value}");
    }
    fs::remove_file(&file)?;
    run(&cluster, "backup mark plain").await?.failed_with(1, "`encryption_key` is missing")?;
    fs::write(&file, format!("none\n{new}\n"))?;
    run_all(&cluster, &["backup now"]).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_is_closed_to_others_and_missing_encryption_is_reported() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let key = tempfile::NamedTempFile::new()?;
    fs::write(&key, "k".repeat(32))?;
    let cluster = Cluster::form(node(vec![format!("--encryption-key={}", key.path().display())])).await?;
    let set = run(&cluster, &format!("backup store file://{}", folder.path().display())).await?;
    run_all(&cluster, &["backup now"]).await?;
    let modes = fs::read_dir(&folder)?.map(|entry| Ok(entry?.metadata()?.permissions().mode() & 0o007));
    ensure!(modes.collect::<anyhow::Result<Vec<_>>>()? == [0], "other users can read the backups");
    ensure!(set.stderr.contains("backups will not be encrypted"), "{set:?}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_lowers_the_security_mode_only_on_request() -> anyhow::Result<()> {
    let store = BackupStore::folder(&std::env::temp_dir())?;
    let certificates = Certificates::create().await?;
    let url = store.url();
    let mut lost =
        Cluster::start_nodes(ClusterOptions { nodes: 0, ..node(certificates.arguments()) }).await?;
    let first = lost.add_stopped_node(None)?;
    lost.spawn(first, &["--create", "--security", "required"])?;
    e2e::until("the cluster exists", async || lost.trilith_as_owner(&["put", "a", "1"]).await?.success())
        .await?;
    for line in [CREATE_ORDERS, "put -t orders key 1", &format!("backup store {url}"), "backup now"] {
        lost.trilith_as_owner(&line.split(' ').collect::<Vec<_>>()).await?.success()?;
    }
    lost.finish()?;

    let secure = Cluster::start_nodes(node(certificates.arguments())).await?;
    secure.trilith_as_owner(&["cluster", "init", "--restore", &url]).await?.success()?;
    let anonymous = run(&secure, "get -t orders key").await?;
    ensure!(anonymous.status != Some(0) && anonymous.stderr.contains("authenticat"), "{anonymous:?}");
    secure.trilith_as_owner(&["get", "-t", "orders", "key"]).await?.success()?;
    secure.finish()?;

    let open = Cluster::start_nodes(node(Vec::new())).await?;
    let restore = format!("cluster init --restore {url}");
    run(&open, &restore).await?.failed_with(1, "restart them with certificates")?;
    let restored = run_all(&open, &["config set security open", &restore]).await?;
    ensure!(restored.contains("allows anonymous access"), "{restored}");
    open.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_backup_brings_back_no_open_mode_and_no_user_by_accident() -> anyhow::Result<()> {
    let store = BackupStore::folder(&std::env::temp_dir())?;
    let certificates = Certificates::create().await?;
    let mut lost = Cluster::form(node(certificates.arguments())).await?;
    let set_store = format!("backup store {}", store.url());
    let create = "table create orders";
    run_all(&lost, &[&set_store, create, "user create bob --role admin", "backup now", "user drop bob"])
        .await?;
    let backup = backup_ids(&admin(&lost)?).await?.remove(0);
    let restore = format!("cluster init --restore {} --backup {backup}", store.url());
    run(&lost, &restore).await?.failed_with(1, "nothing was restored")?;
    ensure!(!run_all(&lost, &["user list"]).await?.contains("bob"), "the dropped user is back");
    lost.set_security("required").await?;
    lost.trilith_as_owner(&["backup", "now"]).await?.success()?;
    lost.finish()?;

    let cluster = Cluster::start_nodes(node(certificates.arguments())).await?;
    run(&cluster, &restore).await?.failed_with(1, "required security after this time")?;
    cluster.finish()
}
