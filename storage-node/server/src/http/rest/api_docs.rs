//! Shared parts of the OpenAPI document: common parameters, and the problems that each group of
//! operations can return.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use axum::Router;
use axum::extract::Path;
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use proto::v1::Reason;
use serde::Serialize;
use utoipa::openapi::{ContentBuilder, HeaderBuilder, ObjectBuilder, Ref, RefOr, ResponseBuilder, Type};
use utoipa::{IntoParams, IntoResponses, ToSchema};

use super::problem::{Kind, MEDIA_TYPE, Problem};

/// An error (RFC 9457). Some types have further members.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Problem)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ProblemView {
    /// The type of the problem, as a stable identifier for programs.
    #[schema(format = "uri-reference")]
    pub r#type: String,
    /// A summary of the type, the same for each occurrence.
    pub title: String,
    /// The HTTP status of the response.
    pub status: u16,
    /// What failed this time, and what to do about it.
    pub detail: String,
    /// For `condition-not-met`: the current version of the key; null if the key does not exist.
    pub current_version: Option<u64>,
    /// For an atomic batch: the result of each operation.
    #[schema(no_recursion)]
    pub results: Option<Vec<super::batch::BatchResult>>,
    /// For `command-failed`: the first word of the error, such as `WRONGTYPE`.
    pub code: Option<String>,
    /// For `over-limit`: the name of the limit, such as `KEY_BYTES`. For `already-exists`: the object.
    pub what: Option<String>,
    /// For an exceeded limit: the limit.
    pub limit: Option<u64>,
    /// For an exceeded limit: the value in the request.
    pub actual: Option<u64>,
    /// The delay before a retry in milliseconds, if a retry can succeed.
    pub retry_after_milliseconds: Option<u64>,
}

/// The key in the path.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Path)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct KeyInPath {
    /// The key, percent-encoded: `%2F` is a slash, `%FF` the byte 255.
    #[param(min_length = 1)]
    pub key: String,
}

/// The key in the query.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct KeyInQuery {
    /// The key, percent-encoded. Either `key` or `key64` is required.
    #[param(min_length = 1)]
    pub key: Option<String>,
    /// The key in base64url.
    #[param(min_length = 2, pattern = "^[A-Za-z0-9_-]+={0,2}$")]
    pub key64: Option<String>,
}

/// The selection of parts of a value.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct PathsInQuery {
    /// Return only the part of a JSON value at this path, such as `$.address.city` (RFC 9535,
    /// without descendant segments, filters, slices and unions). The parameter may be repeated: the
    /// value is then an object with a member for each path that exists in it.
    #[param(max_items = 64)]
    pub path: Option<Vec<String>>,
}

/// The consistency of a read.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct ConsistencyParams {
    /// Allow a stale read: any replica may respond, possibly with an older value.
    pub stale: Option<bool>,
}

/// Reading all pages from one snapshot.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct Snapshot {
    /// Read all pages from one snapshot of each partition. The value is the lifetime of the
    /// snapshot in seconds, counted from the first page.
    #[param(minimum = 0.001, maximum = 300)]
    pub snapshot: Option<f64>,
}

/// The default time to live of the keys in a request.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct Ttl {
    /// The time to live in seconds, with a precision of one millisecond, for keys without a `ttl`
    /// in the body.
    #[param(minimum = 0.001, maximum = 3_153_600_000.0_f64)]
    pub ttl: Option<f64>,
}

/// A write that keeps the expiry of its key.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query, rename_all = "camelCase")]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct KeepTtl {
    /// Keep the current expiry of the key. A new key does not expire.
    pub keep_ttl: Option<bool>,
}

/// The atomicity of a batch.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct Atomic {
    /// Apply either all operations or none. All keys must be in the same slot, unless the table
    /// allows any keys.
    pub atomic: Option<bool>,
}

/// The headers of conditional requests.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct ConditionHeaders {
    /// `*`: the key must exist. `"7"`: its version must be 7.
    #[param(rename = "If-Match", example = "\"7\"")]
    pub if_match: Option<String>,
    /// `*` on a write: the key must not exist. `"7"` on a read: return 304 if the version is 7.
    #[param(rename = "If-None-Match", example = "*")]
    pub if_none_match: Option<String>,
}

