//! Rejects requests by size or shape, before anything is done.

use json::filter::Filter;
use prost::Message;
use proto::v1::compare::That;
use proto::v1::lifetime::Lasts;
use proto::v1::modify_request::Change;
use proto::v1::{
    BatchRequest, ContentKind, Failure, Limit, ModifyRequest, Operation, PutRequest, Renew, Replace,
    TxnRequest,
};
use proto::{OperationKind, failure};
use state_machine::partition::{parts, patching};

/// The size limits of a node.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The maximum length of a key.
    pub key_bytes: usize,
    /// The maximum length of a value.
    pub value_bytes: usize,
    /// The maximum number of operations in a batch or transaction.
    pub batch_operations: usize,
    /// The maximum size of a batch or transaction.
    pub batch_bytes: usize,
    /// The maximum number of items on a page of a scan.
    pub page_items: u64,
    /// The maximum size of a page of a scan, unless it has a single item.
    pub page_bytes: u64,
}

impl Limits {
    /// Checks an operation and everything in it. Of a non-atomic batch it checks only the batch
    /// itself: the operations are checked one by one with [`Self::check_batched`].
    pub(crate) fn check(&self, kind: &OperationKind) -> Result<(), Failure> {
        match kind {
            OperationKind::Batch(batch) => self.check_batch(batch),
            OperationKind::Txn(txn) => self.check_txn(txn),
            single => self.check_single(single),
        }
    }

    /// Checks one operation of a non-atomic batch.
    pub(crate) fn check_batched(&self, kind: &OperationKind) -> Result<(), Failure> {
        if let OperationKind::Txn(txn) = kind {
            self.check_size(count_of(txn), 0)?;
        }
        self.check_inner(kind, Some(Inner::Transactions))
    }

    pub fn check_key(&self, key: &[u8]) -> Result<(), Failure> {
        if key.is_empty() {
            return Err(failure::invalid("a key must not be empty"));
        }
        if key.len() > self.key_bytes {
            return Err(failure::over_limit(Limit::KeyBytes, self.key_bytes as u64, key.len() as u64));
        }
        Ok(())
    }

