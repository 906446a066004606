//! Connection limits and memory limits of the listeners for clients.
//!
//! ```text
//!   listener ─▶ over the connection limit: rejected and closed
//!        │ permit
//!        └────▶ connection handler: reserves memory, and closes when the limit is reached
//! ```
//!
//! Once security is required, clients that do not authenticate cannot exhaust these limits. A new
//! connection replaces the oldest of theirs, and their large requests leave half of the memory to others.

use std::collections::BTreeMap;
use std::fmt;
use std::future::{Future, poll_fn};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use proto::failure;
use proto::v1::Failure;
use state_machine::access::{AccessPolicy, SecurityMode};
use storage_node::observability::Protocol;
use storage_node::observability::metrics::Registry;
use storage_node::seams::clock;
use storage_node::seams::network::{Acceptor, Socket};
use storage_node::security::access::{AccessControl, Action, Caller, Transport};
use storage_node::security::tls::{ServerStream, Tls};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::UnixListener;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// The delay after a failed accept, for example when no file descriptors are left.
pub const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// The timeout for writing the rejection to a connection over the limit.
const REJECTION_TIMEOUT: Duration = Duration::from_millis(100);
/// Each connection may always use this much memory, so small requests are served whatever others hold.
pub const ALLOWANCE_BYTES: usize = 64 << 10;
/// At the memory limit, connections are closed that have released none of their memory for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The byte stream of a connection.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Duplex for T {}

#[derive(Debug)]
pub struct ClientConnection {
    pub protocol: Protocol,
    pub address: String,
    /// Whether others can read the secrets that the client sends.
    pub transport: Arc<Transport>,
    /// Whether a new client may replace this one until it has authenticated.
    must_authenticate: bool,
    /// Whether a request had access.
    has_made_request: AtomicBool,
    /// Whether it has released no memory since the last search for such clients.
    is_stalled: AtomicBool,
    is_replaced: AtomicBool,
    /// Wakes the task of the connection after it was replaced.
    replaced: AtomicWaker,
}

impl ClientConnection {
    /// Accepts a connection over TCP, with or without TLS.
    pub fn accept(protocol: Protocol, stream: Box<dyn Socket>, tls: &Arc<Tls>) -> (ServerStream, Arc<Self>) {
        let address = stream.peer_addr().map(|address| address.to_string()).unwrap_or_default();
        let must_authenticate = tls.access().policy().mode == SecurityMode::Required;
        let stream = tls.accept(stream);
        let client = Self::new(protocol, address, Arc::clone(stream.transport()), must_authenticate);
        (stream, client)
    }

    /// The client of a new connection to a Unix socket.
    pub fn local(protocol: Protocol) -> Arc<Self> {
        Self::new(protocol, "unix:0".to_owned(), Transport::new(None), false)
    }

    fn new(
        protocol: Protocol,
        address: String,
        transport: Arc<Transport>,
        must_authenticate: bool,
    ) -> Arc<Self> {
        Arc::new(Self {
            protocol,
            address,
            transport,
            must_authenticate,
            has_made_request: AtomicBool::new(false),
            is_stalled: AtomicBool::new(false),
            is_replaced: AtomicBool::new(false),
            replaced: AtomicWaker::new(),
        })
    }

    /// Checks whether the caller may use this node over this connection. Security may have become
    /// required after the client had authenticated without TLS.
    pub fn check_access(
        &self,
        access: &AccessControl,
        policy: &AccessPolicy,
        caller: &Caller,
    ) -> Result<(), Failure> {
        let checked = self.check_policy(policy, caller);
        let client = self.transport.client();
        checked.inspect_err(|failure| access.record_refusal(self.protocol, client, caller, failure))
    }

    /// As [`Self::check_access`], without a line in the audit log.
    pub fn check_policy(&self, policy: &AccessPolicy, caller: &Caller) -> Result<(), Failure> {
        if policy.requires_client_tls() && !self.transport.is_secure() {
            return Err(failure::tls_required());
        }
        policy.check(caller, Action::Inspect)
    }

