//! Finds the tables that a replica of the meta group cannot continue, because it has missed changes of their
//! replicas. Its map would destroy the replicas that it does not list, and create the listed ones again without data.
//!
//! | what a surviving node has | what was missed |
//! |---|---|
//! | a partition or replica whose id was never given out, also in a Raft configuration | a new table, move or split |
//! | a later epoch, and no split or merge is listed | a split or merge |
//! | a later map, but not a listed replica | a move, merge or drop |

use std::collections::BTreeSet;

use internal::{GroupReport, InventoryResponse};
use placement::{NodeId, PartitionId, TableId};

use super::state::MetaState;

/// The tables with missed changes. `state` does not list those that were created later.
pub fn changed_tables<'a>(
    state: &MetaState,
    survivors: impl IntoIterator<Item = (&'a NodeId, &'a InventoryResponse)>,
) -> BTreeSet<TableId> {
    let reshaping = state.reshaping();
    let mut tables = BTreeSet::new();
    for (node, inventory) in survivors {
        let later = inventory.replicas.iter().filter(|replica| is_later(state, &reshaping, replica));
        tables.extend(later.filter_map(|replica| table_of(state, replica)));
        if inventory.map_revision > state.map().revision.0 {
            tables.extend(tables_with_destroyed_replicas(state, *node, inventory));
        }
    }
    // The replicas of a dropped table are destroyed anyway.
    tables.retain(|table| state.map().tables.contains_key(table) || table.0 >= state.counters.table);
    tables
}

fn is_later(state: &MetaState, reshaping: &BTreeSet<PartitionId>, found: &GroupReport) -> bool {
    let partition = PartitionId(found.partition);
    let mut replicas = found.voters.iter().chain(&found.learners).chain([&found.replica]);
    let listed = state.bootstrap(partition).filter(|_| !reshaping.contains(&partition));
    found.partition >= state.counters.partition
        || replicas.any(|replica| *replica >= state.counters.replica)
        || listed.zip(found.descriptor).is_some_and(|(listed, owned)| owned.epoch > listed.epoch.0)
}

/// None for the meta group.
fn table_of(state: &MetaState, found: &GroupReport) -> Option<TableId> {
    let listed = state.map().partitions.get(&PartitionId(found.partition));
    listed.map(|listed| listed.table).or_else(|| Some(TableId(found.descriptor?.table)))
}

/// A node with a later map has created all listed replicas, unless they wait for a backup.
fn tables_with_destroyed_replicas(
    state: &MetaState,
    node: NodeId,
    inventory: &InventoryResponse,
) -> BTreeSet<TableId> {
    let held: BTreeSet<u64> = inventory.replicas.iter().map(|found| found.replica).collect();
    let listed = state.map().partitions.values().filter(|listed| !state.is_being_restored(listed.table));
    let lacking =
        listed.filter(|listed| listed.replica_on(node).is_some_and(|own| !held.contains(&own.id.0)));
    lacking.map(|listed| listed.table).collect()
}

#[cfg(test)]
mod tests {
    use internal::meta_command::Command;
    use internal::{Descriptor, DropTable, StartSplit};

    use super::*;
    use crate::testing::{cluster, must, node, table};

    /// The tables 1 and 2 have the partitions 1 and 2 on node 1, with the replicas 2 and 3. Partition 2 is being
    /// split into partition 4 with replica 5. Table 3 was dropped.
    fn state() -> MetaState {
        let mut state = cluster(2);
        for name in ["one", "two", "three"] {
            must(&mut state, table(name, &[&[1]]));
        }
        must(&mut state, Command::DropTable(DropTable { name: "three".to_owned() }));
        must(&mut state, Command::StartSplit(StartSplit { partition: 2, first_bucket: 16 }));
        state
    }

    fn replica(table: u32, partition: u64, replica: u64, epoch: u64) -> GroupReport {
        let descriptor = Some(Descriptor { table, epoch, ..Descriptor::default() });
        GroupReport { partition, replica, descriptor, ..GroupReport::default() }
    }

    #[test]
    fn only_changes_that_the_metadata_does_not_know_count() {
        let state = state();
        let same = state.map().revision.0;
        let later = same + 1;
        let one = || replica(1, 1, 2, 1);
        let two = || replica(2, 2, 3, 1);
        let meta = GroupReport { replica: 1, voters: vec![1, 9], ..GroupReport::default() };
        let cases: [(_, _, _, _, &[u32]); 12] = [
            ("only other nodes have changed", 1, later, vec![one(), two()], &[]),
            ("the replicas are not created yet", 1, same, vec![], &[]),
            (
                "the listed split is done",
                1,
                later,
                vec![one(), replica(2, 2, 3, 2), replica(2, 4, 5, 2)],
                &[],
            ),
            ("a dropped table is not destroyed yet", 1, same, vec![replica(3, 3, 9, 2)], &[]),
            ("the voters of the meta group have changed", 2, later, vec![meta], &[]),
            ("a replica has moved away", 1, later, vec![two()], &[1]),
            ("a replica has moved here", 2, later, vec![replica(1, 1, 6, 1)], &[1]),
            ("another voter has moved", 1, same, vec![GroupReport { voters: vec![2, 6], ..one() }], &[1]),
            ("a merge has begun", 1, same, vec![replica(1, 1, 2, 2), two()], &[1]),
            ("a split is in the log", 1, same, vec![one(), two(), replica(1, 5, 0, 1)], &[1]),
            ("a table was created", 2, later, vec![replica(4, 5, 6, 1)], &[4]),
            ("both tables were dropped", 1, later, vec![], &[1, 2]),
        ];
        for (case, number, map_revision, replicas, expected) in cases {
            let inventory = InventoryResponse { replicas, map_revision, ..InventoryResponse::default() };
            let changed = changed_tables(&state, [(&node(number), &inventory)]);
            assert_eq!(changed.into_iter().map(|table| table.0).collect::<Vec<_>>(), expected, "{case}");
        }
    }
}
