//! The identity of a table.

use crate::v1::{TableEntry, TableRestore};

impl TableEntry {
    /// Whether both entries describe one table. The id alone does not tell: it is used again after the metadata
    /// was set back.
    pub fn is_same_table(&self, other: &Self) -> bool {
        (self.table, self.identity) == (other.table, other.identity)
    }

    /// Whether a restore reads this table.
    pub fn is_source_of(&self, restore: &TableRestore) -> bool {
        (self.table, self.identity) == (restore.table, restore.identity)
    }
}
