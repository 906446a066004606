//! Splits of partitions: their records, and which partitions are split next.
//!
//! ```text
//!   AlterTableRequest      raises the minimum number of partitions of the table
//!        │ next_splits, rebalancing: the scheduler starts a few at a time, never on a moving one
//!        ▼
//!   StartSplit      ids of the new partition and its replicas, in the old one's bootstrap data
//!        │ the partition's leader proposes the split; it is done once the entry is applied
//!        ▼
//!   RecordSplit     the map: one partition is smaller, and there is a new one
//! ```
//!
//! A started split cannot be aborted: if the leader does not respond, it may have proposed the
//! split. The next scheduler proposes the same split again, which has no effect the second time.

use std::collections::BTreeMap;

use internal::{RecordSplit, StartSplit};
use placement::{Bucket, BucketRange, Epoch, NodeState, Partition, PartitionId, Replica, Revision, TableId};
use planner::resharding;
use proto::v1::{Limit, TableEntry};

use super::capacity::is_on_any;
use super::records::RecordKey;
use super::rejection::Rejection;
use super::state::{BootstrapData, CommandOutcome, MetaState, PendingSplit};
use super::tables::MAX_PARTITIONS;

/// The maximum number of concurrent splits, and of concurrent merges.
pub(super) const MAX_CONCURRENT_RESHAPES: usize = 4;

impl MetaState {
    pub(super) fn start_split(&mut self, start: StartSplit) -> Result<CommandOutcome, Rejection> {
        let id = PartitionId(start.partition);
        let partition = self.map.partitions.get(&id).ok_or(Rejection::UnknownPartition(id))?;
        let reject = |why: String| Err(Rejection::SplitRejected(format!("partition {id} {why}")));
        // The split may have been planned before the option was changed.
        if self.map.tables.get(&partition.table).is_some_and(placement::Table::allows_any_keys) {
            return reject("cannot be split: its table allows transactions over any keys".to_owned());
        }
        if let Some(why) = self.busy_reason(id) {
            return reject(why);
        }
        let BucketRange { first, last } = partition.buckets;
        let at = u16::try_from(start.first_bucket).ok().map(Bucket);
        let Some(at) = at.filter(|at| first < *at && *at <= last) else {
            return reject(format!(
                "has buckets {} and cannot be split at bucket {}",
                partition.buckets, start.first_bucket
            ));
        };
        if self.map.partitions.len() + self.active_splits().count() >= MAX_PARTITIONS {
            let limit = MAX_PARTITIONS as u64;
            let actual = MAX_PARTITIONS as u64 + 1;
            return Err(Rejection::LimitExceeded { what: Limit::Partitions, limit, actual });
        }
        let voters: Vec<Replica> = partition.voters().copied().collect();
        self.check_room_on(
            format_args!("the split of partition {id}"),
            voters.iter().map(|voter| voter.node),
        )?;
        let replicas = voters.into_iter().map(|voter| Replica { id: self.next_replica(), ..voter }).collect();
        let child = PartitionId(self.counters.partition);
        self.counters.partition += 1;
        // The revision after this command.
        let revision = Revision(self.map.revision.0 + 1);
        if let Some(bootstrap) = self.bootstraps.get_mut(&id) {
            bootstrap.split = Some(PendingSplit { child, first: at, replicas, revision });
        }
        self.mark_changed(RecordKey::Partition(id));
        Ok(CommandOutcome::done())
    }

    pub(super) fn record_split(&mut self, record: RecordSplit) -> Result<CommandOutcome, Rejection> {
        let id = PartitionId(record.partition);
        let child = PartitionId(record.child);
        if self.map.partitions.contains_key(&child) {
            return Ok(CommandOutcome { already: true, ..CommandOutcome::done() });
        }
        let not_so =
            || Rejection::SplitRejected(format!("partition {id} has no active split into partition {child}"));
        let bootstrap = self.bootstraps.get_mut(&id).ok_or(Rejection::UnknownPartition(id))?;
        let pending = bootstrap.split.take_if(|pending| pending.child == child).ok_or_else(not_so)?;
        let partition = self.map.partitions.get_mut(&id).ok_or(Rejection::UnknownPartition(id))?;
        let upper = BucketRange { first: pending.first, last: partition.buckets.last };
        partition.buckets.last = Bucket(pending.first.0 - 1);
        partition.epoch.0 += 1;
        bootstrap.buckets = partition.buckets;
        bootstrap.epoch.0 += 1;
        bootstrap.reshaped_at = record.log_index;
        let table = partition.table;
        let epoch = partition.epoch;
        // The split-off partition has state only where the old one has a replica. After a recovery,
        // that can be a minority of its replicas.
        let is_lost = |replica: &&Replica| {
            let node = self.map.nodes.get(&replica.node);
            node.is_none_or(|node| node.state == NodeState::Removed)
        };
        let lost = pending.replicas.iter().filter(is_lost).count();
        let mut others = pending.replicas.iter().filter(|replica| !is_lost(replica));
        let survivor = others.find(|replica| partition.replica_on(replica.node).is_some());
        let recovery = survivor.filter(|_| lost * 2 >= pending.replicas.len()).map(|replica| replica.id);
        let child_bootstrap = BootstrapData {
            table,
            buckets: upper,
            replicas: pending.replicas.clone(),
            epoch: bootstrap.epoch,
            reshaped_at: 0,
            has_initial_state: true,
            split: None,
            merge: None,
            recovery,
            version_floor: 0,
        };
        self.bootstraps.insert(child, child_bootstrap);
        // If two entries claim a bucket, the one with the greater epoch wins.
        let entry = Partition { id: child, table, buckets: upper, epoch, replicas: pending.replicas };
        self.map.partitions.insert(child, entry);
        self.mark_changed(RecordKey::Partition(id));
        self.mark_changed(RecordKey::Partition(child));
        self.count_partitions(table);
        self.count_reshape(table, "split");
        Ok(CommandOutcome::done())
    }

