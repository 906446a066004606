//! Routes each operation to the leader of its partition.
//!
//! ```text
//!   protocol ─▶ permit ─▶ table ─▶ slot ─▶ partition ─┬─ leader on this node ─▶ Raft group
//!                                                     └─ leader elsewhere ─▶ forwarded, at most once
//! ```
//!
//! Every node accepts every operation. An operation that was certainly not applied is retried until
//! the caller's deadline. So is a write that this node has numbered. If it stays unknown whether a write was
//! applied, the error says so.
//! Start reading in [`operations`].

mod attempts;
pub mod context;
pub mod cursor;
mod in_flight;
pub mod key_scan;
mod known_leaders;
mod last_keys;
mod leader;
mod limits;
mod local;
mod map_refresh;
mod numbering;
mod operation_properties;
pub mod operations;
mod page_requests;
mod pages;
mod query;
pub mod read_snapshots;
mod redaction;
mod request_metrics;
mod retry;
mod scan;
mod scatter;
pub mod scripts;
mod slots;
mod table_lookup;
mod touch;
pub mod watch;
pub mod whole_table;

#[cfg(test)]
mod tests;

pub use context::{ClientPresence, Context};
pub use limits::Limits;
pub use map_refresh::MapRefresh;
pub use operations::Router;
pub use pages::PagedRead;
pub use retry::check_request_id;
pub use table_lookup::AdmittedRead;
