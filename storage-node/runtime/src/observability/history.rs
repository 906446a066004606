//! The metrics of this node in the last two weeks. The console shows them without a metrics server.
//!
//! ```text
//!     add ─▶ the last hour in memory, in steps of 10 s ─┬─▶ files, which are read after a restart
//!                                                       └─▶ files with their sums, in steps of 5 min
//! ```
//!
//! Only requests for older steps read the files, so a disk that hangs does not hide the last hour.
//!
//! A node also has a copy of the last hour of one other node, in memory. It is read after the loss of that node.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use encryption::Cipher;
use internal::metrics_request::Detail;
use internal::{MetricsRequest, MetricsResponse, MetricsStep, TableOperations};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::Notify;

use self::files::StepFiles;
use crate::seams::threads;

mod files;

/// The length of a step in the last hour.
pub const STEP_MS: u64 = 10_000;
/// The length of an older step.
pub const LONG_STEP_MS: u64 = 300_000;
/// How long short steps are kept.
pub const SHORT_PERIOD_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * 3_600_000;
/// Includes the steps before the last hour that belong to the same long step.
const MAX_RECENT: usize = ((SHORT_PERIOD_MS + LONG_STEP_MS) / STEP_MS) as usize;

/// The number of tables, and of partitions, in a step.
const MAX_BUSIEST: usize = 100;
/// The size of the tables in a step. With the rest of a step, the last hour needs at most 9 MiB of memory,
/// and all files at most 118 MiB.
const MAX_TABLE_BYTES: usize = 22 << 10;

/// The metrics of this node.
#[derive(Debug)]
pub struct History {
    recent: Mutex<RecentSteps>,
    /// The ID of another node, and its steps.
    copy: Mutex<(Bytes, RecentSteps)>,
    /// Notified when a step was added.
    added: Notify,
    files: Arc<Files>,
}

/// The steps in memory.
#[derive(Debug, Default)]
struct RecentSteps {
    /// The end of each step, and the encoded step, oldest first.
    steps: VecDeque<(u64, Bytes)>,
    recorded_until_ms: u64,
}

#[derive(Debug)]
struct Files {
    short: StepFiles,
    long: StepFiles,
}

/// The response to a request.
struct Response {
    request: MetricsRequest,
    steps: BTreeMap<u64, MetricsStep>,
}

impl History {
    /// Opens the folder of the files, and reads the last hour. Blocks the thread. If the files cannot be
    /// read, the history begins now.
    pub fn open(folder: &Path, cipher: Option<&Cipher>, now_ms: u64) -> Self {
        let files = Files {
            short: StepFiles::new(folder, ".10s", SHORT_PERIOD_MS, 2, cipher),
            long: StepFiles::new(folder, ".5m", DAY_MS, 15, cipher),
        };
        let mut recent = RecentSteps { steps: VecDeque::new(), recorded_until_ms: now_ms };
        let read = files.short.repair().and_then(|()| files.long.repair());
        let read = read.and_then(|()| files.short.read(0, |step| recent.add(&step)));
        if let Err(error) = read {
            tracing::warn!(%error, "cannot read the metrics of the last hour");
        }
        Self {
            recent: Mutex::new(recent),
            copy: Mutex::default(),
            added: Notify::new(),
            files: Arc::new(files),
        }
    }

    /// Adds a step that has just ended. Returns the part of it that is kept.
    pub fn add(&self, mut step: MetricsStep) -> MetricsStep {
        keep_busiest(&mut step);
        let mut recent = self.recent.lock();
        recent.recorded_until_ms = step.end_ms;
        recent.add(&step);
        drop(recent);
        self.added.notify_one();
        step
    }

    /// Adds a step of another node. The steps of any third node are dropped.
    pub fn add_copy(&self, node: &[u8], step: &MetricsStep) {
        let mut copy = self.copy.lock();
        if copy.0 != node {
            *copy = (Bytes::copy_from_slice(node), RecentSteps::default());
        }
        copy.1.add(step);
    }

    /// Writes new steps to the files while the disk has space for them. If a write takes long, the next one
    /// includes all steps since then.
    pub async fn write(&self, has_space: impl Fn() -> bool) {
        let mut written_ms = self.recent.lock().steps.back().map_or(0, |(end_ms, _)| *end_ms);
        loop {
            self.added.notified().await;
            written_ms = self.write_after(written_ms, has_space()).await;
        }
    }

    /// Returns the end of the last step.
    async fn write_after(&self, written_ms: u64, has_space: bool) -> u64 {
        let recent: Vec<_> = self.recent.lock().steps.iter().cloned().collect();
        let newest_ms = recent.last().map_or(written_ms, |(end_ms, _)| *end_ms);
        if has_space {
            let files = Arc::clone(&self.files);
            let result = threads::blocking(move || files.write(&recent, written_ms..newest_ms)).await;
            if let Err(error) = result {
                tracing::warn!(%error, "cannot write the metrics of this node to its disk");
            }
        }
        newest_ms
    }

