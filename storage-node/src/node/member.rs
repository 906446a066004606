//! The membership of a node in a cluster: its databases, its replicas, and its background tasks.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;
use placement::{ClusterId, NodeId, NodeState};
use prost::Message;
use proto::ResultKind;
use proto::v1::{ForwardRequest, ForwardResponse, Result as OperationResult};
use state_machine::engine::StateError;
use state_machine::meta::MapCache;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Node;
use super::calls::Handlers;
use super::databases::{self, Databases};
use super::reporter::Reporter;
use super::script_caches::ScriptCaches;
use crate::admin::ClusterAdmin;
use crate::admin::compaction::Compactor;
use crate::backup::{Backups, Restorer, Saver};
use crate::config::MemoryBudget;
use crate::config::processor_limit::usable_processors;
use crate::control::SUPPORTED_CLUSTER_VERSION;
use crate::control::clock_check;
use crate::control::identity::{FolderError, Identity, KnownNode};
use crate::control::join;
use crate::control::map_watcher::MapWatcher;
use crate::control::meta_client::MetaClient;
use crate::control::meta_leader::MetaLeader;
use crate::control::node_calls::NodeCalls;
use crate::control::node_clock::NodeClock;
use crate::control::planner::Planner;
use crate::control::scheduler::Scheduler;
use crate::node::{indexes, maintenance, settings};
use crate::observability::history::History;
use crate::observability::metrics::{Lag, Metrics};
use crate::pub_sub::Broadcast;
use crate::raft::coalescing;
use crate::raft::groups::{self, Groups, GroupsError};
use crate::raft::health::Health;
use crate::raft::hibernation::monitor;
use crate::raft::log::Log;
use crate::raft::log::error::LogError;
use crate::raft::network::counters::Counters;
use crate::raft::network::counters::Counts;
use crate::raft::network::forward::ForwardHandler;
use crate::raft::network::inbound::Inbound;
use crate::raft::network::liveness;
use crate::raft::network::peers::{self, AddressBook, PeerSettings, Peers};
use crate::raft::network::reachability;
use crate::raft::network::scratch::Scratch;
use crate::raft::network::throttle::SnapshotThrottle;
use crate::raft::{Group, Timing};
use crate::repair::replicas::Repair;
use crate::repair::scrub::{NodeScrub, Scrubber};
use crate::router::operations::Parts;
use crate::router::{Limits, MapRefresh, Router};
use crate::scripts::Scripts;
use crate::seams::tasks::Tasks;
use crate::seams::{clock, fatal, threads};
use crate::storage::StateFiles;

const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);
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
    pub cluster: ClusterId,
    pub node: NodeId,
    /// The replicas on this node.
    pub groups: Arc<Groups>,
    /// Routes operations to the leaders of partitions.
    pub router: Arc<Router>,
    /// Connections to the metadata leader.
    pub meta_client: Arc<MetaClient>,
    /// This node's state as metadata leader.
    pub meta: Arc<MetaLeader>,
    pub(super) admin: ClusterAdmin,
    planner: Arc<Planner>,
    /// Handles requests from other nodes.
    pub inbound: Arc<Inbound>,
    pub node_calls: Arc<NodeCalls>,
    /// Sends published messages to all nodes.
    pub broadcast: Broadcast,
    pub saver: Arc<Saver>,
    pub clocks: NodeClock,
    /// The metrics of this node over time.
    pub(super) history: Arc<History>,
    /// It outlives the tasks, so that those that watch the map do not end when the map watcher is stopped.
    map: watch::Sender<Arc<MapCache>>,
    /// When the process started.
    pub(super) started_at: Instant,
    restorer: Arc<Restorer>,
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
        let outcome = self.router.run_forwarded(request).await.unwrap_or_else(ResultKind::Failure);
        let result = OperationResult::from(outcome).encode_to_vec().into();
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
    let (until, node) =
        (node.started_at + Duration::from_millis(identity.granted_lease_ms), Arc::downgrade(node));
    tokio::spawn(async move {
        tokio::time::sleep_until(until).await;
        if let Some(Err(error)) = node.upgrade().map(|node| store(&node)) {
            tracing::warn!(%error, "cannot store the shorter leader lease: after the next restart, this node will not vote for longer than necessary");
        }
    });
    Ok(Duration::from_millis(identity.granted_lease_ms - now_ms))
}

