//! Converts the backup section of the spec to node settings, and both it and the restore section to the
//! sources of the cluster's data.

use crds::cluster::{Backup, Restore};
use crds::{KVClusterSpec, Switch};
use internal::restore::LATEST;
use placement::ClusterId;
use proto::v1::{BackupSource, RestoreClusterRequest};
use serde_json::json;

use super::{Problems, Setting};

/// The setting with the URL of the store.
pub const BACKUP_STORE: &str = "backup_store";
/// The setting by which the next cluster finds the backups.
pub const BACKUP_NAME: &str = "backup_name";

/// Where a cluster gets its data from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreSources {
    /// The backups of its namespace and name. None: it creates no backups.
    pub own: Option<BackupSource>,
    /// What the spec selects instead of their newest state.
    pub choice: Option<RestoreChoice>,
    /// The hash of both.
    pub hash: String,
}

/// Other data than the newest of a namespace and name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreChoice {
    /// None: nothing is restored.
    pub request: Option<RestoreClusterRequest>,
    /// The cluster for which the choice is confirmed.
    pub cluster: Option<ClusterId>,
}

/// The settings of the nodes for their backups.
pub(super) fn settings(given: &Backup) -> impl Iterator<Item = (String, Setting)> {
    let declared = [
        (BACKUP_STORE, Some(&given.store)),
        ("backup_schedule", given.schedule.as_ref()),
        ("backup_keep", given.keep.as_ref()),
        ("backup_test_schedule", given.test_schedule.as_ref()),
    ];
    declared.into_iter().filter_map(|(name, value)| Some((name.to_owned(), Setting::Text(value?.clone()))))
}

/// The Secret with the credentials of backup stores. A node has only one.
pub(super) fn credentials(spec: &KVClusterSpec) -> Option<&str> {
    let of_backup = spec.backup.as_ref().and_then(|backup| backup.credentials.as_deref());
    of_backup.or_else(|| spec.restore.as_ref()?.credentials.as_deref())
}

impl Problems {
    /// The sources of a cluster whose backups have this name. None: it has no store.
    pub(super) fn restore(&mut self, spec: &KVClusterSpec, cluster_name: String) -> Option<RestoreSources> {
        let store = spec.backup.as_ref().map(|backup| backup.store.clone());
        let hash = format!("{:08x}", crc32c::crc32c(json!([store, spec.restore]).to_string().as_bytes()));
        let own = store.map(|store| BackupSource { store, cluster_name, ..BackupSource::default() });
        let choice = spec.restore.as_ref().and_then(|given| {
            self.restore_credentials(given, spec.backup.as_ref());
            self.restore_choice(given, own.as_ref())
        });
        (own.is_some() || choice.is_some()).then_some(RestoreSources { own, choice, hash })
    }

    /// None: the section selects the newest state of the own backups, which is the default.
    fn restore_choice(&mut self, given: &Restore, own: Option<&BackupSource>) -> Option<RestoreChoice> {
        let cluster = given.cluster_id.as_ref().and_then(|id| self.cluster_id("spec.restore.clusterId", id));
        if given.mode == Some(Switch::Disabled) {
            return Some(RestoreChoice { request: None, cluster });
        }
        let other = given.store.as_deref().filter(|store| own.is_none_or(|own| own.store != *store));
        let Some(mut source) = other.map(|url| self.restore_source(url)).or_else(|| own.cloned()) else {
            self.add("spec.restore.store", "is needed without spec.backup");
            return None;
        };
        source.backup = given.backup.clone().unwrap_or_default();
        let to = given.to.clone().unwrap_or_default();
        let is_default = Some(&source) == own && (to.is_empty() || to == LATEST);
        let request = RestoreClusterRequest { source: Some(source), to };
        (!is_default).then_some(RestoreChoice { request: Some(request), cluster })
    }

    fn restore_source(&mut self, url: &str) -> BackupSource {
        let (store, cluster) = match url.split_once('#') {
            Some((store, id)) => (store, self.cluster_id("spec.restore.store", id)),
            None => (url, None),
        };
        let cluster = cluster.map_or_default(|id| id.to_bytes().to_vec().into());
        BackupSource { store: store.to_owned(), cluster, ..BackupSource::default() }
    }

    fn cluster_id(&mut self, field: &str, text: &str) -> Option<ClusterId> {
        text.parse().inspect_err(|_| self.add(field, format!("{text:?} is not the UUID of a cluster"))).ok()
    }

    fn restore_credentials(&mut self, given: &Restore, backup: Option<&Backup>) {
        let of_backup = backup.and_then(|backup| backup.credentials.as_ref());
        if let (Some(own), Some(other)) = (&given.credentials, of_backup)
            && own != other
        {
            let message = format!(
                "{own:?} is not the Secret {other:?} of spec.backup, and nodes use one Secret for all stores: use \
                 the same, or set spec.backup once the cluster is restored, and remove spec.restore then"
            );
            self.add("spec.restore.credentials", message);
        }
    }
}
