//! The registry of Redis connections, for the CLIENT command.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use instance::Node;
use internal::{ListClientsRequest, ListClientsResponse};
use parking_lot::Mutex;
use redis_commands::arguments::{is, parse_integer, quoted};
use redis_commands::reply::Reply;
use router::ClientPresence;
use runtime::seams::{clock, random};
use runtime::security::access::Action;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::RespServer;
use super::errors::CommandError;
use super::subscriptions::queue::{MessageQueue, Push};
use super::tracking::Invalidation;

/// CLIENT LIST omits the newest connections of a node once its lines have this size.
const MAX_LIST_BYTES: usize = 4 << 20;
/// The most ids in the filter of CLIENT LIST.
const MAX_LISTED_IDS: usize = 1_000;

/// The open connections of all Redis listeners.
#[derive(Debug)]
pub(crate) struct Clients {
    /// It is random, so that an id from CLIENT LIST is very unlikely to name a connection of another node
    /// too.
    first_id: u64,
    all: Mutex<BTreeMap<u64, Arc<Client>>>,
}

/// One connection.
#[derive(Debug)]
pub(crate) struct Client {
    /// The connection id.
    pub id: u64,
    /// The client's address and name.
    pub presence: ClientPresence,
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
pub(crate) struct ClientState {
    /// The authenticated user. Empty: there is none.
    pub user: String,
    /// The client library, as reported by the client.
    pub library: String,
    pub library_version: String,
    /// The selected table.
    pub table: String,
    /// The last command, unless it was unknown.
    pub command: Option<&'static str>,
    /// When the last command arrived.
    pub last_command_at: Instant,
    /// The number of queued commands; `None` outside of MULTI.
    pub queued: Option<usize>,
    /// Whether it waits for the reply of a blocking command.
    pub is_blocked: bool,
    /// The number of watched keys.
    pub watched: usize,
    /// The numbers of subscribed channels, patterns and shard channels.
    pub subscriptions: [usize; 3],
    /// The protocol version: 2 or 3.
    pub version: u8,
    /// The messages of its subscriptions. Other connections may redirect their invalidations to it.
    pub queue: Weak<MessageQueue>,
    /// With CLIENT TRACKING, the id of the connection that gets the invalidations; 0: this one.
    pub redirect: Option<u64>,
}

/// A registered connection. It is removed from the registry on drop.
#[derive(Debug)]
pub(crate) struct Registration {
    clients: Arc<Clients>,
    /// The connection.
    pub client: Arc<Client>,
}

impl Default for Clients {
    fn default() -> Self {
        // JavaScript and Lua have exact integers only up to 2^53.
        let first_id = random::between(0, 1 << 52);
        Self { first_id, all: Mutex::default() }
    }
}

impl Clients {
    /// Lets other nodes list these connections.
    pub(crate) fn share_through(self: &Arc<Self>, node: &Node) {
        let clients = Arc::clone(self);
        // All listeners of a node have the same registry.
        let _ = node.client_list.set(Box::new(move |request: &ListClientsRequest| clients.list(request)));
    }

    /// Registers a connection.
    pub(crate) fn register(
        self: &Arc<Self>,
        id: u64,
        presence: ClientPresence,
        local_address: String,
        table: &str,
    ) -> Registration {
        let id = self.first_id + id;
        let state = ClientState {
            user: String::new(),
            library: String::new(),
            library_version: String::new(),
            table: table.to_owned(),
            command: None,
            last_command_at: clock::now(),
            queued: None,
            is_blocked: false,
            watched: 0,
            subscriptions: [0; 3],
            version: 2,
            queue: Weak::new(),
            redirect: None,
        };
        let client = Arc::new(Client {
            id,
            presence,
            local_address,
            connected_at: clock::now(),
            kill: CancellationToken::new(),
            state: Mutex::new(state),
        });
        self.all.lock().insert(id, Arc::clone(&client));
        Registration { clients: Arc::clone(self), client }
    }

    /// All connections, oldest first.
    pub(crate) fn all(&self) -> Vec<Arc<Client>> {
        self.all.lock().values().cloned().collect()
    }

    /// The number of open connections.
    pub(crate) fn count(&self) -> usize {
        self.all.lock().len()
    }

    pub(crate) fn find(&self, id: u64) -> Option<Arc<Client>> {
        self.all.lock().get(&id).cloned()
    }

