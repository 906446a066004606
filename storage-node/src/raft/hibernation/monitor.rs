//! Tasks that watch all replicas of a node: periodic hibernation checks, and the end of the
//! replication backoff.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, StreamExt};
use tokio::sync::watch;

use super::MANY_AWAKE_REPLICAS;
use crate::raft::{Group, Groups};

/// How often each replica is checked. The loss of a leader is noticed later by this time.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const MAX_CONCURRENT_CHECKS: usize = 32;
/// Each check starts this many deferred timers even on a busy node, where other groups may never hibernate.
const MIN_TIMER_STARTS: usize = 2;

/// Lets idle groups hibernate, and wakes groups whose leader is gone. Runs until it is dropped.
pub async fn run(groups: Arc<Groups>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let due = groups.matching(|group| group.hibernation().needs_check());
        let awake = due.iter().filter(|group| !group.hibernation().is_hibernating()).count();
        start_deferred_timers(&due, awake);
        stream::iter(&due)
            .for_each_concurrent(MAX_CONCURRENT_CHECKS, |group| group.hibernation().tick(awake))
            .await;
    }
}

/// Starts as many deferred timers as the node has room for. `awake` includes their replicas.
fn start_deferred_timers(all: &[Arc<Group>], awake: usize) {
    let mut deferred: Vec<_> = all.iter().filter(|group| group.hibernation().is_deferred()).collect();
    // All nodes use the same order, so that they work on the same groups.
    deferred.sort_unstable_by_key(|group| group.group);
    let room = (MANY_AWAKE_REPLICAS + deferred.len()).saturating_sub(awake).max(MIN_TIMER_STARTS);
    deferred.into_iter().take(room).for_each(|group| group.hibernation().touch());
}

/// Resumes the replication of these groups whenever a node responds again. Until then, Raft does
/// not try to reach the replicas there. Runs until it is dropped.
pub async fn resume_replication(mut recoveries: watch::Receiver<()>, groups: impl Fn() -> Vec<Arc<Group>>) {
    while recoveries.changed().await.is_ok() {
        let all = groups();
        stream::iter(&all)
            .for_each_concurrent(MAX_CONCURRENT_CHECKS, |group| group.resume_replication())
            .await;
    }
}
