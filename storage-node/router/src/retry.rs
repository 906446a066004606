//! The retry information of writes, so that a partition applies a retried write only once.
//!
//! Two writes can have the same request id by mistake. They can also have the same client id and sequence number,
//! if a client exists twice, as after a fork. The partition tells them apart by a fingerprint. The node that
//! receives the request computes it here.
//!
//! All attempts at a write must have the same fingerprint, on every node and after any change of settings. So a
//! field that is added to an operation later may change it only if it is set.

use std::time::Duration;

use bytes::Bytes;
use internal::request::RequestKind;
use internal::{BatchPosition, PartitionRequest, PartitionResponse, Retry};
use prost::Message;
use proto::v1::compare::That;
use proto::v1::error_detail::Detail;
use proto::v1::modify_request::Change;
use proto::v1::{Compare, Failure, Operation, Sequence};
use proto::{OperationKind, ResultKind, failure};
use runtime::security::access::Caller;
use sha2::{Digest as _, Sha256};

const MAX_REQUEST_ID_BYTES: usize = 255;
const CLIENT_ID_BYTES: usize = 16;

/// Checks the format of a request id. `name` is what the protocol calls it.
pub fn check_request_id(id: &[u8], name: &str) -> Result<(), Failure> {
    if (1..=MAX_REQUEST_ID_BYTES).contains(&id.len()) && id.iter().all(u8::is_ascii_graphic) {
        return Ok(());
    }
    Err(failure::invalid(format!("{name} must have 1 to {MAX_REQUEST_ID_BYTES} visible ASCII characters")))
}

/// The retry information of a write that its client has identified, without a fingerprint. Each user has its own
/// request ids.
pub(super) fn of_client(
    caller: &Caller,
    (request_id, sequence): (String, Option<Sequence>),
) -> Result<Option<Retry>, Failure> {
    match sequence {
        None if request_id.is_empty() => Ok(None),
        None => {
            check_request_id(request_id.as_bytes(), "`request_id`")?;
            let digest =
                Sha256::new().chain_update(caller.user_name()).chain_update([0]).chain_update(request_id);
            let client = digest.finalize().into_iter().take(CLIENT_ID_BYTES).collect::<Bytes>();
            Ok(Some(Retry { client, of_request_id: true, ..Retry::default() }))
        }
        Some(_) if !request_id.is_empty() => {
            Err(failure::invalid("`request_id` cannot be set with `sequence`"))
        }
        // A client id that could not be stored would cause every retry to be applied again.
        Some(sequence) if sequence.client_id.len() != CLIENT_ID_BYTES => {
            Err(failure::invalid(format!("`sequence.client_id` must have {CLIENT_ID_BYTES} bytes")))
        }
        Some(sequence) if sequence.lowest_unacknowledged > sequence.number => {
            Err(failure::invalid("`sequence.lowest_unacknowledged` must not exceed `sequence.number`"))
        }
        Some(Sequence { client_id: client, number: sequence, lowest_unacknowledged, attempt, age_ms }) => {
            Ok(Some(Retry { client, sequence, lowest_unacknowledged, attempt, age_ms, ..Retry::default() }))
        }
    }
}

/// Moves the request id or the sequence number of an operation beside it, and adds the fingerprint.
pub(super) fn identify(request: &mut PartitionRequest, caller: &Caller) -> Result<(), Failure> {
    if let Some(operation) = request.operation_mut() {
        request.retry = of_client(caller, operation.take_identity())?;
    }
    if let Some(retry) =
        request.retry.as_ref().filter(|retry| retry.of_request_id || !request.may_span_partitions())
    {
        request.retry = Some(Retry { fingerprint: Fingerprint::of_request(request), ..retry.clone() });
    }
    Ok(())
}

/// The position of an operation in a non-atomic batch. A client with sequence numbers may replace the operations
/// that are done, so each has its own fingerprint.
pub(super) fn position_in_batch(batch: &Retry, index: usize, operation: &OperationKind) -> BatchPosition {
    let mut fingerprint = Fingerprint(batch.fingerprint);
    if is_retried_by_client(batch) {
        fingerprint.operation(operation);
    }
    BatchPosition { index: index as u32, fingerprint: fingerprint.0 }
}

/// The request for an attempt that begins now, when it has waited in this node for so long.
/// Otherwise a partition that has dropped client sessions would take a retried write for a newer
/// one, and apply it again.
pub(super) fn with_waiting_time(request: &PartitionRequest, waited: Duration) -> PartitionRequest {
    let mut request = request.clone();
    request.add_retry_age(u64::try_from(waited.as_millis()).unwrap_or(u64::MAX));
    request
}

/// Counts an attempt that may have been applied.
pub(super) fn count_attempt(request: &mut PartitionRequest) {
    if let Some(retry) = &mut request.retry {
        retry.attempt = retry.attempt.saturating_add(1);
    }
}

/// Whether this node retries a write whose outcome is unknown. A repetition must have the same results. In a
/// non-atomic batch, reads and failed writes run again, so they must not share a key with another write. With a
/// request id, the partition detects that itself.
pub(super) fn is_retried_by_node(request: &PartitionRequest) -> bool {
    let batch = request.non_atomic_batch();
    let is_repeatable = |retry: &Retry| {
        retry.of_request_id || retry.of_node && batch.is_none_or(OperationKind::has_distinct_keys)
    };
    request.retry.as_ref().is_some_and(is_repeatable)
}

/// A client with sequence numbers must count the attempts itself.
fn is_retried_by_client(retry: &Retry) -> bool {
    !retry.of_node && !retry.of_request_id
}

