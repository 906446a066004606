//! The listeners of a node and their ports.

use crds::cluster::Listeners;

/// A listener of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Port {
    /// The name of the port in pods and Services, at most 15 characters.
    pub name: &'static str,
    pub number: i32,
    /// The environment variable with the listen address.
    pub variable: &'static str,
    /// The `appProtocol` for service meshes and load balancers. None for HTTP: with an explicit
    /// value, some clouds add a health check of `/`.
    pub protocol: Option<&'static str>,
}

/// The gRPC API for clients and the operator.
pub const GRPC: Port =
    Port { name: "grpc", number: 7400, variable: "TRILITH_LISTEN_GRPC", protocol: Some("kubernetes.io/h2c") };
/// The protocol between nodes.
pub const PEER: Port =
    Port { name: "peer", number: 7401, variable: "TRILITH_LISTEN_PEER", protocol: Some("kubernetes.io/h2c") };
/// The REST API, metrics and probes.
pub const HTTP: Port = Port { name: "http", number: 7402, variable: "TRILITH_LISTEN_HTTP", protocol: None };
/// Redis clients. Any node serves any key.
pub const REDIS: Port =
    Port { name: "redis", number: 6379, variable: "TRILITH_LISTEN_REDIS", protocol: Some("redis") };
/// Redis clients in cluster mode.
pub const REDIS_CLUSTER: Port = Port {
    name: "redis-cluster",
    number: 6380,
    variable: "TRILITH_LISTEN_REDIS_CLUSTER",
    protocol: Some("redis"),
};
/// The text protocol.
pub const TEXT: Port =
    Port { name: "text", number: 7403, variable: "TRILITH_LISTEN_TEXT", protocol: Some("tcp") };

/// The enabled optional listeners.
pub fn optional(listeners: &Listeners) -> impl Iterator<Item = Port> {
    choices(listeners).into_iter().filter(|(_, wanted)| *wanted).map(|(port, _)| port)
}

/// The disabled optional listeners. They must be turned off explicitly: by default a node listens
/// on the loopback address.
pub fn disabled(listeners: &Listeners) -> impl Iterator<Item = Port> {
    choices(listeners).into_iter().filter(|(_, wanted)| !*wanted).map(|(port, _)| port)
}

fn choices(listeners: &Listeners) -> [(Port, bool); 3] {
    let choices =
        [(REDIS, listeners.redis), (REDIS_CLUSTER, listeners.redis_cluster), (TEXT, listeners.text)];
    choices.map(|(port, switch)| (port, switch.is_enabled()))
}

/// The listeners for clients.
pub fn for_clients(listeners: &Listeners) -> Vec<Port> {
    [GRPC, HTTP].into_iter().chain(optional(listeners)).collect()
}

/// All enabled listeners.
pub fn all(listeners: &Listeners) -> Vec<Port> {
    let mut ports = for_clients(listeners);
    ports.insert(1, PEER);
    ports
}
