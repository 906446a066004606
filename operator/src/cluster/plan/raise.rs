//! Raises the cluster version once all nodes support a newer one.
//!
//! The cluster version can never be lowered, so this is the last step. It waits until all nodes are
//! reachable, because a node with an older release could not rejoin afterwards.

use crate::cluster::intent::Intent;
use crate::cluster::observed::ObservedCluster;

use super::Step;

pub(super) fn raise(intent: &Intent, observed: &ObservedCluster) -> Option<Step> {
    let view = observed.data.known().filter(|_| intent.raises_version)?;
    if view.nodes.values().any(|node| !node.alive) {
        return None;
    }
    let from = view.cluster_version;
    let to = view.nodes.values().map(|node| node.supports_version).min()?;
    (from < to).then_some(Step::RaiseVersion { from, to })
}
