//! Checks that transactions on several keys are serializable: that one order of all transactions
//! explains every result.
//!
//! Each ledger consists of a head and a few accounts, all in one slot. A transfer reads the whole
//! ledger, moves an amount between two accounts, and replaces the head, provided that the head has
//! not changed since the read. Every head therefore has exactly one predecessor, and the writer of
//! a head knows the balances at that point. At the end the chain of heads is followed back to the
//! start. This gives the order of the transactions, which must agree with all reads and
//! acknowledgements.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use tokio::time::Instant;
use trilith_client::{Compare, Condition, Error, Operation, OperationResult, PutOptions, Table, Txn};

use crate::history::Outcome;
use crate::history::guarded::UnpoisonedMutex;
use crate::workload::outcome_of;

const ACCOUNTS: usize = 3;
/// The minimum pause of a writer after an error.
const ERROR_PAUSE: Duration = Duration::from_millis(20);

/// The contents of a ledger. The initial state has an empty id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct LedgerState {
    id: String,
    balances: [i64; ACCOUNTS],
}

/// An attempted transfer.
#[derive(Debug)]
struct Transfer {
    previous_id: String,
    next: LedgerState,
    began: Instant,
    ended: Instant,
    outcome: Outcome,
}

/// A read of a whole ledger.
#[derive(Debug)]
struct Read {
    state: LedgerState,
    began: Instant,
    ended: Instant,
}

#[derive(Debug, Default)]
struct LedgerHistory {
    transfers: Vec<Transfer>,
    reads: Vec<Read>,
}

/// A running check: several writers transfer amounts in each ledger.
#[derive(Debug)]
pub struct SerializabilityCheck {
    histories: Vec<Arc<UnpoisonedMutex<LedgerHistory>>>,
    stop: Arc<AtomicBool>,
    writers: JoinSet<()>,
}

/// A writer of one ledger.
struct Writer {
    number: u64,
    ledger: usize,
    table: Table,
    history: Arc<UnpoisonedMutex<LedgerHistory>>,
    random: StdRng,
    transfers: u64,
}

impl SerializabilityCheck {
    /// Starts one writer per ledger and table handle. Each writer pauses after a transfer.
    pub fn start(tables: &[Table], count: usize, pause: Duration, seed: u64) -> Self {
        let mut check = Self { histories: Vec::new(), stop: Arc::default(), writers: JoinSet::new() };
        let mut number = 0;
        for ledger in 0..count {
            let notes = Arc::<UnpoisonedMutex<LedgerHistory>>::default();
            for table in tables {
                number += 1;
                let writer = Writer {
                    number,
                    ledger,
                    table: table.clone(),
                    history: Arc::clone(&notes),
                    random: StdRng::seed_from_u64(seed.wrapping_add(number)),
                    transfers: 0,
                };
                check.writers.spawn(writer.run(pause, Arc::clone(&check.stop)));
            }
            check.histories.push(notes);
        }
        check
    }

    /// The number of acknowledged transfers.
    pub fn acknowledged(&self) -> usize {
        let is_acknowledged = |transfer: &&Transfer| matches!(transfer.outcome, Outcome::Acknowledged(_));
        self.histories
            .iter()
            .map(|history| history.lock().transfers.iter().filter(is_acknowledged).count())
            .sum()
    }

    /// Stops the writers, reads every ledger, and checks the histories. Returns the number of
    /// transfers. Faults must be healed before.
    pub async fn finish(mut self, table: &Table) -> anyhow::Result<usize> {
        self.stop.store(true, Ordering::Release);
        while let Some(writer) = self.writers.join_next().await {
            writer.context("a writer failed")?;
        }
        let mut transfers = 0;
        for (ledger, history) in self.histories.iter().enumerate() {
            let table = table.clone();
            let history = Arc::clone(history);
            let random = StdRng::seed_from_u64(0);
            let mut writer = Writer { number: 0, ledger, table, history, random, transfers: 0 };
            // Transfers that were sent earlier may still be applied before this one.
            while !writer.transfer().await.context("a transfer failed although no fault is active")? {}
            let Writer { table, history, transfers: transfers_by_writer, .. } = writer;
            let (last, _) =
                read_ledger(&table, ledger, &history).await.context("cannot read the last state")?;
            ensure!(
                last.id == format!("{transfers_by_writer} by 0"),
                "no other writer is active, but the last state is {:?}",
                last.id
            );
            transfers += history.lock().check(&last).with_context(|| format!("ledger {ledger}"))?;
        }
        Ok(transfers)
    }
}

impl Writer {
    async fn run(mut self, rest: Duration, stop: Arc<AtomicBool>) {
        while !stop.load(Ordering::Acquire) {
            let rest = if self.transfer().await.is_ok() { rest } else { rest.max(ERROR_PAUSE) };
            tokio::time::sleep(rest).await;
        }
    }

