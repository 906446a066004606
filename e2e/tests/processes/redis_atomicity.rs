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
