//! Clients of the systems under load.
//!
//! A [`Target`] gives each client a [`Connection`]. The load generator uses only these two traits.
//! [`etcd`] and [`trilith`] make unary calls through the same [`unary`] connection. [`stream`]
//! keeps many operations in flight on Trilith's stream.
//!
//! These clients use tonic with the same settings ([`channel`]) and the same number of connections,
//! so that results differ only by the server. [`redis`], [`rest`], [`nats`] and [`zookeeper`] have
//! simple protocols, implemented on top of [`wire`].

pub mod channel;
pub mod etcd;
pub mod nats;
pub mod redis;
pub mod rest;
pub mod routes;
pub mod stream;
pub mod trilith;
pub mod unary;
pub mod wire;
pub mod zookeeper;

use std::future::Future;

use bytes::Bytes;
use thiserror::Error;
use tokio::time::Instant;

pub use self::redis::Redis;
pub use channel::ChannelPool;
pub use etcd::{Etcd, EtcdAccess};
pub use nats::Nats;
pub use rest::Rest;
pub use routes::Routing;
pub use stream::TrilithStream;
pub use trilith::Trilith;
pub use zookeeper::ZooKeeper;

/// A request to a target failed.
#[derive(Debug, Error)]
pub enum TargetError {
    /// An endpoint is not a valid address.
    #[error("invalid address {0:?}: use HOST:PORT or http://HOST:PORT")]
    BadEndpoint(String),
    /// No endpoint was given.
    #[error("no endpoint was given")]
    NoEndpoint,
    /// The connection could not be opened.
    #[error("cannot connect to {endpoint}: {source}")]
    Connect {
        /// The address of the server.
        endpoint: String,
        source: tonic::transport::Error,
    },
    /// The connection failed.
    #[error("the connection failed: {0}")]
    Io(#[from] std::io::Error),
    /// The server returned an error status.
    #[error("{}: {}", .0.code(), .0.message())]
    Status(#[from] tonic::Status),
    /// The server returned an error, in a protocol without status codes.
    #[error("rejected: {0}")]
    Rejected(String),
    /// The table is not in the partition map.
    #[error("there is no table {0:?}: create it first")]
    UnknownTable(String),
    /// The stream ended while operations were in flight.
    #[error("the stream ended")]
    StreamEnded,
    /// The client of this system cannot send the operation.
    #[error("this target does not support the operation")]
    Unsupported,
    /// The response does not match the request.
    #[error("unexpected response: {0}")]
    Unexpected(&'static str),
}

/// One operation. All targets support puts and gets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// Writes a value.
    Put {
        key: Bytes,
        value: Bytes,
    },
    /// Reads a key, linearizably.
    Get {
        key: Bytes,
    },
    /// Reads a key, and then writes it, as in workload F of YCSB.
    ReadModifyWrite {
        key: Bytes,
        value: Bytes,
    },
    Delete {
        key: Bytes,
    },
    /// Reads up to `limit` items from this key on. `end` is excluded; empty: the range has no end.
    Range {
        key: Bytes,
        end: Bytes,
        limit: u64,
    },
}

impl Operation {
    pub fn key(&self) -> &Bytes {
        match self {
            Self::Put { key, .. }
            | Self::Get { key }
            | Self::ReadModifyWrite { key, .. }
            | Self::Delete { key }
            | Self::Range { key, .. } => key,
        }
    }

    /// The key of a put or a get, and the value of a put.
    pub fn into_put_or_get(self) -> Result<(Bytes, Option<Bytes>), TargetError> {
        match self {
            Self::Put { key, value } => Ok((key, Some(value))),
            Self::Get { key } => Ok((key, None)),
            _ => Err(TargetError::Unsupported),
        }
    }
}

/// Travels with a request and returns with its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ticket {
    /// The time from which latency counts.
    pub start: Instant,
}

/// An operation to be sent, with its ticket.
#[derive(Debug, Clone)]
pub struct Request {
    pub operation: Operation,
    /// The ticket, returned with the response.
    pub ticket: Ticket,
}

/// The outcome of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The operation succeeded.
    Done,
    /// The read succeeded, and the key does not exist.
    Missing,
    /// The operation failed, or its outcome is unknown, with this error.
    Failed(String),
}

/// The response to a request.
#[derive(Debug, Clone)]
pub struct Response {
    /// The ticket of the request.
    pub ticket: Ticket,
    /// The outcome of the operation.
    pub outcome: Outcome,
}

/// The connection of one client.
pub trait Connection: Send {
    /// Sends and drains `batch`. After an error the connection is unusable, and all operations in
    /// flight are lost.
    fn send(&mut self, batch: &mut Vec<Request>) -> impl Future<Output = Result<(), TargetError>> + Send;

    /// Waits for at least one response, and appends all that have arrived. An error means the same
    /// as in `send`.
    ///
    /// Cancel-safe if the connection allows more than one operation in flight.
    fn receive(
        &mut self,
        responses: &mut Vec<Response>,
    ) -> impl Future<Output = Result<(), TargetError>> + Send;
}

/// A system under load.
pub trait Target: Send + Sync + 'static {
    /// The connection of one client.
    type Connection: Connection;

    /// Connects a client, or reconnects it after its connection failed.
    fn connect(&self, client: usize) -> impl Future<Output = Result<Self::Connection, TargetError>> + Send;
}
