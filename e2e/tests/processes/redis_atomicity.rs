//! Tests what `docs/reference/redis.md` says about atomicity.

use anyhow::ensure;
use e2e::redis::{Connection, Reply};
use e2e::{Cluster, ClusterOptions, Scenario};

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
        &["INCR", ""],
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
