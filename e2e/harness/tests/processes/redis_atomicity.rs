//! Tests what `docs/reference/redis.md` says about atomicity.

use std::cell::Cell;

use anyhow::ensure;
use e2e::redis::{Connection, Reply};
use e2e::reshape::{await_partition_count, set_partition_count};
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT};

async fn single_partition() -> anyhow::Result<Cluster> {
    Cluster::form(ClusterOptions { nodes: 1, partitions: 1, ..ClusterOptions::default() }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_or_script_over_a_limit_changes_nothing() -> anyhow::Result<()> {
    let _scenario = Scenario::start("transactions over a limit")?;
    let cluster = single_partition().await?;
    let mut connection = Connection::open(cluster.redis_address(0)?).await?;
    connection.command(&["SETRANGE", "full", "8388607", "x"]).await?.integer()?;
    let long_key = "k".repeat(5_000);
    let script = ["EVAL", "redis.call('DECR', 'from') redis.pcall(unpack(ARGV))", "0"];
    for command in [
        &["APPEND", "full", "x"][..],
        &["SETRANGE", "to", "8388608", "x"],
        &["SETBIT", "to", "67108864", "1"],
        &["BITFIELD", "to", "SET", "u8", "67108863", "1"],
        &["INCR", &long_key],
        &["INCR", "{06S}(empty key)"],
    ] {
        for queued in [&["MULTI"][..], &["DECR", "from"], command] {
            connection.command(queued).await?;
        }
        for last in [vec!["EXEC"], [&script[..], command].concat()] {
            let reply = connection.command(&last).await?;
            let changed = connection.command(&["EXISTS", "from", "to"]).await?.integer()?;
            ensure!(
                matches!(reply, Reply::Error(_)) && changed == 0,
                "{} in {}: {reply}",
                command[0],
                last[0]
            );
        }
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-load"]
async fn a_transaction_of_the_documented_size_passes_on_each_node() -> anyhow::Result<()> {
    const COMMANDS: usize = 100_000;
    let scenario = Scenario::start("a large transaction")?;
    let arguments = vec!["--memory=512MiB".to_owned()];
    let cluster =
        Cluster::form(ClusterOptions { partitions: 1, arguments, ..ClusterOptions::default() }).await?;
    for node in cluster.running() {
        let mut connection = Connection::open(cluster.redis_address(node)?).await?;
        let key = format!("scores-{node}");
        let adds: Vec<_> =
            (0..COMMANDS).map(|member| format!("ZADD {key} {member} {member:032}\r\n")).collect();
        connection.pipeline(format!("MULTI\r\n{}", adds.concat()).as_bytes(), COMMANDS + 1).await?;
        let reply = connection.command(&["EXEC"]).await?;
        ensure!(!matches!(reply, Reply::Error(_)), "{reply}");
        let members = connection.command(&["ZCARD", &key]).await?.integer()?;
        ensure!(usize::try_from(members)? == COMMANDS, "{members} members");
        scenario.log(format_args!("node {node} has run the transaction"));
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_and_dbsize_see_no_half_of_a_rename() -> anyhow::Result<()> {
    /// More than one page of a scan.
    const OTHER_KEYS: i64 = 12_000;
    let _scenario = Scenario::start("atomic KEYS and DBSIZE")?;
    let cluster = single_partition().await?;
    let mut reader = Connection::open(cluster.redis_address(0)?).await?;
    let mut writer = Connection::open(cluster.redis_address(0)?).await?;
    let keys: Vec<String> = (0..OTHER_KEYS).map(|number| format!("other:{number}")).collect();
    for keys in keys.chunks(500) {
        let pairs = keys.iter().flat_map(|key| [key.as_str(), "1"]);
        writer.command(&["MSET", "active:job", "1"].into_iter().chain(pairs).collect::<Vec<_>>()).await?;
    }
    let rename = async {
        loop {
            for [from, to] in [["active:job", "waiting:job"], ["waiting:job", "active:job"]] {
                let reply = writer.command(&["RENAME", from, to]).await?;
                ensure!(matches!(reply, Reply::Simple(_)), "RENAME: {reply}");
            }
        }
    };
    let read = async {
        for _ in 0..30 {
            let count = reader.command(&["DBSIZE"]).await?.integer()?;
            ensure!(count == OTHER_KEYS + 1, "DBSIZE is {count}");
            let jobs = reader.command(&["KEYS", "*:job"]).await?.array_items()?;
            ensure!(jobs.len() == 1, "KEYS finds {jobs:?}");
        }
        anyhow::Ok(())
    };
    tokio::select! {
        result = rename => result,
        result = read => result,
    }?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn flushdb_deletes_a_key_once_while_partitions_change() -> anyhow::Result<()> {
    let _scenario = Scenario::start("FLUSHDB with splits and merges")?;
    let cluster = Cluster::form(ClusterOptions::default()).await?;
    let admin = cluster.client()?.admin().with_deadline(TIMEOUT);
    let mut flusher = Connection::open(cluster.redis_address(0)?).await?;
    let mut writer = Connection::open(cluster.redis_address(0)?).await?;
    let reshape = async {
        for partitions in [8, 2, 8, 2] {
            set_partition_count(&admin, "default", partitions).await?;
            await_partition_count(&cluster, "default", partitions).await?;
        }
        anyhow::Ok(())
    };
    let flush = async {
        loop {
            flush_during_writes(&mut flusher, &mut writer).await?;
        }
    };
    tokio::select! {
        result = reshape => result,
        result = flush => result,
    }?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn flushdb_is_retried_at_the_next_leader() -> anyhow::Result<()> {
    let _scenario = Scenario::start("FLUSHDB with a paused leader")?;
    let mut cluster = Cluster::form(ClusterOptions { partitions: 1, ..ClusterOptions::default() }).await?;
    let leader = cluster.leader_of(cluster.partition_of("default", b"key").await?).await?;
    let mut connection = Connection::open(cluster.redis_address((leader + 1) % 3)?).await?;
    connection.command(&["INCR", "key"]).await?.integer()?;
    cluster.pause(leader)?;
    let reply = connection.command(&["FLUSHDB"]).await?;
    ensure!(matches!(reply, Reply::Simple(_)), "FLUSHDB: {reply}");
    ensure!(connection.command(&["EXISTS", "key"]).await?.integer()? == 0, "the key was not deleted");
    cluster.resume(leader)?;
    cluster.finish()
}

/// Sends one FLUSHDB, while a counter is incremented.
async fn flush_during_writes(flusher: &mut Connection, writer: &mut Connection) -> anyhow::Result<()> {
    /// It is in the first bucket, whose writes never wait for a split or merge.
    const COUNTER: &str = "counter:39";
    writer.command(&["INCR", COUNTER]).await?.integer()?;
    let is_flushed = Cell::new(false);
    let flush = async {
        let reply = flusher.command(&["FLUSHDB"]).await?;
        ensure!(matches!(reply, Reply::Simple(_)), "FLUSHDB: {reply}");
        is_flushed.set(true);
        anyhow::Ok(())
    };
    let write = async {
        let mut deletions = 0;
        let mut is_last = false;
        while !is_last {
            is_last = is_flushed.get();
            deletions += u32::from(writer.command(&["INCR", COUNTER]).await?.integer()? == 1);
        }
        ensure!(deletions == 1, "the key was deleted {deletions} times");
        anyhow::Ok(())
    };
    tokio::try_join!(flush, write).map(drop)
}
