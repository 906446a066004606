//! The simulated outside world, for a whole cluster that runs on one thread.
//!
//! A simulation pauses tokio's clock. It passes each node its wall clock and databases
//! ([`instance::Environment`]). Everything else is used from many places and is the same for
//! all simulated nodes, so it is stored per thread. A real node never sets it.

use std::cell::{Cell, OnceCell, RefCell};
use std::time::Duration;

use futures::future::BoxFuture;

use super::network::ConnectResult;
use super::{clock, random};

/// A read from a simulated disk takes up to this long, which is enough for several writes.
const MAX_DISK_READ_MS: u64 = 30;

/// How simulated nodes connect to each other.
#[derive(Clone, Copy)]
pub struct Network {
    /// Opens a plain connection to `host:port`.
    pub open: fn(String) -> BoxFuture<'static, ConnectResult>,
}

thread_local! {
    static NETWORK: OnceCell<Network> = const { OnceCell::new() };
    static NODE_SPEED: Cell<u64> = const { Cell::new(0) };
    static HAS_BACKUP_BACKLOG: Cell<bool> = const { Cell::new(false) };
    static BLOCKING_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static STOPS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Makes all nodes on this thread simulated and seeds their random numbers. Blocking work runs on
/// the calling thread, so each run has one order of events.
pub fn begin(seed: u64, network: Network) {
    random::seed(seed);
    NETWORK.with(|own| {
        // A thread belongs to one simulation. A second call keeps the network of the first.
        let _ = own.set(network);
    });
}

/// Takes the reasons for which nodes had to stop since the last call. A real process would have
/// aborted. Here only the task that found the problem has ended, and the caller must stop the rest
/// of the node.
pub fn take_stops() -> Vec<String> {
    STOPS.take()
}

/// The processor time of this thread, without the blocking work that real nodes keep off their worker threads.
pub fn worker_time() -> Duration {
    clock::real_processor_time().saturating_sub(BLOCKING_TIME.get())
}

/// Runs blocking work on this thread.
pub(super) fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    let before = worker_time();
    let output = work();
    BLOCKING_TIME.set(clock::real_processor_time().saturating_sub(before));
    output
}

/// Lets the time of a read pass. A real node has waited already.
pub(super) async fn wait_for_disk() {
    if is_active() {
        tokio::time::sleep(Duration::from_millis(random::between(1, MAX_DISK_READ_MS))).await;
    }
}

/// Sets the number of operations per second with which a simulated node is fully loaded. By default,
/// the processor time of simulated nodes is unknown.
pub fn set_node_speed(operations_per_second: u64) {
    NODE_SPEED.set(operations_per_second);
}

/// Begins or ends a fault in which some increments of continuous backup reach their time limit.
pub fn set_backup_backlog(has_backlog: bool) {
    HAS_BACKUP_BACKLOG.set(has_backlog);
}

/// Always false on a real node.
pub fn has_backup_backlog() -> bool {
    HAS_BACKUP_BACKLOG.get()
}

/// The speed of simulated nodes; 0: it is unknown. None: this is a real node.
pub(crate) fn node_speed() -> Option<u64> {
    is_active().then(|| NODE_SPEED.get())
}

/// Brings about a condition at random that simulated nodes would not meet. Always false on a real node.
pub fn happens_once_in(calls: u64) -> bool {
    is_active() && random::between(1, calls) == 1
}

/// Runs assertions that are too costly for a real node, or that need all tasks on one thread.
pub fn check(assertions: impl FnOnce()) {
    if is_active() {
        assertions();
    }
}

pub(super) fn note_stop(why: String) {
    STOPS.with_borrow_mut(|stops| stops.push(why));
}

/// The simulated network, if this thread belongs to a simulation.
pub(super) fn network() -> Option<Network> {
    NETWORK.with(|network| network.get().copied())
}

/// Whether this thread belongs to a simulation.
pub fn is_active() -> bool {
    network().is_some()
}
