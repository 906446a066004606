//! The decisions and errors of the Rust client are those that `clients/contract` defines for the
//! clients in all languages.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use proto::v1::{Failure, Reason};
use serde_json::{Value, json};
use tonic::{Code, Status};

use crate::error::Error;
use crate::retry::{AttemptFailure, AttemptHistory, Decision, Delay, Effect, decide, final_error};

const REASONS: &str = include_str!("../../contract/reasons.json");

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
    match error {
        Error::RolledBack { cause, .. } => name(cause),
        // Only this client has the calls that can fail in this way.
        Error::WrongCluster(_) => "FailedPrecondition".to_owned(),
        _ => format!("{error:?}").split(['(', ' ']).next().unwrap().to_owned(),
    }
}

#[test]
fn the_decisions_are_those_of_the_contract() {
    let mut cases = rows(include_str!("../../contract/retry.json"));
    for reason in rows(REASONS) {
        for mut case in reason["decisions"].as_array().unwrap().clone() {
            case["failure"] = reason["status"].clone();
            cases.push(case);
        }
    }
    for row in cases {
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
    for row in [rows(include_str!("../../contract/errors.json")), rows(REASONS)].concat() {
        let error = Error::from_failure(&failure(&row["status"]));
        let mut fields = match &error {
            Error::OverLimit { what, limit, actual } => {
                json!({"what": what.name(), "limit": limit, "actual": actual})
            }
            Error::RolledBack { operation, .. } => json!({"operation": operation}),
            Error::UnknownTable(table) => json!({"table": table}),
            Error::Compacted { partition, wanted, oldest } => {
                json!({"partition": partition, "requested": wanted, "oldest": oldest})
            }
            Error::UniqueViolation { index, key } => {
                let key =
                    str::from_utf8(key).map_or_else(|_| json!({"hex": format!("{key:x}")}), Value::from);
                json!({"index": index, "key": key})
            }
            _ => json!({}),
        };
        fields["reason"] = error.reason().map(Reason::name).into();
        let has_fields =
            row["fields"].as_object().unwrap().iter().all(|(name, value)| fields[name] == *value);
        assert!(row["error"] == name(&error).as_str() && has_fields, "{row}: {error:?}");
    }
}
