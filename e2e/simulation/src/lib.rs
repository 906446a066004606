//! Deterministic simulation of a whole cluster in one thread and in simulated time: real nodes and
//! the real client, on a simulated network, disks and clocks. A seed determines all faults.
//!
//! ```text
//!   world              a run: the main loop                       start reading here
//!     ├─ site          a node that crashes and restarts           ─▶ server, storage-node
//!     │    └─ disk     keeps only synced data; state_disk can have a damaged file
//!     ├─ backup_store  the store of some clusters, in memory
//!     ├─ clients       workloads and administrative changes       ─▶ client, and the histories of e2e
//!     ├─ wire          connections of Redis, REST and text clients
//!     ├─ moments       the state of all partitions at one moment, as in a backup
//!     ├─ faults        the schedule, generated before the run
//!     ├─ damage        damaged and silently changed data, in some runs
//!     └─ checks        invariants that must always hold
//!   restores           another kind of run: backups, damage in the store, and lost clusters
//!   set_backs          a third kind: the metadata is set back, and continuous backup has gaps
//!   small_disks        a fourth kind: a follower catches up without room for a second copy
//!   bugs               known bugs that can be injected, to test the simulation
//! ```
//!
//! The same seed gives the same run, event for event. All sources of nondeterminism are removed:
//! real time (tokio's clock is paused), threads (there is only one), and the randomness and clocks
//! of the system (`entropy.c`).

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, anyhow};

pub use bugs::Bug;
use trace::Trace;

mod assertions;
mod backup_store;
mod block_cache;
mod bugs;
mod checks;
mod clients;
mod damage;
mod disk;
mod faults;
mod moments;
mod network;
mod panics;
mod restores;
mod set_backs;
mod site;
mod small_disks;
mod state_disk;
mod trace;
mod wire;
mod workload;
mod world;

/// A run fails if simulated time does not advance for this long. It only ends hangs.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// The result of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// The violated invariant or other error, if there is one.
    pub error: Option<String>,
    /// The trace.
    pub lines: Vec<String>,
    /// A checksum of all events, including those that are not in the trace.
    pub checksum: u64,
}

/// Runs a seed on a new thread. Returns an error if the run could not be started.
pub fn run(seed: u64, bug: Option<Bug>) -> anyhow::Result<Outcome> {
    run_on_thread(seed, move |folder, trace| world::run(seed, bug, folder, trace))
}

/// Runs a cluster without faults, in which a table becomes hot. Clients of an even seed read, the others
/// write.
pub fn run_hot_table(seed: u64) -> anyhow::Result<Outcome> {
    run_on_thread(seed, move |folder, trace| world::run_hot_table(seed, folder, trace))
}

/// Runs successive clusters with one backup store, and compares their restores with a model.
pub fn run_restores(seed: u64, bug: Option<Bug>) -> anyhow::Result<Outcome> {
    run_on_thread(seed, move |folder, trace| world::restores::run(seed, bug, folder, trace))
}

/// Runs a cluster whose metadata is set back, and compares restores from all its timelines with a model.
pub fn run_set_backs(seed: u64, bug: Option<Bug>) -> anyhow::Result<Outcome> {
    run_on_thread(seed, move |folder, trace| world::set_backs::run(seed, bug, folder, trace))
}

/// Runs a cluster whose disks are too small for two copies, with a follower that needs snapshots.
pub fn run_small_disks(seed: u64, bug: Option<Bug>) -> anyhow::Result<Outcome> {
    run_on_thread(seed, move |folder, trace| world::small_disks::run(seed, bug, folder, trace))
}

fn run_on_thread(
    seed: u64,
    run: impl FnOnce(&Path, &Rc<Trace>) -> anyhow::Result<()> + Send + 'static,
) -> anyhow::Result<Outcome> {
    e2e::limit::enforce();
    // Use memory if possible, because nodes sync the few files that they write there. The name of
    // the folder is random only on this thread.
    assertions::check()?;
    let memory = Path::new("/dev/shm");
    let folder = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
    let folder = folder.context("cannot create a folder for the nodes")?;
    let (running, ended) = mpsc::channel::<()>();
    let has_advanced = Arc::new(AtomicBool::new(false));
    let trace = Trace::new(Arc::clone(&has_advanced));
    let simulated = move || {
        let _running = running;
        panics::capture();
        let trace = Rc::new(trace);
        let wrong = run(folder.path(), &trace).err();
        let (lines, sum) = trace.end();
        Outcome { error: wrong.map(|wrong| format!("{wrong:#}")), lines, checksum: sum }
    };
    // `entropy.c` recognises a run by the name of its thread, and derives its seed from it.
    let thread = thread::Builder::new().name(seed.to_string()).spawn(simulated)?;
    while ended.recv_timeout(STALL_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
        if !has_advanced.swap(false, Ordering::Relaxed) {
            let error = Some("simulated time stands still: a task does not yield".to_owned());
            return Ok(Outcome { error, lines: Vec::new(), checksum: 0 });
        }
    }
    thread.join().map_err(|_| anyhow!("the simulation itself panicked"))
}
