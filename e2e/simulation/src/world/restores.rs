//! The nodes of a run of [`crate::restores`]. They restart or are lost when the scenario says so.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use runtime::seams::simulation;

use super::{ELECTION_TIMEOUT, World, simulator};
use crate::backup_store::BackupStore;
use crate::bugs::Bug;
use crate::checks::Checks;
use crate::network;
use crate::restores::{Outage, Setup, cluster_id, run_scenario};
use crate::site::Site;
use crate::trace::Trace;

/// Long, because these runs mostly wait.
const TICK: Duration = Duration::from_millis(5);
const MAX_RUN_DURATION: Duration = Duration::from_secs(1_800);

/// Runs a seed.
pub fn run(seed: u64, bug: Option<Bug>, folder: &Path, trace: &Rc<Trace>) -> anyhow::Result<()> {
    simulation::begin(seed, network::NETWORK);
    safety_rules::disable(bug.and_then(Bug::disabled_rule));
    let mut random = StdRng::seed_from_u64(seed);
    let nodes = if random.random_ratio(1, 4) { 3 } else { 1 };
    let keep = random.random_bool(0.5).then(|| format!("last={}", random.random_range(1..=2)));
    trace.log(format_args!("{nodes} nodes, backup_keep {keep:?}"));
    let keep = keep.map(|keep| keep.parse()).transpose()?;
    let mut sim = simulator(seed, MAX_RUN_DURATION, TICK, Duration::ZERO..TICK).build();
    let store = BackupStore::new(bug);
    let new_sites = |cluster: u8| -> Vec<_> {
        let site = |number| {
            let folder = folder.join(format!("{cluster}-{number}"));
            let site = Site::new(number, folder, ELECTION_TIMEOUT, Some(store.clone()), bug);
            site.cluster.set(cluster_id(cluster));
            site.backup_keep.set(keep);
            site
        };
        (1..=nodes).map(site).collect()
    };
    let sites = new_sites(1);
    let current = Rc::new(RefCell::new(sites.clone()));
    for (number, site) in sites.iter().enumerate() {
        let current = Rc::clone(&current);
        sim.host(site.name.clone(), move || Rc::clone(&current.borrow()[number]).run());
    }
    let outage = Rc::new(Cell::new(None));
    let trace = Rc::clone(trace);
    let setup = Setup {
        nodes,
        has_retention: keep.is_some(),
        store: store.clone(),
        outage: Rc::clone(&outage),
        trace: Rc::clone(&trace),
    };
    sim.client("clients", async move { Ok(Box::pin(run_scenario(setup, random)).await?) });
    let mut world = World { sim, sites, backup_store: None, trace, checks: Checks::default(), steps: 0 };
    while !world.step()? {
        let Some(outage) = outage.take() else { continue };
        if let Outage::Loss { successor } = outage {
            world.sites = new_sites(successor);
            world.checks = Checks::default();
            current.replace(world.sites.clone());
        }
        (0..nodes).for_each(|node| world.restart(node));
    }
    Ok(())
}
