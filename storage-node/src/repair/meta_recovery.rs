//! The recovery of the meta group, when the majority of its replicas is lost for good.
//!
//! ```text
//!   check the other nodes ─▶ store the lost nodes ─▶ this replica becomes the only voter
//! ```
//!
//! The scheduler then corrects the record of the meta group's replicas. Each step can be repeated after
//! a crash.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use placement::{ClusterId, NodeId, PartitionId};
use proto::failure::{self, rejected};
use proto::v1::{
    BecomeOnlyVoterRequest, Failure, GroupStatusRequest, GroupStatusResponse, Reason, RecoverMetadataRequest,
    RecoverMetadataResponse,
};
use state_machine::meta::MetaState;

use crate::control::identity::DataFolder;
use crate::control::meta_client::MetaClient;
use crate::raft::network::rpc;
use crate::router::Router;

/// A node that does not respond within this time counts as lost.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// The parts of the surviving node.
pub struct MetaRecovery<'a> {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub router: &'a Router,
    pub meta_client: &'a MetaClient,
    pub folder: &'a DataFolder,
}

impl MetaRecovery<'_> {
    /// Makes this node's replica of the meta group the only one, and removes the lost nodes.
    pub async fn run(&self, request: RecoverMetadataRequest) -> Result<RecoverMetadataResponse, Failure> {
        if request.cluster[..] != self.cluster.to_bytes() {
            return Err(rejected(format!("this node belongs to cluster {}", self.cluster)));
        }
        let lost = request.lost.iter().map(|node| NodeId::from_bytes(node)).collect::<Option<BTreeSet<_>>>();
        let lost =
            lost.ok_or_else(|| failure::invalid("the id of a lost node must be a UUID of 16 bytes"))?;
        if lost.is_empty() || lost.contains(&self.node) {
            return Err(failure::invalid("name the lost nodes, and call a node that has survived"));
        }
        let no_replica = || rejected("this node has no metadata: call another node that has survived");
        let group = self.router.groups().get(PartitionId::META).ok_or_else(no_replica)?;
        let state = group.applied().meta().borrow().clone();
        let state = state.ok_or_else(no_replica)?;
        let own = group.confirmed_report().await;
        let is_alone = own.voters == [own.replica] && !own.joint;
        if !is_alone {
            let survives = |voter: &&u64| {
                let mut replicas = state.meta().replicas.iter();
                replicas.any(|replica| replica.id.0 == **voter && !lost.contains(&replica.node))
            };
            if own.is_leader || own.voters.iter().filter(survives).count() * 2 > own.voters.len() {
                return Err(rejected("the metadata has a majority without these nodes: wait for its leader"));
            }
            self.check_others(&state, &lost, (own.last_term, own.last_index)).await?;
        }
        let stored = self.folder.change_identity(|identity| identity.lost_nodes.extend(&lost));
        stored.map_err(|error| failure::internal(error.to_string()))?;
        self.router.peers().removed_nodes().add(lost);
        let request = BecomeOnlyVoterRequest {
            partition: PartitionId::META.0,
            replica: own.replica,
            configuration: own.configuration,
            map_revision: 0,
        };
        let recovered = self.router.groups().become_only_voter(request).await?;
        match recovered.group {
            Some(group) if group.is_leader => Ok(RecoverMetadataResponse {}),
            _ => Err(Failure::new(
                Reason::Incomplete,
                "this node is not the metadata leader yet: repeat the command",
            )),
        }
    }

    /// Checks that no lost node responds, and that no other replica of the meta group has a longer log.
    async fn check_others(
        &self,
        state: &MetaState,
        lost: &BTreeSet<NodeId>,
        own_log: (u64, u64),
    ) -> Result<(), Failure> {
        let holders = state.meta().replicas.iter().map(|replica| replica.node);
        let others: BTreeSet<NodeId> =
            holders.chain(lost.iter().copied()).filter(|node| *node != self.node).collect();
        let calls = others.into_iter().map(|node| async move { (node, self.meta_status(state, node).await) });
        for (node, response) in join_all(calls).await {
            let name = state.name_of(node);
            match response {
                Some(_) if lost.contains(&node) => {
                    return Err(rejected(format!("{name} responds, so it is not lost")));
                }
                None if !lost.contains(&node) => {
                    return Err(rejected(format!(
                        "{name} does not respond either, and may have newer metadata: wait for it, or name it as lost too"
                    )));
                }
                Some(GroupStatusResponse { group: Some(group), .. })
                    if (group.last_term, group.last_index) > own_log =>
                {
                    return Err(rejected(format!(
                        "{name} has newer metadata: run the command with its address"
                    )));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The state of another node's replica of the meta group; none: the node does not respond. Its address
    /// comes from the metadata, because this node may have no partition map.
    async fn meta_status(&self, state: &MetaState, node: NodeId) -> Option<GroupStatusResponse> {
        let address = state.node_details(node)?.addresses.peer.clone();
        let ask = async {
            let channel = self.meta_client.channel(&address).await.ok()?;
            let request = GroupStatusRequest { group: PartitionId::META.0 };
            Some(rpc::client(channel).group_status(request).await.ok()?.into_inner())
        };
        tokio::time::timeout(STATUS_TIMEOUT, ask).await.ok()?
    }
}
