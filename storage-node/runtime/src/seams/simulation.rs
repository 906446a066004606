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

/// A safety rule that a simulation can disable, to check that it finds the resulting bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// A restarted follower is bound by the lease of its last leader.
    RestartedFollowersKeepLease,
    /// A Redis connection does not continue in its old table after a transient failure of SELECT.
    FailedSelectClosesConnection,
    /// No Redis command runs behind one that had a transient failure or an unknown outcome.
    PipelinesEndAtFailure,
    /// No attempt begins for a client that has left.
    AttemptsNeedTheirClient,
    /// A node compares its clock with those of other nodes.
    ClocksAreCompared,
    /// A leader's lease is no longer than the time that its followers report.
    FollowersLimitLease,
    /// A restore to a time leaves out later changes.
    RestoresEndAtTheirTime,
    /// A restore without a time includes the changes since the backup.
    RestoresIncludeChanges,
    /// A restore fails if several tables had its name.
    AmbiguousRestoresFail,
    /// An increment that reaches its time limit still saves the rest of its last entry.
    IncrementsEndBetweenEntries,
    /// A new backup does not refer to a damaged file.
    DamagedFilesAreSavedAgain,
    /// Backups tell the tables and changes from before and after a set-back of the metadata apart.
    TimelinesAreSeparate,
    /// A mark is confirmed only if the saved changes reach it without a gap.
    MarksAreRestorable,
    /// The copy for a damaged replica has all entries that were purged from its log.
    CopiesReachTheLog,
    /// A replica that is known to be damaged is not copied.
    CopiesAreFromHealthyReplicas,
    /// A replica that is empty or far behind serves no stale reads and no watches.
    LaggingReplicasServeNoReads,
    /// A replica deletes its old state if its snapshot does not fit beside it.
    OldStatesMakeRoom,
    /// The digests that a scrub compares are of the same entry.
    DigestsAreOfOneEntry,
    /// The effects of writes are applied only to the state that the leader has read.
    EffectsNeedTheirBase,
    /// The responses to writes are stored with their effects, so that a retry is recognised.
    EffectsStoreResponses,
}

thread_local! {
    static NETWORK: OnceCell<Network> = const { OnceCell::new() };
    static DISABLED_RULE: Cell<Option<Rule>> = const { Cell::new(None) };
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

/// Disables one rule for the nodes on this thread, or enables all rules.
pub fn disable_rule(rule: Option<Rule>) {
    DISABLED_RULE.set(rule);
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

/// Whether a rule is enabled. Only a simulation can disable one.
pub fn is_enabled(rule: Rule) -> bool {
    DISABLED_RULE.get() != Some(rule)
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
