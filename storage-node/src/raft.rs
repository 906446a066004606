//! Raft groups. Modules outside this one do not name openraft.
//!
//! A [`Group`] is one replica of a group. Through it the rest of the node proposes commands, reads
//! behind a barrier, changes the voters, transfers leadership and reads the group's status.
//! [`groups`] creates and destroys replicas according to the partition map. [`network`] connects
//! the replicas of a group. [`timers`] starts their heartbeats and elections.

pub mod barrier;
mod bucket_counters;
pub mod entry;
pub mod feed;
pub mod group;
pub mod groups;
pub mod health;
pub mod log;
pub mod log_store;
mod min_log_index;
pub mod network;
pub mod proposals;
pub mod raft_state_machine;
pub mod signal;
pub mod timers;
pub mod type_config;
pub mod waiters;

#[cfg(test)]
pub(crate) mod tests;

pub use group::{Freshness, Group, GroupError, ReadOutcome, Timing};
pub use groups::Groups;
