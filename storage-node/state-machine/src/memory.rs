//! The state in memory, for simulations. A crash loses what was not flushed.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read};
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use parking_lot::RwLock;

use crate::engine::{
    Change, Changes, Export, ExportedFile, PinnedState, StateEngine, StateError, StateIterator, StateResult,
    StateView,
};
use crate::keys::KeyRange;

type Tree = BTreeMap<Bytes, Bytes>;

/// A state database that lives as long as its process, or as its simulated disk.
#[derive(Debug, Default)]
pub struct MemoryState {
    trees: RwLock<Trees>,
}

#[derive(Debug, Default)]
struct Trees {
    live: Arc<Tree>,
    flushed: Arc<Tree>,
}

impl MemoryState {
    /// An empty state.
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Simulates a crash: drops what was not flushed.
    pub fn crash(&self) {
        let mut trees = self.trees.write();
        trees.live = Arc::clone(&trees.flushed);
    }
}

/// A read allocates its value, as in a real database.
fn read(value: &Bytes) -> Bytes {
    Bytes::copy_from_slice(value)
}

impl StateView for MemoryState {
    fn get(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        Ok(self.trees.read().live.get(key).map(read))
    }

    fn iterate<'a>(&'a self, range: &KeyRange, reverse: bool) -> StateResult<Box<dyn StateIterator + 'a>> {
        let tree = Arc::clone(&self.trees.read().live);
        Ok(MemoryIterator::start(tree, range, reverse))
    }
}

impl StateEngine for MemoryState {
    fn write(&self, changes: Changes) -> StateResult<()> {
        let mut trees = self.trees.write();
        let live = Arc::make_mut(&mut trees.live);
        for change in changes.changes {
            match change {
                Change::Put(key, value) => {
                    live.insert(key, value);
                }
                Change::Delta(key, delta) => {
                    let value = crate::delta::merge(live.get(&key).map(|value| &value[..]), &[&delta]);
                    live.insert(key, value.into());
                }
                Change::Delete(key) => {
                    live.remove(&key);
                }
                Change::DeleteRange(range) => {
                    let gone: Vec<_> = within(live, &range).map(|(key, _)| key.clone()).collect();
                    gone.iter().for_each(|key| drop(live.remove(key)));
                }
            }
        }
        Ok(())
    }

    fn get_flushed(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        Ok(self.trees.read().flushed.get(key).map(read))
    }

    fn pin(&self) -> Arc<dyn PinnedState> {
        Arc::new(MemoryPinned(Arc::clone(&self.trees.read().live)))
    }

    fn flush(&self) -> StateResult<()> {
        let mut trees = self.trees.write();
        trees.flushed = Arc::clone(&trees.live);
        Ok(())
    }

    fn key_ranges_of(&self, files: &[PathBuf]) -> StateResult<Vec<KeyRange>> {
        files.iter().map(|file| Ok(read_export(file).map_err(failed(file))?.0)).collect()
    }

    fn replace(&self, files: &[PathBuf]) -> StateResult<()> {
        for file in files {
            let (range, pairs) = read_export(file).map_err(failed(file))?;
            let mut changes = Changes::default();
            changes.delete_range(range);
            pairs.into_iter().for_each(|(key, value)| changes.put(key, value));
            self.write(changes)?;
            fs::remove_file(file).map_err(failed(file))?;
        }
        self.flush()
    }

    fn import(&self, sorted: &[(Bytes, Bytes)], _folder: &Path) -> StateResult<()> {
        let mut trees = self.trees.write();
        let Trees { live, flushed } = &mut *trees;
        for tree in [live, flushed] {
            Arc::make_mut(tree).extend(sorted.iter().cloned());
        }
        Ok(())
    }

    fn approximate_bytes(&self, ranges: &[KeyRange]) -> u64 {
        size_of(&Arc::clone(&self.trees.read().live), ranges)
    }

    fn ranges_to_compact(&self, _min_bytes: u64, _max_range_bytes: u64) -> StateResult<Vec<KeyRange>> {
        Ok(Vec::new())
    }

    fn compact_range(&self, _range: &KeyRange) {}

    fn first_part(&self, range: &KeyRange, _max_bytes: u64) -> StateResult<KeyRange> {
        Ok(range.clone())
    }

    fn rewrite_range(&self, _range: &KeyRange) -> StateResult<()> {
        Ok(())
    }
}

