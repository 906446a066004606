//! Complete reconciles of a user, with a fake API server and a fake cluster.

use std::net::SocketAddr;

use argon2::{Argon2, PasswordHash, PasswordVerifier as _};
use crds::annotations::{COPY_OF, FINALIZER};
use crds::cluster::Pool;
use crds::user::UserSecret;
use crds::{KVClusterSpec, KVUserSpec};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use kube::runtime::reflector::Store;
use placement::ClusterId;
use serde_json::json;
use trilith_client::secret::token_credential;
use uuid::Uuid;

use super::*;
use crate::cluster::certificates;
use crate::fixtures::{self, ApiServer, FakeAdmin, address, caches, store};
use crate::reconciler::reconcile_at;
use crate::runtime::caches::Caches;
use crate::runtime::work_queue::WorkQueue;
use crate::user::secret::password;

mod credentials;

const PATH: &str = "/apis/kv.trilith.dev/v1beta1/namespaces/shop/kvusers/ann";
const SECRET: &str = "/api/v1/namespaces/shop/secrets/ann-trilith";
const COPY: &str = "/api/v1/namespaces/team/secrets/ann-trilith";
const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(1));

fn user() -> KVUser {
    let grants = vec![Grant { table: Some("orders".to_owned()), prefix: None, rights: vec![Right::Read] }];
    let authentication = Authentication::default();
    let spec = KVUserSpec {
        cluster: "kv".to_owned(),
        grants,
        max_rate: Some(9),
        authentication,
        secret: UserSecret::default(),
    };
    let mut user = KVUser::new("ann", spec);
    user.metadata.namespace = Some("shop".to_owned());
    user.metadata.uid = Some("ann-1".to_owned());
    user.metadata.finalizers = Some(vec![FINALIZER.to_owned()]);
    user
}

fn clusters() -> Store<KVCluster> {
    let mut cluster = KVCluster::new("kv", KVClusterSpec::of_pools(vec![Pool::new("a", 1)]));
    cluster.metadata.namespace = Some("shop".to_owned());
    cluster.metadata.uid = Some(CLUSTER.to_string());
    store(vec![cluster])
}

/// A connected cluster.
async fn connected(server: &ApiServer) -> (Context, FakeAdmin) {
    let ip = address();
    let admin = FakeAdmin::default();
    admin.script.lock().status.cluster = CLUSTER.to_bytes().to_vec().into();
    admin.serve(SocketAddr::from((ip, 7400))).await;
    let context = fixtures::context(server, Caches { clusters: clusters(), ..caches(server) });
    let key = NamespacedName { namespace: "shop".to_owned(), name: "kv".to_owned() };
    context.connections.connect(&key, CLUSTER, vec![format!("{ip}:7400")], None).unwrap();
    let pass =
        Pass { context: &context, now: Timestamp::now(), cluster: key, is_paused: false, is_deleted: false };
    certificates::reconcile(&pass, &clusters().state()[0], None).await;
    server.take_requests();
    (Context { user_queue: WorkQueue::default(), ..context }, admin)
}

#[tokio::test]
async fn a_user_keeps_its_password_until_its_secret_is_deleted() {
    let server = ApiServer::default();
    server.seed(PATH, &user());
    let (context, admin) = connected(&server).await;
    let mut passwords = Vec::new();
    for is_deleted in [false, false, true] {
        if is_deleted {
            server.remove(SECRET);
        }
        reconcile_at(&user(), &context, Timestamp::now()).await.unwrap();
        let secret: Secret = serde_json::from_value(server.object(SECRET).unwrap()).unwrap();
        passwords.push(password(&secret).unwrap());
    }
    assert_eq!(passwords[0], passwords[1]);
    assert_ne!(passwords[1], passwords[2]);
    let users = admin.script.lock().users.clone();
    let credentials: Vec<_> = users.iter().map(|user| user.credential.clone()).collect();
    assert_eq!(credentials, passwords.iter().map(|text| Some(token_credential(text))).collect::<Vec<_>>());
    assert_eq!(users[0].max_rate, Some(9));
    assert_eq!(users[0].owner, "ann-1", "secrets of others would stay valid");
    assert_eq!(users[0].grants.as_ref().unwrap().grants[0].table, "orders");
    let status = server.object(PATH).unwrap()["status"].to_string();
    assert!(status.contains("AsDeclared") && !status.contains(&passwords[2]), "{status}");
}

