//! Tests of locks against scripted nodes that fail.

use std::time::Duration;

use futures::FutureExt as _;
use proto::OperationKind;
use proto::v1::Reason;
use scripted::{Cluster, Step, eventually};
use tokio::time::Instant;
use trilith_client::{Error, LockOptions, Table};

const TTL: Duration = Duration::from_secs(1);

async fn start() -> (Cluster, Table) {
    scripted::slow_clock();
    let cluster = Cluster::of(1).await;
    let table = cluster.simple_client(Duration::from_secs(10)).await.table("");
    (cluster, table)
}

fn options() -> LockOptions {
    LockOptions { ttl: TTL, ..LockOptions::default() }
}

fn renewals(cluster: &Cluster) -> usize {
    let received = cluster.nodes.iter().flat_map(scripted::Node::received);
    received.filter(|operation| matches!(operation, OperationKind::Modify(_))).count()
}

#[tokio::test]
async fn a_lock_survives_a_renewal_that_hangs() {
    let (cluster, table) = start().await;
    let lock = table.lock("l", options()).await.unwrap();
    cluster.nodes[0].script([Step::Hang]);
    eventually("the TTL has passed", || async { renewals(&cluster) >= 5 }).await;
    assert!(lock.is_held() && lock.lost().now_or_never().is_none());
    assert_eq!((lock.release().await, lock.release().await), (Ok(true), Ok(false)));
    assert!(!lock.is_held() && lock.lost().now_or_never().is_some());
}

#[tokio::test]
async fn a_lock_is_lost_at_the_end_of_its_validity_although_calls_hang() {
    let (cluster, table) = start().await;
    let before = Instant::now();
    let lock = table.lock("l", options()).await.unwrap();
    cluster.nodes[0].always(Step::Hang);
    lock.lost().await;
    assert!(!lock.is_held());
    assert!((TTL..TTL + TTL / 10).contains(&before.elapsed()), "{:?}", before.elapsed());
}

#[tokio::test]
async fn a_lock_is_not_held_after_a_pause() {
    let (_cluster, table) = start().await;
    let lock = table.lock("l", options()).await.unwrap();
    tokio::time::advance(TTL).await;
    assert!(!lock.is_held());
    lock.lost().await;
}

#[tokio::test]
async fn a_lock_whose_put_was_slow_is_renewed_first() {
    let (cluster, table) = start().await;
    cluster.nodes[0].script([Step::Hang, Step::Hang]);
    let lock = table.lock("l", options()).await.unwrap();
    assert_eq!((renewals(&cluster), lock.is_held()), (1, true));
}

#[tokio::test]
async fn a_dropped_lock_is_released() {
    let (cluster, table) = start().await;
    let lock = table.lock("l", options()).await.unwrap();
    let lost = lock.lost();
    drop(lock);
    lost.await;
    eventually("the key is deleted", || async { cluster.store.keys().is_empty() }).await;
}

#[tokio::test]
async fn a_transient_error_ends_a_try_but_not_a_wait() {
    let (cluster, table) = start().await;
    let full = || [Step::refuse(Reason::StorageQuota)];
    cluster.nodes[0].script(full());
    let tried = table.try_lock("l", options()).await;
    assert!(matches!(tried, Err(Error::ResourceExhausted(_))), "{tried:?}");
    cluster.nodes[0].script(full());
    assert!(table.lock("l", options()).await.unwrap().is_held());
}
