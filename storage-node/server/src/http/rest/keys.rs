//! Single keys: read, write and delete.

use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use proto::v1::lifetime::Unchanged;
use proto::v1::{
    Condition, ContentKind, DeleteRequest, GetRequest, Item, Lifetime, Limit, ModifyRequest, PutRequest,
    Replace, condition, lifetime::Lasts, modify_request::Change,
};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::api_docs::{
    ConditionHeaders, ConsistencyParams, IdempotencyKeyHeader, KeepTtl, KeyInPath, KeyInQuery, PathsInQuery,
    ReadProblems, Ttl, WriteProblems,
};
use super::body::{self, Media};
use super::conditions::{Conditions, ReadResponse, Representation, entity_tag};
use super::patch;
use super::problem::{Kind, Problem};
use super::url::{self, Query};
use super::values::{self, Encoding, ItemView, StoredValue};
use super::{Api, ApiResult, idempotency, json, prefers_bytes};

/// The value to write to a key.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Value)]
pub(crate) struct ValueInput<'a> {
    /// The value, as any JSON. A string is stored as text. Other JSON is stored byte for byte.
    #[serde(borrow)]
    #[schema(value_type = serde_json::Value)]
    value: &'a RawValue,
    /// The encoding of a string: `base64` stores the decoded bytes, `json` the string with its
    /// quotes.
    #[schema(value_type = Option<Encoding>)]
    encoding: Option<Encoding>,
    /// The time to live in seconds, with a precision of one millisecond. Default: the time to live
    /// of the table, if it has one.
    #[schema(minimum = 0.001, maximum = 3_153_600_000.0_f64)]
    ttl: Option<f64>,
}

/// The result of a write.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Written {
    /// The key, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key in base64url, if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key64: Option<String>,
    /// The new version of the key.
    pub version: u64,
}

/// The result of a delete.
#[derive(Debug, Serialize, ToSchema)]
#[expect(clippy::struct_field_names, reason = "these are the names in the JSON")]
pub(crate) struct Deleted {
    /// The key, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key in base64url, if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key64: Option<String>,
    /// Always true.
    pub deleted: bool,
}

/// The routes, relative to a table.
pub(crate) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(get_by_path, put_by_path, patch::patch_by_path, delete_by_path))
        .routes(routes!(get_by_query, put_by_query, patch::patch_by_query, delete_by_query))
}

/// Read a key
///
/// A JSON value is returned as JSON, text as a string, and other bytes in base64. With
/// `Accept: application/octet-stream` the response body is the raw value.
#[utoipa::path(
    get, path = "/kv/{key}", tag = "keys", operation_id = "getKey",
    params(KeyInPath, PathsInQuery, ConsistencyParams, ConditionHeaders),
    responses(
        (status = 200, description = "The item", headers(("ETag" = String, description = "The version of the key")),
            content((ItemView = "application/json"), (Vec<u8> = "application/octet-stream"))),
        (status = 304, description = "The client already has this version"),
        ReadProblems,
    )
)]
async fn get_by_path(api: Api, request: Request) -> ApiResult {
    let (parts, _) = request.into_parts();
    let query = Query::with_list(&parts, &["stale", "path"], "path")?;
    let key = url::key_in(url::full_path(&parts))?;
    get(&api, &parts, key, &query).await
}

/// Read a key given as a query parameter
#[utoipa::path(
    get, path = "/kv", tag = "keys", operation_id = "getKeyByQuery",
    params(KeyInQuery, PathsInQuery, ConsistencyParams, ConditionHeaders),
    responses(
        (status = 200, description = "The item", headers(("ETag" = String, description = "The version of the key")),
            content((ItemView = "application/json"), (Vec<u8> = "application/octet-stream"))),
        (status = 304, description = "The client already has this version"),
        ReadProblems,
    )
)]
async fn get_by_query(api: Api, request: Request) -> ApiResult {
    let (parts, _) = request.into_parts();
    let query = Query::with_list(&parts, &["key", "key64", "stale", "path"], "path")?;
    get(&api, &parts, query.key()?, &query).await
}

