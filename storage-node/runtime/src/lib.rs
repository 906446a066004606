//! What all parts of a node share: its settings, memory, load, users and metrics.
//!
//! ```text
//!   admission ──▶ security ──▶ memory ──▶ observability ──▶ config, seams
//! ```
//!
//! Start reading at [`admission`]. Time, randomness and threads are available only through [`seams`].

pub mod admission;
pub mod config;
pub mod memory;
pub mod observability;
pub mod seams;
pub mod security;