#[tokio::test]
async fn the_secret_inherits_the_labels_of_the_cluster() {
    let server = ApiServer::default();
    server.seed(PATH, &user());
    let (mut context, _admin) = connected(&server).await;
    for team in [Some("shop"), Some("billing"), None] {
        let mut cluster = KVCluster::clone(&clusters().state()[0]);
        cluster.spec.inherited_metadata.labels.extend(team.map(|team| ("team".to_owned(), team.to_owned())));
        context.caches.clusters = store(vec![cluster]);
        reconcile_at(&user(), &context, Timestamp::now()).await.unwrap();
        assert_eq!(server.object(SECRET).unwrap()["metadata"]["labels"]["team"].as_str(), team);
    }
}

#[tokio::test]
async fn a_password_that_can_be_guessed_is_replaced() {
    let server = ApiServer::default();
    server.seed(PATH, &user());
    let (context, admin) = connected(&server).await;
    reconcile_at(&user(), &context, Timestamp::now()).await.unwrap();
    let guessable = ByteString(b"summer".to_vec());
    server.change(SECRET, &serde_json::json!({ "data": { "password": guessable } }));
    reconcile_at(&user(), &context, Timestamp::now()).await.unwrap();
    let users = admin.script.lock().users.clone();
    assert_eq!(users.len(), 2);
    assert_ne!(users[1].credential, Some(token_credential("summer")));
}

#[test]
fn plaintext_uris_are_added_to_those_with_tls() {
    let uris = |plaintext: &str| -> Vec<String> {
        let spec = json!({
            "pools": [{ "name": "a" }],
            "listeners": { "redis": "Enabled" },
            "security": { "mode": "Required", "plaintextClients": plaintext },
        });
        let cluster = KVCluster::new("kv", serde_json::from_value(spec).unwrap());
        let secret = crate::user::secret::secret(&user(), &cluster, Some("p"), Some(ByteString::default()));
        let uris = secret.data.unwrap().into_iter().filter(|(key, _)| key.ends_with("uri"));
        uris.map(|(key, uri)| format!("{key} {}", String::from_utf8(uri.0).unwrap())).collect()
    };
    let with_tls = ["redis-uri rediss://ann:p@kv.shop.svc:6379", "uri https://ann:p@kv.shop.svc:7402"];
    let plaintext =
        ["plaintext-redis-uri redis://ann:p@kv.shop.svc:6379", "plaintext-uri http://ann:p@kv.shop.svc:7402"];
    assert_eq!(uris("Disabled"), with_tls);
    assert_eq!(uris("Enabled"), [plaintext, with_tls].concat());
}

#[tokio::test]
async fn a_user_with_service_accounts_has_no_password() {
    let server = ApiServer::default();
    let mut user = user();
    user.spec.authentication.service_accounts = ["web", "shop/web", "team/app"].map(str::to_owned).into();
    server.seed(PATH, &user);
    server.seed("/.well-known/openid-configuration", &serde_json::json!({ "issuer": "https://api" }));
    server.seed("/openid/v1/jwks", &serde_json::json!({ "keys": [] }));
    let (context, admin) = connected(&server).await;
    reconcile_at(&user, &context, Timestamp::now()).await.unwrap();

    let secret: Secret = serde_json::from_value(server.object(SECRET).unwrap()).unwrap();
    assert_eq!(password(&secret), None);
    let script = admin.script.lock();
    let keys = r#"{"keys":[]}"#.to_owned();
    let issuer = "https://api".to_owned();
    let audience = "trilith/shop/kv".to_owned();
    assert_eq!(script.token_issuer, Some(v1::TokenIssuer { issuer, audience, keys }));
    let identity = |name| Some(Kind::ServiceAccount(format!("system:serviceaccount:{name}")));
    let identities = ["shop:web", "team:app"].map(|name| v1::Credential { kind: identity(name) }).into();
    assert_eq!(script.users[0].identities, Some(v1::Identities { identities }));
    assert!(script.users[0].credential.is_none() && script.users[0].revoke);
}

