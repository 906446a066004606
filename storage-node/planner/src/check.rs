//! Validates moves independently of the planner, with which it shares no code.
//!
//! The tests check with it that no plan makes a partition's placement worse.

use std::collections::{BTreeMap, BTreeSet};

use placement::{
    Leaders, Move, Node, NodeId, NodeState, Partition, PartitionId, PartitionMap, Policy, Replica, ReplicaId,
    Role, Table, TableId,
};

/// The reason to reject a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{mv}: {fault}")]
pub(crate) struct Violation {
    pub mv: Move,
    /// The rule that it violates.
    #[source]
    pub fault: Fault,
}

/// The rules that a move can violate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Fault {
    /// The partition is not on the map.
    #[error("there is no such partition")]
    NoSuchPartition,
    /// The table is not on the map, so its replication factor is unknown.
    #[error("its table {0} does not exist")]
    NoSuchTable(TableId),
    /// An earlier move of the plan changes the same partition.
    #[error("the plan changes the partition twice")]
    SecondMove,
    /// A replica is a learner, so an earlier move is still in progress.
    #[error("replica {0} is a learner: a move is in progress")]
    MoveInProgress(ReplicaId),
    /// The replica to remove does not exist.
    #[error("replica {0} is not on node {1}")]
    NoSuchReplica(ReplicaId, NodeId),
    /// The node would have two replicas of the partition.
    #[error("node {0} already has a replica")]
    SharesNode(NodeId),
    /// The receiving node is not in state `Serving`.
    #[error("node {0} is not serving")]
    NotServing(NodeId),
    /// The receiving node is unreachable.
    #[error("node {0} is unreachable")]
    Unreachable(NodeId),
    /// Replicas would share a host, although another node would avoid that.
    #[error("replicas would share a host, which node {rather} avoids")]
    SharesHost {
        /// The better node.
        rather: NodeId,
    },
    /// Replicas would share a zone, although another node would avoid that.
    #[error("replicas would share a zone, which node {rather} avoids")]
    SharesZone {
        /// The better node.
        rather: NodeId,
    },
    /// The partition would have more replicas than the table's replication factor.
    #[error("the partition has {have} of {wanted} replicas: no replica can be added")]
    TooManyReplicas {
        /// The current number of replicas.
        have: usize,
        /// The replication factor.
        wanted: usize,
    },
    /// The partition would have fewer replicas than the table's replication factor.
    #[error("the partition has {have} of {wanted} replicas: none can be removed")]
    TooFewReplicas {
        /// The current number of replicas.
        have: usize,
        /// The replication factor.
        wanted: usize,
    },
    /// Another replica should be removed instead.
    #[error("the replica on node {rather} should be removed instead")]
    WrongReplica {
        /// The node of that replica.
        rather: NodeId,
    },
    /// The move does not make loads more even, and there is no other reason for it.
    #[error("the move has no benefit: node {from} would have {left}, and node {to} would have {given}")]
    NoBenefit {
        /// The node that loses a replica or leadership.
        from: NodeId,
        /// Its load after the whole plan.
        left: usize,
        /// The node that gains it.
        to: NodeId,
        /// Its load after the whole plan.
        given: usize,
    },
    /// The node is not the known leader.
    #[error("node {0} is not the known leader")]
    NotLeader(NodeId),
    #[error("node {0} is already the leader")]
    AlreadyLeader(NodeId),
    /// The new leader has no voting replica.
    #[error("node {0} has no voting replica")]
    NotVoter(NodeId),
}

/// Checks each move against the map after the previous moves. If a move's only purpose is to
/// balance loads, the whole plan must make them more even.
pub(crate) fn check(
    map: &PartitionMap,
    leaders: &Leaders,
    moves: &[Move],
    policy: &Policy,
) -> Result<(), Vec<Violation>> {
    let judge = Checker {
        map,
        leaders,
        policy,
        replicas: replicas_after(map, moves),
        leader_counts: leaders_after(map, leaders, moves),
    };
    let mut changed = BTreeSet::new();
    let mut violations = Vec::new();
    for mv in moves {
        // Each partition is changed only once, so its entry on the map is still current.
        let verdict = if changed.insert(mv.partition()) { judge.check(mv) } else { Err(Fault::SecondMove) };
        if let Err(fault) = verdict {
            violations.push(Violation { mv: *mv, fault });
        }
    }
    if violations.is_empty() { Ok(()) } else { Err(violations) }
}

