//! Partitions in a pinned state.

use std::sync::Arc;

use bytes::Bytes;
use internal::BucketRun;
use placement::{Bucket, BucketRange, PartitionId, TableId};
use raft::Group;
use raft::groups::descriptor_in;
use state_machine::engine::{PinnedState, StateResult};
use state_machine::keys;
use state_machine::partition::layout::SHARED_BUCKET;
use state_machine::partition::{Descriptor, ItemOrder, Progress};

/// Buckets of a partition in a pinned state.
#[derive(Debug, Clone)]
pub(super) struct PinnedPartition {
    pub group: PartitionId,
    pub table: TableId,
    pub buckets: BucketRange,
    /// The whole partition.
    pub owned: Descriptor,
    pub revision: u64,
    /// The clock of the last entry. It also shows changes without a new revision: reads can renew
    /// deadlines, and after a recovery, revisions are used again.
    pub changed_ms: u64,
    /// The leader's clock. That of the log stands still while there are no writes, so items would
    /// live longer after a restore.
    pub clock_ms: u64,
    pub moment: Bytes,
    /// Whether writes were held at the moment. Otherwise, an entry with an earlier time can be applied
    /// later.
    pub writes_held: bool,
    pub state: Arc<dyn PinnedState>,
}

impl PinnedPartition {
    /// Finds a partition in a state that was just pinned. `owned` is from before. None if the
    /// partition is frozen: the one that absorbs it may already have newer data.
    pub(crate) fn read(
        group: &Group,
        owned: Option<Descriptor>,
        state: &Arc<dyn PinnedState>,
        moment: &Bytes,
    ) -> StateResult<Option<Self>> {
        let progress = Progress::read(&**state, group.group)?;
        // Without a record, the partition has never changed.
        let owned = descriptor_in(group.group, &**state)?.or(owned);
        Ok(owned.filter(|owned| owned.frozen_for.is_none()).map(|owned| Self {
            group: group.group,
            table: owned.table,
            buckets: owned.buckets,
            owned,
            revision: progress.counter,
            changed_ms: progress.clock_ms,
            clock_ms: group.leader_clock_ms(),
            moment: moment.clone(),
            writes_held: false,
            state: Arc::clone(state),
        }))
    }

    /// The buckets, for a response.
    pub(crate) fn run(&self) -> BucketRun {
        bucket_run(self.table, self.buckets)
    }

    /// The buckets and their layout.
    pub(crate) fn part(&self) -> Descriptor {
        Descriptor { buckets: self.buckets, ..self.owned }
    }

    /// The approximate size of the items and tree nodes of a bucket.
    pub(crate) fn approximate_bytes(&self, bucket: Bucket) -> u64 {
        let item_bytes = |bucket| self.state.approximate_bytes(&[keys::items_of(self.table, bucket)]);
        let mean_bytes = || item_bytes(SHARED_BUCKET) / u64::from(self.owned.bucket_count.get());
        let items = match (self.owned.layout.is(ItemOrder::ByBucket), bucket) {
            (true, _) => item_bytes(bucket),
            (false, SHARED_BUCKET) => mean_bytes(),
            (false, _) => mean_bytes() + item_bytes(bucket),
        };
        items + self.state.approximate_bytes(&[keys::tree_nodes_of(self.table, bucket)])
    }
}

/// Buckets as they are in messages.
pub(super) fn bucket_run(table: TableId, buckets: BucketRange) -> BucketRun {
    BucketRun { table: table.0, first_bucket: buckets.first.0.into(), last_bucket: buckets.last.0.into() }
}
