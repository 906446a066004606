//! The partition map: which nodes store a key.
//!
//! ```text
//!     Bucket ──map.rs──▶ Partition ──▶ replicas on nodes ◀── moves.rs
//! ```
//!
//! Everything here is pure: no clock, no randomness, no network. Start reading in [`map`]. [`convert`] turns these
//! types into messages and back. The identifiers of the crate `keys` are available here too.

pub mod convert;
pub mod map;
mod moves;

pub use keys::*;
pub use map::{Node, NodeState, Partition, PartitionMap, Replica, Role, Table, Transactions};
pub use moves::{LARGE_PARTITION_BYTES, Leaders, Move, Policy, apply, describe, large_bytes};