struct Checker<'a> {
    map: &'a PartitionMap,
    leaders: &'a Leaders,
    policy: &'a Policy,
    /// The number of replicas per node after the whole plan.
    replicas: BTreeMap<NodeId, usize>,
    /// The number of leaders per node after the whole plan.
    leader_counts: BTreeMap<NodeId, usize>,
}

impl Checker<'_> {
    fn check(&self, mv: &Move) -> Result<(), Fault> {
        let partition = self.map.partitions.get(&mv.partition()).ok_or(Fault::NoSuchPartition)?;
        let table = self.map.tables.get(&partition.table).ok_or(Fault::NoSuchTable(partition.table))?;
        if let Some(learner) = partition.replicas.iter().find(|replica| replica.role == Role::Learner) {
            return Err(Fault::MoveInProgress(learner.id));
        }
        match *mv {
            Move::Add { to, .. } => self.check_add(partition, table, to),
            Move::Remove { replica, from, .. } => self.check_remove(partition, table, replica, from),
            Move::Replace { replica, from, to, .. } => self.check_replace(partition, replica, from, to),
            Move::TransferLeader { from, to, .. } => self.check_transfer(partition, from, to),
        }
    }

    fn check_add(&self, partition: &Partition, table: &Table, to: NodeId) -> Result<(), Fault> {
        let have = partition.replicas.len();
        let wanted = usize::from(table.replicas);
        if have >= wanted {
            return Err(Fault::TooManyReplicas { have, wanted });
        }
        self.check_separation(to, &partition.replicas)
    }

    fn check_remove(
        &self,
        partition: &Partition,
        table: &Table,
        replica: ReplicaId,
        from: NodeId,
    ) -> Result<(), Fault> {
        check_replica(partition, replica, from)?;
        let have = partition.replicas.len();
        let wanted = usize::from(table.replicas);
        if have <= wanted {
            return Err(Fault::TooFewReplicas { have, wanted });
        }
        let removability = |node: NodeId| {
            let reachable = !self.policy.unreachable.contains(&node);
            (!reachable, !self.serves(node), self.shared_domains(node, &without(partition, node)))
        };
        let nodes = partition.replicas.iter().map(|replica| replica.node);
        match nodes.max_by_key(|node| removability(*node)) {
            Some(rather) if removability(rather) > removability(from) => Err(Fault::WrongReplica { rather }),
            _ => Ok(()),
        }
    }

    fn check_replace(
        &self,
        partition: &Partition,
        replica: ReplicaId,
        from: NodeId,
        to: NodeId,
    ) -> Result<(), Fault> {
        check_replica(partition, replica, from)?;
        if partition.replica_on(to).is_some() {
            return Err(Fault::SharesNode(to));
        }
        let rest = without(partition, from);
        self.check_separation(to, &rest)?;
        let is_required = !self.serves(from) || self.policy.unreachable.contains(&from);
        let is_better_separated = self.shared_domains(to, &rest) < self.shared_domains(from, &rest);
        if is_required || is_better_separated { Ok(()) } else { check_benefit(&self.replicas, from, to) }
    }

    fn check_transfer(&self, partition: &Partition, from: NodeId, to: NodeId) -> Result<(), Fault> {
        if self.leaders.get(&partition.id) != Some(&from) {
            return Err(Fault::NotLeader(from));
        }
        if from == to {
            return Err(Fault::AlreadyLeader(to));
        }
        self.check_receiver(to)?;
        if !partition.voters().any(|voter| voter.node == to) {
            return Err(Fault::NotVoter(to));
        }
        if self.serves(from) { check_benefit(&self.leader_counts, from, to) } else { Ok(()) }
    }

    /// Checks that no other node would separate the replicas better.
    fn check_separation(&self, to: NodeId, rest: &[Replica]) -> Result<(), Fault> {
        self.check_receiver(to)?;
        if rest.iter().any(|replica| replica.node == to) {
            return Err(Fault::SharesNode(to));
        }
        let (hosts, zones) = self.shared_domains(to, rest);
        for &rather in self.map.nodes.keys() {
            let is_candidate =
                self.check_receiver(rather).is_ok() && rest.iter().all(|replica| replica.node != rather);
            let (other_hosts, other_zones) = self.shared_domains(rather, rest);
            if is_candidate && other_hosts < hosts {
                return Err(Fault::SharesHost { rather });
            }
            if is_candidate && other_hosts == hosts && other_zones < zones {
                return Err(Fault::SharesZone { rather });
            }
        }
        Ok(())
    }

    fn check_receiver(&self, node: NodeId) -> Result<(), Fault> {
        if !self.serves(node) {
            Err(Fault::NotServing(node))
        } else if self.policy.unreachable.contains(&node) {
            Err(Fault::Unreachable(node))
        } else {
            Ok(())
        }
    }

    fn serves(&self, node: NodeId) -> bool {
        self.map.nodes.get(&node).is_some_and(|node| node.state == NodeState::Serving)
    }

    /// The number of replicas on the node's host and in its zone.
    fn shared_domains(&self, node: NodeId, replicas: &[Replica]) -> (usize, usize) {
        let known = |node: NodeId| self.map.nodes.get(&node);
        let host = |node| known(node).map(|node: &Node| &node.host).filter(|host| !host.is_empty());
        // All unknown zones count as one zone.
        let zone = |node| known(node).map_or("", |node: &Node| &node.zone);
        let same_host = |other| node == other || (host(node).is_some() && host(node) == host(other));
        let count =
            |same: &dyn Fn(NodeId) -> bool| replicas.iter().filter(|replica| same(replica.node)).count();
        (count(&same_host), count(&|other| zone(node) == zone(other)))
    }
}

