//! Tests transactions over any keys, and the Redis databases that SELECT creates.

use std::cell::Cell;
use std::collections::BTreeSet;

use anyhow::{bail, ensure};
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

/// All keys of a SCAN whose pages come from the nodes in turn.
async fn scan_on_all(connections: &mut [Connection]) -> anyhow::Result<BTreeSet<Vec<u8>>> {
    let mut keys = BTreeSet::new();
    let mut cursor = "0".to_owned();
    for node in (0..connections.len()).cycle().take(1_000) {
        let reply = connections[node].run(&["SCAN", &cursor, "COUNT", "1000"]).await?.array_items()?;
        let [next, Reply::Array(Some(page))] = &reply[..] else { bail!("{reply:?}") };
        for key in page {
            keys.insert(key.bytes()?.to_vec());
        }
        cursor = String::from_utf8(next.bytes()?.to_vec())?;
        if cursor == "0" {
            return Ok(keys);
        }
    }
    bail!("the scan does not end")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_changes_its_order_and_scales_out_while_it_is_used() -> anyhow::Result<()> {
    const KEYS: usize = 20_000;
    let scenario = Scenario::start("single order")?;
    let cluster = Cluster::form(ClusterOptions { partitions: 1, ..ClusterOptions::default() }).await?;
    let admin = cluster.client()?.admin().with_deadline(TIMEOUT);
    let await_moves = async |count: usize| {
        until("all items have moved", async || {
            let logs: String = (0..3).map(|node| cluster.log_of(node)).collect::<Result<_, _>>()?;
            ensure!(logs.matches("all items have moved").count() >= count);
            Ok(())
        })
        .await
    };
    await_moves(1).await?;
    let mut connections = Vec::new();
    for node in 0..3 {
        connections.push(Connection::open(cluster.redis_address(node)?).await?);
    }
    let keys: Vec<String> = (0..KEYS).map(|number| format!("key:{number}")).collect();
    for part in keys.chunks(500) {
        let pairs = part.iter().flat_map(|key| [key.as_str(), "0"]);
        connections[0].run(&["MSET"].into_iter().chain(pairs).collect::<Vec<_>>()).await?;
    }

    let is_done = Cell::new(false);
    let reshape = async {
        for partitions in [3, 1] {
            set_partition_count(&admin, "default", partitions).await?;
            await_partition_count(&cluster, "default", partitions).await?;
            scenario.log(format!("the table has {partitions} partitions"));
        }
        await_moves(3).await?;
        is_done.set(true);
        Ok(())
    };
    let count = async {
        let mut connection = Connection::open(cluster.redis_address(1)?).await?;
        for step in (0..).take_while(|_| !is_done.get()) {
            let key = &keys[step * 7 % KEYS];
            let value = connection.run(&["GET", key]).await?;
            ensure!(value.bytes()? == (step / KEYS).to_string().as_bytes(), "{key} is {value}");
            connection.run(&["INCR", key]).await?;
        }
        Ok(())
    };
    let scan = async {
        loop {
            let is_last = is_done.get();
            let found = scan_on_all(&mut connections).await?.len();
            let counted = connections[2].run(&["DBSIZE"]).await?.integer()?;
            ensure!(
                found == KEYS && counted == i64::try_from(KEYS)?,
                "{found} keys, and a count of {counted}"
            );
            if is_last {
                return Ok(());
            }
        }
    };
    tokio::try_join!(reshape, count, scan)?;
    cluster.finish()
}
