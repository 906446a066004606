//! What a restore test does next, and where it places a table.

use std::collections::BTreeMap;
use std::time::Duration;

use control::meta_leader::ClusterView;
use internal::BackupTable;
use meta::{MetaState, restores};
use placement::{NodeId, Table};
use proto::v1::{RestoreProgress, TableEntry};

/// If a node with a part of a hidden table is silent for this long, the table is restored on other nodes.
const LOST_NODE_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) enum Decision<'a> {
    Restore(&'a BackupTable),
    Wait,
    /// The text is empty, or the reason for the failure.
    End(String),
}

/// Also returns the progress over all tables, once one has started.
pub(crate) fn decide<'a>(
    state: &MetaState,
    view: &ClusterView,
    tables: &'a [BackupTable],
) -> (Decision<'a>, Option<RestoreProgress>) {
    let restore = |at: usize| tables.get(at).map_or(Decision::End(String::new()), Decision::Restore);
    let Some(table) = state.tested_table().and_then(|table| state.map().tables.get(&table)) else {
        return (restore(0), None);
    };
    let at = position(tables, state.table_entry(table.id));
    let progress = restores::restore_progress(state, &view.observed(), &table.name).unwrap_or_default();
    let name = tables.get(at).map_or_default(name_of);
    let decision = if progress.is_permanent {
        Decision::End(format!("table {name}: {}", progress.problem))
    } else if let Some(node) = nodes_of(state, table).find(|node| view.has_full_disk(*node)) {
        Decision::End(format!("table {name}: the disk of {} is nearly full", state.name_of(node)))
    } else if restores::complete_tables(state, &view.observed()).contains(&table.id) {
        restore(at + 1)
    } else if is_lost(state, view, table) {
        restore(at)
    } else {
        Decision::Wait
    };
    let bytes = tables.iter().take(at).map(bytes_of).sum::<u64>() + progress.bytes;
    (decision, Some(RestoreProgress { bytes, total_bytes: tables.iter().map(bytes_of).sum(), ..progress }))
}

/// The free space of all nodes that can get replicas.
pub(crate) fn free_bytes(state: &MetaState, view: &ClusterView) -> BTreeMap<NodeId, u64> {
    let free = |node| Some((node, view.reports().last_report(node)?.report.load?.disk_free_bytes));
    view.alive().into_iter().filter(|node| state.is_serving(*node)).filter_map(free).collect()
}

/// The node of each partition: always the one with the most free space.
pub(crate) fn place(partitions: usize, partition_bytes: u64, mut free: BTreeMap<NodeId, u64>) -> Vec<NodeId> {
    let mut places = Vec::with_capacity(partitions);
    while places.len() < partitions {
        let Some((node, bytes)) = free.iter_mut().max_by_key(|(_, bytes)| **bytes) else { break };
        places.push(*node);
        *bytes = bytes.saturating_sub(partition_bytes.max(1));
    }
    places
}

pub(crate) fn bytes_of(table: &BackupTable) -> u64 {
    table.files.iter().map(|file| file.bytes).sum()
}

/// The position of the table in the backup from which a hidden table is restored.
fn position(tables: &[BackupTable], hidden: Option<TableEntry>) -> usize {
    let saved = hidden.and_then(|hidden| hidden.restore).map(|restore| restore.table);
    let id = |table: &BackupTable| table.entry.as_ref().map(|entry| entry.table);
    tables.iter().position(|table| id(table) == saved).unwrap_or_default()
}

fn name_of(table: &BackupTable) -> &str {
    table.entry.as_ref().map_or_default(|entry| entry.name.as_str())
}

fn nodes_of(state: &MetaState, table: &Table) -> impl Iterator<Item = NodeId> {
    let partitions = state.map().partitions_of(table.id).into_iter();
    partitions.flat_map(|partition| partition.replicas.iter().map(|replica| replica.node))
}

/// Whether a part of a hidden table is on a node that is lost or being drained.
fn is_lost(state: &MetaState, view: &ClusterView, table: &Table) -> bool {
    let silent = view.silent_for(state, LOST_NODE_TIMEOUT);
    nodes_of(state, table).any(|node| silent.contains(&node) || !state.is_serving(node))
}

#[cfg(test)]
mod tests {
    use proto::v1::TableRestore;

    use super::*;

    #[test]
    fn the_nodes_with_the_most_free_space_get_the_partitions() {
        let node = |number: u8| NodeId::from_bytes(&[number; 16]).unwrap();
        let free = BTreeMap::from([(node(1), 100), (node(2), 40), (node(3), 75)]);
        assert_eq!(place(4, 30, free.clone()), [node(1), node(3), node(1), node(3)]);
        assert_eq!(place(2, 0, [(node(1), 5), (node(2), 5)].into()).len(), 2);
        assert!(place(2, 30, BTreeMap::new()).is_empty());
    }

    #[test]
    fn a_test_continues_with_the_table_that_it_was_working_on() {
        let saved = |table| BackupTable {
            entry: Some(TableEntry { table, ..TableEntry::default() }),
            ..BackupTable::default()
        };
        let hidden = |table| {
            let restore = Some(TableRestore { table, ..TableRestore::default() });
            Some(TableEntry { table: 9, restore, ..TableEntry::default() })
        };
        let tables = [saved(3), saved(5), saved(7)];
        assert_eq!([3, 5, 7].map(|table| position(&tables, hidden(table))), [0, 1, 2]);
        assert_eq!(position(&tables, None), 0);
    }
}
