//! What happened to the cluster.

use axum::extract::Request;
use axum::http::StatusCode;
use proto::v1::cluster_event::Kind;
use proto::v1::{ClusterEvent, ListEventsRequest};
use serde::Serialize;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::http::rest::api_docs::ClusterReadProblems;
use crate::http::rest::problem::Problem;
use crate::http::rest::url::Query;
use crate::http::rest::{Api, ApiResult, json};

/// Events of the cluster.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Events)]
pub struct EventsView {
    /// The events, newest first.
    pub events: Vec<EventView>,
}

/// Something that happened to the cluster. Repetitions within ten minutes are one event.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = ClusterEvent)]
pub struct EventView {
    /// The ID. Later events have higher ones.
    pub id: u64,
    /// The kind, such as `node`. Later versions may add kinds.
    pub kind: String,
    /// The name of the node, table or setting, `table/index` for an index, or the ID of a backup; null if
    /// the event has no single subject.
    pub subject: Option<String>,
    /// A description in one sentence.
    pub message: String,
    /// When it began, in milliseconds since 1970.
    pub began: u64,
    /// When it ended, in milliseconds since 1970; null if it continues.
    pub ended: Option<u64>,
    /// How often it happened. For a drain, the number of moves that are done.
    pub count: u64,
    /// The kind of the problem that the event is about; null if it is a change.
    pub problem: Option<String>,
    /// The node that observed the event while no metadata leader responded; null if the metadata leader did.
    pub observed_by: Option<String>,
}

impl From<ClusterEvent> for EventView {
    fn from(event: ClusterEvent) -> Self {
        let text = |text: String| Some(text).filter(|text| !text.is_empty());
        let problem = event.problem().as_str_name().to_ascii_lowercase();
        Self {
            id: event.id,
            kind: event.kind().as_str_name().to_ascii_lowercase(),
            began: event.began_ms,
            ended: Some(event.ended_ms).filter(|ended_ms| *ended_ms > 0),
            count: event.count,
            problem: (event.problem != 0).then_some(problem),
            subject: text(event.subject),
            message: event.message,
            observed_by: text(event.observed_by),
        }
    }
}

/// The parameters for listing events.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct EventsParams {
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

/// The routes.
pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(events))
}

/// List what happened to the cluster
///
/// The cluster keeps the last 200 events of each kind.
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
    };
    let listed = api.admin(request).await?;
    json(StatusCode::OK, &EventsView { events: listed.events.into_iter().map(EventView::from).collect() })
}

fn parse_kind(name: &str) -> Result<i32, Problem> {
    // The names are in lower case.
    let kind = Kind::from_str_name(&name.to_ascii_uppercase());
    let kind = kind.filter(|kind| *kind != Kind::Unknown && kind.as_str_name().to_ascii_lowercase() == name);
    kind.map(i32::from).ok_or_else(|| Problem::invalid(format!("there is no kind of events {name:?}")))
}
