//! Watches of a table with several partitions, on a real node.

use std::sync::Arc;

use futures::{StreamExt as _, stream};
use proto::v1::{BeginWatch, Interest, PutRequest};
use storage_node::observability::Protocol;
use storage_node::watch::Watch;
use tempfile::TempDir;

use crate::Operations;
use crate::node_for_tests::{self, TIMEOUT};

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

async fn put(operations: &Operations, key: String, value_bytes: usize) {
    let put = PutRequest {
        table: TABLE.to_owned(),
        key: key.into(),
        value: vec![0; value_bytes].into(),
        ..PutRequest::default()
    };
    operations.run(&operations.context(TIMEOUT), put).await.unwrap();
}
