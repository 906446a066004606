//! Plans random faults. The plan depends only on the seed, not on the cluster.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use anyhow::ensure;
use clap::ValueEnum;
use e2e::cluster::DiskFault;
use rand::RngExt as _;
use rand::rngs::StdRng;

/// The maximum number of simultaneous faults.
const MAX_FAULTS: usize = 4;

/// The kinds of faults, as `TRILITH_TORTURE_FAULTS` names them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Kind {
    Kill,
    Power,
    Pause,
    Cut,
    Loss,
    Bandwidth,
    Clock,
    Disk,
    DiskFault,
}

/// A fault. Nodes are numbered from 0.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// A node is killed, and restarted at the end.
    Killed(usize),
    /// All nodes are killed together.
    PowerLost,
    /// A node is paused with SIGSTOP.
    Paused(usize),
    /// These nodes are disconnected from the others.
    CutOff(Vec<usize>),
    /// A node receives no packets from another one, but can send to it.
    OneWayCut { node: usize, to: usize },
    /// This percentage of the packets to a node is dropped, including those of clients.
    PacketLoss { node: usize, percent: u32 },
    /// The bandwidth towards a node is limited.
    LimitedBandwidth(usize),
    /// The wall clock of a node has an offset.
    ClockOffset { node: usize, seconds: i64 },
    /// The disk of the last node has only this much free space.
    DiskFull { mebibytes: u64 },
    /// A node is killed, or its disk fails, after this many further disk operations.
    FaultyDisk { node: usize, what: DiskFault, after: i32 },
}

/// A fault with its start and end, relative to the start of its round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedFault {
    pub begins: Duration,
    pub ends: Duration,
    pub fault: Fault,
}

/// Faults that overlap. Each kind occurs at most once, so that only one clock is wrong at a time;
/// the guarantees do not cover more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Round {
    pub faults: Vec<PlannedFault>,
    /// Whether the cluster can recover before the next round.
    pub allows_recovery: bool,
}

impl Kind {
    /// Parses a comma-separated list of kinds. An empty list selects all.
    pub fn parse_list(names: &str) -> anyhow::Result<Vec<Self>> {
        let parse = |name: &str| {
            let all = Self::value_variants().iter().filter_map(ValueEnum::to_possible_value);
            let all: Vec<_> = all.map(|value| value.get_name().to_owned()).collect();
            Self::from_str(name.trim(), true).map_err(|_| {
                anyhow::anyhow!("{name:?} is not a kind of fault; choose from {}", all.join(","))
            })
        };
        match names.trim() {
            "" => Ok(Self::value_variants().to_vec()),
            names => names.split(',').map(parse).collect(),
        }
    }

    fn draw(self, random: &mut StdRng, nodes: usize, affected: &mut BTreeSet<usize>) -> Fault {
        let node = random.random_range(0..nodes);
        let other = (node + random.random_range(1..nodes)) % nodes;
        match self {
            // A killed node cannot be paused, so these need different nodes.
            Self::Kill | Self::Pause => {
                let node = if affected.insert(node) { node } else { other };
                affected.insert(node);
                if self == Self::Kill { Fault::Killed(node) } else { Fault::Paused(node) }
            }
            Self::Power => Fault::PowerLost,
            Self::Cut => match random.random_range(0..3) {
                0 => Fault::CutOff(vec![node]),
                1 => Fault::CutOff((0..nodes / 2).map(|more| (node + more) % nodes).collect()),
                _ => Fault::OneWayCut { node, to: other },
            },
            Self::Loss => Fault::PacketLoss { node, percent: random.random_range(1..=60) },
            Self::Bandwidth => Fault::LimitedBandwidth(node),
            Self::Clock => {
                let seconds = 3_600_f64.powf(random.random()) as i64;
                Fault::ClockOffset { node, seconds: if random.random() { seconds } else { -seconds } }
            }
            Self::Disk => Fault::DiskFull { mebibytes: if random.random() { 0 } else { 20 } },
            Self::DiskFault => {
                // Files are synced often, but rarely renamed or removed.
                let (what, max) = match random.random_range(0..5) {
                    0 | 1 => (DiskFault::KilledAtRename, 20.0_f64),
                    2 => (DiskFault::KilledAtSync, 500.0),
                    3 => (DiskFault::SyncFails, 500.0),
                    _ => (DiskFault::ReadFails, 100.0),
                };
                Fault::FaultyDisk { node, what, after: max.powf(random.random()) as i32 }
            }
        }
    }
}

