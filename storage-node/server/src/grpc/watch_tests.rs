//! Watches of a table with several partitions, on a real node.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use instance::Node;
use proto::v1::interest::Which;
use proto::v1::{
    AlterTableRequest, BeginWatch, CommandRequest, Failure, Interest, KeyRange, PutRequest, Reason,
};
use router::read_snapshots::MAX_SNAPSHOT_TTL;
use router::watch::Watch;
use runtime::observability::Protocol;
use runtime::seams::clock;
use state_machine::access::{Caller, Login};
use state_machine::watch::interest::MAX_MATCH_STEPS;
use tempfile::TempDir;

use crate::node_for_tests::{self, TIMEOUT, USER};
use crate::{Operations, redis_calls};

const TABLE: &str = "watched";

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_with_a_backlog_does_not_starve_the_others() {
    const BACKLOG: usize = 16;
    let folder = TempDir::new().unwrap();
    let node = node_for_tests::start_cluster(&folder, TABLE, 2).await;
    let operations = Operations::new(Arc::clone(&node), Protocol::Grpc);
    let router = &operations.member().unwrap().router;
    let begin =
        BeginWatch { table: TABLE.to_owned(), interests: vec![Interest::default()], ..BeginWatch::default() };
    let watch = Watch::begin(router, &operations.context(TIMEOUT), begin).await.unwrap();
    for number in 0..BACKLOG {
        // Each of these fills a response.
        put(&operations, format!("{{a}}{number}"), 300 << 10).await;
    }
    let responses = stream::unfold(watch, async |mut watch| Some((watch.next().await.unwrap(), watch)));
    let events = responses.flat_map(|response| stream::iter(response.events));
    let mut keys = events.map(|event| event.key).boxed_local();
    // By then, the watch has found the other partition idle.
    assert_eq!(keys.by_ref().skip(2).next().await.unwrap(), "{a}2");
    put(&operations, "b".to_owned(), 0).await;
    assert!(keys.take(BACKLOG / 2).any(async |key| key == "b").await);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_without_interests_needs_a_right_on_its_table() {
    let folder = TempDir::new().unwrap();
    let (node, operations) = start(&folder).await;
    node_for_tests::add_user_with_prefix(&node, "other", "").await;
    let credential = node.access.policy().users[USER].credentials[0].clone();
    let login = Login { name: USER.to_owned(), credential, expires_ms: None, client: None, is_secure: true };
    let as_user = operations.with_caller(Caller::User(Arc::new(login)));
    let refused = begin(&as_user, BeginWatch::default()).await.err().unwrap();
    assert_eq!(refused.reason(), Reason::PermissionDenied);
    let groups = operations.member().unwrap().router.groups().all();
    assert!(groups.iter().all(|group| !group.applied().is_watchable()));

    node_for_tests::add_user_with_prefix(&node, TABLE, "own/").await;
    let mut watch = begin(&as_user, BeginWatch::default()).await.unwrap();
    node_for_tests::add_user_with_prefix(&node, "other", "").await;
    assert_eq!(watch.next().await.unwrap_err().reason(), Reason::PermissionDenied);
    node.stop().await;
}

#[test]
fn an_unread_watch_keeps_no_more_of_the_history_than_it_counts() {
    let folder = TempDir::new().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (node, operations) = runtime.block_on(start(&folder));
    let mut watch = runtime.block_on(async {
        let token = current_token(&operations).await;
        let small = (0..20).map(|number| (format!("{{a}}small{number}"), 1));
        mset(&operations, small.chain([("{a}large".to_owned(), 4 << 20)])).await;
        let interests = vec![interest(0, Which::Prefix("{a}small".into()))];
        let request = BeginWatch { token, interests, max_events: 1, ..BeginWatch::default() };
        let mut watch = begin(&operations, request).await.unwrap();
        assert_eq!(watch.next().await.unwrap().added, [0]);
        watch
    });
    let real = allocation_counter::measure(|| {
        assert_eq!(runtime.block_on(next_keys(&mut watch)), ["{a}small0"]);
    });
    assert!(real.bytes_max > 4 << 20, "the history was read on another thread");
    assert!(real.bytes_current <= watch.held_bytes() as i64 + (16 << 10), "{real:?}");
    runtime.block_on(node.stop());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_with_many_ranges_gets_a_large_write_in_bounded_steps() {
    const RANGES: usize = 10_000;
    let folder = TempDir::new().unwrap();
    let (node, operations) = start(&folder).await;
    let key = |number: usize| format!("{{a}}{number:05}");
    let range = |number| {
        interest(number, Which::Range(KeyRange { start: key(number).into(), end: key(number + 1).into() }))
    };
    let request = BeginWatch { interests: (0..RANGES).map(range).collect(), ..BeginWatch::default() };
    let mut watch = begin(&operations, request).await.unwrap();
    mset(&operations, [(key(0), 1)]).await;
    assert_eq!(next_keys(&mut watch).await, [key(0)]);
    mset(&operations, (0..300).map(|number| (key(number), 2))).await;
    let mut keys = Vec::new();
    while keys.len() < 300 {
        let next = next_keys(&mut watch).await;
        assert!(next.len() <= 1 + MAX_MATCH_STEPS / RANGES, "{}", next.len());
        keys.extend(next);
    }
    assert_eq!(keys, (0..300).map(key).collect::<Vec<_>>());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_initial_items_have_the_limits_of_a_read_snapshot() {
    let folder = TempDir::new().unwrap();
    let (node, operations) = start(&folder).await;
    // Each of these fills a response. The tags are in different partitions.
    for key in ["{a}1", "{a}2", "{b}1", "{b}2"] {
        put(&operations, key.to_owned(), 300 << 10).await;
    }
    let snapshots = Arc::clone(operations.member().unwrap().router.read_snapshots());
    let with_items =
        || BeginWatch { with_items: true, interests: vec![Interest::default()], ..Default::default() };
    let mut complete = begin(&operations, with_items()).await.unwrap();
    for key in ["{b}1", "{b}2", "{a}1", "{a}2"] {
        assert_eq!(next_keys(&mut complete).await, [key]);
        assert_eq!(snapshots.count(), 1);
    }
    while !complete.next().await.unwrap().items_sent {}
    assert_eq!(snapshots.count(), 0);

    let mut unread = Vec::new();
    let refused = loop {
        let mut watch = begin(&operations, with_items()).await.unwrap();
        assert_eq!(watch.next().await.unwrap().added, [0]);
        match watch.next().await {
            Ok(_) if unread.len() < 256 => unread.push(watch),
            result => break result.err().map(|failure| failure.reason()),
        }
    };
    assert_eq!((refused, snapshots.count()), (Some(Reason::TooManySnapshots), 192));
    unread.truncate(1);
    assert_eq!(snapshots.count(), 1);
    snapshots.release_expired(clock::now() + MAX_SNAPSHOT_TTL);
    assert_eq!(unread[0].next().await.unwrap_err().reason(), Reason::Interrupted);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_initial_items_continue_after_a_split_of_a_partition_that_waits() {
    let folder = TempDir::new().unwrap();
    let (node, operations) = start(&folder).await;
    // The first tag is in the first partition. A split separates the others.
    for key in ["{b}1", "{b}2", "{d}1", "{a}1"] {
        put(&operations, key.to_owned(), 300 << 10).await;
    }
    let request = BeginWatch { with_items: true, interests: vec![Interest::default()], ..Default::default() };
    let mut watch = begin(&operations, request).await.unwrap();
    assert_eq!(next_keys(&mut watch).await, ["{b}1"]);
    let split = AlterTableRequest { name: TABLE.to_owned(), partitions: Some(4), ..Default::default() };
    operations.admin(&operations.context(TIMEOUT), split).await.unwrap();
    let router = Arc::clone(&operations.member().unwrap().router);
    let table = router.find_table(TABLE).unwrap().id;
    let mut map = router.watch_map();
    let is_split = map.wait_for(|map| map.map().partitions_of(table).len() == 4);
    tokio::time::timeout(TIMEOUT, is_split).await.unwrap().unwrap();
    for key in ["{b}2", "{d}1", "{a}1"] {
        assert_eq!(next_keys(&mut watch).await, [key]);
    }
    while !watch.next().await.unwrap().items_sent {}
    node.stop().await;
}

async fn start(folder: &TempDir) -> (Arc<Node>, Operations) {
    let node = node_for_tests::start_cluster(folder, TABLE, 2).await;
    (Arc::clone(&node), Operations::new(node, Protocol::Grpc))
}

/// The watch reports its progress only after the test has ended, unless the request has an interval.
async fn begin(operations: &Operations, request: BeginWatch) -> Result<Watch, Failure> {
    let progress_ms = if request.progress_ms == 0 { u64::MAX } else { request.progress_ms };
    let request = BeginWatch { table: TABLE.to_owned(), progress_ms, ..request };
    Watch::begin(&operations.member()?.router, &operations.context(TIMEOUT), request).await
}

async fn current_token(operations: &Operations) -> Bytes {
    let mut watch = begin(operations, BeginWatch { progress_ms: 1, ..BeginWatch::default() }).await.unwrap();
    watch.next().await.unwrap().token
}

fn interest(id: usize, which: Which) -> Interest {
    Interest { id: id as u64, which: Some(which), ..Interest::default() }
}

/// The keys in the next response with events.
async fn next_keys(watch: &mut Watch) -> Vec<String> {
    loop {
        let events = tokio::time::timeout(TIMEOUT, watch.next()).await.unwrap().unwrap().events;
        if !events.is_empty() {
            return events.iter().map(|event| event.key.escape_ascii().to_string()).collect();
        }
    }
}

/// Writes keys with values of these sizes in one entry.
async fn mset(operations: &Operations, items: impl IntoIterator<Item = (String, usize)>) {
    let words = items.into_iter().flat_map(|(key, bytes)| [key.into(), vec![0; bytes].into()]);
    let arguments = [Bytes::from("MSET")].into_iter().chain(words).collect();
    let request = CommandRequest { table: TABLE.to_owned(), arguments, ..CommandRequest::default() };
    redis_calls::run(operations, &operations.context(TIMEOUT), request, |_| Ok(())).await.unwrap();
}

async fn put(operations: &Operations, key: String, value_bytes: usize) {
    let put = PutRequest {
        table: TABLE.to_owned(),
        key: key.into(),
        value: vec![0; value_bytes].into(),
        ..PutRequest::default()
    };
    operations.run(&operations.context(TIMEOUT), put).await.unwrap();
}
