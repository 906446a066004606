//! Builds the indexes of the partitions whose leader is on this node.

use std::sync::Arc;
use std::time::Duration;

use crate::raft::Groups;
use crate::seams::clock;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum pause after a step.
const MIN_PAUSE: Duration = Duration::from_millis(1);

/// Builds indexes step by step, and never returns. After each step it pauses for as long as the
/// step took, so a build uses at most half of the node's capacity. The progress is in the
/// partition's state, so a new leader continues the build.
pub async fn build(groups: Arc<Groups>) {
    loop {
        let building = groups.matching(|group| group.applied().building().is_some());
        let mut made_progress = false;
        for group in building.into_iter().filter(|group| group.is_leader()) {
            let began = clock::now();
            // A group without a majority would block the other builds forever. Steps can be
            // repeated safely.
            match tokio::time::timeout(STEP_TIMEOUT, group.build_index()).await {
                Ok(Ok(())) => made_progress = true,
                Ok(Err(error)) => {
                    tracing::debug!(partition = %group.group, %error, "a step of an index build failed");
                }
                Err(_) => tracing::debug!(partition = %group.group, "a step of an index build timed out"),
            }
            tokio::time::sleep(began.elapsed().max(MIN_PAUSE)).await;
        }
        if !made_progress {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
