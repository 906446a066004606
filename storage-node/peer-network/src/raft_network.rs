//! The network interface for openraft.

use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use internal::AppendRequest;
use internal::message::Body;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption, RPCTypes,
    RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::storage::Snapshot;
use openraft::type_config::alias::SnapshotOf;
use raft_log::log_store::LogStore;
use raft_log::type_config::{ReplicaLocation, TypeConfig, Vote};
use runtime::seams::clock;
use tokio::time::Instant;

use super::connection::{ConnectionKind, PeerConnection, Route, backoff};
use super::leader_lease::LeaderLease;
use super::liveness::STARVED_TIMEOUT;
use super::peers::{Peer, Peers};
use super::pipeline::{AppendPipeline, RpcResult, unreachable};
use super::snapshot_files::SnapshotFiles;
use super::snapshot_sender::{SendError, SnapshotSender};
use super::timer_signals::{HeartbeatResponse, TimerSignals};
use super::wire;

/// The backoff while the node of a replica does not respond. It is reset when the node responds
/// again. Its end is only a precaution.
const UNRESPONSIVE_BACKOFF: Duration = Duration::from_secs(60);
/// A node that was only restarted is contacted sooner than the next ping would find it.
const RESTART_DURATION: Duration = Duration::from_secs(2);
/// The response to a heartbeat is late after this many heartbeat intervals.
const LATE_RESPONSE_INTERVALS: u32 = 2;

/// Creates the connections of one replica to the other replicas of its group.
#[derive(Clone)]
pub struct NetworkFactory {
    peers: Arc<Peers>,
    group: u64,
    from: u64,
    lease: Arc<LeaderLease>,
    signals: Arc<TimerSignals>,
    log: Option<LogStore>,
}

impl NetworkFactory {
    pub(super) fn new(peers: Arc<Peers>, group: u64, from: u64, lease: Arc<LeaderLease>) -> Self {
        Self { peers, group, from, lease, signals: Arc::default(), log: None }
    }

    /// Sets the log in which large entries wait for their turn.
    pub fn set_log(&mut self, log: LogStore) {
        self.log = Some(log);
    }

    /// The replica's lease as the leader.
    pub fn lease(&self) -> Arc<LeaderLease> {
        Arc::clone(&self.lease)
    }

    pub fn signals(&self) -> Arc<TimerSignals> {
        Arc::clone(&self.signals)
    }

