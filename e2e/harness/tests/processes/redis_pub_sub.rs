//! Publish and subscribe across nodes, and the list of their clients.

use anyhow::{Context as _, ensure};
use e2e::reshape::{await_partition_count, set_partition_count};
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, until};
use futures::FutureExt as _;
use futures::future::try_join_all;
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

use crate::redis_transcript::{expect, expect_end, expect_message, open, read_until, run};

/// It publishes the number of its commit, and returns the number of receivers.
const PUBLISH_NEXT: &str = "EVAL return(redis.call('publish','order',redis.call('incr',KEYS[1]))) 1 number";

#[tokio::test(flavor = "multi_thread")]
async fn messages_reach_the_subscribers_of_all_nodes() -> anyhow::Result<()> {
    let scenario = Scenario::start("publish and subscribe")?;
    let mut cluster = Cluster::form(ClusterOptions { partitions: 1, ..ClusterOptions::default() }).await?;
    messages_arrive_in_order(&cluster).await?;
    scenario.log("messages arrive in order, and all nodes are counted and listed");
    resp3_has_pushes(&cluster).await?;
    channels_are_checked_like_keys(&cluster).await?;
    scenario.log("users get only the channels that they may read");
    a_slow_subscriber_is_disconnected(&cluster).await?;
    scenario.log("a slow subscriber is disconnected");
    failed_nodes_lose_their_subscribers(&mut cluster).await?;
    scenario.log("a node that has missed a message disconnects its subscribers");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_messages_of_commits_arrive_in_the_order_of_the_log() -> anyhow::Result<()> {
    let scenario = Scenario::start("messages of scripts")?;
    // One node has no replica.
    let mut cluster =
        Cluster::form(ClusterOptions { nodes: 4, partitions: 1, ..ClusterOptions::default() }).await?;
    let leader = cluster.leader_of(cluster.partition_of("default", b"number").await?).await?;
    let mut publisher = open(&cluster, leader).await?;
    expect(&mut publisher, PUBLISH_NEXT, "0").await?;
    let mut subscribers = Vec::new();
    for node in (0..4).filter(|node| *node != leader) {
        let mut subscriber = open(&cluster, node).await?;
        expect(&mut subscriber, "SUBSCRIBE order", "subscribe order 1").await?;
        subscribers.push(subscriber);
    }
    let other = (leader + 1) % 4;
    let mut by_pattern = open(&cluster, other).await?;
    expect(&mut by_pattern, "PSUBSCRIBE o*r", "psubscribe o*r 1").await?;
    expect(&mut publisher, PUBLISH_NEXT, "4").await?;
    expect_message(&mut by_pattern, "pmessage o*r order 2").await?;
    expect(&mut by_pattern, "PUNSUBSCRIBE", "punsubscribe o*r 0").await?;
    for command in ["MULTI", "INCRBY number 2", "PUBLISH order 3", "SPUBLISH order shard"] {
        run(&mut publisher, command).await?;
    }
    expect(&mut publisher, "EXEC", "4 3 0").await?;
    expect(&mut publisher, "PUBLISH order 4", "3").await?;
    scenario.log("scripts and transactions count the subscribers of all nodes");

    let publishers = try_join_all((0..12).map(|number| open(&cluster, number % 4))).await?;
    let load = publishers.into_iter().map(|mut publisher| {
        // The connections to the leader break.
        tokio::spawn(async move {
            for _ in 0..50 {
                if run(&mut publisher, PUBLISH_NEXT).await.is_err() {
                    break;
                }
            }
        })
    });
    let load = try_join_all(load);
    let mut expect_numbers = async |numbers: std::ops::RangeInclusive<u64>| {
        for subscriber in &mut subscribers {
            for number in numbers.clone() {
                expect_message(subscriber, &format!("message order {number}")).await?;
            }
        }
        anyhow::Ok(())
    };
    expect_numbers(2..=100).await?;
    cluster.kill9(leader)?;
    load.await?;
    expect_numbers(101..=run(&mut open(&cluster, other).await?, "GET number").await?.parse()?).await?;
    scenario.log("no message was lost or repeated with the leader");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_message_of_a_commit_is_lost_in_a_split() -> anyhow::Result<()> {
    let _scenario = Scenario::start("messages in a split")?;
    let cluster =
        Cluster::form(ClusterOptions { nodes: 4, partitions: 1, ..ClusterOptions::default() }).await?;
    let mut subscribers = try_join_all((0..4).map(|node| open(&cluster, node))).await?;
    for subscriber in &mut subscribers {
        expect(subscriber, "SUBSCRIBE order", "subscribe order 1").await?;
    }
    let mut publisher = open(&cluster, 0).await?;
    let split = async {
        set_partition_count(&cluster.client()?.admin(), "default", 4).await?;
        await_partition_count(&cluster, "default", 4).await
    };
    let mut split = Box::pin(split);
    let mut round = 0;
    let mut publish = async || {
        round += 1;
        // Each new partition gets one of these keys.
        for key in ["a", "b", "c", "d"] {
            run(&mut publisher, &PUBLISH_NEXT.replace("number", key)).await?;
            for subscriber in &mut subscribers {
                expect_message(subscriber, &format!("message order {round}")).await?;
            }
        }
        anyhow::Ok(())
    };
    while split.as_mut().now_or_never().transpose()?.is_none() {
        publish().await?;
    }
    drop(split);
    publish().await?;
    cluster.finish()
}

async fn messages_arrive_in_order(cluster: &Cluster) -> anyhow::Result<()> {
    let mut publisher = open(cluster, 0).await?;
    let mut local = open(cluster, 0).await?;
    let mut remote = open(cluster, 1).await?;
    let mut by_pattern = open(cluster, 2).await?;
    expect(&mut remote, "CLIENT SETNAME worker", "OK").await?;
    let id = run(&mut remote, "CLIENT ID").await?;
    expect(&mut local, "SUBSCRIBE news", "subscribe news 1").await?;
    expect(&mut remote, "SUBSCRIBE news", "subscribe news 1").await?;
    expect(&mut remote, "SSUBSCRIBE news", "ssubscribe news 1").await?;
    expect(&mut by_pattern, "PSUBSCRIBE *", "psubscribe * 1").await?;
    ensure!(cluster.metric(2, "trilith_watches").await? == 0, "the pattern has started a watch");

    for number in 0..100 {
        expect(&mut publisher, &format!("PUBLISH news {number}"), "3").await?;
    }
    expect(&mut publisher, "SPUBLISH news shard", "1").await?;
    for number in 0..100 {
        expect_message(&mut local, &format!("message news {number}")).await?;
        expect_message(&mut remote, &format!("message news {number}")).await?;
        expect_message(&mut by_pattern, &format!("pmessage * news {number}")).await?;
    }
    expect_message(&mut remote, "smessage news shard").await?;
    ensure!(cluster.metric(0, "trilith_published_messages_total").await? == 101);

    expect(&mut publisher, "PUBSUB CHANNELS n*", "news").await?;
    expect(&mut publisher, "PUBSUB NUMSUB news other", "news 2 other 0").await?;
    expect(&mut publisher, "PUBSUB SHARDNUMSUB news", "news 1").await?;
    expect(&mut publisher, "PUBSUB NUMPAT", "1").await?;
    for (filter, lines, has_worker) in
        [("TYPE pubsub", 3, true), ("TYPE normal", 1, false), (format!("ID {id}").as_str(), 1, true)]
    {
        let list = run(&mut publisher, &format!("CLIENT LIST {filter}")).await?;
        ensure!(list.lines().count() == lines && list.contains(" name=worker ") == has_worker, "{list}");
    }

    expect(&mut remote, "SUBSCRIBE __keyspace@0__:k", "subscribe __keyspace@0__:k 2").await?;
    expect(&mut publisher, "SET k 1", "OK").await?;
    expect_message(&mut remote, "message __keyspace@0__:k set").await?;
    expect(&mut remote, "UNSUBSCRIBE news", "unsubscribe news 1").await?;
    expect(&mut by_pattern, "PUNSUBSCRIBE", "punsubscribe * 0").await?;
    expect(&mut publisher, "PUBLISH news last", "1").await
}

async fn resp3_has_pushes(cluster: &Cluster) -> anyhow::Result<()> {
    let mut client = open(cluster, 1).await?;
    client.send(b"HELLO 3\r\nSUBSCRIBE three\r\nECHO allowed\r\n").await?;
    read_until(&mut client, ">3\r\n$9\r\nsubscribe\r\n$5\r\nthree\r\n:1\r\n$7\r\nallowed\r\n").await?;
    expect(&mut open(cluster, 0).await?, "PUBLISH three x", "1").await?;
    read_until(&mut client, ">3\r\n$7\r\nmessage\r\n$5\r\nthree\r\n$1\r\nx\r\n").await
}

async fn channels_are_checked_like_keys(cluster: &Cluster) -> anyhow::Result<()> {
    let user = cluster.create_user("ann", &["--grant", "default:public/=read"]).await?;
    let mut publisher = open(cluster, 0).await?;
    let mut other = open(cluster, 2).await?;
    expect(&mut other, "SUBSCRIBE private/b", "subscribe private/b 1").await?;
    let mut ann = open(cluster, 1).await?;
    expect(&mut ann, &format!("AUTH ann {}", user.secret), "OK").await?;
    for command in ["SUBSCRIBE private/a", "PUBLISH public/a x"] {
        let reply = run(&mut ann, command).await?;
        ensure!(reply.starts_with("NOPERM "), "{command}: {reply}");
    }
    expect(&mut ann, "PUBSUB NUMSUB private/b", "private/b 0").await?;
    expect(&mut ann, "PSUBSCRIBE *", "psubscribe * 1").await?;
    expect(&mut publisher, "PUBLISH private/a secret", "0").await?;
    expect(&mut publisher, "PUBLISH public/a open", "1").await?;
    expect_message(&mut ann, "pmessage * public/a open").await?;
    cluster.trilith_as_owner(&["user", "drop", "ann"]).await?.exited_with(0)?;
    expect_end(&mut ann).await
}

async fn a_slow_subscriber_is_disconnected(cluster: &Cluster) -> anyhow::Result<()> {
    let mut publisher = open(cluster, 0).await?;
    let mut slow = open(cluster, 1).await?;
    expect(&mut slow, "SUBSCRIBE large", "subscribe large 1").await?;
    let command = format!("PUBLISH large {}", "x".repeat(1 << 20));
    until("the subscriber is no receiver", async || expect(&mut publisher, &command, "0").await).await?;
    ensure!(cluster.metric(1, "trilith_subscribers_disconnected_total{reason=\"slow\"}").await? == 1);
    // A reset also ends the connection.
    let _ = timeout(TIMEOUT, slow.stream().read_to_end(&mut Vec::new())).await.context("it is still open")?;
    Ok(())
}

async fn failed_nodes_lose_their_subscribers(cluster: &mut Cluster) -> anyhow::Result<()> {
    let mut publisher = open(cluster, 0).await?;
    let mut healthy = open(cluster, 1).await?;
    let mut affected = open(cluster, 2).await?;
    let mut unaffected = open(cluster, 2).await?;
    expect(&mut healthy, "SUBSCRIBE jobs", "subscribe jobs 1").await?;
    expect(&mut affected, "SUBSCRIBE jobs", "subscribe jobs 1").await?;
    expect(&mut unaffected, "SUBSCRIBE quiet", "subscribe quiet 1").await?;
    cluster.pause(2)?;
    expect(&mut publisher, "PUBLISH jobs paused", "1").await?;
    cluster.resume(2)?;
    expect_end(&mut affected).await?;
    ensure!(cluster.metric(2, "trilith_subscribers_disconnected_total{reason=\"lost\"}").await? == 1);
    run(&mut publisher, "PUBLISH quiet resumed").await?;
    expect_message(&mut unaffected, "message quiet resumed").await?;

    cluster.kill9(2)?;
    expect(&mut publisher, "PUBLISH jobs killed", "1").await?;
    expect_message(&mut healthy, "message jobs paused").await?;
    expect_message(&mut healthy, "message jobs killed").await?;
    cluster.start(2).await?;
    until("the restarted node gets messages", async || {
        let mut subscriber = open(cluster, 2).await?;
        expect(&mut subscriber, "SUBSCRIBE again", "subscribe again 1").await?;
        expect(&mut publisher, "PUBLISH again x", "1").await?;
        expect_message(&mut subscriber, "message again x").await
    })
    .await
}
