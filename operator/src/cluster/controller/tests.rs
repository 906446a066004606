//! Complete reconciles of a cluster, against an API server that records all requests.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;

use crds::KVClusterSpec;
use crds::annotations::{FENCED, FINALIZER, NODE_ID, POOL};
use crds::cluster::{Pool, SecurityMode};
use insta::assert_snapshot;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{LocalObjectReference, PersistentVolumeClaim, Pod, Secret};
use kube::ResourceExt;
use kube::runtime::controller::Action;
use proto::v1;
use serde_json::json;

use super::*;
use crate::cluster::annotations::UPDATE;
use crate::cluster::observed::{Claim, ObservedCluster, Seat};
use crate::cluster::stateful_sets::StoredUpdate;
use crate::dataplane::{ClusterView, DataPlane};
use crate::fixtures::{self, ApiServer, FakeAdmin, address, caches, store};
use crate::reconciler::reconcile_at;
use crate::runtime::caches::Caches;

mod argo_cd;
mod fault_tolerance;
mod inherited_metadata;
mod nodes;
mod restarts;
mod restore;
mod security;
mod templates;
mod test_cluster;

const UID: &str = "00000000-0000-0000-0000-0000000000c1";
const PODS: &str = "/api/v1/namespaces/shop/pods";
const SECRETS: &str = "/api/v1/namespaces/shop/secrets";
const SET: &str = "/apis/apps/v1/namespaces/shop/statefulsets/kv-a-0";
const SETS: &str = "/apis/apps/v1/namespaces/shop/statefulsets";
const CLAIMS: &str = "/api/v1/namespaces/shop/persistentvolumeclaims";
const PATH: &str = "/apis/kv.trilith.dev/v1beta1/namespaces/shop/kvclusters/kv";

fn resource(replicas: i32) -> KVCluster {
    let mut resource = KVCluster::new("kv", KVClusterSpec::of_pools(vec![Pool::new("a", replicas)]));
    resource.metadata.namespace = Some("shop".to_owned());
    resource.metadata.uid = Some(UID.to_owned());
    resource.metadata.generation = Some(1);
    // The fake nodes have no TLS.
    resource.spec.security.mode = SecurityMode::Open;
    resource
}

fn context(server: &ApiServer, pods: Vec<Pod>, claims: Vec<PersistentVolumeClaim>) -> Context {
    server.seed(PATH, &resource(1));
    let caches = Caches { pods: store(pods), claims: store(claims), ..caches(server) };
    fixtures::context(server, caches)
}

fn node(ordinal: u128) -> uuid::Uuid {
    uuid::Uuid::from_u128(ordinal + 1)
}

fn node_status(ordinal: i32) -> v1::NodeStatus {
    v1::NodeStatus {
        entry: Some(v1::NodeEntry {
            node: node(ordinal as u128).as_bytes().to_vec().into(),
            name: format!("kv-a-{ordinal}-0"),
            ..v1::NodeEntry::default()
        }),
        load: Some(v1::NodeLoad { leaders: 2, replicas: 8, ..v1::NodeLoad::default() }),
        alive: true,
        has_meta_replica: true,
        ..v1::NodeStatus::default()
    }
}

/// A healthy cluster after its first reconciles, with ready pods and a healthy data plane.
async fn settled(replicas: i32) -> (ApiServer, FakeAdmin, Vec<Pod>, KVCluster, Timestamp) {
    let server = ApiServer::default();
    let now = Timestamp::from_second(1_780_000_000).unwrap();
    reconcile_at(&resource(replicas), &context(&server, Vec::new(), Vec::new()), now).await.unwrap();
    let set = server.object(SET).expect("a StatefulSet");
    let annotations = &set["spec"]["template"]["metadata"]["annotations"];

    let ip = address();
    let admin = FakeAdmin::default();
    admin.serve(SocketAddr::from((ip, 7400))).await;
    let pods = (0..replicas).map(|ordinal| {
        serde_json::from_value(json!({
            "metadata": {
                "name": format!("kv-a-{ordinal}-0"), "namespace": "shop", "uid": format!("pod-{ordinal}"),
                "creationTimestamp": "2026-01-01T00:00:00Z",
                "labels": { POOL: "a", "app.kubernetes.io/instance": "kv" },
                "annotations": annotations,
            },
            "spec": { "containers": [], "nodeName": "m1" },
            "status": { "podIP": ip.to_string(), "conditions": [{ "type": "Ready", "status": "True" }] },
        }))
        .expect("a pod")
    });
    admin.script.lock().status = v1::StatusResponse {
        cluster: uuid::Uuid::parse_str(UID).unwrap().as_bytes().to_vec().into(),
        this_node: node(0).as_bytes().to_vec().into(),
        meta_leader: node(0).as_bytes().to_vec().into(),
        nodes: (0..replicas).map(node_status).collect(),
        balanced: true,
        idle_nodes: String::new(),
        ..v1::StatusResponse::default()
    };
    let pods: Vec<Pod> = pods.collect();
    for pod in &pods {
        server.seed(&format!("{PODS}/{}", pod.name_any()), pod);
    }
    let mut resource = resource(replicas);
    // Reconciles until the status and the annotations are complete.
    for _ in 0..3 {
        resource.status = server.object(PATH).map(|it| serde_json::from_value(it["status"].clone()).unwrap());
        let context = context(&server, pods.clone(), claims(&server));
        reconcile_at(&resource, &context, now).await.unwrap();
    }
    resource.status = server.object(PATH).map(|it| serde_json::from_value(it["status"].clone()).unwrap());
    server.take_requests();
    (server, admin, pods, resource, now)
}

