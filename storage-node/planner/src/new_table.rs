//! Places the replicas of a new table.

use placement::{Leaders, NodeId, PartitionId, PartitionMap, Policy, TableId};

use super::balance::{Budget, balance_loads};
use super::layout::{AllowedChange, Layout, PartitionReplicas};
use super::leaders::LeaderLayout;
use super::nodes::Nodes;

/// Why a table cannot be placed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "{replicas} replicas need {replicas} serving nodes, and there are {serving}: \
     add nodes, or ask for fewer replicas"
)]
pub struct NotEnoughNodes {
    /// The requested replication factor.
    pub replicas: u8,
    /// The number of serving nodes.
    pub serving: usize,
}

/// Places the partitions of a new table. Returns a list of nodes for each partition, starting with
/// its first leader.
///
/// Replicas are separated as in [`plan`](super::plan). Each node gets the same number of replicas,
/// as far as its existing ones allow, and the same number of leaders of the new table.
pub fn place_table(
    map: &PartitionMap,
    partitions: u16,
    replicas: u8,
) -> Result<Vec<Vec<NodeId>>, NotEnoughNodes> {
    let nodes = Nodes::of(map, &Policy::default());
    let serving = nodes.available.iter().count();
    if serving < usize::from(replicas) {
        return Err(NotEnoughNodes { replicas, serving });
    }
    let mut layout = Layout::of(map, &Leaders::new(), &Policy::default(), &nodes);
    layout.fix();
    let turn = map.tables.keys().last().map_or(0, |last| last.0);
    let table = TableId(turn.saturating_add(1));
    let mut new = Vec::with_capacity(usize::from(partitions));
    for number in 0..partitions {
        let at = layout.push(PartitionReplicas {
            partition: PartitionId(u64::from(number)),
            table,
            wanted: usize::from(replicas),
            allowed_change: AllowedChange::New,
            before: Vec::new(),
            after: Vec::new(),
            leader: None,
            large_bytes: 0,
            is_pinned: false,
        });
        new.push(at);
        for _ in 0..replicas {
            let target =
                layout.get(at).and_then(|new| layout.lightest(&nodes.least_colocated(&new.after), new));
            layout.change(at, None, target);
        }
    }
    balance_loads(&mut layout, Budget::Nothing);
    let mut leaders = LeaderLayout::first(&layout, turn);
    balance_loads(&mut leaders, Budget::Nothing);
    let placed = new.into_iter().filter_map(|at| layout.get(at)).zip(leaders.leaders());
    Ok(placed
        .map(|(partition, leader)| {
            let others = partition.after.iter().copied().filter(|node| *node != leader);
            std::iter::once(leader).chain(others).map(|node| nodes.id(node)).collect()
        })
        .collect())
}
