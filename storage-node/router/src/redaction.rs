//! Removes keys from errors if the caller may not read them. A partition does not know the caller, and
//! names the key that has the same value in a unique index.

use std::sync::Arc;

use bytes::Bytes;
use internal::PartitionRequest;
use proto::v1::error_detail::Detail;
use proto::v1::{BatchResponse, TxnResponse};
use proto::{ResultKind, failure};
use runtime::security::access::{AccessControl, Caller};
use state_machine::access::AccessPolicy;

/// The rights of a caller who writes to a table, and may not read all of it.
pub(super) struct Redaction {
    policy: Arc<AccessPolicy>,
    caller: Caller,
    table: String,
}

impl Redaction {
    /// None: the caller may see every result of this operation.
    pub(crate) fn of(access: &AccessControl, caller: &Caller, request: &PartitionRequest) -> Option<Self> {
        if !matches!(caller, Caller::User(_)) || !request.is_write() {
            return None;
        }
        let policy = access.policy();
        let table = request.table();
        let is_needed = !policy.may_read(caller, table, &[]);
        is_needed.then(|| Self { policy, caller: caller.clone(), table: table.to_owned() })
    }

    /// Redacts a result and the results in it.
    pub(crate) fn apply(&self, result: &mut ResultKind) {
        match result {
            ResultKind::Failure(error) => {
                if let Some(Detail::UniqueViolation(violation)) = error.details()
                    && !self.policy.may_read(&self.caller, &self.table, &violation.key)
                {
                    let redacted = failure::unique_violation(&violation.index, Bytes::new());
                    *error = match error.failed_operation() {
                        Some(operation) => redacted.in_transaction(operation),
                        None => redacted,
                    };
                }
            }
            ResultKind::Batch(BatchResponse { results, .. })
            | ResultKind::Txn(TxnResponse { results, .. }) => {
                results
                    .iter_mut()
                    .filter_map(|inner| inner.result.as_mut())
                    .for_each(|inner| self.apply(inner));
            }
            _ => {}
        }
    }
}
