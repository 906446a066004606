//! The protocols between clients, operators and nodes.
//!
//! The messages and services are generated from the `.proto` files: [`v1`] is the public API, and [`internal`]
//! is for nodes. Start reading in `trilith/v1/kv.proto`. `codegen/tests/generated.rs` writes `src/generated/`
//! and checks it. This crate adds the file descriptors for reflection, [`convert`] to and from the types of
//! `placement`, [`failure`], which has the table of errors and their constructors, [`operation`] and
//! [`request`], which have the properties of operations and the types of their responses, the tables of
//! [`admin`] calls and [`settings`](mod@settings), the limit of nested [`json`], histograms of [`latencies`],
//! and the result of a [`restore`] in words.

#[expect(clippy::all, clippy::pedantic, reason = "generated code")]
mod generated {
    pub mod v1 {
        include!("generated/trilith.v1.rs");
    }

    pub mod internal {
        pub mod v1 {
            include!("generated/trilith.internal.v1.rs");
        }
    }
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
mod names;
pub mod operation;
pub mod redact;
pub mod reply;
pub mod request;
pub mod restore;
pub mod settings;
mod table_options;

pub use code::Code;
pub use generated::internal::v1 as internal;
pub use generated::v1;
pub use operation::{OperationKind, ResultKind, Right};
pub use reply::Reply;
pub use request::TypedOperation;

/// The DNS name in the certificates with which nodes and the operator connect to nodes.
pub const PEER_NAME: &str = "peer.trilith";

/// A partition stores this many responses for each client id. That is enough for the largest batch.
pub const MAX_SESSION_RESPONSES: usize = 1024;

/// The keys and values in a response of gRPC, unless the client asks for more. With the rest of the message, they
/// stay below 4 MiB, the default limit of gRPC libraries.
pub const DEFAULT_READ_BYTES: u64 = 3 << 20;
/// The most that a client can ask for.
pub const MAX_READ_BYTES: u64 = 16 << 20;

/// The compiled descriptors of the public API, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/descriptors.bin");
