//! Operations that are applied completely or not at all: transactions and atomic batches.
//!
//! ```text
//!   begin ─▶ operation ─▶ operation ─▶ … ─▶ commit
//!                └────────────┴── fails, or its condition does not hold ─▶ roll back
//! ```

use proto::v1::{
    BatchRequest, BatchResponse, Compare, CopyResponse, GetResponse, ModifyResponse,
    Result as OperationResult, TxnRequest, TxnResponse, compare::That,
};
use proto::{OperationKind, ResultKind, failure};

use super::draft::JSON_WORK_PER_BYTE;
use super::meter::{MeteredResult, Stop};
use super::native::NativeUnit;
use crate::json::filter::Filter;

/// A filter also compares what it parses, digit by digit.
const FILTER_WORK_PER_BYTE: usize = 16;

impl NativeUnit<'_> {
    /// Evaluates an atomic batch. If it is rolled back, the last result says why.
    pub fn atomic_batch(&mut self, batch: &BatchRequest) -> MeteredResult<BatchResponse> {
        let mut results = Vec::with_capacity(batch.operations.len());
        for operation in batch.operations.iter().filter_map(|operation| operation.operation.as_ref()) {
            let result = match self.single(operation) {
                Err(Stop::Rejected(failure)) => failure.into(),
                result => result?,
            };
            let has_failed = self.has_unmet_condition || matches!(result, ResultKind::Failure(_));
            results.push(result.into());
            if has_failed {
                self.store.roll_back();
                for result in &mut results {
                    mark_rolled_back(result, self.store.view.revision);
                }
                return Ok(BatchResponse { results, applied: false });
            }
        }
        Ok(BatchResponse { results, applied: true })
    }

    /// Evaluates the compares, and the list of operations that they select. A failure names its operation, such as
    /// `then[1]`, behind the `path` of this transaction.
    pub fn transaction(&mut self, txn: &TxnRequest, path: &str) -> MeteredResult<TxnResponse> {
        let named = |stop, list: &str, index: usize| match stop {
            Stop::Rejected(cause) => cause.in_transaction(&format!("{path}{list}[{index}]")).into(),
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
            if self.has_unmet_condition {
                return Err(named(failure::condition_not_met().into(), list, index));
            }
        }
        Ok(TxnResponse { succeeded, results })
    }

    fn compare(&mut self, compare: &Compare) -> MeteredResult<bool> {
        let current = self.store.item(&compare.key)?;
        let current = current.as_ref();
        let value = current.filter(|item| item.collection().is_none()).map(|item| &item.value);
        Ok(match &compare.that {
            Some(That::Absent(_)) => current.is_none(),
            Some(That::Exists(_)) => current.is_some(),
            Some(That::VersionEquals(version)) => current.is_some_and(|item| item.version == *version),
            Some(That::VersionBelow(version)) => current.is_some_and(|item| item.version < *version),
            Some(That::ValueEquals(expected)) => value == Some(expected),
            Some(That::Matches(filter)) => {
                self.store.meter.charge(JSON_WORK_PER_BYTE * filter.len())?;
                let filter = Filter::parse(filter).map_err(|why| failure::invalid(why.to_string()))?;
                let read_bytes = filter.max_bytes_read(value.map_or(0, |value| value.len()));
                self.store.meter.charge(FILTER_WORK_PER_BYTE.saturating_mul(read_bytes))?;
                value.is_some_and(|value| filter.matches(value))
            }
            None => false,
        })
    }
}

/// Corrects a result after a rollback: nothing was written, and later writes will get its versions.
fn mark_rolled_back(result: &mut OperationResult, counter: u64) {
    let committed = |version: u64| if version <= counter { version } else { 0 };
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