impl Round {
    /// A random round.
    pub fn draw(random: &mut StdRng, nodes: usize, kinds: &[Kind]) -> Self {
        // A single fault is as likely as several.
        let several = if random.random() { random.random_range(2..=MAX_FAULTS) } else { 1 };
        let mut chosen: BTreeSet<Kind> = BTreeSet::new();
        for _ in 0..several {
            chosen.extend(kinds.get(random.random_range(0..kinds.len())));
        }
        if chosen.contains(&Kind::Power) {
            chosen.retain(|kind| !matches!(kind, Kind::Kill | Kind::Pause));
        }
        let mut affected = BTreeSet::new();
        let faults = chosen.into_iter().map(|kind| {
            let begins = Duration::from_millis(random.random_range(0..2_000));
            // From less than an election timeout to much longer.
            let lasts = Duration::from_millis(200).mul_f64(40_f64.powf(random.random()));
            PlannedFault { begins, ends: begins + lasts, fault: kind.draw(random, nodes, &mut affected) }
        });
        Self { faults: faults.collect(), allows_recovery: random.random_bool(0.7) }
    }

    /// The starts and ends of all faults, ordered by time.
    pub fn steps(&self) -> Vec<(Duration, bool, &Fault)> {
        let both = self
            .faults
            .iter()
            .flat_map(|PlannedFault { begins, ends, fault }| [(*begins, true, fault), (*ends, false, fault)]);
        let mut steps: Vec<_> = both.collect();
        steps.sort_by_key(|(at, ..)| *at);
        steps
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Killed(node) => write!(f, "node {node} is killed"),
            Self::PowerLost => write!(f, "all nodes are killed together"),
            Self::Paused(node) => write!(f, "node {node} is paused"),
            Self::CutOff(nodes) => write!(f, "nodes {nodes:?} are disconnected from the others"),
            Self::OneWayCut { node, to } => write!(f, "node {node} receives nothing from node {to}"),
            Self::PacketLoss { node, percent } => {
                write!(f, "{percent} % of the packets to node {node} are lost")
            }
            Self::LimitedBandwidth(node) => write!(f, "the bandwidth towards node {node} is limited"),
            Self::ClockOffset { node, seconds } => write!(f, "the clock of node {node} is {seconds:+} s off"),
            Self::DiskFull { mebibytes } => {
                write!(f, "the last node's disk has {mebibytes} MiB of free space")
            }
            Self::FaultyDisk { node, what, after } => {
                write!(f, "node {node} {what} after {after} operations")
            }
        }
    }
}

#[test]
fn a_seed_determines_the_plan() -> anyhow::Result<()> {
    let all = Kind::parse_list("")?;
    let draw = |seed| {
        let mut random = <StdRng as rand::SeedableRng>::seed_from_u64(seed);
        (0..500).map(|_| Round::draw(&mut random, 5, &all)).collect::<Vec<_>>()
    };
    let rounds = draw(7);
    ensure!(rounds == draw(7) && rounds != draw(8), "the plan must depend on the seed");
    for round in &rounds {
        ensure!(!round.faults.is_empty(), "a round has no fault");
        let hit = |fault: &Fault| match fault {
            Fault::Killed(node) | Fault::Paused(node) => Some(*node),
            _ => None,
        };
        let hit: Vec<_> = round.faults.iter().filter_map(|planned| hit(&planned.fault)).collect();
        ensure!(hit.first() != hit.get(1) || hit.is_empty(), "a node is killed and paused: {round:?}");
    }
    let some = Kind::parse_list("kill, Clock")?;
    ensure!(some == [Kind::Kill, Kind::Clock], "{some:?} was chosen");
    ensure!(Kind::parse_list("earthquake").is_err(), "an earthquake was chosen");
    Ok(())
}
