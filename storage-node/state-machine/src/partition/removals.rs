//! Recent removals of keys, so that WATCH notices a key that appears and vanishes again.
//!
//! This is not part of the replicated state. In doubt, a key counts as removed, which only aborts a transaction.

use parking_lot::Mutex;

/// Keys share this many cells. The removal of another key in the same cell aborts a transaction too.
const CELLS: usize = 4096;

/// The revisions of removals in a partition.
#[derive(Debug)]
pub struct Removals(Mutex<Revisions>);

#[derive(Debug)]
struct Revisions {
    /// Of the last removal of any key.
    last: u64,
    /// Of the last removal in each cell. Empty until the first WATCH.
    cells: Vec<u64>,
}

impl Removals {
    /// Any key may have been removed up to this revision.
    pub fn new(revision: u64) -> Self {
        Self(Mutex::new(Revisions { last: revision, cells: Vec::new() }))
    }

    /// Distinguishes keys from now on.
    pub(crate) fn enable(&self) {
        let mut revisions = self.0.lock();
        let last = revisions.last;
        revisions.cells.resize(CELLS, last);
    }

    pub(crate) fn record(&self, key: &[u8], revision: u64) {
        let mut revisions = self.0.lock();
        revisions.last = revision;
        if let Some(cell) = revisions.cells.get_mut(cell_of(key)) {
            *cell = revision;
        }
    }

    pub(crate) fn record_all(&self, revision: u64) {
        let mut revisions = self.0.lock();
        revisions.last = revision;
        revisions.cells.fill(revision);
    }

    /// Whether a key may have been removed after a revision.
    pub(crate) fn may_have_removed(&self, key: &[u8], revision: u64) -> bool {
        let revisions = self.0.lock();
        *revisions.cells.get(cell_of(key)).unwrap_or(&revisions.last) > revision
    }
}

fn cell_of(key: &[u8]) -> usize {
    crc32c::crc32c(key) as usize % CELLS
}
