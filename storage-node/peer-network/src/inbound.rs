//! Receives messages from peers and passes them to local replicas.
//!
//! The loop that reads frames never waits for a replica. Each pipeline has a queue for its appends,
//! as long as the maximum number of appends in flight. Every other request is processed by its own
//! task, and the number of these tasks is limited. Responses go through a send queue and are sent
//! as frames, like requests.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use internal::message::Body;
use internal::{
    AppendRequest, AppendResponse, ForwardResponse, Hello, Message, Rejected, SnapshotChunk, SnapshotOffer,
    SnapshotOfferResponse, SnapshotResponse,
};
use openraft::raft::AppendEntriesRequest;
use placement::{ClusterId, NodeId};
use prost::Message as _;
use proto::v1::error_detail::Detail;
use proto::v1::{Failure, Operation, Reason, WrongCluster};
use raft_log::type_config::{TypeConfig, Vote};
use runtime::memory::{Pools, Purpose, Reservation, SMALL_RESULT_BYTES, UserId};
use runtime::seams::network::ByteStream;
use state_machine::sizes::SEND_QUEUE_BYTES;
use storage::disk::DiskMonitor;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::acceptor::InboundConnection;
use super::connection::Route;
use super::counters::Counters;
use super::endpoint::{Endpoint, Replicas};
use super::forward::ForwardHandler;
use super::links::Links;
use super::liveness::Liveness;
use super::peers::{Identity, Peers};
use super::pipeline::MAX_APPENDS_IN_FLIGHT;
use super::reachability::Reachability;
use super::relay::Relay;
use super::removed_nodes::RemovedNodes;
use super::send_queue::{Frames, QueueLimits, SendQueue};
use super::snapshot_admission::SnapshotAdmission;
use super::snapshot_receiver::{FileReceiver, SnapshotReceiver};
use super::transport::FramedTransport;
use super::wire;

/// The maximum number of concurrent operations of one stream, and the same for votes and
/// heartbeats. Over it, an operation fails with a retry delay and other requests are rejected.
const MAX_CONCURRENT_REQUESTS: usize = 4096;
/// The maximum size of the responses that wait for a slow peer. Over it, operations fail with a
/// retry delay.
const RESPONSE_QUEUE_LIMITS: QueueLimits = QueueLimits { bytes: SEND_QUEUE_BYTES, messages: 65_536 };
/// The maximum time until a peer has identified itself.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// Receives messages from peers.
pub struct Inbound {
    shared: Arc<Shared>,
    snapshots: SnapshotReceiver,
    relay: Relay,
    links: Arc<Links>,
}

struct Shared {
    identity: Identity,
    replicas: Arc<dyn Replicas>,
    forwarded: Arc<dyn ForwardHandler>,
    liveness: Arc<Liveness>,
    reachability: Arc<Reachability>,
    removed_nodes: Arc<RemovedNodes>,
    counters: Arc<Counters>,
    snapshot_admission: Arc<SnapshotAdmission>,
    disk: Arc<DiskMonitor>,
    pools: Pools,
    lease_ms: u32,
    closing: CancellationToken,
}

impl Inbound {
    /// Creates a receiver for these replicas and for forwarded operations. It shares the identity,
    /// the settings and the scratch folder of `peers`, and what is known about the other nodes.
    pub fn new(
        peers: &Peers,
        replicas: Arc<dyn Replicas>,
        forwarded: Arc<dyn ForwardHandler>,
        counters: Arc<Counters>,
    ) -> Self {
        let identity = peers.shared.identity;
        let settings = peers.shared.settings;
        let disk = Arc::clone(peers.shared.scratch.disk());
        let admission = Arc::clone(&peers.shared.snapshot_admission);
        let snapshots = SnapshotReceiver {
            identity,
            replicas: Arc::clone(&replicas),
            files: FileReceiver {
                settings,
                scratch: Arc::clone(&peers.shared.scratch),
                counters: Arc::clone(&counters),
            },
            admission: Arc::clone(&admission),
            removed_nodes: Arc::clone(&peers.shared.removed_nodes),
        };
        let shared = Shared {
            identity,
            replicas,
            forwarded,
            liveness: Arc::clone(peers.liveness()),
            reachability: Arc::clone(&peers.shared.reachability),
            removed_nodes: Arc::clone(&peers.shared.removed_nodes),
            counters,
            snapshot_admission: admission,
            disk,
            pools: peers.load().pools.clone(),
            lease_ms: u32::try_from(settings.lease_duration.as_millis()).unwrap_or(u32::MAX),
            closing: CancellationToken::new(),
        };
        Self {
            shared: Arc::new(shared),
            snapshots,
            relay: Relay::new(identity.cluster),
            links: Arc::clone(peers.links()),
        }
    }

