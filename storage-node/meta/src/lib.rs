//! The meta group: the state of the cluster, and the decisions about its next changes.
//!
//! ```text
//!   command ─▶ MetaState::apply ─▶ result + changed records ─▶ the group's write batch
//!              (state, nodes,              │                          │
//!               tables, capacity,          ▼                          ▼
//!               move_records, …)     changes_since ─▶ nodes     MetaState::load
//!                                      (map_cache)
//!
//!   state + reports of the nodes ─▶ moves::next_step          the next step of a move
//!                                ─▶ meta_voters::next_change  the next change of the meta group's voters
//!                                ─▶ rebalancing               splits, merges and moves by load and size
//!                                ─▶ disks                     moves and drains for full and failing disks
//!                                ─▶ drain, problems, status   for users and the operator
//!                                ─▶ events::observe           what happened, for later
//!   a node's map cache           ─▶ local                     the status without a metadata leader
//! ```
//!
//! Everything here is pure: no clock, no randomness, no network, no Raft. Time is a parameter, and
//! ids come from counters in the state. So every replica that applies the same commands has the
//! same state, and every decision can be tested with a table of inputs. Start reading in [`state`].

mod capacity;
mod changes;
mod damage;
pub mod disks;
pub mod drain;
pub mod events;
pub mod health;
mod indexes;
pub mod isolation;
mod jobs;
pub mod leader_log;
mod load;
pub mod local;
pub mod map_cache;
mod membership;
pub mod merges;
pub mod meta_voters;
pub mod missed_changes;
pub mod move_records;
pub mod moves;
mod nodes;
pub mod problems;
pub mod quotas;
pub mod rebalancing;
mod records;
pub mod recovery;
mod rejection;
pub mod reports;
mod restore_tests;
pub mod restores;
pub mod scrub;
mod settings;
pub mod splits;
mod state;
pub mod status;
mod table_options;
mod tables;
#[cfg(test)]
pub(crate) mod testing;
mod timeline;
mod transactions;
pub mod users;
mod voter_change;

pub use map_cache::MapCache;
pub use reports::Reports;
pub use state::{MetaState, MoveId, MoveRecord, PendingSplit};
