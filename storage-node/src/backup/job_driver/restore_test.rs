//! Restore tests: the tables of a backup are restored one after the other under hidden names, with one replica
//! of each partition. The nodes compare the items with the backup, and then apply the changes since.

use std::collections::BTreeMap;
use std::time::Duration;

use backup_store::Inventory;
use placement::{NodeId, NodeState, Table, TableName};
use proto::v1::meta_command::Command;
use proto::v1::{
    BackupJob, BackupManifest, BackupSource, BackupTable, DropTable, NodeList, RestoreTable, TableEntry,
    TableRestore,
};
use proto::{Code, convert};
use state_machine::meta::{MetaState, restores};
use tokio::time::Instant;

use super::saving::has_full_disk;
use super::schedule::set_ms;
use super::{JobDriver, MAX_JOB_TIME, Problem, SLOW_STEP, Step};
use crate::backup::jobs::new_test;
use crate::backup::restore_calls::{in_store, restore_command};
use crate::control::meta_leader::{ALIVE_TIMEOUT, ClusterView};
use crate::seams::{clock, runtime};

/// If a node with a part of a hidden table is silent for this long, the table is restored on other nodes.
const LOST_AFTER: Duration = Duration::from_secs(60);
/// The pause after an error.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The running restore test, as far as this node has driven it.
#[derive(Default)]
pub struct TestDriver {
    id: String,
    manifest: BackupManifest,
    /// It has a cache, so a step that was too slow is faster the next time.
    inventory: Option<Inventory>,
    /// When to try again after an error.
    retry_at: Option<Instant>,
}

impl JobDriver {
    /// Starts a restore test if one is due, and records whether a successful one is overdue.
    pub(super) async fn follow_test_schedule(&self, state: &MetaState) {
        let config = self.stores.config();
        let now_ms = config.backup_test_schedule.as_ref().and_then(|_| self.meta.common_ms(state));
        let Some((schedule, now_ms)) = config.backup_test_schedule.clone().zip(now_ms) else {
            self.meta.record_overdue_test(None);
            return;
        };
        // Before the first test, the time since the schedule was set counts.
        let set_ms = set_ms(state, "backup_test_schedule");
        let successful_ms = state.successful_test().map(|test| test.started_ms);
        let overdue_ms = successful_ms.max(set_ms).and_then(|since_ms| schedule.overdue_ms(since_ms, now_ms));
        self.meta.record_overdue_test(overdue_ms);

        let last_ms = state.restore_tests().first().map(|test| test.started_ms);
        let is_due = schedule.is_due([set_ms, last_ms].into_iter().flatten(), now_ms);
        let (Some(store), Some(cluster)) = (config.backup_store.clone(), state.cluster()) else { return };
        if is_due && state.running_test().is_none() && !self.newest.id.is_empty() {
            let cluster = cluster.to_bytes().to_vec().into();
            let source = BackupSource {
                store: store.to_string(),
                cluster,
                backup: self.newest.id.clone(),
                ..BackupSource::default()
            };
            self.start_scheduled(state, new_test(source, now_ms)).await;
        }
    }

    /// Does the next step of the running restore test, and drops hidden tables that are no longer needed.
    pub(super) async fn follow_test(&mut self, state: &MetaState) {
        for name in state.obsolete_test_tables() {
            if let Err(error) =
                self.meta.propose(Command::DropTable(DropTable { name: name.to_string() })).await
            {
                // The next pass tries again.
                tracing::debug!(why = error.message, "a table of a restore test cannot be dropped yet");
            }
        }
        let Some(test) = state.running_test() else {
            self.test = TestDriver::default();
            return;
        };
        if self.test.retry_at.is_some_and(|at| clock::now() < at) {
            return;
        }
        if Duration::from_millis(self.now_ms(state, test) - test.started_ms) > MAX_JOB_TIME {
            self.end(state, test, "the restore test did not end within 24 hours".to_owned()).await;
            return;
        }
        // A slow store must not delay a backup, whose pinned states would be released.
        let step = tokio::time::timeout(SLOW_STEP, self.advance_test(test, state)).await;
        let is_slow = |_| Err(Problem("the backup store does not respond, or is slow".to_owned()));
        match step.unwrap_or_else(is_slow) {
            Ok(Step::End(failure)) => self.end(state, test, failure).await,
            Ok(Step::Next | Step::Wait) => {}
            Err(Problem(problem)) => {
                tracing::warn!(test = test.id, problem, "a restore test makes no progress");
                self.progress.update(test, |known| known.problem = problem);
                self.test.retry_at = Some(clock::now() + RETRY_INTERVAL);
            }
        }
    }

