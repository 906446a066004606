//! Operations that are applied completely or not at all: transactions and atomic batches.
//!
//! ```text
//!   begin ─▶ operation ─▶ operation ─▶ … ─▶ commit
//!                └────────────┴── fails, or its condition does not hold ─▶ roll back
//! ```
//!
//! A rollback covers items, indexes, the history and the counter. Watchers get changes from the history.

use proto::v1::{
    BatchRequest, BatchResponse, Compare, CopyResponse, Failure, GetResponse, ModifyResponse, Reason,
    Result as OperationResult, TxnRequest, TxnResponse, compare::That,
};
use proto::{OperationKind, ResultKind, failure};

use super::operations::Evaluation;
use crate::engine::StateResult;
use crate::item::StoredItem;
use crate::json::filter::Filter;

/// What a rollback returns to.
#[derive(Clone, Copy)]
struct Savepoint {
    counter: u64,
    recorded_changes: usize,
}

/// Why a transaction is rolled back.
struct Abort {
    /// The path of the operation, such as `then[1]`.
    operation: String,
    cause: Failure,
}

impl Evaluation<'_> {
    /// Evaluates one operation, and rolls it back if an index rejects it.
    pub(super) fn single_or_roll_back(&mut self, operation: OperationKind) -> StateResult<OperationResult> {
        let result = self.commit_or_roll_back(|this| {
            let result = this.single(operation)?;
            Ok(this.rejection.take().map_or(Ok(result), Err))
        })?;
        Ok(result.unwrap_or_else(Into::into))
    }

    /// Evaluates a transaction.
    pub(super) fn transaction(&mut self, txn: TxnRequest) -> StateResult<OperationResult> {
        let Abort { operation, cause } = match self.commit_or_roll_back(|this| this.branch(txn))? {
            Ok(result) => return Ok(result),
            Err(abort) => abort,
        };
        // A rollback is stored as the final result, but the retry after a transient failure can succeed.
        let failure = if cause.is_transient() { cause } else { cause.in_transaction(&operation) };
        Ok(failure.into())
    }

    /// Evaluates an atomic batch. If it is rolled back, the last result says why.
    pub(super) fn atomic_batch(&mut self, batch: BatchRequest) -> StateResult<OperationResult> {
        let savepoint = self.begin();
        let mut results = Vec::with_capacity(batch.operations.len());
        for operation in batch.operations.into_iter().filter_map(|operation| operation.operation) {
            let result = self.single(operation)?;
            let Some(cause) = self.take_abort_cause(&result) else {
                results.push(result);
                continue;
            };
            let is_condition = cause.reason() == Reason::ConditionNotMet;
            results.push(if is_condition { result } else { cause.into() });
            self.roll_back(savepoint);
            for result in &mut results {
                mark_rolled_back(result, savepoint);
            }
            return Ok(BatchResponse { results, applied: false }.into());
        }
        self.commit();
        Ok(BatchResponse { results, applied: true }.into())
    }

    /// Evaluates the compares, and the list of operations that they select.
    fn branch(&mut self, txn: TxnRequest) -> StateResult<Result<OperationResult, Abort>> {
        let mut succeeded = true;
        for (index, compare) in txn.compares.iter().enumerate() {
            let current = self.item(&compare.key)?;
            match self.compare(compare, current.as_ref()) {
                Ok(holds) => succeeded &= holds,
                Err(cause) => return Ok(Err(Abort { operation: format!("compares[{index}]"), cause })),
            }
        }
        let (list, operations) = if succeeded { ("then", txn.then) } else { ("otherwise", txn.otherwise) };
        let mut results = Vec::with_capacity(operations.len());
        for (index, operation) in operations.into_iter().enumerate() {
            match operation.operation {
                // Requests are limited to one level of nesting.
                Some(OperationKind::Txn(inner)) => match self.branch(inner)? {
                    Ok(result) => results.push(result),
                    Err(Abort { operation, cause }) => {
                        return Ok(Err(Abort { operation: format!("{list}[{index}].{operation}"), cause }));
                    }
                },
                Some(single) => {
                    let result = self.single(single)?;
                    if let Some(cause) = self.take_abort_cause(&result) {
                        return Ok(Err(Abort { operation: format!("{list}[{index}]"), cause }));
                    }
                    results.push(result);
                }
                None => {}
            }
        }
        Ok(Ok(TxnResponse { succeeded, results }.into()))
    }

    /// Whether a compare holds. The work of a filter counts as a read.
    fn compare(&mut self, compare: &Compare, current: Option<&StoredItem>) -> Result<bool, Failure> {
        let value = current.filter(|item| item.collection().is_none()).map(|item| &item.value);
        Ok(match &compare.that {
            Some(That::Absent(_)) => current.is_none(),
            Some(That::Exists(_)) => current.is_some(),
            Some(That::VersionEquals(version)) => current.is_some_and(|item| item.version == *version),
            Some(That::VersionBelow(version)) => current.is_some_and(|item| item.version < *version),
            Some(That::ValueEquals(expected)) => value == Some(expected),
            Some(That::Matches(filter)) => {
                let filter = Filter::parse(filter).map_err(|why| failure::invalid(why.to_string()))?;
                self.take_read_budget(filter.max_bytes_read(value.map_or(0, |value| value.len())))?;
                value.is_some_and(|value| filter.matches(value))
            }
            None => false,
        })
    }

    /// Why the last operation requires a rollback.
    fn take_abort_cause(&mut self, result: &OperationResult) -> Option<Failure> {
        let has_unmet_condition = std::mem::take(&mut self.has_unmet_condition);
        self.rejection.take().or_else(|| match &result.result {
            Some(ResultKind::Failure(failure)) => Some(failure.clone()),
            _ => has_unmet_condition.then(failure::condition_not_met),
        })
    }

    /// Keeps the changes of `evaluate` only if it succeeds. Otherwise its reads are not returned, so they
    /// do not count either.
    pub(super) fn commit_or_roll_back<E>(
        &mut self,
        evaluate: impl FnOnce(&mut Self) -> StateResult<Result<OperationResult, E>>,
    ) -> StateResult<Result<OperationResult, E>> {
        let (savepoint, budgets) = (self.begin(), (self.read_budget, *self.entry_read_budget));
        let result = evaluate(self)?;
        if result.is_ok() {
            self.commit();
        } else {
            self.roll_back(savepoint);
            (self.read_budget, *self.entry_read_budget) = budgets;
        }
        Ok(result)
    }

    fn begin(&mut self) -> Savepoint {
        self.overlay.begin();
        self.indexes.begin();
        Savepoint { counter: self.progress.counter, recorded_changes: self.history.recorded() }
    }

    fn commit(&mut self) {
        self.overlay.commit();
        self.indexes.commit();
    }

    fn roll_back(&mut self, savepoint: Savepoint) {
        self.overlay.roll_back();
        self.indexes.roll_back();
        self.history.truncate(savepoint.recorded_changes);
        self.progress.counter = savepoint.counter;
    }
}

/// Corrects a result after a rollback: nothing was written, and later writes will get its versions.
fn mark_rolled_back(result: &mut OperationResult, savepoint: Savepoint) {
    let committed = |version: u64| if version <= savepoint.counter { version } else { 0 };
    match &mut result.result {
        Some(ResultKind::Get(GetResponse { item: Some(item) })) => item.version = committed(item.version),
        Some(ResultKind::Put(put)) => (put.applied, put.version) = (false, committed(put.version)),
        Some(ResultKind::Delete(delete)) => {
            (delete.deleted, delete.version) = (false, committed(delete.version));
        }
        Some(ResultKind::Modify(modify)) => {
            *modify = ModifyResponse { version: committed(modify.version), ..ModifyResponse::default() };
        }
        Some(ResultKind::Copy(copy)) => *copy = CopyResponse { applied: false, version: 0, ..*copy },
        _ => {}
    }
}

#[cfg(test)]
mod tests;
