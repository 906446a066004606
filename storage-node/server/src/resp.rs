//! The Redis protocol.
//!
//! ```text
//!   bytes ─▶ parse ─▶ session ─┬─ commands on keys are collected in one batch ─▶ router ─▶ leaders run them
//!                              └─ connection and whole-table commands run one at a time
//! ```
//!
//! There are two listeners. One serves every key on every node. The other is for Redis Cluster
//! clients: it redirects them to the node that leads a key's partition.
//! Start reading in [`session`]. [`command_table`] lists the commands of the connection, and the crate `commands` has
//! those on keys.

use std::sync::Arc;
use std::time::Duration;

use instance::Node;
use parking_lot::Mutex;
use proto::v1::Failure;
use router::watch::shared::SharedWatches;
use runtime::observability::Protocol;
use runtime::seams::clock;
use runtime::security::access::Action;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::clients::Clients;
use self::key_counts::KeyCounts;
use self::random_keys::RandomKeys;
use self::tracking::TrackedTable;
use crate::Operations;
use crate::connections::{Connections, Listener, reject_with, serve};

mod clients;
mod cluster;
mod command_batch;
mod command_recorder;
mod command_statistics;
pub(crate) mod command_table;
mod config;
mod connection;
mod cursors;
mod databases;
pub(crate) mod errors;
mod info;
mod key_counts;
mod random_keys;
mod reply_writer;
mod retry;
mod script_commands;
mod server_commands;
mod session;
mod slow_log;
mod subscriptions;
mod table_commands;
mod tracking;

pub mod parse;

/// The initially selected table. In cluster mode, the only one.
pub(crate) const DEFAULT_TABLE: &str = "default";
/// The user for clients that send only a password. Anonymous clients are shown with this name too.
const DEFAULT_USER: &str = "default";
/// The Redis version that the commands are compatible with.
const REDIS_VERSION: &str = "7.0.15";
/// The log names at most one connection in this time that a failure has closed.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(1);
const MAX_CLIENTS_REACHED: &[u8] = b"-ERR max number of clients reached\r\n";

/// State that all Redis listeners of a node share.
#[derive(Clone)]
pub(crate) struct Shared {
    connections: Arc<Connections>,
    clients: Arc<Clients>,
    random_keys: Arc<RandomKeys>,
    key_counts: Arc<KeyCounts>,
    tracked_tables: Arc<SharedWatches<TrackedTable>>,
    failure_logged_at: Arc<Mutex<Option<Instant>>>,
}

impl Shared {
    /// Creates the state. Other protocols may count their connections in `connections` too.
    pub(crate) fn new(connections: Arc<Connections>) -> Self {
        Self {
            connections,
            clients: Arc::default(),
            random_keys: Arc::default(),
            key_counts: Arc::default(),
            tracked_tables: Arc::default(),
            failure_logged_at: Arc::default(),
        }
    }

    fn may_log_failure(&self) -> bool {
        let mut logged_at = self.failure_logged_at.lock();
        let is_due = logged_at.is_none_or(|at| at.elapsed() >= FAILURE_LOG_INTERVAL);
        if is_due {
            *logged_at = Some(clock::now());
        }
        is_due
    }
}

/// The server for one Redis listener.
#[derive(Clone)]
pub(crate) struct RespServer {
    operations: Operations,
    shared: Shared,
    /// The listen address, as INFO, CONFIG GET and CLIENT LIST report it.
    listen_address: String,
}

impl RespServer {
    /// Creates a server that serves every key, or redirects clients for `Protocol::RedisCluster`.
    pub(crate) fn new(node: Arc<Node>, protocol: Protocol, shared: Shared, listen_address: String) -> Self {
        shared.clients.share_through(&node);
        Self { operations: Operations::new(node, protocol), shared, listen_address }
    }

    /// Whether clients are redirected to the node that leads a key's partition.
    fn redirects(&self) -> bool {
        self.operations.protocol() == Protocol::RedisCluster
    }

    /// Whether the caller has a right. This refuses no command, so the audit log gets no line.
    fn permits(&self, action: Action<'_>) -> bool {
        self.operations.node().access.policy().check(self.operations.caller(), action).is_ok()
    }

    /// Fails unless the caller has a right.
    fn require(&self, action: Action<'_>) -> Result<(), Failure> {
        self.operations.node().access.check(self.operations.protocol(), self.operations.caller(), action)
    }

    /// Serves connections until `stop` is cancelled.
    pub(crate) async fn serve(self, listener: Listener, stop: CancellationToken) {
        let protocol = self.operations.protocol();
        let connections = Arc::clone(&self.shared.connections);
        let handle = move |stream, permit, stop| connection::serve(self.clone(), stream, permit, stop);
        serve(listener, protocol, connections, reject_with(MAX_CLIENTS_REACHED), stop, handle).await;
    }
}
