//! Whether a node is cut off from its cluster, so that clients should use other nodes.
//!
//! Only majorities count, not leaders or latencies. So an election, hibernation or an overload cuts no node
//! off. A node cannot tell whether the others are down or behind a network failure.

use std::collections::BTreeSet;

use placement::{NodeId, Partition, PartitionMap};

/// How a node is cut off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Isolation {
    #[error("this node has not reached the metadata leader since its start")]
    NoMap,
    #[error("this node is cut off: it reaches no majority of the replicas")]
    NoMajority,
    #[error("this node is cut off: the other nodes cannot connect to its peer port")]
    PeerPortBlocked,
}

/// Checks a node that gets no responses from the nodes `unreachable`, and no requests from the nodes `one_way`.
pub fn check(
    map: &PartitionMap,
    meta: &Partition,
    unreachable: &BTreeSet<NodeId>,
    one_way: &BTreeSet<NodeId>,
) -> Result<(), Isolation> {
    if unreachable.is_empty() && one_way.is_empty() {
        return Ok(());
    }
    let reachable = map.nodes.keys().copied().filter(|node| !unreachable.contains(node)).collect();
    if !can_serve(map, meta, &reachable) {
        return Err(Isolation::NoMajority);
    }
    // A node gives way only to nodes that can serve without it.
    if can_serve(map, meta, one_way) && !can_serve(map, meta, &(&reachable - one_way)) {
        return Err(Isolation::PeerPortBlocked);
    }
    Ok(())
}

/// Whether clients should use these nodes: they have the majorities of most partitions, or of some, and the
/// remaining nodes with votes are not more.
fn can_serve(map: &PartitionMap, meta: &Partition, nodes: &BTreeSet<NodeId>) -> bool {
    if map.partitions.is_empty() {
        return meta.has_majority(nodes);
    }
    let available = map.partitions.values().filter(|partition| partition.has_majority(nodes)).count();
    let has_half_of_the_voters = || {
        let voters = map.partitions.values().flat_map(Partition::voters);
        let voters: BTreeSet<NodeId> = voters.map(|voter| voter.node).collect();
        voters.intersection(nodes).count() * 2 >= voters.len()
    };
    available * 2 > map.partitions.len() || (available > 0 && has_half_of_the_voters())
}

#[cfg(test)]
mod tests {
    use super::Isolation::{NoMajority, PeerPortBlocked};
    use super::*;
    use crate::testing::{cluster, must, node, table};

    const THREE: &[&[u8]] = &[&[1, 2, 3]];
    const FIVE: &[&[u8]] = &[&[1, 2, 3], &[2, 3, 4], &[3, 4, 5], &[4, 5, 1]];

    /// Checks a node of a cluster in which node 1 is the only voter of the meta group.
    fn checked(nodes: u8, partitions: &[&[u8]], unreachable: &[u8], one_way: &[u8]) -> Result<(), Isolation> {
        let mut state = cluster(nodes);
        for (number, voters) in partitions.iter().enumerate() {
            must(&mut state, table(&format!("table-{number}"), &[voters]));
        }
        let ids = |numbers: &[u8]| numbers.iter().copied().map(node).collect();
        check(state.map(), state.meta(), &ids(unreachable), &ids(one_way))
    }

    #[test]
    fn a_minority_is_cut_off() {
        assert_eq!(checked(3, THREE, &[2, 3], &[]), Err(NoMajority));
        assert_eq!(checked(2, &[&[2]], &[2], &[]), Err(NoMajority));
        assert_eq!(checked(5, FIVE, &[1, 2, 3], &[]), Err(NoMajority), "it has only half of the partitions");
        assert_eq!(checked(3, &[&[1, 2, 3], &[1]], &[2, 3], &[]), Err(NoMajority));
    }

    #[test]
    fn unavailable_partitions_do_not_cut_off_the_larger_side() {
        assert_eq!(checked(1, &[&[1]], &[], &[]), Ok(()));
        assert_eq!(checked(3, THREE, &[3], &[]), Ok(()));
        assert_eq!(checked(5, FIVE, &[4, 5], &[]), Ok(()));
        assert_eq!(checked(2, &[&[1], &[2], &[2]], &[2], &[]), Ok(()));
    }

    #[test]
    fn a_node_that_reaches_no_partition_is_cut_off() {
        assert_eq!(checked(5, THREE, &[2, 3], &[]), Err(NoMajority));
    }

    #[test]
    fn lost_nodes_without_a_needed_vote_do_not_count() {
        assert_eq!(checked(7, THREE, &[3, 4, 5, 6, 7], &[]), Ok(()));
        assert_eq!(checked(5, &[&[1, 2, 3], &[1, 2, 4], &[1, 2, 5]], &[3, 4, 5], &[]), Ok(()));
    }

    #[test]
    fn the_meta_group_counts_only_without_tables() {
        assert_eq!(checked(3, THREE, &[1], &[]), Ok(()));
        assert_eq!(checked(3, &[], &[1], &[]), Err(NoMajority));
        assert_eq!(checked(3, &[], &[2], &[]), Ok(()));
    }

    #[test]
    fn a_node_with_a_blocked_port_gives_way_if_the_others_can_serve() {
        assert_eq!(checked(3, THREE, &[], &[2, 3]), Err(PeerPortBlocked));
        assert_eq!(checked(5, FIVE, &[5], &[2, 3, 4]), Err(PeerPortBlocked));
        assert_eq!(checked(3, THREE, &[], &[2]), Ok(()), "the other node may be the cause");
        assert_eq!(checked(3, THREE, &[3], &[2]), Ok(()));
        assert_eq!(checked(2, &[&[1]], &[], &[2]), Ok(()));
    }
}
