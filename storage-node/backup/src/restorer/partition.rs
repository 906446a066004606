//! The restore of one partition, step by step.
//!
//! A file has the items of each bucket apart, or those of all its buckets in a single order. A partition that gets
//! such a file as a whole keeps that order, so it writes each item once, and in sequence.

use std::sync::Arc;
use std::time::Duration;

use backup_store::{BackupError, BucketDigest, BucketReader, DataFileReader};
use bytes::Bytes;
use internal::{BackupBucket, BackupFile};
use peer_network::scratch::Scratch;
use peer_network::throttle::SnapshotThrottle;
use placement::{Bucket, BucketRange, TableId};
use proto::v1::Item;
use runtime::seams::threads;
use state_machine::engine::{Changes, StateEngine, StateResult, StateView};
use state_machine::incremental::{ITEM_OVERHEAD_BYTES, RestoredChanges};
use state_machine::item::StoredItem;
use state_machine::keys::{self, GroupRecord};
use state_machine::partition::restore::{RestoreMarker, restored_group, restored_item};
use state_machine::partition::{Descriptor, ItemLayout, ItemOrder};

use super::changes::ChangeReader;
use super::table::{TableBackup, fraction_of};
use super::{RestoreError, Restorer, Target};
use crate::item::BucketScan;

/// The approximate size of a step in memory.
const STEP_BYTES: usize = 8 << 20;

/// Takes the items of a partition from a backup.
pub(super) struct PartitionRestore {
    engine: Arc<dyn StateEngine>,
    scratch: Arc<Scratch>,
    throttle: Arc<SnapshotThrottle>,
    target: Target,
    table: Arc<TableBackup>,
    /// The position after everything that was read.
    position: RestoreMarker,
    /// The position after everything that was written.
    written: RestoreMarker,
    file: Option<OpenFile>,
    bucket: Option<OpenBucket>,
    /// The changes since the backup, which are restored after all items. None: there are no more.
    changes: Option<ChangeReader>,
    step_bytes: usize,
}

struct OpenFile {
    path: String,
    reader: DataFileReader,
}

struct OpenBucket {
    reader: BucketReader,
    /// The buckets whose items it has. There are several in a single order.
    saved_buckets: BucketRange,
    /// Its entry in the footer of the file.
    saved: BackupBucket,
    /// The restored time, by the clock of the partition.
    clock_ms: u64,
}

/// The records of the next items, or the next changes, in memory.
#[derive(Default)]
pub(super) struct Step {
    /// The records of items and tree nodes, and the entries of the expiry index.
    records: Vec<(Bytes, Bytes)>,
    bytes: usize,
    /// In a restore test: the buckets that are complete after this step.
    complete: Vec<(BucketRange, BackupBucket)>,
    changes: RestoredChanges,
}

impl Step {
    fn memory_bytes(&self) -> usize {
        self.bytes + self.records.len() * ITEM_OVERHEAD_BYTES
    }
}

impl PartitionRestore {
    /// Continues at the position of a marker.
    pub(crate) fn new(
        restorer: &Restorer,
        target: Target,
        table: Arc<TableBackup>,
        marker: RestoreMarker,
    ) -> Self {
        let mut target = target;
        let first = target.owned.buckets.first;
        let is_single =
            table.file(first).is_some_and(|file| saved_buckets(file, first) == target.owned.buckets);
        if is_single && target.owned.has_all_buckets() && target.owned.buckets.count() > 1 {
            target.owned.layout = ItemLayout::SINGLE;
        }
        let marker = RestoreMarker { owned: target.owned, ..marker };
        let has_changes = target.restore.last_increment > 0;
        let changes = || ChangeReader::new(table.catalog(), &target.restore, target.owned.buckets);
        Self {
            changes: has_changes.then(changes),
            engine: Arc::clone(restorer.groups.engine()),
            scratch: Arc::clone(&restorer.scratch),
            throttle: Arc::clone(&restorer.throttle),
            target,
            table,
            position: marker.clone(),
            written: marker,
            file: None,
            bucket: None,
            step_bytes: STEP_BYTES,
        }
    }

