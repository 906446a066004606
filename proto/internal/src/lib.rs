//! What nodes share with each other, the operator and the command line, and no client needs.
//!
//! The messages between nodes and on disk are generated from `trilith/internal/v1/`. This crate adds the
//! [`request`]s to the leader of a partition, the table of [`settings`](mod@settings), the limit of nested
//! [`json`], histograms of [`latencies`], and the result of a [`restore`] in words.

#[expect(clippy::all, clippy::pedantic, reason = "generated code")]
mod generated {
    use proto::v1;

    pub mod internal {
        pub mod v1 {
            include!("generated/trilith.internal.v1.rs");
        }
    }
}

pub mod json;
pub mod latencies;
mod messages;
pub mod request;
pub mod restore;
pub mod settings;

pub use generated::internal::v1::*;
pub use request::TypedOperation;

/// The DNS name in the certificates with which nodes and the operator connect to nodes.
pub const PEER_NAME: &str = "peer.trilith";
