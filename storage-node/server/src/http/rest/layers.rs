//! The middleware around all REST handlers.
//!
//! ```text
//!     request ─▶ request ID ─▶ CORS ─▶ origin check ─▶ gzip ─▶ memory accounting ─▶ handler
//! ```

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use http_body_util::BodyExt as _;
use proto::v1::Reason;
use runtime::config::CorsOrigins;
use runtime::observability::traces;
use runtime::seams::{clock, random};
use runtime::security::rate_limits::RateLimits;
use tower_http::compression::CompressionLayer;
use tower_http::cors::{AllowOrigin, CorsLayer, ExposeHeaders};

use super::body::memory_limit_reached;
use super::problem::{Kind, Problem};
use crate::http::connection::{AccountedBody, MemoryAccount};
use crate::http::session;

/// The header with the request ID, which also appears in the logs.
pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
const MAX_ID_LEN: usize = 128;
/// The failed requests that are logged in a second. A client without credentials can cause them.
const MAX_LOG_RATE: u32 = 10;
const MAX_LOGGED_PATH_BYTES: usize = 256;
/// The memory of a gzip compressor.
const COMPRESSOR_BYTES: usize = 384 << 10;

/// Adds the middleware to a router.
pub(crate) fn with_middleware(router: Router, origins: &CorsOrigins) -> Router {
    let allowed = Arc::new(origins.clone());
    router
        .layer(middleware::from_fn(with_memory_accounting))
        .layer(CompressionLayer::new().gzip(true))
        .layer(middleware::from_fn(with_compressor_memory))
        .layer(middleware::from_fn(move |request: Request, next: Next| {
            let allowed = Arc::clone(&allowed);
            async move {
                match check_origin(&request, &allowed) {
                    Some(problem) => problem.into_response(),
                    None => next.run(request).await,
                }
            }
        }))
        .layer(cors(origins))
        .layer(middleware::from_fn_with_state(Arc::default(), with_request_id))
}

