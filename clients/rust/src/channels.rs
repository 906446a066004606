//! Connections to nodes. They are opened on first use, kept open, and shared by all calls.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use parking_lot::RwLock;
use tokio::net::UnixStream;
use tokio::time::Instant;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Request, Status};
use tower::service_fn;

use crate::error::{ConnectErrorKind, Error};
use crate::options::{Connect, Credentials, Options, Tls};
use crate::probe::{self, ProbeError};
use crate::route::Address;
use crate::throttle::Throttle;
use crate::tls;

/// The maximum size of a message in both directions: a batch of 16 MiB and its overhead.
pub(crate) const MAX_MESSAGE: usize = 20 * 1024 * 1024;
/// The interval of keepalive pings. Without a response within [`KEEPALIVE_TIMEOUT`] the connection
/// is closed, so that a machine that has disappeared is noticed.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
const STREAM_WINDOW: u32 = 4 * 1024 * 1024;
const CONNECTION_WINDOW: u32 = 8 * 1024 * 1024;
/// How long a node is avoided after it did not respond: at first, and at most. The time doubles
/// with each failure until the node responds.
const SUSPICION_DURATION: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(16));

/// A connection to a node that authenticates each call.
pub(crate) type Connection = InterceptedService<Channel, Authorization>;

/// Adds the user's credentials to each call, if the client has any.
#[derive(Debug, Clone)]
pub(crate) struct Authorization(Option<Credentials>);

impl Interceptor for Authorization {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(credentials) = &self.0 {
            request.metadata_mut().insert("authorization", credentials.authorization());
        }
        Ok(request)
    }
}

/// The connections to all nodes that were ever called. Their number is limited by the number of
/// addresses that the cluster's nodes have had.
#[derive(Debug)]
pub(crate) struct Channels {
    connect_timeout: Duration,
    connect: Option<Connect>,
    tls: Option<Tls>,
    authorization: Authorization,
    is_local_only: bool,
    per_node: usize,
    nodes: RwLock<HashMap<Address, Arc<Node>>>,
}

#[derive(Debug)]
struct Node {
    channels: Vec<Channel>,
    next: AtomicUsize,
    suspicion: RwLock<Option<Suspicion>>,
    throttle: Arc<Throttle>,
}

#[derive(Debug, Clone, Copy)]
struct Suspicion {
    duration: Duration,
    until: Instant,
}

impl Channels {
    /// Creates an empty set of connections.
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            connect_timeout: options.connect_timeout,
            connect: options.connect,
            tls: options.tls.clone(),
            authorization: Authorization(options.credentials.clone()),
            is_local_only: options.is_local_only(),
            per_node: options.connections_per_node.clamp(1, 4),
            nodes: RwLock::default(),
        }
    }

    /// A connection to a node. It is opened on first use, and again after a failure.
    pub(crate) fn get(&self, address: &Address) -> Result<Connection, Error> {
        let node = self.node(address)?;
        let index = node.next.fetch_add(1, Ordering::Relaxed) % node.channels.len().max(1);
        let channel = node.channels.get(index).cloned().ok_or_else(|| bad(address, &"no connection"))?;
        Ok(InterceptedService::new(channel, self.authorization.clone()))
    }

    /// The limit on the calls to a node.
    pub(crate) fn throttle(&self, address: &Address) -> Result<Arc<Throttle>, Error> {
        Ok(Arc::clone(&self.node(address)?.throttle))
    }

    /// Opens a connection now, to check whether a node listens at the address.
    pub(crate) async fn try_connect(&self, address: &Address) -> Result<(), ProbeError> {
        let endpoint = self
            .endpoint(address)
            .map_err(|error| ProbeError::Unreachable(ConnectErrorKind::Other, error.to_string()))?;
        if self.connect.is_some() {
            return Ok(());
        }
        let unreachable =
            |error: std::io::Error| ProbeError::Unreachable(tls::error_kind(&error), error.to_string());
        if let Some(path) = socket_path(address) {
            return UnixStream::connect(path).await.map(drop).map_err(unreachable);
        }
        let address = host_and_port(endpoint.uri());
        match &self.tls {
            Some(tls) => {
                tls::connect(tls, &address, self.connect_timeout).await.map(drop).map_err(unreachable)
            }
            None => probe::probe(&address, self.connect_timeout).await,
        }
    }

    /// Checks the syntax of an address.
    pub(crate) fn check(&self, address: &Address) -> Result<(), Error> {
        self.endpoint(address).map(|_| ())
    }

    /// Avoids this node for a while, because it did not respond.
    pub(crate) fn suspect(&self, address: &Address) {
        if let Some(node) = self.nodes.read().get(address) {
            let mut suspicion = node.suspicion.write();
            *suspicion = Some(Suspicion::after(*suspicion, Instant::now()));
        }
    }

    /// Ends the avoidance of a node, because it has responded.
    pub(crate) fn trust(&self, address: &Address) {
        if let Some(node) = self.nodes.read().get(address)
            && node.suspicion.read().is_some()
        {
            *node.suspicion.write() = None;
        }
    }

    /// Whether the node is currently avoided.
    pub(crate) fn is_suspect(&self, address: &Address) -> bool {
        let nodes = self.nodes.read();
        let suspicion = nodes.get(address).and_then(|node| *node.suspicion.read());
        suspicion.is_some_and(|suspicion| Instant::now() < suspicion.until)
    }

    fn node(&self, address: &Address) -> Result<Arc<Node>, Error> {
        if let Some(node) = self.nodes.read().get(address) {
            return Ok(Arc::clone(node));
        }
        let endpoint = self.endpoint(address)?;
        let mut nodes = self.nodes.write();
        let node = nodes.entry(Arc::clone(address)).or_insert_with(|| {
            let channels = (0..self.per_node).map(|_| self.open(address, &endpoint)).collect();
            Arc::new(Node {
                channels,
                next: AtomicUsize::new(0),
                suspicion: RwLock::default(),
                throttle: Arc::default(),
            })
        });
        Ok(Arc::clone(node))
    }

    fn open(&self, address: &Address, endpoint: &Endpoint) -> Channel {
        let with_timeout = endpoint.clone().connect_timeout(self.connect_timeout);
        match (self.connect, &self.tls) {
            (Some(connect), _) => connect(with_timeout),
            (None, Some(tls)) if socket_path(address).is_none() => {
                tls.connect_lazily(endpoint, self.connect_timeout)
            }
            _ => with_timeout.connect_lazy(),
        }
    }

    fn endpoint(&self, address: &Address) -> Result<Endpoint, Error> {
        let is_url = address.contains("://") || socket_path(address).is_some();
        let url = if is_url { address.to_string() } else { format!("http://{address}") };
        let endpoint = Endpoint::from_shared(url).map_err(|error| bad(address, &error))?;
        if socket_path(address).is_none() {
            if endpoint.uri().port().is_none() {
                return Err(bad(address, &"the port is missing"));
            }
            if self.is_local_only && !is_on_this_machine(endpoint.uri()) {
                return Err(bad(address, &"a secret is sent to other machines only over TLS"));
            }
        }
        Ok(endpoint
            .tcp_nodelay(true)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW))
    }
}