    /// The reason why a partition cannot be split or merged now.
    pub(super) fn busy_reason(&self, id: PartitionId) -> Option<String> {
        if self.active_recoveries().any(|(partition, _)| partition.id == id) {
            return Some("lost its majority and is being recovered: wait until that is done".to_owned());
        }
        if self.reshaping().contains(&id) {
            return Some("is already being split or merged: wait until that is done".to_owned());
        }
        let under_way = self.active_moves().find(|record| record.partition() == id)?;
        Some(format!("is being moved (move {}): wait for the move to end, or cancel it", under_way.id))
    }

    pub(super) fn count_partitions(&mut self, table: TableId) {
        let partitions = self.map.partitions_of(table).len() as u32;
        let settled = self.count_active_reshapes(table) == (0, 0);
        if let Some(details) = self.tables.get_mut(&table) {
            details.partitions = partitions;
            if details.wanted_partitions == partitions && settled {
                details.wanted_partitions = 0;
            }
        }
        self.mark_changed(RecordKey::Table(table));
    }

    /// The numbers of a table's partitions that are being split and absorbed.
    fn count_active_reshapes(&self, table: TableId) -> (u32, u32) {
        let split = self.active_splits().filter(|(partition, _)| partition.table == table).count();
        let joined = self.active_merges().filter(|(source, _)| source.table == table).count();
        (split as u32, joined as u32)
    }

    /// Checks new limits for the number of partitions. Returns the number that the table must have
    /// because of them; 0: it can stay as it is.
    pub(super) fn check_partitions(&self, table: TableId, min: u32, max: u32) -> Result<u32, Rejection> {
        let (Some(known), Some(details)) = (self.map.tables.get(&table), self.tables.get(&table)) else {
            return Ok(0);
        };
        let buckets = u32::from(known.buckets.get());
        let present = details.partitions;
        check_partition_limits(min, max, buckets)?;
        // Active splits and merges are completed, even if the new limits do not need them.
        let (split, joined) = self.count_active_reshapes(table);
        let planned = self.planned_ranges(table).len() as u32;
        let wanted = planned.clamp(min, max_partitions(max, buckets));
        let added = wanted.saturating_sub(present) as usize;
        if self.map.partitions.len() + added > MAX_PARTITIONS {
            let actual = (self.map.partitions.len() + added) as u64;
            return Err(Rejection::LimitExceeded {
                what: Limit::Partitions,
                limit: MAX_PARTITIONS as u64,
                actual,
            });
        }
        Ok(if wanted == present && (split, joined) == (0, 0) { 0 } else { wanted })
    }

    /// The bucket ranges of a table's partitions after all active splits and merges. The partition
    /// is given if it takes part in none of them.
    pub(super) fn planned_ranges(&self, table: TableId) -> Vec<(BucketRange, Option<PartitionId>)> {
        let joins = self.active_merges().filter(|(source, _)| source.table == table);
        let taken_in: BTreeMap<PartitionId, Bucket> =
            joins.map(|(source, join)| (join.into, source.buckets.last)).collect();
        let mut runs = Vec::new();
        for partition in self.map.partitions_of(table) {
            let BucketRange { first, last } = partition.buckets;
            let bootstrap = self.bootstraps.get(&partition.id);
            if let Some(pending) = bootstrap.and_then(|bootstrap| bootstrap.split.as_ref()) {
                runs.push((BucketRange { first, last: Bucket(pending.first.0 - 1) }, None));
                runs.push((BucketRange { first: pending.first, last }, None));
            } else if let Some(last) = taken_in.get(&partition.id) {
                runs.push((BucketRange { first, last: *last }, None));
            } else if bootstrap.is_none_or(|bootstrap| bootstrap.merge.is_none()) {
                runs.push((partition.buckets, Some(partition.id)));
            }
        }
        runs
    }