/// The record of the update in the first `StatefulSet`.
fn stored_update(server: &ApiServer) -> StoredUpdate {
    StoredUpdate::of(&serde_json::from_value(server.object(SET).unwrap()).unwrap())
}

/// The claims, labelled with their nodes.
fn claims(server: &ApiServer) -> Vec<PersistentVolumeClaim> {
    let mut claims: Vec<PersistentVolumeClaim> = server.of_kind("persistentvolumeclaims");
    for (ordinal, claim) in claims.iter_mut().enumerate() {
        claim.labels_mut().insert(NODE_ID.to_owned(), node(ordinal as u128).to_string());
    }
    claims
}

#[tokio::test]
async fn a_new_cluster_gets_its_objects_then_claims_then_pods() {
    let server = ApiServer::default();
    let context = context(&server, Vec::new(), Vec::new());
    reconcile_at(&resource(2), &context, Timestamp::now()).await.unwrap();
    assert_snapshot!(server.take_requests());
}

/// A new cluster, which requires security.
fn secure() -> KVCluster {
    let mut new = resource(1);
    new.spec.security.mode = SecurityMode::Required;
    new
}

fn pass(context: &Context, now: Timestamp) -> Pass<'_> {
    Pass { context, now, cluster: caches::namespaced_name(&secure()), is_paused: false, is_deleted: false }
}

/// Three pods that report that they belong to no cluster, on new claims.
async fn uninitialized() -> (ApiServer, FakeAdmin, Vec<Pod>) {
    let (server, admin, pods, ..) = settled(3).await;
    admin.script.lock().status = v1::StatusResponse::default();
    (server, admin, pods)
}

#[tokio::test]
async fn a_cluster_is_created_on_the_marked_claim_once_its_pod_responds() {
    let (server, admin, pods) = uninitialized().await;
    let claims = server.of_kind("persistentvolumeclaims");
    reconcile_at(&resource(3), &context(&server, pods, claims), Timestamp::now()).await.unwrap();
    assert_eq!(admin.script.lock().orders, ["init"]);
    assert!(server.take_requests().contains("GET /api/v1/namespaces/shop/pods/kv-a-0-0\n"));
}

#[tokio::test]
async fn no_cluster_is_created_at_an_address_that_was_reassigned() {
    let (server, admin, pods) = uninitialized().await;
    let claims = server.of_kind("persistentvolumeclaims");
    server.change(&format!("{PODS}/kv-a-0-0"), &json!({ "metadata": { "uid": "another" } }));
    let action = reconcile_at(&resource(3), &context(&server, pods, claims), Timestamp::now()).await.unwrap();
    assert_eq!(action, Action::requeue(CONFLICT_RETRY_DELAY));
    assert!(admin.script.lock().orders.is_empty());
}

#[tokio::test]
async fn a_rejected_claim_is_reported_and_other_objects_are_applied() {
    let server = ApiServer::default();
    server.reject("POST /api/v1/namespaces/shop/persistentvolumeclaims", "exceeded quota: storage");
    let context = context(&server, Vec::new(), Vec::new());
    reconcile_at(&resource(2), &context, Timestamp::now()).await.unwrap();
    let status = server.object(PATH).expect("a status");
    let conditions = serde_json::to_string(&status["status"]["conditions"]).unwrap();
    assert!(
        conditions.contains("exceeded quota: storage") && conditions.contains("ObjectRejected"),
        "{conditions}"
    );
    assert!(!server.take_requests().contains("statefulsets"), "no pod starts before its claim exists");
}

