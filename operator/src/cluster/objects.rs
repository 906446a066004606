//! The Kubernetes objects of a cluster.
//!
//! ```text
//!     names.rs, labels.rs      names, labels and selectors
//!     inheritance.rs           the declared labels and annotations for all objects
//!     service.rs               a DNS name for each node, one address for clients
//!     config_map.rs            the settings of the nodes
//!     stateful_set.rs          a node ──▶ pod.rs: its pod ──▶ inputs.rs: what restarts it
//!     placement.rs             where a new node may run
//!     claim.rs                 the volume of a node
//!     disruption_budget.rs     the limit for evictions
//!     service_account.rs, network_policy.rs, service_monitor.rs
//! ```
//!
//! All objects are built by pure functions of a [`ValidCluster`](super::validate::ValidCluster) and
//! a few values that are immutable once they exist. These functions cannot fail. Only fields that
//! the operator manages are set: with server-side apply, other clients can own the other fields.

pub mod claim;
pub mod config_map;
pub mod disruption_budget;
pub mod inheritance;
pub mod inputs;
pub mod labels;
pub mod names;
pub mod network_policy;
pub mod placement;
pub mod pod;
pub mod ports;
pub mod preflight;
pub mod service;
pub mod service_account;
pub mod service_monitor;
pub mod stateful_set;

#[cfg(test)]
mod tests;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::validate::ValidCluster;

/// The metadata of an object that Kubernetes deletes together with the cluster.
pub(super) fn owned_metadata(cluster: &ValidCluster, name: String) -> ObjectMeta {
    let own = ObjectMeta {
        name: Some(name),
        namespace: Some(cluster.namespace.clone()),
        labels: Some(labels::of_cluster(&cluster.name)),
        owner_references: Some(vec![cluster.owner.clone()]),
        ..ObjectMeta::default()
    };
    inheritance::inherit(&cluster.inherited_metadata, own)
}
