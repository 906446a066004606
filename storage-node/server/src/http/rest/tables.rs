//! Tables: list, create, describe, alter, drop.

use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::IntoResponse as _;
use proto::v1::{
    AlterTableRequest, CreateTableRequest, DescribeTableRequest, DropTableRequest, HistorySettings,
    KeyCounting, ListTablesRequest, TableOptions, Transactions,
};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use views::{StatsView, TableView, Tables, TransactionKeys};

use self::constraints::ConstraintInput;
use self::history::HistoryInput;
use super::api_docs::{ClusterChangeProblems, ClusterReadProblems};
use super::body::{self, Media};
use super::indexes::NamedIndexInput;
use super::problem::Problem;
use super::stats::{self, DescribeParams};
use super::url::{self, Query};
use super::{Api, ApiResult, json, values};

mod constraints;
mod history;

/// The maximum body size of administrative requests.
pub(crate) const MAX_ADMIN_BODY_BYTES: usize = 64 << 10;
/// The maximum body size of requests that may include a JSON Schema.
const MAX_TABLE_BODY_BYTES: usize = MAX_ADMIN_BODY_BYTES + 2 * json::schema::MAX_SCHEMA_BYTES;

/// A new table. Members that are left out get a default.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NewTable)]
pub(crate) struct TableInput {
    /// The name: letters, digits, `.`, `_` and `-`. It must not start with `.` or `-`.
    #[schema(min_length = 1, max_length = 128, pattern = "^[A-Za-z0-9_][A-Za-z0-9._-]*$")]
    name: String,
    /// The number of partitions at first, which is also the minimum. Partitions are split and merged by
    /// load and size. Default: 1.
    #[schema(minimum = 1, maximum = 1024)]
    partitions: Option<u32>,
    /// The maximum number of partitions. Default: the number of buckets.
    #[schema(minimum = 1, maximum = 1024)]
    #[serde(rename = "maxPartitions")]
    max_partitions: Option<u32>,
    /// The number of replicas of each partition: 1, 3, 5 or 7. Default: 3, or fewer if there are
    /// not enough nodes.
    #[schema(minimum = 1, maximum = 7)]
    replicas: Option<u32>,
    /// The number of buckets: a power of two up to 1024. Default: 64, or more if there are more
    /// partitions.
    #[schema(minimum = 1, maximum = 1024)]
    buckets: Option<u32>,
    /// The default time to live of items in seconds.
    #[schema(minimum = 0.001, maximum = 3_153_600_000.0_f64)]
    ttl: Option<f64>,
    /// How long the table keeps its history of changes, which watches need.
    history: Option<HistoryInput>,
    /// The value constraint. Default: any value is allowed.
    constraint: Option<ConstraintInput>,
    /// Each read extends the remaining time to live of an item that expires to at least this many
    /// seconds.
    #[schema(minimum = 0.001, maximum = 3_153_600_000.0_f64)]
    #[serde(rename = "touchOnRead")]
    touch_on_read: Option<f64>,
    /// The storage quota in bytes, at least 1 MiB. Above it, only reads and deletes work.
    #[schema(minimum = 1_048_576)]
    #[serde(rename = "maxBytes")]
    max_bytes: Option<u64>,
    /// The quota of operations per second, over all nodes. Deletes are exempt.
    #[schema(maximum = 4_294_967_295_u32)]
    #[serde(rename = "maxRate")]
    max_rate: Option<u32>,
    /// The keys that an atomic batch may use together. Default: `anyKeys` for `default` and for names that
    /// are numbers, unless `partitions` or `maxPartitions` is above 1. Otherwise `oneSlot`.
    transactions: Option<TransactionKeys>,
    /// The indexes.
    #[serde(default)]
    #[schema(max_items = 16)]
    indexes: Vec<NamedIndexInput>,
}

