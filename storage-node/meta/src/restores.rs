//! Tables that are restored from a backup.
//!
//! ```text
//!   RestoreTable   the table with its partitions; clients do not see it
//!        │ each node takes the items of its first replicas from the backup, and the groups elect leaders
//!        ▼
//!   ShowTable      clients see the table
//! ```
//!
//! Dropping the table cancels the restore.

use bytes::Bytes;
use internal::meta_result::Outcome;
use internal::restore::table_summary;
use internal::{DropTable, MetaDone, RestoreTable, ShowTable};
use placement::{NodeId, NodeState, TableId, TableName};
use proto::v1::cluster_event::Kind;
use proto::v1::index_status::State;
use proto::v1::{BackupSource, RestoreProgress, TableEntry, TableRestore, backup_job};

use super::records::RecordKey;
use super::rejection::Rejection;
use super::reports::ObservedReports;
use super::state::{CommandOutcome, MetaState};
use super::status;

impl MetaState {
    /// Creates a table that begins with data of a backup.
    pub(super) fn restore_table(&mut self, restore: RestoreTable) -> Result<CommandOutcome, Rejection> {
        let (Some(create), Some(restore)) = (restore.create, restore.restore) else {
            return Err(Rejection::Invalid("a restore needs a table and its backup".to_owned()));
        };
        if restore.source.is_none() {
            return Err(Rejection::Invalid("a restore needs the source of its backup".to_owned()));
        }
        let outcome = self.add_table(&create, Some(restore.clone()))?;
        if !outcome.already {
            self.record_restored_table(&create.name, &restore);
        }
        Ok(outcome)
    }

    /// Drops a table, unless it has become visible.
    pub(super) fn cancel_restore(&mut self, table: TableId) -> Result<CommandOutcome, Rejection> {
        match self.map.tables.get(&table).filter(|_| self.is_being_restored(table)) {
            Some(table) => self.drop_table(&DropTable { name: table.name.to_string() }),
            None => Ok(CommandOutcome::already(Outcome::Done(MetaDone {}))),
        }
    }

    /// Makes a restored table visible.
    pub(super) fn show_table(&mut self, show: ShowTable) -> CommandOutcome {
        let id = TableId(show.table);
        let details = self.tables.get_mut(&id);
        let Some((restore, details)) = details.and_then(|details| Some((details.restore.take()?, details)))
        else {
            return CommandOutcome::already(Outcome::Done(MetaDone {}));
        };
        let restore = TableRestore { items: show.items, ..restore };
        // All users of the table can read this.
        let source = restore.source.clone().map(|source| BackupSource { store: String::new(), ..source });
        details.restored =
            Some(TableRestore { source, start: Bytes::new(), end: Bytes::new(), ..restore.clone() });
        self.mark_changed(RecordKey::Table(id));
        if let Some(name) = self.map.tables.get(&id).map(|table| table.name.to_string()) {
            self.record_restored_table(&name, &restore);
            self.end_event(
                Kind::Backup,
                &name,
                format!("table {name} was restored: {}", table_summary(&restore)),
            );
        }
        CommandOutcome::done()
    }

    /// Whether a table is being restored, and so is invisible to clients.
    pub fn is_being_restored(&self, table: TableId) -> bool {
        self.tables.get(&table).is_some_and(|details| details.restore.is_some())
    }

    /// Whether any table is being restored.
    pub fn has_restores(&self) -> bool {
        self.tables.values().any(|details| details.restore.is_some())
    }

    /// Rejects changes of a table that is being restored.
    pub(super) fn check_is_complete(&self, table: TableId) -> Result<(), Rejection> {
        match self.map.tables.get(&table).filter(|table| self.is_being_restored(table.id)) {
            Some(table) => Err(Rejection::TableRestore(format!(
                "table {} is being restored: wait until it is complete, or drop it to cancel the restore",
                table.name
            ))),
            None => Ok(()),
        }
    }
}

/// Whether the running restore of the cluster has yet to create a table. A new table would take its name.
pub fn awaits_cluster_restore(state: &MetaState, name: &TableName) -> bool {
    let job = state.running_job().filter(|job| job.kind() == backup_job::Kind::ClusterRestore);
    job.is_some_and(|job| job.tables.iter().any(|table| table.name == name.as_str() && table.started_ms == 0))
}

/// Whether two restores ask for the same state. The newest state can have advanced between them.
pub fn is_same_request(one: &TableRestore, other: &TableRestore) -> bool {
    let request = |restore: &TableRestore| {
        let TableRestore { source, table, identity, start, end, to, test, .. } = restore.clone();
        let BackupSource { cluster, backup, .. } = source.unwrap_or_default();
        (cluster, to.is_empty().then_some(backup), table, identity, start, end, to, test)
    };
    request(one) == request(other)
}

