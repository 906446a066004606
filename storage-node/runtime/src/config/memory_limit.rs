//! The memory limit of this process, or the memory that it should use without one.

use std::fs;
use std::path::Path;

use super::control_groups::{ROOT, read_limits};

/// A control group without a limit reports a number larger than any machine's memory.
const NO_LIMIT: u64 = 1 << 60;
/// The operator sets this variable to the memory request of the container; 0: there is none.
const REQUEST_VARIABLE: &str = "TRILITH_MEMORY_REQUEST";
/// Without a limit or a request, a node uses this part of the machine's memory. The rest is for the
/// page cache and other processes.
const MACHINE_DIVISOR: u64 = 4;
/// A pod without a memory request shares the machine with pods that have one, so it uses at most
/// this.
const MAX_WITHOUT_REQUEST: u64 = 2 << 30;

/// The smallest limit of this process's control group and its ancestors. In a pod, that is the
/// limit of the container.
pub(crate) fn of_this_process() -> Option<u64> {
    let own = fs::read_to_string("/proc/self/cgroup").ok()?;
    smallest(Path::new(ROOT), &own)
}

/// The memory that this process should use if it has no limit: the request of its container, or
/// else a part of the machine's memory.
pub(crate) fn default_memory() -> Option<u64> {
    let request = std::env::var(REQUEST_VARIABLE).ok().and_then(|bytes| bytes.parse().ok());
    let machine = fs::read_to_string("/proc/meminfo").ok().and_then(|text| total_memory(&text));
    without_limit(request, machine)
}

fn without_limit(request: Option<u64>, machine: Option<u64>) -> Option<u64> {
    let part = machine.map(|bytes| bytes / MACHINE_DIVISOR);
    match request {
        Some(0) => part.map(|bytes| bytes.min(MAX_WITHOUT_REQUEST)),
        Some(bytes) => Some(bytes),
        None => part,
    }
}

/// The machine's memory in the format of `/proc/meminfo`.
fn total_memory(text: &str) -> Option<u64> {
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kibibytes: u64 = total.strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes << 10)
}

/// The smallest limit of the groups in `own`, which has the format of `/proc/self/cgroup`.
fn smallest(root: &Path, own: &str) -> Option<u64> {
    let limits = read_limits(root, own, "memory", [&["memory.max"], &["memory.limit_in_bytes"]]);
    limits.iter().filter_map(|limit| limit.trim().parse().ok()).filter(|limit| *limit < NO_LIMIT).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(root: &Path, file: &str, text: &str) {
        let path = root.join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    #[test]
    fn the_smallest_limit_of_all_ancestors_counts() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        write(root, "pods/memory.max", "536870912\n");
        write(root, "pods/one/memory.max", "max\n");
        assert_eq!(smallest(root, "0::/pods/one\n"), Some(512 << 20));
        write(root, "pods/one/memory.max", "268435456\n");
        assert_eq!(smallest(root, "0::/pods/one\n"), Some(256 << 20));
        assert_eq!(smallest(root, "0::/elsewhere\n"), None);
    }

    #[test]
    fn the_memory_of_the_machine_is_read() {
        let text = "MemTotal:       24567890 kB\nMemFree:        20000000 kB\n";
        assert_eq!(total_memory(text), Some(24_567_890 << 10));
        assert_eq!(total_memory("MemFree: 1 kB\n"), None);
    }

    #[test]
    fn without_a_limit_the_request_counts_and_then_the_machine() {
        let machine = Some(64 << 30);
        assert_eq!(without_limit(Some(512 << 20), machine), Some(512 << 20));
        assert_eq!(without_limit(Some(0), machine), Some(2 << 30));
        assert_eq!(without_limit(Some(0), Some(4 << 30)), Some(1 << 30));
        assert_eq!(without_limit(None, machine), Some(16 << 30));
        assert_eq!(without_limit(None, None), None);
    }

    #[test]
    fn in_a_container_only_the_root_group_exists() {
        let root = tempfile::tempdir().unwrap();
        write(root.path(), "memory.max", "1073741824\n");
        for own in ["0::/\n", "0::/kubepods/pod1/container1\n"] {
            assert_eq!(smallest(root.path(), own), Some(1 << 30), "{own}");
        }
    }

    #[test]
    fn cgroup_version_1_has_a_folder_for_memory() {
        let root = tempfile::tempdir().unwrap();
        write(root.path(), "memory/memory.limit_in_bytes", "9223372036854771712\n");
        let own = "9:name=systemd:/\n4:cpu,memory:/docker/one\n0::/\n";
        assert_eq!(smallest(root.path(), own), None);
        write(root.path(), "memory/docker/one/memory.limit_in_bytes", "1073741824\n");
        assert_eq!(smallest(root.path(), own), Some(1 << 30));
    }
}
