//! Complete reconciles of a table, against a fake API server and a fake Admin service.

use std::net::SocketAddr;

use crds::annotations::FINALIZER;
use crds::conditions::{ConditionStatus, ConditionType, Finding, Reason, merge_conditions};
use crds::table::TableRestore;
use crds::{KVCluster, KVClusterSpec, KVClusterStatus, KVTableSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::runtime::controller::Action;
use placement::ClusterId;
use proto::v1::StatusResponse;
use serde_json::Value;
use tonic::Status;
use uuid::Uuid;

use super::*;
use crate::dataplane::NamespacedName;
use crate::fixtures::{self, ApiServer, FakeAdmin, address, caches, store};
use crate::reconciler::reconcile_at;
use crate::runtime::caches::Caches;
use crate::table::plan::{Plan, Step};

const PATH: &str = "/apis/kv.trilith.dev/v1beta1/namespaces/shop/kvtables/orders";
const UID: &str = "00000000-0000-0000-0000-0000000000a1";
const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(0xc1));

fn now() -> Timestamp {
    Timestamp::from_second(1_780_000_000).unwrap()
}

/// A table with the status and finalizers that the API server has stored.
fn declared(server: &ApiServer) -> KVTable {
    let mut table = KVTable::new("orders", KVTableSpec::of_cluster("kv"));
    table.metadata.namespace = Some("shop".to_owned());
    table.metadata.uid = Some(UID.to_owned());
    table.metadata.generation = Some(1);
    server.seed(PATH, &table);
    let stored = server.object(PATH).unwrap();
    table.metadata.finalizers = serde_json::from_value(stored["metadata"]["finalizers"].clone()).unwrap();
    table.status = serde_json::from_value(stored["status"].clone()).unwrap();
    table
}

fn deleted(mut table: KVTable) -> KVTable {
    table.metadata.deletion_timestamp = Some(Time(now()));
    table
}

/// Sets the cluster that the fake node belongs to.
fn set_cluster(admin: &FakeAdmin, cluster: ClusterId) {
    let cluster = cluster.to_bytes().to_vec().into();
    admin.script.lock().status = StatusResponse { cluster, ..StatusResponse::default() };
}

/// A context with a cluster whose conditions have this reason. None: there is no cluster.
async fn context(server: &ApiServer, admin: &FakeAdmin, reason: Option<Reason>) -> Context {
    let mut clusters = Vec::new();
    if let Some(reason) = reason {
        let mut cluster = KVCluster::new("kv", KVClusterSpec::of_pools(Vec::new()));
        cluster.metadata.namespace = Some("shop".to_owned());
        if reason == Reason::Hibernated {
            cluster.spec.hibernate = crds::Switch::Enabled;
        }
        let finding = |type_: ConditionType, holds: bool| Finding {
            type_,
            status: ConditionStatus::from(holds),
            reason,
            message: "for this reason".to_owned(),
        };
        let ready = finding(ConditionType::Ready, reason == Reason::AsDeclared);
        let serves = matches!(reason, Reason::AsDeclared | Reason::NodesNotReady);
        let available = finding(ConditionType::Available, serves);
        let conditions = merge_conditions(&[], &[ready, available], 1, now());
        cluster.status = Some(KVClusterStatus { conditions, ..KVClusterStatus::default() });
        clusters.push(cluster);
    }
    let tables = vec![declared(server)];
    let caches = Caches { clusters: store(clusters), tables: store(tables), ..caches(server) };
    let context = fixtures::context(server, caches);
    let ip = address();
    admin.serve(SocketAddr::from((ip, 7400))).await;
    set_cluster(admin, CLUSTER);
    let key = NamespacedName { namespace: "shop".to_owned(), name: "kv".to_owned() };
    context.connections.connect(&key, CLUSTER, vec![format!("{ip}:7400")], None).unwrap();
    context
}

fn condition(server: &ApiServer, type_: &str) -> (String, String) {
    let status = server.object(PATH).unwrap()["status"].clone();
    let conditions = status["conditions"].as_array().cloned().unwrap_or_default();
    let found = conditions.into_iter().find(|one| one["type"] == type_).unwrap_or(Value::Null);
    let text = |name: &str| found[name].as_str().unwrap_or_default().to_owned();
    (text("status"), text("reason"))
}