/// Changes to a table. Members that are left out or null stay as they are.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = TableChange)]
pub(crate) struct TableChangeInput {
    /// The default time to live of new items in seconds; 0 if they must not expire.
    #[schema(minimum = 0, maximum = 3_153_600_000.0_f64)]
    ttl: Option<f64>,
    /// The number of replicas of each partition.
    #[schema(minimum = 1, maximum = 7)]
    replicas: Option<u32>,
    /// The minimum number of partitions. If there are fewer, they are split in the background while the
    /// table stays in use.
    #[schema(minimum = 1, maximum = 1024)]
    partitions: Option<u32>,
    /// The maximum number of partitions; 0 for the number of buckets. If there are more, they are merged
    /// in the background.
    #[schema(minimum = 0, maximum = 1024)]
    #[serde(rename = "maxPartitions")]
    max_partitions: Option<u32>,
    /// How long the table keeps its history of changes, which watches need.
    history: Option<HistoryInput>,
    /// The value constraint for new writes. Existing values are not checked.
    constraint: Option<ConstraintInput>,
    /// Each read extends the remaining time to live of an item that expires to at least this many
    /// seconds; 0 if reads must not change it.
    #[schema(minimum = 0, maximum = 3_153_600_000.0_f64)]
    #[serde(rename = "touchOnRead")]
    touch_on_read: Option<f64>,
    /// The storage quota in bytes, at least 1 MiB; 0 for none. Above it, only reads and deletes work.
    #[schema(minimum = 0)]
    #[serde(rename = "maxBytes")]
    max_bytes: Option<u64>,
    /// The quota of operations per second, over all nodes; 0 for none. Deletes are exempt.
    #[schema(maximum = 4_294_967_295_u32)]
    #[serde(rename = "maxRate")]
    max_rate: Option<u32>,
    /// The keys that an atomic batch may use together. `anyKeys` needs a table with one partition.
    transactions: Option<TransactionKeys>,
}

/// The table in the path.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Path)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct TableInPath {
    /// The name of the table.
    #[param(min_length = 1, max_length = 128)]
    pub table: String,
}

pub(crate) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(list, create)).routes(routes!(describe, alter, drop_table))
}

/// List all tables
#[utoipa::path(
    get, path = "/tables", tag = "tables", operation_id = "listTables",
    responses((status = 200, body = Tables, description = "All tables"), ClusterReadProblems)
)]
async fn list(api: Api, request: Request) -> ApiResult {
    Query::parse(&request.into_parts().0, &[])?;
    let listed = api.admin(ListTablesRequest {}).await?;
    json(StatusCode::OK, &Tables { tables: listed.tables.into_iter().map(TableView::from).collect() })
}

/// Create a table
///
/// Responds when all partitions have a leader. If the same table exists already, nothing changes.
#[utoipa::path(
    post, path = "/tables", tag = "tables", operation_id = "createTable",
    request_body(content = TableInput, content_type = "application/json"),
    responses(
        (status = 201, body = TableView, description = "The table exists",
            headers(("Location" = String, description = "The path of the table"))),
        ClusterChangeProblems,
    )
)]
async fn create(api: Api, request: Request) -> ApiResult {
    let (parts, body) = request.into_parts();
    Query::parse(&parts, &[])?;
    Media::require_json(&parts.headers)?;
    let body = body::read(&parts, body, MAX_TABLE_BODY_BYTES).await?;
    let given: TableInput = values::read_json(&body)?;
    if given.name.is_empty() {
        return Err(Problem::invalid("a table needs a name"));
    }
    if [given.partitions, given.max_partitions, given.replicas, given.buckets].contains(&Some(0)) {
        return Err(Problem::invalid("partitions, maxPartitions, replicas and buckets must be at least 1"));
    }
    let request = CreateTableRequest {
        name: given.name,
        partitions: given.partitions.unwrap_or(0),
        replicas: given.replicas.unwrap_or(0),
        buckets: given.buckets.unwrap_or(0),
        owner: String::new(),
        wait: true,
        indexes: given.indexes.into_iter().map(NamedIndexInput::settings).collect(),
        max_partitions: given.max_partitions.unwrap_or(0),
        options: Some(TableOptions {
            default_ttl_ms: given.ttl.map(values::ttl_ms).transpose()?,
            history: given
                .history
                .map(|history| history.applied_to(HistorySettings::default()))
                .transpose()?,
            values: given.constraint.map(ConstraintInput::settings),
            touch_on_read_ms: given.touch_on_read.map(values::ttl_ms).transpose()?,
            max_bytes: given.max_bytes,
            max_rate: given.max_rate,
            transactions: given.transactions.map(|keys| Transactions::from(keys).into()),
        }),
    };
    let created = api.admin(request).await?;
    let table = created.table.unwrap_or_default();
    let location = HeaderValue::from_str(&format!("/api/v1/tables/{}", table.name));
    let mut response = json(StatusCode::CREATED, &TableView::from(table))?;
    if let Ok(location) = location {
        response.headers_mut().insert(header::LOCATION, location);
    }
    Ok(response)
}

