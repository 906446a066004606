//! An index of changed records by revision, for nodes that watch the map.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use placement::Revision;

use super::records::RecordKey;

/// The number of dropped tables and partitions that are listed. A watcher whose revision is older
/// than the oldest of them gets the full map.
pub(crate) const MAX_LISTED_DROPS: usize = 10_000;

/// The last change of each record, by record and by revision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ChangeIndex {
    by_key: BTreeMap<RecordKey, Revision>,
    by_revision: BTreeSet<(Revision, RecordKey)>,
    drops: BTreeSet<(Revision, RecordKey)>,
    /// Drops up to this revision are no longer listed.
    pruned: Revision,
}

impl ChangeIndex {
    /// Creates an index whose drops up to a revision were pruned.
    pub(crate) fn with_pruned(pruned: Revision) -> Self {
        Self { pruned, ..Self::default() }
    }

    /// The newest revision whose drops were pruned.
    pub(crate) fn pruned(&self) -> Revision {
        self.pruned
    }

    /// Gives all watchers with an earlier revision the full map.
    pub(crate) fn reset_watchers(&mut self, revision: Revision) {
        self.pruned = self.pruned.max(revision);
    }

    /// The revision of the last change of a record.
    pub(crate) fn changed_at(&self, key: RecordKey) -> Option<Revision> {
        self.by_key.get(&key).copied()
    }

    /// Records that a record changed or, if the key is a drop, was dropped.
    pub(crate) fn record(&mut self, key: RecordKey, revision: Revision) {
        self.remove(key);
        self.by_key.insert(key, revision);
        self.by_revision.insert((revision, key));
        if key.is_drop() {
            self.drops.insert((revision, key));
        }
    }

    /// Removes a record from the index.
    pub(crate) fn remove(&mut self, key: RecordKey) {
        if let Some(before) = self.by_key.remove(&key) {
            self.by_revision.remove(&(before, key));
            self.drops.remove(&(before, key));
        }
    }

    /// Removes the oldest drops, except the last `kept`, and returns them.
    pub(crate) fn prune_drops(&mut self, kept: usize) -> Vec<RecordKey> {
        let mut forgotten = Vec::new();
        while self.drops.len() > kept {
            let Some((revision, key)) = self.drops.first().copied() else { break };
            self.remove(key);
            self.pruned = self.pruned.max(revision);
            forgotten.push(key);
        }
        forgotten
    }

    /// The records that changed after a revision, oldest change first.
    pub(crate) fn since(&self, revision: Revision) -> impl Iterator<Item = RecordKey> {
        let from = (Revision(revision.0.saturating_add(1)), RecordKey::Head);
        self.by_revision.range((Bound::Included(from), Bound::Unbounded)).map(|(_, key)| *key)
    }
}

#[cfg(test)]
mod tests {
    use placement::TableId;

    use super::*;

    #[test]
    fn a_record_is_listed_once_at_its_last_change() {
        let mut index = ChangeIndex::default();
        let table = RecordKey::Table(TableId(1));
        index.record(table, Revision(1));
        index.record(RecordKey::Table(TableId(2)), Revision(2));
        index.record(table, Revision(3));
        assert_eq!(index.since(Revision(0)).collect::<Vec<_>>(), [RecordKey::Table(TableId(2)), table]);
        assert_eq!(index.since(Revision(2)).collect::<Vec<_>>(), [table]);
        assert_eq!(index.since(Revision(3)).count(), 0);
    }

    #[test]
    fn the_oldest_drops_are_pruned_first() {
        let mut index = ChangeIndex::default();
        for number in 1..=5 {
            index.record(RecordKey::DroppedTable(TableId(number)), Revision(u64::from(number) * 10));
        }
        let pruned = index.prune_drops(3);
        assert_eq!(pruned, [RecordKey::DroppedTable(TableId(1)), RecordKey::DroppedTable(TableId(2))]);
        assert_eq!(index.pruned(), Revision(20));
        assert_eq!(index.since(Revision(0)).count(), 3);
    }
}
