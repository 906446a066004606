//! The number and the hash of the items and tree nodes in a bucket, which the footer of its data file has.

use internal::BackupBucket;
use prost::Message as _;
use proto::v1::Item;
use sha2::{Digest as _, Sha256};

/// Adds up the items of a bucket, to compare them with a backup.
#[derive(Default)]
pub struct BucketDigest {
    items: u64,
    tree_nodes: u64,
    hash: Sha256,
    encoded: Vec<u8>,
}

impl BucketDigest {
    /// Adds the next item or tree node, in the order of a backup.
    pub fn add(&mut self, item: &Item) {
        self.encoded.clear();
        encode_item(item, &mut self.encoded);
        self.hash.update(&self.encoded);
        match item.backup_tree_node_number() {
            Some(_) => self.tree_nodes += 1,
            None => self.items += 1,
        }
    }

    /// The SHA-256 of the items.
    pub fn finish(self) -> [u8; 32] {
        self.hash.finalize().into()
    }

    /// How the items differ from those of a saved bucket. None: they are the same.
    pub fn difference(self, saved: &BackupBucket) -> Option<String> {
        if self.items != saved.items {
            return Some(format!("it has {} items instead of {}", self.items, saved.items));
        }
        if self.tree_nodes != saved.tree_nodes {
            return Some(format!(
                "its collections have {} tree nodes instead of {}",
                self.tree_nodes, saved.tree_nodes
            ));
        }
        let is_same = self.hash.finalize()[..] == saved.sha256[..];
        (!is_same).then(|| "its items do not match their checksum".to_owned())
    }
}

/// Encodes an item or a tree node as it is in the blocks of data files, without `ttl_ms`.
pub(crate) fn encode_item(item: &Item, encoded: &mut Vec<u8>) {
    let item = Item { ttl_ms: None, ..item.clone() };
    item.encode_length_delimited(encoded).expect("a vector grows as needed");
}
