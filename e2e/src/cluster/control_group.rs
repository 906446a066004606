//! A control group with a memory limit and no swap, as a container has. It needs root.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

const ROOT: &str = "/sys/fs/cgroup";

/// A control group of version 1 or 2. Dropping it removes it, if its processes have exited.
#[derive(Debug)]
pub struct ControlGroup {
    folder: PathBuf,
}

impl ControlGroup {
    pub fn create(limit_bytes: u64) -> anyhow::Result<Self> {
        let memberships = fs::read_to_string("/proc/self/cgroup")?;
        let root = Path::new(ROOT);
        if let Some((_, own)) = memberships.lines().find_map(|line| line.split_once(":memory:/")) {
            // A container sees its own group as the root.
            let root = root.join("memory");
            let parent = if root.join(own).exists() { root.join(own) } else { root };
            let group = Self::create_in(&parent)?;
            group.set("memory.limit_in_bytes", limit_bytes)?;
            group.forbid_swap("memory.memsw.limit_in_bytes", limit_bytes)?;
            return Ok(group);
        }
        // In version 2, only the root can have both processes and children with limits.
        fs::write(root.join("cgroup.subtree_control"), "+memory").context("cannot enable memory limits")?;
        let group = Self::create_in(root)?;
        group.set("memory.max", limit_bytes)?;
        group.forbid_swap("memory.swap.max", 0)?;
        Ok(group)
    }

    /// The words before a command that start it in this group. If a process were moved later, its
    /// earlier memory would not count.
    pub fn prefix(&self) -> [String; 4] {
        let processes = self.folder.join("cgroup.procs").display().to_string();
        ["sh", "-c", r#"echo $$ >"$0" && exec "$@""#, &processes].map(str::to_owned)
    }

    fn create_in(parent: &Path) -> anyhow::Result<Self> {
        let folder = parent.join(format!("trilith-e2e-{:08x}", rand::random::<u32>()));
        fs::create_dir(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
        Ok(Self { folder })
    }

    fn forbid_swap(&self, file: &str, bytes: u64) -> anyhow::Result<()> {
        if self.folder.join(file).exists() {
            return self.set(file, bytes);
        }
        let devices = fs::read_to_string("/proc/swaps").unwrap_or_default().lines().skip(1).count();
        ensure!(devices == 0, "the kernel cannot limit swap: run `swapoff --all`");
        Ok(())
    }

    fn set(&self, file: &str, bytes: u64) -> anyhow::Result<()> {
        fs::write(self.folder.join(file), bytes.to_string()).with_context(|| format!("cannot set {file}"))
    }
}

impl Drop for ControlGroup {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.folder) {
            eprintln!("cannot remove {}: {error}", self.folder.display());
        }
    }
}
