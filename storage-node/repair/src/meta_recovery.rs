//! The recovery of the meta group, when the majority of its replicas is lost for good.
//!
//! ```text
//!   ask all nodes ─▶ find the changes that were missed ─▶ store the lost nodes ─▶ this replica becomes the only voter
//! ```
//!
//! The scheduler then corrects the record of the meta group's replicas. Each step can be repeated after
//! a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use control::identity::{DataFolder, KnownNode};
use control::node_calls::NodeCalls;
use futures::future::join_all;
use internal::{BecomeOnlyVoterRequest, GroupReport, InventoryRequest, InventoryResponse};
use meta::MetaState;
use meta::missed_changes::changed_tables;
use placement::{ClusterId, NodeId, NodeState, PartitionId, convert};
use proto::failure::{self, rejected};
use proto::v1::{Addresses, Failure, NodeEntry, Reason, RecoverMetadataRequest, RecoverMetadataResponse};
use raft::Groups;
use units::counted;

/// A node that does not respond within this time counts as lost.
const INVENTORY_TIMEOUT: Duration = Duration::from_secs(5);
/// A node counts as running for this long after its last ping.
const CALLER_TIMEOUT: Duration = Duration::from_secs(30);

/// The nodes that respond, including this one.
type Survivors = BTreeMap<NodeId, InventoryResponse>;

/// The parts of the surviving node.
pub struct MetaRecovery<'a> {
    pub cluster: ClusterId,
    pub groups: &'a Arc<Groups>,
    pub node_calls: &'a NodeCalls,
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
        if lost.is_empty() || lost.contains(&self.groups.node()) {
            return Err(failure::invalid("name the lost nodes, and call a node that has survived"));
        }
        let no_replica = || rejected("this node has no metadata: call another node that has survived");
        let group = self.groups.get(PartitionId::META).ok_or_else(no_replica)?;
        let own = group.confirmed_report().await;
        let state = self.groups.meta_state_after_log(&group).await.map_err(internal)?;
        state.cluster().ok_or_else(no_replica)?;
        let survivors = self.find_survivors(&state).await?;
        if let Some(node) = lost.iter().find(|node| survivors.contains_key(node)) {
            return Err(rejected(format!("{} responds, so it is not lost", state.name_of(*node))));
        }
        let is_alone = own.voters == [own.replica] && !own.joint;
        let mut dropped_tables = Vec::new();
        if !is_alone {
            check_majority_is_lost(&state, &own, &lost)?;
            check_survivors(&state, &own, &lost, &survivors)?;
            if !request.drop_changed_tables {
                self.check_unknown_nodes(&state, &lost, &survivors)?;
            }
            dropped_tables = tables_to_drop(&state, &survivors, request.drop_changed_tables)?;
        }
        self.folder.change_identity(|identity| identity.lost_nodes.extend(&lost)).map_err(internal)?;
        self.groups.peers().removed_nodes().add(lost);
        let request = BecomeOnlyVoterRequest {
            partition: PartitionId::META.0,
            replica: own.replica,
            configuration: own.configuration,
            map_revision: 0,
            dropped_tables,
        };
        let recovered = self.groups.become_only_voter(request).await?;
        match recovered.group {
            Some(group) if group.is_leader => Ok(RecoverMetadataResponse {}),
            _ => Err(Failure::new(
                Reason::Incomplete,
                "this node is not the metadata leader yet: repeat the command",
            )),
        }
    }

    /// Fails if nodes run that no survivor knows. Only their pings show them, so they cannot be asked.
    fn check_unknown_nodes(
        &self,
        state: &MetaState,
        lost: &BTreeSet<NodeId>,
        survivors: &Survivors,
    ) -> Result<(), Failure> {
        let is_known =
            |node: &NodeId| survivors.contains_key(node) || lost.contains(node) || is_removed(state, *node);
        let callers = self.groups.peers().liveness().callers(CALLER_TIMEOUT);
        let unknown: Vec<String> =
            callers.iter().filter(|node| !is_known(node)).map(NodeId::to_string).collect();
        if unknown.is_empty() {
            return Ok(());
        }
        Err(rejected(format!(
            "the metadata of this node has missed the join of nodes that still run ({}): run the command on one of them. \
             If none has metadata, export their tables, and then repeat the command here with --drop-changed-tables",
            unknown.join(", ")
        )))
    }

    /// Asks the nodes in `state`, and all that one of them knows: it may have missed new nodes and addresses.
    async fn find_survivors(&self, state: &MetaState) -> Result<Survivors, Failure> {
        let own = inventory(self.groups, self.folder).await?;
        let mut survivors = Survivors::from([(self.groups.node(), own)]);
        let members = state.map().nodes.keys().filter_map(|node| state.node_entry(*node));
        let members: Vec<NodeEntry> = members.collect();
        let mut tried = BTreeSet::new();
        loop {
            let known = members.iter().chain(survivors.values().flat_map(|survivor| &survivor.nodes));
            let known = known
                .filter_map(|entry| Some((NodeId::from_bytes(&entry.node)?, entry.addresses.clone()?.peer)));
            let is_open = |node: &NodeId| !survivors.contains_key(node) && !is_removed(state, *node);
            let next = known.filter(|candidate| is_open(&candidate.0) && tried.insert(candidate.clone()));
            let calls: Vec<_> = next.map(|(node, address)| self.inventory_at(node, address)).collect();
            if calls.is_empty() {
                return Ok(survivors);
            }
            survivors.extend(join_all(calls).await.into_iter().flatten());
        }
    }

    /// None: the node does not respond, or another one has its address now.
    async fn inventory_at(&self, node: NodeId, address: String) -> Option<(NodeId, InventoryResponse)> {
        let call = self.node_calls.call_at(node, &address, &InventoryRequest {}, INVENTORY_TIMEOUT);
        // The timeout of the call does not include the connection.
        let found = tokio::time::timeout(INVENTORY_TIMEOUT, call).await.ok()?.ok()?;
        (found.node == convert::node_bytes(node)).then_some((node, found))
    }
}

