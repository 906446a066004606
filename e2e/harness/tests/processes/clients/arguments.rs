//! Invalid arguments that all languages can express. Each client has its own tests of the others.

use std::fs;

use anyhow::ensure;
use e2e::programs::run_to_end;
use scripted::Cluster;
use serde_json::json;
use tokio::process::Command;

use super::languages;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-clients"]
async fn clients_send_nothing_of_an_invalid_call() -> anyhow::Result<()> {
    let cluster = Cluster::of(1).await;
    let invalid = json!({ "op": "put", "key": "k", "value": "v", "ttl_ms": 0 });
    let operations = json!([{ "op": "put", "key": "k", "value": "v" }, invalid]);
    let calls = [
        invalid,
        json!({ "op": "batch", "operations": operations }),
        json!({ "op": "batch", "operations": operations, "atomic": true }),
        json!({ "op": "txn", "if": [], "then": [], "else": operations }),
        json!({ "op": "add", "key": "k", "by": 1, "ttl_ms": 0 }),
        json!({ "op": "delete_prefix", "prefix": "" }),
        json!({ "op": "lock", "key": "k", "handle": "short", "ttl_ms": 999 }),
    ];
    for language in languages::all()? {
        let driver = language.start(&cluster.nodes[0].address(), &[])?;
        for call in &calls {
            let error = match driver.call(call.clone()).await? {
                Ok(batch) => batch["results"][0]["error"].clone(),
                Err(error) => error.name.into(),
            };
            ensure!(error == "InvalidArgument", "{} returns {error} for {call}", language.name);
        }
        driver.finish().await?;
        ensure!(cluster.nodes[0].received().is_empty(), "{} has sent a request", language.name);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-clients"]
async fn clients_reject_an_incomplete_user_folder() -> anyhow::Result<()> {
    let cluster = Cluster::of(1).await;
    let parent = tempfile::tempdir()?;
    let node = &cluster.nodes[0];
    let folders: [(_, &[_]); 3] =
        [("complete", &["username", "password"]), ("name", &["username"]), ("secret", &["password"])];
    for (name, files) in folders {
        fs::create_dir(parent.path().join(name))?;
        files.iter().try_for_each(|file| fs::write(parent.path().join(name).join(file), "ann"))?;
    }
    for language in languages::all()? {
        for name in ["complete", "name", "secret", "missing"] {
            let folder = ("TRILITH_USER_FOLDER", parent.path().join(name).display().to_string());
            let driver = language.start(&node.address(), &[folder])?;
            let earlier = node.received().len();
            // This fails if the driver has exited already.
            let _ = driver.begin(json!({ "op": "get", "key": "k" })).await;
            let ended = driver.finish().await;
            let works = [ended.is_ok(), node.received().len() > earlier];
            ensure!(works == [name == "complete"; 2], "{} with the folder {name}: {ended:?}", language.name);
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-clients"]
async fn clients_do_not_print_the_password_in_an_endpoint() -> anyhow::Result<()> {
    for language in languages::all()? {
        for endpoint in
            ["rediss://ann:marked@127.0.0.1:9", "ann:marked,1@127.0.0.1:9", "127.0.0.1:9?password=marked"]
        {
            let output = run_to_end(
                &language.name,
                Command::new(&language.tour).env("TRILITH_ENDPOINT", endpoint),
                b"",
            )
            .await?;
            let error = String::from_utf8_lossy(&output.stderr);
            ensure!(error.contains("a password") && !error.contains("marked"), "{}: {error}", language.name);
        }
    }
    Ok(())
}
