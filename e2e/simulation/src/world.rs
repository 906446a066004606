//! A run: a cluster, its clients and the faults, on one thread in simulated time.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{anyhow, bail, ensure};
use placement::PartitionId;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use runtime::observability::causes::with_causes;
use runtime::seams::simulation;
use turmoil::Sim;

use crate::backup_store::BackupStore;
use crate::bugs::Bug;
use crate::checks::{self, Checks};
use crate::clients::Clients;
use crate::damage::DiskDamage;
use crate::faults::{self, Fault};
use crate::site::Site;
use crate::trace::Trace;
use crate::workload::Workload;
use crate::{network, panics};

pub mod restores;
pub mod set_backs;
mod silent_change;
pub mod small_disks;

/// The workload continues for this time after the last fault.
const CALM_DURATION: Duration = Duration::from_secs(3);
/// Only long outages and some damage come after this time.
const FAULT_DURATION: Duration = Duration::from_secs(22);
/// A run that takes longer is considered stuck.
const MAX_RUN_DURATION: Duration = Duration::from_secs(150);
const TICK: Duration = Duration::from_millis(1);
/// The usual maximum election timeout.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(400);
/// The minimum pause of a client between two operations.
const MIN_CLIENT_PAUSE: Duration = Duration::from_millis(40);
const PAUSE_FACTORS: [u32; 8] = [1, 2, 4, 8, 8, 16, 16, 32];
/// The lowest factor for runs with many clients or a long outage.
const EXPENSIVE_PAUSE_FACTOR: u32 = 4;
/// Every tenth cluster has backups, because such a run takes longer.
const BACKUP_SEED_INTERVAL: u64 = 10;
/// Every third run has damaged data, and scrubs with this interval.
const DAMAGE_SEED_INTERVAL: u64 = 3;
const SCRUB_INTERVAL: Duration = Duration::from_secs(3);
/// The time in which a cluster must recover after the faults. Moves to a node whose log was damaged are given
/// up only after half a minute.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);
const SETTLE_TIMEOUT_WITH_DAMAGE: Duration = Duration::from_secs(70);
const LEADER_CHECK_STEPS: usize = 50;
const STATE_CHECK_STEPS: usize = 2_000;
/// The simulated date, 2026-01-01.
const START_DATE: Duration = Duration::from_secs(1_767_225_600);

/// The number of operations per second with which a node is fully loaded by a hot table.
const HOT_NODE_SPEED: u64 = 100;

/// Runs three nodes without faults, and a table that becomes hot. The nodes have a processor each.
pub fn run_hot_table(seed: u64, folder: &Path, trace: &Rc<Trace>) -> anyhow::Result<()> {
    const NODES: usize = 3;
    simulation::begin(seed, network::NETWORK);
    simulation::set_node_speed(HOT_NODE_SPEED);
    let mut sim = simulator(seed, MAX_RUN_DURATION * 2, TICK, Duration::ZERO..TICK).build();
    let site =
        |number: usize| Site::new(number, folder.join(number.to_string()), ELECTION_TIMEOUT, None, None);
    let sites: Vec<_> = (1..=NODES).map(site).collect();
    for site in &sites {
        let process = Rc::clone(site);
        sim.host(site.name.clone(), move || Rc::clone(&process).run());
    }
    let clients = Clients {
        workload: Workload::History,
        nodes: NODES,
        bug: None,
        seed,
        duration: Duration::ZERO,
        pause: MIN_CLIENT_PAUSE,
        has_backups: false,
        faults: Vec::new(),
        has_long_outage: false,
        trace: Rc::clone(trace),
        has_started: Cell::new(false),
        history: RefCell::default(),
    };
    sim.client("clients", async move {
        clients.run_hot_table().await?;
        Ok(())
    });
    let trace = Rc::clone(trace);
    let checks = Checks::default();
    let mut world = World { sim, sites, backup_store: None, trace, checks, steps: 0 };
    while !world.step()? {}
    world.settle()
}

