//! Restore tests: the tables of a backup are restored under hidden names, and compared with it.
//!
//! ```text
//!   StartJob ─▶ RestoreTable (first table) ─▶ RestoreTable (next table) ─▶ … ─▶ EndJob
//!                                                  └─▶ DropTable (first table)      └─▶ DropTable (last table)
//! ```
//!
//! The newest hidden table is the one that is being tested, so a new metadata leader continues with it. All
//! other hidden tables are obsolete.

use std::borrow::Cow;

use internal::MetaDone;
use internal::meta_result::Outcome;
use placement::{PartitionMap, TableId, TableName};
use proto::v1::BackupJob;
use proto::v1::cluster_event::Kind;

use super::jobs::description;
use super::records::RecordKey;
use super::rejection::Rejection;
use super::state::{CommandOutcome, MetaState};

/// The number of restore tests that the cluster remembers.
const MAX_TESTS: usize = 100;

impl MetaState {
    /// The running restore test and the last ones, newest first.
    pub fn restore_tests(&self) -> &[BackupJob] {
        &self.restore_tests
    }

    /// The running restore test.
    pub fn running_test(&self) -> Option<&BackupJob> {
        self.restore_tests.first().filter(|test| test.ended_ms == 0)
    }

    /// The last restore test that has ended, if it has failed.
    pub(crate) fn failed_test(&self) -> Option<&BackupJob> {
        self.restore_tests.iter().find(|test| test.ended_ms != 0).filter(|test| !test.failure.is_empty())
    }

    /// The last successful restore test.
    pub fn successful_test(&self) -> Option<&BackupJob> {
        self.restore_tests.iter().find(|test| test.ended_ms != 0 && test.failure.is_empty())
    }

    /// Whether a table is hidden, because it belongs to a restore test.
    pub fn is_test_table(&self, table: TableId) -> bool {
        self.test_of(table).is_some()
    }

    /// The hidden table that the running restore test is working on.
    pub fn tested_table(&self) -> Option<TableId> {
        let test = self.running_test()?;
        self.tables.keys().rev().find(|table| self.test_of(**table) == Some(test.id.as_str())).copied()
    }

    /// The hidden tables that no restore test needs any more.
    pub fn obsolete_test_tables(&self) -> Vec<TableName> {
        let tested = self.tested_table();
        let hidden = self.map.tables.values().filter(|table| self.is_test_table(table.id));
        hidden.filter(|table| Some(table.id) != tested).map(|table| table.name.clone()).collect()
    }

    /// The map without hidden tables.
    pub(crate) fn map_without_tests(&self) -> Cow<'_, PartitionMap> {
        if !self.tables.keys().any(|table| self.is_test_table(*table)) {
            return Cow::Borrowed(&self.map);
        }
        let mut map = self.map.clone();
        map.tables.retain(|table, _| !self.is_test_table(*table));
        map.partitions.retain(|_, partition| !self.is_test_table(partition.table));
        Cow::Owned(map)
    }

    /// The restore test that a table belongs to.
    fn test_of(&self, table: TableId) -> Option<&str> {
        let restore = self.tables.get(&table)?.restore.as_ref()?;
        Some(restore.test.as_str()).filter(|test| !test.is_empty())
    }

    /// Starts a restore test, unless one is running.
    pub(super) fn start_test(&mut self, test: BackupJob) -> Result<CommandOutcome, Rejection> {
        if self.restore_tests.iter().any(|known| known.id == test.id) {
            return Ok(CommandOutcome::already(Outcome::Done(MetaDone {})));
        }
        if let Some(running) = self.running_test() {
            return Err(Rejection::JobRunning(running.id.clone()));
        }
        self.begin_event(Kind::Backup, &test.id, format!("{} has started", description(&test)));
        self.restore_tests.insert(0, BackupJob { ended_ms: 0, ..test });
        self.restore_tests.truncate(MAX_TESTS);
        self.mark_changed(RecordKey::RestoreTests);
        Ok(CommandOutcome::done())
    }
}

