//! Slow operations: which operations were slow, and where the time went. The last ones are kept in
//! memory, and all are logged.
//!
//! A slow disk makes every operation slow. So only the first few operations in an interval are
//! logged with details, and the others are counted: "412 more operations were slow".

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use proto::v1;
use tokio::time::Instant;

use super::metrics::{Counter, Operation, Outcome, Registry};
use crate::observability::Protocol;
use crate::seams::clock::{self, WallClock};

/// The number of operations in memory, and the maximum length of their keys.
pub const MAX_RECENT: usize = 200;
const MAX_RECENT_KEY_BYTES: usize = 256;
/// The maximum number of lines per interval.
const MAX_LINES: u32 = 10;
const LINES_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum length of a key in a line.
const MAX_KEY_BYTES: usize = 64;

/// Records, logs and counts slow operations.
#[derive(Debug)]
pub struct SlowOperations {
    /// The threshold in microseconds. `u64::MAX`: no operation is slow.
    threshold_micros: AtomicU64,
    counters: [Counter; Protocol::ALL.len()],
    lines: Mutex<LineLimiter>,
    /// The last slow operations, oldest first.
    recent: Mutex<VecDeque<v1::SlowOperation>>,
    wall_clock: WallClock,
}

/// The details of a slow operation.
#[derive(Debug)]
pub struct SlowOperation<'a> {
    /// The protocol of the request.
    pub protocol: Protocol,
    /// The type of the operation.
    pub operation: Operation,
    pub table: &'a str,
    /// The key. Of several keys: the first.
    pub key: &'a [u8],
    /// The size of the request.
    pub bytes: usize,
    pub outcome: Outcome,
    /// The total duration.
    pub took: Duration,
    /// The time before the last attempt began: retry delays while no leader was known, and failed
    /// attempts.
    pub waited: Duration,
    /// The number of attempts. 0 if unknown, because several partitions were involved.
    pub attempts: u32,
    /// The node that the operation was forwarded to.
    pub forwarded_to: Option<String>,
    /// The Redis command, and the digest of its script. What does not apply is empty.
    pub command: &'static str,
    pub script: &'a str,
    pub user: &'a str,
    pub client_address: &'a str,
    pub client_name: String,
}

/// Limits the number of lines per interval.
#[derive(Debug, Default)]
struct LineLimiter {
    interval_start: Option<Instant>,
    logged: u32,
    suppressed: u64,
}

impl SlowOperations {
    /// Records operations that take at least `threshold`. None: no operation is slow.
    pub fn new(threshold: Option<Duration>, registry: &Registry, wall_clock: WallClock) -> Self {
        let counted = Protocol::ALL.map(|protocol| {
            let help = "Client operations that took longer than the setting slow_operation.";
            let labels = [("protocol", protocol.label())];
            registry.register("trilith_slow_operations_total", help, &labels, Counter::default())
        });
        let slow = Self {
            threshold_micros: AtomicU64::new(u64::MAX),
            counters: counted,
            lines: Mutex::default(),
            recent: Mutex::default(),
            wall_clock,
        };
        slow.set_threshold(threshold);
        slow
    }

    /// Changes the threshold. None: no operation is slow.
    pub fn set_threshold(&self, threshold: Option<Duration>) {
        let micros = threshold.map_or(u64::MAX, |after| u64::try_from(after.as_micros()).unwrap_or(u64::MAX));
        self.threshold_micros.store(micros, Ordering::Relaxed);
    }

    /// Whether slow operations are recorded.
    fn is_on(&self) -> bool {
        self.threshold_micros.load(Ordering::Relaxed) != u64::MAX
    }

    /// Records an operation if it was slow.
    pub fn record<'a>(
        &self,
        protocol: Protocol,
        took: Duration,
        operation: impl FnOnce() -> SlowOperation<'a>,
    ) {
        if !self.is_on() || took < Duration::from_micros(self.threshold_micros.load(Ordering::Relaxed)) {
            return;
        }
        // The array has one element per variant, in declaration order.
        self.counters[protocol as usize].inc();
        self.report_suppressed();
        let operation = operation();
        if self.lines.lock().admit(clock::now()) {
            log(&operation);
        }
        let message = operation.to_message(self.wall_clock.now_ms());
        let mut recent = self.recent.lock();
        if recent.len() == MAX_RECENT {
            recent.pop_front();
        }
        recent.push_back(message);
    }

    /// The last slow operations, oldest first.
    pub fn recent(&self) -> Vec<v1::SlowOperation> {
        self.recent.lock().iter().cloned().collect()
    }

    /// Forgets the slow Redis commands.
    pub fn reset_commands(&self) {
        self.recent.lock().retain(|operation| operation.command.is_empty());
    }

    /// Logs the number of suppressed lines once the interval is over. Must be called regularly.
    pub fn report_suppressed(&self) {
        let rest = self.lines.lock().take_suppressed(clock::now());
        if let Some(more) = rest {
            tracing::warn!(more, "{more} more operations were slow within {LINES_INTERVAL:?}");
        }
    }
}

