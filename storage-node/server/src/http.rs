//! The HTTP protocol: health probes, metrics, the REST API and the web console.
//!
//! ```text
//!     GET /livez      200 while the process serves requests
//!     GET /readyz     200 while the node can serve clients; otherwise 503 with the reason
//!     GET /metrics    all metrics, for Prometheus
//!         /actuator/… the same under the names of Spring Boot
//!         /api/v1/…   the REST API for data, tables and the cluster: see `rest`
//!         /console    the web console
//! ```
//!
//! Once security is required, all but `/livez`, `/readyz` and `/actuator/health` need a user.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use futures::FutureExt;
use instance::Node;
use runtime::admission::pacer::Pacer;
use runtime::config::AllowedHosts;
use runtime::observability::Protocol;
use runtime::observability::metrics::{self, Metrics};
use runtime::security::access::AccessControl;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::connections::{self, Connections, Listener};

pub(crate) mod authentication;
pub(crate) mod connection;
pub mod console;
pub(crate) mod hosts;
pub mod rest;
pub mod session;

#[cfg(test)]
mod tests;

/// How long a shutdown waits for running requests.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// The readiness of a node.
pub(crate) trait Health: Send + Sync + 'static {
    /// Succeeds if the node can serve clients. The error says in plain words why it cannot.
    fn ready(&self) -> Result<(), String>;
}

impl Health for Node {
    fn ready(&self) -> Result<(), String> {
        Node::ready(self).map_err(|why| why.to_string())
    }
}

/// The state behind the probes and `/metrics`.
#[derive(Clone)]
struct ProbeState {
    health: Arc<dyn Health>,
    metrics: Arc<Metrics>,
    pacer: Arc<Pacer>,
}

/// The routes of the probes and of `/metrics`, also under the names that Spring Boot has for them.
pub(crate) fn router(
    health: Arc<dyn Health>,
    metrics: Arc<Metrics>,
    pacer: Arc<Pacer>,
    access: &Arc<AccessControl>,
) -> Router {
    let state = ProbeState { health, metrics, pacer };
    let metrics = Router::new()
        .route("/metrics", get(metrics_text))
        .route("/actuator/metrics", get(metrics_text))
        .route("/actuator/info", get(async || Redirect::temporary("/api/v1/cluster/status")))
        .route_layer(axum::middleware::from_fn(rest::layers::with_memory_accounting))
        .with_state(state.clone());
    let probes = Router::new()
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .route("/actuator/health", get(readyz));
    probes.with_state(state).merge(authentication::authenticate(metrics, access))
}

/// The maximum number of connections over the limit that get a response from the probes at once.
const MAX_PROBES_OVER_LIMIT: usize = 16;
/// The response to all further connections.
const OVERLOADED_RESPONSE: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\ncontent-length: 0\r\nretry-after: 1\r\nconnection: close\r\n\r\n";

/// Serves HTTP until `shutdown.stop` is cancelled, then waits a few seconds for running requests.
///
/// A connection over the limit may still send one request to `probes`, so that Kubernetes does not
/// take a busy node for dead. Requests to host names that are not allowed are rejected.
pub(crate) async fn serve(
    listener: Listener,
    routers: Routers,
    allowed: AllowedHosts,
    connections: Arc<Connections>,
    shutdown: Shutdown,
) {
    serve_until(listener, routers, allowed, connections, shutdown, SHUTDOWN_TIMEOUT).await;
}

/// The two steps in which an HTTP listener ends.
#[derive(Debug, Clone, Default)]
pub(crate) struct Shutdown {
    /// Once this is cancelled, each response closes its connection. So clients move to other nodes
    /// without a failed request.
    pub leaving: CancellationToken,
    /// Cancelling this closes the listener and the idle connections.
    pub stop: CancellationToken,
}

/// The routers of an HTTP listener.
#[derive(Debug, Clone)]
pub(crate) struct Routers {
    /// For admitted connections.
    pub admitted: Router,
    /// For connections over the limit.
    pub probes: Router,
}

async fn serve_until(
    listener: Listener,
    Routers { admitted: all, probes }: Routers,
    allowed: AllowedHosts,
    connections: Arc<Connections>,
    shutdown: Shutdown,
    grace_period: Duration,
) {
    let stop = shutdown.stop.clone();
    let shutdown_timeout = {
        let stop = stop.clone();
        async move {
            stop.cancelled().await;
            tokio::time::sleep(grace_period).await;
        }
    };
    let allowed = Arc::new(allowed);
    let all = hosts::reject_unknown_hosts(all, &allowed);
    let handle = move |stream, permit, stop| {
        let shutdown = Shutdown { leaving: shutdown.leaving.child_token(), stop };
        connection::serve(stream, permit, all.clone(), shutdown)
    };
    let spare = Arc::new(Semaphore::new(MAX_PROBES_OVER_LIMIT));
    let reject = connections::reject_with(OVERLOADED_RESPONSE);
    let stopped = stop.clone();
    let busy = probes.fallback(async || (StatusCode::SERVICE_UNAVAILABLE, [(header::RETRY_AFTER, "1")]));
    let busy = hosts::reject_unknown_hosts(busy, &allowed);
    let refuse = move |stream, client| match Arc::clone(&spare).try_acquire_owned() {
        Ok(permit) => connection::serve_one_request(stream, client, busy.clone(), stopped.clone())
            .map(|()| drop(permit))
            .boxed(),
        Err(_) => reject(stream, client),
    };
    let serving = connections::serve(listener, Protocol::Http, connections, refuse, stop, handle);
    tokio::select! {
        () = serving => {}
        () = shutdown_timeout => {}
    }
}

async fn livez() -> &'static str {
    "ok\n"
}

async fn readyz(State(shown): State<ProbeState>) -> Response {
    match shown.health.ready() {
        Ok(()) => "ok\n".into_response(),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response(),
    }
}

async fn metrics_text(State(shown): State<ProbeState>) -> Response {
    shown.pacer.wait_for_turn().await;
    ([(header::CONTENT_TYPE, metrics::CONTENT_TYPE)], shown.metrics.text()).into_response()
}