#[cfg(test)]
mod tests {
    use internal::meta_command::Command;
    use internal::{DropTable, EndJob, RejectionKind, RestoreTable, StartJob};
    use proto::v1::{BackupSource, TableRestore, backup_job};

    use super::*;
    use crate::testing::{apply, cluster, must, rejected, table};

    fn start(id: &str) -> Command {
        let job = BackupJob {
            id: id.to_owned(),
            kind: backup_job::Kind::RestoreTest.into(),
            ..BackupJob::default()
        };
        Command::StartJob(StartJob { job: Some(job) })
    }

    fn end(id: &str, failure: &str) -> Command {
        Command::EndJob(EndJob { id: id.to_owned(), ended_ms: 9, failure: failure.to_owned() })
    }

    /// Restores a table for a test.
    fn restore(name: &str, test: &str) -> Command {
        let Command::CreateTable(create) = table(name, &[&[1], &[1]]) else { unreachable!() };
        let source = Some(BackupSource::default());
        let restore = TableRestore { source, test: test.to_owned(), ..TableRestore::default() };
        Command::RestoreTable(RestoreTable { create: Some(create), restore: Some(restore) })
    }

    #[test]
    fn a_test_runs_beside_a_backup_and_its_result_stays() {
        let mut state = cluster(1);
        let backup = BackupJob { id: "backup".to_owned(), ..BackupJob::default() };
        must(&mut state, Command::StartJob(StartJob { job: Some(backup) }));
        must(&mut state, start("one"));
        assert!(apply(&mut state, start("one")).already);
        assert_eq!(rejected(&mut state, start("two")), RejectionKind::JobRunning);
        assert_eq!(state.running_job().unwrap().id, "backup");

        must(&mut state, end("one", ""));
        assert!(apply(&mut state, end("one", "too late")).already);
        must(&mut state, start("two"));
        must(&mut state, end("two", "bucket 5 is damaged"));
        assert_eq!(state.successful_test().unwrap().id, "one");
        assert_eq!(state.failed_test().unwrap().failure, "bucket 5 is damaged");
        must(&mut state, start("three"));
        assert_eq!(state.failed_test().unwrap().id, "two", "the new test has no result yet");
        must(&mut state, end("three", ""));
        assert!(state.failed_test().is_none() && state.running_test().is_none());
        assert!(state.running_job().is_some(), "the backup continues");

        let records = state.records().into_iter();
        let loaded = MetaState::load(records.filter_map(|change| Some((change.key, change.value?)))).unwrap();
        assert_eq!(loaded, state);
        for number in 0..MAX_TESTS {
            must(&mut state, start(&number.to_string()));
            must(&mut state, end(&number.to_string(), ""));
        }
        assert_eq!(state.restore_tests().len(), MAX_TESTS);
    }

    #[test]
    fn only_the_newest_table_of_the_running_test_is_needed() {
        let mut state = cluster(1);
        must(&mut state, table("orders", &[&[1]]));
        let obsolete = |state: &MetaState| {
            let names = state.obsolete_test_tables().into_iter();
            names.map(|name| name.to_string()).collect::<Vec<_>>()
        };
        assert!(matches!(state.map_without_tests(), Cow::Borrowed(_)));
        must(&mut state, start("one"));
        must(&mut state, restore("hidden-1", "one"));
        assert_eq!((state.tested_table(), obsolete(&state)), (Some(TableId(2)), Vec::new()));
        must(&mut state, restore("hidden-2", "one"));
        assert_eq!((state.tested_table(), obsolete(&state)), (Some(TableId(3)), vec!["hidden-1".to_owned()]));
        assert_eq!((state.map().tables.len(), state.map().partitions.len()), (3, 5));
        let visible = state.map_without_tests();
        assert_eq!((visible.tables.len(), visible.partitions.len()), (1, 1));

        must(&mut state, end("one", ""));
        must(&mut state, start("two"));
        assert_eq!((state.tested_table(), obsolete(&state).len()), (None, 2));
        for name in obsolete(&state) {
            must(&mut state, Command::DropTable(DropTable { name }));
        }
        assert!(obsolete(&state).is_empty() && !state.has_restores());
    }
}
