//! Nodes: registration and lifecycle.
//!
//! ```text
//!   Serving ──▶ Draining ──▶ Drained ──▶ Removed
//!      ▲            │            │
//!      └────────────┴────────────┘   cancellable until it is removed, or a new node has its name
//! ```
//!
//! A node becomes Drained only when it has no replicas, and Removed only after that. A node that is
//! presumed dead and has no replicas can be removed in any state. Only a [recovery](super::recovery)
//! removes nodes that still have replicas. The records of removed nodes are kept, so that their ids
//! are never reused.

use internal::meta_result::Outcome;
use internal::{RegisterNode, SetNodeState};
use placement::{Move, Node, NodeId, NodeState, convert};
use proto::v1::cluster_event::Kind;
use proto::v1::{NodeEntry, NodeState as NodeStateMessage};

use super::records::RecordKey;
use super::rejection::Rejection;
use super::state::{CommandOutcome, MetaState, NodeDetails};

/// The maximum length of a name, zone, host or address.
const MAX_TEXT_BYTES: usize = 253;

impl MetaState {
    pub(super) fn register_node(&mut self, register: RegisterNode) -> Result<CommandOutcome, Rejection> {
        let entry = register.node.unwrap_or_default();
        let node = self.check_registration(&entry)?;
        let same = self.map.nodes.get(&node.id) == Some(&node)
            && self.nodes.get(&node.id) == Some(&NodeDetails::of(&entry));
        let id = node.id;
        if !same {
            self.release_name(&node);
            if !self.map.nodes.contains_key(&id) {
                let message = format!("{} has joined the cluster", node.name);
                self.count_event(Kind::Node, &node.name, message);
            }
            self.put_node(node, &entry);
        }
        let known = self.node_entry(id).ok_or(Rejection::UnknownNode(id))?;
        Ok(CommandOutcome { outcome: Outcome::Node(known), already: same })
    }

    /// A node that is being drained or removed loses its name to a new node with the same name.
    /// This happens when a pod has lost its data: it comes back as a new node, and the replicas of
    /// the old one cannot be moved before the new one has joined.
    fn release_name(&mut self, newcomer: &Node) {
        let Some(holder) = self.find_name_holder(&newcomer.name, newcomer.id) else { return };
        if let Some(node) = self.map.nodes.get_mut(&holder) {
            node.name = released_name(&newcomer.name, holder);
        }
        self.mark_changed(RecordKey::Node(holder));
    }

    /// Another node with this name.
    fn find_name_holder(&self, name: &str, but: NodeId) -> Option<NodeId> {
        let mut others = self.map.nodes.values().filter(|node| node.id != but);
        others.find(|node| node.state != NodeState::Removed && node.name == name).map(|node| node.id)
    }

    /// The node that an entry describes, in its current or initial state.
    pub(super) fn check_registration(&self, entry: &NodeEntry) -> Result<Node, Rejection> {
        let id = convert::node_id(&entry.node)?;
        let known = self.map.nodes.get(&id);
        let state = known.map_or(NodeState::Serving, |node| node.state);
        if state == NodeState::Removed {
            return Err(Rejection::NodeRemoved(id));
        }
        let addresses = entry.addresses.clone().unwrap_or_default();
        let texts =
            [&entry.name, &entry.zone, &entry.host, &addresses.grpc, &addresses.peer, &addresses.http];
        if texts.iter().any(|text| text.len() > MAX_TEXT_BYTES) {
            return Err(Rejection::Invalid(format!(
                "the name, zone, host and addresses of a node are limited to {MAX_TEXT_BYTES} bytes each"
            )));
        }
        if entry.name.is_empty() || entry.name.parse::<NodeId>().is_ok() {
            return Err(Rejection::Invalid("a node needs a name that is not a UUID".to_owned()));
        }
        if addresses.grpc.is_empty() || addresses.peer.is_empty() {
            return Err(Rejection::Invalid(format!(
                "{} has no address for clients or no address for peers",
                entry.name
            )));
        }
        let holder = self.find_name_holder(&entry.name, id).and_then(|holder| self.map.nodes.get(&holder));
        let name = match (holder, known) {
            // It lost the name to a new node.
            (Some(_), Some(known)) if known.name == released_name(&entry.name, id) => known.name.clone(),
            (Some(holder), _) if !holder.state.is_leaving() => {
                return Err(Rejection::NodeNameTaken { name: entry.name.clone(), holder: holder.id });
            }
            _ => entry.name.clone(),
        };
        if entry.supports_version < self.cluster_version {
            return Err(Rejection::VersionRejected(format!(
                "{} supports cluster version {} and the active version is {}: run a newer release",
                entry.name, entry.supports_version, self.cluster_version
            )));
        }
        Ok(Node {
            id,
            name,
            state,
            zone: entry.zone.clone(),
            host: entry.host.clone(),
            max_replicas: entry.max_replicas,
        })
    }

    pub(super) fn put_node(&mut self, node: Node, entry: &NodeEntry) {
        self.mark_changed(RecordKey::Node(node.id));
        self.nodes.insert(node.id, NodeDetails::of(entry));
        self.map.nodes.insert(node.id, node);
    }

