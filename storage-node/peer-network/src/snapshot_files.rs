//! The files of a snapshot.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use state_machine::engine::{ExportedFile, PinnedState};
use state_machine::keys::KeyRange;
use state_machine::partition::Descriptor;

use super::scratch::ScratchFolder;

/// The snapshot data of a state machine.
#[derive(Clone)]
pub enum SnapshotFiles {
    /// A pinned state. No files are written until the snapshot is sent, because openraft requests
    /// the current snapshot far more often than it sends one.
    Lazy(Arc<dyn SnapshotSource>),
    /// Files from a peer, verified and on disk.
    Received(Arc<ReceivedFiles>),
}

/// Creates files one by one. It may block.
pub type SnapshotFileIterator = Box<dyn Iterator<Item = io::Result<ExportedFile>> + Send>;

/// A state that can be written to files.
pub trait SnapshotSource: Send + Sync {
    /// The approximate size of the files.
    fn approximate_bytes(&self) -> u64;

    /// What the partition owns in this state. None for the meta group.
    fn descriptor(&self) -> Option<Descriptor>;

    /// Writes the files into an empty folder, in the order in which they are sent. Each has at most
    /// 64 MiB. `from` is empty, or the end of the last file that is not needed again.
    fn files(&self, folder: &Path, from: &Bytes) -> io::Result<SnapshotFileIterator>;
}

/// The files of a source that consists of these ranges, which are in ascending order.
pub fn export(
    pinned: &Arc<dyn PinnedState>,
    ranges: Vec<KeyRange>,
    folder: &Path,
    from: &Bytes,
) -> SnapshotFileIterator {
    let rest = ranges.into_iter().filter_map(|range| range.starting_at(from)).collect();
    Box::new(Arc::clone(pinned).export(rest, folder).map(|file| Ok(file?)))
}

/// Files from a peer. Their lengths and checksums are verified, and they are synced. They are
/// deleted when this is dropped, so files that are still needed must be moved or copied before.
#[derive(Debug)]
pub struct ReceivedFiles {
    files: Vec<PathBuf>,
    bytes: u64,
    folder: Arc<ScratchFolder>,
}

impl ReceivedFiles {
    pub fn new(files: Vec<PathBuf>, folder: Arc<ScratchFolder>) -> Self {
        Self { bytes: files.iter().map(|path| size_of(path)).sum(), files, folder }
    }

    pub(super) fn folder(&self) -> &Arc<ScratchFolder> {
        &self.folder
    }

    /// Adds a complete file of the folder.
    pub(super) fn push(&mut self, file: PathBuf, bytes: u64) {
        self.files.push(file);
        self.bytes += bytes;
    }

    /// The size of the files.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The files, in the order in which they were sent.
    pub fn files(&self) -> &[PathBuf] {
        &self.files
    }
}

impl SnapshotFiles {
    pub(super) fn descriptor(&self) -> Option<Descriptor> {
        match self {
            Self::Lazy(source) => source.descriptor(),
            Self::Received(_) => None,
        }
    }

    /// The approximate size of the files, including those that are not written yet.
    pub(super) fn approximate_bytes(&self) -> u64 {
        match self {
            Self::Lazy(source) => source.approximate_bytes(),
            Self::Received(received) => received.bytes(),
        }
    }
}

/// The size of a file. 0 if it cannot be read: the same error occurs again when it is sent.
fn size_of(path: &Path) -> u64 {
    std::fs::metadata(path).map_or(0, |file| file.len())
}

impl fmt::Debug for SnapshotFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lazy(_) => f.write_str("a snapshot that is not written yet"),
            Self::Received(received) => write!(f, "{} files of a snapshot", received.files.len()),
        }
    }
}

/// Whether a file name of a snapshot is valid. It becomes part of a path on the receiver.
pub(super) fn is_file_name(name: &str) -> bool {
    (1..=128).contains(&name.len())
        && !name.starts_with('.')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::is_file_name;

    #[test]
    fn a_file_name_cannot_leave_its_folder() {
        for name in ["000012.sst", "records-1_b"] {
            assert!(is_file_name(name), "{name}");
        }
        for name in ["", ".", "..", ".hidden", "a/b", "../a", "a\\b", "a\0", &"x".repeat(129)] {
            assert!(!is_file_name(name), "{name}");
        }
    }
}
