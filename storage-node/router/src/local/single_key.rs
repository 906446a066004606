//! Reads one key without a snapshot, so that the read cache can serve it.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use state_machine::engine::{StateEngine, StateError, StateIterator, StateResult, StateView};
use state_machine::keys::{self, KeyRange};

/// The latest state, for a command that needs only one item and its tree nodes. Everything else fails with
/// `WouldBlock`.
///
/// Tree nodes change atomically with the version of their item. So a tree node belongs to the item that was
/// read if that is unchanged afterwards.
pub(crate) struct SingleKey<'a> {
    engine: &'a dyn StateEngine,
    /// The key and the result of the first read.
    item: OnceLock<(Vec<u8>, Option<Bytes>)>,
    large_value_bytes: OnceLock<usize>,
    is_cold: AtomicBool,
}

impl<'a> SingleKey<'a> {
    pub(crate) fn new(engine: &'a dyn StateEngine) -> Self {
        Self {
            engine,
            item: OnceLock::new(),
            large_value_bytes: OnceLock::new(),
            is_cold: AtomicBool::new(false),
        }
    }

    /// Whether the last read would have waited for the disk.
    pub(crate) fn is_cold(&self) -> bool {
        self.is_cold.load(Ordering::Relaxed)
    }

    /// The size of a value that was too large to read.
    pub(crate) fn large_value_bytes(&self) -> Option<usize> {
        self.large_value_bytes.get().copied()
    }

    fn read(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        if let Some(bytes) = self.engine.large_value_bytes(key) {
            self.large_value_bytes.get_or_init(|| bytes);
            return Err(StateError::WouldBlock);
        }
        let found = self.engine.try_get(key);
        self.is_cold.store(matches!(found, Err(StateError::WouldBlock)), Ordering::Relaxed);
        found
    }
}

impl StateView for SingleKey<'_> {
    fn get(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        let Some((item_key, item)) = self.item.get() else {
            let found = self.read(key)?;
            return Ok(self.item.get_or_init(|| (key.to_vec(), found)).1.clone());
        };
        keys::parse_tree_node(key)
            .filter(|(owner, _)| **owner == *keys::tree_node_owner(keys::user_key(item_key)))
            .ok_or(StateError::WouldBlock)?;
        let tree_node = self.read(key)?;
        if self.read(item_key)? == *item { Ok(tree_node) } else { Err(StateError::WouldBlock) }
    }

    fn iterate<'a>(&'a self, _range: &KeyRange, _reverse: bool) -> StateResult<Box<dyn StateIterator + 'a>> {
        Err(StateError::WouldBlock)
    }
}

#[cfg(test)]
mod tests {
    use placement::{Bucket, TableId};
    use state_machine::engine::Changes;
    use state_machine::memory::MemoryState;
    use storage::ReadCache;

    use super::*;

    #[test]
    fn a_tree_node_is_returned_only_with_the_item_that_was_written_with_it() {
        let cache = ReadCache::of(MemoryState::new(), 1 << 20);
        let [item, other] = [b"a", b"b"].map(|key| keys::item(TableId(1), Bucket(2), key));
        let tree_node = keys::tree_node(TableId(1), Bucket(2), b"a", 1);
        let write = |version: &'static str| {
            let mut changes = Changes::default();
            [&item, &tree_node].into_iter().for_each(|key| changes.put(key.clone(), Bytes::from(version)));
            cache.write(changes).unwrap();
        };
        write("1");
        for (version, next) in [("1", "2"), ("2", "3")] {
            let view = SingleKey::new(&*cache);
            assert_eq!([&item, &tree_node].map(|key| view.get(key).unwrap().unwrap()), [version; 2]);
            assert!(matches!(view.get(&other), Err(StateError::WouldBlock)));
            write(next);
            assert!(matches!(view.get(&tree_node), Err(StateError::WouldBlock)));
        }
    }
}
