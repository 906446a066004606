//! A cluster that serves a given demand and executes each plan at once.

use std::collections::{BTreeMap, BTreeSet};

use placement::{Bucket, BucketCount, NodeId, Partition, PartitionId, TableId};

use super::{Cluster, Merge, Plan, Rebalancer, Split};
use crate::check::{Fault, check};
use crate::load::{Loads, ProcessorTime, Rate};
use crate::test_cluster::TestCluster;

pub(crate) const BUCKETS: usize = 64;
/// The processor time of a read, and of a write on the leader and on a follower. They differ from what the planner
/// assumes.
const SECONDS: [f64; 3] = [1e-4, 2.4e-4, 0.6e-4];
/// The time between two plans, and the same in a long run while nothing changes.
const STEP_MS: [u64; 2] = [2_000, 30_000];

pub(crate) struct World {
    pub cluster: TestCluster,
    /// The operations that clients want to make on each bucket. They get fewer if a node is saturated.
    pub demand: BTreeMap<TableId, Vec<Rate>>,
    /// The size of each bucket.
    pub bytes: BTreeMap<TableId, Vec<u64>>,
    pub limits: BTreeMap<TableId, std::ops::RangeInclusive<usize>>,
    /// The cores of the one machine that all nodes share. None: each has its own.
    pub shared_cores: Option<f64>,
    /// The nodes with another limit than one core.
    pub cores: BTreeMap<NodeId, f64>,
    /// The measured operations of a bucket differ from the real ones by up to this share.
    pub noise: f64,
    pub may_reshard: bool,
    pub last_plan: Plan,
    rebalancer: Rebalancer,
    now_ms: u64,
    random: u64,
}

/// What has happened within some time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Changes {
    pub splits: usize,
    pub merges: usize,
    pub copies: usize,
    pub copied_bytes: u64,
    pub transfers: usize,
}

impl World {
    pub(crate) fn new(zones: &[&str]) -> Self {
        Self {
            cluster: TestCluster::with_zones(zones),
            demand: BTreeMap::new(),
            bytes: BTreeMap::new(),
            limits: BTreeMap::new(),
            shared_cores: None,
            cores: BTreeMap::new(),
            noise: 0.03,
            may_reshard: true,
            last_plan: Plan::default(),
            rebalancer: Rebalancer::default(),
            now_ms: 0,
            random: 1,
        }
    }

    /// Adds a table whose bytes and operations are spread evenly.
    pub(crate) fn add_table(&mut self, partitions: u16, bytes: u64, demand: Rate) -> TableId {
        let map = &self.cluster.map;
        let table = TableId(map.tables.len() as u32 + 1);
        let first = map.partitions.len();
        assert!(map.partitions.keys().all(|id| id.0 <= first as u64), "add tables before any split");
        self.cluster.add_table(&format!("t{}", table.0), partitions, 3);
        let added = self.cluster.map.partitions.values_mut().skip(first);
        added
            .zip(BucketCount::DEFAULT.split(partitions))
            .for_each(|(partition, range)| partition.buckets = range);
        self.bytes.insert(table, vec![bytes / BUCKETS as u64; BUCKETS]);
        self.limits.insert(table, 1..=BUCKETS);
        self.set_demand(table, demand);
        table
    }

    pub(crate) fn set_demand(&mut self, table: TableId, Rate { reads, writes }: Rate) {
        self.demand.insert(
            table,
            vec![Rate { reads: reads / BUCKETS as f64, writes: writes / BUCKETS as f64 }; BUCKETS],
        );
    }

    pub(crate) fn add_nodes(&mut self, zones: &[&str]) {
        zones.iter().for_each(|zone| self.cluster.add_node(zone, ""));
    }

    pub(crate) fn run(&mut self, seconds: u64) -> Changes {
        let mut changes = Changes::default();
        let end_ms = self.now_ms + seconds * 1_000;
        while self.now_ms < end_ms {
            self.now_ms += STEP_MS[usize::from(seconds > 300 && self.last_plan.is_balanced())];
            let partitions = self.cluster.map.partitions.values();
            self.cluster.policy.bytes =
                partitions.map(|partition| (partition.id, self.bytes_of(partition))).collect();
            let loads = self.measure();
            let TestCluster { map, leaders, policy } = &self.cluster;
            let limits = &self.limits;
            let busy = &BTreeSet::new();
            let may_reshard = self.may_reshard;
            let cluster = Cluster { map, leaders, policy, loads: &loads, limits, busy, may_reshard };
            self.last_plan = self.rebalancer.plan(&cluster, self.now_ms);
            self.execute(&self.last_plan.clone(), &mut changes);
        }
        changes
    }

    /// The operations per second that the cluster could serve with this mix, in units of a core's reads.
    pub(crate) fn capacity(&self) -> f64 {
        let all: f64 = self.demand.values().flatten().map(|rate| rate.operations()).sum();
        all / self.highest_utilisation() * SECONDS[0]
    }

    pub(crate) fn bytes_by_node(&self) -> Vec<u64> {
        let partitions = || self.cluster.map.partitions.values();
        let held = |node| partitions().filter(move |partition| partition.replica_on(node).is_some());
        self.cluster
            .serving()
            .map(|node| held(node).map(|partition| self.bytes_of(partition)).sum())
            .collect()
    }

