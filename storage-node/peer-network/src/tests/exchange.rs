//! Tests of peer connections and pipelines against a replica that records its requests.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt};
use internal::ForwardRequest;
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::errors::RPCError;
use openraft::network::{NetStreamAppend, NetVote, RPCOption, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use parking_lot::Mutex;
use placement::{ClusterId, PartitionId, ReplicaId};
use prost::Message as _;
use proto::ResultKind;
use proto::v1::{GetRequest, Operation};
use raft_log::type_config::{Entry, EntryData, LogId, ReplicaLocation, SnapshotMeta, TypeConfig, Vote};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Semaphore;
use uuid::Uuid;

use super::{DEADLINE, all_applied, eventually};
use crate::connection::ConnectionKind;
use crate::endpoint::Endpoint;
use crate::forward::ForwardError;
use crate::liveness::ping_peers;
use crate::raft_network::Network;
use crate::snapshot_files::SnapshotFiles;
use crate::testing::node::{Node, TestAddressBook, node_id};

/// A replica that accepts all requests and records them.
pub(crate) struct Recorder {
    /// Each append takes one permit.
    pub permits: Arc<Semaphore>,
    pub appended: AtomicUsize,
    /// The delay of the response to a heartbeat.
    pub heartbeat_delay: Option<Duration>,
    /// The commit index in each append.
    pub commit_indexes: Arc<Mutex<Vec<Option<u64>>>>,
    /// The number of append streams that were dropped.
    pub streams_ended: Arc<AtomicUsize>,
    /// The files of each snapshot.
    pub installed: Mutex<Vec<Vec<Vec<u8>>>>,
}

impl Default for Recorder {
    fn default() -> Self {
        Self {
            permits: Arc::new(Semaphore::new(Semaphore::MAX_PERMITS)),
            appended: AtomicUsize::new(0),
            heartbeat_delay: None,
            commit_indexes: Arc::default(),
            streams_ended: Arc::default(),
            installed: Mutex::default(),
        }
    }
}

struct DropCounter(Arc<AtomicUsize>);

impl Drop for DropCounter {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[expect(clippy::unnecessary_wraps, reason = "it is the type of a replica's result")]
fn flushed(append: &AppendEntriesRequest<TypeConfig>) -> AppendResult<TypeConfig> {
    Ok(append.entries.last().map(Entry::log_id).or(append.prev_log_id))
}

#[tonic::async_trait]
impl Endpoint for Recorder {
    fn append_stream(
        &self,
        input: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
    ) -> BoxStream<'static, Result<AppendResult<TypeConfig>, String>> {
        let permits = Arc::clone(&self.permits);
        let commit_indexes = Arc::clone(&self.commit_indexes);
        let counted = DropCounter(Arc::clone(&self.streams_ended));
        input
            .then(move |append| {
                let DropCounter(_) = &counted;
                let permits = Arc::clone(&permits);
                commit_indexes.lock().push(append.leader_commit.map(|id| id.index()));
                async move {
                    permits.acquire().await.map_err(|error| error.to_string())?.forget();
                    Ok(flushed(&append))
                }
            })
            .boxed()
    }

    async fn append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, String> {
        self.appended.fetch_add(1, Ordering::Relaxed);
        self.commit_indexes.lock().push(request.leader_commit.map(|id| id.index()));
        if let Some(delay) = self.heartbeat_delay {
            tokio::time::sleep(delay).await;
        }
        Ok(flushed(&request))
    }

    async fn vote(&self, request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, String> {
        Ok(VoteResponse::new(request.vote, request.last_log_id, true))
    }

    async fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, String> {
        Ok(VoteResponse::new(request.vote, None, false))
    }

    async fn transfer_leader(
        &self,
        _: TransferLeaderRequest<TypeConfig>,
    ) -> Result<TransferLeaderResponse<TypeConfig>, String> {
        Ok(Ok(()))
    }

    async fn install_snapshot(
        &self,
        vote: Vote,
        _: SnapshotMeta,
        files: SnapshotFiles,
    ) -> Result<Vote, String> {
        let SnapshotFiles::Received(received) = files else { return Err("not received".to_owned()) };
        let read = received.files().iter().map(std::fs::read).collect::<Result<_, _>>();
        self.installed.lock().push(read.map_err(|error| error.to_string())?);
        Ok(vote)
    }
}

fn option() -> RPCOption {
    RPCOption::new(Duration::from_secs(5))
}

fn append(index: u64, bytes: usize) -> AppendEntriesRequest<TypeConfig> {
    let payload = EntryPayload::Normal(EntryData(vec![0; bytes].into()));
    AppendEntriesRequest {
        vote: Vote::new_committed(1, 1),
        prev_log_id: index.checked_sub(1).map(|index| LogId::new_term_index(1, index)),
        entries: vec![Entry::new(LogId::new_term_index(1, index), payload)],
        leader_commit: None,
    }
}

/// The network from replica 1 on `node` to replica 2 on node 2.
async fn network_to_second(node: &Node, group: u64) -> Network {
    let mut factory = node.peers.factory(PartitionId(group), ReplicaId(1), all_applied());
    factory.new_client(2, &ReplicaLocation { node: node_id(2) }).await
}

async fn results(
    network: &mut Network,
    appends: Vec<AppendEntriesRequest<TypeConfig>>,
) -> Vec<Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>> {
    let stream = network.stream_append(futures::stream::iter(appends), option()).await;
    tokio::time::timeout(DEADLINE, stream.unwrap().collect()).await.unwrap()
}

#[tokio::test]
async fn appends_are_pipelined_in_order_and_share_frames() {
    let book = Arc::new(TestAddressBook::default());
    let first = Node::start(1, &book).await;
    let second = Node::start(2, &book).await;
    let recorder = Arc::new(Recorder::default());
    second.add_replica(1, 2, recorder.clone());
    let mut network = network_to_second(&first, 1).await;
    let answers = results(&mut network, (0..1000).map(|index| append(index, 100)).collect()).await;
    let indexes: Vec<_> =
        answers.into_iter().map(|answer| answer.unwrap().unwrap().unwrap().index()).collect();
    assert_eq!(indexes, (0..1000).collect::<Vec<_>>());
    let sent = first.peers.counters().read();
    assert!(sent.messages_sent >= 1000, "{sent:?}");
    assert!(sent.frames_sent * 2 < sent.messages_sent, "frames were not shared: {sent:?}");
    eventually("the receiver drops the pipeline", || recorder.streams_ended.load(Ordering::Relaxed) == 1)
        .await;
}

#[tokio::test]
async fn a_large_append_waits_for_that_of_another_group_and_a_small_one_does_not() {
    let book = Arc::new(TestAddressBook::default());
    let first = Node::start(1, &book).await;
    let second = Node::start(2, &book).await;
    let slow = Arc::new(Recorder { permits: Arc::new(Semaphore::new(0)), ..Recorder::default() });
    let fast = Arc::new(Recorder::default());
    for (group, recorder) in [(1, &slow), (2, &fast), (3, &fast)] {
        second.add_replica(group, 2, recorder.clone());
    }
    let send = async |group, bytes| {
        let answers = results(&mut network_to_second(&first, group).await, vec![append(0, bytes)]).await;
        assert!(matches!(answers[..], [Ok(Ok(_))]), "{answers:?}");
    };
    futures::join!(send(1, 9 << 20), send(2, 9 << 20), async {
        send(3, 10).await;
        assert_eq!(fast.commit_indexes.lock().len(), 1, "both large appends were sent");
        slow.permits.add_permits(1);
    });
}

/// An append without entries is replaced by the next append. It is sent only if none follows.
#[tokio::test]
async fn a_commit_index_is_sent_with_the_next_append() {
    let book = Arc::new(TestAddressBook::default());
    let first = Node::start(1, &book).await;
    let second = Node::start(2, &book).await;
    second.add_replica(1, 2, Arc::new(Recorder::default()));
    let mut network = network_to_second(&first, 1).await;
    let (send, input) = tokio::sync::mpsc::channel(10);
    let notice = |index: u64| AppendEntriesRequest { entries: Vec::new(), ..append(index + 1, 0) };
    let input = tokio_stream::wrappers::ReceiverStream::new(input);
    let mut results = network.stream_append(input, option()).await.unwrap();
    let mut index = async || {
        let next = tokio::time::timeout(DEADLINE, results.next()).await.unwrap();
        next.map(|result| result.unwrap().unwrap().unwrap().index())
    };
    // The first appends search for the end of the common log.
    send.send(notice(0)).await.unwrap();
    assert_eq!(index().await, Some(0));
    for each in [notice(0), append(1, 10), notice(1), notice(1), append(2, 10)] {
        send.send(each).await.unwrap();
    }
    assert_eq!((index().await, index().await), (Some(1), Some(2)));
    send.send(notice(2)).await.unwrap();
    assert_eq!(index().await, Some(2), "no append followed");
    send.send(notice(2)).await.unwrap();
    drop(send);
    assert_eq!((index().await, index().await), (Some(2), None), "it is sent before the stream ends");
}

/// Otherwise a follower could show data that a read at the leader does not find yet.
#[tokio::test]
async fn followers_commit_no_more_than_their_leader_has_applied() {
    let book = Arc::new(TestAddressBook::default());
    let first = Node::start(1, &book).await;
    let second = Node::start(2, &book).await;
    let recorder = Arc::new(Recorder::default());
    second.add_replica(1, 2, recorder.clone());
    let id = |index| Some(LogId::new_term_index(1, index));
    let applied = Arc::new(AtomicU64::new(0));
    let shown = Arc::clone(&applied);
    let applied_up_to = Box::new(move || id(shown.load(Ordering::Relaxed)));
    let mut factory = first.peers.factory(PartitionId(1), ReplicaId(1), applied_up_to);
    let location = ReplicaLocation { node: second.id };
    let mut network = factory.new_client(2, &location).await;

    let (send, input) = tokio::sync::mpsc::channel(10);
    let input = tokio_stream::wrappers::ReceiverStream::new(input);
    let mut results = network.stream_append(input, option()).await.unwrap();
    send.send(AppendEntriesRequest { leader_commit: id(3), ..append(4, 10) }).await.unwrap();
    assert!(matches!(results.next().await, Some(Ok(Ok(_)))), "entries are not delayed");
    let notice = AppendEntriesRequest { entries: Vec::new(), leader_commit: id(4), ..append(5, 0) };
    send.send(notice.clone()).await.unwrap();
    let early = tokio::time::timeout(Duration::from_millis(50), results.next()).await;
    assert!(early.is_err(), "the follower may commit too much: {early:?}");
    applied.store(4, Ordering::Relaxed);
    assert!(matches!(results.next().await, Some(Ok(Ok(_)))));
    assert_eq!(*recorder.commit_indexes.lock(), [Some(0), Some(4)]);

    applied.store(2, Ordering::Relaxed);
    let mut heartbeats = factory.new_heartbeat_client(2, &location).await;
    self::results(&mut heartbeats, vec![notice]).await;
    assert_eq!(recorder.commit_indexes.lock().last(), Some(&Some(2)));
}

#[tokio::test]
async fn appends_larger_than_a_message_arrive() {
    let book = Arc::new(TestAddressBook::default());
    let first = Node::start(1, &book).await;
    let second = Node::start(2, &book).await;
    second.add_replica(1, 2, Arc::new(Recorder::default()));
    let mut large = append(0, 16 << 20);
    large.entries.extend((1..4).flat_map(|index| append(index, 9 << 20).entries));
    let answers = results(&mut network_to_second(&first, 1).await, vec![large]).await;
    let last = answers.into_iter().last().unwrap().unwrap().unwrap();
    assert_eq!(last, Some(LogId::new_term_index(1, 3)));
}

#[tokio::test]
async fn a_slow_replica_does_not_delay_others() {
    let book = Arc::new(TestAddressBook::default());
    let first = Node::start(1, &book).await;
    let second = Node::start(2, &book).await;
    let slow = Arc::new(Recorder { permits: Arc::new(Semaphore::new(0)), ..Recorder::default() });
    second.add_replica(1, 2, slow.clone());
    second.add_replica(2, 2, Arc::new(Recorder::default()));
    let mut to_slow = network_to_second(&first, 1).await;
    let waiting = tokio::spawn(async move {
        results(&mut to_slow, (0..500).map(|index| append(index, 10)).collect()).await
    });
    eventually("the queue of the slow replica is full", || second.received.read().messages_received >= 64)
        .await;
    let answers =
        results(&mut network_to_second(&first, 2).await, (0..500).map(|index| append(index, 10)).collect())
            .await;
    assert_eq!(answers.len(), 500);
    slow.permits.add_permits(500);
    assert_eq!(waiting.await.unwrap().into_iter().flatten().count(), 500);
}

#[tokio::test]
async fn a_pipeline_without_responses_ends_with_an_error() {
    crate::testing::simulated::begin();
    let book = Arc::new(TestAddressBook::default());
    let first = Node::start(1, &book).await;
    let second = Node::start(2, &book).await;
    second.add_replica(
        1,
        2,
        Arc::new(Recorder { permits: Arc::new(Semaphore::new(1)), ..Recorder::default() }),
    );
    let mut network = network_to_second(&first, 1).await;
    let brief = RPCOption::new(Duration::from_millis(100));
    let appends = futures::stream::iter((0..3).map(|index| append(index, 10)));
    let answers: Vec<_> = network.stream_append(appends, brief).await.unwrap().collect().await;
    assert_eq!(answers.len(), 2);
    assert!(matches!(&answers[..], [Ok(Ok(_)), Err(RPCError::Unreachable(_))]), "{answers:?}");
}

#[tokio::test]
async fn requests_fail_with_their_connection_which_is_then_reopened() {
    let book = Arc::new(TestAddressBook::default());
    let first = Node::start(1, &book).await;
    let second = Node::start(2, &book).await;
    let recorder = Arc::new(Recorder { permits: Arc::new(Semaphore::new(0)), ..Recorder::default() });
    second.add_replica(1, 2, recorder.clone());
    let mut network = network_to_second(&first, 1).await;
    let waiting = tokio::spawn(async move { results(&mut network, vec![append(0, 10)]).await });
    eventually("the append arrives", || second.received.read().messages_received >= 1).await;
    first.disconnect(second.id);
    assert!(matches!(waiting.await.unwrap()[..], [Err(RPCError::Unreachable(_))]));
    eventually("the receiver drops the stream", || recorder.streams_ended.load(Ordering::Relaxed) == 1).await;
    recorder.permits.add_permits(100);
    let answers = results(&mut network_to_second(&first, 1).await, vec![append(0, 10)]).await;
    assert!(matches!(answers[..], [Ok(Ok(Some(_)))]), "{answers:?}");
}

/// Otherwise lost nodes that return could overwrite what was written since a recovery.
#[tokio::test]
async fn raft_messages_of_removed_nodes_are_rejected_also_on_open_streams() {
    let book = Arc::new(TestAddressBook::default());
    let first = Node::start(1, &book).await;
    let second = Node::start(2, &book).await;
    let recorder = Arc::new(Recorder::default());
    second.add_replica(1, 2, recorder.clone());
    let mut network = network_to_second(&first, 1).await;
    let vote = VoteRequest::new(Vote::new(9, 1), None);
    assert!(network.vote(vote.clone(), option()).await.unwrap().vote_granted);
    assert!(matches!(results(&mut network, vec![append(0, 10)]).await[..], [Ok(Ok(_))]));
    let received = recorder.commit_indexes.lock().len();

    second.peers.removed_nodes().add([first.id]);
    for _ in 0..2 {
        let rejected = network.vote(vote.clone(), option()).await.unwrap_err().to_string();
        assert!(rejected.contains("was removed from this cluster"), "{rejected}");
        assert!(matches!(results(&mut network, vec![append(1, 10)]).await[..], [Err(_)]));
        first.disconnect(second.id);
        eventually("the backoff after the disconnection has ended", || {
            first.peers.peer(second.id).connection(ConnectionKind::Control).stream().is_ok()
        })
        .await;
    }
    let forwarded = first.peers.forward(second.id, get("k", DEADLINE)).await;
    forwarded.expect("the node can finish the operations of its clients");
    assert_eq!(recorder.commit_indexes.lock().len(), received);
}

#[tokio::test]
async fn pings_to_a_removed_node_end_with_the_first_failure() {
    let book = Arc::new(TestAddressBook::default());
    let first = Node::start(1, &book).await;
    let [removed, other] = [2, 3].map(|number| first.peers.peer(node_id(number)).node());
    first.peers.removed_nodes().add([removed]);
    let pings = tokio::spawn(ping_peers(Arc::clone(&first.peers), Duration::from_millis(5), DEADLINE));
    let fails = |node| first.peers.liveness().is_unresponsive(node, Duration::ZERO);
    eventually("both nodes have failed a ping", || fails(removed) && fails(other)).await;

    let second = Node::start(2, &book).await;
    let third = Node::start(3, &book).await;
    eventually("the other node gets pings", || third.received.read().messages_received >= 20).await;
    assert_eq!(second.received.read().messages_received, 0);
    pings.abort();
}

/// openraft applies its backoff before it provides an append. Without this, it would retry in a
/// busy loop.
#[tokio::test]
async fn an_unreachable_peer_is_reported_only_after_an_append_was_taken() {
    let book = Arc::new(TestAddressBook::default());
    let first = Node::start(1, &book).await;
    let mut network = network_to_second(&first, 1).await;
    let answers = results(&mut network, vec![append(0, 10)]).await;
    assert!(matches!(answers[..], [Err(RPCError::Unreachable(_))]), "the address is unknown: {answers:?}");
    let (send, input) = tokio::sync::mpsc::channel(1);
    let input = tokio_stream::wrappers::ReceiverStream::new(input);
    let mut rejected = network.stream_append(input, option()).await.unwrap();
    assert!(rejected.next().now_or_never().is_none(), "no append was taken yet");
    send.send(append(0, 10)).await.unwrap();
    let answer = tokio::time::timeout(DEADLINE, rejected.next()).await.unwrap();
    assert!(matches!(answer, Some(Err(RPCError::Unreachable(_)))), "{answer:?}");
}

/// openraft panics if a stream of appends that has ended is polled again.
#[tokio::test]
async fn a_stream_may_end_without_an_append_while_the_peer_becomes_reachable() {
    let book = Arc::new(TestAddressBook::default());
    let first = Node::start(1, &book).await;
    let mut network = network_to_second(&first, 1).await;
    let (send, receive) = tokio::sync::mpsc::channel(1);
    let input =
        futures::stream::unfold(receive, |mut receive| async { Some((receive.recv().await?, receive)) });
    let mut answers = network.stream_append(input.boxed(), option()).await.unwrap();
    assert!(answers.next().now_or_never().is_none(), "no append was taken yet");

    let second = Node::start(2, &book).await;
    second.add_replica(1, 2, Arc::new(Recorder::default()));
    eventually("the peer is reachable", || {
        first.peers.peer(second.id).connection(ConnectionKind::Log).stream().is_ok()
    })
    .await;
    drop(send);
    let answer = tokio::time::timeout(DEADLINE, answers.next()).await.unwrap();
    assert!(answer.is_none(), "{answer:?}");
}

#[tokio::test]
async fn heartbeats_and_votes_use_the_control_connection() {
    let book = Arc::new(TestAddressBook::default());
    let first = Node::start(1, &book).await;
    let second = Node::start(2, &book).await;
    let recorder = Arc::new(Recorder::default());
    second.add_replica(1, 2, recorder.clone());
    let location = ReplicaLocation { node: second.id };
    let mut factory = first.peers.factory(PartitionId(1), ReplicaId(1), all_applied());
    let mut network = factory.new_heartbeat_client(2, &location).await;
    let heartbeat = AppendEntriesRequest { entries: Vec::new(), ..append(5, 0) };
    let answers = results(&mut network, vec![heartbeat]).await;
    assert!(matches!(answers[..], [Ok(Ok(Some(id)))] if id.index() == 4), "{answers:?}");
    assert_eq!(recorder.appended.load(Ordering::Relaxed), 1);
    let request = VoteRequest::new(Vote::new(2, 1), None);
    assert!(network.vote(request.clone(), option()).await.unwrap().vote_granted);
    assert!(!network.pre_vote(request, option()).await.unwrap().vote_granted);
    // A vote of another replica than the sender is rejected.
    let foreign = VoteRequest::new(Vote::new(2, 3), None);
    let rejected = network.vote(foreign, option()).await.unwrap_err();
    assert!(rejected.to_string().contains("vote of another"), "{rejected}");
}

#[tokio::test]
async fn requests_to_a_missing_replica_are_rejected() {
    let book = Arc::new(TestAddressBook::default());
    let first = Node::start(1, &book).await;
    let _second = Node::start(2, &book).await;
    let mut network = network_to_second(&first, 1).await;
    let answers = results(&mut network, vec![append(0, 1)]).await;
    assert!(
        matches!(&answers[..], [Err(RPCError::Unreachable(why))] if why.to_string().contains("is not on this node"))
    );
    let vote = network.vote(VoteRequest::new(Vote::new(2, 1), None), option()).await;
    assert!(matches!(vote, Err(RPCError::Unreachable(_))), "{vote:?}");
}

fn get(key: &str, timeout: Duration) -> ForwardRequest {
    let get = GetRequest { key: key.to_owned().into(), ..Default::default() };
    ForwardRequest {
        operation: Operation::from(get).encode_to_vec().into(),
        timeout_ms: u64::try_from(timeout.as_millis()).unwrap(),
        ..Default::default()
    }
}

#[tokio::test]
async fn another_cluster_and_another_node_are_rejected_before_delivery() {
    let book = Arc::new(TestAddressBook::default());
    let first = Node::start(1, &book).await;
    let foreign = Node::start_in(ClusterId(Uuid::from_u128(9)), 2, &book).await;
    let rejected = first.peers.forward(foreign.id, get("k", DEADLINE)).await.unwrap_err();
    assert!(
        matches!(&rejected, ForwardError::NotSent { why, .. } if why.contains("belongs to cluster")),
        "{rejected}"
    );
    // The address of node 3 belongs to node 4.
    let fourth = Node::start(4, &book).await;
    let address = book.0.lock().get(&fourth.id).cloned().unwrap();
    book.0.lock().insert(node_id(3), address);
    let rejected = first.peers.forward(node_id(3), get("k", DEADLINE)).await.unwrap_err();
    assert!(
        matches!(&rejected, ForwardError::NotSent { why, .. } if why.contains("expected another node")),
        "{rejected}"
    );
    let unknown = first.peers.forward(node_id(77), get("k", DEADLINE)).await.unwrap_err();
    assert!(matches!(&unknown, ForwardError::NotSent { why, .. } if why.contains("is unknown")), "{unknown}");
}

/// The peer takes the greeting for HTTP/2.
#[tokio::test]
async fn a_node_with_another_protocol_is_rejected_with_the_reason() {
    let book = Arc::new(TestAddressBook::default());
    let first = Node::start(1, &book).await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    book.0.lock().insert(node_id(2), listener.local_addr().unwrap().to_string());
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_exact(&mut [0; 8]).await.unwrap();
        // The settings with which HTTP/2 begins.
        stream.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
    });
    let rejected = first.peers.forward(node_id(2), get("k", DEADLINE)).await.unwrap_err();
    assert!(
        matches!(&rejected, ForwardError::NotSent { why, .. } if why.contains("peer protocol")),
        "{rejected}"
    );
}

