//! Executes plans on the real state of the meta group, with the reports that nodes would send.

#![expect(clippy::disallowed_methods, reason = "the benchmark measures real time")]

use std::time::{Duration, Instant};

use internal::{
    AdvanceMove, BucketOperations, CreateTable, Descriptor, GroupReport, LoadSample, NodeList, RecordSplit,
    RegisterNode, ReportRequest,
};
use placement::{Leaders, Partition};
use planner::place_table;
use prost::Message as _;
use proto::v1::{DamageReport, DamagedReplica, MoveStage, NodeLoad, NodeState};

use super::*;
use crate::leader_log::LeaderLog;
use crate::map_cache::{MapCache, apply_changes};
use crate::moves::{Step, damaged_successor};
use crate::problems::ProblemList;
use crate::reports::Reports;
use crate::status::{Responder, status};
use crate::testing::{
    assert_consistent, bucket_ranges, cluster, entry, group, must, node, node_state, set_partitions, table,
};

const GIB: u64 = 1 << 30;

/// Nodes in three zones. Moves and splits take no time, and a second passes between two plans.
struct World {
    state: MetaState,
    leaders: Leaders,
    reports: Reports,
    rebalancer: Rebalancer,
    bytes_per_bucket: u64,
    /// The writes per second on each bucket. Each takes a millisecond of its leader.
    writes_per_bucket: u32,
    /// A node that does not report.
    silent: Option<NodeId>,
    now_ms: u64,
    copied_bytes: u64,
    longest_plan: Duration,
}

impl World {
    fn new(nodes: u8) -> Self {
        let mut world = Self {
            state: cluster(1),
            leaders: Leaders::new(),
            reports: Reports::starting_at(0),
            rebalancer: Rebalancer::default(),
            bytes_per_bucket: 0,
            writes_per_bucket: 0,
            silent: None,
            now_ms: 0,
            copied_bytes: 0,
            longest_plan: Duration::ZERO,
        };
        world.grow_to(nodes);
        world
    }

    fn grow_to(&mut self, nodes: u8) {
        for number in self.state.map().nodes.len() as u8 + 1..=nodes {
            let node = Some(entry(number, &format!("zone-{}", (number - 1) % 3 + 1)));
            must(&mut self.state, Command::RegisterNode(RegisterNode { node }));
        }
    }

    fn add_table(&mut self, name: &str, partitions: u16, buckets: u32) {
        let places = place_table(self.state.map(), partitions, 3).unwrap();
        let list = |nodes: &Vec<NodeId>| NodeList {
            nodes: nodes.iter().copied().map(convert::node_bytes).collect(),
        };
        let partitions = places.iter().map(list).collect();
        let create =
            CreateTable { name: name.to_owned(), buckets, replicas: 3, partitions, ..CreateTable::default() };
        must(&mut self.state, Command::CreateTable(create));
        for partition in self.state.map().partitions.values() {
            self.leaders.entry(partition.id).or_insert(partition.replicas[0].node);
        }
    }

    fn create_reports(&self) -> BTreeMap<NodeId, ReportRequest> {
        let sample =
            LoadSample { interval_ms: 1_000, processor_limit_millicores: 1_000, ..LoadSample::default() };
        let reporting = self.state.map().nodes.keys().filter(|node| Some(**node) != self.silent);
        let empty = ReportRequest { sample: Some(sample), ..ReportRequest::default() };
        let mut reports: BTreeMap<_, _> = reporting.map(|node| (*node, empty.clone())).collect();
        for partition in self.state.map().partitions.values() {
            let table = partition.table.0;
            let buckets = partition.buckets;
            let first_bucket = buckets.first.0.into();
            let last_bucket = buckets.last.0.into();
            let voters: Vec<u64> = partition.replicas.iter().map(|replica| replica.id.0).collect();
            for replica in &partition.replicas {
                let Some(report) = reports.get_mut(&replica.node) else { continue };
                let is_leader = self.leaders[&partition.id] == replica.node;
                report.groups.push(GroupReport {
                    is_leader,
                    approximate_bytes: self.bytes_per_bucket * u64::from(buckets.count()),
                    descriptor: Some(Descriptor {
                        table,
                        first_bucket,
                        last_bucket,
                        ..Descriptor::default()
                    }),
                    ..group(partition.id.0, replica.id.0, &voters, &[])
                });
                if let Some(sample) =
                    report.sample.as_mut().filter(|_| is_leader && self.writes_per_bucket > 0)
                {
                    let [reads, writes] =
                        [0, self.writes_per_bucket].map(|count| vec![count; buckets.count().into()]);
                    sample.processor_used_ms += u64::from(writes.iter().sum::<u32>());
                    sample.operations.push(BucketOperations { table, first_bucket, reads, writes });
                }
            }
        }
        for sample in reports.values_mut().filter_map(|report| report.sample.as_mut()) {
            sample.machine_idle_ms = 1_000_u64.saturating_sub(sample.processor_used_ms);
        }
        reports
    }

