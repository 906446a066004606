//! Searches in the increments of a cluster. There can be millions, and any of them can be unreadable.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use internal::{BackupIncrement, BackupManifest, BackupTable};
use proto::v1::TableEntry;

use crate::increments::{
    FOLDER_SIZE, continues, entry_in, increment_path, is_continuous, parse_path, runs, timeline_of,
};
use crate::{BackupError, Catalog, damage, id};

/// The cache is emptied at this size. The searches for most tables read the same increments.
const MAX_CACHED_INCREMENTS: usize = 128;

/// The increments of a cluster at one time.
pub struct IncrementLog {
    catalog: Catalog,
    pub(crate) numbers: RangeInclusive<u64>,
    /// The recorded damage, also that of backups.
    pub(crate) damaged: BTreeSet<String>,
    /// Only this many of the newest increments are listed to find missing ones.
    pub(crate) max_listed: u64,
    /// Increments, or why they cannot be read.
    cache: BTreeMap<u64, Result<Arc<BackupIncrement>, String>>,
    /// The numbers that each listed folder lacks.
    unlisted: BTreeMap<u64, Vec<u64>>,
}

/// The readable increments on both sides of the point from which a condition holds.
#[derive(Default)]
pub(crate) struct Boundary {
    pub before: Option<Arc<BackupIncrement>>,
    pub after: Option<Arc<BackupIncrement>>,
}

/// The increments that continue a table of a backup without a gap.
pub(crate) struct Chain {
    /// The first one with changes. None: the table has not changed.
    pub first: Option<u64>,
    pub last: Option<Arc<BackupIncrement>>,
    pub end: ChainEnd,
}

/// Why a chain does not go further.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ChainEnd {
    /// It has the newest increment, or the requested one.
    Complete,
    Dropped,
    /// The table has no continuous backup from then on.
    NotContinuous,
    /// The nodes could not save the next changes.
    Gap,
    /// The cluster was set back, and the next increment begins another timeline.
    SetBack,
    /// The store has damaged or lost the next changes.
    Damage(String),
}

type Condition<'a> = &'a (dyn Fn(&BackupIncrement) -> bool + Sync);

impl IncrementLog {
    /// Reads which increments there are.
    pub async fn read(catalog: &Catalog) -> Result<Self, BackupError> {
        let (listed, damaged) = tokio::try_join!(catalog.increments(), damage::list(catalog.store()))?;
        let (oldest, newest) = listed.map_or((1, 0), RangeInclusive::into_inner);
        // The newest ones can be known to be missing.
        let recorded = damaged.iter().filter_map(|path| parse_path(path)).map(|(number, _)| number);
        Ok(Self {
            catalog: catalog.clone(),
            numbers: oldest..=recorded.fold(newest, u64::max),
            damaged,
            max_listed: FOLDER_SIZE,
            cache: BTreeMap::new(),
            unlisted: BTreeMap::new(),
        })
    }

    /// The number of the newest increment. 0: there is none.
    pub fn newest_number(&self) -> u64 {
        *self.numbers.end()
    }

    /// The newest increment that can be read.
    pub async fn newest(&mut self) -> Result<Option<Arc<BackupIncrement>>, BackupError> {
        Ok(self.search(&|_| false).await?.before)
    }

    /// The numbers of the increments since a backup.
    pub async fn since(&mut self, backup: &BackupManifest) -> Result<RangeInclusive<u64>, BackupError> {
        let is_needed = |increment: &BackupIncrement| {
            is_after(increment, backup) || backup.tables.iter().any(|table| has_changes(increment, table))
        };
        let Boundary { before, after } = self.search(&is_needed).await?;
        let first = match after {
            Some(after) if backup.tables.iter().all(|table| starts_in(&after, table)) => after.number,
            _ => before.map_or(*self.numbers.start(), |before| before.number + 1),
        };
        Ok(first..=self.newest_number())
    }

    /// An increment, or why it cannot be read.
    pub(crate) async fn get(
        &mut self,
        number: u64,
    ) -> Result<Result<Arc<BackupIncrement>, String>, BackupError> {
        if let Some(cached) = self.cache.get(&number) {
            return Ok(cached.clone());
        }
        let increment = match Box::pin(self.catalog.read_increment(number)).await {
            Err(error) if error.is_permanent() => Err(error.to_string()),
            increment => Ok(Arc::new(increment?)),
        };
        if self.cache.len() >= MAX_CACHED_INCREMENTS {
            self.cache.clear();
        }
        self.cache.insert(number, increment.clone());
        Ok(increment)
    }

