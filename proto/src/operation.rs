//! Operations, their results, and the properties of operations.
//!
//! ```text
//!   PutRequest ───▶ OperationKind ───▶ v1::Operation ───▶ the leader of the partition
//!                                                                  │
//!   PutResponse ◀── TypedOperation::response ◀── v1::Result ◀──────┘
//! ```
//!
//! A new operation needs a line in `operations!`, with the rights on its keys, and a decision for each
//! property below.

use bytes::Bytes;

use crate::failure;
use crate::v1::{
    BatchRequest, BatchResponse, ClearRequest, ClearResponse, CopyRequest, CopyResponse, DeleteRequest,
    DeleteResponse, ExecuteRequest, ExecuteResponse, ExistsRequest, ExistsResponse, Failure, GetRequest,
    GetResponse, ModifyRequest, ModifyResponse, Operation, PutRequest, PutResponse,
    Result as OperationResult, Retry, TxnRequest, TxnResponse, modify_request::Change,
};

/// A right on keys, on a table or on the cluster.
pub use crate::v1::grant::Right;

/// An operation of any type: the content of an [`Operation`].
pub use crate::v1::operation::Operation as OperationKind;
/// A result of any type: the content of a [`v1::Result`](crate::v1::Result).
pub use crate::v1::result::Result as ResultKind;

/// A request for an operation, with the type of its response.
pub trait TypedOperation: Into<OperationKind> {
    /// The response to this operation.
    type Response;

    /// Returns the response or the failure in a result of this operation.
    fn response(result: impl Into<OperationResult>) -> Result<Self::Response, Failure>;
}

macro_rules! operations {
    ($($kind:ident($request:ident) -> $response:ident requires $rights:expr,)+) => {
        $(
            impl From<$request> for OperationKind {
                fn from(request: $request) -> Self {
                    Self::$kind(request.into())
                }
            }

            impl From<$response> for ResultKind {
                fn from(response: $response) -> Self {
                    Self::$kind(response)
                }
            }

            impl TypedOperation for $request {
                type Response = $response;

                fn response(result: impl Into<OperationResult>) -> Result<$response, Failure> {
                    match result.into().result {
                        Some(ResultKind::$kind(response)) => Ok(response),
                        Some(ResultKind::Failure(failure)) => Err(failure),
                        _ => Err(failure::mismatched_result()),
                    }
                }
            }
        )+

        impl OperationKind {
            /// The name of the table.
            pub fn table(&self) -> &str {
                match self {
                    $(Self::$kind(request) => &request.table,)+
                }
            }

            /// The rights that the operation needs on each of its own keys, without those of the
            /// operations in it.
            pub fn rights(&self) -> &'static [Right] {
                match self {
                    $(Self::$kind(_) => &$rights,)+
                }
            }

            /// The name of the table, mutable.
            pub fn table_mut(&mut self) -> &mut String {
                match self {
                    $(Self::$kind(request) => &mut request.table,)+
                }
            }
        }
    };
}

operations! {
    Get(GetRequest) -> GetResponse requires [Right::Read],
    Put(PutRequest) -> PutResponse requires [Right::Write],
    Delete(DeleteRequest) -> DeleteResponse requires [Right::Write],
    Exists(ExistsRequest) -> ExistsResponse requires [Right::Read],
    Batch(BatchRequest) -> BatchResponse requires [],
    Txn(TxnRequest) -> TxnResponse requires [Right::Read],
    Modify(ModifyRequest) -> ModifyResponse requires [Right::Read, Right::Write],
    Copy(CopyRequest) -> CopyResponse requires [Right::Read, Right::Write],
    Clear(ClearRequest) -> ClearResponse requires [Right::Write],
    Execute(ExecuteRequest) -> ExecuteResponse requires [Right::Read, Right::Write],
}

impl OperationKind {
    /// Whether the caller has all rights that the operation and the operations in it need.
    /// `permits` decides about one right on all keys with a prefix.
    pub fn is_permitted(&self, permits: &impl Fn(&[u8], Right) -> bool) -> bool {
        let permits_key = |key: &[u8]| self.rights().iter().all(|right| permits(key, *right));
        let own = match self {
            Self::Txn(txn) => txn.compares.iter().all(|compare| permits_key(&compare.key)),
            Self::Copy(copy) => permits_key(&copy.from) && permits_key(&copy.to),
            // The keys of commands are not known here.
            Self::Clear(_) | Self::Execute(_) => permits_key(&[]),
            Self::Batch(_) => true,
            // It extends the life of the item. A table that does so for all reads needs no right.
            Self::Get(get) if get.touch_ms > 0 => permits_key(&get.key) && permits(&get.key, Right::Write),
            _ => self.key().is_some_and(|key| permits_key(key)),
        };
        own && self.inner().all(|inner| inner.is_permitted(permits))
    }

