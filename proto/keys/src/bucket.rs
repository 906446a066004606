//! Buckets: the fixed units that a table is divided into. A partition owns a range of them.

use std::fmt;

use crate::slot::Slot;

/// A bucket of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Bucket(pub u16);

/// The number of buckets of a table: a power of two from 1 to 1024. It never changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BucketCount(u16);

/// The error for an invalid number of buckets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0} is not a valid number of buckets: use a power of two from 1 to {max}", max = BucketCount::MAX)]
pub struct BadBucketCount(u32);

impl BucketCount {
    /// The maximum number of buckets, and so of partitions, in a table.
    pub const MAX: u32 = 1024;
    /// The default number of buckets.
    pub const DEFAULT: Self = Self(64);

    /// Validates a number of buckets.
    pub fn new(count: u32) -> Result<Self, BadBucketCount> {
        if count.is_power_of_two() && count <= Self::MAX {
            Ok(Self(count as u16))
        } else {
            Err(BadBucketCount(count))
        }
    }

    /// The number of buckets.
    pub fn get(self) -> u16 {
        self.0
    }

    /// The bucket of a slot: the top bits of the slot's number.
    pub fn bucket_of(self, slot: Slot) -> Bucket {
        Bucket(slot.number() / (Slot::COUNT / self.0))
    }

    pub fn slots_of(self, bucket: Bucket) -> std::ops::RangeInclusive<u16> {
        let each = Slot::COUNT / self.0;
        let first = bucket.0 * each;
        first..=first + (each - 1)
    }

    pub fn bucket_of_key(self, key: &[u8]) -> Bucket {
        self.bucket_of(Slot::of_key(key))
    }

    /// Splits all buckets into ranges whose lengths differ by at most one. If there are fewer
    /// buckets than `partitions`, returns one range per bucket.
    pub fn split(self, partitions: u16) -> Vec<BucketRange> {
        let ranges = u32::from(partitions.clamp(1, self.0));
        let start = |range: u32| (range * u32::from(self.0) / ranges) as u16;
        (0..ranges)
            .map(|range| BucketRange { first: Bucket(start(range)), last: Bucket(start(range + 1) - 1) })
            .collect()
    }
}

/// A range of buckets, including both ends. It is never empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BucketRange {
    pub first: Bucket,
    pub last: Bucket,
}

impl BucketRange {
    pub fn contains(self, bucket: Bucket) -> bool {
        self.first <= bucket && bucket <= self.last
    }

    /// The number of buckets.
    pub fn count(self) -> u16 {
        self.last.0 - self.first.0 + 1
    }

    /// The number of buckets in both ranges.
    pub fn overlap(self, other: Self) -> u16 {
        (self.last.min(other.last).0 + 1).saturating_sub(self.first.max(other.first).0)
    }

    /// The buckets of the range, in order.
    pub fn iter(self) -> impl DoubleEndedIterator<Item = Bucket> {
        (self.first.0..=self.last.0).map(Bucket)
    }
}

impl fmt::Display for BucketRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.first.0, self.last.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_covers_every_bucket_once() {
        for (buckets, partitions) in [(64, 8), (64, 3), (1, 1), (1024, 1000), (4, 9)] {
            let count = BucketCount::new(buckets).unwrap();
            let ranges = count.split(partitions);
            assert_eq!(ranges.len(), usize::from(partitions.min(count.get())));
            let all: Vec<u16> = ranges.iter().flat_map(|range| range.iter()).map(|bucket| bucket.0).collect();
            assert_eq!(all, (0..count.get()).collect::<Vec<_>>());
        }
    }

    #[test]
    fn the_bucket_is_the_top_bits_of_the_slot() {
        let count = BucketCount::DEFAULT;
        assert_eq!(count.bucket_of_key(b"foo"), Bucket(12182 / 256));
        assert_eq!(BucketCount::new(1).unwrap().bucket_of_key(b"foo"), Bucket(0));
        assert!(
            BucketCount::new(48).is_err() && BucketCount::new(2048).is_err() && BucketCount::new(0).is_err()
        );
    }
}
