//! Reads the changes of a partition since a backup.

use std::collections::VecDeque;

use backup_store::{BackupError, BucketReader, Catalog, DataFileReader};
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use internal::{BackupBucket, BackupChange};
use placement::BucketRange;
use prost::Message as _;
use proto::v1::TableRestore;

/// How many increments are opened ahead. Their changes are read one after the other.
const OPENED_INCREMENTS: usize = 8;

/// Reads the changes in the increments of a restore, in order.
pub(super) struct ChangeReader {
    increments: BoxStream<'static, Result<Vec<BucketReader>, BackupError>>,
    /// The changes of the current increment that are left.
    current: VecDeque<BucketReader>,
}

impl ChangeReader {
    /// Reads the changes of some buckets. There may be changes of other buckets too.
    pub(crate) fn new(catalog: &Catalog, restore: &TableRestore, buckets: BucketRange) -> Self {
        let catalog = catalog.clone();
        let table = restore.table;
        let numbers = stream::iter(restore.first_increment..=restore.last_increment);
        let increments = numbers.map(move |number| open(catalog.clone(), number, table, buckets));
        Self { increments: increments.buffered(OPENED_INCREMENTS).boxed(), current: VecDeque::new() }
    }

    /// The next changes. None: there are no more.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<BackupChange>>, BackupError> {
        loop {
            while let Some(changes) = self.current.front_mut() {
                if let Some(items) = changes.next().await? {
                    let changes = items.into_iter().map(|item| BackupChange::decode(item.value));
                    let changes: Result<Vec<_>, _> = changes.collect();
                    return changes.map(Some).map_err(|error| BackupError::Damaged {
                        path: "a file with changes".to_owned(),
                        why: error.to_string(),
                    });
                }
                self.current.pop_front();
            }
            match self.increments.try_next().await? {
                Some(changes) => self.current = changes.into(),
                None => return Ok(None),
            }
        }
    }
}

/// Opens the changes of some buckets in an increment.
async fn open(
    catalog: Catalog,
    number: u64,
    table: u32,
    buckets: BucketRange,
) -> Result<Vec<BucketReader>, BackupError> {
    let first = u32::from(buckets.first.0);
    let last = u32::from(buckets.last.0);
    let mut changes = Vec::new();
    for file in catalog.increment(number).await?.files {
        if file.table != table || file.first_bucket > last || file.last_bucket < first {
            continue;
        }
        let reader = DataFileReader::open(catalog.store(), &file).await?;
        let filled: Vec<&BackupBucket> = reader.buckets().iter().filter(|bucket| bucket.items > 0).collect();
        // The changes of a partition are in its first bucket, and its buckets may have been others.
        let start = filled.iter().rposition(|bucket| bucket.bucket <= first).unwrap_or(0);
        let wanted = filled.into_iter().skip(start).take_while(|bucket| bucket.bucket <= last);
        changes.extend(wanted.map(|bucket| reader.read(bucket, None)));
    }
    Ok(changes)
}