    /// The number of partitions that these become after all active splits and merges.
    pub(super) fn planned_count(&self, partitions: &[&Partition]) -> usize {
        let count = |partition: &&Partition| match self.bootstraps.get(&partition.id) {
            Some(bootstrap) if bootstrap.split.is_some() => 2,
            Some(bootstrap) if bootstrap.merge.is_some() => 0,
            _ => 1,
        };
        partitions.iter().map(count).sum()
    }

    /// The entry of a table for users. It also has the wanted number of partitions during a split or
    /// merge that was not requested.
    pub fn table_status(&self, table: TableId) -> Option<TableEntry> {
        self.status_with(table, &self.map.partitions_of(table))
    }

    /// The [`Self::table_status`] of each table, except for those of restore tests.
    pub fn table_statuses(&self) -> impl Iterator<Item = TableEntry> {
        let partitions = self.map.partitions_by_table();
        let tables = self.map.tables.keys().filter(|table| !self.is_test_table(**table));
        tables.filter_map(move |table| {
            self.status_with(*table, partitions.get(table).map_or(&[], Vec::as_slice))
        })
    }

    fn status_with(&self, table: TableId, partitions: &[&Partition]) -> Option<TableEntry> {
        let entry = self.table_entry(table)?;
        let planned = self.planned_count(partitions) as u32;
        let wanted_partitions = match entry.wanted_partitions {
            0 if planned != entry.partitions => planned,
            wanted => wanted,
        };
        Some(TableEntry { wanted_partitions, ..entry })
    }

    /// The partitions that are being split, with the data of the split.
    pub fn active_splits(&self) -> impl Iterator<Item = (&Partition, &PendingSplit)> {
        self.bootstraps.iter().filter_map(|(id, bootstrap)| {
            let pending = bootstrap.split.as_ref()?;
            Some((self.map.partitions.get(id)?, pending))
        })
    }

    /// The epoch of a partition's group after the next change of its buckets.
    pub fn next_epoch(&self, partition: PartitionId) -> Epoch {
        Epoch(self.bootstraps.get(&partition).map_or(1, |bootstrap| bootstrap.epoch.0) + 1)
    }
}

/// The maximum number of partitions of a table; `max` is 0 without a limit.
pub(super) fn max_partitions(max: u32, buckets: u32) -> u32 {
    if max == 0 { buckets } else { max }
}

/// Checks the minimum and maximum number of partitions of a table.
pub(super) fn check_partition_limits(min: u32, max: u32, buckets: u32) -> Result<(), Rejection> {
    if min == 0 || min > buckets || max > buckets {
        let wrong = if max > buckets { max } else { min };
        return Err(Rejection::Invalid(format!(
            "a table of {buckets} buckets can have 1 to {buckets} partitions, not {wrong}: a partition has at least \
             one bucket, and the number of buckets is fixed"
        )));
    }
    if min > max_partitions(max, buckets) {
        return Err(Rejection::Invalid(format!(
            "the minimum number of partitions is {min}, but the maximum is {max}: change both"
        )));
    }
    Ok(())
}

/// The splits to start now. Partitions that are moving or being recovered, and those without room
/// for more replicas, are postponed.
pub fn next_splits(state: &MetaState) -> Vec<StartSplit> {
    let under_way = state.active_splits().count();
    let mut busy = state.moving();
    busy.extend(state.active_recoveries().map(|(partition, _)| partition.id));
    let mut orders = Vec::new();
    for (table, details) in &state.tables {
        let wanted = details.wanted_partitions as usize;
        if wanted == 0 {
            continue;
        }
        let runs = state.planned_ranges(*table);
        let ranges: Vec<BucketRange> = runs.iter().map(|(range, _)| *range).collect();
        for cut in resharding::splits(&ranges, wanted) {
            let free = runs.get(cut.range).and_then(|(_, partition)| *partition);
            if let Some(partition) = free.filter(|partition| !busy.contains(partition)) {
                orders.push(StartSplit { partition: partition.0, first_bucket: cut.at.0.into() });
            }
        }
    }
    if !orders.is_empty() {
        let full = state.full_nodes();
        let partition = |order: &StartSplit| state.map.partitions.get(&PartitionId(order.partition));
        orders.retain(|order| partition(order).is_some_and(|partition| !is_on_any(partition, &full)));
    }
    orders.truncate(MAX_CONCURRENT_RESHAPES.saturating_sub(under_way));
    orders
}

#[cfg(test)]
mod tests;