#[tokio::test]
async fn a_table_is_created_once() {
    let server = ApiServer::default();
    let admin = FakeAdmin::default();
    let context = context(&server, &admin, Some(Reason::AsDeclared)).await;
    for _ in 0..3 {
        reconcile_at(&declared(&server), &context, now()).await.unwrap();
    }
    assert_eq!(admin.script.lock().orders, ["create orders"]);
    assert_eq!(condition(&server, "Ready"), ("True".to_owned(), "AsDeclared".to_owned()));
    let status = server.object(PATH).unwrap()["status"].clone();
    assert_eq!(status["size"], "1.0 MiB");
    assert_eq!((&status["keys"], &status["keyCount"]), (&Value::from(1_000), &Value::from("Estimated")));
    server.take_requests();
    for seconds in 0..600 {
        let later = now() + Duration::from_secs(seconds);
        assert_eq!(
            reconcile_at(&declared(&server), &context, later).await.unwrap(),
            Action::requeue(RESYNC_INTERVAL)
        );
    }
    assert_eq!(server.take_requests(), "", "an idle table causes no requests");
}

/// While a node is down, hundreds of tables may be unhealthy at once.
#[tokio::test]
async fn an_unhealthy_table_causes_little_load_on_the_cluster() {
    let server = ApiServer::default();
    let admin = FakeAdmin::default();
    let context = context(&server, &admin, Some(Reason::AsDeclared)).await;
    for _ in 0..3 {
        reconcile_at(&declared(&server), &context, now()).await.unwrap();
    }
    admin.script.lock().partition_problem = "kv-a-2 is unreachable".to_owned();
    for seconds in [2, 4, 8, 16, 30, 30] {
        let action = reconcile_at(&declared(&server), &context, now()).await.unwrap();
        assert_eq!(action, Action::requeue(Duration::from_secs(seconds)));
    }
    assert_eq!(admin.script.lock().table_lists, 0);
}

#[tokio::test]
async fn a_missing_cluster_is_reported_once() {
    let server = ApiServer::default();
    let admin = FakeAdmin::default();
    let context = context(&server, &admin, None).await;
    let mut events = 0;
    for _ in 0..3 {
        reconcile_at(&declared(&server), &context, now()).await.unwrap();
        events += server.take_requests().matches("event ClusterNotFound").count();
    }
    assert_eq!(events, 1);
    assert_eq!(server.events(), ["Normal ClusterNotFound"], "the cluster may be declared next");
    assert_eq!(condition(&server, "Ready"), ("False".to_owned(), "ClusterNotFound".to_owned()));
}

#[tokio::test]
async fn a_restarted_operator_keeps_the_status_until_it_is_connected() {
    let server = ApiServer::default();
    let admin = FakeAdmin::default();
    // The same applies while a node is unreachable.
    let context = context(&server, &admin, Some(Reason::NodesNotReady)).await;
    let table = declared(&server);
    context.connections.forget(&NamespacedName { namespace: "shop".to_owned(), name: "kv".to_owned() });
    server.take_requests();
    assert_eq!(reconcile_at(&table, &context, now()).await.unwrap(), Action::requeue(CONNECT_RETRY_DELAY));
    assert_eq!(server.take_requests(), "");
}

#[tokio::test]
async fn a_cluster_that_is_being_created_gets_no_requests() {
    let server = ApiServer::default();
    let admin = FakeAdmin::default();
    let context = context(&server, &admin, Some(Reason::Bootstrapping)).await;
    reconcile_at(&declared(&server), &context, now()).await.unwrap();
    assert!(admin.script.lock().orders.is_empty());
    assert_eq!(condition(&server, "Reconciling"), ("True".to_owned(), "ClusterNotReady".to_owned()));
}

#[tokio::test]
async fn a_table_of_a_hibernated_cluster_is_not_ready() {
    let server = ApiServer::default();
    let admin = FakeAdmin::default();
    let context = context(&server, &admin, Some(Reason::Hibernated)).await;
    reconcile_at(&declared(&server), &context, now()).await.unwrap();
    assert!(admin.script.lock().orders.is_empty());
    assert_eq!(condition(&server, "Ready"), ("False".to_owned(), "Hibernated".to_owned()));
    assert_eq!(server.events(), ["Normal Hibernated"]);
    let status = server.object(PATH).unwrap()["status"].to_string();
    assert!(status.contains("spec.hibernate is Enabled"), "{status}");
}

