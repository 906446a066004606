//! The keys that a transaction may use together.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The keys that a transaction may use together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Transactions {
    /// Keys of one slot, which have a common {tag}. The table can be split.
    OneSlot,
    /// Any keys of the table. It stays in one partition.
    AnyKeys,
}
