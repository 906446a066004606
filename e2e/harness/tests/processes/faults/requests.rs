//! Tests that every API of a node rejects invalid requests.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::{Cluster, ClusterOptions, Scenario, limit};
use internal::snapshot_chunk::Chunk;
use internal::{GroupStatusRequest, MetaCallRequest, RegisterRequest, SnapshotChunk, SnapshotEnd};
use proto::ResultKind;
use proto::v1::kv_client::KvClient;
use proto::v1::{
    BatchRequest, CreateTableRequest, DeleteRequest, DrainNodeRequest, ExistsRequest, GetRequest, Operation,
    PutRequest, ScanRequest, ScanResponse, Sequence, StreamRequest, TransferLeadersRequest, TxnRequest,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};
use trilith_client::PutOptions;

use crate::faults::refusal::expect_error;

const KEY_LIMIT: usize = 4 << 10;
const VALUE_LIMIT: usize = 8 << 20;

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_are_rejected() -> anyhow::Result<()> {
    let scenario = Scenario::start("bad requests")?;
    let cluster = Cluster::form(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    cluster.create_table("other", 2).await?;
    let table = cluster.client()?.table("default");
    for key in 0..50 {
        table.put(format!("key-{key:02}"), "value", PutOptions::default()).await?;
    }
    let kv = cluster.kv_at(0)?;
    sizes(kv.clone()).await?;
    scenario.log("empty and oversized keys and values are rejected");
    tables(kv.clone()).await?;
    batches(kv.clone()).await?;
    scenario.log("unknown tables and invalid batches are rejected");
    cursors(kv.clone()).await?;
    scenario.log("damaged cursors and those of another scan are rejected");
    streams(kv.clone()).await?;
    scenario.log("a stream continues after an invalid operation");
    admin(&cluster).await?;
    peers(&cluster).await?;
    scenario.log("the admin API and the peer API reject invalid requests");
    for (address, greeting) in [
        (cluster.endpoint(0)?, ""),
        (cluster.peer_endpoint(0)?, ""),
        (cluster.peer_endpoint(0)?, "trilith\x01"),
        (cluster.peer_endpoint(0)?, "trilith\x02"),
    ] {
        send_random_bytes(address.parse()?, greeting).await?;
    }
    let item = table.get("key-07").await?.context("a key is missing")?;
    ensure!(
        &item.value[..] == b"value" && table.get("key").await?.is_none(),
        "an invalid request changed the data"
    );
    scenario.log("the node still works after random bytes on its ports");
    cluster.finish()
}

fn put(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> PutRequest {
    PutRequest { key: key.into().into(), value: value.into().into(), ..PutRequest::default() }
}

async fn sizes(mut kv: KvClient<Channel>) -> anyhow::Result<()> {
    use Code::InvalidArgument;
    let empty = "must not be empty";
    expect_error("a get with an empty key", kv.get(GetRequest::default()), InvalidArgument, empty).await?;
    expect_error("a put with an empty key", kv.put(put("", "v")), InvalidArgument, empty).await?;
    expect_error("a delete with an empty key", kv.delete(DeleteRequest::default()), InvalidArgument, empty)
        .await?;
    expect_error("a check for an empty key", kv.exists(ExistsRequest::default()), InvalidArgument, empty)
        .await?;

    let long = vec![b'k'; KEY_LIMIT + 1];
    let limit = "the limit is 4096";
    expect_error("a put with a long key", kv.put(put(long.clone(), "v")), InvalidArgument, limit).await?;
    let get = GetRequest { key: long.clone().into(), ..GetRequest::default() };
    expect_error("a get with a long key", kv.get(get), InvalidArgument, limit).await?;
    let scan = ScanRequest { start: long.into(), ..ScanRequest::default() };
    expect_error("a scan with a long bound", first_page(&mut kv, scan), InvalidArgument, limit).await?;

    let longest = vec![b'k'; KEY_LIMIT];
    kv.put(put(longest.clone(), "v")).await.context("the longest key is rejected")?;
    kv.delete(DeleteRequest { key: longest.into(), ..DeleteRequest::default() }).await?;
    kv.put(put("large", vec![b'v'; VALUE_LIMIT])).await.context("the largest value is rejected")?;
    kv.delete(DeleteRequest { key: "large".into(), ..DeleteRequest::default() }).await?;
    let limit = "the limit is 8388608";
    let large = put("large", vec![b'v'; VALUE_LIMIT + 1]);
    expect_error("a large value", kv.put(large), InvalidArgument, limit).await?;
    let huge = put("large", vec![b'v'; 30 << 20]);
    expect_error("a large message", kv.put(huge), InvalidArgument, "the size of the request in bytes is")
        .await?;

    let sequence = Some(Sequence { client_id: "short".into(), number: 1, ..Sequence::default() });
    let invalid = PutRequest { sequence: sequence.clone(), ..put("k", "v") };
    expect_error("a put with a client id of five bytes", kv.put(invalid), InvalidArgument, "16 bytes")
        .await?;
    let invalid = DeleteRequest { key: "k".into(), sequence, ..DeleteRequest::default() };
    expect_error("a delete with a client id of five bytes", kv.delete(invalid), InvalidArgument, "16 bytes")
        .await
}

async fn tables(mut kv: KvClient<Channel>) -> anyhow::Result<()> {
    let message = "there is no table \"nowhere\"";
    let table = || "nowhere".to_owned();
    let get = GetRequest { table: table(), key: "k".into(), ..GetRequest::default() };
    expect_error("a get in an unknown table", kv.get(get), Code::NotFound, message).await?;
    let write = PutRequest { table: table(), ..put("k", "v") };
    expect_error("a put in an unknown table", kv.put(write), Code::NotFound, message).await?;
    let scan = ScanRequest { table: table(), ..ScanRequest::default() };
    expect_error("a scan of an unknown table", first_page(&mut kv, scan), Code::NotFound, message).await?;
    let invalid = GetRequest { table: "../etc".to_owned(), key: "k".into(), ..GetRequest::default() };
    expect_error(
        "a get with an invalid table name",
        kv.get(invalid),
        Code::InvalidArgument,
        "is not a valid table name",
    )
    .await
}

async fn batches(mut kv: KvClient<Channel>) -> anyhow::Result<()> {
    use Code::InvalidArgument;
    let nested = Operation::from(BatchRequest::default());
    let operations = vec![Operation::default(), Operation::from(put("valid", "v")), nested];
    let response =
        kv.batch(BatchRequest { operations: operations.clone(), ..BatchRequest::default() }).await?;
    let results = response.into_inner().results.into_iter().map(|result| match result.result {
        Some(ResultKind::Failure(failure)) => failure.message,
        other => format!("{other:?}"),
    });
    let results: Vec<String> = results.collect();
    let expected = ["is empty", "PutResponse", "cannot be nested"];
    ensure!(
        results.len() == 3 && results.iter().zip(expected).all(|(result, part)| result.contains(part)),
        "{results:?}"
    );
    kv.delete(DeleteRequest { key: "valid".into(), ..DeleteRequest::default() }).await?;
    let atomic = BatchRequest { operations, atomic: true, ..BatchRequest::default() };
    expect_error(
        "an atomic batch with an invalid operation",
        kv.batch(atomic),
        InvalidArgument,
        "operation 0",
    )
    .await?;
    let operations = vec![Operation::from(put("k", "v")); 1_001];
    let many = BatchRequest { operations, ..BatchRequest::default() };
    expect_error("a batch with many operations", kv.batch(many), InvalidArgument, "the limit is 1000")
        .await?;
    let crossing = ["a", "b"].map(|key| Operation::from(put(key, "v"))).to_vec();
    let crossing = BatchRequest { operations: crossing, atomic: true, ..BatchRequest::default() };
    expect_error("an atomic batch across slots", kv.batch(crossing), InvalidArgument, "one slot").await?;
    let empty = kv.txn(TxnRequest::default());
    expect_error("an empty transaction", empty, InvalidArgument, "at least one").await
}

async fn cursors(mut kv: KvClient<Channel>) -> anyhow::Result<()> {
    let scan = ScanRequest { prefix: "key-".into(), limit: 5, ..ScanRequest::default() };
    let page = first_page(&mut kv, scan.clone()).await?.into_inner();
    let cursor = page.cursor;
    ensure!(page.items.len() == 5 && !cursor.is_empty(), "the first page has no cursor");
    let next =
        first_page(&mut kv, ScanRequest { cursor: cursor.clone(), ..scan.clone() }).await?.into_inner();
    let next = next.items.first().context("the next page is empty")?;
    ensure!(&next.key[..] == b"key-05", "the next page begins with {:?}", next.key);

    let mut damaged = cursor.to_vec();
    if let Some(last) = damaged.last_mut() {
        *last ^= 1;
    }
    let half = cursor.slice(..cursor.len() / 2);
    for (what, cursor, phrase) in [
        ("a damaged cursor", damaged.into(), "damaged"),
        ("a truncated cursor", half, "damaged"),
        ("a cursor of three bytes", "abc".into(), "truncated"),
    ] {
        let scan = ScanRequest { cursor, ..scan.clone() };
        expect_error(what, first_page(&mut kv, scan), Code::InvalidArgument, phrase).await?;
    }
    let other = ScanRequest { table: "other".to_owned(), cursor: cursor.clone(), ..scan.clone() };
    expect_error(
        "another table's cursor",
        first_page(&mut kv, other),
        Code::InvalidArgument,
        "another table",
    )
    .await?;
    let other = ScanRequest { reverse: true, cursor, ..scan };
    expect_error("another scan's cursor", first_page(&mut kv, other), Code::InvalidArgument, "other bounds")
        .await
}

/// The operations of a stream fail independently.
async fn streams(mut kv: KvClient<Channel>) -> anyhow::Result<()> {
    let good = || Operation::from(GetRequest { key: "key-01".into(), ..GetRequest::default() });
    let operations = vec![good(), Operation::default(), Operation::from(put("", "v")), good()];
    let requests = futures::stream::iter([StreamRequest { operations }]);
    let mut responses = kv.stream(requests).await?.into_inner();
    let mut failed = Vec::new();
    while let Some(response) = responses.message().await? {
        failed.extend(
            response.results.iter().map(|result| matches!(result.result, Some(ResultKind::Failure(_)))),
        );
    }
    ensure!(failed == [false, true, true, false], "unexpected failures: {failed:?}");
    Ok(())
}

async fn admin(cluster: &Cluster) -> anyhow::Result<()> {
    let mut admin = cluster.admin_at(0)?;
    expect_error(
        "draining an unknown node",
        admin.drain_node(DrainNodeRequest { node: "unknown".to_owned() }),
        Code::NotFound,
        "there is no node",
    )
    .await?;
    expect_error(
        "moving the leaders of an unknown node",
        admin.transfer_leaders(TransferLeadersRequest { node: "unknown".to_owned() }),
        Code::NotFound,
        "there is no node",
    )
    .await?;
    let table = |name: &str, replicas| CreateTableRequest {
        name: name.to_owned(),
        replicas,
        ..CreateTableRequest::default()
    };
    let invalid = admin.create_table(table("../etc", 0));
    expect_error("a table with an invalid name", invalid, Code::InvalidArgument, "is not a valid table name")
        .await?;
    let unnamed = admin.create_table(table("", 1));
    expect_error(
        "creating the table `default` again",
        unnamed,
        Code::AlreadyExists,
        "table default already exists",
    )
    .await?;
    expect_error(
        "a table with two replicas",
        admin.create_table(table("t", 2)),
        Code::FailedPrecondition,
        "replicas",
    )
    .await?;
    let three = admin.create_table(table("t", 3));
    expect_error("a table with three replicas on one node", three, Code::FailedPrecondition, "node").await?;
    let many = CreateTableRequest { partitions: 65, buckets: 64, ..table("t", 1) };
    expect_error(
        "a table with more partitions than buckets",
        admin.create_table(many),
        Code::InvalidArgument,
        "64",
    )
    .await
}

/// Other nodes are trusted, but an invalid message must not stop the node.
async fn peers(cluster: &Cluster) -> anyhow::Result<()> {
    let mut peer = cluster.peer_at(0)?;
    let absent = peer.group_status(GroupStatusRequest { group: 999 }).await?.into_inner();
    ensure!(absent.absent, "group 999 exists");
    let call =
        MetaCallRequest { cluster: vec![7; 16].into(), method: "Status".to_owned(), ..Default::default() };
    expect_error("a call for another cluster", peer.meta_call(call), Code::FailedPrecondition, "cluster")
        .await?;
    let other = peer.register(RegisterRequest::default());
    expect_error("a node with another protocol", other, Code::FailedPrecondition, "peer protocol").await?;
    let empty = peer.register(RegisterRequest { protocol_version: 1, ..RegisterRequest::default() });
    expect_error("an empty registration", empty, Code::InvalidArgument, "no node").await?;
    let end = SnapshotChunk { chunk: Some(Chunk::End(SnapshotEnd { files: 3 })) };
    ensure!(
        peer.snapshot(futures::stream::iter([end])).await.is_err(),
        "a snapshot without a header is accepted"
    );
    Ok(())
}

/// Invalid bytes close their connection, and have no other effect.
async fn send_random_bytes(address: SocketAddr, greeting: &str) -> anyhow::Result<()> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(greeting.as_bytes()).await?;
    stream.write_all(&[0xa5; 4096]).await?;
    let mut received = Vec::new();
    let closed =
        tokio::time::timeout(limit::timeout(Duration::from_secs(10)), stream.read_to_end(&mut received))
            .await;
    // A reset counts as closed.
    closed
        .map(|_| ())
        .with_context(|| format!("the connection to {address} is still open after random bytes"))
}

async fn first_page(kv: &mut KvClient<Channel>, scan: ScanRequest) -> Result<Response<ScanResponse>, Status> {
    let page = kv.scan(scan).await?.into_inner().message().await?;
    Ok(Response::new(page.unwrap_or_default()))
}
