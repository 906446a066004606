//! Saves the data of this node in backups, as the metadata leader requests it.
//!
//! ```text
//!   HoldWrites    hold the writes to all partitions that this node leads
//!   PinState      pin the state, and keep the partitions that were held until then
//!   SaveBuckets   node_backup: plan the files ─▶ data_file: encode and upload, two at a time
//!   SaveChanges   changes: save what has changed since the last increment
//! ```
//!
//! `PinState` must be sent only to nodes that have responded to `HoldWrites`. On the others, the hold may
//! begin too late: after the writes to partitions on other nodes have continued.
//!
//! `docs/internals/backups.md` describes the design.

use std::sync::Arc;
use std::time::Duration;

use backup_store::{Store, StoreUrl};
use bytes::Bytes;
use futures::future::join_all;
use internal::{
    BucketRun, HoldWritesRequest, HoldWritesResponse, PinStateRequest, PinStateResponse, SaveBucketsRequest,
    SaveBucketsResponse,
};
use parking_lot::Mutex;
use peer_network::throttle::SnapshotThrottle;
use placement::PartitionId;
use proto::failure;
use proto::v1::{BackupSource, CheckBackupStoreRequest, CheckBackupStoreResponse, Failure, Reason};
use raft::group::WriteHold;
use raft::{Group, Groups};
use runtime::seams::{clock, random};
use state_machine::engine::{PinnedState, StateError, StateResult};
use state_machine::partition::Descriptor;
use storage::disk::DiskMonitor;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::changes::NextChanges;
use self::node_backup::NodeBackup;
use self::partition::PinnedPartition;
use super::Stores;
use super::moment::MAX_HOLD;

mod budget;
mod changes;
mod data_file;
mod node_backup;
mod partition;
mod plan;
mod progress;
#[cfg(test)]
mod tests;

/// How long a partition without a common moment may take to confirm its leader.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(1);
/// Pinned states keep overwritten data on the disk. They are released after this time without
/// a request.
const ABANDONED_TIMEOUT: Duration = Duration::from_secs(60);
const ABANDONED_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Saves the data of this node in backups.
pub struct Saver {
    groups: Arc<Groups>,
    stores: Arc<Stores>,
    throttle: Arc<SnapshotThrottle>,
    disk: Arc<DiskMonitor>,
    state: Mutex<State>,
    /// Locked while changes are saved, which uses as much memory as a data file.
    next_changes: tokio::sync::Mutex<NextChanges>,
}

#[derive(Default)]
struct State {
    /// The id of the last moment, and the writes that are held for it.
    moment: Bytes,
    held: Vec<(Arc<Group>, WriteHold)>,
    /// The states at the last moments, until a backup or a mark uses them.
    pinned: Vec<PinnedMoment>,
    running: Option<RunningBackup>,
}

struct PinnedMoment {
    id: Bytes,
    since: Instant,
    state: Arc<dyn PinnedState>,
    partitions: Vec<PinnedPartition>,
}

struct RunningBackup {
    backup: Arc<NodeBackup>,
    last_request: Instant,
    /// End when this is dropped.
    tasks: JoinSet<()>,
}

impl Saver {
    /// Creates the saver of a node.
    pub fn new(
        groups: Arc<Groups>,
        stores: Arc<Stores>,
        throttle: Arc<SnapshotThrottle>,
        disk: Arc<DiskMonitor>,
    ) -> Arc<Self> {
        let state = Mutex::default();
        let next_changes = tokio::sync::Mutex::default();
        Arc::new(Self { groups, stores, throttle, disk, state, next_changes })
    }

    /// Holds the writes to all partitions that this node leads, or ends that hold.
    pub async fn hold_writes(&self, request: HoldWritesRequest) -> Result<HoldWritesResponse, Failure> {
        let until = clock::now() + Duration::from_millis(request.hold_ms.into()).min(MAX_HOLD);
        {
            let mut state = self.state.lock();
            if request.hold_ms == 0 {
                if state.moment == request.moment {
                    state.held.clear();
                }
                return Ok(HoldWritesResponse::default());
            }
            // Writes may have continued since the first hold, after other partitions were pinned.
            if state.moment == request.moment {
                return Err(failure::invalid("writes were held for this moment before: choose a new id"));
            }
            state.moment = request.moment.clone();
            state.held = Vec::new();
        }
        let groups = self.groups.all().into_iter();
        let led = groups.filter(|group| group.group != PartitionId::META && group.is_leader());
        // Concurrently, so that one batch of heartbeats confirms all groups.
        let held = join_all(led.map(|group| async move {
            let hold = group.hold_writes(until).await.ok()?;
            Some((group, hold))
        }));
        let mut held: Vec<_> = held.await.into_iter().flatten().collect();
        held.retain(|(group, _)| !self.groups.has_missed_reshaping(group));
        let owned = held.iter().filter_map(|(group, _)| group.applied().descriptor());
        let runs = owned.filter(|owned| owned.frozen_for.is_none());
        let runs = runs.map(|owned| partition::bucket_run(owned.table, owned.buckets)).collect();
        let mut state = self.state.lock();
        if state.moment != request.moment {
            return Err(Failure::new(Reason::BackupNotReady, "writes are now held for another moment"));
        }
        state.held = held;
        Ok(HoldWritesResponse { held: runs })
    }

