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

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use runtime::memory::{Pool, UserId};
use runtime::observability::Protocol;
use runtime::observability::metrics::Registry;
use runtime::observability::waits::WaitCounters;
use runtime::seams::network::Acceptor;
use runtime::security::tls::Tls;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::UnixListener;
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

pub use self::client::ClientConnection;
pub(crate) use self::memory::{ALLOWANCE_BYTES, MemoryLimitReached};
use self::memory::{Account, RequestMemory};
use self::slots::Slots;

mod client;
mod memory;
mod slots;

/// The delay after a failed accept, for example when no file descriptors are left.
pub(crate) const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// The timeout for writing the rejection to a connection over the limit.
const REJECTION_TIMEOUT: Duration = Duration::from_millis(100);

/// The byte stream of a connection.
pub(crate) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Duplex for T {}

/// A TCP or Unix listener.
pub(crate) enum Listener {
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

/// What all listeners of a node share.
#[derive(Debug)]
pub(crate) struct ConnectionLimits {
    slots: Slots,
    memory: Arc<RequestMemory>,
    /// Counts the rejected connections.
    counters: WaitCounters,
}

impl ConnectionLimits {
    pub(crate) fn new(max_connections: usize, memory: Arc<Pool>, counters: WaitCounters) -> Arc<Self> {
        Arc::new(Self { slots: Slots::new(max_connections), memory: RequestMemory::new(memory), counters })
    }
}

/// The open connections of some listeners, with their counters.
#[derive(Debug)]
pub(crate) struct Connections {
    limits: Arc<ConnectionLimits>,
    /// The number of open connections for each protocol.
    open_by_protocol: [AtomicUsize; Protocol::ALL.len()],
    /// Cancelled and replaced to disconnect all current clients.
    disconnection: Mutex<CancellationToken>,
    accepted: AtomicU64,
    rejected: AtomicU64,
    rejected_reservations: AtomicU64,
}

/// The permit of one open connection. Dropping it releases the connection's place and memory.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    connections: Arc<Connections>,
    memory: Account,
    /// The connection ID, unique within this process.
    pub id: u64,
    pub client: Arc<ClientConnection>,
}

impl Connections {
    /// For listeners that share their limits with no others.
    #[cfg(test)]
    pub(crate) fn new(max_connections: usize, max_bytes: usize) -> Arc<Self> {
        Self::sharing(ConnectionLimits::new(max_connections, Pool::new(max_bytes), WaitCounters::default()))
    }

    pub(crate) fn sharing(limits: Arc<ConnectionLimits>) -> Arc<Self> {
        Arc::new(Self {
            limits,
            open_by_protocol: Default::default(),
            disconnection: Mutex::default(),
            accepted: AtomicU64::new(0),
            rejected: AtomicU64::new(0),
            rejected_reservations: AtomicU64::new(0),
        })
    }

