//! Places the partitions of a table that is created or restored.

use std::collections::{BTreeMap, BTreeSet};

use internal::{CreateTable, NodeList};
use meta::MetaState;
use meta::disks::nodes_without_room;
use placement::{BucketCount, Leaders, NodeId, NodeState, PartitionMap, TableName, Transactions, convert};
use planner::place_table;
use proto::failure;
use proto::v1::{self, CreateTableRequest, Failure};
use runtime::seams::random;
use safety_rules::Rule;

use super::meta_leader::{MetaLeader, not_leader};

/// The cluster splits partitions by load: see docs/internals/decisions/0046.
const DEFAULT_PARTITIONS: u32 = 1;
const DEFAULT_REPLICAS: u32 = 3;

/// Places the partitions of a new table on the nodes.
pub fn new_table(
    meta: &MetaLeader,
    state: &MetaState,
    name: &TableName,
    request: &CreateTableRequest,
) -> Result<CreateTable, Failure> {
    let partitions = if request.partitions == 0 { DEFAULT_PARTITIONS } else { request.partitions };
    let buckets = match request.buckets {
        0 => partitions.next_power_of_two().max(BucketCount::DEFAULT.get().into()),
        buckets => buckets,
    };
    let count = BucketCount::new(buckets).map_err(|error| failure::invalid(error.to_string()))?;
    if partitions > u32::from(count.get()) {
        return Err(failure::invalid(format!(
            "a table of {buckets} buckets has at most {buckets} partitions, not {partitions}"
        )));
    }
    let alive = meta.view().alive();
    let map = without_unreachable(state.map(), &alive);
    // Unreachable nodes count. Otherwise a short outage would leave a table without replication.
    let serving = state.map().nodes.values().filter(|node| node.state == NodeState::Serving).count() as u32;
    let replicas = match request.replicas {
        0 => DEFAULT_REPLICAS
            .min(if serving.is_multiple_of(2) { serving.saturating_sub(1) } else { serving })
            .max(1),
        replicas => replicas,
    };
    let full = nodes_without_room(meta.view().reports(), &alive);
    let with_room = without_unreachable(&map, &(&alive - &full));
    let count = with_room.nodes.values().filter(|node| node.state == NodeState::Serving).count() as u32;
    let map = if count >= replicas { with_room } else { map };
    let places = u8::try_from(replicas)
        .map_err(|_| failure::invalid(format!("{replicas} replicas are not supported: use 1, 3, 5 or 7")))
        .and_then(|replicas| {
            place_table(&map, partitions as u16, replicas).map_err(|error| {
                // A new metadata leader does not know yet which nodes are alive. The caller then tries again.
                let has_reports = meta.view().observed().awaited(state.map()).is_empty();
                if has_reports { failure::rejected(error.to_string()) } else { not_leader() }
            })
        })?;
    let places = balance_leaders(places, &meta.leaders());
    let list = |nodes: Vec<NodeId>| NodeList { nodes: nodes.into_iter().map(convert::node_bytes).collect() };
    let mut options = request.options.clone().unwrap_or_default();
    let transactions = Transactions::default_for(name, partitions.max(request.max_partitions));
    options.transactions.get_or_insert(v1::Transactions::from(transactions).into());
    Ok(CreateTable {
        name: name.to_string(),
        buckets,
        replicas,
        options: Some(options),
        owner: request.owner.clone(),
        indexes: request.indexes.clone(),
        max_partitions: request.max_partitions,
        min_partitions: 0,
        identity: if safety_rules::is_enabled(Rule::TimelinesAreSeparate) { random::next_u64() } else { 0 },
        partitions: places.into_iter().map(list).collect(),
    })
}

/// Moves the preferred first leader of each partition to the front: the node with the fewest
/// leaders.
fn balance_leaders(mut places: Vec<Vec<NodeId>>, leaders: &Leaders) -> Vec<Vec<NodeId>> {
    let mut leads: BTreeMap<NodeId, usize> = BTreeMap::new();
    leaders.values().for_each(|node| *leads.entry(*node).or_default() += 1);
    for nodes in &mut places {
        let least =
            nodes.iter().enumerate().min_by_key(|(at, node)| (leads.get(node).copied().unwrap_or(0), *at));
        if let Some((at, first)) = least.map(|(at, node)| (at, *node)) {
            nodes.swap(0, at);
            *leads.entry(first).or_default() += 1;
        }
    }
    places
}

/// The map with unreachable nodes marked as draining, so that they get no replicas if there are
/// enough others.
fn without_unreachable(map: &PartitionMap, alive: &BTreeSet<NodeId>) -> PartitionMap {
    let mut map = map.clone();
    for node in map.nodes.values_mut().filter(|node| !alive.contains(&node.id)) {
        if node.state == NodeState::Serving {
            node.state = NodeState::Draining;
        }
    }
    map
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use internal::meta_command::Command;
    use internal::{InitCluster, MetaCommand};
    use raft::testing::host::{Host, entry};

    use super::*;
    use crate::meta_leader::is_not_leader;

    #[tokio::test]
    async fn a_table_is_not_rejected_before_the_nodes_could_report() {
        let host = Host::start(1, &Arc::default()).await;
        let mut state = MetaState::default();
        let cluster = vec![1; 16].into();
        let init = InitCluster { cluster, first_node: Some(entry(1)), first_meta_replica: 1, settings: None };
        state.apply(MetaCommand { command: Some(Command::InitCluster(init)) }).unwrap();
        let meta = MetaLeader::new(Arc::clone(&host.groups));
        let name = TableName::parse("orders").unwrap();
        let failure = new_table(&meta, &state, &name, &CreateTableRequest::default()).unwrap_err();
        assert!(is_not_leader(&failure), "{}", failure.message);
        host.stop().await;
    }
}
