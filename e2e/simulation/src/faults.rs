//! The faults of a run and their schedule. The schedule is generated before the run starts.

use std::fmt;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use crate::backup_store::StoreFault;
use crate::bugs::Bug;
use crate::damage::{DiskDamage, SilentChange};

/// Before a long outage, there are short faults for this time, and then a pause.
const SHORT_FAULT_DURATION: Duration = Duration::from_secs(7);
const LONG_OUTAGE_START: Duration = Duration::from_secs(9);

/// A temporary fault. Nodes are given by their index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// The processes of these nodes crash, and data that was not synced is lost.
    Crash(Vec<usize>),
    /// The disk of a node fails to sync; the node must stop by itself.
    FailedSync(usize),
    /// Writes to the disk of a node take up to this long.
    SlowDisk(usize, Duration),
    /// The clock of a node is off by this number of milliseconds.
    Clock(usize, i64),
    /// A node flushes its state from memory to files.
    Flush(usize),
    /// Messages between two nodes are delayed until the end of the fault.
    Hold(usize, usize),
    /// Messages between two nodes are lost, and their connections break.
    Cut(usize, usize),
    /// Messages from the first node to the second are lost.
    CutOneWay(usize, usize),
    /// A node cannot reach any other node. Clients can still reach it.
    Isolated(usize),
    /// Data on the disk of a node is damaged, until the node repairs it.
    Damage(usize, DiskDamage),
    /// The backup store fails or is slow.
    BackupStore(StoreFault),
}

/// A fault and its time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduledFault {
    /// The start, relative to the start of the workload.
    pub from: Duration,
    /// The end.
    pub to: Duration,
    pub fault: Fault,
}

