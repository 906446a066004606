//! Two nodes with all protocols and real databases, on the thread of the test.
//!
//! Each node has the only replica of one partition. So each use has a local and a remote partition.

use std::cell::Cell;
use std::io;
use std::ops::Sub;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use instance::databases::{Databases, RocksDatabases, Storage};
use instance::{Environment, Node, ReceivedCall};
use proto::v1::grant::Right;
use proto::v1::history_settings::Keep;
use proto::v1::{
    Addresses, AlterTableRequest, BeginWatch, CreateTableRequest, Grant, HistorySettings, IndexSettings,
    IndexType, TableOptions,
};
use raft_log::error::LogError;
use raft_log::rocks::RocksEngine;
use raft_log::{Log, LogOptions};
use router::watch::Watch;
use runtime::config::{self, Settings, ThisMachine};
use runtime::observability::Protocol;
use runtime::seams::clock::{self, WallClock};
use runtime::seams::simulation;
use state_machine::engine::{PinnedState, StateResult};
use state_machine::keys;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::runtime::{Builder, Runtime};

use super::connection::{Connection, Reading};
use super::network;
use super::uses::Use;
use super::writes::{self, OWN, RedisPipeline};
use crate::Operations;
use crate::node_for_tests::{self, TIMEOUT};
use crate::resp::DEFAULT_TABLE;
use crate::servers::{Listeners, Servers};

pub(crate) const NODES: usize = 2;
pub(crate) const PARTITIONS: usize = 2;
/// The user may do everything with this table. In `default`, it has only the keys with the prefix [`OWN`].
pub(crate) const OWN_TABLE: &str = "orders";
pub(crate) const INDEX: &str = "names";
const OWN_TABLE_PARTITIONS: u32 = 8;
const MEMORY_BYTES: usize = 512 << 20;
/// Longer than the timers that release memory, and shorter than those that close a stalled connection.
const QUIET_TIME: Duration = Duration::from_secs(3);
const START_DATE_MS: u64 = 1_800_000_000_000;
const MIN_QUOTA_BYTES: u64 = 1 << 20;
/// RocksDB allocates these parts in C++, where the test cannot count them.
const PARTS_OF_ROCKSDB: [&str; 2] = ["block_cache", "write_buffers"];

thread_local! {
    static POLL_START: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static LONGEST_POLL: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

pub(crate) struct Cluster {
    nodes: Vec<Arc<Node>>,
    servers: Vec<Servers>,
    runtime: Runtime,
    /// The bytes that were allocated and not freed in [`Self::run`].
    heap: Cell<i64>,
    folder: TempDir,
}

/// The memory of all nodes, or its change.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Memory {
    pub heap: i64,
    pub gauges: i64,
}

/// The databases of a real node, but the log has no thread of its own.
struct SingleThreadedStorage;

