//! One case of the clients' contract for each row.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keys::PartitionId;
use trilith_proto::failure::{self, Retry};
use trilith_proto::v1::{Failure, Limit, Reason, WrongEpoch};

pub fn json() -> String {
    let cases: Vec<_> = Reason::ALL.iter().copied().map(case).collect();
    format!("[\n{}\n]\n", cases.join(",\n"))
}

fn case(reason: Reason) -> String {
    let mut failure = example(reason);
    // All messages are the same, so a client cannot decide by them.
    "why".clone_into(&mut failure.message);
    let code = failure.code;
    let details = STANDARD.encode(failure.into_status().details());
    let name = reason.name();
    let error = format!("{:?}", reason.row().client);
    let delay = format!("{} ms", reason.row().retry.delay_ms());
    let [read, write, not_idempotent, retried_write] = match reason.row().retry {
        Retry::Never => [error.as_str(); 4],
        Retry::AfterChange | Retry::AfterJoin(_) => [&error, &error, &error, "OutcomeUnknown"],
        Retry::FewTimes => ["backoff"; 4],
        Retry::Redirect => ["immediately"; 4],
        Retry::Soon(_) | Retry::Later(_) => [delay.as_str(); 4],
        Retry::IfRepeatable => ["backoff", "backoff", "OutcomeUnknown", "backoff"],
        Retry::IfSequenced => [&error, "backoff", "OutcomeUnknown", "backoff"],
    };
    format!(
        r#"  {{"fields": {{"reason": "{name}"}}, "error": "{error}",
   "status": {{"code": {code}, "message": "why", "details": "{details}"}},
   "decisions": [
     {{"effect": "read_only", "earlier": [], "decision": "{read}"}},
     {{"effect": "sequenced", "earlier": [], "decision": "{write}"}},
     {{"effect": "not_idempotent", "earlier": [], "decision": "{not_idempotent}"}},
     {{"effect": "sequenced", "earlier": ["no_response"], "decision": "{retried_write}"}}]}}"#
    )
}

/// A failure with the details that clients read.
fn example(reason: Reason) -> Failure {
    match reason {
        Reason::OverLimit => failure::over_limit(Limit::KeyBytes, 1, 2),
        Reason::BadCursor => failure::bad_cursor("why"),
        Reason::BadToken => failure::bad_token("why"),
        Reason::UnknownTable => failure::unknown_table("t"),
        Reason::Compacted => failure::compacted(PartitionId(1), 2, 3),
        Reason::UniqueViolation => failure::unique_violation("i", "k".into()),
        Reason::NotLeader => failure::not_leader(PartitionId(1), None, "b:1".to_owned()),
        Reason::WrongEpoch => failure::wrong_epoch(WrongEpoch::default()),
        Reason::OutcomeUnknown => failure::outcome_unknown("why"),
        _ => Failure::new(reason, "why"),
    }
}
