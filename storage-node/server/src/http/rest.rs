//! The REST API.
//!
//! ```text
//!     layers ─▶ authentication ─▶ keys, batch, range, watch, stats, tables, cluster ─▶ Operations
//!                  │ parse requests with        │ return errors as
//!                  ▼                            ▼
//!          url, body, values,                problem
//!          conditions, idempotency
//! ```
//!
//! All key operations exist under two paths: `/api/v1/kv` for the table `default`, and
//! `/api/v1/tables/{table}/kv`. The OpenAPI document at `/api/v1/openapi.json` is generated from
//! the doc comments and attributes of the handlers; `/api/v1/docs` shows it as a web page.
//!
//! In the names of types, `…Input` is a request body, `…Params` are the parameters of a request,
//! and `…View` is a response body.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{FromRequestParts, OriginalUri, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use instance::{Member, ReceivedCall};
use internal::TypedOperation;
use proto::failure;
use proto::v1::{QueryRequest, QueryResponse, Reason, ScanRequest, ScanResponse};
use router::{ClientPresence, Context};
use runtime::config::NodeConfig;
use runtime::observability::traces::Trace;
use runtime::security::access::Caller;
use serde::Serialize;

use super::authentication;
use crate::Operations;
use crate::connections::ClientConnection;

pub(crate) mod api_docs;
pub(crate) mod batch;
pub(crate) mod body;
pub(crate) mod cluster;
mod command;
pub mod conditions;
pub(crate) mod idempotency;
pub(crate) mod indexes;
pub(crate) mod keys;
pub(crate) mod layers;
pub(crate) mod openapi;
mod patch;
pub(crate) mod problem;
pub(crate) mod range;
pub(crate) mod sessions;
mod short_errors;
pub(crate) mod stats;
pub(crate) mod tables;
pub mod url;
pub(crate) mod values;
pub(crate) mod watch;

use problem::Problem;

/// The timeout of an operation.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Extra room in a JSON body for the members around the values.
const JSON_OVERHEAD_BYTES: usize = 64 << 10;

/// The response to a request, or the problem that prevented it.
pub(crate) type ApiResult = Result<Response, Problem>;

/// The state that all handlers share.
#[derive(Clone)]
pub(crate) struct Api {
    operations: Arc<Operations>,
    /// Who makes the request.
    caller: Caller,
    client: ClientPresence,
    /// The trace of the request.
    trace: Trace,
}

/// Each request gets the operations with its own caller and trace.
impl FromRequestParts<Api> for Api {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, Infallible> {
        let traces = &api.operations.node().traces;
        let trace = traces.from_headers(|name| parts.headers.get(name)?.to_str().ok());
        let caller = parts.extensions.get::<Caller>().cloned().unwrap_or(Caller::Anonymous);
        let client =
            parts.extensions.get::<Arc<ClientConnection>>().map_or(&api.client, |client| &client.presence);
        Ok(Self { operations: Arc::clone(&api.operations), caller, client: client.clone(), trace })
    }
}

/// The routes under `/api/v1` and `/problems`.
pub(crate) fn router(operations: Operations) -> Router {
    let config = Arc::clone(&operations.node().config);
    let access = Arc::clone(&operations.node().access);
    let (router, document) = openapi::routes().split_for_parts();
    let router = router
        .with_state(Api {
            operations: Arc::new(operations),
            caller: Caller::Anonymous,
            client: ClientPresence::default(),
            trace: Trace::None,
        })
        .merge(openapi::pages(document))
        .merge(api_docs::routes());
    let router = authentication::authenticate(router, &access)
        .fallback(no_such_path)
        .method_not_allowed_fallback(no_such_method);
    layers::with_middleware(router, &config.cors_origins)
}

impl Api {
    /// The size limits of requests.
    pub(crate) fn config(&self) -> &NodeConfig {
        &self.operations.node().config
    }