#[tokio::test]
async fn a_service_of_another_owner_is_not_changed() {
    let server = ApiServer::default();
    let path = "/api/v1/namespaces/shop/services/kv";
    let foreign = json!({ "apiVersion": "v1", "kind": "Service", "metadata": { "name": "kv" }, "spec": {} });
    server.seed(path, &foreign);
    reconcile_at(&resource(2), &context(&server, Vec::new(), Vec::new()), Timestamp::now()).await.unwrap();
    assert!(!server.take_requests().contains(&format!("PATCH {path}\n")));
    assert!(server.object(PATH).unwrap()["status"].to_string().contains("ObjectConflict"));
}

#[tokio::test]
async fn an_invalid_spec_only_changes_the_status() {
    let server = ApiServer::default();
    let mut wrong = resource(2);
    wrong.spec.pools.push(Pool::new("a", 1));
    reconcile_at(&wrong, &context(&server, Vec::new(), Vec::new()), Timestamp::now()).await.unwrap();
    assert_snapshot!(server.take_requests());
}

#[tokio::test]
async fn an_idle_cluster_only_reads_its_certificates_every_ten_minutes() {
    let (server, _admin, pods, resource, start) = settled(3).await;
    let context = context(&server, pods, claims(&server));
    // The first reconcile after an operator start checks the ServiceMonitor.
    let mut now = start;
    let mut reconciles = 0;
    while now.as_second() - start.as_second() <= 600 {
        let action = reconcile_at(&resource, &context, now).await.unwrap();
        assert_eq!(
            action,
            Action::requeue(std::time::Duration::from_secs(POLL_SECONDS)),
            "an idle cluster is only polled"
        );
        // A reconcile for another reason, such as a pod event, writes nothing either.
        now += std::time::Duration::from_secs(20);
        reconciles += 1;
    }
    assert!(reconciles > 30);
    let secrets = ["clients-ca", "peers-ca", "clients-tls", "peers-tls"];
    let reads = secrets.map(|name| format!("GET {SECRETS}/kv-{name}\n")).concat();
    assert_eq!(server.take_requests(), reads.repeat(2).trim_end());
}

#[tokio::test]
async fn metrics_that_cannot_be_updated_yet_requeue_the_cluster() {
    let (server, admin, pods, resource, _) = settled(3).await;
    let context = context(&server, pods, claims(&server));
    for node in &mut admin.script.lock().status.nodes {
        node.load = Some(v1::NodeLoad { leaders: 7, replicas: 9, ..v1::NodeLoad::default() });
    }
    let updated = resource.status.as_ref().and_then(|status| status.metrics_updated_at.as_ref()).unwrap().0;
    let action =
        reconcile_at(&resource, &context, updated + std::time::Duration::from_secs(45)).await.unwrap();
    assert_eq!(action, Action::requeue(std::time::Duration::from_secs(15)));
}

#[tokio::test]
async fn a_problem_that_ended_between_two_reconciles_is_published() {
    let (server, admin, pods, resource, now) = settled(3).await;
    let context = context(&server, pods, claims(&server));
    let lost = |began_ms, ended_ms| v1::ClusterEvent {
        message: "kv-a-1-0 is unreachable".to_owned(),
        problem: v1::problem::Kind::NodeUnreachable.into(),
        began_ms,
        ended_ms,
        ..v1::ClusterEvent::default()
    };
    let published = || of_verb(&server.take_requests(), "POST").len();
    admin.script.lock().events = vec![lost(1_000, 5_000)];
    reconcile_at(&resource, &context, now).await.unwrap();
    assert_eq!(published(), 0, "another operator may have published it");
    admin.script.lock().events = vec![lost(40_000, 0), lost(8_000, 33_000), lost(1_000, 5_000)];
    for expected in [1, 0] {
        reconcile_at(&resource, &context, now).await.unwrap();
        assert_eq!(published(), expected);
    }
}