    /// Attempts one transfer. Returns whether it was applied.
    async fn transfer(&mut self) -> Result<bool, Error> {
        let (state, version) = read_ledger(&self.table, self.ledger, &self.history).await?;
        self.transfers += 1;
        let from = self.random.random_range(0..ACCOUNTS);
        let to = (from + self.random.random_range(1..ACCOUNTS)) % ACCOUNTS;
        let amount = self.random.random_range(1..10);
        let mut next = LedgerState { id: format!("{} by {}", self.transfers, self.number), ..state.clone() };
        next.balances[from] -= amount;
        next.balances[to] += amount;

        let txn = [from, to].into_iter().fold(Txn::new(), |txn, account| {
            let key = account_key(self.ledger, account);
            // An account with balance 0 has no key.
            txn.then(match next.balances[account] {
                0 => Operation::delete(key, None),
                balance => Operation::put(key, balance.to_string(), PutOptions::default()),
            })
        });
        let key = head_key(self.ledger);
        let (compare, condition) = match version {
            Some(version) => (Compare::version_equals(key.clone(), version), Condition::Version(version)),
            None => (Compare::absent(key.clone()), Condition::Absent),
        };
        // Without the compare, the last operation finds a conflict, and the others must be rolled back.
        let txn = if self.transfers.is_multiple_of(2) { txn.when(compare) } else { txn };
        let options = PutOptions { condition: Some(condition), ..PutOptions::default() };
        let txn = txn.then(Operation::put(key, next.id.clone(), options));
        let began = Instant::now();
        let result = match self.table.txn(txn).await {
            Err(Error::RolledBack { .. }) => Ok(false),
            result => result.map(|done| done.succeeded),
        };
        let outcome = match &result {
            Ok(true) => Outcome::Acknowledged(None),
            Ok(false) => Outcome::NotApplied,
            Err(error) => outcome_of(error),
        };
        let transfer = Transfer { previous_id: state.id, next, began, ended: Instant::now(), outcome };
        self.history.lock().transfers.push(transfer);
        result
    }
}

fn head_key(ledger: usize) -> String {
    format!("{{ledger-{ledger}}}-head")
}

fn account_key(ledger: usize, account: usize) -> String {
    format!("{{ledger-{ledger}}}-account-{account}")
}

/// Reads a whole ledger in one transaction, and returns its state and the version of its head.
async fn read_ledger(
    table: &Table,
    ledger: usize,
    history: &UnpoisonedMutex<LedgerHistory>,
) -> Result<(LedgerState, Option<u64>), Error> {
    let keys = std::iter::once(head_key(ledger));
    let keys = keys.chain((0..ACCOUNTS).map(|account| account_key(ledger, account)));
    let read = keys.fold(Txn::new(), |txn, key| txn.then(Operation::get(key)));
    let began = Instant::now();
    let results = table.txn(read).await?.results;
    let items = results.into_iter().map(|result| match result {
        OperationResult::Get(Some(item)) => {
            Some((String::from_utf8_lossy(&item.value).into_owned(), item.version))
        }
        _ => None,
    });
    let mut items = items.collect::<Vec<_>>().into_iter();
    let (id, version) = items.next().flatten().unzip();
    let mut state = LedgerState { id: id.unwrap_or_default(), ..LedgerState::default() };
    for (balance, item) in state.balances.iter_mut().zip(items) {
        // No writer stores anything but numbers. An invalid balance must not match any known state.
        *balance = item.map_or(0, |(value, _)| value.parse().unwrap_or(i64::MAX));
    }
    history.lock().reads.push(Read { state: state.clone(), began, ended: Instant::now() });
    Ok((state, version))
}

