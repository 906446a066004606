//! Batches: many operations in one request, each with its own result.

use std::collections::HashSet;
use std::fmt;

use axum::extract::Request;
use axum::http::StatusCode;
use base64::Engine as _;
use bytes::Bytes;
use prost::Message as _;
use proto::v1::{
    BatchRequest, Condition, DeleteRequest, ExistsRequest, Failure, GetRequest, Limit, Operation, PutRequest,
    Reason, condition::Is,
};
use proto::{MAX_READ_BYTES, OperationKind, ResultKind, failure};
use serde::de::{IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::api_docs::{Atomic, BatchProblems, IdempotencyKeyHeader, ProblemView, Ttl};
use super::body::{self, Media};
use super::problem::{Kind, Problem};
use super::short_errors;
use super::url::{self, BASE64_URL, Query};
use super::values::{self, Encoding};
use super::{Api, ApiResult, idempotency, json};
use crate::connection_memory::OPERATION_BYTES;
use crate::http::connection::MemoryAccount;

/// The type of an operation in a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = OperationType)]
pub(crate) enum OperationType {
    /// Read a key.
    Get,
    /// Write a key.
    Put,
    /// Delete a key.
    Delete,
    /// Check whether a key exists.
    Exists,
}

/// One operation of a batch.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schema(as = BatchOperation)]
pub(crate) struct OperationInput<'a> {
    op: OperationType,
    /// The key, if it is UTF-8. Otherwise use `key64`.
    #[schema(min_length = 1)]
    key: Option<String>,
    /// The key in base64url.
    #[schema(min_length = 2)]
    key64: Option<String>,
    /// For `put`: the value, as any JSON.
    #[serde(borrow, default, deserialize_with = "present")]
    #[schema(value_type = serde_json::Value)]
    value: Option<&'a RawValue>,
    #[schema(value_type = Option<Encoding>)]
    encoding: Option<Encoding>,
    /// For `put`: the time to live in seconds.
    #[schema(minimum = 0.001, maximum = 3_153_600_000.0_f64)]
    ttl: Option<f64>,
    /// For `put` and `delete`: apply only if the key has this version.
    #[schema(minimum = 1)]
    if_version: Option<u64>,
    /// For `put`: apply only if the key does not exist.
    #[serde(default)]
    #[schema(value_type = Option<bool>)]
    if_absent: bool,
    /// For `put` and `delete`: apply only if the key exists.
    #[serde(default)]
    #[schema(value_type = Option<bool>)]
    if_exists: bool,
}

/// A batch: either an object with keys and their new values, or a list of operations.
#[derive(Debug, ToSchema)]
#[schema(as = Batch)]
#[serde(untagged)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) enum BatchInput<'a> {
    /// Keys and their new values.
    Values(std::collections::HashMap<String, serde_json::Value>),
    /// Operations.
    Operations(Vec<OperationInput<'a>>),
}

/// The result of one operation in a batch.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(crate) struct BatchResult {
    /// The HTTP status that the operation would have had as a single request.
    pub status: u16,
    /// The key, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key in base64url, if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key64: Option<String>,
    /// For `get`: the value.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = serde_json::Value)]
    pub value: Option<Box<RawValue>>,
    /// How a string in `value` is encoded. Missing for plain text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encoding: Option<Encoding>,
    /// For `get` and `put`: the version of the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// For `get`: the remaining time to live in seconds, if the item expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl: Option<f64>,
    /// For `exists`: whether the key exists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exists: Option<bool>,
    /// Why the operation failed, if it did.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<ProblemView>)]
    pub problem: Option<serde_json::Value>,
}

/// The results of a batch.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = BatchResponse)]
pub(crate) struct BatchResponse {
    /// One result for each operation, in the same order.
    pub results: Vec<BatchResult>,
}

/// The routes, relative to a table.
pub(crate) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(batch))
}