    fn check_single(&self, kind: &OperationKind) -> Result<(), Failure> {
        if let Some(key) = kind.key() {
            self.check_key(key)?;
        }
        match kind {
            OperationKind::Get(get) => {
                value_copies(&get.paths)?;
            }
            OperationKind::Put(PutRequest { content, .. })
            | OperationKind::Modify(ModifyRequest {
                change: Some(Change::Replace(Replace { content, .. })),
                ..
            }) if ContentKind::try_from(*content).is_ok_and(ContentKind::is_collection) => {
                return Err(failure::invalid(
                    "`content` cannot be a collection: only Redis commands write those",
                ));
            }
            OperationKind::Put(put) => self.check_value(&put.value)?,
            OperationKind::Modify(modify) => match &modify.change {
                Some(Change::Replace(replace)) => self.check_value(&replace.value)?,
                Some(Change::Append(value)) => self.check_value(value)?,
                Some(Change::Overwrite(over)) => self.check_value(&over.value)?,
                Some(Change::AddDecimal(by)) => self.check_value(by.as_bytes())?,
                Some(change @ (Change::MergePatch(patch) | Change::JsonPatch(patch))) => {
                    self.check_value(patch)?;
                    patching::Patch::parse(change)?;
                }
                // Watches would not learn of the deletion of the item.
                Some(Change::Renew(renew)) if renew.keep_version && !has_ttl(renew) => {
                    return Err(failure::invalid("`renew.keep_version` needs a `lifetime` with `ttl_ms`"));
                }
                Some(Change::Take(_) | Change::Renew(_) | Change::Add(_)) => {}
                None => return Err(failure::invalid("a modify needs a change, such as `add`")),
            },
            OperationKind::Copy(copy) => {
                self.check_key(&copy.source)?;
                self.check_key(&copy.destination)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn check_value(&self, value: &[u8]) -> Result<(), Failure> {
        if value.len() > self.value_bytes {
            let limit = self.value_bytes as u64;
            let actual = value.len() as u64;
            return Err(failure::over_limit(Limit::ValueBytes, limit, actual));
        }
        Ok(())
    }

    fn check_batch(&self, batch: &BatchRequest) -> Result<(), Failure> {
        self.check_size(batch.operations.len(), batch.encoded_len())?;
        if !batch.atomic {
            return Ok(());
        }
        self.check_list(&batch.operations, None, None)
    }

    fn check_txn(&self, txn: &TxnRequest) -> Result<(), Failure> {
        self.check_size(count_of(txn), txn.encoded_len())?;
        self.check_txn_contents(txn, Some(Inner::Transactions))
    }

    fn check_txn_contents(&self, txn: &TxnRequest, may_contain: Option<Inner>) -> Result<(), Failure> {
        if txn.compares.is_empty() && txn.then.is_empty() && txn.otherwise.is_empty() {
            return Err(failure::invalid("a transaction needs at least one compare or operation"));
        }
        for compare in &txn.compares {
            self.check_key(&compare.key)?;
            match &compare.that {
                Some(That::Matches(filter)) => {
                    Filter::parse(filter).map_err(|why| failure::invalid(why.to_string()))?;
                }
                Some(_) => {}
                None => return Err(failure::invalid("a compare needs a condition, such as `exists`")),
            }
        }
        let is_named = may_contain.is_some();
        self.check_list(&txn.then, may_contain, is_named.then_some("then"))?;
        self.check_list(&txn.otherwise, may_contain, is_named.then_some("otherwise"))
    }

    fn check_size(&self, count: usize, bytes: usize) -> Result<(), Failure> {
        if count > self.batch_operations {
            let limit = self.batch_operations as u64;
            let actual = count as u64;
            return Err(failure::over_limit(Limit::BatchOperations, limit, actual));
        }
        if bytes > self.batch_bytes {
            return Err(failure::over_limit(Limit::BatchBytes, self.batch_bytes as u64, bytes as u64));
        }
        Ok(())
    }

    /// With the `name` of a transaction's list, an error names its operation.
    fn check_list(
        &self,
        operations: &[Operation],
        may_contain: Option<Inner>,
        name: Option<&str>,
    ) -> Result<(), Failure> {
        for (at, operation) in operations.iter().enumerate() {
            match &operation.operation {
                None => return Err(failure::invalid(format!("operation {at} is empty"))),
                Some(kind) => self.check_inner(kind, may_contain).map_err(|mut failure| {
                    if let Some(name) = name {
                        failure.message = format!("{name}[{at}]: {}", failure.message);
                    }
                    failure
                })?,
            }
        }
        Ok(())
    }

    fn check_inner(&self, kind: &OperationKind, may_contain: Option<Inner>) -> Result<(), Failure> {
        match kind {
            OperationKind::Txn(txn) if may_contain == Some(Inner::Transactions) => {
                self.check_txn_contents(txn, None)
            }
            OperationKind::Batch(_) | OperationKind::Txn(_) => Err(failure::invalid(
                "batches and transactions cannot be nested like this: a non-atomic batch or a transaction may \
                 contain transactions, which contain neither",
            )),
            single => self.check_single(single),
        }
    }
}

/// What a list of operations may contain besides operations on single keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Inner {
    Transactions,
}

fn has_ttl(renew: &Renew) -> bool {
    matches!(renew.lifetime.and_then(|lifetime| lifetime.lasts), Some(Lasts::TtlMs(1..)))
}

fn count_of(txn: &TxnRequest) -> usize {
    let of_list = |operations: &[Operation]| {
        let inner = |operation: &Operation| match &operation.operation {
            Some(OperationKind::Txn(txn)) => 1 + txn.compares.len() + txn.then.len() + txn.otherwise.len(),
            _ => 1,
        };
        operations.iter().map(inner).sum::<usize>()
    };
    txn.compares.len() + of_list(&txn.then) + of_list(&txn.otherwise)
}

/// How many of these paths may select the same part of a value. Too many are an error.
pub(super) fn value_copies(paths: &[String]) -> Result<usize, Failure> {
    let projection = parts::projection_of(paths)?;
    projection.map_or(Ok(1), |projection| projection.check_overlap().map_err(failure::invalid))
}

#[cfg(test)]
mod tests {
    use proto::v1::error_detail::Detail;
    use proto::v1::{GetRequest, PutRequest};

    use super::*;

    fn limits() -> Limits {
        Limits {
            key_bytes: 8,
            value_bytes: 16,
            batch_operations: 3,
            batch_bytes: 200,
            page_items: 10,
            page_bytes: 100,
        }
    }

    fn put(key: &str, value: &str) -> OperationKind {
        let key = key.to_owned().into();
        let value = value.to_owned().into();
        OperationKind::Put(PutRequest { key, value, ..PutRequest::default() })
    }

    fn batch(atomic: bool, operations: Vec<OperationKind>) -> OperationKind {
        let operations = operations.into_iter().map(Operation::from).collect();
        OperationKind::Batch(BatchRequest { operations, atomic, ..BatchRequest::default() })
    }

    #[test]
    fn an_exceeded_limit_is_named_in_the_error() {
        let over = |kind| match limits().check(&kind).unwrap_err().details() {
            Some(Detail::OverLimit(over)) => (over.limit, over.actual),
            other => panic!("{other:?}"),
        };
        assert!(limits().check(&put("12345678", "1234567890123456")).is_ok());
        assert_eq!(over(put("123456789", "")), (8, 9));
        assert_eq!(over(put("k", "12345678901234567")), (16, 17));
        assert_eq!(over(batch(false, vec![put("a", ""), put("b", ""), put("c", ""), put("d", "")])), (3, 4));
        let txn = OperationKind::Txn(TxnRequest { then: vec![put("a", "").into(); 4], ..Default::default() });
        assert_eq!(limits().check_batched(&txn), Err(failure::over_limit(Limit::BatchOperations, 3, 4)));
        let empty = OperationKind::Get(GetRequest::default());
        assert!(limits().check(&empty).unwrap_err().message.contains("must not be empty"));
    }

    #[test]
    fn batches_do_not_nest() {
        assert!(limits().check(&batch(true, vec![batch(false, vec![])])).is_err());
        assert!(limits().check_batched(&batch(false, vec![])).is_err());
    }

    #[test]
    fn one_invalid_operation_rejects_only_an_atomic_batch() {
        let with_an_invalid_one = || vec![put("{t}a", ""), put("", "")];
        assert!(limits().check(&batch(true, with_an_invalid_one())).is_err());
        assert!(limits().check(&batch(false, with_an_invalid_one())).is_ok());
        let accepted: Vec<bool> =
            with_an_invalid_one().iter().map(|kind| limits().check_batched(kind).is_ok()).collect();
        assert_eq!(accepted, [true, false]);
    }
}
