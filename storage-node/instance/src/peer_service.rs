//! The service `trilith.internal.v1.Peer`, for other nodes only. It has its own port.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use control::meta_leader::is_not_leader;
use control::node_calls::{Dispatch as _, unknown_call};
use control::{join, map_watcher, scheduler};
use futures::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt as _};
use internal::peer_server::Peer;
use internal::{
    ChangeReplicasRequest, ChangeReplicasResponse, FetchSnapshotRequest, GroupStatusRequest,
    GroupStatusResponse, MetaCallRequest, MetaCallResponse, PingNodeRequest, PingNodeResponse,
    RegisterRequest, RegisterResponse, ReportRequest, ReportResponse, SnapshotChunk, SnapshotResponse,
    WatchMapRequest, WatchMapResponse, WatchPartitionRequest, WatchPartitionResponse,
};
use peer_network::acceptor::{InboundConnection, PeekedConnection, accept};
use peer_network::snapshot_fetch::SnapshotStream;
use placement::{ClusterId, NodeId, PartitionId, Revision};
use proto::v1::Failure;
use router::watch::remote;
use runtime::seams::network::{Acceptor, incoming};
use runtime::security::tls::ServerStream;
use tonic::{Request, Response, Status, Streaming};

use crate::{Member, Node, copy_check};

/// The longest interval between two messages to a node that watches the partition map.
const MAX_MAP_INTERVAL: Duration = Duration::from_secs(1);

/// The service for other nodes.
#[derive(Clone)]
pub struct PeerService {
    node: Arc<Node>,
}

type MapUpdateStream = Pin<Box<dyn Stream<Item = Result<WatchMapResponse, Status>> + Send>>;

impl PeerService {
    /// Creates the service of a node.
    pub fn new(node: Arc<Node>) -> Self {
        Self { node }
    }

    /// Accepts connections on the peer port, with or without TLS. Peer connections are handled here;
    /// the returned stream has the others, which use gRPC.
    pub fn accept(
        self,
        port: Box<dyn Acceptor>,
    ) -> BoxStream<'static, io::Result<PeekedConnection<ServerStream>>> {
        let tls = Arc::clone(&self.node.tls);
        let streams = incoming(port).map_ok(move |stream| tls.accept_peer(stream));
        accept(streams, move |connection| {
            tokio::spawn(self.clone().serve_connection(connection));
        })
        .boxed()
    }

    async fn serve_connection(self, connection: InboundConnection<ServerStream>) {
        match (self.member(), connection) {
            (_, InboundConnection::Relay(caller)) if !self.node.tls.may_relay(&caller) => {}
            (Ok(member), connection) => member.inbound.serve(connection).await,
            (Err(status), InboundConnection::Framed(transport)) => transport.reject(status.message()).await,
            (Err(_), InboundConnection::Relay(_)) => {}
        }
    }

    fn member(&self) -> Result<Arc<Member>, Status> {
        self.node.member().map_err(Failure::into_status)
    }

    /// The member, if the caller belongs to the same cluster.
    fn member_of(&self, cluster: &[u8]) -> Result<Arc<Member>, Status> {
        let member = self.member()?;
        match ClusterId::from_bytes(cluster) {
            Some(other) if other == member.cluster => Ok(member),
            other => Err(join::wrong_cluster(member.cluster, other.unwrap_or_default(), None).into_status()),
        }
    }
}

fn node_id(bytes: &[u8]) -> Result<NodeId, Status> {
    NodeId::from_bytes(bytes)
        .ok_or_else(|| Status::invalid_argument("the node id must be a UUID of 16 bytes"))
}

