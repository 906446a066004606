//! A node: its startup, its shutdown, and its membership in a cluster.

use std::collections::{BTreeSet, HashSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use encryption::Cipher;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use placement::{ClusterId, NodeId, NodeState, ReplicaId, Revision, TableId};
use proto::failure;
use proto::v1::meta_command::Command;
use proto::v1::{
    Addresses, Failure, InitCluster, InitResponse, JoinResponse, MapResponse, NodeEntry, Reason,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::admission::Admission;
use crate::admission::pattern_pacer::PatternPacer;
use crate::backup::{OpenStore, RealStores, Stores};
use crate::config::MemoryBudget;
use crate::config::NodeConfig;
use crate::control::identity::{DataFolder, DefaultTable, FolderError, Identity, KnownNode};
use crate::control::node_clock::NodeClock;
use crate::control::node_settings::{SharedSettings, StartupSettings};
use crate::control::{SUPPORTED_CLUSTER_VERSION, join};
use crate::memory::Pools;
use crate::observability::metrics::Metrics;
use crate::observability::slow::SlowOperations;
use crate::observability::traces::{Traces, TracesError, Tracing};
use crate::pub_sub::Channels;
use crate::seams::clock::WallClock;
use crate::seams::tasks::Tasks;
use crate::seams::{clock, runtime};
use crate::security::access::AccessControl;
use crate::security::tls::Tls;
use crate::storage::damage::Damage;
use crate::storage::disk::DiskMonitor;

mod admin;
mod calls;
mod catch_up;
mod cluster_metrics;
mod compaction_metrics;
pub mod databases;
mod default_table;
mod events;
mod maintenance;
pub mod member;
mod memory_metrics;
mod metrics_recorder;
pub mod peer_service;
mod readiness;
mod rejoin;
mod reporter;
mod rewrites;
mod script_caches;
mod settings;
mod status;
mod table_description;

pub use admin::ReceivedCall;
pub use calls::ClientList;
use databases::{RocksDatabases, Storage};
pub use member::{Member, MemberError};
pub use peer_service::PeerService;
pub use readiness::NotReady;

/// The replica id of the first meta replica of a new cluster.
const FIRST_META_REPLICA: ReplicaId = ReplicaId(1);
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for an entry that is expected to appear in the map of this node.
const MAP_TIMEOUT: Duration = Duration::from_secs(2);

/// After this time without a response, a node is reported as unreachable. The metadata leader needs
/// 3 s to notice it, so it then gives the same answer.
const MAX_SILENCE: Duration = Duration::from_secs(5);

/// A storage node.
pub struct Node {
    pub config: Arc<NodeConfig>,
    pub metrics: Arc<Metrics>,
    /// The log of slow operations.
    pub slow: Arc<SlowOperations>,
    /// The trace exporter.
    pub traces: Arc<Traces>,
    pub folder: Arc<DataFolder>,
    /// Encrypts the data. None: the data folder is not encrypted.
    pub cipher: Option<Cipher>,
    /// The advertised addresses.
    pub addresses: Addresses,
    /// The disk usage.
    pub disk: Arc<DiskMonitor>,
    /// The damaged files, and the errors of the disk.
    pub damage: Arc<Damage>,
    /// The limits on requests, and the memory pools.
    pub admission: Arc<Admission>,
    /// The channels that have subscribers on this node.
    pub channels: Arc<Channels>,
    pub pattern_pacer: Arc<PatternPacer>,
    pub client_list: Arc<ClientList>,
    /// Why this node is no member although it belongs to a cluster.
    unusable_data: Mutex<Option<String>>,
    /// The clock that timestamps log entries.
    pub clocks: NodeClock,
    /// The cluster settings.
    pub settings: Arc<SharedSettings>,
    /// Authenticates clients, and checks their rights.
    pub access: Arc<AccessControl>,
    /// The certificates for clients and other nodes.
    pub tls: Arc<Tls>,
    /// Opens the databases.
    storage: Arc<dyn Storage>,
    /// The stores of backups.
    pub stores: Arc<Stores>,
    /// When the process started.
    pub started_at: Instant,
    member: RwLock<Option<Arc<Member>>>,
    /// Locked while the node creates or joins a cluster.
    membership_lock: tokio::sync::Mutex<()>,
    /// The address that this process joined its cluster with. It need not be an advertised one.
    join_address: OnceLock<String>,
    /// Cancelled when the cluster has removed this node.
    pub removed: CancellationToken,
    /// Cancelled when the node begins to shut down. It still serves clients, but they should use
    /// other nodes from then on.
    pub leaving: CancellationToken,
    /// The tasks that create or join a cluster.
    tasks: Tasks,
}

/// Dependencies of a node on its machine. Simulations replace them.
pub struct Environment {
    pub clock: WallClock,
    /// Opens the databases.
    pub storage: Arc<dyn Storage>,
    /// Opens the stores of backups.
    pub stores: Arc<dyn OpenStore>,
    /// The settings at the start, for comparison with the cluster settings.
    pub startup_settings: StartupSettings,
}

impl Default for Environment {
    fn default() -> Self {
        Self {
            clock: WallClock::default(),
            storage: Arc::new(RocksDatabases),
            stores: Arc::new(RealStores),
            startup_settings: StartupSettings::default(),
        }
    }
}

/// A failed start of a node.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The data folder cannot be used.
    #[error(transparent)]
    Folder(#[from] FolderError),
    /// The databases or replicas cannot be opened.
    #[error(transparent)]
    Member(#[from] MemberError),
    /// The disk usage cannot be read.
    #[error("cannot read the disk usage of the data folder: {0}")]
    Disk(#[from] std::io::Error),
    /// The trace exporter cannot be started.
    #[error("otlp_endpoint: {0}")]
    Traces(#[from] TracesError),
}

impl Node {
    /// Opens the data folder, and rejoins the cluster if the node belongs to one.
    pub fn start(
        config: NodeConfig,
        addresses: Addresses,
        began: Instant,
        environment: Environment,
    ) -> BoxFuture<'static, Result<Arc<Self>, NodeError>> {
        Box::pin(async move {
            let folder = Arc::new(DataFolder::open(&config.data)?);
            let cipher = folder.open_cipher(config.encryption_key.as_deref())?;
            let disk = Arc::new(DiskMonitor::new(&config.data, config.min_free_disk_percent)?);
            let metrics = Arc::new(Metrics::new());
            memory_metrics::export_budgets(metrics.registry(), &config);
            let settings = Arc::new(SharedSettings::new(environment.startup_settings, &config));
            let sampling = config.otlp_sampling_ratio;
            let tracing = config.otlp_endpoint.clone().map(|endpoint| Tracing { endpoint, sampling });
            let slow =
                SlowOperations::new(config.slow_operation, metrics.registry(), environment.clock.clone());
            let traces = Traces::start(tracing.as_ref(), &config.name, metrics.registry())?;
            let pools = Pools::new(&MemoryBudget::from(&config));
            memory_metrics::export_pools(metrics.registry(), &pools);
            let access = AccessControl::with_pool(config.security, Arc::clone(&pools.large_evaluations));
            let tls = Tls::start(&config.certificates, Arc::clone(&access));
            let certificates = Arc::clone(&tls);
            metrics.registry().gauge_fn(
                "trilith_certificate_expires_seconds",
                "Unix time at which the first certificate of the node expires. 0: it has none.",
                &[],
                move || certificates.report().certificate_expires_ms / 1_000,
            );
            let stores = Stores::new(environment.stores, settings.live.clone());
            let damage = Arc::new(Damage::open(&config.data, environment.clock.clone()));
            let counted = Arc::clone(&damage);
            metrics.registry().counter_fn(
                "trilith_damage_found_total",
                "Damaged files and disk errors that the node has found.",
                &[],
                move || counted.incidents(),
            );
            let pattern_pacer = Arc::<PatternPacer>::default();
            let node = Arc::new(Self {
                damage,
                admission: Admission::new(Arc::clone(&access), pools, &metrics),
                channels: Channels::new(Arc::clone(&access), Arc::clone(&pattern_pacer), metrics.registry()),
                pattern_pacer,
                client_list: Arc::default(),
                unusable_data: Mutex::default(),
                stores,
                access,
                tls,
                config: Arc::new(config),
                metrics,
                slow: Arc::new(slow),
                traces: Arc::new(traces),
                folder,
                cipher,
                addresses,
                disk,
                clocks: NodeClock::new(environment.clock),
                settings,
                storage: environment.storage,
                started_at: began,
                member: RwLock::default(),
                membership_lock: tokio::sync::Mutex::default(),
                join_address: OnceLock::new(),
                removed: CancellationToken::new(),
                leaving: CancellationToken::new(),
                tasks: Tasks::default(),
            });
            match node.folder.identity()? {
                Some(identity) if identity.cluster.is_some() => node.rejoin(identity).await?,
                _ => node.join_as_configured(),
            }
            Ok(node)
        })
    }

    /// The node's membership in its cluster; an error if it belongs to none.
    pub fn member(&self) -> Result<Arc<Member>, Failure> {
        let known = || self.member.read().clone();
        if let Some(member) = known() {
            return Ok(member);
        }
        self.check_data()?;
        // The node may be in the maps of other nodes before it has finished joining.
        let Ok(_idle) = self.membership_lock.try_lock() else {
            return Err(failure::not_ready("this node is joining its cluster: use another node"));
        };
        known().ok_or_else(|| {
            let message = "this node does not belong to a cluster: create one with `trilith cluster init`, or join \
                           one with `trilith cluster join ADDRESS`";
Failure::new(Reason::NoCluster, message)
        })
    }

    fn become_member<'a>(
        self: &'a Arc<Self>,
        identity: &'a Identity,
    ) -> BoxFuture<'a, Result<Arc<Member>, MemberError>> {
        Box::pin(async move {
            let member = Member::open(self, identity).await?;
            self.folder.delete_retired();
            *self.member.write() = Some(Arc::clone(&member));
            Ok(member)
        })
    }

    /// The entry of this node for the meta group.
    pub fn entry(&self, node: NodeId) -> NodeEntry {
        NodeEntry {
            node: proto::convert::node_bytes(node),
            name: self.config.name.clone(),
            state: proto::v1::NodeState::Serving.into(),
            addresses: Some(self.addresses.clone()),
            zone: self.config.zone.clone(),
            host: self.config.host.clone(),
            supports_version: SUPPORTED_CLUSTER_VERSION,
            max_replicas: self.config.max_replicas().unwrap_or(0),
            memory_limit_bytes: self.config.memory.unwrap_or(0) as u64,
        }
    }

    /// Creates a cluster with this node as its first. A repeated call for the same cluster has no
    /// effect, or resumes an interrupted creation.
    pub async fn init(self: &Arc<Self>, requested: Option<ClusterId>) -> Result<InitResponse, Failure> {
        self.init_with(requested, None).await
    }

    async fn init_with(
        self: &Arc<Self>,
        requested: Option<ClusterId>,
        default_table: Option<DefaultTable>,
    ) -> Result<InitResponse, Failure> {
        self.check_data()?;
        let _becoming = self.membership_lock.lock().await;
        let creating = self.cluster_in_creation()?;
        if let Ok(member) = self.member() {
            if creating.is_some() && requested.is_none_or(|requested| requested == member.cluster) {
                self.create_cluster(&member).await?;
                return Ok(init_response(&member, false));
            }
            if requested.is_some_and(|requested| requested == member.cluster) {
                return Ok(init_response(&member, true));
            }
            let message = format!(
                "this node already belongs to cluster {}: a cluster is created on one node, and the others join it",
                member.cluster
            );
            let detail = proto::v1::AlreadyExists { what: "cluster".to_owned() };
            let detail = proto::v1::error_detail::Detail::AlreadyExists(detail);
            return Err(Failure::new(Reason::AlreadyExists, message).with_detail(detail));
        }
        if let Some((current, requested)) =
            creating.zip(requested).filter(|(current, requested)| current != requested)
        {
            let message = format!("this node is already creating cluster {current}, not {requested}");
            return Err(failure::rejected(message));
        }
        let cluster = requested.or(creating).unwrap_or_else(|| ClusterId(runtime::random_uuid()));
        // Write the identity first. If the process crashes before the meta group has its first
        // record, the next start resumes the creation.
        let identity = self.new_identity(Some(cluster), default_table)?;
        let member =
            self.become_member(&identity).await.map_err(|error| failure::internal(error.to_string()))?;
        self.create_cluster(&member).await?;
        Ok(init_response(&member, false))
    }

    fn new_identity(
        &self,
        cluster: Option<ClusterId>,
        default_table: Option<DefaultTable>,
    ) -> Result<Identity, Failure> {
        let folder_failed = |error: FolderError| failure::internal(error.to_string());
        let known = self.folder.identity().map_err(folder_failed)?;
        let node = known.map_or_else(|| NodeId(runtime::random_uuid()), |identity| identity.node);
        let lease_ms = self.config.election_timeout_max.as_millis() as u64;
        let creating = cluster.is_some();
        let identity = Identity {
            node,
            cluster,
            known_nodes: Vec::new(),
            is_creating_cluster: creating,
            granted_lease_ms: lease_ms,
            lost_nodes: BTreeSet::new(),
            default_table,
            replacement: None,
            cluster_version: 0,
        };
        self.folder.write_identity(&identity).map_err(folder_failed)?;
        Ok(identity)
    }

    /// The cluster whose creation this node has started but may not have finished.
    fn cluster_in_creation(&self) -> Result<Option<ClusterId>, Failure> {
        let known = self.folder.identity().map_err(|error| failure::internal(error.to_string()))?;
        Ok(known.filter(|identity| identity.is_creating_cluster).and_then(|identity| identity.cluster))
    }

    /// Resumes an interrupted creation of the cluster.
    fn resume_creation(self: &Arc<Self>, member: Arc<Member>) {
        let node = Arc::clone(self);
        self.tasks.spawn_finite("create cluster", async move {
            loop {
                let result = {
                    let _becoming = node.membership_lock.lock().await;
                    node.create_cluster(&member).await
                };
                match result {
                    Ok(()) => return,
                    // Other nodes have joined in the meantime, so the cluster exists.
                    Err(_) if matches!(node.cluster_in_creation(), Ok(None)) => return,
                    Err(error) => tracing::warn!(why = error.message, "the cluster was not created yet"),
                }
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        });
    }

    /// Creates the meta group and its first record. Each step may already have been done.
    fn create_cluster<'a>(&'a self, member: &'a Arc<Member>) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let meta = member
                .groups
                .create_meta(FIRST_META_REPLICA)
                .await
                .map_err(|error| failure::internal(error.to_string()))?;
            let place = crate::raft::type_config::ReplicaLocation { node: member.node };
            meta.initialize([(FIRST_META_REPLICA.0, place)].into())
                .await
                .map_err(|error| failure::internal(error.to_string()))?;
            let command = InitCluster {
                cluster: member.cluster.to_bytes().to_vec().into(),
                first_node: Some(self.entry(member.node)),
                first_meta_replica: FIRST_META_REPLICA.0,
                settings: self.initial_settings(),
            };
            let deadline = clock::now() + Duration::from_secs(10);
            loop {
                meta.wait_for_leader(Duration::from_secs(1)).await;
                match member.meta.propose(Command::InitCluster(command.clone())).await {
                    Ok(_) => return self.mark_created(),
                    Err(error) if clock::now() > deadline => return Err(error),
                    Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
                }
            }
        })
    }

    fn mark_created(&self) -> Result<(), Failure> {
        let failed = |error: FolderError| failure::internal(error.to_string());
        self.folder.change_identity(|identity| identity.is_creating_cluster = false).map_err(failed)
    }

    /// Joins the cluster of the node at a gRPC address or peer address.
    pub fn join<'a>(
        self: &'a Arc<Self>,
        address: &'a str,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<JoinResponse, Failure>> {
        Box::pin(async move {
            if address.is_empty() {
                return Err(failure::invalid(
                    "the address is missing: use the gRPC address or peer address of any node of the cluster",
                ));
            }
            self.check_data()?;
            let _becoming = self.membership_lock.lock().await;
            if let Ok(member) = self.member() {
                return self.check_repeated_join(&member, address).await;
            }
            let deadline = clock::now() + timeout;
            let outside = join::discover(address).await?;
            // Write the identity first, so that a repeated join uses the same node id.
            let pending = self.new_identity(None, None)?;
            let request = join::registration(self.entry(pending.node), outside.cluster);
            let registered = join::register(&request, &outside.peers, deadline).await?;
            self.adopt_security(&registered.settings.unwrap_or_default())?;
            let known = registered
                .nodes
                .iter()
                .filter_map(known_node)
                .filter(|known| known.node != pending.node.0)
                .collect();
            let identity = Identity { cluster: Some(outside.cluster), known_nodes: known, ..pending };
            self.folder.write_identity(&identity).map_err(|error| failure::internal(error.to_string()))?;
            let member =
                self.become_member(&identity).await.map_err(|error| failure::internal(error.to_string()))?;
            let _ = self.join_address.set(address.to_owned());
            Ok(join_response(&member, false))
        })
    }

    /// Handles a join request to a node that already belongs to a cluster. It only compares the
    /// address with known ones. If it connected to the address, callers could scan the node's
    /// network.
    async fn check_repeated_join(&self, member: &Member, address: &str) -> Result<JoinResponse, Failure> {
        if self.join_address.get().is_some_and(|joined| joined == address)
            || member.has_node_at(address).await
        {
            return Ok(join_response(member, true));
        }
        let cluster = member.cluster;
        if member.router.map().revision() == Revision(0) {
            let message = format!("this node belongs to cluster {cluster}, but has not received its map yet");
            return Err(failure::not_ready(message));
        }
        let message = format!(
            "this node already belongs to cluster {cluster}, and no node there has the address {address}: \
             to join another cluster, start a node with an empty data folder"
        );
        Err(failure::rejected(message))
    }

    /// Joins through the configured addresses. Retries until it succeeds.
    fn join_as_configured(self: &Arc<Self>) {
        if self.config.join.is_empty() {
            return;
        }
        let node = Arc::clone(self);
        self.tasks.spawn_finite("join cluster", async move {
            let mut last = String::new();
            while node.member().is_err() {
                for address in &node.config.join {
                    match node.join(&address.to_string(), Duration::from_secs(10)).await {
                        Ok(_) => return,
                        Err(error) if error.message != last => {
                            tracing::warn!(%address, why = error.message, "cannot join the cluster yet");
                            last = error.message;
                        }
                        Err(_) => {}
                    }
                }
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        });
    }

    /// Begins the shutdown: the node reports that it is not ready and transfers leadership. It
    /// serves clients as before, through the leaders on other nodes. Returns after the shutdown
    /// delay, when load balancers no longer send connections to this node.
    pub async fn leave(&self) {
        self.leaving.cancel();
        self.tasks.stop().await;
        self.transfer_leaders().await;
        if !self.config.shutdown_delay.is_zero() {
            tokio::time::sleep(self.config.shutdown_delay).await;
            // An election or a move may have made this node a leader again.
            self.transfer_leaders().await;
        }
    }

    async fn transfer_leaders(&self) {
        if let Ok(member) = self.member() {
            let (transferred, remaining) =
                member.groups.hand_over_all(&HashSet::new(), LEADER_TRANSFER_TIMEOUT).await;
            tracing::info!(transferred, remaining, "leadership was transferred");
        }
    }

    /// Ends the streams of clients, so that their connections can close.
    pub fn end_streams(&self) {
        if let Ok(member) = self.member() {
            member.end_streams();
        }
    }

    /// Ends the streams that clients have open now. They may open new ones.
    pub fn interrupt_client_streams(&self) {
        if let Ok(member) = self.member() {
            member.interrupt_client_streams();
        }
    }

    /// Completes the active operations and ends the connections of other nodes, after those of
    /// clients have ended.
    pub async fn end_operations(&self) {
        if let Ok(member) = self.member() {
            member.end_operations().await;
        }
    }

    /// Stops all tasks and closes the databases, after the listeners were closed.
    pub async fn stop(&self) {
        if let Ok(member) = self.member() {
            member.stop().await;
        }
        self.traces.stop().await;
    }

    /// Retires the data of a removed node, after [`Node::stop`].
    pub fn retire(&self) -> Result<(), FolderError> {
        if let Some(identity) = self.folder.identity()? {
            let place = self.folder.retire(&identity)?;
            tracing::warn!(place = %place.display(), "this node was removed from its cluster; its data was moved to a separate folder");
        }
        Ok(())
    }
}