/// Write a key
///
/// The write can be conditional: `If-None-Match: *` requires that the key does not exist,
/// `If-Match: *` that it exists, and `If-Match: "7"` that its version is 7.
#[utoipa::path(
    put, path = "/kv/{key}", tag = "keys", operation_id = "putKey",
    params(KeyInPath, Ttl, KeepTtl, ConditionHeaders, IdempotencyKeyHeader),
    request_body(content((ValueInput<'static> = "application/json"), (Vec<u8> = "application/octet-stream"))),
    responses(
        (status = 200, body = Written, description = "Written", headers(("ETag" = String, description = "The version of the key"))),
        (status = 201, body = Written, description = "Created, for a request with If-None-Match",
            headers(("ETag" = String, description = "The version of the key"))),
        WriteProblems,
    )
)]
async fn put_by_path(api: Api, request: Request) -> ApiResult {
    let (parts, body) = request.into_parts();
    let query = Query::parse(&parts, &["ttl", "keepTtl"])?;
    let key = url::key_in(url::full_path(&parts))?;
    put(&api, &parts, body, key, &query).await
}

/// Write a key that a path cannot name
#[utoipa::path(
    put, path = "/kv", tag = "keys", operation_id = "putKeyByQuery",
    params(KeyInQuery, Ttl, KeepTtl, ConditionHeaders, IdempotencyKeyHeader),
    request_body(content((ValueInput<'static> = "application/json"), (Vec<u8> = "application/octet-stream"))),
    responses(
        (status = 200, body = Written, description = "Written", headers(("ETag" = String, description = "The version of the key"))),
        (status = 201, body = Written, description = "Created, for a request with If-None-Match",
            headers(("ETag" = String, description = "The version of the key"))),
        WriteProblems,
    )
)]
async fn put_by_query(api: Api, request: Request) -> ApiResult {
    let (parts, body) = request.into_parts();
    let query = Query::parse(&parts, &["key", "key64", "ttl", "keepTtl"])?;
    put(&api, &parts, body, query.key()?, &query).await
}

/// Delete a key
#[utoipa::path(
    delete, path = "/kv/{key}", tag = "keys", operation_id = "deleteKey",
    params(KeyInPath, ConditionHeaders, IdempotencyKeyHeader),
    responses((status = 200, body = Deleted, description = "There was such a key, and it is gone"), WriteProblems)
)]
async fn delete_by_path(api: Api, request: Request) -> ApiResult {
    let (parts, _) = request.into_parts();
    Query::parse(&parts, &[])?;
    let key = url::key_in(url::full_path(&parts))?;
    delete(&api, &parts, key).await
}

/// Delete a key that a path cannot name
#[utoipa::path(
    delete, path = "/kv", tag = "keys", operation_id = "deleteKeyByQuery",
    params(KeyInQuery, ConditionHeaders, IdempotencyKeyHeader),
    responses((status = 200, body = Deleted, description = "There was such a key, and it is gone"), WriteProblems)
)]
async fn delete_by_query(api: Api, request: Request) -> ApiResult {
    let (parts, _) = request.into_parts();
    let key = Query::parse(&parts, &["key", "key64"])?.key()?;
    delete(&api, &parts, key).await
}

async fn get(api: &Api, parts: &Parts, key: Bytes, query: &Query) -> ApiResult {
    let stale = query.flag("stale")?;
    let paths = query.texts("path")?;
    let by_path = !paths.is_empty();
    let conditions = Conditions::from_headers(&parts.headers)?;
    let table = url::table_in(url::full_path(parts))?;
    let got = api.run(GetRequest { table, key, stale, paths, ..GetRequest::default() }).await?;
    let version = got.item.as_ref().map_or(0, |item| item.version);
    let form = if prefers_bytes(&parts.headers) { Representation::Bytes } else { Representation::Json };
    let shown = conditions.check_read(version, form)?;
    let item = got.item.ok_or_else(Problem::no_such_key)?;
    let mut response = match shown {
        ReadResponse::NotModified => StatusCode::NOT_MODIFIED.into_response(),
        ReadResponse::Full if form == Representation::Bytes => bytes_response(item),
        ReadResponse::Full => json(StatusCode::OK, &values::partial_item_view(&item, true, by_path))?,
    };
    let headers = response.headers_mut();
    headers.insert(header::ETAG, entity_tag(version, form));
    headers.insert(header::VARY, HeaderValue::from_static("accept"));
    // The value may change at any time, so caches must revalidate with the entity tag.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    Ok(response)
}