/// The header of requests that may be retried.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct IdempotencyKeyHeader {
    /// Makes the request safe to retry for ten minutes: a repeated request with the same key is
    /// executed only once, and gets the same response.
    #[param(rename = "Idempotency-Key", min_length = 1, max_length = 255, pattern = "^[!-~]+$")]
    pub idempotency_key: Option<String>,
}

const TRANSIENT_PROBLEM: &str =
    "A transient problem, with `Retry-After`: nothing was done. `/problems` lists the types.";
/// The problems that every request can have, besides the transient ones.
const COMMON_PROBLEMS: &[Kind] = &[
    Kind::Of(Reason::InvalidRequest),
    Kind::Of(Reason::Unauthenticated),
    Kind::Of(Reason::PermissionDenied),
    Kind::Of(Reason::UnknownTable),
    Kind::Of(Reason::NotFound),
    Kind::MethodNotAllowed,
    Kind::Of(Reason::OverLimit),
    Kind::Of(Reason::NotSupported),
    Kind::Of(Reason::DataDamaged),
    Kind::Of(Reason::ExecutionFailed),
    Kind::Of(Reason::Incomplete),
    Kind::Of(Reason::Internal),
];
/// The additional problems of requests with a body.
const BODY_PROBLEMS: &[Kind] = &[
    Kind::InvalidJson,
    Kind::JsonTooDeep,
    Kind::BodyTooSlow,
    Kind::BodyTooLarge,
    Kind::UnsupportedMediaType,
    Kind::OriginNotAllowed,
    Kind::Of(Reason::DiskFull),
    Kind::Of(Reason::StorageQuota),
];

