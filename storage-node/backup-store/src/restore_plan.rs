//! Which backups and increments a restore reads.
//!
//! A restore returns the newest saved state, unless it names a time, a mark or a backup. It avoids damaged
//! files if an earlier backup and the changes since give the same state. It never returns an earlier state
//! because of damage: it fails, and names the nearest time.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::StreamExt as _;
use internal::restore::{LATEST, format_time, join};
use internal::{BackupIncrement, BackupManifest, BackupTable, Users};
use jiff::Timestamp;
use proto::v1::{ClusterSettings, TableEntry, TableRestore};

use crate::increment_log::{Boundary, Chain, ChainEnd, complete_until, is_later};
use crate::increments::{entry_in, follows, is_continuous, runs, timeline_of};
use crate::inventory::{describe_size, saved_ms};
use crate::{BackupError, Inventory, id};

mod marks;

/// Partitions are saved at nearly the same time. A greater difference is reported.
const MAX_UNREPORTED_LAG_MS: u64 = 1_000;

/// How a table is restored.
#[derive(Debug, Clone, PartialEq)]
pub struct TablePlan {
    /// The definition of the table at the restored time.
    pub entry: TableEntry,
    /// Its source has no store.
    pub restore: TableRestore,
    /// The cluster version that the backup needs.
    pub cluster_version: u32,
    /// The time that a request for this state names. It is never before the last partition of the backup.
    requestable_ms: u64,
}

/// How a cluster is restored.
pub struct ClusterPlan {
    /// The last backup before the restored time.
    pub backup: Arc<BackupManifest>,
    /// The users and settings.
    pub metadata: SavedMetadata,
    /// The tables that can be restored.
    pub tables: Vec<TablePlan>,
    /// The names of saved tables that cannot be restored, with the errors.
    pub failures: Vec<(String, String)>,
    /// Why other tables are missing.
    pub left_out: Vec<String>,
}

/// The metadata in a backup or an increment. Not printable: it has hashes of credentials.
pub struct SavedMetadata {
    /// The increment. 0: it is that of the backup.
    pub increment: u64,
    /// When it was saved.
    pub time_ms: u64,
    pub settings: ClusterSettings,
    pub users: Users,
    tables: Vec<TableEntry>,
}

/// The state that a restore asks for.
struct Target {
    /// As in [`TableRestore::to`].
    to: String,
    /// None: the newest state.
    time_ms: Option<u64>,
    mark: Option<Arc<BackupIncrement>>,
}

/// The restorable states of a table on both sides of a target.
#[derive(Default)]
struct NearestStates {
    /// The last one up to the target, and why there is no later one.
    before: Option<(TablePlan, ChainEnd)>,
    /// The time of the first one after it.
    after_ms: Option<u64>,
    /// The damage that prevents a state between `before` and the target.
    damage: Option<String>,
}

impl Inventory {
    /// Plans the restore of a table. A `backup` selects the table that had the name then.
    pub async fn plan_table(&mut self, name: &str, backup: &str, to: &str) -> Result<TablePlan, BackupError> {
        let target = self.target(backup, to).await?;
        let ids = if target.to.is_empty() { vec![backup.to_owned()] } else { self.ids().to_vec() };
        // The backups with the name, and unreadable ones, which can have it.
        let mut manifests = self.catalog.manifests(ids);
        let mut found = Vec::new();
        while let Some((id, manifest)) = manifests.next().await {
            match manifest {
                Ok(manifest) => found.extend(manifest.tables.iter().find_map(|table| {
                    let entry = table.entry.as_ref().filter(|entry| entry.name == name)?;
                    let size = describe_size(std::slice::from_ref(table));
                    let time_ms = saved_ms(table);
                    let is_restored = entry.restored.as_ref().is_some_and(|restored| !restored.is_partial);
                    let table =
                        TableEntry { table: entry.table, identity: entry.identity, ..TableEntry::default() };
                    Some((id.clone(), Some(SavedTable { table, is_restored, time_ms, size })))
                })),
                Err(error) if error.is_permanent() && id != backup => found.push((id, None)),
                Err(error) => return Err(error),
            }
        }
        let table = choose(name, backup, &target, &found)?;
        let has_table = |saved: &SavedTable| saved.table.is_same_table(&table);
        let ids = found.iter().filter(|(_, saved)| saved.as_ref().is_none_or(has_table));
        let ids: Vec<String> = ids.map(|(id, _)| id.clone()).collect();
        self.nearest_states(&table, &ids, &target).await?.into_plan(name, &target)
    }

