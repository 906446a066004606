//! Tests that streams outlast the secret with which they began.

use std::time::Duration;

use anyhow::ensure;
use e2e::cluster::security::{replace, secret_in};
use e2e::until;
use tokio::time::Instant;
use trilith_client::{Client, Credentials, Error, Interest, Keys, Operation, Options, WatchOptions};

use super::single_node_with_tls;

/// Enough for the client to read its file again, and for the node to end its stream twice.
const GRACE_PERIOD: Duration = Duration::from_secs(22);

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_and_a_watch_change_over_to_a_new_secret() -> anyhow::Result<()> {
    let (mut cluster, certificates) = single_node_with_tls().await?;
    let ann = cluster.create_user("ann", &["--role", "writer"]).await?;
    cluster.set_security("required").await?;
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("password");
    replace(&file, &ann.secret)?;
    let fixed = ann.options(&certificates.client_ca());
    let following = Options { credentials: Some(Credentials::from_file("ann", &file)?), ..fixed.clone() };
    let outdated = Client::connect(vec![cluster.endpoint(0)?], fixed).await?;
    let client = Client::connect(vec![cluster.endpoint(0)?], following).await?;
    let [mut outdated_watch, mut watch] = [&outdated, &client].map(|client| {
        let interests = vec![Interest::new(1, Keys::Key("last".into()))];
        client.table("default").watch(WatchOptions { interests, ..WatchOptions::default() })
    });
    outdated_watch.begin().await?;
    watch.begin().await?;
    let pipeline = client.pipeline("default");
    pipeline.submit(Operation::add("count", 1)).await?.await?;

    let rotate = async || secret_in(&cluster.trilith_as_owner(&["user", "rotate", "ann"]).await?.success()?);
    replace(&file, &rotate().await?)?;
    let began = Instant::now();
    let mut pace = tokio::time::interval(Duration::from_millis(20));
    while pace.tick().await < began + GRACE_PERIOD {
        pipeline.submit(Operation::add("count", 1)).await?.await?;
    }
    // A user has two secrets, so this ends the first one.
    rotate().await?;
    until("the watch with the first secret fails", async || {
        let error = outdated_watch.next().await.err();
        ensure!(matches!(error, Some(Error::PermissionDenied(_))), "its error is {error:?}");
        Ok(())
    })
    .await?;
    pipeline.submit(Operation::add("last", 1)).await?.await?;
    let event = async {
        while watch.next().await?.events.is_empty() {}
        anyhow::Ok(())
    };
    tokio::time::timeout(e2e::TIMEOUT, event).await??;
    cluster.finish()
}