macro_rules! problems {
    ($(#[$comment:meta])* $name:ident, $($kinds:expr),+) => {
        $(#[$comment])*
        pub struct $name;

        impl IntoResponses for $name {
            fn responses() -> BTreeMap<String, RefOr<utoipa::openapi::Response>> {
                responses_for(&[$($kinds),+])
            }
        }
    };
}

problems!(
    /// Problems of reading a key.
    ReadProblems,
    COMMON_PROBLEMS,
    &[Kind::Of(Reason::NoSuchKey), Kind::Of(Reason::ConditionNotMet), Kind::Of(Reason::NotJson)]
);
problems!(
    /// Problems of a scan.
    RangeProblems,
    COMMON_PROBLEMS,
    &[Kind::Of(Reason::BadCursor), Kind::Of(Reason::SnapshotExpired)]
);
problems!(
    /// Problems of reading indexes, and of queries.
    QueryProblems,
    COMMON_PROBLEMS,
    &[
        Kind::Of(Reason::BadCursor),
        Kind::Of(Reason::SnapshotExpired),
        Kind::Of(Reason::UnknownIndex),
        Kind::Of(Reason::IndexNotReady)
    ]
);
problems!(
    /// Problems of creating or dropping an index.
    IndexChangeProblems,
    COMMON_PROBLEMS,
    BODY_PROBLEMS,
    &[Kind::Of(Reason::UnknownIndex), Kind::Of(Reason::FailedPrecondition), Kind::Of(Reason::OutcomeUnknown)]
);
problems!(
    WatchProblems,
    COMMON_PROBLEMS,
    &[
        Kind::Of(Reason::BadToken),
        Kind::Of(Reason::Compacted),
        Kind::Of(Reason::FailedPrecondition),
        Kind::OriginNotAllowed
    ]
);
problems!(
    /// Problems of writing a key.
    WriteProblems,
    COMMON_PROBLEMS,
    BODY_PROBLEMS,
    &[
        Kind::Of(Reason::NoSuchKey),
        Kind::Of(Reason::ConditionNotMet),
        Kind::Of(Reason::ViolatesConstraint),
        Kind::Of(Reason::SequenceReused),
        Kind::Of(Reason::UniqueViolation),
        Kind::Of(Reason::OutcomeUnknown)
    ]
);
problems!(
    /// Problems of patching a key.
    PatchProblems,
    COMMON_PROBLEMS,
    BODY_PROBLEMS,
    &[
        Kind::Of(Reason::NoSuchKey),
        Kind::Of(Reason::ConditionNotMet),
        Kind::Of(Reason::NotJson),
        Kind::Of(Reason::WrongType),
        Kind::Of(Reason::NoSuchPath),
        Kind::Of(Reason::PatchTestFailed),
        Kind::Of(Reason::PatchTooExpensive),
        Kind::Of(Reason::ResultTooLarge),
        Kind::Of(Reason::ResultTooDeep),
        Kind::Of(Reason::ViolatesConstraint),
        Kind::Of(Reason::SequenceReused),
        Kind::Of(Reason::UniqueViolation),
        Kind::Of(Reason::OutcomeUnknown)
    ]
);
problems!(
    BatchProblems,
    COMMON_PROBLEMS,
    BODY_PROBLEMS,
    &[
        Kind::Of(Reason::CrossSlot),
        Kind::Of(Reason::ConditionNotMet),
        Kind::Of(Reason::ViolatesConstraint),
        Kind::Of(Reason::SequenceReused),
        Kind::Of(Reason::UniqueViolation),
        Kind::Of(Reason::OutcomeUnknown)
    ]
);
problems!(
    CommandProblems,
    COMMON_PROBLEMS,
    BODY_PROBLEMS,
    &[
        Kind::Of(Reason::CrossSlot),
        Kind::CommandFailed,
        Kind::Of(Reason::SequenceReused),
        Kind::Of(Reason::OutcomeUnknown)
    ]
);
problems!(
    /// Problems of reading the state of tables or of the cluster.
    ClusterReadProblems,
    COMMON_PROBLEMS
);
problems!(
    /// Problems of logging in and out.
    SessionProblems,
    COMMON_PROBLEMS,
    &[Kind::OriginNotAllowed]
);
problems!(
    /// Problems of changing tables or the cluster.
    ClusterChangeProblems,
    COMMON_PROBLEMS,
    BODY_PROBLEMS,
    &[
        Kind::Of(Reason::AlreadyExists),
        Kind::Of(Reason::FailedPrecondition),
        Kind::Of(Reason::Conflict),
        Kind::Of(Reason::NoRoomForReplicas),
        Kind::Of(Reason::TableNotReady),
        Kind::Of(Reason::OutcomeUnknown)
    ]
);

/// Builds a response for each status, with a list of the problem types that have it.
fn responses_for(kinds: &[&[Kind]]) -> BTreeMap<String, RefOr<utoipa::openapi::Response>> {
    let mut by_status: BTreeMap<u16, Vec<Kind>> = BTreeMap::new();
    for kind in kinds.iter().copied().flatten() {
        by_status.entry(kind.status().as_u16()).or_default().push(*kind);
    }
    // Every request has the same transient problems, so they are not listed each time.
    let transient = Reason::ALL.iter().map(|reason| reason.row()).filter(|row| row.retry.is_transient());
    let transient_statuses: BTreeSet<u16> = transient.map(|row| row.http_status).collect();
    for status in &transient_statuses {
        by_status.entry(*status).or_default();
    }
    let response = |(status, kinds): (u16, Vec<Kind>)| {
        let may_be_transient = transient_statuses.contains(&status);
        let mut description = String::from(if may_be_transient { TRANSIENT_PROBLEM } else { "" });
        let content = ContentBuilder::new().schema(Some(Ref::from_schema_name("Problem")));
        for kind in kinds {
            let line = if description.is_empty() { "" } else { "\n" };
            let _ = write!(description, "{line}`{}`: {}", kind.type_uri(), kind.title());
        }
        let mut response =
            ResponseBuilder::new().description(description).content(MEDIA_TYPE, content.build());
        if may_be_transient {
            let seconds = ObjectBuilder::new().schema_type(Type::Integer).build();
            let header = HeaderBuilder::new().schema(Some(seconds)).description(Some("Seconds")).build();
            response = response.header("Retry-After", header);
        }
        (status.to_string(), RefOr::T(response.build()))
    };
    by_status.into_iter().map(response).collect()
}

/// The pages that explain the problem types, at their URIs.
pub(crate) fn routes() -> Router {
    Router::new().route("/problems", get(all_problems)).route("/problems/{name}", get(one_problem))
}

async fn all_problems() -> String {
    let mut text = String::new();
    for kind in Kind::all() {
        let _ = writeln!(text, "{}  {:<34} {}", kind.status().as_u16(), kind.type_uri(), kind.title());
    }
    text
}

async fn one_problem(Path(name): Path<String>) -> Response {
    match Kind::all().find(|kind| kind.name() == name) {
        Some(kind) => format!("{} ({}): {}.\n", kind.type_uri(), kind.status(), kind.title()).into_response(),
        None => Problem::new(Reason::NotFound, "there is no such problem type: /problems lists all types")
            .into_response(),
    }
}
