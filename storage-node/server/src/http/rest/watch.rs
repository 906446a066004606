//! Watches, as server-sent events.
//!
//! The ID of each event is the resume token after it, so a browser's `EventSource` continues
//! without gaps when it reconnects.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header;
use axum::response::IntoResponse as _;
use base64::Engine as _;
use bytes::Bytes;
use futures::stream::{self, Stream};
use proto::failure;
use proto::v1::event::Kind as EventKind;
use proto::v1::interest::Which;
use proto::v1::{BeginWatch, Event, Failure, Interest, KeyRange, Reason, WatchResponse};
use router::watch::Watch;
use serde::Serialize;
use tokio_util::sync::CancellationToken;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use views::key_members;

use super::api_docs::WatchProblems;
use super::problem::Problem;
use super::url::{self, BASE64_URL, Query};
use super::values::{self, ItemView};
use super::{Api, ApiResult};
use crate::connection_memory::MemoryReservation;
use crate::http::connection::MemoryAccount;

/// The interval of progress events on an idle watch. They also keep the connection alive.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// The header in which a browser sends the ID of the last event when it reconnects.
const LAST_EVENT_ID: &str = "last-event-id";

/// The parameters of a watch.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query, rename_all = "camelCase")]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct WatchParams {
    /// Watch only this key, percent-encoded.
    #[param(min_length = 1)]
    pub key: Option<String>,
    /// Watch only this key, in base64url.
    #[param(min_length = 2, pattern = "^[A-Za-z0-9_-]+={0,2}$")]
    pub key64: Option<String>,
    /// Watch only keys with this prefix.
    pub prefix: Option<String>,
    /// The start of a range of keys, inclusive.
    pub start_key: Option<String>,
    /// The end of a range of keys, exclusive.
    pub end_key: Option<String>,
    /// The resume token: the ID of the last event that was received. The header `Last-Event-ID` has
    /// the same meaning.
    pub token: Option<String>,
    /// Send all existing items first. Ignored with a token.
    pub items: Option<bool>,
    /// Send changes without values.
    pub keys_only: Option<bool>,
    /// Include the previous item in changes, if the table keeps it.
    pub before: Option<bool>,
}

/// A change. The name of the event is `put`, `delete`, `expire` or `clear`, or `item` for an item
/// that existed when the watch started. The ID of the event is the resume token after it.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Change)]
pub(crate) struct ChangeView {
    /// The key, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key in base64url, if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key64: Option<String>,
    /// The item after the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub item: Option<ItemView>,
    /// The item before the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<ItemView>,
    /// For `clear`: the first slot whose items were all deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_slot: Option<u32>,
    /// For `clear`: the last slot whose items were all deleted, inclusive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_slot: Option<u32>,
    /// The revision of the change, which grows with each change of a key.
    pub revision: u64,
    /// The ID of the partition.
    pub partition: u64,
    /// The time of the change by the partition's clock, in milliseconds since 1970.
    pub time: u64,
}

/// The routes, relative to a table.
pub(crate) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(watch))
}

/// Watch changes
///
/// The response is an endless stream. It also has these events: `items-sent` after the last
/// existing item, `progress` with the progress of the watch, and `problem` before the stream ends with
/// an error.
#[utoipa::path(
    get, path = "/watch", tag = "keys", operation_id = "watch",
    params(WatchParams),
    responses(
        (status = 200, body = ChangeView, content_type = "text/event-stream", description = "Changes"),
        WatchProblems,
    )
)]
async fn watch(api: Api, request: Request) -> ApiResult {
    let (parts, _) = request.into_parts();
    let expected = ["key", "key64", "prefix", "startKey", "endKey", "token", "items", "keysOnly", "before"];
    let query = Query::parse(&parts, &expected)?;
    let keys_only = query.flag("keysOnly")?;
    let interest = Interest {
        id: 0,
        which: parse_filter(&query)?,
        without_values: keys_only,
        before: query.flag("before")?,
    };
    let last = parts.headers.get(LAST_EVENT_ID).filter(|id| !id.is_empty());
    let last = last.map(|id| BASE64_URL.decode(id.as_bytes()));
    let last = last.transpose().map_err(|error| {
        Problem::invalid(format!("the header Last-Event-ID is not the ID of an event: {error}"))
    })?;
    // A browser reconnects with the original URL, so the header takes precedence over `token`.
    let token = last.map(Bytes::from).or(query.base64("token")?).unwrap_or_default();
    let begin = BeginWatch {
        table: url::table_in(url::full_path(&parts))?,
        with_items: query.flag("items")? && token.is_empty(),
        token,
        interests: vec![interest],
        progress_ms: u64::try_from(PROGRESS_INTERVAL.as_millis()).unwrap_or(u64::MAX),
        // One change per response, so that each has its own ID, unless they were written together.
        max_events: 1,
    };
    let member = api.member()?;
    let watch = Watch::begin(&member.router, &api.context(), begin).await?;
    let memory = parts.extensions.get().map(MemoryAccount::take);
    let headers = [(header::CONTENT_TYPE, "text/event-stream"), (header::CACHE_CONTROL, "no-cache")];
    Ok((headers, Body::from_stream(events(watch, memory, member.client_stream_end(), !keys_only)))
        .into_response())
}

