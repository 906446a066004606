//! Plans random faults of a cluster on Kubernetes, and changes of its resources. The plan depends
//! only on the seed, not on the cluster.
//!
//! A round contains at most one fault that takes away a node, its data or its machine. More at once
//! could destroy a quorum, and then only a person could help. The next round must not start before
//! the cluster has recovered.

use std::fmt;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::chart::TAG;

/// The number of nodes that always exist.
const MIN_NODES: i32 = 3;
/// The number of machines that faults can affect. The first one is never disturbed.
const MACHINES: usize = 4;
/// All faults of a round begin within this time.
const MAX_DELAY: Duration = Duration::from_secs(20);
/// Kubernetes does not notice such a short outage of a machine.
const MIN_OUTAGE: Duration = Duration::from_secs(5);
/// The longest outage is this many times longer, which is enough to replace a node.
const MAX_OUTAGE_FACTOR: f64 = 30.0;

/// A fault, or a change of a resource. Pods are numbered from 0, in the order of their names, and
/// machines from 1.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// The pod of a node is killed.
    PodKilled(i32),
    /// The volume claim of a node is deleted together with its pod.
    ClaimLost(i32),
    /// A machine loses power.
    MachineKilled(usize),
    /// A machine is disconnected from the network.
    MachineDisconnected(usize),
    /// A machine is cordoned, and its pods are evicted.
    MachineDrained(usize),
    /// A machine is available again.
    MachineRestored(usize),
    OperatorKilled,
    /// The cluster gets this number of nodes.
    Scaled(i32),
    /// The nodes get the image with this tag.
    Updated(&'static str),
    /// The setting `max_connections` gets this value, which restarts the nodes.
    Configured(i64),
    /// This many tables are declared, in addition to those of the loads.
    TablesDeclared(usize),
}

/// The faults of a round with their times since its start, in order.
pub type Round = Vec<(Duration, Fault)>;

/// An endless sequence of rounds.
pub struct FaultPlan {
    random: StdRng,
    nodes: i32,
    tag: &'static str,
    tables: usize,
}

impl FaultPlan {
    /// The plan of a seed, for a cluster of three nodes without additional tables.
    pub fn new(seed: u64) -> Self {
        Self { random: StdRng::seed_from_u64(seed), nodes: MIN_NODES, tag: TAG, tables: 0 }
    }

    fn delay(&mut self) -> Duration {
        MAX_DELAY.mul_f64(self.random.random())
    }

    /// A fault that takes away a node. A machine returns in the same round.
    fn loss(&mut self) -> Round {
        let begins = self.delay();
        let pod = self.random.random_range(0..MIN_NODES);
        let machine = self.random.random_range(2..=MACHINES);
        let lasts = MIN_OUTAGE.mul_f64(MAX_OUTAGE_FACTOR.powf(self.random.random()));
        let restored = (begins + lasts, Fault::MachineRestored(machine));
        match self.random.random_range(0..5) {
            0 => vec![(begins, Fault::PodKilled(pod))],
            1 => vec![(begins, Fault::ClaimLost(pod))],
            2 => vec![(begins, Fault::MachineKilled(machine)), restored],
            3 => vec![(begins, Fault::MachineDisconnected(machine)), restored],
            _ => vec![(begins, Fault::MachineDrained(machine)), restored],
        }
    }

    /// Each kind of change that is chosen for a round.
    fn changes(&mut self) -> Round {
        let mut changes = Round::new();
        for kind in 0..5 {
            if self.random.random_bool(0.7) {
                continue;
            }
            let begins = self.delay();
            let random = &mut self.random;
            let change = match kind {
                0 => Fault::OperatorKilled,
                1 => Fault::Scaled(draw_other(random, &mut self.nodes, [MIN_NODES, 4, 5])),
                2 => Fault::Updated(draw_other(random, &mut self.tag, [TAG, "next"])),
                3 => Fault::Configured(random.random_range(5_000..10_000)),
                _ => Fault::TablesDeclared(draw_other(random, &mut self.tables, [0, 100, 200])),
            };
            changes.push((begins, change));
        }
        changes
    }
}

impl Iterator for FaultPlan {
    type Item = Round;

    fn next(&mut self) -> Option<Round> {
        let mut round = Round::new();
        while round.is_empty() {
            if self.random.random_bool(0.7) {
                round.extend(self.loss());
            }
            round.extend(self.changes());
        }
        round.sort_by_key(|(at, _)| *at);
        Some(round)
    }
}

/// Replaces a value by one of the others.
fn draw_other<T: Copy + PartialEq, const N: usize>(
    random: &mut StdRng,
    current: &mut T,
    choices: [T; N],
) -> T {
    let others = choices.into_iter().filter(|choice| *choice != *current);
    if let Some(other) = others.choose(random) {
        *current = other;
    }
    *current
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PodKilled(pod) => write!(f, "pod {pod} is killed"),
            Self::ClaimLost(pod) => write!(f, "the claim of pod {pod} is deleted with the pod"),
            Self::MachineKilled(machine) => write!(f, "machine {machine} loses power"),
            Self::MachineDisconnected(machine) => write!(f, "machine {machine} is disconnected"),
            Self::MachineDrained(machine) => write!(f, "machine {machine} is drained"),
            Self::MachineRestored(machine) => write!(f, "machine {machine} is available again"),
            Self::OperatorKilled => write!(f, "the operator is killed"),
            Self::Scaled(nodes) => write!(f, "the cluster is scaled to {nodes} nodes"),
            Self::Updated(tag) => write!(f, "the nodes are updated to the image {tag}"),
            Self::Configured(value) => write!(f, "max_connections is set to {value}"),
            Self::TablesDeclared(tables) => write!(f, "{tables} additional tables are declared"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_determines_the_faults() {
        let draw = |seed| FaultPlan::new(seed).take(300).collect::<Vec<_>>();
        assert_eq!(draw(7), draw(7));
        assert_ne!(draw(7), draw(8));
    }

    #[test]
    fn a_round_takes_away_at_most_one_node_and_restores_its_machine() {
        for round in FaultPlan::new(7).take(300) {
            let mut losses = 0;
            let mut unavailable = None;
            for (_, fault) in &round {
                match fault {
                    Fault::PodKilled(_) | Fault::ClaimLost(_) => losses += 1,
                    Fault::MachineKilled(machine)
                    | Fault::MachineDisconnected(machine)
                    | Fault::MachineDrained(machine) => {
                        losses += 1;
                        unavailable = Some(*machine);
                    }
                    Fault::MachineRestored(machine) => assert_eq!(unavailable.take(), Some(*machine)),
                    _ => {}
                }
            }
            assert!(!round.is_empty() && losses <= 1 && unavailable.is_none(), "{round:?}");
        }
    }
}