impl Tls {
    /// Creates a channel to any gRPC server. It connects on first use, and again after the connection
    /// has failed.
    pub fn connect_lazily(&self, endpoint: &Endpoint, connect_timeout: Duration) -> Channel {
        let tls = self.clone();
        // The connector has its own timeout. That of an endpoint would not be recognised as a failure
        // to connect, after which every call can be retried.
        endpoint.connect_with_connector_lazy(service_fn(move |uri: Uri| {
            let tls = tls.clone();
            async move { tls::connect(&tls, &host_and_port(&uri), connect_timeout).await.map(TokioIo::new) }
        }))
    }
}

impl Suspicion {
    /// Calls that were in flight at the same time and failed together count as one failure.
    fn after(earlier: Option<Self>, now: Instant) -> Self {
        let duration = match earlier {
            Some(earlier) if now < earlier.until => earlier.duration,
            Some(earlier) => (earlier.duration * 2).min(SUSPICION_DURATION.1),
            None => SUSPICION_DURATION.0,
        };
        Self { duration, until: now + duration }
    }
}

/// The path in the address of a Unix socket: `unix:PATH`.
pub(crate) fn socket_path(address: &str) -> Option<&str> {
    let path = address.strip_prefix("unix:")?;
    Some(path.strip_prefix("//").unwrap_or(path))
}

fn host_and_port(uri: &Uri) -> String {
    format!("{}:{}", uri.host().unwrap_or_default(), uri.port_u16().unwrap_or_default())
}

fn is_on_this_machine(uri: &Uri) -> bool {
    let host = uri.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

fn bad(address: &Address, why: &dyn std::fmt::Display) -> Error {
    Error::BadEndpoint { endpoint: address.to_string(), why: why.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_contain_the_credentials_of_the_user() {
        let options = Options { credentials: Some(Credentials::new("ann", "s")), ..Options::default() };
        let call = |options: Options| Channels::new(&options).authorization.call(Request::new(())).unwrap();
        let call_of_ann = call(options);
        let value = call_of_ann.metadata().get("authorization").unwrap();
        assert!(value == "Basic YW5uOnM=" && value.is_sensitive());
        assert!(call(Options::default()).metadata().is_empty());
    }

    #[test]
    fn secrets_are_sent_to_other_machines_only_over_tls() {
        let is_allowed = |address: &str, tls| {
            let credentials = Some(Credentials::new("ann", "s"));
            let channels = Channels::new(&Options { credentials, tls, ..Options::default() });
            channels.check(&Address::from(address)).is_ok()
        };
        for local in ["127.0.0.1:1", "[::1]:1", "localhost:1", "unix:/admin.sock"] {
            assert!(is_allowed(local, None), "{local}");
        }
        for remote in ["10.0.0.1:1", "localhost.example.com:1", "http://db:1"] {
            assert!(!is_allowed(remote, None), "{remote}");
            assert!(is_allowed(remote, Some(Tls::Ca("ca.crt".into()))), "{remote}");
        }
    }

    #[test]
    fn suspicion_grows_with_each_separate_failure_up_to_a_maximum() {
        let now = Instant::now();
        let first = Suspicion::after(None, now);
        assert_eq!(first.duration, SUSPICION_DURATION.0);
        let together = Suspicion::after(Some(first), now + SUSPICION_DURATION.0 / 2);
        assert_eq!(together.duration, SUSPICION_DURATION.0);
        let mut last = first;
        for _ in 0..10 {
            let next = Suspicion::after(Some(last), last.until);
            assert!(next.duration > last.duration || next.duration == SUSPICION_DURATION.1);
            last = next;
        }
        assert_eq!(last.duration, SUSPICION_DURATION.1);
    }
}
