//! A cluster gets its certificates, and keeps them valid.

use super::*;

#[tokio::test]
async fn a_new_cluster_requires_security_and_gets_certificates_before_pods() {
    let server = ApiServer::default();
    let context = context(&server, Vec::new(), Vec::new());
    reconcile_at(&secure(), &context, Timestamp::now()).await.unwrap();
    let requests = server.take_requests();
    let at = |request: &str| requests.find(request).unwrap_or_else(|| panic!("no {request}: {requests}"));
    assert!(at("PATCH /api/v1/namespaces/shop/secrets/kv-peers-tls") < at(&format!("PATCH {SET}")));
    let pod = server.object(SET).unwrap()["spec"]["template"]["spec"].to_string();
    assert!(pod.contains("kv-clients-tls") && pod.contains("kv-peers-tls"), "{pod}");
    assert!(!pod.contains("ca.key"), "nodes must not get the key of the CA: {pod}");
    assert!(pod.contains("TRILITH_SECURITY"), "the nodes would be open until they know the mode: {pod}");
}

/// A node that starts secure could not join the open ones.
#[tokio::test]
async fn nodes_start_secure_only_in_a_cluster_that_is_new_or_secure() {
    for (first, starts_secure) in [(secure(), true), (resource(1), false)] {
        let server = ApiServer::default();
        for resource in [first, secure(), secure()] {
            let context = context(&server, Vec::new(), server.of_kind("persistentvolumeclaims"));
            reconcile_at(&resource, &context, Timestamp::now()).await.unwrap();
        }
        assert_eq!(
            server.object(SET).unwrap()["spec"].to_string().contains("TRILITH_SECURITY"),
            starts_secure
        );
    }
}

/// Anyone could respond to it.
#[tokio::test]
async fn a_cluster_that_starts_secure_gets_no_plain_connection() {
    let (server, _admin, pods) = uninitialized().await;
    let variables = json!([{ "name": "TRILITH_SECURITY", "value": "required" }]);
    let containers = json!([{ "name": "node", "env": variables }]);
    server.change(SET, &json!({ "spec": { "template": { "spec": { "containers": containers } } } }));
    let context = context(&server, pods, Vec::new());
    let now = Timestamp::now().as_second();
    let mut cluster = resource(3);
    cluster.spec.security.mode = SecurityMode::Required;
    let pass = pass(&context, Timestamp::now());
    assert_eq!(certificates::reconcile(&pass, &cluster, None).await.problem, None);
    let key = pass.cluster.clone();
    let tls = certificates::observe(&pass, &cluster).await.tls;
    let mut found = observe::objects(&context.caches, &cluster, now);
    assert_eq!((found.hosts.len(), tls.is_some()), (3, true));
    observe::query_data_plane(&context.connections, &key, (tls, SecurityMode::Required), &mut found).await;
    assert_eq!(found.observed.data, DataPlane::Unknown);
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
    let server = ApiServer::default();
    let now = Timestamp::now();
    let mut cluster = secure();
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
    let server = ApiServer::default();
    let other = ApiServer::default();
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

    cluster.spec.security.certificates.peers = Some("own".to_owned());
    let pod = json!({ "metadata": {
        "name": "kv-a-0-0", "namespace": "shop", "labels": { "app.kubernetes.io/instance": "kv" },
    } });
    let pod: Pod = serde_json::from_value(pod).unwrap();
    let mut now = start;
    let mut checksums = Vec::new();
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
