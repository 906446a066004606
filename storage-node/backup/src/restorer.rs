//! Takes the items of restored partitions from a backup.
//!
//! ```text
//!   the map has a partition of a restored table, whose first replica on this node has no state
//!     ─▶ items in steps ─▶ later changes in steps ─▶ records of the group ─▶ Groups starts the replica
//! ```
//!
//! Each step records its position beside the data, so a restart continues from there.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use backup_store::BackupError;
use internal::RestoreReport;
use meta::MapCache;
use parking_lot::Mutex;
use peer_network::scratch::Scratch;
use peer_network::throttle::SnapshotThrottle;
use placement::{Bucket, NodeId, PartitionId, Replica, Revision, TableId};
use proto::v1::{RestoreProgress, TableRestore};
use raft::Groups;
use raft::groups::{GroupsError, first_descriptor};
use runtime::seams::{clock, fatal, threads};
use state_machine::engine::StateError;
use state_machine::partition::Descriptor;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::partition::{PartitionRestore, count_items};
use self::table::TableBackup;
use super::Stores;

mod changes;
mod partition;
mod table;

/// The maximum number of partitions that are restored at the same time. Each uses about 12 MiB.
const MAX_CONCURRENT_PARTITIONS: usize = 2;
/// How often a node checks whether it can continue with a partition.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after an error of the store, which may be short.
const STORE_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after any other error, such as a damaged file.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// A restore test uses at most this fraction of the free space for a partition, so that the node never
/// rejects writes because of it.
const TEST_SPACE_DIVISOR: u64 = 4;

/// Restores partitions on this node.
pub struct Restorer {
    groups: Arc<Groups>,
    scratch: Arc<Scratch>,
    stores: Arc<Stores>,
    throttle: Arc<SnapshotThrottle>,
    /// The partitions that the map requires to be restored here, and those whose task still runs.
    partitions: Mutex<BTreeMap<PartitionId, RestoredPartition>>,
    /// The backups of the tables that are being restored.
    tables: Mutex<HashMap<TableId, Arc<TableBackup>>>,
}

/// The progress of a partition.
struct RestoredPartition {
    target: Target,
    stage: Stage,
    progress: RestoreProgress,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// It is restored after this time.
    Waiting(Instant),
    /// A task restores it.
    Active,
    Complete,
}

/// A partition that begins with data of a backup on this node. All its first replicas have the same
/// target.
#[derive(Debug, Clone, PartialEq)]
struct Target {
    group: PartitionId,
    owned: Descriptor,
    /// Its first voters.
    replicas: Vec<Replica>,
    restore: TableRestore,
}

