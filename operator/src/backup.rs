//! Backups on request: the `KVBackup` resource, and the backup that it declares.

pub mod controller;
