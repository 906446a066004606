//! Reads request bodies with size limits and timeouts.

use std::time::Duration;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use proto::Right;
use proto::v1::{Failure, Reason};
use runtime::admission::UNANNOUNCED_REQUEST_BYTES;
use runtime::admission::fair_share::MIN_SHARED_BYTES;
use runtime::observability::Protocol;
use runtime::seams::clock;
use runtime::security::access::Action;

use super::Api;
use super::problem::{Kind, Problem};
use crate::connections::ALLOWANCE_BYTES;
use crate::http::connection::MemoryAccount;
use crate::operations::PendingTurn;

/// The timeout for a client that stops sending.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for the whole body. 16 MiB take this long at 4 Mbit/s.
const BODY_TIMEOUT: Duration = Duration::from_secs(40);

/// The media type of a request body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Media {
    /// JSON, also if there is no `Content-Type`.
    Json,
    /// The raw bytes of a value.
    Bytes,
}

impl Media {
    /// Reads the media type from the headers. `application/x-www-form-urlencoded` counts as JSON,
    /// because `curl -d` sends it with any data.
    pub(crate) fn from_headers(headers: &HeaderMap) -> Result<Self, Problem> {
        let Some(given) = headers.get(header::CONTENT_TYPE) else { return Ok(Self::Json) };
        let text = given.to_str().unwrap_or_default();
        let essence = text.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
        match essence.as_str() {
            "application/json" | "application/x-www-form-urlencoded" => Ok(Self::Json),
            "application/octet-stream" => Ok(Self::Bytes),
            other if other.starts_with("application/") && other.ends_with("+json") => Ok(Self::Json),
            other => {
                let detail = format!(
                    "the media type {other:?} is not supported: send application/json or application/octet-stream"
                );
                Err(Problem::new(Kind::UnsupportedMediaType, detail))
            }
        }
    }

    /// Rejects all media types but JSON.
    pub(crate) fn require_json(headers: &HeaderMap) -> Result<(), Problem> {
        match Self::from_headers(headers)? {
            Self::Json => Ok(()),
            Self::Bytes => {
                Err(Problem::new(Kind::UnsupportedMediaType, "only application/json is supported"))
            }
        }
    }
}

/// Reads a body of at most `most` bytes, and reserves its memory in the connection's account.
pub(crate) async fn read(parts: &Parts, body: Body, max_bytes: usize) -> Result<Bytes, Problem> {
    read_with_timeout(parts, body, max_bytes, IDLE_TIMEOUT, None).await
}

/// As [`read`], for a write to a table. A large body first waits for the table's share.
pub(crate) async fn read_for(
    api: &Api,
    table: &str,
    parts: &Parts,
    body: Body,
    max_bytes: usize,
) -> Result<Bytes, Problem> {
    let announced = announced_bytes(parts);
    // A body without a length waits once it has turned out to be large.
    let is_chunked = !parts.headers.contains_key(header::CONTENT_LENGTH);
    let mut turn = None;
    if is_chunked || announced >= MIN_SHARED_BYTES {
        let bytes = if is_chunked { UNANNOUNCED_REQUEST_BYTES } else { announced };
        turn = Some(api.operations().await_turn(table, bytes)?);
    }
    read_with_timeout(parts, body, max_bytes, IDLE_TIMEOUT, turn).await
}

/// Rejects a large body for a key that the caller may not write, before it is read.
pub(crate) fn check_write(api: &Api, table: &str, key: &[u8], parts: &Parts) -> Result<(), Problem> {
    if announced_bytes(parts) < MIN_SHARED_BYTES {
        return Ok(());
    }
    let action = Action::Keys { table, prefix: key, right: Right::Write };
    Ok(api.operations.node().access.check(Protocol::Http, &api.caller, action)?)
}

async fn await_turn(parts: &Parts, turn: Option<PendingTurn>) {
    if let (Some(account), Some(turn)) = (parts.extensions.get::<MemoryAccount>(), turn) {
        account.hold(turn.await);
    }
}

fn announced_bytes(parts: &Parts) -> usize {
    let announced = parts.headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok());
    announced.and_then(|length| length.parse().ok()).unwrap_or(0)
}

