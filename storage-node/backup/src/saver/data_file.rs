//! Writes a data file from a pinned state.
//!
//! ```text
//!   background thread: read and encode about 1 MiB ─▶ throttle ─▶ upload ─▶ …
//! ```

use std::collections::VecDeque;

use backup_store::{Catalog, DataFileEncoder};
use internal::BackupFile;
use runtime::seams::threads;
use state_machine::engine::StateResult;
use state_machine::partition::ItemOrder;

use super::node_backup::{NodeBackup, SaveError};
use super::partition::PinnedPartition;
use crate::item::BucketScan;

/// The size of the items and tree nodes that are read at a time.
const STEP_BYTES: usize = 1 << 20;

/// Encodes the items of a file.
struct ItemReader {
    partition: PinnedPartition,
    /// The buckets that are left.
    rest: VecDeque<BucketScan>,
    encoder: DataFileEncoder,
}

impl ItemReader {
    /// Encodes the next items. Returns whether there are more.
    fn encode_next(&mut self) -> StateResult<bool> {
        let mut bytes_left = STEP_BYTES;
        while let Some(scan) = self.rest.front_mut() {
            let bucket = scan.first_bucket();
            if scan.read(&*self.partition.state, &mut bytes_left, |item| self.encoder.add(bucket.0, item))? {
                return Ok(true);
            }
            self.rest.pop_front();
        }
        Ok(false)
    }
}

impl NodeBackup {
    /// Writes a file with the buckets of a partition. None: it is no longer needed.
    pub(super) async fn write_file(
        &self,
        partition: &PinnedPartition,
        estimated_bytes: u64,
    ) -> Result<Option<BackupFile>, SaveError> {
        let table = partition.table;
        let buckets = partition.buckets;
        let catalog = self.open()?;
        // Two nodes may save the same buckets at different moments. Neither may overwrite the other's
        // file, which the backup may already refer to.
        let path = Catalog::data_path(self.id(), table.0, buckets.first.0, buckets.last.0);
        let path = format!("{path}-{:x}", partition.moment);
        let entry = BackupFile {
            path: path.clone(),
            table: table.0,
            first_bucket: buckets.first.0.into(),
            last_bucket: buckets.last.0.into(),
            revision: partition.revision,
            clock_ms: partition.clock_ms,
            moment: partition.moment.clone(),
            writes_held: partition.writes_held,
            changed_ms: partition.changed_ms,
            single_order: !partition.owned.layout.is(ItemOrder::ByBucket),
            ..BackupFile::default()
        };
        let mut reader = ItemReader {
            partition: partition.clone(),
            rest: BucketScan::all_of(partition.part()).into(),
            encoder: DataFileEncoder::new(catalog.store(), entry),
        };
        let mut upload = catalog.store().upload_of_size(&path, estimated_bytes);
        let mut has_more = true;
        let mut written = 0;
        while has_more {
            if !self.progress.lock().record_written(table, buckets, &partition.moment, written) {
                return Ok(None);
            }
            let step = threads::background(move || {
                let has_more = reader.encode_next();
                (reader, has_more)
            });
            let (returned, step) = step.await;
            has_more = step?;
            reader = returned;
            let bytes = reader.encoder.take();
            if !bytes.is_empty() {
                written += bytes.len() as u64;
                self.throttle.take(bytes.len()).await;
                upload.write(bytes).await?;
            }
        }
        let (last, file) = reader.encoder.finish();
        upload.write(last).await?;
        upload.finish().await?;
        Ok(Some(file))
    }
}
