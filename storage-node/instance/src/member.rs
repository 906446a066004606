//! The membership of a node in a cluster: its databases, its replicas, and its background tasks.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use backup::{Backups, Restorer, Saver};
use control::identity::{FolderError, Identity};
use control::meta_client::MetaClient;
use control::meta_leader::MetaLeader;
use control::node_calls::NodeCalls;
use control::node_clock::NodeClock;
use control::planner::Planner;
use futures::future::BoxFuture;
use internal::{ForwardRequest, ForwardResponse};
use meta::MapCache;
use parking_lot::Mutex;
use peer_network::counters::{Counters, Counts};
use peer_network::forward::ForwardHandler;
use peer_network::inbound::Inbound;
use peer_network::peers::{self, AddressBook, PeerSettings, Peers};
use peer_network::reachability;
use peer_network::scratch::Scratch;
use peer_network::throttle::SnapshotThrottle;
use placement::{ClusterId, NodeId, NodeState};
use prost::Message;
use pub_sub::{Broadcast, CommittedMessages, DeliveryWaits};
use raft::groups::{self, Groups, GroupsError};
use raft::{Group, Timing};
use raft_log::Log;
use raft_log::error::LogError;
use repair::scrub::{NodeScrub, Scrubber};
use router::operations::Parts;
use router::scripts::Scripts;
use router::{Limits, MapRefresh, Router};
use runtime::config::MemoryBudget;
use runtime::observability::history::History;
use runtime::observability::metrics::{Lag, Metrics};
use runtime::seams::tasks::Tasks;
use runtime::seams::threads;
use state_machine::engine::StateError;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Node;
use super::calls::Handlers;
use super::databases::{self, Databases};
use super::script_caches::ScriptCaches;
use super::storage_quotas::QuotaSizes;
use super::wait_sampler::WaitSampler;
use crate::cluster_admin::ClusterAdmin;
use crate::cluster_admin::compaction::Compactor;

mod background;
mod subscribers;

/// The timeout for active operations during the shutdown.
const OPERATIONS_TIMEOUT: Duration = Duration::from_secs(2);

