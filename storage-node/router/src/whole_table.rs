//! Operations on a whole table that are not ordered scans: counting, clearing, and iterating bucket
//! by bucket.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use internal::{ClearRequest, ScanPage, ScanPageRequest};
use placement::{Bucket, BucketRange, PartitionId, Table, after_prefix};
use proto::v1::{Failure, KeyCount, Reason};
use proto::{Right, failure};
use runtime::admission::Permit;
use runtime::seams::random;
use runtime::security::access::Action;
use state_machine::partition::ItemOrder;

use super::context::Context;
use super::operations::{Router, deadline_exceeded};
use super::page_requests::{MAX_CONCURRENT_PARTITIONS, PageError};
use super::read_snapshots::{self, SnapshotGuard, SnapshotHandle};
use super::scan;
use super::table_lookup::AdmittedRead;

/// One request counts at most this many keys and bytes. A quick count estimates the rest of its partition.
const MAX_COUNTED_KEYS: u64 = 100_000;
const MAX_COUNTED_BYTES: u64 = 256 << 20;
/// A network disk reads this much in a tenth of a second.
const MAX_SAMPLE_BYTES: u64 = 16 << 20;

/// How the items of a partition are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Counting {
    /// All of them, in one read snapshot.
    Exact,
    /// A large partition is estimated from samples.
    Estimate { stale: bool },
}

/// The items of a table or partition.
#[derive(Debug, Clone, Copy, Default)]
pub struct ItemCount {
    pub keys: u64,
    /// Those with a deadline, and the sum of their deadlines in milliseconds since 1970.
    pub expiring: u64,
    pub deadline_sum_ms: f64,
    is_estimate: bool,
}

impl ItemCount {
    fn of(page: &ScanPage) -> Self {
        Self {
            keys: page.count,
            expiring: page.expiring_count,
            deadline_sum_ms: page.deadline_sum_ms,
            is_estimate: false,
        }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            keys: self.keys + other.keys,
            expiring: self.expiring + other.expiring,
            deadline_sum_ms: self.deadline_sum_ms + other.deadline_sum_ms,
            is_estimate: self.is_estimate || other.is_estimate,
        }
    }
}

impl Router {
    /// Counts the items of a table, or only those in partitions that this node leads.
    pub async fn count(
        self: &Arc<Self>,
        context: &Context,
        table: &str,
        only_led_here: bool,
        counting: Counting,
    ) -> Result<ItemCount, Failure> {
        let AdmittedRead { permit, .. } = self.admit_read(context, table, &[]).await?;
        self.count_partitions(context, &permit, table, only_led_here, counting).await
    }

    /// Counts the items of a table, and estimates those of large partitions. All users may read this
    /// number, as the size of the table.
    pub async fn count_quickly(
        self: &Arc<Self>,
        context: &Context,
        table: &str,
    ) -> Result<KeyCount, Failure> {
        let permit = self.admit_without_quota(context, Action::Inspect)?;
        let count =
            self.count_partitions(context, &permit, table, false, Counting::Estimate { stale: true }).await?;
        Ok(KeyCount { keys: count.keys, is_estimate: count.is_estimate })
    }

    async fn count_partitions(
        self: &Arc<Self>,
        context: &Context,
        permit: &Permit,
        table: &str,
        only_led_here: bool,
        counting: Counting,
    ) -> Result<ItemCount, Failure> {
        loop {
            let id = self.find_table_or_refresh(context, table).await?.id;
            let map = self.map();
            let all = map.map().partitions_of(id);
            let owned = all.iter().map(|partition| (partition.id, partition.buckets));
            let partitions: Vec<_> = owned
                .filter(|(id, _)| !only_led_here || self.leader_of(*id) == Some(self.parts.node))
                .collect();
            let ttl_ms =
                if counting == Counting::Exact { read_snapshots::request_ttl_ms(context) } else { 0 };
            let snapshot = &SnapshotHandle::of(None, ttl_ms);
            let _guard = SnapshotGuard { router: self, context, table: id, id: snapshot.id.clone() };
            let pending = stream::iter(partitions.into_iter().map(|(partition, buckets)| {
                let router = Arc::clone(self);
                let context = context.clone();
                async move {
                    match counting {
                        Counting::Estimate { stale } => {
                            router.estimate_partition(&context, permit, partition, buckets, stale).await
                        }
                        Counting::Exact => {
                            router.count_partition(&context, permit, partition, buckets, snapshot).await
                        }
                    }
                }
            }));
            let all: Result<Vec<ItemCount>, PageError> =
                pending.buffer_unordered(MAX_CONCURRENT_PARTITIONS).try_collect().await;
            match all {
                Ok(counts) => return Ok(counts.into_iter().fold(ItemCount::default(), ItemCount::plus)),
                Err(PageError::Failed(failure)) if read_snapshots::is_lost(&failure) => {
                    pause(context).await?;
                }
                Err(PageError::Failed(failure)) => return Err(failure),
                Err(PageError::MapChanged | PageError::SnapshotEndsAt(_)) => pause(context).await?,
            }
        }
    }

