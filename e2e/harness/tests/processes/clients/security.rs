//! Tests TLS and users, with the files that Kubernetes mounts from the Secret of a `KVUser`.

use std::fs;
use std::path::Path;

use anyhow::ensure;
use e2e::cluster::security::{Certificates, User};
use e2e::{Cluster, ClusterOptions, Scenario};
use futures::future::try_join_all;
use serde_json::json;
use tempfile::TempDir;

use super::languages::{self, Language};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-clients"]
async fn clients_use_tls_and_authenticate() -> anyhow::Result<()> {
    let scenario = Scenario::start("clients: security")?;
    let certificates = Certificates::create().await?;
    let foreign = Certificates::create().await?;
    let options = ClusterOptions { arguments: certificates.arguments(), ..ClusterOptions::default() };
    let mut cluster = Cluster::form(options).await?;
    let user = cluster.create_user("ann", &["--grant", "default:own/=read,write"]).await?;
    cluster.set_security("required").await?;
    let impostor = User { secret: "wrong".to_owned(), ..user.clone() };
    let valid = user_folder(&user, &certificates.client_ca())?;
    let wrong_secret = user_folder(&impostor, &certificates.client_ca())?;
    let wrong_ca = user_folder(&user, &foreign.client_ca())?;

    let endpoints = cluster.endpoints();
    // One language at a time, because their runtimes need much processor time to start.
    for language in languages::all()? {
        a_user_has_its_rights(&language, &endpoints, &valid).await?;
        // A secret is accepted on loopback without TLS. So only the second case shows that TLS is used.
        let cases: [(_, _, &[_]); 2] = [
            (&wrong_secret, "20000", &["PermissionDenied"]),
            (&wrong_ca, "2000", &["Unavailable", "DeadlineExceeded"]),
        ];
        try_join_all(cases.map(async |(folder, deadline_ms, errors)| {
            let driver = language.start(&endpoints, &environment(folder, deadline_ms))?;
            let result = driver.call(json!({ "op": "get", "key": "own/a" })).await?;
            let is_expected = result.as_ref().is_err_and(|error| errors.contains(&error.name.as_str()));
            ensure!(is_expected, "{}: expected {errors:?}, got {result:?}", language.name);
            driver.finish().await
        }))
        .await?;
        scenario.log(format_args!("{} verifies the nodes and authenticates", language.name));
    }
    cluster.finish()
}

async fn a_user_has_its_rights(language: &Language, endpoints: &str, folder: &TempDir) -> anyhow::Result<()> {
    let driver = language.start(endpoints, &environment(folder, "20000"))?;
    let prefix = format!("own/{}/", language.name);
    let mut watch = driver.begin(json!({ "op": "watch", "prefix": prefix, "events": 1 })).await?;
    watch.result().await??;
    // The keys are in several partitions, so the client connects to several nodes.
    for number in 0..10 {
        driver.call(json!({ "op": "put", "key": format!("{prefix}{number}"), "value": "1" })).await??;
    }
    watch.result().await??;
    let items = driver.call(json!({ "op": "scan", "prefix": prefix })).await??;
    ensure!(items.as_array().map(Vec::len) == Some(10), "{} found {items}", language.name);
    let result = driver.call(json!({ "op": "put", "key": "other", "value": "1" })).await?;
    let is_denied = result.as_ref().is_err_and(|error| error.name == "PermissionDenied");
    ensure!(is_denied, "{}: a write without the right returned {result:?}", language.name);
    driver.finish().await
}

fn user_folder(user: &User, ca: &Path) -> anyhow::Result<TempDir> {
    let folder = TempDir::new()?;
    fs::write(folder.path().join("username"), &user.name)?;
    fs::write(folder.path().join("password"), &user.secret)?;
    fs::copy(ca, folder.path().join("ca.crt"))?;
    Ok(folder)
}

fn environment(folder: &TempDir, deadline_ms: &str) -> [(&'static str, String); 2] {
    [
        ("TRILITH_USER_FOLDER", folder.path().display().to_string()),
        ("TRILITH_DRIVER_DEADLINE_MS", deadline_ms.to_owned()),
    ]
}