    /// The number of buckets of each partition.
    pub(crate) fn partitions(&self, table: TableId) -> Vec<u16> {
        self.cluster.map.partitions_of(table).iter().map(|partition| partition.buckets.count()).collect()
    }

    fn bytes_of(&self, partition: &Partition) -> u64 {
        partition.buckets.iter().map(|bucket| self.bytes[&partition.table][usize::from(bucket.0)]).sum()
    }

    /// The cores that each node would need for the whole demand.
    fn needed_cores(&self) -> BTreeMap<NodeId, f64> {
        let demand = Loads { tables: self.demand.clone(), ..Loads::default() };
        let mut needed: BTreeMap<NodeId, f64> = self.cluster.serving().map(|node| (node, 0.0)).collect();
        for partition in self.cluster.map.partitions.values() {
            let Rate { reads, writes } = demand.of_range(partition.table, partition.buckets);
            for replica in &partition.replicas {
                let leads = self.cluster.leaders[&partition.id] == replica.node;
                let cores =
                    if leads { reads * SECONDS[0] + writes * SECONDS[1] } else { writes * SECONDS[2] };
                *needed.entry(replica.node).or_default() += cores;
            }
        }
        needed
    }

    fn limit(&self, node: NodeId) -> f64 {
        self.cores.get(&node).copied().unwrap_or(1.0)
    }

    fn highest_utilisation(&self) -> f64 {
        let needed = self.needed_cores();
        let shared = self.shared_cores.map_or(0.0, |cores| needed.values().sum::<f64>() / cores);
        needed.iter().map(|(node, cores)| cores / self.limit(*node)).fold(shared, f64::max)
    }

    fn measure(&mut self) -> Loads {
        let served = 1.0 / self.highest_utilisation().max(1.0);
        let needed = self.needed_cores();
        let all = needed.values().sum::<f64>() * served;
        let time = |node: NodeId, used: f64| ProcessorTime {
            used,
            limit: self.limit(node),
            machine: self.shared_cores.map_or(0, |_| 1),
            machine_idle: self.shared_cores.map_or(self.limit(node) - used, |cores| cores - all),
        };
        let nodes = needed.iter().map(|(node, cores)| (*node, time(*node, cores * served))).collect();
        let mut tables = self.demand.clone();
        for rate in tables.values_mut().flatten() {
            self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let factor =
                served * (1.0 + self.noise * ((self.random >> 32) as f64 / f64::from(1_u32 << 31) - 1.0));
            *rate = Rate { reads: rate.reads * factor, writes: rate.writes * factor };
        }
        Loads { nodes, tables }
    }

    fn execute(&mut self, plan: &Plan, changes: &mut Changes) {
        let TestCluster { map, leaders, policy } = &self.cluster;
        // The checker judges the benefit by number only.
        let violations = check(map, leaders, &plan.moves, policy).err().unwrap_or_default();
        let faults: Vec<_> =
            violations.iter().filter(|found| !matches!(found.fault, Fault::NoBenefit { .. })).collect();
        assert!(faults.is_empty(), "{faults:?}\n{}", self.cluster.render());
        let merged = plan.merges.iter().flat_map(|merge| [merge.lower, merge.upper]);
        let changed = plan.moves.iter().map(|order| order.partition()).chain(merged);
        let changed: Vec<_> = changed.chain(plan.splits.iter().map(|split| split.partition)).collect();
        assert_eq!(changed.iter().collect::<BTreeSet<_>>().len(), changed.len(), "{plan:?}");
        for order in &plan.moves {
            if order.moves_replica() {
                changes.copies += 1;
                changes.copied_bytes += policy.bytes_of(order.partition());
            } else {
                changes.transfers += 1;
            }
        }
        self.cluster.execute(&plan.moves);
        plan.splits.iter().for_each(|split| self.split(*split));
        plan.merges.iter().for_each(|merge| self.merge(*merge));
        changes.splits += plan.splits.len();
        changes.merges += plan.merges.len();
        for (table, limits) in &self.limits {
            assert!(limits.contains(&self.partitions(*table).len()), "{:?}", self.partitions(*table));
        }
    }

    fn split(&mut self, Split { partition, at }: Split) {
        let TestCluster { map, leaders, .. } = &mut self.cluster;
        let id = PartitionId(map.partitions.keys().last().unwrap().0 + 1);
        let lower = map.partitions.get_mut(&partition).unwrap();
        assert!(lower.buckets.first < at && at <= lower.buckets.last);
        let mut upper = Partition { id, ..lower.clone() };
        lower.buckets.last = Bucket(at.0 - 1);
        upper.buckets.first = at;
        map.partitions.insert(id, upper);
        leaders.insert(id, leaders[&partition]);
    }

    fn merge(&mut self, Merge { lower, upper }: Merge) {
        self.cluster.leaders.remove(&upper);
        let upper = self.cluster.map.partitions.remove(&upper).unwrap();
        let lower = self.cluster.map.partitions.get_mut(&lower).unwrap();
        assert_eq!((lower.table, lower.buckets.last.0 + 1), (upper.table, upper.buckets.first.0));
        lower.buckets.last = upper.buckets.last;
    }
}
