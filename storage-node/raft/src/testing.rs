//! Replicas in one process, for the tests of this crate and of those above it. No program links them.

#![expect(clippy::unwrap_used, clippy::missing_panics_doc, reason = "only tests call this")]

pub mod cluster;
pub mod host;
pub mod replica_node;

use std::time::Duration;

use peer_network::testing::simulated;
use runtime::seams::clock;

use crate::group::HistoryLimits;

/// The limit of a step in simulated time.
pub const DEADLINE: Duration = Duration::from_secs(30);
pub const HISTORY_LIMITS: HistoryLimits = HistoryLimits { unsaved_bytes: 0, implicit_bytes: u64::MAX };

/// The timeout of a step. In real time, it only ends hangs.
pub(crate) fn step_timeout() -> Duration {
    if simulated::is_active() { DEADLINE } else { Duration::from_mins(4) }
}

/// Waits until a condition holds.
pub async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = clock::now() + step_timeout();
    while !holds() {
        assert!(clock::now() < deadline, "{what} within {:?}", step_timeout());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
