//! The decisions are in `clients/contract/retry.json`: see `crate::contract_tests`.

use keys::PartitionId;

use super::*;

fn outcome_unknown() -> AttemptFailure {
    AttemptFailure::Rejected(proto::failure::outcome_unknown("forwarded"))
}

fn broken() -> AttemptFailure {
    AttemptFailure::NoResponse("reset".into())
}

#[test]
fn the_error_names_the_cause() {
    let after = |effect, failure: AttemptFailure| {
        let mut history = AttemptHistory::default();
        history.record(&failure);
        final_error(effect, &history, &failure)
    };
    assert_eq!(after(Effect::ReadOnly, broken()), Error::DeadlineExceeded("reset".into()));
    assert_eq!(after(Effect::Sequenced, broken()), Error::OutcomeUnknown("reset".into()));
    assert_eq!(after(Effect::ReadOnly, outcome_unknown()), Error::Unavailable("forwarded".into()));
    assert_eq!(after(Effect::Sequenced, outcome_unknown()), Error::OutcomeUnknown("forwarded".into()));
}

#[test]
fn an_unknown_outcome_names_the_earlier_attempt() {
    let refused = AttemptFailure::NotSent("refused".into());
    let mut history = AttemptHistory::default();
    history.record(&broken());
    history.record(&refused);
    let message = "an earlier attempt may have been applied; the last attempt failed: refused";
    assert_eq!(final_error(Effect::Sequenced, &history, &refused), Error::OutcomeUnknown(message.into()));
}

#[test]
fn only_attempts_that_may_have_been_applied_count_as_ambiguous() {
    let mut history = AttemptHistory::default();
    let redirected = AttemptFailure::Rejected(proto::failure::not_leader(PartitionId(1), None, "b:1".into()));
    for failure in [redirected, AttemptFailure::NotSent(String::new()), broken(), outcome_unknown()] {
        history.record(&failure);
    }
    assert_eq!((history.ambiguous, history.failed, history.redirects), (2, 4, 1));
}

#[test]
fn delays_grow_up_to_a_maximum() {
    assert_eq!(backoff(1, 0.5), MIN_BACKOFF);
    assert_eq!(backoff(2, 0.5), MIN_BACKOFF * 2);
    assert_eq!(backoff(40, 1.0), MAX_BACKOFF.mul_f64(1.5));
    assert_eq!(backoff(1, 0.0), MIN_BACKOFF / 2);
}

#[test]
fn only_a_status_from_a_node_counts_as_rejected() {
    assert!(matches!(AttemptFailure::of(&Status::unavailable("x")), AttemptFailure::Rejected(_)));
    let local = Status::from_error(Box::new(std::io::Error::other("reset")));
    assert_eq!(AttemptFailure::of(&local), AttemptFailure::NoResponse("reset".into()));
    let refused = Status::from_error(Box::new(ConnectError(Box::new(std::io::Error::other("refused")))));
    assert_eq!(AttemptFailure::of(&refused), AttemptFailure::NotSent("refused".into()));
}
