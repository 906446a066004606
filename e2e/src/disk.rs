//! A small file system for a test, which can be filled.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;
use tempfile::TempDir;

use crate::Scenario;
use crate::programs::run_blocking;

/// The smallest size that can be allocated.
const PAGE_BYTES: u64 = 4_096;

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

    /// Like [`Disk::mount`]. None: mounting is not permitted, and the scenario is skipped.
    pub fn mount_or_skip(scenario: &Scenario, mebibytes: u64) -> Option<Self> {
        let skip = |error: &anyhow::Error| {
            scenario.log(format_args!("skipped: a small file system cannot be mounted here: {error:#}"));
        };
        Self::mount(mebibytes).inspect_err(skip).ok()
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Fills the file system until this many bytes are free.
    pub fn fill(&self, free_bytes: u64) -> anyhow::Result<()> {
        let ballast = File::create(self.ballast())?;
        let (mut size, mut piece) = (0, self.free()?.saturating_sub(free_bytes));
        while piece >= PAGE_BYTES {
            match fallocate(&ballast, FallocateFlags::empty(), size, piece) {
                Ok(()) => {
                    size += piece;
                    piece = self.free()?.saturating_sub(free_bytes);
                }
                // Another process has taken some of the space meanwhile.
                Err(Errno::NOSPC) => piece /= 2,
                Err(error) => return Err(error).context("filling the disk"),
            }
        }
        Ok(())
    }

    /// Undoes [`Disk::fill`].
    pub fn clear(&self) -> anyhow::Result<()> {
        Ok(fs::remove_file(self.ballast())?)
    }

    fn free(&self) -> anyhow::Result<u64> {
        let disk = statvfs(self.path())?;
        Ok(disk.f_bavail * disk.f_frsize)
    }

    fn ballast(&self) -> PathBuf {
        self.path().join("ballast")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Usually no process uses it any more. Otherwise it is unmounted when the last one exits.
        let _ = run_blocking("umount", &["--lazy", &self.path().display().to_string()]);
    }
}
