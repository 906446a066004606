//! The decisions and errors of the Rust client are those that `clients/contract` defines for the
//! clients in all languages.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use proto::v1::Failure;
use serde_json::Value;
use tonic::{Code, Status};

use crate::error::Error;
use crate::retry::{AttemptFailure, AttemptHistory, Decision, Delay, Effect, decide, final_error};

fn rows(json: &str) -> Vec<Value> {
    serde_json::from_str(json).unwrap()
}

/// The failure that a node sent with this status.
fn failure(status: &Value) -> Failure {
    let code = Code::from(i32::try_from(status["code"].as_i64().unwrap()).unwrap());
    let details = STANDARD.decode(status["details"].as_str().unwrap_or_default()).unwrap();
    Failure::from_status(&Status::with_details(code, status["message"].as_str().unwrap(), details.into()))
}

/// The failure of an attempt.
fn attempt_failure(row: &Value) -> AttemptFailure {
    match row.as_str() {
        Some("not_sent") => AttemptFailure::NotSent("refused".into()),
        Some("no_response") => AttemptFailure::NoResponse("reset".into()),
        Some(other) => panic!("{other} is not a failure"),
        None => AttemptFailure::Rejected(failure(row)),
    }
}

fn name(error: &Error) -> String {
    if let Error::RolledBack { cause, .. } = error {
        return name(cause);
    }
    format!("{error:?}").split(['(', ' ']).next().unwrap().to_owned()
}

#[test]
fn the_decisions_are_those_of_the_contract() {
    for row in rows(include_str!("../../contract/retry.json")) {
        let effect = match row["effect"].as_str().unwrap() {
            "read_only" => Effect::ReadOnly,
            "idempotent" => Effect::Idempotent,
            "sequenced" => Effect::Sequenced,
            "not_idempotent" => Effect::NotIdempotent,
            other => panic!("{other} is not an effect"),
        };
        let last = attempt_failure(&row["failure"]);
        let mut history = AttemptHistory::default();
        row["earlier"]
            .as_array()
            .unwrap()
            .iter()
            .for_each(|earlier| history.record(&attempt_failure(earlier)));
        history.record(&last);
        let decision = if row["at_deadline"] == true {
            name(&final_error(effect, &history, &last))
        } else {
            match decide(effect, &history, &last) {
                Decision::Retry(Delay::None) => "immediately".into(),
                Decision::Retry(Delay::Backoff) => "backoff".into(),
                Decision::Retry(Delay::AtLeast(time)) => format!("{} ms", time.as_millis()),
                Decision::GiveUp(error) => name(&error),
            }
        };
        assert_eq!(row["decision"], decision.as_str(), "{row}");
    }
}

#[test]
fn the_errors_are_those_of_the_contract() {
    let mut names = BTreeSet::new();
    for row in rows(include_str!("../../contract/errors.json")) {
        let error = Error::from_failure(&failure(&row["status"]));
        let fields = &row["fields"];
        let has_fields = match &error {
            Error::OverLimit { what, limit, actual } => {
                fields["what"] == what.as_str() && fields["limit"] == *limit && fields["actual"] == *actual
            }
            Error::RolledBack { operation, .. } => fields["operation"] == operation.as_str(),
            Error::UnknownTable(table) => fields["table"] == table.as_str(),
            Error::Compacted { partition, wanted, oldest } => {
                fields["partition"] == *partition
                    && fields["requested"] == *wanted
                    && fields["oldest"] == *oldest
            }
            Error::UniqueViolation { index, key } => {
                let text = std::str::from_utf8(key).ok();
                fields["index"] == index.as_str() && fields["key"].as_str() == text
            }
            _ => fields.as_object().unwrap().is_empty(),
        };
        assert!(row["error"] == name(&error).as_str() && has_fields, "{row}: {error:?}");
        names.insert(name(&error));
    }
    assert_eq!(names.len(), 22, "an error of the contract has no row: {names:?}");
}
