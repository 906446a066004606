//! The quotas of a table.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::byte_quantity::ByteQuantity;

/// The quotas of a table. Deletes always work.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Quota {
    /// The size of one replica of the table on disk, such as 10Gi. Above it, writes that may add data are
    /// rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kubernetes-validations" = [{
        "rule": "quantity(self).compareTo(quantity('1Mi')) >= 0",
        "message": "a storage quota must be at least 1Mi",
    }]))]
    pub bytes: Option<ByteQuantity>,
    /// The operations per second, over all nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub operations_per_second: Option<i32>,
}