impl SlowOperation<'_> {
    fn to_message(&self, ended_ms: u64) -> v1::SlowOperation {
        let micros = |span: Duration| u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        let key = &self.key[..self.key.len().min(MAX_RECENT_KEY_BYTES)];
        v1::SlowOperation {
            ended_ms,
            node: String::new(),
            protocol: self.protocol.label().to_owned(),
            operation: self.operation.label().to_owned(),
            outcome: self.outcome.label().to_owned(),
            table: self.table.to_owned(),
            key: (!key.is_empty()).then(|| Bytes::copy_from_slice(key)),
            request_bytes: self.bytes as u64,
            took_us: micros(self.took),
            waited_us: micros(self.waited),
            attempts: self.attempts,
            forwarded_to: self.forwarded_to.clone().unwrap_or_default(),
            command: self.command.to_owned(),
            script: self.script.to_owned(),
            user: self.user.to_owned(),
            client_address: self.client_address.to_owned(),
            client_name: self.client_name.clone(),
        }
    }
}

fn log(slow: &SlowOperation<'_>) {
    let millis = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    tracing::warn!(
        protocol = slow.protocol.label(),
        operation = slow.operation.label(),
        command = if_present(slow.command),
        script = if_present(slow.script),
        user = if_present(slow.user),
        client = if_present(slow.client_address),
        client_name = if_present(&slow.client_name),
        table = slow.table,
        key = shorten_key(slow.key),
        bytes = slow.bytes,
        outcome = slow.outcome.label(),
        took_ms = millis(slow.took),
        waited_ms = (slow.attempts > 0).then(|| millis(slow.waited)),
        attempts = (slow.attempts > 0).then_some(slow.attempts),
        forwarded_to = slow.forwarded_to,
        "slow operation"
    );
}

fn if_present(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

/// The beginning of a key as text.
fn shorten_key(key: &[u8]) -> String {
    match key.get(..MAX_KEY_BYTES).filter(|begin| begin.len() < key.len()) {
        Some(begin) => format!("{}… ({} bytes)", begin.escape_ascii(), key.len()),
        None => key.escape_ascii().to_string(),
    }
}

impl LineLimiter {
    /// Whether another line may be logged. Otherwise it is counted as suppressed.
    fn admit(&mut self, now: Instant) -> bool {
        if self.is_over(now) {
            self.interval_start = Some(now);
            self.logged = 0;
        }
        let may = self.logged < MAX_LINES;
        if may {
            self.logged += 1;
        } else {
            self.suppressed += 1;
        }
        may
    }

    /// The number of suppressed lines, once per interval and after its end.
    fn take_suppressed(&mut self, now: Instant) -> Option<u64> {
        if self.suppressed == 0 || !self.is_over(now) {
            return None;
        }
        Some(std::mem::take(&mut self.suppressed))
    }

    fn is_over(&self, now: Instant) -> bool {
        self.interval_start.is_none_or(|began| now.saturating_duration_since(began) >= LINES_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_lines_are_logged_and_the_others_are_counted() {
        let mut lines = LineLimiter::default();
        let begin = clock::now();
        let logged = (0..422).filter(|_| lines.admit(begin)).count();
        assert_eq!(logged, MAX_LINES as usize);
        assert_eq!(lines.take_suppressed(begin + LINES_INTERVAL / 2), None, "the interval is not over");
        let later = begin + LINES_INTERVAL;
        assert_eq!(lines.take_suppressed(later), Some(412));
        assert_eq!(lines.take_suppressed(later), None, "it is reported once");
        assert!(lines.admit(later));
    }

    fn put(slow: &SlowOperations, key: &[u8], millis: u64) {
        let took = Duration::from_millis(millis);
        slow.record(Protocol::Text, took, || SlowOperation {
            protocol: Protocol::Text,
            operation: Operation::Put,
            table: "default",
            key,
            bytes: 10,
            outcome: Outcome::Done,
            took,
            waited: Duration::ZERO,
            attempts: 1,
            forwarded_to: None,
            command: "",
            script: "",
            user: "",
            client_address: "",
            client_name: String::new(),
        });
    }

    #[test]
    fn only_slow_operations_are_counted() {
        let registry = Registry::default();
        let of = |threshold| SlowOperations::new(threshold, &registry, WallClock::simulated(7_000));
        let counted = |slow: &SlowOperations, millis| {
            put(slow, b"a", millis);
            slow.counters[Protocol::Text as usize].get()
        };
        let slow = of(Some(Duration::from_millis(500)));
        assert_eq!(counted(&slow, 499), 0);
        assert_eq!(counted(&slow, 500), 1);
        assert_eq!(counted(&of(None), 5_000), 0);
    }

    #[test]
    fn the_last_slow_operations_are_kept() {
        let threshold = Some(Duration::from_millis(500));
        let slow = SlowOperations::new(threshold, &Registry::default(), WallClock::default());
        put(&slow, b"first", 600);
        put(&slow, &[b'k'; 1_000], 700);
        (1..MAX_RECENT).for_each(|_| put(&slow, b"", 800));
        let recent = slow.recent();
        assert_eq!((recent.len(), recent[0].took_us, &recent[1].key), (MAX_RECENT, 700_000, &None));
        let key = recent[0].key.as_ref().map(Bytes::len);
        assert_eq!(key, Some(MAX_RECENT_KEY_BYTES), "the oldest was dropped, and the key is cut");
    }

    #[test]
    fn a_key_is_shortened_and_escaped() {
        assert_eq!(shorten_key(b"a\x00\n\"\xff"), "a\\x00\\n\\\"\\xff");
        assert_eq!(shorten_key(&[b'k'; 64]), "k".repeat(64));
        assert_eq!(shorten_key(&[b'k'; 65]), format!("{}… (65 bytes)", "k".repeat(64)));
    }
}
