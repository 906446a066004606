//! Tests the quotas of tables, and the flow control of large writes.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, until};
use futures::future::try_join_all;
use proto::v1::problem::Kind;
use proto::v1::{AlterTableRequest, ListPartitionsRequest, Reason, TableOptions};
use rand::RngExt as _;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use trilith_client::{Error, PutOptions, ScanOptions, Table, WatchOptions};

fn random_value(bytes: usize) -> Bytes {
    let mut value = vec![0_u8; bytes];
    rand::rng().fill(&mut value[..]);
    value.into()
}

async fn table_with(cluster: &Cluster, name: &str, options: TableOptions) -> anyhow::Result<Table> {
    cluster.create_table(name, 3).await?;
    alter(cluster, name, options).await?;
    Ok(cluster.client()?.table(name).with_deadline(TIMEOUT))
}

async fn alter(cluster: &Cluster, name: &str, options: TableOptions) -> anyhow::Result<()> {
    let request =
        AlterTableRequest { name: name.to_owned(), options: Some(options), ..AlterTableRequest::default() };
    cluster.client()?.admin().alter_table(request).await?;
    Ok(())
}

async fn has_problem(cluster: &Cluster, kind: Kind) -> anyhow::Result<bool> {
    Ok(cluster.status_of(0).await?.problems.iter().any(|problem| problem.kind() == kind))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_table_takes_writes_again_after_deletes_or_with_a_higher_quota() -> anyhow::Result<()> {
    let _scenario = Scenario::start("storage quota")?;
    let cluster = Cluster::form(ClusterOptions::default()).await?;
    let quota = |bytes| TableOptions { max_bytes: Some(bytes), ..TableOptions::default() };
    // Large values are in blob files, and small ones are not.
    for (name, value_bytes) in [("large", 64 << 10), ("small", 2 << 10)] {
        let table = table_with(&cluster, name, quota(1 << 20)).await?;
        let keys: Vec<String> = (0..(3 << 19) / value_bytes).map(|number| format!("key-{number}")).collect();
        // The first writes are accepted before the nodes know the size.
        let put = |key: &String| table.put(key.clone(), random_value(value_bytes), PutOptions::default());
        let is_full = || {
            until("the table is full", async || {
                let error = try_join_all(keys.iter().map(put)).await.err().context("writes are accepted")?;
                let is_clear = matches!(&error, Error::ResourceExhausted(why) if why.message.contains(name) && why.message.contains("quota is 1"));
                ensure!(
                    is_clear && error.reason() == Some(Reason::StorageQuota),
                    "unexpected error: {error}"
                );
                ensure!(
                    has_problem(&cluster, Kind::StorageQuotaExceeded).await?,
                    "the status has no problem"
                );
                Ok(())
            })
        };
        let takes_writes = || until("the table takes writes", async || Ok(put(&keys[0]).await.map(drop)?));
        is_full().await?;
        cluster.client()?.table("default").put("other", "table", PutOptions::default()).await?;
        ensure!(table.get(keys[0].clone()).await?.is_some(), "reads fail");

        try_join_all(keys.iter().map(|key| table.delete(key.clone(), None))).await?;
        takes_writes().await?;
        is_full().await?;
        alter(&cluster, name, quota(1 << 30)).await?;
        takes_writes().await?;
        until("the problem has ended", async || {
            ensure!(!has_problem(&cluster, Kind::StorageQuotaExceeded).await?, "it lasts");
            Ok(())
        })
        .await?;
    }
    cluster.finish()
}

/// The history and the read snapshots keep several times the quota.
#[tokio::test(flavor = "multi_thread")]
async fn a_reader_does_not_use_the_storage_quota() -> anyhow::Result<()> {
    const QUOTA_BYTES: u64 = 8 << 20;
    const VALUE_BYTES: usize = 2 << 10;
    let _scenario = Scenario::start("storage quota beside a reader")?;
    let arguments = ["--write-buffer-bytes", "8MiB"].map(str::to_owned).to_vec();
    let cluster = Cluster::form(ClusterOptions { nodes: 1, arguments, ..ClusterOptions::default() }).await?;
    let quota = TableOptions { max_bytes: Some(QUOTA_BYTES), ..TableOptions::default() };
    let table = table_with(&cluster, "limited", quota).await?;
    table.watch(WatchOptions::default()).begin().await?;
    let write = async |prefix: &str| {
        let put = |number| {
            table.put(format!("{prefix}-{number}"), random_value(VALUE_BYTES), PutOptions::default())
        };
        anyhow::Ok(try_join_all((0..(1 << 20) / VALUE_BYTES).map(put)).await.map(drop)?)
    };
    let file_bytes = async || {
        let request = ListPartitionsRequest { table: "limited".to_owned() };
        let partitions = cluster.client()?.admin().list_partitions(request).await?.partitions;
        anyhow::Ok(partitions.iter().map(|partition| partition.approximate_bytes).sum::<u64>())
    };
    let overwrite_and_pin = async || {
        until("the table takes writes", async || write("same").await).await?;
        let snapshot = Some(Duration::from_mins(5));
        let mut scan = table.scan(ScanOptions { limit: Some(1), snapshot, ..ScanOptions::default() });
        anyhow::Ok(scan.next_page().await.context("the scan has no page")?.map(drop)?)
    };
    // The node knows the size from one report when the next but one arrives.
    let mut reported = QUOTA_BYTES;
    for _ in 0..4 {
        // This fills more than a memtable.
        for _ in 0..12 {
            overwrite_and_pin().await?;
        }
        let grown = until("the files grow beyond the quota", async || {
            let bytes = file_bytes().await?;
            ensure!(bytes > reported, "they have {bytes} bytes");
            Ok(bytes)
        });
        reported = grown.await?;
    }

    for round in 0..QUOTA_BYTES >> 20 {
        // The last ones may be rejected.
        let _ = write(&format!("new-{round}")).await;
    }
    until("new data counts", async || {
        ensure!(has_problem(&cluster, Kind::StorageQuotaExceeded).await?, "the status has no problem");
        write("same").await.err().context("writes are accepted")
    })
    .await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_are_slowed_to_the_rate_quota_and_can_still_delete() -> anyhow::Result<()> {
    const RATE: u32 = 30;
    let _scenario = Scenario::start("rate quota")?;
    let cluster = Cluster::form(ClusterOptions::default()).await?;
    let table =
        table_with(&cluster, "slow", TableOptions { max_rate: Some(RATE), ..TableOptions::default() })
            .await?;
    let get_all =
        async |count| try_join_all((0..count).map(|number| table.get(format!("key-{number}")))).await;
    until("the status has the problem", async || {
        get_all(2 * RATE).await?;
        ensure!(has_problem(&cluster, Kind::RateQuotaExceeded).await?, "there is none");
        Ok(())
    })
    .await?;
    // A slow machine can only take longer. Each node has a second's worth of tokens, and may briefly have the whole rate.
    let began = Instant::now();
    get_all(10 * RATE).await?;
    ensure!(began.elapsed().as_secs() >= 2, "the operations of 10 s took {:?}", began.elapsed());

    // With the quota, these would take 200 s.
    alter(&cluster, "slow", TableOptions { max_rate: Some(1), ..TableOptions::default() }).await?;
    let impatient = table.clone().with_deadline(Duration::from_millis(500));
    until("a read is rejected", async || {
        let reads = try_join_all((0..20).map(|number| impatient.get(format!("key-{number}")))).await;
        let error = reads.err().context("all are accepted")?;
        ensure!(error.to_string().contains("quota of 1 operations per second"), "unexpected error: {error}");
        Ok(())
    })
    .await?;
    try_join_all((0..200).map(|number| table.delete(format!("key-{number}"), None))).await?;
    cluster.finish()
}

/// Sends a request with a large value, and returns the first line of the response.
async fn first_line(address: SocketAddr, parts: [&[u8]; 3]) -> anyhow::Result<String> {
    let mut stream = BufReader::new(TcpStream::connect(address).await?);
    for part in parts {
        stream.write_all(part).await?;
    }
    let mut line = String::new();
    tokio::time::timeout(TIMEOUT, stream.read_line(&mut line)).await??;
    Ok(line)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-load"]
async fn a_flood_of_large_values_waits_and_is_not_rejected() -> anyhow::Result<()> {
    // Together, they exceed the write queue and the memory for connections.
    const CLIENTS: usize = 160;
    const BYTES: usize = 256 << 10;
    let _scenario = Scenario::start("flood")?;
    let arguments = ["--memory", "256MiB", "--max-connections", "1000"].map(str::to_owned).to_vec();
    let cluster =
        Cluster::form(ClusterOptions { arguments, partitions: 1, ..ClusterOptions::default() }).await?;
    let table = cluster.client()?.table("default").with_deadline(TIMEOUT);
    let value = random_value(BYTES);
    try_join_all(
        (0..CLIENTS).map(|number| table.put(format!("key-{number}"), value.clone(), PutOptions::default())),
    )
    .await?;

    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${BYTES}\r\n");
    let put = format!(
        "PUT /api/v1/kv/k HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/octet-stream\r\n\
         Content-Length: {BYTES}\r\n\r\n"
    );
    let protocols =
        [(cluster.redis_address(0)?, set, "\r\n", "+OK"), (cluster.http_address(0)?, put, "", "HTTP/1.1 20")];
    for (address, head, tail, success) in protocols {
        let requests = (0..CLIENTS).map(|_| first_line(address, [head.as_bytes(), &value, tail.as_bytes()]));
        for line in try_join_all(requests).await? {
            ensure!(line.starts_with(success), "unexpected response: {line}");
        }
    }
    for node in 0..3 {
        let rejected =
            cluster.metric(node, r#"trilith_limit_rejections_total{limit="pending_writes"}"#).await?;
        ensure!(rejected == 0, "node {node} has rejected {rejected} writes");
    }
    cluster.finish()
}
