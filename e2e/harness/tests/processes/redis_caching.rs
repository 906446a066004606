//! What caches rely on: CLIENT TRACKING, keyspace notifications and FLUSHALL.

use anyhow::ensure;
use e2e::redis::Connection;
use e2e::{Cluster, ClusterOptions, Scenario, until};

use crate::redis_transcript::{expect, expect_end, expect_message, open, read_until, run};

const INVALIDATE: &str = "message __redis__:invalidate";

#[tokio::test(flavor = "multi_thread")]
async fn clients_learn_of_changes_on_other_nodes() -> anyhow::Result<()> {
    let scenario = Scenario::start("tracking and notifications")?;
    let cluster = Cluster::form(ClusterOptions { partitions: 1, ..ClusterOptions::default() }).await?;
    the_recipe_for_expiry_events_works(&cluster).await?;
    scenario.log("expiry events of all databases arrive without SELECT");
    reads_are_invalidated(&cluster).await?;
    options_choose_the_keys(&cluster).await?;
    scenario.log("tracked keys are invalidated");
    rights_apply(&cluster).await?;
    a_gap_closes_the_connection(&cluster).await?;
    scenario.log("connections that may miss an event are closed");
    cluster.finish()
}

async fn the_recipe_for_expiry_events_works(cluster: &Cluster) -> anyhow::Result<()> {
    let subscriber = &mut open(cluster, 0).await?;
    expect(subscriber, "CONFIG SET notify-keyspace-events Ex", "OK").await?;
    expect(subscriber, "CONFIG GET notify*", "notify-keyspace-events xE").await?;
    run(subscriber, "SUBSCRIBE __keyevent@1__:expired").await?;
    let writer = &mut Connection::open_database(cluster.redis_address(1)?, 1).await?;
    run(writer, "SET one v PX 1").await?;
    expect_message(subscriber, "message __keyevent@1__:expired one").await?;
    run(subscriber, "PSUBSCRIBE __key*@*__:*").await?;
    run(writer, "SELECT 2").await?;
    until("the new database is watched", async || {
        ensure!(cluster.metric(0, "trilith_watches").await? == 3);
        Ok(())
    })
    .await?;
    // A subscription is confirmed when all watches of its connection run.
    run(subscriber, "PSUBSCRIBE __key*@*__:*").await?;
    run(writer, "SET two v PX 1").await?;
    expect_message(subscriber, "pmessage __key*@*__:* __keyevent@2__:expired two").await
}

/// A connection with tracking, and the one that gets its invalidations.
async fn track(cluster: &Cluster, options: &str) -> anyhow::Result<[Connection; 2]> {
    let mut reader = open(cluster, 0).await?;
    let mut listener = open(cluster, 0).await?;
    let id = run(&mut listener, "CLIENT ID").await?;
    run(&mut listener, "SUBSCRIBE __redis__:invalidate").await?;
    expect(&mut reader, format!("CLIENT TRACKING ON REDIRECT {id} {options}").trim(), "OK").await?;
    Ok([reader, listener])
}

async fn reads_are_invalidated(cluster: &Cluster) -> anyhow::Result<()> {
    let writer = &mut open(cluster, 1).await?;
    let [reader, listener] = &mut track(cluster, "").await?;
    for (read, write, invalidated) in [
        ("GET absent", "SET absent v", "absent"),
        ("HGETALL hash", "HSET hash f v", "hash"),
        ("TTL hash", "EXPIRE hash 100", "hash"),
        ("EVAL redis.call('set','{s}a',1);redis.call('get','{s}a') 1 {s}", "DEL {s}a", "{s}a"),
        ("EVAL redis.call('psetex','t',1,1);redis.call('get','t') 1 t", "PING", "t"),
        ("GET ", "SET  empty", ""),
        ("GET absent", "FLUSHALL", "(nil)"),
    ] {
        run(reader, read).await?;
        run(writer, "SET untracked v").await?;
        run(writer, write).await?;
        expect_message(listener, &format!("{INVALIDATE} {invalidated}")).await?;
    }
    let pushed = &mut open(cluster, 2).await?;
    pushed.send(b"HELLO 3\r\nCLIENT TRACKING ON OPTIN\r\nCLIENT CACHING YES\r\n").await?;
    // The last mode applies.
    pushed.send(b"CLIENT TRACKING ON\r\nGET k\r\nBLPOP none 0\r\n").await?;
    read_until(pushed, "+OK\r\n_\r\n").await?;
    run(writer, "SET k v").await?;
    read_until(pushed, ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n").await
}

async fn options_choose_the_keys(cluster: &Cluster) -> anyhow::Result<()> {
    let writer = &mut open(cluster, 1).await?;
    for (options, commands) in [
        ("OPTIN", "CLIENT CACHING YES;MULTI;PING;GET b;EXEC;GET a"),
        ("OPTOUT", "CLIENT CACHING NO;GET a;GET b"),
        ("NOLOOP", "GET a;SET a own;GET b"),
        ("BCAST PREFIX b", "GET a"),
    ] {
        let [reader, listener] = &mut track(cluster, options).await?;
        for command in commands.split(';') {
            run(reader, command).await?;
        }
        run(writer, "SET a 1").await?;
        run(writer, "SET b 1").await?;
        expect_message(listener, &format!("{INVALIDATE} b")).await?;
    }
    Ok(())
}

async fn rights_apply(cluster: &Cluster) -> anyhow::Result<()> {
    let user = cluster.create_user("tenant", &["--grant", "1:own:=read", "--grant", "1=write"]).await?;
    let tenant = &mut Connection::open_as(cluster.redis_address(0)?, &user, "1").await?;
    run(tenant, "SET own:k v").await?;
    for command in [
        "FLUSHALL",
        "CLIENT TRACKING ON BCAST",
        "SUBSCRIBE __keyevent@2__:expired",
        "CONFIG SET notify-keyspace-events KA",
    ] {
        let reply = run(tenant, command).await?;
        ensure!(reply.starts_with("NOPERM"), "{command}: {reply}");
    }
    expect(tenant, "CONFIG SET notify-keyspace-events E", "OK").await?;
    expect(tenant, "CONFIG GET notify*", "notify-keyspace-events xE").await?;
    expect(tenant, "GET own:k", "v").await?;
    expect(&mut open(cluster, 1).await?, "FLUSHALL", "OK").await?;
    expect(tenant, "GET own:k", "(nil)").await
}

async fn a_gap_closes_the_connection(cluster: &Cluster) -> anyhow::Result<()> {
    let [reader, listener] = &mut track(cluster, "").await?;
    run(reader, "GET k").await?;
    let notified = &mut open(cluster, 1).await?;
    run(notified, "SUBSCRIBE __keyevent@0__:expired").await?;
    cluster.trilith_as_owner(&["table", "alter", "default", "--history", "off"]).await?.exited_with(0)?;
    for connection in [reader, listener, notified] {
        expect_end(connection).await?;
    }
    let subscriber = &mut Connection::open_database(cluster.redis_address(0)?, 2).await?;
    run(subscriber, "SUBSCRIBE news").await?;
    cluster.trilith_as_owner(&["table", "drop", "2", "--yes"]).await?.exited_with(0)?;
    expect_end(subscriber).await
}
