//! The names of a cluster's objects.

use crds::cluster::NODES_SUFFIX;

use crate::cluster::certificates::Purpose;
use crate::cluster::observed::{PreflightScope, Seat};

/// The name of a pod's data volume, and the prefix of claim names.
pub const DATA: &str = "data";

/// The end of the name of the only pod of a `StatefulSet`.
const POD_SUFFIX: &str = "-0";

/// The `StatefulSet` of a node.
pub fn stateful_set(cluster: &str, pool: &str, ordinal: u32) -> String {
    format!("{cluster}-{pool}-{ordinal}")
}

/// A pod and its node.
pub fn pod(cluster: &str, pool: &str, ordinal: u32) -> String {
    stateful_set(cluster, pool, ordinal) + POD_SUFFIX
}

/// The seat of a `StatefulSet`. None: the name is not that of a node of this cluster.
pub fn seat_of_set(cluster: &str, name: &str) -> Option<Seat> {
    let (pool, ordinal) = name.strip_prefix(cluster)?.strip_prefix('-')?.rsplit_once('-')?;
    Some(Seat { pool: pool.to_owned(), ordinal: ordinal.parse().ok()? })
}

/// The same for a pod or a node.
pub fn seat_of_pod(cluster: &str, name: &str) -> Option<Seat> {
    seat_of_set(cluster, name.strip_suffix(POD_SUFFIX)?)
}

/// The same for a claim.
pub fn seat_of_claim(cluster: &str, name: &str) -> Option<Seat> {
    seat_of_pod(cluster, name.strip_prefix(DATA)?.strip_prefix('-')?)
}

/// A preflight pod of a node.
pub fn preflight(cluster: &str, seat: &Seat, scope: PreflightScope) -> String {
    stateful_set(cluster, &seat.pool, seat.ordinal) + preflight_suffix(scope)
}

/// The seat and the place of a preflight pod. None: the name is that of another pod.
pub fn seat_of_preflight(cluster: &str, name: &str) -> Option<(Seat, PreflightScope)> {
    let places = [PreflightScope::SameMachine, PreflightScope::AnyMachine];
    places
        .into_iter()
        .find_map(|scope| Some((seat_of_set(cluster, name.strip_suffix(preflight_suffix(scope))?)?, scope)))
}

fn preflight_suffix(scope: PreflightScope) -> &'static str {
    match scope {
        PreflightScope::SameMachine => "-preflight",
        PreflightScope::AnyMachine => "-preflight-any",
    }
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

/// The `ConfigMap` with the notes of the operator.
pub fn notes(cluster: &str) -> String {
    format!("{cluster}-notes")
}

/// The `ServiceAccount` that the operator creates if the spec names none.
pub fn service_account(cluster: &str) -> String {
    cluster.to_owned()
}
