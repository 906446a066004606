//! The last slow operations of all nodes.

use axum::extract::Request;
use axum::http::StatusCode;
use proto::v1::ListSlowOperationsRequest;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use views::SlowOperationsView;

use crate::http::rest::api_docs::ClusterReadProblems;
use crate::http::rest::url::Query;
use crate::http::rest::{Api, ApiResult, json};

/// The parameters for listing slow operations.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct SlowOperationsParams {
    /// Return only operations on this table.
    #[param(min_length = 1, max_length = 128)]
    pub table: Option<String>,
    /// Return only operations that this node received: its UUID or its name.
    #[param(min_length = 1, max_length = 253)]
    pub node: Option<String>,
    /// The maximum number of operations. Default: 100.
    #[param(minimum = 1)]
    pub limit: Option<u32>,
}

pub(crate) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(slow_operations))
}

/// List slow operations
///
/// Each node keeps the last 200 slow operations since its start.
#[utoipa::path(
    get, path = "/cluster/slow-operations", tag = "cluster", operation_id = "slowOperations",
    params(SlowOperationsParams),
    responses((status = 200, body = SlowOperationsView, description = "The operations, newest first"), ClusterReadProblems)
)]
async fn slow_operations(api: Api, request: Request) -> ApiResult {
    let query = Query::parse(&request.into_parts().0, &["table", "node", "limit"])?;
    let limit = query.limit("operations", "100 operations")?.unwrap_or(100);
    let request = ListSlowOperationsRequest {
        table: query.text("table")?.unwrap_or_default(),
        node: query.text("node")?.unwrap_or_default(),
        limit,
    };
    let listed = api.admin(request).await?;
    json(StatusCode::OK, &SlowOperationsView::from(listed))
}

#[cfg(test)]
mod tests {
    use proto::v1::SlowOperation;

    #[test]
    fn a_key_is_text_or_base64_and_can_be_missing() {
        let key = |key: Option<&'static [u8]>| {
            let operation = SlowOperation { key: key.map(Into::into), ..SlowOperation::default() };
            let view = views::SlowOperationView::from(operation);
            (view.key, view.key64)
        };
        assert_eq!(key(Some(b"user:1")), (Some("user:1".to_owned()), None));
        assert_eq!(key(Some(b"\xff")), (None, Some("_w".to_owned())));
        assert_eq!(key(None), (None, None));
    }
}
