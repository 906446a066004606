//! Complete reconciles of a cluster, against an API server that records all requests.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;

use crds::annotations::{FENCED, FINALIZER, NODE_ID, POOL, SCALED, SECURITY};
use crds::cluster::{Certificates, Pool};
use crds::{KVClusterSpec, Switch};
use insta::assert_snapshot;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{LocalObjectReference, PersistentVolumeClaim, Pod, Secret};
use kube::runtime::controller::Action;
use proto::v1;
use serde_json::json;

use super::*;
use crate::cluster::annotations::{GOOD_INPUTS, GOOD_TEMPLATE, RETRIED_AT};
use crate::cluster::observed::{Claim, Observed, Seat};
use crate::dataplane::{ClusterView, DataPlane};
use crate::fixtures::{self, ApiServer, FakeAdmin, address, caches, store};
use crate::reconciler::reconcile_at;
use crate::runtime::caches::Caches;

mod argo_cd;
mod fault_tolerance;
mod inherited_metadata;
mod nodes;
mod test_cluster;

const UID: &str = "00000000-0000-0000-0000-0000000000c1";
const PODS: &str = "/api/v1/namespaces/shop/pods";
const SECRETS: &str = "/api/v1/namespaces/shop/secrets";
const SET: &str = "/apis/apps/v1/namespaces/shop/statefulsets/kv-a-0";
const SETS: &str = "/apis/apps/v1/namespaces/shop/statefulsets";
const CLAIMS: &str = "/api/v1/namespaces/shop/persistentvolumeclaims";
const PATH: &str = "/apis/kv.trilith.dev/v1alpha1/namespaces/shop/kvclusters/kv";

fn resource(replicas: i32) -> KVCluster {
    let mut resource = KVCluster::new("kv", KVClusterSpec::of_pools(vec![Pool::new("a", replicas)]));
    resource.metadata.namespace = Some("shop".to_owned());
    resource.metadata.uid = Some(UID.to_owned());
    resource.metadata.generation = Some(1);
    // As a cluster that is older than users.
    resource.annotations_mut().insert(SECURITY.to_owned(), "Open".to_owned());
    resource.spec.replicas = Some(replicas);
    resource.annotations_mut().insert(SCALED.to_owned(), format!("a={replicas}"));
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

#[tokio::test]
async fn a_new_cluster_requires_security_and_gets_certificates_before_pods() {
    let server = ApiServer::default();
    let context = context(&server, Vec::new(), Vec::new());
    reconcile_at(&secure(), &context, Timestamp::now()).await.unwrap();
    assert_eq!(server.object(PATH).unwrap()["metadata"]["annotations"][SECURITY], "Required");
    let requests = server.take_requests();
    let at = |request: &str| requests.find(request).unwrap_or_else(|| panic!("no {request}: {requests}"));
    assert!(at("PATCH /api/v1/namespaces/shop/secrets/kv-peers-tls") < at(&format!("PATCH {SET}")));
    let pod = server.object(SET).unwrap()["spec"]["template"]["spec"].to_string();
    assert!(pod.contains("kv-clients-tls") && pod.contains("kv-peers-tls"), "{pod}");
    assert!(!pod.contains("ca.key"), "nodes must not get the key of the CA: {pod}");
    assert!(pod.contains("TRILITH_SECURITY"), "the nodes would be open until they know the mode: {pod}");
}

/// A new cluster, which requires security.
fn secure() -> KVCluster {
    let mut new = resource(1);
    new.metadata.annotations = None;
    new
}

/// The cache may not have the annotation yet, and `kubectl replace` removes it.
#[tokio::test]
async fn a_new_cluster_stays_secure_without_its_annotation() {
    for (first, is_secure) in [(secure(), true), (resource(1), false)] {
        let server = ApiServer::default();
        let now = Timestamp::now();
        reconcile_at(&first, &context(&server, Vec::new(), Vec::new()), now).await.unwrap();
        let context = context(&server, Vec::new(), Vec::new());
        let found = observe::objects(&context.caches, &secure(), now.as_second());
        let declared = declare_security(&pass(&context, Timestamp::now()), secure(), &found).await.unwrap();
        assert_eq!(declared.annotations().contains_key(SECURITY), is_secure);
    }
}

/// Anyone could respond to it.
#[tokio::test]
async fn a_cluster_that_starts_secure_gets_no_plain_connection() {
    let (server, _admin, pods) = uninitialized().await;
    let variables = json!([{ "name": "TRILITH_SECURITY", "value": "required" }]);
    let containers = json!([{ "name": "node", "env": variables }]);
    server.change(SET, &json!({ "spec": { "template": { "spec": { "containers": containers } } } }));
    let (context, now) = (context(&server, pods, Vec::new()), Timestamp::now().as_second());
    let mut cluster = resource(3);
    cluster.annotations_mut().insert(SECURITY.to_owned(), "Required".to_owned());
    let pass = pass(&context, Timestamp::now());
    assert_eq!(certificates::reconcile(&pass, &cluster, None).await.problem, None);
    let (key, tls) = (pass.cluster.clone(), certificates::observe(&pass, &cluster).await.unwrap().tls);
    let mut found = observe::objects(&context.caches, &cluster, now);
    assert_eq!((found.hosts.len(), tls.is_some()), (3, true));
    observe::query_data_plane(&context.connections, &key, tls, &mut found).await;
    assert_eq!(found.observed.data, DataPlane::Unknown);
}

fn pass(context: &Context, now: Timestamp) -> Pass<'_> {
    Pass { context, now, cluster: caches::namespaced_name(&secure()), is_paused: false, is_deleted: false }
}

