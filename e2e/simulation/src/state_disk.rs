//! The state on a simulated disk, which can have one damaged file.
//!
//! The state is in memory, and has no files. A damaged file is a range of keys, with a smaller range in it
//! that cannot be read until the file is removed. That is harder than in RocksDB, where a key that was written
//! again can be read.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use state_machine::engine::{
    Changes, Export, PinnedState, StateEngine, StateError, StateIterator, StateResult, StateView,
};
use state_machine::keys::KeyRange;
use state_machine::memory::MemoryState;
use storage::damage::Damage;
use storage::{StateFile, StateFiles};

use crate::block_cache::BlockCache;
use crate::bugs::Bug;

/// The states that were set aside, by their folders.
pub type QuarantinedStates = Arc<Mutex<BTreeMap<PathBuf, Arc<StateDisk>>>>;

/// A state, and its damage.
#[derive(Debug, Default)]
pub struct StateDisk {
    /// The keys, without any damage.
    pub memory: Arc<MemoryState>,
    faults: Arc<Mutex<Faults>>,
    quarantined: QuarantinedStates,
    /// None: the disk is fast.
    block_cache: Option<Mutex<BlockCache>>,
}

#[derive(Debug, Default)]
struct Faults {
    /// The file, and its unreadable keys.
    file: Option<(StateFile, KeyRange)>,
    /// A compaction has read the file, so writes fail until the state is opened again.
    is_read_only: bool,
    has_damaged_manifest: bool,
    /// That of the node that has opened the state.
    damage: Arc<Damage>,
}

pub fn all_keys() -> KeyRange {
    KeyRange { start: Bytes::new(), end: Bytes::from_static(&[0xff; 8]) }
}

fn corrupt(why: &str) -> StateError {
    StateError::Corrupt { path: PathBuf::from("state"), why: why.to_owned() }
}

impl Faults {
    fn read(&self, keys: &KeyRange) -> StateResult<()> {
        let Some((file, _)) = self.file.as_ref().filter(|(_, block)| block.overlaps(keys)) else {
            return Ok(());
        };
        self.damage.record_state_file(file.number, "a simulated file fails its checksum");
        Err(corrupt("a block fails its checksum"))
    }

    fn get(&self, key: &[u8]) -> StateResult<()> {
        if self.file.is_none() {
            return Ok(());
        }
        self.read(&KeyRange { start: Bytes::copy_from_slice(key), end: [key, &[0]].concat().into() })
    }

    fn write(&self) -> StateResult<()> {
        if !self.is_read_only {
            return Ok(());
        }
        self.damage.restart.cancel();
        self.read(&all_keys())
    }
}

impl StateDisk {
    /// An empty state. Its checkpoints are added to `kept`.
    pub fn new(quarantined: &QuarantinedStates, bug: Option<Bug>) -> Arc<Self> {
        let block_cache = BlockCache::of_new_disk(bug).map(Mutex::new);
        Arc::new(Self { quarantined: Arc::clone(quarantined), block_cache, ..Self::default() })
    }

    /// Opens the state for a node.
    pub fn open(&self, damage: Arc<Damage>) -> StateResult<()> {
        let mut faults = self.faults.lock();
        faults.damage = damage;
        faults.is_read_only = false;
        if faults.has_damaged_manifest { Err(corrupt("the manifest fails its checksum")) } else { Ok(()) }
    }

    /// Damages a file. With `by_compaction`, a compaction reads it at once.
    pub fn damage_file(&self, file: StateFile, block: KeyRange, by_compaction: bool) {
        let mut faults = self.faults.lock();
        faults.file = Some((file, block));
        faults.is_read_only = by_compaction;
    }

    /// Damages the manifest, so that the state does not open again.
    pub fn damage_manifest(&self) {
        self.faults.lock().has_damaged_manifest = true;
    }

    /// Whether a file is damaged.
    pub fn is_damaged(&self) -> bool {
        let faults = self.faults.lock();
        faults.file.is_some() || faults.has_damaged_manifest
    }

    /// The keys and values in a range.
    pub fn contents(&self, range: &KeyRange) -> StateResult<Vec<(Bytes, Bytes)>> {
        let mut iterator = self.memory.iterate(range, false)?;
        let mut contents = Vec::new();
        while let Some((key, value)) = iterator.current() {
            contents.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            iterator.advance()?;
        }
        Ok(contents)
    }
}

impl StateFiles for StateDisk {
    fn list(&self) -> StateResult<Vec<StateFile>> {
        Ok(self.faults.lock().file.iter().map(|(file, _)| file.clone()).collect())
    }

    fn verify(&self, file: &StateFile) -> StateResult<()> {
        self.faults.lock().read(&file.all_keys())
    }