#[tokio::test]
async fn the_scale_subresource_sizes_the_pools_without_replicas() {
    let server = ApiServer::default();
    let mut scaled = resource(1);
    scaled.spec.pools.extend(["b", "c"].map(|name| Pool { replicas: None, ..Pool::new(name, 0) }));
    scaled.spec.replicas = 4;
    reconcile_at(&scaled, &context(&server, Vec::new(), Vec::new()), Timestamp::now()).await.unwrap();
    let sets: Vec<String> =
        server.of_kind::<StatefulSet>("statefulsets").iter().map(ResourceExt::name_any).collect();
    assert_eq!(sets, ["kv-a-0", "kv-b-0", "kv-b-1", "kv-c-0", "kv-c-1"]);
    let selector = server.object(PATH).unwrap()["status"]["selector"].to_string();
    assert!(selector.contains("instance=kv,") && selector.contains("pool in (b,c)"), "{selector}");
    assert!(!server.take_requests().contains(&format!("PATCH {PATH}\n")), "the spec belongs to the user");
}

#[tokio::test]
async fn a_revert_of_the_image_returns_to_the_earlier_one_unless_the_cluster_version_was_raised() {
    for (cluster_version, expected) in [(0, "trilith-node:1"), (2, "trilith-node:2")] {
        let (server, _admin, _, mut resource, now) = settled(3).await;
        let mut found = observe::objects(&caches(&server), &resource, now.as_second());
        // All nodes have been updated.
        found.sets.clear();
        let status = resource.status.as_mut().unwrap();
        status.image = Some("trilith-node:2".to_owned());
        status.cluster_version = Some(cluster_version);
        resource.metadata.generation = Some(3);
        assert_eq!(recorded_image(&resource, &found).as_deref(), Some(expected));
    }
}

/// Declares another image.
fn change_image(resource: &mut KVCluster) {
    resource.metadata.generation = Some(2);
    resource.spec.image = Some("trilith-node:2".to_owned());
}

/// The same, and adds a preflight pod that has passed for the node that restarts first.
fn begin_update(resource: &mut KVCluster, pods: &mut Vec<Pod>) {
    change_image(resource);
    let cluster = validate(resource, "trilith-node:1", None).unwrap();
    let mut pod = json!(crate::cluster::objects::pod::template(&cluster, &cluster.pools[0], true));
    pod["metadata"]["name"] = json!("kv-a-1-preflight");
    pod["metadata"]["namespace"] = json!("shop");
    let state = json!({ "terminated": { "exitCode": 0 } });
    let node = json!({ "name": "node", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state });
    pod["status"] = json!({ "containerStatuses": [node] });
    pods.push(serde_json::from_value(pod).unwrap());
}

fn remove_leaders(admin: &FakeAdmin) {
    for node in &mut admin.script.lock().status.nodes {
        node.load = Some(v1::NodeLoad { leaders: 0, ..v1::NodeLoad::default() });
    }
}

fn of_verb<'a>(conversation: &'a str, verb: &str) -> Vec<&'a str> {
    conversation.lines().filter(|line| line.starts_with(verb)).collect()
}

/// Kubernetes has created new, empty claims and pods in place of the deleted ones.
#[tokio::test]
async fn a_cluster_that_has_existed_is_not_created_again() {
    let (server, admin, pods, resource, now) = settled(3).await;
    admin.script.lock().status = v1::StatusResponse::default();
    let claims = server.of_kind("persistentvolumeclaims");
    reconcile_at(&resource, &context(&server, pods, claims), now).await.unwrap();
    assert!(admin.script.lock().orders.is_empty());
    let status = server.object(PATH).unwrap()["status"]["conditions"].to_string();
    assert!(status.contains("VolumesMissing") && status.contains("0 of 3 nodes"), "{status}");
}

#[tokio::test]
async fn a_stateful_set_that_was_changed_in_the_meantime_is_not_overwritten() {
    let (server, _admin, mut pods, mut resource, now) = settled(3).await;
    begin_update(&mut resource, &mut pods);
    let context = context(&server, pods, claims(&server));
    // Another client has scaled it, and the cache does not show it yet.
    server.change(SET, &json!({ "spec": { "replicas": 6 } }));
    let action = reconcile_at(&resource, &context, now).await.unwrap();
    assert_eq!(action, Action::requeue(CONFLICT_RETRY_DELAY));
    assert_eq!(server.object(SET).unwrap()["spec"]["replicas"], 6);
    assert!(!server.take_requests().contains("event StepFailed"));
}

#[tokio::test]
async fn a_claim_that_cannot_grow_does_not_block_other_steps() {
    let (server, _admin, pods, mut resource, now) = settled(3).await;
    resource.metadata.generation = Some(2);
    resource.spec.pools[0].replicas = Some(4);
    resource.spec.pools[0].storage.size = crds::ByteQuantity::new("20Gi");
    server.reject(&format!("PATCH {CLAIMS}"), "exceeded quota: storage");
    reconcile_at(&resource, &context(&server, pods, claims(&server)), now).await.unwrap();
    assert!(server.object(&format!("{SETS}/kv-a-3")).is_some());
    let conditions = server.object(PATH).unwrap()["status"]["conditions"].to_string();
    assert!(conditions.contains("exceeded quota: storage"), "{conditions}");
}

