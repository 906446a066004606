use std::sync::{Barrier, mpsc};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use placement::{Bucket, BucketCount, BucketRange, TableId};
use runtime::memory::{Purpose, UserId};
use state_machine::memory::MemoryState;
use state_machine::partition::Descriptor;

use super::*;
use crate::testing::ObservedState;

/// It only ends hangs.
const TIMEOUT: Duration = Duration::from_secs(60);

fn plan(engine: &Arc<dyn StateEngine>, keys: usize, largest_value_bytes: u64) -> Option<Prefetch> {
    let keys = (0..keys).map(|key| Bytes::from(key.to_string()));
    let progress = || Progress { largest_value_bytes, ..Progress::default() };
    let buckets = BucketRange { first: Bucket(0), last: Bucket(BucketCount::DEFAULT.get() - 1) };
    let descriptor = Descriptor::new(TableId(1), BucketCount::DEFAULT, buckets);
    Prefetch::plan(engine, progress, || Some(ReadSet::of_keys(descriptor, keys)))
}

fn holder() -> Holder {
    UserId::SYSTEM.holder(Purpose::Reads(TableId(1)))
}

#[test]
fn a_fast_disk_needs_no_prefetch() {
    assert!(plan(&(MemoryState::new() as _), 10, 0).is_none());
}

#[tokio::test]
async fn the_reads_of_a_request_wait_for_the_disk_together() {
    let all_reading = Barrier::new(MAX_THREADS);
    let engine = ObservedState::with_observer(move |_, _| {
        all_reading.wait();
    });
    let pool = Pool::new(24 << 20);
    let prefetch = plan(&engine, 2 * MAX_THREADS, 1_000).unwrap().run(&pool, holder());
    tokio::time::timeout(TIMEOUT, prefetch).await.unwrap();
    assert_eq!(pool.used(), 0);
}

#[tokio::test]
async fn large_values_get_fewer_threads_and_a_cancelled_prefetch_reads_no_further_key() {
    let (began, mut reads) = tokio::sync::mpsc::unbounded_channel();
    let (disk, finished) = mpsc::channel::<()>();
    let finished = Mutex::new(finished);
    let engine = ObservedState::with_observer(move |_, _| {
        began.send(()).unwrap();
        let _ = finished.lock().recv();
    });
    // A holder gets three quarters.
    let pool = Pool::new(68 << 20);
    let prefetch = plan(&engine, 100, 8 << 20).unwrap().run(&pool, holder());
    drop(engine);
    let three_reads = async {
        for _ in 0..3 {
            reads.recv().await;
        }
    };
    tokio::select! {
        () = prefetch => panic!("no read has ended"),
        () = three_reads => {}
    }
    assert_eq!(pool.used(), 3 * MAX_THREAD_BYTES);
    drop(disk);
    assert_eq!(reads.recv().await, None, "the threads drop the state when they end");
}

#[tokio::test]
async fn a_prefetch_with_free_memory_does_not_wait_for_a_full_pool() {
    let engine = ObservedState::with_observer(|_, _| panic!("there is no memory for a read"));
    let pool = Pool::new(1 << 20);
    let mut others = pool.empty_reservation(holder());
    others.force_resize(pool.capacity());
    let prefetch = plan(&engine, 10, 1_000).unwrap().run_with_free_memory(&pool, holder());
    tokio::time::timeout(TIMEOUT, prefetch).await.unwrap();
}
