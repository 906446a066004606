//! The pools add up to the memory limit, and hold ordinary requests.

use anyhow::{Context as _, ensure};
use e2e::cluster::security::User;
use e2e::metrics::Metrics;
use e2e::redis::Reply;
use e2e::until;
use proto::v1::CommandRequest;
use serde_json::json;

use super::{Node, Protocol};

const POOLS: [&str; 10] = [
    "requests",
    "pending_writes",
    "reads",
    "evaluations",
    "large_evaluations",
    "peer_frames",
    "watch_queues",
    "scripts",
    "sessions",
    "schemas",
];
const FIELDS: i64 = 40_000;

#[tokio::test(flavor = "multi_thread")]
async fn the_budgets_add_up_to_the_limit_and_each_pool_has_gauges() -> anyhow::Result<()> {
    let node = Node::start(&[]).await?;
    let user = node.cluster.create_user("monitor", &["--role=metrics"]).await?;
    let metrics = Metrics::scrape(node.cluster.http_address(0)?, &user).await?;
    let budgets = metrics.sum_by("trilith_memory_budget_bytes", "part")?;
    let usage = metrics.sum_by("trilith_memory_used_bytes", "part")?;
    ensure!(budgets.values().sum::<u64>() == 512 << 20, "the budgets have another sum: {budgets:?}");
    let missing: Vec<_> = POOLS.into_iter().filter(|pool| !usage.contains_key(*pool)).collect();
    ensure!(missing.is_empty(), "these pools have no gauge: {missing:?}");
    node.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_partitions_of_a_table_share_one_compiled_schema_until_it_is_dropped() -> anyhow::Result<()> {
    let node = Node::start(&[]).await?;
    let admin = node.cluster.create_user("root", &["--role=admin"]).await?;
    let schema = r#"{"type":"string","pattern":"^\\p{L}{1,12}$"}"#;
    let table = format!(r#"{{"name":"names","partitions":8,"constraint":{{"schema":{schema}}}}}"#);
    node.rest(&admin, "POST", "tables", &table).await?.with_status(201)?;
    let schema_bytes = async || {
        let metrics = Metrics::scrape(node.cluster.http_address(0)?, &admin).await?;
        metrics.sum_by("trilith_memory_used_bytes", "part")?.remove("schemas").context("there is no gauge")
    };
    let mut redis = node.redis(&admin, "names").await?;
    redis.run(&["SET", "0", r#""Zoë""#]).await?;
    let first = schema_bytes().await?;
    for key in 1..64 {
        redis.run(&["SET", &key.to_string(), r#""Zoë""#]).await?;
    }
    let all = schema_bytes().await?;
    ensure!(first > 0 && all == first, "one partition has {first} bytes, and all have {all}");

    node.rest(&admin, "DELETE", "tables/names", "").await?.with_status(204)?;
    until("the schema is dropped", async || {
        ensure!(schema_bytes().await? == 0, "it is still counted");
        Ok(())
    })
    .await?;
    node.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_with_many_small_arguments_passes() -> anyhow::Result<()> {
    let mut node = Node::start(&[]).await?;
    let user = node.writer("ann").await?;
    for protocol in [Protocol::Grpc, Protocol::Rest, Protocol::Redis] {
        node.record(protocol, write_hash(&node, &user, protocol).await);
    }
    node.finish()
}

async fn write_hash(node: &Node, user: &User, protocol: Protocol) -> anyhow::Result<()> {
    let key = format!("{protocol:?}");
    let pairs = (0..FIELDS).flat_map(|n| [format!("field-{n}"), format!("value-{n}")]);
    let words: Vec<_> = ["HSET".to_owned(), key.clone()].into_iter().chain(pairs).collect();
    let mut redis = node.redis(user, "default").await?;
    match protocol {
        Protocol::Grpc => {
            let request = CommandRequest {
                arguments: words.into_iter().map(Into::into).collect(),
                ..Default::default()
            };
            node.cluster.kv_at(0)?.command(user.request(request)?).await?;
        }
        Protocol::Rest => {
            node.rest(user, "POST", "command", &json!({ "command": words }).to_string())
                .await?
                .with_status(200)?;
        }
        Protocol::Redis => {
            let result = redis.run(&words.iter().map(String::as_str).collect::<Vec<_>>()).await;
            // The context of the error has all arguments.
            result.map_err(|error| anyhow::anyhow!("{}", error.root_cause()))?;
        }
        Protocol::Text => unreachable!("the text protocol has no hashes"),
    }
    let length = redis.run(&["HLEN", &key]).await?;
    ensure!(length == Reply::Integer(FIELDS), "HLEN returned {length}");
    Ok(())
}
