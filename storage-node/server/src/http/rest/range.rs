//! Range scans: items in key order, in pages.

use axum::extract::Request;
use axum::http::StatusCode;
use base64::Engine as _;
use proto::v1::ScanRequest;
use serde::Serialize;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::api_docs::{ConsistencyParams, PathsInQuery, RangeProblems, Snapshot};
use super::url::{self, BASE64_URL, Query};
use super::values::{self, ItemView};
use super::{Api, ApiResult, json};

/// The parameters of a scan.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query, rename_all = "camelCase")]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct RangeParams {
    /// The start of the range, inclusive and percent-encoded. Default: the first key.
    pub start_key: Option<String>,
    /// The end of the range, exclusive. Default: after the last key.
    pub end_key: Option<String>,
    /// Return only keys with this prefix.
    pub prefix: Option<String>,
    /// The maximum number of items in this page. The limits of the node may end the page earlier.
    #[param(minimum = 1)]
    pub limit: Option<u64>,
    /// The cursor of the previous page. The other parameters must be the same as before.
    pub cursor: Option<String>,
    /// Return keys in descending order.
    pub reverse: Option<bool>,
    /// Return keys without values.
    pub keys_only: Option<bool>,
    /// Return only items with a JSON value that matches this filter, such as
    /// `$.age >= 18 and exists($.email)`. A page may then have few items or none, even if more
    /// pages follow.
    #[param(min_length = 1, max_length = 4096)]
    pub filter: Option<String>,
}

/// A page of items.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Page {
    /// The items, sorted by the bytes of their keys.
    pub items: Vec<ItemView>,
    /// The number of items in this page.
    pub count: usize,
    /// The cursor for the next page; null on the last page.
    pub cursor: Option<String>,
}

/// The routes, relative to a table.
pub(crate) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(range))
}

/// Scan keys in order
#[utoipa::path(
    get, path = "/kv/range", tag = "keys", operation_id = "range",
    params(RangeParams, PathsInQuery, ConsistencyParams, Snapshot),
    responses((status = 200, body = Page, description = "A page of items"), RangeProblems)
)]
async fn range(api: Api, request: Request) -> ApiResult {
    let (parts, _) = request.into_parts();
    let expected = [
        "startKey", "endKey", "prefix", "limit", "cursor", "reverse", "keysOnly", "stale", "snapshot",
        "filter", "path",
    ];
    let query = Query::with_list(&parts, &expected, "path")?;
    let limit = query.limit("items", "the largest page")?;
    let keys_only = query.flag("keysOnly")?;
    let scan = ScanRequest {
        table: url::table_in(url::full_path(&parts))?,
        start: query.bytes("startKey").unwrap_or_default(),
        end: query.bytes("endKey").unwrap_or_default(),
        prefix: query.bytes("prefix").unwrap_or_default(),
        limit: limit.unwrap_or(0),
        reverse: query.flag("reverse")?,
        keys_only,
        cursor: query.base64("cursor")?.unwrap_or_default(),
        stale: query.flag("stale")?,
        filter: query.text("filter")?.unwrap_or_default(),
        paths: query.texts("path")?,
        snapshot_ms: values::snapshot_ms(&query)?,
    };
    let page = api.scan(&scan).await?;
    let by_path = !scan.paths.is_empty();
    let items: Vec<_> =
        page.items.iter().map(|item| values::partial_item_view(item, !keys_only, by_path)).collect();
    let cursor = (!page.cursor.is_empty()).then(|| BASE64_URL.encode(&page.cursor));
    json(StatusCode::OK, &Page { count: items.len(), items, cursor })
}