/// Execute a batch of operations
///
/// The body is either an object with keys and values, or a list of operations. Each operation has
/// its own result, even if others fail. With `atomic=true` either all operations are applied or
/// none; all keys must then be in the same slot (have the same `{tag}`), unless the table
/// allows any keys.
#[utoipa::path(
    post, path = "/kv/batch", tag = "keys", operation_id = "batch",
    params(Atomic, Ttl, IdempotencyKeyHeader),
    request_body(content = BatchInput<'static>, content_type = "application/json"),
    responses((status = 200, body = BatchResponse, description = "A result for each operation"), BatchProblems)
)]
async fn batch(api: Api, request: Request) -> ApiResult {
    let (parts, body) = request.into_parts();
    let query = Query::parse(&parts, &["atomic", "ttl"])?;
    let atomic = query.flag("atomic")?;
    let ttl =
        query.parsed::<f64>("ttl", "a number of seconds")?.map(values::ttl_ms).transpose()?.unwrap_or(0);
    let table = url::table_in(url::full_path(&parts))?;
    Media::require_json(&parts.headers)?;
    if ["if-match", "if-none-match"].iter().any(|name| parts.headers.contains_key(*name)) {
        return Err(Problem::invalid(
            "a batch has no condition in a header: add conditions to its operations",
        ));
    }
    let body =
        body::read_for(&api, &table, &parts, body, Api::max_json_bytes(api.config().max_batch_bytes)).await?;
    let kinds = parse_operations(&body, ttl, api.config().max_batch_operations)?;
    let request_id = idempotency::request_id(&parts)?;
    drop(body);
    body::reserve(&parts, kinds.len() * OPERATION_BYTES)?;
    let is_idempotent = !request_id.is_empty();
    let account =
        parts.extensions.get::<MemoryAccount>().filter(|_| !kinds.iter().any(OperationKind::is_write));
    let parts: Vec<PendingResult> = kinds.iter().map(PendingResult::of).collect();
    let operations = kinds.into_iter().map(Operation::from).collect();
    let done = api
        .run(BatchRequest {
            table,
            operations,
            atomic,
            max_read_bytes: MAX_READ_BYTES,
            request_id,
            sequence: None,
        })
        .await?;
    // Before the values are converted, which takes several times their memory.
    if let Some(account) = account {
        account.grow(done.encoded_len()).map_err(|error| body::memory_limit_reached(&error))?;
    }
    let stopped_by = done.last_failure().filter(|_| atomic).cloned();
    let results =
        parts.iter().zip(done.results).map(|(part, result)| part.to_result(result.result)).collect();
    if let Some(stopped_by) = stopped_by {
        let problem = rollback_problem(&parts, results, stopped_by);
        // A retry with the same idempotency key would get the same response.
        return Err(if is_idempotent { problem.without_retry() } else { problem });
    }
    json(StatusCode::OK, &BatchResponse { results })
}

fn parse_operations(body: &[u8], ttl_ms: u64, max_operations: usize) -> Result<Vec<OperationKind>, Problem> {
    // Counted first, because parsed operations are much larger than their text.
    let PartCount(count) = values::read_json(body)?;
    check_count(count, max_operations)?;
    let text = body.trim_ascii_start();
    let operations: Vec<OperationKind> = if text.starts_with(b"[") {
        let given: Vec<OperationInput<'_>> = values::read_json(body)?;
        let numbered = given.into_iter().enumerate();
        numbered
            .map(|(at, one)| one.into_operation(ttl_ms).map_err(|problem| problem.with("operation", at)))
            .collect::<Result<_, _>>()?
    } else {
        let Members(pairs) = values::read_json(body)?;
        let put = |(key, value): (String, &RawValue)| {
            let stored = values::store(value, None)?;
            let key = key.into();
            let value = stored.bytes;
            let content = stored.content.into();
            Ok::<_, Problem>(OperationKind::Put(PutRequest {
                key,
                value,
                content,
                ttl_ms,
                ..PutRequest::default()
            }))
        };
        pairs.into_iter().map(put).collect::<Result<_, _>>()?
    };
    Ok(operations)
}

fn check_count(count: usize, max: usize) -> Result<(), Problem> {
    if count <= max {
        return Ok(());
    }
    Err(failure::over_limit(Limit::BatchOperations, max as u64, count as u64).into())
}

