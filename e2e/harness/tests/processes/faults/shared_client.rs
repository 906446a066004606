//! Tests two processes that share a client id, as after a fork.

use anyhow::{Context as _, ensure};
use e2e::{Cluster, ClusterOptions, Scenario};
use proto::ResultKind;
use proto::v1::{
    AlterTableRequest, BatchRequest, ExistsRequest, GetRequest, PutRequest, Sequence, TableOptions,
};
use tonic::Code;

use crate::faults::refusal::expect_error;

const REUSED: &str = "another write has its client id and sequence number";

fn put(key: &str, value: &str) -> PutRequest {
    PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..PutRequest::default() }
}

/// All writes have the same client id, as if several processes shared a client.
fn sequence(number: u64, attempt: u32) -> Sequence {
    Sequence { client_id: vec![7; 16].into(), number, attempt, ..Sequence::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_never_gets_the_stored_response_of_another_one() -> anyhow::Result<()> {
    let scenario = Scenario::start("shared client")?;
    let cluster = Cluster::form(ClusterOptions::default()).await?;
    let write = |value, attempt| PutRequest { sequence: Some(sequence(1, attempt)), ..put("k", value) };
    let first = cluster.kv_at(0)?.put(write("first", 0)).await?.into_inner();

    // Nodes add the table's default TTL to proposals. They learn about this change at different
    // times.
    let name = "default".to_owned();
    let alter = AlterTableRequest {
        name,
        options: Some(TableOptions { default_ttl_ms: Some(3_600_000), ..TableOptions::default() }),
        ..AlterTableRequest::default()
    };
    cluster.admin_at(0)?.alter_table(alter).await?;
    for node in 0..cluster.node_count() {
        let again = cluster.kv_at(node)?.put(write("first", 1)).await?.into_inner();
        ensure!(again == first, "node {node} returned {again:?}, the first response was {first:?}");
        let mut client = cluster.kv_at(node)?;
        expect_error("another write", client.put(write("second", 0)), Code::FailedPrecondition, REUSED)
            .await?;
    }
    let get = GetRequest { key: "k".into(), ..GetRequest::default() };
    let item = cluster.kv_at(1)?.get(get).await?.into_inner().item.context("the key is missing")?;
    ensure!(&item.value[..] == b"first" && item.version == first.version, "{item:?}");
    scenario
        .log("every node recognizes a repeated write, and rejects another one with the same sequence number");

    let batch = |operations, attempt| {
        let sequence = Some(sequence(2, attempt));
        BatchRequest { operations, sequence, ..BatchRequest::default() }
    };
    let both = batch(vec![put("a", "1").into(), put("b", "1").into()], 0);
    let first = cluster.kv_at(0)?.batch(both).await?.into_inner().results;
    // The Rust client replaces operations that have a response by `exists` when it repeats a batch.
    let exists = ExistsRequest { key: "a".into(), ..ExistsRequest::default() };
    let rest = batch(vec![exists.into(), put("b", "1").into()], 1);
    let again = cluster.kv_at(1)?.batch(rest).await?.into_inner().results;
    ensure!(again.get(1) == first.get(1), "{again:?} after {first:?}");
    let other = batch(vec![put("a", "1").into(), put("b", "2").into()], 0);
    let other = cluster.kv_at(2)?.batch(other).await?.into_inner().results;
    ensure!(other.first() == first.first(), "{other:?} after {first:?}");
    ensure!(
        matches!(other.get(1).and_then(|result| result.result.as_ref()),
            Some(ResultKind::Failure(failure)) if failure.message.contains(REUSED)),
        "{other:?}"
    );
    scenario.log("partitions do the same for their part of a batch");
    cluster.finish()
}