/// An entry of a stored Secret, decoded.
fn secret_entry(server: &ApiServer, name: &str, key: &str) -> String {
    let secret = server.object(&format!("{SECRETS}/{name}")).unwrap_or_else(|| panic!("no Secret {name}"));
    let secret: Secret = serde_json::from_value(secret).unwrap();
    String::from_utf8(secret.data.unwrap()[key].0.clone()).unwrap()
}

#[tokio::test]
async fn certificates_are_renewed_although_the_spec_is_invalid() {
    let server = ApiServer::default();
    let context = context(&server, Vec::new(), Vec::new());
    let mut cluster = secure();
    let start = Timestamp::from_second(1_780_000_000).unwrap();
    reconcile_at(&cluster, &context, start).await.unwrap();
    let current = || ["kv-clients-tls", "kv-peers-tls"].map(|name| secret_entry(&server, name, "tls.crt"));
    let [clients, peers] = current();
    cluster.spec.pools.push(Pool::new("a", 1));
    let later = start + Duration::from_secs(85 * 86_400);
    reconcile_at(&cluster, &context, later).await.unwrap();
    let renewed = current();
    assert!(renewed[0] != clients && renewed[1] != peers);
}

/// Whether a client accepts the certificate of the nodes for a name.
fn is_valid_for(server: &ApiServer, name: &str) -> bool {
    use rustls::pki_types::pem::PemObject as _;
    let pem = secret_entry(server, "kv-clients-tls", "tls.crt");
    let der = rustls::pki_types::CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    rustls::client::verify_server_name(&(&der).try_into().unwrap(), &name.try_into().unwrap()).is_ok()
}

#[tokio::test]
async fn the_certificate_follows_the_declared_names_and_the_load_balancer() {
    let (server, now) = (ApiServer::default(), Timestamp::now());
    let mut cluster = secure();
    cluster.annotations_mut().insert(SECURITY.to_owned(), "Required".to_owned());
    reconcile_at(&cluster, &context(&server, Vec::new(), Vec::new()), now).await.unwrap();
    let authority = secret_entry(&server, "kv-clients-tls", "ca.crt");
    let outside = ["kv.example.com", "fd00::1", "lb.cloud.example", "203.0.113.7"];
    assert!(outside.iter().all(|name| !is_valid_for(&server, name)));

    // An invalid name does not keep the others out.
    cluster.spec.listeners.alternative_names =
        ["*.example.com", "fd00:0::1", ":::"].map(str::to_owned).into();
    let ingress = json!([{ "hostname": "LB.cloud.example" }, { "ip": "203.0.113.7" }]);
    let status = json!({ "status": { "loadBalancer": { "ingress": ingress } } });
    server.change("/api/v1/namespaces/shop/services/kv", &status);
    let labels = json!({ "app.kubernetes.io/instance": "kv" });
    let pod = json!({ "metadata": { "name": "kv-a-0-0", "namespace": "shop", "labels": labels } });
    let context = context(&server, vec![serde_json::from_value(pod).unwrap()], Vec::new());
    certificates::reconcile(&Pass { is_paused: true, ..pass(&context, now) }, &cluster, None).await;
    assert!(!is_valid_for(&server, outside[0]), "the operator is paused");
    certificates::reconcile(&pass(&context, now), &cluster, None).await;
    assert!(outside.iter().chain(&["kv.shop.svc"]).all(|name| is_valid_for(&server, name)));
    assert_eq!(secret_entry(&server, "kv-clients-tls", "ca.crt"), authority);
    let annotations = &server.object(&format!("{PODS}/kv-a-0-0")).unwrap()["metadata"]["annotations"];
    assert!(annotations[certificates::CLIENTS_CHECKSUM].is_string());
    server.take_requests();
    certificates::reconcile(&pass(&context, now), &cluster, None).await;
    assert_eq!(server.take_requests(), "", "the certificate is issued once");

    cluster.spec.listeners.alternative_names.clear();
    certificates::reconcile(&pass(&context, now), &cluster, None).await;
    assert_eq!(outside.map(|name| is_valid_for(&server, name)), [false, false, true, true]);
}

