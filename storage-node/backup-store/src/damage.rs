//! The record of damaged and missing files. It is in the store, so it outlives the cluster.
//!
//! Every reader records a file that a manifest or an increment needs, and that is damaged. Restores avoid
//! these files, and new backups do not refer to them. A successful verification removes the record.

use std::collections::BTreeSet;

use crate::{BackupError, Store};

const FOLDER: &str = "damaged";

/// The paths of all recorded files.
pub(crate) async fn list(store: &Store) -> Result<BTreeSet<String>, BackupError> {
    Ok(store.folder(FOLDER).list("").await?.into_iter().map(|(path, _)| path).collect())
}

/// Records a file.
pub(crate) async fn record(store: &Store, path: &str) -> Result<(), BackupError> {
    store.folder(FOLDER).create_marker(path).await
}

/// Records a file if the result of its use shows that it is damaged or missing. Returns the result.
pub(crate) async fn record_failure<T>(
    store: &Store,
    path: &str,
    result: Result<T, BackupError>,
) -> Result<T, BackupError> {
    match result {
        Err(BackupError::Damaged { .. } | BackupError::NotFound(_)) => {
            record_unreadable(store, path, result).await
        }
        // Only this reader may lack a key, or be too old.
        result => result,
    }
}

/// The same for every permanent error. A verification uses this, because a damaged header looks like another key.
pub(crate) async fn record_unreadable<T>(
    store: &Store,
    path: &str,
    result: Result<T, BackupError>,
) -> Result<T, BackupError> {
    if result.as_ref().is_err_and(BackupError::is_permanent) {
        // The store of another cluster can be read-only. The caller reports the damage in any case.
        let _ = Box::pin(record(store, path)).await;
    }
    result
}

/// Removes the records of files that are intact, or no longer needed.
pub(crate) async fn remove(store: &Store, is_obsolete: impl Fn(&str) -> bool) -> Result<(), BackupError> {
    let obsolete: Vec<String> = list(store).await?.into_iter().filter(|path| is_obsolete(path)).collect();
    if obsolete.is_empty() { Ok(()) } else { store.folder(FOLDER).delete(obsolete).await }
}

/// Describes a recorded file.
pub(crate) fn describe(store: &Store, path: &str) -> String {
    format!("{} in the backup store is damaged or missing", store.name(path))
}
