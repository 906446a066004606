//! Converts the backup section of the spec to node settings, and the restore section to the source of
//! the backup.

use std::collections::BTreeMap;

use crds::KVClusterSpec;
use crds::cluster::{Backup, Restore};
use placement::ClusterId;
use proto::v1::BackupSource;

use super::{Problems, Setting};

/// The Secret with the credentials of backup stores. A node has only one.
pub(super) fn credentials(spec: &KVClusterSpec) -> Option<&str> {
    let of_backup = spec.backup.as_ref().and_then(|backup| backup.credentials.as_deref());
    of_backup.or_else(|| spec.restore.as_ref()?.credentials.as_deref())
}

impl Problems {
    /// Adds the settings from `backup` to those from `config`.
    pub(super) fn backup(
        &mut self,
        given: Option<&Backup>,
        mut settings: BTreeMap<String, Setting>,
    ) -> BTreeMap<String, Setting> {
        let Some(given) = given else { return settings };
        let declared = [
            ("store", "backup_store", Some(&given.store)),
            ("schedule", "backup_schedule", given.schedule.as_ref()),
            ("keep", "backup_keep", given.keep.as_ref()),
            ("testSchedule", "backup_test_schedule", given.test_schedule.as_ref()),
        ];
        for (field, name, value) in declared {
            let Some(value) = value else { continue };
            if settings.insert(name.to_owned(), Setting::Text(value.clone())).is_some() {
                self.is_set_twice(name, field);
            }
        }
        if given.credentials.is_some() && settings.contains_key("backup_credentials") {
            self.is_set_twice("backup_credentials", "credentials");
        }
        settings
    }

    fn is_set_twice(&mut self, name: &str, field: &str) {
        let message = format!("is also set by spec.backup.{field}: remove one of them");
        self.add(format!("spec.config[{name}]"), message);
    }

    /// The backup that a new cluster is restored from.
    pub(super) fn restore(&mut self, given: &Restore, backup: Option<&Backup>) -> BackupSource {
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
        let (store, cluster) = given.store.split_once('#').unwrap_or((given.store.as_str(), ""));
        let id = cluster.parse::<ClusterId>().ok();
        if id.is_none() && !cluster.is_empty() {
            self.add("spec.restore.store", format!("{cluster:?} is not the UUID of a cluster"));
        }
        BackupSource {
            cluster_name: String::new(),
            store: store.to_owned(),
            cluster: id.map(|id| id.to_bytes().to_vec().into()).unwrap_or_default(),
            backup: given.backup.clone().unwrap_or_default(),
        }
    }
}
