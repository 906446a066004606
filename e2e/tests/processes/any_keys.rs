//! Tests transactions over any keys, and the Redis databases that SELECT creates.

use anyhow::ensure;
use e2e::redis::{Connection, Reply};
use e2e::reshape::{await_partition_count, set_partition_count};
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, until};
use futures::future::try_join_all;
use proto::v1::AlterTableRequest;

const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";

/// Runs a transaction on two keys in different slots. Returns the reply to EXEC.
async fn write_two_slots(connection: &mut Connection) -> anyhow::Result<Reply> {
    connection.command(&["MULTI"]).await?;
    connection.command(&["SET", "a", "1"]).await?;
    connection.command(&["SET", "b", "2"]).await?;
    connection.command(&["EXEC"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn databases_allow_any_keys_until_they_may_be_split() -> anyhow::Result<()> {
    let scenario = Scenario::start("any keys")?;
    let cluster = Cluster::form(ClusterOptions { partitions: 1, ..ClusterOptions::default() }).await?;
    let ok = Reply::Simple("OK".to_owned());
    let written = Reply::Array(Some(vec![ok.clone(); 2]));

    let use_database = async |node: usize| {
        let mut connection = Connection::open(cluster.redis_address(node)?).await?;
        let replies = [connection.command(&["SELECT", "5"]).await?, write_two_slots(&mut connection).await?];
        ensure!(replies == [ok.clone(), written.clone()], "node {node}: {replies:?}");
        anyhow::Ok(())
    };
    try_join_all([use_database(0), use_database(1), use_database(2)]).await?;
    let mut connection = Connection::open(cluster.redis_address(0)?).await?;
    let reply = connection.command(&["SELECT", "16"]).await?;
    ensure!(reply == Reply::Error("ERR DB index is out of range".to_owned()), "{reply:?}");
    scenario.log("all nodes have selected a new database at once");

    let reply = write_two_slots(&mut connection).await?;
    ensure!(reply == written, "{reply:?}");
    // Only the leader queues the commands. The other nodes redirect them.
    until("the cluster port rejects the transaction", async || {
        let mut replies = Vec::new();
        for node in 0..3 {
            let mut connection = Connection::open(cluster.redis_cluster_address(node)?).await?;
            replies.push(write_two_slots(&mut connection).await?);
        }
        ensure!(replies.contains(&Reply::Error(CROSS_SLOT.to_owned())), "{replies:?}");
        Ok(())
    })
    .await?;
    scenario.log("`default` allows any keys, except on the cluster port");

    let admin = cluster.client()?.admin().with_deadline(TIMEOUT);
    let more = AlterTableRequest { name: "default".to_owned(), partitions: Some(2), ..Default::default() };
    let altered = admin.alter_table(more).await;
    ensure!(altered.as_ref().is_err_and(|error| error.to_string().contains("one-slot")), "{altered:?}");
    set_partition_count(&admin, "default", 2).await?;
    await_partition_count(&cluster, "default", 2).await?;
    let reply = write_two_slots(&mut connection).await?;
    let names_remedies =
        |text: &str| text.starts_with(CROSS_SLOT) && text.contains("{tag}") && text.contains("any-keys");
    ensure!(matches!(&reply, Reply::Error(text) if names_remedies(text)), "{reply:?}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_accepts_only_the_selected_database() -> anyhow::Result<()> {
    let _scenario = Scenario::start("COPY with a database")?;
    let cluster = Cluster::form(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    cluster.create_table("named", 1).await?;
    let mut connection = Connection::open(cluster.redis_address(0)?).await?;
    for (selected, target) in [("1", "0"), ("1", "1"), ("0", "0"), ("0", "1"), ("named", "0")] {
        connection.command(&["SELECT", selected]).await?;
        let copy = ["COPY", "{t}a", "{t}b", "DB", target, "REPLACE"];
        let script = [&["EVAL", "return redis.call(unpack(ARGV))", "1", "{t}a"][..], &copy].concat();
        for commands in [&[&copy[..]][..], &[&script], &[&["MULTI"], &copy, &["EXEC"]]] {
            let mut reply = connection.command(&["MSET", "{t}a", "new", "{t}b", "old"]).await?;
            for command in commands {
                reply = connection.command(command).await?;
            }
            let is_copied = connection.command(&["GET", "{t}b"]).await?.bytes()? == b"new";
            let is_rejected = matches!(&reply, Reply::Error(error) if error.contains("another table"));
            ensure!(
                is_copied == (selected == target) && is_rejected != is_copied,
                "{commands:?} in {selected}: {reply}"
            );
        }
    }
    cluster.finish()
}