    /// Records a request, if its caller has access. From the first one on, no other client replaces
    /// this one. If it is anonymous or not encrypted, and from another machine, the client is reported
    /// as insecure.
    pub fn record_request(&self, access: &AccessControl, caller: &Caller) {
        if self.has_made_request.load(Ordering::Relaxed)
            || access.policy().check(caller, Action::Inspect).is_err()
            || self.has_made_request.swap(true, Ordering::Relaxed)
        {
            return;
        }
        let is_secure = self.transport.is_secure() && !matches!(caller, Caller::Anonymous);
        if let Some(client) = self.transport.client()
            && !is_secure
            && !self.transport.is_local()
        {
            access.note_insecure(self.protocol, client);
        }
    }

    /// Whether the client must authenticate, and has not.
    pub fn is_unauthenticated(&self) -> bool {
        self.must_authenticate && !self.has_made_request.load(Ordering::Relaxed)
    }

    /// Ready once other clients need the place or the memory of this one. Then the connection must be closed.
    pub fn poll_replaced(&self, context: &Context<'_>) -> Poll<()> {
        self.replaced.register(context.waker());
        if self.is_replaced.load(Ordering::Acquire) { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Closes the connection in favour of others.
    pub fn replace(&self) {
        self.is_replaced.store(true, Ordering::Release);
        self.replaced.wake();
    }
}

/// A TCP or Unix listener.
pub enum Listener {
    /// Accepts connections over TCP, with or without TLS.
    Tcp(Box<dyn Acceptor>, Arc<Tls>),
    /// Accepts connections from this machine.
    Unix(UnixListener),
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(listener, _) => match listener.local_addr() {
                Ok(at) => at.fmt(f),
                Err(_) => f.write_str("?:0"),
            },
            Self::Unix(listener) => match listener.local_addr() {
                Ok(at) => write!(f, "{}:0", at.as_pathname().unwrap_or(Path::new("?")).display()),
                Err(_) => f.write_str("?:0"),
            },
        }
    }
}

impl Listener {
    async fn accept(&self, protocol: Protocol) -> std::io::Result<(Box<dyn Duplex>, Arc<ClientConnection>)> {
        match self {
            Self::Tcp(listener, tls) => {
                let stream = listener.accept().await?;
                let (stream, client) = ClientConnection::accept(protocol, stream, tls);
                Ok((Box::new(stream), client))
            }
            Self::Unix(listener) => {
                let (stream, _) = listener.accept().await?;
                Ok((Box::new(stream), ClientConnection::local(protocol)))
            }
        }
    }
}

/// The open connections of these listeners, with their limits and counters.
#[derive(Debug)]
pub struct Connections {
    max_open: usize,
    max_bytes: usize,
    open: AtomicUsize,
    bytes: AtomicUsize,
    next_id: AtomicU64,
    /// The number of open connections for each protocol.
    open_by_protocol: [AtomicUsize; Protocol::ALL.len()],
    /// Clients that must authenticate, by connection ID. Those that have done so are removed when the
    /// connection limit is reached.
    unauthenticated: Mutex<BTreeMap<u64, Arc<ClientConnection>>>,
    holders: Mutex<Holders>,
    /// Cancelled and replaced to disconnect all current clients.
    disconnection: Mutex<CancellationToken>,
    accepted: AtomicU64,
    rejected: AtomicU64,
    rejected_reservations: AtomicU64,
}

/// The clients that hold more than their allowance, by connection ID.
#[derive(Debug, Default)]
struct Holders {
    clients: BTreeMap<u64, Arc<ClientConnection>>,
    searched_at: Option<Instant>,
}

/// The permit of one open connection. Dropping it releases the connection's place and memory.
#[derive(Debug)]
pub struct ConnectionPermit {
    connections: Arc<Connections>,
    reserved: usize,
    /// The connection ID, unique within this process.
    pub id: u64,
    pub client: Arc<ClientConnection>,
}

