//! Revokes a user with open connections, looks for secrets in logs and files, and recovers a cluster
//! without users and valid certificates.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::cluster::security::{Certificates, User, replace};
use e2e::redis::Reply;
use e2e::{Cluster, ClusterOptions, Scenario, limit, until};
use proto::v1::{ListSlowOperationsRequest, TopRequest, TopRow};
use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::matrix::grpc::{self, encoded, watch_request};
use super::matrix::{redis, text};
use super::sessions::{log_in, sessions_are_safe, status_with_session};

/// How long a user may have access after `trilith user drop`.
const MAX_REVOCATION_TIME: Duration = Duration::from_secs(2);
const PASSWORD: &str = "marked-password-5e0c8";

#[tokio::test(flavor = "multi_thread")]
async fn access_can_be_revoked_and_recovered() -> anyhow::Result<()> {
    let scenario = Scenario::start("access")?;
    let mut certificates = Certificates::create().await?;
    let arguments = [certificates.arguments(), ["--log-level", "trace"].map(str::to_owned).to_vec()].concat();
    let options = ClusterOptions { nodes: 1, partitions: 1, arguments, ..ClusterOptions::default() };
    let mut cluster = Cluster::form(options).await?;
    let ann = cluster.create_user("ann", &["--role", "reader"]).await?;
    let bob = cluster.create_user_with_password("bob", "reader", PASSWORD).await?;
    cluster.trilith_as_owner(&["put", "k", "1"]).await?.exited_with(0)?;
    cluster.set_security("required").await?;

    let reply = redis::open(cluster.redis_address(0)?, Some(&bob)).await?.command(&["GET", "k"]).await?;
    ensure!(reply.bytes()? == b"1", "a user with a password gets {reply:?}");
    sessions_are_safe(&cluster, &certificates, &ann).await?;
    sessions_are_safe(&cluster, &certificates, &bob).await?;
    scenario.log("a browser can log in, and other pages cannot use its session");
    slow_operations_show_only_readable_keys(&cluster, &certificates).await?;
    scenario.log("slow operations have keys only for users who may read them");
    top_hides_other_users_and_their_keys(&cluster, &certificates, &ann).await?;
    let session = log_in(&cluster, &certificates, &ann).await?;
    a_dropped_user_has_no_access(&cluster, &ann).await?;
    let status = status_with_session(&cluster, &certificates, &session, &[]).await?;
    ensure!(status == 401, "the session of a dropped user gets {status}");
    scenario.log("a dropped user has no access, and open watches and subscriptions have ended");
    secrets_are_not_stored(&cluster, &[&ann, &bob], &session).await?;
    scenario.log("no log and no file of the node contains a secret");

    cluster.trilith_as_owner(&["user", "drop", "bob"]).await?.exited_with(0)?;
    cluster.stop(0).await?;
    install_expired_certificate(&certificates)?;
    cluster.start(0).await?;
    let eve = cluster.create_user("eve", &["--role", "reader"]).await?;
    ensure!(
        read_with_tls(&cluster, &certificates, &eve).await.is_err(),
        "an expired certificate was accepted"
    );
    let authority = certificates.add_authorities().await?;
    certificates.issue(authority, &[authority]).await?;
    until("the new user has access with the new certificate", async || {
        read_with_tls(&cluster, &certificates, &eve).await
    })
    .await?;
    scenario.log("the admin socket recovers a cluster without users and valid certificates");
    cluster.finish()
}

async fn read_with_tls(cluster: &Cluster, certificates: &Certificates, user: &User) -> anyhow::Result<()> {
    let client = cluster.client_with(user.options(&certificates.client_ca()))?;
    let item = client.table("default").with_deadline(Duration::from_secs(2)).get("k").await?;
    ensure!(item.is_some_and(|item| item.value == "1"), "the item is missing");
    Ok(())
}

async fn slow_operations_show_only_readable_keys(
    cluster: &Cluster,
    certificates: &Certificates,
) -> anyhow::Result<()> {
    let user = cluster.create_user("dan", &["--grant", "default:public/=read"]).await?;
    let admin = cluster.client_with(user.options(&certificates.client_ca()))?.admin();
    cluster.trilith_as_owner(&["config", "set", "slow_operation", "1ms"]).await?.exited_with(0)?;
    let value = "x".repeat(100_000);
    until("both writes are slow operations", async || {
        for key in ["public/a", "private/a"] {
            cluster.trilith_as_owner(&["put", key, &value]).await?.exited_with(0)?;
        }
        let all = cluster.trilith_as_owner(&["cluster", "slow"]).await?.success()?;
        ensure!(all.contains("public/a") && all.contains("private/a"), "{all}");
        Ok(())
    })
    .await?;
    let listed = admin.list_slow_operations(ListSlowOperationsRequest::default()).await?.operations;
    let keys: BTreeSet<_> = listed.iter().map(|operation| operation.key.as_deref()).collect();
    ensure!(keys == BTreeSet::from([None, Some(b"public/a".as_slice())]), "the user sees {keys:?}");
    cluster.trilith_as_owner(&["user", "drop", "dan"]).await?.exited_with(0)
}