/// Stores the active cluster version, so that an older release refuses to start. Returns whether it is
/// stored. This release may itself be too old, if it was installed while the node was down.
fn store_cluster_version(node: &Node, version: u32) -> bool {
    let raise = |identity: &mut Identity| identity.cluster_version = identity.cluster_version.max(version);
    let stored = node.folder.change_identity(raise);
    if version > SUPPORTED_CLUSTER_VERSION {
        let why = format!("the cluster needs cluster version {version}: run a newer release");
        fatal::stop("this release is too old", &why);
    }
    stored.inspect_err(|error| tracing::warn!(%error, "cannot store the cluster version")).is_ok()
}

impl Member {
    /// Opens the databases, starts the existing replicas, and starts all background tasks.
    pub async fn open(node: &Arc<Node>, identity: &Identity) -> Result<Arc<Self>, MemberError> {
        let cluster = identity.cluster.ok_or(MemberError::NoCluster)?;
        let id = identity.node;
        let Databases { log, state: engine, files } = Databases::open(node).await?;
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
            node.admission.pools.clone(),
        );
        peers.removed_nodes().add(identity.lost_nodes.iter().copied());
        let clocks = node.clocks.clone();
        let groups = Groups::open(groups::Parts {
            node: id,
            log: Arc::clone(&log),
            engine: Arc::clone(&engine),
            peers: Arc::clone(&peers),
            pools: node.admission.pools.clone(),
            entries: Arc::clone(&node.admission.entries),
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
            disk: Arc::clone(&node.disk),
            metrics: Arc::clone(&node.metrics),
            slow: Arc::clone(&node.slow),
            traces: Arc::clone(&node.traces),
            scripts: Arc::clone(&scripts),
        });
        let (stores, disk) = (Arc::clone(&node.stores), Arc::clone(&node.disk));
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
        let local = Arc::new(Handlers {
            id,
            channels: Arc::clone(&node.channels),
            client_list: Arc::clone(&node.client_list),
            groups: Arc::clone(&groups),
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
        let closing = CancellationToken::new();
        let member = Arc::new(Self {
            broadcast: Broadcast::new(id, Arc::clone(&node.channels), Arc::clone(&router)),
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

    fn start_control(self: &Arc<Self>, node: &Arc<Node>, map_refresh: Arc<MapRefresh>) {
        let tasks = &self.tasks;
        let map_watcher = MapWatcher {
            cluster: self.cluster,
            node: self.node,
            meta_client: Arc::clone(&self.meta_client),
            groups: Arc::clone(&self.groups),
            map: self.map.clone(),
            map_refresh,
        };
        tasks.spawn("map watcher", map_watcher.run());
        let reporter = Reporter {
            cluster: self.cluster,
            node: self.node,
            meta_client: Arc::clone(&self.meta_client),
            meta: Arc::clone(&self.meta),
            groups: Arc::clone(&self.groups),
            router: Arc::clone(&self.router),
            disk: Arc::clone(&node.disk),
            damage: Arc::clone(&node.damage),
            log: Arc::clone(&self.log),
            clocks: node.clocks.clone(),
            metrics: Arc::clone(&node.metrics),
            removed: node.removed.clone(),
            settings: Arc::clone(&node.settings),
            tls: Arc::clone(&node.tls),
            access: Arc::clone(&node.access),
            restorer: Arc::clone(&self.restorer),
        };
        tasks.spawn("reporter", reporter.run());
        let (this, meta_client) = (|| Arc::clone(self), || Arc::clone(&self.meta_client));
        let (meta, groups) = (Arc::clone(&self.meta), Arc::clone(&self.groups));
        tasks.spawn(
            "scheduler",
            Scheduler::new(
                meta,
                meta_client(),
                groups,
                Arc::clone(&self.node_calls),
                Arc::clone(&self.planner),
            )
            .run(),
        );
        tasks.spawn_finite("clock check", clock_check::confirm_clock(meta_client(), node.clocks.clone()));
        tasks.spawn_finite("catch-up", this().catch_up());
        tasks.spawn("blocked peer port", this().hand_over_while_blocked());
        tasks.spawn("announcement", this().announce(Arc::clone(node)));
        tasks.spawn("removed nodes", this().reject_removed_nodes(Arc::clone(node)));
        tasks.spawn("events", this().record_events(node.config.name.clone()));
        tasks.spawn("last run", this().store_last_run(Arc::clone(&node.folder)));
        tasks.spawn("metrics", this().record_metrics(Arc::clone(node)));
        let (map, throttle) = (self.router.watch_map(), Arc::clone(&self.throttle));
        tasks.spawn("settings", settings::apply_changes(Arc::clone(node), map, throttle));
    }

    fn start_file_tasks(&self, node: &Arc<Node>, files: Arc<dyn StateFiles>) {
        self.tasks
            .spawn("blob files", maintenance::collect_garbage(Arc::clone(&files), Arc::clone(&node.disk)));
        let opener = Arc::clone(node);
        let repair = Repair {
            node: self.node,
            folder: Arc::clone(&node.folder),
            damage: Arc::clone(&node.damage),
            disk: Arc::clone(&node.disk),
            metrics: Arc::clone(&node.metrics),
            groups: Arc::clone(&self.groups),
            router: Arc::clone(&self.router),
            meta_client: Arc::clone(&self.meta_client),
            saver: Arc::clone(&self.saver),
            files,
            open_quarantined: Arc::new(move |path| opener.storage.open_quarantined_state(&opener, path)),
            erased: Notify::new(),
        };
        self.tasks.spawn("repair", repair.run());
    }

    fn start_maintenance(&self, node: &Arc<Node>) {
        let (tasks, disk) = (&self.tasks, || Arc::clone(&node.disk));
        let (groups, router) = (|| Arc::clone(&self.groups), || Arc::clone(&self.router));
        tasks.spawn("restorer", Arc::clone(&self.restorer).run(self.router.watch_map()));
        tasks.spawn("abandoned backups", Arc::clone(&self.saver).release_abandoned());
        tasks.spawn("expiry", maintenance::expire(groups()));
        let stores = Arc::clone(&node.stores);
        tasks.spawn("table settings", maintenance::apply_table_settings(router(), stores, disk()));
        tasks.spawn("index builds", indexes::build(groups()));
        tasks.spawn("sessions", maintenance::trim_sessions(groups(), MemoryBudget::from(&*node.config)));
        tasks.spawn("read snapshots", maintenance::release_expired_snapshots(router()));
        let (log, buffer_bytes) =
            (Arc::clone(&self.log), node.disk.log_buffer_bytes(node.config.raft_log_buffer_bytes));
        tasks.spawn(
            "quotas",
            maintenance::compact_for_quotas(router(), Arc::clone(&log), disk(), buffer_bytes),
        );
        tasks.spawn("log purge", maintenance::purge_logs(groups(), log, disk(), buffer_bytes));
        tasks.spawn("compaction", maintenance::compact_deleted(Arc::clone(self.groups.engine()), disk()));
        tasks.spawn("disk usage", watch_disk(Arc::clone(node)));
        let (history, disk) = (Arc::clone(&self.history), disk());
        tasks.spawn("metrics history", async move { history.write(|| !disk.is_nearly_full()).await });
        let (replicas, recoveries) = (groups(), self.peers.liveness().recoveries());
        tasks.spawn("resumed replication", monitor::resume_replication(recoveries, move || replicas.all()));
        let (peers, config) = (Arc::clone(&self.peers), &node.config);
        tasks.spawn(
            "pings",
            liveness::ping_peers(peers, config.heartbeat_interval, config.election_timeout_max),
        );
        tasks.spawn("hibernation", monitor::run(groups()));
        let (peers, processors) = (Arc::clone(&self.peers), usable_processors());
        let requests = Arc::clone(&self.router.admission().pools.requests);
        tasks.spawn("coalesced heartbeats", coalescing::run(groups(), peers, requests, processors));
    }

    /// Registers this node's addresses until the metadata leader has them, and stores the addresses
    /// of the other nodes and the cluster version.
    async fn announce(self: Arc<Self>, node: Arc<Node>) {
        let mut map = self.router.watch_map();
        let mut written = Vec::new();
        let (mut announced, mut stored_version) = (false, 0);
        loop {
            if !announced {
                announced = self.announce_once(&node).await;
            }
            let known = {
                let map = map.borrow_and_update();
                let others = map.map().nodes.values().filter(|other| other.id != self.node);
                let others = others.filter(|other| other.state != NodeState::Removed);
                let known = others.filter_map(|other| {
                    let peer = map.node_details(other.id)?.addresses.peer.clone();
                    Some(KnownNode { node: other.id.0, peer })
                });
                known.collect::<Vec<_>>()
            };
            let version = map.borrow().cluster_version();
            if version > stored_version && store_cluster_version(&node, version) {
                stored_version = version;
            }
            if !known.is_empty() && known != written {
                let changed = node.folder.change_identity(|identity| {
                    identity.known_nodes.clone_from(&known);
                    // Other nodes have joined, so the cluster exists.
                    identity.is_creating_cluster = false;
                });
                match changed {
                    Ok(()) => written = known,
                    Err(error) => tracing::warn!(%error, "cannot store the addresses of the other nodes"),
                }
            }
            if announced {
                if map.changed().await.is_err() {
                    return;
                }
            } else {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
    }

    /// Stores which nodes were removed from the cluster, and rejects their messages from then on.
    async fn reject_removed_nodes(self: Arc<Self>, node: Arc<Node>) {
        let mut map = self.router.watch_map();
        loop {
            let (removed, revision) = {
                let map = map.borrow_and_update();
                let removed = map.map().nodes.values().filter(|other| other.state == NodeState::Removed);
                (removed.map(|other| other.id).collect::<Vec<_>>(), map.revision())
            };
            let rejected = self.peers.removed_nodes();
            if removed.iter().any(|other| !rejected.contains(*other)) {
                // After a restart, this node has no map at first.
                let stored = node.folder.change_identity(|identity| identity.lost_nodes.extend(&removed));
                if let Err(error) = stored {
                    tracing::warn!(%error, "cannot store which nodes were removed from the cluster");
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    continue;
                }
            }
            rejected.add_from_map(removed, revision);
            if map.changed().await.is_err() {
                return;
            }
        }
    }

    async fn announce_once(&self, node: &Node) -> bool {
        let request = join::registration(node.entry(self.node), self.cluster);
        let result = if self.meta_client.is_leader() {
            self.admin.nodes.register(request).await
        } else {
            let deadline = clock::now() + Duration::from_secs(2);
            join::register(&request, &self.meta_client.candidates(), deadline).await
        };
        match result {
            Ok(response) if response.removed => {
                node.removed.cancel();
                true
            }
            Ok(response) => !response.not_leader,
            Err(error) => {
                tracing::debug!(
                    why = error.message,
                    "the metadata leader does not have this node's addresses yet"
                );
                false
            }
        }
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
            "Scans and queries that hold read snapshots.",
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
    pub fn end_streams(&self) {
        self.closing.cancel();
    }

    /// Rejects new operations, completes the active ones, and ends the connections of other nodes.
    pub async fn end_operations(&self) {
        self.router.in_flight.close();
        if tokio::time::timeout(OPERATIONS_TIMEOUT, self.router.in_flight.wait_idle()).await.is_err() {
            tracing::warn!("some operations were aborted by the shutdown");
        }
        self.inbound.close();
    }

    /// Stops all tasks and closes the databases. All acknowledged writes are on disk.
    pub async fn stop(&self) {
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
    }
}

async fn watch_disk(node: Arc<Node>) {
    let mut turn = 0_u64;
    loop {
        if let Err(error) = node.disk.refresh() {
            tracing::warn!(%error, "cannot read the disk usage");
        }
        if turn.is_multiple_of(15) {
            let disk = Arc::clone(&node.disk);
            threads::blocking(move || disk.measure_usage()).await;
        }
        let metrics = &node.metrics;
        metrics.disk_usage_bytes.set(node.disk.used_bytes());
        metrics.disk_free_bytes.set(node.disk.free_bytes());
        metrics.disk_size_bytes.set(node.disk.total_bytes());
        metrics.disk_nearly_full.set(node.disk.is_nearly_full().into());
        if let Ok(member) = node.member() {
            let groups = member.groups.all();
            for (group, why) in groups.iter().filter_map(|group| Some((group, group.failure()?))) {
                if !node.damage.has_state_damage() {
                    fatal::stop("a replica has failed", &format!("partition {}: {why}", group.group));
                }
                // Raft could not read the group's records.
                group.applied().health().set(Health::Failed);
            }
            metrics.replicas.set(groups.len() as u64);
            metrics
                .replicas_hibernating
                .set(groups.iter().filter(|group| group.hibernation().is_hibernating()).count() as u64);
            metrics.leaders.set(groups.iter().filter(|group| group.is_leader()).count() as u64);
            member.update_lag_metrics(&groups, metrics);
            let (health, problems) = member.published_health();
            metrics.publish_health(health);
            metrics.publish_problems(&problems);
            metrics.publish_newest_backup(member.meta.newest_backup_ms());
            metrics.publish_restore_test(member.meta.restore_test_ms());
        }
        node.slow.report_suppressed();
        node.access.report_repeated_refusals();
        node.access.end_expired_logins();
        turn += 1;
        tokio::time::sleep(DISK_CHECK_INTERVAL).await;
    }
}
