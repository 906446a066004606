//! Adapters from the simulated network to the nodes and to gRPC.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use runtime::seams::network::{AcceptResult, Acceptor, ConnectResult, Socket};
use runtime::seams::simulation::Network;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::codegen::http::Uri;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;
use turmoil::net::{TcpListener, TcpStream};

/// The network for connections between nodes.
pub const NETWORK: Network = Network { open };

fn open(address: String) -> BoxFuture<'static, ConnectResult> {
    Box::pin(async move { Ok(Box::new(TcpStream::connect(address).await?) as _) })
}

/// Creates a channel that connects on first use.
pub fn connect_lazily(endpoint: Endpoint) -> Channel {
    endpoint.connect_with_connector_lazy(service_fn(dial))
}

async fn dial(to: Uri) -> io::Result<TokioIo<TcpStream>> {
    let address = to.host().zip(to.port_u16());
    let address = address.ok_or_else(|| io::Error::other(format!("{to} has no host or no port")))?;
    Ok(TokioIo::new(TcpStream::connect(address).await?))
}

/// Binds a port of the current node.
pub async fn listen(port: u16) -> io::Result<Box<dyn Acceptor>> {
    Ok(Box::new(Port(TcpListener::bind(("0.0.0.0", port)).await?)))
}

struct Port(TcpListener);

impl Acceptor for Port {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    fn accept(&self) -> BoxFuture<'_, AcceptResult> {
        Box::pin(async { Ok(Box::new(AcceptedStream(self.0.accept().await?.0)) as _) })
    }
}

/// An accepted connection.
struct AcceptedStream(TcpStream);

impl Socket for AcceptedStream {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.0.peer_addr()
    }

    fn poll_peek(&mut self, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<usize>> {
        self.0.poll_peek(context, into)
    }
}

impl AsyncRead for AcceptedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, into)
    }
}

impl AsyncWrite for AcceptedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_write(context, &parts.iter().map(|part| &**part).collect::<Vec<_>>().concat())
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
