//! The state of a partition, and its changes.
//!
//! ```text
//!   leader:         request ─▶ execution ─▶ effects ─▶ log
//!   each replica:   entry ─▶ state ─▶ overlay ─▶ one write batch for many entries, with the progress
//! ```
//!
//! This code never waits and never reads a clock: each entry carries the leader's time. So all
//! replicas reach the same state, also when entries are replayed after a crash. Start reading in
//! [`state`].

pub(crate) mod command_result;
pub mod count;
pub mod descriptor;
mod effects;
pub mod execution;
pub mod expiry;
pub mod history;
pub mod indexes;
pub mod layout;
pub(crate) mod merge;
mod merging_iterator;
pub mod operations;
pub mod ordered_keys;
pub mod overlay;
pub mod parts;
pub mod patching;
pub(crate) mod progress;
pub mod query;
pub mod read;
pub mod read_set;
pub mod removals;
mod reorder;
pub(crate) mod replay_reads;
pub(crate) mod request_ids;
pub mod restore;
pub mod selection;
pub mod sessions;
pub mod split;
pub mod standalone;
pub mod state;
pub mod value_constraint;
pub mod versions;

pub use command_result::CommandResult;
pub use descriptor::Descriptor;
pub use layout::{ItemLayout, ItemOrder};
pub use progress::Progress;
pub use state::PartitionState;
