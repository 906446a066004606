//! The decisions of backups and restores. They are pure: the time and the state are parameters.

pub mod automatic;
pub mod buckets;
pub mod cluster_restore;
pub mod restore_test;
pub mod saved_history;
pub mod schedule;
pub mod timeline;
