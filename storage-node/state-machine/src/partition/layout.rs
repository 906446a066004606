//! Where the items of a partition are stored.
//!
//! A range over buckets needs a seek in each of them. So a table that stays in one partition stores all its items in
//! its first bucket, in a single order. Tree nodes, deadlines, indexes and the history stay in the bucket of
//! their key.
//!
//! ```text
//!   by bucket ─▶ moving ─▶ single order ─▶ moving ─▶ by bucket: the partition can be split
//! ```
//!
//! Each item has exactly one record. While items move, a write goes to the new place, and a read looks at both.

use placement::Bucket;

/// The bucket that has all items of a single order.
pub const SHARED_BUCKET: Bucket = Bucket(0);

/// The number of steps so far in the cycle above. It only grows, so a read notices any change while it runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ItemLayout(pub u32);

/// A layout in which no items move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ItemOrder {
    ByBucket,
    Single,
}

impl ItemLayout {
    /// The first layout with a single order.
    pub const SINGLE: Self = Self(2);

    /// The order that the items have, or are moving to.
    pub fn target(self) -> ItemOrder {
        if matches!(self.0 % 4, 1 | 2) { ItemOrder::Single } else { ItemOrder::ByBucket }
    }

    pub fn is_moving(self) -> bool {
        self.0 % 2 == 1
    }

    /// Whether all items have this order.
    pub fn is(self, order: ItemOrder) -> bool {
        !self.is_moving() && self.target() == order
    }

    /// The layout in which items move to the other order.
    #[must_use]
    pub fn reversed(self) -> Self {
        Self(self.0.wrapping_add(1) | 1)
    }

    /// The layout after all items have moved.
    #[must_use]
    pub(super) fn completed(self) -> Self {
        Self(self.0.wrapping_add(self.0 % 2))
    }

    /// Where an item of this bucket is written.
    pub(crate) fn place_of(self, bucket: Bucket) -> Bucket {
        if self.target() == ItemOrder::Single { SHARED_BUCKET } else { bucket }
    }

    /// Where it may be instead, because it has not moved yet.
    pub(crate) fn old_place_of(self, bucket: Bucket) -> Option<Bucket> {
        (self.is_moving() && bucket != SHARED_BUCKET).then(|| self.reversed().place_of(bucket))
    }
}