/// The pods of the cluster were deleted, and a node of another cluster has their address now.
#[tokio::test]
async fn no_table_of_another_cluster_is_changed() {
    let server = ApiServer::default();
    let admin = FakeAdmin::default();
    let context = context(&server, &admin, Some(Reason::AsDeclared)).await;
    set_cluster(&admin, ClusterId(Uuid::from_u128(0xc2)));
    reconcile_at(&declared(&server), &context, now()).await.unwrap();
    assert_eq!(condition(&server, "Ready"), ("False".to_owned(), "ClusterNotReady".to_owned()));

    // A table does not count as dropped because the other cluster has no table with its name.
    let mut table = deleted(declared(&server));
    table.metadata.finalizers = Some(vec![FINALIZER.to_owned()]);
    table.spec.deletion_policy = crds::cluster::Retention::Delete;
    server.take_requests();
    reconcile_at(&table, &context, now()).await.unwrap();
    let conversation = server.take_requests();
    assert!(
        !conversation.lines().any(|line| line == format!("PATCH {PATH}")),
        "the finalizer was removed: {conversation}"
    );

    // The address may also be reassigned between the observation and the step.
    let steps = vec![Step::Drop { name: "orders".to_owned() }];
    let outcome = execute(&context, &table, &Plan { steps, problem: None }).await;
    assert!(outcome.blocked.is_some_and(|(_, why)| why.message.contains("belongs to another cluster")));
    assert!(admin.script.lock().orders.is_empty());
}

#[tokio::test]
async fn a_rejected_table_is_reported_once_and_retried_with_backoff() {
    let server = ApiServer::default();
    let admin = FakeAdmin::default();
    let context = context(&server, &admin, Some(Reason::AsDeclared)).await;
    admin.script.lock().create_table_error =
        Some(Status::failed_precondition("3 replicas need as many serving nodes, and there are 1"));
    let mut events = 0;
    let mut delays = Vec::new();
    for _ in 0..3 {
        delays.push(reconcile_at(&declared(&server), &context, now()).await.unwrap());
        events += server.take_requests().matches("event Rejected").count();
    }
    assert_eq!(events, 1);
    assert_eq!(server.events(), ["Warning Rejected"]);
    assert_eq!(delays, [2, 4, 8].map(|seconds| Action::requeue(Duration::from_secs(seconds))));
    assert_eq!(condition(&server, "Stalled"), ("True".to_owned(), "Rejected".to_owned()));
}

#[tokio::test]
async fn a_table_without_room_is_blocked_until_there_is_room() {
    let server = ApiServer::default();
    let admin = FakeAdmin::default();
    let context = context(&server, &admin, Some(Reason::AsDeclared)).await;
    let message = "table orders needs 24 more replicas, and the nodes have room for 6";
    admin.script.lock().create_table_error = Some(Status::resource_exhausted(message));
    let mut delays = Vec::new();
    for _ in 0..5 {
        delays.push(reconcile_at(&declared(&server), &context, now()).await.unwrap());
    }
    assert_eq!(delays, [30, 60, 120, 240, 300].map(|seconds| Action::requeue(Duration::from_secs(seconds))));
    assert_eq!(server.take_requests().matches("event Blocked").count(), 1);
    assert_eq!(condition(&server, "Ready"), ("False".to_owned(), "Blocked".to_owned()));
    assert!(server.object(PATH).unwrap()["status"].to_string().contains(message));

    admin.script.lock().create_table_error = None;
    for _ in 0..2 {
        reconcile_at(&declared(&server), &context, now()).await.unwrap();
    }
    assert_eq!(condition(&server, "Ready"), ("True".to_owned(), "AsDeclared".to_owned()));
}

#[tokio::test]
async fn a_cluster_that_stays_unavailable_gets_no_new_tables() {
    let server = ApiServer::default();
    let admin = FakeAdmin::default();
    let context = context(&server, &admin, Some(Reason::NoLeader)).await;
    let later = now() + Duration::from_secs(10);
    reconcile_at(&declared(&server), &context, later).await.unwrap();
    assert!(admin.script.lock().orders.is_empty());
    assert_eq!(condition(&server, "Ready"), ("False".to_owned(), "ClusterNotReady".to_owned()));
    // New partitions have no leader for a moment, which must not delay the next table.
    reconcile_at(&declared(&server), &context, now()).await.unwrap();
    assert_eq!(admin.script.lock().orders, ["create orders"]);
}

#[tokio::test]
async fn a_table_is_dropped_before_its_resource_under_the_delete_policy() {
    let server = ApiServer::default();
    let admin = FakeAdmin::default();
    let context = context(&server, &admin, Some(Reason::AsDeclared)).await;
    let drops = |server: &ApiServer| {
        let mut table = declared(server);
        table.spec.deletion_policy = crds::cluster::Retention::Delete;
        table
    };
    for _ in 0..2 {
        reconcile_at(&drops(&server), &context, now()).await.unwrap();
    }
    assert_eq!(server.object(PATH).unwrap()["metadata"]["finalizers"][0], FINALIZER);
    reconcile_at(&deleted(drops(&server)), &context, now()).await.unwrap();
    assert_eq!(admin.script.lock().orders, ["create orders", "drop orders"]);
    assert_eq!(server.object(PATH).unwrap()["metadata"]["finalizers"], serde_json::json!([]));
}