    fn list(&self, request: &ListClientsRequest) -> ListClientsResponse {
        let mut lines = String::new();
        for client in self.all() {
            let has_subscriptions = client.state.lock().subscriptions != [0; 3];
            if lines.len() < MAX_LIST_BYTES
                && (request.ids.is_empty() || request.ids.contains(&client.id))
                && request.user.as_ref().is_none_or(|user| *user == client.state.lock().user)
                && request.has_subscriptions.is_none_or(|wanted| wanted == has_subscriptions)
            {
                lines.push_str(&client.line());
            }
        }
        ListClientsResponse { lines }
    }
}

impl Client {
    /// Sends a redirected invalidation. As in Redis, a connection without subscriptions does not get it.
    pub(crate) fn invalidate(&self, invalidation: Invalidation) {
        let queue = self.state.lock().queue.upgrade();
        if queue.is_some_and(|queue| !queue.add(Push::Invalidation(invalidation))) {
            self.kill.cancel();
        }
    }

    /// The line for CLIENT LIST.
    pub(crate) fn line(&self) -> String {
        let state = self.state.lock().clone();
        let seconds = |since: Duration| since.as_secs();
        let [channels, patterns, shards] = state.subscriptions;
        let flags = [
            ('P', state.subscriptions != [0; 3]),
            ('x', state.queued.is_some()),
            ('t', state.redirect.is_some()),
        ];
        let flags: String = flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect();
        let flags = if flags.is_empty() { "N" } else { &flags };
        let redirect = state.redirect.map_or(-1, u64::cast_signed);
        let multi = state.queued.map_or(-1, |queued| i64::try_from(queued).unwrap_or(i64::MAX));
        format!(
            "id={} addr={} laddr={} fd=-1 name={} age={} idle={} flags={flags} db={} sub={channels} psub={patterns} ssub={shards} multi={multi} \
             watch={} qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem=0 tot-mem=0 events=r cmd={} user={} \
             redir={redirect} resp={} lib-name={} lib-ver={}\n",
            self.id,
            self.presence.address(),
            self.local_address,
            self.presence.name(),
            seconds(self.connected_at.elapsed()),
            seconds(state.last_command_at.elapsed()),
            super::databases::name_of(&state.table),
            state.watched,
            state.command.unwrap_or("NULL"),
            if state.user.is_empty() { super::DEFAULT_USER } else { state.user.as_str() },
            state.version,
            state.library,
            state.library_version,
        )
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.clients.all.lock().remove(&self.client.id);
        // Connections that redirect their invalidations to this one must notice its end.
        self.client.kill.cancel();
    }
}

/// CLIENT LIST [TYPE type | ID id ...], with the connections of this node first. Nodes that do not respond
/// are omitted. Only administrators see the connections of other users.
pub(crate) async fn list(server: &RespServer, words: &[Bytes]) -> Result<Reply, CommandError> {
    server.operations.node().pacer.wait_for_turn().await;
    let caller = server.operations.caller();
    let is_admin = server.permits(Action::Administer);
    let user = (!is_admin).then(|| caller.user_name().to_owned());
    let mut request = ListClientsRequest { user, ..ListClientsRequest::default() };
    match words.get(2..).unwrap_or_default() {
        [] => {}
        [option, kind] if is(option, "TYPE") => match () {
            () if is(kind, "normal") || is(kind, "pubsub") => {
                request.has_subscriptions = Some(is(kind, "pubsub"));
            }
            () if is(kind, "master") || is(kind, "replica") || is(kind, "slave") => {
                return Ok(Reply::Text(String::new()));
            }
            () => {
                return Err(CommandError::new(format!("Unknown client type '{}'", quoted(kind))));
            }
        },
        [option, ids @ ..] if is(option, "ID") && !ids.is_empty() => {
            if ids.len() > MAX_LISTED_IDS {
                return Err(CommandError::new(format!("CLIENT LIST accepts at most {MAX_LISTED_IDS} ids")));
            }
            for id in ids {
                request.ids.push(parse_integer(id).ok_or_else(|| Reply::err("Invalid client ID"))? as u64);
            }
        }
        _ => return Err(CommandError::new("syntax error")),
    }
    let mut lines = server.shared.clients.list(&request).lines;
    if let Ok(member) = server.operations.member() {
        let mut others = member.node_ids();
        others.retain(|node| *node != member.node);
        let mut responses = member.ask_nodes(others, request).boxed();
        while let Some((_, response)) = responses.next().await {
            lines.push_str(&response.unwrap_or_default().lines);
        }
    }
    Ok(Reply::Text(lines))
}
