//! Tasks that watch all replicas of a node: periodic hibernation checks, and the end of the
//! replication backoff.

use std::collections::BTreeSet;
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
/// Catch-ups take only a part of the room at a time. Leaders on other nodes wake followers here too.
const CATCH_UP_DIVISOR: usize = 4;

/// Lets idle groups hibernate, and wakes groups whose leader is gone. Runs until it is dropped.
pub async fn run(groups: Arc<Groups>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let mut due = groups.matching(|group| group.hibernation().needs_check());
        let awake = due.iter().filter(|group| !group.hibernation().is_hibernating()).count();
        start_deferred_timers(&due, awake);
        // Like deferred replicas, the postponed ones make the others hibernate sooner.
        let awake = awake + postpone_catch_ups(&mut due, awake);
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

/// Removes the leaders for whose catch-up the node has no room yet, and returns their number. Hundreds of
/// groups that wake at once can overload a node. Late heartbeats then cause elections, which keep them awake.
fn postpone_catch_ups(due: &mut Vec<Arc<Group>>, awake: usize) -> usize {
    let waiting = due.iter().filter(|group| group.hibernation().must_catch_up());
    let waiting: BTreeSet<_> = waiting.map(|group| group.group).collect();
    let room = MANY_AWAKE_REPLICAS.saturating_sub(awake) / CATCH_UP_DIVISOR;
    // The node that has returned starts its timers in the same order.
    let postponed: BTreeSet<_> = waiting.into_iter().skip(room).collect();
    due.retain(|group| !postponed.contains(&group.group));
    postponed.len()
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
