//! The connections to other nodes.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use internal::message::Body;
use internal::peer_client::PeerClient;
use internal::{DiskLevel, Ping, Pong};
use parking_lot::Mutex;
use placement::{ClusterId, NodeId, PartitionId, ReplicaId};
use runtime::admission::Load;
use storage::disk::DiskMonitor;
use tokio::sync::Semaphore;
use tonic::transport::Channel;

use super::connection::{ConnectionKind, Dialer, PeerConnection, Route};
use super::counters::Counters;
use super::leader_lease::{AppliedUpTo, LeaderLease};
use super::links::Links;
use super::liveness::Liveness;
use super::raft_network::NetworkFactory;
use super::reachability::Reachability;
use super::removed_nodes::RemovedNodes;
use super::rpc;
use super::scratch::Scratch;
use super::snapshot_admission::SnapshotAdmission;
use super::snapshot_transfers::SnapshotTransfers;
use super::throttle::SnapshotThrottle;

/// The addresses of nodes. They are looked up for each new connection, because they can change.
pub trait AddressBook: Send + Sync + 'static {
    /// The `host:port` of a node's peer listener, if known.
    fn peer_address(&self, node: NodeId) -> Option<String>;
}

/// The identity of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    pub cluster: ClusterId,
    pub node: NodeId,
}

/// Timeouts and limits for the communication with peers.
#[derive(Debug, Clone, Copy)]
pub struct PeerSettings {
    /// The connection timeout.
    pub connect_timeout: Duration,
    /// The maximum time until the next response on a pipeline with appends in flight. It must be
    /// longer than a slow fsync. Otherwise a node with a slow disk would receive the same entries
    /// again and again.
    pub append_timeout: Duration,
    /// The maximum time until the receiver of a snapshot accepts the next piece.
    pub snapshot_timeout: Duration,
    /// The maximum time until a received snapshot is installed.
    pub install_timeout: Duration,
    /// The maximum number of snapshots that are sent at the same time, and the same for receiving.
    pub max_concurrent_snapshots: usize,
    /// The time for which replicas of this node vote for no other leader after an acknowledgement.
    pub lease_duration: Duration,
}

impl Default for PeerSettings {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(1),
            append_timeout: Duration::from_secs(2),
            snapshot_timeout: Duration::from_secs(10),
            install_timeout: Duration::from_secs(120),
            max_concurrent_snapshots: 2,
            lease_duration: Duration::MAX,
        }
    }
}

/// The other nodes. Each connection is opened when it is first used.
pub struct Peers {
    pub(super) shared: Arc<Shared>,
    by_node: Mutex<HashMap<NodeId, Arc<Peer>>>,
}

/// The state that all peers share.
pub(super) struct Shared {
    pub identity: Identity,
    pub addresses: Arc<dyn AddressBook>,
    pub settings: PeerSettings,
    pub scratch: Arc<Scratch>,
    pub throttle: Arc<SnapshotThrottle>,
    pub counters: Arc<Counters>,
    pub links: Arc<Links>,
    pub reachability: Arc<Reachability>,
    pub liveness: Arc<Liveness>,
    pub removed_nodes: Arc<RemovedNodes>,
    pub outgoing_snapshots: Semaphore,
    pub snapshot_transfers: SnapshotTransfers,
    pub snapshot_admission: Arc<SnapshotAdmission>,
    pub load: Arc<Load>,
}

impl Shared {
    pub(crate) fn dialer(&self, to: NodeId) -> Dialer {
        Dialer {
            identity: self.identity,
            to,
            addresses: Arc::clone(&self.addresses),
            links: Arc::clone(&self.links),
            has_responded: Arc::default(),
            timeout: self.settings.connect_timeout,
            counters: Arc::clone(&self.counters),
            load: Arc::clone(&self.load),
        }
    }
}

