//! Listeners for clients, and their Service.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::switch::Switch;

/// Optional listeners of the nodes, and the Service for all listeners. gRPC (port 7400) and HTTP
/// (port 7402) are always enabled.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Listeners {
    /// Enabled opens port 6379 for Redis clients. Any node serves any key.
    #[serde(default)]
    pub redis: Switch,
    /// Enabled opens port 6380 for Redis clients in cluster mode. They are redirected to the leader
    /// of a key's partition, and can only use the table named default.
    #[serde(default)]
    pub redis_cluster: Switch,
    /// Enabled opens port 7403 for the text protocol.
    #[serde(default)]
    pub text: Switch,
    /// The Service for client connections. It has the name of the cluster.
    #[serde(default)]
    pub service: Service,
    /// Further DNS names and IP addresses that clients connect to, such as kv.example.com or
    /// *.example.com. The operator adds them to the certificate that it issues, which also has the
    /// address of the load balancer. DNS names are also added to the setting allowed_hosts, so a
    /// change of them restarts the nodes, one at a time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 64),
        inner(length(min = 1, max = 253), regex(pattern = r"^((\*\.)?[-.a-z0-9]+|[.a-f0-9]*:[.a-f0-9]*:[:.a-f0-9]*)$")),
        extend("x-kubernetes-list-type" = "set")
    )]
    pub alternative_names: Vec<String>,
}

/// The Service for client connections.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Service {
    /// The type of the Service: ClusterIP, NodePort or LoadBalancer.
    #[serde(default, rename = "type")]
    pub type_: ServiceType,
    /// The IP families of the Service: PreferDualStack, SingleStack or RequireDualStack.
    #[serde(default)]
    pub ip_family_policy: IpFamilyPolicy,
    /// Annotations of the Service, for example to choose the type of a cloud load balancer.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub annotations: BTreeMap<String, String>,
    /// The load balancer class of the Service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub load_balancer_class: Option<String>,
    /// Networks that may connect through the load balancer, such as 10.0.0.0/8.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "atomic"))]
    pub load_balancer_source_ranges: Vec<String>,
    /// Cluster distributes external traffic over all nodes. Local keeps it on the machine that
    /// received it and preserves the client's address. Only for NodePort and LoadBalancer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_traffic_policy: Option<ExternalTrafficPolicy>,
}

/// From where a Service can be reached.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ServiceType {
    /// From inside the Kubernetes cluster.
    #[default]
    ClusterIP,
    /// Also through a port on every machine of the Kubernetes cluster.
    NodePort,
    /// Also through a load balancer.
    LoadBalancer,
}

/// The IP families in which a Service has an address.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum IpFamilyPolicy {
    /// All families of the Kubernetes cluster.
    #[default]
    PreferDualStack,
    /// Only its primary family.
    SingleStack,
    /// Both families. A Kubernetes cluster with only one rejects the Service.
    RequireDualStack,
}

/// How external traffic is routed: Cluster sends it to any node, Local only to nodes on the machine
/// that received it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ExternalTrafficPolicy {
    /// To any node.
    Cluster,
    /// Only to nodes on the machine that received it.
    Local,
}
