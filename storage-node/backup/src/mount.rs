//! Without its mount, a node would write backups to its own disk, where no restore finds them. So a cluster
//! creates its folder in a `file://` store only once, and records that in the metadata.

use backup_store::{BackupError, Store, StoreUrl};
use control::meta_leader::MetaLeader;
use internal::meta_command::Command;
use meta::MetaState;

use super::Stores;
use super::jobs::Problem;

/// Creates the folder of the cluster before its first write. Before later writes, checks the mount.
pub(crate) async fn prepare(meta: &MetaLeader, stores: &Stores, url: &StoreUrl) -> Result<(), Problem> {
    if !url.is_folder() {
        return Ok(());
    }
    let state = meta.state().await?;
    // A running backup may still use the previous store.
    if state.backup_folder() != url.to_string() && stores.url().as_ref() == Some(url) {
        Store::create_folder(url, state.cluster())?;
        meta.propose(Command::RecordBackupFolder(url.to_string())).await?;
    }
    Ok(state.cluster().map_or(Ok(()), |cluster| Store::check_mount(url, cluster))?)
}

/// Fails if the cluster has created its folder in this store, but this node does not see it.
pub(crate) fn check(state: &MetaState, url: &StoreUrl) -> Result<(), BackupError> {
    let cluster = state.cluster().filter(|_| state.backup_folder() == url.to_string());
    cluster.map_or(Ok(()), |cluster| Store::check_mount(url, cluster))
}
