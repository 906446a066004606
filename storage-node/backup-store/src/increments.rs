//! Incremental backups of the tables with continuous backup.
//!
//! ```text
//!   increments/<thousand>/<number>           BackupIncrement, numbered without gaps
//!   changes/<thousand>/<number>-<random>…    data files with the changes of an increment
//!   marks/<name>                             BackupMark
//! ```
//!
//! An increment is written last. Only one can have a number, so there is one sequence, even if two nodes
//! believe that they are the metadata leader.
//!
//! The sequence consists of timelines. A new one begins if the cluster was set back, and continues no backup of an
//! earlier one.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use futures::future::join_all;
use internal::{BackupFile, BackupIncrement, BackupMark, BackupTable, SavedHistory};
use prost::Message;
use proto::v1::TableEntry;

use crate::file_format::FileEnd;
use crate::{BackupError, Catalog, damage};

const INCREMENTS: &str = "increments";
const CHANGES: &str = "changes";
const MARKS: &str = "marks";
/// The number of increments in a folder, so that the newest one is found without a list of all.
pub(crate) const FOLDER_SIZE: u64 = 1_000;

/// The start of the paths of an increment's files. `random` distinguishes them from those of a failed attempt.
pub fn changes_path(increment: u64, random: u64) -> String {
    format!("{CHANGES}/{}/{increment}-{random:016x}", increment / FOLDER_SIZE)
}

/// The path of the file with the changes of a table from a bucket on.
pub fn changes_file(changes_path: &str, table: u32, first_bucket: u16) -> String {
    format!("{changes_path}-{table}-{first_bucket}")
}

/// The increment that a file belongs to, and its table if it has changes. None: it is another file.
pub(crate) fn parse_path(path: &str) -> Option<(u64, Option<u32>)> {
    let name = path.strip_prefix(INCREMENTS).or(path.strip_prefix(CHANGES))?.rsplit('/').next()?;
    let mut parts = name.split('-');
    Some((parts.next()?.parse().ok()?, parts.nth(1).and_then(|table| table.parse().ok())))
}

/// Whether a table has continuous backup.
pub fn is_continuous(table: &TableEntry) -> bool {
    table.settings.as_ref().and_then(|settings| settings.history).is_some_and(|history| history.backup)
}

/// The timeline of an increment. It never decreases from one increment to the next.
pub fn timeline_of(increment: &BackupIncrement) -> u64 {
    increment.position.unwrap_or_default().timeline
}

/// The entry of a table in an increment. None: the table did not exist then.
pub fn entry_in<'a>(increment: &'a BackupIncrement, table: &TableEntry) -> Option<&'a TableEntry> {
    increment.tables.iter().find(|entry| entry.is_same_table(table))
}

/// Whether a table can be restored from a backup and all increments up to this one: it has all changes
/// since the backup.
pub fn follows(increment: &BackupIncrement, table: &BackupTable) -> bool {
    continues(increment, table) && runs(increment, table).all(|(file, run)| run.revision >= file.revision)
}

/// Whether no change since a backup of a table is missing. The last ones may not be saved yet.
pub fn continues(increment: &BackupIncrement, table: &BackupTable) -> bool {
    let count = |first: u32, last: u32| (u64::from(last) + 1).saturating_sub(first.into());
    table.files.iter().all(|file| {
        let mut buckets = 0;
        let has_all_changes = runs_of(increment, table, file).all(|run| {
            let first = run.first_bucket.max(file.first_bucket);
            let last = run.last_bucket.min(file.last_bucket);
            buckets += count(first, last);
            run.complete_after <= file.revision && run.interrupted_ms <= file.clock_ms
        });
        has_all_changes && buckets == count(file.first_bucket, file.last_bucket)
    })
}

/// The files of a table, each with the saved history of its buckets.
pub(crate) fn runs<'a>(
    increment: &'a BackupIncrement,
    table: &'a BackupTable,
) -> impl Iterator<Item = (&'a BackupFile, &'a SavedHistory)> {
    table.files.iter().flat_map(|file| runs_of(increment, table, file).map(move |run| (file, run)))
}

