//! Watches: streams of the changes in a table.
//!
//! ```text
//!   apply ─▶ Feed ─▶ its dispatcher matches each change once ─▶ a queue per interest
//!              │                                                    │
//!              └ without subscribers: no work                       ▼
//!   history on disk ──────────────▶ PartitionWatch: the events of one partition ─▶ Watch ─▶ protocol
//!      (for watches that fell behind)
//! ```
//!
//! Watches pull. Events that a watch does not read in time are read from history later. So a slow
//! watch never delays a write, and its memory is bounded. The position of a watch is a revision for
//! each range of buckets. It contains no nodes, so a watch can resume on any node.
//!
//! Start reading in [`table`]. [`partition_watch`] combines the two sources.

pub(crate) mod partition_watch;
pub mod remote;
pub mod shared;
pub(crate) mod table;

pub use table::{PROGRESS_INTERVALS_MS, Watch};

/// What a watch reads from the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// The changes that match its interests. The table must record them.
    Changes,
    /// The messages of scripts and transactions, which all tables record.
    Messages,
}
