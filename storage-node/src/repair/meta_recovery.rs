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
use placement::{ClusterId, NodeId, NodeState, Partition, PartitionId};
use proto::failure::{self, rejected};
use proto::v1::{
    BecomeOnlyVoterRequest, Failure, GroupReport, GroupStatusRequest, GroupStatusResponse, Reason,
    RecoverMetadataRequest, RecoverMetadataResponse,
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
            let survivors = self.check_others(&state, &lost, (own.last_term, own.last_index)).await?;
            for node in survivors {
                self.check_partitions(&state, node).await?;
            }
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

    /// Checks that no lost node responds, and that no other replica of the meta group has a longer log. Returns
    /// the other nodes that respond. Any of them can have got a replica of the meta group that `state` does not list.
    async fn check_others(
        &self,
        state: &MetaState,
        lost: &BTreeSet<NodeId>,
        own_log: (u64, u64),
    ) -> Result<Vec<NodeId>, Failure> {
        let members = state.map().nodes.values().filter(|node| node.state != NodeState::Removed);
        let others: BTreeSet<NodeId> = members
            .map(|node| node.id)
            .chain(lost.iter().copied())
            .filter(|node| *node != self.node)
            .collect();
        let is_holder = |node| state.meta().replicas.iter().any(|replica| replica.node == node);
        let calls = others
            .into_iter()
            .map(|node| async move { (node, self.status(state, node, PartitionId::META).await) });
        let mut survivors = Vec::new();
        for (node, response) in join_all(calls).await {
            let name = state.name_of(node);
            match response {
                Some(_) if lost.contains(&node) => {
                    return Err(rejected(format!("{name} responds, so it is not lost")));
                }
                None if is_holder(node) && !lost.contains(&node) => {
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
                Some(_) => survivors.push(node),
                None => {}
            }
        }
        Ok(survivors)
    }

    /// Checks that `state` knows the replicas of a node. The node would destroy all others after the recovery.
    async fn check_partitions(&self, state: &MetaState, node: NodeId) -> Result<(), Failure> {
        let reshaping = state.reshaping();
        for listed in state.map().partitions.values().filter(|listed| !reshaping.contains(&listed.id)) {
            let Some(status) = self.status(state, node, listed.id).await else { return Ok(()) };
            if has_missed_change(listed, node, status.group.as_ref()) {
                return Err(rejected(format!(
                    "the metadata of this node has missed a move, split or merge of partition {}, so a recovery would \
                     delete data on {}: export the tables while the other nodes run, or restore a backup",
                    listed.id,
                    state.name_of(node)
                )));
            }
        }
        Ok(())
    }

    /// The state of another node's replica; none: the node does not respond. Its address comes from the metadata,
    /// because this node may have no partition map.
    async fn status(
        &self,
        state: &MetaState,
        node: NodeId,
        group: PartitionId,
    ) -> Option<GroupStatusResponse> {
        let address = state.node_details(node)?.addresses.peer.clone();
        let ask = async {
            let channel = self.meta_client.channel(&address).await.ok()?;
            let request = GroupStatusRequest { group: group.0 };
            Some(rpc::client(channel).group_status(request).await.ok()?.into_inner())
        };
        tokio::time::timeout(STATUS_TIMEOUT, ask).await.ok()?
    }
}

/// Whether the replica that a node has of a partition, or lacks, shows a later layout than the listed one.
fn has_missed_change(listed: &Partition, node: NodeId, found: Option<&GroupReport>) -> bool {
    let Some(found) = found else {
        // The only replica has moved, and would be created again without its data.
        return matches!(&listed.replicas[..], [only] if only.node == node);
    };
    let is_new_replica = listed.replicas.iter().all(|replica| replica.id.0 < found.replica);
    is_new_replica || found.descriptor.is_some_and(|owned| owned.epoch > listed.epoch.0)
}

#[cfg(test)]
mod tests {
    use placement::{Bucket, BucketRange, Epoch, Replica, ReplicaId, Role, TableId};
    use proto::v1::Descriptor;

    use super::*;

    #[test]
    fn a_later_replica_or_epoch_shows_a_missed_change() {
        let [first, second] = [1, 2].map(|byte| NodeId::from_bytes(&[byte; 16]).unwrap());
        let listed = Partition {
            id: PartitionId(1),
            table: TableId(1),
            buckets: BucketRange { first: Bucket(0), last: Bucket(63) },
            epoch: Epoch(2),
            replicas: vec![Replica { id: ReplicaId(7), node: first, role: Role::Voter }],
        };
        let report = |replica, epoch| {
            let descriptor = Some(Descriptor { epoch, ..Descriptor::default() });
            Some(GroupReport { replica, descriptor, ..GroupReport::default() })
        };
        for (node, found, has_missed, case) in [
            (first, report(7, 2), false, "nothing has changed"),
            (second, None, false, "the node never had a replica"),
            (second, report(6, 1), false, "an earlier replica is not destroyed yet"),
            (first, report(7, 3), true, "the partition was split"),
            (second, report(8, 2), true, "the replica has moved to this node"),
            (first, None, true, "the replica has moved to a node that the metadata may not know"),
        ] {
            assert_eq!(has_missed_change(&listed, node, found.as_ref()), has_missed, "{case}");
        }
    }
}
