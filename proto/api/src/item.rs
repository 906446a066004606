//! Collections and their tree nodes in [`Item`] messages.

use crate::v1::{ContentKind, Item};
use bytes::Bytes;

impl ContentKind {
    /// Whether items of this kind have elements in place of a value.
    pub fn is_collection(self) -> bool {
        !matches!(self, Self::Bytes | Self::Text | Self::Json)
    }

    /// The name that users see.
    pub fn name(self) -> &'static str {
        match self {
            Self::Bytes => "bytes",
            Self::Text => "text",
            Self::Json => "json",
            Self::Hash => "hash",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "sorted_set",
            Self::Stream => "stream",
        }
    }
}

impl Item {
    /// The value for a line of text. That of a collection is its type and length: `(hash, length 3)`.
    pub fn display_value(&self) -> Bytes {
        match self.content().is_collection() {
            true => format!("({}, length {})", self.content().name(), self.size).into(),
            false => self.value.clone(),
        }
    }

    /// A tree node of the collection under a key, as it is in the data file of a backup.
    pub fn backup_tree_node(key: Bytes, number: u64, content: Bytes) -> Self {
        Self { key, value: content, size: number, ..Self::default() }
    }

    /// In the data file of a backup: the number of the tree node. None: this is an item.
    pub fn backup_tree_node_number(&self) -> Option<u64> {
        (self.size > 0).then_some(self.size)
    }

    /// The order of the items and tree nodes in a bucket of a backup: the key and the tree node number, 0 for
    /// an item.
    pub fn backup_position(&self) -> (&[u8], u64) {
        (&self.key, self.size)
    }
}