    async fn advance_test(&mut self, test: &BackupJob, state: &MetaState) -> Result<Step, Problem> {
        let source = test.source.clone().unwrap_or_default();
        if self.test.id != test.id {
            let manifest = match self.open(&source)?.manifest(&source.backup).await {
                Err(error) if error.is_permanent() => return Ok(Step::End(error.to_string())),
                manifest => manifest?,
            };
            self.test = TestDriver { id: test.id.clone(), manifest, ..TestDriver::default() };
        }
        let tables = &self.test.manifest.tables;
        let tested = state.tested_table().and_then(|table| state.map().tables.get(&table));
        let mut next = 0;
        if let Some(table) = tested {
            next = position(tables, state.table_entry(table.id));
            let view = self.meta.view();
            let progress = restores::restore_progress(state, &view.observed(), &table.name);
            let progress = progress.unwrap_or_default();
            let name = tables.get(next).map(name_of).unwrap_or_default();
            if progress.is_permanent {
                return Ok(Step::End(format!("table {name}: {}", progress.problem)));
            }
            if let Some(node) = nodes_of(state, table).find(|node| has_full_disk(&view, *node)) {
                let node = state.name_of(node);
                return Ok(Step::End(format!("table {name}: the disk of {node} is nearly full")));
            }
            let bytes = tables.iter().take(next).map(bytes_of).sum::<u64>() + progress.bytes;
            self.progress.update(test, |known| {
                (known.bytes, known.total_bytes) = (bytes, tables.iter().map(bytes_of).sum::<u64>());
                known.problem = progress.problem;
            });
            if restores::complete_tables(state, &view.observed()).contains(&table.id) {
                next += 1;
            } else if !is_lost(state, &view, table) {
                return Ok(Step::Wait);
            }
        }
        match tables.get(next).cloned() {
            Some(table) => Box::pin(self.test_table(test, source, &table, state)).await,
            None => Ok(Step::End(String::new())),
        }
    }

    /// Starts to restore a table under a hidden name.
    async fn test_table(
        &mut self,
        test: &BackupJob,
        source: BackupSource,
        table: &BackupTable,
        state: &MetaState,
    ) -> Result<Step, Problem> {
        self.meta.wait_for_reports(state, clock::now() + ALIVE_TIMEOUT).await;
        let name = TableName::parse(&format!("restore-test-{}", runtime::random_uuid()));
        let name = name.map_err(|error| Problem(error.to_string()))?;
        let saved = TableEntry { replicas: 1, ..table.entry.clone().unwrap_or_default() };
        let inventory = match self.test.inventory.take() {
            Some(inventory) => inventory,
            None => Inventory::read(&self.open(&source)?).await?,
        };
        let plan = match self.test.inventory.insert(inventory).plan_test(&saved, &source.backup).await {
            Err(error) if error.is_permanent() => return Ok(Step::End(error.to_string())),
            plan => plan?,
        };
        let started_ms = self.now_ms(state, test);
        let restore =
            TableRestore { started_ms, test: test.id.clone(), ..in_store(plan.restore, &source.store) };
        let mut command = restore_command(&self.meta, state, &name, &saved, restore)?;
        if let Command::RestoreTable(RestoreTable { create: Some(create), .. }) = &mut command {
            let partition_bytes = bytes_of(table) / create.partitions.len().max(1) as u64;
            let nodes = place(create.partitions.len(), partition_bytes, self.free_bytes(state));
            for (list, node) in create.partitions.iter_mut().zip(nodes) {
                *list = NodeList { nodes: vec![convert::node_bytes(node)] };
            }
        }
        match self.meta.propose(command).await {
            // The nodes have no memory for more replicas, or the cluster has too many tables.
            Err(failure) if failure.status_code() == Code::ResourceExhausted => {
                Ok(Step::End(format!("table {}: {}", saved.name, failure.message)))
            }
            Err(failure) => Err(failure.into()),
            Ok(_) => Ok(Step::Next),
        }
    }

    /// The free space of all nodes that can get replicas.
    fn free_bytes(&self, state: &MetaState) -> BTreeMap<NodeId, u64> {
        let view = self.meta.view();
        let alive = view.alive();
        let nodes = alive.into_iter().filter(|node| is_serving(state, *node));
        let free = |node| Some((node, view.reports().last_report(node)?.report.load?.disk_free_bytes));
        nodes.filter_map(free).collect()
    }
}

/// The node of each partition: always the one with the most free space.
fn place(partitions: usize, partition_bytes: u64, mut free: BTreeMap<NodeId, u64>) -> Vec<NodeId> {
    let mut places = Vec::with_capacity(partitions);
    while places.len() < partitions {
        let Some((node, bytes)) = free.iter_mut().max_by_key(|(_, bytes)| **bytes) else { break };
        places.push(*node);
        *bytes = bytes.saturating_sub(partition_bytes.max(1));
    }
    places
}

/// The position of the table in the backup from which a hidden table is restored.
fn position(tables: &[BackupTable], hidden: Option<TableEntry>) -> usize {
    let saved = hidden.and_then(|hidden| hidden.restore).map(|restore| restore.table);
    let id = |table: &BackupTable| table.entry.as_ref().map(|entry| entry.table);
    tables.iter().position(|table| id(table) == saved).unwrap_or_default()
}

fn name_of(table: &BackupTable) -> &str {
    table.entry.as_ref().map(|entry| entry.name.as_str()).unwrap_or_default()
}

fn bytes_of(table: &BackupTable) -> u64 {
    table.files.iter().map(|file| file.bytes).sum()
}

fn nodes_of(state: &MetaState, table: &Table) -> impl Iterator<Item = NodeId> {
    let partitions = state.map().partitions_of(table.id).into_iter();
    partitions.flat_map(|partition| partition.replicas.iter().map(|replica| replica.node))
}

fn is_serving(state: &MetaState, node: NodeId) -> bool {
    state.map().nodes.get(&node).is_some_and(|node| node.state == NodeState::Serving)
}

/// Whether a part of a hidden table is on a node that is lost or being drained.
fn is_lost(state: &MetaState, view: &ClusterView, table: &Table) -> bool {
    let silent = view.silent_for(state, LOST_AFTER);
    nodes_of(state, table).any(|node| silent.contains(&node) || !is_serving(state, node))
}

#[cfg(test)]
mod tests {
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
            files: Vec::new(),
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