impl Peers {
    /// Creates the peers without connecting. Snapshots are written under `scratch` before they are
    /// sent.
    pub fn new(
        identity: Identity,
        addresses: Arc<dyn AddressBook>,
        settings: PeerSettings,
        scratch: Arc<Scratch>,
        throttle: Arc<SnapshotThrottle>,
        counters: Arc<Counters>,
        load: Arc<Load>,
    ) -> Arc<Self> {
        let outgoing_snapshots = Semaphore::new(settings.max_concurrent_snapshots);
        let disk = Arc::clone(scratch.disk());
        let snapshot_admission =
            SnapshotAdmission::new(settings.max_concurrent_snapshots, settings.snapshot_timeout, disk);
        let liveness = Arc::new(Liveness::new(Arc::clone(&load)));
        let shared = Shared {
            identity,
            addresses,
            settings,
            scratch,
            throttle,
            counters,
            links: Links::new(identity.cluster, settings.connect_timeout),
            reachability: Arc::default(),
            liveness,
            removed_nodes: Arc::default(),
            outgoing_snapshots,
            snapshot_transfers: SnapshotTransfers::default(),
            snapshot_admission,
            load,
        };
        Arc::new(Self { shared: Arc::new(shared), by_node: Mutex::default() })
    }

    /// The load of this node.
    pub fn load(&self) -> &Arc<Load> {
        &self.shared.load
    }

    /// The disk on which snapshots are written before they are sent.
    pub fn disk(&self) -> &DiskMonitor {
        self.shared.scratch.disk()
    }

    /// The node with the fullest disk, if it is nearly full. `others` is called only if the disk of any node is.
    pub fn fullest_disk(&self, others: impl FnOnce() -> Vec<NodeId>) -> Option<(DiskLevel, NodeId)> {
        let own = self.disk().is_nearly_full().then(|| (self.disk().level(), self.shared.identity.node));
        own.max(self.liveness().nearly_full(others))
    }

    /// The partitions whose snapshots do not fit on that disk, with their sizes.
    pub fn snapshots_without_space(&self) -> BTreeMap<PartitionId, u64> {
        self.shared.snapshot_admission.shortages()
    }

    pub fn is_receiving_snapshot(&self, group: PartitionId) -> bool {
        self.shared.snapshot_admission.is_receiving(group.0)
    }

    /// Creates the network of a local replica. `applied_up_to` returns the last entry that the
    /// replica has applied.
    pub fn factory(
        self: &Arc<Self>,
        group: PartitionId,
        replica: ReplicaId,
        applied_up_to: AppliedUpTo,
    ) -> NetworkFactory {
        let lease = Arc::new(LeaderLease::new(applied_up_to));
        NetworkFactory::new(Arc::clone(self), group.0, replica.0, lease)
    }

    /// The peer for a node. It stays the same while this process runs.
    pub fn peer(&self, node: NodeId) -> Arc<Peer> {
        let mut peers = self.by_node.lock();
        let peer = peers.entry(node).or_insert_with(|| Arc::new(Peer::new(node, &self.shared)));
        Arc::clone(peer)
    }

    /// All nodes that this one has contacted.
    pub fn known(&self) -> Vec<Arc<Peer>> {
        self.by_node.lock().values().cloned().collect()
    }

    /// Opens a separate gRPC connection to a node. None if the node is unreachable.
    pub async fn dial(&self, node: NodeId) -> Option<PeerClient<Channel>> {
        self.dial_with_window(node, rpc::STREAM_WINDOW).await
    }

    /// The same with a limit on the data that each stream receives before it is read.
    pub async fn dial_with_window(&self, node: NodeId, window_bytes: u32) -> Option<PeerClient<Channel>> {
        let address = self.shared.addresses.peer_address(node)?;
        let channel = self.shared.links.connect_with_window(&address, window_bytes).await.ok()?;
        Some(rpc::client(channel))
    }

    /// Whether a node has responded recently.
    pub fn is_responsive(&self, node: NodeId) -> bool {
        const MAX_SILENCE: Duration = Duration::from_secs(5);
        self.shared.liveness.is_alive(node, MAX_SILENCE)
    }