#[tokio::test]
async fn a_secret_of_another_owner_is_not_changed() {
    let server = ApiServer::default();
    server.seed(PATH, &user());
    let foreign = serde_json::json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "ann-trilith" }, "data": {},
    });
    server.seed(SECRET, &foreign);
    let (context, admin) = connected(&server).await;
    reconcile_at(&user(), &context, Timestamp::now()).await.unwrap();
    assert_eq!(server.object(SECRET), Some(foreign));
    let put = admin.script.lock().users[0].clone();
    assert!(put.grants.is_some() && put.credential.is_none() && !put.revoke, "reduced grants must apply");
    assert!(server.object(PATH).unwrap()["status"].to_string().contains("ObjectConflict"));
}

#[tokio::test]
async fn a_deleted_user_is_dropped_before_its_finalizer_is_removed() {
    let server = ApiServer::default();
    let mut user = user();
    user.metadata.deletion_timestamp =
        Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(Timestamp::now()));
    server.seed(PATH, &user);
    let unreachable = fixtures::context(&server, Caches { clusters: clusters(), ..caches(&server) });
    reconcile_at(&user, &unreachable, Timestamp::now()).await.unwrap();
    let finalizers = || server.object(PATH).unwrap()["metadata"]["finalizers"].to_string();
    assert!(finalizers().contains(FINALIZER), "the user still exists in the cluster");
    let (context, admin) = connected(&server).await;
    reconcile_at(&user, &context, Timestamp::now()).await.unwrap();
    assert_eq!(admin.script.lock().orders, ["drop user ann"]);
    assert!(!finalizers().contains(FINALIZER));
}

#[tokio::test]
async fn a_deleted_namespace_drops_no_user() {
    let server = ApiServer::default();
    let mut user = user();
    user.metadata.deletion_timestamp =
        Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(Timestamp::now()));
    server.seed(PATH, &user);
    server.terminate_namespace("shop");
    let (context, admin) = connected(&server).await;
    reconcile_at(&user, &context, Timestamp::now()).await.unwrap();
    assert!(admin.script.lock().orders.is_empty());
    assert_eq!(server.object(PATH).unwrap()["metadata"]["finalizers"], serde_json::json!([]));
}

#[tokio::test]
async fn a_user_takes_its_password_from_a_declared_secret() {
    let server = ApiServer::default();
    let mut user = user();
    user.spec.authentication.password_secret = Some("own".to_owned());
    server.seed(PATH, &user);
    let (context, admin) = connected(&server).await;
    reconcile_at(&user, &context, Timestamp::now()).await.unwrap();
    assert!(server.object(PATH).unwrap()["status"].to_string().contains("Secret own cannot be used"));
    assert_eq!(server.object(SECRET), None, "no password is generated instead");

    let own =
        serde_json::json!({ "metadata": {}, "data": { "password": ByteString(b"p@ss/word\n".to_vec()) } });
    server.seed("/api/v1/namespaces/shop/secrets/own", &own);
    for _ in 0..2 {
        reconcile_at(&user, &context, Timestamp::now()).await.unwrap();
    }
    let users = admin.script.lock().users.clone();
    assert_eq!(users[1], users[2], "another hash would remove the previous password");
    assert!(!users[0].revoke, "a missing Secret ends no password");
    let Some(Kind::PasswordArgon2id(hash)) = users[1].credential.clone().unwrap().kind else {
        panic!("the password has a fast hash")
    };
    Argon2::default().verify_password(b"p@ss/word", &PasswordHash::new(&hash).unwrap()).unwrap();
    let data = serde_json::from_value::<Secret>(server.object(SECRET).unwrap()).unwrap().data.unwrap();
    assert_eq!(data["uri"].0, b"https://ann:p%40ss%2Fword@kv.shop.svc:7402");
    assert_eq!(data["endpoint"].0, b"kv.shop.svc:7400");
    assert_eq!(data["grpc-target"].0, b"dns:///kv-nodes.shop.svc:7400");
}

/// The user may be in the backup.
#[tokio::test]
async fn a_cluster_that_is_being_restored_gets_no_new_users() {
    let server = ApiServer::default();
    server.seed(PATH, &user());
    let (mut context, admin) = connected(&server).await;
    let mut cluster = KVCluster::new("kv", KVClusterSpec::of_pools(vec![Pool::new("a", 1)]));
    cluster.metadata.namespace = Some("shop".to_owned());
    let restore = serde_json::json!({ "store": "s3://company/backups" });
    cluster.spec.restore = Some(serde_json::from_value(restore).unwrap());
    context.caches.clusters = store(vec![cluster]);
    reconcile_at(&user(), &context, Timestamp::now()).await.unwrap();
    assert!(admin.script.lock().users.is_empty());
    assert!(server.object(PATH).unwrap()["status"].to_string().contains("ClusterNotReady"));
}

