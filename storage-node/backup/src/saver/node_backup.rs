//! The part of a node in one backup.

use std::sync::Arc;
use std::time::Duration;

use backup_store::{BackupError, Catalog, DataFileReader, StoreUrl};
use bytes::Bytes;
use internal::{BackupFile, BucketRun, SaveBucketsResponse};
use parking_lot::Mutex;
use peer_network::throttle::SnapshotThrottle;
use placement::{BucketRange, ClusterId};
use proto::failure;
use proto::v1::{BackupSource, Failure};
use runtime::seams::threads;
use safety_rules::Rule;
use state_machine::engine::StateError;
use state_machine::partition::ItemOrder;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::partition::PinnedPartition;
use super::plan;
use super::progress::SaveProgress;
use crate::Stores;

/// Each file holds its unfinished blocks and the parts of its upload in memory.
const MAX_CONCURRENT_FILES: usize = 2;
const MIN_ERROR_PAUSE: Duration = Duration::from_secs(1);
const MAX_ERROR_PAUSE: Duration = Duration::from_secs(30);

/// The part of a node in one backup.
pub(super) struct NodeBackup {
    pub destination: BackupSource,
    pub progress: Mutex<SaveProgress>,
    pub(super) throttle: Arc<SnapshotThrottle>,
    stores: Arc<Stores>,
    url: StoreUrl,
    cluster: ClusterId,
    /// The id of the previous backup; may be empty.
    pub previous: String,
    /// The encryption key that all nodes must have, if it is known.
    pub key_id: Option<Bytes>,
    turns: Arc<Semaphore>,
}

/// Why a file could not be saved.
#[derive(Debug, thiserror::Error)]
pub(super) enum SaveError {
    /// The store cannot be used.
    #[error(transparent)]
    Store(#[from] BackupError),
    /// The pinned state cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
}

struct PlannedFile {
    partition: PinnedPartition,
    /// An estimate.
    bytes: u64,
    /// The same file in the previous backup.
    unchanged: Option<BackupFile>,
}

impl NodeBackup {
    pub(crate) fn new(
        stores: Arc<Stores>,
        throttle: Arc<SnapshotThrottle>,
        url: StoreUrl,
        destination: BackupSource,
        previous: String,
        key_id: Option<Bytes>,
    ) -> Result<Arc<Self>, Failure> {
        let cluster = ClusterId::from_bytes(&destination.cluster);
        let cluster =
            cluster.ok_or_else(|| failure::invalid("the destination needs the id of the cluster"))?;
        Ok(Arc::new(Self {
            destination,
            progress: Mutex::default(),
            throttle,
            stores,
            url,
            cluster,
            previous,
            key_id,
            turns: Arc::new(Semaphore::new(MAX_CONCURRENT_FILES)),
        }))
    }

    /// The progress as a response.
    pub(crate) fn response(&self) -> SaveBucketsResponse {
        self.progress.lock().response()
    }

    /// Adds the buckets that the backup lacks, and returns them. The others need not stay pinned.
    pub(crate) fn add(
        &self,
        partitions: impl Iterator<Item = PinnedPartition>,
        missing: &[BucketRun],
    ) -> Vec<PinnedPartition> {
        let mut progress = self.progress.lock();
        let mut added = Vec::new();
        for partition in partitions {
            let runs = progress.add(partition.table, partition.buckets, &partition.moment, missing);
            added.extend(runs.into_iter().map(|buckets| PinnedPartition { buckets, ..partition.clone() }));
        }
        added
    }

    /// Saves buckets that were added. Ends when all are saved or no longer needed.
    pub(crate) async fn save(self: Arc<Self>, partitions: Vec<PinnedPartition>) {
        let previous = self.previous_files().await;
        let mut files = Vec::new();
        for partition in partitions {
            files.extend(self.plan(partition, &previous).await);
        }
        let mut writing = JoinSet::new();
        for file in files {
            let Ok(turn) = Arc::clone(&self.turns).acquire_owned().await else { return };
            let backup = Arc::clone(&self);
            writing.spawn(async move {
                backup.save_file(file).await;
                drop(turn);
            });
        }
        while writing.join_next().await.is_some() {}
    }

    /// Opens the folder of the cluster, with the current credentials.
    pub(super) fn open(&self) -> Result<Catalog, BackupError> {
        let store = self.stores.open(&self.url)?;
        store.check_key(self.key_id.as_ref())?;
        Ok(Catalog::new(store, self.cluster))
    }

    /// The id of the backup.
    pub(super) fn id(&self) -> &str {
        &self.destination.backup
    }

