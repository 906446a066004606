//! The gRPC services: `KV` and `Admin` for clients on one port, `Peer` for other nodes on another.
//!
//! ```text
//!   connection ─▶ transport ─▶ gate ─▶ requests ─┬─ kv ─▶ validation, pipeline, watch
//!                                                └─ admin, health, reflection
//! ```

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::Stream;
use instance::{Node, PeerService};
use peer_network::rpc;
use proto::failure;
use proto::v1::Failure;
use proto::v1::admin_server::AdminServer;
use state_machine::sizes::MAX_MESSAGE_BYTES;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::Router;
use tower::Layer as _;
use tower::layer::util::{Identity, Stack};

use self::admin::AdminService;
use self::connection::AdmittedStream;
use self::gate::{Audience, Gate};
use crate::connections::MemoryLimitReached;

mod admin;
pub(crate) mod connection;
mod decoded_size;
mod gate;
mod gzip;
mod kv;
mod pipeline;
mod requests;
mod transport;
mod validation;
mod watch;

/// Timeout of an operation on a stream, which has no deadline of its own. Responses are sent in
/// order, so an operation without a leader delays those behind it. It must fail before the client
/// closes the whole stream; our own clients do that after three seconds.
const STREAM_OPERATION_TIMEOUT: Duration = Duration::from_secs(2);
/// The most open calls of a connection. A client waits with further ones.
const MAX_STREAMS: u32 = 4096;
/// The data that a client may send on a stream before the node reads it.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// A connection without other traffic is checked by a ping after this time.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The length of a message's prefix: one byte of flags and four bytes of length.
const PREFIX_BYTES: usize = 5;

type GatedServer = Router<Stack<Gate, Identity>>;

/// Serves the services `KV` and `Admin` and these others to clients, until `stop` and the end of their calls.
pub(crate) fn serve_clients<I: Stream<Item = io::Result<AdmittedStream>>>(
    node: &Arc<Node>,
    others: Routes,
    incoming: I,
    stop: CancellationToken,
) -> impl Future<Output = ()> + use<I> {
    let routes = Gate::new(node, Audience::Clients).layer(others.add_service(admin(node)).prepare());
    transport::serve(routes, incoming, stop)
}

/// A server with the same services for a listener that only the owner of this node can connect to.
pub(crate) fn system_server(node: &Arc<Node>) -> GatedServer {
    with_gate(builder(), node, Audience::Owner)
}

/// A server for other nodes. It has `Admin` for the operator, which has a certificate as the nodes have.
pub(crate) fn peer_server(node: &Arc<Node>, peers: PeerService) -> GatedServer {
    with_gate(rpc::server(), node, Audience::Peers).add_service(rpc::service(peers))
}

fn with_gate(server: Server, node: &Arc<Node>, audience: Audience) -> GatedServer {
    server.layer(Gate::new(node, audience)).add_service(admin(node))
}

fn admin(node: &Arc<Node>) -> AdminServer<AdminService> {
    AdminServer::new(AdminService::new(Arc::clone(node))).max_encoding_message_size(MAX_MESSAGE_BYTES)
}

fn builder() -> Server {
    Server::builder()
        .max_concurrent_streams(MAX_STREAMS)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(16 << 20)
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
}

/// Maps the failure of an operation to a gRPC status. This happens only here.
fn status(failure: Failure) -> tonic::Status {
    failure.into_status()
}

fn no_memory(_: MemoryLimitReached) -> tonic::Status {
    status(failure::memory_limit_reached())
}

#[cfg(test)]
mod access_tests;
#[cfg(test)]
mod join_tests;
#[cfg(test)]
mod metering_tests;
#[cfg(test)]
mod watch_tests;
