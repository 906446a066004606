//! Partitions that lost the majority of their replicas for good.
//!
//! ```text
//!   StartRecovery    removes the lost nodes, and names the surviving replica of each partition
//!        │ the surviving replica becomes the only voter of its group
//!        │ it makes up for the splits and merges that it has missed
//!        ▼
//!   RecordRecovery   the map lists only this replica; moves add the others
//! ```
//!
//! A partition without a surviving replica gets new, empty ones at once. Removed nodes may still have
//! replicas of partitions that kept their majority: see [`super::drain`].

use std::collections::{BTreeMap, BTreeSet};

use internal::pending_merge::Stage;
use internal::{RecordRecovery, StartRecovery};
use placement::{
    Bucket, Epoch, NodeId, NodeState, Partition, PartitionId, Policy, Replica, ReplicaId, Revision, Role,
    TableId, convert,
};
use planner::place_table;
use proto::v1::cluster_event::Kind;
use proto::v1::{MoveStage, PartitionRecovery};

pub use self::catch_up::{CatchUp, absorbed_neighbour, next_catch_up};
use state_machine::partition::versions::version_floor;

use super::records::RecordKey;
use super::rejection::Rejection;
use super::state::{BootstrapData, CommandOutcome, MetaState, MoveId, MoveRecord};

mod catch_up;

/// The last log position and the clock of a surviving replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Survivor {
    /// The term of the last log entry.
    pub last_term: u64,
    /// The index of the last log entry.
    pub last_index: u64,
    /// The partition's clock.
    pub clock_ms: u64,
    pub replica: ReplicaId,
    pub node: NodeId,
    /// The epoch of its descriptor.
    pub epoch: Epoch,
    /// The last bucket whose data it has, also in a frozen partition that it has yet to absorb.
    pub last_bucket: Bucket,
}

/// How a partition continues.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Continuation {
    /// From this replica.
    Survivor(Replica),
    /// Empty, on these nodes.
    Empty(Vec<NodeId>),
}

impl MetaState {
    /// Removes the lost nodes, and starts the recovery of partitions.
    pub(super) fn start_recovery(&mut self, start: StartRecovery) -> Result<CommandOutcome, Rejection> {
        let lost: BTreeSet<NodeId> =
            start.lost_nodes.iter().map(|node| convert::node_id(node)).collect::<Result<_, _>>()?;
        if let Some(unknown) = lost.iter().find(|node| !self.map.nodes.contains_key(node)) {
            return Err(Rejection::UnknownNode(*unknown));
        }
        let affected: BTreeSet<PartitionId> =
            self.without_majority(&lost).map(|partition| partition.id).collect();
        let is_removed = |node: &NodeId| self.is_lost(*node, &BTreeSet::new());
        if affected.is_empty() && lost.iter().all(is_removed) {
            return Ok(CommandOutcome { already: true, ..CommandOutcome::done() });
        }
        if self.serving_nodes().all(|node| lost.contains(&node)) {
            return reject("no serving node would remain");
        }
        let planned = start.partitions.iter().map(|plan| {
            let changed = self.last_change([PartitionId(plan.partition)]);
            if changed > Revision(start.expected_revision) {
                return reject(&format!("partition {} has changed", plan.partition));
            }
            Ok((PartitionId(plan.partition), self.continuation(plan, &lost)?))
        });
        let planned = planned.collect::<Result<BTreeMap<_, _>, Rejection>>()?;
        if planned.keys().ne(&affected) {
            return reject("other partitions have lost their majority");
        }
        let aborted = self.merges_to_abort(&planned)?;

        for id in lost {
            if let Some(node) = self.map.nodes.get_mut(&id).filter(|node| node.state != NodeState::Removed) {
                node.state = NodeState::Removed;
                self.mark_changed(RecordKey::Node(id));
            }
        }
        let moves = self.active_moves().filter(|record| planned.contains_key(&record.partition()));
        let moves: Vec<MoveId> = moves.map(|record| record.id).collect();
        for id in moves {
            self.end_move(id, MoveStage::Cancelled, "its partition lost the majority of its replicas");
        }
        for (id, table) in aborted {
            if let Some(bootstrap) = self.bootstraps.get_mut(&id) {
                bootstrap.merge = None;
            }
            self.mark_changed(RecordKey::Partition(id));
            self.count_partitions(table);
        }
        for plan in start.partitions.iter().filter(|plan| plan.missed_reshaping) {
            self.raise_epoch_for_catch_up(PartitionId(plan.partition));
        }
        for (id, continuation) in planned {
            match continuation {
                Continuation::Survivor(replica) => {
                    if let Some(bootstrap) = self.bootstraps.get_mut(&id) {
                        bootstrap.recovery = Some(replica.id);
                    }
                }
                Continuation::Empty(nodes) => self.recreate(id, nodes),
            }
            self.mark_changed(RecordKey::Partition(id));
        }
        let message = "partitions continue from single replicas, so their last writes may be lost";
        self.count_event(Kind::Cluster, "", message.to_owned());
        Ok(CommandOutcome::done())
    }