/// Checks that the replica is on the node.
fn check_replica(partition: &Partition, replica: ReplicaId, node: NodeId) -> Result<(), Fault> {
    let found = partition.replica_on(node).is_some_and(|held| held.id == replica);
    if found { Ok(()) } else { Err(Fault::NoSuchReplica(replica, node)) }
}

/// The replicas on other nodes.
fn without(partition: &Partition, node: NodeId) -> Vec<Replica> {
    partition.replicas.iter().copied().filter(|replica| replica.node != node).collect()
}

/// Checks that loads are more even with the move of an item than without it, after the whole plan.
fn check_benefit(loads: &BTreeMap<NodeId, usize>, from: NodeId, to: NodeId) -> Result<(), Fault> {
    let load = |node: NodeId| loads.get(&node).copied().unwrap_or(0);
    let left = load(from);
    let given = load(to);
    if given <= left { Ok(()) } else { Err(Fault::NoBenefit { from, left, to, given }) }
}

fn replicas_after(map: &PartitionMap, moves: &[Move]) -> BTreeMap<NodeId, usize> {
    let mut count = BTreeMap::<NodeId, usize>::new();
    for replica in map.partitions.values().flat_map(|partition| &partition.replicas) {
        *count.entry(replica.node).or_default() += 1;
    }
    for mv in moves.iter().filter(|mv| mv.moves_replica()) {
        if let Some(from) = mv.from().and_then(|from| count.get_mut(&from)) {
            *from = from.saturating_sub(1);
        }
        if let Some(to) = mv.to() {
            *count.entry(to).or_default() += 1;
        }
    }
    count
}

/// The number of leaders per node after the moves. If a leader's replica is removed, the next leader
/// is unknown and counts for no node.
fn leaders_after(map: &PartitionMap, leaders: &Leaders, moves: &[Move]) -> BTreeMap<NodeId, usize> {
    let mut leaders: Leaders = leaders
        .iter()
        .filter(|(id, node)| {
            map.partitions.get(id).is_some_and(|partition| partition.replica_on(**node).is_some())
        })
        .map(|(id, node)| (*id, *node))
        .collect();
    for mv in moves {
        let id: PartitionId = mv.partition();
        match *mv {
            Move::TransferLeader { to, .. } => {
                leaders.insert(id, to);
            }
            _ if mv.from().is_some() && leaders.get(&id) == mv.from().as_ref() => {
                leaders.remove(&id);
            }
            _ => {}
        }
    }
    let mut loads = BTreeMap::new();
    leaders.values().for_each(|node| *loads.entry(*node).or_default() += 1);
    loads
}

#[cfg(test)]
mod tests;