/// Otherwise the nodes would reject the operator and each other. Each step follows once the nodes have
/// loaded the previous one, and Kubernetes updates the files of the pods at once.
#[tokio::test]
async fn a_declared_certificate_between_nodes_is_trusted_before_it_is_used() {
    let (server, other) = (ApiServer::default(), ApiServer::default());
    let start = Timestamp::from_second(1_780_000_000).unwrap();
    let elsewhere = context(&other, Vec::new(), Vec::new());
    reconcile_at(&secure(), &elsewhere, start).await.unwrap();
    server.seed(&format!("{SECRETS}/own"), &other.object(&format!("{SECRETS}/kv-peers-tls")).unwrap());
    let mut context = context(&server, Vec::new(), Vec::new());
    let mut cluster = secure();
    reconcile_at(&cluster, &context, start).await.unwrap();
    let current = || ["ca.crt", "tls.crt"].map(|key| secret_entry(&server, "kv-peers-tls", key));
    let [old_ca, old] = current();
    let [new_ca, new] = ["ca.crt", "tls.crt"].map(|key| secret_entry(&server, "own", key));

    let certificates = Certificates { peers: Some("own".to_owned()), ..Certificates::default() };
    cluster.spec.security = Some(Security {
        mode: SecurityMode::Required,
        plaintext_clients: Switch::Disabled,
        certificates,
        encryption_key: None,
        rotation_grace_period: None,
    });
    let pod = json!({ "metadata": {
        "name": "kv-a-0-0", "namespace": "shop", "labels": { "app.kubernetes.io/instance": "kv" },
    } });
    let pod: Pod = serde_json::from_value(pod).unwrap();
    let (mut now, mut checksums) = (start, Vec::new());
    for expected in [&old, &new] {
        // The second time, the nodes have not loaded the certificates yet.
        for seconds in [1, 3_600] {
            now += Duration::from_secs(seconds);
            reconcile_at(&cluster, &context, now).await.unwrap();
            let [ca, certificate] = current();
            assert!(ca.contains(&old_ca) && ca.contains(&new_ca) && certificate == *expected);
        }
        context.caches.pods = store(vec![pod.clone()]);
        certificates::reconcile(&pass(&context, now), &cluster, None).await;
        context.caches.pods = store(Vec::new());
        let annotated = server.object(&format!("{PODS}/kv-a-0-0")).expect("the pod was annotated");
        checksums.push(annotated["metadata"]["annotations"][certificates::PEERS_CHECKSUM].clone());
        // All nodes have loaded them.
        certificates::reconcile(&pass(&context, now), &cluster, Some(&ClusterView::default())).await;
    }
    assert_ne!(checksums[0], checksums[1]);
    now += Duration::from_secs(1);
    reconcile_at(&cluster, &context, now).await.unwrap();
    assert_eq!(current(), [new_ca, new]);
    assert_eq!(certificates::reconcile(&pass(&context, now), &cluster, None).await.requeue, None);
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
async fn an_idle_cluster_causes_no_api_requests_for_ten_minutes() {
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
    assert_eq!(server.take_requests(), "");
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

/// Reconciles the stored resource, and returns its size in `spec.replicas`, the pool and the `StatefulSets`.
async fn sizes_after_reconcile(server: &ApiServer) -> [Option<i64>; 3] {
    let stored: KVCluster = serde_json::from_value(server.object(PATH).unwrap()).unwrap();
    let context = context(server, Vec::new(), server.of_kind("persistentvolumeclaims"));
    reconcile_at(&stored, &context, Timestamp::now()).await.unwrap();
    let spec = &server.object(PATH).unwrap()["spec"];
    let sets = server.of_kind::<StatefulSet>("statefulsets").len();
    [spec["replicas"].as_i64(), spec["pools"][0]["replicas"].as_i64(), i64::try_from(sets).ok()]
}

#[tokio::test]
async fn the_scale_subresource_and_the_pool_follow_each_other() {
    let server = ApiServer::default();
    let mut new = resource(2);
    new.spec.replicas = None;
    new.annotations_mut().remove(SCALED);
    server.seed(PATH, &new);
    assert_eq!(sizes_after_reconcile(&server).await, [Some(2); 3]);
    let selector = server.object(PATH).unwrap()["status"]["selector"].to_string();
    assert!(selector.contains("instance=kv,") && selector.contains("pool=a"), "{selector}");

    server.change(PATH, &json!({ "spec": { "replicas": 4 } }));
    assert_eq!(sizes_after_reconcile(&server).await, [Some(4); 3]);
    server.change(PATH, &json!({ "spec": { "pools": [{ "name": "a", "replicas": 5 }] } }));
    assert_eq!(sizes_after_reconcile(&server).await, [Some(5); 3]);
    server.change(PATH, &json!({ "spec": { "pools": [{ "name": "a" }], "replicas": 6 } }));
    assert_eq!(sizes_after_reconcile(&server).await, [Some(6), None, Some(6)]);
}

#[tokio::test]
async fn a_newer_size_is_not_overwritten_from_the_cache() {
    let server = ApiServer::default();
    let context = context(&server, Vec::new(), Vec::new());
    server.change(PATH, &json!({ "spec": { "pools": [{ "name": "a", "replicas": 2 }] } }));
    let cached: KVCluster = serde_json::from_value(server.object(PATH).unwrap()).unwrap();
    server.change(PATH, &json!({ "spec": { "replicas": 7 } }));
    reconcile_at(&cached, &context, Timestamp::now()).await.unwrap();
    assert_eq!(server.object(PATH).unwrap()["spec"]["replicas"], 7);
}

/// Declares another image.
fn change_image(resource: &mut KVCluster) {
    resource.metadata.generation = Some(2);
    resource.spec.image = Some("trilith-node:2".to_owned());
}

fn remove_leaders(admin: &FakeAdmin) {
    for node in &mut admin.script.lock().status.nodes {
        node.load = Some(v1::NodeLoad { leaders: 0, ..v1::NodeLoad::default() });
    }
}

fn of_verb<'a>(conversation: &'a str, verb: &str) -> Vec<&'a str> {
    conversation.lines().filter(|line| line.starts_with(verb)).collect()
}