    /// Pins the state of this node, and ends its hold.
    pub async fn pin_state(&self, request: PinStateRequest) -> Result<PinStateResponse, Failure> {
        let held = {
            let mut state = self.state.lock();
            if state.moment == request.moment { std::mem::take(&mut state.held) } else { Vec::new() }
        };
        if held.is_empty() {
            return Ok(PinStateResponse::default());
        }
        let pinned = self.groups.engine().pin();
        let confirmed = join_all(held.into_iter().map(|(group, hold)| {
            let owned = group.applied().descriptor();
            let partition = PinnedPartition::read(&group, owned, &pinned, &request.moment);
            async move { group.is_still_held(&hold).await.then_some(partition) }
        }));
        let partitions: StateResult<Vec<_>> = confirmed.await.into_iter().flatten().collect();
        let partitions = partitions.map_err(unreadable)?.into_iter().flatten();
        let partitions: Vec<_> =
            partitions.map(|partition| PinnedPartition { writes_held: true, ..partition }).collect();
        let held = partitions.iter().map(PinnedPartition::run).collect();
        let pinned = PinnedMoment { id: request.moment, since: clock::now(), state: pinned, partitions };
        self.state.lock().pinned.push(pinned);
        Ok(PinStateResponse { held })
    }

    /// The state of the whole node at a moment, until a backup uses it. Simulations check it.
    pub fn pinned_state(&self, moment: &Bytes) -> Option<Arc<dyn PinnedState>> {
        let state = self.state.lock();
        let pinned = state.pinned.iter().find(|pinned| pinned.id == *moment);
        pinned.map(|pinned| Arc::clone(&pinned.state))
    }

    /// Saves buckets in the background, and returns the progress.
    pub async fn save_buckets(&self, request: SaveBucketsRequest) -> Result<SaveBucketsResponse, Failure> {
        let SaveBucketsRequest { destination, moment, missing, unpinned, previous, key_id } = request;
        let backup = self.running_backup(destination.unwrap_or_default(), previous, key_id)?;
        if self.disk.is_nearly_full() {
            self.release_pins(&backup);
            let problem = "the disk of a node is nearly full: it saves nothing until there is free space";
            return Ok(SaveBucketsResponse { problem: problem.to_owned(), ..backup.response() });
        }
        backup.progress.lock().retain_usable(&missing);
        let pinned_now = self.pin_now(&unpinned, &backup).await.map_err(unreadable)?;
        let mut state = self.state.lock();
        let pinned = state.take_pinned(&moment);
        // Another request may have replaced the backup.
        if let Some(running) = state.running.as_mut().filter(|running| Arc::ptr_eq(&running.backup, &backup))
        {
            while running.tasks.try_join_next().is_some() {}
            let partitions = backup.add(pinned.into_iter().chain(pinned_now), &missing);
            if !partitions.is_empty() {
                running.tasks.spawn(Arc::clone(&backup).save(partitions));
            }
        }
        Ok(backup.response())
    }

    /// Checks whether this node can write, read, list and delete in a store.
    pub async fn check_store(
        &self,
        request: CheckBackupStoreRequest,
    ) -> Result<CheckBackupStoreResponse, Failure> {
        let url = self.store_url(&request.store)?;
        let store = Store::create_folder(&url, None).and_then(|()| self.stores.open(&url));
        let lacks_encryption = self.stores.config().encryption_key.is_some()
            && store.as_ref().is_ok_and(|store| store.key_id().is_empty());
        let checked = match store {
            Ok(store) => store.check(&self.groups.node().to_string()).await,
            Err(error) => Err(error),
        };
        let problems = checked.err().map(|error| error.to_string()).into_iter().collect();
        Ok(CheckBackupStoreResponse { problems, lacks_encryption })
    }

