//! Indexes of a table: list, create, drop and query them.

use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use base64::Engine as _;
use proto::v1::query_request::Missing;
use proto::v1::query_request::Which;
use proto::v1::{
    AlterTableRequest, DescribeTableRequest, DescribeTableResponse, IndexRange, IndexSettings, IndexType,
    IndexValues, QueryPlan, QueryRequest, Reason,
};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use views::{IndexDefinition, IndexView, ValueType};

use super::api_docs::{ConsistencyParams, IndexChangeProblems, QueryProblems, Snapshot};
use super::body::{self, Media};
use super::problem::Problem;
use super::tables::{MAX_ADMIN_BODY_BYTES, TableInPath};
use super::url::{self, BASE64_URL, Query};
use super::values::{self, ItemView};
use super::{Api, ApiResult, json};

/// A new index.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NewIndex)]
pub(crate) struct IndexInput {
    /// The JSON path of the indexed values, such as `$.address.city` or `$.tags[*]`.
    #[schema(min_length = 1, max_length = 1024)]
    path: String,
    /// The type of the values. Values of other types are not indexed.
    r#type: ValueType,
    /// Whether values must be unique among the keys with the same `{tag}`.
    #[serde(default)]
    unique: bool,
    /// Whether items without a value are left out of the index.
    #[serde(default)]
    sparse: bool,
}

/// A new index that is created with its table.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NamedIndex)]
pub(crate) struct NamedIndexInput {
    /// The name of the index.
    #[schema(min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9_][A-Za-z0-9_-]*$")]
    name: String,
    /// The JSON path of the indexed values, such as `$.address.city` or `$.tags[*]`.
    #[schema(min_length = 1, max_length = 1024)]
    path: String,
    /// The type of the values. Values of other types are not indexed.
    r#type: ValueType,
    /// Whether values must be unique among the keys with the same `{tag}`.
    #[serde(default)]
    unique: bool,
    /// Whether items without a value are left out of the index.
    #[serde(default)]
    sparse: bool,
}

/// All indexes of a table.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Indexes {
    /// The indexes, in the order of their creation.
    pub indexes: Vec<IndexView>,
}

/// The index in the path.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Path)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct IndexInPath {
    /// The name of the index.
    #[param(min_length = 1, max_length = 64)]
    pub index: String,
}

/// The parameters of an index query. At most one of `equals`, `in`, `prefix`, `missing` and the
/// range `from`–`to` is allowed. Without any of them, the query returns the whole index.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query, rename_all = "camelCase")]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct QueryParams {
    /// Return items with this value, in the format of the index's type.
    pub equals: Option<String>,
    /// Return items with one of these values, separated by commas.
    pub r#in: Option<String>,
    /// Return items whose value starts with this prefix. Only for indexes of strings.
    pub prefix: Option<String>,
    /// Return items without a value.
    pub missing: Option<bool>,
    /// The start of a range of values, inclusive.
    pub from: Option<String>,
    /// The end of a range of values, exclusive.
    pub to: Option<String>,
    /// Return items in descending order of their values.
    pub reverse: Option<bool>,
    /// The maximum number of items in this page. The limits of the node may end the page earlier.
    #[param(minimum = 1)]
    pub limit: Option<u64>,
    /// The cursor of the previous page. The other parameters must be the same as before.
    pub cursor: Option<String>,
    /// Return keys without values and versions, so that only the index is read.
    pub keys_only: Option<bool>,
    /// Return only the number of items.
    pub count: Option<bool>,
    /// Add the query plan to the response.
    pub explain: Option<bool>,
}

/// A page of query results.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = QueryPage)]
pub(crate) struct QueryPage {
    /// The items, sorted by value and then by key.
    pub items: Vec<ItemView>,
    /// The number of items in this page or, with `count=true`, of all matching items.
    pub count: u64,
    /// The cursor for the next page; null on the last page.
    pub cursor: Option<String>,
    /// The query plan, with `explain=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<QueryPlanView>,
}

/// The execution plan of a query page.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = QueryPlan)]
pub(crate) struct QueryPlanView {
    /// The index that was used.
    pub index: IndexDefinition,
    /// The ranges of values that were scanned, in their order.
    pub values: Vec<String>,
    /// The number of partitions that were queried.
    pub partitions: u32,
    /// The number of requests to these partitions.
    pub requests: u32,
    /// The number of index entries that were scanned.
    pub entries: u64,
    /// The number of items that were read.
    pub items: u64,
    /// The number of items that were returned.
    pub returned: u64,
}