impl LedgerHistory {
    /// Checks all reads and acknowledgements against the chain of states that ends with `last`.
    /// Returns its length.
    fn check(&self, last: &LedgerState) -> anyhow::Result<usize> {
        let transfers: HashMap<&str, &Transfer> =
            self.transfers.iter().map(|transfer| (transfer.next.id.as_str(), transfer)).collect();
        let mut order = Vec::new();
        let mut id = last.id.as_str();
        while !id.is_empty() {
            let transfer = transfers.get(id).with_context(|| format!("no transfer wrote state {id:?}"))?;
            ensure!(
                transfer.outcome != Outcome::NotApplied,
                "state {id:?} exists, but its transfer was rejected"
            );
            ensure!(order.len() < self.transfers.len(), "state {id:?} is its own predecessor");
            order.push(*transfer);
            id = &transfer.previous_id;
        }
        order.reverse();
        let first = LedgerState::default();
        let states = std::iter::once(&first).chain(order.iter().map(|transfer| &transfer.next));
        let positions: HashMap<&str, (usize, &LedgerState)> =
            states.enumerate().map(|(position, state)| (state.id.as_str(), (position, state))).collect();

        // The minimum position that was known at each point in time.
        let mut known_positions = Vec::new();
        for transfer in
            self.transfers.iter().filter(|transfer| matches!(transfer.outcome, Outcome::Acknowledged(_)))
        {
            let id = &transfer.next.id;
            let (position, _) =
                positions.get(id.as_str()).with_context(|| format!("state {id:?} is lost"))?;
            known_positions.push((transfer.ended, *position));
        }
        for read in &self.reads {
            let LedgerState { id, balances } = &read.state;
            let (position, state) =
                positions.get(id.as_str()).with_context(|| format!("unknown state {id:?} was read"))?;
            ensure!(state == &&read.state, "state {id:?} was read with {balances:?}, but is {state:?}");
            known_positions.push((read.ended, *position));
        }
        known_positions.sort_unstable();
        let mut latest = 0;
        for (_, position) in &mut known_positions {
            latest = latest.max(*position);
            *position = latest;
        }
        let before = |began: Instant| {
            let count = known_positions.partition_point(|(ended, _)| *ended < began);
            count
                .checked_sub(1)
                .and_then(|last| known_positions.get(last))
                .map_or(0, |(_, position)| *position)
        };
        for read in &self.reads {
            let (position, _) = positions[read.state.id.as_str()];
            let known = before(read.began);
            ensure!(position >= known, "state {position} was read after state {known}: {read:?}");
        }
        for (at, transfer) in order.iter().enumerate() {
            let known = before(transfer.began);
            ensure!(at >= known, "state {known} existed before state {} was written: {transfer:?}", at + 1);
        }
        Ok(order.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A history whose times are given in milliseconds.
    struct TestHistory {
        start: Instant,
        history: LedgerHistory,
    }

    impl TestHistory {
        fn new() -> Self {
            Self { start: Instant::now(), history: LedgerHistory::default() }
        }

        fn at(&self, ms: u64) -> Instant {
            self.start + Duration::from_millis(ms)
        }

        fn transfer(
            mut self,
            previous_id: &str,
            next: LedgerState,
            time: std::ops::Range<u64>,
            outcome: Outcome,
        ) -> Self {
            let began = self.at(time.start);
            let ended = self.at(time.end);
            self.history.transfers.push(Transfer {
                previous_id: previous_id.to_owned(),
                next,
                began,
                ended,
                outcome,
            });
            self
        }

        fn read(mut self, state: LedgerState, time: std::ops::Range<u64>) -> Self {
            let began = self.at(time.start);
            let ended = self.at(time.end);
            self.history.reads.push(Read { state, began, ended });
            self
        }

        /// The violation that the check reports for this last state; empty if there is none.
        fn violation(&self, last: LedgerState) -> String {
            self.history.check(&last).err().map_or_default(|error| format!("{error:#}"))
        }
    }

    const DONE: Outcome = Outcome::Acknowledged(None);

    fn state(name: &str, moved: i64) -> LedgerState {
        LedgerState { id: name.to_owned(), balances: [-moved, moved, 0] }
    }

    /// Two states. The outcome of the second transfer is unknown.
    fn two() -> TestHistory {
        let history = TestHistory::new().transfer("", state("a", 1), 0..10, DONE);
        history.transfer("a", state("b", 3), 20..30, Outcome::Unknown)
    }

    #[test]
    fn a_serializable_history_is_accepted() {
        assert_eq!(two().history.check(&state("a", 1)).unwrap(), 1);
        let history = two().read(state("", 0), 0..5).read(state("a", 1), 5..25).read(state("b", 3), 21..40);
        assert_eq!(history.history.check(&state("b", 3)).unwrap(), 2);
    }

    #[test]
    fn a_lost_acknowledged_transfer_is_found() {
        assert_eq!(two().violation(state("", 0)), "state \"a\" is lost");
        let history = two().transfer("a", state("c", 5), 20..30, DONE);
        assert_eq!(
            history.violation(state("b", 3)),
            "state \"c\" is lost",
            "both transfers replaced the same state"
        );
    }

    #[test]
    fn a_partially_applied_transaction_is_found() {
        let half = LedgerState { balances: [-3, 1, 0], ..state("b", 3) };
        assert!(two().read(half, 30..40).violation(state("b", 3)).contains("was read with [-3, 1, 0]"));
    }

    #[test]
    fn reads_from_the_past_and_the_future_are_found() {
        assert!(
            two()
                .read(state("", 0), 11..15)
                .violation(state("b", 3))
                .contains("state 0 was read after state 1")
        );
        let early = two().read(state("b", 3), 11..15);
        assert!(early.violation(state("b", 3)).contains("state 2 existed before state 2 was written"));
    }

    #[test]
    fn an_applied_transfer_that_was_rejected_is_found() {
        let history = TestHistory::new().transfer("", state("a", 1), 0..10, Outcome::NotApplied);
        assert_eq!(history.violation(state("a", 1)), "state \"a\" exists, but its transfer was rejected");
    }
}
