//! Changes the placement and the number of partitions.

use anyhow::{Context as _, ensure};
use placement::{Move, NodeId, PartitionId, ReplicaId};
use proto::v1::{AlterTableRequest, StartMovesRequest};
use rand::RngExt as _;
use rand::rngs::StdRng;
use trilith_client::Admin;

use crate::{Cluster, until};

/// Requests the move of a random replica or leader, and returns a description. A request that the
/// cluster rejects because it is busy is described too.
pub async fn start_random_move(admin: &Admin, random: &mut StdRng) -> anyhow::Result<String> {
    let map = admin.map().await?;
    ensure!(!map.partitions.is_empty(), "the node has no partition map yet");
    let at = random.random_range(0..map.partitions.len());
    let partition = map.partitions.get(at).context("no partition")?;
    let node = |bytes: &[u8]| NodeId::from_bytes(bytes).context("no node");
    let at = random.random_range(0..partition.replicas.len().max(1));
    let replica = partition.replicas.get(at).context("the partition has no replica")?;
    let next = partition
        .replicas
        .get((at + 1) % partition.replicas.len())
        .context("the partition has no replica")?;
    let id = PartitionId(partition.partition);
    let from = node(&replica.node)?;
    let holds = |bytes: &[u8]| partition.replicas.iter().any(|replica| replica.node == bytes);
    let request = match map.nodes.iter().find(|entry| !holds(&entry.node)) {
        Some(other) if random.random_bool(0.5) => {
            Move::Replace { partition: id, replica: ReplicaId(replica.replica), from, to: node(&other.node)? }
        }
        // Every node has a replica, or a leader is to be moved.
        _ if partition.leader.is_empty() => return Ok(format!("partition {id} has no known leader yet")),
        _ => {
            let to = if replica.node == partition.leader { next } else { replica };
            Move::TransferLeader { partition: id, from: node(&partition.leader)?, to: node(&to.node)? }
        }
    };
    let start = StartMovesRequest { moves: vec![(&request).into()], map_revision: 0 };
    Ok(match admin.start_moves(start).await {
        Ok(_) => format!("started: {request}"),
        Err(error) => format!("rejected: {request}: {error}"),
    })
}

/// Gives a table exactly this number of partitions. The cluster then splits or merges partitions in the
/// background, and never by load. Its transactions are limited to one slot.
pub async fn set_partition_count(admin: &Admin, table: &str, partitions: u32) -> anyhow::Result<()> {
    let name = table.to_owned();
    let partitions = Some(partitions);
    let max_partitions = partitions;
    let options = Some(proto::v1::TableOptions::with_transactions(proto::v1::Transactions::OneSlot));
    let request =
        AlterTableRequest { name, partitions, max_partitions, options, ..AlterTableRequest::default() };
    admin.alter_table(request).await?;
    Ok(())
}

/// Waits until a table has this number of partitions.
pub async fn await_partition_count(cluster: &Cluster, table: &str, expected: u32) -> anyhow::Result<()> {
    until(&format!("the table {table} has {expected} partitions"), async || {
        let partitions = cluster.partitions(table).await?.len();
        ensure!(partitions == expected as usize, "it has {partitions}");
        Ok(())
    })
    .await
}
