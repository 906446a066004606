//! The keys that an atomic operation may use together: those of one slot, or any keys if the table allows it.
//!
//! The number of partitions does not matter. Otherwise an application would break at the first split.

use std::time::Duration;

use placement::{Slot, Table, TableId};
use proto::v1::Failure;
use proto::{OperationKind, failure};

use super::context::Context;
use super::operations::Router;

/// Without a metadata leader, the map cache decides after this time.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(250);

impl Router {
    /// Checks the keys of an operation against the table's option in the current map. A rejection requests a
    /// refresh, because the option may just have been changed.
    pub(super) fn check_slots(&self, table: TableId, kind: Option<&OperationKind>) -> Result<(), Failure> {
        if !kind.is_some_and(crosses_slots)
            || self.map().map().tables.get(&table).is_some_and(Table::allows_any_keys)
        {
            return Ok(());
        }
        self.request_map_refresh();
        Err(failure::cross_slot())
    }

    /// As [`Self::check_slots`], but waits for the refresh before it rejects the operation.
    pub(super) async fn check_slots_or_refresh(
        &self,
        context: &Context,
        table: TableId,
        kind: Option<&OperationKind>,
    ) -> Result<(), Failure> {
        if self.check_slots(table, kind).is_ok() {
            return Ok(());
        }
        let timeout = REFRESH_TIMEOUT.min(context.remaining() / 2);
        let _ = tokio::time::timeout(timeout, self.parts.map_refresh.wait()).await;
        self.check_slots(table, kind)
    }
}

/// Whether an operation is atomic, and has keys in several slots.
fn crosses_slots(kind: &OperationKind) -> bool {
    kind.key().is_none() && !kind.may_span_partitions() && Slot::are_several(kind.keys())
}

#[cfg(test)]
mod tests {
    use proto::v1::{BatchRequest, Compare, CopyRequest, Operation, PutRequest, TxnRequest};

    use super::*;

    fn put(key: &'static str) -> Operation {
        Operation::from(PutRequest { key: key.into(), ..PutRequest::default() })
    }

    #[test]
    fn only_atomic_operations_cross_slots() {
        let batch = |atomic, keys: [&'static str; 2]| {
            let operations = keys.map(put).to_vec();
            OperationKind::Batch(BatchRequest { operations, atomic, ..BatchRequest::default() })
        };
        assert!(crosses_slots(&batch(true, ["a", "b"])));
        assert!(!crosses_slots(&batch(true, ["{t}a", "{t}b"])));
        assert!(!crosses_slots(&batch(false, ["a", "b"])));
        let copy = CopyRequest { source: "a".into(), destination: "b".into(), ..CopyRequest::default() };
        assert!(crosses_slots(&OperationKind::Copy(copy)));
        let compares = vec![Compare { key: "a".into(), that: None }];
        let txn = TxnRequest { compares, otherwise: vec![put("b")], ..TxnRequest::default() };
        assert!(crosses_slots(&OperationKind::Txn(txn)));
    }
}