    pub(super) fn set_node_state(&mut self, set: &SetNodeState) -> Result<CommandOutcome, Rejection> {
        let id = convert::node_id(&set.node)?;
        let wanted = NodeStateMessage::try_from(set.state)
            .map_err(|_| Rejection::Invalid(format!("{} is not a node state", set.state)))?;
        let wanted = NodeState::from(wanted);
        let node = self.map.nodes.get(&id).ok_or(Rejection::UnknownNode(id))?;
        // A drained node does not need to be drained again.
        let same =
            node.state == wanted || (node.state == NodeState::Drained && wanted == NodeState::Draining);
        if !same {
            self.check_state_change(node, wanted, set.presumed_dead)?;
            if let Some(node) = self.map.nodes.get_mut(&id) {
                node.state = wanted;
            }
            self.mark_changed(RecordKey::Node(id));
            self.add_state_event(id, wanted);
        }
        let known = self.node_entry(id).ok_or(Rejection::UnknownNode(id))?;
        Ok(CommandOutcome { outcome: Outcome::Node(known), already: same })
    }

    fn add_state_event(&mut self, node: NodeId, state: NodeState) {
        let name = self.name_of(node);
        match state {
            NodeState::Draining => {
                self.begin_event(Kind::Drain, &name, format!("{name} is being drained"));
            }
            NodeState::Drained => self.end_event(Kind::Drain, &name, format!("{name} was drained")),
            NodeState::Serving => {
                self.end_event(Kind::Drain, &name, format!("the drain of {name} was cancelled"));
            }
            NodeState::Removed => {
                let message = format!("{name} was removed from the cluster");
                self.end_event(Kind::Drain, &name, message.clone());
                self.count_event(Kind::Node, &name, message);
            }
        }
    }

    fn check_state_change(
        &self,
        node: &Node,
        wanted: NodeState,
        presumed_dead: bool,
    ) -> Result<(), Rejection> {
        let reject = |why: &str| Err(Rejection::NodeState(format!("{} {why}", node.name)));
        match (node.state, wanted) {
            (NodeState::Removed, _) => Err(Rejection::NodeRemoved(node.id)),
            // An undrain may have looked up the name just before the new node took it.
            (_, NodeState::Serving) if has_lost_name(node) => {
                reject("was replaced by a new node with its name")
            }
            (_, NodeState::Serving) => Ok(()),
            (_, NodeState::Draining) => {
                if self.serving_nodes().any(|other| other != node.id)
                    || self.describe_contents(node.id).is_none()
                {
                    Ok(())
                } else {
                    reject("is the only serving node, so its replicas cannot be moved: add a node first")
                }
            }
            (NodeState::Serving, NodeState::Drained) => reject("is not being drained: drain it first"),
            (NodeState::Serving, NodeState::Removed) if !presumed_dead => {
                reject("is reachable and not drained: drain it first")
            }
            (NodeState::Draining, NodeState::Removed) if !presumed_dead => {
                reject("is still being drained: wait until it is drained")
            }
            (_, NodeState::Drained | NodeState::Removed) => self.check_empty(node),
        }
    }

    fn check_empty(&self, node: &Node) -> Result<(), Rejection> {
        match self.describe_contents(node.id) {
            None => Ok(()),
            Some(what) => Err(Rejection::NodeNotEmpty { name: node.name.clone(), what }),
        }
    }

    /// A description of what a node has or will get from active moves; none: nothing.
    pub(super) fn describe_contents(&self, node: NodeId) -> Option<String> {
        let replicas = self.map.partitions.values().filter(|part| part.replica_on(node).is_some()).count();
        if replicas > 0 {
            return Some(format!("{replicas} replica{}", if replicas == 1 { "" } else { "s" }));
        }
        if self.meta.replica_on(node).is_some() {
            return Some("a replica of the meta group".to_owned());
        }
        let gives = |order: &Move| match order {
            Move::Replace { to, .. } | Move::Add { to, .. } => *to == node,
            Move::Remove { .. } | Move::TransferLeader { .. } => false,
        };
        let coming = self.active_moves().find(|record| gives(&record.order));
        coming.map(|record| format!("a new replica from move {}", record.id))
    }

    /// The nodes that can get replicas.
    pub fn serving_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.map.nodes.values().filter(|node| node.state == NodeState::Serving).map(|node| node.id)
    }

    /// Whether a node can get replicas.
    pub fn is_serving(&self, node: NodeId) -> bool {
        self.map.nodes.get(&node).is_some_and(|node| node.state == NodeState::Serving)
    }
}

/// Whether a new node has taken the name of this one.
pub(super) fn has_lost_name(node: &Node) -> bool {
    node.name.ends_with(&released_name("", node.id))
}

/// The new name of a node that lost its name.
fn released_name(name: &str, node: NodeId) -> String {
    let [a, b, c, d, ..] = node.to_bytes();
    format!("{name}~{a:02x}{b:02x}{c:02x}{d:02x}")
}
