//! Metrics of the process from the operating system.

use std::time::Duration;

use internal::{BucketOperations, LoadSample};
use tokio::time::Instant;

use super::Registry;
use crate::config::processor_limit::usable_processors;
use crate::seams::{clock, simulation};

/// The unit of times in `/proc`.
const TICK: Duration = Duration::from_millis(10);

/// Measures the processor time that this process uses, and the time that it could have used in addition.
#[derive(Debug, Default)]
pub struct ProcessorMeter {
    /// The time of the last measurement, and the counters at that time.
    last: Option<(Instant, Option<Counters>)>,
    used: Duration,
    free: Duration,
}

#[derive(Debug, Clone, Copy)]
struct Counters {
    /// The processor time of this process.
    process: Duration,
    /// The time for which the machine's processors were idle, all together.
    idle: Duration,
}

impl ProcessorMeter {
    /// The processor time since the last call, in which the node has served these operations. A simulated node has
    /// one processor, and needs it for its operations only.
    pub fn measure(&mut self, operations: Vec<BucketOperations>) -> LoadSample {
        let now = clock::now();
        let speed = simulation::node_speed();
        let counters = speed.is_none().then(Counters::read).flatten();
        let (at, before) = self.last.replace((now, counters)).unwrap_or((now, counters));
        let passed = now.duration_since(at);
        let (limit, machine, used, idle) = match (speed, before.zip(counters)) {
            (Some(speed @ 1..), _) => {
                let served =
                    operations.iter().flat_map(|counted| counted.reads.iter().chain(&counted.writes));
                let used = Duration::from_secs(served.sum::<u32>().into()).div_f64(speed as f64).min(passed);
                (1.0, 0, used, passed.saturating_sub(used))
            }
            (None, Some((before, now))) => {
                let used = now.process.saturating_sub(before.process);
                let idle = now.idle.saturating_sub(before.idle);
                (usable_processors(), machine().unwrap_or(0), used, idle)
            }
            _ => (0.0, 0, Duration::ZERO, Duration::ZERO),
        };
        self.used += used;
        self.free += passed.mul_f64(limit).saturating_sub(used).min(idle);
        LoadSample {
            interval_ms: milliseconds(passed),
            processor_used_ms: milliseconds(used),
            processor_limit_millicores: (limit * 1_000.0) as u64,
            machine,
            machine_idle_ms: milliseconds(idle),
            operations,
        }
    }

    /// The used and the free time of all measurements. Both are 0 if they are unknown.
    ///
    /// The free time is limited by the threads and the control group of this process, and by the idle
    /// processors of the machine.
    pub fn totals_ms(&self) -> (u64, u64) {
        (milliseconds(self.used), milliseconds(self.free))
    }
}

impl Counters {
    fn read() -> Option<Self> {
        Some(Self { process: process_time()?, idle: idle_time()? })
    }
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// A number that all processes of a running kernel share, also in containers. Only available on Linux.
fn machine() -> Option<u64> {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(id.trim().parse::<uuid::Uuid>().ok()?.as_u64_pair().1)
}

/// The processor time of this process. Only available on Linux.
fn process_time() -> Option<Duration> {
    process_time_in(&std::fs::read_to_string("/proc/self/stat").ok()?)
}

/// The idle time of all processors of the machine. Only available on Linux.
fn idle_time() -> Option<Duration> {
    idle_time_in(&std::fs::read_to_string("/proc/stat").ok()?)
}

/// `stat` has the format of `/proc/self/stat`: `PID (NAME) STATE …`. The name may contain anything.
fn process_time_in(stat: &str) -> Option<Duration> {
    let (_, fields) = stat.rsplit_once(')')?;
    let mut ticks = fields.split_whitespace().skip(11).map_while(|field| field.parse::<u32>().ok());
    Some(TICK * ticks.next()? + TICK * ticks.next()?)
}

/// `stat` has the format of `/proc/stat`: `cpu USER NICE SYSTEM IDLE IOWAIT …`.
fn idle_time_in(stat: &str) -> Option<Duration> {
    let fields = stat.lines().next()?.strip_prefix("cpu ")?.split_whitespace();
    let ticks: u64 = fields.skip(3).take(2).filter_map(|field| field.parse::<u64>().ok()).sum();
    Some(Duration::from_millis(ticks * 10))
}

/// Registers memory usage and uptime. Both are evaluated for each scrape.
pub(super) fn register(registry: &Registry) {
    registry.gauge_fn("trilith_memory_usage_bytes", "Resident memory of the process.", &[], || {
        resident_bytes().unwrap_or(0)
    });
    let started = clock::now();
    registry.gauge_fn("trilith_uptime_seconds", "Time since the process started.", &[], move || {
        started.elapsed().as_secs_f64()
    });
}

/// The resident memory of the process. Only available on Linux.
pub fn resident_bytes() -> Option<u64> {
    status_bytes("VmRSS:")
}

/// The resident memory without mapped files, which the kernel can free. Only available on Linux.
pub fn anonymous_bytes() -> Option<u64> {
    status_bytes("RssAnon:")
}

/// The largest resident memory that the process has had. Only available on Linux.
pub fn peak_resident_bytes() -> Option<u64> {
    status_bytes("VmHWM:")
}

/// The bytes that the process has read from disks, without hits in the page cache. Only available on Linux.
pub fn disk_read_bytes() -> Option<u64> {
    let counters = std::fs::read_to_string("/proc/self/io").ok()?;
    counters.lines().find_map(|line| line.strip_prefix("read_bytes: "))?.parse().ok()
}

fn status_bytes(label: &str) -> Option<u64> {
    // The line reads `VmRSS:     12345 kB`, where kB means 1024 bytes.
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let size = status.lines().find_map(|line| line.strip_prefix(label))?;
    let kib: u64 = size.split_whitespace().next()?.parse().ok()?;
    Some(kib * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processor_times_are_read() {
        let stat = "7 (a (b) c) S 1 7 7 0 -1 4194560 9 0 0 0 250 50 0 0 20 0 9 0 100 1 1\n";
        assert_eq!(process_time_in(stat), Some(Duration::from_secs(3)));
        let stat = "cpu  10 0 10 400 100 0 0 0 0 0\ncpu0 10 0 10 400 100 0 0 0 0 0\n";
        assert_eq!(idle_time_in(stat), Some(Duration::from_secs(5)));
        assert_eq!((process_time_in(""), idle_time_in("")), (None, None));
    }

    #[test]
    fn the_time_of_this_process_is_measured() {
        let mut meter = ProcessorMeter::default();
        assert_eq!(meter.measure(Vec::new()).processor_used_ms, 0);
        let start = clock::now();
        while start.elapsed() < Duration::from_millis(100) {
            std::hint::spin_loop();
        }
        let sample = meter.measure(Vec::new());
        let is_known = [sample.processor_used_ms, sample.processor_limit_millicores, sample.machine]
            .map(|value| value > 0);
        assert_eq!(is_known, [cfg!(target_os = "linux"); 3], "{sample:?}");
    }
}
