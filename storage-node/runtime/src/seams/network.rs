//! Connections to other nodes, and the ports on which a node accepts connections.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;

use super::simulation;

/// A byte stream to another node.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<W: AsyncRead + AsyncWrite + Send + Unpin + 'static> ByteStream for W {}

/// An accepted TCP connection, real or simulated.
pub trait Socket: ByteStream {
    fn peer_addr(&self) -> io::Result<SocketAddr>;

    /// Reads bytes without consuming them.
    fn poll_peek(&mut self, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<usize>>;
}

impl Socket for TcpStream {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        // A listener on `[::]` reports an IPv4 client as `::ffff:a.b.c.d`.
        Self::peer_addr(self).map(|address| SocketAddr::new(address.ip().to_canonical(), address.port()))
    }

    fn poll_peek(&mut self, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<usize>> {
        Self::poll_peek(self, context, into)
    }
}

/// A bound TCP port, real or simulated.
pub trait Acceptor: Send + Sync + 'static {
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// Waits for the next connection. Cancel safe.
    fn accept(&self) -> BoxFuture<'_, AcceptResult>;
}

impl Acceptor for TcpListener {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Self::local_addr(self)
    }

    fn accept(&self) -> BoxFuture<'_, AcceptResult> {
        Box::pin(async {
            let (stream, _) = Self::accept(self).await?;
            // Responses are written whole, so waiting to fill a packet would only delay them.
            let _ = stream.set_nodelay(true);
            Ok(Box::new(stream) as _)
        })
    }
}

/// The result of accepting a connection.
pub type AcceptResult = io::Result<Box<dyn Socket>>;

/// The result of opening a connection.
pub type ConnectResult = io::Result<Box<dyn ByteStream>>;

/// A connection that is being opened.
pub type ConnectFuture = BoxFuture<'static, ConnectResult>;

/// Whether connections to other nodes use TLS.
#[derive(Clone, Default)]
pub(crate) struct PeerTls {
    /// The configuration of TLS. None: connections are plain.
    pub config: Option<Arc<ClientConfig>>,
    /// Whether a connection fails if it cannot use TLS. Otherwise it is then plain.
    pub is_required: bool,
}

/// Returns the current settings, which may change while the process runs.
type CurrentTls = Box<dyn Fn() -> PeerTls + Send + Sync>;

/// Connections are opened from many places, and a process has one node.
static PEER_TLS: OnceLock<CurrentTls> = OnceLock::new();

/// Sets how this process connects to other nodes. Simulated nodes never use TLS.
pub(crate) fn set_tls(current: impl Fn() -> PeerTls + Send + Sync + 'static) {
    if !simulation::is_active() {
        // Only tests start several nodes in one process. The first one decides.
        let _ = PEER_TLS.set(Box::new(current));
    }
}

/// The DNS name in the certificates of all nodes. So a node can have any address.
pub(crate) fn peer_name() -> ServerName<'static> {
    ServerName::try_from(internal::PEER_NAME).expect("this is a valid DNS name")
}

/// All connections to a port.
pub fn incoming(acceptor: Box<dyn Acceptor>) -> BoxStream<'static, AcceptResult> {
    Box::pin(stream::unfold(acceptor, |acceptor| async { Some((acceptor.accept().await, acceptor)) }))
}

/// Opens a connection to `host:port`, by TCP or through the simulated network.
pub async fn open(address: &str) -> ConnectResult {
    match simulation::network() {
        Some(network) => (network.open)(address.to_owned()).await,
        None => open_with(address, current_tls()).await,
    }
}

fn current_tls() -> PeerTls {
    PEER_TLS.get().map_or_default(|current| current())
}

/// Opens a connection with these settings. The caller limits the time.
pub(crate) async fn open_with(address: &str, tls: PeerTls) -> ConnectResult {
    let Some(config) = tls.config else {
        if tls.is_required {
            return Err(io::Error::other(
                "security is required, but this node has no certificate for connections to other nodes",
            ));
        }
        return Ok(Box::new(open_tcp(address).await?));
    };
    let stream = open_tcp(address).await?;
    match TlsConnector::from(config).connect(peer_name(), stream).await {
        Ok(stream) => Ok(Box::new(stream)),
        Err(error) if tls.is_required => Err(error),
        Err(error) => {
            // The other node has no certificates yet.
            tracing::debug!(address, %error, "no TLS to another node");
            Ok(Box::new(open_tcp(address).await?))
        }
    }
}

async fn open_tcp(address: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}
