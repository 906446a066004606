//! Ports and connections in memory. The kernel would take unread data, and deliver it while the clock is paused.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::future::BoxFuture;
use runtime::seams::network::{AcceptResult, Acceptor, Socket};
use runtime::seams::simulation::Network;
use tokio::io::{AsyncBufRead as _, AsyncRead, AsyncWrite, BufReader, DuplexStream, ReadBuf};
use tokio::sync::{Mutex, mpsc};

pub(crate) const NETWORK: Network =
    Network { open: |address| Box::pin(async move { Ok(Box::new(connect(&address)) as _) }) };

/// The unread data of each direction.
const BUFFER_BYTES: usize = 16 << 10;
const ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 1);

thread_local! {
    static PORTS: RefCell<HashMap<String, mpsc::UnboundedSender<DuplexStream>>> = RefCell::default();
}

struct Port(Mutex<mpsc::UnboundedReceiver<DuplexStream>>);

struct AcceptedStream(BufReader<DuplexStream>);

pub(crate) fn listen(address: String) -> Box<dyn Acceptor> {
    let (sender, receiver) = mpsc::unbounded_channel();
    PORTS.with_borrow_mut(|ports| ports.insert(address, sender));
    Box::new(Port(Mutex::new(receiver)))
}

pub(crate) fn connect(address: &str) -> DuplexStream {
    let (client, server) = tokio::io::duplex(BUFFER_BYTES);
    // A node that stops has closed its ports. The client then reads the end of the stream.
    let _ = PORTS.with_borrow(|ports| ports[address].send(server));
    client
}

impl Acceptor for Port {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(ADDRESS)
    }

    fn accept(&self) -> BoxFuture<'_, AcceptResult> {
        Box::pin(async {
            let stream = self.0.lock().await.recv().await.unwrap();
            Ok(Box::new(AcceptedStream(BufReader::with_capacity(1, stream))) as _)
        })
    }
}

impl Socket for AcceptedStream {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Ok(ADDRESS)
    }

    fn poll_peek(&mut self, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<usize>> {
        let next = ready!(Pin::new(&mut self.0).poll_fill_buf(context))?;
        into.put_slice(next);
        Poll::Ready(Ok(next.len()))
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

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
