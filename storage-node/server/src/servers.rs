//! The servers of all protocols of a node. The program and the simulation both start them here.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use instance::{Node, PeerService};
use proto::v1::admin_server::AdminServer;
use runtime::observability::Protocol;
use runtime::observability::waits::WaitCause;
use runtime::seams::network::Acceptor;
use tokio::net::UnixListener;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::UnixListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic_health::server::HealthReporter;

use crate::connections::{ConnectionLimits, Connections, Listener};
use crate::resp::{self, RespServer};
use crate::text::connection::Limits;
use crate::{Operations, grpc, http, readiness, text};

#[cfg(test)]
mod metering_tests;

/// The shutdown timeout for connections that clients or other nodes keep open.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// The bound ports and sockets of a node.
pub struct Listeners {
    pub grpc: Box<dyn Acceptor>,
    pub peer: Box<dyn Acceptor>,
    pub http: Box<dyn Acceptor>,
    pub redis: Option<Box<dyn Acceptor>>,
    pub redis_cluster: Option<Box<dyn Acceptor>>,
    pub text: Option<Box<dyn Acceptor>>,
    pub admin_socket: Option<UnixListener>,
    pub redis_socket: Option<UnixListener>,
}

/// The running servers.
pub struct Servers {
    node: Arc<Node>,
    reporter: HealthReporter,
    clients: Vec<JoinHandle<()>>,
    stop: CancellationToken,
    peers: JoinHandle<()>,
    stop_peers: CancellationToken,
}

impl Servers {
    /// Starts a task for each listener.
    pub fn start<'a>(
        node: &'a Arc<Node>,
        listeners: Listeners,
        console: &'static [http::console::File],
        host_name: Option<String>,
    ) -> BoxFuture<'a, Result<Self, tonic_reflection::server::Error>> {
        Box::pin(async move {
            let stop = CancellationToken::new();
            let config = &node.config;
            let memory = Arc::clone(&node.admission.pools.requests);
            let counters = node.metrics.waits[WaitCause::Connections].clone();
            let limits = ConnectionLimits::new(config.max_connections, memory, counters);
            let mut all_connections = Vec::new();
            let mut connections = |labels| {
                let connections = Connections::sharing(Arc::clone(&limits));
                connections.register(node.metrics.registry(), labels);
                all_connections.push(Arc::clone(&connections));
                connections
            };
            let tcp = |port| Listener::Tcp(port, Arc::clone(&node.tls));

            let (reporter, health) = tonic_health::server::health_reporter();
            readiness::report(&reporter, node.ready().is_ok()).await;
            reporter.set_serving::<AdminServer<()>>().await;
            let descriptors = || {
                tonic_reflection::server::Builder::configure()
                    .register_encoded_file_descriptor_set(proto::FILE_DESCRIPTOR_SET)
                    .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
                    .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
            };
            let reflection = descriptors().build_v1()?;
            let admitted = grpc::connection::limit_connections(
                listeners.grpc,
                connections(&[("protocols", "grpc")]),
                Arc::clone(&node.tls),
            );
            // The reflection client of Python has only the old version.
            let routes = Routes::new(health.clone())
                .add_service(reflection.clone())
                .add_service(descriptors().build_v1alpha()?);
            let mut clients = vec![tokio::spawn(grpc::serve_clients(node, routes, admitted, stop.clone()))];
            if let Some(listener) = listeners.admin_socket {
                let admin = grpc::system_server(node).add_service(health).add_service(reflection);
                let admin = admin.serve_with_incoming_shutdown(
                    UnixListenerStream::new(listener),
                    stop.clone().cancelled_owned(),
                );
                clients.push(tokio::spawn(admin.map(drop)));
            }

            let stop_peers = CancellationToken::new();
            let peer_service = PeerService::new(Arc::clone(node));
            let peer_connections = peer_service.clone().accept(listeners.peer);
            let peers = grpc::peer_server(node, peer_service)
                .serve_with_incoming_shutdown(peer_connections, stop_peers.clone().cancelled_owned());
            let peers = tokio::spawn(peers.map(drop));

            let shared_connections = connections(&[("protocols", "redis,text")]);
            let shared = resp::Shared::new(Arc::clone(&shared_connections));
            let resp_listeners = [
                (listeners.redis.map(tcp), Protocol::Redis),
                (listeners.redis_cluster.map(tcp), Protocol::RedisCluster),
                (listeners.redis_socket.map(Listener::Unix), Protocol::Redis),
            ];
            for (listener, protocol) in resp_listeners {
                let Some(listener) = listener else { continue };
                let server =
                    RespServer::new(Arc::clone(node), protocol, shared.clone(), listener.to_string());
                clients.push(tokio::spawn(server.serve(listener, stop.clone())));
            }
            if let Some(listener) = listeners.text {
                let operations = Operations::new(Arc::clone(node), Protocol::Text);
                let limits = Limits::from_config(config);
                let listener = tcp(listener);
                let server = text::serve(listener, operations, shared_connections, limits, stop.clone());
                clients.push(tokio::spawn(server));
            }

            let probes = http::router(
                Arc::clone(node) as _,
                Arc::clone(&node.metrics),
                Arc::clone(&node.pacer),
                &node.access,
            );
            let admitted = probes
                .clone()
                .merge(http::rest::router(Operations::new(Arc::clone(node), Protocol::Http)))
                .merge(http::console::router(console));
            clients.push(tokio::spawn(http::serve(
                tcp(listeners.http),
                http::Routers { admitted, probes },
                http::hosts::allowed(config, host_name),
                connections(&[("protocols", "http")]),
                http::Shutdown { leaving: node.leaving.clone(), stop: stop.clone() },
            )));
            clients.push(tokio::spawn(readiness::follow(
                Arc::clone(node),
                reporter.clone(),
                all_connections,
            )));
            Ok(Self { node: Arc::clone(node), reporter, clients, stop, peers, stop_peers })
        })
    }

    /// Hands over the work of the node, and closes all connections.
    pub fn shut_down(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.reporter.set_not_serving::<AdminServer<()>>().await;
            self.node.leave().await;
            self.stop.cancel();
            self.node.end_streams();
            let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, futures::future::join_all(self.clients)).await;
            self.node.end_operations().await;
            // The connections of other nodes end last, because operations of clients still need them.
            self.stop_peers.cancel();
            let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, self.peers).await;
        })
    }
}
