//! The number of replicas that the nodes have memory for.
//!
//! Each node reports its limit when it registers. A command that leads to more replicas is rejected
//! if they have no room: a new table, more partitions, or more replicas of each partition.
//!
//! Everything else is allowed above the limit too: what exists already, and all moves, drains,
//! repairs and merges. Otherwise a lowered limit would prevent the operations that help.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use placement::{Node, NodeId, NodeState, Partition};

use super::rejection::Rejection;
use super::state::{MetaState, TableDetails};

impl MetaState {
    /// Checks that the serving nodes together have room for more replicas. This includes the
    /// replicas that other tables will have after their requested changes.
    pub(super) fn check_total_room(&self, what: impl Display, added: u64) -> Result<(), Rejection> {
        let serving = self.map.nodes.values().filter(|node| node.state == NodeState::Serving);
        let nodes: Vec<&Node> = serving.collect();
        if nodes.iter().any(|node| node.max_replicas == 0) {
            return Ok(());
        }
        let limit: u64 = nodes.iter().map(|node| u64::from(node.max_replicas)).sum();
        let room = limit.saturating_sub(self.requested_replicas());
        if added <= room {
            return Ok(());
        }
        let limits: BTreeSet<_> = nodes.iter().map(|node| self.describe_limit(node)).collect();
        let reason = match (limits.first(), limits.len()) {
            (Some(limit), 1) => format!("Each of the {} serving nodes {limit}", nodes.len()),
            _ => format!("The {} serving nodes hold at most {limit}, because of their memory", nodes.len()),
        };
        Err(Rejection::NoRoom(format!(
            "{what} needs {added} more replicas, and the nodes have room for {room}. {reason}"
        )))
    }

    /// Checks that each of these nodes has room for a replica, or for several if it is listed
    /// several times.
    pub(super) fn check_room_on(
        &self,
        what: impl Display,
        nodes: impl IntoIterator<Item = NodeId>,
    ) -> Result<(), Rejection> {
        let mut added: BTreeMap<NodeId, u64> = BTreeMap::new();
        nodes.into_iter().for_each(|node| *added.entry(node).or_default() += 1);
        let counts = self.replica_counts();
        for (id, added) in added {
            let Some(node) = self.map.nodes.get(&id).filter(|node| node.max_replicas > 0) else { continue };
            let present = counts.get(&id).copied().unwrap_or_default();
            let room = u64::from(node.max_replicas).saturating_sub(present);
            if added > room {
                return Err(Rejection::NoRoom(format!(
                    "{what} needs {added} more replicas on {}, which has room for {room}. It {}",
                    node.name,
                    self.describe_limit(node)
                )));
            }
        }
        Ok(())
    }

    /// The nodes without room for another replica.
    pub(super) fn full_nodes(&self) -> BTreeSet<NodeId> {
        let counts = self.replica_counts();
        let is_full = |node: &&Node| {
            let present = counts.get(&node.id).copied().unwrap_or_default();
            node.max_replicas > 0 && present >= u64::from(node.max_replicas)
        };
        self.map.nodes.values().filter(is_full).map(|node| node.id).collect()
    }

    /// The replicas on each node, including those of active splits.
    fn replica_counts(&self) -> BTreeMap<NodeId, u64> {
        let present = self.map.partitions.values().flat_map(|partition| &partition.replicas);
        let coming = self.active_splits().flat_map(|(_, pending)| &pending.replicas);
        let mut counts = BTreeMap::new();
        present.chain(coming).for_each(|replica| *counts.entry(replica.node).or_default() += 1);
        counts
    }

    /// The replicas of all tables after their requested changes.
    fn requested_replicas(&self) -> u64 {
        let tables = self.tables.iter().filter_map(|(id, details)| Some((details, self.map.tables.get(id)?)));
        tables.map(|(details, table)| details.replicas_with(details.wanted_partitions, table.replicas)).sum()
    }

    fn describe_limit(&self, node: &Node) -> String {
        let bytes = self.nodes.get(&node.id).map_or(0, |details| details.memory_limit_bytes);
        format!("holds at most {}, because its memory limit is {} MiB", node.max_replicas, bytes >> 20)
    }
}

impl TableDetails {
    /// The number of replicas with another requested number of partitions. Partitions that are
    /// being merged still count.
    pub(super) fn replicas_with(&self, wanted_partitions: u32, replicas: u8) -> u64 {
        u64::from(self.partitions.max(wanted_partitions)) * u64::from(replicas)
    }
}

/// Whether a partition has a voter on one of these nodes. The new partition of a split has its
/// replicas on the same nodes.
pub(super) fn is_on_any(partition: &Partition, nodes: &BTreeSet<NodeId>) -> bool {
    partition.voters().any(|voter| nodes.contains(&voter.node))
}

#[cfg(test)]
mod tests;