impl ScheduledFault {
    /// Whether this is a clock fault of a node that crashes together with others at the same time.
    fn is_clock_of(&self, crash: &Self) -> bool {
        match (&self.fault, &crash.fault) {
            (Fault::Clock(node, _), Fault::Crash(crashed)) => {
                crashed.len() > 1 && crashed.contains(node) && self.from < crash.to && crash.from < self.to
            }
            _ => false,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |node: &usize| format!("node-{}", node + 1);
        match self {
            Self::Crash(nodes) => {
                write!(f, "{} crashed", nodes.iter().map(name).collect::<Vec<_>>().join(", "))
            }
            Self::FailedSync(node) => write!(f, "the disk of {} fails to sync", name(node)),
            Self::SlowDisk(node, by) => {
                write!(f, "the disk of {} has a latency of {} ms", name(node), by.as_millis())
            }
            Self::Clock(node, by_ms) => write!(f, "the clock of {} is {by_ms} ms off", name(node)),
            Self::Flush(node) => write!(f, "{} flushes its state", name(node)),
            Self::Hold(one, other) => {
                write!(f, "messages between {} and {} are delayed", name(one), name(other))
            }
            Self::Cut(one, other) => {
                write!(f, "messages between {} and {} are lost", name(one), name(other))
            }
            Self::CutOneWay(from, to) => {
                write!(f, "messages from {} to {} are lost", name(from), name(to))
            }
            Self::Isolated(node) => write!(f, "{} is isolated from all other nodes", name(node)),
            Self::Damage(node, damage) => write!(f, "{} has {damage}", name(node)),
            Self::BackupStore(fault) => fault.fmt(f),
        }
    }
}

/// Generates the faults of a run, sorted by their start. At any time there is at most one network
/// fault and one node fault, and either can have related faults.
pub fn plan(
    random: &mut StdRng,
    nodes: usize,
    within: Duration,
    of_network: fn(&mut StdRng, usize) -> Fault,
) -> Vec<ScheduledFault> {
    let mut all = schedule(random, within, |random| of_network(random, nodes));
    all.extend(schedule(random, within, |random| node_fault(random, nodes)));
    let mut related: Vec<_> =
        all.iter().flat_map(|scheduled| related_faults(random, nodes, scheduled)).collect();
    // A node that starts with a wrong clock compares it with the other nodes. If these have just
    // started too and some are unreachable, no node can tell which clock is wrong.
    related.retain(|crash| !all.iter().any(|scheduled| scheduled.is_clock_of(crash)));
    all.extend(related);
    all.sort_by_key(|scheduled| scheduled.from);
    all
}

/// Generates some short faults, and then an outage that outlasts the timeouts of requests. Every fourth one also
/// outlasts those of connections and moves.
pub fn plan_long_outage(random: &mut StdRng, nodes: usize) -> Vec<ScheduledFault> {
    let length_ms = random.random_range(12_000..20_000) + if random.random_ratio(1, 4) { 25_000 } else { 0 };
    let lasting = |ms, fault| ScheduledFault {
        from: LONG_OUTAGE_START,
        to: LONG_OUTAGE_START + Duration::from_millis(ms),
        fault,
    };
    let mut order: Vec<_> = (0..nodes).collect();
    order.shuffle(random);
    let mut all = plan(random, nodes, SHORT_FAULT_DURATION, network_fault);
    match random.random_range(0..8) {
        0 => all.push(lasting(length_ms, Fault::Cut(order[0], order[1]))),
        1 => all.push(lasting(length_ms, Fault::CutOneWay(order[0], order[1]))),
        2 => all.push(lasting(length_ms, Fault::Isolated(order[0]))),
        3 => all.extend([
            lasting(length_ms, Fault::Isolated(order[0])),
            lasting(100, Fault::Crash(vec![order[0]])),
        ]),
        // Some or all partitions lose their majority.
        4 => all.push(lasting(length_ms, Fault::Crash(order[..random.random_range(2..nodes)].to_vec()))),
        // After a power failure, one node returns at once, and most others much later.
        _ => all.extend(order.iter().map(|node| {
            let down_ms = match *node == order[0] {
                true => random.random_range(1..1_000),
                false if random.random_ratio(1, 4) => random.random_range(1..length_ms),
                false => length_ms + random.random_range(0..2_000),
            };
            lasting(down_ms, Fault::Crash(vec![*node]))
        })),
    }
    all
}

/// Generates only isolations that outlast a lease, each with its related faults. [`plan`] generates
/// this combination rarely.
pub fn plan_isolations(random: &mut StdRng, nodes: usize, within: Duration) -> Vec<ScheduledFault> {
    let mut all = Vec::new();
    for end in (4..=within.as_secs()).step_by(4) {
        let fault = Fault::Isolated(random.random_range(0..nodes));
        let isolation =
            ScheduledFault { from: Duration::from_secs(end - 2), to: Duration::from_secs(end), fault };
        all.extend(
            (0..10)
                .map(|_| related_faults(random, nodes, &isolation))
                .find(|related| !related.is_empty())
                .unwrap_or_default(),
        );
        all.push(isolation);
    }
    all.sort_by_key(|scheduled| scheduled.from);
    all
}

/// Generates the related faults that are hardest for a leader:
///
/// - With a slow disk: a crash while much data is not synced.
/// - With a wrong clock: a restart.
/// - With an isolated leader: a restart of all other nodes but one, so that they forget that they
///   acknowledged the leader's lease. The remaining node was disconnected from the leader before,
///   so its election timeout is about to expire.
fn related_faults(random: &mut StdRng, nodes: usize, scheduled: &ScheduledFault) -> Vec<ScheduledFault> {
    let (disconnected, crashed, max_delay_ms) = match scheduled.fault {
        Fault::SlowDisk(node, _) | Fault::Clock(node, _) => (None, vec![node], 3_000),
        Fault::Isolated(node) => {
            let other = (node + random.random_range(1..nodes)) % nodes;
            let since = scheduled.from.saturating_sub(Duration::from_millis(random.random_range(300..1_500)));
            let disconnected =
                ScheduledFault { from: since, to: scheduled.from, fault: Fault::Cut(node, other) };
            (Some(disconnected), (0..nodes).filter(|one| ![node, other].contains(one)).collect(), 100)
        }
        _ => return Vec::new(),
    };
    let from = scheduled.from + Duration::from_millis(random.random_range(0..max_delay_ms));
    let to = from + Duration::from_millis(random.random_range(1..50));
    if to >= scheduled.to || random.random() {
        return Vec::new();
    }
    disconnected.into_iter().chain([ScheduledFault { from, to, fault: Fault::Crash(crashed) }]).collect()
}

fn schedule(
    random: &mut StdRng,
    within: Duration,
    mut draw: impl FnMut(&mut StdRng) -> Fault,
) -> Vec<ScheduledFault> {
    let mut faults = Vec::new();
    let mut at = Duration::ZERO;
    loop {
        let from = at + Duration::from_millis(random.random_range(100..2_500));
        let to = from + Duration::from_millis(random.random_range(50..3_500));
        if to > within {
            return faults;
        }
        faults.push(ScheduledFault { from, to, fault: draw(random) });
        at = to;
    }
}

/// Generates the faults of the backup store.
pub fn plan_for_store(random: &mut StdRng, within: Duration) -> Vec<ScheduledFault> {
    schedule(random, within, |random| {
        Fault::BackupStore(match random.random_range(0..5) {
            0 => StoreFault::Slow(Duration::from_millis(random.random_range(100..2_000))),
            1 => StoreFault::Refused,
            2 => StoreFault::Unavailable,
            // Longer than the time limit of an increment.
            3 => StoreFault::Slow(Duration::from_secs(8)),
            _ => StoreFault::LostResponses,
        })
    })
}

/// Generates a network fault.
pub fn network_fault(random: &mut StdRng, nodes: usize) -> Fault {
    let one = random.random_range(0..nodes);
    let other = (one + random.random_range(1..nodes)) % nodes;
    match random.random_range(0..5) {
        0 | 1 => Fault::Hold(one, other),
        2 => Fault::Cut(one, other),
        3 => Fault::CutOneWay(one, other),
        _ => Fault::Isolated(one),
    }
}

fn node_fault(random: &mut StdRng, nodes: usize) -> Fault {
    let one = random.random_range(0..nodes);
    match random.random_range(0..10) {
        0..=2 => Fault::Crash(vec![one]),
        // A power failure.
        3 => Fault::Crash((0..nodes).collect()),
        4 => Fault::FailedSync(one),
        5 => Fault::SlowDisk(one, Duration::from_millis(random.random_range(5..200))),
        6 => Fault::Clock(one, random.random_range(-400..400)),
        // A clock that was set to a wrong time.
        7 => Fault::Clock(one, random.random_range(-3_600_000..3_600_000)),
        _ => Fault::Flush(one),
    }
}

/// Adds the damage of a run to its faults: on one node among them, or on two nodes after them. Or returns a
/// silent change for the end.
pub fn add_damage(
    plan: &mut Vec<ScheduledFault>,
    random: &mut StdRng,
    nodes: usize,
    within: Duration,
    bug: Option<Bug>,
) -> Option<SilentChange> {
    let node = random.random_range(0..nodes);
    let at = |from: Duration, node, damage| ScheduledFault {
        from,
        to: from + Duration::from_millis(1),
        fault: Fault::Damage(node, damage),
    };
    let any_time = Duration::from_millis(random.random_range(0..within.as_millis() as u64));
    let faults = match (bug, random.random_range(0..10)) {
        (Some(Bug::RepairFromDamagedReplica), _) | (None, 0) => {
            let all = [SilentChange::WithLostState, SilentChange::WithoutMajority, SilentChange::Alone];
            return all.get(if bug.is_some() { 0 } else { random.random_range(0..3) }).copied();
        }
        (Some(_), _) | (None, 1) => {
            // Another node falls behind. Then only the damaged one can reach it, until that relays the
            // others. The end of another fault would connect it again.
            plan.clear();
            let behind = (node + random.random_range(1..nodes)) % nodes;
            let from = any_time / 10;
            // Until then the log is purged several times.
            let damaged_at = within;
            let to = within + Duration::from_secs(2);
            let others = (0..nodes).filter(|other| ![node, behind].contains(other));
            let cuts =
                others.map(|other| ScheduledFault { from: damaged_at, to, fault: Fault::Cut(behind, other) });
            let isolation = ScheduledFault { from, to: damaged_at, fault: Fault::Isolated(behind) };
            cuts.chain([isolation, at(damaged_at, node, DiskDamage::Manifest)]).collect()
        }
        (None, 2 | 3) => vec![at(any_time, node, DiskDamage::Log)],
        (None, 4 | 5) => {
            // The third replica must have caught up.
            let from = within + Duration::from_secs(5);
            let other = (node + random.random_range(1..nodes)) % nodes;
            [node, other].map(|node| at(from, node, DiskDamage::random_of_state(random))).into()
        }
        (None, _) => {
            let damage = at(any_time, node, DiskDamage::random_of_state(random));
            // A crash at some step of the repair.
            let from = any_time + Duration::from_millis(random.random_range(0..1_500));
            let crash = ScheduledFault {
                from,
                to: from + Duration::from_millis(20),
                fault: Fault::Crash(vec![node]),
            };
            [damage].into_iter().chain(random.random::<bool>().then_some(crash)).collect()
        }
    };
    plan.extend(faults);
    None
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    #[test]
    fn a_seed_determines_the_schedule_and_it_ends_in_time() {
        let within = Duration::from_secs(20);
        let drawn = |seed| plan(&mut StdRng::seed_from_u64(seed), 3, within, network_fault);
        assert_eq!(drawn(1), drawn(1));
        assert_ne!(drawn(1), drawn(2));
        for seed in 0..50 {
            let faults = drawn(seed);
            assert!(!faults.is_empty());
            assert!(faults.iter().all(|scheduled| scheduled.from < scheduled.to && scheduled.to <= within));
        }
    }
}
