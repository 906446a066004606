//! Models of Trilith's own protocols, small enough to be checked exhaustively.
//!
//! ```text
//!   lease       reads under a leader lease, and the vote guard after a restart
//!   moves       a replica moves to another node, with several concurrent schedulers
//!   reshaping   a partition is split, and the two partitions are merged again
//!   moment      several partitions are pinned at one moment
//!      │
//!      ▼
//!   search      explores all states, and finds the shortest path to a violation
//! ```
//!
//! Raft itself is assumed to be correct, and modelled only as far as necessary. Each safety rule of
//! a model names the code in `storage-node` that implements it. The tests disable one rule at a
//! time, and check that the model then finds a violation.
//!
//! Start with [`lease`].

pub mod lease;
pub mod moment;
pub mod moves;
pub mod reshaping;
pub mod search;
