//! gRPC connections between nodes, and the settings of both ends.

use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use internal::peer_client::PeerClient;
use internal::peer_server::{Peer, PeerServer};
use runtime::seams::network::{self, ConnectFuture};
use state_machine::sizes::MAX_MESSAGE_BYTES;
use tonic::transport::{Channel, Endpoint, Server, Uri};
use tower::service_fn;

/// A connection is closed if a ping is not answered within this time. All requests on it fail.
pub(crate) const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval between pings.
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// A stream may have about two full frames in flight.
pub(super) const STREAM_WINDOW: u32 = 8 << 20;
const CONNECTION_WINDOW: u32 = 16 << 20;

/// Opens a connection to `host:port`.
type Opener = Box<dyn Fn(String) -> ConnectFuture + Send>;

/// Connects directly to the peer address (`host:port`) of a node. Members use [`super::links`] instead.
pub fn connect(address: &str, timeout: Duration) -> BoxFuture<'_, Result<Channel, tonic::transport::Error>> {
    connect_with(
        address,
        timeout,
        STREAM_WINDOW,
        Box::new(|address| Box::pin(async move { network::open(&address).await })),
    )
}

/// Connects with `open`, which the channel also calls when it reconnects.
pub(super) fn connect_with(
    address: &str,
    timeout: Duration,
    window_bytes: u32,
    open: Opener,
) -> BoxFuture<'_, Result<Channel, tonic::transport::Error>> {
    Box::pin(async move {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?
            .connect_timeout(timeout)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(window_bytes)
            .initial_connection_window_size(CONNECTION_WINDOW);
        let connector = service_fn(move |uri: Uri| {
            let opening = uri.authority().map(|address| open(address.to_string()));
            async move { opening.ok_or(io::ErrorKind::InvalidInput)?.await.map(TokioIo::new) }
        });
        endpoint.connect_with_connector(connector).await
    })
}

/// A client of the peer service with the message size limits of both ends.
pub fn client(channel: Channel) -> PeerClient<Channel> {
    PeerClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

/// The peer service with the message size limits of both ends.
pub fn service<P: Peer>(peer: P) -> PeerServer<P> {
    PeerServer::new(peer)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

/// A server for the peer listener with the settings that clients from [`connect`] expect. The
/// listener must set `TCP_NODELAY` itself.
pub fn server() -> Server {
    Server::builder()
        .tcp_nodelay(true)
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
}