#[tokio::test]
async fn a_silent_connection_does_not_delay_others() {
    let book = Arc::new(TestAddressBook::default());
    let first = Node::start(1, &book).await;
    let second = Node::start(2, &book).await;
    let address = book.0.lock().get(&second.id).cloned().unwrap();
    let _silent = tokio::net::TcpStream::connect(address).await.unwrap();
    let answered = first.peers.forward(second.id, get("k", DEADLINE)).await;
    assert!(answered.is_ok(), "{answered:?}");
}

#[tokio::test]
async fn forwarded_operations_have_a_result_or_a_clear_error() {
    let book = Arc::new(TestAddressBook::default());
    let first = Node::start(1, &book).await;
    let second = Node::start(2, &book).await;
    let keys: Vec<String> = (0..200).map(|number| format!("key {number}")).collect();
    let asked = keys.iter().map(|key| first.peers.forward(second.id, get(key, DEADLINE)));
    let answers = futures::future::join_all(asked).await;
    let answered: HashSet<_> = answers
        .into_iter()
        .map(|answer| match proto::v1::Result::decode(answer.unwrap().result).unwrap().result.unwrap() {
            ResultKind::Get(get) => String::from_utf8(get.item.unwrap().key.to_vec()).unwrap(),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(answered, keys.into_iter().collect());

    let _closed = second.replicas.gate.lock().await;
    let late = first.peers.forward(second.id, get("k", Duration::from_millis(50))).await;
    assert!(matches!(late, Err(ForwardError::Unknown { .. })), "{late:?}");
    let before = second.received.read().messages_received;
    let peers = Arc::clone(&first.peers);
    let waiting = tokio::spawn(async move { peers.forward(node_id(2), get("k", DEADLINE)).await });
    eventually("the operation arrives", || second.received.read().messages_received > before).await;
    first.disconnect(second.id);
    let broken = waiting.await.unwrap();
    assert!(matches!(broken, Err(ForwardError::Unknown { .. })), "{broken:?}");
}