    fn set_compactions(&self, _enabled: bool) -> StateResult<()> {
        Ok(())
    }

    fn checkpoint(&self, folder: &Path) -> StateResult<()> {
        self.flush()?;
        let copy = Self::default();
        copy.memory.import(&self.contents(&all_keys())?, folder)?;
        copy.faults.lock().file.clone_from(&self.faults.lock().file);
        std::fs::create_dir(folder).map_err(|why| corrupt(&why.to_string()))?;
        self.quarantined.lock().insert(folder.to_owned(), Arc::new(copy));
        Ok(())
    }

    fn remove(&self, file: &StateFile) -> StateResult<bool> {
        let left = self.contents(&file.all_keys())?;
        assert!(left.is_empty(), "a file is removed, but its keys are not deleted: {left:?}");
        self.faults.lock().file = None;
        Ok(true)
    }
}

impl StateView for StateDisk {
    fn get(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        self.faults.lock().get(key)?;
        let found = self.memory.get(key)?;
        self.block_cache.iter().for_each(|cache| cache.lock().load(key, found.clone()));
        Ok(found)
    }

    fn iterate<'a>(&'a self, range: &KeyRange, reverse: bool) -> StateResult<Box<dyn StateIterator + 'a>> {
        self.faults.lock().read(range)?;
        self.memory.iterate(range, reverse)
    }
}

impl StateEngine for StateDisk {
    fn write(&self, changes: Changes) -> StateResult<()> {
        self.faults.lock().write()?;
        self.block_cache.iter().for_each(|cache| cache.lock().invalidate(&changes));
        self.memory.write(changes)
    }

    fn has_slow_reads(&self) -> bool {
        self.block_cache.is_some()
    }

    fn try_get(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        let Some(cache) = &self.block_cache else { return self.get(key) };
        self.faults.lock().get(key)?;
        cache.lock().try_get(key, self.memory.get(key)?)
    }

    fn get_flushed(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        self.faults.lock().get(key)?;
        self.memory.get_flushed(key)
    }

    fn pin(&self) -> Arc<dyn PinnedState> {
        Arc::new(PinnedDisk { memory: self.memory.pin(), faults: Arc::clone(&self.faults) })
    }

    fn flush(&self) -> StateResult<()> {
        self.faults.lock().write()?;
        self.memory.flush()
    }

    fn key_ranges_of(&self, files: &[PathBuf]) -> StateResult<Vec<KeyRange>> {
        self.memory.key_ranges_of(files)
    }

    fn replace(&self, files: &[PathBuf]) -> StateResult<()> {
        self.faults.lock().write()?;
        self.memory.replace(files)
    }

    fn import(&self, sorted: &[(Bytes, Bytes)], folder: &Path) -> StateResult<()> {
        self.faults.lock().write()?;
        self.memory.import(sorted, folder)
    }

    fn approximate_bytes(&self, ranges: &[KeyRange]) -> u64 {
        self.memory.approximate_bytes(ranges)
    }

    fn ranges_to_compact(&self, min_bytes: u64, max_range_bytes: u64) -> StateResult<Vec<KeyRange>> {
        self.memory.ranges_to_compact(min_bytes, max_range_bytes)
    }

    fn compact_range(&self, range: &KeyRange) {
        self.memory.compact_range(range);
    }

    fn first_part(&self, range: &KeyRange, max_bytes: u64) -> StateResult<KeyRange> {
        self.memory.first_part(range, max_bytes)
    }

    fn rewrite_range(&self, range: &KeyRange) -> StateResult<()> {
        self.memory.rewrite_range(range)
    }
}

#[derive(Debug)]
struct PinnedDisk {
    memory: Arc<dyn PinnedState>,
    faults: Arc<Mutex<Faults>>,
}

impl StateView for PinnedDisk {
    fn get(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        self.faults.lock().get(key)?;
        self.memory.get(key)
    }

    fn iterate<'a>(&'a self, range: &KeyRange, reverse: bool) -> StateResult<Box<dyn StateIterator + 'a>> {
        self.faults.lock().read(range)?;
        self.memory.iterate(range, reverse)
    }
}

impl PinnedState for PinnedDisk {
    fn export(self: Arc<Self>, ranges: Vec<KeyRange>, folder: &Path) -> Export {
        match ranges.iter().try_for_each(|range| self.faults.lock().read(range)) {
            Ok(()) => Arc::clone(&self.memory).export(ranges, folder),
            Err(error) => Box::new(std::iter::once(Err(error))),
        }
    }

    fn approximate_bytes(&self, ranges: &[KeyRange]) -> u64 {
        self.memory.approximate_bytes(ranges)
    }
}