/// Reconciles a user, and returns its condition `Ready` as "REASON: MESSAGE".
async fn ready(user: &KVUser, server: &ApiServer, context: &Context) -> String {
    server.seed(PATH, user);
    reconcile_at(user, context, Timestamp::now()).await.unwrap();
    let stored: KVUser = serde_json::from_value(server.object(PATH).unwrap()).unwrap();
    let ready = &stored.status.unwrap().conditions[0];
    format!("{}: {}", ready.reason, ready.message)
}

fn copied_user() -> KVUser {
    let mut user = user();
    user.spec.secret.copy_to = Some("team".to_owned());
    user
}

/// A Secret of the team, which accepts the copy of this user.
fn accepting(user: &str) -> serde_json::Value {
    let data = json!({ "own": ByteString(b"1".to_vec()), "password": ByteString(b"chosen".to_vec()) });
    json!({ "metadata": { "name": "ann-trilith", "annotations": { COPY_OF: user } }, "data": data })
}

#[tokio::test]
async fn the_secret_follows_its_template() {
    let server = ApiServer::default();
    let (context, _admin) = connected(&server).await;
    let mut user = user();
    let mut is_written = async |template: serde_json::Value| {
        user.spec.secret = serde_json::from_value(template).unwrap();
        server.take_requests();
        ready(&user, &server, &context).await;
        server.take_requests().contains(&format!("PATCH {SECRET}"))
    };
    assert!(is_written(json!({})).await);
    let labels = json!({ "team": "a", "app.kubernetes.io/managed-by": "me" });
    let template = json!({ "labels": labels, "annotations": { "replicate-to": "team" } });
    assert!(is_written(template.clone()).await);
    let secret: Secret = serde_json::from_value(server.object(SECRET).unwrap()).unwrap();
    assert_eq!((&*secret.labels()["team"], &*secret.annotations()["replicate-to"]), ("a", "team"));
    assert_eq!(secret.labels()["app.kubernetes.io/managed-by"], "trilith-operator");
    assert!(!is_written(template).await);
    assert!(is_written(json!({ "labels": labels })).await, "the annotation is no longer declared");
}

#[tokio::test]
async fn no_secret_of_another_namespace_is_created_or_changed_without_its_consent() {
    let other = json!({ "metadata": { "name": "ann-trilith" } });
    for present in [None, Some(other), Some(accepting("other/ann")), Some(accepting("shop/bob"))] {
        let server = ApiServer::default();
        present.iter().for_each(|secret| server.seed(COPY, secret));
        let (context, _admin) = connected(&server).await;
        assert_eq!(
            ready(&copied_user(), &server, &context).await,
            "CopyNotAccepted: namespace team needs a Secret ann-trilith with the annotation \
             kv.trilith.dev/copy-of: shop/ann"
        );
        assert_eq!(server.object(COPY), present);
    }
}

#[tokio::test]
async fn a_namespace_that_the_user_does_not_name_gets_no_copy() {
    let server = ApiServer::default();
    server.seed(COPY, &accepting("shop/ann"));
    let (context, _admin) = connected(&server).await;
    for copy_to in [None, Some("other"), Some("shop")] {
        let mut user = user();
        user.spec.secret.copy_to = copy_to.map(str::to_owned);
        ready(&user, &server, &context).await;
        assert_eq!(server.object(COPY), Some(accepting("shop/ann")));
    }
}

