//! The service `trilith.v1.Admin`. Most calls are forwarded to the metadata leader.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt};
use proto::v1::admin_server::Admin;
use proto::v1::{self, MapRequest, MapResponse};
use storage_node::node::{Node, ReceivedCall};
use storage_node::router::Context;
use storage_node::security::access::{Action, Caller};
use tonic::{Request, Response, Status};

use super::status;

/// The longest interval between two messages to a client that watches the partition map. It allows
/// the client to detect a dead node.
const MAX_MAP_INTERVAL: Duration = Duration::from_secs(5);
/// How often the map is checked for changes. Leaders can change without a new map revision.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(250);

type MapStream = BoxStream<'static, Result<MapResponse, Status>>;

/// The service for cluster administration.
#[derive(Clone)]
pub struct AdminService {
    node: Arc<Node>,
}

impl AdminService {
    /// Creates the service of a node.
    pub fn new(node: Arc<Node>) -> Self {
        Self { node }
    }

    async fn call<C: ReceivedCall>(&self, request: Request<C>) -> Result<Response<C::Response>, Status> {
        let (context, call) = receive(request);
        self.node.admin(&context, call).await.map(Response::new).map_err(status)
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
        let stop = member.closing();
        let (access, caller) = (Arc::clone(&self.node.access), context.caller);
        let changes = stream::unfold(Some(current), move |previous| {
            let (member, access, caller) = (Arc::clone(&member), Arc::clone(&access), caller.clone());
            async move {
                let previous = previous?;
                let last_sent = storage_node::seams::clock::now();
                loop {
                    tokio::time::sleep(LEADER_POLL_INTERVAL).await;
                    // The user may have been dropped meanwhile.
                    if let Err(failure) = access.policy().check(&caller, Action::Inspect) {
                        return Some((Err(status(failure)), None));
                    }
                    let current = member.map_response();
                    if current != previous || last_sent.elapsed() > MAX_MAP_INTERVAL {
                        return Some((Ok(current.clone()), Some(current)));
                    }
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
