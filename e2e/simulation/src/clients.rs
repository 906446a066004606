//! The clients of a simulated cluster, all on one host. They write, read and reconfigure the
//! cluster.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::history::{History, Outcome, Write};
use e2e::index_model::WriterOptions;
use e2e::limit::until;
use e2e::model_workload::ModelWorkload;
use e2e::reshape;
use e2e::serializability::SerializabilityCheck;
use e2e::workload::{ClientBug, Load};
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, TryStreamExt as _};
use proto::v1::{
    CreateTableRequest, DrainNodeRequest, HistorySettings, ListNodesRequest, TableOptions,
    TransferLeadersRequest, UndrainNodeRequest,
};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use trilith_client::{Admin, Client, Options, PutOptions, Table};

use self::backups::BackupWorkload;
use self::queue::{Queue, Traffic};
use self::shared_keys::SharedKeys;
use self::stage::Stage;
use crate::bugs::Bug;
use crate::faults::ScheduledFault;
use crate::network;
use crate::site::GRPC_PORT;
use crate::trace::Trace;
use crate::workload::Workload;

mod availability;
mod backups;
mod counter;
mod expiry;
mod hot_table;
mod pipelines;
mod protocols;
mod queue;
mod shared_keys;
mod stage;
mod stream_reader;
pub mod transfers;

const DEFAULT_TABLE: &str = "default";
const HISTORY_TABLE: &str = "things";
const INDEX_TABLE: &str = "people";
const KEYS: u32 = 30;
const ACCOUNT_WORKLOADS: usize = 2;
const MAX_PARTITIONS: u32 = 6;
/// How long a cluster may take to form, and to recover once there are no more faults.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// The clients and their observations.
pub struct Clients {
    pub workload: Workload,
    /// The number of nodes.
    pub nodes: usize,
    /// The injected bug, which may be one of the clients.
    pub bug: Option<Bug>,
    /// The seed of all random choices.
    pub seed: u64,
    /// The duration of the workload.
    pub duration: Duration,
    /// The pause of each client between two operations.
    pub pause: Duration,
    /// Whether the cluster has a backup store.
    pub has_backups: bool,
    /// The faults by their start. Only checks may use them.
    pub faults: Vec<ScheduledFault>,
    /// Whether the faults end with a long outage.
    pub has_long_outage: bool,
    /// The trace of the run.
    pub trace: Rc<Trace>,
    /// Whether the workload has started. Until then, the cluster is being formed.
    pub has_started: Cell<bool>,
    /// The operations and their results.
    pub history: RefCell<Arc<History>>,
}

impl Clients {
    /// Waits for the cluster, runs a workload, and checks the data at the end.
    pub async fn run(self: Rc<Self>) -> turmoil::Result {
        let client = connect(self.nodes)?;
        wait_for_nodes(&client.admin(), self.nodes).await?;
        match self.workload {
            Workload::History => Box::pin(self.run_history_workload(&client)).await?,
            Workload::Indexes => self.run_index_workload(&client).await?,
            Workload::Protocols => Box::pin(self.run_protocol_workload(&client)).await?,
        }
        Ok(())
    }

    /// Creates a client that connects to a single node.
    pub fn connect_to(node: usize) -> Result<Client, trilith_client::Error> {
        let options =
            Options { connect: Some(network::connect_lazily), watch_map: false, ..Options::default() };
        Client::connect_lazy(vec![format!("node-{node}:{GRPC_PORT}")], options)
    }

    /// Runs a workload on a table with indexes and watches, and compares them with a model.
    async fn run_index_workload(&self, client: &Client) -> anyhow::Result<()> {
        let random = |of: u64| StdRng::seed_from_u64(self.seed.wrapping_add(of));
        let manner = WriterOptions { max_clock_skew: expiry::EXPIRY_TOLERANCE, pause: self.pause };
        let people = ModelWorkload::start(client, INDEX_TABLE, manner, random).await?;
        self.start("clients with indexes and watches start");
        self.for_duration(self.run_admin_changes(&client.admin(), INDEX_TABLE)).await?;
        let writes = people.write_count.load(Ordering::Relaxed);
        let items = people.finish().await?.len();
        self.trace.log(format_args!("indexes and watches agree on {items} items after {writes} writes"));
        Ok(())
    }

