//! The replicas of this node: started, created and destroyed according to the partition map.
//!
//! A replica is created only because the metadata lists it, never because a message arrived. It is
//! destroyed only if a map that is *newer* than the one it was created from no longer lists it. So
//! a map from a deposed metadata leader, or one that was not read completely, destroys nothing.
//!
//! [`creation`] and [`destruction`] have the steps for one replica.
//! [`split`] creates the replicas of partitions that are split off. [`merge`] keeps the replicas of
//! absorbed partitions while they are needed. [`restore`] protects the data of partitions that are
//! restored from a backup, until they have a replica. [`damaged`] stops replicas and deletes their
//! damaged state, and [`copies`] gives them a new one. [`outdated`] takes it from the leader, for a
//! replica that has deleted its state to make room.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use internal::SnapshotHead;
use parking_lot::{Mutex, RwLock};
use placement::{Epoch, NodeId, Partition, PartitionId, ReplicaId, Revision};
use proto::v1::SnapshotProgress;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;

pub use self::copies::{RepairError, StateCopy};
use self::damaged::StoppedReplica;
pub use self::damaged::{DamagedReplica, StopCause, has_damaged_state, mark_all_damaged};
use self::split::InitialState;
pub(crate) use self::split::SplitChildren;
pub use self::split::descriptor_in;
use meta::MapCache;
use peer_network::endpoint::{Endpoint, Replicas};
use peer_network::peers::Peers;
use peer_network::snapshot_files::ReceivedFiles;
use raft_log::Log;
use raft_log::engine::{ReplicaRecord, ReplicaState};
use raft_log::error::LogError;
use runtime::config::processor_limit::usable_processors;
use runtime::observability::metrics::Metrics;
use runtime::seams::{clock, simulation, threads};
use state_machine::engine::{StateEngine, StateError, StateResult};
use state_machine::partition::{Descriptor, ItemLayout};

use super::group::{Group, StartError, Timing};
use super::raft_state_machine;
use super::timers::ticker::Ticker;
use crate::group_state::Bootstrap;

mod copies;
mod creation;
mod damaged;
mod destruction;
mod handover;
mod initialization;
mod inventory;
mod merge;
mod outdated;
mod recovery;
mod restore;
mod split;

/// The maximum number of replicas that are started at the same time.
const MAX_CONCURRENT_STARTS: usize = 8;
/// How often a node tries to create or initialize replicas that have to wait.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Read-locked while a replica gets buckets that no other one on this node had. A repair locks it for
/// writing, because it changes keys that no running replica owns.
pub(crate) type Ownership = Arc<tokio::sync::RwLock<()>>;

/// The dependencies of [`Groups`].
pub struct Parts {
    pub node: NodeId,
    /// The log of all groups.
    pub log: Arc<Log>,
    /// The state of all groups.
    pub engine: Arc<dyn StateEngine>,
    /// The connections to other nodes.
    pub peers: Arc<Peers>,
    /// The timing of heartbeats and elections.
    pub timing: Timing,
    /// The clock for the timestamps of entries.
    pub stamp: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// The start of this process. Votes and acknowledgements from before are unknown.
    pub process_began: Instant,
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
}

/// Why the replicas could not be updated.
#[derive(Debug, thiserror::Error)]
pub enum GroupsError {
    /// A replica cannot be started.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The log cannot be read or written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The state cannot be read or written.
    #[error(transparent)]
    State(#[from] StateError),
    /// A replica's record is damaged.
    #[error("the record of replica {replica} of partition {group} is damaged: {why}")]
    Record { group: PartitionId, replica: ReplicaId, why: String },
}

impl GroupsError {
    /// Whether the cause is damaged state. The error ends with its repair.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::State(error) | Self::Start(StartError::State(error)) if error.is_damage())
    }
}

/// The replicas of this node.
pub struct Groups {
    parts: Parts,
    running: RwLock<HashMap<PartitionId, Arc<Group>>>,
    /// The replicas that do not run because of damage.
    stopped: Mutex<BTreeMap<PartitionId, StoppedReplica>>,
    ownership: Ownership,
    has_erased_state: AtomicBool,
    /// The revision of the map that each replica was created from.
    created_from: Mutex<HashMap<ReplicaId, Revision>>,
    /// Groups that this node may have to initialize, and since when.
    uninitialized: Mutex<HashMap<PartitionId, Instant>>,
    /// Receives partitions that are split off, once their state is written.
    split_children: Arc<SplitChildren>,
    /// The timers, the creation of replicas that are split off, and the start of outdated ones.
    tasks: Mutex<JoinSet<()>>,
    /// Partitions with data of a backup that have no replica on this node yet.
    restores: Mutex<HashMap<PartitionId, Descriptor>>,
    /// The newest map that was applied, as far as it concerns this node.
    applied_map: Mutex<AppliedMap>,
    /// Groups whose replica is being created.
    in_creation: Mutex<HashSet<PartitionId>>,
    /// Whether new replicas wait for other replicas of this node to release their buckets.
    has_waiting_replicas: AtomicBool,
    /// Whether new replicas wait for their data from a backup.
    awaits_restores: AtomicBool,
    /// Notified when the data of a partition from a backup is complete or erased, and at each step of a
    /// repair.
    work_available: Notify,
}

