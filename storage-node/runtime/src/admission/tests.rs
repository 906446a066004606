use futures::FutureExt as _;
use placement::BucketCount;
use proto::Right;
use proto::v1::{
    BatchRequest, Credential, DeleteRequest, GetRequest, Grant, PutRequest, Reason, TxnRequest, User,
};
use state_machine::access::{AccessPolicy, Login, SecurityMode};

use super::*;
use crate::memory::Purpose;

/// Ann and Bob may use all tables, and Eve none.
fn admission(max_rate: u32) -> Arc<Admission> {
    let users = ["ann", "bob", "eve"].map(|name| {
        let grant = Grant { rights: vec![Right::Read.into(), Right::Write.into()], ..Grant::default() };
        let grants = if name == "eve" { Vec::new() } else { vec![grant] };
        let credentials = vec![Credential::default()];
        (name.to_owned(), User { name: name.to_owned(), grants, credentials, max_rate, ..User::default() })
    });
    let access = AccessControl::new(SecurityMode::Open);
    access.update(AccessPolicy { users: Arc::new(users.into()), ..AccessPolicy::default() });
    Admission::new(access, Arc::default())
}

fn caller(name: &str) -> Caller {
    let credential = Credential::default();
    Caller::User(Arc::new(Login {
        name: name.to_owned(),
        credential,
        expires_ms: None,
        client: None,
        is_secure: true,
    }))
}

fn admit(
    admission: &Admission,
    user: &str,
    quota: u32,
    kind: impl Into<PartitionRequest>,
) -> Result<Permit, Reason> {
    let table = Table {
        id: TableId(1),
        name: TableName::parse("orders").unwrap(),
        buckets: BucketCount::new(1).unwrap(),
        replicas: 1,
        default_ttl_ms: 0,
        transactions: placement::Transactions::OneSlot,
    };
    let kind = kind.into();
    admission
        .authorize_operation(Protocol::Grpc, &caller(user), &kind)
        .and_then(|authorized| authorized.admit(&table, quota, Demand::of(&kind, 0)))
        .map_err(|failure| failure.reason())
}

fn put() -> PutRequest {
    PutRequest { key: "key".into(), ..PutRequest::default() }
}

#[tokio::test(start_paused = true)]
async fn the_first_limit_that_is_reached_rejects_a_request() {
    let admission = admission(10);
    let permits: Vec<_> = std::iter::from_fn(|| admit(&admission, "ann", 0, put()).ok()).collect();
    let pool = &admission.pools.pending_writes;
    let rest =
        pool.try_reserve(UserId::SYSTEM.holder(Purpose::Peers), pool.capacity() - pool.used()).unwrap();

    let rejection = |user| admit(&admission, user, 1, put()).unwrap_err();
    assert_eq!(rejection("eve"), Reason::PermissionDenied);
    assert_eq!(rejection("ann"), Reason::RateLimit);
    // Neither of them has used the quota.
    assert_eq!(rejection("bob"), Reason::WriteQueueFull);
    assert_eq!(rejection("bob"), Reason::RateQuota);
    let limits = [WaitCause::UserRate, WaitCause::PendingWrites, WaitCause::TableRate];
    assert_eq!(limits.map(|limit| admission.load.waits[limit].rejections()), [2, 1, 1]);
    drop((permits, rest));
    assert_eq!(pool.used(), 0);
}

#[test]
fn each_operation_counts_however_it_is_nested() {
    let then = vec![GetRequest::default().into(), put().into(), DeleteRequest::default().into()];
    let transaction = TxnRequest { then, ..TxnRequest::default() };
    let operations = vec![DeleteRequest::default().into(), transaction.into()];
    let batch = BatchRequest { operations, ..BatchRequest::default() }.into();
    let counts = [0, 2, 4].map(|counted| Demand::of(&batch, counted));
    assert_eq!(counts.map(|demand| (demand.operations, demand.quota_operations)), [(4, 2), (2, 1), (0, 0)]);
}

#[tokio::test(start_paused = true)]
async fn large_requests_wait_only_for_those_of_the_same_user_and_table() {
    let admission = admission(0);
    let turn = |user, table| {
        let caller = caller(user);
        let authorized = admission.authorize(Protocol::Http, &caller, Action::UseTable(table)).unwrap();
        authorized.await_turn(table, 1 << 30).now_or_never()
    };
    let _stalled = turn("ann", "default").unwrap();
    assert!(turn("ann", "").is_none());
    assert!(turn("ann", "orders").is_some());
    assert!(turn("bob", "default").is_some());
}