fn bytes_response(item: Item) -> Response {
    let media = HeaderValue::from_static("application/octet-stream");
    ([(header::CONTENT_TYPE, media)], item.value).into_response()
}

async fn put(api: &Api, parts: &Parts, body: Body, key: Bytes, query: &Query) -> ApiResult {
    let condition = Conditions::from_headers(&parts.headers)?.for_write()?;
    let media = Media::from_headers(&parts.headers)?;
    let table = url::table_in(url::full_path(parts))?;
    body::check_write(api, &table, &key, parts)?;
    let most = api.config().max_value_bytes;
    let body = match media {
        // The body is the value, so a body over the limit is reported as a value over the limit.
        Media::Bytes => {
            body::read_for(api, &table, parts, body, most).await.map_err(|problem| match problem.kind {
                Kind::BodyTooLarge => Problem::over_limit(Limit::ValueBytes, most as u64),
                _ => problem,
            })?
        }
        Media::Json => body::read_for(api, &table, parts, body, Api::max_json_bytes(most)).await?,
    };
    let query_ttl = query.parsed::<f64>("ttl", "a number of seconds")?;
    let (StoredValue { bytes: value, content }, ttl) = match media {
        Media::Bytes => (StoredValue { bytes: body.clone(), content: ContentKind::Bytes }, query_ttl),
        Media::Json => {
            let given: ValueInput<'_> = values::read_json(&body)?;
            if given.ttl.is_some() && query_ttl.is_some() {
                return Err(Problem::invalid("give the ttl either in the body or in the query, not in both"));
            }
            (values::store(given.value, given.encoding)?, given.ttl.or(query_ttl))
        }
    };
    let keeps_ttl = query.flag("keepTtl")?;
    if keeps_ttl && ttl.is_some() {
        return Err(Problem::invalid("keepTtl and ttl exclude each other: give only one of them"));
    }
    let ttl_ms = ttl.map(values::ttl_ms).transpose()?.unwrap_or(0);
    let request_id = idempotency::request_id(parts)?;
    let must_be_new = is_absent(condition.as_ref());
    let (shown_key, key64) = views::key_members(&key);
    let content = content.into();
    let version = if keeps_ttl {
        let lifetime = Some(Lifetime { lasts: Some(Lasts::Unchanged(Unchanged {})) });
        let change = Some(Change::Replace(Replace { value, content, lifetime }));
        api.run(ModifyRequest { table, key, change, condition, request_id, ..ModifyRequest::default() })
            .await?
            .version
    } else {
        let put =
            PutRequest { table, key, value, condition, ttl_ms, content, request_id, ..PutRequest::default() };
        api.run(put).await?.version
    };
    let status = if must_be_new { StatusCode::CREATED } else { StatusCode::OK };
    let mut response = json(status, &Written { key: shown_key, key64, version })?;
    response.headers_mut().insert(header::ETAG, entity_tag(version, Representation::Json));
    Ok(response)
}

async fn delete(api: &Api, parts: &Parts, key: Bytes) -> ApiResult {
    let condition = Conditions::from_headers(&parts.headers)?.for_write()?;
    if is_absent(condition.as_ref()) {
        return Err(Problem::invalid(
            "a delete cannot require that the key does not exist: leave out If-None-Match",
        ));
    }
    let table = url::table_in(url::full_path(parts))?;
    let request_id = idempotency::request_id(parts)?;
    let (shown_key, key64) = views::key_members(&key);
    if !api.run(DeleteRequest { table, key, condition, request_id, sequence: None }).await?.deleted {
        return Err(Problem::no_such_key());
    }
    json(StatusCode::OK, &Deleted { key: shown_key, key64, deleted: true })
}

fn is_absent(condition: Option<&Condition>) -> bool {
    condition.is_some_and(|condition| matches!(condition.is, Some(condition::Is::Exists(false))))
}
