//! The last slow operations of all nodes.

use axum::extract::Request;
use axum::http::StatusCode;
use proto::v1::{ListSlowOperationsRequest, SlowOperation};
use serde::Serialize;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::http::rest::api_docs::ClusterReadProblems;
use crate::http::rest::url::Query;
use crate::http::rest::values::key_members;
use crate::http::rest::{Api, ApiResult, json};

/// Slow operations.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = SlowOperations)]
pub struct SlowOperationsView {
    /// The names of the nodes that did not respond. Their operations are missing.
    pub missing_nodes: Vec<String>,
    /// The operations, newest first.
    pub operations: Vec<SlowOperationView>,
}

/// An operation that took at least as long as the setting `slow_operation`.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = SlowOperation)]
pub struct SlowOperationView {
    /// When it ended, in milliseconds since 1970.
    pub time: u64,
    /// The name of the node that received it.
    pub node: String,
    /// The protocol, such as `grpc`.
    pub protocol: String,
    /// The operation, such as `put`.
    pub operation: String,
    /// The table.
    pub table: String,
    /// The first 256 bytes of the key, if they are UTF-8. Of several keys, the first one is shown. Null if
    /// the user may not read the key, or if there is none.
    pub key: Option<String>,
    /// The same in base64url, if it is not UTF-8.
    pub key64: Option<String>,
    /// The size of the request in bytes.
    pub request_bytes: u64,
    /// The outcome: `done`, `redirected`, `rejected`, `failed` or `unknown`.
    pub outcome: String,
    /// The duration in seconds.
    pub seconds: f64,
    /// The time before the last attempt in seconds: failed attempts, and delays while the partition had no
    /// leader. Null if several partitions were involved.
    pub waited_seconds: Option<f64>,
    /// The number of attempts; null if several partitions were involved.
    pub attempts: Option<u32>,
    /// The name of the leader's node; null if it is `node`, or if several partitions were involved.
    pub forwarded_to: Option<String>,
}

impl From<SlowOperation> for SlowOperationView {
    fn from(operation: SlowOperation) -> Self {
        let seconds = |microseconds: u64| microseconds as f64 / 1e6;
        let attempts = (operation.attempts > 0).then_some(operation.attempts);
        let (key, key64) = operation.key.map_or((None, None), |key| key_members(&key));
        Self {
            time: operation.ended_ms,
            node: operation.node,
            protocol: operation.protocol,
            operation: operation.operation,
            table: operation.table,
            key,
            key64,
            request_bytes: operation.request_bytes,
            outcome: operation.outcome,
            seconds: seconds(operation.took_us),
            waited_seconds: attempts.map(|_| seconds(operation.waited_us)),
            attempts,
            forwarded_to: Some(operation.forwarded_to).filter(|node| !node.is_empty()),
        }
    }
}

/// The parameters for listing slow operations.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct SlowOperationsParams {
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

/// The routes.
pub fn routes() -> OpenApiRouter<Api> {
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
    let operations = listed.operations.into_iter().map(SlowOperationView::from).collect();
    json(StatusCode::OK, &SlowOperationsView { missing_nodes: listed.missing_nodes, operations })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_text_or_base64_and_can_be_missing() {
        let key = |key: Option<&'static [u8]>| {
            let operation = SlowOperation { key: key.map(Into::into), ..SlowOperation::default() };
            let view = SlowOperationView::from(operation);
            (view.key, view.key64)
        };
        assert_eq!(key(Some(b"user:1")), (Some("user:1".to_owned()), None));
        assert_eq!(key(Some(b"\xff")), (None, Some("_w".to_owned())));
        assert_eq!(key(None), (None, None));
    }
}
