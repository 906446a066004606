//! The names of a cluster's objects.

use crds::cluster::NODES_SUFFIX;

use crate::cluster::certificates::Purpose;

/// The name of a pod's data volume, and the prefix of claim names.
pub const DATA: &str = "data";

/// The `StatefulSet` of a pool.
pub fn stateful_set(cluster: &str, pool: &str) -> String {
    format!("{cluster}-{pool}")
}

/// A pod and its node.
pub fn pod(cluster: &str, pool: &str, ordinal: u32) -> String {
    format!("{cluster}-{pool}-{ordinal}")
}

/// The claim of a pod, as the `StatefulSet` expects it.
pub fn claim(cluster: &str, pool: &str, ordinal: u32) -> String {
    format!("{DATA}-{}", pod(cluster, pool, ordinal))
}

/// The headless Service, which gives each pod a DNS name.
pub fn nodes_service(cluster: &str) -> String {
    format!("{cluster}{NODES_SUFFIX}")
}

/// The Service for client connections.
pub fn client_service(cluster: &str) -> String {
    cluster.to_owned()
}

/// The DNS name of a pod, without the domain of the Kubernetes cluster, which is in the search path
/// of pods.
pub fn pod_host(namespace: &str, cluster: &str, pod: &str) -> String {
    format!("{pod}.{}.{namespace}.svc", nodes_service(cluster))
}

/// The Secret with the certificate that the nodes show to clients, or to each other.
pub fn certificate(cluster: &str, purpose: Purpose) -> String {
    format!("{cluster}-{purpose}-tls")
}

/// The Secret with a generated CA, which only the operator reads.
pub fn authority(cluster: &str, purpose: Purpose) -> String {
    format!("{cluster}-{purpose}-ca")
}

/// The `ServiceAccount` that the operator creates if the spec names none.
pub fn service_account(cluster: &str) -> String {
    cluster.to_owned()
}