/// What this node has and knows.
pub async fn inventory(groups: &Groups, folder: &DataFolder) -> Result<InventoryResponse, Failure> {
    let replicas = groups.inventory().await.map_err(internal)?;
    let identity =
        folder.identity().map_err(internal)?.ok_or_else(|| rejected("this node has no cluster"))?;
    let entry = |known: KnownNode| NodeEntry {
        node: convert::node_bytes(NodeId(known.node)),
        addresses: Some(Addresses { peer: known.peer, ..Addresses::default() }),
        ..NodeEntry::default()
    };
    Ok(InventoryResponse {
        node: convert::node_bytes(identity.node),
        replicas,
        map_revision: identity.map_revision.0,
        nodes: identity.known_nodes.into_iter().map(entry).collect(),
    })
}

fn check_majority_is_lost(
    state: &MetaState,
    own: &GroupReport,
    lost: &BTreeSet<NodeId>,
) -> Result<(), Failure> {
    let survives = |voter: &&u64| {
        let mut replicas = state.meta().replicas.iter();
        replicas.any(|replica| replica.id.0 == **voter && !lost.contains(&replica.node))
    };
    if own.is_leader || own.voters.iter().filter(survives).count() * 2 > own.voters.len() {
        return Err(rejected(
            "the metadata has a majority without these nodes: wait for its leader, and omit --metadata",
        ));
    }
    Ok(())
}

/// Checks that all but the lost nodes respond, and that no other replica of the meta group has a longer log.
fn check_survivors(
    state: &MetaState,
    own: &GroupReport,
    lost: &BTreeSet<NodeId>,
    survivors: &Survivors,
) -> Result<(), Failure> {
    let is_silent = |node: &&NodeId| !survivors.contains_key(node) && !lost.contains(node);
    if let Some(node) = state.map().nodes.keys().filter(is_silent).find(|node| !is_removed(state, **node)) {
        return Err(rejected(format!(
            "{} does not respond either, and may have newer metadata or replicas: wait for it, or name it as lost too",
            state.name_of(*node)
        )));
    }
    let is_newer = |found: &GroupReport| {
        found.partition == PartitionId::META.0
            && (found.last_term, found.last_index) > (own.last_term, own.last_index)
    };
    match survivors.iter().find(|(_, inventory)| inventory.replicas.iter().any(is_newer)) {
        Some((node, _)) => Err(rejected(format!(
            "{} has newer metadata: run the command with its address",
            state.name_of(*node)
        ))),
        None => Ok(()),
    }
}

/// The names of the tables with missed changes. Fails if there are any, and they may not be dropped.
fn tables_to_drop(state: &MetaState, survivors: &Survivors, may_drop: bool) -> Result<Vec<String>, Failure> {
    let changed = changed_tables(state, survivors);
    let known = changed.iter().filter_map(|table| state.map().tables.get(table));
    let names: Vec<String> = known.map(|table| table.name.to_string()).collect();
    if may_drop || changed.is_empty() {
        return Ok(names);
    }
    let unknown = changed.len() - names.len();
    let newer = (unknown > 0).then(|| counted(unknown, "newer table"));
    let tables: Vec<String> = names.iter().map(|name| format!("table {name}")).chain(newer).collect();
    Err(rejected(format!(
        "the metadata of this node has missed changes of the replicas of {}: export their data while the other nodes \
         run, and then repeat the command with --drop-changed-tables",
        tables.join(", ")
    )))
}

fn is_removed(state: &MetaState, node: NodeId) -> bool {
    state.map().nodes.get(&node).is_some_and(|node| node.state == NodeState::Removed)
}

fn internal(error: impl std::error::Error) -> Failure {
    failure::internal(error.to_string())
}