/// Why a partition cannot be restored now.
#[derive(Debug, thiserror::Error)]
enum RestoreError {
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The table does not fit to the backup.
    #[error("the table cannot be restored: {0}; drop it, and restore it again")]
    Table(String),
    #[error("the disk has no room for the restore: enlarge it, delete data, or drop the restored table")]
    NoRoom,
    #[error("the disk does not have enough free space for a restore test")]
    NoRoomForTest,
    /// The items in the state database differ from those in the backup.
    #[error("bucket {} differs from the backup after its restore: {difference}", .bucket.0)]
    Different { bucket: Bucket, difference: String },
    #[error("a temporary folder cannot be created: {0}")]
    Scratch(#[from] io::Error),
    #[error(transparent)]
    State(#[from] StateError),
    #[error(transparent)]
    Groups(#[from] GroupsError),
}

impl RestoreError {
    /// Whether the next attempt fails too.
    fn is_permanent(&self) -> bool {
        match self {
            Self::Backup(error) => error.is_permanent(),
            Self::Table(_) | Self::NoRoomForTest | Self::Different { .. } => true,
            Self::NoRoom | Self::Scratch(_) | Self::State(_) | Self::Groups(_) => false,
        }
    }
}

impl Restorer {
    /// Creates the restorer of a node.
    pub fn new(
        groups: Arc<Groups>,
        scratch: Arc<Scratch>,
        stores: Arc<Stores>,
        throttle: Arc<SnapshotThrottle>,
    ) -> Arc<Self> {
        let partitions = Mutex::default();
        let tables = Mutex::default();
        Arc::new(Self { groups, scratch, stores, throttle, partitions, tables })
    }

    /// Restores the partitions that the map requires, and removes the data of cancelled restores, until
    /// the task is dropped.
    pub async fn run(self: Arc<Self>, mut map: watch::Receiver<Arc<MapCache>>) {
        let mut active = JoinSet::new();
        loop {
            let current = Arc::clone(&map.borrow_and_update());
            // Before the first map, nothing is known about the partitions.
            let is_waiting = current.revision() > Revision(0) && self.reconcile(&current).await;
            for target in self.take_due() {
                let task = Arc::clone(&self).restore(target, map.clone());
                active.spawn(fatal::stop_on_panic(task));
            }
            let again = async move {
                match is_waiting {
                    true => tokio::time::sleep(CHECK_INTERVAL).await,
                    false => std::future::pending().await,
                }
            };
            tokio::select! {
                changed = map.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
                Some(_) = active.join_next() => {}
                () = again => {}
            }
        }
    }

    /// The progress of all partitions that are being restored on this node.
    pub fn reports(&self) -> Vec<RestoreReport> {
        let partitions = self.partitions.lock();
        let report = |(group, partition): (&PartitionId, &RestoredPartition)| RestoreReport {
            partition: group.0,
            progress: Some(partition.progress.clone()),
        };
        partitions.iter().map(report).collect()
    }

    /// Adjusts the list of partitions to the map, and erases what it no longer requires. Returns whether
    /// this must be repeated soon.
    async fn reconcile(&self, map: &MapCache) -> bool {
        let node = self.groups.node();
        let targets: BTreeMap<PartitionId, Target> = map
            .replicas_on(node)
            .filter_map(|(partition, _)| Some((partition.id, Target::of(map, node, partition.id)?)))
            .collect();
        self.tables.lock().retain(|table, _| map.restore(*table).is_some());
        let is_waiting = {
            let mut partitions = self.partitions.lock();
            partitions.retain(|group, partition| {
                partition.stage == Stage::Active || targets.get(group) == Some(&partition.target)
            });
            for (group, target) in targets {
                partitions.entry(group).or_insert_with(|| RestoredPartition {
                    target,
                    stage: Stage::Waiting(clock::now()),
                    progress: RestoreProgress::default(),
                });
            }
            partitions.values().any(|partition| matches!(partition.stage, Stage::Waiting(_)))
        };
        let has_erased = self.erase_cancelled(map).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "the data of a cancelled restore cannot be erased yet");
            true
        });
        is_waiting || has_erased
    }

    /// Erases restored data that the map does not require. Returns whether there was any.
    async fn erase_cancelled(&self, map: &MapCache) -> Result<bool, GroupsError> {
        let mut has_erased = false;
        for (group, is_complete) in self.groups.restores()? {
            // A complete partition gets its replica also after its table is shown.
            let is_needed = self.partitions.lock().contains_key(&group)
                || is_complete && map.has_initial_state(group, self.groups.node());
            if !is_needed {
                self.groups.erase_restore(group).await?;
                has_erased = true;
            }
        }
        Ok(has_erased)
    }

    /// Takes the next partitions to restore.
    fn take_due(&self) -> Vec<Target> {
        let mut partitions = self.partitions.lock();
        let active = partitions.values().filter(|partition| partition.stage == Stage::Active).count();
        let now = clock::now();
        partitions
            .values_mut()
            .filter(|partition| matches!(partition.stage, Stage::Waiting(until) if until <= now))
            .take(MAX_CONCURRENT_PARTITIONS.saturating_sub(active))
            .map(|partition| {
                partition.stage = Stage::Active;
                partition.target.clone()
            })
            .collect()
    }

    /// Restores a partition until it is complete, an error occurs, or the map cancels it.
    async fn restore(self: Arc<Self>, target: Target, map: watch::Receiver<Arc<MapCache>>) {
        let result = match self.try_restore(&target, map).await {
            Ok(true) => {
                self.groups.end_restore();
                let engine = Arc::clone(self.groups.engine());
                let owned = target.owned;
                let started_ms = target.restore.started_ms;
                let items = threads::blocking(move || {
                    count_items(&*engine.pin(), owned.table, owned.buckets, started_ms)
                });
                items.await.map(Some).map_err(RestoreError::from)
            }
            incomplete => incomplete.map(|_| None),
        };
        let mut partitions = self.partitions.lock();
        let Some(partition) = partitions.get_mut(&target.group) else { return };
        partition.stage = match result {
            Ok(Some(items)) => {
                // After a restart, the size of complete partitions is unknown here. Other nodes report it.
                let bytes = partition.progress.total_bytes;
                partition.progress = RestoreProgress {
                    bytes,
                    total_bytes: bytes,
                    items: Some(items),
                    ..RestoreProgress::default()
                };
                Stage::Complete
            }
            Ok(None) => Stage::Waiting(clock::now() + CHECK_INTERVAL),
            Err(error) => {
                let problem = error.to_string();
                if partition.progress.problem != problem {
                    tracing::warn!(partition = %target.group, %error, "a partition cannot be restored yet");
                    partition.progress.problem = problem;
                    partition.progress.is_permanent = error.is_permanent();
                }
                // The next attempt reads the credentials and the manifest again.
                self.tables.lock().remove(&target.owned.table);
                let is_short = matches!(error, RestoreError::Backup(BackupError::Store { .. }));
                Stage::Waiting(clock::now() + if is_short { STORE_RETRY_INTERVAL } else { RETRY_INTERVAL })
            }
        };
    }

