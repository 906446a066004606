//! The metadata leader's permission for a node with a damaged log to continue with a new id.

use control::meta_leader::MetaLeader;
use internal::SetNodeState;
use internal::meta_command::Command;
use meta::drain;
use placement::{NodeId, convert};
use proto::failure;
use proto::v1::{DamageReport, Failure, NodeState};

#[derive(Default)]
pub struct Replacements {
    /// Locked while a node gets the permission for a new id.
    turn: tokio::sync::Mutex<()>,
}

impl Replacements {
    /// Records the report of a node that cannot use its data. If `node` is to replace an old id, this drains
    /// the old one, or fails with the reason why it must wait.
    pub async fn handle_damaged_node(
        &self,
        meta: &MetaLeader,
        node: NodeId,
        replaces: Option<NodeId>,
        damage: DamageReport,
    ) -> Result<(), Failure> {
        meta.record_damage(replaces.unwrap_or(node), damage);
        let Some(old) = replaces else { return Ok(()) };
        let _turn = self.turn.lock().await;
        let state = meta.state().await?;
        // The response to an earlier request may have been lost.
        if state.map().nodes.contains_key(&node) {
            return Ok(());
        }
        drain::can_replace(&state, &meta.view().observed(), old).map_err(failure::rejected)?;
        if state.is_serving(old) {
            let node = convert::node_bytes(old);
            let state = NodeState::Draining.into();
            meta.propose(Command::SetNodeState(SetNodeState { node, state, presumed_dead: false })).await?;
        }
        Ok(())
    }
}