    /// Releases the pinned states of backups that got no request for a while, until the task is dropped.
    pub async fn release_abandoned(self: Arc<Self>) {
        loop {
            tokio::time::sleep(ABANDONED_CHECK_INTERVAL).await;
            let mut state = self.state.lock();
            state.held.retain(|(_, hold)| clock::now() < hold.until);
            state.pinned.retain(|pinned| pinned.since.elapsed() <= ABANDONED_TIMEOUT);
            state.running.take_if(|running| running.last_request.elapsed() > ABANDONED_TIMEOUT);
        }
    }

    /// The part of this node in a backup. It replaces that in any other backup.
    fn running_backup(
        &self,
        destination: BackupSource,
        previous: String,
        key_id: Option<Bytes>,
    ) -> Result<Arc<NodeBackup>, Failure> {
        let mut state = self.state.lock();
        if let Some(running) = &mut state.running
            && running.backup.destination == destination
            && running.backup.previous == previous
            && running.backup.key_id == key_id
        {
            running.last_request = clock::now();
            return Ok(Arc::clone(&running.backup));
        }
        let url = self.store_url(&destination.store)?;
        let stores = Arc::clone(&self.stores);
        let throttle = Arc::clone(&self.throttle);
        let backup = NodeBackup::new(stores, throttle, url, destination, previous, key_id)?;
        let tasks = JoinSet::new();
        state.running =
            Some(RunningBackup { backup: Arc::clone(&backup), last_request: clock::now(), tasks });
        Ok(backup)
    }

    /// Pins the present state of partitions that this node leads, if the backup lacks some of these
    /// buckets. Each partition gets a moment of its own.
    async fn pin_now(&self, runs: &[BucketRun], backup: &NodeBackup) -> StateResult<Vec<PinnedPartition>> {
        self.pin_led(|owned| backup.progress.lock().lacks(owned.table, owned.buckets, runs)).await
    }

    /// Pins the present state of some partitions that this node leads.
    async fn pin_led(&self, is_needed: impl Fn(&Descriptor) -> bool) -> StateResult<Vec<PinnedPartition>> {
        let mut needed = self.groups.all();
        needed.retain(|group| {
            let owned = group.applied().descriptor().filter(|_| group.is_leader());
            owned.is_some_and(|owned| is_needed(&owned))
        });
        let confirmed = join_all(needed.into_iter().map(|group| async move {
            let confirmed = tokio::time::timeout(BARRIER_TIMEOUT, group.read_barrier()).await;
            matches!(confirmed, Ok(Ok(()))).then_some(group)
        }));
        let confirmed =
            confirmed.await.into_iter().flatten().filter(|group| !self.groups.has_missed_reshaping(group));
        let groups: Vec<_> = confirmed.map(|group| (group.applied().descriptor(), group)).collect();
        if groups.is_empty() {
            return Ok(Vec::new());
        }
        let pinned = self.groups.engine().pin();
        let partitions = groups.into_iter().filter_map(|(owned, group)| {
            let moment = Bytes::copy_from_slice(random::uuid().as_bytes());
            PinnedPartition::read(&group, owned, &pinned, &moment).transpose()
        });
        partitions.collect()
    }

    /// Releases all pinned states, because they have a damaged file. Other nodes save these buckets.
    pub fn release_all(&self) {
        let backup = self.state.lock().running.as_ref().map(|running| Arc::clone(&running.backup));
        match backup {
            Some(backup) => self.release_pins(&backup),
            None => self.state.lock().pinned.clear(),
        }
    }

    /// Releases all pinned states. Complete files stay in the backup.
    fn release_pins(&self, backup: &Arc<NodeBackup>) {
        let mut state = self.state.lock();
        state.pinned.clear();
        if let Some(running) = state.running.as_mut().filter(|running| Arc::ptr_eq(&running.backup, backup)) {
            running.tasks.abort_all();
            backup.progress.lock().retain_complete();
        }
    }

    /// The store with a URL; without one, that of the cluster.
    fn store_url(&self, url: &str) -> Result<StoreUrl, Failure> {
        if url.is_empty() {
            return self.stores.url().ok_or_else(|| failure::invalid("the cluster has no backup store"));
        }
        url.parse().map_err(|error: backup_store::BadStoreUrl| failure::invalid(error.to_string()))
    }
}

impl State {
    /// Takes the partitions that were pinned at a moment.
    fn take_pinned(&mut self, moment: &Bytes) -> Vec<PinnedPartition> {
        let pinned = self.pinned.iter().position(|pinned| pinned.id == *moment);
        pinned.map_or_else(Vec::new, |pinned| self.pinned.swap_remove(pinned).partitions)
    }
}

fn unreadable(error: StateError) -> Failure {
    failure::internal(error.to_string())
}
