//! The fence against nodes that were removed from the cluster.
//!
//! After a recovery without a majority, the lost nodes may return with their old replicas. These
//! could elect a leader with a higher term, and overwrite what was written since. So this node
//! accepts no Raft messages and snapshots from them, also before it has a partition map. Forwarded
//! operations are accepted: a removed node finishes those of its clients before it exits.

use std::collections::BTreeSet;

use parking_lot::RwLock;
use placement::{NodeId, Revision};

/// The removed nodes. They are stored in the data folder before they are added here.
#[derive(Debug, Default)]
pub struct RemovedNodes {
    state: RwLock<State>,
}

#[derive(Debug, Default)]
struct State {
    nodes: BTreeSet<NodeId>,
    revision: Revision,
}

impl RemovedNodes {
    /// Adds nodes. They are never removed again, because node ids are never reused.
    pub fn add(&self, nodes: impl IntoIterator<Item = NodeId>) {
        self.state.write().nodes.extend(nodes);
    }

    /// Adds all nodes that the partition map lists as removed at this revision.
    pub fn add_from_map(&self, nodes: impl IntoIterator<Item = NodeId>, revision: Revision) {
        let mut state = self.state.write();
        state.nodes.extend(nodes);
        state.revision = state.revision.max(revision);
    }

    /// Whether a node was removed.
    pub fn contains(&self, node: NodeId) -> bool {
        self.state.read().nodes.contains(&node)
    }

    /// The last revision of the partition map whose removed nodes are all included.
    pub fn revision(&self) -> Revision {
        self.state.read().revision
    }
}