    /// Plans the restore of a table from exactly this backup, with all changes since.
    pub async fn plan_test(&mut self, table: &TableEntry, backup: &str) -> Result<TablePlan, BackupError> {
        let target = self.target(backup, LATEST).await?;
        self.nearest_states(table, &[backup.to_owned()], &target).await?.into_plan(&table.name, &target)
    }

    /// Plans the restore of all tables that existed at a time, with the users and settings of that time.
    pub async fn plan_cluster(&mut self, backup: &str, to: &str) -> Result<ClusterPlan, BackupError> {
        let target = self.target(backup, to).await?;
        let mut ids = if backup.is_empty() { self.ids().to_vec() } else { vec![backup.to_owned()] };
        ids.retain(|id| target.includes(id::started_ms(id).unwrap_or_default()));
        let (backup, metadata) = self.metadata_at(&ids, &target).await?;
        let dropped = |name: &str| format!("table {name} was left out, because it had been dropped");
        let mut tables = Vec::new();
        let mut failures = Vec::new();
        let mut left_out = Vec::new();
        for saved in backup.tables.iter().filter_map(|table| table.entry.as_ref()) {
            if metadata.tables.iter().all(|table| !table.is_same_table(saved)) {
                left_out.push(dropped(&saved.name));
            }
        }
        for table in &metadata.tables {
            let name = &table.name;
            match self.nearest_states(table, &ids, &target).await? {
                NearestStates { before: None, after_ms: None, damage: None } => {
                    left_out.push(format!("table {name} was left out, because it had no backup yet"));
                }
                NearestStates { before: Some((plan, ChainEnd::Dropped)), damage: None, .. }
                    if !target.is_reached(&plan) =>
                {
                    left_out.push(dropped(name));
                }
                NearestStates { before: Some((plan, ChainEnd::NotContinuous)), damage: None, .. } => {
                    tables.push(plan);
                }
                states => match states.into_plan(name, &target) {
                    Ok(plan) => tables.push(plan),
                    // The caller can choose another time while nothing is restored yet.
                    Err(error) if target.time_ms.is_some() => return Err(error),
                    Err(error) => failures.push((name.clone(), error.to_string())),
                },
            }
        }
        Ok(ClusterPlan { backup, metadata, tables, failures, left_out })
    }

    /// The last saved settings. Empty: they cannot be read.
    pub async fn newest_settings(&mut self) -> Result<ClusterSettings, BackupError> {
        let ids = self.ids().to_vec();
        let target = self.target("", LATEST).await?;
        match self.metadata_at(&ids, &target).await {
            Err(error) if error.is_permanent() => Ok(ClusterSettings::default()),
            metadata => Ok(metadata?.1.settings),
        }
    }

    /// The definition of a table in a plan.
    pub async fn entry(&mut self, restore: &TableRestore) -> Result<TableEntry, BackupError> {
        let id = restore.source.clone().unwrap_or_default().backup;
        let entries = match restore.definition_increment {
            0 => {
                let backup = self.manifest(&id).await?.map_err(BackupError::NotRestorable)?;
                backup.tables.iter().filter_map(|table| table.entry.clone()).collect()
            }
            number => self.log.get(number).await?.map_err(BackupError::NotRestorable)?.tables.clone(),
        };
        let entry = entries.into_iter().find(|entry: &TableEntry| entry.is_source_of(restore));
        entry.ok_or_else(|| BackupError::NotFound(format!("table {} in backup {id}", restore.name)))
    }

    /// The newest readable backup, and the last metadata up to the target.
    async fn metadata_at(
        &mut self,
        ids: &[String],
        target: &Target,
    ) -> Result<(Arc<BackupManifest>, SavedMetadata), BackupError> {
        let mut unreadable = None;
        for id in ids {
            let backup = match self.manifest(id).await? {
                Ok(backup) if target.includes(backup.moment_ms) => backup,
                Ok(_) => continue,
                Err(why) => {
                    unreadable.get_or_insert((id::started_ms(id).unwrap_or(u64::MAX), why));
                    continue;
                }
            };
            let increment = match &target.mark {
                _ if target.to.is_empty() => None,
                Some(mark) => Some(Arc::clone(mark)),
                None => {
                    let is_too_late = |increment: &BackupIncrement| {
                        !target.includes(increment.started_ms) || timeline_of(increment) > backup.timeline
                    };
                    self.log.search(&is_too_late).await?.before
                }
            };
            let metadata = SavedMetadata::new(
                &backup,
                increment.as_deref().filter(|increment| is_later(increment, &backup)),
            );
            return match unreadable
                .filter(|(started_ms, _)| *started_ms >= metadata.time_ms || metadata.increment == 0)
            {
                Some((_, why)) => {
                    Err(BackupError::NotRestorable(format!("{why}; the last readable backup is {id}")))
                }
                None => Ok((backup, metadata)),
            };
        }
        Err(match (unreadable, target.time_ms) {
            (Some((_, why)), _) => BackupError::NotRestorable(why),
            (None, Some(_)) => {
                BackupError::NotRestorable(format!("there is no backup from before {}", target.to))
            }
            (None, None) => BackupError::NotFound(format!("backup of cluster {}", self.catalog.cluster())),
        })
    }

