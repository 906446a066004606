//! The processor time that this process may use.

use std::fs;
use std::path::Path;

use tokio::runtime::Handle;

use super::control_groups::{ROOT, read_limits};

/// The number of processors that this process can use at the same time.
pub fn usable_processors() -> f64 {
    let workers = Handle::try_current().map_or(1, |runtime| runtime.metrics().num_workers());
    let own = fs::read_to_string("/proc/self/cgroup").ok();
    let limit = own.and_then(|own| smallest(Path::new(ROOT), &own));
    limit.map_or(f64::MAX, |limit_ms| limit_ms as f64 / 1_000.0).min(workers as f64)
}

/// The smallest limit of a control group and its ancestors, in milliseconds per second. None: there is no limit.
fn smallest(root: &Path, own: &str) -> Option<u64> {
    let limits = read_limits(root, own, "cpu", [&["cpu.max"], &["cpu.cfs_quota_us", "cpu.cfs_period_us"]]);
    limits.iter().filter_map(|limit| parse(limit)).min()
}

/// A limit is `QUOTA PERIOD`. Without a limit, the quota is `max` or -1.
fn parse(limit: &str) -> Option<u64> {
    let mut words = limit.split_whitespace();
    let quota: u64 = words.next()?.parse().ok()?;
    let period = words.next()?.parse().ok()?;
    (quota * 1_000).checked_div(period)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_limit_of_all_ancestors_counts() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        fs::create_dir_all(root.join("pods/one")).unwrap();
        fs::write(root.join("pods/one/cpu.max"), "max 100000\n").unwrap();
        assert_eq!(smallest(root, "0::/pods/one\n"), None);
        fs::write(root.join("pods/cpu.max"), "400000 200000\n").unwrap();
        assert_eq!(smallest(root, "0::/pods/one\n"), Some(2_000));
        fs::write(root.join("pods/one/cpu.max"), "50000 100000\n").unwrap();
        assert_eq!(smallest(root, "0::/pods/one\n"), Some(500));
        fs::create_dir_all(root.join("cpu")).unwrap();
        fs::write(root.join("cpu/cpu.cfs_period_us"), "20000\n").unwrap();
        fs::write(root.join("cpu/cpu.cfs_quota_us"), "-1\n").unwrap();
        assert_eq!(smallest(root, "4:cpu,cpuacct:/docker/one\n"), None);
        fs::write(root.join("cpu/cpu.cfs_quota_us"), "30000\n").unwrap();
        assert_eq!(smallest(root, "4:cpu,cpuacct:/docker/one\n"), Some(1_500));
    }
}
