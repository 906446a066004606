//! A control group with a memory limit and no swap, or with a processor quota, as a container has. It needs root.

use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

const ROOT: &str = "/sys/fs/cgroup";
/// The default of the kernel and of Kubernetes.
const PERIOD_MICROSECONDS: f64 = 100_000.0;

/// A control group of version 1 or 2. Dropping it removes it, if its processes have exited.
#[derive(Debug)]
pub struct ControlGroup {
    folder: PathBuf,
}

impl ControlGroup {
    pub fn with_memory_limit(limit_bytes: u64) -> anyhow::Result<Self> {
        let group = Self::create("memory")?;
        if group.folder.join("memory.max").exists() {
            group.set("memory.max", limit_bytes)?;
            group.forbid_swap("memory.swap.max", 0)?;
        } else {
            group.set("memory.limit_in_bytes", limit_bytes)?;
            group.forbid_swap("memory.memsw.limit_in_bytes", limit_bytes)?;
        }
        Ok(group)
    }

    /// A group that has no processor quota yet.
    pub fn for_processor_quota() -> anyhow::Result<Self> {
        Self::create("cpu")
    }

    pub fn set_processor_quota(&self, cores: f64) -> anyhow::Result<()> {
        let file = if self.folder.join("cpu.max").exists() { "cpu.max" } else { "cpu.cfs_quota_us" };
        self.set(file, (cores * PERIOD_MICROSECONDS).round())
    }

    /// Moves a running process into this group.
    pub fn add(&self, process: impl Display) -> anyhow::Result<()> {
        self.set("cgroup.procs", process)
    }

    /// The words before a command that start it in this group. If a process were moved later, its
    /// earlier memory would not count.
    pub fn prefix(&self) -> [String; 4] {
        let processes = self.folder.join("cgroup.procs").display().to_string();
        ["sh", "-c", r#"echo $$ >"$0" && exec "$@""#, &processes].map(str::to_owned)
    }

    fn create(controller: &str) -> anyhow::Result<Self> {
        let memberships = fs::read_to_string("/proc/self/cgroup")?;
        let root = Path::new(ROOT);
        let mut memberships = memberships.lines().filter_map(|line| line.split_once(":/"));
        if let Some((_, own)) =
            memberships.find(|(names, _)| names.split([':', ',']).any(|name| name == controller))
        {
            // A container sees its own group as the root.
            let root = root.join(controller);
            return Self::create_in(&if root.join(own).exists() { root.join(own) } else { root });
        }
        // In version 2, only the root can have both processes and children with limits.
        fs::write(root.join("cgroup.subtree_control"), format!("+{controller}"))
            .with_context(|| format!("cannot enable the {controller} controller"))?;
        Self::create_in(root)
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

    fn set(&self, file: &str, value: impl Display) -> anyhow::Result<()> {
        fs::write(self.folder.join(file), value.to_string()).with_context(|| format!("cannot set {file}"))
    }
}

impl Drop for ControlGroup {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.folder) {
            eprintln!("cannot remove {}: {error}", self.folder.display());
        }
    }
}