    /// Records that a surviving replica is the only voter.
    pub(super) fn record_recovery(&mut self, record: RecordRecovery) -> Result<CommandOutcome, Rejection> {
        let id = PartitionId(record.partition);
        let survivor = ReplicaId(record.replica);
        let partition = self.map.partitions.get_mut(&id).ok_or(Rejection::UnknownPartition(id))?;
        let bootstrap = self.bootstraps.get_mut(&id).ok_or(Rejection::UnknownPartition(id))?;
        if bootstrap.recovery.take_if(|replica| *replica == survivor).is_none() {
            let is_recorded = matches!(partition.replicas[..], [replica] if replica.id == survivor);
            return match is_recorded {
                true => Ok(CommandOutcome { already: true, ..CommandOutcome::done() }),
                false => reject(&format!("partition {id} is not being recovered from replica {survivor}")),
            };
        }
        bootstrap.reshaped_at = record.reshaped_at.unwrap_or(bootstrap.reshaped_at);
        partition.replicas.retain(|replica| replica.id == survivor);
        partition.replicas.iter_mut().for_each(|replica| replica.role = Role::Voter);
        partition.epoch.0 += 1;
        self.mark_changed(RecordKey::Partition(id));
        Ok(CommandOutcome::done())
    }

    /// The partitions that are being recovered, with the surviving replica.
    pub fn active_recoveries(&self) -> impl Iterator<Item = (&Partition, ReplicaId)> {
        self.bootstraps
            .iter()
            .filter_map(|(id, bootstrap)| Some((self.map.partitions.get(id)?, bootstrap.recovery?)))
    }

    /// The partitions without a majority if these nodes are lost, in addition to the removed ones.
    /// Those that are being recovered are left out, unless the surviving replica is lost too. So are those of
    /// restore tests, which are restored again.
    pub fn without_majority<'a>(&'a self, lost: &'a BTreeSet<NodeId>) -> impl Iterator<Item = &'a Partition> {
        // The Raft groups of these moves may have the old voters or the new ones.
        let is_switching =
            |record: &&MoveRecord| matches!(record.stage, MoveStage::Switching | MoveStage::CleaningUp);
        let switching = self.active_moves().filter(is_switching).map(|record| (record.partition(), record));
        let switching: BTreeMap<PartitionId, &MoveRecord> = switching.collect();
        self.map.partitions.values().filter(move |partition| {
            if self.is_test_table(partition.table) {
                return false;
            }
            let is_lost = |replica: &Replica| self.is_lost(replica.node, lost);
            let bootstrap = self.bootstraps.get(&partition.id);
            if let Some(survivor) = bootstrap.and_then(|bootstrap| bootstrap.recovery) {
                return !partition.replicas.iter().any(|replica| replica.id == survivor && !is_lost(replica));
            }
            let has_majority = |voters: Vec<Replica>| {
                voters.iter().filter(|voter| !is_lost(voter)).count() * 2 > voters.len()
            };
            let voters = partition.voters().copied().collect();
            let new_voters = switching.get(&partition.id).map(|record| voters_after(partition, record));
            !has_majority(voters) || new_voters.is_some_and(|voters| !has_majority(voters))
        })
    }

    /// The last revision at which one of these partitions changed.
    pub fn last_change(&self, partitions: impl IntoIterator<Item = PartitionId>) -> Revision {
        let keys = partitions.into_iter().map(RecordKey::Partition);
        keys.filter_map(|key| self.changes.changed_at(key)).max().unwrap_or_default()
    }

