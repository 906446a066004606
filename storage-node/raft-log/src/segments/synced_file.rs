//! A file whose writes are durable when they return.
//!
//! If the file system allows it, writes bypass the page cache. That saves a copy, and a separate
//! call for the sync. Such writes must be aligned to blocks.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::OFlags;

/// Disks have blocks of this size, or of a fraction of it.
pub(crate) const BLOCK_BYTES: usize = 4096;
/// The size of the buffer that is kept for the next batch. Few batches are larger.
pub(crate) const MAX_KEPT_BUFFER_BYTES: usize = 3 << 20;

/// The file, with a buffer for aligned writes.
#[derive(Debug)]
pub(crate) struct SyncedFile {
    file: File,
    memory: Vec<u8>,
}

impl SyncedFile {
    /// Opens an existing file.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let open = |flags: OFlags| {
            OpenOptions::new().write(true).custom_flags(flags.bits().cast_signed()).open(path)
        };
        let file = match open(OFlags::DSYNC | OFlags::DIRECT) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => open(OFlags::DSYNC)?,
            opened => opened?,
        };
        Ok(Self { file, memory: Vec::new() })
    }

    /// Writes whole blocks at a block boundary. The rest of the last block is filled with zeros.
    pub(crate) fn write(&mut self, bytes: &[u8], at: u64) -> io::Result<()> {
        let offsets = (at..).step_by(MAX_KEPT_BUFFER_BYTES);
        bytes.chunks(MAX_KEPT_BUFFER_BYTES).zip(offsets).try_for_each(|(part, at)| self.write_part(part, at))
    }

    fn write_part(&mut self, bytes: &[u8], at: u64) -> io::Result<()> {
        let length = bytes.len().next_multiple_of(BLOCK_BYTES);
        if self.memory.len() < length + BLOCK_BYTES {
            self.memory = vec![0; length + BLOCK_BYTES];
        }
        let begin = self.memory.as_ptr().align_offset(BLOCK_BYTES);
        let blocks = self.memory.get_mut(begin..begin + length).ok_or(io::ErrorKind::OutOfMemory)?;
        let (filled, rest) = blocks.split_at_mut(bytes.len());
        filled.copy_from_slice(bytes);
        rest.fill(0);
        self.file.write_all_at(blocks, at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_write_needs_only_a_small_buffer() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("segment");
        std::fs::write(&path, [0; BLOCK_BYTES]).unwrap();
        let bytes: Vec<u8> = (0..2 * MAX_KEPT_BUFFER_BYTES + 5).map(|at| (at % 251) as u8).collect();
        let mut file = SyncedFile::open(&path).unwrap();
        file.write(&bytes, BLOCK_BYTES as u64).unwrap();
        assert!(std::fs::read(&path).unwrap()[BLOCK_BYTES..].starts_with(&bytes));
        assert_eq!(file.memory.len(), MAX_KEPT_BUFFER_BYTES + BLOCK_BYTES);
    }

    /// No other test would notice a missing sync, because none cuts the power.
    #[test]
    fn writes_are_synced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("segment");
        std::fs::write(&path, [0; BLOCK_BYTES]).unwrap();
        let opened = SyncedFile::open(&path).unwrap();
        assert!(rustix::fs::fcntl_getfl(&opened.file).unwrap().contains(OFlags::DSYNC));
    }
}
