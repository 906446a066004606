//! What happened to the cluster.

use axum::extract::Request;
use axum::http::StatusCode;
use proto::v1::cluster_event::Kind;
use proto::v1::{ListEventsRequest, StatusSource};
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use views::EventsView;

use crate::http::rest::api_docs::ClusterReadProblems;
use crate::http::rest::problem::Problem;
use crate::http::rest::url::Query;
use crate::http::rest::{Api, ApiResult, json};

/// The parameters for listing events.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct EventsParams {
    /// Return only events of this kind: `node`, `election`, `disk`, `operations`, `drain`, `move`, `split`,
    /// `index`, `table`, `setting`, `user`, `backup` or `cluster`.
    #[param(
        pattern = "^(node|election|disk|operations|drain|move|split|index|table|setting|user|backup|cluster)$"
    )]
    pub kind: Option<String>,
    /// Return only events that began, continued or ended after this time, in milliseconds since 1970.
    pub after: Option<u64>,
    /// The maximum number of events. Default: all.
    #[param(minimum = 1)]
    pub limit: Option<u32>,
}

pub(crate) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(events))
}

/// List what happened to the cluster
///
/// The cluster keeps the last 200 events of each kind. Without a metadata leader, the node responds with
/// those that it knows.
#[utoipa::path(
    get, path = "/cluster/events", tag = "cluster", operation_id = "clusterEvents",
    params(EventsParams),
    responses((status = 200, body = EventsView, description = "The events, newest first"), ClusterReadProblems)
)]
async fn events(api: Api, request: Request) -> ApiResult {
    let query = Query::parse(&request.into_parts().0, &["kind", "after", "limit"])?;
    let limit = query.limit("events", "all events")?;
    let request = ListEventsRequest {
        kinds: query.text("kind")?.map(|kind| parse_kind(&kind)).transpose()?.into_iter().collect(),
        after_ms: query.parsed::<u64>("after", "a time in milliseconds since 1970")?.unwrap_or(0),
        limit: limit.unwrap_or(0),
        source: StatusSource::AnyNode.into(),
    };
    let listed = api.admin(request).await?;
    json(StatusCode::OK, &EventsView::from(listed))
}

fn parse_kind(name: &str) -> Result<i32, Problem> {
    // The names are in lower case.
    let kind = Kind::from_name(name);
    let kind = kind.filter(|kind| *kind != Kind::Unknown && kind.name() == name);
    kind.map(i32::from).ok_or_else(|| Problem::invalid(format!("there is no kind of events {name:?}")))
}
