//! The entrance of all gRPC calls: it authenticates a call before it reads the body, and counts the memory
//! of the call, its requests and its responses.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::HttpBody as _;
use axum::http::request::Parts;
use axum::http::{HeaderName, Request, Response, header};
use futures::future::BoxFuture;
use futures::{FutureExt as _, TryStreamExt as _};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use instance::Node;
use parking_lot::Mutex;
use proto::v1::{Failure, Reason};
use runtime::admission::ConnectionCalls;
use runtime::observability::Protocol;
use runtime::security::access::{Action, Caller, Transport};
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::service::Routes;
use tower::{Layer, Service, ServiceExt as _};

use super::connection::{GrpcConnection, PendingLogin};
use super::decoded_size::MessageType;
use super::kv::KvCall;
use super::requests::Requests;
use super::{MAX_MESSAGE_BYTES, no_memory, status};
use crate::connection_memory::MemoryReservation;
use crate::{Operations, basic_authentication};

const KV: &str = "/trilith.v1.KV/";
const PEER: &str = "/trilith.internal.v1.Peer/";
const HEALTH: &str = "/grpc.health.v1.Health/";
const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// The memory of a call without its messages: its task and its state in the HTTP/2 library.
const CALL_BYTES: usize = 6 << 10;
/// The memory of a header without its text.
const HEADER_BYTES: usize = 128;
/// The buffers of tonic's decoder and encoder.
const CODEC_BYTES: usize = 16 << 10;
/// The largest request of the service `Admin`.
const MAX_ADMIN_REQUEST_BYTES: usize = 1 << 20;
/// The largest request for health or reflection.
const MAX_OTHER_REQUEST_BYTES: usize = 1 << 10;

/// Who can connect to a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    /// Anyone. The metadata of a call has the name and the secret of its user.
    Clients,
    /// The owner of this node, who may do everything.
    Owner,
    /// Other nodes and the operator, who may do everything.
    Peers,
}

/// The layer around the services of a listener.
#[derive(Clone)]
pub(crate) struct Gate {
    operations: Operations,
    audience: Audience,
    /// For connections that have no memory account of their own.
    shared: GrpcConnection,
}

/// The services of a listener behind their gate.
#[derive(Clone)]
pub(crate) struct GatedRoutes(Arc<(Gate, Routes)>);

impl Gate {
    /// Creates the gate of a listener.
    pub(crate) fn new(node: &Arc<Node>, audience: Audience) -> Self {
        let shared = GrpcConnection::shared(Arc::clone(&node.admission.pools.requests));
        Self { operations: Operations::new(Arc::clone(node), Protocol::Grpc), audience, shared }
    }

    /// The caller of a call, if it may use this node.
    async fn authenticate(&self, parts: &Parts) -> Result<Caller, Failure> {
        let access = &self.operations.node().access;
        let client = parts.extensions.get::<GrpcConnection>().map(|connection| connection.memory.client());
        let is_plain =
            || parts.extensions.get::<Arc<Transport>>().is_some_and(|transport| !transport.is_secure());
        let caller = match (self.audience, client) {
            (Audience::Clients, Some(client)) => {
                let header = parts.headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
                let caller = basic_authentication::authenticate(header, client, access).await?;
                client.record_request(access, &caller)?;
                caller
            }
            // Only the listeners of simulations have no connection limit.
            (Audience::Clients, None) => Caller::Anonymous,
            // The peer port also accepts plain connections until security is required.
            (Audience::Peers, _) if is_plain() => Caller::Anonymous,
            (Audience::Owner | Audience::Peers, _) => Caller::System,
        };
        if caller == Caller::Anonymous {
            access.check(Protocol::Grpc, &caller, Action::Inspect)?;
        }
        Ok(caller)
    }
}

impl Layer<Routes> for Gate {
    type Service = GatedRoutes;

    fn layer(&self, routes: Routes) -> GatedRoutes {
        GatedRoutes(Arc::new((self.clone(), routes)))
    }
}

