//! Completes the retry information of writes, so that a partition applies a retried write only
//! once.
//!
//! If a client exists twice, as after a fork or in a machine that was restored from a snapshot, two
//! writes can have the same client id and sequence number. The partition tells them apart by a
//! fingerprint. The node that receives the request computes it here.
//!
//! All attempts at a write must have the same fingerprint, on every node and after any change of
//! settings. So it covers only fields that the client sets, without TTLs, because a client may
//! reduce them from attempt to attempt. It never covers fields that are added to an operation
//! later: nodes of an earlier release do not know them.

use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use proto::v1::compare::That;
use proto::v1::condition::Is;
use proto::v1::error_detail::Detail;
use proto::v1::modify_request::Change;
use proto::v1::{Compare, Condition, Failure, Operation, Retry};
use proto::{OperationKind, ResultKind};
use sha2::{Digest as _, Sha256};

use crate::observability::Protocol;
use crate::security::access::Caller;

/// The retry information of a write that its client identifies by a request id, such as an idempotency key. Each
/// user has its own ids. All attempts must have the same `content`, on any node.
pub fn for_request_id(caller: &Caller, id: &[u8], content: &[&[u8]]) -> Retry {
    let digest = Sha256::new().chain_update(caller.user_name()).chain_update([0]).chain_update(id).finalize();
    let mut fingerprint = Fingerprint(0);
    content.iter().for_each(|part| fingerprint.add(0, 0, part));
    Retry {
        client: digest.into_iter().take(16).collect::<Bytes>(),
        fingerprint: fingerprint.0,
        of_request_id: true,
        ..Retry::default()
    }
}

/// Completes the retry information of the writes in a request. The operations of a non-atomic batch
/// are applied one by one, each under the sequence number of the batch and its index in it.
pub(super) fn complete(kind: &mut OperationKind) {
    if let OperationKind::Batch(batch) = kind
        && !batch.atomic
    {
        let whole = batch.retry.take();
        let operations = batch.operations.iter_mut().map(|operation| operation.operation.as_mut());
        for (index, kind) in operations.enumerate() {
            let Some(kind) = kind else { continue };
            if let Some(own @ None) = kind.retry_mut() {
                *own = whole.as_ref().map(|retry| Retry { batch_index: index as u32, ..retry.clone() });
            }
            complete(kind);
        }
        return;
    }
    let Some(mut retry) = kind.retry_mut().and_then(Option::take) else { return };
    if !retry.of_node && !retry.of_request_id {
        retry.fingerprint = fingerprint(kind);
    }
    if let Some(own) = kind.retry_mut() {
        *own = Some(retry);
    }
}

/// The operation for an attempt that begins now, when it has waited in this node for so long.
/// Otherwise a partition that has dropped client sessions would take a retried write for a newer
/// one, and apply it again.
pub(super) fn with_waiting_time(kind: &OperationKind, waited: Duration) -> OperationKind {
    let mut kind = kind.clone();
    kind.add_retry_age(u64::try_from(waited.as_millis()).unwrap_or(u64::MAX));
    kind
}

/// Removes what only a node may claim from the retry information of a client.
pub(super) fn sanitize(kind: &mut OperationKind, protocol: Protocol) {
    if let Some(Some(retry)) = kind.retry_mut() {
        retry.of_node = false;
        // Otherwise a client could name the request id of another user.
        retry.of_request_id &= protocol != Protocol::Grpc;
    }
    kind.inner_mut().for_each(|inner| sanitize(inner, protocol));
}

/// Counts an attempt that may have been applied.
pub(super) fn count_attempt(kind: &mut OperationKind) {
    if let Some(Some(retry)) = kind.retry_mut() {
        retry.attempt = retry.attempt.saturating_add(1);
    }
    kind.inner_mut().for_each(count_attempt);
}

/// Whether a repetition of an operation has the same results. In a non-atomic batch, reads and failed writes run
/// again, so they must not share a key with another write.
pub(super) fn is_repeatable(kind: &OperationKind) -> bool {
    if !matches!(kind, OperationKind::Batch(batch) if !batch.atomic) {
        return kind.retry().is_some();
    }
    let mut keys = HashSet::new();
    kind.inner().all(|inner| {
        let own: HashSet<_> = inner.keys().into_iter().collect();
        (!inner.is_write() || is_repeatable(inner)) && own.into_iter().all(|key| keys.insert(key))
    })
}

/// Whether the outcome is unknown, and a retry may tell it.
pub(super) fn may_resolve_outcome(failure: &Failure) -> bool {
    matches!(failure.details(), Some(Detail::OutcomeUnknown(unknown)) if !unknown.is_final)
}