    fn is_lost(&self, node: NodeId, lost: &BTreeSet<NodeId>) -> bool {
        let known = self.map.nodes.get(&node);
        lost.contains(&node) || known.is_none_or(|node| node.state == NodeState::Removed)
    }

    /// Checks how a partition continues.
    fn continuation(
        &self,
        plan: &PartitionRecovery,
        lost: &BTreeSet<NodeId>,
    ) -> Result<Continuation, Rejection> {
        let id = PartitionId(plan.partition);
        let partition = self.map.partitions.get(&id).ok_or(Rejection::UnknownPartition(id))?;
        if plan.replica != 0 {
            let survivor = partition.replicas.iter().find(|replica| replica.id.0 == plan.replica);
            return match survivor.filter(|replica| !self.is_lost(replica.node, lost)) {
                Some(replica) => Ok(Continuation::Survivor(*replica)),
                None => reject(&format!("replica {} of partition {id} has not survived", plan.replica)),
            };
        }
        let nodes: Vec<NodeId> =
            plan.new_nodes.iter().map(|node| convert::node_id(node)).collect::<Result<_, _>>()?;
        let different: BTreeSet<NodeId> = nodes.iter().copied().collect();
        let is_usable = |node: &NodeId| self.is_serving(*node) && !lost.contains(node);
        if nodes.is_empty() || different.len() != nodes.len() || !nodes.iter().all(is_usable) {
            return reject(&format!("partition {id} needs different serving nodes for its new replicas"));
        }
        Ok(Continuation::Empty(nodes))
    }

    /// The merges that end, as the absorbed partition and its table. A merge that may have frozen or
    /// absorbed the partition goes on. So both partitions must continue on the same node.
    fn merges_to_abort(
        &self,
        planned: &BTreeMap<PartitionId, Continuation>,
    ) -> Result<Vec<(PartitionId, TableId)>, Rejection> {
        let mut aborted = Vec::new();
        for (upper, merge) in self.active_merges() {
            match (planned.get(&upper.id), planned.get(&merge.into)) {
                (None, None) => {}
                _ if merge.stage == Stage::Gathering => aborted.push((upper.id, upper.table)),
                (Some(Continuation::Empty(_)), Some(Continuation::Empty(_))) => {
                    aborted.push((upper.id, upper.table));
                }
                (Some(Continuation::Survivor(one)), Some(Continuation::Survivor(other)))
                    if one.node == other.node => {}
                _ => {
                    return reject(&format!(
                        "partitions {} and {} are being merged, so they must continue on the same node",
                        merge.into, upper.id
                    ));
                }
            }
        }
        Ok(aborted)
    }

    /// Gives a partition new replicas without data.
    fn recreate(&mut self, id: PartitionId, nodes: Vec<NodeId>) {
        let replicas =
            nodes.into_iter().map(|node| Replica { id: self.next_replica(), node, role: Role::Voter });
        let replicas: Vec<Replica> = replicas.collect();
        let Some(partition) = self.map.partitions.get_mut(&id) else { return };
        partition.replicas.clone_from(&replicas);
        partition.epoch.0 += 1;
        // A table that is being restored gets its data from the backup again.
        let has_initial_state =
            self.tables.get(&partition.table).is_some_and(|table| table.restore.is_some());
        if let Some(bootstrap) = self.bootstraps.get_mut(&id) {
            *bootstrap = BootstrapData {
                table: bootstrap.table,
                buckets: bootstrap.buckets,
                replicas,
                epoch: Epoch(bootstrap.epoch.0 + 1),
                reshaped_at: 0,
                has_initial_state,
                split: None,
                merge: None,
                recovery: None,
                version_floor: version_floor(bootstrap.version_floor, self.command_ms),
            };
        }
    }
}