    fn observed(&self) -> ObservedReports<'_> {
        ObservedReports { reports: &self.reports, now_ms: self.now_ms, alive_within_ms: 3_000, max_lag: 10 }
    }

    fn report(&mut self) {
        self.now_ms += 1_000;
        for (node, report) in self.create_reports() {
            self.reports.record(node, report, self.now_ms);
        }
    }

    fn plan(&mut self) -> Plan {
        let mut rebalancer = std::mem::take(&mut self.rebalancer);
        let started = Instant::now();
        let plan = plan(&mut rebalancer, &self.state, &self.observed(), true);
        self.rebalancer = rebalancer;
        self.longest_plan = self.longest_plan.max(started.elapsed());
        plan
    }

    /// Reports, plans, and executes what starts now.
    fn step(&mut self) -> Plan {
        self.report();
        let plan = self.plan();
        for command in reshapes(&self.state, &plan) {
            must(&mut self.state, command);
            let (parent, child) =
                self.state.active_splits().map(|(parent, split)| (parent.id, split.child)).next().unwrap();
            self.leaders.insert(child, self.leaders[&parent]);
            must(
                &mut self.state,
                Command::RecordSplit(RecordSplit { partition: parent.0, child: child.0, log_index: 7 }),
            );
        }
        if let Some(start) = next_moves(&self.state, &self.observed(), &plan) {
            must(&mut self.state, Command::StartMoves(start));
        }
        for record in self.state.active_moves().cloned().collect::<Vec<_>>() {
            self.execute(record.id.0, record.order);
        }
        plan
    }

    fn execute(&mut self, id: u64, order: Move) {
        use MoveStage::{CatchingUp, CleaningUp, Done, Queued, Switching};
        let stages: &[_] = if order.moves_replica() {
            &[Queued, CatchingUp, Switching, CleaningUp, Done]
        } else {
            &[Queued, Switching, Done]
        };
        for pair in stages.windows(2) {
            let advance = AdvanceMove {
                id,
                from: pair[0].into(),
                to: pair[1].into(),
                ending: Done.into(),
                detail: String::new(),
            };
            must(&mut self.state, Command::AdvanceMove(advance));
        }
        if order.moves_replica() {
            self.copied_bytes += self.bytes_of(&self.state.map().partitions[&order.partition()]);
        }
        self.leaders.entry(order.partition()).and_modify(|leader| {
            *leader = order.to().filter(|_| order.from() == Some(*leader)).unwrap_or(*leader);
        });
    }

    /// Steps until nothing is left to do.
    fn settle(&mut self) -> Plan {
        (0..1_000).map(|_| self.step()).find(Plan::is_balanced).expect("the plans do not end")
    }

    fn bytes_of(&self, partition: &Partition) -> u64 {
        self.bytes_per_bucket * u64::from(partition.buckets.count())
    }

    fn bytes_by_node(&self) -> BTreeMap<NodeId, u64> {
        let mut bytes: BTreeMap<_, _> = self.state.map().nodes.keys().map(|node| (*node, 0)).collect();
        for partition in self.state.map().partitions.values() {
            partition
                .replicas
                .iter()
                .for_each(|replica| *bytes.entry(replica.node).or_default() += self.bytes_of(partition));
        }
        bytes
    }
}

fn three_nodes_with(bytes: u64) -> World {
    let mut world = World::new(3);
    world.add_table("orders", 1, 64);
    world.bytes_per_bucket = bytes / 64;
    world.settle();
    world
}