#[tokio::test]
async fn an_accepted_copy_follows_the_secret_and_keeps_what_the_team_has_added() {
    let server = ApiServer::default();
    server.seed(COPY, &accepting("shop/ann"));
    let (context, admin) = connected(&server).await;
    let mut user = copied_user();
    user.spec.secret.annotations.insert("replicate-to".to_owned(), "all".to_owned());
    let is_current = || {
        let copy = server.object(COPY).unwrap();
        let mut expected = server.object(SECRET).unwrap();
        expected["data"]["own"] = accepting("")["data"]["own"].clone();
        copy["data"] == expected["data"] && copy["metadata"]["annotations"] == json!({ COPY_OF: "shop/ann" })
    };
    assert!(ready(&user, &server, &context).await.starts_with("AsDeclared") && is_current());
    server.take_requests();
    ready(&user, &server, &context).await;
    assert!(!server.take_requests().contains(&format!("PATCH {COPY}")));

    server.remove(SECRET);
    ready(&user, &server, &context).await;
    assert!(is_current(), "the password has changed");
    assert!(admin.script.lock().users.iter().all(|put| put.credential != Some(token_credential("chosen"))));

    server.remove(SECRET);
    user.spec.authentication.certificates = vec!["ann.test".to_owned()];
    ready(&user, &server, &context).await;
    assert!(is_current() && server.object(COPY).unwrap()["data"].get("password").is_none());
}

#[tokio::test]
async fn a_missing_permission_in_the_other_namespace_is_reported() {
    let server = ApiServer::default();
    server.reject(&format!("GET {COPY}"), "forbidden in team");
    let (context, admin) = connected(&server).await;
    let ready = ready(&copied_user(), &server, &context).await;
    assert_eq!(ready, "ObjectRejected: the Secret cannot be copied: forbidden in team");
    assert_eq!(admin.script.lock().users.len(), 1, "reduced grants must apply");
}

#[tokio::test]
async fn a_user_is_not_ready_without_its_cluster() {
    let server = ApiServer::default();
    let (mut context, _admin) = connected(&server).await;
    assert!(ready(&user(), &server, &context).await.starts_with("AsDeclared"));
    let [mut hibernated, mut deleted] = [(); 2].map(|()| KVCluster::clone(&clusters().state()[0]));
    hibernated.spec.hibernate = crds::Switch::Enabled;
    deleted.metadata.deletion_timestamp =
        Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(Timestamp::now()));
    for (clusters, expected) in [
        (vec![hibernated], "Hibernated: KVCluster kv is hibernated"),
        (vec![deleted], "ClusterNotReady: KVCluster kv is being deleted"),
        (Vec::new(), r#"ClusterNotFound: there is no KVCluster "kv""#),
    ] {
        context.caches.clusters = store(clusters);
        assert_eq!(ready(&user(), &server, &context).await, expected);
    }
}

#[tokio::test]
async fn argo_cd_shows_the_health_of_a_user() {
    let server = ApiServer::default();
    let (mut context, _admin) = connected(&server).await;
    let health = async |user: &mut KVUser, context: &Context| {
        user.metadata.generation = Some(1);
        ready(user, &server, context).await;
        user.status = serde_json::from_value(server.object(PATH).unwrap()["status"].clone()).unwrap();
        fixtures::health(user)
    };
    let mut user = copied_user();
    context.caches.clusters = store(Vec::new());
    assert_eq!(health(&mut user, &context).await, "Progressing", "the cluster may be applied next");
    context.caches.clusters = clusters();
    assert_eq!(health(&mut user, &context).await, "Progressing", "the team has not accepted the copy");
    server.seed(COPY, &accepting("shop/ann"));
    assert_eq!(health(&mut user, &context).await, "Healthy");

    let mut changed = user.clone();
    changed.spec.authentication.password_secret = Some("missing".to_owned());
    assert_eq!(
        health(&mut changed, &context).await,
        "Progressing",
        "another controller may create the Secret"
    );
    server.seed("/api/v1/namespaces/shop/secrets/missing", &serde_json::json!({ "metadata": {} }));
    assert_eq!(health(&mut changed, &context).await, "Degraded", "it has no password");
    changed.annotations_mut().insert(crds::annotations::PAUSED.to_owned(), "true".to_owned());
    assert_eq!(health(&mut changed, &context).await, "Suspended");

    let mut hibernated = KVCluster::clone(&clusters().state()[0]);
    hibernated.spec.hibernate = crds::Switch::Enabled;
    context.caches.clusters = store(vec![hibernated]);
    assert_eq!(health(&mut user, &context).await, "Suspended");
    let is_ready = |user: &KVUser| {
        let conditions = &user.status.as_ref().unwrap().conditions;
        conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True")
    };
    assert!(is_ready(&user), "Helm would roll the hibernation back");
    context.caches.clusters = store(Vec::new());
    assert_eq!(health(&mut user, &context).await, "Degraded", "the cluster was deleted");
}