fn known_node(entry: &NodeEntry) -> Option<KnownNode> {
    let node = NodeId::from_bytes(&entry.node)?;
    let peer = entry.addresses.as_ref()?.peer.clone();
    Some(KnownNode { node: node.0, peer })
}

fn init_response(member: &Member, already: bool) -> InitResponse {
    InitResponse {
        cluster: member.cluster.to_bytes().to_vec().into(),
        node: proto::convert::node_bytes(member.node),
        already,
    }
}

fn join_response(member: &Member, already: bool) -> JoinResponse {
    JoinResponse {
        cluster: member.cluster.to_bytes().to_vec().into(),
        node: proto::convert::node_bytes(member.node),
        already,
    }
}

impl Member {
    /// The map for clients, with the known leaders and the unreachable nodes.
    pub fn map_response(&self) -> MapResponse {
        let map = self.router.map();
        let members = map.map().nodes.values().filter(|node| node.state != NodeState::Removed);
        let others = members.map(|node| node.id).filter(|node| *node != self.node);
        let unreachable = others.filter(|node| self.is_silent(*node));
        MapResponse {
            unreachable_nodes: unreachable.map(proto::convert::node_bytes).collect(),
            ..map.to_map_response(self.cluster, &self.router.leaders())
        }
    }

    /// Whether another node has stopped responding to this one.
    fn is_silent(&self, node: NodeId) -> bool {
        let peers = self.router.peers();
        peers.liveness().time_since_response(node).is_some_and(|silence| silence > MAX_SILENCE)
    }

    /// Waits for a short time until this node's map has a table.
    async fn wait_for_table(&self, table: TableId) {
        let mut map = self.router.watch_map();
        let known = map.wait_for(|map| map.map().tables.contains_key(&table));
        let _ = tokio::time::timeout(MAP_TIMEOUT, known).await;
    }

    /// Whether a node of this cluster advertises this gRPC address or peer address. Waits for the map,
    /// which may be missing or outdated after a start.
    async fn has_node_at(&self, address: &str) -> bool {
        let mut map = self.router.watch_map();
        let known = map.wait_for(|map| {
            let mut nodes = map.map().nodes.values().filter(|node| node.state != NodeState::Removed);
            nodes.any(|node| {
                let addresses = map.node_details(node.id).map(|details| &details.addresses);
                addresses.is_some_and(|known| known.grpc == address || known.peer == address)
            })
        });
        tokio::time::timeout(MAP_TIMEOUT, known).await.is_ok_and(|known| known.is_ok())
    }

    /// Finds a node that was not removed, by its UUID or name.
    pub fn find_node(&self, text: &str) -> Option<NodeId> {
        self.router
            .map()
            .map()
            .find_node(text)
            .filter(|node| node.state != NodeState::Removed)
            .map(|node| node.id)
    }
}
