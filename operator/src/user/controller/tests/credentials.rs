//! Passwords that rotate and expire, and users whose `KVUser` is gone.

use crds::annotations::{PAUSED, ROTATE_PASSWORD};
use futures::{FutureExt as _, StreamExt as _};
use kube::runtime::controller::Action;

use super::*;
use crate::cluster::notes::Notes;
use crate::user::sweep;

const START: Timestamp = Timestamp::constant(1_780_000_000, 0);

fn stored_user(server: &ApiServer) -> KVUser {
    serde_json::from_value(server.object(PATH).unwrap()).unwrap()
}

async fn reconcile(server: &ApiServer, context: &Context, seconds: u64) -> Action {
    reconcile_at(&stored_user(server), context, START + Duration::from_secs(seconds)).await.unwrap()
}

fn in_secret(server: &ApiServer) -> v1::Credential {
    token_credential(&password(&serde_json::from_value(server.object(SECRET).unwrap()).unwrap()).unwrap())
}

/// The seconds from the start until the previous password expires, as in the status.
fn expiry(server: &ApiServer) -> Option<i64> {
    stored_user(server).status?.previous_password_expires_at.map(|at| at.0.as_second() - START.as_second())
}

/// The passwords that a cluster accepts after the requests so far, the newest first.
fn accepted(admin: &FakeAdmin) -> Vec<v1::Credential> {
    let mut accepted = Vec::new();
    for request in &admin.script.lock().users {
        accepted.retain(|known| !request.revoke && Some(known) != request.credential.as_ref());
        accepted = request.credential.iter().cloned().chain(accepted).take(2).collect();
    }
    accepted
}

async fn with_ready_user() -> (ApiServer, Context, FakeAdmin) {
    let server = ApiServer::default();
    server.seed(PATH, &user());
    let (context, admin) = connected(&server).await;
    reconcile(&server, &context, 0).await;
    assert_eq!(expiry(&server), None);
    (server, context, admin)
}

#[tokio::test]
async fn an_annotation_rotates_the_password_and_the_previous_one_expires() {
    let (server, context, admin) = with_ready_user().await;
    let old = in_secret(&server);
    server.change(PATH, &json!({ "metadata": { "annotations": { ROTATE_PASSWORD: "1" } } }));
    server.reject(&format!("PATCH {SECRET}"), "interrupted");
    for _ in 0..3 {
        reconcile(&server, &context, 50).await;
        assert_eq!(accepted(&admin).get(1), Some(&old), "the cluster gets a password before the Secret does");
    }
    server.accept_all();
    reconcile(&server, &context, 100).await;
    let new = in_secret(&server);
    assert_eq!(reconcile(&server, &context, 3_690).await, Action::requeue(Duration::from_secs(10)));
    assert_eq!(accepted(&admin), [new.clone(), old]);
    assert_eq!(expiry(&server), Some(3_700));

    reconcile(&server, &context, 3_700).await;
    assert_eq!(accepted(&admin), [new]);
    assert_eq!(expiry(&server), None);
    assert!(!server.take_requests().contains("DELETE"));
}

#[tokio::test]
async fn a_shorter_grace_period_ends_a_declared_password_earlier() {
    let (server, mut context, admin) = with_ready_user().await;
    server.change(PATH, &json!({ "spec": { "authentication": { "passwordSecret": "own" } } }));
    for text in ["first", "second"] {
        let own = json!({ "data": { "password": ByteString(text.into()) } });
        server.change("/api/v1/namespaces/shop/secrets/own", &own);
        reconcile(&server, &context, 10).await;
    }
    let both = accepted(&admin);
    assert_eq!((both.len(), expiry(&server)), (2, Some(3_610)));
    let mut cluster = KVCluster::clone(&clusters().state()[0]);
    cluster.spec.security =
        serde_json::from_value(json!({ "mode": "Open", "rotationGracePeriod": "0s" })).unwrap();
    let key = crate::runtime::caches::namespaced_name(&cluster);
    let pass = Pass { context: &context, now: START, cluster: key, is_paused: false, is_deleted: false };
    crate::cluster::certificates::reconcile(&pass, &cluster, None).await;
    context.caches.clusters = store(vec![cluster]);
    reconcile(&server, &context, 11).await;
    assert_eq!(accepted(&admin), both[..1]);
}

#[tokio::test]
async fn a_deleted_secret_triggers_a_rotation() {
    let (server, context, admin) = with_ready_user().await;
    let old = in_secret(&server);
    let mut queue = context.user_queue.clone().into_stream().boxed();
    let users = store(vec![stored_user(&server)]);
    sweep::queue_users_without_secret(&context, &users).await;
    assert!(queue.next().now_or_never().is_none());
    server.remove(SECRET);
    sweep::queue_users_without_secret(&context, &users).await;
    assert!(queue.next().now_or_never().is_some());
    reconcile(&server, &context, 5).await;
    assert_eq!(accepted(&admin), [in_secret(&server), old]);
    assert_eq!(expiry(&server), Some(3_605));
}

