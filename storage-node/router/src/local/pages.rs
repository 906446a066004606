//! Reads one partition's part of a page from a replica of this node.

use std::sync::Arc;

use placement::{Bucket, BucketRange};
use raft::Group;
use runtime::admission::Permit;
use runtime::memory::Purpose;
use runtime::seams::threads;
use state_machine::partition::descriptor::Descriptor;
use state_machine::partition::read::Clocks;
use tokio::time::Instant;

use super::LocalError;
use crate::Router;
use crate::operations::deadline_exceeded;
use crate::page_requests::PageScope;
use crate::read_snapshots::{self, SnapshotSource};

/// In the metrics of the partition, a page counts as this number of single reads. This is only an estimate: the
/// cost of a page depends on its items.
const READS_PER_PAGE: usize = 20;

/// A page with up to this number of items is first tried without another thread, whose wake-up costs as much.
const MAX_INLINE_ITEMS: u64 = 128;

/// The memory of a page that ends with a value of the largest default size.
const LARGE_PAGE_BYTES: usize = 10 << 20;
/// The same on a node that has met no large value.
const SMALL_PAGE_BYTES: usize = 4 << 20;

/// Reads a page. A page of the current state waits for the read barrier. The partition must own the
/// requested buckets from before the read until after it.
pub(crate) async fn read_page<P: Send + 'static>(
    router: &Router,
    group: &Arc<Group>,
    permit: &Permit,
    scope: PageScope,
    deadline: Instant,
    read: impl Fn(&SnapshotSource<'_>) -> Result<P, LocalError> + Send + 'static,
) -> Result<P, LocalError> {
    let owned = group.applied().descriptor().ok_or(LocalError::WrongEpoch)?;
    let buckets = requested_buckets(scope.buckets, &owned).ok_or(LocalError::WrongEpoch)?;
    let wanted = Descriptor { buckets, ..owned };
    let held = read_snapshots::is_held_already(scope.snapshot.as_ref());
    if scope.stale && !held {
        super::check_readable(group).map_err(LocalError::of_read)?;
    }
    let clocks = barrier(group, scope.stale || held, deadline).await?;
    let reader = Arc::clone(group);
    let snapshots = Arc::clone(&router.read_snapshots);
    let is_small = !scope.count_only
        && !scope.selects
        && scope.snapshot.is_none()
        && (1..=MAX_INLINE_ITEMS).contains(&scope.limit);
    let user = permit.user();
    let read = move |may_block| {
        let group = &*reader;
        let reference = scope.snapshot.as_ref();
        read(&SnapshotSource {
            group,
            user,
            snapshots: &snapshots,
            reference,
            owned,
            wanted,
            clocks,
            may_block,
        })
    };
    // After an error, the second attempt meets it again if it is not caused by the limits of the first.
    let page = if let Some(Ok(page)) = is_small.then(|| read(false)) {
        Ok(page)
    } else {
        let purpose =
            if scope.count_only { Purpose::Counts(owned.table) } else { Purpose::Scans(owned.table) };
        let bytes = if group.engine().has_large_values() {
            scope.value_copies * LARGE_PAGE_BYTES
        } else {
            SMALL_PAGE_BYTES
        };
        let memory = group.load.pools.reads.reserve(user.holder(purpose), bytes);
        let memory = tokio::time::timeout_at(deadline, memory).await;
        let memory = memory.map_err(|_| LocalError::Failed(deadline_exceeded()))?;
        // The reservation lasts until the page has left the thread, also if the request is cancelled.
        threads::blocking(move || (read(true), memory)).await.0
    };
    let page = page.map_err(|error| error.or_other_replica(group))?;
    group.count_reads(READS_PER_PAGE);
    group.operations.count_page(&wanted);
    if held || still_owns(group, buckets) { Ok(page) } else { Err(LocalError::WrongEpoch) }
}

/// The buckets to read. None: the partition does not own all of them.
fn requested_buckets(asked: (Option<u32>, Option<u32>), owned: &Descriptor) -> Option<BucketRange> {
    let bucket = |number: u32| u16::try_from(number).ok().map(Bucket);
    let asked = match asked {
        (Some(first), Some(last)) => BucketRange { first: bucket(first)?, last: bucket(last)? },
        _ => owned.buckets,
    };
    owned.covers(asked).then_some(asked)
}

/// Whether the partition still owns the buckets that were read. Ownership is never published before
/// the applied revision. So if the buckets are still owned, they were also owned at the revision of
/// the read.
fn still_owns(group: &Group, buckets: BucketRange) -> bool {
    group.applied().descriptor().is_some_and(|owned| owned.covers(buckets))
}

/// Waits until reads are linearizable, and returns the clocks to read with.
async fn barrier(group: &Arc<Group>, stale: bool, deadline: Instant) -> Result<Clocks, LocalError> {
    if stale {
        return Ok(Clocks {
            partition_ms: group.applied().progress().clock_ms,
            leader_ms: group.leader_clock_ms(),
        });
    }
    let barrier = async {
        let now_ms = group.leader_clock_ms();
        // An item that has expired by the leader's clock must expire by the partition's clock
        // before a read may skip it. The entry that advances the partition's clock also serves as
        // the barrier.
        if group.has_expired_items(now_ms) {
            group.advance_clock().await?;
        } else {
            group.read_barrier().await?;
        }
        let due_ms = group.applied().progress().clock_ms;
        Ok(Clocks { partition_ms: due_ms, leader_ms: now_ms.max(due_ms) })
    };
    match tokio::time::timeout_at(deadline, barrier).await {
        Ok(passed) => passed.map_err(LocalError::of_read),
        Err(_) => Err(LocalError::Failed(deadline_exceeded())),
    }
}
