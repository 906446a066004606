//! Why serving nodes of a balanced cluster have no replica.

use super::by_load::SATURATED_UTILISATION;
use super::by_size::MIN_PART_BYTES;
use super::cost_model::CostModel;
use super::draft::{Draft, DraftPartition};
use super::nodes::NodeIndex;
use super::rebalancer::Cluster;

/// The most nodes that are named.
const MAX_NAMES: usize = 8;

/// Names the idle nodes, the reason, and what to do. Empty: there are none, or there is no table yet.
pub(super) fn describe(cluster: &Cluster<'_>, draft: &Draft<'_>, model: Option<&CostModel<'_>>) -> String {
    let nodes = draft.nodes;
    let mut idle = nodes.available.clone();
    draft.partitions.iter().flat_map(|partition| &partition.replicas).for_each(|node| idle.remove(*node));
    let idle: Vec<NodeIndex> = idle.iter().collect();
    if idle.is_empty() || draft.partitions.is_empty() {
        return String::new();
    }
    let is_saturated = |node: &NodeIndex| {
        model.is_some_and(|model| model.measured_utilisation(*node) >= SATURATED_UTILISATION)
    };
    let is_busy = |partition: &DraftPartition| {
        partition.replicas.iter().any(is_saturated)
            && model.is_some_and(|model| model.weight(partition).leader > 0.0)
    };
    let fits = |partition: &DraftPartition, to: NodeIndex| {
        partition.replicas.iter().any(|from| nodes.keeps_separation(&partition.replicas, *from, to))
    };
    let mut needy = draft
        .partitions
        .iter()
        .filter(|partition| partition.bytes >= 2 * MIN_PART_BYTES || is_busy(partition));
    let is_limited = |partition: &&DraftPartition| {
        let limits = cluster.limits.get(&partition.table);
        !partition.has_room || limits.is_none_or(|limits| draft.table(partition.table).len() >= *limits.end())
    };
    // If no table can be split, more data or load would change nothing.
    let is_fixed = draft.partitions.iter().all(|partition| is_limited(&partition));
    let limited = needy.clone().find(is_limited).or(draft.partitions.first().filter(|_| is_fixed));
    let limited = limited.and_then(|full| cluster.map.tables.get(&full.table));
    let reason = if idle.iter().all(|node| nodes.max_replicas[*node] == 0) {
        "the disks are nearly full or failing".to_owned()
    } else if !idle.iter().any(|to| draft.partitions.iter().any(|partition| fits(partition, *to))) {
        "replicas would share a machine or a zone".to_owned()
    } else if let Some(table) = limited.filter(|table| table.allows_any_keys()) {
        format!("the table {} is not split, because it allows transactions over any keys", table.name)
    } else if let Some(table) = limited {
        format!(
            "the table {} is not split further; check its maximum number of partitions, its buckets, the memory \
             of its nodes, and the setting `rebalance`",
            table.name
        )
    } else if needy.any(is_busy) {
        "a split would not raise the capacity, because the load is on few keys or the nodes share processors"
            .to_owned()
    } else {
        format!(
            "the tables have too little data and load for more partitions; a partition is split from {} MiB on, \
             or when a node is short of processor time; to spread a table now, raise its `partitions`",
            (2 * MIN_PART_BYTES) >> 20
        )
    };
    let names = idle.iter().filter_map(|node| cluster.map.nodes.get(&nodes.id(*node)));
    let mut names: Vec<&str> = names.map(|node| node.name.as_str()).collect();
    names.sort_unstable();
    let more = names.len().checked_sub(MAX_NAMES).filter(|more| *more > 0);
    names.truncate(MAX_NAMES);
    let more = more.map_or_default(|more| format!(" and {more} more"));
    format!(
        "{}{more} {} no replicas: {reason}",
        names.join(", "),
        if idle.len() == 1 { "has" } else { "have" }
    )
}
