//! Operations that are applied completely or not at all: transactions and atomic batches.
//!
//! ```text
//!   begin ─▶ operation ─▶ operation ─▶ … ─▶ commit
//!                └────────────┴── fails, or its condition does not hold ─▶ roll back
//! ```

use json::filter::Filter;
use proto::v1::compare::That;
use proto::v1::{BatchRequest, BatchResponse, Compare, Failure, Reason, TxnRequest, TxnResponse};
use proto::{OperationKind, failure};

use super::draft::JSON_WORK_PER_BYTE;
use super::meter::{MeteredResult, Stop};
use super::native::{NativeUnit, version_of};

impl NativeUnit<'_> {
    /// Evaluates an atomic batch. If it is rolled back, the last result is a failure. REST shows the reads before it.
    pub(crate) fn atomic_batch(&mut self, batch: &BatchRequest) -> MeteredResult<BatchResponse> {
        let mut results = Vec::with_capacity(batch.operations.len());
        for operation in batch.operations.iter().filter_map(|operation| operation.operation.as_ref()) {
            match self.single(operation) {
                Err(Stop::Rejected(failure)) => {
                    self.store.roll_back();
                    results.push(after_rollback(failure, self.store.view.revision).into());
                    break;
                }
                result => results.push(result?.into()),
            }
        }
        Ok(BatchResponse { results })
    }

    /// Evaluates the compares, and the list of operations that they select. A failure names its operation, such as
    /// `then[1]`, behind the `path` of this transaction.
    pub(crate) fn transaction(&mut self, txn: &TxnRequest, path: &str) -> MeteredResult<TxnResponse> {
        let revision = self.store.view.revision;
        let named = |stop, list: &str, index: usize| match stop {
            Stop::Rejected(cause) => {
                after_rollback(cause, revision).in_transaction(&format!("{path}{list}[{index}]")).into()
            }
            Stop::Interrupted(_) => stop,
        };
        let mut succeeded = true;
        for (index, compare) in txn.compares.iter().enumerate() {
            succeeded &= self.compare(compare).map_err(|stop| named(stop, "compares", index))?;
        }
        let (list, operations) = if succeeded { ("then", &txn.then) } else { ("otherwise", &txn.otherwise) };
        let mut results = Vec::with_capacity(operations.len());
        for (index, operation) in operations.iter().enumerate() {
            results.push(match &operation.operation {
                // Requests are limited to one level of nesting.
                Some(OperationKind::Txn(inner)) => {
                    self.transaction(inner, &format!("{path}{list}[{index}]."))?.into()
                }
                Some(single) => self.single(single).map_err(|stop| named(stop, list, index))?.into(),
                None => continue,
            });
        }
        Ok(TxnResponse { succeeded: Some(succeeded), results })
    }

    fn compare(&mut self, compare: &Compare) -> MeteredResult<bool> {
        let current = self.store.item(&compare.key)?;
        let current = current.as_ref();
        let value = current.filter(|item| item.collection().is_none()).map(|item| &item.value);
        Ok(match &compare.that {
            Some(That::Exists(exists)) => current.is_some() == *exists,
            Some(That::VersionEquals(version)) => version_of(current) == *version,
            Some(That::VersionBelow(version)) => version_of(current) < *version,
            Some(That::ValueEquals(expected)) => value == Some(expected),
            Some(That::Matches(filter)) => {
                self.store.meter.charge(JSON_WORK_PER_BYTE * filter.len())?;
                let filter = Filter::parse(filter).map_err(|why| failure::invalid(why.to_string()))?;
                self.store.meter.charge(filter.max_work(value.map_or(0, |value| value.len())))?;
                value.is_some_and(|value| filter.matches(value))
            }
            None => false,
        })
    }
}

/// A failure must not have a version that was rolled back, because a later write will get it.
fn after_rollback(failure: Failure, revision: u64) -> Failure {
    match failure.current_version() {
        Some(version) if version > revision => Failure::new(
            Reason::ConditionNotMet,
            "the condition does not hold after an earlier operation has written the key",
        ),
        _ => failure,
    }
}

#[cfg(test)]
mod tests;
