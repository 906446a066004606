//! What a node knows about its damaged files and the errors of its disk.
//!
//! ```text
//!   the state database, the log ─▶ Damage ─▶ node::repair        replaces damaged state
//!                                         ─▶ node::replacement   a new identity for a damaged log
//!                                         ─▶ control::reporter   the problems of the cluster
//! ```
//!
//! It is stored in `damage.yaml`, because a restart must neither forget a damaged file nor hide that a disk
//! fails again and again. A person can delete that file at any time: the node then forgets the past.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use proto::v1::DamageReport;
use runtime::seams::clock::WallClock;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The name of the file in the data folder.
pub(crate) const FILE_NAME: &str = "damage.yaml";
/// A disk with two incidents within this time is failing, for this long after the second one.
const FAILING_WINDOW_MS: u64 = 7 * 24 * 60 * 60 * 1_000;
const MAX_CAUSE_CHARS: usize = 300;
/// With more damaged files, the whole state is replaced.
const MAX_FILES: usize = 16;
/// Stands for a damaged blob file until it is found. RocksDB does not name one that fails its checksum.
pub(crate) const ANY_BLOB_FILE: u64 = 0;
/// How the system describes `EIO`. RocksDB returns only this text.
const IO_ERROR: &str = "Input/output error";

/// The damaged files and the disk errors of a node. The default is stored nowhere.
#[derive(Debug, Default)]
pub struct Damage {
    file: Option<PathBuf>,
    clock: WallClock,
    state: Mutex<State>,
    /// Notified when a damaged file is found.
    pub found: Notify,
    /// Cancelled when the node must restart, to open its databases again.
    pub restart: CancellationToken,
}

#[derive(Debug, Default)]
struct State {
    stored: DamageRecord,
    /// Whether the file was written, so that only a person can have removed it.
    is_written: bool,
    /// All errors of the disk until the databases are opened again are one incident.
    has_disk_error: bool,
    /// The number of incidents since the start of the process.
    incidents: u64,
    /// The partitions for which no healthy replica is found.
    without_source: BTreeSet<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct DamageRecord {
    /// The numbers of damaged SST files that are still part of the state.
    state_files: BTreeSet<u64>,
    /// The next start sets the whole state aside.
    is_state_unusable: bool,
    log: Option<LogDamage>,
    /// The last two.
    incidents: Vec<Incident>,
}

/// When the damage of the log was found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogDamage {
    /// The log does not open. It may after a person has restored the file.
    AtStart,
    /// The log may open, but the node would stop at the same place again.
    WhileRunning,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Incident {
    at_ms: u64,
    cause: String,
}

/// Whether a message is about an error of the disk. It need not recur, unlike a wrong checksum.
pub fn is_disk_error(message: &str) -> bool {
    message.contains(IO_ERROR)
}

impl Damage {
    /// Reads the file in a data folder. An unreadable file counts as empty: damage is found again.
    pub fn open(folder: &Path, clock: WallClock) -> Self {
        let file = folder.join(FILE_NAME);
        let stored: Option<DamageRecord> =
            fs::read_to_string(&file).ok().and_then(|text| serde_yaml::from_str(&text).ok());
        let state =
            State { is_written: stored.is_some(), stored: stored.unwrap_or_default(), ..State::default() };
        Self { file: Some(file), clock, state: Mutex::new(state), ..Self::default() }
    }

    /// Records that an SST or blob file of the state fails its checksum or cannot be read.
    pub fn record_state_file(&self, number: u64, cause: &str) {
        self.change(|state| {
            let files = &mut state.stored.state_files;
            // A damaged file that is known already explains the error.
            if number == ANY_BLOB_FILE && !files.is_empty() {
                return;
            }
            if files.len() >= MAX_FILES {
                state.stored.is_state_unusable = true;
            } else if files.insert(number) && (number == ANY_BLOB_FILE || !files.remove(&ANY_BLOB_FILE)) {
                self.add_incident(state, cause);
            }
        });
        self.found.notify_one();
    }