/// The result of a write that had an attempt with an unknown outcome. A failure says nothing about that attempt,
/// unless the partition has stored it.
pub(super) fn after_unknown(
    result: Result<ResultKind, Failure>,
    kind: &OperationKind,
    unknown: Failure,
) -> Result<ResultKind, Failure> {
    match result {
        Err(failure) if failure.failed_operation().is_none() => Err(unknown),
        Ok(ResultKind::Batch(mut batch)) if kind.may_span_partitions() => {
            for (result, _) in
                batch.results.iter_mut().zip(kind.inner()).filter(|(_, inner)| inner.is_write())
            {
                if matches!(&result.result, Some(ResultKind::Failure(failure)) if failure.failed_operation().is_none())
                {
                    *result = unknown.clone().into();
                }
            }
            Ok(batch.into())
        }
        result => result,
    }
}

fn fingerprint(kind: &OperationKind) -> u32 {
    let mut fingerprint = Fingerprint(0);
    fingerprint.operation(kind);
    fingerprint.0
}

/// A CRC32C over the fields of an operation. The number of each field must never change.
struct Fingerprint(u32);

impl Fingerprint {
    fn add(&mut self, field: u8, number: u64, bytes: &[u8]) {
        // The length ensures that moving a byte from one field to the next changes the fingerprint.
        let head = (u128::from(number) << 64) | ((bytes.len() as u128) << 8) | u128::from(field);
        self.0 = crc32c::crc32c_append(self.0, &head.to_le_bytes());
        self.0 = crc32c::crc32c_append(self.0, bytes);
    }

    fn operation(&mut self, kind: &OperationKind) {
        match kind {
            OperationKind::Get(get) => self.add(1, 0, &get.key),
            OperationKind::Exists(exists) => self.add(2, 0, &exists.key),
            OperationKind::Put(put) => {
                self.add(3, 0, &put.key);
                self.condition(put.condition.as_ref());
                self.add(4, 0, &put.value);
            }
            OperationKind::Delete(delete) => {
                self.add(5, 0, &delete.key);
                self.condition(delete.condition.as_ref());
            }
            OperationKind::Modify(modify) => {
                self.add(6, 0, &modify.key);
                self.condition(modify.condition.as_ref());
                self.change(modify.change.as_ref());
            }
            OperationKind::Copy(copy) => {
                self.add(7, copy.replace.into(), &copy.from);
                self.add(8, copy.remove_source.into(), &copy.to);
            }
            OperationKind::Txn(txn) => {
                txn.compares.iter().for_each(|compare| self.compare(compare));
                self.operations(&txn.then);
                self.operations(&txn.otherwise);
            }
            OperationKind::Batch(batch) => self.operations(&batch.operations),
            OperationKind::Execute(execute) => {
                execute.commands.iter().flat_map(|line| &line.words).for_each(|word| self.add(28, 0, word));
            }
            OperationKind::Clear(clear) => {
                self.add(29, clear.first_bucket.into(), &clear.last_bucket.to_le_bytes());
            }
        }
    }

    fn operations(&mut self, operations: &[Operation]) {
        self.add(9, operations.len() as u64, &[]);
        operations
            .iter()
            .filter_map(|operation| operation.operation.as_ref())
            .for_each(|kind| self.operation(kind));
    }

    fn condition(&mut self, condition: Option<&Condition>) {
        match condition.and_then(|condition| condition.is) {
            None => {}
            Some(Is::Absent(_)) => self.add(10, 0, &[]),
            Some(Is::Exists(_)) => self.add(11, 0, &[]),
            Some(Is::Version(version)) => self.add(12, version, &[]),
        }
    }

    fn compare(&mut self, compare: &Compare) {
        self.add(13, 0, &compare.key);
        match &compare.that {
            None => {}
            Some(That::Absent(_)) => self.add(14, 0, &[]),
            Some(That::Exists(_)) => self.add(15, 0, &[]),
            Some(That::VersionEquals(version)) => self.add(16, *version, &[]),
            Some(That::VersionBelow(version)) => self.add(17, *version, &[]),
            Some(That::ValueEquals(value)) => self.add(18, 0, value),
            Some(That::Matches(filter)) => self.add(18, 1, filter.as_bytes()),
        }
    }

