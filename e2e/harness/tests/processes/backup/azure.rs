//! Backups in Azure Blob Storage, with its emulator Azurite.

use std::fs;

use anyhow::Context as _;
use e2e::commands::trilith;
use e2e::process::Process;
use e2e::redis::programs::run;
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, network, until};

use super::{admin, backup_ids, check_restored, contents, create_continuous_table, fill};

/// The account of every Azurite. Its key is public.
const ACCOUNT: &str = "devstoreaccount1";
const KEY: &str = "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==";
const CREATE_CONTAINER: &str = "const [library, connection] = process.argv.slice(1);
    require(library).BlobServiceClient.fromConnectionString(connection).createContainer('backups')";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-backups"]
async fn backups_are_created_restored_and_deleted_in_azure() -> anyhow::Result<()> {
    let scenario = Scenario::start("backup-azure")?;
    let prepare = concat!(env!("CARGO_MANIFEST_DIR"), "/../clients/prepare.sh");
    let installed = run(prepare, &["azurite"], b"").await?.success()?;
    let modules = format!("{}/node_modules", installed.trim().strip_prefix("azurite ").context("no folder")?);
    let folder = tempfile::tempdir()?;
    let port = network::free_port()?;
    let flags = format!("--blobPort {port} --inMemoryPersistence --disableTelemetry --skipApiVersionCheck");
    let program = format!("{modules}/.bin/azurite-blob");
    let command: Vec<_> = [program.as_str()].into_iter().chain(flags.split(' ')).map(str::to_owned).collect();
    let server = Process::start("azurite", &command, &folder.path().join("log"))?;
    let endpoint = format!("http://127.0.0.1:{port}/{ACCOUNT}");
    let library = format!("{modules}/@azure/storage-blob");
    let connection = format!(
        "DefaultEndpointsProtocol=http;AccountName={ACCOUNT};AccountKey={KEY};BlobEndpoint={endpoint}"
    );
    until("the container is created", async || {
        let created = run("node", &["-e", CREATE_CONTAINER, &library, &connection], b"").await?;
        created.success().with_context(|| server.log_tail())
    })
    .await?;

    let credentials = tempfile::tempdir()?;
    fs::write(credentials.path().join("azure_storage_account_name"), ACCOUNT)?;
    fs::write(credentials.path().join("azure_storage_account_key"), KEY)?;
    let arguments = vec!["--backup-credentials".to_owned(), credentials.path().display().to_string()];
    let cluster =
        Cluster::form(ClusterOptions { partitions: 0, arguments, ..ClusterOptions::default() }).await?;
    let admin = admin(&cluster)?;
    let endpoints = cluster.endpoints();
    let trilith = async |words: &[&str]| trilith(&endpoints, words).await?.success();
    trilith(&["backup", "store", &format!("az://backups/trilith?endpoint={endpoint}")]).await?;
    create_continuous_table(&admin, "orders", 1).await?;
    let table = cluster.client()?.table("orders").with_deadline(TIMEOUT);
    // The file has several parts.
    fill(&table, 1_200).await?;
    trilith(&["backup", "now"]).await?;
    fill(&table, 10).await?;
    let expected = contents(&table).await?;
    trilith(&["backup", "mark", "before"]).await?;
    fill(&table, 20).await?;
    trilith(&["restore", "orders", "--as", "copy", "--to", "before"]).await?;
    check_restored(&cluster, "copy", &expected).await?;
    scenario.log("a mark was restored");

    // The restored table gets an automatic backup, which can be complete before or after this list is read.
    let old = backup_ids(&admin).await?;
    trilith(&["backup", "now"]).await?;
    for id in &old {
        trilith(&["backup", "delete", id]).await?;
    }
    let left = backup_ids(&admin).await?;
    anyhow::ensure!(!old.is_empty() && !left.is_empty(), "backups are missing: {old:?}, then {left:?}");
    anyhow::ensure!(left.iter().all(|id| !old.contains(id)), "deleted backups are listed: {left:?}");
    trilith(&["backup", "verify"]).await?;
    cluster.finish()
}