#[tokio::test]
async fn an_invalid_resource_can_be_deleted() {
    let server = ApiServer::default();
    let admin = FakeAdmin::default();
    let context = context(&server, &admin, Some(Reason::AsDeclared)).await;
    let mut invalid = deleted(declared(&server));
    invalid.metadata.finalizers = Some(vec![FINALIZER.to_owned()]);
    invalid.spec.deletion_policy = crds::cluster::Retention::Delete;
    invalid.spec.buckets = 7;
    reconcile_at(&invalid, &context, now()).await.unwrap();
    assert_eq!(server.object(PATH).unwrap()["metadata"]["finalizers"], serde_json::json!([]));
    invalid.spec.name = Some("no name at all".to_owned());
    invalid.metadata.finalizers = Some(vec![FINALIZER.to_owned()]);
    server.take_requests();
    reconcile_at(&invalid, &context, now()).await.unwrap();
    assert!(server.take_requests().starts_with(&format!("PATCH {PATH}")));
    assert!(admin.script.lock().orders.is_empty());
}

#[tokio::test]
async fn a_table_is_created_from_a_backup_and_never_empty_instead() {
    let server = ApiServer::default();
    let admin = FakeAdmin::default();
    let context = context(&server, &admin, Some(Reason::AsDeclared)).await;
    let restored = |server: &ApiServer| {
        let mut table = declared(server);
        table.spec.restore =
            Some(TableRestore { table: Some("sales".to_owned()), ..TableRestore::default() });
        table
    };
    admin.script.lock().backup_error = Some(Status::not_found("the backup has no table sales"));
    reconcile_at(&restored(&server), &context, now()).await.unwrap();
    assert_eq!(condition(&server, "Ready"), ("False".to_owned(), "RestoreFailed".to_owned()));

    admin.script.lock().backup_error = None;
    for _ in 0..3 {
        reconcile_at(&restored(&server), &context, now()).await.unwrap();
    }
    assert_eq!(admin.script.lock().orders, [r#"restore orders from "sales""#; 2]);
    assert_eq!(condition(&server, "Ready"), ("False".to_owned(), "Restoring".to_owned()));
    assert!(server.object(PATH).unwrap()["status"].to_string().contains("25 %"));
    admin.script.lock().tables[0].restore = None;
    reconcile_at(&restored(&server), &context, now()).await.unwrap();
    assert_eq!(condition(&server, "Ready"), ("True".to_owned(), "AsDeclared".to_owned()));
}

/// The table may be in the backup.
#[tokio::test]
async fn a_cluster_that_is_being_restored_gets_no_new_tables() {
    let server = ApiServer::default();
    let admin = FakeAdmin::default();
    let mut context = context(&server, &admin, Some(Reason::AsDeclared)).await;
    let key = NamespacedName { namespace: "shop".to_owned(), name: "kv".to_owned() };
    let mut cluster = KVCluster::clone(&context.declared_cluster(&key).unwrap());
    let backup = serde_json::json!({ "store": "s3://company/backups" });
    cluster.spec.backup = Some(serde_json::from_value(backup).unwrap());
    context.caches.clusters = store(vec![cluster]);
    reconcile_at(&declared(&server), &context, now()).await.unwrap();
    assert!(admin.script.lock().orders.is_empty());
    assert_eq!(condition(&server, "Ready"), ("False".to_owned(), "ClusterNotReady".to_owned()));
}

#[tokio::test]
async fn a_dropped_table_does_not_return_empty() {
    let server = ApiServer::default();
    let admin = FakeAdmin::default();
    let context = context(&server, &admin, Some(Reason::AsDeclared)).await;
    for _ in 0..2 {
        reconcile_at(&declared(&server), &context, now()).await.unwrap();
    }
    admin.script.lock().tables.clear();
    for _ in 0..3 {
        reconcile_at(&declared(&server), &context, now()).await.unwrap();
    }
    assert_eq!(admin.script.lock().orders, ["create orders"]);
    assert_eq!(condition(&server, "Ready"), ("False".to_owned(), "TableMissing".to_owned()));
    assert_eq!(condition(&server, "Degraded"), ("True".to_owned(), "TableMissing".to_owned()));
    assert!(server.events().contains(&"Warning TableMissing".to_owned()));
}

#[tokio::test]
async fn a_restore_to_a_mark_can_be_corrected_and_applies_once() {
    let server = ApiServer::default();
    let admin = FakeAdmin::default();
    let context = context(&server, &admin, Some(Reason::AsDeclared)).await;
    let restore_to = async |mark: &str| {
        for _ in 0..2 {
            let mut table = declared(&server);
            table.spec.restore = Some(TableRestore { to: Some(mark.to_owned()), ..TableRestore::default() });
            reconcile_at(&table, &context, now()).await.unwrap();
        }
        condition(&server, "Ready").1
    };
    admin.script.lock().restore_failure = "a file is damaged".to_owned();
    assert_eq!(restore_to("tuesday").await, "RestoreFailed");
    restore_to("monday").await;
    let restored = admin.script.lock().tables[0].restore.take().unwrap();
    assert_eq!(restored.to, "monday");
    admin.script.lock().tables[0].restored = Some(proto::v1::TableRestore { items: Some(7), ..restored });
    assert_eq!(restore_to("monday").await, "AsDeclared");
    assert!(declared(&server).status.unwrap().restored.unwrap().starts_with("7 items as of"));

    admin.script.lock().tables.clear();
    admin.script.lock().restore_failure.clear();
    assert_eq!(restore_to("monday").await, "TableMissing");
    assert_eq!(restore_to("friday").await, "Restoring");
}

#[tokio::test]
async fn a_deleted_namespace_drops_no_table() {
    let server = ApiServer::default();
    let admin = FakeAdmin::default();
    let context = context(&server, &admin, Some(Reason::AsDeclared)).await;
    reconcile_at(&declared(&server), &context, now()).await.unwrap();
    server.terminate_namespace("shop");
    let mut table = deleted(declared(&server));
    table.metadata.finalizers = Some(vec![FINALIZER.to_owned()]);
    table.spec.deletion_policy = crds::cluster::Retention::Delete;
    reconcile_at(&table, &context, now()).await.unwrap();
    assert_eq!(admin.script.lock().orders, ["create orders"]);
    assert_eq!(server.object(PATH).unwrap()["metadata"]["finalizers"], serde_json::json!([]));
}

#[tokio::test]
async fn a_late_reconcile_of_a_deleted_resource_does_not_give_its_status_to_the_next_one() {
    let server = ApiServer::default();
    let admin = FakeAdmin::default();
    let context = context(&server, &admin, Some(Reason::AsDeclared)).await;
    let mut earlier = declared(&server);
    earlier.metadata.uid = Some("earlier".to_owned());
    earlier.status = Some(KVTableStatus { table_id: Some(1), ..KVTableStatus::default() });
    assert!(reconcile_at(&earlier, &context, now()).await.is_err());
    assert_eq!(declared(&server).status, None);
}

#[tokio::test]
async fn argo_cd_shows_the_health_of_a_table() {
    let server = ApiServer::default();
    let admin = FakeAdmin::default();
    let health = async |cluster: Option<Reason>| {
        reconcile_at(&declared(&server), &context(&server, &admin, cluster).await, now()).await.unwrap();
        fixtures::health(&declared(&server))
    };
    let ready = Some(Reason::AsDeclared);
    assert_eq!(health(None).await, "Progressing", "the cluster may be applied next");
    assert_eq!(health(Some(Reason::Bootstrapping)).await, "Progressing");
    admin.script.lock().create_table_error = Some(Status::resource_exhausted("the nodes have no room"));
    assert_eq!(health(ready).await, "Degraded");
    admin.script.lock().create_table_error = None;
    assert_eq!(health(ready).await, "Progressing");
    assert_eq!(health(ready).await, "Healthy");

    let mut table = declared(&server);
    let failed = proto::v1::IndexStatus {
        state: proto::v1::index_status::State::Failed.into(),
        ..proto::v1::IndexStatus::default()
    };
    let observed = crate::table::observe::ObservedTable {
        indexes: vec![failed],
        cluster: Cluster::Reachable,
        ..Default::default()
    };
    let before = table.status.take().unwrap();
    let valid = validate(&table).unwrap();
    let outcome = crate::table::apply::Outcome::default();
    table.status = Some(status(&before, &valid, 1, (&observed, &Plan::default(), &outcome), now()));
    assert_eq!(fixtures::health(&table), "Degraded", "an index has failed");

    admin.script.lock().partition_problem = "kv-a-2 is unreachable".to_owned();
    assert_eq!(health(ready).await, "Progressing", "the cluster knows whether the restart is planned");
    assert_eq!(health(Some(Reason::Hibernated)).await, "Suspended");
    assert_eq!(health(None).await, "Degraded", "the cluster was deleted");
    admin.script.lock().tables.clear();
    assert_eq!(health(ready).await, "Degraded", "the table was dropped");
}
