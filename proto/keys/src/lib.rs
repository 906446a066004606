//! The identifiers of a cluster, and the slot and the bucket of a key.
//!
//! ```text
//!     key ──slot.rs──▶ Slot ──bucket.rs──▶ Bucket
//! ```

pub mod bucket;
pub mod empty_key;
pub mod id;
pub mod prefix;
pub mod slot;

pub use bucket::{Bucket, BucketCount, BucketRange};
pub use id::{ClusterId, Epoch, NodeId, PartitionId, ReplicaId, Revision, TableId, TableName, Version};
pub use prefix::after_prefix;
pub use slot::Slot;