/// Kubernetes may have reassigned the addresses to another cluster, whose tables must not be read.
#[tokio::test]
async fn the_connection_to_a_cluster_is_closed_once_none_of_its_nodes_responds() {
    let (server, admin, pods, resource, now) = settled(3).await;
    let mut context = context(&server, pods, claims(&server));
    let key = NamespacedName { namespace: "shop".to_owned(), name: "kv".to_owned() };
    reconcile_at(&resource, &context, now).await.unwrap();
    assert!(context.connections.get(&key).is_some());
    let own = std::mem::replace(&mut admin.script.lock().status.cluster, node(9).as_bytes().to_vec().into());
    reconcile_at(&resource, &context, now).await.unwrap();
    assert!(context.connections.get(&key).is_none(), "another cluster responds");
    admin.script.lock().status.cluster = own;
    reconcile_at(&resource, &context, now).await.unwrap();
    assert!(context.connections.get(&key).is_some());
    context.caches.pods = store(Vec::new());
    reconcile_at(&resource, &context, now).await.unwrap();
    assert!(context.connections.get(&key).is_none(), "no pod has an address");
}

#[tokio::test]
async fn a_problem_is_published_once() {
    let (server, admin, pods, mut resource, now) = settled(3).await;
    admin.script.lock().tables =
        vec![v1::TableEntry { name: "orders".to_owned(), replicas: 3, ..v1::TableEntry::default() }];
    resource.metadata.generation = Some(2);
    resource.spec.pools[0].replicas = Some(2);
    let mut events = 0;
    for _ in 0..3 {
        let context = context(&server, pods.clone(), claims(&server));
        reconcile_at(&resource, &context, now).await.unwrap();
        events += server.take_requests().matches("event Blocked").count();
        resource.status = server.object(PATH).map(|it| serde_json::from_value(it["status"].clone()).unwrap());
    }
    assert_eq!(events, 1);
}

fn deleted(mut resource: KVCluster) -> KVCluster {
    resource.metadata.deletion_timestamp = resource.creation_timestamp().or(Some(
        k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(Timestamp::from_second(1_780_000_000).unwrap()),
    ));
    resource.metadata.finalizers = Some(vec![FINALIZER.to_owned()]);
    resource.spec.claim_retention.when_deleted = crds::cluster::Retention::Delete;
    resource
}

#[tokio::test]
async fn a_deleted_cluster_keeps_its_finalizer_until_its_claims_are_gone() {
    let (server, _admin, _, resource, now) = settled(2).await;
    let resource = deleted(resource);
    let mut transcript = String::new();
    for _ in 0..2 {
        reconcile_at(&resource, &context(&server, Vec::new(), claims(&server)), now).await.unwrap();
        write!(transcript, "{}\n--\n", server.take_requests()).unwrap();
    }
    // A claim that is not in the cache yet.
    server.seed(&format!("{CLAIMS}/data-kv-a-9-0"), &json!({ "metadata": { "name": "data-kv-a-9-0" } }));
    reconcile_at(&resource, &context(&server, Vec::new(), Vec::new()), now).await.unwrap();
    write!(transcript, "{}\n--\n", server.take_requests()).unwrap();
    server.remove(&format!("{CLAIMS}/data-kv-a-9-0"));
    reconcile_at(&resource, &context(&server, Vec::new(), Vec::new()), now).await.unwrap();
    assert_snapshot!(transcript + &server.take_requests());
}

#[tokio::test]
async fn a_deletion_that_orphans_the_objects_keeps_the_data() {
    for has_orphaned in [false, true] {
        let (server, _admin, pods, resource, now) = settled(2).await;
        let mut resource = deleted(resource);
        let mut caches = Caches { pods: store(pods), claims: store(claims(&server)), ..caches(&server) };
        if has_orphaned {
            let mut sets: Vec<StatefulSet> = server.of_kind("statefulsets");
            sets.iter_mut().for_each(|set| set.metadata.owner_references = None);
            caches.sets = store(sets);
        } else {
            resource.finalizers_mut().push("orphan".to_owned());
        }
        server.seed(PATH, &resource);
        reconcile_at(&resource, &fixtures::context(&server, caches), now).await.unwrap();
        let conversation = server.take_requests();
        assert!(of_verb(&conversation, "DELETE").is_empty(), "{conversation}");
        let finalizers = server.object(PATH).unwrap()["metadata"]["finalizers"].to_string();
        assert!(!finalizers.contains(FINALIZER), "{finalizers}");
    }
}