fn size_of(tree: &Tree, ranges: &[KeyRange]) -> u64 {
    let pairs = ranges.iter().flat_map(|range| within(tree, range));
    pairs.map(|(key, value)| (key.len() + value.len()) as u64).sum()
}

/// The keys in a range, which may be empty.
fn within<'a>(tree: &'a Tree, range: &KeyRange) -> impl Iterator<Item = (&'a Bytes, &'a Bytes)> {
    let end = range.end.clone().max(range.start.clone());
    tree.range(range.start.clone()..end)
}

#[derive(Debug)]
struct MemoryPinned(Arc<Tree>);

impl StateView for MemoryPinned {
    fn get(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        Ok(self.0.get(key).map(read))
    }

    fn iterate<'a>(&'a self, range: &KeyRange, reverse: bool) -> StateResult<Box<dyn StateIterator + 'a>> {
        Ok(MemoryIterator::start(Arc::clone(&self.0), range, reverse))
    }
}

impl PinnedState for MemoryPinned {
    fn export(self: Arc<Self>, ranges: Vec<KeyRange>, folder: &Path) -> Export {
        let folder = folder.to_owned();
        Box::new(ranges.into_iter().enumerate().map(move |(number, range)| {
            let path = folder.join(format!("{number:06}.sst"));
            let mut out = Vec::new();
            let mut put = |bytes: &[u8]| {
                out.put_u32(bytes.len() as u32);
                out.put_slice(bytes);
            };
            put(&range.start);
            put(&range.end);
            for (key, value) in within(&self.0, &range) {
                put(key);
                put(value);
            }
            match fs::write(&path, out) {
                Ok(()) => Ok(ExportedFile { path, end: range.end }),
                Err(why) => {
                    Err(StateError::Database { path, what: "cannot be exported", why: why.to_string() })
                }
            }
        }))
    }

    fn approximate_bytes(&self, ranges: &[KeyRange]) -> u64 {
        size_of(&self.0, ranges)
    }
}

fn failed(file: &Path) -> impl Fn(io::Error) -> StateError + '_ {
    |why| StateError::Database { path: file.to_owned(), what: "cannot be ingested", why: why.to_string() }
}

type Contents = (KeyRange, Vec<(Bytes, Bytes)>);

fn read_export(file: &Path) -> io::Result<Contents> {
    let mut bytes = Vec::new();
    fs::File::open(file)?.read_to_end(&mut bytes)?;
    let mut bytes = Bytes::from(bytes);
    let mut take = || -> io::Result<Bytes> {
        let length = bytes.try_get_u32().map_err(io::Error::other)? as usize;
        if length > bytes.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(bytes.split_to(length))
    };
    let range = KeyRange { start: take()?, end: take()? };
    let mut pairs = Vec::new();
    while let Ok(key) = take() {
        pairs.push((key, take()?));
    }
    Ok((range, pairs))
}

struct MemoryIterator {
    tree: Arc<Tree>,
    range: KeyRange,
    reverse: bool,
    current: Option<(Bytes, Bytes)>,
}

impl MemoryIterator {
    fn start<'a>(tree: Arc<Tree>, range: &KeyRange, reverse: bool) -> Box<dyn StateIterator + 'a> {
        let mut iterator = Self { tree, range: range.clone(), reverse, current: None };
        iterator.seek(Bound::Included(range.start.clone()), Bound::Excluded(range.end.clone()));
        Box::new(iterator)
    }

    fn seek(&mut self, low: Bound<Bytes>, high: Bound<Bytes>) {
        let mut range = self.tree.range((low, high));
        let found = if self.reverse { range.next_back() } else { range.next() };
        self.current = found.map(|(key, value)| (key.clone(), value.clone()));
    }
}

impl StateIterator for MemoryIterator {
    fn current(&self) -> Option<(&[u8], &[u8])> {
        self.current.as_ref().map(|(key, value)| (&key[..], &value[..]))
    }

    fn advance(&mut self) -> StateResult<()> {
        let Some((key, _)) = self.current.take() else { return Ok(()) };
        if self.reverse {
            self.seek(Bound::Included(self.range.start.clone()), Bound::Excluded(key));
        } else if key < self.range.end {
            self.seek(Bound::Excluded(key), Bound::Excluded(self.range.end.clone()));
        }
        Ok(())
    }
}
