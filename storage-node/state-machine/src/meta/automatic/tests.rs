//! Applies all decisions to a cluster whose nodes serve a given load, for hours of its time.

use std::collections::{BTreeMap, BTreeSet};

use placement::PartitionId;
use proto::v1::meta_command::Command;
use proto::v1::pending_merge::Stage;
use proto::v1::{AdvanceMerge, AlterTableRequest, Descriptor, NodeLoad, RecordSplit, ReportRequest};

use super::*;
use crate::meta::reports::Reports;
use crate::meta::testing::{assert_consistent, bucket_ranges, cluster, must, node, table};

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;

/// Three nodes with a processor each, which serve ten operations per millisecond.
struct World {
    state: MetaState,
    reports: Reports,
    leaders: BTreeMap<PartitionId, NodeId>,
    operations: BTreeMap<PartitionId, u64>,
    processors: BTreeMap<NodeId, ProcessorTime>,
    bytes: u64,
    seconds: u64,
    /// Whether other programs use all idle processors.
    is_machine_busy: bool,
}

impl World {
    fn new(partitions: usize) -> Self {
        let mut state = cluster(3);
        must(&mut state, table("orders", &vec![&[1, 2, 3][..]; partitions]));
        let leaders = state.map().partitions.keys().map(|id| (*id, node(1))).collect();
        Self {
            state,
            reports: Reports::starting_at(0),
            leaders,
            operations: BTreeMap::new(),
            processors: BTreeMap::new(),
            bytes: 0,
            seconds: 0,
            is_machine_busy: false,
        }
    }

    /// Runs for a number of seconds with this number of operations per second, which are spread evenly
    /// over the buckets. Returns the numbers of splits and merges.
    fn run(&mut self, operations: u64, seconds: u64) -> (usize, usize) {
        let mut changes = (0, 0);
        for _ in 0..seconds {
            self.seconds += 1;
            self.serve(operations);
            self.report();
            let (splits, merges) = self.decide();
            changes = (changes.0 + splits, changes.1 + merges);
            if splits + merges > 0 {
                assert_consistent(&self.state);
            }
        }
        changes
    }

    fn serve(&mut self, operations: u64) {
        for number in 1..=3 {
            let led =
                self.state.map().partitions.values().filter(|part| self.leaders[&part.id] == node(number));
            let share = |part: &Partition| operations * part.buckets.iter().count() as u64 / 64;
            let shares: Vec<_> = led.map(|part| (part.id, share(part))).collect();
            let needed_ms = shares.iter().map(|(_, share)| share).sum::<u64>() / 10;
            for (id, share) in shares {
                *self.operations.entry(id).or_default() += share * 1_000 / needed_ms.max(1_000);
            }
            let processor = self.processors.entry(node(number)).or_default();
            processor.used += needed_ms.min(1_000);
            processor.free += if self.is_machine_busy { 0 } else { 1_000 - needed_ms.min(1_000) };
        }
    }

    fn report(&mut self) {
        for (id, processor) in &self.processors {
            let groups = self.state.map().partitions.values().map(|part| {
                let epoch = self.state.bootstrap(part.id).unwrap().epoch.0;
                let (first_bucket, last_bucket) = (part.buckets.first.0.into(), part.buckets.last.0.into());
                let is_leader = self.leaders[&part.id] == *id;
                GroupReport {
                    partition: part.id.0,
                    is_leader,
                    reads: if is_leader { self.operations.get(&part.id).copied().unwrap_or(0) } else { 0 },
                    approximate_bytes: self.bytes * part.buckets.iter().count() as u64 / 64,
                    descriptor: Some(Descriptor {
                        first_bucket,
                        last_bucket,
                        epoch,
                        ..Descriptor::default()
                    }),
                    ..GroupReport::default()
                }
            });
            let load = NodeLoad {
                processor_used_ms: processor.used,
                processor_free_ms: processor.free,
                ..NodeLoad::default()
            };
            let report =
                ReportRequest { groups: groups.collect(), load: Some(load), ..ReportRequest::default() };
            self.reports.record(*id, report, self.seconds * 1_000);
        }
    }