impl Cluster {
    pub(crate) fn start() -> Self {
        simulation::begin(1, network::NETWORK);
        let runtime = Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .on_before_task_poll(|_| POLL_START.set(simulation::worker_time()))
            .on_after_task_poll(|_| {
                LONGEST_POLL
                    .set(LONGEST_POLL.get().max(simulation::worker_time().saturating_sub(POLL_START.get())));
            })
            .build()
            .unwrap();
        let folder = TempDir::new().unwrap();
        let mut cluster =
            Self { nodes: Vec::new(), servers: Vec::new(), runtime, heap: Cell::new(0), folder };
        for number in 0..NODES {
            let (node, servers) = cluster.run(start_node(number, cluster.folder.path()));
            cluster.nodes.push(node);
            cluster.servers.push(servers);
            cluster.wait_until_quiet();
        }
        cluster.create_table(DEFAULT_TABLE, PARTITIONS as u32);
        cluster.create_table(OWN_TABLE, OWN_TABLE_PARTITIONS);
        let grant = |table: &str, prefix: &'static str, rights: &[Right]| Grant {
            table: table.to_owned(),
            prefix: prefix.into(),
            rights: rights.iter().map(|right| (*right).into()).collect(),
        };
        let grants = vec![
            grant(DEFAULT_TABLE, OWN, &[Right::Read, Right::Write]),
            grant(OWN_TABLE, "", &[Right::Admin]),
        ];
        cluster.run(node_for_tests::add_user_with_grants(&cluster.nodes[0], grants));
        cluster.wait_until_quiet();
        cluster
    }

    /// Runs the cluster until the work is done, and counts the allocations meanwhile.
    pub(crate) fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let mut output = None;
        let allocations =
            allocation_counter::measure(|| output = Some(self.runtime.block_on(Box::pin(work))));
        self.heap.set(self.heap.get() + allocations.bytes_current);
        assert_eq!(simulation::take_stops(), [""; 0], "a node has stopped");
        output.unwrap()
    }

    pub(crate) fn sleep(&self, time: Duration) {
        self.run(async { tokio::time::sleep(time).await });
    }

    pub(crate) fn wait_until_quiet(&self) {
        self.sleep(QUIET_TIME);
    }

    pub(crate) fn open(&self, node: usize, usage: &Use, reading: Reading) -> Connection {
        self.run(async { Connection::open(node, &usage.request, reading) })
    }

    /// Sends the commands of another user. All must succeed.
    pub(crate) fn write(&self, pipeline: &RedisPipeline) {
        assert_eq!(self.try_write(pipeline), None);
    }

    /// The same, but returns the first error.
    pub(crate) fn try_write(&self, pipeline: &RedisPipeline) -> Option<String> {
        self.run(async {
            let (mut from, mut to) = tokio::io::split(network::connect(&address(0, Protocol::Redis)));
            let mut replies = String::new();
            let sending = async {
                to.write_all(&pipeline.0).await?;
                to.write_all(b"QUIT\r\n").await
            };
            tokio::try_join!(sending, from.read_to_string(&mut replies)).unwrap();
            assert!(replies.ends_with("+OK\r\n"), "the connection was closed: {replies}");
            replies.lines().find(|line| line.starts_with('-')).map(str::to_owned)
        })
    }

    /// Gives `default` a quota below its size, and waits until writes are rejected.
    pub(crate) fn exceed_quota(&self) {
        // The default history would be trimmed to the quota, and hide what is stored.
        let history = HistorySettings {
            keep: Keep::Bounded.into(),
            keep_ms: 24 * 3_600_000,
            keep_bytes: 1 << 30,
            ..HistorySettings::default()
        };
        let options = TableOptions {
            max_bytes: Some(MIN_QUOTA_BYTES),
            history: Some(history),
            ..TableOptions::default()
        };
        self.admin(AlterTableRequest {
            name: DEFAULT_TABLE.to_owned(),
            options: Some(options),
            ..AlterTableRequest::default()
        });
        let write = writes::small(OWN);
        let is_rejected = |_| {
            self.wait_until_quiet();
            self.try_write(&write).is_some_and(|error| error.starts_with("-OOM"))
        };
        assert!((0..100).any(is_rejected), "the quota has no effect");
    }

    /// The resume token of this moment, for `default`.
    pub(crate) fn token(&self) -> Bytes {
        let begin = BeginWatch { table: DEFAULT_TABLE.to_owned(), progress_ms: 1, ..BeginWatch::default() };
        let operations = self.operations();
        let router = &operations.member().unwrap().router;
        self.run(async {
            let mut watch = Watch::begin(router, &operations.context(TIMEOUT), begin).await.unwrap();
            watch.next().await.unwrap().token
        })
    }

    pub(crate) fn memory(&self) -> Memory {
        let is_counted = |labels: &str| !PARTS_OF_ROCKSDB.iter().any(|part| labels.contains(part));
        Memory { heap: self.heap.get(), gauges: self.sum("trilith_memory_used_bytes", is_counted) as i64 }
    }

    /// The open snapshots of the state databases.
    pub(crate) fn snapshots(&self) -> u64 {
        self.sum("trilith_state_snapshots", |_| true)
    }

    /// Each holder of read snapshots has at most one for each partition of its table.
    pub(crate) fn snapshots_without_gauge(&self) -> u64 {
        let holders = self.sum("trilith_snapshots_held", |_| true);
        self.snapshots().saturating_sub(holders * u64::from(OWN_TABLE_PARTITIONS))
    }

    /// The size of all keys and values in the state databases.
    pub(crate) fn stored_bytes(&self) -> usize {
        let mut bytes = 0;
        for node in &self.nodes {
            let state = node.member().unwrap().router.groups().engine().pin();
            let mut records = state.iterate(&keys::all(), false).unwrap();
            while let Some((key, value)) = records.current() {
                bytes += key.len() + value.len();
                records.advance().unwrap();
            }
        }
        bytes
    }

    /// The most processor time of one poll since the last call.
    pub(crate) fn take_longest_poll(&self) -> Duration {
        self.wait_until_quiet();
        LONGEST_POLL.take()
    }

    fn sum(&self, gauge: &str, is_selected: impl Fn(&str) -> bool) -> u64 {
        let texts: Vec<_> = self.nodes.iter().map(|node| node.metrics.registry().text()).collect();
        let series = texts.iter().flat_map(|text| text.lines()).filter_map(|line| line.strip_prefix(gauge));
        let values: Vec<u64> = series
            .filter_map(|rest| rest.rsplit_once(' '))
            .filter(|(labels, _)| is_selected(labels))
            .map(|(_, value)| value.parse().unwrap())
            .collect();
        assert!(!values.is_empty(), "there is no gauge {gauge}");
        values.iter().sum()
    }

    fn create_table(&self, name: &str, partitions: u32) {
        let index = IndexSettings {
            name: INDEX.to_owned(),
            path: "$.name".to_owned(),
            r#type: IndexType::String.into(),
            ..IndexSettings::default()
        };
        self.admin(CreateTableRequest {
            name: name.to_owned(),
            partitions,
            max_partitions: partitions,
            replicas: 1,
            indexes: vec![index],
            wait: true,
            ..CreateTableRequest::default()
        });
    }

    fn admin(&self, call: impl ReceivedCall) {
        let operations = self.operations();
        self.run(async { drop(operations.admin(&operations.context(TIMEOUT), call).await.unwrap()) });
    }

    fn operations(&self) -> Operations {
        Operations::new(Arc::clone(&self.nodes[0]), Protocol::Grpc)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for (node, servers) in self.nodes.iter().zip(self.servers.drain(..)) {
            self.runtime.block_on(servers.shut_down());
            self.runtime.block_on(node.stop());
        }
    }
}