/// The memory limit for all connections together is reached.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node's memory limit for connections is reached")]
pub struct MemoryLimitReached;

impl Connections {
    /// Creates the limits: a maximum of connections, and of bytes that they reserve together.
    pub fn new(max_connections: usize, max_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            max_open: max_connections,
            max_bytes,
            open: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            next_id: AtomicU64::new(1),
            open_by_protocol: Default::default(),
            unauthenticated: Mutex::default(),
            holders: Mutex::default(),
            disconnection: Mutex::default(),
            accepted: AtomicU64::new(0),
            rejected: AtomicU64::new(0),
            rejected_reservations: AtomicU64::new(0),
        })
    }

    /// Registers the metrics, with labels that name the protocols.
    pub fn register(self: &Arc<Self>, registry: &Registry, labels: &'static [(&'static str, &'static str)]) {
        let gauge = |name, help, value: fn(&Self) -> usize| {
            let all = Arc::clone(self);
            registry.gauge_fn(name, help, labels, move || value(&all));
        };
        gauge("trilith_connections", "Open connections.", Self::open);
        gauge("trilith_connections_max", "Maximum number of open connections.", Self::max_connections);
        gauge(
            "trilith_connection_bytes",
            "Memory that connections use for requests and responses.",
            Self::reserved_bytes,
        );
        gauge("trilith_connection_bytes_max", "Maximum memory of all connections together.", Self::max_bytes);
        let counter = |name, help, value: fn(&Self) -> u64| {
            let all = Arc::clone(self);
            registry.counter_fn(name, help, labels, move || value(&all));
        };
        counter("trilith_connections_accepted_total", "Accepted connections.", Self::accepted);
        counter(
            "trilith_connections_rejected_total",
            "Connections rejected over the connection limit.",
            Self::rejected,
        );
        counter(
            "trilith_connection_memory_rejections_total",
            "Memory reservations of connections rejected over the memory limit.",
            Self::rejected_reservations,
        );
    }

    /// Admits a connection. At the connection limit, it replaces the oldest one whose client must
    /// authenticate and has not. Returns `None` if there is none.
    pub fn admit(self: &Arc<Self>, client: Arc<ClientConnection>) -> Option<ConnectionPermit> {
        if !add_within(&self.open, 1, self.max_open) {
            if !self.replace_oldest() {
                self.rejected.fetch_add(1, Ordering::Relaxed);
                return None;
            }
            // Exceeds the limit until the task of the other connection has ended.
            self.open.fetch_add(1, Ordering::AcqRel);
        }
        Some(self.permit(client))
    }

    /// The permit of a connection that has a memory limit for itself.
    pub fn single(client: Arc<ClientConnection>, max_bytes: usize) -> ConnectionPermit {
        let own = Self::new(1, max_bytes);
        own.open.store(1, Ordering::Release);
        own.permit(client)
    }

    fn permit(self: &Arc<Self>, client: Arc<ClientConnection>) -> ConnectionPermit {
        self.open_by_protocol[client.protocol as usize].fetch_add(1, Ordering::Relaxed);
        self.accepted.fetch_add(1, Ordering::Relaxed);
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        if client.must_authenticate {
            self.unauthenticated.lock().insert(id, Arc::clone(&client));
        }
        ConnectionPermit { connections: Arc::clone(self), reserved: 0, id, client }
    }

    fn replace_oldest(&self) -> bool {
        let mut clients = self.unauthenticated.lock();
        while let Some((_, client)) = clients.pop_first() {
            if client.is_unauthenticated() {
                client.replace();
                return true;
            }
        }
        false
    }

    /// Closes the connections that have released no memory since the last search. Otherwise a client that
    /// stops sending or reading would block all large requests.
    fn close_stalled(&self) {
        let (mut holders, now) = (self.holders.lock(), clock::now());
        if holders.searched_at.is_some_and(|last| now < last + STALL_TIMEOUT) {
            return;
        }
        holders.searched_at = Some(now);
        for client in holders.clients.values() {
            if client.is_stalled.swap(true, Ordering::Relaxed) {
                client.replace();
            }
        }
    }

    /// Closes all connections that are open now. Those of gRPC and HTTP first complete their requests, which
    /// may be stale reads or admin calls. The others are closed at once, without a reply.
    pub fn disconnect_all(&self) {
        std::mem::take(&mut *self.disconnection.lock()).cancel();
    }

    /// Completes at the next call of [`Self::disconnect_all`].
    pub fn disconnection(&self) -> WaitForCancellationFutureOwned {
        // A token of its own, because all connections would share the lock of the common one.
        self.disconnection.lock().child_token().cancelled_owned()
    }

    /// The maximum number of open connections.
    pub fn max_connections(&self) -> usize {
        self.max_open
    }

    /// The number of open connections.
    pub fn open(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// The number of open connections of a protocol.
    pub fn open_for(&self, protocol: Protocol) -> usize {
        self.open_by_protocol[protocol as usize].load(Ordering::Relaxed)
    }

    /// The number of connections accepted since the node started.
    pub fn accepted(&self) -> u64 {
        self.accepted.load(Ordering::Relaxed)
    }

    /// The number of connections rejected over the connection limit.
    pub fn rejected(&self) -> u64 {
        self.rejected.load(Ordering::Relaxed)
    }

    /// The bytes that all connections reserve together, without their allowances.
    pub fn reserved_bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// The maximum of bytes that all connections may reserve together.
    pub fn max_bytes(&self) -> usize {
        self.max_bytes
    }

    /// The number of reservations rejected over the memory limit.
    pub fn rejected_reservations(&self) -> u64 {
        self.rejected_reservations.load(Ordering::Relaxed)
    }
}

