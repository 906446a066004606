//! A node of the simulated cluster, and its state that survives a crash.

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::Context as _;
use backup::{OpenStore, RealStores};
use backup_store::Retention;
use control::node_settings::StartupSettings;
use instance::{Environment, Node};
use placement::ClusterId;
use proto::v1::Addresses;
use runtime::config::{self, Address, Machine, NodeConfig, Settings};
use runtime::seams::clock::{self, WallClock};
use runtime::seams::random;
use server::servers::{Listeners, Servers};
use storage::disk::{FileSystem, RealFileSystem};
use uuid::Uuid;

use crate::backup_store::BackupStore;
use crate::bugs::Bug;
use crate::disk::Disk;
use crate::moments::Moment;
use crate::network;

/// The gRPC port for clients.
pub const GRPC_PORT: u16 = 7400;
pub const HTTP_PORT: u16 = 7402;
pub const TEXT_PORT: u16 = 7403;
pub const REDIS_PORT: u16 = 6379;
/// The name of all clusters in the backup store.
pub const BACKUP_NAME: &str = "shop/orders";
const PEER_PORT: u16 = 7401;
/// Small, so that logs are purged many times in a run.
const LOG_BUFFER_BYTES: usize = 64 << 10;
/// Short, so that groups hibernate if the clients have long pauses.
const HIBERNATION_DELAY: Duration = Duration::from_millis(500);
const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(0x7411_1174));

/// A node of the simulated cluster.
pub struct Site {
    /// The name of the node, which is also its host name.
    pub name: String,
    pub disk: Arc<Disk>,
    /// Whether its data was ever damaged.
    pub may_have_damage: Cell<bool>,
    /// Whether the process has ended to be started again.
    pub must_restart: Cell<bool>,
    /// The time between two scrubs; none: there are none.
    pub scrub_interval: Cell<Option<Duration>>,
    /// The cluster that the first node creates.
    pub cluster: Cell<ClusterId>,
    /// Which backups are kept; none: all.
    pub backup_keep: Cell<Option<Retention>>,
    /// A moment that this node has just taken.
    pub moment: RefCell<Option<Moment>>,
    /// Tells the node how full its disk is.
    pub file_system: RefCell<Arc<dyn FileSystem>>,
    folder: PathBuf,
    first: bool,
    /// The maximum election timeout. After acknowledging a leader, replicas of this node vote for
    /// no other candidate for this time.
    election_timeout: Duration,
    /// The deviation of the clock from the correct time.
    shift_ms: Cell<i64>,
    clock: RefCell<WallClock>,
    node: RefCell<Weak<Node>>,
    runs: Arc<AtomicBool>,
    /// The store of the cluster's backups, if it has one.
    backup_store: Option<BackupStore>,
    bug: Option<Bug>,
}

/// Marks a node as running. It is dropped together with the tasks of the node.
struct RunningGuard(Arc<AtomicBool>);

impl Drop for RunningGuard {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

/// A machine without any known properties.
struct UnknownMachine;

impl Machine for UnknownMachine {
    fn host_name(&self) -> Option<String> {
        None
    }

    fn is_reachable(&self, _host: &str) -> bool {
        false
    }

    fn memory_limit(&self) -> Option<u64> {
        None
    }

    fn default_memory(&self) -> Option<u64> {
        None
    }
}

impl Site {
    /// Creates a node that has not run yet. The first node creates the cluster, and the others join
    /// it.
    pub fn new(
        number: usize,
        folder: PathBuf,
        election_timeout: Duration,
        backup_store: Option<BackupStore>,
        bug: Option<Bug>,
    ) -> Rc<Self> {
        Rc::new(Self {
            name: format!("node-{number}"),
            disk: Arc::new(Disk::new(bug)),
            may_have_damage: Cell::new(false),
            must_restart: Cell::new(false),
            scrub_interval: Cell::new(None),
            cluster: Cell::new(CLUSTER),
            backup_keep: Cell::new(None),
            moment: RefCell::default(),
            file_system: RefCell::new(Arc::new(RealFileSystem)),
            folder,
            first: number == 1,
            election_timeout,
            shift_ms: Cell::new(0),
            clock: RefCell::default(),
            node: RefCell::default(),
            runs: Arc::default(),
            backup_store,
            bug,
        })
    }

    /// The running node, if there is one.
    pub fn node(&self) -> Option<Arc<Node>> {
        self.node.borrow().upgrade().filter(|_| self.is_running())
    }

