//! The block cache in front of a slow disk. It has only a few keys, so most requests prefetch theirs.
//!
//! It decides which reads would wait. The values come from the state, unless a bug is injected.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use state_machine::engine::{Change, Changes, StateError, StateResult};
use tokio::time::Instant;

use crate::bugs::Bug;

const CAPACITY: usize = 8;
/// With the bug, a write does not invalidate a value that has been on its way from the disk for less than this.
const READ_TIME: Duration = Duration::from_millis(15);

#[derive(Debug)]
pub struct BlockCache {
    /// The oldest comes first.
    entries: VecDeque<Entry>,
    keeps_old_values: bool,
}

#[derive(Debug)]
struct Entry {
    key: Bytes,
    value: Option<Bytes>,
    arrives_at: Instant,
}

impl BlockCache {
    /// Two of three disks are slow. None: this one is fast, as are all in the search for another bug.
    pub fn of_new_disk(bug: Option<Bug>) -> Option<Self> {
        let keeps_old_values = bug == Some(Bug::PrefetchOfOldValue);
        let is_slow = keeps_old_values || bug.is_none() && rand::random_ratio(2, 3);
        is_slow.then(|| Self { entries: VecDeque::new(), keeps_old_values })
    }

    /// Records a read from the disk.
    pub fn load(&mut self, key: &[u8], value: Option<Bytes>) {
        if self.entries.iter().all(|entry| entry.key != key) {
            let arrives_at = runtime::seams::clock::now() + READ_TIME;
            self.entries.push_back(Entry { key: Bytes::copy_from_slice(key), value, arrives_at });
            self.entries.drain(..self.entries.len().saturating_sub(CAPACITY));
        }
    }

    /// Reads a key that has this value in the state.
    pub fn try_get(&self, key: &[u8], current: Option<Bytes>) -> StateResult<Option<Bytes>> {
        let entry = self.entries.iter().find(|entry| entry.key == key).ok_or(StateError::WouldBlock)?;
        Ok(if self.keeps_old_values { entry.value.clone() } else { current })
    }

    pub fn invalidate(&mut self, changes: &Changes) {
        let is_changed = |key: &Bytes| {
            changes.changes.iter().any(|change| match change {
                Change::Put(changed, _) | Change::Delta(changed, _) | Change::Delete(changed) => {
                    changed == key
                }
                Change::DeleteRange(range) => (&range.start..&range.end).contains(&key),
            })
        };
        let now = runtime::seams::clock::now();
        self.entries
            .retain(|entry| !is_changed(&entry.key) || self.keeps_old_values && now < entry.arrives_at);
    }
}