    /// Registers the metrics, with labels that name the protocols.
    pub(crate) fn register(
        self: &Arc<Self>,
        registry: &Registry,
        labels: &'static [(&'static str, &'static str)],
    ) {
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

    /// Admits a connection, unless the connection limit is reached.
    pub(crate) fn admit(self: &Arc<Self>, client: Arc<ClientConnection>) -> Option<ConnectionPermit> {
        let memory = self.limits.memory.open_account(Arc::clone(&client));
        let id = memory.id;
        if !self.limits.slots.add(id, &client) {
            self.count_rejected();
            return None;
        }
        self.open_by_protocol[client.protocol as usize].fetch_add(1, Ordering::Relaxed);
        self.accepted.fetch_add(1, Ordering::Relaxed);
        client.admitted.get_or_init(|| (Arc::downgrade(self), id));
        Some(ConnectionPermit { connections: Arc::clone(self), memory, id, client })
    }

    /// A permit that stands for all connections of a listener for the system, which has no connection limit.
    pub(crate) fn for_system(protocol: Protocol, pool: Arc<Pool>) -> ConnectionPermit {
        let client = ClientConnection::of_user(protocol, UserId::SYSTEM);
        Self::sharing(ConnectionLimits::new(1, pool, WaitCounters::default()))
            .admit(client)
            .expect("it is the only connection")
    }

    fn count_rejected(&self) {
        self.rejected.fetch_add(1, Ordering::Relaxed);
        self.limits.counters.count_rejections(1);
    }

    /// Closes all connections that are open now. Those of gRPC and HTTP first complete their requests, which
    /// may be stale reads or admin calls. The others are closed at once, without a reply.
    pub(crate) fn disconnect_all(&self) {
        std::mem::take(&mut *self.disconnection.lock()).cancel();
    }

    /// Completes at the next call of [`Self::disconnect_all`].
    pub(crate) fn disconnection(&self) -> WaitForCancellationFutureOwned {
        // A token of its own, because all connections would share the lock of the common one.
        self.disconnection.lock().child_token().cancelled_owned()
    }

    /// The maximum number of open connections.
    pub(crate) fn max_connections(&self) -> usize {
        self.limits.slots.capacity()
    }

    /// The number of open connections.
    pub(crate) fn open(&self) -> usize {
        self.open_by_protocol.iter().map(|open| open.load(Ordering::Relaxed)).sum()
    }

    /// The number of open connections of a protocol.
    pub(crate) fn open_for(&self, protocol: Protocol) -> usize {
        self.open_by_protocol[protocol as usize].load(Ordering::Relaxed)
    }

    /// The number of connections accepted since the node started.
    pub(crate) fn accepted(&self) -> u64 {
        self.accepted.load(Ordering::Relaxed)
    }

    /// The number of connections rejected over the connection limit, or over the share of their user.
    pub(crate) fn rejected(&self) -> u64 {
        self.rejected.load(Ordering::Relaxed)
    }

    /// The bytes of the pool that are in use.
    pub(crate) fn reserved_bytes(&self) -> usize {
        self.limits.memory.pool.used()
    }

    /// The pool that their memory comes from.
    pub(crate) fn pool(&self) -> &Arc<Pool> {
        &self.limits.memory.pool
    }

    /// About how much more a client may take for work that could also wait, such as the rest of a pipeline.
    pub(crate) fn spare_bytes(&self, client: &ClientConnection) -> usize {
        self.limits.memory.spare_bytes(client)
    }

    /// The maximum of bytes that the connections of one user and protocol may reserve together.
    pub(crate) fn max_bytes(&self) -> usize {
        self.limits.memory.pool.max_share()
    }

    /// The number of reservations rejected over the memory limit.
    pub(crate) fn rejected_reservations(&self) -> u64 {
        self.rejected_reservations.load(Ordering::Relaxed)
    }
}

impl ConnectionPermit {
    /// Sets the memory that the connection reserves. On an error the old reservation stays.
    pub(crate) fn reserve(&mut self, bytes: usize) -> Result<(), MemoryLimitReached> {
        self.memory.resize(bytes).inspect_err(|_| {
            self.connections.rejected_reservations.fetch_add(1, Ordering::Relaxed);
            self.connections.pool().counters.count_rejections(1);
        })
    }

    /// The same without a limit.
    pub(crate) fn reserve_anyway(&mut self, bytes: usize) {
        self.memory.force_resize(bytes);
    }