    /// Searches in some backups, from the newest one back to the creation of the table.
    async fn nearest_states(
        &mut self,
        table: &TableEntry,
        ids: &[String],
        target: &Target,
    ) -> Result<NearestStates, BackupError> {
        let mut states = NearestStates::default();
        let mut damaged = None;
        for id in ids {
            let started_ms = id::started_ms(id).unwrap_or_default();
            let backup = match self.manifest(id).await? {
                Ok(backup) => backup,
                Err(why) => {
                    damaged = damaged.or(target.includes(started_ms).then_some((started_ms + 1_000, why)));
                    continue;
                }
            };
            let is_wanted =
                |saved: &&BackupTable| saved.entry.as_ref().is_some_and(|entry| entry.is_same_table(table));
            let saved = match backup.tables.iter().find(is_wanted) {
                Some(saved) => saved,
                None if target.includes(backup.moment_ms) => break,
                None => continue,
            };
            match (self.damage_in(std::slice::from_ref(saved)), target.includes(saved_ms(saved))) {
                (Some(_), false) => {}
                (None, false) => states.after_ms = Some(saved_ms(saved)),
                (Some(why), true) => damaged = damaged.or(Some((saved_ms(saved), why))),
                (None, true) => {
                    let chain = match target.to.is_empty() {
                        true => Chain { first: None, last: None, end: ChainEnd::Complete },
                        false => {
                            Box::pin(self.log.chain(&backup, saved, &|last| target.is_in(last, saved)))
                                .await?
                        }
                    };
                    let mut plan = TablePlan::new(&backup, saved, &chain, target);
                    if let Some(last) = chain.last {
                        Box::pin(self.update_definition(&mut plan, &backup, last, target)).await?;
                    }
                    let is_reached = target.is_reached(&plan);
                    if is_reached || states.before.is_none() {
                        damaged = damaged.filter(|(time_ms, _)| plan.restore.time_ms < *time_ms);
                        if let ChainEnd::Damage(why) = &chain.end {
                            states.damage = Some(why.clone());
                        }
                        states.before = Some((plan, chain.end));
                    }
                    // A backup just after a mark can have an earlier time, by the clocks of its partitions.
                    if is_reached || !target.marks(table) {
                        break;
                    }
                }
            }
        }
        states.damage = states.damage.or(damaged.map(|(_, why)| why));
        Ok(states)
    }

    /// Gives a plan the definition of the restored time, if an increment has it. `last` ends its chain.
    async fn update_definition(
        &mut self,
        plan: &mut TablePlan,
        backup: &BackupManifest,
        last: Arc<BackupIncrement>,
        target: &Target,
    ) -> Result<(), BackupError> {
        let time_ms = target.time_ms.filter(|_| target.mark.is_none() && target.is_reached(plan));
        let candidates = match time_ms {
            // Each definition is in an increment before it is replaced. So one of these two has it.
            Some(time_ms) => {
                let Boundary { before, after } = self.log.search(&|other| other.started_ms > time_ms).await?;
                [after, before]
            }
            None => [Some(last), None],
        };
        for increment in candidates.iter().flatten().filter(|increment| is_later(increment, backup)) {
            let entry = entry_in(increment, &plan.entry).filter(|entry| is_continuous(entry));
            if let Some(entry) =
                entry.filter(|entry| time_ms.is_none_or(|time_ms| entry.altered_ms <= time_ms))
            {
                plan.entry = entry.clone();
                plan.restore.definition_increment = increment.number;
                break;
            }
        }
        Ok(())
    }

    async fn target(&mut self, backup: &str, to: &str) -> Result<Target, BackupError> {
        self.log.max_listed = u64::MAX;
        let to = if to.is_empty() && backup.is_empty() { LATEST } else { to };
        let mut target = Target { to: to.to_owned(), time_ms: None, mark: None };
        // Marks have no colon, but can look like the short form of a time.
        if to.contains(':') {
            let time = to.parse::<Timestamp>().map_err(|_| {
                BackupError::NotRestorable(format!("{to:?} is not a time: write it as 2026-12-21T11:59:00Z"))
            })?;
            target.time_ms = Some(u64::try_from(time.as_millisecond()).unwrap_or_default());
        } else if !to.is_empty() && to != LATEST {
            let mark = self.catalog.mark(to).await?;
            let lost = |why| BackupError::NotRestorable(format!("the mark {to} cannot be restored: {why}"));
            let marked = self.log.get(mark.increment).await?.map_err(lost)?;
            if marked.started_ms != mark.started_ms {
                return Err(lost("the backup store has lost its increment".to_owned()));
            }
            target = Target::of_mark(to, marked);
        }
        Ok(target)
    }
}

