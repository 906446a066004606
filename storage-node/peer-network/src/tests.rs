//! Tests with several nodes in one process, over real connections.

mod exchange;
mod heartbeats;
mod memory;
mod replicas;
mod restart;
mod snapshot;

use std::time::Duration;

use raft_log::type_config::LogId;
use runtime::seams::clock;

use super::leader_lease::AppliedUpTo;

/// Longer than any step takes on a busy machine.
const DEADLINE: Duration = Duration::from_mins(4);

/// For a leader that has applied all committed entries.
fn all_applied() -> AppliedUpTo {
    Box::new(|| Some(LogId::new_term_index(u64::MAX, u64::MAX)))
}

/// Waits until a condition holds.
async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = clock::now() + DEADLINE;
    while !holds() {
        assert!(clock::now() < deadline, "{what} within {DEADLINE:?}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