    /// The files of the previous backup. There are none if it was deleted or is damaged.
    async fn previous_files(&self) -> Vec<BackupFile> {
        let mut errors = 0;
        while !self.previous.is_empty() {
            let manifest = match self.open() {
                Ok(catalog) => catalog.manifest(&self.previous).await,
                Err(error) => Err(error),
            };
            match manifest {
                Ok(manifest) => return manifest.tables.into_iter().flat_map(|table| table.files).collect(),
                Err(error @ (BackupError::Store { .. } | BackupError::Options(_))) => {
                    self.pause_after(error.into(), &mut errors).await;
                }
                Err(error) => {
                    tracing::warn!(%error, "all data is saved again: the previous backup cannot be used");
                    break;
                }
            }
        }
        Vec::new()
    }

    /// Plans the files of a partition. Completes those that have not changed since the previous backup,
    /// and returns the others. With retention, it returns the unchanged files too: they are read first, because
    /// this backup may cause the deletion of the last intact one.
    async fn plan(&self, partition: PinnedPartition, previous: &[BackupFile]) -> Vec<PlannedFile> {
        let of_table = previous.iter().filter(|file| file.table == partition.table.0);
        let of_table: Vec<(BucketRange, &BackupFile)> =
            of_table.filter_map(|file| Some((buckets_of(file)?, file))).collect();
        let runs: Vec<BucketRange> = of_table.iter().map(|(run, _)| *run).collect();
        let pinned = partition.clone();
        let planned = threads::blocking(move || {
            let is_by_bucket = pinned.owned.layout.is(ItemOrder::ByBucket);
            plan::plan(pinned.buckets, is_by_bucket, |bucket| pinned.approximate_bytes(bucket), &runs)
        });
        let planned = planned.await;
        let mut progress = self.progress.lock();
        if !progress.plan(partition.table, partition.buckets, &partition.moment, &planned) {
            return Vec::new();
        }
        let must_verify = self.stores.config().backup_keep.is_some()
            && safety_rules::is_enabled(Rule::DamagedFilesAreSavedAgain);
        let mut unfinished = Vec::new();
        for (buckets, bytes) in planned {
            let is_same = |(run, file): &&(BucketRange, &BackupFile)| {
                *run == buckets
                    && file.revision == partition.revision
                    && file.changed_ms == partition.changed_ms
                    // Reads can have renewed deadlines without a new revision, also in the same
                    // millisecond.
                    && file.writes_held
                    && partition.changed_ms < file.clock_ms
            };
            // With the present time: items may have expired since.
            let unchanged = of_table.iter().find(is_same).map(|(_, file)| {
                let PinnedPartition { clock_ms, writes_held, .. } = partition;
                BackupFile { moment: partition.moment.clone(), clock_ms, writes_held, ..(*file).clone() }
            });
            match unchanged {
                Some(file) if !must_verify => progress.complete(partition.table, buckets, file),
                unchanged => {
                    let partition = PinnedPartition { buckets, ..partition.clone() };
                    unfinished.push(PlannedFile { partition, bytes, unchanged });
                }
            }
        }
        unfinished
    }

    /// Compares a file with its checksums, at the rate of backups.
    async fn verify(&self, file: &BackupFile) -> Result<(), BackupError> {
        let reader = DataFileReader::open(self.open()?.store(), file).await?;
        for bucket in reader.buckets() {
            let mut blocks = reader.read(bucket, None);
            while let Some(items) = blocks.next().await? {
                self.throttle.take(items.iter().map(|item| item.key.len() + item.value.len()).sum()).await;
            }
        }
        Ok(())
    }

    /// Saves a file, unless an unchanged one is intact. Errors only delay it.
    async fn save_file(&self, PlannedFile { partition, bytes, unchanged }: PlannedFile) {
        if let Some(file) = unchanged {
            match self.verify(&file).await {
                Ok(()) => return self.progress.lock().complete(partition.table, partition.buckets, file),
                Err(error) => tracing::warn!(%error, "an unchanged file is saved again"),
            }
        }
        let mut errors = 0;
        loop {
            match self.write_file(&partition, bytes).await {
                Ok(Some(file)) => {
                    self.progress.lock().complete(partition.table, partition.buckets, file);
                    return;
                }
                Ok(None) => return,
                Err(error) => self.pause_after(error, &mut errors).await,
            }
        }
    }

    /// Reports an error, and waits before the next attempt.
    async fn pause_after(&self, error: SaveError, errors: &mut u32) {
        let pause = (MIN_ERROR_PAUSE * 2_u32.pow((*errors).min(5))).min(MAX_ERROR_PAUSE);
        *errors += 1;
        tracing::warn!(backup = self.id(), %error, ?pause, "buckets cannot be saved yet");
        self.progress.lock().problem = error.to_string();
        tokio::time::sleep(pause).await;
    }
}

fn buckets_of(file: &BackupFile) -> Option<BucketRange> {
    let bucket = |number: u32| u16::try_from(number).ok().map(placement::Bucket);
    Some(BucketRange { first: bucket(file.first_bucket)?, last: bucket(file.last_bucket)? })
}
