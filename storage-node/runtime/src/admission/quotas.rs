//! Enforces the quotas of tables: see `docs/internals/admission.md#quotas`.
//!
//! Each node reports how many operations clients ask of a table. The metadata leader responds with the sum over
//! all nodes, and with the size of the table. So a node knows its share of the rate without a call for each
//! operation, and clients that use only one node get the whole quota.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use internal::{QuotaDemand, QuotaUsage};
use meta::MapCache;
use parking_lot::Mutex;
use placement::{NodeState, Table, TableId};
use proto::failure;
use proto::v1::{Failure, Reason};
use tokio::time::Instant;
use units::show_bytes;

/// This part of a rate is divided evenly even under overload, so that a node can serve new clients.
const EVEN_FRACTION: f64 = 0.05;
/// A demand is measured over at least this number of seconds.
const MIN_MEASURED_SECONDS: f64 = 0.5;

#[derive(Debug, Default)]
pub struct Quotas {
    state: Mutex<State>,
    has_usage: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    tables: BTreeMap<TableId, TableState>,
    nodes: usize,
    measured_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct TableState {
    usage: QuotaUsage,
    /// The operations per second that this node has reported last.
    demand: u64,
    /// The operations since then.
    asked: u64,
    /// The accepted operations that the share has not made up for, and the time of this figure.
    debt: Option<(f64, Instant)>,
}

impl TableState {
    /// Makes up for the debt at the current share. Returns the share, and the debt beyond that of one second.
    fn repay(&mut self, max_rate: u32, nodes: usize, now: Instant) -> (f64, f64) {
        let share = share(max_rate, self.demand, self.usage.rate, nodes);
        let (debt, at) = self.debt.get_or_insert((0.0, now));
        *debt = (*debt - share * now.duration_since(*at).as_secs_f64()).max(0.0);
        *at = now;
        (share, *debt - share)
    }

    /// Accepts a batch of any size unless the debt is too high. The error is the time until it may be accepted.
    fn take(&mut self, max_rate: u32, nodes: usize, operations: usize, now: Instant) -> Result<(), Duration> {
        self.asked += operations as u64;
        let (_, excess) = self.repay(max_rate, nodes, now);
        if excess >= 0.0 {
            return Err(Duration::from_secs_f64(excess / f64::from(max_rate)));
        }
        self.debt.iter_mut().for_each(|(debt, _)| *debt += operations as f64);
        Ok(())
    }

    /// A node with a high debt asks for the whole rate, also if its clients have stopped.
    fn measure(&mut self, max_rate: u32, nodes: usize, seconds: f64, now: Instant) {
        let excess = self.repay(max_rate, nodes, now).1.min(max_rate.into());
        self.demand = (std::mem::take(&mut self.asked) as f64 / seconds).max(excess).round() as u64;
    }
}

impl Quotas {
    /// Counts operations, and rejects them above this node's share of `max_rate`.
    pub(super) fn limit_rate(
        &self,
        table: &Table,
        max_rate: u32,
        operations: usize,
        now: Instant,
    ) -> Result<(), Failure> {
        let State { tables, nodes, .. } = &mut *self.state.lock();
        tables
            .entry(table.id)
            .or_default()
            .take(max_rate, *nodes, operations, now)
            .map_err(|wait| failure::rate_quota_exceeded(table.name.as_str(), max_rate, wait))
    }

    /// Whether any table is known to have a quota. It takes no lock.
    pub fn has_usage(&self) -> bool {
        self.has_usage.load(Ordering::Relaxed)
    }

    /// The size of a table with a quota, according to the metadata leader.
    pub fn bytes(&self, table: TableId) -> u64 {
        self.state.lock().tables.get(&table).map_or(0, |known| known.usage.bytes)
    }

    /// Rejects a write if the table has reached `max_bytes`. 0: there is no quota.
    pub fn check_bytes(&self, table: &Table, max_bytes: u64) -> Result<(), Failure> {
        let bytes = if max_bytes > 0 { self.bytes(table.id) } else { return Ok(()) };
        if bytes < max_bytes {
            return Ok(());
        }
        let message = format!(
            "writes are rejected: table {:?} stores {}, with its indexes and history, and its quota is {}; delete \
             data or raise the quota (reads and deletes still work)",
            table.name.as_str(),
            show_bytes(bytes),
            show_bytes(max_bytes),
        );
        Err(Failure::new(Reason::StorageQuota, message))
    }

    /// Measures the demand for a report, and forgets the tables that have no quota any more.
    pub fn demand(&self, map: &MapCache, now: Instant) -> Vec<QuotaDemand> {
        let State { tables, nodes, measured_at } = &mut *self.state.lock();
        tables.retain(|table, _| {
            map.stored_settings(*table)
                .is_some_and(|settings| settings.max_bytes > 0 || settings.max_rate > 0)
        });
        self.has_usage.store(!tables.is_empty(), Ordering::Relaxed);
        *nodes = map.map().nodes.values().filter(|node| node.state != NodeState::Removed).count();
        let seconds = now.duration_since(*measured_at.get_or_insert(now)).as_secs_f64();
        if seconds >= MIN_MEASURED_SECONDS {
            *measured_at = Some(now);
            for (table, known) in tables.iter_mut() {
                let max_rate = map.stored_settings(*table).map_or(0, |settings| settings.max_rate);
                known.measure(max_rate, *nodes, seconds, now);
            }
        }
        let used = tables.iter().filter(|(_, known)| known.demand > 0);
        used.map(|(table, known)| QuotaDemand { table: table.0, rate: known.demand }).collect()
    }

    /// Records a response of the metadata leader. A new one names no tables at first, so the others stay.
    pub fn record_usage(&self, usage: &[QuotaUsage]) {
        let mut state = self.state.lock();
        for usage in usage {
            state.tables.entry(TableId(usage.table)).or_default().usage = *usage;
            self.has_usage.store(true, Ordering::Relaxed);
        }
    }
}

/// A node's share of a rate. Each node gets its demand, or the same fraction of it. The rest is divided evenly.
fn share(max_rate: u32, own: u64, total: u64, nodes: usize) -> f64 {
    // The total is older than the node's own demand.
    let max_rate = f64::from(max_rate);
    let total = total.max(own) as f64;
    let own = own as f64;
    let by_demand = total.min(max_rate * (1.0 - EVEN_FRACTION));
    by_demand * own / total.max(1.0) + (max_rate - by_demand) / nodes.max(1) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_follow_the_demand_and_add_up_to_the_quota() {
        let shares =
            |demands: [u64; 3]| demands.map(|own| share(900, own, demands.iter().sum(), 3).round() as u32);
        assert_eq!(shares([0, 0, 0]), [300, 300, 300]);
        assert_eq!(shares([600, 0, 0]), [700, 100, 100]);
        assert_eq!(shares([9_000, 0, 0]), [870, 15, 15]);
        assert_eq!(shares([6_000, 3_000, 0]), [585, 300, 15]);
    }

    #[test]
    fn a_node_makes_up_for_a_large_batch_at_nearly_the_whole_rate() {
        let mut table = TableState::default();
        let start = crate::seams::clock::now();
        assert_eq!(table.take(10, 3, 500, start), Ok(()));
        assert!(table.take(10, 3, 1, start).is_err());
        let first_accepted = (1..200).find(|second| {
            let now = start + Duration::from_secs(*second);
            table.measure(10, 3, 1.0, now);
            table.repay(10, 3, now).1 < 0.0
        });
        assert!((49..=55).contains(&first_accepted.unwrap()), "{first_accepted:?}");
    }
}
