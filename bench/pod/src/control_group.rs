//! A control group with a memory limit and no swap, or with a processor quota, as a container has. It needs root.

use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};

const ROOT: &str = "/sys/fs/cgroup";
/// The default of the kernel and of Kubernetes.
const DEFAULT_PERIOD: Duration = Duration::from_millis(100);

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

    /// Sets a quota with the period of Kubernetes.
    pub fn set_processor_quota(&self, cores: f64) -> anyhow::Result<()> {
        self.set_processor_quota_per(DEFAULT_PERIOD, cores)
    }

    /// A process that has used its quota waits for the next period.
    pub fn set_processor_quota_per(&self, period: Duration, cores: f64) -> anyhow::Result<()> {
        let [quota, period] = [period.mul_f64(cores), period].map(|time| time.as_micros());
        if self.folder.join("cpu.max").exists() {
            return self.set("cpu.max", format_args!("{quota} {period}"));
        }
        self.set("cpu.cfs_period_us", period)?;
        self.set("cpu.cfs_quota_us", quota)
    }

    /// Limits the reads and the writes of a device, each. `number` is `MAJOR:MINOR`. Returns the words before a
    /// command that the limit needs.
    pub(crate) fn limit_device(&self, number: &str, bytes_per_second: u64) -> anyhow::Result<Vec<String>> {
        let root = Path::new(ROOT);
        if root.join("cgroup.controllers").exists() {
            fs::write(root.join("cgroup.subtree_control"), "+io")
                .context("cannot enable the io controller")?;
            self.set("io.max", format_args!("{number} rbps={bytes_per_second} wbps={bytes_per_second}"))?;
            return Ok(Vec::new());
        }
        // In version 1, the kernel writes dirty pages for the root. So the process joins that group.
        set_root_limit(number, bytes_per_second)?;
        Ok(prefix(&root.join("blkio")).into())
    }

    /// Moves a running process into this group.
    pub fn add(&self, process: impl Display) -> anyhow::Result<()> {
        self.set("cgroup.procs", process)
    }

    /// The words before a command that start it in this group. If a process were moved later, its
    /// earlier memory would not count.
    pub fn prefix(&self) -> [String; 4] {
        prefix(&self.folder)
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
        let folder = parent.join(format!("trilith-pod-{:08x}", rand::random::<u32>()));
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

/// Limits a device in version 1; 0: it has no limit. The limit outlasts its use, so it must be removed.
pub(crate) fn set_root_limit(number: &str, bytes_per_second: u64) -> anyhow::Result<()> {
    for direction in ["read", "write"] {
        let file = Path::new(ROOT).join(format!("blkio/blkio.throttle.{direction}_bps_device"));
        fs::write(&file, format!("{number} {bytes_per_second}"))
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(())
}

fn prefix(group: &Path) -> [String; 4] {
    let processes = group.join("cgroup.procs").display().to_string();
    ["sh", "-c", r#"echo $$ >"$0" && exec "$@""#, &processes].map(str::to_owned)
}