async fn read_with_timeout(
    parts: &Parts,
    mut body: Body,
    max_bytes: usize,
    idle_timeout: Duration,
    mut turn: Option<PendingTurn>,
) -> Result<Bytes, Problem> {
    let too_large = || {
        let detail = format!("the length of the body in bytes exceeds the limit of {max_bytes}");
        Problem::new(Kind::BodyTooLarge, detail).with("limit", max_bytes)
    };
    let too_slow = || Problem::new(Kind::BodyTooSlow, "the body did not arrive in time");
    let announced = announced_bytes(parts);
    if announced > max_bytes {
        return Err(too_large());
    }
    await_turn(parts, turn.take_if(|_| announced > 0)).await;
    let deadline = clock::now() + BODY_TIMEOUT;
    reserve(parts, announced)?;
    let mut read = BytesMut::with_capacity(announced);
    loop {
        let timeout = idle_timeout.min(deadline.saturating_duration_since(clock::now()));
        let Some(frame) = tokio::time::timeout(timeout, body.frame()).await.map_err(|_| too_slow())? else {
            return Ok(read.freeze());
        };
        let frame = frame.map_err(|error| Problem::invalid(format!("the body is incomplete: {error}")))?;
        let Ok(data) = frame.into_data() else { continue };
        if read.len() + data.len() > max_bytes {
            return Err(too_large());
        }
        await_turn(parts, turn.take_if(|_| read.len() + data.len() > ALLOWANCE_BYTES)).await;
        reserve(parts, (read.len() + data.len()).saturating_sub(read.len().max(announced)))?;
        read.extend_from_slice(&data);
    }
}

/// Reserves more memory for a request, until it has a response.
pub(crate) fn reserve(parts: &Parts, bytes: usize) -> Result<(), Problem> {
    let Some(account) = parts.extensions.get::<MemoryAccount>() else { return Ok(()) };
    account.grow(bytes).map_err(|error| memory_limit_reached(&error))
}

/// The problem for a request that exceeds the memory limit for connections.
pub(crate) fn memory_limit_reached(error: &crate::connections::MemoryLimitReached) -> Problem {
    Failure::new(Reason::MemoryLimit, error.to_string()).into()
}

#[cfg(test)]
mod tests {
    use axum::http::Request;
    use futures::stream;

    use super::*;

    async fn read_within(body: Body, most: usize) -> Result<Bytes, Kind> {
        let (parts, body) = Request::put("/").body(body).unwrap().into_parts();
        let silence = Duration::from_millis(50);
        read_with_timeout(&parts, body, most, silence, None).await.map_err(|problem| problem.kind)
    }

    #[tokio::test]
    async fn a_body_is_read_up_to_its_limit() {
        assert_eq!(read_within(Body::from("1234"), 4).await, Ok("1234".into()));
        assert_eq!(read_within(Body::from("12345"), 4).await, Err(Kind::BodyTooLarge));
        let pieces = stream::iter(["12", "34", "56"].map(|piece| Ok::<_, std::io::Error>(piece.to_owned())));
        assert_eq!(read_within(Body::from_stream(pieces), 5).await, Err(Kind::BodyTooLarge));
    }

    #[tokio::test]
    async fn a_client_that_stops_sending_times_out() {
        let silent = stream::pending::<Result<String, std::io::Error>>();
        assert_eq!(read_within(Body::from_stream(silent), 5).await, Err(Kind::BodyTooSlow));
    }

    #[test]
    fn unsupported_media_types_are_rejected() {
        let media = |given: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::CONTENT_TYPE, given.parse().unwrap());
            Media::from_headers(&headers).map_err(|problem| problem.kind)
        };
        assert_eq!(media("application/json; charset=utf-8"), Ok(Media::Json));
        assert_eq!(media("Application/Octet-Stream"), Ok(Media::Bytes));
        assert_eq!(media("application/x-www-form-urlencoded"), Ok(Media::Json));
        assert_eq!(media("text/plain"), Err(Kind::UnsupportedMediaType));
        assert_eq!(Media::from_headers(&HeaderMap::new()), Ok(Media::Json));
    }
}