impl Sub for Memory {
    type Output = Self;

    fn sub(self, before: Self) -> Self {
        Self { heap: self.heap - before.heap, gauges: self.gauges - before.gauges }
    }
}

pub(crate) fn address(node: usize, protocol: Protocol) -> String {
    format!("{}-{node}:1", protocol.label())
}

async fn start_node(number: usize, folder: &Path) -> (Arc<Node>, Servers) {
    let name = format!("node-{number}");
    let settings = Settings {
        data: Some(folder.join(&name)),
        name: Some(name),
        memory: Some(Some(MEMORY_BYTES)),
        min_free_disk_percent: Some(0),
        ..Settings::default()
    };
    let config = config::validate(settings, &ThisMachine).unwrap();
    let peer = format!("peer-{number}:1");
    let addresses =
        Addresses { grpc: address(number, Protocol::Grpc), peer: peer.clone(), ..Addresses::default() };
    let environment = Environment {
        clock: WallClock::simulated(START_DATE_MS),
        storage: Arc::new(SingleThreadedStorage),
        ..Environment::default()
    };
    let node = Node::start(config, addresses, clock::now(), environment).await.unwrap();
    let listen = |protocol| network::listen(address(number, protocol));
    let listeners = Listeners {
        grpc: listen(Protocol::Grpc),
        peer: network::listen(peer),
        http: listen(Protocol::Http),
        redis: Some(listen(Protocol::Redis)),
        redis_cluster: None,
        text: Some(listen(Protocol::Text)),
        admin_socket: None,
        redis_socket: None,
    };
    let servers = Servers::start(&node, listeners, &[], None).await.unwrap();
    if number == 0 {
        node.init(None).await.unwrap();
    } else {
        node.join(&address(0, Protocol::Grpc), TIMEOUT).await.unwrap();
    }
    (node, servers)
}

impl Storage for SingleThreadedStorage {
    fn open_log(&self, node: &Node, _must_exist: bool) -> Result<Arc<Log>, LogError> {
        // The cache would keep the entries that a use holds, and so hide them.
        let options = LogOptions::of(node.config.raft_log_buffer_bytes, 0);
        let engine = RocksEngine::open(&node.folder.log(), options.buffer_bytes, None)?;
        Log::simulated(Arc::new(engine), &options, Box::new(|| Duration::ZERO))
    }

    fn open_state(&self, node: &Node, log: Arc<Log>) -> StateResult<Databases> {
        RocksDatabases.open_state(node, log)
    }

    fn set_log_aside(&self, node: &Node, to: &Path) -> io::Result<()> {
        RocksDatabases.set_log_aside(node, to)
    }

    fn set_state_aside(&self, node: &Node, to: &Path) -> io::Result<()> {
        RocksDatabases.set_state_aside(node, to)
    }

    fn open_quarantined_state(&self, node: &Node, folder: &Path) -> StateResult<Arc<dyn PinnedState>> {
        RocksDatabases.open_quarantined_state(node, folder)
    }
}
