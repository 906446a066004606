//! The part of a node in backups and restores.
//!
//! ```text
//!   metadata leader ─▶ Saver:     hold writes ─▶ pin the state ─▶ write items to the store
//!   partition map   ─▶ Restorer:  read items from the store ─▶ state database ─▶ the groups start
//! ```
//!
//! The crate `backup` defines the files. Both directions share the rate limit of Raft snapshots, and
//! use at most [`MAX_MEMORY_BYTES`].

mod calls;
pub mod increments;
mod item;
pub mod job_driver;
mod moment;
pub mod monitor;
mod plan;
mod restore_calls;
mod restorer;
mod saver;
mod stores;
mod verification;

pub use self::restorer::Restorer;
pub use self::saver::Saver;
pub use self::stores::{OpenStore, RealStores, Stores};

/// The maximum memory of a node for backups and restores together.
pub const MAX_MEMORY_BYTES: usize = 96 << 20;
