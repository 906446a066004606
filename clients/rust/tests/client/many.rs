//! Tests of batches, transactions, scans and pipelines against scripted nodes that fail.

use std::collections::HashSet;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use proto::v1::{Limit, Reason};
use proto::{OperationKind, failure};
use scripted::{Cluster, Step, quick};
use trilith_client::{
    Client, Compare, Error, Operation, OperationResult, Options, PutOptions, ScanOptions, Txn,
};

const LONG_DEADLINE: Duration = Duration::from_secs(10);

fn put(key: String) -> Operation {
    Operation::put(key, "v", PutOptions::default())
}

#[tokio::test]
async fn a_batch_of_any_length_keeps_its_order() {
    scripted::slow_clock();
    let cluster = Cluster::of(1).await;
    cluster.nodes[0].script([Step::DisconnectAfter]);
    let table = cluster.simple_client(LONG_DEADLINE).await.table("");
    let mut operations: Vec<_> = (0..2400).map(|n| put(format!("k{n}"))).collect();
    operations.push(Operation::get("k2399"));
    operations.push(Operation::exists("nothing"));
    operations.push(Operation::delete("k0", None));
    let results = table.batch(operations).await;
    assert_eq!(results.len(), 2403);
    for (n, result) in results[..2400].iter().enumerate() {
        assert!(
            matches!(result, Ok(OperationResult::Put(put)) if put.version == n as u64 + 1),
            "{n}: {result:?}"
        );
    }
    assert!(matches!(&results[2400], Ok(OperationResult::Get(Some(item))) if item.version == 2400));
    assert_eq!(results[2401], Ok(OperationResult::Exists(false)));
    assert!(matches!(&results[2402], Ok(OperationResult::Delete(deleted)) if deleted.deleted));
    assert_eq!(
        cluster.store.applied(),
        2401,
        "each write is applied once, although a request was sent twice"
    );
    let sizes: Vec<_> = cluster.nodes[0]
        .received()
        .into_iter()
        .map(|op| if let OperationKind::Batch(batch) = op { batch.operations.len() } else { 0 })
        .collect();
    assert_eq!(sizes, [1000, 1000, 1000, 403]);
}

#[tokio::test]
async fn a_failed_batch_has_an_error_for_each_operation() {
    scripted::slow_clock();
    let cluster = Cluster::of(1).await;
    let failure = failure::over_limit(Limit::KeyBytes, 4096, 5000);
    cluster.nodes[0].script([Step::Reject(failure)]);
    let table = cluster.simple_client(LONG_DEADLINE).await.table("");
    let results = table.batch(vec![put("a".into()), put("b".into())]).await;
    assert!(results.iter().all(|result| matches!(result, Err(Error::OverLimit { .. }))), "{results:?}");
}

#[tokio::test]
async fn a_retried_transaction_is_applied_once() {
    scripted::slow_clock();
    let cluster = Cluster::of(1).await;
    cluster.nodes[0].script([Step::DisconnectAfter]);
    let table = cluster.simple_client(LONG_DEADLINE).await.table("");
    let txn = Txn::new().when(Compare::absent("{a}1")).then(put("{a}1".into())).then(put("{a}2".into()));
    let outcome = table.txn(txn).await.unwrap();
    assert!(outcome.succeeded);
    assert_eq!(outcome.results.len(), 2);
    assert_eq!(cluster.store.applied(), 2);
}

#[tokio::test]
async fn a_scan_continues_after_a_lost_connection() {
    scripted::slow_clock();
    let cluster = Cluster::of(1).await;
    let table = cluster.simple_client(LONG_DEADLINE).await.table("");
    let keys: Vec<String> = (10..31).map(|n| format!("k{n}")).collect();
    table.batch(keys.iter().cloned().map(put).collect()).await;
    cluster.nodes[0].script([
        Step::Run,
        Step::Run,
        Step::DisconnectBefore,
        Step::Run,
        Step::DisconnectBefore,
        Step::Hang,
    ]);
    let items: Vec<_> = table.scan(ScanOptions::default()).items().collect().await;
    let found: Vec<_> = items.into_iter().map(|item| item.unwrap().key).collect();
    assert_eq!(found, keys);
}

#[tokio::test]
async fn a_read_that_is_slower_than_the_attempt_timeout_succeeds() {
    scripted::slow_clock();
    let cluster = Cluster::of(1).await;
    let table = cluster.simple_client(LONG_DEADLINE).await.table("");
    table.batch(vec![put("k".into())]).await;
    cluster.nodes[0].always(Step::RunAfter(scripted::quick().attempt_timeout * 4 / 3));
    let scan = table.scan(ScanOptions::default()).items().map(Result::unwrap).count();
    let (item, count) = tokio::join!(table.get("k"), scan);
    assert!(item.unwrap().is_some());
    assert_eq!(count, 1);
}

