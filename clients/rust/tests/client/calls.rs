//! Tests of single calls against scripted nodes that fail.

use std::time::Duration;

use proto::failure;
use proto::v1::{CreateTableRequest, PartitionEntry, Reason, WrongEpoch};
use scripted::{Cluster, Step, eventually, quick};
use tokio::time::Instant;
use trilith_client::{Client, Error, Options, PutOptions};

const LONG_DEADLINE: Duration = Duration::from_secs(10);
const SHORT_DEADLINE: Duration = Duration::from_millis(900);

fn plain() -> PutOptions {
    PutOptions::default()
}

#[tokio::test]
async fn a_redirect_is_followed_at_once() {
    scripted::slow_clock();
    let cluster = Cluster::of(2).await;
    cluster.nodes[0].script([Step::not_leader(Some(&cluster.nodes[1]))]);
    let table = cluster.simple_client(LONG_DEADLINE).await.table("");
    assert!(table.put("k", "v", plain()).await.unwrap().applied);
    let retry = &cluster.nodes[1].sequences()[0];
    assert_eq!((retry.attempt, retry.number), (0, 1), "the first attempt was certainly not applied");
    assert_eq!(retry.client_id.len(), 16);
    assert!(matches!(cluster.nodes[1].timeouts()[..], [Some(_)]), "the call contains its deadline");
    assert_eq!(table.get("k").await.unwrap().unwrap().value, "v");
}

#[tokio::test]
async fn a_write_whose_response_was_lost_is_applied_once() {
    scripted::slow_clock();
    let cluster = Cluster::of(1).await;
    cluster.nodes[0].script([Step::DisconnectAfter, Step::DisconnectAfter]);
    let table = cluster.simple_client(LONG_DEADLINE).await.table("");
    let put = table.put("k", "v", plain()).await.unwrap();
    assert_eq!((put.applied, put.version), (true, 1));
    assert_eq!(cluster.store.applied(), 1);
    let sent: Vec<_> = cluster.nodes[0].sequences().iter().map(|r| (r.number, r.attempt)).collect();
    assert_eq!(sent, [(1, 0), (1, 1), (1, 2)]);
    let ages: Vec<_> = cluster.nodes[0].sequences().iter().map(|r| r.age_ms).collect();
    assert!(ages.is_sorted() && ages[2] > 0, "{ages:?}");
}

#[tokio::test]
async fn an_outcome_that_cannot_be_learned_is_unknown() {
    scripted::slow_clock();
    for step in [Step::DisconnectBefore, Step::DisconnectAfter, Step::Hang] {
        let cluster = Cluster::of(1).await;
        cluster.nodes[0].always(step.clone());
        let table = cluster.simple_client(SHORT_DEADLINE).await.table("");
        let error = table.put("k", "v", plain()).await.unwrap_err();
        assert!(matches!(error, Error::OutcomeUnknown(_)), "{step:?}: {error}");
        assert!(!error.is_definite());
        let error = table.get("k").await.unwrap_err();
        assert!(matches!(error, Error::DeadlineExceeded(_) | Error::Unavailable(_)), "{step:?}: {error}");
    }
}

#[tokio::test]
async fn a_definite_failure_never_becomes_unknown() {
    scripted::slow_clock();
    let cluster = Cluster::of(1).await;
    let table = cluster.simple_client(SHORT_DEADLINE).await.table("");
    cluster.nodes[0].always(Step::not_leader(None));
    let error = table.put("k", "v", plain()).await.unwrap_err();
    assert!(matches!(error, Error::Unavailable(_)), "{error}");
    assert!(cluster.nodes[0].received().len() > 2, "it was retried");
    cluster.nodes[0].always(Step::refuse(Reason::StorageQuota));
    let error = table.put("k", "v", plain()).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::StorageQuota));
}

#[tokio::test]
async fn a_rejection_after_a_lost_response_stays_unknown() {
    scripted::slow_clock();
    let cluster = Cluster::of(1).await;
    cluster.nodes[0].script([Step::DisconnectAfter]);
    cluster.nodes[0].always(Step::not_leader(None));
    let table = cluster.simple_client(SHORT_DEADLINE).await.table("");
    let error = table.put("k", "v", plain()).await.unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown(_)), "{error}");
    assert_eq!(cluster.store.applied(), 1);
}