    /// The steps in a period.
    pub async fn read(&self, request: MetricsRequest) -> MetricsResponse {
        let steps_of = |recent: &RecentSteps| (recent.recorded_until_ms, Vec::from(recent.steps.clone()));
        let (recorded_until_ms, recent) = match &*self.copy.lock() {
            _ if request.copy_of.is_empty() => steps_of(&self.recent.lock()),
            (node, copy) if *node == request.copy_of => steps_of(copy),
            _ => return MetricsResponse::default(),
        };
        let hour_ago_ms = recorded_until_ms.saturating_sub(SHORT_PERIOD_MS);
        // Long steps up to this one are read from the files.
        let split_ms = hour_ago_ms - hour_ago_ms % LONG_STEP_MS;
        let reads_files = request.step_ms >= LONG_STEP_MS && request.after_ms < split_ms;
        let files = Arc::clone(&self.files);
        let steps: Vec<MetricsStep> = threads::blocking(move || {
            let after_ms = request.after_ms;
            let mut response = Response { request, steps: BTreeMap::new() };
            if reads_files {
                let old = |step: MetricsStep| {
                    if step.end_ms <= split_ms {
                        response.add(step);
                    }
                };
                if let Err(error) = files.long.read(after_ms, old) {
                    tracing::warn!(%error, "cannot read the metrics of the last two weeks");
                }
            }
            let from_ms = if reads_files { split_ms } else { after_ms };
            for (_, step) in recent.into_iter().filter(|(end_ms, _)| *end_ms > from_ms) {
                response.add(MetricsStep::decode(step).unwrap_or_default());
            }
            response.steps.into_values().collect()
        })
        .await;
        MetricsResponse { steps, recorded_until_ms }
    }
}

impl RecentSteps {
    fn add(&mut self, step: &MetricsStep) {
        if self.steps.len() == MAX_RECENT {
            self.steps.pop_front();
        }
        self.steps.push_back((step.end_ms, step.encode_to_vec().into()));
    }
}

impl Files {
    /// Writes the steps that end in a period, and the long steps that are complete with them.
    fn write(&self, recent: &[(u64, Bytes)], period: Range<u64>) -> io::Result<()> {
        let is_new = |end_ms: u64| end_ms > period.start && end_ms <= period.end;
        for (end_ms, step) in recent.iter().filter(|(end_ms, _)| is_new(*end_ms)) {
            self.short.append(*end_ms, step)?;
        }
        let mut sums = BTreeMap::<u64, MetricsStep>::new();
        for (end_ms, step) in recent {
            let long_end_ms = end_ms.next_multiple_of(LONG_STEP_MS);
            if is_new(long_end_ms) {
                sums.entry(long_end_ms).or_default().add(MetricsStep::decode(step.clone())?);
            }
        }
        for (end_ms, mut sum) in sums {
            sum.end_ms = end_ms;
            keep_busiest(&mut sum);
            self.long.append(end_ms, &sum.encode_to_vec())?;
        }
        Ok(())
    }
}

impl Response {
    fn add(&mut self, mut step: MetricsStep) {
        let request = &self.request;
        if step.end_ms <= request.after_ms || step.end_ms > request.until_ms {
            return;
        }
        let step_ms = request.step_ms.max(1);
        let steps = (step.end_ms - request.after_ms).div_ceil(step_ms);
        let end_ms = request.after_ms.saturating_add(steps.saturating_mul(step_ms));
        match request.detail() {
            Detail::Node => {
                step.partitions.clear();
                step.tables.iter_mut().for_each(|table| table.table.clear());
            }
            Detail::Tables => {
                step.usage = None;
                step.partitions = Vec::new();
                let is_other = |table: &TableOperations| {
                    !request.tables.is_empty() && !request.tables.contains(&table.table)
                };
                step.tables.iter_mut().filter(|table| is_other(table)).for_each(|table| table.table.clear());
            }
            Detail::Partitions => {
                step.usage = None;
                step.tables = Vec::new();
                let wanted = &request.partitions;
                step.partitions.retain(|found| wanted.is_empty() || wanted.contains(&found.partition));
            }
        }
        let sum =
            self.steps.entry(end_ms).or_insert_with(|| MetricsStep { end_ms, ..MetricsStep::default() });
        sum.add(step);
    }
}

/// Limits the size of a step: it keeps the busiest tables and partitions, and the sum of all other tables.
fn keep_busiest(step: &mut MetricsStep) {
    step.partitions.sort_by_key(|partition| Reverse(partition.reads + partition.writes));
    step.partitions.truncate(MAX_BUSIEST);
    step.tables.sort_by_key(|table| (table.table.is_empty(), Reverse(table.count())));
    let mut bytes = 0;
    let is_kept = |table: &&TableOperations| {
        bytes += table.encoded_len();
        !table.table.is_empty() && bytes <= MAX_TABLE_BYTES
    };
    let kept = step.tables.iter().take(MAX_BUSIEST).take_while(is_kept).count();
    let mut others = TableOperations::default();
    step.tables.drain(kept..).for_each(|table| others.add(&table));
    if others != TableOperations::default() {
        step.tables.push(others);
    }
}

#[cfg(test)]
mod tests;
