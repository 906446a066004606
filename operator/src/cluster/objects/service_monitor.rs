//! The `ServiceMonitor` for the Prometheus operator. Its kind may not exist, so it has no Rust type
//! and is not watched.

use crds::user::{Authentication, KVUser, KVUserSpec, UserSecret};
use kube::api::{ApiResource, DynamicObject};
use kube::core::GroupVersionKind;
use serde_json::json;

use super::super::validate::ValidCluster;
use super::ports::HTTP;
use super::{labels, names, owned_metadata};

/// The kind `ServiceMonitor`.
pub fn kind() -> GroupVersionKind {
    GroupVersionKind::gvk("monitoring.coreos.com", "v1", "ServiceMonitor")
}

/// The API resource for requests.
pub fn resource() -> ApiResource {
    ApiResource::from_gvk_with_plural(&kind(), "servicemonitors")
}

/// The `ServiceMonitor` of a cluster, if it is enabled. It scrapes all nodes through the headless
/// Service, ready or not.
pub fn service_monitor(cluster: &ValidCluster) -> Option<DynamicObject> {
    let wanted = cluster.service_monitor.as_ref()?;
    let mut metadata = owned_metadata(cluster, cluster.name.clone());
    // Labels of the operator take precedence, because it finds its objects by them.
    let all = metadata.labels.get_or_insert_default();
    all.extend(wanted.labels.clone());
    all.extend(labels::of_cluster(&cluster.name));
    let mut endpoint = json!({
        "port": HTTP.name,
        "path": "/metrics",
        "interval": wanted.interval,
        // The pod name is stable across restarts, the default instance (an address) is not.
        "relabelings": [{ "sourceLabels": ["__meta_kubernetes_pod_name"], "targetLabel": "instance" }],
    });
    if let (Some(user), Some(endpoint)) = (metrics_user(cluster), endpoint.as_object_mut()) {
        let of = |key: &str| json!({ "name": user.secret_name(), "key": key });
        let host = format!("{}.{}.svc", names::client_service(&cluster.name), cluster.namespace);
        endpoint.extend([
            ("scheme".to_owned(), json!("https")),
            ("basicAuth".to_owned(), json!({ "username": of("username"), "password": of("password") })),
            ("tlsConfig".to_owned(), json!({ "ca": { "secret": of("ca.crt") }, "serverName": host })),
        ]);
    }
    let mut object = DynamicObject::new(&cluster.name, &resource()).data(json!({
        "spec": {
            "selector": { "matchLabels": labels::nodes_service(&cluster.name) },
            "endpoints": [endpoint],
            "podTargetLabels": [crds::annotations::POOL],
        },
    }));
    object.metadata = metadata;
    Some(object)
}

/// The user that collects metrics. It has no rights on data. None: there is no `ServiceMonitor`.
pub fn metrics_user(cluster: &ValidCluster) -> Option<KVUser> {
    cluster.service_monitor.as_ref()?;
    let name = format!("{}-metrics", cluster.name);
    let spec = KVUserSpec {
        cluster: cluster.name.clone(),
        grants: Vec::new(),
        max_rate: None,
        authentication: Authentication::default(),
        secret: UserSecret::default(),
    };
    let mut user = KVUser::new(&name, spec);
    user.metadata = owned_metadata(cluster, name);
    Some(user)
}
