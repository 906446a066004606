//! The creation of a table from a backup.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The backup from which a table is created.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TableRestore {
    /// The id of the backup, in the store of the cluster. Default: the newest one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub backup: Option<String>,
    /// A time such as 2026-12-21T11:59:00Z, the name of a mark, or latest. Default: the newest saved state,
    /// or the moment of the backup if one is named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128))]
    pub to: Option<String>,
    /// The name of the table in the backup. Default: the name of this table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[A-Za-z0-9_][A-Za-z0-9_.-]*$"), length(min = 1, max = 128))]
    pub table: Option<String>,
}