fn parse_filter(query: &Query) -> Result<Option<Which>, Problem> {
    let key = match (query.bytes("key"), query.base64("key64")?) {
        (Some(_), Some(_)) => return Err(Problem::invalid("give either key or key64, not both")),
        (key, key64) => key.or(key64),
    };
    let prefix = query.bytes("prefix");
    let start = query.bytes("startKey");
    let end = query.bytes("endKey");
    match (key, prefix, start.is_some() || end.is_some()) {
        (Some(key), None, false) => Ok(Some(Which::Key(key))),
        (None, Some(prefix), false) => Ok(Some(Which::Prefix(prefix))),
        (None, None, true) => {
            let start = start.unwrap_or_default();
            let end = end.unwrap_or_default();
            Ok(Some(Which::Range(KeyRange { start, end })))
        }
        (None, None, false) => Ok(None),
        _ => Err(Problem::invalid(
            "a watch can have only one of a key, a prefix, and a range with startKey and endKey",
        )),
    }
}

/// Streams the events of a watch until the client disconnects or the watch fails.
fn events(
    watch: Watch,
    memory: Option<MemoryReservation>,
    closing: CancellationToken,
    values: bool,
) -> impl Stream<Item = Result<Bytes, Infallible>> {
    let initial = Some((watch, memory, closing, Vec::new().into_iter()));
    stream::unfold(initial, move |state| async move {
        let (mut watch, mut memory, closing, mut queued) = state?;
        loop {
            if let Some(event) = queued.next() {
                return Some((Ok(event), Some((watch, memory, closing, queued))));
            }
            // The events were sent. A failure shows below.
            let _ = memory.as_mut().map(|memory| memory.resize(watch.held_bytes()));
            let response = tokio::select! {
                () = closing.cancelled() => {
                    let message = "this node is shutting down or cut off: resume the watch on another node";
                    Err(Failure::new(Reason::ShuttingDown, message))
                }
                response = watch.next() => response,
            };
            // Before the events are converted, which takes several times their memory.
            let bytes = watch.held_bytes() + response.as_ref().map_or(0, prost::Message::encoded_len);
            let held = memory.as_mut().map_or(Ok(()), |memory| memory.resize(bytes));
            let response = held.map_err(|_| failure::memory_limit_reached()).and(response);
            let events = response.map(|response| sse_events(response, values)).and_then(|events| {
                // The body of the response counts each event that it takes, and takes the first at once.
                let waiting = events.iter().skip(1).map(|event| size_of::<Bytes>() + event.len());
                let bytes = watch.held_bytes() + waiting.sum::<usize>();
                let held = memory.as_mut().map_or(Ok(()), |memory| memory.resize(bytes));
                held.map(|()| events).map_err(|_| failure::memory_limit_reached())
            });
            match events {
                Ok(events) => queued = events.into_iter(),
                Err(failure) => return Some((Ok(problem_event(failure)), None)),
            }
        }
    })
}

fn sse_events(response: WatchResponse, values: bool) -> Vec<Bytes> {
    // A watch cannot resume between the existing items, nor between changes that were written
    // together: the rest of them would be lost.
    let id = Some(response.token).filter(|token| !token.is_empty());
    let last = response.events.len().checked_sub(1).filter(|_| !response.items_sent);
    let changes = response.events.iter().enumerate().map(|(at, event)| {
        sse_event(&event.kind().name(), id.clone().filter(|_| Some(at) == last), &change_view(event, values))
    });
    let mut events: Vec<_> = changes.collect();
    if response.items_sent {
        events.push(sse_event("items-sent", id, &()));
    } else if events.is_empty() {
        events.push(sse_event("progress", id, &()));
    }
    events
}

fn change_view(event: &Event, values: bool) -> ChangeView {
    let clear = event.kind() == EventKind::Clear;
    let (key, key64) = if clear { (None, None) } else { key_members(&event.key) };
    ChangeView {
        key,
        key64,
        item: event.item.as_ref().map(|item| values::item_view(item, values)),
        before: event.before.as_ref().map(|item| values::item_view(item, values)),
        first_slot: clear.then_some(event.first_slot),
        last_slot: clear.then_some(event.last_slot),
        revision: event.revision,
        partition: event.partition,
        time: event.clock_ms,
    }
}

/// Encodes an event in one buffer of the right size. A growing one would copy a large value several times.
fn sse_event(name: &str, id: Option<Bytes>, data: &impl Serialize) -> Bytes {
    let id = id.map_or_default(|id| format!("id: {}\n", BASE64_URL.encode(id)));
    let mut event = format!("event: {name}\n{id}data: ").into_bytes();
    let start = event.len();
    let mut length = Length(0);
    // These types cannot fail to serialize.
    let _ = serde_json::to_writer(&mut length, data);
    event.reserve_exact(length.0 + 2);
    let _ = serde_json::to_writer(&mut event, data);
    // A stored JSON value can have line breaks between its parts.
    event.iter_mut().skip(start).filter(|byte| matches!(byte, b'\n' | b'\r')).for_each(|byte| *byte = b' ');
    event.extend_from_slice(b"\n\n");
    event.into()
}

/// Counts written bytes.
struct Length(usize);

impl io::Write for Length {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn problem_event(failure: Failure) -> Bytes {
    sse_event("problem", None, &Problem::from(failure).to_json())
}