    /// The key of an operation that has just one.
    pub fn key(&self) -> Option<&Bytes> {
        match self {
            Self::Get(GetRequest { key, .. })
            | Self::Put(PutRequest { key, .. })
            | Self::Delete(DeleteRequest { key, .. })
            | Self::Exists(ExistsRequest { key, .. })
            | Self::Modify(ModifyRequest { key, .. }) => Some(key),
            Self::Batch(_) | Self::Txn(_) | Self::Copy(_) | Self::Clear(_) | Self::Execute(_) => None,
        }
    }

    /// All keys that the operation uses.
    pub fn keys(&self) -> Vec<&Bytes> {
        fn collect<'a>(kind: &'a OperationKind, keys: &mut Vec<&'a Bytes>) {
            match kind {
                OperationKind::Txn(txn) => keys.extend(txn.compares.iter().map(|compare| &compare.key)),
                OperationKind::Copy(copy) => keys.extend([&copy.from, &copy.to]),
                _ => keys.extend(kind.key()),
            }
            kind.inner().for_each(|inner| collect(inner, keys));
        }
        let mut keys = Vec::new();
        collect(self, &mut keys);
        keys
    }

    /// The first of [`Self::keys`].
    pub fn first_key(&self) -> Option<&Bytes> {
        let own = match self {
            Self::Txn(txn) => txn.compares.first().map(|compare| &compare.key),
            Self::Copy(copy) => Some(&copy.from),
            Self::Execute(execute) => execute.environment.as_ref().map(|environment| &environment.key),
            _ => self.key(),
        };
        own.or_else(|| self.inner().find_map(Self::first_key))
    }

    /// The operations in a batch or a transaction.
    pub fn inner(&self) -> impl Iterator<Item = &Self> {
        let (first, second): (&[Operation], &[Operation]) = match self {
            Self::Batch(batch) => (&batch.operations, &[]),
            Self::Txn(txn) => (&txn.then, &txn.otherwise),
            _ => (&[], &[]),
        };
        first.iter().chain(second).filter_map(|operation| operation.operation.as_ref())
    }

    /// The operations in a batch or a transaction, mutable.
    pub fn inner_mut(&mut self) -> impl Iterator<Item = &mut Self> {
        let (first, second): (&mut [Operation], &mut [Operation]) = match self {
            Self::Batch(batch) => (&mut batch.operations, &mut []),
            Self::Txn(txn) => (&mut txn.then, &mut txn.otherwise),
            _ => (&mut [], &mut []),
        };
        first.iter_mut().chain(second).filter_map(|operation| operation.operation.as_mut())
    }

    /// The retry information of a write. None: there is none, or the operation is never retried as
    /// the same write.
    pub fn retry(&self) -> Option<&Retry> {
        match self {
            Self::Put(PutRequest { retry, .. })
            | Self::Delete(DeleteRequest { retry, .. })
            | Self::Batch(BatchRequest { retry, .. })
            | Self::Txn(TxnRequest { retry, .. })
            | Self::Modify(ModifyRequest { retry, .. })
            | Self::Clear(ClearRequest { retry, .. })
            | Self::Copy(CopyRequest { retry, .. }) => retry.as_ref(),
            Self::Execute(execute) => execute.retry.as_ref(),
            Self::Get(_) | Self::Exists(_) => None,
        }
    }

    /// The field of [`Self::retry`]. None: the operation has no such field.
    pub fn retry_mut(&mut self) -> Option<&mut Option<Retry>> {
        match self {
            Self::Put(PutRequest { retry, .. })
            | Self::Delete(DeleteRequest { retry, .. })
            | Self::Batch(BatchRequest { retry, .. })
            | Self::Txn(TxnRequest { retry, .. })
            | Self::Modify(ModifyRequest { retry, .. })
            | Self::Clear(ClearRequest { retry, .. })
            | Self::Copy(CopyRequest { retry, .. }) => Some(retry),
            Self::Execute(execute) => Some(&mut execute.retry),
            Self::Get(_) | Self::Exists(_) => None,
        }
    }

    /// Adds this time to the age of a retried write, or of each one in a batch. The age of a first
    /// attempt does not matter.
    pub fn add_retry_age(&mut self, by_ms: u64) {
        if let Some(Some(retry)) = self.retry_mut()
            && retry.attempt > 0
        {
            retry.age_ms = retry.age_ms.saturating_add(by_ms);
        }
        if self.may_span_partitions() {
            self.inner_mut().for_each(|kind| kind.add_retry_age(by_ms));
        }
    }

    /// Whether the operation is not atomic, so that its parts may belong to several partitions.
    pub fn may_span_partitions(&self) -> bool {
        matches!(self, Self::Batch(batch) if !batch.atomic)
    }

    /// Whether the operation goes through the Raft log.
    pub fn is_write(&self) -> bool {
        match self {
            Self::Get(_) | Self::Exists(_) => false,
            Self::Batch(batch) if !batch.atomic => self.inner().any(Self::is_write),
            Self::Execute(execute) => {
                execute.environment.as_ref().is_none_or(|environment| environment.writes)
            }
            _ => true,
        }
    }

    /// Whether the operation only reads, and any replica may serve it.
    pub fn is_stale(&self) -> bool {
        match self {
            Self::Get(get) => get.stale,
            Self::Exists(exists) => exists.stale,
            Self::Batch(batch) if !batch.atomic => self.inner().all(Self::is_stale),
            _ => false,
        }
    }

    /// Whether the operation may increase the size of the stored data.
    pub fn may_grow(&self) -> bool {
        match self {
            Self::Put(_) => true,
            Self::Modify(modify) => !matches!(modify.change, Some(Change::Take(_) | Change::Renew(_))),
            Self::Copy(copy) => !copy.remove_source,
            Self::Batch(_) | Self::Txn(_) => self.inner().any(Self::may_grow),
            Self::Execute(execute) => {
                execute.environment.as_ref().is_none_or(|environment| environment.may_grow)
            }
            Self::Get(_) | Self::Delete(_) | Self::Exists(_) | Self::Clear(_) => false,
        }
    }
}

