//! The users of a partition have shares of its retry records and of its time.

use std::cell::Cell;

use anyhow::{Context as _, bail, ensure};
use e2e::cluster::security::User;
use e2e::redis::{Reply, encode};
use e2e::until;
use futures::future::try_join_all;
use futures::stream::{FuturesUnordered, StreamExt as _};
use serde_json::{Map, Value};

use super::Node;

#[tokio::test(flavor = "multi_thread")]
async fn too_many_idempotency_keys_get_429_and_displace_none() -> anyhow::Result<()> {
    let node = Node::start(&[]).await?;
    // A user's share is then that of about 1,300 puts.
    node.trilith(&["table", "alter", "default", "--max-bytes", "1MiB"]).await?;
    let ann = node.writer("ann").await?;
    let eve = node.writer("eve").await?;
    let send = async |user: &User, method, id: &str, path: &str, body: &str| {
        node.rest_with(user, &["-X", method, "-H", &format!("Idempotency-Key: {id}")], path, body).await
    };
    let put = async |user, id: &str| send(user, "PUT", id, &format!("kv/{id}"), r#"{"value":1}"#).await;
    let first = [put(&ann, "first").await?.json(200)?, put(&eve, "first").await?.json(200)?];

    let batch: Map<_, _> = (0..1_000).map(|key| (key.to_string(), Value::from(1))).collect();
    let batch = Value::from(batch).to_string();
    let round = Cell::new(0);
    let refused = until("a write is refused", async || {
        round.set(round.get() + 1);
        send(&eve, "POST", &format!("batch-{}", round.get()), "kv/batch", &batch).await?;
        let id = format!("put-{}", round.get());
        let response = put(&eve, &id).await?;
        ensure!(response.header("retry-after").is_some(), "{}", response.text());
        response.problem(429, "rate-limit").map(|_| id)
    })
    .await?;
    node.rest(&eve, "GET", &format!("kv/{refused}"), "").await?.with_status(404)?;

    put(&ann, "second").await?.with_status(200)?;
    node.rest(&eve, "PUT", "kv/plain", r#"{"value":1}"#).await?.with_status(200)?;
    let again = [put(&ann, "first").await?.json(200)?, put(&eve, "first").await?.json(200)?];
    ensure!(again == first && first[0] != first[1], "{first:?}, and then {again:?}");
    until("the refused write passes", async || put(&eve, &refused).await?.with_status(200)).await?;
    node.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn endless_scripts_of_a_reader_and_a_writer_stop_no_write_of_another_user() -> anyhow::Result<()> {
    const CONNECTIONS: usize = 30;
    const SCRIPT: &str = "local s = ('x'):rep(1e5) while true do s:upper() end";
    let node = Node::start(&[]).await?;
    let reader = node.cluster.create_user("eve", &["--grant", "default:public:=read"]).await?;
    let writer = node.writer("bob").await?;
    let mut ann = node.redis(&node.writer("ann").await?, "default").await?;
    let mut connections = Vec::new();
    for (user, name) in [(&reader, "EVAL_RO"), (&writer, "EVAL")] {
        let opened = try_join_all((0..CONNECTIONS).map(|_| node.redis(user, "default"))).await?;
        connections.extend(opened.into_iter().map(|connection| (connection, name)));
    }
    // Each script runs for a second. So the queue has those of a minute, and commands time out after ten seconds.
    for (connection, name) in &mut connections {
        connection.send(&encode(&[*name, SCRIPT, "0"].map(Vec::from))).await?;
    }
    let mut replies: FuturesUnordered<_> =
        connections.iter_mut().map(|(connection, _)| connection.reply()).collect();
    let (reply, _) = replies.next().await.context("no script was sent")??;
    ensure!(
        matches!(&reply, Reply::Error(_)) && !reply.to_string().contains("NOPERM"),
        "a script returned {reply}"
    );
    tokio::select! {
        biased;
        _ = replies.take(CONNECTIONS).count() => bail!("the write has waited for half of the scripts"),
        reply = ann.run(&["SET", "key", "1"]) => drop(reply?),
    }
    drop(connections);
    node.finish()
}
