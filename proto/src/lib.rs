//! The protocols between clients, operators and nodes.
//!
//! The messages and services are generated from `trilith/v1/*.proto`. Start reading there.
//! `codegen/tests/generated.rs` writes `src/generated/` and checks it. This crate adds the file
//! descriptors for reflection, [`convert`] to and from the types of `placement`, [`failure`], which
//! has the table of errors and their constructors, [`operation`], which has the properties of
//! operations and the types of their responses, the tables of [`admin`] calls and [`settings`](mod@settings),
//! the limit of nested [`json`], histograms of [`latencies`], and the result of a [`restore`] in words.

#[expect(clippy::all, clippy::pedantic, reason = "generated code")]
pub mod v1 {
    include!("generated/trilith.v1.rs");
}

pub mod admin;
pub mod code;
pub mod convert;
mod credential;
mod disk;
pub mod failure;
mod item;
pub mod json;
pub mod latencies;
pub mod operation;
pub mod redact;
pub mod reply;
pub mod restore;
pub mod settings;
mod table_options;

pub use code::Code;
pub use operation::{OperationKind, ResultKind, Right, TypedOperation};
pub use reply::Reply;

/// The DNS name in the certificates with which nodes and the operator connect to nodes.
pub const PEER_NAME: &str = "peer.trilith";

/// A partition stores this many responses for each client id. That is enough for the largest batch.
pub const MAX_SESSION_RESPONSES: usize = 1024;

/// The compiled descriptors of all services, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/descriptors.bin");