#[tokio::test]
async fn a_retry_waits_as_long_as_the_node_asks() {
    scripted::slow_clock();
    let cluster = Cluster::of(1).await;
    cluster.nodes[0].script([Step::refuse_for(Reason::RateLimit, Duration::from_millis(150))]);
    let table = cluster.simple_client(LONG_DEADLINE).await.table("");
    let started = Instant::now();
    table.put("k", "v", plain()).await.unwrap();
    assert!(started.elapsed() >= Duration::from_millis(150));
    assert_eq!(cluster.nodes[0].sequences()[1].attempt, 0);
}

#[tokio::test]
async fn an_unknown_table_is_retried_for_a_while() {
    scripted::slow_clock();
    let cluster = Cluster::of(1).await;
    let unknown = || Step::Reject(failure::unknown_table("new"));
    cluster.nodes[0].script([unknown(), unknown()]);
    let table = cluster.simple_client(LONG_DEADLINE).await.table("new");
    table.put("k", "v", plain()).await.unwrap();
    cluster.nodes[0].always(unknown());
    assert_eq!(table.get("k").await.unwrap_err(), Error::UnknownTable("new".into()));
}

#[tokio::test]
async fn endpoints_are_tried_in_turn() {
    scripted::slow_clock();
    let cluster = Cluster::of(1).await;
    let unused =
        tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().to_string();
    let options = Options { watch_map: false, ..quick() };
    let endpoints = vec![unused.clone(), cluster.nodes[0].address()];
    let client = Client::connect(endpoints, options.clone()).await.unwrap();
    client.table("").put("k", "v", plain()).await.unwrap();
    let error = Client::connect(vec![unused.clone()], options.clone()).await.unwrap_err();
    assert!(matches!(&error, Error::Unreachable { endpoints, .. } if *endpoints == unused), "{error}");
    let error = Client::connect(vec!["nonsense".into()], options.clone()).await.unwrap_err();
    assert!(matches!(error, Error::BadEndpoint { .. }), "{error}");

    // Without a check by `connect`, a refused connection is a definite failure.
    let options = Options { deadline: SHORT_DEADLINE, ..options };
    let client = Client::connect_lazy(vec![unused], options).unwrap();
    let error = client.table("").put("k", "v", plain()).await.unwrap_err();
    assert!(matches!(error, Error::Unavailable(_)), "{error}");
}

#[tokio::test]
async fn keys_go_to_the_leader_that_the_map_names() {
    scripted::slow_clock();
    let cluster = Cluster::of(3).await;
    cluster.publish_map(1, [1, 2]);
    let options = Options { deadline: LONG_DEADLINE, ..quick() };
    let client = Client::connect(vec![cluster.nodes[0].address()], options).await.unwrap();
    let table = client.table("");
    // `bar` is in the first half of the buckets and `foo` in the second.
    let bar = &cluster.nodes[1];
    let foo = &cluster.nodes[2];
    eventually("the client uses the map", || async {
        table.get("bar").await.unwrap();
        !bar.received().is_empty()
    })
    .await;
    let before = foo.received().len();
    table.get("foo").await.unwrap();
    assert_eq!(foo.received().len(), before + 1);

    // The leader changes, and the next map contains it.
    cluster.publish_map(2, [2, 0]);
    eventually("the client uses the new map", || async {
        let before = cluster.nodes[0].received().len();
        table.get("foo").await.unwrap();
        cluster.nodes[0].received().len() > before
    })
    .await;

    // A node that detects a stale map returns the missing entries, and the client stores them.
    let entry = PartitionEntry {
        partition: 2,
        table: 1,
        first_bucket: 32,
        last_bucket: 63,
        epoch: 7,
        leader: vec![2; 16].into(),
        ..PartitionEntry::default()
    };
    let update = WrongEpoch { partitions: vec![entry], map_revision: 3 };
    cluster.nodes[0].script([Step::Reject(failure::wrong_epoch(update))]);
    let before = (cluster.nodes[0].received().len(), bar.received().len());
    table.get("foo").await.unwrap();
    table.get("foo").await.unwrap();
    assert_eq!((cluster.nodes[0].received().len(), bar.received().len()), (before.0 + 1, before.1 + 2));
}

#[tokio::test]
async fn a_call_that_is_not_idempotent_is_not_repeated() {
    scripted::slow_clock();
    let cluster = Cluster::of(1).await;
    cluster.nodes[0].script([Step::not_leader(None), Step::DisconnectBefore]);
    let admin = cluster.simple_client(LONG_DEADLINE).await.admin();
    let request = CreateTableRequest { name: "t".into(), ..CreateTableRequest::default() };
    let error = admin.create_table(request).await.unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown(_)), "{error}");
    assert_eq!(
        cluster.nodes[0].received().len(),
        2,
        "it is retried after a definite rejection, not after a lost connection"
    );
}
