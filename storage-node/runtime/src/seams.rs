//! The interfaces to the outside world: time, randomness, threads and the network.
//!
//! The rest of the node uses these instead of the standard library and tokio; clippy's
//! `disallowed-methods` enforces it. So a whole cluster can run in one process under a seed: see
//! [`simulation`].

pub mod clock;
pub mod fatal;
pub mod network;
pub mod random;
pub mod simulation;
pub mod tasks;
pub mod threads;
