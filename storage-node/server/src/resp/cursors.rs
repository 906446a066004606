//! Cursors of SCAN.
//!
//! A cursor is an integer, so it cannot contain a key. It contains the bucket and a hash of the last returned key.
//! A table that is stored in a single order is read as a whole, and its cursors name no bucket.

use placement::{Bucket, BucketCount};
use state_machine::partition::read::KEY_HASH_BITS;

/// Takes the place of the bucket.
const WHOLE_TABLE: u16 = BucketCount::MAX as u16;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    /// None: all buckets are read together.
    pub bucket: Option<Bucket>,
    /// 0: the first key is next.
    pub after_hash: u64,
}

impl Cursor {
    /// None: the number is invalid.
    pub(crate) fn decode(number: u64) -> Option<Self> {
        if number == 0 {
            return Some(Self::default());
        }
        let bucket = u16::try_from((number >> KEY_HASH_BITS).checked_sub(1)?).ok()?;
        let after_hash = number & ((1 << KEY_HASH_BITS) - 1);
        Some(Self { bucket: (bucket != WHOLE_TABLE).then_some(Bucket(bucket)), after_hash })
    }

    pub(crate) fn encode(self) -> u64 {
        (u64::from(self.bucket.map_or(WHOLE_TABLE, |bucket| bucket.0)) + 1) << KEY_HASH_BITS | self.after_hash
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_64_bit_float_can_represent_each_cursor() {
        for bucket in [None, Some(Bucket(0)), Some(Bucket(1023))] {
            let cursor = Cursor { bucket, after_hash: (1 << KEY_HASH_BITS) - 1 };
            assert!(cursor.encode() < 1 << 53);
            assert_eq!(Cursor::decode(cursor.encode()), Some(cursor));
        }
        assert_eq!(Cursor::decode(7), None);
    }
}
