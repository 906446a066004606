//! Whether the newest state can be restored, and when an automatic backup starts if it cannot.

use backup_store::id;
use backup_store::increments::{continues, follows, is_continuous, timeline_of};
use internal::{BackupIncrement, BackupManifest, BackupTable};
use proto::v1::backup_job::Kind;
use proto::v1::{BackupJob, TableEntry};

/// The minimum time between two automatic backups, unless a table has none yet, the cluster was set back, or
/// a mark waits.
const MIN_BACKUP_INTERVAL_MS: u64 = 60_000;
/// The same after a failed backup, which can leave many files in the store.
const FAILED_BACKUP_INTERVAL_MS: u64 = 600_000;
/// The newest changes are late if the last saved ones are older.
const MAX_AGE_MS: u64 = 20_000;

/// What the store has of the tables with continuous backup.
pub(crate) struct Coverage<'a> {
    pub tables: &'a [TableEntry],
    /// The newest backup. Empty: there is none, or it cannot be read.
    pub backup: &'a BackupManifest,
    pub is_damaged: bool,
    /// Whether a mark waits for a backup.
    pub is_awaited: bool,
    pub last_increment: &'a BackupIncrement,
}

/// Why a backup is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    MissingTable,
    MissingChanges,
    Damage,
}

impl Coverage<'_> {
    /// Whether all tables can be restored up to now.
    pub(crate) fn is_complete(&self, now_ms: u64) -> bool {
        let is_followed =
            |table| saved_in(self.backup, table).is_some_and(|saved| follows(self.last_increment, saved));
        self.last_increment.saved.iter().all(|run| run.clock_ms + MAX_AGE_MS > now_ms)
            && self.tables.iter().all(is_followed)
    }

    /// Why a backup to a store starts now. `job` is the running or last job.
    pub(crate) fn due_backup(&self, store: &str, job: Option<&BackupJob>, now_ms: u64) -> Option<Cause> {
        let cause = self.cause()?;
        let Some(job) = job else { return Some(cause) };
        let is_newest = self.backup.source.as_ref().is_some_and(|source| source.backup == job.id);
        let is_set_back =
            self.backup.source.is_some() && self.backup.timeline < timeline_of(self.last_increment);
        let interval_ms = match &job.source {
            Some(source) if source.store != store => 0,
            _ if job.kind() == Kind::Backup && !job.failure.is_empty() => FAILED_BACKUP_INTERVAL_MS,
            _ if self.is_awaited || is_set_back => 0,
            _ if id::is_automatic(&job.id) && !(cause == Cause::MissingTable && is_newest) => {
                MIN_BACKUP_INTERVAL_MS
            }
            _ => 0,
        };
        // A job from the future had a wrong clock.
        (job.ended_ms != 0 && now_ms.abs_diff(job.ended_ms) >= interval_ms).then_some(cause)
    }

    fn cause(&self) -> Option<Cause> {
        // Another backup does not help if the last changes are only late.
        let begun = self.tables.iter().filter(|table| has_begun(self.last_increment, table));
        match begun.map(|table| saved_in(self.backup, table)).collect::<Option<Vec<_>>>() {
            None => Some(Cause::MissingTable),
            Some(saved) if saved.iter().any(|saved| !continues(self.last_increment, saved)) => {
                Some(Cause::MissingChanges)
            }
            Some(_) => self.is_damaged.then_some(Cause::Damage),
        }
    }
}

/// Whether the changes of all partitions of a table are saved from this increment on.
pub(crate) fn has_begun(increment: &BackupIncrement, table: &TableEntry) -> bool {
    let mut runs = increment.saved.iter().filter(|run| run.table == table.table).peekable();
    runs.peek().is_some() && runs.all(|run| run.clock_ms > 0 && run.complete_after <= run.revision)
}

/// A table in a backup, if it had continuous backup then.
pub(crate) fn saved_in<'a>(backup: &'a BackupManifest, table: &TableEntry) -> Option<&'a BackupTable> {
    let is_same = |entry: &TableEntry| entry.is_same_table(table) && is_continuous(entry);
    backup.tables.iter().find(|saved| saved.entry.as_ref().is_some_and(is_same))
}

#[cfg(test)]
mod tests {
    use internal::{SavedHistory, TimelinePosition};
    use proto::v1::BackupSource;

    use super::*;

    #[test]
    fn automatic_backups_keep_their_distance_unless_a_table_is_new() {
        let id = id::create_automatic(1_000, 0);
        let source =
            Some(BackupSource { store: "a".to_owned(), backup: id.clone(), ..BackupSource::default() });
        let backup = &BackupManifest { source: source.clone(), ..BackupManifest::default() };
        let saved = vec![SavedHistory { clock_ms: 1, ..SavedHistory::default() }];
        let last_increment = &BackupIncrement { saved, ..BackupIncrement::default() };
        let intact = Coverage { tables: &[], backup, is_damaged: false, is_awaited: false, last_increment };
        let damaged = Coverage { is_damaged: true, ..intact };
        let new_table = Coverage { tables: &[TableEntry::default()], ..intact };
        let awaited = Coverage { is_awaited: true, ..damaged };
        let position = Some(TimelinePosition { timeline: 1, sequence: 1 });
        let set_back =
            Coverage { last_increment: &BackupIncrement { position, ..last_increment.clone() }, ..damaged };
        let ended = BackupJob { id, source, ended_ms: 1_000, ..BackupJob::default() };
        let running = BackupJob { ended_ms: 0, ..ended.clone() };
        let failed = BackupJob { failure: "timeout".to_owned(), ..ended.clone() };
        for (coverage, store, job, seconds, expected) in [
            (&intact, "a", &ended, 999, None),
            (&damaged, "a", &ended, 60, None),
            (&damaged, "a", &ended, 61, Some(Cause::Damage)),
            (&awaited, "a", &ended, 1, Some(Cause::Damage)),
            (&awaited, "a", &failed, 1, None),
            (&set_back, "a", &ended, 1, Some(Cause::Damage)),
            (&damaged, "a", &running, 999, None),
            (&new_table, "a", &ended, 1, Some(Cause::MissingTable)),
            (&new_table, "a", &failed, 600, None),
            (&new_table, "a", &failed, 601, Some(Cause::MissingTable)),
            (&new_table, "b", &failed, 1, Some(Cause::MissingTable)),
        ] {
            assert_eq!(
                coverage.due_backup(store, Some(job), seconds * 1_000),
                expected,
                "{seconds} s, {job:?}"
            );
        }
    }
}