#[tokio::test]
async fn a_pod_is_restarted_only_when_the_data_plane_allows_it() {
    let (server, admin, pods, mut resource, now) = settled(3).await;
    change_image(&mut resource);
    admin.script.lock().can_restart = v1::CanRestartResponse {
        can_restart: false,
        blocking: vec![4],
        reason: "partition 4 would be without a caught-up quorum".to_owned(),
    };
    remove_leaders(&admin);
    let refused = context(&server, pods.clone(), claims(&server));
    reconcile_at(&resource, &refused, now).await.unwrap();
    let refused = server.take_requests();
    assert!(!refused.contains("DELETE"), "{refused}");

    admin.script.lock().can_restart =
        v1::CanRestartResponse { can_restart: true, ..v1::CanRestartResponse::default() };
    reconcile_at(&resource, &context(&server, pods, claims(&server)), now).await.unwrap();
    let deleted = server.take_requests();
    let deletes = of_verb(&deleted, "DELETE");
    assert_eq!(
        deletes,
        ["DELETE /api/v1/namespaces/shop/pods/kv-a-1-0"],
        "one pod, and not the metadata leader"
    );
}

#[tokio::test]
async fn a_pod_is_restarted_only_if_its_replacement_is_admitted() {
    let quota =
        |limit| format!("exceeded quota: team, requested: pods=1, used: pods=3, limited: pods={limit}");
    for (why, deletes) in [("violates PodSecurity".to_owned(), 0), (quota(2), 0), (quota(3), 1)] {
        let (server, admin, pods, mut resource, now) = settled(3).await;
        change_image(&mut resource);
        remove_leaders(&admin);
        admin.script.lock().can_restart =
            v1::CanRestartResponse { can_restart: true, ..v1::CanRestartResponse::default() };
        server.reject("DRY-RUN", &why);
        reconcile_at(&resource, &context(&server, pods, claims(&server)), now).await.unwrap();
        assert_eq!(of_verb(&server.take_requests(), "DELETE").len(), deletes, "{why}");
        let is_reported = server.object(PATH).unwrap()["status"]["conditions"].to_string().contains(&why);
        let is_switched = server.object(SET).unwrap()["spec"].to_string().contains("trilith-node:2");
        assert_eq!((is_reported, is_switched), (deletes == 0, deletes == 1), "{why}");
    }
}

#[tokio::test]
async fn a_missing_pod_is_retried_and_reported_with_the_event_about_it() {
    let (denied, unknown) = ("the webhook denied the request", "a dry run admits it");
    for (pod, age, expected) in [("kv-a-2-0", 1, denied), ("kv-a-2-0", 60, unknown), ("kv-a-1-0", 1, unknown)]
    {
        let (server, _admin, mut pods, mut resource, now) = settled(3).await;
        pods.pop();
        let message = format!("create Pod {pod} in StatefulSet kv-a-2 failed error: {denied}");
        let at = (now - Duration::from_secs(age)).to_string();
        let event = json!({ "metadata": {}, "involvedObject": {}, "message": message, "lastTimestamp": at });
        server.seed("/api/v1/namespaces/shop/events/failed", &event);
        for seconds in [0, 9, 10, 11] {
            let context = context(&server, pods.clone(), claims(&server));
            reconcile_at(&resource, &context, now + Duration::from_secs(seconds)).await.unwrap();
            resource.status = serde_json::from_value(server.object(PATH).unwrap()["status"].clone()).unwrap();
            let is_retried = server.object(SET).unwrap()["metadata"]["annotations"][RETRIED_AT].is_string();
            assert_eq!(is_retried, seconds >= 10, "after {seconds} s");
        }
        let status = server.object(PATH).unwrap()["status"].to_string();
        assert!(status.contains(&format!("kv-a-2-0 cannot be created: {expected}")), "{pod} {age}: {status}");
    }
}

