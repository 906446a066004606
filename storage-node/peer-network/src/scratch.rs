//! The folder for snapshots while they are sent and received.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, io};

use encryption::Cipher;
use runtime::seams::random;
use storage::disk::DiskMonitor;

/// A folder whose contents are not needed after a restart.
#[derive(Debug)]
pub struct Scratch {
    path: PathBuf,
    disk: Arc<DiskMonitor>,
    cipher: Option<Cipher>,
    made: AtomicU64,
}

/// A folder in [`Scratch`]. Dropping it deletes the folder with its contents.
#[derive(Debug)]
pub struct ScratchFolder {
    path: PathBuf,
}

impl Scratch {
    /// Opens the folder and deletes what an earlier process has left in it. `disk` is the disk of
    /// the folder.
    pub fn open(path: impl Into<PathBuf>, disk: Arc<DiskMonitor>) -> io::Result<Self> {
        let path = path.into();
        match fs::remove_dir_all(&path) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        fs::create_dir_all(&path)?;
        Ok(Self { path, disk, cipher: None, made: AtomicU64::new(0) })
    }

    /// The same folder, with encrypted files.
    #[must_use]
    pub fn encrypted(self, cipher: Option<Cipher>) -> Self {
        Self { cipher, ..self }
    }

    /// Encrypts the files. They are decrypted when they are sent, because each node has its own key.
    pub(crate) fn cipher(&self) -> Option<&Cipher> {
        self.cipher.as_ref()
    }

    /// The disk of the folder.
    pub fn disk(&self) -> &Arc<DiskMonitor> {
        &self.disk
    }

    /// Creates an empty folder. The number makes its name unique within this process. The random
    /// part avoids names that were created by hand.
    pub fn folder(&self, purpose: &str) -> io::Result<ScratchFolder> {
        let number = self.made.fetch_add(1, Ordering::Relaxed);
        let path = self.path.join(format!("{purpose}-{number}-{:016x}", random::next_u64()));
        fs::create_dir(&path)?;
        Ok(ScratchFolder { path })
    }
}

impl ScratchFolder {
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for ScratchFolder {
    /// Deleting a few files is fast enough to be done on any thread. If it fails, the next start
    /// deletes them.
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "the folder of a snapshot could not be deleted");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_are_deleted_when_dropped_and_at_the_next_start() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("scratch");
        let disk = Arc::new(DiskMonitor::new(root.path(), 0).unwrap());
        let scratch = Scratch::open(&path, Arc::clone(&disk)).unwrap();
        let first = scratch.folder("send").unwrap();
        let second = scratch.folder("send").unwrap();
        assert_ne!(first.path(), second.path());
        let gone = first.path().to_owned();
        drop(first);
        assert!(!gone.exists());
        std::mem::forget(second);
        Scratch::open(&path, disk).unwrap();
        assert_eq!(fs::read_dir(&path).unwrap().count(), 0);
    }
}