    /// Counts a partition up to the limits, and estimates the rest. A `stale` read needs no leader, and does
    /// not wake a group that hibernates.
    async fn estimate_partition(
        self: &Arc<Self>,
        context: &Context,
        permit: &Permit,
        partition: PartitionId,
        buckets: BucketRange,
        stale: bool,
    ) -> Result<ItemCount, PageError> {
        let request = ScanPageRequest {
            count_only: true,
            stale,
            limit: MAX_COUNTED_KEYS,
            max_bytes: MAX_SAMPLE_BYTES,
            ..scan::request_for(partition, buckets)
        };
        let page = self.fetch_page(context, permit, request).await?;
        Ok(ItemCount { is_estimate: page.more, ..ItemCount::of(&page) })
    }

    /// Counts a partition in steps, so that counting stops soon after the caller has given up.
    async fn count_partition(
        self: &Arc<Self>,
        context: &Context,
        permit: &Permit,
        partition: PartitionId,
        buckets: BucketRange,
        snapshot: &SnapshotHandle,
    ) -> Result<ItemCount, PageError> {
        let mut count = ItemCount::default();
        let mut start = Bytes::new();
        loop {
            if context.remaining().is_zero() {
                return Err(PageError::Failed(deadline_exceeded()));
            }
            let request = ScanPageRequest {
                count_only: true,
                snapshot: snapshot.reference(!start.is_empty()),
                start,
                limit: MAX_COUNTED_KEYS,
                max_bytes: MAX_COUNTED_BYTES,
                ..scan::request_for(partition, buckets)
            };
            let page = self.fetch_page(context, permit, request).await?;
            count = count.plus(ItemCount::of(&page));
            if !page.more {
                return Ok(count);
            }
            start = page.last_examined_key;
        }
    }

    /// The only partition of a table. None: it has several.
    pub fn only_partition(&self, table: &Table) -> Option<PartitionId> {
        let map = self.map();
        map.owner_of(table.id, Bucket(0))
            .filter(|first| first.buckets.count() == table.buckets.get())
            .map(|only| only.id)
    }

    /// Whether keys of a table are stored in a single order, or soon will be. Reading one bucket then costs as much
    /// as all.
    pub fn has_single_order(&self, table: &Table) -> bool {
        let replica =
            self.only_partition(table).and_then(|only| self.parts.groups.get(only)?.applied().descriptor());
        replica.is_some_and(|owned| !owned.layout.is(ItemOrder::ByBucket))
            || self.map().item_order(table.id) == Some(ItemOrder::Single)
    }