/// The saved history of the buckets in a file. Another timeline has none, because its ids and revisions have
/// another meaning.
fn runs_of<'a>(
    increment: &'a BackupIncrement,
    saved: &BackupTable,
    file: &BackupFile,
) -> impl Iterator<Item = &'a SavedHistory> + use<'a> {
    let table = file.table;
    let first = file.first_bucket;
    let last = file.last_bucket;
    let is_in_file =
        move |run: &&SavedHistory| run.table == table && run.first_bucket <= last && first <= run.last_bucket;
    let has_table = timeline_of(increment) == saved.timeline
        && saved.entry.as_ref().is_some_and(|entry| entry_in(increment, entry).is_some());
    let runs = if has_table { increment.saved.as_slice() } else { &[] };
    runs.iter().filter(is_in_file)
}

impl Catalog {
    /// An increment that must exist. It is recorded if it is damaged or missing.
    pub async fn increment(&self, number: u64) -> Result<BackupIncrement, BackupError> {
        damage::record_failure(self.store(), &increment_path(number), self.read_increment(number).await).await
    }

    pub(crate) async fn read_increment(&self, number: u64) -> Result<BackupIncrement, BackupError> {
        self.read_message(&increment_path(number), |found: &BackupIncrement| found.number == number).await
    }

    /// Whether the store has this increment, and not another one with its number.
    pub async fn has_increment(&self, increment: &BackupIncrement) -> Result<bool, BackupError> {
        match self.read_increment(increment.number).await {
            Err(error) if error.is_permanent() => Ok(false),
            stored => Ok(stored?.position == increment.position),
        }
    }

    /// Like [`Self::increment`], but records every permanent error.
    async fn verified_increment(&self, number: u64) -> Result<BackupIncrement, BackupError> {
        let increment = self.read_increment(number).await;
        damage::record_unreadable(self.store(), &increment_path(number), increment).await
    }

    /// Whether the increment is missing that precedes the one of this [`changes_path`].
    pub async fn lacks_previous_increment(&self, changes_path: &str) -> Result<bool, BackupError> {
        let Some((number @ 2.., _)) = parse_path(changes_path) else { return Ok(false) };
        Ok(!self.store().exists(&increment_path(number - 1)).await?)
    }

    /// Adds the next increment. Fails if there is already one with this number.
    pub async fn add_increment(&self, increment: &BackupIncrement) -> Result<(), BackupError> {
        self.create_manifest(&increment_path(increment.number), increment).await
    }

    /// The numbers of the oldest and the newest increment. None: there are none. Some between them can be
    /// missing: an interrupted deletion leaves old ones, and the store can lose some.
    pub(crate) async fn increments(&self) -> Result<Option<RangeInclusive<u64>>, BackupError> {
        let folders = self.numbered_folders(INCREMENTS).await?;
        let mut oldest = None;
        let mut newest = None;
        for folder in &folders {
            oldest = self.increments_in(*folder).await?.first().copied();
            if oldest.is_some() {
                break;
            }
        }
        for folder in folders.iter().rev() {
            newest = self.increments_in(*folder).await?.last().copied();
            if newest.is_some() {
                break;
            }
        }
        Ok(oldest.zip(newest).map(|(oldest, newest)| oldest..=newest))
    }

    /// Compares the files of a few increments with all their checksums, and records the results.
    pub async fn verify_increments(&self, numbers: RangeInclusive<u64>) -> Result<(), BackupError> {
        let verify = |number| async move {
            let increment = match self.verified_increment(number).await {
                Ok(increment) => increment,
                Err(error) => return vec![Err(error)],
            };
            let mut results = vec![Ok(increment_path(number))];
            for file in increment.files {
                results.push(self.read_all(&file).await.map(|()| file.path));
            }
            results
        };
        let results: Vec<_> = join_all(numbers.map(verify)).await.into_iter().flatten().collect();
        let intact: BTreeSet<&str> = results.iter().flatten().map(String::as_str).collect();
        damage::remove(self.store(), |path| intact.contains(path)).await?;
        results.into_iter().try_for_each(|result| result.map(drop))
    }

