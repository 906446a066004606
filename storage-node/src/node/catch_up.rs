//! A node is not ready until its replicas have caught up after its start.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use placement::PartitionId;
use tokio::time::Instant;

use super::Member;
use crate::raft::Group;
use crate::seams::clock;

/// After its start, a node waits this long for the leaders of all its partitions.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(30);
/// Any election with a reachable majority ends within this time.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);

impl Member {
    pub(super) async fn catch_up(self: Arc<Self>) {
        let wait_until = clock::now() + LEADERLESS_TIMEOUT;
        let mut done: HashSet<PartitionId> = HashSet::new();
        loop {
            let left: Vec<_> =
                self.groups.all().into_iter().filter(|group| !done.contains(&group.group)).collect();
            if left.is_empty() {
                break;
            }
            let all = left.iter().map(|group| async {
                // The group may be destroyed in the meantime.
                tokio::select! {
                    _ = group.wait_until_caught_up() => {}
                    () = self.wait_until_destroyed(group.group) => {}
                    () = self.wait_until_leaderless(group, wait_until) => {
                        tracing::warn!(partition = %group.group, "a partition has no leader: this node does not wait for it any longer");
                    }
                }
                group.group
            });
            done.extend(futures::future::join_all(all).await);
        }
        self.caught_up.store(true, Ordering::Release);
    }

    /// Returns when a group has had no confirmed leader for too long. It has nothing to catch up
    /// with then, and must not keep this node from serving other partitions.
    async fn wait_until_leaderless(&self, group: &Group, wait_until: Instant) {
        tokio::time::sleep_until(wait_until).await;
        let mut since = clock::now();
        let mut confirmed = clock::now();
        while since.elapsed() < ELECTION_TIMEOUT {
            tokio::time::sleep(Duration::from_millis(500)).await;
            let Some(leader) = group.leader().filter(|_| group.is_connected()) else { continue };
            // A leader without a majority still sends messages to the remaining replicas, but
            // commits nothing. Only that node itself can tell.
            if confirmed.elapsed() > LEADERLESS_TIMEOUT {
                if self
                    .meta_client
                    .report_of(leader, group.group)
                    .await
                    .is_some_and(|report| !report.is_leader)
                {
                    continue;
                }
                confirmed = clock::now();
            }
            since = clock::now();
        }
    }

    async fn wait_until_destroyed(&self, group: PartitionId) {
        while self.groups.get(group).is_some() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}
