//! Finds and repairs damaged data, and continues after the loss of a majority.
//!
//! ```text
//!   scrub ─▶ a damaged file, or a replica that differs ─▶ replicas: a new copy ─▶ quarantine: the old data
//!   no room for a snapshot ─▶ replicas: the old state is deleted first
//!   a damaged log ─▶ replacement: the node continues with a new id
//!   a lost majority ─▶ partition_recovery, meta_recovery: one replica continues
//! ```

pub mod meta_recovery;
pub mod node_replacement;
pub mod partition_recovery;
pub mod quarantine;
pub mod replicas;
pub mod scrub;