    /// Records whether an increment is unreadable, or one of its files is missing or has another size.
    pub async fn check_increment(&self, number: u64) -> Result<(), BackupError> {
        let increment = match self.verified_increment(number).await {
            Err(error) if error.is_permanent() => return Ok(()),
            increment => increment?,
        };
        for file in increment.files {
            match self.store().size(&file.path).await {
                Ok(bytes) if bytes == file.bytes => {}
                Ok(_) | Err(BackupError::NotFound(_)) => damage::record(self.store(), &file.path).await?,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Gives the end of an increment a name.
    pub async fn add_mark(&self, mark: &BackupMark) -> Result<(), BackupError> {
        self.create_manifest(&format!("{MARKS}/{}", mark.name), mark).await
    }

    /// The mark with a name.
    pub(crate) async fn mark(&self, name: &str) -> Result<BackupMark, BackupError> {
        match self.read_message(&format!("{MARKS}/{name}"), |mark: &BackupMark| mark.name == name).await {
            Err(BackupError::NotFound(_)) => Err(BackupError::NotFound(format!("mark {name:?}"))),
            mark => mark,
        }
    }

    /// All marks that can be read.
    pub(crate) async fn marks(&self) -> Result<Vec<BackupMark>, BackupError> {
        let mut marks = Vec::new();
        for (name, _) in self.store().folder(MARKS).list("").await? {
            match self.mark(&name).await {
                Ok(mark) => marks.push(mark),
                Err(error) if error.is_permanent() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(marks)
    }

    /// Deletes the increments before this one, with their files and marks.
    pub(crate) async fn delete_increments_before(&self, first: u64) -> Result<(), BackupError> {
        let is_unused = |path: &str| parse_path(path).is_some_and(|(number, _)| number < first);
        for kind in [INCREMENTS, CHANGES] {
            for folder in self.numbered_folders(kind).await? {
                if folder > first / FOLDER_SIZE {
                    break;
                }
                let found = self.store().list(&format!("{kind}/{folder}")).await?;
                let unused = found.into_iter().map(|(path, _)| path).filter(|path| is_unused(path));
                self.store().delete(unused.collect()).await?;
            }
        }
        for mark in self.marks().await?.iter().filter(|mark| mark.increment < first) {
            self.store().delete(vec![format!("{MARKS}/{}", mark.name)]).await?;
        }
        damage::remove(self.store(), is_unused).await
    }

    async fn numbered_folders(&self, kind: &str) -> Result<Vec<u64>, BackupError> {
        let folders = self.store().folder(kind).folders().await?;
        let mut folders: Vec<u64> = folders.iter().filter_map(|folder| folder.parse().ok()).collect();
        folders.sort_unstable();
        Ok(folders)
    }

    pub(crate) async fn increments_in(&self, folder: u64) -> Result<Vec<u64>, BackupError> {
        let found = self.store().list(&format!("{INCREMENTS}/{folder}")).await?;
        let numbers = found.iter().filter_map(|(path, _)| path.rsplit('/').next()?.parse().ok());
        let mut numbers: Vec<u64> = numbers.collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Reads a file with a single message. Its encryption does not prove its path, so `is_expected` does.
    async fn read_message<M: Message + Default>(
        &self,
        path: &str,
        is_expected: impl Fn(&M) -> bool,
    ) -> Result<M, BackupError> {
        let end = FileEnd::read(self.store(), path).await?;
        M::decode(end.last_block).ok().filter(is_expected).ok_or_else(|| BackupError::Damaged {
            path: self.store().name(path),
            why: "it has the content of another file".to_owned(),
        })
    }
}

pub(crate) fn increment_path(number: u64) -> String {
    format!("{INCREMENTS}/{}/{number}", number / FOLDER_SIZE)
}