/// Runs a seed. Returns an error if an invariant is violated. The events are in the trace in any
/// case.
pub fn run(seed: u64, bug: Option<Bug>, folder: &Path, trace: &Rc<Trace>) -> anyhow::Result<()> {
    simulation::begin(seed, network::NETWORK);
    safety_rules::disable(bug.and_then(Bug::disabled_rule));
    let mut random = StdRng::seed_from_u64(seed);
    let nodes = random.random_range(3..=5);
    let latency = Duration::from_millis(random.random_range(1..=20));
    let has_backups = bug.map_or(seed.is_multiple_of(BACKUP_SEED_INTERVAL), Bug::needs_backups);
    let has_damage = bug.map_or(seed.is_multiple_of(DAMAGE_SEED_INTERVAL), Bug::needs_damage);
    let workload = match (bug, random.random_range(0..if has_backups { 7 } else { 10 })) {
        (Some(bug), _) => bug.workload(),
        (None, 0..=3) => Workload::Protocols,
        (None, 4..=6) => Workload::History,
        (None, _) => Workload::Indexes,
    };
    let has_long_outage = match (bug, workload) {
        (Some(bug), _) => bug.needs_long_outage(),
        (None, Workload::Protocols) => !has_damage && random.random_ratio(3, 4),
        (None, Workload::History) => !has_damage && random.random_ratio(1, 4),
        (None, Workload::Indexes) => false,
    };
    // Some clusters are busy, and the groups of others hibernate between operations. Busy clients find a bug sooner.
    let factor = if bug.is_some() { 1 } else { PAUSE_FACTORS[random.random_range(0..PAUSE_FACTORS.len())] };
    let is_expensive = workload == Workload::Protocols || has_long_outage;
    let rest = MIN_CLIENT_PAUSE * if is_expensive { factor.max(EXPENSIVE_PAUSE_FACTOR) } else { factor };
    // With longer ticks, more events coincide.
    let tick = if bug.is_some() { TICK } else { TICK * random.random_range(1..=4) };
    trace.log(format_args!(
        "{nodes} nodes, network latency up to {} ms, client pauses of {} ms, ticks of {} ms",
        latency.as_millis(),
        rest.as_millis(),
        tick.as_millis(),
    ));
    let mut sim = simulator(random.random(), MAX_RUN_DURATION * 2, tick, Duration::ZERO..latency)
        .enable_random_order()
        .build();
    // In some clusters the nodes have different election timeouts, as during a change of the
    // setting.
    let timeout_factor = match bug {
        None if random.random() => 1..=3,
        // The longer the election timeout, the longer the bug can be observed.
        Some(Bug::MissingVoteGuard) => 3..=3,
        _ => 1..=1,
    };
    let backup_store = has_backups.then(|| BackupStore::new(bug));
    let site = |number: usize| {
        let election_timeout = ELECTION_TIMEOUT * random.random_range(timeout_factor.clone());
        Site::new(number, folder.join(number.to_string()), election_timeout, backup_store.clone(), bug)
    };
    let sites: Vec<_> = (1..=nodes).map(site).collect();
    for site in &sites {
        let process = Rc::clone(site);
        sim.host(site.name.clone(), move || Rc::clone(&process).run());
    }
    let of_network: fn(&mut StdRng, usize) -> Fault = match bug {
        // This can be observed only on a leader that is isolated but still receives reads.
        Some(Bug::LeaseTooLong) => |_, _| Fault::Isolated(0),
        _ => faults::network_fault,
    };
    let mut plan = match bug {
        Some(Bug::MissingVoteGuard) => faults::plan_isolations(&mut random, nodes, FAULT_DURATION),
        _ if has_long_outage => faults::plan_long_outage(&mut random, nodes),
        _ => faults::plan(&mut random, nodes, FAULT_DURATION, of_network),
    };
    if has_backups {
        plan.extend(faults::plan_for_store(&mut random, FAULT_DURATION));
    }
    let mut silent_change = None;
    if has_damage {
        sites.iter().for_each(|site| site.scrub_interval.set(Some(SCRUB_INTERVAL)));
        silent_change = faults::add_damage(&mut plan, &mut random, nodes, FAULT_DURATION, bug);
    }
    let fault_duration = plan.iter().map(|scheduled| scheduled.to).fold(FAULT_DURATION, Duration::max);
    plan.sort_by_key(|scheduled| scheduled.from);
    let clients = Rc::new(Clients {
        workload,
        nodes,
        bug,
        seed: random.random(),
        duration: fault_duration + CALM_DURATION,
        pause: rest,
        has_backups,
        faults: plan,
        has_long_outage,
        trace: Rc::clone(trace),
        has_started: Cell::new(false),
        history: RefCell::default(),
    });
    sim.client("clients", Rc::clone(&clients).run());
    let checks = Checks::default();
    let mut world = World { sim, sites, backup_store, trace: Rc::clone(trace), checks, steps: 0 };
    world.run_workload(&clients)?;
    let running = world.sites.iter().filter_map(|site| site.node());
    let pipelined: u64 = running.map(|node| node.metrics.entries_pipelined.get()).sum();
    tracing::debug!("{pipelined} entries were pipelined since the nodes started");
    world.settle()?;
    if let Some(change) = silent_change {
        world.change_silently(change, &mut random)?;
    }
    let history = clients.history.borrow();
    history.lines().iter().for_each(|line| trace.note(line));
    let violations = history.violations();
    violations.iter().for_each(|violation| trace.log(violation));
    ensure!(violations.is_empty(), "the history of the clients is not linearizable: see the trace");
    Ok(())
}

