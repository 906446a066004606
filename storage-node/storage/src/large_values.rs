//! The keys whose values were large when they were last read or written.
//!
//! The database tells the size of a value only after it has read it. A thousand such reads on a worker thread
//! would delay heartbeats for seconds.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

/// Reading this much takes far longer than a switch to another thread.
const LARGE_VALUE_BYTES: usize = 512 << 10;
/// A key replaces any other in its cell.
const CELLS: usize = 1 << 16;
/// These bits of a hash select the cell. So the cell has the size in their place.
const SIZE_MASK: u32 = CELLS as u32 - 1;
const SIZE_UNIT_BYTES: usize = 64 << 10;

/// A cache of hashes. A wrong answer only costs time.
#[derive(Debug, Default)]
pub(crate) struct LargeValues {
    /// Absent until there is a large value.
    cells: OnceLock<Box<[AtomicU32]>>,
}

impl LargeValues {
    pub(crate) fn is_empty(&self) -> bool {
        self.cells.get().is_none()
    }

    /// The size of a large value, rounded up.
    pub(crate) fn bytes(&self, key: &[u8]) -> Option<usize> {
        let (cell, hash) = self.cell(key)?;
        let content = cell.load(Ordering::Relaxed);
        (content != 0 && content & !SIZE_MASK == hash)
            .then_some((content & SIZE_MASK) as usize * SIZE_UNIT_BYTES)
    }

    pub(crate) fn record(&self, key: &[u8], value_bytes: usize) {
        let is_large = value_bytes >= LARGE_VALUE_BYTES;
        if is_large {
            self.cells.get_or_init(|| (0..CELLS).map(|_| AtomicU32::new(0)).collect());
        }
        match self.cell(key) {
            Some((cell, hash)) if is_large => {
                cell.store(hash | value_bytes.div_ceil(SIZE_UNIT_BYTES) as u32, Ordering::Relaxed);
            }
            Some((cell, hash)) if cell.load(Ordering::Relaxed) & !SIZE_MASK == hash => {
                cell.store(0, Ordering::Relaxed);
            }
            _ => {}
        }
    }

    fn cell(&self, key: &[u8]) -> Option<(&AtomicU32, u32)> {
        let cells = self.cells.get()?;
        let hash = crc32c::crc32c(key);
        Some((cells.get(hash as usize % CELLS)?, hash & !SIZE_MASK))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_large_until_it_has_a_small_value() {
        let values = LargeValues::default();
        values.record(b"a", 10);
        assert!(values.is_empty());
        values.record(b"a", LARGE_VALUE_BYTES);
        assert_eq!([values.bytes(b"a"), values.bytes(b"b")], [Some(LARGE_VALUE_BYTES), None]);
        values.record(b"a", 10);
        assert_eq!(values.bytes(b"a"), None);
    }
}
