//! The latency and the bandwidth of a network disk. The kernel limits the bandwidth, and `latency.c` adds the
//! latency to the calls of a process.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::str::FromStr;

use anyhow::{Context as _, bail};

use crate::{ControlGroup, Volume, run};

/// The figures of a basic volume at the large cloud providers.
const LATENCY_MICROSECONDS: u64 = 1_000;
const BYTES_PER_SECOND: u64 = 125 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskModel {
    /// The disk of this machine.
    Local,
    /// A read that misses the page cache takes a further millisecond.
    Cold,
    /// So does a sync. The disk also reads and writes at most 125 MiB in a second.
    Network,
}

/// A model whose library is compiled.
#[derive(Debug, Clone)]
pub struct ModelledDisk {
    model: DiskModel,
    library: PathBuf,
}

impl FromStr for DiskModel {
    type Err = anyhow::Error;

    fn from_str(name: &str) -> anyhow::Result<Self> {
        Ok(match name {
            "local" => Self::Local,
            "cold" => Self::Cold,
            "network" => Self::Network,
            _ => bail!("the disk must be local, cold or network"),
        })
    }
}

impl ModelledDisk {
    /// Compiles the library into a folder.
    pub fn prepare(model: DiskModel, folder: &Path) -> anyhow::Result<Self> {
        let source = folder.join("latency.c");
        let library = std::path::absolute(folder.join("latency.so"))?;
        if model != DiskModel::Local {
            fs::write(&source, include_str!("latency.c"))?;
            run(Command::new("cc").args(["-O2", "-shared", "-fPIC", "-o"]).args([&library, &source]))
                .context("a modelled disk needs a C compiler")?;
        }
        Ok(Self { model, library })
    }

    /// Limits a volume for a group with a memory limit. Returns the words before a command that uses the volume.
    pub fn attach(&self, volume: &Volume, group: &ControlGroup) -> anyhow::Result<Vec<String>> {
        let (mut words, sync_microseconds) = match self.model {
            DiskModel::Local => return Ok(Vec::new()),
            DiskModel::Cold => (Vec::new(), 0),
            DiskModel::Network => {
                (group.limit_device(&volume.device_number()?, BYTES_PER_SECOND)?, LATENCY_MICROSECONDS)
            }
        };
        words.extend([
            "env".to_owned(),
            format!("LD_PRELOAD={}", self.library.display()),
            format!("READ_MICROSECONDS={LATENCY_MICROSECONDS}"),
            format!("SYNC_MICROSECONDS={sync_microseconds}"),
        ]);
        Ok(words)
    }
}
