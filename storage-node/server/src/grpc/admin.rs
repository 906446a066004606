//! The service `trilith.v1.Admin`. Most calls are forwarded to the metadata leader.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt};
use instance::{Member, Node, ReceivedCall};
use parking_lot::Mutex;
use prost::Message as _;
use proto::admin::Effect;
use proto::v1::admin_server::Admin;
use proto::v1::{self, MapRequest, MapResponse};
use router::Context;
use runtime::seams::clock;
use runtime::security::access::{Action, Caller};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::connection::GrpcConnection;
use super::{no_memory, status};

/// The longest interval between two messages to a client that watches the partition map. It allows
/// the client to detect a dead node.
const MAX_MAP_INTERVAL: Duration = Duration::from_secs(5);
/// How often the map is checked for changes. Leaders can change without a new map revision.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(250);

type MapStream = BoxStream<'static, Result<MapResponse, Status>>;

/// The service for cluster administration.
#[derive(Clone)]
pub(crate) struct AdminService {
    node: Arc<Node>,
    poller: Arc<MapPoller>,
}

/// Polls the map once for all clients that watch it. A poll asks each replica for its leader.
struct MapPoller {
    /// The time of the last poll, and its result.
    last: Mutex<(Instant, Arc<MapResponse>)>,
}

impl MapPoller {
    /// Waits for the next poll.
    async fn next(&self, member: &Member) -> Arc<MapResponse> {
        let previous = self.last.lock().0;
        let now = clock::now();
        // Without a watch, the polls have stopped.
        let start = if previous + LEADER_POLL_INTERVAL > now { previous } else { now };
        tokio::time::sleep_until(start + LEADER_POLL_INTERVAL).await;
        let (polled, map) = &mut *self.last.lock();
        if *polled <= now {
            let current = member.map_response();
            // Watches compare the pointers first.
            if current != **map {
                *map = Arc::new(current);
            }
            *polled = clock::now();
        }
        Arc::clone(map)
    }
}

impl AdminService {
    /// Creates the service of a node.
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self { node, poller: Arc::new(MapPoller { last: Mutex::new((clock::now(), Arc::default())) }) }
    }

    async fn call<C: ReceivedCall>(&self, request: Request<C>) -> Result<Response<C::Response>, Status> {
        let connection = request.extensions().get::<GrpcConnection>().cloned();
        let (context, call) = receive(request);
        let is_read = call.rule().1 == Effect::ReadOnly;
        let response = self.node.admin(&context, call).await.map_err(status)?;
        // The gate counts each response even over the limit, because it may report a change.
        if let Some(connection) = connection.filter(|_| is_read) {
            connection.memory.reserve(response.encoded_len()).map_err(no_memory)?;
        }
        Ok(Response::new(response))
    }

    fn map_stream(&self, request: Request<MapRequest>) -> Result<Response<MapStream>, Status> {
        let (context, request) = receive(request);
        self.node.access.check(context.protocol, &context.caller, Action::Inspect).map_err(status)?;
        self.node.check_data().map_err(status)?;
        let Ok(member) = self.node.member() else {
            let empty = stream::once(std::future::ready(Ok(MapResponse::default())));
            return Ok(Response::new(empty.boxed()));
        };
        let current = member.map_response();
        let first = stream::once(std::future::ready(Ok(current.clone())));
        if !request.watch {
            return Ok(Response::new(first.boxed()));
        }
        let stop = member.client_stream_end();
        let access = Arc::clone(&self.node.access);
        let caller = context.caller;
        let poller = Arc::clone(&self.poller);
        let changes = stream::unfold(Some(Arc::new(current)), move |previous| {
            let member = Arc::clone(&member);
            let access = Arc::clone(&access);
            let caller = caller.clone();
            let poller = Arc::clone(&poller);
            async move {
                let mut previous = previous?;
                let last_sent = clock::now();
                loop {
                    let current = poller.next(&member).await;
                    // The user may have been dropped meanwhile.
                    if let Err(failure) = access.policy().check(&caller, Action::Inspect) {
                        return Some((Err(status(failure)), None));
                    }
                    let has_changed = !Arc::ptr_eq(&current, &previous) && current != previous;
                    if has_changed || last_sent.elapsed() > MAX_MAP_INTERVAL {
                        return Some((Ok(MapResponse::clone(&current)), Some(current)));
                    }
                    previous = current;
                }
            }
        });
        Ok(Response::new(first.chain(changes).take_until(stop.cancelled_owned()).boxed()))
    }
}

macro_rules! service {
    ($($group:ident { $($method:ident($request:ident) -> $response:ident: $rule:expr;)* })*) => {
        #[tonic::async_trait]
        impl Admin for AdminService {
            type MapStream = MapStream;

            async fn map(&self, request: Request<MapRequest>) -> Result<Response<MapStream>, Status> {
                self.map_stream(request)
            }

            $($(async fn $method(&self, request: Request<v1::$request>) -> Result<Response<v1::$response>, Status> {
                self.call(request).await
            })*)*
        }
    };
}

proto::admin_calls!(service);

/// The context of a request, with the caller that the gate has authenticated.
fn receive<Q>(request: Request<Q>) -> (Context, Q) {
    let (metadata, mut extensions, request) = request.into_parts();
    (Context::from_metadata(&metadata, extensions.remove().unwrap_or(Caller::Anonymous)), request)
}
