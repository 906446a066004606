//! Users learn nothing about keys that they may not read, and cannot disturb the requests of others.

use std::time::{Duration, Instant};

use anyhow::ensure;
use e2e::cluster::security::User;
use e2e::curl::{HttpResponse, curl};
use e2e::redis::Reply;
use e2e::{Cluster, until};
use proto::v1::{AlterTableRequest, IndexSettings};

use super::matrix::redis::open;

const PRIVATE: &str = "hr-bob";
const VALUE: &str = r#"{"mail":"a"}"#;

#[tokio::test(flavor = "multi_thread")]
async fn errors_and_events_show_keys_only_to_their_readers() -> anyhow::Result<()> {
    let (cluster, _certificates) = super::single_node_with_tls().await?;
    let writer = cluster.create_user("writer", &["--role", "writer"]).await?;
    let shop = cluster.create_user("shop", &["--grant", "default:{t}shop=write"]).await?;
    for (key, value) in
        [("{t}hr-bob", r#"{"mail":"a","team":"x"}"#), ("{t}hr-eve", r#"{"mail":"b","team":"x"}"#)]
    {
        cluster.trilith_as_owner(&["put", key, value]).await?.exited_with(0)?;
    }
    for (name, event) in [("mail", "was built"), ("team", "could not be built")] {
        let path = format!("$.{name}");
        let name = name.to_owned();
        let add_indexes = vec![IndexSettings { name, path, unique: true, ..IndexSettings::default() }];
        let request =
            AlterTableRequest { name: "default".to_owned(), add_indexes, ..AlterTableRequest::default() };
        cluster.admin_at(0)?.alter_table(request).await?;
        let events = until("the build has ended", async || {
            let events = send(&cluster, &shop, "cluster/events", &[]).await?.text();
            ensure!(events.contains(event), "{events}");
            Ok(events)
        });
        let events = events.await?;
        ensure!(!events.contains(PRIVATE), "{events}");
    }
    let put = format!(r#"{{"value":{VALUE}}}"#);
    let batch = format!(r#"{{"{{t}}shop":{VALUE}}}"#);
    let requests: [(&str, &[&str], u16); 4] = [
        ("tables/default/indexes/team", &[], 200),
        ("kv/%7Bt%7Dshop", &["-X", "PUT", "-d", &put], 409),
        ("kv/batch", &["-d", &batch], 200),
        ("kv/batch?atomic=true", &["-d", &batch], 409),
    ];
    for (path, arguments, status) in requests {
        for (user, may_read) in [(&writer, true), (&shop, false)] {
            let text = send(&cluster, user, path, arguments).await?.with_status(status)?.text();
            ensure!(text.contains(PRIVATE) == may_read, "{} gets from {path}: {text}", user.name);
        }
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn loading_a_script_needs_the_right_and_the_rate_of_eval() -> anyhow::Result<()> {
    const SCRIPT: &str = "return 1";
    const DIGEST: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
    let (cluster, _certificates) = super::single_node_with_tls().await?;
    let monitor = cluster.create_user("monitor", &["--role", "metrics"]).await?;
    let mut connection = open(cluster.redis_address(0)?, Some(&monitor)).await?;
    for command in [["SCRIPT", "LOAD", SCRIPT], ["EVAL", SCRIPT, "0"], ["SCRIPT", "EXISTS", DIGEST]] {
        let reply = connection.command(&command).await?;
        ensure!(matches!(&reply, Reply::Error(error) if error.starts_with("NOPERM")), "{command:?}: {reply}");
    }
    cluster.trilith_as_owner(&["user", "grant", "monitor", "--role=reader"]).await?.success()?;
    let exists = e2e::until("the user has the right", async || {
        connection.command(&["SCRIPT", "EXISTS", DIGEST]).await?.array_items()
    })
    .await?;
    ensure!(exists == [Reply::Integer(0)], "the script was compiled");

    let shop = cluster.create_user("shop", &["--grant", "default:shop=read", "--max-rate", "2"]).await?;
    let mut connection = open(cluster.redis_address(0)?, Some(&shop)).await?;
    let began = Instant::now();
    for _ in 0..6 {
        let reply = connection.command(&["SCRIPT", "LOAD", SCRIPT]).await?;
        ensure!(reply.bytes()? == DIGEST.as_bytes(), "{reply}");
    }
    ensure!(began.elapsed() > Duration::from_secs(1), "the commands did not wait for the rate limit");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_user_has_its_own_idempotency_keys() -> anyhow::Result<()> {
    let (cluster, _certificates) = super::single_node_with_tls().await?;
    for (role, path, status) in [("reader", "kv/a", 403), ("writer", "kv/b", 200)] {
        let user = cluster.create_user(role, &["--role", role]).await?;
        let arguments = ["-X", "PUT", "-H", "Idempotency-Key: o7", "-d", r#"{"value":1}"#];
        send(&cluster, &user, path, &arguments).await?.with_status(status)?;
    }
    cluster.finish()
}

async fn send(
    cluster: &Cluster,
    user: &User,
    path: &str,
    arguments: &[&str],
) -> anyhow::Result<HttpResponse> {
    let url = format!("http://{}/api/v1/{path}", cluster.http_address(0)?);
    curl(&[&["-H", &format!("Authorization: {}", user.authorization()), &url], arguments].concat()).await
}
