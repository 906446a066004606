//! Accepts connections to the peer port and separates framed and relayed connections from HTTP/2.

use std::collections::VecDeque;
use std::future::ready;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::{Stream, StreamExt};
use runtime::seams::network::ByteStream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;

use super::transport::{FramedTransport, GREETING, other_protocol_error};
use super::{probe, relay};

/// The maximum time until a new connection has sent its first bytes.
const GREETING_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of connections that have sent nothing yet. They must not block others: each
/// new connection is accepted, and the one accepted this many before it is closed if it is still
/// silent.
const MAX_SILENT_CONNECTIONS: usize = 1024;

/// A connection to the peer port that does not use HTTP/2.
pub enum InboundConnection<C> {
    Framed(FramedTransport),
    /// The caller wants to reach another node.
    Relay(C),
}

/// Passes framed and relayed connections to `take`, and returns all others for the HTTP/2 server. Framed
/// connections with another version of the peer protocol are rejected.
pub fn accept<C: Connected + ByteStream>(
    incoming: impl Stream<Item = io::Result<C>> + Send,
    take: impl Fn(InboundConnection<C>) + Clone + Send,
) -> impl Stream<Item = io::Result<PeekedConnection<C>>> + Send {
    let mut newest = VecDeque::with_capacity(MAX_SILENT_CONNECTIONS);
    let told_apart = incoming.map(move |connection| {
        let take = take.clone();
        let evicted = CancellationToken::new();
        if newest.len() == MAX_SILENT_CONNECTIONS {
            // Dropping the guard cancels its token.
            newest.pop_front();
        }
        newest.push_back(evicted.clone().drop_guard());
        async move {
            let mut connection = match connection {
                Ok(connection) => connection,
                Err(error) => return Some(Err(error)),
            };
            let mut first = GREETING;
            let greeted = async {
                connection.read_exact(&mut first).await?;
                // The peer gets its own greeting back. With another version, it then reads why it is
                // rejected.
                if is_framed(first) {
                    connection.write_all(&first).await?;
                    connection.flush().await?;
                } else if first == probe::GREETING {
                    probe::respond(&mut connection).await?;
                }
                io::Result::Ok(())
            };
            let greeted = tokio::time::timeout(GREETING_TIMEOUT, greeted);
            evicted.run_until_cancelled(greeted).await?.ok()?.ok()?;
            if first == probe::GREETING {
                return None;
            }
            if first == relay::GREETING {
                take(InboundConnection::Relay(connection));
                return None;
            }
            if !is_framed(first) {
                return Some(Ok(PeekedConnection { first: Bytes::copy_from_slice(&first), connection }));
            }
            let transport = FramedTransport::new(Box::new(connection));
            if first == GREETING {
                take(InboundConnection::Framed(transport));
            } else {
                transport.reject(&other_protocol_error()).await;
            }
            None
        }
    });
    // One more than the maximum: a connection is accepted before the oldest one is closed.
    told_apart.buffer_unordered(MAX_SILENT_CONNECTIONS + 1).filter_map(ready)
}

/// Whether a greeting is that of a framed connection, of any version.
fn is_framed(greeting: [u8; GREETING.len()]) -> bool {
    greeting[..GREETING.len() - 1] == GREETING[..GREETING.len() - 1]
}

/// A connection whose first bytes were read already. They are replayed to its reader.
#[derive(Debug)]
pub struct PeekedConnection<C> {
    first: Bytes,
    connection: C,
}

impl<C: Connected> Connected for PeekedConnection<C> {
    type ConnectInfo = C::ConnectInfo;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.connection.connect_info()
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for PeekedConnection<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.first.is_empty() {
            return Pin::new(&mut self.connection).poll_read(context, into);
        }
        let length = self.first.len().min(into.remaining());
        into.put_slice(&self.first[..length]);
        self.first.advance(length);
        Poll::Ready(Ok(()))
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for PeekedConnection<C> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use internal::message::Body;
    use runtime::seams::clock;
    use tokio::io::{DuplexStream, duplex};
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn another_version_of_the_protocol_is_rejected_with_the_reason() {
        let (mut client, accepted) = duplex(1024);
        client.write_all(b"trilith\n").await.unwrap();
        let incoming = stream::iter([Ok(accepted)]);
        let accepted = accept(incoming, |_| panic!("the connection was accepted")).count().await;
        assert_eq!(accepted, 0);
        let mut reply = [0; GREETING.len()];
        client.read_exact(&mut reply).await.unwrap();
        assert_eq!(&reply, b"trilith\n");
        let first = FramedTransport::new(Box::new(client)).next().await.unwrap().unwrap();
        let Some(Body::Rejected(rejected)) = &first.messages[0].body else { panic!("{first:?}") };
        assert!(rejected.why.contains("run the same release"), "{}", rejected.why);
    }

    #[tokio::test(start_paused = true)]
    async fn silent_connections_do_not_block_others() {
        let connections = (0..=MAX_SILENT_CONNECTIONS).map(|_| duplex(64));
        let (mut clients, accepted): (Vec<DuplexStream>, Vec<_>) = connections.unzip();
        clients[MAX_SILENT_CONNECTIONS].write_all(&GREETING).await.unwrap();
        let (take, mut taken) = mpsc::unbounded_channel();
        let incoming = stream::iter(accepted.into_iter().map(Ok)).chain(stream::pending());
        let accepted = accept(incoming, move |transport| take.send(transport).unwrap());
        let began = clock::now();
        tokio::spawn(accepted.for_each(|_| ready(())));

        let _newest = taken.recv().await.unwrap();
        assert_eq!(clients[0].read(&mut [0]).await.unwrap(), 0, "the oldest is closed");
        clients[1].write_all(&GREETING).await.unwrap();
        let _second = taken.recv().await.unwrap();
        assert_eq!(began.elapsed(), Duration::ZERO, "it waited until silent connections timed out");
    }
}
