//! The messages and gRPC services of the public API.
//!
//! [`v1`] is generated from the `.proto` files. Start reading in `trilith/v1/kv.proto`. This crate adds
//! [`failure`], which has the table of errors and their constructors, [`operation`], which has the properties of
//! operations, the table of [`admin`] calls, and the file descriptors for reflection.

#[expect(clippy::all, clippy::pedantic, reason = "generated code")]
mod generated {
    pub mod v1 {
        include!("generated/trilith.v1.rs");
    }
}

pub mod admin;
pub mod code;
mod credential;
mod disk;
pub mod failure;
mod item;
mod names;
pub mod operation;
pub mod redact;
pub mod reply;
mod table_entry;
mod table_options;

pub use code::Code;
pub use generated::v1;
pub use operation::{OperationKind, ResultKind, Right};
pub use reply::Reply;

/// A partition stores this many responses for each client id. That is enough for the largest batch.
pub const MAX_SESSION_RESPONSES: usize = 1024;

/// The keys and values in a response of gRPC, unless the client asks for more. With the rest of the message, they
/// stay below 4 MiB, the default limit of gRPC libraries.
pub const DEFAULT_READ_BYTES: u64 = 3 << 20;
/// The most that a client can ask for.
pub const MAX_READ_BYTES: u64 = 16 << 20;

/// The compiled descriptors of the public API, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/descriptors.bin");
