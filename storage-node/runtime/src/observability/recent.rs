//! The recent operations of clients, by table. From them, the metadata leader finds tables whose operations
//! are slow or fail.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use internal::OperationsReport;
use meta::problems::MIN_OPERATIONS;
use tokio::time::Instant;

use super::metrics::{Metrics, TableTotals};
use super::waits::WaitCause;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
const SHORT_WINDOW: Duration = Duration::from_secs(10);
/// The window for tables with fewer than [`MIN_OPERATIONS`] in the short one.
const LONG_WINDOW: Duration = Duration::from_secs(30);
/// Their rejections mean that clients write faster than the node can.
const REJECTING_LIMITS: [WaitCause; 2] = [WaitCause::Overload, WaitCause::PendingWrites];

/// The totals at the beginning of the windows, oldest first.
#[derive(Debug, Default)]
pub struct RecentOperations {
    samples: VecDeque<Sample>,
}

#[derive(Debug)]
struct Sample {
    at: Instant,
    tables: HashMap<String, TableTotals>,
    rejected_writes: u64,
}

impl RecentOperations {
    /// The operations on each table, and whether writes were rejected because the write
    /// queue was full. This must be called regularly.
    pub fn update(&mut self, metrics: &Metrics, now: Instant) -> (Vec<OperationsReport>, bool) {
        let tables = metrics.operations.tables().into_iter();
        let current = Sample {
            at: now,
            tables: tables.map(|table| (table.reported_name().to_owned(), table.totals())).collect(),
            rejected_writes: REJECTING_LIMITS.iter().map(|limit| metrics.waits[*limit].rejections()).sum(),
        };
        let short = self.start_of(SHORT_WINDOW, now);
        let long = self.start_of(LONG_WINDOW, now);
        let reports = current.tables.iter().map(|(table, totals)| {
            let recent = since(short, table, totals);
            if recent.completed < MIN_OPERATIONS { since(long, table, totals) } else { recent }
        });
        let mut reports: Vec<_> =
            reports.filter(|report| report.completed > 0 || report.succeeded > 0).collect();
        metrics.requests.complete_reports(&mut reports);
        let rejects = current.rejected_writes > short.map_or(0, |sample| sample.rejected_writes);
        if self.samples.back().is_none_or(|last| now.duration_since(last.at) >= SAMPLE_INTERVAL) {
            self.samples.push_back(current);
        }
        while self.samples.get(1).is_some_and(|second| now.duration_since(second.at) >= LONG_WINDOW) {
            self.samples.pop_front();
        }
        (reports, rejects)
    }

    /// The last sample before a window. None: the node has just started, so all its operations are recent.
    fn start_of(&self, window: Duration, now: Instant) -> Option<&Sample> {
        let before = self.samples.iter().rev().find(|sample| now.duration_since(sample.at) >= window);
        before.or_else(|| self.samples.front())
    }
}

/// The operations on a table since a sample.
fn since(start: Option<&Sample>, table: &str, totals: &TableTotals) -> OperationsReport {
    let before = start.and_then(|sample| sample.tables.get(table)).copied().unwrap_or_default();
    OperationsReport {
        table: table.to_owned(),
        completed: totals.completed.saturating_sub(before.completed),
        failed: totals.failed.saturating_sub(before.failed),
        slow: totals.slow.saturating_sub(before.slow),
        succeeded: totals.succeeded,
        ..OperationsReport::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observability::Protocol;
    use crate::observability::metrics::{Operation, Outcome};
    use crate::seams::clock;

    #[test]
    fn a_busy_table_has_a_short_window_and_a_quiet_one_a_long_window() {
        let metrics = Metrics::new();
        let began = clock::now();
        let mut recent = RecentOperations::default();
        let complete = |table: &str, count: usize, took: Duration| {
            let table = metrics.operations.table(table, || true);
            (0..count).for_each(|_| table.count(Protocol::Grpc, Operation::Put, Outcome::Done));
            table.record_duration(&vec![Operation::Put; count], took);
        };
        let mut after = |seconds: u64| {
            let (mut reports, _) = recent.update(&metrics, began + Duration::from_secs(seconds));
            reports.sort_by(|one, other| one.table.cmp(&other.table));
            let reports = reports.into_iter();
            reports.map(|report| (report.table, report.completed, report.slow)).collect::<Vec<_>>()
        };
        assert!(after(0).is_empty());
        complete("busy", 30, Duration::from_secs(2));
        complete("quiet", 19, Duration::from_secs(2));
        assert_eq!(after(5), [("busy".to_owned(), 30, 30), ("quiet".to_owned(), 19, 19)]);
        complete("busy", 40, Duration::from_millis(1));
        for seconds in [10, 15, 20] {
            after(seconds);
        }
        complete("busy", 50, Duration::from_millis(1));
        assert_eq!(after(25), [("busy".to_owned(), 50, 0), ("quiet".to_owned(), 19, 19)]);
        assert_eq!(after(60), [("busy".to_owned(), 0, 0), ("quiet".to_owned(), 0, 0)]);
        assert!(recent.samples.len() <= 8);
    }

    #[test]
    fn rejected_writes_are_reported_for_ten_seconds() {
        let metrics = Metrics::new();
        let began = clock::now();
        let mut recent = RecentOperations::default();
        let mut rejects = |seconds| recent.update(&metrics, began + Duration::from_secs(seconds)).1;
        assert!(!rejects(0));
        metrics.waits[WaitCause::PendingWrites].count_rejections(1);
        assert!(rejects(1));
        assert!(rejects(6));
        rejects(11);
        assert!(!rejects(21));
    }
}