    /// Runs a workload of concurrent reads and writes, and records its history.
    async fn run_history_workload(&self, client: &Client) -> anyhow::Result<()> {
        let admin = client.admin();
        create_table(&admin, HISTORY_TABLE, 2, self.has_backups).await?;
        let history = Arc::new(History::default());
        *self.history.borrow_mut() = Arc::clone(&history);
        self.start("clients start");
        let bug = self.bug.and_then(Bug::client_bug);
        // With a short deadline, more writes have an unknown outcome.
        let deadline =
            Duration::from_millis(if bug == Some(ClientBug::RepeatsUnknownWrites) { 250 } else { 4_000 });
        let table = HISTORY_TABLE.to_owned();
        let keys = KEYS;
        let seed = self.seed;
        let writing = Load { table, keys, writers: 4, readers: 0, deadline, seed, bug };
        let reading = Load { writers: 0, readers: 2, seed: seed.wrapping_add(100), ..writing.clone() };
        // Writes each key about once, so that no later write hides a change that a backup lacks.
        let writers = u32::from(self.has_backups);
        let adding = Load { writers, keys: u32::MAX, seed: seed.wrapping_add(300), ..writing.clone() };
        // One client uses the partition map, the other one a single node that forwards requests.
        let ways = [client.clone(), Self::connect_to(self.seed as usize % self.nodes + 1)?];
        let tables = ways.each_ref().map(|client| client.table(HISTORY_TABLE).with_deadline(deadline));
        let ledgers = SerializabilityCheck::start(
            &tables,
            ACCOUNT_WORKLOADS,
            self.pause * 2,
            self.seed.wrapping_add(200),
        );
        let writing = writing.start_with(&ways, Arc::clone(&history), self.pause);
        let adding = adding.start_with(&ways, Arc::clone(&history), self.pause);
        // Readers have clients of their own, so that they do not learn of new leaders from the
        // writers. A client with a single node keeps using it even if that node is isolated.
        let ways = [connect(self.nodes)?, Self::connect_to(1)?];
        let reading = reading.start_with(&ways, Arc::clone(&history), self.pause);
        let brief = client.table(HISTORY_TABLE).with_deadline(Duration::from_secs(4));
        let endings = expiry::check_expiry(brief, StdRng::seed_from_u64(self.seed.wrapping_add(1)));
        let backups = BackupWorkload::new(HISTORY_TABLE, &history);
        let transfers = async {
            let table = client.table(HISTORY_TABLE).with_deadline(deadline);
            if self.has_backups {
                let random = StdRng::seed_from_u64(self.seed.wrapping_add(2));
                let backups = Box::pin(backups.run(&admin, random));
                futures::future::join(transfers::transfer(table, self.pause), backups).await;
            } else if Bug::has_moments(self.bug) {
                transfers::transfer(table, self.pause).await;
            }
            anyhow::Ok(())
        };
        let stage = Stage::new(self);
        let shared = SharedKeys::new(&stage, HISTORY_TABLE, &history);
        let queue = Queue::new(&stage, HISTORY_TABLE, Traffic::Bursts);
        let mut clients = vec![
            self.for_duration(self.run_admin_changes(&admin, HISTORY_TABLE)).boxed_local(),
            self.for_duration(endings).boxed_local(),
            self.for_duration(transfers).boxed_local(),
            availability::check(&stage).boxed_local(),
        ];
        let has_redis = Bug::has_redis(self.bug);
        if has_redis {
            clients.extend(tables.iter().map(|native| shared.run_redis(native).map(Ok).boxed_local()));
            clients.push(shared.run_rest().map(Ok).boxed_local());
            clients.push(queue.run().map(Ok).boxed_local());
        }
        run_all(clients).await?;
        let mut errors = 0;
        for load in [writing, reading, adding] {
            errors += load.finish().await?.1.len();
        }
        self.trace.log(format_args!("clients have ended: {:?}, {errors} errors", history.counts()));
        let table = client.table(HISTORY_TABLE).with_deadline(RECOVERY_TIMEOUT);
        let transactions = ledgers.finish(&table).await?;
        self.trace.log(format_args!("{transactions} transactions are serializable"));
        check_keys(&table, &history).await?;
        if has_redis {
            queue.check().await?;
        }
        if self.has_backups {
            let restored = Box::pin(backups.restore(client)).await?;
            for table in restored.iter().filter(|_| has_redis) {
                queue.check_restored(table).await?;
            }
            self.trace.log(format_args!("{} states were restored", restored.len()));
        }
        stage.check_replies()
    }

    /// Interrupts a client at the end of the workload.
    async fn for_duration(&self, client: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
        tokio::time::timeout(self.duration, client).await.unwrap_or(Ok(()))
    }

    /// Marks the start of the workload, and so of the faults.
    fn start(&self, what: &str) {
        self.has_started.set(true);
        self.trace.log(what);
    }