#[test]
fn a_damaged_replica_gets_no_leader_and_blocks_no_moves() {
    let mut world = World::new(3);
    world.add_table("orders", 6, 64);
    world.leaders.values_mut().for_each(|leader| *leader = node(1));
    world.report();
    let plan = world.plan();
    let start = next_moves(&world.state, &world.observed(), &plan).unwrap();
    let mut started = world.state.clone();
    must(&mut started, Command::StartMoves(start));
    let transfer = started.active_moves().find(|record| record.order.to() == Some(node(2))).unwrap();
    assert_eq!(damaged_successor(&started, &world.reports, transfer), None);

    let mut report = world.create_reports().remove(&node(2)).unwrap();
    let damaged =
        |partition: &PartitionId| DamagedReplica { partition: partition.0, ..DamagedReplica::default() };
    report.damage = Some(DamageReport {
        replicas: world.leaders.keys().map(damaged).collect(),
        ..DamageReport::default()
    });
    world.reports.record(node(2), report, world.now_ms);
    assert!(matches!(damaged_successor(&started, &world.reports, transfer), Some(Step::Fail(_))));
    assert_eq!(world.plan().moves, []);
}

#[test]
fn a_large_table_spreads_over_new_nodes_once_they_have_all_joined() {
    let mut world = three_nodes_with(2 * GIB);
    for nodes in 4..=6 {
        world.grow_to(nodes);
        for _ in 0..5 {
            assert!(!world.step().is_balanced());
        }
        assert_eq!(bucket_ranges(&world.state), [(0, 63)]);
    }
    assert_eq!(world.settle().idle_nodes, "");
    assert_eq!(bucket_ranges(&world.state), [(0, 31), (32, 63)]);
    assert_eq!(world.bytes_by_node().into_values().collect::<Vec<_>>(), [GIB; 6]);
    assert_eq!(world.copied_bytes, 3 * GIB);
    assert_consistent(&world.state);
}

#[test]
fn a_small_table_stays_and_the_status_names_the_idle_nodes() {
    let mut world = three_nodes_with(GIB / 10);
    world.grow_to(5);
    let plan = world.settle();
    let responder = Responder { node: node(1), version: String::new() };
    let status = status(&world.state, &world.observed(), Vec::new(), &responder, Some(&plan));
    assert!(status.balanced);
    assert!(
        status.idle_nodes.starts_with("node-4, node-5 have no replicas: the tables have too little"),
        "{plan:?}"
    );
}

#[test]
fn a_saturated_leader_shares_its_table_with_the_other_nodes() {
    let mut world = three_nodes_with(0);
    world.writes_per_bucket = 15;
    (0..30).for_each(|_| drop(world.step()));
    assert_eq!(bucket_ranges(&world.state).len(), 3);
    assert_eq!(world.leaders.values().collect::<std::collections::BTreeSet<_>>().len(), 3);
}

#[test]
fn sizes_are_estimated_until_the_nodes_report_a_split() {
    let mut world = three_nodes_with(4 * GIB);
    must(&mut world.state, Command::StartSplit(StartSplit { partition: 1, first_bucket: 16 }));
    must(&mut world.state, Command::RecordSplit(RecordSplit { partition: 1, child: 2, log_index: 7 }));
    let sizes = partition_bytes(world.state.map(), &world.observed(), |group| group.approximate_bytes);
    assert_eq!(sizes.into_values().collect::<Vec<_>>(), [GIB, 3 * GIB]);
}

#[test]
fn requested_splits_and_merges_come_first() {
    let mut world = three_nodes_with(GIB);
    must(&mut world.state, set_partitions(4));
    world.bytes_per_bucket = GIB;
    assert_eq!(world.step().splits, []);
}

#[test]
fn nothing_moves_while_an_unreachable_node_may_return() {
    let mut world = World::new(6);
    world.add_table("orders", 12, 64);
    world.silent = Some(node(1));
    world.grow_to(8);
    (0..RETURN_TIMEOUT_MS / 1_000 - 1).for_each(|_| drop(world.step()));
    assert_eq!(world.state.ended_moves().count(), 0);
    world.step();
    assert!(world.state.ended_moves().count() > 0);
}

/// 10,000 partitions of 5 GB.
#[test]
#[ignore = "make bench-limits"]
fn a_hundred_nodes_with_fifty_terabytes() {
    let mut world = World::new(51);
    (0..20).for_each(|table| world.add_table(&format!("table-{table}"), 500, 1_024));
    world.bytes_per_bucket = 50_000_000_000_000 / 20 / 1_024;
    world.writes_per_bucket = 1;
    world.settle();
    for (name, nodes) in
        [("51 to 99 nodes", 99), ("99 to 100 nodes", 100), ("drain one of 100", 0), ("balanced", 0)]
    {
        world.grow_to(nodes);
        if name.starts_with("drain") {
            must(&mut world.state, node_state(2, NodeState::Draining));
        }
        let before = world.bytes_by_node();
        world.copied_bytes = 0;
        world.longest_plan = Duration::ZERO;
        world.settle();
        let after = world.bytes_by_node();
        // No plan reaches this layout with fewer bytes.
        let least: u64 = after.iter().map(|(node, bytes)| bytes.saturating_sub(before[node])).sum();
        let serving = || world.state.serving_nodes().map(|node| after[&node] / GIB);
        eprintln!(
            "{name}: longest plan {:?}, copied {} GiB for at least {}, nodes have {:?} to {:?} GiB",
            world.longest_plan,
            world.copied_bytes / GIB,
            least / GIB,
            serving().min(),
            serving().max()
        );
        assert!(world.copied_bytes <= least + least / 10);
    }
    measure_control_plane(&mut world);
}

