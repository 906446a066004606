//! The history of a workload, and a check of its consistency.
//!
//! Every write is recorded before it is sent, and its outcome afterwards. Every value that is read,
//! during the workload or at the end, must have been written by an attempt that did not certainly
//! fail and that was not certainly overwritten. "Certainly" refers to real time: one write began
//! after the other was acknowledged. Therefore several writers may share a key, and no clock of the
//! cluster is trusted.

use std::collections::BTreeMap;

use anyhow::ensure;
use guarded::UnpoisonedMutex;
use tokio::time::Instant;
use trilith_client::Condition;

mod checker;
pub(crate) mod guarded;

pub use checker::Violation;

/// A write operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    /// Writes a value that no other attempt writes, if the condition holds.
    Put(String, Option<Condition>),
    /// Deletes the key.
    Delete,
}

/// The outcome of a write, as its writer knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// No response yet, or the outcome is unknown. The write may take effect at any later time.
    Unknown,
    /// Acknowledged, with the version that a put created.
    Acknowledged(Option<u64>),
    /// Certainly not applied: it failed, or its condition did not hold.
    NotApplied,
}

/// One attempted write.
#[derive(Debug, Clone)]
struct Attempt {
    write: Write,
    began: u64,
    /// When the response arrived; `None` while the outcome is unknown.
    ended: Option<u64>,
    outcome: Outcome,
}

/// One read of a key.
#[derive(Debug, Clone)]
struct Read<Item = Option<(String, u64)>> {
    began: u64,
    ended: u64,
    /// By default the value and its version; `None` if the key did not exist.
    item: Item,
}

/// The history of all keys.
#[derive(Debug)]
pub struct History {
    start: Instant,
    keys: UnpoisonedMutex<BTreeMap<String, KeyHistory>>,
}

#[derive(Debug, Default)]
struct KeyHistory {
    attempts: Vec<Attempt>,
    reads: Vec<Read>,
    /// The reads that have returned a value without its version.
    values: Vec<Read<String>>,
}

/// Identifies the attempt that an outcome belongs to.
#[derive(Debug)]
pub struct AttemptId {
    key: String,
    index: usize,
}

/// Numbers of operations.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Acknowledged writes.
    pub acknowledged: usize,
    /// Writes that were certainly not applied.
    pub not_applied: usize,
    /// Writes with an unknown outcome.
    pub unknown: usize,
    pub reads: usize,
}

impl Default for History {
    fn default() -> Self {
        Self { start: Instant::now(), keys: UnpoisonedMutex::default() }
    }
}

impl History {
    /// The time by which operations are ordered, in nanoseconds since the start.
    pub fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Records a write that is about to be sent.
    pub fn begin_write(&self, key: &str, what: Write) -> AttemptId {
        let mut keys = self.keys.lock();
        let attempts = &mut keys.entry(key.to_owned()).or_default().attempts;
        attempts.push(Attempt { write: what, began: self.now(), ended: None, outcome: Outcome::Unknown });
        AttemptId { key: key.to_owned(), index: attempts.len() - 1 }
    }

    /// Records the outcome of a write.
    pub fn end_write(&self, ticket: &AttemptId, outcome: Outcome) {
        let mut keys = self.keys.lock();
        let attempts = keys.get_mut(&ticket.key).map(|key| &mut key.attempts);
        if let Some(attempt) = attempts.and_then(|attempts| attempts.get_mut(ticket.index)) {
            attempt.ended = (outcome != Outcome::Unknown).then(|| self.now());
            attempt.outcome = outcome;
        }
    }

    /// Records a linearizable read of a key, which began at `began` and ends now.
    pub fn record_read(&self, key: &str, began: u64, item: Option<(String, u64)>) {
        let seen = Read { began, ended: self.now(), item };
        self.keys.lock().entry(key.to_owned()).or_default().reads.push(seen);
    }

    /// As [`Self::record_read`], for a protocol without versions.
    pub fn record_value(&self, key: &str, began: u64, value: Option<String>) {
        let Some(item) = value else { return self.record_read(key, began, None) };
        let read = Read { began, ended: self.now(), item };
        self.keys.lock().entry(key.to_owned()).or_default().values.push(read);
    }

    /// Records a read of all items at the end. Every other known key is recorded as absent.
    pub fn record_scan(&self, began: u64, items: BTreeMap<String, (String, u64)>) {
        self.record_state(began, self.now(), items);
    }

    /// Records all items as they were at one moment between two times, such as those of a backup. Every
    /// other known key is recorded as absent.
    pub fn record_state(&self, began: u64, ended: u64, mut items: BTreeMap<String, (String, u64)>) {
        let mut keys = self.keys.lock();
        for (key, history) in keys.iter_mut() {
            history.reads.push(Read { began, ended, item: items.remove(key) });
        }
        for (key, item) in items {
            keys.entry(key).or_default().reads.push(Read { began, ended, item: Some(item) });
        }
    }

    /// Counts the operations.
    pub fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        for key in self.keys.lock().values() {
            counts.reads += key.reads.len() + key.values.len();
            for attempt in &key.attempts {
                match attempt.outcome {
                    Outcome::Acknowledged(_) => counts.acknowledged += 1,
                    Outcome::NotApplied => counts.not_applied += 1,
                    Outcome::Unknown => counts.unknown += 1,
                }
            }
        }
        counts
    }

    /// The history as text, by key and in order.
    pub fn lines(&self) -> Vec<String> {
        let keys = self.keys.lock();
        let of_key = |(key, history): (&String, &KeyHistory)| {
            let attempts = history.attempts.iter().map(|attempt| format!("{key}: {attempt:?}"));
            attempts.chain(history.reads.iter().map(|seen| format!("{key}: {seen:?}"))).collect::<Vec<_>>()
        };
        keys.iter().flat_map(of_key).collect()
    }

    /// Fails if the attempted writes cannot explain a read or an outcome.
    pub fn check(&self) -> anyhow::Result<()> {
        let violations: Vec<_> = self.violations().iter().map(ToString::to_string).collect();
        ensure!(violations.is_empty(), "{} violations:\n{}", violations.len(), violations.join("\n"));
        Ok(())
    }

    /// All reads and outcomes that the attempted writes cannot explain.
    pub fn violations(&self) -> Vec<Violation> {
        self.keys.lock().iter().flat_map(|(key, history)| checker::check(key, history)).collect()
    }
}
