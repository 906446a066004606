//! Complete reconciles of a backup, with a fake API server and a fake cluster.

use std::net::SocketAddr;

use crds::annotations::FINALIZER;
use crds::cluster::Pool;
use crds::{KVBackupSpec, KVCluster, KVClusterSpec};
use kube::runtime::controller::Action;
use placement::ClusterId;
use serde_json::Value;
use tonic::Status;
use uuid::Uuid;

use super::*;
use crate::fixtures::{self, ApiServer, FakeAdmin, address, caches, store};
use crate::reconciler::reconcile_at;
use crate::runtime::caches::Caches;

const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(1));

fn path(name: &str) -> String {
    format!("/apis/kv.trilith.dev/v1beta1/namespaces/shop/kvbackups/{name}")
}

/// A backup with the status that the API server has stored.
fn declared(server: &ApiServer, name: &str) -> KVBackup {
    let spec = KVBackupSpec { cluster: "kv".to_owned(), deletion_policy: Retention::Delete };
    let mut backup = KVBackup::new(name, spec);
    backup.metadata.namespace = Some("shop".to_owned());
    backup.metadata.finalizers = Some(vec![FINALIZER.to_owned()]);
    server.seed(&path(name), &backup);
    backup.status = serde_json::from_value(status(server, name)).unwrap();
    backup
}

fn status(server: &ApiServer, name: &str) -> Value {
    server.object(&path(name)).unwrap()["status"].clone()
}

/// A connected cluster.
async fn connected(server: &ApiServer) -> (Context, FakeAdmin) {
    let ip = address();
    let admin = FakeAdmin::default();
    admin.script.lock().status.cluster = CLUSTER.to_bytes().to_vec().into();
    admin.serve(SocketAddr::from((ip, 7400))).await;
    let mut cluster = KVCluster::new("kv", KVClusterSpec::of_pools(vec![Pool::new("a", 1)]));
    cluster.metadata.namespace = Some("shop".to_owned());
    let context = fixtures::context(server, Caches { clusters: store(vec![cluster]), ..caches(server) });
    let key = NamespacedName { namespace: "shop".to_owned(), name: "kv".to_owned() };
    context.connections.connect(&key, CLUSTER, vec![format!("{ip}:7400")], None).unwrap();
    (context, admin)
}

#[tokio::test]
async fn a_backup_is_started_once_and_deleted_with_its_resource() {
    let server = ApiServer::default();
    let (context, admin) = connected(&server).await;
    for name in ["first", "first", "second"] {
        reconcile_at(&declared(&server, name), &context, Timestamp::now()).await.unwrap();
    }
    assert_eq!(admin.script.lock().orders, ["back up"], "the second one waits for the first one");
    assert_eq!(status(&server, "first")["id"], "b1");
    assert_eq!(status(&server, "second")["id"], Value::Null);

    admin.script.lock().status.job.as_mut().unwrap().job.as_mut().unwrap().ended_ms = 3_000;
    let action = reconcile_at(&declared(&server, "first"), &context, Timestamp::now()).await.unwrap();
    assert_eq!(action, Action::await_change());
    let complete = status(&server, "first");
    assert_eq!(complete["size"], "3.0 MiB");
    assert_eq!(complete["conditions"][0]["status"], "True");
    assert_eq!(complete["moment"], "1970-01-01T00:00:02Z");

    let mut deleted = declared(&server, "first");
    deleted.metadata.deletion_timestamp = Some(Time(Timestamp::now()));
    reconcile_at(&deleted, &context, Timestamp::now()).await.unwrap();
    assert_eq!(admin.script.lock().orders, ["back up", "delete backup b1"]);
    assert_eq!(server.object(&path("first")).unwrap()["metadata"]["finalizers"], serde_json::json!([]));
}