    /// Reads the items of the next step, or its changes after all items. After a crash, all changes are
    /// restored again, with the same result.
    pub(crate) async fn read(&mut self) -> Result<Step, RestoreError> {
        let mut step = Step::default();
        while step.memory_bytes() < self.step_bytes && !self.position.is_complete() {
            let mut bucket = match self.bucket.take() {
                Some(bucket) => bucket,
                None => self.open_bucket().await?,
            };
            match bucket.reader.next().await? {
                Some(items) => {
                    let before = step.bytes;
                    self.add(items, &bucket, &mut step);
                    self.bucket = Some(bucket);
                    self.throttle.take(step.bytes - before).await;
                }
                None => {
                    let restored = self.own_part(bucket.saved_buckets);
                    if self.target.is_test() && restored == bucket.saved_buckets {
                        step.complete.push((restored, bucket.saved));
                    }
                    self.position.bucket = Bucket(restored.last.0 + 1);
                    self.position.after = None;
                }
            }
        }
        if self.position.is_complete() && step.records.is_empty() {
            self.read_changes(&mut step.changes).await?;
        }
        let sizes = step.records.iter().map(|(_, value)| value.len() as u64);
        let largest = sizes.fold(step.changes.largest_value_bytes(), u64::max);
        self.position.largest_value_bytes = self.position.largest_value_bytes.max(largest);
        // A write stall would also stop the other tables.
        if let Some(rate) = self.engine.max_write_rate() {
            let bytes = step.bytes + step.changes.bytes();
            tokio::time::sleep(Duration::from_secs_f64(bytes as f64 / rate as f64)).await;
        }
        Ok(step)
    }

    async fn read_changes(&mut self, step: &mut RestoredChanges) -> Result<(), RestoreError> {
        while step.memory_bytes() < self.step_bytes
            && let Some(changes) = &mut self.changes
        {
            let Some(next) = changes.next().await? else {
                self.changes = None;
                return Ok(());
            };
            let before = step.bytes();
            let Target { owned, restore, .. } = &self.target;
            let new = next.into_iter().filter(|change| self.table.lacks(change));
            new.for_each(|change| step.add(change, owned, restore));
            self.throttle.take(step.bytes() - before).await;
        }
        Ok(())
    }

    /// Writes a step with the position after it. The last step completes the partition. Returns whether
    /// it is complete. A restore test fails if a bucket differs from the backup.
    pub(crate) async fn write(&mut self, step: Step) -> Result<bool, RestoreError> {
        let mut records = step.records;
        let restored = step.changes;
        let owned = self.target.owned;
        let complete = step.complete;
        let marker = keys::group_record(self.target.group, GroupRecord::Restore);
        let is_complete = self.position.is_complete() && self.changes.is_none();
        let position = self.position.clone();
        let completed = is_complete.then(|| (self.target.clone(), self.table.revision()));
        let engine = Arc::clone(&self.engine);
        let folder = self.scratch.folder("restore")?;
        threads::blocking(move || -> Result<(), RestoreError> {
            // The expiry entries of a bucket follow its items. They are imported too: in the memtable, they
            // would overlap the next file, and RocksDB would have to flush it first. In a single order, it is the
            // file that would overlap, with all other records.
            records.sort_unstable();
            let mut others = Changes::default();
            if owned.layout.is(ItemOrder::Single) {
                let items = records.partition_point(|(key, _)| keys::is_item(key));
                records.drain(items..).for_each(|(key, value)| others.put(key, value));
            }
            // Imported records are on disk at once, and the position later. After a crash in between, the
            // step is repeated with the same result.
            engine.import(&records, folder.path())?;
            engine.write(others)?;
            for (buckets, saved) in complete {
                if let Some(difference) = difference(&*engine.pin(), Descriptor { buckets, ..owned }, &saved)?
                {
                    return Err(RestoreError::Different { bucket: buckets.first, difference });
                }
            }
            restored.write(&*engine, &owned)?;
            let mut written = Changes::default();
            written.put(marker.clone(), position.encode());
            engine.write(written)?;
            if let Some((Target { group, replicas, restore, .. }, revision)) = completed {
                let mut changes = Changes::default();
                for (key, value) in restored_group(&*engine, group, &position, &replicas, revision, &restore)?
                {
                    changes.put(key, value);
                }
                changes.delete(marker);
                engine.write(changes)?;
                engine.flush()?;
            }
            Ok(())
        })
        .await?;
        self.written = self.position.clone();
        Ok(is_complete)
    }

    /// Erases the current bucket, so that the next attempt reads it from its start. Only that checks all
    /// its items.
    pub(crate) async fn restart_bucket(&mut self) -> Result<(), RestoreError> {
        if self.written.after.take().is_none() {
            return Ok(());
        }
        let mut changes = Changes::default();
        changes.delete_range(keys::data_of(self.target.owned.table, self.buckets_at(self.written.bucket)));
        let marker = keys::group_record(self.target.group, GroupRecord::Restore);
        changes.put(marker, self.written.encode());
        let engine = Arc::clone(&self.engine);
        Ok(threads::blocking(move || engine.write(changes)).await?)
    }