#[tokio::test]
async fn a_paused_cluster_keeps_its_data_when_it_is_deleted() {
    let (server, _admin, pods, mut resource, now) = settled(2).await;
    resource.annotations_mut().insert(crds::annotations::PAUSED.to_owned(), "true".to_owned());
    let context = context(&server, pods, claims(&server));
    reconcile_at(&deleted(resource), &context, now).await.unwrap();
    let conversation = server.take_requests();
    assert!(of_verb(&conversation, "DELETE").is_empty(), "{conversation}");
    assert!(server.object(PATH).unwrap()["status"].to_string().contains("keeps its data"));
}

#[tokio::test]
async fn a_service_monitor_of_another_owner_is_not_changed() {
    const MONITOR: &str = "/apis/monitoring.coreos.com/v1/namespaces/shop/servicemonitors/kv";
    let server = ApiServer::default();
    let cluster = |wanted| {
        let mut resource = resource(1);
        resource.spec.monitoring.service_monitor = wanted;
        validate(&resource, "trilith-node:1", None).unwrap()
    };
    let wanted = cluster(crds::Switch::Enabled);
    let unwanted = cluster(crds::Switch::Disabled);
    let foreign = json!({
        "apiVersion": "monitoring.coreos.com/v1", "kind": "ServiceMonitor",
        "metadata": { "name": "kv", "namespace": "shop" },
    });
    server.seed(MONITOR, &foreign);
    let refused = owned_objects::apply_service_monitor(&server.client(), &wanted).await;
    assert!(matches!(refused, Err(ObjectError::NameConflict { .. })), "{refused:?}");
    assert!(owned_objects::apply_service_monitor(&server.client(), &unwanted).await.unwrap());
    assert_eq!(server.object(MONITOR), Some(foreign));

    server.remove(MONITOR);
    assert!(owned_objects::apply_service_monitor(&server.client(), &wanted).await.unwrap());
    assert!(server.object(MONITOR).is_some());
    assert!(owned_objects::apply_service_monitor(&server.client(), &unwanted).await.unwrap());
    assert_eq!(server.object(MONITOR), None);
}

#[tokio::test]
async fn the_authorities_are_deleted_only_together_with_the_claims() {
    let server = ApiServer::default();
    let context = context(&server, Vec::new(), Vec::new());
    for retention in [crds::cluster::Retention::Retain, crds::cluster::Retention::Delete] {
        let mut cluster = secure();
        cluster.spec.claim_retention.when_deleted = retention;
        reconcile_at(&cluster, &context, Timestamp::now()).await.unwrap();
        let secrets: Vec<Secret> = server.of_kind("secrets");
        let has_owner: Vec<_> = secrets.iter().map(|secret| !secret.owner_references().is_empty()).collect();
        assert_eq!(has_owner, [retention == crds::cluster::Retention::Delete; 4]);
    }
}

/// Without the CAs, the retained data could not be served again.
#[tokio::test]
async fn a_cluster_that_retains_its_data_stays_until_it_no_longer_owns_the_authorities() {
    for is_rejected in [false, true] {
        let server = ApiServer::default();
        let context = context(&server, Vec::new(), Vec::new());
        let mut cluster = secure();
        cluster.spec.claim_retention.when_deleted = crds::cluster::Retention::Delete;
        reconcile_at(&cluster, &context, Timestamp::now()).await.unwrap();
        let mut cluster = deleted(cluster);
        cluster.spec.claim_retention.when_deleted = crds::cluster::Retention::Retain;
        if is_rejected {
            server.reject(&format!("PATCH {SECRETS}"), "denied");
        }
        reconcile_at(&cluster, &context, Timestamp::now()).await.unwrap();
        let secrets: Vec<Secret> = server.of_kind("secrets");
        let owned = secrets.iter().filter(|secret| !secret.owner_references().is_empty()).count();
        assert_eq!(owned, if is_rejected { 4 } else { 0 });
        let finalizers = server.object(PATH).unwrap()["metadata"]["finalizers"].to_string();
        assert_eq!(finalizers.contains(FINALIZER), is_rejected, "{finalizers}");
    }
}