#[tokio::test]
async fn a_rejected_backup_is_tried_again_and_a_failed_one_is_not() {
    let server = ApiServer::default();
    let (context, admin) = connected(&server).await;
    admin.script.lock().backup_error = Some(Status::failed_precondition("this cluster has no backup store"));
    reconcile_at(&declared(&server, "first"), &context, Timestamp::now()).await.unwrap();
    assert!(status(&server, "first").to_string().contains("this cluster has no backup store"));

    admin.script.lock().backup_error = None;
    reconcile_at(&declared(&server, "first"), &context, Timestamp::now()).await.unwrap();
    {
        let mut script = admin.script.lock();
        let job = script.status.job.as_mut().unwrap().job.as_mut().unwrap();
        job.ended_ms = 3_000;
        job.failure = "the disk is full".to_owned();
    }
    for _ in 0..2 {
        reconcile_at(&declared(&server, "first"), &context, Timestamp::now()).await.unwrap();
    }
    assert_eq!(admin.script.lock().orders, ["back up", "back up"]);
    let failed = status(&server, "first")["conditions"][0].clone();
    assert_eq!(failed["reason"], "BackupFailed");
    assert_eq!(failed["message"], "the disk is full");
    let mut events = server.events();
    events.sort();
    assert_eq!(events, ["Warning BackupFailed", "Warning Rejected"]);
}

#[tokio::test]
async fn a_deleted_namespace_deletes_no_backup() {
    let server = ApiServer::default();
    let (context, admin) = connected(&server).await;
    reconcile_at(&declared(&server, "first"), &context, Timestamp::now()).await.unwrap();
    server.terminate_namespace("shop");
    let mut deleted = declared(&server, "first");
    deleted.metadata.deletion_timestamp = Some(Time(Timestamp::now()));
    reconcile_at(&deleted, &context, Timestamp::now()).await.unwrap();
    assert_eq!(admin.script.lock().orders, ["back up"]);
    assert_eq!(server.object(&path("first")).unwrap()["metadata"]["finalizers"], serde_json::json!([]));
}

#[tokio::test]
async fn a_backup_that_another_caller_has_just_started_is_not_taken() {
    let (context, admin) = connected(&ApiServer::default()).await;
    let key = NamespacedName { namespace: "shop".to_owned(), name: "kv".to_owned() };
    let member = member(&context, &key).await.unwrap();
    for id in [Some("b1"), None] {
        let mut status = KVBackupStatus::default();
        start(&mut status, &member).await.unwrap();
        assert_eq!(status.id.as_deref(), id);
    }
    assert_eq!(admin.script.lock().orders, ["back up"; 2]);
}

#[tokio::test]
async fn argo_cd_shows_the_health_of_a_backup() {
    let server = ApiServer::default();
    let (context, admin) = connected(&server).await;
    let at = |name: &str, generation: i64| {
        let mut backup = declared(&server, name);
        backup.metadata.generation = Some(generation);
        backup
    };
    let health = async |name: &str, generation: i64| {
        reconcile_at(&at(name, generation), &context, Timestamp::now()).await.unwrap();
        fixtures::health(&at(name, generation))
    };
    let end = |failure: &str| {
        let mut script = admin.script.lock();
        let job = script.status.job.as_mut().unwrap().job.as_mut().unwrap();
        job.ended_ms = 3_000;
        job.failure = failure.to_owned();
    };
    admin.script.lock().backup_error = Some(Status::failed_precondition("this cluster has no backup store"));
    assert_eq!(health("first", 1).await, "Degraded");
    admin.script.lock().backup_error = None;
    assert_eq!(health("first", 1).await, "Progressing");
    end("");
    assert_eq!(health("first", 1).await, "Healthy");
    assert_eq!(fixtures::health(&at("first", 2)), "Progressing");
    assert_eq!(health("first", 2).await, "Healthy", "the policy of a complete backup has changed");
    assert_eq!(health("second", 1).await, "Progressing");
    end("the disk is full");
    assert_eq!(health("second", 1).await, "Degraded");
}