/// A table with the wanted name in a backup.
struct SavedTable {
    /// Only its id and identity.
    table: TableEntry,
    is_restored: bool,
    time_ms: u64,
    size: String,
}

/// The table that a name means. A table that was dropped and created again may be empty, so the
/// caller must choose. A table that was restored with all its keys is the result of such a choice.
fn choose(
    name: &str,
    backup: &str,
    target: &Target,
    found: &[(String, Option<SavedTable>)],
) -> Result<TableEntry, BackupError> {
    let readable = found.iter().filter_map(|(id, saved)| Some((id, saved.as_ref()?)));
    let mut choices: Vec<_> = readable.filter(|(id, _)| backup.is_empty() || *id == backup).collect();
    if target.time_ms.is_some() {
        let chosen = choices.iter().find(|(_, saved)| target.includes(saved.time_ms)).or(choices.last());
        choices = chosen.copied().into_iter().collect();
    }
    // A dropped table returns if the cluster is set back, so its backups need not be adjacent.
    let mut seen = BTreeSet::new();
    choices.retain(|(_, saved)| seen.insert((saved.table.table, saved.table.identity)));
    match choices.as_slice() {
        [] if !backup.is_empty() => Err(BackupError::NotFound(format!("table {name:?} in backup {backup}"))),
        [] if found.is_empty() => Err(BackupError::NotFound(format!("backup of table {name:?}"))),
        // No table has this id. The search reports why the backups cannot be read.
        [] => Ok(TableEntry::default()),
        [(_, newest), earlier @ ..] if newest.is_restored || earlier.is_empty() => Ok(newest.table.clone()),
        _ => {
            let choices = choices.iter().map(|(id, saved)| {
                format!(
                    "`--backup {id} --to {LATEST}` (backup of {}, {})",
                    format_time(saved.time_ms),
                    saved.size
                )
            });
            Err(BackupError::NotRestorable(format!(
                "several tables had the name {name}, so choose one: {}",
                join(choices)
            )))
        }
    }
}

impl Target {
    fn of_mark(name: &str, marked: Arc<BackupIncrement>) -> Self {
        // The mark has all changes of its increment, and they are not later than this.
        let time_ms = marked.saved.iter().map(|run| run.clock_ms).max().unwrap_or_default();
        Self { to: name.to_owned(), time_ms: Some(time_ms), mark: Some(marked) }
    }

    /// Whether this is a mark, at which a table had continuous backup.
    fn marks(&self, table: &TableEntry) -> bool {
        self.mark.as_deref().and_then(|mark| entry_in(mark, table)).is_some_and(is_continuous)
    }

    fn includes(&self, time_ms: u64) -> bool {
        self.time_ms.is_none_or(|until_ms| time_ms <= until_ms)
    }

    /// Whether the increments up to this one have all changes of a table up to the time or the mark.
    fn is_in(&self, increment: &BackupIncrement, table: &BackupTable) -> bool {
        match &self.mark {
            Some(mark) => increment.number >= mark.number,
            None => self.time_ms.is_some_and(|time_ms| complete_until(Some(increment), table) >= time_ms),
        }
    }

    fn is_reached(&self, plan: &TablePlan) -> bool {
        self.time_ms.is_none_or(|time_ms| plan.requestable_ms == time_ms)
    }
}

