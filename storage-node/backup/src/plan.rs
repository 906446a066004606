//! The decisions of backups and restores. They are pure: the time and the state are parameters.

pub(crate) mod automatic;
pub(crate) mod buckets;
pub(crate) mod cluster_restore;
pub(crate) mod restore_test;
pub(crate) mod saved_history;
pub(crate) mod schedule;
pub(crate) mod timeline;
