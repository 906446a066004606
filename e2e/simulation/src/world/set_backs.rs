//! The nodes of a run of [`crate::set_backs`]. They are stopped, copied and replaced when the scenario says so.

use std::cell::{Cell, RefCell};
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context as _;
use proto::v1::RecoverMetadataRequest;
use runtime::observability::Protocol;
use runtime::seams::simulation;
use runtime::security::access::Caller;
use server::Operations;

use super::{ELECTION_TIMEOUT, World, simulator};
use crate::backup_store::BackupStore;
use crate::bugs::Bug;
use crate::checks::Checks;
use crate::network;
use crate::set_backs::{Event, Hardship, Procedure, Setup, run_scenario};
use crate::site::Site;
use crate::trace::Trace;

/// Long, because these runs mostly wait.
const TICK: Duration = Duration::from_millis(5);
const MAX_RUN_DURATION: Duration = Duration::from_secs(1_800);
/// The latency of a slow network, in each direction.
const SLOW_LATENCY: Duration = Duration::from_millis(30);
const RECOVERY_INTERVAL: Duration = Duration::from_secs(1);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// The volumes of all nodes.
struct Volumes {
    folder: PathBuf,
    sites: Vec<Rc<Site>>,
}

/// Runs a seed. Six seeds in a row have each procedure with each hardship.
pub fn run(seed: u64, bug: Option<Bug>, folder: &Path, trace: &Rc<Trace>) -> anyhow::Result<()> {
    simulation::begin(seed, network::NETWORK);
    safety_rules::disable(bug.and_then(Bug::disabled_rule));
    let procedure = if seed.is_multiple_of(2) { Procedure::Recovery } else { Procedure::Snapshots };
    let hardships = [Hardship::SlowNetwork, Hardship::MergeWithoutStore, Hardship::SlowStore];
    let hardship = bug.is_none().then_some(hardships[(seed % 3) as usize]);
    let is_slow = hardship == Some(Hardship::SlowNetwork);
    let nodes = if procedure == Procedure::Recovery || is_slow { 3 } else { 1 };
    trace.log(format_args!("{nodes} nodes, {procedure:?}, {hardship:?}"));
    let latency = if is_slow { SLOW_LATENCY } else { Duration::ZERO };
    let mut sim = simulator(seed, MAX_RUN_DURATION, TICK, latency..latency + TICK).build();
    let store = BackupStore::new(bug);
    let mut names = 0..;
    let mut new_volumes = || {
        let folder = folder.join(names.next().unwrap_or(0_u32).to_string());
        let site = |number: usize| {
            Site::new(number, folder.join(number.to_string()), ELECTION_TIMEOUT, Some(store.clone()), bug)
        };
        Volumes { sites: (1..=nodes).map(site).collect(), folder }
    };
    let current = Rc::new(RefCell::new(new_volumes()));
    let sites = current.borrow().sites.clone();
    let recovery = Rc::new(RefCell::new(None));
    let running = Rc::new(RefCell::new(0..nodes));
    for (number, site) in sites.iter().enumerate() {
        let current = Rc::clone(&current);
        let running = Rc::clone(&running);
        let recovery = Rc::clone(&recovery);
        sim.host(site.name.clone(), move || {
            let site = Rc::clone(&current.borrow().sites[number]);
            let is_running = running.borrow().contains(&number);
            let recovery = Rc::clone(&recovery);
            async move {
                // A host without a node refuses connections. With a crashed host, calls would have no result.
                if !is_running {
                    return std::future::pending().await;
                }
                tokio::task::spawn_local(recover_metadata(Rc::clone(&site), recovery));
                site.run().await
            }
        });
    }
    let event = Rc::new(Cell::new(None));
    let trace = Rc::clone(trace);
    let setup = Setup {
        seed,
        nodes,
        procedure,
        hardship,
        store: store.clone(),
        event: Rc::clone(&event),
        recovery,
        trace: Rc::clone(&trace),
    };
    sim.client("clients", async move { Ok(Box::pin(run_scenario(setup)).await?) });
    let mut world = World { sim, sites, backup_store: None, trace, checks: Checks::default(), steps: 0 };
    let mut snapshots = None;
    while !world.step()? {
        let Some(event) = event.take() else { continue };
        let restarted = if event == Event::FirstNodeStops { 0..1 } else { 0..nodes };
        for site in &world.sites[restarted.clone()] {
            world.sim.crash(site.name.as_str());
            site.disk.crash();
        }
        match event {
            Event::FirstNodeStops => *running.borrow_mut() = 1..nodes,
            Event::OnlyFirstNodeReturns => {
                *running.borrow_mut() = 0..1;
                // The disks of the others are lost.
                world.sites.splice(1.., new_volumes().sites.into_iter().skip(1));
            }
            Event::SnapshotsAreTaken => snapshots = Some(new_volumes().filled_from(&current.borrow())?),
            Event::SnapshotsAreRestored => {
                let snapshots = snapshots.take().context("there are no snapshots")?;
                world.sites.clone_from(&snapshots.sites);
                current.replace(snapshots);
            }
        }
        if matches!(event, Event::OnlyFirstNodeReturns | Event::SnapshotsAreRestored) {
            // Terms and log indexes are used again.
            world.checks = Checks::default();
        }
        restarted.for_each(|node| world.restart(node));
    }
    Ok(())
}

/// Makes the call of an administrator on the node's machine, until it succeeds. Simulated nodes have no admin
/// socket.
async fn recover_metadata(site: Rc<Site>, request: Rc<RefCell<Option<RecoverMetadataRequest>>>) {
    let Some(call) = request.borrow().clone() else { return };
    loop {
        tokio::time::sleep(RECOVERY_INTERVAL).await;
        let Some(node) = site.node() else { continue };
        let operations = Operations::new(node, Protocol::Grpc).with_caller(Caller::System);
        match operations.admin(&operations.context(RECOVERY_TIMEOUT), call.clone()).await {
            Ok(_) => return drop(request.take()),
            Err(failure) => tracing::warn!(why = failure.message, "the metadata is not recovered yet"),
        }
    }
}

impl Volumes {
    fn filled_from(self, other: &Self) -> anyhow::Result<Self> {
        copy_folder(&other.folder, &self.folder)?;
        for (site, original) in self.sites.iter().zip(&other.sites) {
            site.disk.copy_from(&original.disk, &self.folder)?;
        }
        Ok(self)
    }
}

fn copy_folder(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let copy = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_folder(&entry.path(), &copy)?;
        } else {
            fs::copy(entry.path(), copy)?;
        }
    }
    Ok(())
}
