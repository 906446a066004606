//! A small file system for a test, which can be filled.

use std::fs::{self, File};
use std::path::Path;

use anyhow::Context as _;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;
use tempfile::TempDir;

use crate::programs::run_blocking;

/// The smallest size that can be allocated.
const DISK_BLOCK_BYTES: u64 = 4_096;
/// The file that takes the space.
const BALLAST: &str = "ballast";

/// A tmpfs. Dropping it unmounts it.
#[derive(Debug)]
pub struct Disk {
    folder: TempDir,
}

impl Disk {
    /// Mounts a file system of this size; fails if mounting is not permitted.
    pub fn mount(mebibytes: u64) -> anyhow::Result<Self> {
        let folder = tempfile::Builder::new().prefix("trilith-disk-").tempdir()?;
        let size = format!("size={mebibytes}m");
        run_blocking("mount", &["-t", "tmpfs", "-o", &size, "tmpfs", &folder.path().display().to_string()])?;
        Ok(Self { folder })
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    /// See [`fill`].
    pub fn fill(&self, free_bytes: u64) -> anyhow::Result<()> {
        fill(self.path(), free_bytes)
    }

    /// See [`clear`].
    pub fn clear(&self) -> anyhow::Result<()> {
        clear(self.path())
    }
}

/// Fills the file system of a folder until this many bytes are free. A second call only adds or removes the
/// difference, so that a node never sees an empty disk in between.
pub fn fill(folder: &Path, free_bytes: u64) -> anyhow::Result<()> {
    let free = || statvfs(folder).map(|disk| disk.f_bavail * disk.f_frsize);
    let excess = || free().map(|free| free.saturating_sub(free_bytes));
    let ballast = File::options().write(true).create(true).truncate(false).open(folder.join(BALLAST))?;
    let mut size = ballast.metadata()?.len().saturating_sub(free_bytes.saturating_sub(free()?));
    ballast.set_len(size)?;
    let mut piece = excess()?;
    while piece >= DISK_BLOCK_BYTES {
        match fallocate(&ballast, FallocateFlags::empty(), size, piece) {
            Ok(()) => {
                size += piece;
                piece = excess()?;
            }
            // Another process has taken some of the space meanwhile.
            Err(Errno::NOSPC) => piece /= 2,
            Err(error) => return Err(error).context("filling the disk"),
        }
    }
    Ok(())
}

/// Undoes [`fill`].
pub fn clear(folder: &Path) -> anyhow::Result<()> {
    Ok(fs::remove_file(folder.join(BALLAST))?)
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Usually no process uses it any more. Otherwise it is unmounted when the last one exits.
        let _ = run_blocking("umount", &["--lazy", &self.path().display().to_string()]);
    }
}
