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
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use storage_node::memory::{Pool, UserId};
use storage_node::observability::Protocol;
use storage_node::observability::metrics::Registry;
use storage_node::seams::network::Acceptor;
use storage_node::security::tls::Tls;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::UnixListener;
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

pub use self::client::ClientConnection;
use self::client::UserConnections;
use self::memory::Account;
pub use self::memory::{ALLOWANCE_BYTES, MemoryLimitReached, RequestMemory};
pub use self::offload::Offloading;

mod client;
mod memory;
mod offload;

/// The delay after a failed accept, for example when no file descriptors are left.
pub const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// The timeout for writing the rejection to a connection over the limit.
const REJECTION_TIMEOUT: Duration = Duration::from_millis(100);
/// A user leaves this part of the connections to others.
const OTHER_USERS_DIVISOR: usize = 8;

/// The byte stream of a connection.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Duplex for T {}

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
    memory: Arc<RequestMemory>,
    offloading: Arc<Offloading>,
    open: AtomicUsize,
    users: Arc<UserConnections>,
    /// The number of open connections for each protocol.
    open_by_protocol: [AtomicUsize; Protocol::ALL.len()],
    /// Clients that must authenticate, by connection ID. Those that have done so are removed when the
    /// connection limit is reached.
    unauthenticated: Mutex<BTreeMap<u64, Arc<ClientConnection>>>,
    /// Cancelled and replaced to disconnect all current clients.
    disconnection: Mutex<CancellationToken>,
    accepted: AtomicU64,
    rejected: AtomicU64,
    rejected_reservations: AtomicU64,
}

/// The permit of one open connection. Dropping it releases the connection's place and memory.
#[derive(Debug)]
pub struct ConnectionPermit {
    connections: Arc<Connections>,
    memory: Account,
    /// The connection ID, unique within this process.
    pub id: u64,
    pub client: Arc<ClientConnection>,
}

impl Connections {
    /// Creates the limits of listeners that share their memory with no others.
    #[cfg(test)]
    pub fn new(max_connections: usize, max_bytes: usize) -> Arc<Self> {
        Self::sharing(max_connections, RequestMemory::new(Pool::new(max_bytes)), Offloading::new())
    }

    /// Creates a connection limit. All listeners of a node share the other parts.
    pub fn sharing(
        max_connections: usize,
        memory: Arc<RequestMemory>,
        offloading: Arc<Offloading>,
    ) -> Arc<Self> {
        let max = max_connections - max_connections / OTHER_USERS_DIVISOR;
        Arc::new(Self {
            max_open: max_connections,
            memory,
            offloading,
            open: AtomicUsize::new(0),
            users: Arc::new(UserConnections { max, open: Mutex::default(), rejected: AtomicU64::new(0) }),
            open_by_protocol: Default::default(),
            unauthenticated: Mutex::default(),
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

    /// A permit that stands for all connections of a listener for the system, which has no connection limit.
    pub fn for_system(protocol: Protocol, pool: Arc<Pool>) -> ConnectionPermit {
        let client = ClientConnection::local(protocol);
        client.assign_to(UserId::SYSTEM);
        let own = Self::sharing(1, RequestMemory::new(pool), Offloading::new());
        own.open.store(1, Ordering::Release);
        own.permit(client)
    }

    fn permit(self: &Arc<Self>, client: Arc<ClientConnection>) -> ConnectionPermit {
        self.open_by_protocol[client.protocol as usize].fetch_add(1, Ordering::Relaxed);
        self.accepted.fetch_add(1, Ordering::Relaxed);
        client.user_connections.get_or_init(|| Arc::clone(&self.users));
        let memory = self.memory.open_account(Arc::clone(&client));
        let id = memory.id;
        if client.must_authenticate {
            self.unauthenticated.lock().insert(id, Arc::clone(&client));
        }
        ConnectionPermit { connections: Arc::clone(self), memory, id, client }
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

    /// Runs a task of a client, on other threads while it would delay the workers.
    pub fn run<F>(&self, client: &Arc<ClientConnection>, task: F) -> impl Future<Output = ()> + use<F>
    where
        F: Future + Send + 'static,
    {
        Arc::clone(&self.offloading).run(Arc::clone(client), Box::pin(task))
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

    /// The number of connections rejected over the connection limit, or over the share of their user.
    pub fn rejected(&self) -> u64 {
        self.rejected.load(Ordering::Relaxed) + self.users.rejected.load(Ordering::Relaxed)
    }

    /// The bytes of the pool that are in use.
    pub fn reserved_bytes(&self) -> usize {
        self.memory.pool.used()
    }

    pub fn reserved_by_user_of(&self, client: &ClientConnection) -> usize {
        self.memory.used_by_user_of(client)
    }

    /// The maximum of bytes that the connections of one user and protocol may reserve together.
    pub fn max_bytes(&self) -> usize {
        self.memory.pool.max_share()
    }

    /// The number of reservations rejected over the memory limit.
    pub fn rejected_reservations(&self) -> u64 {
        self.rejected_reservations.load(Ordering::Relaxed)
    }
}

impl ConnectionPermit {
    /// Sets the memory that the connection reserves. On an error the old reservation stays.
    pub fn reserve(&mut self, bytes: usize) -> Result<(), MemoryLimitReached> {
        self.memory.resize(bytes).inspect_err(|_| {
            self.connections.rejected_reservations.fetch_add(1, Ordering::Relaxed);
        })
    }

    /// The same without a limit.
    pub fn reserve_anyway(&mut self, bytes: usize) {
        self.memory.force_resize(bytes);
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
                let handling = connections.run(&client, handle(stream, permit));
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
    use std::task::{Context, Waker};

    use storage_node::security::access::{Caller, Transport};

    use super::memory::STALL_TIMEOUT;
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
        let all = Connections::new(3, 134);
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

    #[tokio::test(start_paused = true)]
    async fn a_user_at_its_limit_closes_no_connection_of_a_user_with_less() {
        let all = Connections::new(2, 100);
        let [mut greedy, mut idle] = [b"eve", b"ann"].map(|name| {
            let permit = all.admit(ClientConnection::local(Protocol::Redis)).unwrap();
            permit.client.assign_to(UserId::named(name));
            permit
        });
        idle.reserve(ALLOWANCE_BYTES + 10).unwrap();
        for _ in 0..3 {
            greedy.reserve(ALLOWANCE_BYTES + 90).unwrap_err();
            tokio::time::advance(STALL_TIMEOUT).await;
        }
        assert!(!idle.client.is_replaced.load(Ordering::Acquire));
    }

    #[test]
    fn rejected_connections_and_reservations_are_never_counted() {
        let all = Connections::new(2, 136);
        let mut one = all.admit(ClientConnection::local(Protocol::Text)).unwrap();
        let mut two = all.admit(ClientConnection::local(Protocol::Text)).unwrap();
        one.reserve(ALLOWANCE_BYTES + 100).unwrap();
        std::thread::scope(|threads| {
            let rejected = threads.spawn(|| {
                for _ in 0..100_000 {
                    assert!(all.admit(ClientConnection::local(Protocol::Text)).is_none());
                    assert_eq!(two.reserve(ALLOWANCE_BYTES + 3), Err(MemoryLimitReached));
                }
            });
            while !rejected.is_finished() {
                assert_eq!((all.open(), all.reserved_bytes()), (2, 100));
            }
        });
    }

    #[test]
    fn the_memory_of_all_connections_is_limited_together() {
        let all = Connections::new(10, 134);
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
