//! A node with in-memory disks that can lose unsynced data.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use peer_network::testing::node::{Node, TestAddressBook, node_id};
use peer_network::testing::simulated;
use placement::{BucketCount, PartitionId};
use proto::v1::{Addresses, NodeEntry};
use raft_log::memory::MemoryEngine;
use raft_log::{Log, LogOptions};
use runtime::seams::clock;
use state_machine::engine::{StateEngine, StateView};
use state_machine::item::StoredItem;
use state_machine::keys;
use state_machine::memory::MemoryState;

use super::replica_node::TIMING;
use crate::groups::{Groups, Parts};

/// A node with its disks and groups.
pub struct Host {
    pub node: Node,
    disk: Arc<MemoryEngine>,
    pub log: Arc<Log>,
    pub state: Arc<MemoryState>,
    pub groups: Arc<Groups>,
}

impl Host {
    /// Starts an empty node.
    pub async fn start(number: u64, book: &Arc<TestAddressBook>) -> Self {
        simulated::begin();
        let node = Node::start(number, book).await;
        let disk = Arc::new(MemoryEngine::default());
        let state = MemoryState::new();
        let log = open_log(&disk, Arc::default());
        let engine: Arc<dyn StateEngine> = Arc::clone(&state) as _;
        let groups = open_groups(&node, &log, &engine).await;
        *node.replicas.more_replicas.lock() = Some(Arc::clone(&groups) as _);
        Self { node, disk, log, state, groups }
    }

    pub async fn stop(&self) {
        *self.node.replicas.more_replicas.lock() = None;
        self.groups.stop().await;
    }

    /// Restarts the node without the data that its disks had not synced.
    pub async fn crash(&mut self) {
        self.stop().await;
        self.disk = Arc::new(self.disk.crash());
        self.state.crash();
        self.start_again().await;
    }

    pub(crate) async fn start_again(&mut self) {
        self.log = open_log(&self.disk, Arc::default());
        let engine: Arc<dyn StateEngine> = Arc::clone(&self.state) as _;
        self.groups = open_groups(&self.node, &self.log, &engine).await;
        *self.node.replicas.more_replicas.lock() = Some(Arc::clone(&self.groups) as _);
    }

    pub fn value(&self, key: &str) -> Option<Bytes> {
        let bucket = BucketCount::DEFAULT.bucket_of_key(key.as_bytes());
        let stored = self.state.get(&keys::item(placement::TableId(1), bucket, key.as_bytes())).unwrap()?;
        Some(StoredItem::decode(stored).unwrap().value)
    }

    pub fn applied(&self, group: PartitionId) -> Option<u64> {
        Some(self.groups.get(group)?.applied().progress().applied?.index)
    }
}

/// In simulated time, a write to a stalled disk takes longer than any test.
pub(crate) fn open_log(disk: &Arc<MemoryEngine>, is_stalled: Arc<AtomicBool>) -> Arc<Log> {
    let engine = Arc::clone(disk) as _;
    let options = LogOptions::default();
    if simulated::is_active() {
        let latency = move || match is_stalled.load(Ordering::Relaxed) {
            true => Duration::from_hours(24),
            false => Duration::from_millis(1),
        };
        Log::simulated(engine, &options, Box::new(latency)).unwrap()
    } else {
        Log::with_engine(engine, &options).unwrap()
    }
}

pub async fn open_groups(node: &Node, log: &Arc<Log>, engine: &Arc<dyn StateEngine>) -> Arc<Groups> {
    let clock_ms = AtomicU64::new(1);
    let parts = Parts {
        node: node.id,
        log: Arc::clone(log),
        engine: Arc::clone(engine),
        peers: Arc::clone(&node.peers),
        timing: TIMING,
        stamp: Arc::new(move || clock_ms.fetch_add(1, Ordering::Relaxed)),
        process_began: clock::now(),
        metrics: Arc::default(),
    };
    Groups::open(parts).await.unwrap()
}

/// The metadata entry of a node.
pub fn entry(number: u8) -> NodeEntry {
    let node = Bytes::copy_from_slice(&node_id(number.into()).to_bytes());
    let addresses = Addresses {
        grpc: format!("10.0.0.{number}:7400"),
        peer: format!("10.0.0.{number}:7401"),
        ..Addresses::default()
    };
    NodeEntry {
        node,
        name: format!("node-{number}"),
        addresses: Some(addresses),
        supports_version: 1,
        ..NodeEntry::default()
    }
}