    /// A binary search. If the condition holds for an increment, it must hold for all later ones.
    pub(crate) async fn search(&mut self, holds: Condition<'_>) -> Result<Boundary, BackupError> {
        let mut first = *self.numbers.start();
        let mut end = self.newest_number().saturating_add(1);
        // Most searches end at the newest increment.
        let mut middle = end - 1;
        let mut found = Boundary::default();
        while first < end {
            match self.readable(middle, end - 1).await? {
                Some(increment) if holds(&increment) => {
                    end = increment.number;
                    found.after = Some(increment);
                }
                Some(increment) => {
                    first = increment.number + 1;
                    found.before = Some(increment);
                }
                None => end = middle,
            }
            middle = first.midpoint(end);
        }
        Ok(found)
    }

    /// A readable increment in a range. The steps grow, because a missing key affects many in a row.
    async fn readable(&mut self, first: u64, last: u64) -> Result<Option<Arc<BackupIncrement>>, BackupError> {
        let mut number = first;
        loop {
            let increment = self.get(number).await?.ok();
            if increment.is_some() || number == last {
                return Ok(increment);
            }
            number = last.min(number.saturating_add(1 + (number - first).saturating_sub(4)));
        }
    }

    /// The longest chain for a table of a backup, or the one up to the first increment that is enough.
    pub(crate) async fn chain(
        &mut self,
        backup: &BackupManifest,
        table: &BackupTable,
        is_enough: Condition<'_>,
    ) -> Result<Chain, BackupError> {
        let Some(entry) = table.entry.as_ref().filter(|entry| is_continuous(entry)) else {
            return Ok(Chain { first: None, last: None, end: ChainEnd::NotContinuous });
        };
        let (mut last, mut end) = self.last_of(backup, table, entry).await?;
        if let Some(number) = last.as_ref().filter(|last| is_enough(last)).map(|last| last.number) {
            let is_last =
                |other: &BackupIncrement| other.number >= number || fits(other, table) && is_enough(other);
            last = self.search(&is_last).await?.after.filter(|last| fits(last, table));
            end = ChainEnd::Complete;
        }
        let Some(number) = last.as_ref().filter(|last| has_changes(last, table)).map(|last| last.number)
        else {
            return Ok(Chain { first: None, last, end });
        };
        let first = self.search(&|other| other.number >= number || has_changes(other, table)).await?.after;
        let first = first.filter(|first| first.number <= number).or(last.clone()).unwrap_or_default();
        let lost = match starts_in(&first, table) {
            true => self.first_lost(first.number..=number, entry.table).await?,
            false => Some((first.number, self.describe_loss(first.number.saturating_sub(1)).await?)),
        };
        if let Some((lost, why)) = lost {
            let before = self.search(&|other| other.number >= lost).await?.before;
            let is_usable = |before: &Arc<BackupIncrement>| {
                fits(before, table) && (before.number >= first.number || !has_changes(before, table))
            };
            last = before.filter(is_usable);
            end = ChainEnd::Damage(why);
        }
        let first = last.as_ref().filter(|last| last.number >= first.number).map(|_| first.number);
        Ok(Chain { first, last, end })
    }

    /// The last increment that fits a table of a backup.
    async fn last_of(
        &mut self,
        backup: &BackupManifest,
        table: &BackupTable,
        entry: &TableEntry,
    ) -> Result<(Option<Arc<BackupIncrement>>, ChainEnd), BackupError> {
        // The first increments of a table may not fit yet, although later ones do.
        let has_ended = |increment: &BackupIncrement| {
            let is_pending = runs(increment, table).any(|(_, run)| run.complete_after == u64::MAX);
            is_after(increment, backup) && !continues(increment, table) && !is_pending
        };
        let mut found = self.search(&has_ended).await?;
        let is_unfit = |increment: &BackupIncrement| is_after(increment, backup) && !fits(increment, table);
        if found.before.as_deref().is_some_and(is_unfit) {
            found = self.search(&is_unfit).await?;
        }
        let next = found.before.as_ref().map_or(*self.numbers.start(), |before| before.number + 1);
        let end = match found.after {
            Some(after) if after.number == next => match entry_in(&after, entry) {
                _ if timeline_of(&after) != backup.timeline => ChainEnd::SetBack,
                None => ChainEnd::Dropped,
                Some(entry) if is_continuous(entry) => ChainEnd::Gap,
                Some(_) => ChainEnd::NotContinuous,
            },
            None if next > self.newest_number() => ChainEnd::Complete,
            _ => ChainEnd::Damage(self.describe_loss(next).await?),
        };
        Ok((found.before.filter(|before| fits(before, table)), end))
    }

