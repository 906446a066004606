//! A node with one replica of one group, and its disks.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use internal::effects::Base;
use internal::{Effects, ItemWrite, command};
use openraft::storage::RaftLogStorage;
use peer_network::liveness;
use peer_network::testing::node::{Node, TestAddressBook, node_id};
use peer_network::testing::simulated;
use peer_network::vote_guard::VoteGuard;
use placement::{Bucket, BucketCount, BucketRange, PartitionId, ReplicaId, TableId};
use proto::v1::PutRequest;
use raft_log::Log;
use raft_log::engine::{ReplicaRecord, ReplicaState};
use raft_log::memory::MemoryEngine;
use raft_log::type_config::ReplicaLocation;
use runtime::seams::clock;
use state_machine::engine::StateEngine;
use state_machine::partition::execution::Proposal;
use state_machine::partition::read::{ReadResult, read_key};
use state_machine::partition::{CommandResult, Descriptor};

use super::eventually;
use super::host::open_log;
use crate::group::StartOptions;
use crate::group_state::Bootstrap;
use crate::timers::ticker::Ticker;
use crate::{Group, GroupError, Timing};

pub const GROUP: PartitionId = PartitionId(7);

pub(crate) const TIMING: Timing = Timing {
    heartbeat_interval: Duration::from_millis(100),
    election_timeout_min: Duration::from_millis(500),
    election_timeout_max: Duration::from_millis(1000),
    // Followers hibernate only in tests whose nodes ping each other.
    hibernate_after: Duration::from_secs(5),
};

thread_local! {
    /// The time of new entries.
    pub static CLOCK_MS: Cell<u64> = const { Cell::new(1) };
}

pub fn descriptor() -> Descriptor {
    Descriptor::new(
        TableId(1),
        BucketCount::DEFAULT,
        BucketRange { first: Bucket(0), last: Bucket(BucketCount::DEFAULT.get() - 1) },
    )
}

/// The record of a replica of [`GROUP`] that was created from the first map.
pub fn record(replica: u64) -> ReplicaRecord {
    let mut bootstrap = BytesMut::new();
    bootstrap.put_u64(1);
    bootstrap.put_slice(&descriptor().encode());
    ReplicaRecord {
        group: GROUP,
        replica: ReplicaId(replica),
        bootstrap: bootstrap.freeze(),
        state: ReplicaState::Alive,
    }
}

pub fn put(key: &str, value: &str) -> Proposal {
    let put = PutRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Bytes::copy_from_slice(value.as_bytes()),
        ..PutRequest::default()
    };
    Proposal::operation(put)
}

/// The effects of a put, as the entry with this index.
pub fn logged_put(index: u64, revision: u64, key: &'static str, value: &'static str) -> command::Command {
    let write = ItemWrite { key: key.into(), revision, value: value.into(), ..ItemWrite::default() };
    let base = Some(Base::AfterIndex(index - 1));
    command::Command::Effects(Effects { base, writes: vec![write], counter: revision, ..Effects::default() })
}

/// All keys and values of a group, including its own records.
pub fn dump(group: &Group) -> BTreeMap<Bytes, Bytes> {
    let mut all = BTreeMap::new();
    for range in group.applied().ranges() {
        let mut walk = group.engine().iterate(&range, false).unwrap();
        while let Some((key, value)) = walk.current() {
            all.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            walk.advance().unwrap();
        }
    }
    all
}

/// A node with one replica of [`GROUP`]. Both have the same number.
pub struct ReplicaNode {
    pub number: u64,
    pub node: Node,
    disk: Arc<MemoryEngine>,
    is_stalled: Arc<AtomicBool>,
    pub log: Arc<Log>,
    pub engine: Arc<dyn StateEngine>,
    pub group: Arc<Group>,
}

impl ReplicaNode {
    pub async fn start(number: u64, book: &Arc<TestAddressBook>, engine: Arc<dyn StateEngine>) -> Self {
        simulated::begin();
        let node = Node::start(number, book).await;
        let disk = Arc::new(MemoryEngine::default());
        let is_stalled = Arc::default();
        let log = open(&disk, &is_stalled, number).await;
        let group = start(&node, &log, &engine, number, VoteGuard::none()).await;
        Self { number, node, disk, is_stalled, log, engine, group }
    }

    /// Pings the other nodes. Runs until it is dropped.
    pub fn watch_peers(&self) -> impl Future<Output = ()> + Send + use<> {
        liveness::ping_peers(
            Arc::clone(&self.node.peers),
            TIMING.heartbeat_interval,
            TIMING.election_timeout_max,
        )
    }

    /// No later write of the log reaches the disk, until the next crash.
    pub fn stall_disk(&self) {
        self.is_stalled.store(true, Ordering::Relaxed);
    }

