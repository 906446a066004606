//! The interpreter of Redis commands on keys. It serves single commands, transactions and scripts.
//!
//! ```text
//!   words ─▶ Spec ─▶ handler ─▶ Context ─┬─ string ────────────────────────────┬─▶ Store
//!                       │                └─ Collection ─▶ Tree ─▶ tree nodes ──┘
//!                       └─▶ Reply
//! ```
//!
//! Only the leader of a partition runs commands. Its [`Store`] collects their effects, and those are replicated.
//! So a command may use random numbers, and its behaviour is not part of the log format. The encoding of
//! collections is a format.
//!
//! Each type has one file, which begins with the declarations of its commands. Start reading in [`spec`], then in
//! `lists.rs`.

pub mod arguments;
mod bits;
pub mod collection;
mod context;
mod decimal;
mod dump;
mod error;
pub mod events;
mod expiry;
pub mod glob;
mod hashes;
mod hyperloglog;
mod key_search;
mod keys;
mod lcs;
mod lists;
mod members;
pub mod memory;
pub mod rdb;
pub mod reply;
pub mod scripts;
mod sets;
mod sort;
mod sorted_sets;
pub mod spec;
mod store;
mod streams;
mod strings;
#[cfg(test)]
mod transcript;
mod transfer;
mod tree_node;
mod tree_nodes;
mod unsaved;
pub mod values;

pub use context::{Context, Environment, has_prefix};
pub use error::{Error, Result};
pub use reply::Reply;
pub use sort::sort_target;
pub use spec::{Command, Spec};
pub use store::{COPIED_BYTES_PER_WORK, Item, Kind, Store};
pub use transfer::INCOMPLETE_MS;

/// The commands of all types.
const COMMANDS: [&[Command]; 15] = [
    keys::COMMANDS,
    key_search::COMMANDS,
    strings::COMMANDS,
    lcs::COMMANDS,
    bits::COMMANDS,
    hashes::COMMANDS,
    lists::COMMANDS,
    sets::COMMANDS,
    sorted_sets::COMMANDS,
    sort::COMMANDS,
    streams::COMMANDS,
    scripts::COMMANDS,
    transfer::COMMANDS,
    dump::COMMANDS,
    hyperloglog::COMMANDS,
];

static BY_NAME: std::sync::LazyLock<spec::Index<spec::Handler>> =
    std::sync::LazyLock::new(|| spec::Index::new(all()));

/// All commands of the interpreter.
pub fn all() -> impl Iterator<Item = &'static Command> {
    COMMANDS.into_iter().flatten()
}

/// Finds a command by its name, ignoring case.
pub fn find(name: &[u8]) -> Option<&'static Command> {
    BY_NAME.find(name)
}
