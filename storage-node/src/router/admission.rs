//! Backpressure: limits the bytes of writes that are queued on this node, with a fair share for each table.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use placement::TableId;

use crate::observability::metrics::Counter;

/// This part of the limit is only for tables that have less than their share of the rest.
const RESERVE_DIVISOR: usize = 8;

/// Counts the bytes of queued writes, and rejects a write that would exceed the limit.
#[derive(Debug)]
pub struct Admission {
    waiting: Arc<Mutex<Waiting>>,
    limit: usize,
    rejected: Counter,
}

#[derive(Debug, Default)]
struct Waiting {
    bytes: usize,
    /// Only tables with queued writes.
    by_table: BTreeMap<TableId, usize>,
}

/// The bytes of one queued write. They are released when this is dropped.
#[derive(Debug)]
pub struct Admitted {
    waiting: Arc<Mutex<Waiting>>,
    table: TableId,
    bytes: usize,
}

impl Admission {
    /// Creates an empty budget of `limit` bytes. `rejected` counts the rejected writes.
    pub fn new(limit: usize, rejected: Counter) -> Self {
        Self { waiting: Arc::default(), limit, rejected }
    }

    /// Reserves `bytes`, or returns none if the queue is full for this table. A single write that
    /// exceeds the limit is admitted if nothing else is queued.
    pub fn admit(&self, table: TableId, bytes: usize) -> Option<Admitted> {
        let mut waiting = self.waiting.lock();
        let own = waiting.by_table.get(&table).copied();
        let (shared, tables) = (self.limit - self.limit / RESERVE_DIVISOR, waiting.by_table.len());
        let has_its_share = own.is_some_and(|own| own + bytes > shared / tables);
        if waiting.bytes > 0 && waiting.bytes + bytes > if has_its_share { shared } else { self.limit } {
            self.rejected.inc();
            return None;
        }
        waiting.bytes += bytes;
        *waiting.by_table.entry(table).or_default() += bytes;
        Some(Admitted { waiting: Arc::clone(&self.waiting), table, bytes })
    }

    /// The bytes that are queued now.
    pub fn waiting(&self) -> usize {
        self.waiting.lock().bytes
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let mut waiting = self.waiting.lock();
        waiting.bytes -= self.bytes;
        let own = waiting.by_table.entry(self.table).or_default();
        *own -= self.bytes;
        if *own == 0 {
            waiting.by_table.remove(&self.table);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_an_admitted_write_releases_its_bytes() {
        let refused = Counter::default();
        let admission = Admission::new(100, refused.clone());
        let first = admission.admit(TableId(1), 60).unwrap();
        assert!(admission.admit(TableId(2), 60).is_none());
        assert_eq!(refused.get(), 1);
        assert_eq!(admission.waiting(), 60);
        drop(first);
        // Larger than the limit, but the only write.
        assert!(admission.admit(TableId(1), 500).is_some());
        assert_eq!(admission.waiting(), 0);
    }

    #[test]
    fn a_second_table_gets_its_half_although_the_first_refills_the_queue() {
        let admission = Admission::new(800, Counter::default());
        let fill = |table| std::iter::from_fn(|| admission.admit(TableId(table), 10)).collect::<Vec<_>>();
        let (mut first, mut second) = (fill(1), fill(2));
        assert_eq!((first.len(), second.len()), (70, 10));
        for _ in 0..100 {
            first.pop();
            first.extend(fill(1));
            second.extend(fill(2));
        }
        assert_eq!((first.len(), second.len()), (35, 35));
    }
}