impl OperationInput<'_> {
    fn into_operation(self, ttl_ms: u64) -> Result<OperationKind, Problem> {
        let key: Bytes = match (self.key, self.key64) {
            (Some(key), None) => key.into(),
            (None, Some(key)) => BASE64_URL
                .decode(key)
                .map_err(|error| Problem::invalid(format!("key64 is not base64url: {error}")))?
                .into(),
            _ => return Err(Problem::invalid("an operation needs either key or key64")),
        };
        let is = match (self.if_version, self.if_absent, self.if_exists) {
            (None, false, false) => None,
            // As in `If-Match`, no key has the version 0.
            (Some(0), false, false) => Some(Is::Version(u64::MAX)),
            (Some(version), false, false) => Some(Is::Version(version)),
            (None, true, false) => Some(Is::Exists(false)),
            (None, false, true) => Some(Is::Exists(true)),
            _ => {
                return Err(Problem::invalid(
                    "an operation may have only one of ifVersion, ifAbsent and ifExists",
                ));
            }
        };
        let condition = is.map(Condition::from);
        let writes_value = self.value.is_some() || self.encoding.is_some() || self.ttl.is_some();
        let absent = matches!(is, Some(Is::Exists(false)));
        match self.op {
            OperationType::Put => {
                let value = self.value.ok_or_else(|| Problem::invalid("a put needs a value"))?;
                let stored = values::store(value, self.encoding)?;
                let value = stored.bytes;
                let content = stored.content.into();
                let ttl_ms = self.ttl.map(values::ttl_ms).transpose()?.unwrap_or(ttl_ms);
                Ok(OperationKind::Put(PutRequest {
                    key,
                    value,
                    content,
                    ttl_ms,
                    condition,
                    ..PutRequest::default()
                }))
            }
            _ if writes_value => Err(Problem::invalid("value, encoding and ttl are only allowed for put")),
            OperationType::Delete if !absent => {
                Ok(OperationKind::Delete(DeleteRequest { key, condition, ..DeleteRequest::default() }))
            }
            OperationType::Delete => Err(Problem::invalid("a delete cannot have ifAbsent")),
            OperationType::Get | OperationType::Exists if condition.is_some() => {
                Err(Problem::invalid("only put and delete may have conditions"))
            }
            OperationType::Get => Ok(OperationKind::Get(GetRequest { key, ..GetRequest::default() })),
            OperationType::Exists => {
                Ok(OperationKind::Exists(ExistsRequest { key, ..ExistsRequest::default() }))
            }
        }
    }
}

/// The parts of an operation that are needed to show its result.
struct PendingResult {
    key: Bytes,
    condition: Option<Is>,
    writes: bool,
}

/// The problem for an atomic batch that was not applied. The last result says why.
///
/// The writes before it were rolled back, so reads that saw them have no result either. The
/// operations after it were not executed.
fn rollback_problem(parts: &[PendingResult], mut results: Vec<BatchResult>, stopped_by: Failure) -> Problem {
    let stopped = results.len().saturating_sub(1);
    results.resize_with(parts.len(), BatchResult::default);
    let mut written = HashSet::new();
    for (at, (part, result)) in parts.iter().zip(&mut results).enumerate() {
        let is_valid = at == stopped || (at < stopped && !part.writes && !written.contains(&part.key));
        if part.writes {
            written.insert(&part.key);
        }
        if !is_valid {
            let detail = "another operation of the atomic batch failed";
            *result = part.rejected(&Problem::new(Kind::NotApplied, detail));
        }
    }
    let problem = match stopped_by.reason() {
        Reason::ConditionNotMet => Problem::new(
            Reason::ConditionNotMet,
            "a condition of the atomic batch is not met: nothing was written",
        ),
        _ => stopped_by.into(),
    };
    let problem = problem.with("operation", stopped);
    match serde_json::to_string(&results) {
        Ok(results) => problem.with_serialized("results", results),
        Err(_) => problem,
    }
}

impl PendingResult {
    fn of(operation: &OperationKind) -> Self {
        let is = |condition: &Option<Condition>| condition.as_ref().and_then(|condition| condition.is);
        let (key, condition, writes) = match operation {
            OperationKind::Get(get) => (get.key.clone(), None, false),
            OperationKind::Put(put) => (put.key.clone(), is(&put.condition), true),
            OperationKind::Delete(delete) => (delete.key.clone(), is(&delete.condition), true),
            OperationKind::Exists(exists) => (exists.key.clone(), None, false),
            // Batches of the REST API have no other operations.
            _ => (Bytes::new(), None, true),
        };
        Self { key, condition, writes }
    }

    fn with_status(&self, status: StatusCode) -> BatchResult {
        let (key, key64) = views::key_members(&self.key);
        BatchResult { status: status.as_u16(), key, key64, ..BatchResult::default() }
    }

    fn rejected(&self, problem: &Problem) -> BatchResult {
        BatchResult { problem: Some(problem.to_json()), ..self.with_status(problem.kind.status()) }
    }