#[tonic::async_trait]
impl Peer for PeerService {
    async fn snapshot(
        &self,
        request: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<SnapshotResponse>, Status> {
        self.member()?.inbound.snapshot(request).await
    }

    type FetchSnapshotStream = SnapshotStream;

    async fn fetch_snapshot(
        &self,
        request: Request<FetchSnapshotRequest>,
    ) -> Result<Response<SnapshotStream>, Status> {
        let member = self.member_of(&request.get_ref().cluster)?;
        let pieces = member.groups.serve_copy(request.get_ref())?;
        Ok(Response::new(pieces.take_until(member.closing().cancelled_owned()).boxed()))
    }

    async fn register(
        &self,
        request: Request<RegisterRequest>,
    ) -> Result<Response<RegisterResponse>, Status> {
        self.member()?
            .admin
            .nodes
            .register(request.into_inner())
            .await
            .map(Response::new)
            .map_err(Failure::into_status)
    }

    async fn ping_node(
        &self,
        request: Request<PingNodeRequest>,
    ) -> Result<Response<PingNodeResponse>, Status> {
        let request = request.into_inner();
        let member = self.member_of(&request.cluster)?;
        let node = node_id(&request.node)?;
        let address = if node == member.node {
            self.node.addresses.peer.clone()
        } else {
            member.groups.peers().ping(node, copy_check::PING_TIMEOUT).await.unwrap_or_default()
        };
        Ok(Response::new(PingNodeResponse { address }))
    }

    type WatchMapStream = MapUpdateStream;

    async fn watch_map(
        &self,
        request: Request<WatchMapRequest>,
    ) -> Result<Response<MapUpdateStream>, Status> {
        let request = request.into_inner();
        let member = self.member_of(&request.cluster)?;
        let not_leader = WatchMapResponse {
            not_leader: true,
            meta_leader_address: member.meta_client.leader_address(),
            ..WatchMapResponse::default()
        };
        let reject =
            || -> MapUpdateStream { stream::once(std::future::ready(Ok(not_leader.clone()))).boxed() };
        // The first response is linearizable: reading the state fails on a deposed leader.
        let (Some(group), Ok(_)) = (member.meta.group(), member.meta.state().await) else {
            return Ok(Response::new(reject()));
        };
        let changes = group.applied().meta();
        let initial = (changes, Revision(request.from_revision), true);
        let meta_client = Arc::clone(&member.meta_client);
        let responses = stream::unfold(initial, move |(mut changes, known, first)| {
            let meta_client = Arc::clone(&meta_client);
            async move {
                if !first {
                    let _ = tokio::time::timeout(MAX_MAP_INTERVAL, changes.changed()).await;
                }
                if !meta_client.is_leader_with(&changes) {
                    return None;
                }
                let state = changes.borrow_and_update().clone()?;
                let response = map_watcher::map_changes(&state, known, String::new());
                let known = Revision(response.revision);
                Some((Ok(response), (changes, known, false)))
            }
        });
        let closing = member.closing();
        Ok(Response::new(responses.take_until(closing.cancelled_owned()).boxed()))
    }

    async fn report(&self, request: Request<ReportRequest>) -> Result<Response<ReportResponse>, Status> {
        let request = request.into_inner();
        let member = self.member_of(&request.cluster)?;
        let node = node_id(&request.node)?;
        let mut response = member.meta.record_report(node, request);
        if response.not_leader {
            response.meta_leader_address = member.meta_client.leader_address();
        }
        Ok(Response::new(response))
    }

    async fn change_replicas(
        &self,
        request: Request<ChangeReplicasRequest>,
    ) -> Result<Response<ChangeReplicasResponse>, Status> {
        let member = self.member()?;
        let request = request.into_inner();
        let Some(group) = member.groups.get(PartitionId(request.group)) else {
            let rejection = "this node has no replica of the partition".to_owned();
            return Ok(Response::new(ChangeReplicasResponse {
                rejection,
                ..ChangeReplicasResponse::default()
            }));
        };
        Ok(Response::new(scheduler::change_replicas(&group, request).await))
    }

    async fn group_status(
        &self,
        request: Request<GroupStatusRequest>,
    ) -> Result<Response<GroupStatusResponse>, Status> {
        let group = match self.member()?.groups.get(PartitionId(request.into_inner().group)) {
            Some(group) => Some(group.confirmed_report().await),
            None => None,
        };
        Ok(Response::new(GroupStatusResponse { absent: group.is_none(), group }))
    }

    type WatchPartitionStream = Pin<Box<dyn Stream<Item = Result<WatchPartitionResponse, Status>> + Send>>;

    async fn watch_partition(
        &self,
        request: Request<WatchPartitionRequest>,
    ) -> Result<Response<Self::WatchPartitionStream>, Status> {
        let request = request.into_inner();
        let member = self.member_of(&request.cluster)?;
        let responses = remote::serve(&member.router, &request).map_err(Failure::into_status)?.map(Ok);
        Ok(Response::new(responses.take_until(member.closing().cancelled_owned()).boxed()))
    }

    async fn meta_call(
        &self,
        request: Request<MetaCallRequest>,
    ) -> Result<Response<MetaCallResponse>, Status> {
        let MetaCallRequest { cluster, method, request } = request.into_inner();
        let member = self.member_of(&cluster)?;
        let call = member.node_calls.local.dispatch(&method, request.clone());
        let is_for_leader = call.is_none();
        let result = match call.or_else(|| member.admin.dispatch(&method, request)) {
            Some(call) => call.await,
            None => Err(unknown_call(&method)),
        };
        let response = match result {
            Ok(response) => MetaCallResponse { response, ..MetaCallResponse::default() },
            Err(failure) if is_for_leader && is_not_leader(&failure) => MetaCallResponse {
                not_leader: true,
                meta_leader_address: member.meta_client.leader_address(),
                ..MetaCallResponse::default()
            },
            Err(failure) => MetaCallResponse { failure: Some(failure), ..MetaCallResponse::default() },
        };
        Ok(Response::new(response))
    }
}
