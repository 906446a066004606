//! What the folder of a cluster has, and which of it is intact as far as is known. Lists, restores, new
//! backups, retention and the status all ask here.

use std::collections::HashMap;
use std::sync::Arc;

use futures::StreamExt as _;
use internal::{BackupManifest, BackupTable};

use crate::catalog::MANIFESTS;
use crate::increment_log::{ChainEnd, complete_until};
use crate::increments::{follows, parse_path};
use crate::{BackupError, Catalog, IncrementLog, Retention, damage};

/// The cache is emptied at this size.
const MAX_CACHED_MANIFESTS: usize = 8;

/// The backups and increments of a cluster at one time.
pub struct Inventory {
    pub(crate) catalog: Catalog,
    pub(crate) log: IncrementLog,
    ids: Vec<String>,
    /// Those whose manifests are not listed.
    lost: Vec<String>,
    /// The sizes of all data files.
    sizes: HashMap<String, u64>,
    /// Manifests, or why they cannot be read.
    cache: HashMap<String, Result<Arc<BackupManifest>, String>>,
}

impl Inventory {
    /// Lists the folder of a cluster.
    pub async fn read(catalog: &Catalog) -> Result<Self, BackupError> {
        // In this order, each listed backup has all its files in the list.
        let (ids, lost) = catalog.all_and_lost_ids().await?;
        let (files, log) =
            Box::pin(async { tokio::try_join!(catalog.store().list("data"), IncrementLog::read(catalog)) })
                .await?;
        Ok(Self {
            catalog: catalog.clone(),
            log,
            ids,
            lost,
            sizes: files.into_iter().collect(),
            cache: HashMap::new(),
        })
    }

    /// The ids of all backups that were completed, newest first.
    pub fn ids(&self) -> &[String] {
        &self.ids
    }

    /// The manifest of a backup, or why it cannot be read.
    pub async fn manifest(&mut self, id: &str) -> Result<Result<Arc<BackupManifest>, String>, BackupError> {
        if let Some(cached) = self.cache.get(id) {
            return Ok(cached.clone());
        }
        let manifest = match Box::pin(self.catalog.manifest(id)).await {
            Err(error) if error.is_permanent() => Err(error.to_string()),
            manifest => Ok(Arc::new(manifest?)),
        };
        if self.cache.len() >= MAX_CACHED_MANIFESTS {
            self.cache.clear();
        }
        self.cache.insert(id.to_owned(), manifest.clone());
        Ok(manifest)
    }

    /// Describes a file that is known to be damaged or missing, if there is any.
    pub async fn known_damage(&mut self) -> Result<Option<String>, BackupError> {
        let mut suspects = self.lost.clone();
        for path in &self.log.damaged {
            match path.split_once('/') {
                Some((MANIFESTS, id)) => suspects.extend(self.ids.iter().find(|other| *other == id).cloned()),
                _ => return Ok(Some(damage::describe(self.catalog.store(), path))),
            }
        }
        // A manifest can have been repaired, or listed late.
        for id in suspects {
            if let Err(why) = self.manifest(&id).await? {
                return Ok(Some(why));
            }
        }
        Ok(None)
    }

    /// Adds an increment that the caller has written. If the store has lost it, a restore then fails.
    pub fn expect_increment(&mut self, number: u64) {
        self.log.numbers = *self.log.numbers.start()..=number.max(self.log.newest_number());
    }

    /// Describes a damaged or missing data file of some tables, if there is any.
    pub fn damage_in(&self, tables: &[BackupTable]) -> Option<String> {
        let mut files = tables.iter().flat_map(|table| &table.files);
        let file = files.find(|file| {
            self.sizes.get(&file.path) != Some(&file.bytes) || self.log.damaged.contains(&file.path)
        });
        file.map(|file| damage::describe(self.catalog.store(), &file.path))
    }

    /// The latest time to which changes restore a table of a backup, and the damage that prevents later times.
    pub async fn restorable_until(
        &mut self,
        backup: &BackupManifest,
        table: &BackupTable,
    ) -> Result<(Option<u64>, Option<String>), BackupError> {
        if let Some(damage) = self.damage_in(std::slice::from_ref(table)) {
            return Ok((None, Some(damage)));
        }
        let chain = Box::pin(self.log.chain(backup, table, &|_| false)).await?;
        let until_ms = chain.last.map(|last| complete_until(Some(&last), table));
        let damage = if let ChainEnd::Damage(why) = chain.end { Some(why) } else { None };
        Ok((until_ms.filter(|until_ms| *until_ms >= saved_ms(table)), damage))
    }

    /// The same time without a search. None: the newest increment does not show it.
    pub async fn restorable_until_newest(&mut self, table: &BackupTable) -> Result<Option<u64>, BackupError> {
        let has_damage = self.damage_in(std::slice::from_ref(table)).is_some()
            || self.log.damaged.iter().any(|path| parse_path(path).is_some());
        let newest = self.log.newest().await?.filter(|newest| !has_damage && follows(newest, table));
        Ok(newest.map(|newest| complete_until(Some(&newest), table)))
    }

    /// The backups to delete. A damaged or unreadable backup never takes the place of an intact one, and
    /// marks keep the backups that they need.
    pub async fn expired(&mut self, keep: Retention, now_ms: u64) -> Result<Vec<String>, BackupError> {
        let mut manifests = self.catalog.manifests(self.ids.clone());
        let mut intact = Vec::new();
        while let Some((id, manifest)) = manifests.next().await {
            match manifest {
                Ok(manifest) if self.damage_in(&manifest.tables).is_none() => intact.push(id),
                Err(error) if !error.is_permanent() => return Err(error),
                _ => {}
            }
        }
        let mut expired = keep.expired(&self.ids, now_ms);
        let surplus = keep.expired(&intact, now_ms);
        // The other tables of a damaged backup may have no other copy, until there is a later intact one.
        let is_replaced = |id: &str| {
            intact.iter().all(|other| other != id) && intact.iter().any(|other| other.as_str() > id)
        };
        expired.retain(|id| surplus.contains(id) || is_replaced(id));
        let expired = expired.into_iter().map(str::to_owned).collect();
        Box::pin(self.without_marked(expired)).await
    }
}

/// The time of a table in a backup: that of its last partition.
pub(crate) fn saved_ms(table: &BackupTable) -> u64 {
    table.files.iter().map(|file| file.clock_ms).max().unwrap_or_default()
}

/// The size of some tables, for a list of choices.
pub(crate) fn describe_size(tables: &[BackupTable]) -> String {
    let files = tables.iter().flat_map(|table| &table.files);
    let (items, bytes) = files.fold((0, 0), |(items, bytes), file| (items + file.items, bytes + file.bytes));
    format!("items: {items}, bytes: {bytes}")
}
