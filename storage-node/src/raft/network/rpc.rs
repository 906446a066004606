//! gRPC connections between nodes, and the settings of both ends.

use std::time::Duration;

use futures::future::BoxFuture;
use proto::v1::peer_client::PeerClient;
use proto::v1::peer_server::{Peer, PeerServer};
use tonic::transport::{Channel, Endpoint, Server};

use crate::seams::network;

/// The maximum size of a message, in both directions. tonic's default of 4 MiB is too small for the
/// largest entries.
pub const MAX_MESSAGE_BYTES: usize = 20 << 20;
/// A connection is closed if a ping is not answered within this time. All requests on it fail.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval between pings.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// A stream may have about two full frames in flight.
const STREAM_WINDOW: u32 = 8 << 20;
const CONNECTION_WINDOW: u32 = 16 << 20;

/// Connects to the peer address (`host:port`) of a node.
pub fn connect(address: &str, timeout: Duration) -> BoxFuture<'_, Result<Channel, tonic::transport::Error>> {
    Box::pin(async move {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?
            .connect_timeout(timeout)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW);
        network::connect(endpoint).await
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