    /// Stops the replica, loses unsynced data of the log and of the state, and restarts it.
    pub async fn crash(&mut self, lose_state: impl FnOnce(), guard: VoteGuard) {
        self.node.replicas.endpoints.lock().clear();
        self.group.stop().await;
        self.group.applied().ended().await;
        self.disk = Arc::new(self.disk.crash());
        self.is_stalled = Arc::default();
        lose_state();
        self.log = open(&self.disk, &self.is_stalled, self.number).await;
        self.group = start(&self.node, &self.log, &self.engine, self.number, guard).await;
    }

    /// Flushes the state and purges the log, as a node does. Returns the last flushed entry.
    pub async fn purge_log(&self) -> u64 {
        let flushed = self.group.flush_point(&self.group.pin()).unwrap();
        let last = flushed.meta.last_log_id.unwrap().index();
        self.engine.flush().unwrap();
        self.group.record_flush(flushed, u64::MAX).await;
        last
    }

    /// The last entry that was purged from the log.
    pub fn purged(&self) -> Option<u64> {
        let mut store = self.log.store(GROUP, ReplicaId(self.number)).unwrap();
        let state = futures::executor::block_on(store.get_log_state()).unwrap();
        state.last_purged_log_id.map(|id| id.index())
    }

    pub fn applied_index(&self) -> u64 {
        self.group.applied().progress().applied.map_or(0, |id| id.index)
    }

    pub fn value(&self, key: &str) -> Option<Bytes> {
        match read_key(&*self.engine, &descriptor(), key.as_bytes(), 0, 0).unwrap() {
            ReadResult::Item(item) => Some(item.value),
            ReadResult::Absent | ReadResult::Expiring => None,
        }
    }
}

async fn open(disk: &Arc<MemoryEngine>, is_stalled: &Arc<AtomicBool>, number: u64) -> Arc<Log> {
    let log = open_log(disk, Arc::clone(is_stalled));
    if log.replica_records().is_empty() {
        log.put_replica_record(record(number)).await.unwrap();
    }
    log
}

async fn start(
    node: &Node,
    log: &Log,
    engine: &Arc<dyn StateEngine>,
    number: u64,
    guard: VoteGuard,
) -> Arc<Group> {
    let group = Group::start(StartOptions {
        group: GROUP,
        replica: ReplicaId(number),
        bootstrap: Bootstrap::Partition(descriptor()),
        log: log.store(GROUP, ReplicaId(number)).unwrap(),
        engine: Arc::clone(engine),
        peers: Arc::clone(&node.peers),
        timing: TIMING,
        stamp: Arc::new(|| CLOCK_MS.get()),
        guard,
        metrics: Arc::default(),
        split_children: None,
        ownership: Arc::default(),
    })
    .await
    .unwrap();
    node.add_replica(GROUP.0, number, group.endpoint());
    let ticker = Ticker {
        timing: TIMING,
        processors: 1.0,
        liveness: Arc::clone(node.peers.liveness()),
        load: Arc::clone(node.peers.load()),
    };
    let replica = Arc::downgrade(&group);
    tokio::spawn(ticker.run(move |test| {
        let group = replica.upgrade()?;
        Some(if test(&group) { vec![group] } else { Vec::new() })
    }));
    group
}

pub fn members(numbers: impl IntoIterator<Item = u64>) -> BTreeMap<u64, ReplicaLocation> {
    numbers.into_iter().map(|number| (number, ReplicaLocation { node: node_id(number) })).collect()
}

pub fn voters(numbers: impl IntoIterator<Item = u64>) -> BTreeSet<u64> {
    numbers.into_iter().collect()
}

/// Waits for a leader that can write. Returns its position.
pub async fn leader_of(sites: &[ReplicaNode]) -> usize {
    let mut found = None;
    eventually("there is a leader", || {
        found = sites.iter().position(|site| site.group.lease_holds());
        found.is_some()
    })
    .await;
    found.unwrap()
}

/// Retries a write until it is acknowledged. A new leader rejects writes for a moment.
pub async fn write(site: &ReplicaNode, key: &str, value: &str) {
    let deadline = clock::now() + super::step_timeout();
    loop {
        match site.group.propose(put(key, value), None).await {
            Ok(CommandResult::Operation(_)) => return,
            Err(GroupError::Unavailable | GroupError::NotLeader(_)) if clock::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            other => panic!("{other:?}"),
        }
    }
}

/// Waits until all replicas have applied the same entries, at least up to the most advanced one.
pub async fn all_equal(sites: &[ReplicaNode]) {
    let most = sites.iter().map(ReplicaNode::applied_index).max().unwrap_or(0);
    eventually("all replicas have applied the same entries", || {
        let applied: BTreeSet<u64> = sites.iter().map(ReplicaNode::applied_index).collect();
        applied.len() == 1 && applied.iter().all(|index| *index >= most)
    })
    .await;
}
