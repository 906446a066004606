//! One Redis command, for the elements of collections and for scripts.

use axum::extract::Request;
use axum::http::StatusCode;
use bytes::Bytes;
use proto::Reply;
use proto::reply::error_code;
use proto::v1::CommandRequest;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use views::CommandReplyView;

use super::api_docs::{CommandProblems, IdempotencyKeyHeader};
use super::body::{self, Media};
use super::problem::{Kind, Problem};
use super::url::{self, Query};
use super::values::{self, Encoding};
use super::{Api, ApiResult, idempotency, json};
use crate::http::connection::MemoryAccount;
use crate::redis_calls;

/// The memory of an argument and its copies, without its bytes.
const ARGUMENT_BYTES: usize = 128;

/// A Redis command.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CommandInput<'a> {
    /// The name of the command, and its arguments: strings or numbers.
    #[serde(borrow)]
    #[schema(value_type = Vec<serde_json::Value>)]
    command: Vec<&'a RawValue>,
    /// With `base64`, all strings after the name are in base64.
    #[schema(value_type = Option<Encoding>)]
    encoding: Option<Encoding>,
}

/// The arguments without their content. They take no memory.
#[derive(Deserialize)]
struct ArgumentCount {
    command: Vec<IgnoredAny>,
}

/// The routes, relative to a table.
pub(crate) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(command))
}

/// Run a Redis command
///
/// Runs one command on keys, or a script, atomically. Only commands read and change the elements
/// of hashes, lists, sets, sorted sets and streams. All keys must be in the same slot, unless the
/// table allows any keys. Commands that block, and commands on a connection or on a whole table,
/// are invalid.
#[utoipa::path(
    post, path = "/command", tag = "keys", operation_id = "command",
    params(IdempotencyKeyHeader),
    request_body(content = CommandInput<'static>, content_type = "application/json"),
    responses((status = 200, body = CommandReplyView, description = "The reply"), CommandProblems)
)]
async fn command(api: Api, request: Request) -> ApiResult {
    let (parts, body) = request.into_parts();
    Query::parse(&parts, &[])?;
    let table = url::table_in(url::full_path(&parts))?;
    Media::require_json(&parts.headers)?;
    if ["if-match", "if-none-match"].iter().any(|name| parts.headers.contains_key(*name)) {
        return Err(Problem::invalid("a command has no condition in a header: use a script"));
    }
    let max_bytes = Api::max_json_bytes(redis_calls::MAX_REQUEST_BYTES);
    let body = body::read_for(&api, &table, &parts, body, max_bytes).await?;
    let count = values::read_json::<ArgumentCount>(&body)?.command.len();
    body::reserve(&parts, count * ARGUMENT_BYTES)?;
    let arguments = parse_arguments(&body)?;
    let request_id = idempotency::request_id(&parts)?;
    drop(body);
    api.member()?;
    let operations = api.operations();
    let context = api.context();
    let account = parts.extensions.get::<MemoryAccount>();
    let reserve = |bytes: usize| account.map_or(Ok(()), |account| account.grow(bytes));
    let request = CommandRequest { table, arguments, request_id, sequence: None };
    match redis_calls::run(&operations, &context, request, reserve).await? {
        Reply::Error(message) => {
            Err(Problem::new(Kind::CommandFailed, message.as_str()).with("code", error_code(&message)))
        }
        reply => json(StatusCode::OK, &CommandReplyView::from(reply)),
    }
}

fn parse_arguments(body: &[u8]) -> Result<Vec<Bytes>, Problem> {
    let CommandInput { command: given, encoding } = values::read_json(body)?;
    if encoding == Some(Encoding::Json) {
        return Err(Problem::invalid("the encoding of a command can only be base64"));
    }
    let parse = |(at, argument): (usize, &RawValue)| match argument.get().as_bytes().first() {
        Some(b'"') => values::store(argument, encoding.filter(|_| at > 0)).map(|stored| stored.bytes),
        // A number keeps its digits.
        Some(b'-' | b'0'..=b'9') => Ok(Bytes::copy_from_slice(argument.get().as_bytes())),
        _ => Err(Problem::invalid(format!("element {at} of the command must be a string or a number"))),
    };
    given.into_iter().enumerate().map(parse).collect()
}

#[cfg(test)]
mod tests {
    use proto::v1::Reason;

    use super::*;

    #[test]
    fn arguments_are_strings_or_numbers() {
        let parse = |body: &str| parse_arguments(body.as_bytes()).map_err(|problem| problem.kind);
        let plain = parse(r#"{"command": ["ZADD", "\u00e9", -1.10, 18446744073709551616]}"#).unwrap();
        assert_eq!(plain, ["ZADD", "é", "-1.10", "18446744073709551616"]);
        let binary = parse(r#"{"command": ["LINDEX", "/wA=", 0], "encoding": "base64"}"#).unwrap();
        assert_eq!(binary, [&b"LINDEX"[..], &b"\xff\0"[..], &b"0"[..]]);
        assert_eq!(parse(r#"{"command": ["SET", "k", {}]}"#), Err(Kind::Of(Reason::InvalidRequest)));
        assert_eq!(
            parse(r#"{"command": ["GET", "k"], "encoding": "json"}"#),
            Err(Kind::Of(Reason::InvalidRequest))
        );
    }

    #[test]
    fn one_binary_string_puts_all_strings_in_base64() {
        let shown = |value: &'static [u8]| {
            let values = vec![Reply::Data(value.into()), Reply::Number(f64::INFINITY), Reply::Null];
            let reply = Reply::Map(vec![(Reply::Data("a".into()), Reply::Array(values))]);
            serde_json::to_string(&CommandReplyView::from(reply)).unwrap()
        };
        assert_eq!(shown(b"b"), r#"{"reply":{"a":["b","inf",null]}}"#);
        assert_eq!(shown(b"\xff\0"), r#"{"reply":{"YQ==":["/wA=","aW5m",null]},"encoding":"base64"}"#);
    }
}
