//! Data placement: which nodes store a key, and which nodes should.
//!
//! ```text
//!     key ──slot.rs──▶ Slot ──bucket.rs──▶ Bucket ──map.rs──▶ Partition ──▶ replicas on nodes
//!                                                                │
//!                          check.rs: validates moves ◀── moves.rs ◀── planner.rs: plans moves
//! ```
//!
//! Everything here is pure: no clock, no randomness, no network. The same input gives the same plan
//! on every machine, so clients, nodes and the operator can share this crate. Start reading in
//! [`map`]. The rules for moving replicas are in [`planner`].

pub mod bucket;
pub mod check;
pub mod empty_key;
pub mod id;
pub mod load;
pub mod map;
pub mod moves;
pub mod planner;
pub mod prefix;
pub mod resharding;
pub mod slot;

pub use bucket::{Bucket, BucketCount, BucketRange};
pub use check::{Violation, check};
pub use id::{ClusterId, Epoch, NodeId, PartitionId, ReplicaId, Revision, TableId, TableName, Version};
pub use load::{LOAD_WINDOW_MS, Loads, ProcessorTime, Rate};
pub use map::{Node, NodeState, Partition, PartitionMap, Replica, Role, Table, Transactions};
pub use moves::{Leaders, Move, Policy, apply, describe};
pub use planner::{Cluster, NotEnoughNodes, Plan, Rebalancer, place_table, plan};
pub use prefix::after_prefix;
pub use slot::Slot;
