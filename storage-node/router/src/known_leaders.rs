//! The leaders of partitions, as far as this node knows.

use placement::{Leaders, NodeId, PartitionId};

use super::operations::Router;

/// How many more known leaders than partitions on the map may be stored.
const MAX_EXTRA_LEADER_HINTS: usize = 256;

impl Router {
    /// Stores the leader of a partition without a replica on this node.
    pub fn note_leader(&self, partition: PartitionId, leader: NodeId) {
        let map = self.map();
        let mut hints = self.leader_hints.lock();
        hints.insert(partition, leader);
        // Hints for partitions that are not on the map may be newer than the map. Most of them
        // belong to dropped tables, so they are removed once there are too many.
        if hints.len() > map.map().partitions.len() + MAX_EXTRA_LEADER_HINTS {
            hints.retain(|partition, _| map.partition(*partition).is_some());
        }
    }

    /// The leader of a partition, as far as this node knows.
    pub(super) fn known_leader(&self, partition: PartitionId) -> Option<NodeId> {
        let known = self.parts.groups.get(partition).and_then(|group| group.leader());
        known.or_else(|| self.leader_hints.lock().get(&partition).copied())
    }

    /// The leader of a partition, as far as this node knows. This node only if it is certain to
    /// lead.
    pub fn leader_of(&self, partition: PartitionId) -> Option<NodeId> {
        if self.parts.groups.get(partition).is_some_and(|group| group.is_leader()) {
            return Some(self.parts.node);
        }
        self.known_leader(partition).filter(|node| *node != self.parts.node)
    }

    /// All leaders that this node knows.
    pub fn leaders(&self) -> Leaders {
        let mut leaders: Leaders = self.leader_hints.lock().iter().map(|(id, node)| (*id, *node)).collect();
        leaders
            .extend(self.parts.groups.all().iter().filter_map(|group| Some((group.group, group.leader()?))));
        leaders
    }
}