fn measure_control_plane(world: &mut World) {
    let measure = |what: &str, work: &mut dyn FnMut()| {
        let times = (0..9).map(|_| Instant::now()).map(|started| (work(), started.elapsed()).1);
        let mut times: Vec<Duration> = times.collect();
        times.sort_unstable();
        eprintln!("{what}: {:?}", times[4]);
    };
    let reports = world.create_reports();
    let alive = world.observed().alive();
    let encoded: Vec<_> = reports.iter().map(|(node, report)| (*node, report.encode_to_vec())).collect();
    eprintln!("all reports: {} bytes", encoded.iter().map(|(_, bytes)| bytes.len()).sum::<usize>());
    let mut log = LeaderLog::for_term(1);
    measure("decode and record all reports", &mut || {
        for (node, bytes) in &encoded {
            let report = ReportRequest::decode(bytes.as_slice()).unwrap();
            log.record(*node, &report.groups, &alive);
            world.reports.record(*node, report, world.now_ms);
        }
    });
    measure("collect all leaders", &mut || drop(world.reports.groups(&alive).leaders()));
    let mut problems = ProblemList::default();
    measure("find the problems", &mut || drop(problems.update(&world.state, &world.observed()).to_vec()));
    let responder = Responder { node: node(1), version: String::new() };
    measure("status", &mut || drop(status(&world.state, &world.observed(), Vec::new(), &responder, None)));
    measure("publish the state", &mut || drop(world.state.clone()));

    let mut cache = MapCache::default();
    let full = world.state.changes_since(placement::Revision(0));
    apply_changes(&mut cache, &full).unwrap();
    must(&mut world.state, Command::StartSplit(StartSplit { partition: 1, first_bucket: 1 }));
    let change = world.state.changes_since(cache.revision());
    let for_clients = cache.to_map_response(world.state.cluster().unwrap(), &world.leaders).encoded_len();
    eprintln!(
        "map: {} bytes, one change {}, for clients {for_clients}",
        full.encoded_len(),
        change.encoded_len()
    );
    measure("apply one change of the map", &mut || apply_changes(&mut cache, &change).unwrap());

    world.writes_per_bucket = 5;
    world.longest_plan = Duration::ZERO;
    for _ in 0..15 {
        world.report();
        world.plan();
    }
    eprintln!("longest plan with saturated nodes: {:?}", world.longest_plan);
}

#[test]
fn a_node_to_which_no_other_can_connect_gets_no_leaders() {
    let mut state = cluster(3);
    must(&mut state, table("orders", &[&[1, 2, 3][..]; 4]));
    let gets_leaders = |callers: &[u8]| {
        let mut reports = Reports::starting_at(0);
        for number in 1..=3 {
            let partitions = state.map().partitions.values().filter(|_| number == 1);
            let led = partitions.map(|partition| GroupReport {
                partition: partition.id.0,
                is_leader: true,
                ..GroupReport::default()
            });
            let report = ReportRequest {
                groups: led.collect(),
                load: Some(NodeLoad { uptime_ms: 60_000, ..NodeLoad::default() }),
                broken_links: callers
                    .contains(&number)
                    .then(|| convert::node_bytes(node(3)))
                    .into_iter()
                    .collect(),
                ..ReportRequest::default()
            };
            reports.record(node(number), report, 60_000);
        }
        let observed = ObservedReports { reports: &reports, now_ms: 60_000, alive_within_ms: 1, max_lag: 10 };
        plan(&mut Rebalancer::default(), &state, &observed, false)
            .moves
            .iter()
            .any(|order| order.to() == Some(node(3)))
    };
    assert!(gets_leaders(&[1]), "node 2 can relay");
    assert!(!gets_leaders(&[1, 2]));
}