    /// The first of some increments that is known to lack changes of a table, with the reason.
    async fn first_lost(
        &mut self,
        numbers: RangeInclusive<u64>,
        table: u32,
    ) -> Result<Option<(u64, String)>, BackupError> {
        let recorded = self.damaged.iter().filter_map(|path| {
            let (number, of) = parse_path(path)?;
            (numbers.contains(&number) && of.is_none_or(|of| of == table)).then_some((number, path))
        });
        let recorded =
            recorded.min().map(|(number, path)| (number, damage::describe(self.catalog.store(), path)));
        let first = self.newest_number().saturating_sub(self.max_listed).max(*numbers.start());
        let last = recorded.as_ref().map_or(*numbers.end(), |(number, _)| *number);
        for folder in first / FOLDER_SIZE..=last / FOLDER_SIZE {
            if !self.unlisted.contains_key(&folder) {
                let listed = self.catalog.increments_in(folder).await?;
                let all = folder * FOLDER_SIZE..(folder + 1) * FOLDER_SIZE;
                self.unlisted
                    .insert(folder, all.filter(|number| listed.binary_search(number).is_err()).collect());
            }
            for number in self.unlisted.get(&folder).cloned().unwrap_or_default() {
                // A shared folder may list new files late.
                if (first..=last).contains(&number)
                    && let Err(why) = self.get(number).await?
                {
                    return Ok(Some((number, why)));
                }
            }
        }
        Ok(recorded)
    }

    async fn describe_loss(&mut self, number: u64) -> Result<String, BackupError> {
        let why = self.get(number).await?.err();
        Ok(why.unwrap_or_else(|| damage::describe(self.catalog.store(), &increment_path(number))))
    }
}

impl Catalog {
    /// Deletes everything from before the oldest backup. The two newest increments stay: the next one
    /// continues from the last, and a backup that starts now can need both.
    pub(crate) async fn delete_unused_increments(&self) -> Result<(), BackupError> {
        let mut log = IncrementLog::read(self).await?;
        let newest = log.newest_number();
        let oldest_ms = self.ids().await?.last().map_or(Some(u64::MAX), |oldest| id::started_ms(oldest));
        let is_kept = |increment: &BackupIncrement| {
            Some(increment.started_ms) >= oldest_ms || increment.number == newest
        };
        match log.search(&is_kept).await?.before {
            // The one before may still have been running.
            Some(before) => self.delete_increments_before(before.number).await,
            None => Ok(()),
        }
    }
}

/// The time up to which a backup and the increments up to this one have all changes of a table.
pub(crate) fn complete_until(increment: Option<&BackupIncrement>, table: &BackupTable) -> u64 {
    let runs = increment.into_iter().flat_map(|increment| runs(increment, table));
    // Changes of the last millisecond can be missing.
    let until_ms = runs.map(|(file, run)| file.clock_ms.max(run.clock_ms.saturating_sub(1))).min();
    until_ms.or(table.files.iter().map(|file| file.clock_ms).min()).unwrap_or_default()
}

/// Whether an increment was started after a backup in its timeline, and so knows all its tables.
pub(crate) fn is_later(increment: &BackupIncrement, backup: &BackupManifest) -> bool {
    timeline_of(increment) == backup.timeline
        && increment.started_ms > backup.moment_ms
        && increment.meta_revision >= backup.meta_revision
}

/// The same, or in a later timeline. Unlike [`is_later`], it holds for all further increments.
fn is_after(increment: &BackupIncrement, backup: &BackupManifest) -> bool {
    timeline_of(increment) > backup.timeline || is_later(increment, backup)
}

/// Whether an increment continues a table, and all its partitions have responded at least once.
fn fits(increment: &BackupIncrement, table: &BackupTable) -> bool {
    continues(increment, table) && runs(increment, table).all(|(_, run)| run.clock_ms > 0)
}

/// Whether the increments up to this one have changes that the backup of a table lacks.
fn has_changes(increment: &BackupIncrement, table: &BackupTable) -> bool {
    runs(increment, table).any(|(file, run)| run.revision > file.revision)
}

/// Whether the backup of a table has all changes of the increments before this one.
fn starts_in(increment: &BackupIncrement, table: &BackupTable) -> bool {
    runs(increment, table).all(|(file, run)| run.previous_revision <= file.revision)
}