    /// Builds the result, with the status that the operation would have had as a single request.
    fn to_result(&self, result: Option<ResultKind>) -> BatchResult {
        let done = self.with_status(StatusCode::OK);
        match result {
            Some(ResultKind::Get(got)) => match got.item {
                None => self.rejected(&Problem::no_such_key()),
                Some(item) => {
                    let shown = values::item_view(&item, true);
                    let version = Some(shown.version);
                    let ttl = shown.ttl;
                    BatchResult { value: shown.value, encoding: shown.encoding, version, ttl, ..done }
                }
            },
            Some(ResultKind::Put(put)) => {
                let is_new = matches!(self.condition, Some(Is::Exists(false)));
                let status = if is_new { StatusCode::CREATED } else { StatusCode::OK };
                BatchResult { version: Some(put.version), ..self.with_status(status) }
            }
            Some(ResultKind::Delete(delete)) if delete.deleted => done,
            Some(ResultKind::Delete(_)) => self.rejected(&Problem::no_such_key()),
            Some(ResultKind::Exists(exists)) => BatchResult { exists: Some(exists.exists), ..done },
            Some(ResultKind::Failure(failure)) => self.rejected(&failure.into()),
            _ => self.rejected(&failure::mismatched_result().into()),
        }
    }
}

/// Deserializes a member that is present, even if it is null.
fn present<'de: 'a, 'a, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'a RawValue>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(Some)
}

/// The number of elements of an array, or of members of an object.
struct PartCount(usize);

impl<'de> Deserialize<'de> for PartCount {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self(0))
    }
}

impl<'de> Visitor<'de> for PartCount {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of keys and values, or a list of operations")
    }

    fn visit_seq<S: SeqAccess<'de>>(mut self, mut elements: S) -> Result<Self, S::Error> {
        while elements.next_element::<IgnoredAny>()?.is_some() {
            self.0 += 1;
        }
        Ok(self)
    }

    fn visit_map<M: MapAccess<'de>>(mut self, mut members: M) -> Result<Self, M::Error> {
        while members.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {
            self.0 += 1;
        }
        Ok(self)
    }
}

/// The members of a JSON object in their order. Duplicate names are rejected.
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'de: 'a, 'a> Deserialize<'de> for Members<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct BatchVisitor<'a>(std::marker::PhantomData<&'a ()>);

        impl<'de: 'a, 'a> Visitor<'de> for BatchVisitor<'a> {
            type Value = Members<'a>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object of keys and values, or a list of operations")
            }

            fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<Members<'a>, M::Error> {
                let mut pairs = Vec::new();
                let mut names = std::collections::HashSet::new();
                while let Some((key, value)) = map.next_entry::<String, &RawValue>()? {
                    if !names.insert(key.clone()) {
                        let message = short_errors::shortened(format_args!("duplicate key {key:?}"));
                        return Err(serde::de::Error::custom(message));
                    }
                    pairs.push((key, value));
                }
                Ok(Members(pairs))
            }
        }

        deserializer.deserialize_map(BatchVisitor(std::marker::PhantomData))
    }
}

#[cfg(test)]
mod tests {
    use proto::v1::{ContentKind, PutResponse};

    use super::*;

    fn read(body: &str) -> Result<Vec<OperationKind>, Kind> {
        parse_operations(body.as_bytes(), 0, 3).map_err(|problem| problem.kind)
    }

