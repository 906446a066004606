//! The decisions of backups and restores. They are pure: the time and the state are parameters.

pub mod buckets;
pub mod saved_history;