    /// Returns whether the partition is complete. Otherwise its restore was cancelled, or another task
    /// works on it at the moment.
    async fn try_restore(
        &self,
        target: &Target,
        mut map: watch::Receiver<Arc<MapCache>>,
    ) -> Result<bool, RestoreError> {
        let Some(marker) = self.groups.begin_restore(target.group, target.owned).await? else {
            return Ok(self.groups.is_restored(target.group)?);
        };
        let node = self.groups.node();
        let opened = unless_cancelled(&mut map, node, target, self.table_backup(target)).await;
        let Some(table) = opened.transpose()? else { return Ok(false) };
        let total_bytes = table.bytes_of(target.owned.buckets);
        let mut partition = PartitionRestore::new(self, target.clone(), table, marker);
        while self.scratch.disk().has_room_for_restore() {
            let left_bytes = total_bytes.saturating_sub(partition.bytes());
            if target.is_test() && self.scratch.disk().spare_bytes() / TEST_SPACE_DIVISOR < left_bytes {
                return Err(RestoreError::NoRoomForTest);
            }
            // Only reading is cancelled: a write must not continue after its data is erased.
            let Some(step) = unless_cancelled(&mut map, node, target, partition.read()).await else {
                return Ok(false);
            };
            if let Err(RestoreError::Backup(BackupError::Damaged { .. })) = step {
                partition.restart_bucket().await?;
            }
            let is_complete = partition.write(step?).await?;
            self.record_progress(target.group, partition.bytes());
            if is_complete {
                tracing::info!(partition = %target.group, "a partition has all its data from the backup");
                return Ok(true);
            }
        }
        Err(RestoreError::NoRoom)
    }

    fn record_progress(&self, group: PartitionId, bytes: u64) {
        if let Some(partition) = self.partitions.lock().get_mut(&group) {
            partition.progress.bytes = bytes;
            partition.progress.problem.clear();
            partition.progress.is_permanent = false;
        }
    }

    /// The backup of a table. The first caller opens it.
    async fn table_backup(&self, target: &Target) -> Result<Arc<TableBackup>, RestoreError> {
        let id = target.owned.table;
        let known = self.tables.lock().get(&id).cloned();
        if let Some(known) = known {
            return Ok(known);
        }
        let table = Arc::new(TableBackup::open(&self.stores, target).await?);
        for partition in self.partitions.lock().values_mut() {
            if partition.target.owned.table == id {
                partition.progress.total_bytes = table.bytes_of(partition.target.owned.buckets);
            }
        }
        self.tables.lock().insert(id, Arc::clone(&table));
        Ok(table)
    }
}

impl Target {
    /// None: the partition does not begin with data of a backup on this node, or its table is visible.
    fn of(map: &MapCache, node: NodeId, group: PartitionId) -> Option<Self> {
        // After a split or merge, the first state of a partition is no longer that of the backup.
        let bootstrap = map.bootstrap(group).filter(|bootstrap| bootstrap.reshaped_at == 0)?;
        let restore = map.restore(bootstrap.table).filter(|_| map.has_initial_state(group, node))?;
        let owned = first_descriptor(map, group)?;
        Some(Self { group, owned, replicas: bootstrap.replicas.clone(), restore: restore.clone() })
    }

    /// Whether the partition belongs to a restore test.
    fn is_test(&self) -> bool {
        !self.restore.test.is_empty()
    }
}

/// Waits for a result. None: the map no longer requires that the partition is restored.
async fn unless_cancelled<T>(
    map: &mut watch::Receiver<Arc<MapCache>>,
    node: NodeId,
    target: &Target,
    work: impl Future<Output = T>,
) -> Option<T> {
    let cancelled = async {
        let _ = map.wait_for(|map| Target::of(map, node, target.group).as_ref() != Some(target)).await;
    };
    tokio::select! {
        result = work => Some(result),
        () = cancelled => None,
    }
}

#[cfg(test)]
mod replica_tests;
#[cfg(test)]
mod tests;