    /// The approximate size of everything that was restored.
    pub(crate) fn bytes(&self) -> u64 {
        let first = self.target.owned.buckets.first;
        let next = self.position.bucket;
        let complete = match next > first {
            true => self.table.bytes_of(BucketRange { first, last: Bucket(next.0 - 1) }),
            false => 0,
        };
        let current = self.bucket.as_ref().map_or(0, |bucket| {
            let bytes = self.table.bytes_of(self.own_part(bucket.saved_buckets));
            let (read_blocks, blocks) = bucket.reader.progress();
            fraction_of(bytes, read_blocks, blocks)
        });
        complete + current
    }

    /// The buckets that are restored together, from this one on.
    fn buckets_at(&self, first: Bucket) -> BucketRange {
        let saved = self.table.file(first).map(|file| saved_buckets(file, first));
        self.own_part(saved.unwrap_or(BucketRange { first, last: first }))
    }

    fn own_part(&self, buckets: BucketRange) -> BucketRange {
        let owned = self.target.owned.buckets;
        BucketRange { first: buckets.first.max(owned.first), last: buckets.last.min(owned.last) }
    }

    async fn open_bucket(&mut self) -> Result<OpenBucket, RestoreError> {
        let number = self.position.bucket;
        let missing =
            || BackupError::NotFound(format!("bucket {} of table {}", number.0, self.target.restore.table));
        let file = self.table.file(number).ok_or_else(missing)?;
        let reader = match self.file.take().filter(|open| open.path == file.path) {
            Some(open) => open.reader,
            None => DataFileReader::open(self.table.store(), file).await?,
        };
        let saved_buckets = saved_buckets(file, number);
        let bucket = reader.buckets().iter().find(|bucket| bucket.bucket == u32::from(saved_buckets.first.0));
        let bucket = bucket.ok_or_else(missing)?;
        let opened = OpenBucket {
            reader: reader.read(bucket, self.position.after.clone()),
            saved_buckets,
            saved: bucket.clone(),
            // The restored time may be later than that of the backup.
            clock_ms: file.clock_ms.max(self.target.restore.until_ms),
        };
        self.file = Some(OpenFile { path: file.path.clone(), reader });
        Ok(opened)
    }

    fn add(&mut self, items: Vec<Item>, source: &OpenBucket, step: &mut Step) {
        if let Some((key, number)) = items.last().map(Item::backup_position) {
            // A copy, because the key shares the memory of its block.
            self.position.after = Some((Bytes::copy_from_slice(key), number));
        }
        let Target { owned, restore, .. } = &self.target;
        for item in items {
            step.bytes += item.key.len() + item.value.len();
            let BucketRange { first, last } = source.saved_buckets;
            let bucket = if first == last { first } else { owned.bucket_count.bucket_of_key(&item.key) };
            let restored = restored_item(item, owned, bucket, source.clock_ms, restore);
            let Some(restored) = restored.filter(|_| owned.buckets.contains(bucket)) else { continue };
            step.records.push((restored.key, restored.value));
            step.records.extend(restored.expiry.map(|entry| (entry, Bytes::new())));
        }
    }
}

/// The buckets whose items a file has together with those of this bucket.
fn saved_buckets(file: &BackupFile, bucket: Bucket) -> BucketRange {
    match file.single_order {
        true => {
            BucketRange { first: Bucket(file.first_bucket as u16), last: Bucket(file.last_bucket as u16) }
        }
        false => BucketRange { first: bucket, last: bucket },
    }
}

/// The number of restored items in some buckets. Expired collections do not count: their deadline is the
/// start of the restore.
pub(super) fn count_items(
    view: &dyn StateView,
    table: TableId,
    buckets: BucketRange,
    started_ms: u64,
) -> StateResult<u64> {
    let mut count = 0;
    for bucket in buckets.iter() {
        let mut items = view.iterate_uncached(&keys::items_of(table, bucket))?;
        while let Some((_, item)) = items.current() {
            count += u64::from(
                StoredItem::decode_head(item).is_ok_and(|(_, deadline_ms)| deadline_ms != started_ms),
            );
            items.advance()?;
        }
    }
    Ok(count)
}

/// Compares restored buckets with their entry in the backup. None: they have the same items and tree nodes.
fn difference(view: &dyn StateView, part: Descriptor, saved: &BackupBucket) -> StateResult<Option<String>> {
    let mut digest = BucketDigest::default();
    let mut bytes_left = usize::MAX;
    BucketScan::new(part).read(view, &mut bytes_left, |item| digest.add(item))?;
    Ok(digest.difference(saved))
}

#[cfg(test)]
impl PartitionRestore {
    /// Makes each step as small as possible.
    pub(crate) fn with_small_steps(self) -> Self {
        self.with_steps_of(1)
    }

    /// Changes the size of a step.
    pub(crate) fn with_steps_of(self, step_bytes: usize) -> Self {
        Self { step_bytes, ..self }
    }
}

#[cfg(test)]
impl Step {
    /// The number of records of items.
    pub(crate) fn records(&self) -> usize {
        self.records.len()
    }
}
