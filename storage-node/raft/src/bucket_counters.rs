//! Counts the operations on each bucket of a replica. The metadata leader places partitions by them.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use internal::{BucketOperations, CommandLine};
use placement::Bucket;
use proto::OperationKind;
use redis_commands::spec::Access;
use state_machine::partition::descriptor::Descriptor;
use state_machine::partition::execution;

/// An operation counts once more for each this many bytes.
const BYTES_PER_OPERATION: usize = 4 << 10;

/// The operations since the last report.
#[derive(Debug, Default)]
pub struct BucketCounters {
    /// One for each bucket of the table, because splits and merges change those of the partition. A replica
    /// without operations has none.
    buckets: OnceLock<Box<[Counter]>>,
    is_used: AtomicBool,
}

#[derive(Debug, Default)]
struct Counter {
    reads: AtomicU32,
    writes: AtomicU32,
}

impl BucketCounters {
    /// Counts an operation that has written or read this many bytes.
    pub(crate) fn count(&self, owned: &Descriptor, kind: &OperationKind, bytes: usize) {
        if let OperationKind::Batch(batch) = kind {
            let each = bytes / batch.operations.len().max(1);
            let inner = batch.operations.iter().filter_map(|operation| operation.operation.as_ref());
            return inner.for_each(|inner| self.count(owned, inner, each));
        }
        if let Some(key) = kind.first_key() {
            self.count_key(owned, key, kind.is_write(), bytes);
        }
    }

    /// Counts Redis commands that have written or read this many bytes.
    pub fn count_commands(&self, owned: &Descriptor, lines: &[CommandLine], bytes: usize) {
        for CommandLine { words } in lines {
            let Some(command) = execution::find(words) else { continue };
            let key = command.keys.of(words).next().map_or(&[][..], |key| &key[..]);
            self.count_key(owned, key, command.access != Access::Read, bytes / lines.len());
        }
    }

    fn count_key(&self, owned: &Descriptor, key: &[u8], is_write: bool, bytes: usize) {
        if let Some(counter) = self.counter(owned, owned.bucket_count.bucket_of_key(key)) {
            let counter = if is_write { &counter.writes } else { &counter.reads };
            counter.fetch_add((1 + bytes / BYTES_PER_OPERATION) as u32, Ordering::Relaxed);
        }
    }

    /// Counts a page of a scan or query as one read in each of its buckets.
    pub fn count_page(&self, read: &Descriptor) {
        for counter in read.buckets.iter().filter_map(|bucket| self.counter(read, bucket)) {
            counter.reads.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the counts, and starts again. None: there were no operations.
    pub fn take(&self, owned: &Descriptor) -> Option<BucketOperations> {
        let counters = self.buckets.get().filter(|_| self.is_used.swap(false, Ordering::Relaxed))?;
        let take = |of: fn(&Counter) -> &AtomicU32| {
            let all: Vec<u32> =
                counters.iter().map(|counter| of(counter).swap(0, Ordering::Relaxed)).collect();
            all.into_iter().skip(owned.buckets.first.0.into()).take(owned.buckets.count().into()).collect()
        };
        Some(BucketOperations {
            table: owned.table.0,
            first_bucket: owned.buckets.first.0.into(),
            reads: take(|counter| &counter.reads),
            writes: take(|counter| &counter.writes),
        })
    }

    fn counter(&self, owned: &Descriptor, bucket: Bucket) -> Option<&Counter> {
        // A store would take the cache line from the other cores.
        if !self.is_used.load(Ordering::Relaxed) {
            self.is_used.store(true, Ordering::Relaxed);
        }
        let new = || (0..owned.bucket_count.get()).map(|_| Counter::default()).collect();
        self.buckets.get_or_init(new).get(usize::from(bucket.0))
    }
}

#[cfg(test)]
mod tests {
    use placement::{BucketCount, BucketRange, TableId};
    use proto::v1::{BatchRequest, GetRequest, PutRequest};

    use super::*;

    #[test]
    fn operations_are_counted_by_bucket_and_size_until_they_are_taken() {
        let owned = Descriptor::new(
            TableId(3),
            BucketCount::new(4).unwrap(),
            BucketRange { first: Bucket(1), last: Bucket(2) },
        );
        // The keys are in the buckets 1 and 2.
        let get = GetRequest { key: "bar".into(), ..GetRequest::default() };
        let put = PutRequest { key: "foo".into(), ..PutRequest::default() };
        let batch =
            BatchRequest { operations: vec![get.into(), put.clone().into()], ..BatchRequest::default() };
        let counters = BucketCounters::default();
        counters.count(&owned, &OperationKind::Batch(batch), 100);
        counters.count(&owned, &OperationKind::Put(put), 3 * BYTES_PER_OPERATION);
        counters.count_page(&owned);
        let counted = BucketOperations { table: 3, first_bucket: 1, reads: vec![2, 1], writes: vec![0, 5] };
        assert_eq!([counters.take(&owned), counters.take(&owned)], [Some(counted), None]);
    }
}