impl TablePlan {
    fn new(backup: &BackupManifest, table: &BackupTable, chain: &Chain, target: &Target) -> Self {
        let saved = table.entry.clone().unwrap_or_default();
        let last = chain.last.as_deref();
        let clocks = last.into_iter().flat_map(|last| runs(last, table)).map(|(_, run)| run.clock_ms);
        let complete_ms = complete_until(last, table);
        let newest_ms = clocks.fold(saved_ms(table), u64::max);
        let reached_ms = complete_ms.max(saved_ms(table));
        let is_at_mark = |mark: &Arc<BackupIncrement>| {
            last.is_some_and(|last| last.number == mark.number && follows(last, table))
        };
        let requestable_ms = match (target.time_ms, &target.mark) {
            (Some(time_ms), Some(mark)) if is_at_mark(mark) => time_ms,
            (Some(time_ms), Some(_)) => reached_ms.min(time_ms.saturating_sub(1)),
            (time_ms, _) => reached_ms.min(time_ms.unwrap_or(u64::MAX)),
        };
        let until_ms = newest_ms.min(target.time_ms.unwrap_or(u64::MAX)).max(requestable_ms);
        // A backup that was interrupted has saved some partitions later than others.
        let is_complete = backup.has_one_moment || complete_ms >= saved_ms(table);
        let time_ms = if is_complete { requestable_ms } else { complete_ms };
        let left_out = match chain.end {
            _ if target.mark.is_none() && complete_ms + MAX_UNREPORTED_LAG_MS < until_ms => format!(
                "some partitions were saved only until {}, and others until {}",
                format_time(complete_ms),
                format_time(until_ms)
            ),
            _ if target.time_ms == Some(time_ms) => String::new(),
            _ if target.to.is_empty() && is_continuous(&saved) => {
                format!("later changes were left out: `--to {LATEST}` includes them")
            }
            ChainEnd::NotContinuous => {
                "later changes were left out, because it had no continuous backup".to_owned()
            }
            ChainEnd::Gap => "later changes were not saved completely".to_owned(),
            ChainEnd::SetBack => {
                "the cluster was set back after this time, and its later changes were left out".to_owned()
            }
            ChainEnd::Complete if last.is_none() && is_continuous(&saved) => {
                "the store has no later changes".to_owned()
            }
            ChainEnd::Complete | ChainEnd::Dropped | ChainEnd::Damage(_) => String::new(),
        };
        let (first_increment, last_increment) =
            chain.first.zip(last.map(|last| last.number)).unwrap_or_default();
        let restore = TableRestore {
            source: backup.source.clone(),
            table: saved.table,
            identity: saved.identity,
            name: saved.name.clone(),
            to: target.to.clone(),
            first_increment,
            last_increment,
            until_ms: if last.is_some() || !is_complete { until_ms } else { 0 },
            time_ms,
            bytes: table.files.iter().map(|file| file.bytes).sum(),
            left_out,
            ..TableRestore::default()
        };
        Self { entry: saved, restore, cluster_version: backup.cluster_version, requestable_ms }
    }
}

impl NearestStates {
    /// The plan for the target, or an error that names the nearest times.
    fn into_plan(self, name: &str, target: &Target) -> Result<TablePlan, BackupError> {
        let Self { before, after_ms, damage } = self;
        let before_ms = before.as_ref().map(|(plan, _)| plan.requestable_ms);
        let why = match (before, damage) {
            (Some((plan, _)), damage)
                if target.is_reached(&plan) && (damage.is_none() || target.time_ms.is_some()) =>
            {
                return Ok(plan);
            }
            (_, Some(damage)) => damage,
            (None, None) => "it has no backup from before then".to_owned(),
            (Some((_, ChainEnd::Dropped)), None) => "it had been dropped".to_owned(),
            (Some((_, ChainEnd::NotContinuous)), None) => "it had no continuous backup".to_owned(),
            (Some((_, ChainEnd::SetBack)), None) => "the cluster was set back before then".to_owned(),
            (Some(_), None) => "its changes are not saved up to then".to_owned(),
        };
        let advice = match (before_ms.map(format_time), after_ms.map(format_time)) {
            (Some(before), Some(after)) => format!("; the nearest times are {before} and {after}"),
            (Some(nearest), None) | (None, Some(nearest)) => format!("; the nearest time is {nearest}"),
            (None, None) => String::new(),
        };
        let to = match target.to.as_str() {
            "" => "the moment of this backup",
            LATEST => "its newest state",
            to => to,
        };
        Err(BackupError::NotRestorable(format!("table {name} cannot be restored to {to}: {why}{advice}")))
    }
}

impl SavedMetadata {
    /// The metadata of a later increment, or else that of the backup.
    pub fn new(backup: &BackupManifest, increment: Option<&BackupIncrement>) -> Self {
        match increment {
            Some(increment) => Self {
                increment: increment.number,
                time_ms: increment.started_ms,
                settings: increment.settings.clone().unwrap_or_default(),
                users: increment.users.clone().unwrap_or_default(),
                tables: increment.tables.clone(),
            },
            None => Self {
                increment: 0,
                time_ms: backup.moment_ms,
                settings: backup.settings.clone().unwrap_or_default(),
                users: backup.users.clone().unwrap_or_default(),
                tables: backup.tables.iter().filter_map(|table| table.entry.clone()).collect(),
            },
        }
    }
}

#[cfg(test)]
mod tests;
