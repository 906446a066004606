//! The memory of large writes, the history on a full disk, expiry, and the sessions of an idle partition.

use std::pin::pin;
use std::sync::Arc;

use internal::{PartitionRequest, Retry};
use proto::v1::{PutRequest, TableSettings};
use runtime::memory::{Purpose, UserId};
use state_machine::memory::MemoryState;
use state_machine::partition::execution::{MAX_SMALL_MEMORY_BYTES, Proposal, WriteRequest};
use state_machine::partition::sessions::SESSION_TTL_MS;

use crate::testing::replica_node::{CLOCK_MS, ReplicaNode, TIMING, members, put, write};
use crate::testing::{DEADLINE, HISTORY_LIMITS, eventually};

async fn leader() -> ReplicaNode {
    let site = ReplicaNode::start(1, &Arc::default(), MemoryState::new()).await;
    site.group.initialize(members([1])).await.unwrap();
    write(&site, "key", "first").await;
    site
}

#[tokio::test]
async fn a_large_write_waits_for_memory_and_keeps_its_place() {
    let site = leader().await;
    let pool = &site.group.load.pools.large_evaluations;
    let all_memory = pool.reserve(UserId::ANONYMOUS.holder(Purpose::Logins), usize::MAX).await;
    write(&site, "key", "small").await;
    let mut large = pin!(site.group.propose(put("key", &"x".repeat(MAX_SMALL_MEMORY_BYTES)), None));
    let later = site.group.propose(put("key", "later"), None);
    assert!(tokio::time::timeout(2 * TIMING.heartbeat_interval, large.as_mut()).await.is_err());
    assert_eq!(site.value("key").unwrap(), "small");
    drop(all_memory);
    tokio::time::timeout(DEADLINE, async { tokio::try_join!(large, later) }).await.unwrap().unwrap();
    assert_eq!(site.value("key").unwrap(), "later");
}

#[tokio::test]
async fn a_write_that_waits_for_memory_delays_no_other_user() {
    let site = leader().await;
    let pool = &site.group.load.pools.large_evaluations;
    let all_memory = pool.reserve(UserId::ANONYMOUS.holder(Purpose::Logins), usize::MAX).await;
    let large = PutRequest {
        key: "key".into(),
        value: vec![0; MAX_SMALL_MEMORY_BYTES].into(),
        ..PutRequest::default()
    };
    let large =
        WriteRequest::Operation { request: large.into(), user: UserId::named(b"eve").0, no_space: None };
    let large = site.group.propose(large, None);
    tokio::time::timeout(DEADLINE, site.group.propose(put("key", "small"), None)).await.unwrap().unwrap();
    assert_eq!(site.value("key").unwrap(), "small");
    drop(all_memory);
    tokio::time::timeout(DEADLINE, large).await.unwrap().unwrap();
    assert_eq!(site.value("key").unwrap().len(), MAX_SMALL_MEMORY_BYTES);
}

#[tokio::test]
async fn a_limited_history_drops_its_oldest_changes_only_for_new_ones() {
    let site = leader().await;
    let settings = TableSettings { version: 1, ..TableSettings::default() };
    site.group.configure(settings.clone().into()).await.unwrap();
    let value = "x".repeat(1 << 20);
    let first_kept_after = async |writes: usize, growth| {
        site.group.limit_history_growth(growth).unwrap();
        for _ in 0..writes {
            write(&site, "key", &value).await;
        }
        site.group.maintain(settings.clone().into(), HISTORY_LIMITS).await.unwrap();
        site.group.applied().progress().history_from
    };
    let first = first_kept_after(4, None).await;
    assert_eq!(first_kept_after(1, Some(2 << 20)).await, first);
    assert_eq!(first_kept_after(3, Some(2 << 20)).await, first + 3);
    assert_eq!(first_kept_after(3, None).await, first + 3);
}

#[tokio::test]
async fn one_sweep_removes_more_expired_items_than_an_entry_holds() {
    let site = leader().await;
    let put = |key: u32| PutRequest { key: key.to_string().into(), ttl_ms: 10, ..PutRequest::default() };
    let puts = (0..2_500).map(|key| site.group.propose(Proposal::operation(put(key)), None));
    futures::future::try_join_all(puts).await.unwrap();
    CLOCK_MS.set(100);
    assert_eq!(site.group.expired_keys().unwrap(), 2_500);
    assert!(!site.group.expire().await.unwrap());
    assert_eq!(site.group.expired_keys().unwrap(), 0);
    assert!((0..2_500).all(|key| site.value(&key.to_string()).is_none()));
}

#[tokio::test]
async fn the_sessions_of_an_idle_partition_are_dropped_once_they_have_expired() {
    let site = leader().await;
    for client in 0..200 {
        let retry = Some(Retry { client: vec![client; 16].into(), sequence: 1, ..Retry::default() });
        let put = PutRequest { key: "key".into(), ..PutRequest::default() };
        site.group
            .propose(Proposal::operation(PartitionRequest { retry, ..put.into() }), None)
            .await
            .unwrap();
    }
    assert_eq!(site.group.applied().sessions().count, 200);
    CLOCK_MS.set(1 + SESSION_TTL_MS);
    site.group.expire_retry_records();
    eventually("the sessions are dropped", || site.group.applied().sessions().count == 0).await;
}
