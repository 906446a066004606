//! Writes a data file from a pinned state.
//!
//! ```text
//!   background thread: read and encode about 1 MiB ─▶ throttle ─▶ upload ─▶ …
//! ```

use std::collections::VecDeque;

use backup_store::{Catalog, DataFileEncoder};
use bytes::Bytes;
use placement::Bucket;
use proto::v1::BackupFile;
use state_machine::engine::StateResult;
use state_machine::keys::{self, KeyRange};

use super::node_backup::{NodeBackup, SaveError};
use super::partition::PinnedPartition;
use crate::backup::item::stored_item;
use crate::seams::threads;

/// The size of the items that are read at a time.
const STEP_BYTES: usize = 1 << 20;

/// Encodes the items of a file.
struct ItemReader {
    partition: PinnedPartition,
    /// The keys that are left, by bucket.
    rest: VecDeque<(Bucket, KeyRange)>,
    encoder: DataFileEncoder,
}

impl ItemReader {
    /// Encodes the next items. Returns whether there are more.
    fn encode_next(&mut self) -> StateResult<bool> {
        let mut bytes = 0;
        while let Some((bucket, range)) = self.rest.front_mut() {
            let mut items = self.partition.state.iterate(range, false)?;
            while let Some((key, value)) = items.current() {
                if bytes >= STEP_BYTES {
                    range.start = Bytes::copy_from_slice(key);
                    return Ok(true);
                }
                bytes += key.len() + value.len();
                self.encoder.add(bucket.0, &stored_item(self.partition.table, *bucket, key, value)?);
                items.advance()?;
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
    ) -> Result<Option<BackupFile>, SaveError> {
        let (table, buckets) = (partition.table, partition.buckets);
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
            ..BackupFile::default()
        };
        let mut reader = ItemReader {
            partition: partition.clone(),
            rest: buckets.iter().map(|bucket| (bucket, keys::items_of(table, bucket))).collect(),
            encoder: DataFileEncoder::new(catalog.store(), entry),
        };
        let mut upload = catalog.store().upload(&path);
        let (mut has_more, mut written) = (true, 0);
        while has_more {
            if !self.progress.lock().record_written(table, buckets, written) {
                return Ok(None);
            }
            let step = threads::background(move || {
                let has_more = reader.encode_next();
                (reader, has_more)
            });
            let (returned, step) = step.await;
            (reader, has_more) = (returned, step?);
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
