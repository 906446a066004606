//! Transfers the leaderships of this node to other nodes.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use placement::{NodeId, PartitionId};
use runtime::seams::clock;
use tokio::time::Instant;

use super::Groups;
use crate::group::Group;

/// The time after which leadership transfers are given up if none succeeds.
const TRANSFER_STALL_TIMEOUT: Duration = Duration::from_secs(1);

impl Groups {
    /// Transfers all leaderships to other nodes. Returns when this is done, when it makes no
    /// progress, or after the timeout. The result is the number of transferred and of remaining
    /// leaderships.
    pub async fn hand_over_all(&self, excluded: &HashSet<NodeId>, timeout: Duration) -> (usize, usize) {
        self.hand_over(|_| true, excluded, timeout).await
    }

    /// Like [`Self::hand_over_all`], for some groups.
    pub async fn hand_over(
        &self,
        is_selected: impl Fn(&Group) -> bool,
        excluded: &HashSet<NodeId>,
        timeout: Duration,
    ) -> (usize, usize) {
        let deadline = clock::now() + timeout;
        let leading = || {
            self.all().into_iter().filter(|group| group.is_leader() && is_selected(group)).collect::<Vec<_>>()
        };
        let before = leading();
        let mut fewest = before.len();
        let mut last_progress = clock::now();
        let mut requested: HashMap<PartitionId, Instant> = HashMap::new();
        loop {
            let left = leading();
            // Nodes that shut down at the same time may transfer the same groups to each other.
            if left.len() < fewest {
                fewest = left.len();
                last_progress = clock::now();
            }
            let excluded = excluded.iter().copied().chain(self.unreachable()).collect();
            let mut continues = last_progress.elapsed() < TRANSFER_STALL_TIMEOUT;
            for group in &left {
                let again =
                    requested.get(&group.group).is_none_or(|at| at.elapsed() > Duration::from_millis(500));
                if again && group.hand_over(&excluded).await.unwrap_or(false) {
                    requested.insert(group.group, clock::now());
                }
            }
            continues &= left.iter().any(|group| requested.contains_key(&group.group));
            if left.is_empty() || !continues || clock::now() >= deadline {
                return (before.len().saturating_sub(left.len()), left.len());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// The other nodes that do not respond.
    fn unreachable(&self) -> Vec<NodeId> {
        let peers = &self.parts.peers;
        let within = self.parts.timing.election_timeout_max;
        let silent = |node: &NodeId| !peers.liveness().is_alive(*node, within);
        peers.known().iter().map(|peer| peer.node()).filter(silent).collect()
    }
}