    /// The next keys with a prefix in one bucket, in key order. Without a bucket, these are the keys of a table with
    /// one partition. One admitted read may have several buckets.
    pub async fn keys_of_bucket(
        self: &Arc<Self>,
        context: &Context,
        AdmittedRead { table, prefix, permit }: &AdmittedRead<'_>,
        bucket: Option<Bucket>,
        from: FromKey,
        limit: u64,
    ) -> Result<ScanPage, Failure> {
        let all = BucketRange { first: Bucket(0), last: Bucket(table.buckets.get() - 1) };
        let buckets = bucket.map_or(all, |bucket| BucketRange { first: bucket, last: bucket });
        let (start, after_hash) = match from {
            FromKey::At(key) => (key, None),
            FromKey::AfterHash(hash) => (Bytes::new(), Some(hash)),
        };
        loop {
            let id = self.find_table(table.name.as_str())?.id;
            let map = self.map();
            let Some(partition) = map.owner_of(id, buckets.first) else {
                pause(context).await?;
                continue;
            };
            if partition.buckets.last < buckets.last {
                return Err(map_changed());
            }
            let mut request = ScanPageRequest {
                start: start.clone().max(Bytes::copy_from_slice(prefix)),
                end: after_prefix(prefix),
                after_hash,
                keys_only: true,
                limit,
                max_bytes: self.limits().page_bytes,
                ..scan::request_for(partition.id, buckets)
            };
            self.last_keys.resolve(id, &mut request);
            match self.fetch_page(context, permit, request.clone()).await {
                Ok(page) => {
                    self.last_keys.record(id, &request, &page);
                    return Ok(page);
                }
                Err(PageError::Failed(failure)) => return Err(failure),
                Err(PageError::MapChanged | PageError::SnapshotEndsAt(_)) => pause(context).await?,
            }
        }
    }

    /// Removes all items of a table, partition by partition.
    pub async fn clear(self: &Arc<Self>, context: &Context, table: &str) -> Result<(), Failure> {
        self.parts.access.wait_for_rights_of(&context.caller, context.deadline).await?;
        self.admit_without_quota(context, Action::Keys { table, prefix: &[], right: Right::Write })?;
        // A rate limit must not stop it halfway.
        let context = &Context { counted_operations: 1, ..context.clone() };
        let id = self.find_table_or_refresh(context, table).await?.id;
        let runs: Vec<_> =
            self.map().map().partitions_of(id).iter().map(|partition| partition.buckets).collect();
        let clears = runs.into_iter().map(|buckets| self.clear_buckets(context, table, buckets));
        let cleared: Vec<_> =
            stream::iter(clears).buffer_unordered(MAX_CONCURRENT_PARTITIONS).collect().await;
        let some_cleared = cleared.iter().any(Result::is_ok);
        match cleared.into_iter().filter_map(Result::err).max_by_key(Failure::is_unknown) {
            None => Ok(()),
            Some(failure) if some_cleared && !failure.is_unknown() => Err(failure::partly_cleared(table)),
            Some(failure) => Err(failure),
        }
    }

    /// Clears each of some buckets once. A request belongs to its first bucket as other writes belong to their
    /// key, so a retry gets the stored response also after a split or merge.
    async fn clear_buckets(
        self: &Arc<Self>,
        context: &Context,
        table: &str,
        buckets: BucketRange,
    ) -> Result<(), Failure> {
        let mut first_bucket = u32::from(buckets.first.0);
        let last_bucket = u32::from(buckets.last.0);
        while first_bucket <= last_bucket {
            let clear = ClearRequest { table: table.to_owned(), first_bucket, last_bucket };
            match self.run(context, clear).await {
                Ok(cleared) => first_bucket = cleared.last_bucket + 1,
                Err(failure) if first_bucket == u32::from(buckets.first.0) => return Err(failure),
                Err(_) => return Err(failure::partly_cleared(table)),
            }
        }
        Ok(())
    }
}

/// The start position in a bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FromKey {
    /// At this key or the next one.
    At(Bytes),
    /// After the first key with this [hash](state_machine::partition::read::key_hash). 0: at the first key.
    AfterHash(u64),
}

impl FromKey {
    pub const FIRST: Self = Self::At(Bytes::new());

    pub fn after(key: &[u8]) -> Self {
        Self::At(scan::next_key(key))
    }
}

/// Waits before a read begins again.
pub(super) async fn pause(context: &Context) -> Result<(), Failure> {
    if context.remaining().is_zero() {
        return Err(map_changed());
    }
    tokio::time::sleep(Duration::from_millis(random::between(5, 20))).await;
    Ok(())
}

fn map_changed() -> Failure {
    Failure::new(Reason::Interrupted, "the partition map changed during the operation: retry it")
}
