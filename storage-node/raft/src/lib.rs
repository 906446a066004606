//! The Raft groups of a node. The crates above this one do not name openraft.
//!
//! A [`Group`] is one replica of a group. Through it the rest of the node proposes commands, reads
//! behind a barrier, changes the voters, transfers leadership and reads the group's status.
//! [`groups`] creates and destroys replicas according to the partition map. [`timers`] starts their
//! heartbeats and elections. The crate `raft-log` stores their entries, and `peer-network` connects them.

mod barrier;
mod bucket_counters;
pub mod feed;
pub mod group;
pub mod group_state;
pub mod groups;
pub mod health;
mod min_log_index;
pub mod proposals;
pub mod raft_state_machine;
pub mod signal;
pub mod testing;
pub mod timers;
mod waiters;

#[cfg(test)]
mod tests;

pub use group::{Freshness, Group, GroupError, ReadOutcome, Timing};
pub use groups::Groups;
