//! Formats partitions.

use proto::v1::{MapResponse, NodeEntry, NodeStatus, PartitionEntry, PartitionStatus, ReplicaRole};
use trilith_client::Error;
use units::show_bytes;
use views::id;

use crate::columns::Columns;

/// Formats partitions as a table, with the names of the nodes.
pub fn partition_columns(partitions: &[PartitionStatus], nodes: &[NodeEntry]) -> Columns {
    let name = |node: &[u8]| {
        let entry = nodes.iter().find(|entry| entry.node == node);
        entry.map_or_else(|| id(node), |entry| entry.name.clone())
    };
    let mut columns =
        Columns::new(["PARTITION", "TABLE", "BUCKETS", "LEADER", "REPLICAS", "SIZE", "APPLIED", "PROBLEM"]);
    for partition in partitions {
        let entry = partition.entry.clone().unwrap_or_default();
        // A leader has always applied at least one entry, so 0 means that it has not reported yet.
        let reported = |text: String| if partition.applied_index == 0 { "-".to_owned() } else { text };
        let replica = |replica: &proto::v1::ReplicaEntry| match replica.role() {
            ReplicaRole::Voter => name(&replica.node),
            ReplicaRole::Learner => format!("{}(learner)", name(&replica.node)),
        };
        let replicas: Vec<_> = entry.replicas.iter().map(replica).collect();
        columns.row([
            entry.partition.to_string(),
            partition.table_name.clone(),
            format!("{}-{}", entry.first_bucket, entry.last_bucket),
            if entry.leader.is_empty() { "none".to_owned() } else { name(&entry.leader) },
            replicas.join(","),
            reported(show_bytes(partition.approximate_bytes)),
            reported(partition.applied_index.to_string()),
            partition.problem.clone(),
        ]);
    }
    columns
}

/// Derives the status of partitions from a node's partition map and from the nodes that it can
/// reach. Used while the metadata leader does not respond. An empty `table` selects all tables.
pub fn partitions_from_map(
    map: &MapResponse,
    nodes: &[NodeStatus],
    table: &str,
) -> Result<Vec<PartitionStatus>, Error> {
    let name = |entry: &PartitionEntry| {
        let table = map.tables.iter().find(|table| table.table == entry.table);
        table.map_or_default(|table| table.name.clone())
    };
    if !table.is_empty() && !map.tables.iter().any(|entry| entry.name == table) {
        return Err(Error::UnknownTable(table.to_owned()));
    }
    let is_reachable =
        |node: &[u8]| nodes.iter().any(|status| status.alive && status.entry.iter().any(|e| e.node == node));
    let status = |entry: &PartitionEntry| {
        let mut entry = entry.clone();
        let voters = entry.replicas.iter().filter(|replica| replica.role() == ReplicaRole::Voter);
        let (voters, reachable) =
            voters.fold((0, 0), |(all, some), voter| (all + 1, some + u32::from(is_reachable(&voter.node))));
        let problem = match reachable {
            all if all == voters => String::new(),
            most if most * 2 > voters => format!("{most} of {voters} replicas reachable"),
            few => format!("{few} of {voters} replicas reachable: no majority"),
        };
        if reachable * 2 <= voters || !is_reachable(&entry.leader) {
            entry.leader.clear();
        }
        PartitionStatus {
            table_name: name(&entry),
            entry: Some(entry),
            problem,
            ..PartitionStatus::default()
        }
    };
    Ok(map
        .partitions
        .iter()
        .map(status)
        .filter(|status| table.is_empty() || status.table_name == table)
        .collect())
}

#[cfg(test)]
mod tests {
    use proto::v1::{ReplicaEntry, TableEntry};

    use super::*;

    #[test]
    fn partitions_without_a_majority_are_found_in_the_map() {
        let id = |number: u8| bytes::Bytes::from(vec![number; 16]);
        let node = |number: u8, alive| {
            let entry = Some(NodeEntry { node: id(number), ..NodeEntry::default() });
            NodeStatus { entry, alive, ..NodeStatus::default() }
        };
        let partition = |number: u64, replicas: [u8; 3]| PartitionEntry {
            partition: number,
            table: 1,
            replicas: replicas
                .map(|node| ReplicaEntry { node: id(node), ..ReplicaEntry::default() })
                .to_vec(),
            leader: id(replicas[0]),
            ..PartitionEntry::default()
        };
        let map = MapResponse {
            tables: vec![TableEntry { table: 1, name: "orders".into(), ..TableEntry::default() }],
            partitions: vec![partition(1, [1, 2, 3]), partition(2, [3, 4, 5]), partition(3, [3, 4, 1])],
            ..MapResponse::default()
        };
        let nodes = [node(1, false), node(2, false), node(3, true), node(4, true), node(5, true)];
        let listed = partitions_from_map(&map, &nodes, "orders").unwrap();
        let problems: Vec<_> = listed.iter().map(|partition| partition.problem.as_str()).collect();
        let none = "1 of 3 replicas reachable: no majority";
        let one = "2 of 3 replicas reachable";
        assert_eq!(problems, [none, "", one]);
        assert!(listed[0].entry.as_ref().unwrap().leader.is_empty(), "the leader is unreachable");
        assert_eq!(partitions_from_map(&map, &nodes, "others"), Err(Error::UnknownTable("others".into())));
    }
}
