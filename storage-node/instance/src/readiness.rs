//! Whether this node can serve clients. [`meta::isolation`] decides whether it is cut off.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use meta::isolation::{self, Isolation};
use placement::{NodeState, Revision};

use super::{LEADER_TRANSFER_TIMEOUT, Member, Node};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Why clients should use other nodes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotReady {
    #[error("this node is shutting down")]
    ShuttingDown,
    /// The node has not joined a cluster, or cannot use its data.
    #[error("{0}")]
    NoMember(String),
    #[error("the cluster has removed this node")]
    Removed,
    #[error(transparent)]
    CutOff(#[from] Isolation),
    #[error("this node's replicas are catching up")]
    CatchingUp,
}

impl Node {
    /// Succeeds if the node can serve clients now.
    pub fn ready(&self) -> Result<(), NotReady> {
        if self.leaving.is_cancelled() {
            return Err(NotReady::ShuttingDown);
        }
        self.member().map_err(|failure| NotReady::NoMember(failure.message))?.ready()
    }
}

impl Member {
    /// Succeeds if the node belongs to the cluster, is not cut off, and has caught up since its start.
    pub fn ready(&self) -> Result<(), NotReady> {
        let map = self.router.map();
        if map.map().nodes.get(&self.node).is_some_and(|node| node.state == NodeState::Removed) {
            return Err(NotReady::Removed);
        }
        if map.revision() == Revision(0) {
            return Err(Isolation::NoMap.into());
        }
        let reachability = self.router.peers().reachability();
        isolation::check(map.map(), map.meta(), &reachability.unreachable(), &reachability.one_way())?;
        if self.caught_up.load(Ordering::Acquire) { Ok(()) } else { Err(NotReady::CatchingUp) }
    }

    /// Transfers the leaderships while the other nodes cannot connect to this one. They cannot forward
    /// requests to it then. But they still get its heartbeats, so they start no election.
    pub(super) async fn hand_over_while_blocked(self: Arc<Self>) {
        loop {
            if self.ready() == Err(Isolation::PeerPortBlocked.into()) {
                self.groups.hand_over_all(&HashSet::new(), LEADER_TRANSFER_TIMEOUT).await;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}
