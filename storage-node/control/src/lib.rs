//! How a node takes part in its cluster: its identity, the map, and the metadata leader.
//!
//! ```text
//!   identity ─▶ join ─▶ map_watcher ◀── map ── meta_leader ◀── meta_client ── other nodes
//!                          │                    ├─ scheduler    moves, splits, merges, drains, meta voters
//!                          │                    ├─ planner      what would balance the cluster
//!                          ▼                    └─ node_calls   requests to single nodes
//!                  Groups::apply_map
//! ```
//!
//! The decisions are pure functions in the crate `meta`. This crate executes them.

pub mod clock_check;
pub mod identity;
pub mod join;
pub mod map_watcher;
pub mod meta_client;
pub mod meta_leader;
pub mod new_table;
pub mod node_calls;
pub mod node_clock;
pub mod node_settings;
pub mod planner;
pub mod scheduler;

/// The newest cluster version that this release supports.
///
/// Increase it for a feature that nodes of the previous release would reject or misread, such as a
/// new command or record. Guard that feature with [`meta_leader::MetaLeader::check_cluster_version`].
pub const SUPPORTED_CLUSTER_VERSION: u32 = 1;