impl Service<Request<Body>> for GatedRoutes {
    type Response = Response<Body>;
    type Error = std::convert::Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let (gate, routes) = &*self.0;
        // Replication has its own limits, and must not fail because of other calls.
        if gate.audience == Audience::Peers && request.uri().path().starts_with(PEER) {
            return routes.clone().oneshot(request).boxed();
        }
        let (mut parts, body) = request.into_parts();
        let body = (body, parts.extensions.remove());
        let connection = parts.extensions.get().unwrap_or(&gate.shared);
        let path = parts.uri.path();
        let headers =
            parts.headers.iter().map(|(name, value)| HEADER_BYTES + name.as_str().len() + value.len());
        let memory = match connection.memory.reserve(CALL_BYTES + path.len() + headers.sum::<usize>()) {
            Ok(memory) => memory,
            Err(error) => {
                if connection.memory.client().is_unauthenticated() {
                    connection.memory.client().replace();
                }
                return async { Ok(no_memory(error).into_http()) }.boxed();
            }
        };
        let message_type = MessageType::of_method(path);
        let max_bytes = match message_type {
            Some(_) if path.starts_with(KV) => MAX_MESSAGE_BYTES,
            Some(_) => MAX_ADMIN_REQUEST_BYTES,
            None => MAX_OTHER_REQUEST_BYTES,
        };
        let requests = Requests::new(body, connection, message_type, max_bytes);
        let login = connection.begin_login();
        self.clone()
            .serve(parts, requests, memory, login)
            .map(|result| Ok(result.unwrap_or_else(Status::into_http)))
            .boxed()
    }
}

/// Whether a call is for keys and ends by itself, unlike a watch or a pipeline.
pub(crate) fn is_short_call(path: &str) -> bool {
    path.strip_prefix(KV).is_some_and(|method| !matches!(method, "Stream" | "Watch"))
}

/// Whether a call shows that its client balances over the nodes, as the published service configs do.
pub(crate) fn is_health_watch(path: &str) -> bool {
    path.strip_prefix(HEALTH) == Some("Watch")
}

impl GatedRoutes {
    /// Completes when the cluster has got a further node.
    pub(crate) async fn node_added(&self) {
        if let Ok(mut map) = self.0.0.operations.member().map(|member| member.router.watch_map()) {
            let known: BTreeSet<_> = map.borrow().map().nodes.keys().copied().collect();
            if map.wait_for(|map| map.map().nodes.keys().any(|node| !known.contains(node))).await.is_ok() {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    /// Counts the calls of a new connection.
    pub(crate) fn connection_calls(&self) -> ConnectionCalls {
        ConnectionCalls::new(Arc::clone(&self.0.0.operations.node().admission.load))
    }

    async fn serve(
        self,
        mut parts: Parts,
        requests: Requests,
        memory: MemoryReservation,
        login: Option<PendingLogin>,
    ) -> Result<Response<Body>, Status> {
        let (gate, routes) = &*self.0;
        // Probes have no user.
        let caller = match parts.uri.path().starts_with(HEALTH) {
            true => Caller::Anonymous,
            false => gate.authenticate(&parts).await.map_err(status)?,
        };
        drop(login);
        // The services get the messages decompressed.
        if parts.headers.remove(ENCODING).is_some_and(|encoding| encoding != "gzip" && encoding != "identity")
        {
            let mut rejection =
                status(Failure::new(Reason::NotSupported, "the only supported compression is gzip"));
            rejection.metadata_mut().insert("grpc-accept-encoding", MetadataValue::from_static("gzip"));
            return Err(rejection);
        }
        if let Some(method) = parts.uri.path().strip_prefix(KV).filter(|_| gate.audience != Audience::Peers) {
            let client = memory.connection().client();
            client.record_user_agent(&parts.headers);
            let operations = gate.operations.with_caller(caller).with_client(client.presence.clone());
            let metadata = MetadataMap::from_headers(parts.headers);
            let requests = requests.with_turns(operations.clone(), if method == "Stream" { 2 } else { 0 });
            return KvCall { operations, metadata, memory }.serve(method, requests).await;
        }
        parts.extensions.insert(caller);
        call_tonic(routes.clone(), parts, requests, memory).boxed().await
    }
}

/// Calls a service with tonic's codec. Its decoder keeps the buffer of the largest request, so that memory
/// stays reserved until the call ends.
async fn call_tonic(
    routes: Routes,
    parts: Parts,
    requests: Requests,
    mut memory: MemoryReservation,
) -> Result<Response<Body>, Status> {
    memory.grow(CODEC_BYTES).map_err(no_memory)?;
    let largest = Arc::new(Mutex::new(memory.connection().empty_reservation()));
    let held = Arc::clone(&largest);
    let frames = requests.map_ok(move |(message, memory)| {
        let mut largest = largest.lock();
        if memory.bytes() > largest.bytes() {
            *largest = memory;
        }
        Frame::data(message)
    });
    let Ok(response) = routes.oneshot(Request::from_parts(parts, Body::new(StreamBody::new(frames)))).await;
    // An error has only headers, which must end the stream.
    if response.body().is_end_stream() {
        return Ok(response);
    }
    // A response may report a change, so it is never dropped. Further calls are rejected instead.
    Ok(response.map(|body| {
        Body::new(body.map_frame(move |frame| {
            let _held_by_the_body = &held;
            frame.map_data(|data| memory.connection().reserve_anyway(data.len()).attach_to(data))
        }))
    }))
}
