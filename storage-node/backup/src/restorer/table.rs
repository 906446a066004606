//! A table in a backup.

use backup_store::{BackupError, Catalog, Store, StoreUrl};
use internal::{BackupChange, BackupFile, BackupTable};
use placement::{Bucket, BucketRange, ClusterId};

use super::{RestoreError, Target};
use crate::Stores;

/// A table in a backup, with the store of its files.
pub(super) struct TableBackup {
    catalog: Catalog,
    table: BackupTable,
    /// The greatest revision of the restored changes.
    changes_revision: u64,
}

impl TableBackup {
    /// Reads the entry of the table in the manifest.
    pub(crate) async fn open(stores: &Stores, target: &Target) -> Result<Self, RestoreError> {
        let source = target.restore.source.clone().unwrap_or_default();
        let url = source.store.parse::<StoreUrl>().map_err(|error| RestoreError::Table(error.to_string()))?;
        let cluster = ClusterId::from_bytes(&source.cluster)
            .ok_or_else(|| RestoreError::Table("its backup has no valid cluster id".to_owned()))?;
        let catalog = Catalog::new(stores.open(&url)?, cluster);
        let manifest = catalog.manifest(&source.backup).await?;
        let id = target.restore.table;
        let entry = |table: &BackupTable| table.entry.as_ref().map(|entry| (entry.table, entry.buckets));
        let table =
            manifest.tables.into_iter().find(|table| entry(table).is_some_and(|(table, _)| table == id));
        let missing = || BackupError::NotFound(format!("table {id} in backup {}", source.backup));
        let table = table.ok_or_else(missing)?;
        let buckets = u32::from(target.owned.bucket_count.get());
        match entry(&table) {
            Some((_, saved)) if saved != buckets => {
                Err(RestoreError::Table(format!("it has {buckets} buckets, but {saved} in the backup")))
            }
            _ => {
                let changes_revision = match target.restore.last_increment {
                    0 => 0,
                    last => {
                        let saved = catalog.increment(last).await?.saved;
                        let of_table = saved.iter().filter(|run| run.table == id);
                        of_table.map(|run| run.revision).max().unwrap_or_default()
                    }
                };
                Ok(Self { catalog, table, changes_revision })
            }
        }
    }

    /// The folder of the cluster in the store.
    pub(crate) fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// The store of the files.
    pub(crate) fn store(&self) -> &Store {
        self.catalog.store()
    }

    /// The file with a bucket.
    pub(crate) fn file(&self, bucket: Bucket) -> Option<&BackupFile> {
        let number = u32::from(bucket.0);
        self.table.files.iter().find(|file| file.first_bucket <= number && number <= file.last_bucket)
    }

    /// Whether a change was made after the backup. The first increment also has earlier ones.
    pub(crate) fn lacks(&self, change: &BackupChange) -> bool {
        let files = &self.table.files;
        let file = files.get(files.partition_point(|file| file.last_bucket < change.bucket));
        file.is_some_and(|file| file.revision < change.revision)
    }

    /// The greatest revision of everything that is restored. Partitions may have been merged after the
    /// backup, so one of a single file is not sufficient.
    pub(crate) fn revision(&self) -> u64 {
        let revisions = self.table.files.iter().map(|file| file.revision);
        revisions.max().unwrap_or_default().max(self.changes_revision)
    }

    /// The approximate size of some buckets: all buckets of a file count the same.
    pub(crate) fn bytes_of(&self, buckets: BucketRange) -> u64 {
        let first = u32::from(buckets.first.0);
        let last = u32::from(buckets.last.0);
        let bytes = self.table.files.iter().map(|file| {
            let common = (last.min(file.last_bucket) + 1).saturating_sub(first.max(file.first_bucket));
            fraction_of(
                file.bytes,
                common.into(),
                u64::from(file.last_bucket.saturating_sub(file.first_bucket)) + 1,
            )
        });
        bytes.sum()
    }
}

/// A fraction of a number of bytes.
pub(super) fn fraction_of(bytes: u64, part: u64, whole: u64) -> u64 {
    let part = u128::from(bytes) * u128::from(part.min(whole));
    part.checked_div(whole.into()).map_or(0, |bytes| bytes as u64)
}