#[tokio::test]
async fn only_users_whose_resource_is_gone_are_dropped() {
    let (server, context, admin) = with_ready_user().await;
    let mut moved = user();
    moved.spec.cluster = "other".to_owned();
    server.seed(&PATH.replace("ann", "moved"), &moved);
    let listed = [("ann", "earlier"), ("by-hand", ""), ("gone", "1"), ("moved", "2")];
    admin.script.lock().listed_users = listed
        .map(|(name, owner)| v1::User { name: name.into(), owner: owner.into(), ..v1::User::default() })
        .into();
    let dropped = async |cluster: &KVCluster| {
        // The cache has no KVUsers yet.
        let result = sweep::drop_orphans(&context, cluster, &store(Vec::new())).await;
        (result.is_ok(), std::mem::take(&mut admin.script.lock().orders).join(", "))
    };
    let cluster = KVCluster::clone(&clusters().state()[0]);
    assert_eq!(dropped(&cluster).await, (true, "drop user gone, drop user moved".to_owned()));

    let mut paused = cluster.clone();
    paused.annotations_mut().insert(PAUSED.to_owned(), "true".to_owned());
    assert_eq!(dropped(&paused).await, (true, String::new()));
    server.reject(&format!("GET {PATH}"), "unavailable");
    assert_eq!(dropped(&cluster).await, (false, String::new()));
    server.accept_all();
    server.terminate_namespace("shop");
    assert_eq!(dropped(&cluster).await, (true, String::new()));
}

#[tokio::test]
async fn users_follow_the_last_valid_spec_of_their_cluster() {
    let (server, mut context, admin) = with_ready_user().await;
    let mut cluster = KVCluster::clone(&clusters().state()[0]);
    let valid = crate::cluster::validate::validate(&cluster, "trilith-node:1", None).unwrap();
    let notes = Notes { last_valid_spec: Some(cluster.spec.clone()), ..Notes::default() };
    notes.store(&context, &valid).await.unwrap();
    context.caches.config_maps = store(server.of_kind("configmaps"));
    cluster.spec.pools.clear();
    cluster.spec.hibernate = crds::Switch::Enabled;
    context.caches.clusters = store(vec![cluster]);
    server.change(PATH, &json!({ "spec": { "grants": [] } }));
    reconcile(&server, &context, 1).await;
    assert_eq!(admin.script.lock().users.last().unwrap().grants, Some(v1::Grants::default()));
}

#[tokio::test]
async fn a_restored_password_ends_before_the_restore_does() {
    let (server, mut context, admin) = with_ready_user().await;
    let mut cluster = KVCluster::clone(&clusters().state()[0]);
    cluster.spec.restore = serde_json::from_value(json!({ "store": "s3://company/backups" })).unwrap();
    context.caches.clusters = store(vec![cluster]);
    admin.script.lock().users[0].credential = Some(token_credential("ended"));
    admin.script.lock().listed_users = vec![v1::User { name: "ann".into(), ..v1::User::default() }];
    assert_eq!(reconcile(&server, &context, 1).await, Action::requeue(RESTORE_DELAY));
    assert_eq!(accepted(&admin), [in_secret(&server)]);
}

#[tokio::test]
async fn a_user_whose_declared_password_is_missing_still_gets_new_cas() {
    let (server, context, admin) = with_ready_user().await;
    let before = in_secret(&server);
    let mut cluster = KVCluster::clone(&clusters().state()[0]);
    cluster.spec.security = serde_json::from_value(json!({ "mode": "Required" })).unwrap();
    let key = crate::runtime::caches::namespaced_name(&cluster);
    let pass = Pass { context: &context, now: START, cluster: key, is_paused: false, is_deleted: false };
    crate::cluster::certificates::reconcile(&pass, &cluster, None).await;
    server.seed(COPY, &accepting("shop/ann"));
    let mut user = copied_user();
    user.spec.authentication.password_secret = Some("missing".to_owned());
    assert!(ready(&user, &server, &context).await.contains("Secret missing cannot be used"));
    for path in [SECRET, COPY] {
        assert!(server.object(path).unwrap()["data"]["ca.crt"].is_string(), "{path}");
    }
    assert_eq!(in_secret(&server), before);
    assert_eq!(accepted(&admin), [before]);
}

#[tokio::test]
async fn the_copy_gets_a_new_password_although_the_token_issuer_is_unknown() {
    let (server, context, _admin) = with_ready_user().await;
    let next = json!(ByteString("next".into()));
    server.change("/api/v1/namespaces/shop/secrets/own", &json!({ "data": { "password": next } }));
    server.seed(COPY, &accepting("shop/ann"));
    let mut user = copied_user();
    user.spec.authentication.password_secret = Some("own".to_owned());
    user.spec.authentication.service_accounts = vec!["web".to_owned()];
    assert!(ready(&user, &server, &context).await.starts_with("ObjectRejected"));
    assert_eq!(server.object(COPY).unwrap()["data"]["password"], next);
}

#[tokio::test]
async fn a_rejected_identity_keeps_no_password_grant_or_identity() {
    let (server, context, admin) = with_ready_user().await;
    let with_certificate = |user: &str, name: &str| v1::User {
        name: user.to_owned(),
        identities: vec![v1::Credential { kind: Some(Kind::CertificateName(name.to_owned())) }],
        ..v1::User::default()
    };
    admin.script.lock().listed_users = vec![with_certificate("ann", "old"), with_certificate("bob", "taken")];
    let mut user = user();
    user.spec.authentication.certificates = vec!["taken".to_owned()];
    user.spec.grants.clear();
    let status = ready(&user, &server, &context).await;
    assert!(status.contains("already belongs to another user"), "{status}");
    assert_eq!(accepted(&admin), []);
    let requests = admin.script.lock().users[1..].to_vec();
    assert!(requests.iter().any(|request| request.grants == Some(v1::Grants::default())));
    assert!(requests.iter().any(|request| request.identities == Some(v1::Identities::default())));
}
