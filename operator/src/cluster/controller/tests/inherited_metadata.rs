//! Every object that a reconcile writes has the labels and annotations of `spec.inheritedMetadata`.

use std::collections::BTreeSet;

use crds::Switch;
use crds::cluster::InheritedMetadata;
use serde_json::Value;

use super::*;
use crate::access::{RUN, Scope};

/// The same entries as labels and as annotations.
fn metadata(entries: &Value) -> InheritedMetadata {
    serde_json::from_value(json!({ "labels": entries, "annotations": entries })).unwrap()
}

/// A cluster that has every kind of object.
fn complete_cluster(entries: &Value) -> KVCluster {
    let mut cluster = resource(3);
    cluster.spec.network_policy.mode = Switch::Enabled;
    cluster.spec.monitoring.service_monitor = Switch::Enabled;
    cluster.spec.listeners.service.annotations.insert("balancer".to_owned(), "internal".to_owned());
    cluster.spec.service_account.annotations.insert("role".to_owned(), "backup".to_owned());
    cluster.spec.inherited_metadata = metadata(entries);
    cluster
}

/// Reconciles once. Then each `StatefulSet` creates its pod.
async fn reconcile(server: &ApiServer, cluster: &KVCluster) {
    let context = context(server, server.of_kind("pods"), server.of_kind("persistentvolumeclaims"));
    reconcile_at(cluster, &context, "2026-01-01T00:00:01Z".parse().unwrap()).await.unwrap();
    for set in server.of_kind::<StatefulSet>("statefulsets") {
        let name = format!("{}-0", set.name_any());
        let path = format!("{PODS}/{name}");
        if server.object(&path).is_none() {
            let mut pod = json!(set.spec.unwrap().template);
            pod["metadata"]["name"] = json!(name);
            pod["metadata"]["namespace"] = json!("shop");
            server.change(&path, &pod);
        }
    }
}

/// Checks a label and an annotation of all objects, and returns their kinds.
fn assert_everywhere(server: &ApiServer, key: &str, value: Option<&str>) -> BTreeSet<String> {
    let mut objects = server.objects();
    objects.retain(|path, _| path != PATH && !path.contains("/events/"));
    for (path, object) in &objects {
        for field in ["labels", "annotations"] {
            assert_eq!(object["metadata"][field][key].as_str(), value, "{key} in the {field} of {path}");
        }
    }
    objects.keys().map(|path| path.rsplit('/').nth(1).unwrap().to_owned()).collect()
}

#[tokio::test]
async fn all_objects_inherit_labels_and_annotations_and_follow_changes() {
    let server = ApiServer::default();
    let first = complete_cluster(&json!({ "team": "shop", "tier": "gold" }));
    let mut kinds = BTreeSet::new();
    // A policy may reject an object that would get its labels only in a later reconcile.
    for _ in 0..4 {
        reconcile(&server, &first).await;
        kinds = assert_everywhere(&server, "tier", Some("gold"));
    }
    let creatable = RUN.iter().filter(|rule| rule.scope == Scope::Watched && rule.verbs.contains(&"create"));
    let creatable = creatable.map(|rule| rule.resource.to_owned()).filter(|kind| kind != "events");
    assert_eq!(kinds, creatable.collect(), "the cluster of this test must have every kind");

    let set = || server.of_kind::<StatefulSet>("statefulsets").remove(0).spec.unwrap();
    let claim_templates = set().volume_claim_templates.unwrap();
    assert_eq!(claim_templates[0].labels()["team"], "shop");
    server.take_requests();
    reconcile(&server, &complete_cluster(&json!({ "team": "billing", "site": "north" }))).await;
    assert_everywhere(&server, "team", Some("billing"));
    assert_everywhere(&server, "site", Some("north"));
    assert_everywhere(&server, "tier", None);
    assert_eq!(set().template.metadata.unwrap().labels.unwrap()["team"], "billing");
    assert_eq!(set().volume_claim_templates.unwrap(), claim_templates, "they are immutable");

    reconcile(&server, &complete_cluster(&json!({}))).await;
    assert_everywhere(&server, "team", None);
    assert!(!server.take_requests().contains("DELETE"));
}

#[tokio::test]
async fn a_change_restarts_no_node_and_is_written_once() {
    let (server, _admin, pods, mut cluster, now) = settled(3).await;
    cluster.spec.inherited_metadata = metadata(&json!({ "team": "shop" }));
    let stored = |pod: &Pod| server.object(&format!("{PODS}/{}", pod.name_any())).unwrap();
    for is_first in [true, false] {
        let pods = pods.iter().map(|pod| serde_json::from_value(stored(pod)).unwrap()).collect();
        reconcile_at(&cluster, &context(&server, pods, claims(&server)), now).await.unwrap();
        cluster.status = serde_json::from_value(server.object(PATH).unwrap()["status"].clone()).unwrap();
        assert_everywhere(&server, "team", Some("shop"));
        let requests = server.take_requests();
        assert!(!requests.contains("DELETE"), "{requests}");
        assert_eq!(requests.contains("PATCH"), is_first, "{requests}");
    }
}

#[tokio::test]
async fn the_own_keys_of_an_object_are_neither_changed_nor_removed() {
    let server = ApiServer::default();
    for entries in [json!({ "balancer": "a" }), json!({ "balancer": "b" }), json!({})] {
        let mut cluster = complete_cluster(&entries);
        cluster.spec.pools[0].pod_template.metadata.labels.insert("balancer".to_owned(), "none".to_owned());
        reconcile(&server, &cluster).await;
        assert_eq!(server.of_kind::<Pod>("pods")[0].labels()["balancer"], "none");
        let service = server.object("/api/v1/namespaces/shop/services/kv").unwrap();
        assert_eq!(service["metadata"]["annotations"]["balancer"], "internal");
    }
}

/// Certificates are also issued for an invalid spec.
#[tokio::test]
async fn reserved_and_invalid_labels_are_reported_and_reach_no_object() {
    for (key, value) in [
        (NODE_ID, "1"),
        ("app.kubernetes.io/component", "nodes"),
        ("topology.kubernetes.io/zone", "a"),
        ("cost,center", "7"),
        ("Example.com/team", "shop"),
        ("owner", "ann@example.com"),
    ] {
        let server = ApiServer::default();
        let mut cluster = complete_cluster(&json!({ "app.kubernetes.io/part-of": "shop" }));
        cluster.spec.inherited_metadata.labels.insert(key.to_owned(), value.to_owned());
        reconcile(&server, &cluster).await;
        let status = server.object(PATH).unwrap()["status"].to_string();
        assert!(status.contains(&format!("spec.inheritedMetadata.labels[{key}]")), "{status}");
        assert!(assert_everywhere(&server, key, None).contains("secrets"));
        assert_everywhere(&server, "app.kubernetes.io/part-of", Some("shop"));
    }
}
