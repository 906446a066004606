//! A sample of the requests in the last ten seconds. It shows who causes the load.
//!
//! A request is kept with a probability that grows with its size and its time, and then stands for all that were
//! not. So a few large or slow requests are found among many small ones. This is the threshold sampling of
//! Duffield, Lund and Thorup. The threshold rises until a second fits into a fixed number of samples.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use internal::{HottestKey, OperationsReport};
use parking_lot::Mutex;
use proto::v1::{TopResponse, TopRow, TopUsage};
use tokio::time::Instant;

use crate::seams::{clock, random};

/// The number of complete seconds in the sample.
pub const WINDOW_SECONDS: usize = 10;
/// Longer keys are cut.
pub const MAX_KEY_BYTES: usize = 256;
/// With the longest names, all samples take 3 MiB.
const MAX_SAMPLES_PER_SECOND: usize = 256;
/// A key with fewer samples may have been sampled by chance, and would seem far busier than it is.
const MIN_KEY_SAMPLES: usize = 4;
/// Each of these amounts makes a sample as likely as one call does.
const UNIT: TopUsage = TopUsage { calls: 1.0, bytes: 4_096.0, seconds: 0.02, execution_seconds: 0.001 };

#[derive(Debug)]
pub struct RequestSample {
    /// The bits of the threshold of the current second. Most requests need no lock.
    threshold: AtomicU64,
    /// The oldest first.
    seconds: Mutex<VecDeque<Second>>,
}

#[derive(Debug)]
struct Second {
    began: Instant,
    /// It has the requests whose priority is at least this.
    threshold: f64,
    /// Each with its priority: its size, divided by a random fraction.
    samples: Vec<(f64, Arc<TopRow>)>,
}

/// The requests with the same name.
#[derive(Default)]
struct Sum {
    usage: TopUsage,
    samples: usize,
    is_estimate: bool,
}

impl Default for RequestSample {
    fn default() -> Self {
        let first = Second { began: clock::now(), threshold: 1.0, samples: Vec::new() };
        Self { threshold: first.threshold.to_bits().into(), seconds: Mutex::new([first].into()) }
    }
}

impl RequestSample {
    /// Records the totals of a request. `describe` returns its names.
    pub fn record(&self, usage: TopUsage, describe: impl FnOnce() -> TopRow) {
        let fraction = (random::next_u64() as f64 + 1.0) / u64::MAX as f64;
        let priority = sampling_size(usage) / fraction;
        if priority >= f64::from_bits(self.threshold.load(Ordering::Relaxed)) {
            self.add(priority, TopRow { usage: Some(usage), ..describe() });
        }
    }

    /// Call this once a second.
    pub fn begin_second(&self) {
        let mut seconds = self.seconds.lock();
        // The next second aims at three quarters of the maximum.
        let fill = |last: &Second| last.samples.len() as f64 / (MAX_SAMPLES_PER_SECOND * 3 / 4) as f64;
        let threshold = seconds.back().map_or(1.0, |last| (last.threshold * fill(last)).max(1.0));
        self.threshold.store(threshold.to_bits(), Ordering::Relaxed);
        if seconds.len() > WINDOW_SECONDS {
            seconds.pop_front();
        }
        seconds.push_back(Second { began: clock::now(), threshold, samples: Vec::new() });
    }

    /// The total and the lists for a table, or for all if its name is empty. Nothing is hidden in them.
    pub fn top(&self, table: &str, limit: usize) -> TopResponse {
        let mut estimates = self.estimates();
        estimates.retain(|(row, _)| table.is_empty() || row.table == table);
        let list = |min_samples, name: fn(&TopRow) -> Option<TopRow>| {
            let sums = sums(&estimates, name);
            let sums = sums.filter(|(_, sum)| sum.samples >= min_samples || !sum.is_estimate);
            busiest(sums.map(|(row, sum)| TopRow { usage: Some(sum.usage), ..row }), limit)
        };
        TopResponse {
            total: list(1, |_| Some(TopRow::default())).first().and_then(|all| all.usage),
            tables: list(1, |row| Some(table_of(row))),
            keys: list(MIN_KEY_SAMPLES, key_of),
            operations: list(1, |row| Some(operation_of(row))),
            users: list(1, |row| Some(user_of(row))),
            clients: list(1, |row| Some(client_of(row))),
            ..TopResponse::default()
        }
    }

    /// The calls on all tables in each second.
    pub fn calls(&self) -> f64 {
        self.estimates().iter().fold(0.0, |sum, (_, estimate)| sum + estimate.usage.calls)
    }

    /// Adds the calls on each table, and its hottest key.
    #[expect(clippy::cast_sign_loss, reason = "rates are not negative")]
    pub(crate) fn complete_reports(&self, reports: &mut [OperationsReport]) {
        let estimates = self.estimates();
        let mut tables: BTreeMap<&str, (f64, Option<HottestKey>)> = BTreeMap::new();
        let mut keys: BTreeMap<(&str, &[u8]), Sum> = BTreeMap::new();
        for (row, estimate) in &estimates {
            tables.entry(&row.table).or_default().0 += estimate.usage.calls;
            // A key that was cut stands for many.
            if let Some(key) = row.key.as_ref().filter(|key| key.len() < MAX_KEY_BYTES) {
                keys.entry((&row.table, key)).or_default().add(estimate);
            }
        }
        for ((table, key), sum) in keys.into_iter().filter(|(_, sum)| sum.samples >= MIN_KEY_SAMPLES) {
            let (_, hottest) = tables.entry(table).or_default();
            let calls = sum.usage.calls as u64;
            if hottest.is_none_or(|hottest| hottest.calls < calls) {
                *hottest = Some(HottestKey { hash: crc32c::crc32c(key), calls });
            }
        }
        for report in reports {
            let Some((calls, hottest_key)) = tables.get(&*report.table) else { continue };
            report.calls = *calls as u64;
            report.hottest_key = *hottest_key;
        }
    }