    /// Serves a connection until it ends.
    pub async fn serve(&self, connection: InboundConnection<impl ByteStream>) {
        match connection {
            InboundConnection::Framed(transport) => self.serve_frames(transport).await,
            InboundConnection::Relay(caller) => {
                let open = |address: String| {
                    self.shared.reachability.is_peer(&address).then(|| self.links.open_directly(address))
                };
                let relaying = self.relay.serve(Box::new(caller), open);
                if let Some(Err(error)) = self.shared.closing.run_until_cancelled(relaying).await {
                    tracing::debug!(%error, "a relayed connection has failed");
                }
            }
        }
    }

    async fn serve_frames(&self, mut transport: FramedTransport) {
        let first = tokio::time::timeout(HELLO_TIMEOUT, transport.next()).await;
        let Ok(Some(Ok(first))) = first else { return };
        match self.shared.check(first.hello) {
            Ok((peer, hello)) => {
                let answer = Hello { from_node: hello.to_node, to_node: hello.from_node, ..hello };
                let (exchange, answers) = Exchange::begin(&self.shared, peer, answer);
                transport.accept_large_frames(&self.shared.pools.peer_frames, peer);
                transport.send_all(answers);
                exchange.run(transport).await;
            }
            Err(refused) => transport.reject(refused.message()).await,
        }
    }

    /// The `Snapshot` call.
    pub async fn snapshot(
        &self,
        request: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<SnapshotResponse>, Status> {
        let closing = self.shared.closing.clone();
        let received = closing.run_until_cancelled(self.snapshots.receive(request)).await;
        received.unwrap_or_else(|| Err(Status::unavailable("this node is shutting down")))
    }

    /// Ends all streams. A graceful shutdown of the server would wait for them.
    pub fn close(&self) {
        self.shared.closing.cancel();
    }
}

impl Shared {
    /// Checks the first frame of a stream. Returns the node that has sent it.
    fn check(&self, hello: Option<Hello>) -> Result<(NodeId, Hello), Status> {
        let hello =
            hello.ok_or_else(|| Status::invalid_argument("the first frame of a stream must have a hello"))?;
        if hello.cluster[..] != self.identity.cluster.to_bytes() {
            return Err(wrong_cluster(self.identity.cluster, &hello.cluster));
        }
        if hello.to_node[..] != self.identity.node.to_bytes() {
            let here = self.identity.node;
            return Err(Status::not_found(format!(
                "this is node {here}, but the caller expected another node"
            )));
        }
        let peer = NodeId::from_bytes(&hello.from_node)
            .ok_or_else(|| Status::invalid_argument("the hello has no valid node id"))?;
        Ok((peer, hello))
    }

