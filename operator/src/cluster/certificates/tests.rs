//! Rotations of CAs, with a fake API server. The operator restarts before each reconcile.

use std::net::TcpListener;
use std::time::Duration;

use crds::KVUser;
use crds::annotations::COPY_OF;
use k8s_openapi::jiff::Timestamp;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection};

use super::*;
use crate::fixtures::{self, ApiServer};

const SECRETS: &str = "/api/v1/namespaces/shop/secrets";
const USER_SECRET: &str = "/api/v1/namespaces/shop/secrets/ann-trilith";
const COPY: &str = "/api/v1/namespaces/team/secrets/ann-trilith";
const DAY: Duration = Duration::from_hours(24);

struct Setup {
    server: ApiServer,
    cluster: KVCluster,
    pods: Vec<Pod>,
    now: Timestamp,
}

impl Setup {
    /// A cluster with certificates, and a user whose Secret has a copy.
    async fn new() -> Self {
        let spec = json!({ "pools": [], "security": { "mode": "Required", "rotationGracePeriod": "10m" } });
        let mut cluster = KVCluster::new("kv", serde_json::from_value(spec).unwrap());
        cluster.metadata.namespace = Some("shop".to_owned());
        let server = ApiServer::default();
        let spec = json!({ "cluster": "kv", "secret": { "copyTo": "team" } });
        let user = KVUser::new("ann", serde_json::from_value(spec).unwrap());
        server.seed("/apis/kv.trilith.dev/v1beta1/namespaces/shop/kvusers/ann", &user);
        server.seed(USER_SECRET, &json!({ "metadata": { "labels": labels::of_cluster("kv") } }));
        server.seed(COPY, &json!({ "metadata": { "annotations": { COPY_OF: "shop/ann" } } }));
        let setup = Self { server, cluster, pods: Vec::new(), now: Timestamp::now() };
        setup.reconcile().await;
        setup
    }

    /// Returns the problem, or what the rotation waits for.
    async fn reconcile(&self) -> String {
        let mut context = fixtures::context(&self.server, fixtures::caches(&self.server));
        context.caches.pods = fixtures::store(self.pods.clone());
        let cluster = caches::namespaced_name(&self.cluster);
        let pass = Pass { context: &context, now: self.now, cluster, is_paused: false, is_deleted: false };
        let plan = reconcile(&pass, &self.cluster, Some(&ClusterView::default())).await;
        let for_users = context.certificates.lock()[&pass.cluster].client_authorities.clone();
        assert_eq!(for_users.as_ref(), self.files("kv-clients-tls").get(AUTHORITIES));
        plan.problem.or(plan.rotation).unwrap_or_default()
    }

    fn files(&self, secret: &str) -> Data {
        let secret = self.server.object(&format!("{SECRETS}/{secret}")).unwrap();
        for_nodes(&serde_json::from_value(secret["data"].clone()).unwrap())
    }

    fn request(&mut self, annotation: &str, value: &str) {
        self.cluster.annotations_mut().insert(annotation.to_owned(), value.to_owned());
    }

    fn declare(&mut self, clients: Option<&str>) {
        self.cluster.spec.security.certificates.clients = clients.map(str::to_owned);
    }

    /// Starts the only node, which serves this certificate once.
    fn start_node(&mut self, files: &Data) {
        let chain = vec![CertificateDer::from_pem_slice(bytes(files, CERTIFICATE)).unwrap()];
        let key = PrivateKeyDer::from_pem_slice(bytes(files, KEY)).unwrap();
        let builder = ServerConfig::builder_with_provider(issuer::crypto_provider());
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let mut connection =
            ServerConnection::new(Arc::new(builder.with_single_cert(chain, key).unwrap())).unwrap();
        let address = fixtures::address();
        let listener = TcpListener::bind((address, 7400)).unwrap();
        std::thread::spawn(move || connection.complete_io(&mut listener.accept()?.0));
        let pod = json!({
            "metadata": { "name": "kv-a-0-0", "namespace": "shop", "labels": labels::of_cluster("kv") },
            "status": { "podIP": address, "conditions": [{ "type": "Ready", "status": "True" }] },
        });
        self.pods = vec![serde_json::from_value(pod).unwrap()];
    }

    /// Follows the change of the certificate for clients to that in this Secret.
    async fn expect_rotation_to(&mut self, source: &str) {
        let old = self.files("kv-clients-tls");
        self.start_node(&old);
        for (secret, name) in [(USER_SECRET, "shop/ann-trilith"), (COPY, "team/ann-trilith")] {
            self.now += Duration::from_mins(30);
            assert!(self.reconcile().await.contains(name));
            let trusted = &self.files("kv-clients-tls")[AUTHORITIES];
            self.server.change(secret, &json!({ "data": { AUTHORITIES: trusted } }));
        }
        let new = self.files(source);
        assert_ne!(new[AUTHORITIES], old[AUTHORITIES]);
        let both = [&new, &old].map(|files| rollover::authorities(files).unwrap()).concat();
        for (seconds, expected, waits_for) in
            [(0, &old, "from"), (599, &old, "from"), (1, &new, "not all nodes")]
        {
            self.now += Duration::from_secs(seconds);
            assert!(self.reconcile().await.contains(waits_for));
            let served = self.files("kv-clients-tls");
            assert_eq!(served[CERTIFICATE], expected[CERTIFICATE]);
            assert_eq!(rollover::authorities(&served).unwrap(), both);
        }
        self.start_node(&new);
        assert_eq!(self.reconcile().await, "");
        assert_eq!(self.files("kv-clients-tls"), new);
    }
}