/// Handles a restore request for an existing table. It succeeds if the same restore is active.
pub(super) fn check_existing_restore(
    restore: &TableRestore,
    name: TableName,
    entry: TableEntry,
) -> Result<CommandOutcome, Rejection> {
    if entry.restore.as_ref().is_some_and(|active| is_same_request(active, restore)) {
        return Ok(CommandOutcome::already(Outcome::Table(entry)));
    }
    Err(Rejection::TableExists { name, difference: ", and a restore never replaces a table".to_owned() })
}

/// The restored tables that are complete: each partition has a leader and is counted, and each index is built.
pub fn complete_tables(state: &MetaState, observed: &ObservedReports<'_>) -> Vec<TableId> {
    let mut tables: Vec<_> =
        state.map().tables.values().filter(|table| state.is_being_restored(table.id)).collect();
    if tables.is_empty() {
        return Vec::new();
    }
    let alive = observed.alive();
    let groups = observed.reports.groups(&alive);
    tables.retain(|table| {
        let partitions = state.map().partitions_of(table.id);
        let is_counted = |partition| {
            let mut reports =
                alive.iter().filter_map(|node| observed.reports.restore_on(*node, partition)).peekable();
            reports.peek().is_none() || reports.any(|report| report.items.is_some())
        };
        partitions.iter().all(|partition| groups.leader(partition.id).is_some() && is_counted(partition.id))
            // An index whose build fails for this data would otherwise hide the table forever.
            && status::indexes(state, observed, &table.name)
                .iter()
                .all(|index| index.state() != State::Building)
    });
    tables.into_iter().map(|table| table.id).collect()
}

/// The progress of a table's restore, from the last reports of all nodes. None: it is not being
/// restored.
pub fn restore_progress(
    state: &MetaState,
    observed: &ObservedReports<'_>,
    table: &TableName,
) -> Option<RestoreProgress> {
    let table = state.map().table_named(table)?.id;
    let started_ms = state.tables.get(&table)?.restore.as_ref()?.started_ms;
    let alive = observed.alive();
    let mut progress = RestoreProgress { items: Some(0), ..RestoreProgress::default() };
    for partition in state.map().partitions_of(table) {
        let nodes = partition.replicas.iter().map(|replica| replica.node);
        let reports: Vec<_> = nodes
            .filter(|node| alive.contains(node))
            .filter_map(|node| Some((node, observed.reports.restore_on(node, partition.id)?)))
            .collect();
        // The slowest replica counts.
        let total_bytes = reports.iter().map(|(_, report)| report.total_bytes).max().unwrap_or_default();
        let incomplete = reports.iter().filter(|(_, report)| report.items.is_none());
        progress.bytes += incomplete.map(|(_, report)| report.bytes).min().unwrap_or(total_bytes);
        progress.total_bytes += total_bytes;
        let items = reports.iter().find_map(|(_, report)| report.items);
        progress.items = progress.items.zip(items).map(|(sum, items)| sum + items);
        // A majority of the replicas is enough to complete the partition.
        let failed = reports.iter().filter(|(_, report)| report.is_permanent).count();
        let is_permanent = 2 * failed >= partition.replicas.len();
        let problems = reports.iter().filter(|(_, report)| !report.problem.is_empty());
        if (progress.problem.is_empty() || is_permanent)
            && let Some((node, report)) = problems.max_by_key(|(_, report)| report.is_permanent)
        {
            progress.problem = format!("{}: {}", state.name_of(*node), report.problem);
            progress.is_permanent = is_permanent;
        }
        let silence_ms = |node: NodeId| observed.reports.silence_ms(node, observed.now_ms);
        let silent = partition.voters().find(|voter| silence_ms(voter.node) > observed.alive_within_ms);
        if progress.problem.is_empty()
            && let Some(voter) = silent.filter(|_| !partition.has_majority(&alive))
        {
            progress.problem = format!("{} does not respond", state.name_of(voter.node));
        }
    }
    let members = state.map().nodes.values().filter(|node| node.state != NodeState::Removed).count();
    if let Some(now_ms) = observed.reports.common_clock_ms(&alive, members, observed.now_ms) {
        let left_bytes = u128::from(progress.total_bytes.saturating_sub(progress.bytes));
        let left_ms = left_bytes * u128::from(now_ms.saturating_sub(started_ms));
        let left_ms = left_ms.checked_div(progress.bytes.into()).unwrap_or_default();
        progress.left_ms = u64::try_from(left_ms).unwrap_or(u64::MAX);
    }
    Some(progress)
}

#[cfg(test)]
mod tests;