/// A failed start of the replicas.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    /// The log cannot be opened.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The state cannot be opened.
    #[error(transparent)]
    State(#[from] StateError),
    /// A replica cannot be started.
    #[error(transparent)]
    Groups(#[from] GroupsError),
    /// The identity cannot be written.
    #[error(transparent)]
    Folder(#[from] FolderError),
    /// The folder for Raft snapshots cannot be opened.
    #[error("cannot open the folder for Raft snapshots: {0}")]
    Scratch(#[from] std::io::Error),
    /// A damaged database cannot be moved.
    #[error("cannot set a damaged database aside: {0}")]
    SetAside(std::io::Error),
    /// The node does not belong to a cluster.
    #[error("this node does not belong to a cluster")]
    NoCluster,
}

/// A node's membership in its cluster.
pub struct Member {
    pub(crate) cluster: ClusterId,
    pub node: NodeId,
    /// The replicas on this node.
    pub groups: Arc<Groups>,
    /// Routes operations to the leaders of partitions.
    pub router: Arc<Router>,
    /// Connections to the metadata leader.
    pub(crate) meta_client: Arc<MetaClient>,
    /// This node's state as metadata leader.
    pub(crate) meta: Arc<MetaLeader>,
    pub(super) admin: ClusterAdmin,
    planner: Arc<Planner>,
    /// Handles requests from other nodes.
    pub(crate) inbound: Arc<Inbound>,
    pub node_calls: Arc<NodeCalls>,
    /// Sends published messages to all nodes.
    pub broadcast: Broadcast,
    pub committed_messages: Arc<CommittedMessages>,
    delivery_waits: Arc<DeliveryWaits>,
    pub saver: Arc<Saver>,
    pub clocks: NodeClock,
    /// The metrics of this node over time.
    pub(super) history: Arc<History>,
    /// It outlives the tasks, so that those that watch the map do not end when the map watcher is stopped.
    map: watch::Sender<Arc<MapCache>>,
    /// When the process started.
    pub(super) started_at: Instant,
    restorer: Arc<Restorer>,
    quota_sizes: Arc<QuotaSizes>,
    pub(super) log: Arc<Log>,
    peers: Arc<Peers>,
    throttle: Arc<SnapshotThrottle>,
    pub(super) caught_up: AtomicBool,
    /// Cancelled when streams must end.
    closing: CancellationToken,
    /// A child of `closing`, which is replaced when it is cancelled alone.
    client_streams_end: Mutex<CancellationToken>,
    pub(super) tasks: Tasks,
}

/// Addresses of other nodes, from the map or, if it does not have them, from the identity file.
struct Addresses {
    map: watch::Receiver<Arc<MapCache>>,
    known: HashMap<NodeId, String>,
}

impl Addresses {
    /// The members of the cluster, except for this one.
    fn others(&self, own: NodeId) -> Vec<NodeId> {
        let map = self.map.borrow();
        if map.map().nodes.is_empty() {
            return self.known.keys().copied().collect();
        }
        let members = map.map().nodes.values().filter(|node| node.state != NodeState::Removed);
        members.map(|node| node.id).filter(|node| *node != own).collect()
    }
}

impl AddressBook for Addresses {
    fn peer_address(&self, node: NodeId) -> Option<String> {
        let by_map = self.map.borrow().node_details(node).map(|details| details.addresses.peer.clone());
        by_map.or_else(|| self.known.get(&node).cloned())
    }
}

/// Executes operations that other nodes forward.
struct Forwarding {
    router: Arc<Router>,
}

#[tonic::async_trait]
impl ForwardHandler for Forwarding {
    async fn operate(&self, mut request: ForwardRequest) -> ForwardResponse {
        if let Some(page) = request.scan.take() {
            let scan = Some(self.router.serve_forwarded_page(request, page).await);
            return ForwardResponse { scan, ..ForwardResponse::default() };
        }
        if let Some(page) = request.index.take() {
            let index = Some(self.router.serve_forwarded_page(request, page).await);
            return ForwardResponse { index, ..ForwardResponse::default() };
        }
        let outcome = self.router.run_forwarded(request).await.unwrap_or_else(Into::into);
        let result = outcome.encode_to_vec().into();
        ForwardResponse { result, ..ForwardResponse::default() }
    }
}

/// By how much the lease that this node may have granted before its start exceeds the current one.
/// The current lease is stored before the node grants it.
fn extra_granted_lease(node: &Arc<Node>, identity: &Identity) -> Result<Duration, FolderError> {
    let now_ms = node.config.election_timeout_max.as_millis() as u64;
    let store = move |node: &Node| node.folder.change_identity(|identity| identity.granted_lease_ms = now_ms);
    if identity.granted_lease_ms <= now_ms {
        store(node)?;
        return Ok(Duration::ZERO);
    }
    let until = node.started_at + Duration::from_millis(identity.granted_lease_ms);
    let node = Arc::downgrade(node);
    tokio::spawn(async move {
        tokio::time::sleep_until(until).await;
        if let Some(Err(error)) = node.upgrade().map(|node| store(&node)) {
            tracing::warn!(%error, "cannot store the shorter leader lease: after the next restart, this node will not vote for longer than necessary");
        }
    });
    Ok(Duration::from_millis(identity.granted_lease_ms - now_ms))
}

impl Member {
    /// Opens the databases, starts the existing replicas, and starts all background tasks.
    pub(crate) async fn open(node: &Arc<Node>, identity: &Identity) -> Result<Arc<Self>, MemberError> {
        let cluster = identity.cluster.ok_or(MemberError::NoCluster)?;
        let id = identity.node;
        let Databases { log, state: engine, files } = Databases::open(node, identity).await?;
        let engine = databases::with_read_cache(engine, node);
        let (map_sender, map) = watch::channel(Arc::new(MapCache::default()));
        let known =
            identity.known_nodes.iter().map(|known| (NodeId(known.node), known.peer.clone())).collect();
        let address_book = Arc::new(Addresses { map: map.clone(), known });
        let scratch = Scratch::open(node.folder.scratch(), Arc::clone(&node.disk))?;
        let scratch = Arc::new(scratch.encrypted(node.cipher.clone()));
        let counters = Arc::new(Counters::default());
        let throttle = Arc::new(SnapshotThrottle::new(node.config.snapshot_bytes_per_second));
        let own_identity = peers::Identity { cluster, node: id };
        let config = &node.config;
        let bounds = PeerSettings { lease_duration: config.election_timeout_max, ..PeerSettings::default() };
        let peers = Peers::new(
            own_identity,
            Arc::clone(&address_book) as _,
            bounds,
            Arc::clone(&scratch),
            Arc::clone(&throttle),
            Arc::clone(&counters),
            Arc::clone(&node.admission.load),
        );
        peers.removed_nodes().add(identity.lost_nodes.iter().copied());
        let clocks = node.clocks.clone();
        let groups = Groups::open(groups::Parts {
            node: id,
            log: Arc::clone(&log),
            engine: Arc::clone(&engine),
            peers: Arc::clone(&peers),
            timing: Timing {
                heartbeat_interval: config.heartbeat_interval,
                election_timeout_min: config.election_timeout_min,
                election_timeout_max: config.election_timeout_max,
                hibernate_after: config.hibernate_after,
            },
            stamp: Arc::new(move || clocks.now_ms()),
            process_began: node.started_at + extra_granted_lease(node, identity)?,
            metrics: Arc::clone(&node.metrics),
        })
        .await?;
        let others = identity.known_nodes.iter().map(|known| known.peer.clone()).collect();
        let addresses = (node.addresses.peer.clone(), others);
        let meta_client = MetaClient::new(cluster, id, Arc::clone(&groups), map.clone(), addresses);
        let other_caches = ScriptCaches {
            node: id,
            map: map.clone(),
            peers: Arc::clone(&peers),
            meta_client: Arc::clone(&meta_client),
        };
        let script_bytes = MemoryBudget::from(&**config).scripts.as_usize();
        let scripts = Scripts::new(
            node.settings.live.clone(),
            Some(Box::new(other_caches)),
            node.admission.pools.clone(),
            script_bytes,
        );
        super::memory_metrics::export_scripts(node.metrics.registry(), &scripts);
        super::memory_metrics::export_replicas(
            node.metrics.registry(),
            &groups,
            &node.admission.load.schemas,
        );
        let map_refresh = Arc::new(MapRefresh::default());
        let router = Router::new(Parts {
            cluster,
            node: id,
            groups: Arc::clone(&groups),
            map: map.clone(),
            peers: Arc::clone(&peers),
            access: Arc::clone(&node.access),
            limits: Limits {
                key_bytes: config.max_key_bytes,
                value_bytes: config.max_value_bytes,
                batch_operations: config.max_batch_operations,
                batch_bytes: config.max_batch_bytes,
                page_items: config.scan_page_items as u64,
                page_bytes: config.scan_page_bytes as u64,
            },
            map_refresh: Arc::clone(&map_refresh),
            admission: Arc::clone(&node.admission),
            metrics: Arc::clone(&node.metrics),
            slow: Arc::clone(&node.slow),
            traces: Arc::clone(&node.traces),
            scripts: Arc::clone(&scripts),
            subscribers: Arc::clone(&node.channels) as _,
        });
        let stores = Arc::clone(&node.stores);
        let disk = Arc::clone(&node.disk);
        let saver = Saver::new(Arc::clone(&groups), stores, Arc::clone(&throttle), disk);
        let restorer =
            Restorer::new(Arc::clone(&groups), scratch, Arc::clone(&node.stores), Arc::clone(&throttle));
        let forwarding = Arc::new(Forwarding { router: Arc::clone(&router) });
        let replicas = Arc::clone(&groups);
        let inbound = Arc::new(Inbound::new(&peers, replicas, forwarding, counters));
        let meta = MetaLeader::new(Arc::clone(&groups));
        let clocks = node.clocks.clone();
        let history = {
            let node = Arc::clone(node);
            let open =
                move || History::open(&node.folder.metrics(), node.cipher.as_ref(), node.clocks.wall_ms());
            Arc::new(threads::blocking(open).await)
        };
        let waits = WaitSampler::new(&node.metrics, Arc::clone(&groups), Arc::clone(&log), Arc::clone(&meta));
        let closing = CancellationToken::new();
        let committed_messages =
            CommittedMessages::new(Arc::clone(&node.channels), Arc::clone(&router), closing.clone());
        let local = Arc::new(Handlers {
            committed_messages: Arc::clone(&committed_messages),
            id,
            channels: Arc::clone(&node.channels),
            client_list: Arc::clone(&node.client_list),
            groups: Arc::clone(&groups),
            folder: Arc::clone(&node.folder),
            saver: Arc::clone(&saver),
            clocks: clocks.clone(),
            compactor: Compactor::new(engine, Arc::clone(&node.disk)),
            scrub: NodeScrub {
                groups: Arc::clone(&groups),
                files: Arc::clone(&files),
                disk: Arc::clone(&node.disk),
                differences: node.folder.path().join("differences"),
                cipher: node.cipher.clone(),
            },
            scripts,
            history: Arc::clone(&history),
            slow: Arc::clone(&node.slow),
            waits: Arc::clone(&waits),
        });
        let node_calls = Arc::new(NodeCalls { node: id, meta_client: Arc::clone(&meta_client), local });
        let backups = Backups::new(
            Arc::clone(&meta),
            Arc::clone(&node_calls),
            Arc::clone(&node.stores),
            clocks.clone(),
        );
        let scrubber = Scrubber::new(
            Arc::clone(&meta),
            Arc::clone(&node_calls),
            clocks.clone(),
            node.settings.live.clone(),
        );
        let planner = Planner::new(Arc::clone(&meta), node.settings.live.clone());
        let admin =
            ClusterAdmin::new(&meta, &node_calls, clocks.clone(), &backups, Arc::clone(&scrubber), &planner);
        let member = Arc::new(Self {
            broadcast: Broadcast::new(id, Arc::clone(&node.channels), Arc::clone(&router)),
            committed_messages,
            delivery_waits: Arc::default(),
            planner,
            cluster,
            node: id,
            groups,
            router,
            meta_client,
            meta,
            admin,
            saver,
            clocks,
            history,
            map: map_sender,
            inbound,
            node_calls,
            started_at: node.started_at,
            restorer,
            quota_sizes: Arc::default(),
            log,
            peers,
            throttle,
            caught_up: AtomicBool::new(false),
            client_streams_end: Mutex::new(closing.child_token()),
            closing,
            tasks: Tasks::default(),
        });
        member.register_metrics(node);
        member.start_control(node, map_refresh);
        backups.start(&member.tasks);
        member.tasks.spawn("scrub", scrubber.run());
        member.tasks.spawn("wait sampler", waits.run());
        member
            .tasks
            .spawn("subscriber reports", Arc::clone(&member).report_subscribers(Arc::clone(&node.channels)));
        member.start_file_tasks(node, files);
        member.start_maintenance(node);
        let others = move || address_book.others(id);
        member.tasks.spawn("reachability", reachability::monitor(Arc::clone(&member.peers), others));
        Ok(member)
    }

    /// Cancelled when streams must end, so that the listeners can close.
    pub(super) fn closing(&self) -> CancellationToken {
        self.closing.clone()
    }

    /// Cancelled when a stream that a client opens now must end: the node shuts down, or is cut off.
    pub fn client_stream_end(&self) -> CancellationToken {
        self.client_streams_end.lock().clone()
    }

    pub(super) fn interrupt_client_streams(&self) {
        std::mem::replace(&mut *self.client_streams_end.lock(), self.closing.child_token()).cancel();
    }

    fn register_metrics(self: &Arc<Self>, node: &Node) {
        self.log.export_metrics(node.metrics.registry());
        let registry = node.metrics.registry();
        let of_peers = |name, help, read: fn(Counts) -> u64| {
            let counters = Arc::clone(self.peers.counters());
            registry.counter_fn(name, help, &[], move || read(counters.read()));
        };
        of_peers("trilith_peer_frames_total", "Frames sent to other nodes.", |counts| counts.frames_sent);
        of_peers("trilith_peer_messages_total", "Messages in those frames.", |counts| counts.messages_sent);
        let help = "Size of the Raft snapshots received for moves and repairs.";
        of_peers("trilith_snapshot_received_bytes_total", help, |counts| counts.snapshot_bytes_received);
        // The router owns the metrics. A strong reference would create a cycle.
        let router = Arc::downgrade(&self.router);
        registry.gauge_fn(
            "trilith_snapshots_held",
            "Scans, queries and watches that hold read snapshots.",
            &[],
            move || router.upgrade().map_or(0, |router| router.read_snapshots().count()),
        );
    }

    fn update_lag_metrics(&self, groups: &[Arc<Group>], metrics: &Metrics) {
        let mut lag = Lag::default();
        groups.iter().for_each(|group| group.count_lag(&mut lag));
        let map = self.router.map();
        metrics.lag.publish(&lag, |node| map.name_of(node));
    }

    /// Ends watches and streams of operations, so that the connections of clients can close.
    pub(crate) fn end_streams(&self) {
        self.closing.cancel();
    }

    /// Rejects new operations, completes the active ones, and ends the connections of other nodes.
    pub(crate) async fn end_operations(&self) {
        self.router.in_flight.close();
        if tokio::time::timeout(OPERATIONS_TIMEOUT, self.router.in_flight.wait_idle()).await.is_err() {
            tracing::warn!("some operations were aborted by the shutdown");
        }
        self.inbound.close();
    }

    /// Stops all tasks and closes the databases. All acknowledged writes are on disk.
    pub(crate) fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.closing.cancel();
            self.inbound.close();
            self.tasks.stop().await;
            self.broadcast.stop().await;
            self.router.read_snapshots().release_all();
            self.groups.stop().await;
            self.peers.close();
            let log = Arc::clone(&self.log);
            let engine = Arc::clone(self.groups.engine());
            threads::blocking(move || {
                log.shutdown();
                if let Err(error) = engine.flush() {
                    tracing::warn!(%error, "cannot flush the state at shutdown; the log has all changes");
                }
            })
            .await;
        })
    }
}