    /// Responds to the offer of a snapshot for a replica.
    fn handle_snapshot_offer(&self, route: Route, offer: SnapshotOffer) -> SnapshotOfferResponse {
        if offer.withdrawn {
            self.snapshot_admission.cancel(route);
            return SnapshotOfferResponse::default();
        }
        let Route { group, to, .. } = route;
        if self.replicas.endpoint(group, to).is_none() && !self.replicas.record_offer(group, to) {
            return SnapshotOfferResponse { rejection: replica_not_found(route), kept_files: 0 };
        }
        let admission = &self.snapshot_admission;
        let (_, kept_bytes) = admission.interrupted.progress(route, offer.transfer);
        let rejection = admission.reserve(route, offer.bytes.saturating_sub(kept_bytes)).err();
        // The previous attempt may have ended only just before the reservation.
        let (kept_files, _) = admission.interrupted.progress(route, offer.transfer);
        SnapshotOfferResponse { rejection: rejection.map_or_default(|why| why.to_string()), kept_files }
    }
}

/// Replaces a large response if there is no memory for it. Its size was unknown when the operation was accepted.
fn within_limit(
    response: ForwardResponse,
    operation: Bytes,
    queue: &SendQueue,
    mut memory: Reservation,
) -> (Body, Option<Reservation>) {
    let bytes = response.encoded_len().saturating_sub(SMALL_RESULT_BYTES);
    let is_write =
        || Operation::decode(operation).unwrap_or_default().operation.is_some_and(|kind| kind.is_write());
    // The peer repeats a read. The outcome of a write would be unknown, so that is dropped only for a slow peer.
    if memory.resize(bytes).is_ok() || !queue.is_full() && is_write() {
        memory.force_resize(bytes);
        return (Body::ForwardResponse(response), Some(memory));
    }
    let result = proto::v1::Result::from(proto::failure::response_dropped()).encode_to_vec().into();
    (Body::ForwardResponse(ForwardResponse { result, ..ForwardResponse::default() }), None)
}

/// The error for a node of another cluster.
pub(super) fn wrong_cluster(expected: ClusterId, actual: &[u8]) -> Status {
    let actual = actual.to_vec().into();
    let detail = WrongCluster { expected: expected.to_bytes().to_vec().into(), actual };
    let message = format!("this node belongs to cluster {expected}, the caller to another one");
    Failure::new(Reason::WrongCluster, message).with_detail(Detail::WrongCluster(detail)).into_status()
}

/// The error for a node that was removed from the cluster.
pub(super) fn removed_node(node: NodeId) -> String {
    format!("node {node} was removed from this cluster")
}

/// One stream from a peer.
struct Exchange {
    shared: Arc<Shared>,
    peer: NodeId,
    send_queue: SendQueue,
    ended: CancellationToken,
    calls: Arc<Semaphore>,
    pipelines: HashMap<u64, OpenPipeline>,
    /// The newest pipeline between two replicas. It replaces older ones.
    newest: HashMap<Route, u64>,
}

/// The queue of appends from one pipeline to a replica.
struct OpenPipeline {
    route: Route,
    next_sequence: u64,
    appends: mpsc::Sender<AppendEntriesRequest<TypeConfig>>,
}

impl Exchange {
    /// Also returns the frames with responses, which start with the hello.
    fn begin(shared: &Arc<Shared>, peer: NodeId, hello: Hello) -> (Self, Frames) {
        let (send_queue, answers) =
            SendQueue::new(RESPONSE_QUEUE_LIMITS, Some(hello), Arc::clone(&shared.counters));
        send_queue.open();
        let exchange = Self {
            shared: Arc::clone(shared),
            peer,
            send_queue,
            ended: shared.closing.child_token(),
            calls: Arc::new(Semaphore::new(MAX_CONCURRENT_REQUESTS)),
            pipelines: HashMap::new(),
            newest: HashMap::new(),
        };
        (exchange, answers)
    }

    async fn run(mut self, mut transport: FramedTransport) {
        let ended = self.ended.clone();
        ended
            .run_until_cancelled(async {
                // The error is at the peer or in the network. In both cases the peer opens a new
                // stream.
                while let Some(Ok(frame)) = transport.next().await {
                    self.shared.counters.frame_received(frame.messages.len());
                    for message in frame.messages {
                        self.dispatch(message);
                    }
                }
            })
            .await;
        self.ended.cancel();
        self.send_queue.close();
    }