    /// Records damage that only a new state database repairs.
    pub fn record_unusable_state(&self, cause: &str) {
        self.change(|state| {
            if !state.stored.has_state_damage() {
                self.add_incident(state, cause);
            }
            state.stored.is_state_unusable = true;
        });
        self.found.notify_one();
    }

    /// Records that the log is damaged.
    pub fn record_log(&self, when: LogDamage, cause: &str) {
        self.change(|state| {
            if state.stored.log.replace(when).is_none() {
                self.add_incident(state, cause);
            }
        });
    }

    /// Records a failed read, write or sync.
    pub fn record_disk_error(&self, cause: &str) {
        self.change(|state| self.add_incident(state, cause));
    }

    /// Counts the next error of the disk as a new incident, because the databases are opened again.
    pub fn begin_reopening(&self) {
        self.state.lock().has_disk_error = false;
    }

    /// Forgets a file that was removed, or is intact after all.
    pub fn resolve_state_file(&self, number: u64) {
        self.change(|state| state.stored.state_files.retain(|other| *other != number));
    }

    /// Forgets the damage of a state that was set aside.
    pub fn resolve_state(&self) {
        self.change(|state| {
            state.stored.state_files = BTreeSet::new();
            state.stored.is_state_unusable = false;
        });
    }

    /// Forgets the damage of a log that was set aside, or is intact after all.
    pub fn resolve_log(&self) {
        self.change(|state| state.stored.log = None);
    }

    /// Forgets the incidents, and the damage of the log, if a person has deleted the file.
    pub fn forget_if_deleted(&self) {
        self.change(|state| {
            let is_deleted = |file: &PathBuf| file.try_exists().is_ok_and(|exists| !exists);
            if state.is_written && self.file.as_ref().is_some_and(is_deleted) {
                state.stored.incidents = Vec::new();
                state.stored.log = None;
                state.is_written = false;
                state.has_disk_error = false;
            }
        });
    }

    /// The numbers of the damaged files in the state.
    pub fn state_files(&self) -> BTreeSet<u64> {
        self.state.lock().stored.state_files.clone()
    }

    /// Whether the whole state must be set aside.
    pub fn is_state_unusable(&self) -> bool {
        self.state.lock().stored.is_state_unusable
    }

    /// Whether any part of the state is known to be damaged.
    pub fn has_state_damage(&self) -> bool {
        self.state.lock().stored.has_state_damage()
    }

    /// The damage of the log, if it has any.
    pub fn log(&self) -> Option<LogDamage> {
        self.state.lock().stored.log
    }

    /// Whether the disk has had two incidents within a week.
    pub fn is_disk_failing(&self) -> bool {
        self.report().is_disk_failing
    }

    /// The number of damaged files and disk errors since the start of the process.
    pub fn incidents(&self) -> u64 {
        self.state.lock().incidents
    }

    /// Records whether a healthy replica of a damaged partition was found.
    pub fn set_has_source(&self, partition: u64, has_source: bool) {
        let without_source = &mut self.state.lock().without_source;
        if has_source {
            without_source.remove(&partition);
        } else {
            without_source.insert(partition);
        }
    }

    /// Whether the last search for a healthy replica of a partition has failed.
    pub fn lacks_source(&self, partition: u64) -> bool {
        self.state.lock().without_source.contains(&partition)
    }

    /// The report for the metadata leader, without the replicas.
    pub fn report(&self) -> DamageReport {
        let stored = &self.state.lock().stored;
        let is_pending = stored.has_state_damage() || stored.log.is_some();
        let age_ms = |incident: &Incident| self.clock.now_ms().saturating_sub(incident.at_ms);
        let last = stored.incidents.last().filter(|last| is_pending || age_ms(last) < FAILING_WINDOW_MS);
        let Some(last) = last else { return DamageReport { is_pending, ..DamageReport::default() } };
        let is_repeated = matches!(&stored.incidents[..], [first, _] if last.at_ms.abs_diff(first.at_ms) < FAILING_WINDOW_MS);
        DamageReport {
            cause: last.cause.clone(),
            found_ms_ago: age_ms(last),
            is_pending,
            replicas: Vec::new(),
            is_disk_failing: is_repeated && age_ms(last) < FAILING_WINDOW_MS,
        }
    }

