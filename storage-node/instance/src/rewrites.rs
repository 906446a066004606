//! Work that reads all items of a partition whose leader is on this node: index builds, and moves to another layout.

use std::sync::Arc;
use std::time::Duration;

use meta::MapCache;
use raft::Group;
use router::Router;
use runtime::seams::clock;
use state_machine::partition::ItemOrder;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum pause after a step.
const MIN_PAUSE: Duration = Duration::from_millis(1);

#[derive(Debug, Clone, Copy)]
enum Step {
    Reorder(ItemOrder),
    BuildIndex,
}

/// Proposes step after step, and never returns. After each step it pauses for as long as the
/// step took, so it uses at most half of the node's capacity. The progress is in the
/// partition's state, so a new leader continues.
pub(crate) async fn run(router: Arc<Router>) {
    loop {
        let map = router.map();
        let mut made_progress = false;
        for group in router.groups().matching(|group| next_step(group, &map).is_some()) {
            let Some(step) = next_step(&group, &map).filter(|step| may_propose(&router, &group, *step))
            else {
                continue;
            };
            let began = clock::now();
            let proposal = async {
                match step {
                    Step::Reorder(order) => group.reorder(order).await,
                    Step::BuildIndex => group.build_index().await,
                }
            };
            // A group without a majority would block the others forever. Steps can be repeated safely.
            match tokio::time::timeout(STEP_TIMEOUT, proposal).await {
                Ok(Ok(())) => made_progress = true,
                Ok(Err(error)) => tracing::debug!(partition = %group.group, ?step, %error, "a step failed"),
                Err(_) => tracing::debug!(partition = %group.group, ?step, "a step timed out"),
            }
            tokio::time::sleep(began.elapsed().max(MIN_PAUSE)).await;
        }
        if !made_progress {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn next_step(group: &Group, map: &MapCache) -> Option<Step> {
    let owned = group.applied().descriptor()?;
    let order = owned.has_all_buckets().then(|| map.item_order(owned.table)).flatten();
    match order.filter(|order| !owned.layout.is(*order)) {
        Some(order) => Some(Step::Reorder(order)),
        None => group.applied().building().filter(|_| !owned.layout.is_moving()).map(|_| Step::BuildIndex),
    }
}

/// Both need space. A moved item takes it twice, until a compaction has removed the old record.
fn may_propose(router: &Router, group: &Group, step: Step) -> bool {
    let keeps_up = matches!(step, Step::BuildIndex) || group.engine().max_write_rate().is_none();
    group.is_leader() && keeps_up && router.full_disk(group).is_none()
}