    fn change(&mut self, change: Option<&Change>) {
        match change {
            None => {}
            Some(Change::Replace(replace)) => {
                self.condition(replace.condition.as_ref());
                self.add(19, 0, &replace.value);
            }
            Some(Change::Take(_)) => self.add(20, 0, &[]),
            Some(Change::Renew(_)) => self.add(21, 0, &[]),
            Some(Change::Add(number)) => self.add(22, number.cast_unsigned(), &[]),
            Some(Change::AddDecimal(number)) => self.add(23, 0, number.as_bytes()),
            Some(Change::Append(value)) => self.add(24, 0, value),
            Some(Change::Overwrite(overwrite)) => self.add(25, overwrite.offset, &overwrite.value),
            Some(Change::MergePatch(patch)) => self.add(26, 0, patch),
            Some(Change::JsonPatch(patch)) => self.add(27, 0, patch),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use placement::{BucketCount, Table, TableId, TableName};
    use proto::v1::{
        BatchRequest, CopyRequest, DeleteRequest, ExistsRequest, GetRequest, ModifyRequest, Overwrite,
        PutRequest, Renew, Replace, TxnRequest,
    };

    use super::*;
    use crate::router::limits::Limits;
    use crate::router::{operation_properties, touch};

    fn put(key: &'static str, value: &'static str) -> PutRequest {
        PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }
    }

    fn operations(kinds: impl IntoIterator<Item = OperationKind>) -> Vec<Operation> {
        kinds.into_iter().map(Operation::from).collect()
    }

    fn put_if(that: That) -> OperationKind {
        let compares = vec![Compare { key: "k".into(), that: Some(that) }];
        let then = operations([OperationKind::Put(put("k", "v"))]);
        OperationKind::Txn(TxnRequest { compares, then, ..TxnRequest::default() })
    }

    /// Writes that differ from each other. New ones are appended, so that the fingerprints of the others
    /// keep their checksum.
    fn writes() -> Vec<OperationKind> {
        let conditions = [Is::Absent(true), Is::Exists(true), Is::Version(1), Is::Version(2)];
        let conditions = conditions.map(|is| Some(Condition { is: Some(is) }));
        let changes = [
            Change::Replace(Replace { value: "v".into(), ..Replace::default() }),
            Change::Replace(Replace { value: "v".into(), condition: conditions[0], ..Replace::default() }),
            Change::Take(true),
            Change::Renew(Renew::default()),
            Change::Add(1),
            Change::Add(-1),
            Change::AddDecimal("1".into()),
            Change::Append("1".into()),
            Change::Overwrite(Overwrite { offset: 0, value: "1".into() }),
            Change::Overwrite(Overwrite { offset: 1, value: "1".into() }),
            Change::MergePatch("1".into()),
            Change::JsonPatch("1".into()),
        ];
        let modify =
            |change| ModifyRequest { key: "k".into(), change: Some(change), ..ModifyRequest::default() };
        let compares = [
            That::Absent(true),
            That::Exists(true),
            That::VersionEquals(1),
            That::VersionBelow(1),
            That::ValueEquals("1".into()),
        ];
        let copy = |replace, remove_source| {
            let from = "k".into();
            let to = "l".into();
            OperationKind::Copy(CopyRequest { from, to, replace, remove_source, ..CopyRequest::default() })
        };
        let get =
            |key: &'static str| OperationKind::Get(GetRequest { key: key.into(), ..GetRequest::default() });
        let exists = OperationKind::Exists(ExistsRequest { key: "k".into(), ..ExistsRequest::default() });
        let delete = || DeleteRequest { key: "k".into(), ..DeleteRequest::default() };
        let then = |kind| TxnRequest { then: operations([kind]), ..TxnRequest::default() };

        let mut all = vec![
            OperationKind::Put(put("k", "v")),
            OperationKind::Put(put("kv", "")),
            OperationKind::Put(put("", "kv")),
        ];
        all.push(OperationKind::Delete(delete()));
        for condition in conditions {
            all.push(OperationKind::Put(PutRequest { condition, ..put("k", "v") }));
            all.push(OperationKind::Delete(DeleteRequest { condition, ..delete() }));
            all.push(OperationKind::Modify(ModifyRequest { condition, ..modify(Change::Take(true)) }));
        }
        all.extend(changes.map(|change| OperationKind::Modify(modify(change))));
        all.extend([copy(false, false), copy(true, false), copy(false, true)]);
        all.extend(compares.map(put_if));
        all.extend(
            [get("k"), get("l"), exists, OperationKind::Put(put("k", "v"))]
                .map(|kind| OperationKind::Txn(then(kind))),
        );
        let otherwise = operations([OperationKind::Put(put("k", "v"))]);
        all.push(OperationKind::Txn(TxnRequest { otherwise, ..TxnRequest::default() }));
        let operations = operations([OperationKind::Put(put("k", "v"))]);
        all.push(OperationKind::Batch(BatchRequest { operations, atomic: true, ..BatchRequest::default() }));
        all.push(put_if(That::Matches("1".into())));
        all
    }

    /// The fingerprint that a node proposes with a write, for given table settings.
    fn proposed(mut kind: OperationKind, retry: Retry, settings: u32) -> u32 {
        *kind.retry_mut().unwrap() = Some(retry);
        let table = Table {
            id: TableId(1),
            name: TableName::parse("t").unwrap(),
            buckets: BucketCount::new(4).unwrap(),
            replicas: 3,
            default_ttl_ms: settings.into(),
            transactions: placement::Transactions::OneSlot,
        };
        let limits = Limits {
            key_bytes: 10,
            value_bytes: settings as usize,
            batch_operations: 10,
            batch_bytes: 10,
            page_items: 10,
            page_bytes: 10,
        };
        operation_properties::fill_in(&mut kind, &table, &limits);
        touch::fill_in(&mut kind, settings.into());
        complete(&mut kind);
        kind.retry_mut().unwrap().take().unwrap().fingerprint
    }

    #[test]
    fn all_attempts_at_a_write_have_the_same_unique_fingerprint() {
        let first = Retry { client: vec![7; 16].into(), sequence: 1, ..Retry::default() };
        let again =
            Retry { attempt: 2, age_ms: 900, lowest_unacknowledged: 1, fingerprint: 99, ..first.clone() };
        let mut seen = BTreeSet::new();
        for write in writes() {
            let fingerprint = proposed(write.clone(), first.clone(), 0);
            assert_eq!(fingerprint, proposed(write.clone(), again.clone(), 500), "{write:?}");
            assert!(seen.insert(fingerprint), "another write has the same fingerprint as {write:?}");
        }
    }

    #[test]
    fn a_client_cannot_claim_a_request_id() {
        let retry = Some(for_request_id(&Caller::Anonymous, b"id", &[]));
        let operations = operations([OperationKind::Put(PutRequest { retry, ..put("k", "v") })]);
        let mut batch = OperationKind::Batch(BatchRequest { operations, ..BatchRequest::default() });
        sanitize(&mut batch, Protocol::Grpc);
        assert!(batch.inner().all(|put| !put.retry().unwrap().of_request_id));
    }

    #[test]
    fn a_retried_write_is_older_after_it_has_waited() {
        let retry = Retry { attempt: 1, age_ms: 100, ..Retry::default() };
        let write = OperationKind::Put(PutRequest { retry: Some(retry), ..put("k", "v") });
        let waited = with_waiting_time(&write, Duration::from_secs(3));
        assert_eq!(waited.retry().unwrap().age_ms, 3_100);
        assert_eq!(write.retry().unwrap().age_ms, 100, "the next attempt starts from the original age");
    }

    /// All releases must compute the same fingerprints.
    #[test]
    fn fingerprints_never_change() {
        let all: Vec<u32> = writes().iter().map(fingerprint).collect();
        let (first, appended) = all.split_at(42);
        let first: Vec<u8> = first.iter().flat_map(|fingerprint| fingerprint.to_le_bytes()).collect();
        assert_eq!((all[0], crc32c::crc32c(&first)), (0x891f_821a, 0xb9a9_f843));
        assert_eq!(appended, [0x0b7c_f2bc]);
    }

    #[test]
    fn each_operation_of_a_batch_has_its_own_index_and_fingerprint() {
        let retry = Some(Retry { client: vec![7; 16].into(), sequence: 3, ..Retry::default() });
        let get = OperationKind::Get(GetRequest { key: "k".into(), ..GetRequest::default() });
        let operations =
            operations([OperationKind::Put(put("k", "v")), get, OperationKind::Put(put("l", "v"))]);
        let mut batch = OperationKind::Batch(BatchRequest { operations, retry, ..BatchRequest::default() });
        complete(&mut batch);
        let OperationKind::Batch(batch) = batch else { panic!() };
        let of = |index: usize| match &batch.operations[index].operation {
            Some(OperationKind::Put(put)) => put.retry.clone().unwrap(),
            other => panic!("{other:?}"),
        };
        assert_eq!((of(0).sequence, of(0).batch_index), (3, 0));
        assert_eq!((of(2).sequence, of(2).batch_index), (3, 2));
        assert_eq!(of(0).fingerprint, fingerprint(&OperationKind::Put(put("k", "v"))));
        assert_eq!(of(2).fingerprint, fingerprint(&OperationKind::Put(put("l", "v"))));
    }
}
