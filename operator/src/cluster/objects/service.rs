//! A DNS name for each node, and one address for clients.

use crds::cluster::{ExternalTrafficPolicy, IpFamilyPolicy, ServiceType};
use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::super::validate::ValidCluster;
use super::ports::{self, Port};
use super::{labels, names, owned_metadata};

/// The headless Service of the nodes. It also publishes the addresses of pods that are not ready,
/// because nodes must reach each other to become ready.
pub fn nodes(cluster: &ValidCluster) -> Service {
    let mut metadata = owned_metadata(cluster, names::nodes_service(&cluster.name));
    let component = (labels::COMPONENT.to_owned(), labels::NODES.to_owned());
    metadata.labels.get_or_insert_default().extend([component]);
    Service {
        metadata,
        spec: Some(ServiceSpec {
            cluster_ip: Some("None".to_owned()),
            ip_family_policy: Some(family_policy(IpFamilyPolicy::PreferDualStack).to_owned()),
            publish_not_ready_addresses: Some(true),
            selector: Some(labels::pods(&cluster.name)),
            ports: Some(ports::all(&cluster.listeners).into_iter().map(service_port).collect()),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    }
}

/// The Service for client connections. It includes only ready nodes.
pub fn client(cluster: &ValidCluster) -> Service {
    let declared = &cluster.listeners.service;
    let mut metadata = owned_metadata(cluster, names::client_service(&cluster.name));
    if !declared.annotations.is_empty() {
        metadata.annotations.get_or_insert_default().extend(declared.annotations.clone());
    }
    let external = declared.type_ != ServiceType::ClusterIP;
    let load_balancer = declared.type_ == ServiceType::LoadBalancer;
    let sources = &declared.load_balancer_source_ranges;
    Service {
        metadata,
        spec: Some(ServiceSpec {
            type_: Some(service_type(declared.type_).to_owned()),
            ip_family_policy: Some(family_policy(declared.ip_family_policy).to_owned()),
            selector: Some(labels::pods(&cluster.name)),
            ports: Some(ports::for_clients(&cluster.listeners).into_iter().map(service_port).collect()),
            load_balancer_class: declared.load_balancer_class.clone().filter(|_| load_balancer),
            load_balancer_source_ranges: (load_balancer && !sources.is_empty()).then(|| sources.clone()),
            external_traffic_policy: declared
                .external_traffic_policy
                .filter(|_| external)
                .map(traffic_policy),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    }
}

fn service_port(port: Port) -> ServicePort {
    ServicePort {
        name: Some(port.name.to_owned()),
        port: port.number,
        target_port: Some(IntOrString::String(port.name.to_owned())),
        protocol: Some("TCP".to_owned()),
        app_protocol: port.protocol.map(str::to_owned),
        ..ServicePort::default()
    }
}

fn service_type(type_: ServiceType) -> &'static str {
    match type_ {
        ServiceType::ClusterIP => "ClusterIP",
        ServiceType::NodePort => "NodePort",
        ServiceType::LoadBalancer => "LoadBalancer",
    }
}

fn family_policy(policy: IpFamilyPolicy) -> &'static str {
    match policy {
        IpFamilyPolicy::PreferDualStack => "PreferDualStack",
        IpFamilyPolicy::SingleStack => "SingleStack",
        IpFamilyPolicy::RequireDualStack => "RequireDualStack",
    }
}

fn traffic_policy(policy: ExternalTrafficPolicy) -> String {
    match policy {
        ExternalTrafficPolicy::Cluster => "Cluster".to_owned(),
        ExternalTrafficPolicy::Local => "Local".to_owned(),
    }
}
