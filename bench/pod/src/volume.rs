//! An ext4 file system on a loop device.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;

use crate::{control_group, run};

/// The kernel counts in these units, whatever the device has.
const SECTOR_BYTES: u64 = 512;

/// A mounted volume. Dropping it unmounts it, and keeps its image.
#[derive(Debug)]
pub struct Volume {
    folder: PathBuf,
    /// The name of the device, such as `loop0`.
    device: String,
}

/// What a device has done. Only differences are meaningful.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskUsage {
    pub reads: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
}

impl Volume {
    /// Mounts an image beside itself. If it does not exist, it is created with this size.
    pub fn mount(image: &Path, bytes: u64) -> anyhow::Result<Self> {
        if !image.exists() {
            File::create(image).and_then(|file| file.set_len(bytes))?;
            // Like the drivers of Kubernetes, this reserves no blocks for root.
            run(Command::new("mkfs.ext4").args(["-q", "-m0"]).arg(image))?;
        }
        let folder = image.with_extension("");
        fs::create_dir_all(&folder)?;
        // Otherwise the page cache of the image would hold the data outside of any memory limit.
        let path = run(Command::new("losetup").args(["--find", "--show", "--direct-io=on"]).arg(image))?;
        let mounted = run(Command::new("mount").arg(&path).arg(&folder));
        // The device then lasts only as long as the mount.
        run(Command::new("losetup").args(["--detach", &path]))?;
        mounted?;
        Ok(Self { folder, device: path.trim_start_matches("/dev/").to_owned() })
    }

    pub fn path(&self) -> &Path {
        &self.folder
    }

    /// Writes all dirty pages first, so that they count.
    pub fn usage(&self) -> anyhow::Result<DiskUsage> {
        run(Command::new("sync").arg("--file-system").arg(&self.folder))?;
        parse_usage(&self.attribute("stat")?).context("the device has no statistics")
    }

    /// The bytes that are in use.
    pub fn used_bytes(&self) -> anyhow::Result<u64> {
        let table = run(Command::new("df").args(["--output=used", "--block-size=1"]).arg(&self.folder))?;
        Ok(table.lines().last().unwrap_or_default().trim().parse()?)
    }

    /// `MAJOR:MINOR`.
    pub(crate) fn device_number(&self) -> anyhow::Result<String> {
        self.attribute("dev")
    }

    fn attribute(&self, name: &str) -> anyhow::Result<String> {
        let file = format!("/sys/block/{}/{name}", self.device);
        Ok(fs::read_to_string(&file).with_context(|| format!("cannot read {file}"))?.trim().to_owned())
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // This fails with version 2 of control groups, where the limit has ended with its group.
        let _ = self.device_number().and_then(|number| control_group::set_root_limit(&number, 0));
        if let Err(error) = run(Command::new("umount").arg(&self.folder)) {
            eprintln!("{error:#}");
        }
    }
}

fn parse_usage(statistics: &str) -> Option<DiskUsage> {
    let field = |number| statistics.split_whitespace().nth(number)?.parse::<u64>().ok();
    Some(DiskUsage {
        reads: field(0)?,
        read_bytes: field(2)? * SECTOR_BYTES,
        written_bytes: field(6)? * SECTOR_BYTES,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sectors_are_counted_as_bytes() {
        let expected = DiskUsage { reads: 3, read_bytes: 4_096, written_bytes: 1_024 };
        assert_eq!(parse_usage("   3 1 8 7   5 6 2 9 0"), Some(expected));
        assert_eq!(parse_usage("3 1 8"), None);
    }
}