    fn network(&self, append_connection: ConnectionKind, to: u64, location: ReplicaLocation) -> Network {
        let route = Route { group: self.group, from: self.from, to };
        let lease = Arc::clone(&self.lease);
        Network {
            peer: self.peers.peer(location.node),
            route,
            append_connection,
            lease,
            signals: self.signals(),
            late_response: None,
            log: None,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = Network;

    async fn new_client(&mut self, target: u64, node: &ReplicaLocation) -> Network {
        Network { log: self.log.clone(), ..self.network(ConnectionKind::Log, target, *node) }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &ReplicaLocation) -> Network {
        self.network(ConnectionKind::Control, target, *node)
    }

    // Snapshots use a connection of their own, whichever client sends them.
    async fn new_snapshot_client(&mut self, target: u64, node: &ReplicaLocation) -> Network {
        self.network(ConnectionKind::Log, target, *node)
    }
}

/// The connection to one other replica.
pub struct Network {
    peer: Arc<Peer>,
    route: Route,
    /// The connection for appends. The client for heartbeats uses the control connection.
    append_connection: ConnectionKind,
    lease: Arc<LeaderLease>,
    signals: Arc<TimerSignals>,
    late_response: Option<LateResponse>,
    log: Option<LogStore>,
}

/// The late response to the last heartbeat.
struct LateResponse {
    received_at: Instant,
    /// What the heartbeat has asked for.
    hibernate: bool,
}

impl Network {
    /// Sends a request over the control connection. A response still counts after openraft's timeout. Otherwise a
    /// starved cluster would repeat all its work, and complete none.
    async fn request(
        &self,
        what: RPCTypes,
        body: Body,
        option: &RPCOption,
    ) -> Result<Body, RPCError<TypeConfig>> {
        let timeout = option.hard_ttl().max(STARVED_TIMEOUT);
        let call = self.peer.connection(ConnectionKind::Control).call(self.route, body);
        match tokio::time::timeout(timeout, call).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error)) => {
                let Route { group, to, .. } = self.route;
                tracing::debug!(group, to, ?what, %error, "a request to a replica failed");
                Err(unreachable(error))
            }
            Err(_) => {
                Err(Timeout { action: what, id: self.route.from, target: self.route.to, timeout }.into())
            }
        }
    }

    /// openraft accepts writes only within a lease from the start of a successful heartbeat, which a late response has
    /// used up. So that response also answers the heartbeat that has waited behind it. Reads do not depend on this:
    /// [`LeaderLease`] counts only messages that were sent.
    async fn heartbeat(
        &mut self,
        mut append: AppendEntriesRequest<TypeConfig>,
        option: &RPCOption,
    ) -> RpcResult {
        let interval = option.hard_ttl();
        let hibernate = self.signals.ask_to_hibernate();
        // A heartbeat that starts or ends hibernation must be sent.
        if let Some(late) = self.late_response.take()
            && late.hibernate == hibernate
            && late.received_at.elapsed() < interval
        {
            return Ok(Ok(append.prev_log_id));
        }
        append.leader_commit = self.lease.follower_commit(append.leader_commit);
        let body = Body::Append(AppendRequest { hibernate, ..wire::encode_append(&append, 0, 0) });
        let sent = clock::now();
        let Body::AppendResponse(answer) = self.request(RPCTypes::AppendEntries, body, option).await? else {
            return Err(unexpected_response());
        };
        let lease_ms = answer.lease_ms;
        let response = HeartbeatResponse {
            term: append.vote.leader_id().term,
            sent,
            committed: append.leader_commit.min(append.prev_log_id),
            hibernates: answer.hibernates,
        };
        let result = wire::decode_append_result(answer).map_err(unreachable)?.map_err(unreachable)?;
        if result.is_ok() {
            self.lease.record_acknowledgement(self.route.to, response.term, sent, lease_ms);
            self.signals.record_response(self.route.to, response);
            let is_late = sent.elapsed() > interval * LATE_RESPONSE_INTERVALS;
            self.late_response = is_late.then(|| LateResponse { received_at: clock::now(), hibernate });
        }
        Ok(result)
    }
}

impl NetBackoff<TypeConfig> for Network {
    /// Replicas on a node that does not respond cause no work. `raft::timers` resets
    /// their backoff when the node responds again.
    fn backoff(&self) -> Option<Backoff> {
        let peer = Arc::clone(&self.peer);
        let delay = move |failures| match peer.is_unresponsive(RESTART_DURATION) {
            true => UNRESPONSIVE_BACKOFF,
            false => backoff(failures),
        };
        Some(Backoff::new((1..).map(delay)))
    }
}

impl NetStreamAppend<TypeConfig> for Network {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, RpcResult>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            let results: BoxStream<'s, _> = match self.append_connection {
                ConnectionKind::Control => Box::pin(heartbeats(self, input, option)),
                ConnectionKind::Log | ConnectionKind::Operations => {
                    let timeout = self.peer.shared.settings.append_timeout.max(option.soft_ttl());
                    let connection = Arc::clone(self.peer.connection(self.append_connection));
                    let lease = Arc::clone(&self.lease);
                    let log = self.log.clone();
                    match AppendPipeline::open(
                        &connection,
                        self.route,
                        input,
                        timeout,
                        lease.clone(),
                        log.clone(),
                    ) {
                        Ok(pipeline) => Box::pin(pipeline),
                        Err((input, _)) => Box::pin(open_with_first_append(
                            connection, self.route, input, timeout, lease, log,
                        )),
                    }
                }
            };
            Ok(results)
        })
    }
}

/// The results if the connection is in its backoff, and rejects the pipeline. It may be open again
/// when there is something to send. If the stream failed without taking an append, each idle group
/// would reopen it again and again while the peer is down.
fn open_with_first_append<S>(
    connection: Arc<PeerConnection>,
    route: Route,
    input: S,
    timeout: Duration,
    lease: Arc<LeaderLease>,
    log: Option<LogStore>,
) -> impl Stream<Item = RpcResult> + Send
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    let opened = async move {
        // The stream can end without an append. openraft panics if it is polled again then.
        let mut input = input.fuse();
        let first = input.next().await;
        let input = futures::stream::iter(first).chain(input);
        match AppendPipeline::open(&connection, route, input, timeout, lease, log) {
            Ok(pipeline) => pipeline.left_stream(),
            Err((_, error)) => futures::stream::iter([Err(unreachable(error))]).right_stream(),
        }
    };
    futures::stream::once(opened).flatten()
}