    /// The limits and counters that this connection belongs to.
    pub(crate) fn connections(&self) -> &Arc<Connections> {
        &self.connections
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.connections.limits.slots.remove(self.id, self.client.protocol);
        self.connections.open_by_protocol[self.client.protocol as usize].fetch_sub(1, Ordering::Relaxed);
    }
}

/// Writes some of these bytes, and returns their number. If there are none, flushes the stream and
/// returns `None`: with TLS, written bytes may still be in a buffer. Cancel safe.
pub(crate) async fn write_or_flush(
    stream: &mut (impl AsyncWrite + Unpin),
    bytes: &[u8],
) -> std::io::Result<Option<usize>> {
    if bytes.is_empty() {
        return stream.flush().await.map(|()| None);
    }
    stream.write(bytes).await.map(Some)
}

/// Rejects a connection by writing these bytes to it.
pub(crate) fn reject_with(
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
/// limit are rejected. Returns when all handlers have ended; they must watch their child of `stop`.
pub(crate) async fn serve<C, F, R>(
    listener: Listener,
    protocol: Protocol,
    connections: Arc<Connections>,
    reject: R,
    stop: CancellationToken,
    handle: C,
) where
    C: Fn(Box<dyn Duplex>, ConnectionPermit, CancellationToken) -> F,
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
                // All connections would share the lock of a clone.
                let handler = handle(stream, permit, stop.child_token());
                let handling = client.run_until_replaced(Box::pin(handler));
                let disconnection = connections.disconnection();
                running.spawn(async move {
                    tokio::select! {
                        biased;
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
    use runtime::security::access::{Caller, Transport};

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
        let all = Connections::new(4, 100);
        let access = node_for_tests::access_with_user();
        let admit = |()| {
            all.admit(ClientConnection::new(Protocol::Redis, String::new(), Transport::new(None), true))
                .unwrap()
        };
        let log_in =
            |permit: &ConnectionPermit| permit.client.record_request(&access, &Caller::System).is_ok();
        let is_replaced = |permit: &ConnectionPermit| permit.client.is_replaced.load(Ordering::Acquire);
        let early = [(); 4].map(admit);
        assert_eq!(early.each_ref().map(log_in), [true, true, true, false]);
        early[3].client.record_request(&access, &Caller::Anonymous).unwrap();
        let late = [(); 3].map(admit);
        assert_eq!(early.each_ref().map(is_replaced), [false, false, false, true]);
        assert_eq!(late.each_ref().map(is_replaced), [true, false, false]);
        drop(early);
        assert_eq!(late.each_ref().map(log_in), [false, true, true]);
    }

    #[test]
    fn a_flood_on_one_port_replaces_no_client_of_another() {
        let all = Connections::new(4, 100);
        let admit =
            |protocol| all.admit(ClientConnection::new(protocol, String::new(), Transport::new(None), true));
        let probe = admit(Protocol::Http).unwrap();
        let _flood = [Protocol::Redis; 10].map(admit);
        assert!(!probe.client.is_replaced.load(Ordering::Acquire));
    }

    #[test]
    fn rejected_logins_leave_room_for_new_clients_if_security_is_optional() {
        let all = Connections::new(8, 100);
        let access = node_for_tests::access_with_user();
        let logins = [(); 20].map(|()| {
            let permit = all.admit(ClientConnection::local(Protocol::Grpc)).unwrap();
            (permit.client.record_request(&access, &Caller::System), permit)
        });
        assert_eq!(logins.iter().filter(|(login, _)| login.is_ok()).count(), 6);
    }

    #[test]
    fn all_listeners_share_the_limit_and_each_finds_room() {
        let limits = ConnectionLimits::new(120, Pool::new(100), WaitCounters::default());
        let fill = |protocol, user| {
            let listener = Connections::sharing(Arc::clone(&limits));
            std::iter::from_fn(|| listener.admit(ClientConnection::of_user(protocol, user)))
                .collect::<Vec<_>>()
        };
        let open = [
            fill(Protocol::Redis, UserId::ANONYMOUS),
            fill(Protocol::Http, UserId::ANONYMOUS),
            fill(Protocol::Grpc, UserId::ANONYMOUS),
        ];
        assert_eq!(open.each_ref().map(Vec::len), [90, 22, 6]);
    }

    #[test]
    fn the_memory_of_one_user_does_not_end_the_pipelining_of_another() {
        let all = Connections::new(2, 64 << 20);
        let [mut greedy, other] = [b"eve", b"ann"]
            .map(|name| all.admit(ClientConnection::of_user(Protocol::Redis, UserId::named(name))).unwrap());
        greedy.reserve(ALLOWANCE_BYTES + (40 << 20)).unwrap();
        assert_eq!([greedy, other].each_ref().map(|permit| all.spare_bytes(&permit.client)), [0, 12 << 20]);
    }

    #[test]
    fn large_requests_before_authentication_leave_half_of_the_memory() {
        const MIB: usize = 1 << 20;
        let all = Connections::new(3, 10 * MIB);
        let access = node_for_tests::access_with_user();
        let [mut one, mut two, mut three] = [(); 3].map(|()| {
            let client = ClientConnection::new(Protocol::Grpc, String::new(), Transport::new(None), true);
            all.admit(client).unwrap()
        });
        assert_eq!(
            [one.reserve(9 * MIB), one.reserve(3 * MIB), two.reserve(2 * MIB)],
            [Err(MemoryLimitReached), Ok(()), Ok(())]
        );
        assert_eq!((three.reserve(MIB), three.reserve(1_000)), (Err(MemoryLimitReached), Ok(())));
        three.client.record_request(&access, &Caller::System).unwrap();
        assert_eq!(three.reserve(4 * MIB), Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn at_the_memory_limit_only_stalled_clients_are_closed() {
        let all = Connections::new(4, 134);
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
        let [mut greedy, mut idle] = [b"eve", b"ann"]
            .map(|name| all.admit(ClientConnection::of_user(Protocol::Redis, UserId::named(name))).unwrap());
        idle.reserve(ALLOWANCE_BYTES + 30).unwrap();
        for _ in 0..3 {
            greedy.reserve(ALLOWANCE_BYTES + 75).unwrap_err();
            tokio::time::advance(STALL_TIMEOUT).await;
        }
        assert!(!idle.client.is_replaced.load(Ordering::Acquire));
    }

    #[test]
    fn rejected_connections_and_reservations_are_never_counted() {
        let all = Connections::new(3, 136);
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
