//! The nodes of a run of [`crate::small_disks`]. They crash and restart when the scenario says so.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use runtime::seams::simulation;

use super::{ELECTION_TIMEOUT, World, simulator};
use crate::bugs::Bug;
use crate::checks::Checks;
use crate::faults::Fault;
use crate::network;
use crate::site::Site;
use crate::small_disks::{NODES, Power, Scenario, SmallDisk};
use crate::trace::Trace;

const TICK: Duration = Duration::from_millis(4);
const MAX_RUN_DURATION: Duration = Duration::from_secs(600);

/// Runs a seed.
pub fn run(seed: u64, bug: Option<Bug>, folder: &Path, trace: &Rc<Trace>) -> anyhow::Result<()> {
    simulation::begin(seed, network::NETWORK);
    safety_rules::disable(bug.and_then(Bug::disabled_rule));
    let mut random = StdRng::seed_from_u64(seed);
    let mut sim = simulator(seed, MAX_RUN_DURATION, TICK, Duration::ZERO..TICK * random.random_range(1..=4))
        .enable_random_order()
        .build();
    let site =
        |number: usize| Site::new(number, folder.join(number.to_string()), ELECTION_TIMEOUT, None, bug);
    let sites: Vec<_> = (1..=NODES).map(site).collect();
    let mut disks = Vec::new();
    for site in &sites {
        let disk = SmallDisk::of(site.disk.state());
        site.file_system.replace(Arc::clone(&disk) as _);
        disks.push(disk);
        let process = Rc::clone(site);
        sim.host(site.name.clone(), move || Rc::clone(&process).run());
    }
    let trace = Rc::clone(trace);
    let scenario = Rc::new(Scenario {
        sites: sites.clone(),
        disks,
        follower: random.random_range(0..NODES),
        bug,
        switches: RefCell::default(),
        trace: Rc::clone(&trace),
    });
    let clients = Rc::clone(&scenario);
    sim.client("clients", async move { Ok(Box::pin(clients.run(random)).await?) });
    let mut world = World { sim, sites, backup_store: None, trace, checks: Checks::default(), steps: 0 };
    while !world.step()? {
        for (node, power) in scenario.switches.take() {
            match power {
                Power::Off => world.begin(&Fault::Crash(vec![node]))?,
                Power::On => world.end(&Fault::Crash(vec![node])),
            }
        }
    }
    world.settle()
}