    /// The maximum size of a JSON body that carries this many bytes of values. Quotes, escapes and
    /// base64 may double their size.
    pub(crate) fn max_json_bytes(value_bytes: usize) -> usize {
        value_bytes.saturating_mul(2).saturating_add(JSON_OVERHEAD_BYTES)
    }

    /// The node as a member of its cluster.
    pub(crate) fn member(&self) -> Result<Arc<Member>, Problem> {
        self.operations.check_data()?;
        Ok(self.operations.member()?)
    }

    /// Executes an operation on data.
    pub(crate) async fn run<O: TypedOperation>(&self, operation: O) -> Result<O::Response, Problem> {
        self.member()?;
        let operations = &self.operations;
        Ok(operations.run(&self.context(), operation).await?)
    }

    /// Returns one page of a scan.
    pub(crate) async fn scan(&self, request: &ScanRequest) -> Result<ScanResponse, Problem> {
        self.member()?;
        let operations = &self.operations;
        Ok(operations.scan(&self.context(), request).await?)
    }

    /// Returns one page of an index query.
    pub(crate) async fn query(&self, request: &QueryRequest) -> Result<QueryResponse, Problem> {
        self.member()?;
        let operations = &self.operations;
        Ok(operations.query(&self.context(), request).await?)
    }

    pub(crate) fn node_names(&self) -> Result<views::NodeNames, Problem> {
        Ok(views::NodeNames::new(&self.member()?.map_response().nodes))
    }

    /// Executes an admin call.
    pub(crate) async fn admin<C: ReceivedCall>(&self, call: C) -> Result<C::Response, Problem> {
        self.member()?;
        Ok(self.operations.admin(&self.context(), call).await?)
    }

    fn operations(&self) -> Operations {
        self.operations.with_caller(self.caller.clone()).with_client(self.client.clone())
    }

    fn context(&self) -> Context {
        self.operations().context(REQUEST_TIMEOUT).in_trace(self.trace.clone())
    }
}

/// Builds a JSON response.
pub(crate) fn json<T: Serialize>(status: StatusCode, body: &T) -> ApiResult {
    let text = serde_json::to_vec(body).map_err(|error| failure::internal(error.to_string()))?;
    Ok((status, [(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))], text).into_response())
}

/// Whether the client prefers the raw bytes of a value to JSON.
pub(crate) fn prefers_bytes(headers: &HeaderMap) -> bool {
    let mut bytes = 0.0_f32;
    let mut json = 0.0_f32;
    let ranges = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    for range in ranges.flat_map(|value| value.split(',')) {
        let mut parts = range.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default().to_ascii_lowercase();
        let quality =
            parts.find_map(|part| part.strip_prefix("q=")).map_or(1.0, |q| q.parse().unwrap_or(0.0));
        match name.as_str() {
            "application/octet-stream" => bytes = quality,
            "application/json" => json = quality,
            _ => {}
        }
    }
    bytes > 0.0 && bytes >= json
}

async fn no_such_path(OriginalUri(uri): OriginalUri) -> Problem {
    Problem::new(
        Reason::NotFound,
        format!("the path {:?} does not exist: /api/v1/docs lists all paths", uri.path()),
    )
}

async fn no_such_method(OriginalUri(uri): OriginalUri, request: Request) -> Problem {
    let detail = format!(
        "the path {:?} does not support {}: to use a key of that name, send it as ?key=…; /api/v1/docs lists all \
         methods",
        uri.path(),
        request.method()
    );
    Problem::new(problem::Kind::MethodNotAllowed, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raw_bytes_are_sent_only_if_the_client_prefers_them() {
        let wants = |accept: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::ACCEPT, accept.parse().unwrap());
            prefers_bytes(&headers)
        };
        assert!(wants("application/octet-stream"));
        assert!(wants("application/octet-stream, */*;q=0.1"));
        assert!(!wants("*/*"));
        assert!(!wants("application/json, application/octet-stream;q=0.5"));
        assert!(!wants("application/octet-stream;q=0"));
        assert!(!prefers_bytes(&HeaderMap::new()));
    }
}