    fn dispatch(&mut self, message: Message) {
        let Message { group, from_replica: from, to_replica: to, id, body } = message;
        let route = Route { group, from, to };
        match body {
            Some(Body::Append(append)) if append.pipeline != 0 => self.handle_append(route, append),
            Some(Body::PipelineEnd(end)) => self.end_pipeline(end.pipeline),
            Some(Body::Forward(request)) => {
                let permit = Arc::clone(&self.calls).try_acquire_owned().ok();
                let Some(permit) = permit.filter(|_| !self.send_queue.is_full()) else {
                    return self.respond(route.response(id, Body::ForwardResponse(too_busy())));
                };
                let forwarded = Arc::clone(&self.shared.forwarded);
                let queue = self.send_queue.clone();
                let operation = request.operation.clone();
                let holder = UserId(request.user).holder(Purpose::Peers);
                let memory = self.shared.pools.requests.empty_reservation(holder);
                self.respond_later(permit, route, id, async move {
                    within_limit(forwarded.operate(request).await, operation, &queue, memory)
                });
            }
            Some(Body::Ping(_)) => {
                self.shared.liveness.record_ping(self.peer);
                let cannot_reach_caller = self.shared.reachability.is_failing(self.peer);
                let pong = self.shared.liveness.pong(self.shared.disk.level(), cannot_reach_caller);
                self.respond(route.response(id, Body::Pong(pong)));
            }
            // A removed node may still forward operations, and finish those of its clients.
            Some(_) if self.shared.removed_nodes.contains(self.peer) => {
                self.respond(route.response(id, rejected(removed_node(self.peer))));
            }
            Some(Body::SnapshotOffer(offer)) => {
                let answer = Body::SnapshotOfferResponse(self.shared.handle_snapshot_offer(route, offer));
                self.respond(route.response(id, answer));
            }
            Some(body) => {
                let Ok(permit) = Arc::clone(&self.calls).try_acquire_owned() else {
                    return self
                        .respond(route.response(id, rejected("the peer has too many requests in progress")));
                };
                let Some(endpoint) = self.shared.replicas.endpoint(group, to) else {
                    return self.respond(route.response(id, rejected(replica_not_found(route))));
                };
                let lease_ms = self.shared.lease_ms;
                self.respond_later(permit, route, id, async move {
                    let body = match process_request(&*endpoint, route, body).await {
                        Ok(Body::AppendResponse(answer)) => {
                            Body::AppendResponse(AppendResponse { lease_ms, ..answer })
                        }
                        answer => answer.unwrap_or_else(rejected),
                    };
                    (body, None)
                });
            }
            None => {
                self.respond(route.response(id, rejected("this node does not support this kind of message")));
            }
        }
    }

    fn respond(&self, answer: Message) {
        // If this fails, the caller sees the end of the stream, or its timeout.
        let _ = self.send_queue.push_response(answer, None);
    }

    fn respond_later(
        &self,
        permit: OwnedSemaphorePermit,
        route: Route,
        id: u64,
        answer: impl Future<Output = (Body, Option<Reservation>)> + Send + 'static,
    ) {
        let send_queue = self.send_queue.clone();
        let ended = self.ended.clone();
        tokio::spawn(async move {
            if let Some((body, memory)) = ended.run_until_cancelled(answer).await {
                let _ = send_queue.push_response(route.response(id, body), memory);
            }
            drop(permit);
        });
    }

    fn handle_append(&mut self, route: Route, append: AppendRequest) {
        let AppendRequest { pipeline, sequence, .. } = append;
        if let Err(why) = self.queue_append(route, append) {
            self.end_pipeline(pipeline);
            let broken = wire::encode_append_result(pipeline, Err(why));
            self.respond(route.response(sequence, Body::AppendResponse(broken)));
        }
    }