impl NamedIndexInput {
    /// Converts to the settings of the `Admin` service.
    pub(crate) fn settings(self) -> IndexSettings {
        let Self { name, path, r#type, unique, sparse } = self;
        let kind = IndexType::from(r#type);
        IndexSettings { id: 0, name, path, r#type: kind.into(), unique, sparse }
    }
}

impl From<QueryPlan> for QueryPlanView {
    fn from(plan: QueryPlan) -> Self {
        Self {
            index: plan.index.unwrap_or_default().into(),
            values: plan.values,
            partitions: plan.partitions,
            requests: plan.requests,
            entries: plan.entries,
            items: plan.items,
            returned: plan.returned,
        }
    }
}

pub(crate) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(list))
        .routes(routes!(describe, declare, drop_index))
        .routes(routes!(find))
}

/// List the indexes of a table
#[utoipa::path(
    get, path = "/tables/{table}/indexes", tag = "tables", operation_id = "listIndexes",
    params(TableInPath),
    responses((status = 200, body = Indexes, description = "All indexes of the table"), QueryProblems)
)]
async fn list(api: Api, request: Request) -> ApiResult {
    let (parts, _) = request.into_parts();
    Query::parse(&parts, &[])?;
    let indexes = list_indexes(&api, url::table_in(url::full_path(&parts))?).await?;
    json(StatusCode::OK, &Indexes { indexes })
}

/// Describe an index
#[utoipa::path(
    get, path = "/tables/{table}/indexes/{index}", tag = "tables", operation_id = "describeIndex",
    params(TableInPath, IndexInPath),
    responses((status = 200, body = IndexView, description = "The index and the progress of its build"), QueryProblems)
)]
async fn describe(api: Api, request: Request) -> ApiResult {
    let (parts, _) = request.into_parts();
    Query::parse(&parts, &[])?;
    let path = url::full_path(&parts);
    let table = url::table_in(path)?;
    let index = index_in(path)?;
    json(StatusCode::OK, &find_index(&api, table, &index).await?)
}

/// Create an index
///
/// If the same index exists already, nothing changes. To change an index, drop it first. Existing
/// items are indexed in the background while the table stays in use; until then queries are
/// rejected.
#[utoipa::path(
    put, path = "/tables/{table}/indexes/{index}", tag = "tables", operation_id = "declareIndex",
    params(TableInPath, IndexInPath),
    request_body(content = IndexInput, content_type = "application/json"),
    responses((status = 200, body = IndexView, description = "The index and the progress of its build"), IndexChangeProblems)
)]
async fn declare(api: Api, request: Request) -> ApiResult {
    let (parts, body) = request.into_parts();
    Query::parse(&parts, &[])?;
    let path = url::full_path(&parts);
    let table = url::table_in(path)?;
    let name = index_in(path)?;
    Media::require_json(&parts.headers)?;
    let body = body::read(&parts, body, MAX_ADMIN_BODY_BYTES).await?;
    let IndexInput { path, r#type, unique, sparse } = values::read_json(&body)?;
    let settings = NamedIndexInput { name: name.clone(), path, r#type, unique, sparse }.settings();
    let alter = AlterTableRequest {
        name: table.clone(),
        add_indexes: vec![settings],
        ..AlterTableRequest::default()
    };
    api.admin(alter).await?;
    json(StatusCode::OK, &find_index(&api, table, &name).await.map_err(Problem::after_change)?)
}

/// Drop an index
#[utoipa::path(
    delete, path = "/tables/{table}/indexes/{index}", tag = "tables", operation_id = "dropIndex",
    params(TableInPath, IndexInPath),
    responses((status = 204, description = "The index is dropped"), IndexChangeProblems)
)]
async fn drop_index(api: Api, request: Request) -> ApiResult {
    let (parts, _) = request.into_parts();
    Query::parse(&parts, &[])?;
    let path = url::full_path(&parts);
    let table = url::table_in(path)?;
    let name = index_in(path)?;
    find_index(&api, table.clone(), &name).await?;
    let alter = AlterTableRequest { name: table, drop_indexes: vec![name], ..AlterTableRequest::default() };
    api.admin(alter).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Query items by an index
///
/// Values have the format of the index's type: a plain string, a JSON number, `true` or `false`, or
/// a timestamp as in RFC 3339.
#[utoipa::path(
    get, path = "/tables/{table}/indexes/{index}/items", tag = "keys", operation_id = "query",
    params(TableInPath, IndexInPath, QueryParams, ConsistencyParams, Snapshot),
    responses((status = 200, body = QueryPage, description = "A page of items"), QueryProblems)
)]
async fn find(api: Api, request: Request) -> ApiResult {
    let (parts, _) = request.into_parts();
    let path = url::full_path(&parts);
    let asked = parse_query(&Query::parse(&parts, &PARAMETERS)?, url::table_in(path)?, index_in(path)?)?;
    let page = api.query(&asked).await?;
    let items: Vec<_> = page.items.iter().map(|item| values::item_view(item, !asked.keys_only)).collect();
    let cursor = (!page.cursor.is_empty()).then(|| BASE64_URL.encode(&page.cursor));
    let found = QueryPage { items, count: page.count, cursor, plan: page.plan.map(Into::into) };
    json(StatusCode::OK, &found)
}

