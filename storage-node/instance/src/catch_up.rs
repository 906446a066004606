//! A node is not ready until its replicas have caught up after its start.
//!
//! Later lag does not make it unready: other replicas serve in place of one that is far behind. In an overload, all
//! clients would otherwise move to the nodes that still keep up.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use meta::MapCache;
use placement::{Partition, Revision, Role};
use raft::groups::StopCause;
use raft::{Freshness, Group};
use runtime::seams::clock;

use super::Member;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a node waits for the leaders of its partitions. A partition without one has nothing to catch up with.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(30);
/// How long it waits for replicas that are far behind. This is well below the default time after which the operator
/// rolls an update back. The operator restarts no further node that a majority needs until they have caught up.
const LAG_TIMEOUT: Duration = Duration::from_secs(120);

impl Member {
    pub(super) async fn catch_up(self: Arc<Self>) {
        let began = clock::now();
        let mut done = HashSet::new();
        loop {
            let map = self.router.map();
            let leads = !self.groups.matching(Group::is_leader).is_empty();
            let mut waits = map.revision() == Revision(0);
            for (partition, replica) in map.replicas_on(self.node) {
                if replica.role != Role::Voter || done.contains(&partition.id) {
                    continue;
                }
                let Some(freshness) = self.freshness_of(&map, partition) else { continue };
                if freshness == Freshness::Current {
                    done.insert(partition.id);
                }
                waits |= is_awaited(freshness, leads, began.elapsed());
            }
            if !waits {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.caught_up.store(true, Ordering::Release);
    }

    /// None for a replica that waits for a repair or a restore.
    fn freshness_of(&self, map: &MapCache, partition: &Partition) -> Option<Freshness> {
        if map.restore(partition.table).is_some() {
            return None;
        }
        if let Some(group) = self.groups.get(partition.id) {
            return Some(group.freshness());
        }
        // The replica has given up its old state, or waits for the buckets of one that is behind.
        let mut stopped = self.groups.damaged().into_iter();
        let is_damaged =
            stopped.any(|stopped| stopped.group == partition.id && stopped.cause == StopCause::Damage);
        (!is_damaged).then_some(Freshness::Behind)
    }
}

/// A replica is only behind if it has a leader, and a node with a leader does not wait for such replicas. So lag never
/// keeps all nodes from being ready.
fn is_awaited(freshness: Freshness, leads: bool, waited: Duration) -> bool {
    match freshness {
        Freshness::Current => false,
        Freshness::Unconfirmed | Freshness::Empty => waited < LEADERLESS_TIMEOUT,
        Freshness::Behind => !leads && waited < LAG_TIMEOUT,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_delays_the_readiness_only_of_nodes_without_leaders_and_only_for_a_time() {
        assert!(is_awaited(Freshness::Behind, false, LEADERLESS_TIMEOUT));
        assert!(!is_awaited(Freshness::Behind, true, Duration::ZERO));
        assert!(!is_awaited(Freshness::Behind, false, LAG_TIMEOUT));
        assert!(is_awaited(Freshness::Unconfirmed, true, Duration::ZERO));
        assert!(!is_awaited(Freshness::Unconfirmed, false, LEADERLESS_TIMEOUT));
    }
}