async fn top_hides_other_users_and_their_keys(
    cluster: &Cluster,
    certificates: &Certificates,
    other: &User,
) -> anyhow::Result<()> {
    let user = cluster.create_user("fay", &["--grant", "default:public/=read"]).await?;
    let client = cluster.client_with(user.options(&certificates.client_ca()))?;
    let mut redis = redis::open(cluster.redis_address(0)?, Some(other)).await?;
    redis.run(&["CLIENT", "SETNAME", "secret-name"]).await?;
    // On a slow machine, the requests may have left the sample.
    let (top, all) = until("both users are in the sample", async || {
        redis.run(&["GET", "private/b"]).await?;
        ensure!(client.table("default").get("denied").await.is_err(), "the user may read all keys");
        client.table("default").get("public/b").await?;
        let top = client.admin().top(TopRequest::default()).await?;
        let all = cluster.trilith_as_owner(&["top", "--limit=50"]).await?.success()?;
        let names = ["private/b", "public/b", "secret-name", &other.name, &user.name];
        ensure!(names.iter().all(|name| all.contains(name)), "the owner sees {all}");
        Ok((top, all))
    })
    .await?;
    ensure!(!all.contains("denied"), "a user has added a key that it may not use: {all}");
    let users = |rows: &[TopRow]| rows.iter().map(|row| row.user.clone()).collect::<BTreeSet<_>>();
    let expected = BTreeSet::from([None, Some(user.name.clone())]);
    ensure!(users(&top.users) == expected && users(&top.clients) == expected, "{top:?}");
    let text = format!("{top:?}");
    ensure!(
        text.contains("public/b") && !text.contains("private/") && !text.contains("secret-name"),
        "{text}"
    );
    cluster.trilith_as_owner(&["user", "drop", &user.name]).await?.exited_with(0)
}

async fn a_dropped_user_has_no_access(cluster: &Cluster, user: &User) -> anyhow::Result<()> {
    let address = cluster.redis_address(0)?;
    let mut redis = redis::open(address, Some(user)).await?;
    let mut subscriber = redis::open(address, Some(user)).await?;
    let reply = subscriber.command(&["SUBSCRIBE", "__keyspace@0__:k"]).await?;
    ensure!(matches!(reply, Reply::Array(Some(_))), "SUBSCRIBE returned {reply:?}");
    let mut text = text::Connection::open(cluster.text_address(0)?, Some(user)).await?;
    ensure!(text.send("GET|k").await? == "OK|1", "the user has no access");
    let grpc = grpc::Connection::open(&cluster.endpoint(0)?)?;
    let mut watch = grpc.call(Some(user), "/trilith.v1.KV/Watch", encoded(&watch_request())).await?;
    ensure!(watch.message().await?.is_some(), "the watch ended at once");
    let mut events = TcpStream::connect(cluster.http_address(0)?).await?;
    let head = format!(
        "GET /api/v1/watch HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nAuthorization: {}\r\n\r\n",
        user.authorization()
    );
    events.write_all(head.as_bytes()).await?;
    let mut status = [0; 12];
    events.read_exact(&mut status).await?;
    ensure!(&status == b"HTTP/1.1 200", "the watch got {}", status.escape_ascii());

    cluster.trilith_as_owner(&["user", "drop", &user.name]).await?.exited_with(0)?;
    let streams = async {
        while let Ok(Some(_)) = watch.message().await {}
        // A reset also ends the stream.
        let _ = events.read_to_end(&mut Vec::new()).await;
        while !matches!(subscriber.reply().await, Err(_) | Ok((Reply::Error(_), _))) {}
    };
    let requests = limit::until("open connections have no access", MAX_REVOCATION_TIME, async || {
        let reply = redis.command(&["GET", "k"]).await;
        ensure!(!matches!(reply, Ok(Reply::Bulk(_))), "GET returned {reply:?}");
        let response = text.send("GET|k").await;
        ensure!(!response.as_ref().is_ok_and(|line| line.starts_with("OK")), "GET returned {response:?}");
        Ok(())
    });
    let (streams, requests) = tokio::join!(timeout(limit::timeout(MAX_REVOCATION_TIME), streams), requests);
    streams.context("a watch or subscription of a dropped user is still open")?;
    requests?;
    ensure!(redis::open(address, Some(user)).await.is_err(), "a dropped user can authenticate");
    Ok(())
}

/// Searches the log at level `trace` and all files of the node.
async fn secrets_are_not_stored(cluster: &Cluster, users: &[&User], session: &str) -> anyhow::Result<()> {
    ensure!(cluster.log_of(0)?.contains("TRACE"), "the node does not log at level trace");
    let folder = cluster.data(0)?.parent().context("the data folder has no parent")?.display().to_string();
    let mut arguments = ["-rlF", "--devices=skip", "-e", session].map(str::to_owned).to_vec();
    for user in users {
        let encoded = user.authorization().replace("Basic ", "");
        arguments.extend(["-e".to_owned(), user.secret.clone(), "-e".to_owned(), encoded]);
    }
    arguments.push(folder);
    // Status 1: there is no match.
    e2e::redis::programs::run("grep", &arguments, b"").await?.exited_with(1)
}

fn install_expired_certificate(certificates: &Certificates) -> anyhow::Result<()> {
    let mut parameters = CertificateParams::new(vec!["127.0.0.1".to_owned(), "peer.trilith".to_owned()])?;
    parameters.not_before = date_time_ymd(2020, 1, 1);
    parameters.not_after = date_time_ymd(2021, 1, 1);
    let key = KeyPair::generate()?;
    let certificate = parameters.self_signed(&key)?;
    for kind in ["clients", "peers"] {
        let folder = certificates.nodes().join(kind);
        replace(&folder.join("tls.key"), &key.serialize_pem())?;
        replace(&folder.join("tls.crt"), &certificate.pem())?;
    }
    Ok(())
}
