//! An accepted connection, with or without TLS.

use std::io::{self, IoSlice};
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::BoxFuture;
use state_machine::access::SecurityMode;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, Timeout};
use tokio_rustls::server::TlsStream;
use tokio_rustls::{Accept, TlsAcceptor};
use tonic::transport::server::Connected;

use super::{Audience, Tls, certificates};
use crate::seams::clock::WallClock;
use crate::seams::network::{ByteStream, Socket};
use crate::security::access::Transport;

/// The first byte of a TLS connection: the type of a handshake record. No other protocol of a node
/// begins with it.
const TLS_HANDSHAKE: u8 = 0x16;
/// The maximum time of a handshake, from the first byte on.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// An accepted connection. Its first byte decides whether it uses TLS. Reads and writes wait for
/// the byte and the handshake.
///
/// Until then, only one task may use it, because a socket wakes only the last one that waits. As
/// for every TLS stream, written data may stay in a buffer until it is flushed.
pub struct ServerStream {
    transport: Arc<Transport>,
    state: State,
    /// Ends when the certificate of the client expires, and with it the connection.
    expiry: Option<Pin<Box<Sleep>>>,
}

type Handshake = Timeout<Accept<Box<dyn Socket>>>;

enum State {
    /// The client has sent nothing yet.
    Undecided(Box<dyn Socket>, Arc<Tls>, Audience),
    Handshake(Pin<Box<Handshake>>, Audience),
    Plain(Box<dyn Socket>),
    /// A peer without TLS, and a future that ends once security is required.
    PlainPeer(Box<dyn Socket>, BoxFuture<'static, ()>),
    Tls(Box<TlsStream<Box<dyn Socket>>>),
    Failed,
}

impl ServerStream {
    pub(super) fn new(tls: Arc<Tls>, audience: Audience, stream: Box<dyn Socket>) -> Self {
        // Without an address, the client is gone already. It must not count as local.
        let client = stream.peer_addr().map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |address| address.ip());
        let state = State::Undecided(stream, tls, audience);
        Self { transport: Transport::new(Some(client)), state, expiry: None }
    }

    /// Whether the connection is secure. It is known after the first read.
    pub fn transport(&self) -> &Arc<Transport> {
        &self.transport
    }

    /// The stream, once the first byte and the handshake are complete.
    fn decided(&mut self) -> Option<Pin<&mut dyn ByteStream>> {
        let stream: &mut dyn ByteStream = match &mut self.state {
            State::Plain(stream) | State::PlainPeer(stream, _) => &mut **stream,
            State::Tls(stream) => &mut **stream,
            State::Undecided(..) | State::Handshake(..) | State::Failed => return None,
        };
        Some(Pin::new(stream))
    }

    /// Waits for the first byte and the handshake. Closes the connection of a plain peer once security
    /// is required.
    fn poll_decided(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Pin<&mut dyn ByteStream>>> {
        while !matches!(self.state, State::Plain(_) | State::PlainPeer(..) | State::Tls(_)) {
            // After an error, the state stays `Failed`.
            match std::mem::replace(&mut self.state, State::Failed) {
                State::Undecided(mut stream, tls, audience) => {
                    let mut first = [0];
                    let Poll::Ready(length) = stream.poll_peek(context, &mut ReadBuf::new(&mut first))?
                    else {
                        self.state = State::Undecided(stream, tls, audience);
                        return Poll::Pending;
                    };
                    self.state = match length {
                        // The client has closed the connection. The next read returns that.
                        0 => State::Plain(stream),
                        _ => tls.decide(audience, stream, first == [TLS_HANDSHAKE])?,
                    };
                }
                State::Handshake(mut handshake, audience) => {
                    let Poll::Ready(finished) = handshake.as_mut().poll(context) else {
                        self.state = State::Handshake(handshake, audience);
                        return Poll::Pending;
                    };
                    let stream = finished??;
                    let client = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
                    if audience == Audience::Clients
                        && let Some(certificate) = client
                    {
                        let expires_ms =
                            certificates::expiry(certificate).map_err(|_| io::ErrorKind::InvalidData)?;
                        let left = expires_ms.saturating_sub(WallClock::default().now_ms());
                        self.expiry = Some(Box::pin(tokio::time::sleep(Duration::from_millis(left))));
                        self.transport.set_certificate_names(certificates::names(certificate));
                    }
                    self.state = State::Tls(Box::new(stream));
                    self.transport.set_encrypted();
                }
                State::Plain(_) | State::PlainPeer(..) | State::Tls(_) | State::Failed => break,
            }
        }
        if let State::PlainPeer(_, required) = &mut self.state
            && required.as_mut().poll(context).is_ready()
        {
            self.state = State::Failed;
            return Poll::Ready(Err(peer_without_tls()));
        }
        if let Some(expiry) = &mut self.expiry
            && expiry.as_mut().poll(context).is_ready()
        {
            self.state = State::Failed;
            let message = "the certificate of the client has expired";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::PermissionDenied, message)));
        }
        Poll::Ready(self.decided().ok_or_else(|| io::ErrorKind::NotConnected.into()))
    }
}

impl Tls {
    /// The next state of a connection that has sent its first byte.
    fn decide(&self, audience: Audience, stream: Box<dyn Socket>, uses_tls: bool) -> io::Result<State> {
        if uses_tls {
            let certificates = match audience {
                Audience::Clients => self.clients.current(),
                Audience::Peers => self.peers.current(),
            };
            let Some(certificates) = certificates else {
                return match audience {
                    // The protocol rejects the handshake as bad input, and explains that.
                    Audience::Clients => Ok(State::Plain(stream)),
                    Audience::Peers => Err(io::Error::other("this node has no certificate")),
                };
            };
            let handshake = TlsAcceptor::from(Arc::clone(&certificates.server)).accept(stream);
            let handshake = Box::pin(tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake));
            return Ok(State::Handshake(handshake, audience));
        }
        if audience == Audience::Clients {
            return Ok(State::Plain(stream));
        }
        if self.access.policy().mode == SecurityMode::Required {
            self.access.record_plain_peer(stream.peer_addr()?.ip());
            return Err(peer_without_tls());
        }
        let mut policy = self.access.changes();
        let required = async move {
            let _ = policy.wait_for(|policy| policy.mode == SecurityMode::Required).await;
        };
        Ok(State::PlainPeer(stream, Box::pin(required)))
    }
}

fn peer_without_tls() -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, "connections of nodes must use TLS")
}

impl Connected for ServerStream {
    type ConnectInfo = Arc<Transport>;

    fn connect_info(&self) -> Arc<Transport> {
        Arc::clone(&self.transport)
    }
}

impl AsyncRead for ServerStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_decided(context))?.poll_read(context, into)
    }
}

impl AsyncWrite for ServerStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_decided(context))?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_decided(context))?.poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Before the first byte, nothing was written that could be flushed.
    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().decided().map_or(Poll::Ready(Ok(())), |stream| stream.poll_flush(context))
    }

    /// A silent client must not delay this, so an undecided connection is closed.
    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if let Some(stream) = this.decided() {
            return stream.poll_shutdown(context);
        }
        this.state = State::Failed;
        Poll::Ready(Ok(()))
    }
}