    #[test]
    fn an_object_is_a_list_of_puts() {
        let operations = read(r#"{"b": {"x":1}, "a": "text", "c": null}"#).unwrap();
        let puts: Vec<_> = operations
            .iter()
            .map(|operation| match operation {
                OperationKind::Put(put) => (&put.key[..], &put.value[..], put.content()),
                other => panic!("{other:?}"),
            })
            .collect();
        assert_eq!(
            puts,
            [
                (&b"b"[..], &br#"{"x":1}"#[..], ContentKind::Json),
                (b"a", b"text", ContentKind::Text),
                (b"c", b"null", ContentKind::Json),
            ]
        );
        assert_eq!(read(r#"{"a":1,"a":2}"#), Err(Kind::InvalidJson));
        assert_eq!(read(r#"{"a":1,"b":2,"c":3,"d":4}"#), Err(Kind::Of(Reason::OverLimit)));
    }

    #[test]
    fn operations_are_parsed_and_invalid_members_rejected() {
        let operations = read(
            r#"[{"op":"put","key":"k","value":1,"ttl":1.5,"ifAbsent":true},{"op":"get","key64":"_w"},{"op":"delete","key":"k","ifVersion":7}]"#,
        )
        .unwrap();
        let OperationKind::Put(put) = &operations[0] else { panic!("{operations:?}") };
        assert_eq!((put.ttl_ms, put.condition.as_ref().unwrap().is), (1_500, Some(Is::Exists(false))));
        assert!(matches!(&operations[1], OperationKind::Get(get) if get.key[..] == [255]));
        assert!(matches!(&operations[2], OperationKind::Delete(delete) if delete.condition.is_some()));
        for bad in [
            r#"[{"op":"put","key":"k"}]"#,
            r#"[{"op":"get","key":"k","value":1}]"#,
            r#"[{"op":"get"}]"#,
            r#"[{"op":"get","key":"k","key64":"_w"}]"#,
            r#"[{"op":"get","key":"k","ifExists":true}]"#,
            r#"[{"op":"delete","key":"k","ifAbsent":true}]"#,
            r#"[{"op":"put","key":"k","value":1,"ifAbsent":true,"ifExists":true}]"#,
        ] {
            assert_eq!(read(bad), Err(Kind::Of(Reason::InvalidRequest)), "{bad}");
        }
        for bad in [r#"[{"op":"jump","key":"k"}]"#, r#"[{"op":"get","key":"k","more":1}]"#, "[1]", "7", ""] {
            assert_eq!(read(bad), Err(Kind::InvalidJson), "{bad}");
        }
    }

    fn part(operation: &str) -> PendingResult {
        PendingResult::of(&read(&format!("[{operation}]")).unwrap()[0])
    }

    fn put(applied: bool) -> ResultKind {
        if applied { PutResponse { version: 4 }.into() } else { failure::condition_not_met(4).into() }
    }

    #[test]
    fn a_result_has_the_status_of_a_single_request() {
        let rejected = part(r#"{"op":"put","key":"k","value":1,"ifVersion":3}"#).to_result(Some(put(false)));
        assert_eq!(rejected.status, 412);
        assert_eq!(rejected.problem.unwrap()["currentVersion"], 4);
        assert_eq!(
            part(r#"{"op":"put","key":"k","value":1,"ifAbsent":true}"#).to_result(Some(put(true))).status,
            201
        );
        let absent = || Some(ResultKind::Delete(proto::v1::DeleteResponse { deleted: false }));
        assert_eq!(part(r#"{"op":"delete","key":"k"}"#).to_result(absent()).status, 404);
    }

    #[test]
    fn results_of_a_failed_atomic_batch_do_not_look_successful() {
        let parts = [
            r#"{"op":"get","key":"a"}"#,
            r#"{"op":"put","key":"a","value":1}"#,
            r#"{"op":"get","key":"a"}"#,
            r#"{"op":"put","key":"b","value":1,"ifVersion":9}"#,
            r#"{"op":"delete","key":"c"}"#,
        ]
        .map(part);
        let large = || {
            let value = Some(RawValue::from_string("1e400".to_owned()).unwrap());
            BatchResult { value, ..parts[0].with_status(StatusCode::OK) }
        };
        let results = || {
            vec![large(), parts[1].to_result(Some(put(true))), large(), parts[3].to_result(Some(put(false)))]
        };
        let text = rollback_problem(&parts, results(), failure::condition_not_met(4)).to_text();
        assert!(text.contains(r#""value":1e400"#), "the number is changed: {text}");
        let problem: serde_json::Value = serde_json::from_str(&text.replace("1e400", "1")).unwrap();
        assert_eq!(problem["status"], 412);
        let kinds: Vec<_> = (0..5).map(|at| &problem["results"][at]["problem"]["type"]).collect();
        let not_applied = "/problems/not-applied";
        assert_eq!(kinds[0], &serde_json::Value::Null, "the read before the first write is valid");
        assert_eq!(
            (kinds[1], kinds[2], kinds[4]),
            (&not_applied.into(), &not_applied.into(), &not_applied.into())
        );
        assert!(problem["results"][1].get("version").is_none(), "{problem}");
        assert!(problem["results"][2].get("value").is_none(), "{problem}");
        assert_eq!(problem["results"][3]["problem"]["currentVersion"], 4);

        let full = proto::failure::disk_nearly_full("a");
        assert_eq!(rollback_problem(&parts, results(), full).kind, Kind::Of(Reason::DiskFull));
    }
}