#[tokio::test]
async fn a_limited_scan_ends_with_a_cursor_for_the_rest() {
    scripted::slow_clock();
    let cluster = Cluster::of(1).await;
    let table = cluster.simple_client(LONG_DEADLINE).await.table("");
    table.batch((10..20).map(|n| put(format!("k{n}"))).collect()).await;
    cluster.nodes[0].script([Step::Run, Step::DisconnectBefore]);
    let options = ScanOptions { limit: Some(5), ..ScanOptions::default() };
    let pages: Vec<_> = table.scan(options.clone()).pages().map(Result::unwrap).collect().await;
    assert_eq!(pages.iter().map(|page| page.items.len()).sum::<usize>(), 5);
    let cursor = pages.last().unwrap().cursor.clone();
    let rest: Vec<_> =
        table.scan(ScanOptions { cursor, ..options }).pages().map(Result::unwrap).collect().await;
    let keys: Vec<_> = pages.iter().chain(&rest).flat_map(|page| &page.items).map(|item| &item.key).collect();
    assert_eq!(keys.len(), 10);
    assert!(keys.is_sorted());
}

#[tokio::test]
async fn a_pipeline_fills_its_frames_and_returns_each_result() {
    scripted::slow_clock();
    let cluster = Cluster::of(1).await;
    let pipeline = cluster.simple_client(LONG_DEADLINE).await.pipeline("");
    let mut pending = FuturesUnordered::new();
    for n in 0..3000 {
        // More operations than can be in flight: awaiting one releases its permit.
        if pending.len() == 1024 {
            assert!(matches!(pending.next().await, Some(Ok(OperationResult::Put(_)))));
        }
        pending.push(pipeline.submit(put(format!("k{n}"))).await.unwrap());
    }
    while let Some(answer) = pending.next().await {
        assert!(matches!(answer, Ok(OperationResult::Put(_))), "{answer:?}");
    }
    let frames = cluster.nodes[0].frames();
    assert_eq!(frames.iter().sum::<usize>(), 3000);
    assert!(frames.len() < 1500, "{} frames for 3000 operations", frames.len());
    let got = pipeline.submit(Operation::get("k7")).await.unwrap().await;
    assert!(matches!(got, Ok(OperationResult::Get(Some(item))) if item.key == "k7"));
}

#[tokio::test]
async fn results_release_permits_before_they_are_polled() {
    scripted::slow_clock();
    let cluster = Cluster::of(1).await;
    let pipeline = cluster.simple_client(LONG_DEADLINE).await.pipeline("");
    let mut pending = Vec::new();
    for n in 0..2500 {
        pending.push(pipeline.submit(put(format!("k{n}"))).await.unwrap());
    }
    let answers = futures::future::join_all(pending).await;
    assert!(answers.iter().all(|answer| matches!(answer, Ok(OperationResult::Put(_)))));
}

#[tokio::test]
async fn a_pipeline_survives_broken_streams_and_applies_each_write_once() {
    scripted::slow_clock();
    let cluster = Cluster::of(2).await;
    cluster.publish_map(1, [0, 1]);
    for node in &cluster.nodes {
        node.script((0..700).map(|n| if n % 150 == 149 { Step::DisconnectAfter } else { Step::Run }));
    }
    let options = Options { deadline: LONG_DEADLINE, ..quick() };
    let pipeline = Client::connect(cluster.endpoints(), options).await.unwrap().pipeline("");
    let mut pending = FuturesUnordered::new();
    for n in 0..800 {
        pending.push(pipeline.submit(put(format!("k{n}"))).await.unwrap());
    }
    let mut versions = HashSet::new();
    while let Some(answer) = pending.next().await {
        let Ok(OperationResult::Put(put)) = answer else { panic!("{answer:?}") };
        assert!(versions.insert(put.version), "two operations received the same result");
    }
    assert_eq!(cluster.store.applied(), 800);
    assert!(cluster.nodes.iter().all(|node| !node.frames().is_empty()), "each leader has its stream");
}

#[tokio::test]
async fn a_pipeline_follows_redirects_and_reports_failures_alone() {
    scripted::slow_clock();
    let cluster = Cluster::of(2).await;
    let moved = Step::not_leader(Some(&cluster.nodes[1]));
    let wrong = failure::invalid("no");
    cluster.nodes[0].script([moved, Step::Reject(wrong), Step::Run]);
    let pipeline = cluster.simple_client(LONG_DEADLINE).await.pipeline("");
    let first = pipeline.submit(put("a".into())).await.unwrap();
    let second = pipeline.submit(put("b".into())).await.unwrap();
    let third = pipeline.submit(put("c".into())).await.unwrap();
    let (first, second, third) = futures::join!(first, second, third);
    assert!(first.is_ok() && third.is_ok(), "{first:?} {third:?}");
    assert_eq!(second.unwrap_err().reason(), Some(Reason::InvalidRequest));
    assert_eq!(cluster.nodes[1].received().len(), 1);
}

#[tokio::test]
async fn a_pipeline_without_a_response_reports_the_outcome_as_unknown() {
    scripted::slow_clock();
    let cluster = Cluster::of(1).await;
    cluster.nodes[0].always(Step::Hang);
    let pipeline = cluster.simple_client(Duration::from_millis(800)).await.pipeline("");
    let answer = pipeline.submit(put("a".into())).await.unwrap().await;
    assert!(matches!(answer, Err(Error::OutcomeUnknown(_))), "{answer:?}");
}
