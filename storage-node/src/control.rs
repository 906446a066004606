//! The control plane on a node: its identity, joining a cluster, the map cache, and the tasks of
//! the metadata leader.
//!
//! ```text
//!   identity ─▶ join ─▶ map_watcher ◀── map ── the metadata leader ◀── reports ── reporter
//!                          │                    │
//!                          │                    ├─ cluster_admin  the Admin API
//!                          ▼                    ├─ scrub          finds damaged files and replicas that differ
//!                  Groups::apply_map            └─ scheduler      moves, splits, merges, drains, meta voters
//! ```
//!
//! The decisions are pure functions in `meta`. This module executes them.

pub mod clock_check;
pub mod identity;
pub mod join;
pub mod map_watcher;
pub mod meta_client;
pub mod meta_leader;
pub mod node_calls;
pub mod node_clock;
pub mod node_settings;
pub mod scheduler;

/// The newest cluster version that this release supports.
///
/// Increase it for a feature that nodes of the previous release would reject or misread, such as a
/// new command or record. Reject that feature while the `cluster_version()` of the `MapCache` or
/// `MetaState` is lower.
pub const SUPPORTED_CLUSTER_VERSION: u32 = 1;