    /// Requests random administrative changes one after the other. They are allowed to fail.
    async fn run_admin_changes(&self, admin: &Admin, table: &str) -> anyhow::Result<()> {
        let mut random = StdRng::seed_from_u64(self.seed);
        loop {
            tokio::time::sleep(Duration::from_millis(random.random_range(500..5_000))).await;
            let node = format!("node-{}", random.random_range(1..=self.nodes));
            let (change, result) = match random.random_range(0..5) {
                0 | 1 => {
                    let partitions = random.random_range(1..=MAX_PARTITIONS);
                    let changed = reshape::set_partition_count(admin, table, partitions).await;
                    (format!("change the number of partitions to {partitions}"), changed)
                }
                2 => match reshape::start_random_move(admin, &mut random).await {
                    Ok(change) => (change, Ok(())),
                    Err(error) => ("move a replica or leader".to_owned(), Err(error)),
                },
                3 if self.nodes > 3 => {
                    let drained = admin.drain_node(DrainNodeRequest { node: node.clone() }).await;
                    tokio::time::sleep(Duration::from_millis(random.random_range(100..4_000))).await;
                    let undrained = admin.undrain_node(UndrainNodeRequest { node: node.clone() }).await;
                    (
                        format!("drain {node} temporarily"),
                        drained.and(undrained).map(|_| ()).map_err(Into::into),
                    )
                }
                _ => {
                    let moved = admin.transfer_leaders(TransferLeadersRequest { node: node.clone() }).await;
                    (format!("move all leaders off {node}"), moved.map(|_| ()).map_err(Into::into))
                }
            };
            let outcome = result.err().map_or_else(|| "done".to_owned(), |error| error.to_string());
            self.trace.log(format_args!("admin: {change}: {outcome}"));
        }
    }
}

/// Creates a client of all nodes.
pub fn connect(nodes: usize) -> Result<Client, trilith_client::Error> {
    let options = Options { connect: Some(network::connect_lazily), ..Options::default() };
    let nodes = (1..=nodes).map(|node| format!("node-{node}:{GRPC_PORT}"));
    Client::connect_lazy(nodes.collect(), options)
}

/// Waits until the cluster has formed.
pub async fn wait_for_nodes(admin: &Admin, nodes: usize) -> anyhow::Result<()> {
    until("all nodes have joined", RECOVERY_TIMEOUT, async || {
        let joined = admin.list_nodes(ListNodesRequest::default()).await?.nodes.len();
        ensure!(joined == nodes, "{joined} of {nodes} nodes have joined");
        Ok(())
    })
    .await
}

/// The correct date.
pub fn now_ms() -> u64 {
    turmoil::since_epoch().expect("clients run in a simulation").as_millis() as u64
}

pub async fn create_table(admin: &Admin, name: &str, partitions: u32, backup: bool) -> anyhow::Result<()> {
    let history = backup.then(|| HistorySettings { backup, ..HistorySettings::default() });
    let table = CreateTableRequest {
        name: name.to_owned(),
        partitions,
        replicas: 3,
        wait: true,
        options: Some(TableOptions { history, ..TableOptions::default() }),
        ..CreateTableRequest::default()
    };
    admin.clone().with_deadline(RECOVERY_TIMEOUT).create_table(table).await?;
    Ok(())
}

/// Runs clients until all have ended, or one has found an error.
async fn run_all(clients: Vec<LocalBoxFuture<'_, anyhow::Result<()>>>) -> anyhow::Result<()> {
    clients.into_iter().collect::<FuturesUnordered<_>>().try_collect().await
}

async fn check_keys(table: &Table, history: &History) -> anyhow::Result<()> {
    let keys = (0..KEYS).map(|key| check_key(table, history, format!("key-{key:04}")));
    futures::future::try_join_all(keys).await.map(drop)
}

/// Checks that a key can be read and written after the faults, and then has the new value.
async fn check_key(table: &Table, history: &History, key: String) -> anyhow::Result<()> {
    let read = async || {
        let started = history.now();
        let item = table.get(key.clone()).await.context("a key cannot be read after the faults")?;
        let item = item.map(|item| (String::from_utf8_lossy(&item.value).into_owned(), item.version));
        history.record_read(&key, started, item);
        anyhow::Ok(())
    };
    read().await?;
    let value = format!("{key} at the end");
    let ticket = history.begin_write(&key, Write::Put(value.clone(), None));
    let put = table.put(key.clone(), value, PutOptions::default()).await;
    let put = put.context("a key cannot be written after the faults")?;
    history.end_write(&ticket, Outcome::Acknowledged(Some(put.version)));
    read().await
}