impl ConnectionPermit {
    /// Sets the memory that the connection reserves. On an error the old reservation stays.
    pub fn reserve(&mut self, bytes: usize) -> Result<(), MemoryLimitReached> {
        let max = self.connections.max_bytes;
        let reserved =
            self.reserve_within(bytes, if self.client.is_unauthenticated() { max / 2 } else { max });
        if reserved.is_err() {
            self.connections.rejected_reservations.fetch_add(1, Ordering::Relaxed);
            self.connections.close_stalled();
        }
        reserved
    }

    /// As [`Self::reserve`], with this limit for all connections.
    pub fn reserve_within(&mut self, bytes: usize, max: usize) -> Result<(), MemoryLimitReached> {
        let (all, before, bytes) = (&self.connections, self.reserved, bytes.saturating_sub(ALLOWANCE_BYTES));
        if bytes < before {
            all.bytes.fetch_sub(before - bytes, Ordering::AcqRel);
            self.client.is_stalled.store(false, Ordering::Relaxed);
        } else if bytes > before && !add_within(&all.bytes, bytes - before, max) {
            return Err(MemoryLimitReached);
        }
        if before == 0 && bytes > 0 {
            all.holders.lock().clients.insert(self.id, Arc::clone(&self.client));
        } else if before > 0 && bytes == 0 {
            all.holders.lock().clients.remove(&self.id);
        }
        self.reserved = bytes;
        Ok(())
    }