/// Otherwise an eviction could start the process at any time.
#[tokio::test]
async fn a_fence_is_recorded_before_the_pod_is_restarted() {
    let (server, admin, pods, mut resource, now) = settled(3).await;
    remove_leaders(&admin);
    admin.script.lock().can_restart =
        v1::CanRestartResponse { can_restart: true, ..v1::CanRestartResponse::default() };
    resource.metadata.annotations = Some([(FENCED.to_owned(), "kv-a-1-0".to_owned())].into());
    reconcile_at(&resource, &context(&server, pods, claims(&server)), now).await.unwrap();
    let conversation = server.take_requests();
    let (recorded, deleted) =
        (conversation.find(&format!("PATCH {SETS}/kv-a-1")), conversation.find("DELETE"));
    assert!(recorded.is_some() && recorded < deleted, "{conversation}");
    assert_eq!(of_verb(&conversation, "DELETE"), ["DELETE /api/v1/namespaces/shop/pods/kv-a-1-0"]);
    let template = server.object(&format!("{SETS}/kv-a-1")).unwrap()["spec"]["template"]["metadata"].clone();
    assert_eq!(template["annotations"][FENCED], "kv-a-1-0");
}

#[tokio::test]
async fn no_pod_is_restarted_while_it_has_leaders() {
    let (server, admin, pods, mut resource, now) = settled(3).await;
    change_image(&mut resource);
    admin.script.lock().can_restart =
        v1::CanRestartResponse { can_restart: true, ..v1::CanRestartResponse::default() };
    admin.script.lock().leaders_left = 3;
    reconcile_at(&resource, &context(&server, pods.clone(), claims(&server)), now).await.unwrap();
    assert!(of_verb(&server.take_requests(), "DELETE").is_empty());
    let status = server.object(PATH).unwrap()["status"].to_string();
    assert!(status.contains("The node still leads 3 groups."), "{status}");

    // The policy Proceed prefers an election over waiting.
    resource.spec.updates.on_leader_transfer_timeout = crds::cluster::LeaderTransferTimeoutAction::Proceed;
    reconcile_at(&resource, &context(&server, pods, claims(&server)), now).await.unwrap();
    assert_eq!(of_verb(&server.take_requests(), "DELETE").len(), 1);
}

#[tokio::test]
async fn no_pod_is_restarted_while_another_one_terminates() {
    let (server, admin, pods, mut resource, now) = settled(3).await;
    change_image(&mut resource);
    remove_leaders(&admin);
    admin.script.lock().can_restart =
        v1::CanRestartResponse { can_restart: true, ..v1::CanRestartResponse::default() };
    // The cache and the data plane still show the pod as healthy.
    let terminating = json!({ "metadata": { "deletionTimestamp": "2026-01-02T00:00:00Z" } });
    server.change(&format!("{PODS}/kv-a-2-0"), &terminating);
    let context = context(&server, pods, claims(&server));
    let action = reconcile_at(&resource, &context, now).await.unwrap();
    assert_eq!(action, Action::requeue(CONFLICT_RETRY_DELAY));
    let conversation = server.take_requests();
    assert!(of_verb(&conversation, "DELETE").is_empty(), "{conversation}");
    assert!(
        !conversation.contains("event Waiting"),
        "an outdated cache is no problem to report: {conversation}"
    );
}

/// The status of a pod whose image cannot be pulled.
fn without_image() -> serde_json::Value {
    json!({
        "conditions": [{ "type": "Ready", "status": "False" }],
        "containerStatuses": [{
            "name": "node", "image": "", "imageID": "", "ready": false, "restartCount": 0,
            "state": { "waiting": { "reason": "ImagePullBackOff" } },
        }],
    })
}

#[tokio::test]
async fn a_pod_that_cannot_pull_its_image_is_recreated_with_a_new_pull_secret() {
    let (server, _admin, mut pods, mut resource, now) = settled(3).await;
    pods[1].status = serde_json::from_value(without_image()).unwrap();
    server.change(&format!("{PODS}/kv-a-1-0"), &json!({ "status": without_image() }));
    reconcile_at(&resource, &context(&server, pods.clone(), claims(&server)), now).await.unwrap();
    assert!(of_verb(&server.take_requests(), "DELETE").is_empty(), "a restart would not help yet");

    resource.metadata.generation = Some(2);
    resource.spec.image_pull_secrets = vec![LocalObjectReference { name: "registry".to_owned() }];
    reconcile_at(&resource, &context(&server, pods, claims(&server)), now).await.unwrap();
    assert_eq!(of_verb(&server.take_requests(), "DELETE"), ["DELETE /api/v1/namespaces/shop/pods/kv-a-1-0"]);
    let template = server.object(SET).unwrap()["spec"]["template"]["spec"].clone();
    assert_eq!(template["imagePullSecrets"], json!([{ "name": "registry" }]));
}