    /// Applies all decisions at once.
    fn decide(&mut self) -> (usize, usize) {
        let (reports, now_ms) = (self.reports.clone(), self.seconds * 1_000);
        let observed = ObservedReports { reports: &reports, now_ms, alive_within_ms: 3_000, max_lag: 10 };
        let splits = automatic_splits(&self.state, &observed);
        for split in &splits {
            must(&mut self.state, Command::StartSplit(*split));
            let parent = PartitionId(split.partition);
            let active = self.state.active_splits().find(|(partition, _)| partition.id == parent).unwrap();
            let (child, leader) = (active.1.child, self.leaders[&parent]);
            let transfer = first_transfer(&self.state, &observed, active, leader);
            let to = transfer.and_then(|transfer| transfer.to()).unwrap_or(leader);
            self.leaders.insert(child, to);
            let record = RecordSplit { partition: parent.0, child: child.0, log_index: 7 };
            must(&mut self.state, Command::RecordSplit(record));
        }
        let merges = automatic_merges(&self.state, &observed);
        for merge in &merges {
            must(&mut self.state, Command::StartMerge(*merge));
            for (from, to) in [
                (Stage::Gathering, Stage::Freezing),
                (Stage::Freezing, Stage::Absorbing),
                (Stage::Absorbing, Stage::Merged),
            ] {
                let (source, from, to) = (merge.source, from.into(), to.into());
                let advance = AdvanceMerge { source, from, to, log_index: 41, epoch: 0 };
                must(&mut self.state, Command::AdvanceMerge(advance));
            }
        }
        (splits.len(), merges.len())
    }

    fn alter(&mut self, partitions: u32, max_partitions: u32) {
        let (partitions, max_partitions) = (Some(partitions), Some(max_partitions));
        let name = "orders".to_owned();
        let alter = AlterTableRequest { name, partitions, max_partitions, ..AlterTableRequest::default() };
        must(&mut self.state, Command::AlterTable(alter));
    }

    fn nodes_with_leaders(&self) -> usize {
        let present = self.leaders.iter().filter(|(id, _)| self.state.map().partitions.contains_key(id));
        present.map(|(_, node)| *node).collect::<BTreeSet<_>>().len()
    }
}

#[test]
fn a_hot_table_is_spread_within_a_minute_and_merged_once_it_is_quiet() {
    let mut world = World::new(1);
    assert_eq!(world.run(2_000, HOUR), (0, 0), "one node can serve this");
    world.run(20_000, MINUTE);
    assert_eq!(world.nodes_with_leaders(), 3);
    let partitions = bucket_ranges(&world.state).len();
    assert!(partitions <= 4, "{partitions} partitions");
    for operations in [20_000, 19_000, 20_000, 2_000, 500] {
        assert_eq!(world.run(operations, HOUR), (0, 0), "{operations} operations per second");
    }
    assert_eq!(world.run(2, 29 * MINUTE), (0, 0), "it may be used again soon");
    assert_eq!(world.run(2, 10 * MINUTE), (0, partitions - 1));
    assert_eq!(bucket_ranges(&world.state), [(0, 63)]);
    assert_eq!(world.run(2, HOUR), (0, 0));
}

/// More load than all nodes together can serve.
#[test]
fn an_overloaded_cluster_is_not_split_for_ever() {
    let mut world = World::new(1);
    world.run(90_000, HOUR);
    let partitions = bucket_ranges(&world.state).len();
    assert!((3..=8).contains(&partitions), "{partitions} partitions");
    assert_eq!(world.run(90_000, HOUR), (0, 0));
}

#[test]
fn the_limits_of_the_table_are_kept() {
    let mut world = World::new(2);
    world.alter(2, 3);
    world.run(60_000, HOUR);
    assert_eq!(bucket_ranges(&world.state).len(), 3);
    world.run(0, 2 * HOUR);
    assert_eq!(bucket_ranges(&world.state).len(), 2);
    world.alter(2, 2);
    assert_eq!(world.run(60_000, HOUR), (0, 0));
}

#[test]
fn nodes_that_share_busy_processors_are_not_split() {
    let mut world = World::new(1);
    world.is_machine_busy = true;
    assert_eq!(world.run(20_000, HOUR), (0, 0));
}

#[test]
fn large_partitions_are_split_in_the_middle() {
    let mut world = World::new(1);
    world.bytes = 8 << 30;
    assert_eq!(world.run(0, MINUTE), (0, 0));
    world.bytes = 20 << 30;
    assert_eq!(world.run(0, HOUR), (3, 0));
    assert_eq!(bucket_ranges(&world.state), [(0, 15), (16, 31), (32, 47), (48, 63)]);
}

#[test]
fn requested_splits_and_merges_come_first() {
    let mut world = World::new(1);
    world.alter(4, 4);
    world.bytes = 200 << 30;
    assert_eq!(world.run(20_000, MINUTE), (0, 0));
}
