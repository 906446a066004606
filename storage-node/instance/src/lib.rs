//! One node without its protocols: its startup, its shutdown, and its membership in a cluster.
//!
//! [`Node`] connects the parts that the crates below provide. The program runs one node, and the simulation many.
//! Start reading in this file, and then in `cluster_admin.rs`, which executes admin calls.

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use backup::{OpenStore, RealStores, Stores};
use control::SUPPORTED_CLUSTER_VERSION;
use control::identity::{DataFolder, FolderError, Identity};
use control::node_clock::NodeClock;
use control::node_settings::{SharedSettings, StartupSettings};
use encryption::Cipher;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use placement::{NodeId, NodeState, TableId};
use proto::failure;
use proto::v1::{Addresses, Failure, MapResponse, NodeEntry, Reason};
use pub_sub::Channels;
use runtime::admission::pacer::Pacer;
use runtime::admission::{Admission, Load};
use runtime::config::{MemoryBudget, NodeConfig};
use runtime::memory::Pool;
use runtime::observability::metrics::Metrics;
use runtime::observability::slow::SlowOperations;
use runtime::observability::traces::{Traces, TracesError, Tracing};
use runtime::seams::clock::WallClock;
use runtime::seams::tasks::Tasks;
use runtime::security::access::AccessControl;
use runtime::security::tls::Tls;
use storage::damage::Damage;
use storage::disk::{DiskMonitor, FileSystem, RealFileSystem};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

mod admin;
mod bootstrap;
mod calls;
mod catch_up;
mod cluster_admin;
mod cluster_metrics;
mod compaction_metrics;
mod copy_check;
pub mod databases;
mod default_table;
mod events;
mod maintenance;
mod member;
mod memory_metrics;
mod metrics_recorder;
mod peer_service;
mod readiness;
mod rejoin;
mod reporter;
mod rewrites;
mod script_caches;
mod settings;
mod status;
mod storage_quotas;
mod table_description;
mod top;
mod wait_sampler;

pub use admin::ReceivedCall;
pub(crate) use calls::ClientList;
pub use cluster_metrics::SilentNode;
pub use copy_check::CopyCheck;
use databases::{RocksDatabases, Storage};
pub use member::Member;
pub(crate) use member::MemberError;
pub use peer_service::PeerService;
pub use readiness::NotReady;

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
    pub(crate) cipher: Option<Cipher>,
    /// The advertised addresses.
    pub addresses: Addresses,
    /// The disk usage.
    pub(crate) disk: Arc<DiskMonitor>,
    /// The damaged files, and the errors of the disk.
    pub damage: Arc<Damage>,
    /// The limits on requests, and the memory pools.
    pub admission: Arc<Admission>,
    /// The channels that have subscribers on this node.
    pub channels: Arc<Channels>,
    pub pacer: Arc<Pacer>,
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
    pub(crate) stores: Arc<Stores>,
    /// When the process started.
    pub started_at: Instant,
    member: RwLock<Option<Arc<Member>>>,
    /// Locked while the node creates or joins a cluster.
    membership_lock: tokio::sync::Mutex<()>,
    /// One unit for each call that reads the state of the cluster from the metadata leader.
    inspections: Arc<Pool>,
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
    pub file_system: Arc<dyn FileSystem>,
    /// Opens the stores of backups.
    pub stores: Arc<dyn OpenStore>,
    /// The settings at the start, for comparison with the cluster settings.
    pub startup_settings: StartupSettings,
    /// None: the data folder is known to be no copy.
    pub copy_check: Option<CopyCheck>,
}

impl Default for Environment {
    fn default() -> Self {
        Self {
            clock: WallClock::default(),
            storage: Arc::new(RocksDatabases),
            file_system: Arc::new(RealFileSystem),
            stores: Arc::new(RealStores),
            startup_settings: StartupSettings::default(),
            copy_check: None,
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
            let disk = Arc::new(DiskMonitor::on(
                environment.file_system,
                &config.data,
                config.min_free_disk_percent,
            )?);
            let metrics = Arc::new(Metrics::new());
            memory_metrics::export_budgets(metrics.registry(), &config);
            let settings = Arc::new(SharedSettings::new(environment.startup_settings, &config));
            let sampling = config.otlp_sampling_ratio;
            let tracing = config.otlp_endpoint.clone().map(|endpoint| Tracing { endpoint, sampling });
            let slow =
                SlowOperations::new(config.slow_operation, metrics.registry(), environment.clock.clone());
            let traces = Traces::start(tracing.as_ref(), &config.name, metrics.registry())?;
            let load = Load::new(&MemoryBudget::from(&config), &metrics);
            memory_metrics::export_pools(metrics.registry(), &load.pools);
            let access = AccessControl::with_pool(config.security, Arc::clone(&load.pools.large_evaluations));
            let tls = Tls::start(&config.certificates, Arc::clone(&access));
            if let Some(check) = environment.copy_check {
                check.run(&folder).await?;
            }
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
            let pacer = Arc::<Pacer>::default();
            let node = Arc::new(Self {
                damage,
                admission: Admission::new(Arc::clone(&access), load),
                channels: Channels::new(Arc::clone(&access), Arc::clone(&pacer), metrics.registry()),
                pacer,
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
                inspections: Pool::new(admin::MAX_INSPECTIONS),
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
    pub(crate) fn entry(&self, node: NodeId) -> NodeEntry {
        NodeEntry {
            node: placement::convert::node_bytes(node),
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
            let path = self.folder.retire(&identity)?;
            tracing::warn!(path = %path.display(), "this node was removed from its cluster; its data was moved to a separate folder");
        }
        Ok(())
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
            unreachable_nodes: unreachable.map(placement::convert::node_bytes).collect(),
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
