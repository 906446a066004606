//! Tests how the programs handle the contents of a user's Secret.

use std::fs;

use anyhow::ensure;
use e2e::commands::run;
use e2e::{Cluster, ClusterOptions};

use super::single_node_with_tls;

#[tokio::test(flavor = "multi_thread")]
async fn the_user_folder_applies_to_an_endpoint_in_a_flag() -> anyhow::Result<()> {
    let (mut cluster, certificates) = single_node_with_tls().await?;
    let user = cluster.create_user("ann", &["--grant", "default:own/=read,write"]).await?;
    cluster.set_security("required").await?;
    let folder = tempfile::tempdir()?;
    fs::write(folder.path().join("username"), &user.name)?;
    fs::write(folder.path().join("password"), &user.secret)?;
    fs::copy(certificates.client_ca(), folder.path().join("ca.crt"))?;
    let put = ["-e", &cluster.endpoints(), "put", "own/a", "1"];
    run("trilith", &put, &[]).await?.exited_with(1)?;
    run("trilith", &put, &[("TRILITH_USER_FOLDER", &folder.path().to_string_lossy())]).await?.success()?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_error_or_log_shows_the_secret_of_a_url() -> anyhow::Result<()> {
    let cluster =
        Cluster::form(ClusterOptions { nodes: 1, partitions: 1, ..ClusterOptions::default() }).await?;
    let commands = [
        "trilith -e URL get k",
        "trilith -e URL ping",
        "trilith URL",
        "trilith get k URL",
        "trilith login URL",
        "trilith import URL",
        "trilith backup store URL",
        "trilith backup read URL",
        "trilith config set backup_store URL -o json",
        "trilith config set otlp_endpoint URL",
        "trilith-node --backup-store URL",
        "trilith-node --join URL",
        "trilith-node --config URL",
    ];
    for url in
        ["redis://ann:marked@127.0.0.1:9", "http://ann:marked@127.0.0.1:9", "http://127.0.0.1:9?token=marked"]
    {
        for command in commands {
            let command = command.replace("URL", url);
            let words: Vec<&str> = command.split(' ').collect();
            let result = run(words[0], &words[1..], &[("TRILITH_ENDPOINT", &cluster.endpoints())]).await?;
            let has_secret = result.stdout.contains("marked") || result.stderr.contains("marked");
            ensure!(result.status != Some(0) && !has_secret, "{result:?}");
        }
    }
    ensure!(!cluster.log_of(0)?.contains("marked"), "the log has the secret");
    cluster.finish()
}
