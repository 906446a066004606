//! The names in the certificates that the operator issues. Pure.

use std::sync::Arc;

use crds::KVCluster;
use internal::PEER_NAME;
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;

use super::Purpose;
use crate::cluster::objects::names;
use crate::cluster::validate::certificate_name;

/// The names in a certificate of a cluster with these Services. Invalid names are left out, because
/// certificates are renewed while the spec is invalid.
pub fn hosts(purpose: Purpose, cluster: &KVCluster, services: &[Arc<Service>]) -> Vec<String> {
    if purpose == Purpose::Peers {
        return vec![PEER_NAME.to_owned()];
    }
    let name = cluster.name_any();
    let namespace = cluster.namespace().unwrap_or_default();
    let mut hosts = Vec::new();
    let nodes = names::nodes_service(&name);
    for service in [names::client_service(&name), format!("*.{nodes}"), nodes] {
        hosts.extend(
            [".svc", ".svc.cluster.local", ""].map(|domain| format!("{service}.{namespace}{domain}")),
        );
    }
    // Clients may also connect through a forwarded port.
    hosts.extend([name.as_str(), "localhost", "127.0.0.1", "::1"].map(str::to_owned));
    let balancers = services.iter().filter_map(|service| service.status.as_ref()?.load_balancer.as_ref());
    let ingress = balancers.flat_map(|balancer| balancer.ingress.iter().flatten());
    let addresses = ingress.flat_map(|ingress| ingress.hostname.iter().chain(&ingress.ip));
    let outside = cluster.spec.listeners.alternative_names.iter().chain(addresses);
    for host in outside.filter_map(|host| certificate_name(host)) {
        if !hosts.contains(&host) {
            hosts.push(host);
        }
    }
    hosts
}