    /// Whether the process is running.
    pub fn is_running(&self) -> bool {
        self.runs.load(Ordering::Relaxed)
    }

    /// Sets the deviation of the clock from the correct time.
    pub fn shift_clock(&self, by_ms: i64) {
        self.shift_ms.set(by_ms);
        self.clock.borrow().shift(by_ms);
    }

    /// Runs the process until it crashes.
    pub async fn run(self: Rc<Self>) -> turmoil::Result {
        self.runs.store(true, Ordering::Relaxed);
        let running = RunningGuard(Arc::clone(&self.runs));
        tokio::spawn(async move {
            let _running = running;
            std::future::pending::<()>().await;
        });
        let listeners = Listeners {
            grpc: network::listen(GRPC_PORT).await?,
            peer: network::listen(PEER_PORT).await?,
            http: network::listen(HTTP_PORT).await?,
            redis: Some(network::listen(REDIS_PORT).await?),
            redis_cluster: None,
            text: Some(network::listen(TEXT_PORT).await?),
            admin_socket: None,
            redis_socket: None,
        };
        let now = turmoil::since_epoch().context("not called within a simulation")?;
        let clock = WallClock::simulated(now.as_millis() as u64);
        clock.shift(self.shift_ms.get());
        *self.clock.borrow_mut() = clock.clone();
        let began = clock::now() - self.bug.map_or(Duration::ZERO, Bug::assumed_uptime);
        let stores: Arc<dyn OpenStore> = match &self.backup_store {
            Some(store) => Arc::new(store.clone()),
            None => Arc::new(RealStores),
        };
        let environment = Environment {
            clock,
            storage: Arc::clone(&self.disk) as _,
            file_system: Arc::clone(&self.file_system.borrow()),
            stores,
            startup_settings: StartupSettings::default(),
            copy_check: None,
        };
        let node = Node::start(self.config()?, self.addresses(), began, environment).await?;
        *self.node.borrow_mut() = Arc::downgrade(&node);
        let servers = Servers::start(&node, listeners, &[], None).await?;
        tokio::select! {
            () = node.damage.restart.cancelled() => {}
            () = self.work(&node) => {}
        }
        servers.shut_down().await;
        self.must_restart.set(true);
        std::future::pending().await
    }

    /// What the process does besides serving. It never ends.
    async fn work(&self, node: &Arc<Node>) {
        if self.first {
            // After a crash, this either finishes the creation or finds the existing cluster.
            while node.init(Some(self.cluster.get())).await.is_err() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        // Only one moment at a time can be taken, and backups take their own.
        if self.first && self.backup_store.is_none() && Bug::has_moments(self.bug) {
            self.take_moments().await;
        }
        std::future::pending::<()>().await;
    }

    /// Takes moments until the process crashes.
    async fn take_moments(&self) {
        loop {
            tokio::time::sleep(Duration::from_millis(random::between(1_000, 8_000))).await;
            if let Some(member) = self.node().and_then(|node| node.member().ok()) {
                let nodes: Vec<_> = member.router.map().map().nodes.keys().copied().collect();
                let moment = Moment::take(&member.node_calls, &nodes, self.bug).await;
                self.moment.replace(Some(moment));
            }
        }
    }

    fn addresses(&self) -> Addresses {
        let at = |port| format!("{}:{port}", self.name);
        Addresses { grpc: at(GRPC_PORT), peer: at(PEER_PORT), ..Addresses::default() }
    }

    fn config(&self) -> anyhow::Result<NodeConfig> {
        let settings = Settings {
            data: Some(self.folder.clone()),
            name: Some(self.name.clone()),
            join: Some(if self.first { Vec::new() } else { vec![Address::new("node-1", GRPC_PORT)?] }),
            min_free_disk_percent: Some(0),
            ..Settings::default()
        };
        let mut config = config::validate(settings, &UnknownMachine).context("invalid settings of a node")?;
        config.raft_log_buffer_bytes = LOG_BUFFER_BYTES;
        config.scrub_interval = self.scrub_interval.get();
        if self.backup_store.is_some() {
            config.backup_store = Some("s3://simulation".parse()?);
            config.backup_name = Some(BACKUP_NAME.to_owned());
            config.backup_keep = self.backup_keep.get();
        }
        config.election_timeout_max = self.election_timeout;
        config.hibernate_after = HIBERNATION_DELAY.max(self.election_timeout * 2);
        if self.first && self.bug == Some(Bug::LeaseTooLong) {
            config.election_timeout_max = Duration::from_secs(5);
        }
        Ok(config)
    }
}
