//! Unread admin calls whose large responses come from another node.

use anyhow::ensure;
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT};
use futures::future::join_all;
use proto::v1::value_settings::Constraint;
use proto::v1::{CreateTableRequest, ListTablesRequest, TableOptions, ValueSettings};

use super::wire;

const TABLES: usize = 8;
const SCHEMA_BYTES: usize = 60_000;
/// Their responses would take almost 1 GiB.
const CALLS: usize = 2_000;
const CALLS_PER_CONNECTION: usize = 100;
const MAX_MEMORY_BYTES: u64 = 512 << 20;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-load"]
async fn unread_responses_of_the_metadata_leader_stay_within_the_memory() -> anyhow::Result<()> {
    let scenario = Scenario::start("unread admin calls")?;
    let arguments = ["--memory", "512MiB"].map(str::to_owned).to_vec();
    let cluster =
        Cluster::form(ClusterOptions { arguments, partitions: 0, ..ClusterOptions::default() }).await?;
    let admin = cluster.client()?.admin().with_deadline(TIMEOUT);
    let schema = format!(r#"{{"description":"{}"}}"#, "x".repeat(SCHEMA_BYTES));
    for table in 0..TABLES {
        let values = ValueSettings { constraint: Constraint::JsonOnly.into(), schema: schema.clone().into() };
        let options = Some(TableOptions { values: Some(values), ..TableOptions::default() });
        admin
            .create_table(CreateTableRequest { name: format!("t{table}"), options, ..Default::default() })
            .await?;
    }

    let follower = (cluster.leader_of(0).await? + 1) % 3;
    let address = cluster.endpoint(follower)?;
    let mut calls = Vec::new();
    for _ in 0..CALLS / CALLS_PER_CONNECTION {
        let channel = wire::open_channel(address.trim_start_matches("http://")).await?;
        calls.extend(std::iter::repeat_n(channel, CALLS_PER_CONNECTION).map(async |mut channel| {
            wire::call(&mut channel, "Admin/ListTables", "", wire::message(&[]).into()).await
        }));
    }
    let unread = join_all(calls).await;
    let served = unread.iter().flatten().filter(|response| !response.headers().contains_key("grpc-status"));
    let served = served.count();
    ensure!(served > 0, "no call was served");
    for node in 0..3 {
        let bytes = cluster.memory_of(node)?;
        scenario.log(format_args!("node {node} has {} MiB beside {served} unread responses", bytes >> 20));
        ensure!(bytes < MAX_MEMORY_BYTES, "node {node} has {} MiB", bytes >> 20);
    }
    drop(unread);
    e2e::until("calls are served again", async || Ok(admin.list_tables(ListTablesRequest {}).await?)).await?;
    cluster.finish()
}