    /// The limits and counters that this connection belongs to.
    pub fn connections(&self) -> &Arc<Connections> {
        &self.connections
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        if self.client.must_authenticate {
            self.connections.unauthenticated.lock().remove(&self.id);
        }
        // Releasing memory never fails.
        let _ = self.reserve(0);
        self.connections.open_by_protocol[self.client.protocol as usize].fetch_sub(1, Ordering::Relaxed);
        self.connections.open.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Adds to a counter, unless it would exceed the limit. A rejected addition is never visible, so it
/// cannot cause the rejection of another one.
fn add_within(counter: &AtomicUsize, more: usize, max: usize) -> bool {
    let add = |count: usize| count.checked_add(more).filter(|sum| *sum <= max);
    counter.fetch_update(Ordering::AcqRel, Ordering::Acquire, add).is_ok()
}

/// Writes some of these bytes, and returns their number. If there are none, flushes the stream and
/// returns `None`: with TLS, written bytes may still be in a buffer. Cancel safe.
pub async fn write_or_flush(
    stream: &mut (impl AsyncWrite + Unpin),
    bytes: &[u8],
) -> std::io::Result<Option<usize>> {
    if bytes.is_empty() {
        return stream.flush().await.map(|()| None);
    }
    stream.write(bytes).await.map(Some)
}

/// Rejects a connection by writing these bytes to it.
pub fn reject_with(
    message: &'static [u8],
) -> impl Fn(Box<dyn Duplex>, Arc<ClientConnection>) -> BoxFuture<'static, ()> {
    move |mut stream, _| {
        let write = async move {
            stream.write_all(message).await?;
            stream.shutdown().await
        };
        async move { drop(tokio::time::timeout(REJECTION_TIMEOUT, write).await) }.boxed()
    }
}

/// Accepts connections until `stop` is cancelled, and runs a handler for each. Connections over the
/// limit are rejected. Returns when all handlers have ended; they must watch `stop` themselves.
pub async fn serve<C, F, R>(
    listener: Listener,
    protocol: Protocol,
    connections: Arc<Connections>,
    reject: R,
    stop: CancellationToken,
    handle: C,
) where
    C: Fn(Box<dyn Duplex>, ConnectionPermit) -> F,
    F: Future<Output = ()> + Send + 'static,
    R: Fn(Box<dyn Duplex>, Arc<ClientConnection>) -> BoxFuture<'static, ()>,
{
    let mut running = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => break,
            accepted = listener.accept(protocol) => accepted,
            Some(_) = running.join_next() => continue,
        };
        let (stream, client) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, protocol = protocol.label(), "failed to accept a connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        match connections.admit(Arc::clone(&client)) {
            Some(permit) => {
                let handling = handle(stream, permit);
                let disconnection = connections.disconnection();
                running.spawn(async move {
                    tokio::select! {
                        biased;
                        () = poll_fn(|context| client.poll_replaced(context)) => {}
                        () = disconnection, if protocol != Protocol::Http => {}
                        () = handling => {}
                    }
                });
            }
            None => {
                running.spawn(reject(stream, client));
            }
        }
    }
    drop(listener);
    while running.join_next().await.is_some() {}
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;
    use crate::node_for_tests;

    #[test]
    fn a_connection_over_the_limit_is_rejected_until_another_closes() {
        let all = Connections::new(1, 100);
        let first = all.admit(ClientConnection::local(Protocol::Text)).unwrap();
        assert!(all.admit(ClientConnection::local(Protocol::Text)).is_none());
        assert_eq!((all.open(), all.open_for(Protocol::Text), all.rejected()), (1, 1, 1));
        drop(first);
        assert!(all.admit(ClientConnection::local(Protocol::Redis)).is_some());
    }

    #[test]
    fn at_the_limit_a_new_client_replaces_the_oldest_that_has_not_authenticated() {
        let (all, access) = (Connections::new(2, 100), node_for_tests::access_with_user());
        let admit =
            || all.admit(ClientConnection::new(Protocol::Redis, String::new(), Transport::new(None), true));
        let is_replaced = |permit: &ConnectionPermit| {
            permit.client.poll_replaced(&Context::from_waker(Waker::noop())).is_ready()
        };
        let (first, second) = (admit().unwrap(), admit().unwrap());
        first.client.record_request(&access, &Caller::System);
        second.client.record_request(&access, &Caller::Anonymous);
        let third = admit().unwrap();
        assert_eq!([&first, &second, &third].map(is_replaced), [false, true, false]);
        drop(second);
        third.client.record_request(&access, &Caller::System);
        assert!(admit().is_none(), "a client that has authenticated was replaced");
        drop((first, third));
        assert_eq!((all.open(), all.unauthenticated.lock().len()), (0, 0));
    }

    #[test]
    fn large_requests_before_authentication_leave_half_of_the_memory() {
        const MIB: usize = 1 << 20;
        let (all, access) = (Connections::new(3, 10 * MIB), node_for_tests::access_with_user());
        let [mut one, mut two, mut three] = [(); 3].map(|()| {
            let client = ClientConnection::new(Protocol::Grpc, String::new(), Transport::new(None), true);
            all.admit(client).unwrap()
        });
        assert_eq!(
            [one.reserve(9 * MIB), one.reserve(3 * MIB), two.reserve(2 * MIB)],
            [Err(MemoryLimitReached), Ok(()), Ok(())]
        );
        assert_eq!((three.reserve(MIB), three.reserve(1_000)), (Err(MemoryLimitReached), Ok(())));
        three.client.record_request(&access, &Caller::System);
        assert_eq!(three.reserve(4 * MIB), Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn at_the_memory_limit_only_stalled_clients_are_closed() {
        let all = Connections::new(3, 100);
        let [mut stalled, mut active, mut small] =
            [(); 3].map(|()| all.admit(ClientConnection::local(Protocol::Grpc)).unwrap());
        stalled.reserve(ALLOWANCE_BYTES + 50).unwrap();
        for is_due in [false, true] {
            active.reserve(ALLOWANCE_BYTES + 40).unwrap();
            active.reserve(ALLOWANCE_BYTES + 50).unwrap();
            assert_eq!(
                (small.reserve(ALLOWANCE_BYTES), small.reserve(ALLOWANCE_BYTES + 1)),
                (Ok(()), Err(MemoryLimitReached))
            );
            let closed =
                [&stalled, &active, &small].map(|permit| permit.client.is_replaced.load(Ordering::Acquire));
            assert_eq!(closed, [is_due, false, false]);
            tokio::time::advance(STALL_TIMEOUT).await;
        }
    }

    #[test]
    fn rejected_connections_and_reservations_are_never_counted() {
        let all = Connections::new(2, 100);
        let mut one = all.admit(ClientConnection::local(Protocol::Text)).unwrap();
        let mut two = all.admit(ClientConnection::local(Protocol::Text)).unwrap();
        one.reserve(ALLOWANCE_BYTES + 100).unwrap();
        std::thread::scope(|threads| {
            let rejected = threads.spawn(|| {
                for _ in 0..100_000 {
                    assert!(all.admit(ClientConnection::local(Protocol::Text)).is_none());
                    assert_eq!(two.reserve(ALLOWANCE_BYTES + 1), Err(MemoryLimitReached));
                }
            });
            while !rejected.is_finished() {
                assert_eq!((all.open(), all.reserved_bytes()), (2, 100));
            }
        });
    }

    #[test]
    fn the_memory_of_all_connections_is_limited_together() {
        let all = Connections::new(10, 100);
        let mut one = all.admit(ClientConnection::local(Protocol::Text)).unwrap();
        let mut two = all.admit(ClientConnection::local(Protocol::Text)).unwrap();
        assert_eq!(one.reserve(ALLOWANCE_BYTES + 60), Ok(()));
        assert_eq!(two.reserve(ALLOWANCE_BYTES + 60), Err(MemoryLimitReached));
        assert_eq!(two.reserve(ALLOWANCE_BYTES + 40), Ok(()));
        assert_eq!(one.reserve(ALLOWANCE_BYTES + 10), Ok(()));
        assert_eq!(two.reserve(ALLOWANCE_BYTES + 60), Ok(()));
        assert_eq!(all.reserved_bytes(), 70);
        drop((one, two));
        assert_eq!((all.reserved_bytes(), all.open()), (0, 0));
    }
}
