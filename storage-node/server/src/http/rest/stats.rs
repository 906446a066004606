//! Statistics of a table and its partitions: replicas, leaders and approximate sizes.

use axum::extract::Request;
use axum::http::StatusCode;
use proto::v1::{DescribeTableRequest, KeyCounting};
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use views::StatsView;

use super::api_docs::ClusterReadProblems;
use super::url::{self, Query};
use super::{Api, ApiResult, json};

/// The parameters of the statistics.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct StatsParams {
    /// Count all keys, also in large partitions. This reads the whole table.
    pub exact: Option<bool>,
}

/// The parameters of the description of a table.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct DescribeParams {
    /// `false` leaves out the list of partitions. Default: `true`.
    pub partitions: Option<bool>,
}

/// The routes, relative to a table.
pub(crate) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(stats))
}

/// Show the statistics of a table
///
/// Sizes are approximate and about one second old. Keys are counted by the request.
#[utoipa::path(
    get, path = "/kv/stats", tag = "keys", operation_id = "stats",
    params(StatsParams, DescribeParams),
    responses((status = 200, body = StatsView, description = "The table and its partitions"), ClusterReadProblems)
)]
async fn stats(api: Api, request: Request) -> ApiResult {
    let (parts, _) = request.into_parts();
    let query = Query::parse(&parts, &["exact", "partitions"])?;
    let counting = if query.flag("exact")? { KeyCounting::Exact } else { KeyCounting::Quick };
    describe(&api, url::table_in(url::full_path(&parts))?, counting, &query).await
}

/// Responds with a table and the statistics of its partitions.
pub(crate) async fn describe(api: &Api, name: String, counting: KeyCounting, query: &Query) -> ApiResult {
    let with_partitions = query.parsed("partitions", "true or false")?.unwrap_or(true);
    let request = DescribeTableRequest { name, count_keys: counting.into() };
    let mut shown = StatsView::new(api.admin(request).await?, &api.node_names()?);
    shown.partitions.retain(|_| with_partitions);
    json(StatusCode::OK, &shown)
}
