//! The network protocols of a node.
//!
//! The protocols do not depend on each other. All of them call the router through [`operations`].
//! [`servers`] starts them.
//!
//! ```text
//!   grpc   http   resp   text  ──▶ Operations ──▶ router
//! ```

pub mod basic_authentication;
mod channels;
mod connection_memory;
pub mod connections;
mod grpc;
pub mod http;
mod operations;
mod readiness;
mod redis_calls;
pub mod resp;
pub mod servers;
pub mod text;

#[cfg(test)]
mod node_for_tests;

pub use operations::Operations;
