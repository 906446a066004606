//! Patches of JSON values.

use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use bytes::Bytes;
use proto::v1::{ModifyRequest, modify_request::Change};

use super::api_docs::{ConditionHeaders, IdempotencyKeyHeader, KeyInPath, KeyInQuery, PatchProblems};
use super::body;
use super::conditions::{Conditions, Representation, entity_tag};
use super::keys::Written;
use super::problem::{Kind, Problem};
use super::url::{self, Query};
use super::{Api, ApiResult, idempotency, json};

const MERGE_PATCH: &str = "application/merge-patch+json";
const JSON_PATCH: &str = "application/json-patch+json";

/// Patch a JSON value
///
/// The patch is a merge patch (RFC 7396), for which a missing key counts as an empty object, or a
/// JSON patch (RFC 6902). The partition applies it atomically, so concurrent writes are not lost.
/// Parts of the value that the patch does not change keep their bytes.
#[utoipa::path(
    patch, path = "/kv/{key}", tag = "keys", operation_id = "patchKey",
    params(KeyInPath, ConditionHeaders, IdempotencyKeyHeader),
    request_body(content((serde_json::Value = "application/merge-patch+json"), (Vec<serde_json::Value> = "application/json-patch+json"))),
    responses(
        (status = 200, body = Written, description = "Patched", headers(("ETag" = String, description = "The key's version"))),
        PatchProblems,
    )
)]
pub(crate) async fn patch_by_path(api: Api, request: Request) -> ApiResult {
    let (parts, body) = request.into_parts();
    Query::parse(&parts, &[])?;
    let key = url::key_in(url::full_path(&parts))?;
    patch(&api, &parts, body, key).await
}

/// Patch a JSON value whose key is a query parameter
#[utoipa::path(
    patch, path = "/kv", tag = "keys", operation_id = "patchKeyByQuery",
    params(KeyInQuery, ConditionHeaders, IdempotencyKeyHeader),
    request_body(content((serde_json::Value = "application/merge-patch+json"), (Vec<serde_json::Value> = "application/json-patch+json"))),
    responses(
        (status = 200, body = Written, description = "Patched", headers(("ETag" = String, description = "The key's version"))),
        PatchProblems,
    )
)]
pub(crate) async fn patch_by_query(api: Api, request: Request) -> ApiResult {
    let (parts, body) = request.into_parts();
    let key = Query::parse(&parts, &["key", "key64"])?.key()?;
    patch(&api, &parts, body, key).await
}

async fn patch(api: &Api, parts: &Parts, body: Body, key: Bytes) -> ApiResult {
    let condition = Conditions::from_headers(&parts.headers)?.for_write()?;
    let as_change = patch_type(&parts.headers)?;
    let table = url::table_in(url::full_path(parts))?;
    body::check_write(api, &table, &key, parts)?;
    let body = body::read_for(api, &table, parts, body, api.config().max_value_bytes).await?;
    let request_id = idempotency::request_id(parts)?;
    let (shown_key, key64) = views::key_members(&key);
    let change = Some(as_change(body));
    let modify = ModifyRequest { table, key, change, request_id, condition, ..ModifyRequest::default() };
    let done = api.run(modify).await?;
    let mut response = json(StatusCode::OK, &Written { key: shown_key, key64, version: done.version })?;
    response.headers_mut().insert(header::ETAG, entity_tag(done.version, Representation::Json));
    Ok(response)
}

/// Reads the type of the patch from `Content-Type`. It is required, because the same JSON can be a
/// valid patch of either type.
fn patch_type(headers: &HeaderMap) -> Result<fn(Bytes) -> Change, Problem> {
    let given = headers.get(header::CONTENT_TYPE).and_then(|given| given.to_str().ok()).unwrap_or_default();
    let essence = given.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    match essence.as_str() {
        MERGE_PATCH => Ok(Change::MergePatch),
        JSON_PATCH => Ok(Change::JsonPatch),
        other => {
            let detail = format!(
                "the media type {other:?} is not supported for a patch: send {MERGE_PATCH} or {JSON_PATCH}"
            );
            Err(Problem::new(Kind::UnsupportedMediaType, detail))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_of_the_patch_is_required() {
        let change = |given: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::CONTENT_TYPE, given.parse().unwrap());
            patch_type(&headers).map(|change| change(Bytes::new())).map_err(|problem| problem.kind)
        };
        assert_eq!(change("application/merge-patch+json"), Ok(Change::MergePatch(Bytes::new())));
        assert_eq!(change("Application/JSON-Patch+json; charset=utf-8"), Ok(Change::JsonPatch(Bytes::new())));
        for other in ["application/json", "text/plain", "application/x-www-form-urlencoded"] {
            assert_eq!(change(other), Err(Kind::UnsupportedMediaType), "{other}");
        }
        assert!(patch_type(&HeaderMap::new()).is_err());
    }
}
