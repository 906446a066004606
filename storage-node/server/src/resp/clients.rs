//! The registry of Redis connections, for the CLIENT command.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use storage_node::seams::clock;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The open connections of all Redis listeners.
#[derive(Debug, Default)]
pub struct Clients {
    all: Mutex<BTreeMap<u64, Arc<Client>>>,
    /// The number of commands received since the node started.
    pub commands: AtomicU64,
}

/// One connection.
#[derive(Debug)]
pub struct Client {
    /// The connection id.
    pub id: u64,
    /// The client's address.
    pub peer_address: String,
    /// The listen address.
    pub local_address: String,
    connected_at: Instant,
    /// Closes the connection when cancelled.
    pub kill: CancellationToken,
    /// The state that changes while the connection is open.
    pub state: Mutex<ClientState>,
}

/// The changing state of a connection.
#[derive(Debug, Clone)]
pub struct ClientState {
    /// The name set by CLIENT SETNAME or HELLO.
    pub name: String,
    /// The client library, as reported by the client.
    pub library: String,
    pub library_version: String,
    /// The selected table.
    pub table: String,
    /// The last command.
    pub command: &'static str,
    /// When the last command arrived.
    pub last_command_at: Instant,
    /// The number of queued commands; `None` outside of MULTI.
    pub queued: Option<usize>,
    /// The number of watched keys.
    pub watched: usize,
    /// The numbers of subscribed channels and patterns.
    pub subscriptions: (usize, usize),
    /// The protocol version: 2 or 3.
    pub version: u8,
}

/// A registered connection. It is removed from the registry on drop.
#[derive(Debug)]
pub struct Registration {
    clients: Arc<Clients>,
    /// The connection.
    pub client: Arc<Client>,
}

impl Clients {
    /// Registers a connection.
    pub fn register(
        self: &Arc<Self>,
        id: u64,
        peer_address: String,
        local_address: String,
        table: &str,
    ) -> Registration {
        let state = ClientState {
            name: String::new(),
            library: String::new(),
            library_version: String::new(),
            table: table.to_owned(),
            command: "NULL",
            last_command_at: clock::now(),
            queued: None,
            watched: 0,
            subscriptions: (0, 0),
            version: 2,
        };
        let client = Arc::new(Client {
            id,
            peer_address,
            local_address,
            connected_at: clock::now(),
            kill: CancellationToken::new(),
            state: Mutex::new(state),
        });
        self.all.lock().insert(id, Arc::clone(&client));
        Registration { clients: Arc::clone(self), client }
    }

    /// All connections, oldest first.
    pub fn all(&self) -> Vec<Arc<Client>> {
        self.all.lock().values().cloned().collect()
    }

    /// The number of open connections.
    pub fn count(&self) -> usize {
        self.all.lock().len()
    }

    /// Adds to the number of received commands.
    pub fn count_commands(&self, more: u64) {
        self.commands.fetch_add(more, Ordering::Relaxed);
    }
}

impl Client {
    /// The line for CLIENT LIST.
    pub fn line(&self) -> String {
        let state = self.state.lock().clone();
        let seconds = |since: Duration| since.as_secs();
        let (channels, patterns) = state.subscriptions;
        let multi = state.queued.map_or(-1, |queued| i64::try_from(queued).unwrap_or(i64::MAX));
        format!(
            "id={} addr={} laddr={} fd=-1 name={} age={} idle={} flags={} db={} sub={channels} psub={patterns} ssub=0 multi={multi} \
             watch={} qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem=0 tot-mem=0 events=r cmd={} user=default \
             redir=-1 resp={} lib-name={} lib-ver={}\n",
            self.id,
            self.peer_address,
            self.local_address,
            state.name,
            seconds(self.connected_at.elapsed()),
            seconds(state.last_command_at.elapsed()),
            if state.queued.is_some() { "x" } else { "N" },
            if state.table == super::DEFAULT_TABLE { "0" } else { state.table.as_str() },
            state.watched,
            state.command,
            state.version,
            state.library,
            state.library_version,
        )
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.clients.all.lock().remove(&self.client.id);
    }
}