impl From<Failure> for ResultKind {
    fn from(failure: Failure) -> Self {
        Self::Failure(failure)
    }
}

impl<O: Into<OperationKind>> From<O> for Operation {
    fn from(operation: O) -> Self {
        Self { operation: Some(operation.into()) }
    }
}

impl<R: Into<ResultKind>> From<R> for OperationResult {
    fn from(result: R) -> Self {
        Self { result: Some(result.into()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_of_another_type_is_an_internal_failure() {
        let put = || PutResponse { applied: true, version: 7 };
        assert_eq!(PutRequest::response(ResultKind::from(put())), Ok(put()));
        assert_eq!(GetRequest::response(put()), Err(failure::mismatched_result()));
        assert_eq!(GetRequest::response(OperationResult::default()), Err(failure::mismatched_result()));
        let full = failure::write_queue_full();
        assert_eq!(GetRequest::response(full.clone()), Err(full));
    }

    #[test]
    fn only_retried_writes_grow_older() {
        let put = |attempt| {
            let retry = Some(Retry { attempt, age_ms: 100, ..Retry::default() });
            OperationKind::from(PutRequest { retry, ..PutRequest::default() })
        };
        let age_of = |kind: &OperationKind| kind.retry().map(|retry| retry.age_ms);
        let operations = vec![put(0).into(), put(1).into(), GetRequest::default().into()];
        let mut batch = OperationKind::from(BatchRequest { operations, ..BatchRequest::default() });
        batch.add_retry_age(50);
        assert_eq!(batch.inner().map(age_of).collect::<Vec<_>>(), [Some(100), Some(150), None]);
        let mut single = put(1);
        single.add_retry_age(50);
        assert_eq!(age_of(&single), Some(150));
    }

    #[test]
    fn an_operation_needs_the_rights_of_all_operations_in_it() {
        let get = OperationKind::from(GetRequest { key: "a1".into(), ..GetRequest::default() });
        let put = OperationKind::from(PutRequest { key: "b1".into(), ..PutRequest::default() });
        let permits = |prefix: &str, rights: &[Right], kind: &OperationKind| {
            kind.is_permitted(&|key: &[u8], right: Right| {
                key.starts_with(prefix.as_bytes()) && rights.contains(&right)
            })
        };
        assert!(permits("a", &[Right::Read], &get) && !permits("b", &[Right::Read], &get));
        assert!(permits("b", &[Right::Write], &put) && !permits("b", &[Right::Read], &put));
        let both = [Right::Read, Right::Write];
        let touch =
            OperationKind::from(GetRequest { key: "a1".into(), touch_ms: 1, ..GetRequest::default() });
        assert!(permits("a", &both, &touch) && !permits("a", &[Right::Read], &touch));
        let operations = vec![get.into(), put.into()];
        let batch = OperationKind::from(BatchRequest { operations, ..BatchRequest::default() });
        assert!(
            permits("", &both, &batch) && !permits("a", &both, &batch) && !permits("", &both[1..], &batch)
        );
        let clear = OperationKind::from(ClearRequest::default());
        assert!(permits("", &both, &clear) && !permits("a", &both, &clear));
    }

    #[test]
    fn a_transaction_has_the_keys_of_its_compares_and_operations() {
        let get = |key: &'static str| GetRequest { key: key.into(), ..GetRequest::default() }.into();
        let compares = vec![crate::v1::Compare { key: "a".into(), that: None }];
        let inner = TxnRequest { compares, then: vec![get("b")], ..TxnRequest::default() };
        let copy = CopyRequest { from: "d".into(), to: "e".into(), ..CopyRequest::default() };
        let then = vec![inner.into(), get("c")];
        let otherwise = vec![copy.into()];
        let txn = OperationKind::from(TxnRequest { then, otherwise, ..TxnRequest::default() });
        assert_eq!(txn.keys(), ["a", "b", "c", "d", "e"]);
        assert_eq!(txn.first_key(), txn.keys().first().copied());
    }
}