    fn add_incident(&self, state: &mut State, cause: &str) {
        if is_disk_error(cause) && std::mem::replace(&mut state.has_disk_error, true) {
            return;
        }
        tracing::error!(cause, "this node has damaged data, or its disk has failed");
        state.incidents += 1;
        let previous = state.stored.incidents.pop();
        let incident = Incident { at_ms: self.clock.now_ms(), cause: shorten(cause) };
        state.stored.incidents = previous.into_iter().chain([incident]).collect();
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        let before = state.stored.clone();
        change(&mut state);
        let is_changed =
            state.stored != before && (state.is_written || state.stored != DamageRecord::default());
        let Some(file) = self.file.as_ref().filter(|_| is_changed) else { return };
        match write(file, &state.stored) {
            Ok(()) => state.is_written = true,
            Err(error) => tracing::warn!(%error, "cannot write {FILE_NAME}"),
        }
    }
}

impl DamageRecord {
    fn has_state_damage(&self) -> bool {
        self.is_state_unusable || !self.state_files.is_empty()
    }
}

/// A cause for the list of problems. RocksDB's values of the checksums are only in the log.
fn shorten(cause: &str) -> String {
    let parts =
        cause.split_once(": stored").and_then(|(head, rest)| Some((head, rest.split_once("  in ")?.1)));
    let cause = parts.map_or_else(|| cause.to_owned(), |(head, file)| format!("{head} in {file}"));
    cause.chars().take(MAX_CAUSE_CHARS).collect()
}

fn write(file: &Path, stored: &DamageRecord) -> io::Result<()> {
    let next = file.with_added_extension("next");
    // It may be left over from a crash, or a symbolic link from another user.
    let _ = fs::remove_file(&next);
    let mut written = File::create_new(&next)?;
    serde_yaml::to_writer(&mut written, stored).map_err(io::Error::other)?;
    // A disk that cannot sync is one of the things to remember. The next process reads the page cache.
    let _ = written.sync_all();
    fs::rename(&next, file)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEEK_MS: i64 = FAILING_WINDOW_MS.cast_signed();

    #[test]
    fn a_second_damaged_file_within_a_week_means_a_failing_disk() {
        let folder = tempfile::tempdir().unwrap();
        let clock = WallClock::default();
        let open = || Damage::open(folder.path(), clock.clone());
        let damage = open();
        damage.record_state_file(12, "checksum mismatch: stored = 1, computed = 2  in 000012.sst");
        assert_eq!(damage.report().cause, "checksum mismatch in 000012.sst");
        damage.record_state_file(12, "another block of 000012.sst");
        damage.record_unusable_state("it is in level 0");
        assert!(damage.report().is_pending && !damage.is_disk_failing(), "all of this is one file");
        assert_eq!(open().state_files(), [12].into());
        damage.resolve_state();

        clock.shift(WEEK_MS + 1_000);
        let damage = open();
        assert_eq!(damage.report(), DamageReport::default());
        damage.record_state_file(20, "checksum mismatch in 000020.sst");
        assert!(!damage.is_disk_failing());
        damage.record_log(LogDamage::AtStart, "7.segment is damaged");
        assert!(open().is_disk_failing());
        assert_eq!(open().report().cause, "7.segment is damaged");
        clock.shift(2 * WEEK_MS + 2_000);
        assert!(!open().is_disk_failing());
    }

    #[test]
    fn disk_errors_count_again_after_a_restart_until_a_person_deletes_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let open = || Damage::open(folder.path(), WallClock::default());
        let error = io::Error::from_raw_os_error(5).to_string();
        let damage = open();
        damage.record_state_file(1, &error);
        damage.record_state_file(2, &error);
        damage.record_disk_error(&error);
        damage.resolve_state();
        assert!(!damage.is_disk_failing());

        let damage = open();
        damage.record_disk_error(&error);
        damage.forget_if_deleted();
        assert!(damage.is_disk_failing());
        fs::remove_file(folder.path().join(FILE_NAME)).unwrap();
        damage.forget_if_deleted();
        assert!(!damage.is_disk_failing());
        assert!(!folder.path().join(FILE_NAME).exists());
    }
}