/// The hosts and their network, with the range of its latency.
fn simulator(
    seed: u64,
    max_duration: Duration,
    tick: Duration,
    latency: Range<Duration>,
) -> turmoil::Builder {
    let mut builder = turmoil::Builder::new();
    builder
        .rng_seed(seed)
        .epoch(UNIX_EPOCH + START_DATE)
        .simulation_duration(max_duration)
        .tick_duration(tick)
        .min_message_latency(latency.start)
        .max_message_latency(latency.end)
        .tcp_capacity(4096);
    builder
}

struct World<'a> {
    sim: Sim<'a>,
    sites: Vec<Rc<Site>>,
    backup_store: Option<BackupStore>,
    trace: Rc<Trace>,
    checks: Checks,
    steps: usize,
}

impl World<'_> {
    /// Runs until the clients are done, and applies the scheduled faults.
    fn run_workload(&mut self, clients: &Clients) -> anyhow::Result<()> {
        let mut changes: Vec<_> = clients
            .faults
            .iter()
            .flat_map(|scheduled| {
                [(scheduled.from, true, &scheduled.fault), (scheduled.to, false, &scheduled.fault)]
            })
            .collect();
        changes.sort_by_key(|(at, begins, _)| (*at, *begins));
        let mut changes = changes.into_iter().peekable();
        let mut started = None;
        while !self.step()? {
            let now = self.sim.elapsed();
            ensure!(now < MAX_RUN_DURATION, "the run does not end");
            if clients.has_started.get() {
                let started = *started.get_or_insert(now);
                simulation::set_backup_backlog(now < started + clients.duration);
                while let Some((_, begins, fault)) = changes.next_if(|(at, ..)| started + *at <= now) {
                    if begins { self.begin(fault)? } else { self.end(fault) }
                }
            }
        }
        Ok(())
    }

    /// Waits until every node has the replicas of the partition map, and all replicas have applied
    /// the same entries.
    fn settle(&mut self) -> anyhow::Result<()> {
        let has_damage = self.sites.iter().any(|site| site.may_have_damage.get());
        let deadline =
            self.sim.elapsed() + if has_damage { SETTLE_TIMEOUT_WITH_DAMAGE } else { SETTLE_TIMEOUT };
        loop {
            let equal = self.checks.check_states(&self.sites)?;
            let behind = (!equal).then(|| "some replicas lag behind".to_owned());
            let Some(reason) = behind.or_else(|| checks::why_not_settled(&self.sites)) else { return Ok(()) };
            ensure!(self.sim.elapsed() < deadline, "the cluster does not recover after the faults: {reason}");
            for _ in 0..LEADER_CHECK_STEPS {
                self.step()?;
            }
        }
    }

    /// Simulates one tick. Returns whether the clients are done.
    fn step(&mut self) -> anyhow::Result<bool> {
        let stepped = catch_unwind(AssertUnwindSafe(|| self.sim.step()));
        self.trace.at(self.sim.elapsed());
        if let Some(panic) = panics::take() {
            bail!("a task panicked: {panic}");
        }
        let done = stepped.map_err(|_| anyhow!("a node ended without an error"))?;
        let done = done.map_err(|error| anyhow!(with_causes(&*error)))?;
        self.stop_failed_nodes()?;
        if let Some(node) = self.sites.iter().position(|site| site.must_restart.take()) {
            self.trace.log(format_args!("{} restarts by itself", self.sites[node].name));
            self.restart(node);
        }
        if let Some(moment) = self.sites.first().and_then(|site| site.moment.take()) {
            let tables = checks::check_moment(&self.sites, &moment)?;
            self.trace.note(("a moment", tables));
        }
        self.steps += 1;
        if self.steps.is_multiple_of(LEADER_CHECK_STEPS) {
            self.checks.check_leaders(&self.sites, &self.trace)?;
            self.checks.check_disks(&self.sites)?;
        }
        if self.steps.is_multiple_of(STATE_CHECK_STEPS) {
            self.checks.check_states(&self.sites)?;
        }
        Ok(done)
    }

    /// Checks that exactly those nodes stop whose disks have failed, and ends their processes.
    fn stop_failed_nodes(&mut self) -> anyhow::Result<()> {
        let stops = simulation::take_stops();
        let failed = self.sites.iter().filter(|site| site.is_running() && site.disk.has_failed());
        let failed: Vec<_> = failed.map(|site| site.name.clone()).collect();
        ensure!(failed.is_empty() || !stops.is_empty(), "{failed:?} still runs although its disk has failed");
        // A node can report several reasons for its stop.
        ensure!(
            stops.is_empty() || !failed.is_empty(),
            "a node stopped although its disk has not failed: {}",
            stops.join("; ")
        );
        for name in failed {
            self.trace.log(format_args!("{name} stopped"));
            self.sim.crash(name.as_str());
        }
        Ok(())
    }

    fn begin(&mut self, fault: &Fault) -> anyhow::Result<()> {
        self.trace.log(fault);
        let name = |node: &usize| self.sites[*node].name.as_str();
        match fault {
            Fault::Crash(nodes) => {
                for node in nodes {
                    let site = &self.sites[*node];
                    self.sim.crash(site.name.as_str());
                    site.disk.crash();
                }
            }
            Fault::FailedSync(node) => self.sites[*node].disk.fail(),
            Fault::SlowDisk(node, by) => self.sites[*node].disk.set_latency(*by),
            Fault::Clock(node, by_ms) => self.sites[*node].shift_clock(*by_ms),
            Fault::Flush(node) => self.sites[*node].disk.flush_state()?,
            Fault::Hold(one, other) => self.sim.hold(name(one), name(other)),
            Fault::Cut(one, other) => self.sim.partition(name(one), name(other)),
            Fault::CutOneWay(from, to) => self.sim.partition_oneway(name(from), name(to)),
            Fault::Isolated(node) => {
                self.others(*node).for_each(|other| self.sim.partition(name(node), other));
            }
            Fault::Damage(node, damage) => self.damage(*node, *damage)?,
            Fault::BackupStore(fault) => {
                self.backup_store.iter().for_each(|store| store.set_fault(Some(*fault)));
            }
        }
        Ok(())
    }

    fn end(&mut self, fault: &Fault) {
        self.trace.log(format_args!("end of fault: {fault}"));
        let name = |node: &usize| self.sites[*node].name.as_str();
        match fault {
            Fault::Crash(nodes) => nodes.iter().for_each(|node| self.restart(*node)),
            Fault::FailedSync(node) => self.restart(*node),
            Fault::SlowDisk(node, _) => self.sites[*node].disk.set_latency(TICK),
            Fault::Clock(node, _) => self.sites[*node].shift_clock(0),
            Fault::Flush(_) | Fault::Damage(..) => {}
            Fault::Hold(one, other) => self.sim.release(name(one), name(other)),
            Fault::Cut(one, other) | Fault::CutOneWay(one, other) => {
                self.sim.repair(name(one), name(other));
            }
            Fault::Isolated(node) => {
                self.others(*node).for_each(|other| self.sim.repair(name(node), other));
            }
            Fault::BackupStore(_) => self.backup_store.iter().for_each(|store| store.set_fault(None)),
        }
    }

    fn damage(&mut self, node: usize, damage: DiskDamage) -> anyhow::Result<()> {
        // The meta group of a new cluster may not have grown yet.
        let metas = checks::replicas(&self.sites).filter(|(_, group)| group.group == PartitionId::META);
        if metas.filter(|(_, group)| group.report().voters.len() >= 3).count() < 2 {
            self.trace.log("the damage is left out");
            return Ok(());
        }
        damage.apply(&self.sites[node])?;
        if damage.needs_restart() && self.sites[node].is_running() {
            self.restart(node);
        }
        Ok(())
    }

    fn restart(&mut self, node: usize) {
        let site = &self.sites[node];
        self.sim.crash(site.name.as_str());
        site.disk.crash();
        self.sim.bounce(site.name.as_str());
    }

    fn others(&self, node: usize) -> impl Iterator<Item = &str> {
        let others = self.sites.iter().enumerate().filter(move |(other, _)| *other != node);
        others.map(|(_, site)| site.name.as_str())
    }
}