/// Describe a table
#[utoipa::path(
    get, path = "/tables/{table}", tag = "tables", operation_id = "describeTable",
    params(TableInPath, DescribeParams),
    responses((status = 200, body = StatsView, description = "The table and its partitions"), ClusterReadProblems)
)]
async fn describe(api: Api, request: Request) -> ApiResult {
    let (parts, _) = request.into_parts();
    let query = Query::parse(&parts, &["partitions"])?;
    stats::describe(&api, url::table_in(url::full_path(&parts))?, KeyCounting::NotCounted, &query).await
}

/// Alter a table
#[utoipa::path(
    patch, path = "/tables/{table}", tag = "tables", operation_id = "alterTable",
    params(TableInPath),
    request_body(content = TableChangeInput, content_type = "application/json"),
    responses((status = 200, body = TableView, description = "The table after the change"), ClusterChangeProblems)
)]
async fn alter(api: Api, request: Request) -> ApiResult {
    let (parts, body) = request.into_parts();
    Query::parse(&parts, &[])?;
    let name = url::table_in(url::full_path(&parts))?;
    Media::require_json(&parts.headers)?;
    let body = body::read(&parts, body, MAX_TABLE_BODY_BYTES).await?;
    let given: TableChangeInput = values::read_json(&body)?;
    let ttl_ms = |ttl: f64| if ttl == 0.0 { Ok(0) } else { values::ttl_ms(ttl) };
    let default_ttl_ms = given.ttl.map(ttl_ms).transpose()?;
    let history = match given.history {
        Some(history) => Some(history.applied_to(present_history(&api, &name).await?)?),
        None => None,
    };
    let touch_on_read_ms = given.touch_on_read.map(ttl_ms).transpose()?;
    let request = AlterTableRequest {
        name,
        replicas: given.replicas,
        partitions: given.partitions,
        max_partitions: given.max_partitions,
        options: Some(TableOptions {
            default_ttl_ms,
            history,
            values: given.constraint.map(ConstraintInput::settings),
            touch_on_read_ms,
            max_bytes: given.max_bytes,
            max_rate: given.max_rate,
            transactions: given.transactions.map(|keys| Transactions::from(keys).into()),
        }),
        ..AlterTableRequest::default()
    };
    let altered = api.admin(request).await?;
    json(StatusCode::OK, &TableView::from(altered.table.unwrap_or_default()))
}

async fn present_history(api: &Api, name: &str) -> Result<HistorySettings, Problem> {
    let request = DescribeTableRequest { name: name.to_owned(), ..DescribeTableRequest::default() };
    let table = api.admin(request).await?.table.unwrap_or_default();
    Ok(TableOptions::of(&table).history.unwrap_or_default())
}

/// Drop a table with all its items
#[utoipa::path(
    delete, path = "/tables/{table}", tag = "tables", operation_id = "dropTable",
    params(TableInPath),
    responses((status = 204, description = "The table is dropped"), ClusterChangeProblems)
)]
async fn drop_table(api: Api, request: Request) -> ApiResult {
    let (parts, _) = request.into_parts();
    Query::parse(&parts, &[])?;
    let name = url::table_in(url::full_path(&parts))?;
    api.admin(DropTableRequest { name }).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