/// Plans the recovery of all partitions that lose their majority with these nodes.
pub fn plan_recovery(
    state: &MetaState,
    lost: &BTreeSet<NodeId>,
    policy: &Policy,
    survivors: impl Fn(&Partition) -> Vec<Survivor>,
) -> Vec<PartitionRecovery> {
    let affected: Vec<&Partition> = state.without_majority(lost).collect();
    let usable = |partition: &Partition| {
        let found = survivors(partition).into_iter();
        let has_all_buckets = |survivor: &Survivor| {
            !state.is_behind(partition, survivor) || survivor.last_bucket >= partition.buckets.last
        };
        found
            .filter(|survivor| !state.is_lost(survivor.node, lost))
            .filter(has_all_buckets)
            .collect::<Vec<_>>()
    };
    // The longest log comes first, because it loses the fewest writes.
    let rank = |it: &Survivor| (it.last_term, it.last_index, !policy.full.contains(&it.node), *it);
    let best = affected
        .iter()
        .filter_map(|partition| Some((partition.id, usable(partition).into_iter().max_by_key(rank)?)));
    let mut chosen: BTreeMap<PartitionId, Survivor> = best.collect();
    // The surviving partition of a merge may have absorbed the other one already.
    for (upper, merge) in state.active_merges().filter(|(_, merge)| merge.stage != Stage::Gathering) {
        let Some(node) = chosen.get(&merge.into).map(|survivor| survivor.node) else { continue };
        if let Some(same) = usable(upper).into_iter().find(|survivor| survivor.node == node) {
            chosen.insert(upper.id, same);
        }
    }
    catch_up::add_missed_children(state, &affected, &mut chosen);
    let mut empty: BTreeMap<TableId, usize> = BTreeMap::new();
    for partition in affected.iter().filter(|partition| !chosen.contains_key(&partition.id)) {
        *empty.entry(partition.table).or_default() += 1;
    }
    let mut places: BTreeMap<TableId, Vec<Vec<NodeId>>> = empty
        .into_iter()
        .map(|(table, count)| (table, new_places(state, lost, policy, table, count)))
        .collect();
    let plan = affected.into_iter().map(|partition| {
        let table = state.map.tables.get(&partition.table);
        let table = table.map_or_default(|table| table.name.to_string());
        let id = partition.id.0;
        match chosen.get(&partition.id) {
            Some(survivor) => PartitionRecovery {
                partition: id,
                replica: survivor.replica.0,
                node: convert::node_bytes(survivor.node),
                table,
                clock_ms: survivor.clock_ms,
                new_nodes: Vec::new(),
                missed_reshaping: state.is_behind(partition, survivor),
            },
            None => {
                let nodes = places.get_mut(&partition.table).and_then(Vec::pop).unwrap_or_default();
                let new_nodes = nodes.into_iter().map(convert::node_bytes).collect();
                PartitionRecovery { partition: id, table, new_nodes, ..PartitionRecovery::default() }
            }
        }
    });
    plan.collect()
}

/// The nodes for new replicas of some partitions of a table. With too few nodes that respond and have room,
/// they get fewer replicas: one replica on a full disk would make a partition reject writes.
fn new_places(
    state: &MetaState,
    lost: &BTreeSet<NodeId>,
    policy: &Policy,
    table: TableId,
    count: usize,
) -> Vec<Vec<NodeId>> {
    let mut usable = &state.serving_nodes().collect::<BTreeSet<_>>() - lost;
    for avoided in [&policy.unreachable, &policy.full] {
        if !usable.is_subset(avoided) {
            usable = &usable - avoided;
        }
    }
    let mut map = state.map.clone();
    for node in map.nodes.values_mut().filter(|node| !usable.contains(&node.id)) {
        node.state = NodeState::Removed;
    }
    let odd = usable.len().saturating_sub(1) / 2 * 2 + 1;
    let wanted = map.tables.get(&table).map_or(1, |table| table.replicas);
    let replicas = wanted.min(u8::try_from(odd).unwrap_or(u8::MAX));
    place_table(&map, u16::try_from(count).unwrap_or(u16::MAX), replicas).unwrap_or_default()
}

/// The voters of a partition after a move.
fn voters_after(partition: &Partition, record: &MoveRecord) -> Vec<Replica> {
    let old = record.old_replica();
    let new = record.new_replica;
    let votes = |replica: &&Replica| {
        (replica.role == Role::Voter && Some(replica.id) != old) || Some(replica.id) == new
    };
    partition.replicas.iter().filter(votes).copied().collect()
}

fn reject<T>(why: &str) -> Result<T, Rejection> {
    Err(Rejection::RecoveryRejected(why.to_owned()))
}

#[cfg(test)]
mod tests;
