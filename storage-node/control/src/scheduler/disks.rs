//! Full and failing disks, and the old ids of nodes that continue with a new one.

use std::time::Duration;

use internal::meta_command::Command;
use internal::{SetNodeState, StartMoves};
use meta::{MetaState, disks, drain};
use placement::NodeId;
use proto::v1::NodeState;
use runtime::seams::clock;

use super::Scheduler;
use crate::meta_leader::{ALIVE_TIMEOUT, ClusterView};

/// The time after a move until its node has freed the space, and has reported that.
const EVICTION_PAUSE: Duration = Duration::from_secs(5);

impl Scheduler {
    /// Moves replicas off full disks, drains a node with a failing one, and removes replaced nodes.
    pub(super) async fn relieve_disks(&mut self, state: &MetaState, view: &ClusterView) {
        for node in drain::replaced_nodes(state, &view.silent_for(state, ALIVE_TIMEOUT)) {
            tracing::info!(node = state.name_of(node), "removing a drained node that a new one has replaced");
            self.set_node_state(node, NodeState::Removed).await;
        }
        // A new metadata leader may not know yet that a second node reports errors.
        let mut serving = state.serving_nodes();
        let alive = view.alive();
        let gone = view.silent_for(state, ALIVE_TIMEOUT);
        if !serving.all(|node| alive.contains(&node) || gone.contains(&node)) {
            return;
        }
        if let Some(node) = disks::failing_node_to_drain(state, &view.observed()) {
            tracing::warn!(node = state.name_of(node), "draining a node whose disk is failing");
            self.set_node_state(node, NodeState::Draining).await;
        }
        let is_paused = self.last_eviction.is_some_and(|last| last.elapsed() < EVICTION_PAUSE);
        if disks::is_evicting(state, &view.observed()) {
            self.last_eviction = Some(clock::now());
        } else if let Some(order) = disks::next_eviction(state, &view.observed()).filter(|_| !is_paused) {
            tracing::warn!(%order, "moving a replica off a disk that is getting full");
            self.last_eviction = Some(clock::now());
            self.propose(Command::StartMoves(StartMoves {
                moves: vec![(&order).into()],
                expected_revision: 0,
            }))
            .await;
        }
    }

    pub(super) async fn set_node_state(&self, node: NodeId, state: NodeState) {
        let node = placement::convert::node_bytes(node);
        self.propose(Command::SetNodeState(SetNodeState { node, state: state.into(), presumed_dead: false }))
            .await;
    }
}
