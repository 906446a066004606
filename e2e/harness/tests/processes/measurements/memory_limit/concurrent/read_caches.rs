//! Fills the read caches of all nodes. That needs small values, because those in blob files are not cached.

use bytes::Bytes;
use e2e::Cluster;
use proto::v1::{BatchRequest, GetRequest, Operation, PutRequest};

use super::{NODES, Target};

const TABLE: &str = "cached";
const BATCHES: usize = 32;
const BATCH_KEYS: usize = 500;
const VALUE_BYTES: usize = 2 << 10;

/// Later writes must flush these items from the memtables.
pub async fn create_table(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.create_table(TABLE, 1).await?;
    let mut client = cluster.kv_at(0)?;
    let value = Bytes::from(vec![b'v'; VALUE_BYTES]);
    for batch in batches(|key| PutRequest { key, value: value.clone(), ..Default::default() }.into()) {
        client.batch(batch).await?;
    }
    Ok(())
}

pub async fn fill(target: &Target) -> anyhow::Result<()> {
    for node in 0..NODES {
        let mut client = target.cluster.kv_at(node)?;
        for batch in batches(|key| GetRequest { key, stale: true, ..Default::default() }.into()) {
            client.batch(target.bystander.request(batch)?).await?;
        }
    }
    Ok(())
}

fn batches(operation: impl Fn(Bytes) -> Operation) -> impl Iterator<Item = BatchRequest> {
    (0..BATCHES).map(move |batch| {
        let operations = (0..BATCH_KEYS).map(|key| operation(format!("{batch}-{key}").into())).collect();
        BatchRequest { table: TABLE.to_owned(), operations, ..Default::default() }
    })
}