/// Each heartbeat has its own stream. So sequential requests are as good as a pipeline, and leave
/// no state at the receiver.
fn heartbeats<S>(
    network: &mut Network,
    input: S,
    option: RPCOption,
) -> impl Stream<Item = RpcResult> + Send + '_
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    futures::stream::unfold(Some((network, input, option)), |state| async move {
        let (network, mut input, option) = state?;
        let append = input.next().await?;
        let result = network.heartbeat(append, &option).await;
        let continues = matches!(result, Ok(Ok(_)));
        if !continues {
            network.signals.forget(network.route.to);
        }
        Some((result, continues.then_some((network, input, option))))
    })
}

impl NetVote<TypeConfig> for Network {
    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.signals.record_campaign();
        let body = Body::Vote(wire::encode_vote_request(&request));
        match self.request(RPCTypes::Vote, body, &option).await? {
            Body::VoteResponse(answer) => wire::decode_vote_response(answer).map_err(unreachable),
            _ => Err(unexpected_response()),
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.signals.record_campaign();
        let body = Body::PreVote(wire::encode_vote_request(&request));
        match self.request(RPCTypes::PreVote, body, &option).await? {
            Body::PreVoteResponse(answer) => wire::decode_vote_response(answer).map_err(unreachable),
            _ => Err(unexpected_response()),
        }
    }
}

impl NetTransferLeader<TypeConfig> for Network {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        // The term of the message counts: this replica may be the leader of another term by now.
        self.lease.release(request.from_leader().leader_id().term);
        let body = Body::Transfer(wire::encode_transfer(&request));
        match self.request(RPCTypes::TransferLeader, body, &option).await? {
            Body::TransferResponse(answer) => {
                wire::decode_transfer_result(answer, &request).map_err(unreachable)
            }
            _ => Err(unexpected_response()),
        }
    }
}

impl NetSnapshot<TypeConfig> for Network {
    type SnapshotData = SnapshotFiles;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotFiles>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        const PIECE: (usize, usize) = (256 << 10, 1 << 20);
        let sender = SnapshotSender {
            peer: Arc::clone(&self.peer),
            route: self.route,
            piece: option.snapshot_chunk_size().unwrap_or(PIECE.1).clamp(PIECE.0, PIECE.1),
        };
        let Snapshot { meta, snapshot } = snapshot;
        tokio::pin!(cancel);
        let sent = tokio::select! {
            biased;
            closed = &mut cancel => return Err(StreamingError::Closed(closed)),
            sent = sender.send(vote, &meta, snapshot) => sent,
        };
        let result = sent.map(SnapshotResponse::new).map_err(|error| match error {
            // openraft stops the whole replica after a storage error. A full scratch folder is no
            // reason for that: the next attempt may succeed.
            SendError::NotAdmitted { .. } => {
                tracing::debug!(group = self.route.group, to = self.route.to, %error, "a snapshot is delayed");
                StreamingError::Unreachable(Unreachable::from_string(error.to_string()))
            }
            SendError::Files(_) | SendError::Rejected { .. } | SendError::Stalled(_) => {
                let mut text = error.to_string();
                if let Some(source) = std::error::Error::source(&error) {
                    text = format!("{text}: {source}");
                }
                tracing::warn!(
                    group = self.route.group,
                    to = self.route.to,
                    why = text,
                    "a snapshot could not be sent"
                );
                StreamingError::Unreachable(Unreachable::from_string(text))
            }
        });
        if result.is_err() {
            // The backoff of snapshots cannot be reset, so it must not begin before the node
            // responds.
            tokio::select! {
                closed = cancel => return Err(StreamingError::Closed(closed)),
                () = self.peer.shared.liveness.wait_until_responsive(self.peer.node()) => {}
            }
        }
        result
    }
}

fn unexpected_response() -> RPCError<TypeConfig> {
    unreachable("unexpected kind of response from the peer")
}
