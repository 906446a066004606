//! Layouts that an expert would choose for a load on all keys.

use std::time::Duration;

use anyhow::Context as _;
use bench::cluster::wait_until;
use placement::{Move, NodeId, PartitionId, ReplicaId};
use proto::convert::node_id;
use proto::v1::{PartitionEntry, StartMovesRequest};

use super::traffic::{Mix, Traffic};

const TIMEOUT: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The numbers of partitions that are tried. Writes cost less with fewer, and reads are more even with more.
pub fn partition_counts(mix: Mix, nodes: usize) -> [usize; 2] {
    match mix {
        Mix::Puts => [2 * nodes / 3, nodes],
        Mix::Gets => [nodes, 2 * nodes],
    }
}

/// Creates a table, and moves its replicas and leaders to their nodes.
pub async fn create(endpoints: Vec<String>, partitions: usize, mix: Mix) -> anyhow::Result<Traffic> {
    let traffic = Traffic::prepare(endpoints, &format!("with-{partitions}"), partitions as u32, mix).await?;
    let admin = traffic.client.admin();
    let mut nodes = admin.map().await?.nodes;
    nodes.sort_by(|one, other| one.name.cmp(&other.name));
    let nodes = nodes.iter().map(|node| node_id(&node.node)).collect::<Result<Vec<_>, _>>()?;
    let is_placed = async || {
        let (partitions, mut is_placed) = (traffic.layout().await.ok()?, true);
        for (number, partition) in partitions.iter().enumerate() {
            let wanted = nodes_of(number, partitions.len(), nodes.len()).map(|node| nodes[node]);
            if let Some(order) = next_move(partition, wanted).ok()? {
                is_placed = false;
                // It is rejected while the last one is active.
                admin
                    .start_moves(StartMovesRequest { moves: vec![(&order).into()], map_revision: 0 })
                    .await
                    .ok();
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        is_placed.then_some(())
    };
    wait_until("the layout by hand", TIMEOUT, is_placed).await?;
    Ok(traffic)
}

/// The leader and the followers of a partition. The followers are on nodes without a leader if there are enough.
/// Otherwise three nodes share the same partitions, as in a cluster of their own.
fn nodes_of(partition: usize, partitions: usize, nodes: usize) -> [usize; 3] {
    let leader = partition % nodes;
    match nodes.saturating_sub(partitions) {
        spare @ 2.. => [leader, partitions + 2 * partition % spare, partitions + (2 * partition + 1) % spare],
        _ => [0, 1, 2].map(|step| leader / 3 * 3 + (leader + step) % 3),
    }
}

fn next_move(entry: &PartitionEntry, wanted: [NodeId; 3]) -> anyhow::Result<Option<Move>> {
    let (partition, leader) = (PartitionId(entry.partition), node_id(&entry.leader)?);
    let replicas =
        entry.replicas.iter().map(|replica| Ok((ReplicaId(replica.replica), node_id(&replica.node)?)));
    let replicas: Vec<_> = replicas.collect::<anyhow::Result<_>>()?;
    let Some((replica, from)) = replicas.iter().copied().find(|(_, node)| !wanted.contains(node)) else {
        return Ok((leader != wanted[0]).then_some(Move::TransferLeader {
            partition,
            from: leader,
            to: wanted[0],
        }));
    };
    let to = wanted
        .into_iter()
        .find(|to| replicas.iter().all(|(_, node)| node != to))
        .context("a move is active")?;
    Ok(Some(Move::Replace { partition, replica, from, to }))
}
