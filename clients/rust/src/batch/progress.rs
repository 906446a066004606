//! Combines the results of several attempts at one request, for each operation.
//!
//! A node may apply some operations and fail others, for example because the partition has been
//! split. The request is then sent again with the same sequence number. Operations that already
//! have a result keep it: on a retry the node could reject them, or read what a later operation has
//! written.

use std::collections::HashMap;

use proto::failure::mismatched_result;
use proto::v1::{self, Failure, Reason};

use crate::error::Error;
use crate::operation::{Operation, OperationResult};
use crate::retry::{AttemptFailure, AttemptHistory, Effect, final_error};

/// The operations of a request and their results so far.
pub(super) struct Progress<'a> {
    operations: &'a [Operation],
    states: Vec<State>,
}

#[derive(Debug, Clone, Default)]
struct State {
    /// The latest result.
    result: Option<Result<OperationResult, Failure>>,
    /// Whether the result is final. Later attempts do not change it.
    settled: bool,
    /// Whether an attempt without a response may have applied it.
    ambiguous: bool,
}

impl<'a> Progress<'a> {
    /// The state before the first attempt.
    pub(super) fn new(operations: &'a [Operation]) -> Self {
        Self { operations, states: vec![State::default(); operations.len()] }
    }

    /// The operations to send. Nodes identify an operation by its index, so one with a final result
    /// is replaced by a read without side effects.
    pub(super) fn to_wire(&self) -> Vec<v1::Operation> {
        let wire = |(operation, state): (&Operation, &State)| match state.settled {
            true => Operation::exists(operation.key().clone()).to_wire("", None),
            false => operation.to_wire("", None),
        };
        self.operations.iter().zip(&self.states).map(wire).collect()
    }

    /// Records that an attempt without a response may have applied every operation.
    pub(super) fn mark_ambiguous(&mut self) {
        self.states.iter_mut().filter(|state| !state.settled).for_each(|state| state.ambiguous = true);
    }

    /// Records a response. Returns the failure that decides on a retry of the rest: preferably an
    /// ambiguous one, otherwise one that can be retried. None: all operations have a final result.
    pub(super) fn record(&mut self, results: Vec<v1::Result>) -> Option<Failure> {
        let results: Vec<_> =
            self.operations.iter().zip(results).map(|(operation, result)| operation.result(result)).collect();
        let order = WriteOrder::of(self, &results);
        let states = self.operations.iter().zip(&mut self.states);
        for (index, (result, (operation, state))) in results.into_iter().zip(states).enumerate() {
            if state.settled {
                continue;
            }
            let key = &operation.key()[..];
            let reads = !operation.is_write();
            let is_late = reads && order.last_ambiguous.get(key).is_some_and(|last| *last > index);
            let (result, settled) = match result {
                Ok(_) if is_late => (Err(read_late()), true),
                // An earlier write of this key has not been applied yet, so the read must be
                // repeated.
                Ok(result) => {
                    (Ok(result), !(reads && order.first_failed.get(key).is_some_and(|first| *first < index)))
                }
                // A retry would run after an operation that must follow it.
                Err(failure) => (Err(failure), order.last_applied.get(key).is_some_and(|last| *last > index)),
            };
            state.ambiguous |= result
                .as_ref()
                .is_err_and(|failure| AttemptFailure::Rejected(failure.clone()).is_ambiguous());
            state.result = Some(result);
            state.settled = settled;
        }
        let unsettled = self.states.iter().filter(|state| !state.settled);
        let failures = unsettled.filter_map(|state| state.result.as_ref()?.as_ref().err());
        failures.max_by_key(|failure| rank(failure)).cloned()
    }

    /// The final results. Operations without any response get this error.
    pub(super) fn finish_with(self, error: &Error) -> Vec<Result<OperationResult, Error>> {
        let end = |(operation, state): (&Operation, State)| match state.result {
            None => Err(error.clone()),
            Some(Ok(answer)) => Ok(answer),
            Some(Err(failure)) => {
                let effect = if operation.is_write() { Effect::Sequenced } else { Effect::ReadOnly };
                let history =
                    AttemptHistory { ambiguous: u32::from(state.ambiguous), ..AttemptHistory::default() };
                Err(final_error(effect, &history, &AttemptFailure::Rejected(failure)).without_rollback())
            }
        };
        self.operations.iter().zip(self.states).map(end).collect()
    }

    /// The results, if every operation has one.
    pub(super) fn finish(self) -> Vec<Result<OperationResult, Error>> {
        self.finish_with(&Error::from_failure(&mismatched_result()))
    }
}

/// For each written key, the indexes that determine the results of other operations on it.
#[derive(Default)]
struct WriteOrder<'a> {
    /// The last write that was applied.
    last_applied: HashMap<&'a [u8], usize>,
    /// The first write that was not applied.
    first_failed: HashMap<&'a [u8], usize>,
    /// The last write that an earlier attempt may have applied.
    last_ambiguous: HashMap<&'a [u8], usize>,
}

