//! Which of the clusters in a store is restored.

use internal::restore::{format_time, join};
use placement::ClusterId;
use url::form_urlencoded;

use crate::inventory::describe_size;
use crate::{BackupError, Catalog, Inventory, Store, id};

const NAMES: &str = "names";

/// A cluster with backups.
struct SavedCluster {
    catalog: Catalog,
    /// The setting `backup_name`. None: its backups cannot be read.
    name: Option<String>,
    oldest_backup: String,
    newest_backup: String,
    /// The time of its newest backup or increment.
    saved_ms: u64,
    size: String,
}

impl Catalog {
    /// Finds the last cluster with a name. With an empty name, the store must have only one cluster, or
    /// successive ones of the same name. None: there is no such cluster with a backup.
    pub async fn find(store: &Store, name: &str) -> Result<Option<Self>, BackupError> {
        let mut found = Vec::new();
        for catalog in Self::all(store).await? {
            found.extend(Box::pin(SavedCluster::read(catalog, name)).await?);
        }
        found.sort_by_key(|cluster| std::cmp::Reverse(cluster.saved_ms));
        let Some((last, others)) = found.split_first() else { return Ok(None) };
        // Clusters that were backed up side by side have different data.
        let is_predecessor = |other: &SavedCluster| {
            let has_same_name =
                other.name == last.name && last.name.as_ref().is_some_and(|name| !name.is_empty());
            (has_same_name || !name.is_empty()) && other.newest_backup < last.oldest_backup
        };
        if others.iter().all(is_predecessor) {
            return Ok(Some(last.catalog.clone()));
        }
        let choices = join(found.iter().map(SavedCluster::describe));
        Err(BackupError::NotRestorable(format!(
            "the backup store has several clusters, so choose one with `URL#UUID` or `--cluster UUID`: {choices}"
        )))
    }

    /// The clusters with a name that have started a backup after a time, but have never completed one.
    pub async fn unsaved_successors(
        store: &Store,
        name: &str,
        after_ms: u64,
    ) -> Result<Vec<ClusterId>, BackupError> {
        let mut found = Vec::new();
        for catalog in Self::all(store).await? {
            if catalog.has_name(name).await? && catalog.ids().await?.is_empty() {
                let files = catalog.files().await?;
                let mut started = files.iter().filter_map(|path| id::started_ms(path.split('/').nth(1)?));
                found.extend(started.any(|started_ms| started_ms > after_ms).then_some(catalog.cluster()));
            }
        }
        Ok(found)
    }

    /// Records the name of the cluster without encryption. A successor with a wrong key must see that there
    /// are backups, and a cluster with another name must be able to share the store.
    pub(crate) async fn add_name(&self, name: &str) -> Result<(), BackupError> {
        if name.is_empty() {
            return Ok(());
        }
        self.store().create_marker(&name_path(name)).await
    }

    async fn has_name(&self, name: &str) -> Result<bool, BackupError> {
        self.store().exists(&name_path(name)).await
    }

    async fn all(store: &Store) -> Result<Vec<Self>, BackupError> {
        let clusters = store.folders().await?.into_iter().filter_map(|folder| folder.parse().ok());
        Ok(clusters.map(|cluster| Self::new(store.clone(), cluster)).collect())
    }
}

impl SavedCluster {
    /// None: the cluster has no backup, or another name than the wanted one.
    async fn read(catalog: Catalog, wanted: &str) -> Result<Option<Self>, BackupError> {
        let manifest = match catalog.manifest("").await {
            Err(error) if error.is_permanent() => Err(error.to_string()),
            manifest => Ok(manifest?),
        };
        let name = manifest.as_ref().ok().map(|manifest| manifest.cluster_name.clone());
        let is_wanted = match &name {
            _ if wanted.is_empty() => true,
            Some(name) => name == wanted,
            None => catalog.has_name(wanted).await?,
        };
        if !is_wanted {
            return Ok(None);
        }
        let mut inventory = Inventory::read(&catalog).await?;
        let ids = inventory.ids();
        let Some((newest_backup, oldest_backup)) = ids.first().cloned().zip(ids.last().cloned()) else {
            return Ok(None);
        };
        let changed_ms = inventory.log.newest().await?.map(|newest| newest.started_ms);
        let moment_ms = manifest.as_ref().ok().map(|manifest| manifest.moment_ms);
        let saved_ms = id::started_ms(&newest_backup).max(moment_ms).max(changed_ms).unwrap_or_default();
        let size = manifest.map_or_else(|why| why, |manifest| describe_size(&manifest.tables));
        Ok(Some(Self { catalog, name, oldest_backup, newest_backup, saved_ms, size }))
    }

    fn describe(&self) -> String {
        let name = self.name.as_deref().filter(|name| !name.is_empty()).unwrap_or("no name");
        format!(
            "{} ({name}, saved until {}, {})",
            self.catalog.cluster(),
            format_time(self.saved_ms),
            self.size
        )
    }
}

/// A name can have any characters, also slashes.
fn name_path(name: &str) -> String {
    let name: String = form_urlencoded::byte_serialize(name.as_bytes()).collect();
    format!("{NAMES}/{}", name.replace('%', "="))
}