const PARAMETERS: [&str; 14] = [
    "equals", "in", "prefix", "missing", "from", "to", "reverse", "limit", "cursor", "keysOnly", "count",
    "explain", "stale", "snapshot",
];

fn parse_query(query: &Query, table: String, index: String) -> Result<QueryRequest, Problem> {
    let limit = query.limit("items", "the largest page")?;
    let from = query.text("from")?;
    let to = query.text("to")?;
    let range = (from.is_some() || to.is_some()).then_some(Which::Range(IndexRange { start: from, end: to }));
    let values = |text: String| IndexValues { values: text.split(',').map(str::to_owned).collect() };
    let conditions = [
        query.text("equals")?.map(Which::Equals),
        query.text("in")?.map(values).map(Which::AnyOf),
        query.text("prefix")?.map(Which::Prefix),
        query.flag("missing")?.then_some(Which::Missing(Missing {})),
        range,
    ];
    let mut conditions = conditions.into_iter().flatten();
    let which = conditions.next();
    if conditions.next().is_some() {
        return Err(Problem::invalid(
            "a query can have only one of equals, in, prefix, missing, and a range with from and to",
        ));
    }
    Ok(QueryRequest {
        table,
        index,
        which,
        reverse: query.flag("reverse")?,
        limit: limit.unwrap_or(0),
        keys_only: query.flag("keysOnly")?,
        count: query.flag("count")?,
        cursor: query.base64("cursor")?.unwrap_or_default(),
        stale: query.flag("stale")?,
        explain: query.flag("explain")?,
        snapshot_ms: values::snapshot_ms(query)?,
    })
}

/// Parses the name of the index in the path.
fn index_in(path: &str) -> Result<String, Problem> {
    // The path is `/api/v1/tables/TABLE/indexes/INDEX`. The table may have any name, even
    // `indexes`.
    url::segment_text(path.split('/').nth(6).unwrap_or_default(), "index")
}

async fn list_indexes(api: &Api, name: String) -> Result<Vec<IndexView>, Problem> {
    let described: DescribeTableResponse =
        api.admin(DescribeTableRequest { name, ..DescribeTableRequest::default() }).await?;
    Ok(described.indexes.into_iter().map(IndexView::from).collect())
}

async fn find_index(api: &Api, table: String, index: &str) -> Result<IndexView, Problem> {
    let found = list_indexes(api, table).await?.into_iter().find(|known| known.index.name == index);
    found.ok_or_else(|| Problem::new(Reason::UnknownIndex, format!("the table has no index {index:?}")))
}

#[cfg(test)]
mod tests {
    use axum::http::Request;

    use super::*;

    fn asked(query: &str) -> Result<QueryRequest, Problem> {
        let request = Request::get(format!("/api/v1/tables/t/indexes/i/items?{query}")).body(()).unwrap();
        let query = Query::parse(&request.into_parts().0, &PARAMETERS)?;
        parse_query(&query, "t".to_owned(), "i".to_owned())
    }

    #[test]
    fn a_query_is_read_from_its_parameters() {
        let query = asked("in=Bern,Gen%C3%A8ve&reverse=true&limit=5").unwrap();
        let values = IndexValues { values: vec!["Bern".to_owned(), "Genève".to_owned()] };
        assert_eq!((query.which, query.reverse, query.limit), (Some(Which::AnyOf(values)), true, 5));
        let range = IndexRange { start: Some("1".to_owned()), end: None };
        assert_eq!(asked("from=1").unwrap().which, Some(Which::Range(range)));
        assert_eq!(asked("equals=").unwrap().which, Some(Which::Equals(String::new())));
        assert_eq!(asked("").unwrap().which, None);
        for bad in ["equals=1&from=2", "limit=0", "keys_only=true", "cursor=%2B"] {
            assert!(asked(bad).is_err(), "{bad}");
        }
        assert_eq!(index_in("/api/v1/tables/t/indexes/by%2Dcity/items").unwrap(), "by-city");
    }
}
