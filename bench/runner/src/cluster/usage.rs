//! The CPU time and the memory of processes, from `/proc`.

use std::fs;

use anyhow::Context as _;

/// Clock ticks per second in `/proc`. It is 100 on every architecture that Rust's standard library
/// supports.
const TICKS_PER_SECOND: f64 = 100.0;

/// Counters at one moment. Only the differences of CPU times are meaningful.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    pub cpu_seconds: f64,
    pub resident_bytes: u64,
    /// The time of all other programs and virtual machines. The load generator does not count. Neither
    /// do the threads of the kernel, which mostly write the data of the load.
    pub other_cpu_seconds: f64,
}

impl Usage {
    /// Reads the total usage of these processes. Fails if one of them has exited.
    pub fn of(process_ids: &[u32]) -> anyhow::Result<Self> {
        let mut usage = Self::default();
        for id in process_ids {
            usage.cpu_seconds += read(&format!("{id}/stat"), cpu_ticks)? / TICKS_PER_SECOND;
            usage.resident_bytes += read(&format!("{id}/status"), resident_bytes)?;
        }
        let ticks = read("stat", busy_ticks)? - read("self/stat", cpu_ticks)? - kernel_thread_ticks();
        usage.other_cpu_seconds = ticks / TICKS_PER_SECOND - usage.cpu_seconds;
        Ok(usage)
    }
}

fn read<T>(file: &str, parse: fn(&str) -> Option<T>) -> anyhow::Result<T> {
    let text = fs::read_to_string(format!("/proc/{file}")).ok();
    text.as_deref()
        .and_then(parse)
        .with_context(|| format!("cannot read /proc/{file}: a server may have exited"))
}

/// The time of the children of `kthreadd`. A container does not see them.
fn kernel_thread_ticks() -> f64 {
    let read = |file: &str| fs::read_to_string(format!("/proc/{file}")).unwrap_or_default();
    let threads = if read("2/comm") == "kthreadd\n" { read("2/task/2/children") } else { String::new() };
    threads.split_whitespace().filter_map(|id| cpu_ticks(&read(&format!("{id}/stat")))).sum()
}

/// User and system time from `/proc/PID/stat`, with that of children that have exited: Valkey rewrites its log
/// in one. The second field is the program's name in parentheses. It may contain parentheses and blanks, so
/// fields are counted after the last one.
fn cpu_ticks(stat: &str) -> Option<f64> {
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    fields.get(11..15)?.iter().map(|field| field.parse::<f64>().ok()).sum()
}

/// Busy time from the first line of `/proc/stat`: all fields except idle, I/O wait and interrupts.
/// Interrupts belong to no process, and are mostly network traffic of the load itself. Guest time
/// is already part of user time.
fn busy_ticks(stat: &str) -> Option<f64> {
    let fields = stat.lines().next()?.strip_prefix("cpu ")?.split_whitespace();
    let ticks: Vec<f64> = fields.take(8).map(|field| field.parse().ok()).collect::<Option<_>>()?;
    let idle_and_interrupts: f64 = ticks.get(3..7)?.iter().sum();
    Some(ticks.iter().sum::<f64>() - idle_and_interrupts)
}

fn resident_bytes(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kibibytes * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_parsed_after_a_name_with_parentheses() {
        let stat = "42 (a) b (c)) S 1 42 42 0 -1 4194560 1 2 3 4 150 50 7 3 20 0 9 0 77 1 2";
        assert_eq!(cpu_ticks(stat), Some(210.0));
        assert_eq!(cpu_ticks("42 (cut off"), None);
    }

    #[test]
    fn idle_time_and_interrupts_are_not_counted() {
        let stat = "cpu  100 1 20 5000 300 2 3 4 50 0\ncpu0 1 1 1 1 1 1 1 1 1 1\n";
        assert_eq!(busy_ticks(stat), Some(125.0));
        assert_eq!(busy_ticks("cpu  1 2\n"), None);
    }

    #[test]
    fn resident_memory_is_read() {
        assert_eq!(resident_bytes("Name:\tx\nVmRSS:\t    2048 kB\n"), Some(2 << 20));
        assert_eq!(resident_bytes("Name:\tx\n"), None);
    }
}