impl<'a> WriteOrder<'a> {
    fn of(known: &Progress<'a>, answers: &[Result<OperationResult, Failure>]) -> Self {
        let mut order = Self::default();
        if answers.iter().all(Result::is_ok) && !known.states.iter().any(|state| state.ambiguous) {
            return order;
        }
        let writes = known.operations.iter().zip(&known.states).zip(answers).enumerate();
        for (index, ((operation, state), result)) in
            writes.filter(|(_, ((operation, _), _))| operation.is_write())
        {
            let key = &operation.key()[..];
            if state.ambiguous {
                order.last_ambiguous.insert(key, index);
            }
            let is_done = match &state.result {
                Some(result) if state.settled => result.is_ok(),
                _ => result.is_ok(),
            };
            if is_done {
                order.last_applied.insert(key, index);
                // Earlier failed writes are not retried.
                order.first_failed.remove(key);
            } else if !state.settled {
                order.first_failed.entry(key).or_insert(index);
            }
        }
        order
    }
}

fn read_late() -> Failure {
    let message = "the key could only be read after a later write of the batch may have been applied";
    Failure::new(Reason::Interrupted, message)
}

fn rank(failure: &Failure) -> u8 {
    if AttemptFailure::Rejected(failure.clone()).is_ambiguous() {
        return 2;
    }
    u8::from(matches!(Error::from_failure(failure), Error::Unavailable(_)))
}

#[cfg(test)]
mod tests {
    use proto::v1::{DeleteResponse, ExistsResponse, GetResponse, Item, PutResponse};
    use proto::{OperationKind, ResultKind};

    use super::*;
    use crate::operation::PutOptions;

    fn put(key: &'static str) -> Operation {
        Operation::put(key, "v", PutOptions::default())
    }

    fn results<const N: usize>(results: [ResultKind; N]) -> Vec<v1::Result> {
        results.map(v1::Result::from).to_vec()
    }

    fn written(version: u64) -> ResultKind {
        ResultKind::Put(PutResponse { version })
    }

    fn got(value: Option<&'static str>) -> ResultKind {
        ResultKind::Get(GetResponse {
            item: value.map(|value| Item { value: value.into(), ..Item::default() }),
        })
    }

    fn deleted() -> ResultKind {
        ResultKind::Delete(DeleteResponse { deleted: true })
    }

    fn full() -> ResultKind {
        ResultKind::Failure(Failure::new(Reason::DiskFull, "the disk is nearly full"))
    }

    fn error() -> Error {
        Error::Unavailable("no attempt had a response".into())
    }

    #[test]
    fn an_applied_write_keeps_its_result_when_the_rest_is_rejected() {
        let operations = [put("a"), put("b")];
        let mut progress = Progress::new(&operations);
        assert!(progress.record(results([written(1), full()])).is_some());
        let again = progress.to_wire();
        assert!(
            matches!(again[0].operation, Some(OperationKind::Exists(_)))
                && matches!(again[1].operation, Some(OperationKind::Put(_)))
        );
        assert!(progress.record(results([full(), full()])).is_some());
        let results = progress.finish_with(&error());
        assert!(
            matches!(results[..], [Ok(OperationResult::Put(_)), Err(Error::Unavailable(_))]),
            "{results:?}"
        );
    }

    #[test]
    fn a_value_that_was_read_before_it_was_deleted_is_kept() {
        let operations = [Operation::get("k"), Operation::delete("k", None), put("x")];
        let mut progress = Progress::new(&operations);
        assert!(progress.record(results([got(Some("v")), deleted(), full()])).is_some());
        let exists = || ResultKind::Exists(ExistsResponse { exists: false });
        assert_eq!(progress.record(results([exists(), exists(), written(3)])), None);
        let results = progress.finish();
        assert!(
            matches!(&results[0], Ok(OperationResult::Get(Some(item))) if item.value == "v"),
            "{results:?}"
        );
        assert!(
            matches!(results[1..], [Ok(OperationResult::Delete(_)), Ok(OperationResult::Put(_))]),
            "{results:?}"
        );
    }

    #[test]
    fn a_key_that_may_have_just_been_deleted_is_not_reported_as_missing() {
        let operations = [Operation::get("k"), Operation::delete("k", None), Operation::get("k")];
        let mut progress = Progress::new(&operations);
        progress.mark_ambiguous();
        assert_eq!(progress.record(results([got(None), deleted(), got(None)])), None);
        let results = progress.finish();
        assert!(
            matches!(
                results[..],
                [Err(Error::Unavailable(_)), Ok(OperationResult::Delete(_)), Ok(OperationResult::Get(None))]
            ),
            "{results:?}"
        );
    }

    #[test]
    fn a_rejected_write_is_not_retried_after_a_later_write_of_its_key() {
        let operations = [put("k"), Operation::get("k"), Operation::delete("k", None), put("x")];
        let mut progress = Progress::new(&operations);
        assert!(progress.record(results([full(), got(Some("old")), deleted(), full()])).is_some());
        let mut results = progress.finish_with(&error());
        assert!(matches!(results.pop(), Some(Err(Error::Unavailable(_)))));
        assert!(
            matches!(
                results[..],
                [
                    Err(Error::Unavailable(_)),
                    Ok(OperationResult::Get(Some(_))),
                    Ok(OperationResult::Delete(_))
                ]
            ),
            "{results:?}"
        );
    }

    #[test]
    fn a_read_is_repeated_after_an_earlier_write_of_its_key_succeeds() {
        let operations = [put("k"), Operation::get("k")];
        let mut progress = Progress::new(&operations);
        assert!(progress.record(results([full(), got(None)])).is_some());
        assert_eq!(progress.record(results([written(1), got(Some("v"))])), None);
        assert!(matches!(progress.finish()[1], Ok(OperationResult::Get(Some(_)))));
    }
}
