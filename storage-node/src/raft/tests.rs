//! Tests of replicas with their logs, states and connections, in one process.
//!
//! They run in simulated time. A test that must block a thread uses a runtime with several threads, and
//! then has real time and TCP.

mod access;
mod catching_up;
mod crash;
mod holding;
pub(crate) mod host;
mod lifecycle;
mod machine;
mod merging;
mod moving;
mod recovery;
pub(crate) mod replica_node;
pub(crate) mod restoring;
mod splitting;
mod stale;
mod start;
mod suite;
mod timers;
mod writes;

use std::time::Duration;

use crate::raft::group::HistoryLimits;
use crate::raft::network::tests::simulated;
use crate::seams::clock;

/// The limit of a step in simulated time.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);
const HISTORY_LIMITS: HistoryLimits = HistoryLimits { unsaved_bytes: 0, implicit_bytes: u64::MAX };

/// The timeout of a step. In real time, it only ends hangs.
fn step_timeout() -> Duration {
    if simulated::is_active() { DEADLINE } else { Duration::from_mins(4) }
}

/// Waits until a condition holds.
pub(crate) async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = clock::now() + step_timeout();
    while !holds() {
        assert!(clock::now() < deadline, "{what} within {:?}", step_timeout());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