/// The part of a map that concerns this node.
#[derive(Default)]
struct AppliedMap {
    revision: Revision,
    /// The replicas of this node, and those of partitions that are about to be split off.
    replicas: HashSet<(PartitionId, ReplicaId)>,
    /// The epochs of the partitions with a replica on this node.
    epochs: HashMap<PartitionId, Epoch>,
}

/// The origin of a replica, stored in its record: the revision of the map, and the initial state.
struct ReplicaOrigin {
    revision: Revision,
    bootstrap: Bootstrap,
}

impl Groups {
    /// Completes interrupted deletions and starts all other replicas.
    pub async fn open(parts: Parts) -> Result<Arc<Self>, GroupsError> {
        let records = parts.log.replica_records();
        let (adopt, to_adopt) = mpsc::unbounded_channel();
        let groups = Arc::new(Self {
            parts,
            running: RwLock::default(),
            stopped: Mutex::default(),
            ownership: Ownership::default(),
            has_erased_state: AtomicBool::new(false),
            created_from: Mutex::default(),
            uninitialized: Mutex::default(),
            split_children: Arc::new(SplitChildren::new(adopt)),
            tasks: Mutex::default(),
            restores: Mutex::default(),
            applied_map: Mutex::default(),
            in_creation: Mutex::default(),
            has_waiting_replicas: AtomicBool::new(false),
            awaits_restores: AtomicBool::new(false),
            work_available: Notify::new(),
        });
        let (alive, others): (Vec<_>, Vec<_>) =
            records.into_iter().partition(|record| record.state == ReplicaState::Alive);
        let orphans = groups.find_children_without_replica()?;
        groups.find_restores()?;
        groups.complete_deletions().await?;
        for record in others.into_iter().filter(|record| record.state.needs_copy()) {
            groups.erase_remains(&record).await?;
            groups.add_stopped(record);
        }
        let starts = stream::iter(alive)
            .map(|record| groups.start(record, groups.restart_guard(groups.parts.process_began)))
            .buffer_unordered(MAX_CONCURRENT_STARTS);
        let started: Vec<_> = starts.collect().await;
        started.into_iter().collect::<Result<Vec<()>, _>>()?;
        orphans.into_iter().for_each(|child| groups.split_children.create_replica(child));
        groups.tasks.lock().spawn(split::run(Arc::downgrade(&groups), to_adopt));
        groups.start_timers();
        Ok(groups)
    }

    fn start_timers(self: &Arc<Self>) {
        let ticker = Ticker {
            timing: self.parts.timing,
            processors: if simulation::is_active() { 1.0 } else { usable_processors() },
            liveness: Arc::clone(self.parts.peers.liveness()),
            load: Arc::clone(self.parts.peers.load()),
        };
        let groups = Arc::downgrade(self);
        self.tasks.lock().spawn(ticker.run(move |test| Some(groups.upgrade()?.matching(test))));
    }

    /// This node's replica of a group.
    pub fn get(&self, group: PartitionId) -> Option<Arc<Group>> {
        self.running.read().get(&group).cloned()
    }

    /// The meta group, if this node is its confirmed leader.
    pub fn meta_if_leader(&self) -> Option<Arc<Group>> {
        self.get(PartitionId::META).filter(|group| group.is_confirmed_leader())
    }

    /// All replicas of this node.
    pub fn all(&self) -> Vec<Arc<Group>> {
        self.matching(|_| true)
    }

    /// The replicas that pass a quick test. Tasks that poll use this, so that idle replicas cost little.
    /// No replica can start or stop during the test, and the test must not call this type.
    pub fn matching(&self, mut test: impl FnMut(&Group) -> bool) -> Vec<Arc<Group>> {
        self.running.read().values().filter(|group| test(group)).cloned().collect()
    }

    /// The progress of the snapshot that this node is sending to a replica. None if there is no
    /// transfer.
    pub fn snapshot_progress(&self, group: PartitionId, replica: ReplicaId) -> Option<SnapshotProgress> {
        self.parts.peers.snapshot_transfers().progress(group.0, replica.0)
    }

