//! The Rust client. It caches the partition map, sends each request directly to the leader of its
//! key, and retries requests where that is safe.
//!
//! ```text
//!   Table / Batch / Txn / Scan / Query / Watch / Pipeline / Admin      the API
//!        │
//!        ▼
//!   attempts ──target──▶ route (the partition map) ──▶ channels ──▶ a node
//!        ▲                    ▲                                       │
//!        └── retry: decide ───┴──────────── failures ◀────────────────┘
//! ```
//!
//! Start reading in [`retry`]. It is the only place that decides what happens after a failure, and
//! it has no side effects. It guarantees that a write is never applied twice. A write with an
//! unknown outcome is always reported as [`Error::OutcomeUnknown`], and a write that was certainly
//! not applied never is.
//!
//! Results such as "no such key" or "the condition did not hold" are values, not errors.
//!
//! ```no_run
//! # async fn example() -> trilith_client::Result<()> {
//! use trilith_client::{Client, Options, PutOptions};
//!
//! let client = Client::connect(vec!["127.0.0.1:7400".to_owned()], Options::default()).await?;
//! let table = client.table("default");
//! table.put("greeting", "hello", PutOptions::default()).await?;
//! assert!(table.get("greeting").await?.is_some());
//! # Ok(())
//! # }
//! ```
//!
//! After [`Error::OutcomeUnknown`] a new call is another write: read first, or make it conditional.

mod admin;
mod attempts;
mod batch;
mod channels;
mod client;
mod command;
#[cfg(test)]
mod contract_tests;
mod core;
mod error;
mod map_watcher;
mod operation;
mod options;
mod pages;
mod pipeline;
mod probe;
mod query;
pub mod retry;
mod route;
mod scan;
pub mod secret;
mod sequence;
mod table;
mod throttle;
mod tls;
mod txn;
mod watch;

pub use admin::Admin;
pub use batch::BatchOutcome;
pub use client::Client;
pub use error::Error;
pub use operation::{Condition, GetOptions, Operation, OperationResult, Patch, PutOptions};
pub use options::{Connect, Credentials, Options, Tls};
pub use pages::Page;
pub use pipeline::{Pending, Pipeline};
pub use proto::Reply;
/// The protocol messages that [`Admin`] takes and returns.
pub use proto::v1 as wire;
pub use proto::v1::{
    ContentKind, DeleteResponse, Event, Item, ModifyResponse, PutResponse, event::Kind as EventKind,
};
pub use query::{Query, QueryFilter, QueryOptions};
pub use scan::{Scan, ScanOptions};
pub use table::Table;
pub use txn::{Compare, Txn, TxnOutcome};
pub use watch::{Changes, Interest, Keys, Watch, WatchOptions};

/// The result of a call.
pub type Result<T> = std::result::Result<T, Error>;