#[tokio::test]
async fn users_trust_a_new_ca_before_nodes_serve_it_and_the_old_one_until_all_do() {
    let mut setup = Setup::new().await;
    for request in ["1", "2"] {
        setup.request(ROTATE_CLIENTS_CA, request);
        setup.expect_rotation_to("kv-clients-ca").await;
    }
    let own = Setup::new().await.files("kv-clients-tls");
    setup.server.seed(&format!("{SECRETS}/own"), &json!({ "metadata": {}, "data": own }));
    setup.declare(Some("own"));
    setup.expect_rotation_to("own").await;
    setup.declare(None);
    setup.expect_rotation_to("kv-clients-ca").await;
}

#[tokio::test]
async fn a_certificate_with_the_wrong_key_is_not_served() {
    let mut setup = Setup::new().await;
    let before = setup.files("kv-clients-tls");
    let mut own = before.clone();
    own.insert(KEY.to_owned(), setup.files("kv-peers-tls")[KEY].clone());
    setup.server.seed(&format!("{SECRETS}/own"), &json!({ "metadata": {}, "data": own }));
    setup.declare(Some("own"));
    assert!(setup.reconcile().await.contains("Secret own cannot be used"));
    assert_eq!(setup.files("kv-clients-tls"), before);
}

#[tokio::test]
async fn an_outdated_user_does_not_let_the_certificate_expire() {
    let mut setup = Setup::new().await;
    setup.request(ROTATE_CLIENTS_CA, "1");
    setup.now += DAY * 89;
    assert!(setup.reconcile().await.contains("shop/ann-trilith"));
    let served = authority::validity(bytes(&setup.files("kv-clients-tls"), CERTIFICATE)).unwrap();
    setup.now = Timestamp::from_second(served.1 - 60).unwrap();
    setup.reconcile().await;
    assert_eq!(setup.files("kv-clients-tls"), setup.files("kv-clients-ca"));
}

#[tokio::test]
async fn a_request_replaces_the_ca_between_nodes_once() {
    let mut setup = Setup::new().await;
    let old = setup.files("kv-peers-tls");
    setup.request(ROTATE_PEERS_CA, "1");
    assert!(setup.reconcile().await.contains("new CA for peers"));
    assert_eq!(setup.files("kv-peers-tls")[CERTIFICATE], old[CERTIFICATE]);
    let new = setup.files("kv-peers-ca");
    assert_ne!(new[AUTHORITIES], old[AUTHORITIES]);
    setup.reconcile().await;
    assert_eq!(setup.reconcile().await, "");
    assert_eq!(setup.files("kv-peers-tls"), new);

    setup.now += DAY * 61;
    setup.reconcile().await;
    setup.cluster.annotations_mut().clear();
    setup.reconcile().await;
    let renewed = setup.files("kv-peers-tls");
    assert!(renewed[AUTHORITIES] == new[AUTHORITIES] && renewed[CERTIFICATE] != new[CERTIFICATE]);
}

#[tokio::test]
async fn a_declared_secret_is_never_written() {
    let mut setup = Setup::new().await;
    let path = format!("{SECRETS}/kv-peers-tls");
    setup.server.remove(&path);
    setup.declare(Some("kv-peers-tls"));
    assert!(setup.reconcile().await.contains("does not write it"));
    assert_eq!(setup.server.object(&path), None);
}

#[tokio::test]
async fn an_outdated_user_delays_a_rotation_for_an_hour() {
    let mut setup = Setup::new().await;
    setup.request(ROTATE_CLIENTS_CA, "1");
    for (seconds, waits_for) in [(0, "shop/ann-trilith"), (3_599, "shop/ann-trilith"), (1, "use it from")] {
        setup.now += Duration::from_secs(seconds);
        assert!(setup.reconcile().await.contains(waits_for));
    }
    setup.now += Duration::from_mins(10);
    setup.reconcile().await;
    assert_eq!(setup.files("kv-clients-tls"), setup.files("kv-clients-ca"));
}

#[tokio::test]
async fn a_rotation_waits_for_the_end_of_a_hibernation() {
    let mut setup = Setup::new().await;
    setup.cluster.spec.hibernate = crds::Switch::Enabled;
    setup.request(ROTATE_CLIENTS_CA, "1");
    setup.reconcile().await;
    let context = fixtures::context(&setup.server, fixtures::caches(&setup.server));
    let cluster = caches::namespaced_name(&setup.cluster);
    let pass = Pass { context: &context, now: setup.now + DAY, cluster, is_paused: false, is_deleted: false };
    let plan = reconcile(&pass, &setup.cluster, Some(&ClusterView::default())).await;
    assert!(plan.rotation.unwrap().contains("shop/ann-trilith"));
    assert_eq!(plan.requeue, Some(600));
}

#[tokio::test]
async fn a_label_that_a_policy_rewrites_is_written_once() {
    let mut setup = Setup::new().await;
    setup.request(ROTATE_CLIENTS_CA, "1");
    setup.expect_rotation_to("kv-clients-ca").await;
    for team in ["shop", "billing"] {
        setup.cluster.spec.inherited_metadata.labels.insert("team".to_owned(), team.to_owned());
        setup.reconcile().await;
        for name in ["kv-clients-ca", "kv-clients-tls", "kv-peers-ca", "kv-peers-tls"] {
            let path = format!("{SECRETS}/{name}");
            assert_eq!(setup.server.object(&path).unwrap()["metadata"]["labels"]["team"], team);
            setup.server.change(&path, &json!({ "metadata": { "labels": { "team": "rewritten" } } }));
        }
        setup.server.take_requests();
        setup.reconcile().await;
        assert!(!setup.server.take_requests().contains("PATCH"));
    }
}