    /// The id of this node.
    pub fn node(&self) -> NodeId {
        self.parts.node
    }

    /// The timing of heartbeats and elections.
    pub fn timing(&self) -> Timing {
        self.parts.timing
    }

    /// The state of all groups.
    pub fn engine(&self) -> &Arc<dyn StateEngine> {
        &self.parts.engine
    }

    /// The other nodes.
    pub fn peers(&self) -> &Peers {
        &self.parts.peers
    }

    /// Creates the meta group of a new cluster, with this node as its only voter.
    pub async fn create_meta(&self, replica: ReplicaId) -> Result<Arc<Group>, GroupsError> {
        if let Some(meta) = self.get(PartitionId::META) {
            return Ok(meta);
        }
        self.create(PartitionId::META, replica, Revision(0), Bootstrap::Meta, InitialState::Empty).await?;
        let missing = || GroupsError::Record {
            group: PartitionId::META,
            replica,
            why: "it was created but is not running".to_owned(),
        };
        self.get(PartitionId::META).ok_or_else(missing)
    }

    /// Creates and destroys replicas, so that this node holds those that the map lists.
    pub async fn apply_map(&self, map: &MapCache) -> Result<(), GroupsError> {
        let desired: BTreeMap<PartitionId, (Partition, ReplicaId)> = map
            .replicas_on(self.parts.node)
            .map(|(partition, replica)| (partition.id, (partition.clone(), replica.id)))
            .collect();
        let expected: HashSet<_> = map.pending_split_replicas(self.parts.node).collect();
        let replicas = desired.iter().map(|(group, (_, replica))| (*group, *replica)).chain(expected);
        let replicas: HashSet<_> = replicas.collect();
        self.complete_deletions().await?;
        let mut wait = !self.destroy_damaged(map, &replicas).await?;
        for group in self.all() {
            let stays = replicas.contains(&(group.group, group.replica));
            // Only a replica that was destroyed meanwhile has no revision.
            let newer =
                self.created_from.lock().get(&group.replica).is_some_and(|from| map.revision() > *from);
            if stays || !newer {
                continue;
            }
            if self.is_still_needed(&group, map) {
                wait = true;
            } else {
                self.destroy(&group).await?;
            }
        }
        let epochs = desired.keys().filter_map(|id| Some((*id, map.bootstrap(*id)?.epoch))).collect();
        *self.applied_map.lock() = AppliedMap { revision: map.revision(), replicas, epochs };
        self.has_waiting_replicas.store(wait, Ordering::Release);
        self.awaits_restores.store(false, Ordering::Release);
        let missing = desired.into_values().filter(|(partition, _)| self.get(partition.id).is_none());
        let made = stream::iter(missing)
            .map(|(partition, replica)| async move {
                let Some(bootstrap) = bootstrap_of(map, &partition) else { return Ok(()) };
                let beginning = match map.has_initial_state(partition.id, self.parts.node) {
                    true if map.restore(partition.table).is_some() => InitialState::FromBackup,
                    true => InitialState::FromSplit,
                    false => InitialState::Empty,
                };
                self.create(partition.id, replica, map.revision(), bootstrap, beginning).await
            })
            .buffer_unordered(MAX_CONCURRENT_STARTS);
        let made: Vec<_> = made.collect().await;
        made.into_iter().collect::<Result<Vec<()>, _>>()?;
        simulation::check(|| self.assert_one_owner_per_bucket());
        self.initialize_new_groups(map).await;
        Ok(())
    }

    /// Whether a replica lacks a split or merge of the map. A leader does only during a recovery, and may then have
    /// old data of buckets that belong to another partition.
    pub fn has_missed_reshaping(&self, group: &Group) -> bool {
        let listed = self.applied_map.lock().epochs.get(&group.group).copied();
        group.applied().descriptor().zip(listed).is_some_and(|(owned, listed)| owned.epoch < listed)
    }

    /// Whether the same map must be applied again: a group waits to be initialized, or a replica to be
    /// created.
    pub fn has_pending_work(&self) -> bool {
        self.has_urgent_work() || self.awaits_restores.load(Ordering::Acquire)
    }

