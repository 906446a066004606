//! Fault injection into running nodes: wall clock and disk.

use std::fmt;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

use crate::programs::run_blocking;

const SOURCE: &str = include_str!("tampering.c");
/// The offset of the disk fault in the shared file, after the clock offset.
const DISK_FAULT_OFFSET: u64 = 8;

/// A disk fault, active from some call on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFault {
    /// The node is killed when it syncs a file.
    KilledAtSync = 1,
    /// The node is killed when it renames or removes a file.
    KilledAtRename = 2,
    /// Syncing a file fails.
    SyncFails = 3,
    /// Reading a file fails.
    ReadFails = 4,
    /// Syncing a file does not return until the fault is cleared.
    SyncHangs = 5,
}

impl fmt::Display for DiskFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::KilledAtSync => "is killed when it syncs",
            Self::KilledAtRename => "is killed when it renames or removes a file",
            Self::SyncFails => "cannot sync to its disk",
            Self::ReadFails => "cannot read from its disk",
            Self::SyncHangs => "waits for its disk",
        })
    }
}

/// Compiles the library that nodes are started with to inject faults.
pub(super) fn library(folder: &Path) -> anyhow::Result<PathBuf> {
    let source = folder.join("tampering.c");
    let library = folder.join("tampering.so");
    fs::write(&source, SOURCE)?;
    let from = source.display().to_string();
    let to = library.display().to_string();
    run_blocking("cc", &["-O2", "-shared", "-fPIC", "-o", &to, &from, "-ldl"])
        .context("fault injection needs a C compiler")?;
    Ok(library)
}

/// The injected faults of one node.
#[derive(Debug)]
pub(super) struct FaultInjection {
    library: PathBuf,
    file: PathBuf,
}

impl FaultInjection {
    /// Starts without faults.
    pub(super) fn new(library: PathBuf, file: PathBuf) -> anyhow::Result<Self> {
        let faults = Self { library, file };
        faults.set_clock(0)?;
        faults.set_disk(None)?;
        Ok(faults)
    }

    /// Sets the offset of the wall clock. It applies at once, and also after a restart of the node.
    pub(super) fn set_clock(&self, offset_ms: i64) -> anyhow::Result<()> {
        self.write(0, &offset_ms.to_ne_bytes())
    }

    /// Sets or clears the disk fault, and the number of calls that succeed before it.
    pub(super) fn set_disk(&self, fault: Option<(DiskFault, i32)>) -> anyhow::Result<()> {
        let (what, after) = fault.map_or((0, 0), |(what, after)| (what as i32, after));
        self.write(DISK_FAULT_OFFSET, &[what.to_ne_bytes(), after.to_ne_bytes()].concat())
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> anyhow::Result<()> {
        // Written in place, because the node has mapped the file.
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(&self.file)?;
        file.write_all_at(bytes, offset).with_context(|| format!("writing to {}", self.file.display()))
    }

    /// The prefix of a command line that runs a program with these faults.
    pub(super) fn prefix(&self) -> [String; 3] {
        let library = self.library.display();
        let file = self.file.display();
        ["env".to_owned(), format!("LD_PRELOAD={library}"), format!("TAMPERING_FILE={file}")]
    }
}
