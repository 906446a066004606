//! The state machine of a partition: what the commands of a log entry do.
//!
//! ```text
//!   entry ──▶ partition: items, indexes, client sessions, change history
//!                 │
//!                 └─▶ Changes ──▶ StateEngine (RocksDB, or memory)
//! ```
//!
//! Everything here is deterministic: time comes from the entries, and nothing reads a clock or does
//! I/O by itself. This crate depends on neither tokio nor RocksDB nor openraft. Start reading in
//! [`partition`]. [`keys`] has the layout of all keys in the state database.

pub mod access;
pub mod change;
pub mod delta;
pub mod engine;
pub mod incremental;
pub mod index;
pub mod item;
pub mod keys;
pub mod membership;
pub mod memory;
pub mod partition;
mod position;
pub mod sizes;
mod tree_nodes;
pub mod watch;

pub use position::LogPosition;
