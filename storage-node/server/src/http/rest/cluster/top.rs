//! Who causes the load, and where requests wait.

use axum::extract::Request;
use axum::http::StatusCode;
use proto::v1::TopRequest;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use views::TopView;

use crate::http::rest::api_docs::ClusterReadProblems;
use crate::http::rest::url::Query;
use crate::http::rest::{Api, ApiResult, json};

/// The selection of requests and rows.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct TopParams {
    /// Count only requests for this table. It does not apply to the nodes.
    #[param(min_length = 1, max_length = 128)]
    pub table: Option<String>,
    /// Each list has this many of the busiest rows by each member of their usage. Default: 10.
    #[param(minimum = 1, maximum = 50)]
    pub limit: Option<u32>,
}

pub(crate) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(top))
}

/// Show who causes the load
///
/// The busiest tables, keys, operations, users and clients of all protocols, and where requests wait on each node.
#[utoipa::path(
    get, path = "/cluster/top", tag = "cluster", operation_id = "top",
    params(TopParams),
    responses((status = 200, body = TopView, description = "The load in the last ten seconds"), ClusterReadProblems)
)]
async fn top(api: Api, request: Request) -> ApiResult {
    let query = Query::parse(&request.into_parts().0, &["table", "limit"])?;
    let request = TopRequest {
        table: query.text("table")?.unwrap_or_default(),
        limit: query.limit("rows", "10 rows")?.unwrap_or_default(),
    };
    json(StatusCode::OK, &TopView::from(api.admin(request).await?))
}
