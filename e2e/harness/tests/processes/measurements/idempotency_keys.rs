//! Nodes with `memory: 512MiB` serve 2,000 REST writes a second with new idempotency keys in one partition, and
//! forget none of them.
//!
//! `E2E_SECONDS` is the duration of the load. Above ten minutes, the first keys may expire.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::http_connection::HttpConnection;
use e2e::scenario::duration_or;
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, limit, until};
use futures::future::try_join_all;
use proto::v1::CreateTableRequest;
use tokio::time::{Instant, sleep_until};

const WRITES_PER_SECOND: u32 = 2_000;
const CONNECTIONS: u32 = 100;
const ITEMS: u32 = 1_000;
const MEMORY_MIB: u64 = 512;
/// The last write may be this late.
const MAX_DELAY: Duration = Duration::from_secs(2);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make bench-limits"]
async fn new_idempotency_keys_are_served_and_remembered() -> anyhow::Result<()> {
    let scenario = Scenario::start("idempotency keys")?;
    let duration = duration_or(300);
    let arguments = vec![format!("--memory={MEMORY_MIB}MiB")];
    let mut cluster =
        Cluster::form(ClusterOptions { partitions: 0, arguments, ..ClusterOptions::default() }).await?;
    let table = CreateTableRequest {
        name: "default".to_owned(),
        partitions: 1,
        max_partitions: 1,
        wait: true,
        ..CreateTableRequest::default()
    };
    cluster.client()?.admin().with_deadline(TIMEOUT).create_table(table).await?;
    let nodes: Vec<_> = cluster.running().collect();
    let addresses =
        nodes.iter().map(|node| cluster.http_address(*node)).collect::<anyhow::Result<Vec<_>>>()?;

    let writes = WRITES_PER_SECOND * u32::try_from(duration.as_secs())?;
    let began = Instant::now();
    let writers = (0..CONNECTIONS).zip(addresses.iter().cycle());
    let writers = writers.map(|(first, address)| write_at_rate(*address, first..writes, began));
    let first_responses = try_join_all(writers).await?;
    let took = began.elapsed();
    scenario.log(format_args!("{writes} writes in {took:.1?}"));
    for node in &nodes {
        let mib = cluster.memory_of(*node)? >> 20;
        scenario.log(format_args!("node {node} has {mib} MiB"));
        ensure!(mib <= MEMORY_MIB, "node {node} exceeds its memory");
    }
    limit::check("the load", took, duration + MAX_DELAY)?;

    // Another leader must know the keys too.
    cluster.kill9(cluster.leader_of(1).await?)?;
    let address = cluster.http_address(cluster.running().next().context("no node runs")?)?;
    for (number, first) in (0..).zip(first_responses) {
        let again = until("a write is repeated", async || {
            put(&mut HttpConnection::open(address).await?, number).await
        });
        let again = again.await?;
        ensure!(again == first, "write {number} got {first}, and then {again}");
    }
    cluster.finish()
}

/// Sends the share of one connection of these writes, each at its time. Returns the first response.
async fn write_at_rate(address: SocketAddr, numbers: Range<u32>, began: Instant) -> anyhow::Result<String> {
    let mut connection = HttpConnection::open(address).await?;
    let mut first = None;
    for number in numbers.step_by(CONNECTIONS as usize) {
        sleep_until(began + Duration::from_secs(number.into()) / WRITES_PER_SECOND).await;
        first.get_or_insert(put(&mut connection, number).await?);
    }
    Ok(first.unwrap_or_default())
}

/// Returns the response, which has the version of the write.
async fn put(connection: &mut HttpConnection, number: u32) -> anyhow::Result<String> {
    let body = format!(r#"{{"value":{number}}}"#);
    let request = format!(
        "PUT /api/v1/kv/item-{} HTTP/1.1\r\nHost: node\r\nIdempotency-Key: write-{number}\r\nContent-Length: {}\r\n\r\n{body}",
        number % ITEMS,
        body.len()
    );
    let (head, body) = connection.exchange(&request).await?;
    ensure!(head.starts_with("HTTP/1.1 200 "), "write {number}: {head}{body}");
    Ok(body)
}