/// Adds a request ID to the request, unless it has a valid one, and copies the ID to the response.
async fn with_request_id(
    State(log_rate): State<Arc<RateLimits<()>>>,
    mut request: Request,
    next: Next,
) -> Response {
    let id = valid_id(request.headers()).unwrap_or_else(|| {
        let random = format!("{:016x}", random::next_u64());
        HeaderValue::from_str(&random).unwrap_or(HeaderValue::from_static("none"))
    });
    request.headers_mut().insert(REQUEST_ID, id.clone());
    let method = request.method().clone();
    let path = request.uri().path();
    let path = path.get(..path.floor_char_boundary(MAX_LOGGED_PATH_BYTES)).unwrap_or_default().to_owned();
    let mut response = next.run(request).await;
    if response.status().is_server_error() && log_rate.take((), MAX_LOG_RATE, 1, clock::now()).is_ok() {
        tracing::warn!(id = ?id, %method, path, status = response.status().as_u16(), "an HTTP request failed");
    }
    response.headers_mut().insert(REQUEST_ID, id);
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

fn valid_id(headers: &HeaderMap) -> Option<HeaderValue> {
    let id = headers.get(REQUEST_ID)?;
    let is_valid = (1..=MAX_ID_LEN).contains(&id.len()) && id.as_bytes().iter().all(u8::is_ascii_graphic);
    is_valid.then(|| id.clone())
}

/// Reserves the memory of the response in the connection's account until it is sent.
pub(crate) async fn with_memory_accounting(request: Request, next: Next) -> Response {
    let account = request.extensions().get::<MemoryAccount>().cloned();
    let only_reads = matches!(*request.method(), Method::GET | Method::HEAD);
    let response = next.run(request).await;
    let Some(account) = account else { return response };
    let (parts, body) = response.into_parts();
    match AccountedBody::reserve(body, &account) {
        Ok(held) => Response::from_parts(parts, Body::new(held)),
        Err(error) if only_reads => memory_limit_reached(&error).into_response(),
        // The request has been executed already.
        Err(error) => {
            let detail = format!("the request was executed, but its response cannot be sent: {error}");
            Problem::new(Reason::OutcomeUnknown, detail).into_response()
        }
    }
}

/// Reserves the memory of a compressor. At the memory limit, the response is not compressed.
async fn with_compressor_memory(mut request: Request, next: Next) -> Response {
    let may_compress = request.headers().contains_key(header::ACCEPT_ENCODING);
    let Some(account) = request.extensions().get::<MemoryAccount>().filter(|_| may_compress) else {
        return next.run(request).await;
    };
    let mut memory = account.take();
    // Compression is optional, so it leaves most of the memory to requests and responses.
    let all = memory.connection().connections();
    if all.reserved_bytes() > all.max_bytes() / 4 || memory.resize(COMPRESSOR_BYTES).is_err() {
        request.headers_mut().remove(header::ACCEPT_ENCODING);
    }
    let response = next.run(request).await;
    if !response.headers().contains_key(header::CONTENT_ENCODING) {
        return response;
    }
    response.map(|body| {
        Body::new(body.map_frame(move |frame| {
            let _held_by_the_body = &memory;
            frame
        }))
    })
}

fn cors(origins: &CorsOrigins) -> CorsLayer {
    let allowed = match origins {
        CorsOrigins::Any => AllowOrigin::any(),
        CorsOrigins::These(origins) => {
            AllowOrigin::list(origins.iter().filter_map(|origin| HeaderValue::from_str(origin).ok()))
        }
    };
    let request_headers = [
        header::CONTENT_TYPE,
        header::ACCEPT,
        header::AUTHORIZATION,
        header::IF_MATCH,
        header::IF_NONE_MATCH,
        super::idempotency::HEADER,
        REQUEST_ID,
        HeaderName::from_static(traces::HEADERS[0]),
        HeaderName::from_static(traces::HEADERS[1]),
    ];
    CorsLayer::new()
        .allow_origin(allowed)
        .allow_methods([Method::GET, Method::HEAD, Method::PUT, Method::POST, Method::PATCH, Method::DELETE])
        .allow_headers(request_headers)
        .expose_headers(ExposeHeaders::list([
            header::ETAG,
            header::RETRY_AFTER,
            header::LOCATION,
            REQUEST_ID,
        ]))
}

/// Rejects writes that come from web pages of other origins.
///
/// Browsers add the cookie of the session to every request, and without security none is needed.
/// So any page could change data with a form. The browser sends the origin of the page in `Origin`;
/// only origins that CORS allows may write. Programs send no such header and are not affected. A
/// watch counts as a write, because the first watch of a table starts its history, which makes every
/// write more expensive.
fn check_origin(request: &Request, allowed: &CorsOrigins) -> Option<Problem> {
    let text = |name: &str| request.headers().get(name).map(|value| value.to_str().unwrap_or_default());
    let reads = matches!(*request.method(), Method::GET | Method::HEAD);
    let path: Vec<&str> = request.uri().path().split('/').skip(1).collect();
    let is_watch = matches!(path[..], ["api", "v1", "watch"] | ["api", "v1", "tables", _, "watch"]);
    if *request.method() == Method::OPTIONS || (reads && !is_watch) {
        return None;
    }
    // Requests for images have no `Origin`, only `Sec-Fetch-Site`.
    let is_foreign = matches!(text("sec-fetch-site"), Some("cross-site" | "same-site"));
    let unnamed = (reads && is_foreign).then_some("");
    let origin = text(header::ORIGIN.as_str()).or(unnamed)?;
    let host = text(header::HOST.as_str()).unwrap_or_default();
    let own = origin.split_once("://").is_some_and(|(_, authority)| authority == host);
    let is_allowed = match allowed {
        // As in CORS, `*` does not apply to requests with a login, which the browser may have added.
        CorsOrigins::Any => {
            let headers = request.headers();
            !headers.contains_key(header::AUTHORIZATION) && session::in_cookies(headers).is_none()
        }
        CorsOrigins::These(_) => allowed.allow(origin),
    };
    if own || is_allowed {
        return None;
    }
    let detail = format!("the origin {origin:?} is not allowed to write: name it in --cors-origins");
    Some(Problem::new(Kind::OriginNotAllowed, detail))
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;
    use axum::routing::get;
    use tower::ServiceExt as _;

    use super::*;

    async fn ask(request: axum::http::request::Builder) -> Response {
        let long = || async { "a long answer ".repeat(200) };
        let origins = CorsOrigins::These(vec!["https://shop.example".to_owned()]);
        let router = with_middleware(Router::new().route("/", get(long).put(long)), &origins);
        router.oneshot(request.body(Body::empty()).unwrap()).await.unwrap()
    }

    #[tokio::test]
    async fn invalid_request_ids_are_replaced() {
        let kept = ask(Request::get("/").header(REQUEST_ID, "abc-7")).await;
        assert_eq!(kept.headers()[REQUEST_ID], "abc-7");
        for invalid in ["", "a b", &"x".repeat(129)] {
            let replaced = ask(Request::get("/").header(REQUEST_ID, invalid)).await;
            assert_eq!(replaced.headers()[REQUEST_ID].len(), 16, "{invalid}");
        }
    }

    #[tokio::test]
    async fn only_allowed_origins_may_write() {
        let put = |origin: &str| Request::put("/").header("host", "kv:7402").header("origin", origin);
        assert_eq!(ask(put("https://evil.example")).await.status(), StatusCode::FORBIDDEN);
        assert_eq!(ask(put("null")).await.status(), StatusCode::FORBIDDEN);
        assert_eq!(ask(put("http://kv:7402")).await.status(), StatusCode::OK);
        let response = ask(put("https://shop.example")).await;
        assert_eq!(response.headers()[header::ACCESS_CONTROL_ALLOW_ORIGIN], "https://shop.example");
        assert_eq!(ask(Request::put("/")).await.status(), StatusCode::OK);
        let read = ask(Request::get("/").header("origin", "https://evil.example")).await;
        assert!(!read.headers().contains_key(header::ACCESS_CONTROL_ALLOW_ORIGIN));
    }

    #[test]
    fn a_wildcard_does_not_allow_writes_with_a_login() {
        let is_allowed = |request: axum::http::request::Builder| {
            check_origin(&request.body(Body::empty()).unwrap(), &CorsOrigins::Any).is_none()
        };
        let put = |origin: &str| Request::put("/").header("host", "kv:7402").header("origin", origin);
        assert!(is_allowed(put("https://evil.example")));
        assert!(!is_allowed(put("https://evil.example").header("authorization", "Basic YTpi")));
        assert!(is_allowed(put("https://kv:7402").header("authorization", "Basic YTpi")));
        assert!(!is_allowed(put("https://evil.example").header("cookie", "a=b; trilith_session=c")));
        assert!(is_allowed(put("https://kv:7402").header("cookie", "a=b; trilith_session=c")));
    }

    #[tokio::test]
    async fn long_responses_are_compressed_on_request() {
        let response = ask(Request::get("/").header("accept-encoding", "gzip")).await;
        assert_eq!(response.headers()[header::CONTENT_ENCODING], "gzip");
        assert!(!ask(Request::get("/")).await.headers().contains_key(header::CONTENT_ENCODING));
    }

    #[tokio::test]
    async fn only_allowed_origins_may_watch_a_table() {
        let status = async |path: &str, name: &str, value: &str| {
            ask(Request::get(path).header("host", "kv:7402").header(name, value)).await.status()
        };
        for path in ["/api/v1/watch", "/api/v1/tables/orders/watch"] {
            assert_eq!(status(path, "origin", "https://evil.example").await, StatusCode::FORBIDDEN);
            for site in ["cross-site", "same-site"] {
                assert_eq!(status(path, "sec-fetch-site", site).await, StatusCode::FORBIDDEN);
            }
            assert_eq!(
                status(path, "origin", "http://kv:7402").await,
                StatusCode::NOT_FOUND,
                "the request passes the check"
            );
        }
        assert_eq!(status("/api/v1/kv/watch", "origin", "https://evil.example").await, StatusCode::NOT_FOUND);
    }
}
