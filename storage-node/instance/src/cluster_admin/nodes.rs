//! The admin calls for nodes, and their registration.

use std::sync::Arc;
use std::time::Duration;

use control::join::wrong_cluster;
use control::meta_client::MetaClient;
use control::meta_leader::{MAX_LAG, MetaLeader, is_not_leader, not_leader};
use internal::meta_command::Command;
use internal::meta_result::Outcome;
use internal::{RegisterNode, RegisterRequest, RegisterResponse, SetNodeState};
use meta::{MetaState, drain, status};
use peer_network::transport::{PROTOCOL_VERSION, other_protocol_error};
use placement::{NodeId, NodeState, convert};
use proto::failure;
use proto::v1::{
    CanRestartRequest, CanRestartResponse, DrainNodeRequest, DrainNodeResponse, DrainStatus, Failure,
    ListNodesRequest, ListNodesResponse, RemoveNodeRequest, RemoveNodeResponse, UndrainNodeRequest,
    UndrainNodeResponse,
};
use repair::node_replacement::Replacements;
use runtime::observability::Protocol;
use runtime::security::access::{Caller, audited};

/// A node that was silent for this long can be removed without being drained.
const DEAD_NODE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Nodes {
    pub meta: Arc<MetaLeader>,
    pub meta_client: Arc<MetaClient>,
    pub replacements: Replacements,
}

impl Nodes {
    /// Registers a node that joins the cluster, or updates its addresses.
    pub(crate) async fn register(&self, request: RegisterRequest) -> Result<RegisterResponse, Failure> {
        if request.protocol_version != u32::from(PROTOCOL_VERSION) {
            return Err(failure::rejected(other_protocol_error()));
        }
        let state = match self.meta.state().await {
            Ok(state) => state,
            Err(failure) if is_not_leader(&failure) => {
                let meta_leader_address = self.meta_client.leader_address();
                return Ok(RegisterResponse {
                    not_leader: true,
                    meta_leader_address,
                    ..RegisterResponse::default()
                });
            }
            Err(failure) => return Err(failure),
        };
        let cluster = state.cluster().ok_or_else(not_leader)?;
        let entry = request.node.ok_or_else(|| failure::invalid("the request has no node"))?;
        let node = convert::node_id(&entry.node).map_err(|error| failure::invalid(error.to_string()))?;
        if let Some(other) =
            placement::ClusterId::from_bytes(&request.cluster).filter(|other| *other != cluster)
        {
            return Err(wrong_cluster(cluster, other, Some(node)));
        }
        let own = cluster.to_bytes().to_vec().into();
        let known = state.map().nodes.get(&node);
        // A node that the metadata has forgotten would destroy its replicas, and others may list them.
        if known.map_or(request.was_listed, |known| known.state == NodeState::Removed) {
            return Ok(RegisterResponse { cluster: own, removed: true, ..RegisterResponse::default() });
        }
        if let Some(damage) = request.damage {
            self.replacements
                .handle_damaged_node(&self.meta, node, NodeId::from_bytes(&request.replaces), damage)
                .await?;
        }
        let name = entry.name.clone();
        let registration = self.meta.propose(Command::RegisterNode(RegisterNode { node: Some(entry) }));
        match known {
            Some(_) => registration.await?,
            None => audited(&Caller::System, Protocol::Grpc, "Register", &name, registration).await?,
        };
        let nodes = state.map().nodes.keys().filter_map(|node| state.node_entry(*node));
        let settings = Some(state.settings().clone());
        Ok(RegisterResponse { cluster: own, nodes: nodes.collect(), settings, ..RegisterResponse::default() })
    }

    pub(crate) async fn list_nodes(&self, _: ListNodesRequest) -> Result<ListNodesResponse, Failure> {
        let state = self.meta.state().await?;
        Ok(ListNodesResponse { nodes: status::nodes(&state, &self.meta.view().observed()) })
    }

    pub(crate) async fn can_restart(
        &self,
        request: CanRestartRequest,
    ) -> Result<CanRestartResponse, Failure> {
        let state = self.meta.state().await?;
        let node = find_node(&state, &request.node)?;
        let view = self.meta.view();
        let alive = view.alive();
        let result = drain::can_restart(&state, &view.reports().groups(&alive), &alive, node, MAX_LAG);
        Ok(CanRestartResponse {
            can_restart: result.yes,
            blocking: result.blocking.iter().map(|partition| partition.0).collect(),
            reason: result.reason,
        })
    }

    pub(crate) async fn drain_node(&self, request: DrainNodeRequest) -> Result<DrainNodeResponse, Failure> {
        Ok(DrainNodeResponse { status: Some(self.set_node_state(&request.node, NodeState::Draining).await?) })
    }

    pub(crate) async fn undrain_node(
        &self,
        request: UndrainNodeRequest,
    ) -> Result<UndrainNodeResponse, Failure> {
        Ok(UndrainNodeResponse {
            status: Some(self.set_node_state(&request.node, NodeState::Serving).await?),
        })
    }

    pub(crate) async fn remove_node(
        &self,
        request: RemoveNodeRequest,
    ) -> Result<RemoveNodeResponse, Failure> {
        Ok(RemoveNodeResponse { status: Some(self.set_node_state(&request.node, NodeState::Removed).await?) })
    }

    async fn set_node_state(&self, node: &str, to: NodeState) -> Result<DrainStatus, Failure> {
        let state = self.meta.state().await?;
        let node = find_node(&state, node)?;
        let gone = self.meta.view().silent_for(&state, DEAD_NODE_TIMEOUT);
        let command = SetNodeState {
            node: convert::node_bytes(node),
            state: proto::v1::NodeState::from(to).into(),
            presumed_dead: gone.contains(&node),
        };
        let Some(Outcome::Node(entry)) = self.meta.propose(Command::SetNodeState(command)).await?.outcome
        else {
            return Err(failure::internal("the response to the change of a node has no node"));
        };
        // If the metadata leader has changed, `not_leader` would repeat the change.
        let state = self.meta.applied_state().unwrap_or(state);
        let view = self.meta.view();
        let remaining = drain::remaining(&state, &view.reports().groups(&view.alive()), node);
        Ok(DrainStatus {
            node: Some(entry),
            replicas_left: remaining.replicas as u64 + u64::from(remaining.meta),
            leaders_left: remaining.leaders as u64,
        })
    }
}

/// The node with this UUID or name.
pub(crate) fn find_node(state: &MetaState, text: &str) -> Result<NodeId, Failure> {
    state.find_node(text).ok_or_else(|| failure::unknown_node(text))
}
