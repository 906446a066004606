//! Backups of a cluster, and its creation from a backup.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Switch;

/// Where and when a cluster is backed up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// The URL of the store, such as s3://company/backups?region=eu-central-1, gs://BUCKET/FOLDER or
    /// az://CONTAINER/FOLDER.
    #[schemars(regex(pattern = r"^(file|s3|gs|az|abfss)://[^\s#]+$"), length(max = 1024))]
    pub store: String,
    /// The Secret with the credentials of the store, such as aws_access_key_id and
    /// aws_secret_access_key, and optionally with encryption_key, which encrypts the backups. Changed
    /// values apply without a restart. Default: the identity of the ServiceAccount.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials: Option<String>,
    /// When backups start: the five fields of cron, and optionally a time zone, such as 0 3 * * *
    /// Europe/Berlin. Default: only on request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub schedule: Option<String>,
    /// Which backups are kept, such as last=7,weekly=4,monthly=12. The others are deleted after the next
    /// successful backup. Default: all are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub keep: Option<String>,
    /// When the newest backup is tested by restoring it, in the format of schedule. Default: only on
    /// request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub test_schedule: Option<String>,
}

/// Which data a cluster without tables gets, instead of the newest of its namespace and name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Restore {
    /// Confirms this section for the cluster with this status.clusterId. This is needed if the store of
    /// spec.backup has backups of this namespace and name. A later cluster restores the newest of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$"), length(max = 36))]
    pub cluster_id: Option<String>,
    /// Disabled restores nothing: the cluster continues with the data that it has, if any. Default: Enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<Switch>,
    /// The URL of the store. To select one of its clusters, append # and the UUID. Default: the store of
    /// spec.backup, and the last cluster of this namespace and name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        regex(
            pattern = r"^(file|s3|gs|az|abfss)://[^\s#]+(#[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12})?$"
        ),
        length(max = 1024)
    )]
    pub store: Option<String>,
    /// The Secret with the credentials of the store, and with the encryption_key of the backup. Default:
    /// that of spec.backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials: Option<String>,
    /// The id of the backup. Default: the newest one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub backup: Option<String>,
    /// A time such as 2026-12-21T11:59:00Z, the name of a mark, or latest. Default: the newest saved state,
    /// or the moment of the backup if one is named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128))]
    pub to: Option<String>,
}
