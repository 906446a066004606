//! The Rust client of Trilith, a replicated key-value store. It needs a Tokio runtime.
//!
//! ```no_run
//! # async fn example() -> trilith_client::Result<()> {
//! use trilith_client::{Client, PutOptions};
//!
//! // The nodes in TRILITH_ENDPOINT, or 127.0.0.1:7400.
//! let client = Client::from_env().await?;
//! let table = client.table("default");
//! table.put("greeting", "hello", PutOptions::default()).await?;
//! assert!(table.get("greeting").await?.is_some());
//! # Ok(())
//! # }
//! ```
//!
//! | task | start at |
//! |---|---|
//! | connect | [`Client::from_env`], [`Client::connect`] |
//! | read and write keys | [`Table::get`], [`Table::put`], [`Table::add`], [`Table::delete`] |
//! | store JSON with serde | [`Table::put_json`], [`ItemExt::json`], [`Table::patch`] |
//! | change several keys atomically | [`Table::txn`], [`Table::batch_atomic`] |
//! | read or write many keys | [`Table::batch`], [`Table::delete_prefix`], [`Client::pipeline`] |
//! | list and find items | [`Table::scan`], [`Table::query`] |
//! | follow changes | [`Table::watch`] |
//! | coordinate processes | [`Table::lock`], [`Table::election`] |
//! | use hashes, lists, sets and streams | [`Table::command`] |
//! | create tables and indexes | [`Client::create_table`], [`Table::create_index`] |
//! | administer the cluster | [`Client::admin`] |
//!
//! # Results and errors
//!
//! Results such as "no such key" or "the condition did not hold" are values, not errors.
//!
//! The client retries calls until their deadline, and a write is never applied twice. A write with an
//! unknown outcome is always reported as [`Error::OutcomeUnknown`], and a write that was certainly
//! not applied never is. After that error a new call is another write: read first, or make it
//! conditional.
//!
//! # How it works
//!
//! The client caches the partition map, and sends each request directly to the leader of its key.
//!
//! ```text
//!   Table / Batch / Txn / Scan / Query / Watch / Lock / Pipeline / Admin      the API
//!        │
//!        ▼
//!   attempts ──target──▶ route (the partition map) ──▶ channels ──▶ a node
//!        ▲                    ▲                                       │
//!        └── retry: decide ───┴──────────── failures ◀────────────────┘
//! ```
//!
//! Start reading in [`retry`]. It is the only place that decides what happens after a failed attempt,
//! and it has no side effects.

mod admin;
mod attempts;
mod batch;
mod channels;
mod client;
mod command;
#[cfg(test)]
mod contract_tests;
mod core;
mod election;
mod error;
mod json;
mod lock;
mod map_watcher;
mod operation;
mod options;
mod outcome;
mod pages;
mod pipeline;
mod probe;
mod query;
pub mod retry;
mod route;
mod scan;
mod schema;
pub mod secret;
mod sequence;
mod table;
mod throttle;
mod tls;
mod txn;
mod watch;

pub use admin::Admin;
pub use client::Client;
pub use election::{Election, Leader};
pub use error::{Cause, ConnectErrorKind, Error};
pub use json::ItemExt;
pub use lock::{Lock, LockOptions};
pub use operation::{AddOptions, Condition, GetOptions, Operation, OperationResult, Patch, PutOptions};
pub use options::{Connect, Credentials, Options, Tls};
pub use outcome::{AddOutcome, DeleteOutcome, WriteOutcome};
pub use pages::Page;
pub use pipeline::{Pending, Pipeline};
pub use proto::Reply;
/// The protocol messages that [`Admin`] takes and returns.
pub use proto::v1 as wire;
pub use proto::v1::{ContentKind, Event, IndexType, Item, Limit, Reason, event::Kind as EventKind};
pub use query::{Query, QueryFilter, QueryOptions};
pub use scan::{Scan, ScanOptions};
pub use schema::{IndexOptions, TableOptions};
pub use table::Table;
pub use txn::{Compare, Txn, TxnOutcome};
pub use watch::{Changes, Interest, Keys, Watch, WatchOptions};

/// The result of a call.
pub type Result<T> = std::result::Result<T, Error>;
