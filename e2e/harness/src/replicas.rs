//! Checks that all replicas of a table have the same contents.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use proto::v1::{Item, ScanRequest};

use crate::{Cluster, until};

/// Waits until all running nodes have applied the same log entries, and compares their items. All nodes
/// with a replica must run. A stale scan reads a node's own replicas, and those of another node only where
/// it has none.
///
/// Replicas that differ after applying the same entries are an immediate error.
pub async fn check_equal(cluster: &Cluster, table: &str) -> anyhow::Result<BTreeMap<Vec<u8>, Item>> {
    let mut replicas = until("all replicas have applied the same", async || {
        let applied = applied_indexes(cluster, table).await?;
        let mut replicas = Vec::new();
        for node in cluster.running() {
            replicas.push((node, scan_node(cluster, node, table).await?));
        }
        let after = applied_indexes(cluster, table).await?;
        ensure!(after == applied, "entries were applied while the replicas were read");
        Ok(replicas)
    })
    .await?;
    let (first, rest) = replicas.split_first().context("no node is running")?;
    for (node, items) in rest {
        ensure!(*items == first.1, "{}", describe_difference((first.0, &first.1), (*node, items)));
    }
    Ok(replicas.swap_remove(0).1)
}

/// The contents of a node's own replicas.
pub async fn scan_node(
    cluster: &Cluster,
    node: usize,
    table: &str,
) -> anyhow::Result<BTreeMap<Vec<u8>, Item>> {
    let request = ScanRequest { table: table.to_owned(), stale: true, ..ScanRequest::default() };
    let mut pages = cluster.kv_at(node)?.scan(request).await?.into_inner();
    let mut items = BTreeMap::new();
    while let Some(page) = pages.message().await? {
        items.extend(page.items.into_iter().map(|item| (item.key.to_vec(), item)));
    }
    Ok(items)
}

/// The applied index of each partition, which must be the same on all its replicas.
async fn applied_indexes(cluster: &Cluster, table: &str) -> anyhow::Result<BTreeMap<u64, u64>> {
    let map = cluster.client()?.admin().map().await?;
    let table = map.tables.iter().find(|entry| entry.name == table).context("there is no such table")?;
    let mut applied = BTreeMap::new();
    for partition in map.partitions.iter().filter(|partition| partition.table == table.table) {
        let id = partition.partition;
        let mut replicas = Vec::new();
        for node in cluster.running() {
            if let Some(group) = cluster.group_at(node, id).await? {
                replicas.push((node, group.applied_index));
            }
        }
        let expected = partition.replicas.len();
        ensure!(replicas.len() == expected, "{} of {expected} replicas of {id} are found", replicas.len());
        let (_, first) = replicas.first().context("it has no replica")?;
        ensure!(replicas.iter().all(|(_, index)| index == first), "{id}, applied by node: {replicas:?}");
        applied.insert(id, *first);
    }
    Ok(applied)
}

fn describe_difference(
    (one, ours): (usize, &BTreeMap<Vec<u8>, Item>),
    (other, theirs): (usize, &BTreeMap<Vec<u8>, Item>),
) -> String {
    let keys = ours.keys().chain(theirs.keys()).filter(|key| ours.get(*key) != theirs.get(*key));
    let lines = keys.take(10).map(|key| {
        let shown = String::from_utf8_lossy(key);
        format!("\n{shown}: {:?} on node {one}, {:?} on node {other}", ours.get(key), theirs.get(key))
    });
    format!("replicas with the same applied index differ:{}", lines.collect::<String>())
}