    /// What each sample stands for in each second.
    fn estimates(&self) -> Vec<(Arc<TopRow>, Sum)> {
        let all = self.seconds.lock();
        let window = all.front().map_or_default(|oldest| oldest.began.elapsed()).max(Duration::from_secs(1));
        let mut estimates = Vec::new();
        for Second { threshold, samples, .. } in all.iter() {
            for (_, row) in samples {
                let usage = row.usage.unwrap_or_default();
                let weight = (threshold / sampling_size(usage)).max(1.0);
                let [calls, bytes, seconds, execution_seconds] =
                    fields(usage).map(|value| value * weight / window.as_secs_f64());
                // One key also stands for all keys of a batch.
                let is_estimate = weight > 1.0 || usage.calls > 1.0;
                let usage = TopUsage { calls, bytes, seconds, execution_seconds };
                estimates.push((Arc::clone(row), Sum { usage, samples: 1, is_estimate }));
            }
        }
        estimates
    }

    fn add(&self, priority: f64, row: TopRow) {
        let mut seconds = self.seconds.lock();
        let Some(Second { threshold, samples, .. }) = seconds.back_mut() else { return };
        if priority >= *threshold {
            samples.push((priority, Arc::new(row)));
        }
        while samples.len() >= MAX_SAMPLES_PER_SECOND {
            *threshold *= 1.25;
            samples.retain(|(priority, _)| priority >= threshold);
        }
        self.threshold.store(threshold.to_bits(), Ordering::Relaxed);
    }
}

impl Sum {
    fn add(&mut self, other: &Self) {
        self.usage = add(self.usage, other.usage);
        self.samples += other.samples;
        self.is_estimate |= other.is_estimate;
    }
}

/// Adds up the rows with the same name, and returns the busiest by each field of their usage.
pub fn busiest(rows: impl Iterator<Item = TopRow>, limit: usize) -> Vec<TopRow> {
    let mut sums: BTreeMap<Name, TopRow> = BTreeMap::new();
    for row in rows {
        let usage = row.usage.unwrap_or_default();
        let sum = sums.entry(name_of(&row)).or_insert(TopRow { usage: None, ..row });
        sum.usage = Some(add(sum.usage.unwrap_or_default(), usage));
    }
    let mut rest: Vec<(bool, TopRow)> = sums.into_values().map(|row| (false, row)).collect();
    // The calls come last, and so give the order.
    for field in (0..4).rev() {
        let value = |row: &TopRow| fields(row.usage.unwrap_or_default())[field];
        rest.sort_by(|(_, one), (_, other)| value(other).total_cmp(&value(one)));
        rest.iter_mut().take(limit).for_each(|(is_busy, row)| *is_busy |= value(row) > 0.0);
    }
    rest.into_iter().filter_map(|(is_busy, row)| is_busy.then_some(row)).collect()
}

pub fn add(one: TopUsage, other: TopUsage) -> TopUsage {
    TopUsage {
        calls: one.calls + other.calls,
        bytes: one.bytes + other.bytes,
        seconds: one.seconds + other.seconds,
        execution_seconds: one.execution_seconds + other.execution_seconds,
    }
}

/// All fields of a row but its usage.
type Name = ([String; 6], Option<Bytes>, Option<String>);

fn name_of(row: &TopRow) -> Name {
    let TopRow { table, key, protocol, operation, script, user, client_address, client_name, usage: _ } =
        row.clone();
    ([table, protocol, operation, script, client_address, client_name], key, user)
}

fn table_of(row: &TopRow) -> TopRow {
    TopRow { table: row.table.clone(), ..TopRow::default() }
}

fn key_of(row: &TopRow) -> Option<TopRow> {
    row.key.is_some().then(|| TopRow { key: row.key.clone(), ..table_of(row) })
}

fn operation_of(row: &TopRow) -> TopRow {
    let [protocol, operation, script] = [&row.protocol, &row.operation, &row.script].map(String::clone);
    TopRow { protocol, operation, script, ..TopRow::default() }
}

fn user_of(row: &TopRow) -> TopRow {
    TopRow { user: row.user.clone(), ..TopRow::default() }
}

fn client_of(row: &TopRow) -> TopRow {
    let [protocol, client_address, client_name] =
        [&row.protocol, &row.client_address, &row.client_name].map(String::clone);
    TopRow { protocol, client_address, client_name, ..user_of(row) }
}

/// Adds up the samples by a part of their names.
fn sums(
    estimates: &[(Arc<TopRow>, Sum)],
    part: fn(&TopRow) -> Option<TopRow>,
) -> impl Iterator<Item = (TopRow, Sum)> {
    let mut sums: BTreeMap<Name, (TopRow, Sum)> = BTreeMap::new();
    for (row, estimate) in estimates.iter().filter_map(|(row, estimate)| Some((part(row)?, estimate))) {
        sums.entry(name_of(&row)).or_insert((row, Sum::default())).1.add(estimate);
    }
    sums.into_values()
}

fn sampling_size(usage: TopUsage) -> f64 {
    fields(usage).into_iter().zip(fields(UNIT)).map(|(value, unit)| value / unit).sum()
}

fn fields(usage: TopUsage) -> [f64; 4] {
    [usage.calls, usage.bytes, usage.seconds, usage.execution_seconds]
}

#[cfg(test)]
mod tests;
