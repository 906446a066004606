//! Nodes in one process, for the tests of this crate and of those above it. No program links them.

#![expect(clippy::unwrap_used, clippy::missing_panics_doc, reason = "only tests call this")]

pub mod node;
pub mod simulated;