    /// Returns when the same map must be applied again. A restore can take hours, so it is not polled.
    pub async fn wait_for_work(&self) {
        if self.has_urgent_work() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        } else {
            self.work_available.notified().await;
        }
    }

    fn has_urgent_work(&self) -> bool {
        !self.uninitialized.lock().is_empty() || self.has_waiting_replicas.load(Ordering::Acquire)
    }

    /// The reads from the disk that a replay of all logs would need after a crash.
    pub fn replay_reads(&self) -> u64 {
        self.running.read().values().map(|group| group.applied().replay_reads()).sum()
    }

    /// Flushes the state, so that a crash needs no replay. The logs keep their entries for other replicas.
    pub async fn flush_state(&self) -> StateResult<()> {
        self.all().iter().for_each(|group| group.applied().reset_replay_reads());
        let engine = Arc::clone(&self.parts.engine);
        let began = clock::now();
        threads::blocking(move || engine.flush()).await?;
        self.parts.metrics.state_flush_seconds.record(began.elapsed());
        Ok(())
    }

    /// Flushes the state and purges the logs up to there. Returns the number of groups.
    pub async fn purge_logs(&self) -> io::Result<usize> {
        let groups = self.all();
        let engine = Arc::clone(&self.parts.engine);
        let flush_points = threads::blocking({
            let groups = groups.clone();
            move || -> io::Result<Vec<_>> {
                let pinned = engine.pin();
                let flush_points = groups.iter().map(|group| match group.flush_point(&pinned) {
                    Err(error) if raft_state_machine::is_damage(&error) => Ok(None),
                    found => found.map(Some),
                });
                flush_points.collect()
            }
        })
        .await?;
        self.flush_state().await?;
        // Only leaders retain entries for other replicas.
        let leaders = groups.iter().filter(|group| group.is_leader()).count().max(1) as u64;
        let spare = self.parts.peers.disk().spare_bytes() / leaders;
        for (group, flushed) in groups.iter().zip(flush_points) {
            if let Some(flushed) = flushed {
                group.record_flush(flushed, spare).await;
            }
        }
        Ok(groups.len())
    }

    /// Stops all replicas. Their data stays on disk.
    pub async fn stop(&self) {
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.shutdown().await;
        let groups: Vec<_> = self.running.write().drain().map(|(_, group)| group).collect();
        stream::iter(groups)
            .for_each_concurrent(MAX_CONCURRENT_STARTS, |group| async move {
                group.stop().await;
                group.applied().ended().await;
            })
            .await;
    }
}

impl Replicas for Groups {
    fn endpoint(&self, group: u64, replica: u64) -> Option<Arc<dyn Endpoint>> {
        let running = self.running.read();
        let group = running.get(&PartitionId(group))?;
        (group.replica.0 == replica).then(|| group.endpoint())
    }

    fn record_offer(&self, group: u64, replica: u64) -> bool {
        self.record_snapshot_offer(PartitionId(group), ReplicaId(replica))
    }

    fn start_from(
        self: Arc<Self>,
        head: SnapshotHead,
        files: ReceivedFiles,
    ) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async move { self.start_outdated(&head, files).await.map_err(|error| error.to_string()) })
    }
}

fn bootstrap_of(map: &MapCache, partition: &Partition) -> Option<Bootstrap> {
    if partition.id == PartitionId::META {
        return Some(Bootstrap::Meta);
    }
    first_descriptor(map, partition.id).map(Bootstrap::Partition)
}

/// The descriptor with which new replicas of a partition begin.
pub fn first_descriptor(map: &MapCache, partition: PartitionId) -> Option<Descriptor> {
    let bootstrap = map.bootstrap(partition)?;
    let table = map.map().tables.get(&bootstrap.table)?;
    Some(Descriptor {
        table: bootstrap.table,
        bucket_count: table.buckets,
        buckets: bootstrap.buckets,
        epoch: bootstrap.epoch,
        reshaped_at: bootstrap.reshaped_at,
        frozen_for: None,
        version_floor: bootstrap.version_floor,
        layout: ItemLayout::default(),
    })
}

impl ReplicaOrigin {
    fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u64(self.revision.0);
        out.put_slice(&self.bootstrap.encode());
        out.freeze()
    }

    fn of(record: &ReplicaRecord) -> Result<Self, GroupsError> {
        let group = record.group;
        let replica = record.replica;
        let mut bytes = record.bootstrap.clone();
        let damaged = |why| GroupsError::Record { group, replica, why };
        let revision = Revision(bytes.try_get_u64().map_err(|error| damaged(error.to_string()))?);
        Ok(Self { revision, bootstrap: Bootstrap::decode(group, &bytes).map_err(damaged)? })
    }

    /// The initial descriptor. None for the meta group.
    fn descriptor(&self) -> Option<Descriptor> {
        match self.bootstrap {
            Bootstrap::Partition(descriptor) => Some(descriptor),
            Bootstrap::Meta => None,
        }
    }
}
