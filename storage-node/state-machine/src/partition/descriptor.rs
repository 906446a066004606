//! What a partition owns, as replicated in its own Raft group.

use bytes::Bytes;
use placement::{Bucket, BucketCount, BucketRange, Epoch, PartitionId, TableId};
use prost::Message;

use super::layout::{ItemLayout, ItemOrder, SHARED_BUCKET};
use crate::engine::StateEngine;
use crate::keys;

/// The table, the buckets and the epoch of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Descriptor {
    /// The partition's table.
    pub table: TableId,
    /// How many buckets the table has.
    pub bucket_count: BucketCount,
    /// The buckets that the partition owns.
    pub buckets: BucketRange,
    /// Raised by each split, merge, freeze and thaw.
    pub epoch: Epoch,
    /// The log index of the last split, merge or thaw; 0: none. New replicas do not apply entries
    /// from before it: they start from a later snapshot.
    pub reshaped_at: u64,
    /// The partition that will absorb this one. While it is set, this partition is frozen: it
    /// rejects reads and writes.
    pub frozen_for: Option<PartitionId>,
    /// New versions are greater than this one. A recovery raises it.
    pub version_floor: u64,
    pub layout: ItemLayout,
}

impl Descriptor {
    /// A partition with the default layout that was never split, merged or recovered.
    pub fn new(table: TableId, bucket_count: BucketCount, buckets: BucketRange) -> Self {
        Self {
            table,
            bucket_count,
            buckets,
            epoch: Epoch(1),
            reshaped_at: 0,
            frozen_for: None,
            version_floor: 0,
            layout: ItemLayout::default(),
        }
    }

    /// Encodes it for the state database and for a replica's bootstrap record.
    pub fn encode(&self) -> Bytes {
        self.to_message().encode_to_vec().into()
    }

    /// Converts it to its protobuf message.
    pub fn to_message(&self) -> internal::Descriptor {
        internal::Descriptor {
            table: self.table.0,
            bucket_count: self.bucket_count.get().into(),
            first_bucket: self.buckets.first.0.into(),
            last_bucket: self.buckets.last.0.into(),
            epoch: self.epoch.0,
            reshaped_at: self.reshaped_at,
            frozen_for: self.frozen_for.map_or(0, |into| into.0),
            version_floor: self.version_floor,
            layout: self.layout.0,
        }
    }

    /// Decodes the result of [`Descriptor::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let wire = internal::Descriptor::decode(bytes).map_err(|error| error.to_string())?;
        let bucket_count = BucketCount::new(wire.bucket_count).map_err(|error| error.to_string())?;
        let bucket = |number: u32| match u16::try_from(number) {
            Ok(number) if number < bucket_count.get() => Ok(Bucket(number)),
            _ => {
                Err(format!("bucket {number} is out of range: the table has {} buckets", bucket_count.get()))
            }
        };
        let buckets = BucketRange { first: bucket(wire.first_bucket)?, last: bucket(wire.last_bucket)? };
        Ok(Self {
            table: TableId(wire.table),
            bucket_count,
            buckets,
            epoch: Epoch(wire.epoch),
            reshaped_at: wire.reshaped_at,
            frozen_for: Some(PartitionId(wire.frozen_for)).filter(|into| into.0 != 0),
            version_floor: wire.version_floor,
            layout: ItemLayout(wire.layout),
        })
    }

    /// Whether the partition owns a whole bucket range and is not frozen.
    pub fn covers(&self, range: BucketRange) -> bool {
        self.frozen_for.is_none() && self.buckets.contains(range.first) && self.buckets.contains(range.last)
    }

    /// Whether two partitions own the same bucket of the same table.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.table == other.table
            && self.buckets.first <= other.buckets.last
            && other.buckets.first <= self.buckets.last
    }

    /// Whether it is the only partition of its table.
    pub fn has_all_buckets(&self) -> bool {
        self.buckets.count() == self.bucket_count.get()
    }

    /// The database key under which an item of this bucket is written.
    pub(crate) fn item_record(&self, bucket: Bucket, key: &[u8]) -> Bytes {
        keys::item(self.table, self.layout.place_of(bucket), key)
    }

    /// The size of the value of a key, if the engine knows that it is large.
    pub fn large_value_bytes(&self, key: &[u8], engine: &dyn StateEngine) -> Option<usize> {
        let bucket = engine.has_large_values().then(|| self.bucket_of(key))??;
        engine.large_value_bytes(&self.item_record(bucket, key))
    }

    /// The buckets in which the items are stored. For a part of a partition, see [`Self::includes`].
    pub fn item_places(&self) -> BucketRange {
        if self.layout.is(ItemOrder::ByBucket) {
            return self.buckets;
        }
        let last = if self.layout.is_moving() { self.buckets.last } else { SHARED_BUCKET };
        BucketRange { first: SHARED_BUCKET, last }
    }

    /// Whether a key that is stored in [`Self::item_places`] belongs to these buckets.
    pub fn includes(&self, key: &[u8]) -> bool {
        self.layout.is(ItemOrder::ByBucket)
            || self.has_all_buckets()
            || self.buckets.contains(self.bucket_count.bucket_of_key(key))
    }

    /// The bucket of a key, if the partition owns it and is not frozen.
    pub fn bucket_of(&self, key: &[u8]) -> Option<Bucket> {
        let bucket = self.bucket_count.bucket_of_key(key);
        (self.frozen_for.is_none() && self.buckets.contains(bucket)).then_some(bucket)
    }
}