    /// Pings a node that has responded recently. Returns its address if it responds again.
    pub async fn ping(&self, node: NodeId, timeout: Duration) -> Option<String> {
        if !self.is_responsive(node) {
            return None;
        }
        tokio::time::timeout(timeout, self.peer(node).ping()).await.ok().flatten()?;
        self.shared.addresses.peer_address(node)
    }

    /// Opens connections to the other nodes.
    pub fn links(&self) -> &Arc<Links> {
        &self.shared.links
    }

    /// Which nodes this one is in contact with.
    pub fn reachability(&self) -> &Reachability {
        &self.shared.reachability
    }

    /// The liveness of the other nodes.
    pub fn liveness(&self) -> &Arc<Liveness> {
        &self.shared.liveness
    }

    /// The nodes from which this one accepts no Raft messages.
    pub fn removed_nodes(&self) -> &RemovedNodes {
        &self.shared.removed_nodes
    }

    /// The snapshots that are being sent.
    pub fn snapshot_transfers(&self) -> &SnapshotTransfers {
        &self.shared.snapshot_transfers
    }

    /// The metrics of the peer network.
    pub fn counters(&self) -> &Arc<Counters> {
        &self.shared.counters
    }

    /// Closes all connections to the current peers. All pending requests fail, and no more are
    /// sent.
    pub fn close(&self) {
        let peers: Vec<_> = self.by_node.lock().values().cloned().collect();
        peers.iter().for_each(|peer| peer.close());
    }
}

/// Another node, with one connection for each kind of message.
pub struct Peer {
    node: NodeId,
    log: Arc<PeerConnection>,
    control: Arc<PeerConnection>,
    operations: Arc<PeerConnection>,
    has_responded: Arc<AtomicBool>,
    pub(super) shared: Arc<Shared>,
}

impl Peer {
    fn new(node: NodeId, shared: &Arc<Shared>) -> Self {
        let dialer = shared.dialer(node);
        let connection = |kind| PeerConnection::new(kind, dialer.clone());
        Self {
            node,
            log: connection(ConnectionKind::Log),
            control: connection(ConnectionKind::Control),
            operations: connection(ConnectionKind::Operations),
            has_responded: dialer.has_responded,
            shared: Arc::clone(shared),
        }
    }

    /// The id of the node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The connection for a kind of message.
    pub(crate) fn connection(&self, kind: ConnectionKind) -> &Arc<PeerConnection> {
        match kind {
            ConnectionKind::Log => &self.log,
            ConnectionKind::Control => &self.control,
            ConnectionKind::Operations => &self.operations,
        }
    }

    /// Sends one ping, without a timeout. Returns nothing if the connection fails.
    pub(super) async fn ping(&self) -> Option<Pong> {
        match self.control.call(NO_ROUTE, Body::Ping(Ping {})).await {
            Ok(Body::Pong(pong)) => Some(pong),
            _ => None,
        }
    }

    /// Whether the latest ping of the node has failed, and it has not responded for longer than this.
    pub(super) fn is_unresponsive(&self, silent_for: Duration) -> bool {
        self.shared.liveness.is_unresponsive(self.node, silent_for)
    }

    /// Whether the node has responded to any request since the last call.
    pub(super) fn take_has_responded(&self) -> bool {
        self.has_responded.swap(false, Ordering::Relaxed)
    }

    /// Ends the backoff of all connections, because the node responds again.
    pub(super) fn end_backoff(&self) {
        [&self.log, &self.control, &self.operations].iter().for_each(|connection| connection.end_backoff());
    }

    fn close(&self) {
        [&self.log, &self.control, &self.operations].iter().for_each(|connection| connection.close());
    }
}

/// The route of messages that belong to no replica, such as forwarded operations.
pub(super) const NO_ROUTE: Route = Route { group: 0, from: 0, to: 0 };