    /// Adds an append to its pipeline. The first append opens the pipeline.
    fn queue_append(&mut self, route: Route, append: AppendRequest) -> Result<(), String> {
        let AppendRequest { pipeline, sequence, .. } = append;
        if self.shared.removed_nodes.contains(self.peer) {
            return Err(removed_node(self.peer));
        }
        let append = wire::decode_append(append).map_err(|error| error.to_string())?;
        check_sender(&append.vote, route)?;
        if sequence == 0 {
            self.open_pipeline(route, pipeline)?;
        }
        let open = self.pipelines.get_mut(&pipeline).filter(|open| open.route == route);
        let open = open.ok_or("no such pipeline")?;
        if open.next_sequence != sequence {
            return Err(format!("append {sequence} arrived where {} was expected", open.next_sequence));
        }
        open.next_sequence += 1;
        open.appends.try_send(append).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => "too many appends in flight".to_owned(),
            mpsc::error::TrySendError::Closed(_) => "the pipeline has ended".to_owned(),
        })
    }

    fn open_pipeline(&mut self, route: Route, pipeline: u64) -> Result<(), String> {
        let endpoint =
            self.shared.replicas.endpoint(route.group, route.to).ok_or_else(|| replica_not_found(route))?;
        if let Some(older) = self.newest.insert(route, pipeline) {
            self.pipelines.remove(&older);
        }
        let (appends, input) = mpsc::channel(MAX_APPENDS_IN_FLIGHT);
        self.pipelines.insert(pipeline, OpenPipeline { route, next_sequence: 0, appends });
        let results = endpoint.append_stream(ReceiverStream::new(input).boxed());
        let send_queue = self.send_queue.clone();
        let ended = self.ended.clone();
        let lease_ms = self.shared.lease_ms;
        tokio::spawn(async move {
            ended
                .run_until_cancelled(results.enumerate().for_each(|(sequence, result)| {
                    let answer = wire::encode_append_result(pipeline, result);
                    let answer = Body::AppendResponse(AppendResponse { lease_ms, ..answer });
                    // This response is small, so it fails only with its stream. That also stops this task.
                    let _ = send_queue.push_response(route.response(sequence as u64, answer), None);
                    std::future::ready(())
                }))
                .await;
        });
        Ok(())
    }

    /// Closes a pipeline for new appends. Queued appends are still processed.
    fn end_pipeline(&mut self, pipeline: u64) {
        if let Some(open) = self.pipelines.remove(&pipeline)
            && self.newest.get(&open.route) == Some(&pipeline)
        {
            self.newest.remove(&open.route);
        }
    }
}

/// Has a replica process a request. An error becomes a rejection with its text.
async fn process_request(endpoint: &dyn Endpoint, route: Route, body: Body) -> Result<Body, String> {
    let text = |error: wire::BadMessage| error.to_string();
    Ok(match body {
        Body::Append(append) => {
            let hibernate = append.hibernate;
            let append = wire::decode_append(append).map_err(text)?;
            let leader = append.vote;
            check_sender(&leader, route)?;
            let result = endpoint.append(append).await;
            let hibernates = matches!(result, Ok(Ok(_))) && endpoint.set_hibernation(leader, hibernate);
            Body::AppendResponse(AppendResponse { hibernates, ..wire::encode_append_result(0, result) })
        }
        Body::Vote(request) => {
            let request = wire::decode_vote_request(request).map_err(text)?;
            check_sender(&request.vote, route)?;
            Body::VoteResponse(wire::encode_vote_response(&endpoint.vote(request).await?))
        }
        Body::PreVote(request) => {
            let request = wire::decode_vote_request(request).map_err(text)?;
            check_sender(&request.vote, route)?;
            Body::PreVoteResponse(wire::encode_vote_response(&endpoint.pre_vote(request).await?))
        }
        Body::Transfer(request) => {
            let request = wire::decode_transfer(request).map_err(text)?;
            check_sender(request.from_leader(), route)?;
            Body::TransferResponse(wire::encode_transfer_result(&endpoint.transfer_leader(request).await?))
        }
        _ => return Err("the message is not a request".to_owned()),
    })
}

/// Every request carries the vote of the replica that sends it.
fn check_sender(vote: &Vote, route: Route) -> Result<(), String> {
    if vote.leader_id().voted_for == route.from {
        return Ok(());
    }
    Err(format!("replica {} sent the vote of another replica: {vote}", route.from))
}

fn replica_not_found(route: Route) -> String {
    format!("replica {} of group {} is not on this node", route.to, route.group)
}

fn rejected(why: impl Into<String>) -> Body {
    Body::Rejected(Rejected { why: why.into() })
}

fn too_busy() -> ForwardResponse {
    let message = "too many forwarded operations are in progress";
    let result = proto::v1::Result::from(Failure::new(Reason::ForwardQueueFull, message));
    ForwardResponse { result: result.encode_to_vec().into(), ..ForwardResponse::default() }
}
