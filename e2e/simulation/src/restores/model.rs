//! The model of a table: all its writes, and how much of them a restore must return. It is derived from the
//! promises of the documents, and never from the contents of the store.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use proto::v1::TableRestore;

use super::cluster_id;

/// How much the clocks of the nodes and the client can differ.
pub const CLOCK_TOLERANCE_MS: u64 = 20;

/// The values of a table by key.
pub type Items = BTreeMap<String, String>;

/// A table, from its creation or restore until it is dropped or lost.
#[derive(Debug, Default)]
pub struct ModelTable {
    pub cluster: u8,
    pub id: u32,
    pub name: String,
    pub is_continuous: bool,
    /// The items with which it was restored. None: it was created.
    pub restored: Option<Items>,
    pub writes: Vec<Write>,
    pub dropped_ms: Option<u64>,
    /// None: nothing is certainly saved.
    pub saved: Option<SavedState>,
}

/// A put, or a delete without a value.
#[derive(Debug)]
pub struct Write {
    pub key: String,
    pub value: Option<String>,
    pub began_ms: u64,
    pub ended_ms: u64,
}

/// What is certainly in the store.
#[derive(Debug, Clone)]
pub struct SavedState {
    /// A backup with the table, and a time after its end.
    pub backup: String,
    pub backup_ms: u64,
    /// All writes up to this time are saved.
    pub until_ms: u64,
    /// Whether the store has damaged something since. A restore can fail then, but must not return less.
    pub may_be_damaged: bool,
}

impl ModelTable {
    /// Whether this is the table that a restore has read.
    pub fn is_source_of(&self, restore: &TableRestore) -> bool {
        let cluster = restore.source.clone().unwrap_or_default().cluster;
        cluster == cluster_id(self.cluster).to_bytes()[..] && restore.table == self.id
    }

    /// Records that continuous backup has saved the writes up to a time.
    pub fn save_changes(&mut self, until_ms: u64) {
        if let Some(saved) = self.saved.as_mut().filter(|saved| self.is_continuous && !saved.may_be_damaged) {
            saved.until_ms = until_ms;
        }
    }

    /// Checks that restored items are those of the reported time.
    pub fn check_items(&self, restore: &TableRestore, items: &Items) -> anyhow::Result<()> {
        ensure!(restore.items == Some(items.len() as u64), "the table has {} items", items.len());
        let from_ms = restore.time_ms;
        let to_ms = restore.until_ms.max(restore.time_ms);
        let first = self.restored.clone().unwrap_or_default();
        let written = self.writes.iter().map(|write| &write.key);
        for key in written.chain(first.keys()).chain(items.keys()).collect::<BTreeSet<_>>() {
            let mut possible = vec![first.get(key)];
            for write in self.writes.iter().filter(|write| write.key == *key) {
                if write.ended_ms + CLOCK_TOLERANCE_MS < from_ms {
                    possible.clear();
                }
                if write.began_ms <= to_ms + CLOCK_TOLERANCE_MS {
                    possible.push(write.value.as_ref());
                }
            }
            let found = items.get(key);
            ensure!(
                possible.contains(&found),
                "{key} is {found:?}, but was {possible:?} at the reported time"
            );
        }
        Ok(())
    }

    /// Checks that a restore without a time has every saved write.
    pub fn check_is_newest(&self, restore: &TableRestore) -> anyhow::Result<()> {
        let saved_ms = self.saved.as_ref().map_or(0, |saved| saved.until_ms);
        let missing_ms = saved_ms.saturating_sub(restore.time_ms);
        ensure!(
            missing_ms <= CLOCK_TOLERANCE_MS,
            "the restore of {} lacks {missing_ms} ms of saved changes",
            self.name
        );
        Ok(())
    }
}