/// Whether the outcome is unknown, and a retry may tell it.
pub(super) fn may_resolve_outcome(failure: &Failure) -> bool {
    matches!(failure.details(), Some(Detail::OutcomeUnknown(unknown)) if !unknown.is_final)
}

/// The result of a write that had an attempt with an unknown outcome. A failure says nothing about that attempt,
/// unless the partition has stored it.
pub(super) fn after_unknown(
    result: Result<PartitionResponse, Failure>,
    request: &PartitionRequest,
    unknown: Failure,
) -> Result<PartitionResponse, Failure> {
    let mut response =
        result.map_err(|failure| if failure.is_final() { failure } else { unknown.clone() })?;
    if let Some(operations) = request.non_atomic_batch()
        && let Some(ResultKind::Batch(batch)) = response.result_mut()
    {
        for (result, _) in
            batch.results.iter_mut().zip(operations.inner()).filter(|(_, inner)| inner.is_write())
        {
            if matches!(&result.result, Some(ResultKind::Failure(failure)) if !failure.is_final()) {
                *result = unknown.clone().into();
            }
        }
    }
    Ok(response)
}

/// A CRC32C over the fields of an operation. The number of each field must never change.
struct Fingerprint(u32);

impl Fingerprint {
    fn of_request(request: &PartitionRequest) -> u32 {
        let mut fingerprint = Self(0);
        match &request.content {
            Some(RequestKind::Execute(execute)) => {
                execute
                    .commands
                    .iter()
                    .flat_map(|line| &line.words)
                    .for_each(|word| fingerprint.add(1, 0, word));
            }
            _ => request.operation().into_iter().for_each(|operation| fingerprint.operation(operation)),
        }
        fingerprint.0
    }

    fn add(&mut self, field: u8, number: u64, bytes: &[u8]) {
        // The length ensures that moving a byte from one field to the next changes the fingerprint.
        let head = (u128::from(number) << 64) | ((bytes.len() as u128) << 8) | u128::from(field);
        self.0 = crc32c::crc32c_append(self.0, &head.to_le_bytes());
        self.0 = crc32c::crc32c_append(self.0, bytes);
    }

    /// Adds a message that has no keys or values.
    fn add_message(&mut self, field: u8, message: Option<&impl Message>) {
        if let Some(message) = message {
            self.add(field, 0, &message.encode_to_vec());
        }
    }

    fn operation(&mut self, kind: &OperationKind) {
        match kind {
            // Without `touch_ms`, which the node may set from the table's setting.
            OperationKind::Get(get) => {
                self.add(2, get.without_value.into(), &get.key);
                get.paths.iter().for_each(|path| self.add(3, 0, path.as_bytes()));
            }
            OperationKind::Exists(exists) => self.add(4, 0, &exists.key),
            OperationKind::Put(put) => {
                self.add(5, put.ttl_ms, &put.key);
                self.add(6, put.content as u64, &put.value);
                self.add_message(7, put.condition.as_ref());
                self.add_message(8, Some(&put.expires_at_ms).filter(|at_ms| **at_ms > 0));
            }
            OperationKind::Delete(delete) => {
                self.add(9, 0, &delete.key);
                self.add_message(7, delete.condition.as_ref());
            }
            OperationKind::Modify(modify) => {
                self.add(10, modify.return_before.into(), &modify.key);
                self.add_message(7, modify.condition.as_ref());
                modify.change.iter().for_each(|change| self.change(change));
            }
            OperationKind::Copy(copy) => {
                self.add(11, copy.replace.into(), &copy.source);
                self.add(12, copy.remove_source.into(), &copy.destination);
            }
            OperationKind::Txn(txn) => {
                txn.compares.iter().for_each(|compare| self.compare(compare));
                self.operations(&txn.then);
                self.operations(&txn.otherwise);
            }
            OperationKind::Batch(batch) => {
                self.add(13, batch.atomic.into(), &[]);
                self.operations(&batch.operations);
            }
        }
    }

    fn operations(&mut self, operations: &[Operation]) {
        self.add(14, operations.len() as u64, &[]);
        operations
            .iter()
            .filter_map(|operation| operation.operation.as_ref())
            .for_each(|kind| self.operation(kind));
    }

    fn compare(&mut self, compare: &Compare) {
        self.add(15, 0, &compare.key);
        match &compare.that {
            None => {}
            Some(That::Exists(exists)) => self.add(16, (*exists).into(), &[]),
            Some(That::VersionEquals(version)) => self.add(17, *version, &[]),
            Some(That::VersionBelow(version)) => self.add(18, *version, &[]),
            Some(That::ValueEquals(value)) => self.add(19, 0, value),
            Some(That::Matches(filter)) => self.add(20, 0, filter.as_bytes()),
        }
    }

    fn change(&mut self, change: &Change) {
        match change {
            Change::Replace(replace) => {
                self.add(21, replace.content as u64, &replace.value);
                self.add_message(22, replace.lifetime.as_ref());
            }
            Change::Take(_) => self.add(23, 0, &[]),
            Change::Renew(renew) => self.add_message(24, Some(renew)),
            Change::Add(number) => self.add(25, number.cast_unsigned(), &[]),
            Change::AddDecimal(number) => self.add(26, 0, number.as_bytes()),
            Change::Append(value) => self.add(27, 0, value),
            Change::Overwrite(overwrite) => self.add(28, overwrite.offset, &overwrite.value),
            Change::MergePatch(patch) => self.add(29, 0, patch),
            Change::JsonPatch(patch) => self.add(30, 0, patch),
        }
    }
}

#[cfg(test)]
mod tests;
