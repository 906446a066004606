//! A table whose partitions are split and merged by load. While the load is constant, a partition must
//! never be split and merged in turn, and the changes must end.
//!
//! The decisions are those of the cluster: `placement::load`. The model chooses freely among all splits and
//! merges that they allow, and gives the new partition to any node that has room. A merge needs half an
//! hour without load, which is one step here.

use placement::load::split_off;
use placement::{Bucket, BucketRange, PartitionLoad, ProcessorTime, Thresholds};
use stateright::{Model, Property};

const NODES: usize = 3;
const BUCKETS: u16 = 16;
/// The processor time of each node, in milliseconds per second.
const PROCESSOR_MS: u64 = 1_000;

/// The load of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Load {
    /// Operations per second, spread evenly over all buckets.
    pub operations: u64,
    /// The processor time of an operation in milliseconds.
    pub cost_ms: u64,
}

#[derive(Debug, Clone)]
pub struct LoadModel {
    /// The thresholds of the decisions.
    pub thresholds: Thresholds,
    /// The loads that the table can have. It starts with the first one.
    pub loads: Vec<Load>,
    /// How often the load changes.
    pub load_changes: u8,
}

/// A partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Part {
    buckets: (u16, u16),
    leader: usize,
}

/// A state of the table.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct State {
    parts: Vec<Part>,
    load: Load,
    changes_left: u8,
    /// Whether a partition was split, and whether two were merged, since the last change of the load.
    split: bool,
    merged: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Change(Load),
    /// A partition is split, and a node leads the upper part.
    Split {
        /// The index of the partition.
        part: usize,
        /// The first bucket of the upper part.
        at: u16,
        /// The node.
        to: usize,
    },
    /// A partition absorbs the next one.
    Merge(usize),
}

impl State {
    /// The processor time that a node needs for the partitions that it leads.
    fn needed_ms(&self, node: usize) -> u64 {
        let led = self.parts.iter().filter(|part| part.leader == node);
        led.map(|part| self.operations_for(part) * self.load.cost_ms).sum()
    }

    fn operations_for(&self, part: &Part) -> u64 {
        self.load.operations * u64::from(part.buckets.1 - part.buckets.0 + 1) / u64::from(BUCKETS)
    }

    fn processor(&self, node: usize) -> ProcessorTime {
        let used = self.needed_ms(node).min(PROCESSOR_MS);
        ProcessorTime { used, free: PROCESSOR_MS - used }
    }

    /// The measured load of a partition. A node that is overloaded serves only a part of the operations.
    fn load_of(&self, part: &Part) -> PartitionLoad {
        let needed = self.needed_ms(part.leader).max(PROCESSOR_MS);
        let operations = self.operations_for(part) * PROCESSOR_MS / needed;
        PartitionLoad { processor_ms: operations * self.load.cost_ms, operations }
    }
}

impl LoadModel {
    /// The splits and merges that are due.
    pub fn decisions(&self, state: &State) -> Vec<Step> {
        let mut steps = Vec::new();
        for (at, part) in state.parts.iter().enumerate() {
            let others = (0..NODES).filter(|node| *node != part.leader);
            let free: Vec<ProcessorTime> = others.clone().map(|node| state.processor(node)).collect();
            let parts = self.thresholds.parts(state.load_of(part), state.processor(part.leader), &free);
            let range = BucketRange { first: Bucket(part.buckets.0), last: Bucket(part.buckets.1) };
            if let Some(first) = parts.and_then(|parts| split_off(range, parts)) {
                let most = free.iter().map(|node| node.free).max();
                let to = others.filter(|node| Some(state.processor(*node).free) == most);
                steps.extend(to.map(|to| Step::Split { part: at, at: first.0, to }));
            }
        }
        for (at, pair) in state.parts.windows(2).enumerate() {
            if pair.iter().all(|part| self.thresholds.is_quiet(state.load_of(part))) {
                steps.push(Step::Merge(at));
            }
        }
        steps
    }
}

impl Model for LoadModel {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let part = Part { buckets: (0, BUCKETS - 1), leader: 0 };
        let load = self.loads[0];
        let changes_left = self.load_changes;
        vec![State { parts: vec![part], load, changes_left, split: false, merged: false }]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        steps.extend(self.decisions(state));
        if state.changes_left > 0 {
            let others = self.loads.iter().filter(|load| **load != state.load);
            steps.extend(others.map(|load| Step::Change(*load)));
        }
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        let mut state = last.clone();
        match step {
            Step::Change(load) => {
                state.load = load;
                state.changes_left -= 1;
                (state.split, state.merged) = (false, false);
            }
            Step::Split { part, at, to } => {
                let upper = Part { buckets: (at, state.parts[part].buckets.1), leader: to };
                state.parts[part].buckets.1 = at - 1;
                state.parts.insert(part + 1, upper);
                state.split = true;
            }
            Step::Merge(at) => {
                let upper = state.parts.remove(at + 1);
                state.parts[at].buckets.1 = upper.buckets.1;
                state.merged = true;
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("a constant load causes no splits and merges in turn", |_, state: &State| {
                !(state.split && state.merged)
            }),
            Property::sometimes("all nodes lead a partition", |_, state: &State| {
                (0..NODES).all(|node| state.parts.iter().any(|part| part.leader == node))
            }),
            Property::sometimes("the partitions are merged again", |_, state: &State| {
                state.merged && state.parts.len() == 1
            }),
        ]
    }
}

#[cfg(test)]
mod tests;
