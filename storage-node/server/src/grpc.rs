//! The gRPC services: `KV` and `Admin` for clients on one port, `Peer` for other nodes on another.
//!
//! ```text
//!   connection ─▶ gate ─▶ requests ─┬─ kv ─▶ pipeline, watch
//!                                   └─ admin, health, reflection
//! ```

use std::sync::Arc;
use std::time::Duration;

use proto::failure;
use proto::v1::Failure;
use proto::v1::admin_server::AdminServer;
use storage_node::node::{Node, PeerService};
use storage_node::raft::network::rpc;
use tonic::transport::Server;
use tonic::transport::server::Router;
use tower::layer::util::{Identity, Stack};

use self::admin::AdminService;
use self::gate::{Audience, Gate};
use crate::connections::MemoryLimitReached;

mod admin;
pub mod connection;
mod decoded_size;
mod gate;
mod kv;
mod pipeline;
mod requests;
mod watch;

/// The largest request or response message: a full batch, with a margin.
pub const MAX_MESSAGE_BYTES: usize = 20 << 20;
/// Timeout of an operation on a stream, which has no deadline of its own. Responses are sent in
/// order, so an operation without a leader delays those behind it. It must fail before the client
/// closes the whole stream; our own clients do that after three seconds.
const STREAM_OPERATION_TIMEOUT: Duration = Duration::from_secs(2);
/// The most open calls of a connection. A client waits with further ones.
const MAX_STREAMS: u32 = 4096;
/// The data that a client may send on a stream before the node reads it.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// The length of a message's prefix: one byte of flags and four bytes of length.
const PREFIX_BYTES: usize = 5;

type GatedServer = Router<Stack<Gate, Identity>>;

/// A server for clients, with the services `KV` and `Admin`.
pub fn server(node: &Arc<Node>) -> GatedServer {
    with_gate(builder(), node, Audience::Clients)
}

/// A server with the same services for a listener that only the owner of this node can connect to.
pub fn system_server(node: &Arc<Node>) -> GatedServer {
    with_gate(builder(), node, Audience::Owner)
}

/// A server for other nodes. It has `Admin` for the operator, which has a certificate as the nodes have.
pub fn peer_server(node: &Arc<Node>, peers: PeerService) -> GatedServer {
    with_gate(rpc::server(), node, Audience::Peers).add_service(rpc::service(peers))
}

fn with_gate(server: Server, node: &Arc<Node>, audience: Audience) -> GatedServer {
    let admin =
        AdminServer::new(AdminService::new(Arc::clone(node))).max_encoding_message_size(MAX_MESSAGE_BYTES);
    server.layer(Gate::new(node, audience)).add_service(admin)
}

fn builder() -> Server {
    Server::builder()
        .max_concurrent_streams(MAX_STREAMS)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(16 << 20)
        .http2_keepalive_interval(Some(Duration::from_secs(10)))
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
