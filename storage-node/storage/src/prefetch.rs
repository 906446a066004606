//! Reads the keys of a request into the caches on several threads, before the request runs on one.
//!
//! A network disk needs a millisecond for a read, but serves hundreds at the same time. Threads are the only way
//! to keep that many in flight: the default seccomp profile of a pod forbids `io_uring`.

use std::iter::{RepeatN, repeat_n};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::stream::{self, FuturesUnordered, Stream, StreamExt as _};
use runtime::memory::{Holder, Pool, Reservation};
use runtime::seams::threads;
use state_machine::engine::StateEngine;
use state_machine::partition::Progress;
use state_machine::partition::execution::MAX_REHEARSAL_BYTES;
use state_machine::partition::operations::MAX_OPERATION_READ_BYTES;
use state_machine::partition::read_set::ReadSet;

/// The threads of one request. The pool limits those of all requests together.
const MAX_THREADS: usize = 50;
/// The memory of a thread without its value: the stack, the blocks of one read, and the tree nodes of a command.
/// The pool of a default pod has room for fewer reads than there are threads, so they wait only for their user's turn.
const THREAD_BYTES: usize = (224 << 10) + MAX_REHEARSAL_BYTES;
/// A thread reserves at most this. Otherwise one large value would limit its table to one read at a time for good.
/// Keys whose values are known to be larger are not prefetched.
pub const MAX_THREAD_BYTES: usize = 2 << 20;

/// Reads that would wait for the disk.
pub struct Prefetch {
    job: Arc<Job>,
    /// The memory of a thread with the largest value of the partition.
    thread_bytes: usize,
}

struct Job {
    engine: Arc<dyn StateEngine>,
    reads: ReadSet,
    /// The position of the first read that no thread has taken.
    next: AtomicUsize,
    read_bytes: AtomicUsize,
}

impl Prefetch {
    /// None: the disk is fast, or the keys are cached. `progress` is that of their partition.
    pub fn plan(
        engine: &Arc<dyn StateEngine>,
        progress: impl FnOnce() -> Progress,
        reads: impl FnOnce() -> Option<ReadSet>,
    ) -> Option<Self> {
        let mut reads = engine.has_slow_reads().then(reads)??;
        reads.retain_cold(&**engine);
        if reads.is_empty() {
            return None;
        }
        // A value is in its block, and in the copy that a read returns.
        let thread_bytes = THREAD_BYTES + 2 * progress().largest_value_bytes as usize;
        let [next, read_bytes] = Default::default();
        Some(Self {
            job: Arc::new(Job { engine: Arc::clone(engine), reads, next, read_bytes }),
            thread_bytes,
        })
    }

    /// Returns when all reads are complete. Each thread starts when it has its memory. If this future is dropped,
    /// the threads end after their current read.
    pub async fn run(self, pool: &Arc<Pool>, holder: Holder) {
        let reservations = self.threads(pool).map(|bytes| pool.reserve(holder, bytes));
        self.run_with(reservations.collect::<FuturesUnordered<_>>()).await;
    }

    /// The same with only the memory that is free now. It may read nothing.
    pub async fn run_with_free_memory(self, pool: &Arc<Pool>, holder: Holder) {
        let reservations = self.threads(pool).map_while(|bytes| pool.try_reserve(holder, bytes).ok());
        self.run_with(stream::iter(reservations)).await;
    }

    /// The reservation of each thread. Together they fit into the pool even if all values are large.
    fn threads(&self, pool: &Pool) -> RepeatN<usize> {
        let count = (pool.max_share() / self.thread_bytes).clamp(1, MAX_THREADS).min(self.job.reads.len());
        repeat_n(self.thread_bytes.min(MAX_THREAD_BYTES), count)
    }

    async fn run_with(&self, mut reservations: impl Stream<Item = Reservation> + Unpin) {
        let mut running = FuturesUnordered::new();
        // The first thread that ends has found no read left.
        loop {
            tokio::select! {
                biased;
                Some(()) = running.next() => break,
                Some(memory) = reservations.next() => {
                    let job = Arc::clone(&self.job);
                    running.push(threads::disk_read(move || {
                        job.work();
                        drop(memory);
                    }));
                }
                else => break,
            }
        }
        drop(reservations);
        running.collect::<()>().await;
    }
}

impl Drop for Prefetch {
    fn drop(&mut self) {
        self.job.next.store(self.job.reads.len(), Ordering::Relaxed);
    }
}

impl Job {
    /// No request returns more than the limit, and further values would evict the first ones.
    fn work(&self) {
        while self.read_bytes.load(Ordering::Relaxed) <= MAX_OPERATION_READ_BYTES
            && let position = self.next.fetch_add(1, Ordering::Relaxed)
            && position < self.reads.len()
        {
            self.read_bytes.fetch_add(self.reads.prefetch(position, &*self.engine), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests;
