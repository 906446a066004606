//! The operations of the public API, their results, and their properties.
//!
//! A new operation needs a line in `operations!`, with the rights on its keys, and a decision for each
//! property below.

use std::collections::HashSet;

use crate::v1::condition::Is;
use crate::v1::modify_request::Change;
use crate::v1::{
    BatchRequest, BatchResponse, Condition, CopyRequest, CopyResponse, DeleteRequest, DeleteResponse,
    ExistsRequest, ExistsResponse, Failure, GetRequest, GetResponse, ModifyRequest, ModifyResponse,
    Operation, PutRequest, PutResponse, QueryResponse, Result as OperationResult, ScanResponse, Sequence,
    TxnRequest, TxnResponse,
};
use bytes::Bytes;

/// A right on keys, on a table or on the cluster.
pub use crate::v1::grant::Right;

/// An operation of any type: the content of an [`Operation`].
pub use crate::v1::operation::Operation as OperationKind;
/// A result of any type: the content of a [`v1::Result`](crate::v1::Result).
pub use crate::v1::result::Result as ResultKind;

macro_rules! operations {
    ($($kind:ident($request:ident) -> $response:ident requires $rights:expr,)+) => {
        $(
            impl From<$request> for OperationKind {
                fn from(request: $request) -> Self {
                    Self::$kind(request)
                }
            }

            impl From<$response> for ResultKind {
                fn from(response: $response) -> Self {
                    Self::$kind(response)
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
}

impl OperationKind {
    /// Whether the caller has all rights that the operation and the operations in it need.
    /// `permits` decides about one right on all keys with a prefix.
    pub fn is_permitted(&self, permits: &impl Fn(&[u8], Right) -> bool) -> bool {
        let permits_key = |key: &[u8]| self.rights().iter().all(|right| permits(key, *right));
        let own = match self {
            Self::Txn(txn) => txn.compares.iter().all(|compare| permits_key(&compare.key)),
            Self::Copy(copy) => permits_key(&copy.source) && permits_key(&copy.destination),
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
            Self::Batch(_) | Self::Txn(_) | Self::Copy(_) => None,
        }
    }

    /// All keys that the operation uses.
    pub fn keys(&self) -> Vec<&Bytes> {
        fn collect<'a>(kind: &'a OperationKind, keys: &mut Vec<&'a Bytes>) {
            match kind {
                OperationKind::Txn(txn) => keys.extend(txn.compares.iter().map(|compare| &compare.key)),
                OperationKind::Copy(copy) => keys.extend([&copy.source, &copy.destination]),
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
            Self::Copy(copy) => Some(&copy.source),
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

    /// Removes the request id and the sequence number, and returns them.
    pub fn take_identity(&mut self) -> (String, Option<Sequence>) {
        match self {
            Self::Put(PutRequest { request_id, sequence, .. })
            | Self::Delete(DeleteRequest { request_id, sequence, .. })
            | Self::Batch(BatchRequest { request_id, sequence, .. })
            | Self::Txn(TxnRequest { request_id, sequence, .. })
            | Self::Modify(ModifyRequest { request_id, sequence, .. })
            | Self::Copy(CopyRequest { request_id, sequence, .. }) => {
                (std::mem::take(request_id), sequence.take())
            }
            Self::Get(_) | Self::Exists(_) => (String::new(), None),
        }
    }

    /// The limit on the keys and values in the response. 0: the default.
    pub fn max_read_bytes(&self) -> u64 {
        match self {
            Self::Batch(BatchRequest { max_read_bytes, .. })
            | Self::Txn(TxnRequest { max_read_bytes, .. }) => *max_read_bytes,
            _ => 0,
        }
    }

    /// Whether no two operations of a batch have a common key.
    pub fn has_distinct_keys(&self) -> bool {
        let mut keys = HashSet::new();
        self.inner()
            .all(|inner| HashSet::<_>::from_iter(inner.keys()).into_iter().all(|key| keys.insert(key)))
    }

    /// Whether the response may have items.
    pub fn returns_items(&self) -> bool {
        match self {
            Self::Get(_) => true,
            Self::Modify(modify) => modify.returns_before(),
            _ => self.inner().any(Self::returns_items),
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
            Self::Get(_) | Self::Delete(_) | Self::Exists(_) => false,
        }
    }
}

impl ModifyRequest {
    /// Whether the response has the previous item.
    pub fn returns_before(&self) -> bool {
        self.return_before || matches!(self.change, Some(Change::Take(_)))
    }
}

impl BatchResponse {
    /// The failure of the last operation. A partition ends an atomic batch that it rolls back in this way.
    pub fn last_failure(&self) -> Option<&Failure> {
        if let Some(ResultKind::Failure(failure)) = &self.results.last()?.result {
            Some(failure)
        } else {
            None
        }
    }
}

impl From<Is> for Condition {
    fn from(is: Is) -> Self {
        Self { is: Some(is) }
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

/// A page of a scan is a page of a query without a count and a plan.
impl From<QueryResponse> for ScanResponse {
    fn from(page: QueryResponse) -> Self {
        Self { items: page.items, cursor: page.cursor }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
    }

    #[test]
    fn a_transaction_has_the_keys_of_its_compares_and_operations() {
        let get = |key: &'static str| GetRequest { key: key.into(), ..GetRequest::default() }.into();
        let compares = vec![crate::v1::Compare { key: "a".into(), that: None }];
        let inner = TxnRequest { compares, then: vec![get("b")], ..TxnRequest::default() };
        let copy = CopyRequest { source: "d".into(), destination: "e".into(), ..CopyRequest::default() };
        let then = vec![inner.into(), get("c")];
        let otherwise = vec![copy.into()];
        let txn = OperationKind::from(TxnRequest { then, otherwise, ..TxnRequest::default() });
        assert_eq!(txn.keys(), ["a", "b", "c", "d", "e"]);
        assert_eq!(txn.first_key(), txn.keys().first().copied());
    }
}
