//! Predicts the processor time that each node needs with a layout.
//!
//! The work of a node follows from the operations on its buckets. The measured processor time only converts
//! work into cores, with one factor for the whole cluster. It says little about a single node: a node with time
//! to spare handles smaller batches, and so looks nearly as busy as the one that limits the throughput.

use std::collections::BTreeMap;

use super::draft::{Draft, DraftPartition};
use super::nodes::{NodeIndex, Nodes, PerNode};
use super::search::{Weight, weigh};
use crate::load::{LOAD_WINDOW_MS, Loads, ProcessorTime, Rate};

/// The work of a write on the leader and on a follower. A read is 1. Decision 57 has the measurements.
const LEADER_WRITE: f64 = 2.0;
const FOLLOWER_WRITE: f64 = 0.45;
/// Each replica with many writes has its own log entries and messages. They cost this fraction of the mean work of
/// a node.
const REPLICA_OVERHEAD: f64 = 0.03;
/// A read costs at most this processor time. A node that uses more does something else, such as a backup.
const MAX_READ_SECONDS: f64 = 0.01;
/// Other programs cannot take all processors from a node: it still gets this fraction of its limit.
const MIN_CAPACITY: f64 = 0.25;
/// Nodes on one machine wait for each other before its processors are full. They can use this share together.
const SHARED_CAPACITY: f64 = 0.85;

#[derive(Debug)]
pub(super) struct CostModel<'a> {
    nodes: &'a Nodes,
    loads: &'a Loads,
    /// The cores that each node can use.
    pub capacity: PerNode<f64>,
    used: PerNode<f64>,
    /// The nodes that share processors, and the cores that they can use together.
    machines: Vec<(Vec<NodeIndex>, f64)>,
    /// The work of [`REPLICA_OVERHEAD`].
    overhead: f64,
    /// The processor time of one unit of work.
    seconds: f64,
}

impl<'a> CostModel<'a> {
    /// None: there are no operations, or the processor time of a node is unknown.
    pub(super) fn of(draft: &Draft<'a>, loads: &'a Loads) -> Option<Self> {
        let nodes = draft.nodes;
        let mut by_machine: BTreeMap<_, Vec<(NodeIndex, &ProcessorTime)>> = BTreeMap::new();
        for node in nodes.available.iter() {
            let time = loads.nodes.get(&nodes.id(node)).filter(|time| time.limit > 0.0)?;
            by_machine
                .entry((time.machine, (time.machine == 0).then_some(node)))
                .or_default()
                .push((node, time));
        }
        let mut capacity = nodes.table(1.0);
        let mut used = nodes.table(0.0);
        let mut machines = Vec::new();
        for members in by_machine.into_values() {
            let usable_cores = |time: &ProcessorTime| time.used + time.machine_idle / members.len() as f64;
            let least = members.iter().map(|(_, time)| time.limit * MIN_CAPACITY).fold(0.0, f64::max);
            let cores = members.iter().map(|(_, time)| usable_cores(time)).sum::<f64>().max(least);
            for (node, time) in &members {
                capacity[*node] = time.limit.min(cores);
                used[*node] = time.used;
            }
            let together = if members.len() > 1 { cores * SHARED_CAPACITY } else { cores };
            machines.push((members.iter().map(|(node, _)| *node).collect(), together));
        }
        let mut model = Self { nodes, loads, capacity, used, machines, overhead: 0.0, seconds: 1.0 };
        model.overhead =
            REPLICA_OVERHEAD * total(draft, &model.weights(draft)) / nodes.available.iter().count() as f64;
        let used: f64 = nodes.available.iter().map(|node| model.used[node]).sum();
        let work = Some(total(draft, &model.weights(draft))).filter(|work| *work > 0.0 && used > 0.0)?;
        model.seconds = (used / work).min(MAX_READ_SECONDS);
        Some(model)
    }

    /// The work of the leader for these operations, without the overhead of its replica.
    pub(super) fn leader_work(rate: Rate) -> f64 {
        rate.reads + LEADER_WRITE * rate.writes
    }

    /// The cores that a partition needs.
    pub(super) fn weight(&self, partition: &DraftPartition) -> Weight {
        let rate = self.loads.of_range(partition.table, partition.buckets);
        let follower = FOLLOWER_WRITE * rate.writes;
        let overhead = follower.min(self.overhead);
        let cores = |work: f64| (work + overhead) * self.seconds;
        Weight { leader: cores(Self::leader_work(rate)), follower: cores(follower) }
    }

    pub(super) fn weights(&self, draft: &Draft<'_>) -> Vec<Weight> {
        draft.partitions.iter().map(|partition| self.weight(partition)).collect()
    }

    /// The predicted fraction of its capacity that each node needs.
    pub(super) fn utilisation(&self, draft: &Draft<'_>) -> PerNode<f64> {
        let mut utilisation = weigh(draft, &self.weights(draft));
        self.nodes.available.iter().for_each(|node| utilisation[node] /= self.capacity[node]);
        utilisation
    }

    /// The utilisation of each node or, if that is higher, of its machine. The highest comes first.
    pub(super) fn bottlenecks(&self, own: &PerNode<f64>) -> Vec<f64> {
        let mut all = Vec::new();
        for (members, cores) in &self.machines {
            let shared = members.iter().map(|node| own[*node] * self.capacity[*node]).sum::<f64>() / cores;
            all.extend(members.iter().map(|node| own[*node].max(shared)));
        }
        all.sort_by(|one, other| other.total_cmp(one));
        all
    }

    /// The utilisation of all nodes together.
    pub(super) fn mean_utilisation(&self, draft: &Draft<'_>, weights: &[Weight]) -> f64 {
        total(draft, weights) / self.nodes.available.iter().map(|node| self.capacity[node]).sum::<f64>()
    }

    /// The fraction of its capacity that a node really uses.
    pub(super) fn measured_utilisation(&self, node: NodeIndex) -> f64 {
        self.used[node] / self.capacity[node]
    }

    /// The relative error of a node's work that chance alone may cause: three standard deviations.
    pub(super) fn sampling_error(&self) -> f64 {
        let per_second: f64 = self.loads.tables.values().flatten().map(|rate| rate.operations()).sum();
        let samples = per_second * LOAD_WINDOW_MS as f64 / 1_000.0;
        3.0 / (samples / self.nodes.available.iter().count() as f64).sqrt()
    }
}

/// The weight on all available nodes.
fn total(draft: &Draft<'_>, weights: &[Weight]) -> f64 {
    let sums = weigh(draft, weights);
    draft.nodes.available.iter().map(|node| sums[node]).sum()
}
