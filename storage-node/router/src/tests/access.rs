//! The rights of a user in scans, watches and forwarded operations.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use internal::{ForwardRequest, IndexPosition, PartitionRequest, TypedOperation as _};
use meta::MapCache;
use placement::TableName;
use prost::Message;
use proto::v1::credential::Kind;
use proto::v1::interest::Which;
use proto::v1::{BeginWatch, Credential, GetRequest, Grant, Interest, Reason, ScanRequest, User};
use proto::{Code, Right};
use raft::testing::DEADLINE;
use raft::testing::cluster::{PARENT, TestCluster};
use runtime::observability::Protocol;
use runtime::security::access::{AccessControl, Caller};
use state_machine::access::{AccessPolicy, Login, SecurityMode};
use tokio::sync::watch;

use super::stale::router_of;
use crate::cursor::{self, CursorPosition};
use crate::watch::Watch;
use crate::{Context, Router};

fn credential() -> Credential {
    Credential { kind: Some(Kind::TokenSha256(vec![1; 32].into())) }
}

/// The context of the user ann.
fn ann() -> Context {
    let name = "ann".to_owned();
    let credential = credential();
    let login = Login { name, credential, expires_ms: None, client: None, is_secure: true };
    Context::with_timeout(Protocol::Grpc, DEADLINE, Caller::User(Arc::new(login)))
}

/// Ann may read keys that begin with this.
fn policy(prefix: &'static str) -> AccessPolicy {
    let rights = vec![Right::Read.into()];
    let grant = Grant { table: "orders".to_owned(), prefix: prefix.into(), rights };
    let user = User {
        name: "ann".to_owned(),
        grants: vec![grant],
        credentials: vec![credential()],
        ..User::default()
    };
    let users = Arc::new(BTreeMap::from([("ann".to_owned(), user)]));
    AccessPolicy { mode: SecurityMode::Required, users, ..AccessPolicy::default() }
}

/// A cluster with some items, and the router of the leader's node with its map. Ann may read `b:`.
async fn start() -> (TestCluster, Arc<Router>, watch::Sender<Arc<MapCache>>) {
    let world = TestCluster::with_partitions(3, 1).await;
    for key in ["a:1", "b:1", "b:2"] {
        world.write(PARENT, key, "value").await;
    }
    let access = AccessControl::new(SecurityMode::Required);
    access.update(policy("b:"));
    let leader = world.hosts.iter().find(|host| host.groups.get(PARENT).unwrap().is_leader()).unwrap();
    let map = watch::Sender::new(Arc::new(world.map()));
    let router = router_of(leader, &map, access);
    (world, router, map)
}

#[tokio::test]
async fn a_scan_stays_in_the_granted_prefix_even_with_a_forged_cursor() {
    let (world, router, map) = start().await;
    let code = async |start: &'static str, end: &'static str| {
        let scan = ScanRequest {
            table: "orders".to_owned(),
            start: start.into(),
            end: end.into(),
            ..ScanRequest::default()
        };
        router.read_page(&ann(), &scan).await.map(drop).map_err(|failure| failure.status_code())
    };
    assert_eq!(code("b:1", "b:3").await, Ok(()));
    assert_eq!(code("a:1", "b:3").await, Err(Code::PermissionDenied));
    assert_eq!(code("b:1", "").await, Err(Code::PermissionDenied));

    let scan =
        ScanRequest { table: "orders".to_owned(), prefix: "b:".into(), limit: 1, ..ScanRequest::default() };
    let page = router.read_page(&ann(), &scan).await.unwrap();
    assert_eq!(page.items[0].key, "b:1");
    let page = router.read_page(&ann(), &ScanRequest { cursor: page.cursor, ..scan.clone() }).await.unwrap();
    assert_eq!(page.items[0].key, "b:2");

    let table = map.borrow().table(&TableName::parse("orders").unwrap()).unwrap().id;
    let after = IndexPosition { value: Bytes::new(), key: "a:".into() };
    let position = CursorPosition { after, snapshot_id: Bytes::new() };
    let forged = cursor::encode_scan(router.cluster(), table, &scan, position);
    let failure = router.read_page(&ann(), &ScanRequest { cursor: forged, ..scan }).await.unwrap_err();
    assert_eq!(failure.reason(), Reason::BadCursor, "{failure:?}");
    world.stop().await;
}

#[tokio::test]
async fn a_watch_stays_in_the_granted_prefix_and_ends_when_the_right_is_revoked() {
    let (world, router, _map) = start().await;
    let interest = |id, prefix: &'static str| Interest {
        id,
        which: Some(Which::Prefix(prefix.into())),
        ..Interest::default()
    };
    let begin = |interests| BeginWatch { table: "orders".to_owned(), interests, ..BeginWatch::default() };
    let denied = Watch::begin(&router, &ann(), begin(vec![interest(1, "a:")])).await.err().unwrap();
    assert_eq!(denied.status_code(), Code::PermissionDenied);

    let mut watch = Watch::begin(&router, &ann(), begin(vec![interest(1, "b:")])).await.unwrap();
    assert_eq!(watch.next().await.unwrap().added, [1]);
    assert_eq!(watch.add(interest(2, "")).unwrap_err().status_code(), Code::PermissionDenied);
    let ended = async {
        loop {
            if let Err(failure) = watch.next().await {
                return failure;
            }
        }
    };
    let revoke = async { router.access().update(policy("c:")) };
    let (ended, ()) = tokio::join!(tokio::time::timeout(DEADLINE, ended), revoke);
    assert_eq!(ended.unwrap().status_code(), Code::PermissionDenied);
    world.stop().await;
}

/// The node that received an operation has checked it. The other one may not know the user yet.
#[tokio::test]
async fn a_forwarded_operation_is_not_checked_again() {
    let (world, router, _map) = start().await;
    let get = GetRequest { table: "orders".to_owned(), key: "a:1".into(), ..GetRequest::default() };
    let denied = router.run(&ann(), get.clone()).await.unwrap_err();
    assert_eq!(denied.status_code(), Code::PermissionDenied);
    let operation = PartitionRequest::from(GetRequest { table: String::new(), ..get }).encode_to_vec().into();
    let timeout_ms = DEADLINE.as_millis() as u64;
    let request = ForwardRequest { operation, timeout_ms, partition: PARENT.0, ..ForwardRequest::default() };
    let result = router.run_forwarded(request).await.and_then(GetRequest::response);
    assert!(matches!(&result, Ok(found) if found.item.is_some()), "{result:?}");
    world.stop().await;
}