/// The status of a pod whose container was killed again and again.
fn out_of_memory() -> serde_json::Value {
    json!({
        "conditions": [{ "type": "Ready", "status": "False" }],
        "containerStatuses": [{
            "name": "node", "image": "", "imageID": "", "ready": false, "restartCount": 3,
            "state": { "waiting": { "reason": "CrashLoopBackOff" } },
            "lastState": { "terminated": { "exitCode": 137, "reason": "OOMKilled" } },
        }],
    })
}

#[tokio::test]
async fn a_crashing_pod_gets_more_memory_although_no_node_responds() {
    let (server, _admin, mut pods, mut resource, now) = settled(3).await;
    for pod in &mut pods {
        pod.status = serde_json::from_value(out_of_memory()).unwrap();
        server.change(&format!("{PODS}/{}", pod.name_any()), &json!({ "status": out_of_memory() }));
    }
    resource.metadata.generation = Some(2);
    let more = json!({ "limits": { "memory": "2Gi" } });
    resource.spec.pools[0].resources = serde_json::from_value(more).unwrap();
    reconcile_at(&resource, &context(&server, pods, claims(&server)), now).await.unwrap();
    assert_eq!(of_verb(&server.take_requests(), "DELETE"), ["DELETE /api/v1/namespaces/shop/pods/kv-a-0-0"]);
    let template = server.object(SET).unwrap()["spec"]["template"]["spec"].clone();
    assert_eq!(template["containers"][0]["resources"]["limits"]["memory"], "2Gi");
    assert!(server.object(PATH).unwrap()["status"].to_string().contains("kv-a-0-0: OOMKilled"));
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
async fn a_pod_that_started_in_the_meantime_is_not_deleted() {
    let (server, _admin, mut pods, mut resource, now) = settled(3).await;
    change_image(&mut resource);
    pods[1].status = serde_json::from_value(without_image()).unwrap();
    reconcile_at(&resource, &context(&server, pods, claims(&server)), now).await.unwrap();
    let conversation = server.take_requests();
    assert!(conversation.contains("GET /api/v1/namespaces/shop/pods/kv-a-1-0"), "{conversation}");
    assert!(of_verb(&conversation, "DELETE").is_empty(), "{conversation}");
}

#[tokio::test]
async fn a_stateful_set_that_was_changed_in_the_meantime_is_not_overwritten() {
    let (server, _admin, pods, mut resource, now) = settled(3).await;
    change_image(&mut resource);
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

/// The template with which all pods are ready is the rollback target, even if another template is
/// declared at the same time.
#[tokio::test]
async fn the_last_good_template_is_recorded_before_it_is_replaced() {
    let (server, admin, pods, mut resource, now) = settled(3).await;
    remove_leaders(&admin);
    let annotations = |server: &ApiServer| server.object(SET).unwrap()["metadata"]["annotations"].clone();
    let good = annotations(&server)[GOOD_INPUTS].clone();
    assert!(good.is_string());
    // As if it had not been recorded yet.
    server.change(
        SET,
        &json!({ "metadata": { "annotations": { GOOD_INPUTS: "older", GOOD_TEMPLATE: "{}" } } }),
    );
    change_image(&mut resource);
    reconcile_at(&resource, &context(&server, pods, claims(&server)), now).await.unwrap();
    let recorded = annotations(&server);
    assert_eq!(recorded[GOOD_INPUTS], good);
    assert!(recorded[GOOD_TEMPLATE].as_str().unwrap().contains("trilith-node:1"));
    let image = server.object(SET).unwrap()["spec"]["template"]["spec"]["containers"][0]["image"].clone();
    assert_eq!(image, "trilith-node:2", "the new template is active");
}

#[tokio::test]
async fn the_current_image_is_the_one_that_all_nodes_run() {
    let (server, _admin, pods, mut resource, now) = settled(3).await;
    change_image(&mut resource);
    reconcile_at(&resource, &context(&server, pods, claims(&server)), now).await.unwrap();
    let status = server.object(PATH).unwrap()["status"].clone();
    assert_eq!(status["image"], "trilith-node:2");
    assert_eq!(status["currentImage"], "trilith-node:1");
}

/// The status shows the last declared image, which never ran.
#[tokio::test]
async fn removing_a_bad_image_from_the_spec_restores_the_previous_image() {
    let (server, _admin, pods, mut resource, now) = settled(3).await;
    let image = |server: &ApiServer| server.object(PATH).unwrap()["status"]["image"].clone();
    server.change(PATH, &json!({ "status": { "image": "trilith-node:bad" } }));
    resource.metadata.generation = Some(3);
    resource.status.as_mut().unwrap().image = Some("trilith-node:bad".to_owned());
    let mut context = context(&server, pods, claims(&server));
    "trilith-node:9".clone_into(&mut context.node_image);
    reconcile_at(&resource, &context, now).await.unwrap();
    assert_eq!(image(&server), "trilith-node:1", "the previous image, not the default of the newer operator");
    let template = server.object(SET).unwrap()["spec"]["template"]["spec"].clone();
    assert_eq!(template["containers"][0]["image"], "trilith-node:1");

    // If no node holds data yet, no image has proved good.
    let server = ApiServer::default();
    let mut first = self::resource(2);
    first.spec.image = Some("trilith-node:bad".to_owned());
    reconcile_at(&first, &self::context(&server, Vec::new(), Vec::new()), now).await.unwrap();
    assert_eq!(image(&server), "trilith-node:bad");
    let mut corrected = self::resource(2);
    corrected.metadata.generation = Some(2);
    corrected.status = server.object(PATH).map(|it| serde_json::from_value(it["status"].clone()).unwrap());
    let claims = server.of_kind("persistentvolumeclaims");
    reconcile_at(&corrected, &self::context(&server, Vec::new(), claims), now).await.unwrap();
    assert_eq!(image(&server), "trilith-node:1");
}

#[tokio::test]
async fn an_operator_upgrade_keeps_the_image_of_an_unfinished_deployment() {
    let server = ApiServer::default();
    let now = Timestamp::now();
    reconcile_at(&resource(2), &context(&server, Vec::new(), Vec::new()), now).await.unwrap();
    let mut begun = resource(2);
    begun.status = server.object(PATH).map(|it| serde_json::from_value(it["status"].clone()).unwrap());
    // No claim has a node label yet.
    let mut newer = context(&server, Vec::new(), server.of_kind("persistentvolumeclaims"));
    "trilith-node:9".clone_into(&mut newer.node_image);
    reconcile_at(&begun, &newer, now).await.unwrap();
    assert_eq!(server.object(PATH).unwrap()["status"]["image"], "trilith-node:1");
    let template = server.object(SET).unwrap()["spec"]["template"]["spec"].clone();
    assert_eq!(template["containers"][0]["image"], "trilith-node:1");
}

#[test]
fn a_first_version_that_was_never_healthy_is_dropped_with_the_next_change() {
    let claims = vec![Claim { node: Some(placement::NodeId(node(0))), ..Claim::default() }];
    let found =
        ClusterState { observed: Observed { claims, ..Observed::default() }, ..ClusterState::default() };
    let mut resource = resource(3);
    let mut recorded = |generation: i64, version: Option<&str>| {
        resource.metadata.generation = Some(generation);
        resource.status = Some(KVClusterStatus {
            observed_generation: Some(1),
            image: Some("trilith-node:bad".to_owned()),
            version: version.map(str::to_owned),
            ..KVClusterStatus::default()
        });
        recorded_image(&resource, &found)
    };
    assert_eq!(recorded(1, None).as_deref(), Some("trilith-node:bad"), "the spec is unchanged");
    assert_eq!(recorded(2, None), None, "the operator's default applies");
    assert_eq!(
        recorded(2, Some("bad")).as_deref(),
        Some("trilith-node:bad"),
        "all nodes have run this image"
    );
}

#[test]
fn an_image_change_that_reached_some_pools_is_rolled_back_in_all() {
    let set = |image: &str| -> Arc<StatefulSet> {
        let good = json!({ "spec": { "containers": [{ "name": "node", "image": image }] } }).to_string();
        let set = json!({ "metadata": { "annotations": { GOOD_TEMPLATE: good } } });
        Arc::new(serde_json::from_value(set).unwrap())
    };
    let first = |pool: &str| Seat { pool: pool.to_owned(), ordinal: 0 };
    let sets = [(first("a"), set("trilith-node:2")), (first("b"), set("trilith-node:1"))].into();
    let claims = vec![Claim { node: Some(placement::NodeId(node(0))), ..Claim::default() }];
    let found = ClusterState {
        sets,
        observed: Observed { claims, ..Observed::default() },
        ..ClusterState::default()
    };
    let mut resource = resource(3);
    resource.spec.pools.push(Pool::new("b", 3));
    let mut recorded = |version: &str| {
        let (image, version) = (Some("trilith-node:2".to_owned()), Some(version.to_owned()));
        resource.status = Some(KVClusterStatus { image, version, ..KVClusterStatus::default() });
        recorded_image(&resource, &found)
    };
    assert_eq!(recorded("1").as_deref(), Some("trilith-node:1"), "all nodes ran this image before");
    assert_eq!(recorded("2").as_deref(), Some("trilith-node:2"), "all nodes run the new image");
}

/// Kubernetes may have reassigned the addresses to another cluster, whose tables must not be read.
#[tokio::test]
async fn the_connection_to_a_cluster_is_closed_once_none_of_its_nodes_responds() {
    let (server, admin, pods, resource, now) = settled(3).await;
    let (resource, mut context) = (resource, context(&server, pods, claims(&server)));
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
    let (wanted, unwanted) = (cluster(crds::Switch::Enabled), cluster(crds::Switch::Disabled));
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
async fn a_new_cluster_is_ready_once_its_backup_is_restored() {
    let (server, admin, pods, mut resource, now) = settled(1).await;
    let restore = json!({ "store": "s3://company/backups" });
    resource.spec.restore = Some(serde_json::from_value(restore).unwrap());
    let mut seen = Vec::new();
    for ended_ms in [0, 0, 5_000] {
        if let Some(last) = &mut admin.script.lock().status.job {
            last.job.as_mut().unwrap().ended_ms = ended_ms;
        }
        let context = context(&server, pods.clone(), claims(&server));
        reconcile_at(&resource, &context, now).await.unwrap();
        resource.status = server.object(PATH).map(|it| serde_json::from_value(it["status"].clone()).unwrap());
        let conditions = &resource.status.as_ref().unwrap().conditions;
        let ready = conditions.iter().find(|condition| condition.type_ == "Ready").unwrap();
        seen.push(format!("{} {}", ready.status, ready.reason));
    }
    assert_eq!(seen, ["False Restoring", "False Restoring", "True AsDeclared"]);
    assert_eq!(admin.script.lock().orders, ["restore s3://company/backups"]);
    // A later backup replaces the job of the restore.
    admin.script.lock().status.job = None;
    let context = context(&server, pods, claims(&server));
    reconcile_at(&resource, &context, now).await.unwrap();
    assert_eq!(admin.script.lock().orders.len(), 1);
}

#[tokio::test]
async fn a_cluster_starts_empty_only_if_its_store_responds_and_has_no_predecessor() {
    let (server, admin, pods, mut resource, now) = settled(1).await;
    // Returns whether the cluster is ready, and whether it writes backups.
    let mut apply = async |store: &str| {
        resource.spec.backup = Some(serde_json::from_value(json!({ "store": store })).unwrap());
        for _ in 0..2 {
            let context = context(&server, pods.clone(), claims(&server));
            reconcile_at(&resource, &context, now).await.unwrap();
            resource.status = serde_json::from_value(server.object(PATH).unwrap()["status"].clone()).unwrap();
        }
        let conditions = &resource.status.as_ref().unwrap().conditions;
        let ready = conditions.iter().find(|condition| condition.type_ == "Ready").unwrap();
        let settings = admin.script.lock().settings.clone();
        (ready.reason.clone(), settings.iter().flat_map(|status| &status.set).any(|set| set.value == store))
    };
    admin.script.lock().backup_error = Some(tonic::Status::failed_precondition("the store does not respond"));
    assert_eq!(apply("s3://company/typo").await, ("RestoreFailed".to_owned(), false));
    assert!(server.events().contains(&"Warning RestoreFailed".to_owned()));
    let status: KVClusterStatus =
        serde_json::from_value(server.object(PATH).unwrap()["status"].clone()).unwrap();
    let degraded = status.conditions.iter().find(|condition| condition.type_ == "Degraded").unwrap();
    assert_eq!((degraded.status.as_str(), degraded.reason.as_str()), ("True", "RestoreFailed"));
    admin.script.lock().backup_error = None;
    assert_eq!(apply("s3://company/typo").await, ("AsDeclared".to_owned(), true));

    admin.script.lock().predecessor = Some(node(7));
    assert_eq!(apply("s3://company/backups").await, ("Restoring".to_owned(), false));
    admin.script.lock().status.job.as_mut().unwrap().job.as_mut().unwrap().ended_ms = 1;
    assert_eq!(apply("s3://company/backups").await, ("AsDeclared".to_owned(), true));
    assert_eq!(admin.script.lock().orders, ["restore s3://company/backups"]);
    assert!(server.object(PATH).unwrap()["status"].to_string().contains("0 items of 0 tables as of"));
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
        cluster.annotations_mut().insert(crds::annotations::SECURITY.to_owned(), "Required".to_owned());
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

/// The status of such a pod does not say why it does not start.
#[tokio::test]
async fn a_missing_secret_of_the_backup_store_is_reported() {
    let (server, _, mut pods, mut resource, now) = settled(1).await;
    let backup = json!({ "store": "s3://company/backups", "credentials": "s3" });
    resource.spec.backup = Some(serde_json::from_value(backup).unwrap());
    pods[0].status = Some(serde_json::from_value(json!({ "phase": "Pending" })).unwrap());
    for is_missing in [true, false] {
        let context = context(&server, pods.clone(), claims(&server));
        reconcile_at(&resource, &context, now).await.unwrap();
        let status = server.object(PATH).unwrap()["status"].to_string();
        assert_eq!(status.contains("there is no Secret"), is_missing, "{status}");
        server.seed(&format!("{SECRETS}/s3"), &json!({ "metadata": { "name": "s3" } }));
    }
}
