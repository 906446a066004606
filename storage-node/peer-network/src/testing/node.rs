//! A node for tests: its peers, its listener and its replicas.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::stream::{BoxStream, Stream};
use internal::peer_server::Peer as PeerContract;
#[cfg_attr(
    not(test),
    expect(clippy::wildcard_imports, reason = "the service names most of the messages")
)]
use internal::*;
use parking_lot::Mutex;
use placement::{ClusterId, NodeId};
use prost::Message as _;
use proto::OperationKind;
use proto::v1::{GetResponse, Item, Operation, Result};
use runtime::seams::network::ByteStream;
use runtime::seams::simulation;
use storage::disk::DiskMonitor;
use tokio::net::TcpListener;
use tonic::transport::server::{Connected, TcpIncoming};
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

use super::simulated;
use crate::acceptor::accept;
use crate::counters::Counters;
use crate::endpoint::{Endpoint, Replicas};
use crate::forward::ForwardHandler;
use crate::inbound::Inbound;
use crate::peers::{AddressBook, Identity, PeerSettings, Peers};
use crate::rpc;
use crate::scratch::Scratch;
use crate::throttle::SnapshotThrottle;

pub fn cluster() -> ClusterId {
    ClusterId(Uuid::from_u128(42))
}

pub fn node_id(number: u64) -> NodeId {
    NodeId(Uuid::from_u128(u128::from(number)))
}

/// The addresses of all nodes of a test.
#[derive(Default)]
pub struct TestAddressBook(pub Mutex<HashMap<NodeId, String>>);

impl AddressBook for TestAddressBook {
    fn peer_address(&self, node: NodeId) -> Option<String> {
        self.0.lock().get(&node).cloned()
    }
}

/// The replicas of a node, and its handler for forwarded operations.
#[derive(Default)]
pub struct TestReplicas {
    pub endpoints: Mutex<HashMap<(u64, u64), Arc<dyn Endpoint>>>,
    /// More replicas, which are not in `endpoints`.
    pub more_replicas: Mutex<Option<Arc<dyn Replicas>>>,
    /// Forwarded operations wait while this is locked.
    pub(crate) gate: tokio::sync::Mutex<()>,
}

impl Replicas for TestReplicas {
    fn endpoint(&self, group: u64, replica: u64) -> Option<Arc<dyn Endpoint>> {
        let own = self.endpoints.lock().get(&(group, replica)).cloned();
        own.or_else(|| self.more_replicas.lock().as_ref()?.endpoint(group, replica))
    }
}

#[tonic::async_trait]
impl ForwardHandler for TestReplicas {
    async fn operate(&self, request: ForwardRequest) -> ForwardResponse {
        drop(self.gate.lock().await);
        let operation = Operation::decode(request.operation).unwrap().operation;
        let Some(OperationKind::Get(get)) = operation else { return ForwardResponse::default() };
        let item = Item { key: get.key, ..Default::default() };
        let result = Result::from(GetResponse { item: Some(item) }).encode_to_vec().into();
        ForwardResponse { result, ..ForwardResponse::default() }
    }
}

/// A node with a peer listener.
pub struct Node {
    pub id: NodeId,
    pub peers: Arc<Peers>,
    pub(crate) inbound: Arc<Inbound>,
    pub replicas: Arc<TestReplicas>,
    pub throttle: Arc<SnapshotThrottle>,
    pub received: Arc<Counters>,
    server: tokio::task::JoinHandle<()>,
    folder: tempfile::TempDir,
}

impl Node {
    /// Starts a node of the default cluster and adds its address to the book.
    pub async fn start(number: u64, book: &Arc<TestAddressBook>) -> Self {
        Self::start_in(cluster(), number, book).await
    }

    pub(crate) async fn start_in(cluster: ClusterId, number: u64, book: &Arc<TestAddressBook>) -> Self {
        let identity = Identity { cluster, node: node_id(number) };
        let folder = tempfile::tempdir().unwrap();
        let disk = Arc::new(DiskMonitor::new(folder.path(), 0).unwrap());
        let scratch = Arc::new(Scratch::open(folder.path().join("scratch"), disk).unwrap());
        let throttle = Arc::new(SnapshotThrottle::new(0));
        let sent = Arc::new(Counters::default());
        let received = Arc::new(Counters::default());
        let settings = PeerSettings::default();
        let addresses = Arc::clone(book) as Arc<dyn AddressBook>;
        let peers =
            Peers::new(identity, addresses, settings, scratch, Arc::clone(&throttle), sent, Arc::default());
        let holds = Arc::new(TestReplicas::default());
        let inbound = Arc::new(Inbound::new(
            &peers,
            Arc::clone(&holds) as Arc<dyn Replicas>,
            Arc::clone(&holds) as Arc<dyn ForwardHandler>,
            Arc::clone(&received),
        ));
        let (address, server) = if simulated::is_active() {
            let (address, incoming) = simulated::listen();
            (address, serve(&inbound, incoming))
        } else {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            (address, serve(&inbound, TcpIncoming::from(listener).with_nodelay(Some(true))))
        };
        book.0.lock().insert(identity.node, address);
        Self { id: identity.node, peers, inbound, replicas: holds, throttle, received, server, folder }
    }

    pub fn add_replica(&self, group: u64, replica: u64, endpoint: Arc<dyn Endpoint>) {
        self.replicas.endpoints.lock().insert((group, replica), endpoint);
    }

    pub fn scratch_is_empty(&self) -> bool {
        std::fs::read_dir(self.folder.path().join("scratch")).unwrap().next().is_none()
    }

    /// Breaks all connections to a peer.
    pub fn disconnect(&self, node: NodeId) {
        use crate::connection::ConnectionKind::{Control, Log, Operations};
        let peer = self.peers.peer(node);
        [Log, Control, Operations].into_iter().for_each(|kind| peer.connection(kind).disconnect());
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.peers.close();
        self.inbound.close();
        self.server.abort();
        // A real node would have aborted the process.
        let stops = simulation::take_stops();
        assert!(stops.is_empty() || std::thread::panicking(), "{stops:?}");
    }
}

fn serve<C: Connected + ByteStream>(
    inbound: &Arc<Inbound>,
    incoming: impl Stream<Item = io::Result<C>> + Send + 'static,
) -> tokio::task::JoinHandle<()> {
    let inbound = Arc::clone(inbound);
    let server = rpc::server().add_service(rpc::service(Service(Arc::clone(&inbound))));
    let accepted = accept(incoming, move |transport| {
        let inbound = Arc::clone(&inbound);
        tokio::spawn(async move { inbound.serve(transport).await });
    });
    tokio::spawn(server.serve_with_incoming(accepted).map(|ended| ended.unwrap()))
}

/// The parts of the peer service that this module implements.
struct Service(Arc<Inbound>);

fn not_implemented<T>() -> std::result::Result<Response<T>, Status> {
    Err(Status::unimplemented("not in this test"))
}

#[tonic::async_trait]
impl PeerContract for Service {
    type WatchMapStream = BoxStream<'static, std::result::Result<WatchMapResponse, Status>>;

    async fn snapshot(
        &self,
        request: Request<Streaming<SnapshotChunk>>,
    ) -> std::result::Result<Response<SnapshotResponse>, Status> {
        self.0.snapshot(request).await
    }

    async fn register(
        &self,
        _: Request<RegisterRequest>,
    ) -> std::result::Result<Response<RegisterResponse>, Status> {
        not_implemented()
    }

    async fn watch_map(
        &self,
        _: Request<WatchMapRequest>,
    ) -> std::result::Result<Response<Self::WatchMapStream>, Status> {
        not_implemented()
    }

    async fn ping_node(
        &self,
        _: Request<PingNodeRequest>,
    ) -> std::result::Result<Response<PingNodeResponse>, Status> {
        not_implemented()
    }

    async fn report(
        &self,
        _: Request<ReportRequest>,
    ) -> std::result::Result<Response<ReportResponse>, Status> {
        not_implemented()
    }

    async fn change_replicas(
        &self,
        _: Request<ChangeReplicasRequest>,
    ) -> std::result::Result<Response<ChangeReplicasResponse>, Status> {
        not_implemented()
    }

    async fn group_status(
        &self,
        _: Request<GroupStatusRequest>,
    ) -> std::result::Result<Response<GroupStatusResponse>, Status> {
        not_implemented()
    }

    type FetchSnapshotStream = futures::stream::Empty<std::result::Result<SnapshotChunk, Status>>;

    async fn fetch_snapshot(
        &self,
        _: Request<internal::FetchSnapshotRequest>,
    ) -> std::result::Result<Response<Self::FetchSnapshotStream>, Status> {
        not_implemented()
    }

    type WatchPartitionStream = futures::stream::Empty<std::result::Result<WatchPartitionResponse, Status>>;

    async fn watch_partition(
        &self,
        _: Request<WatchPartitionRequest>,
    ) -> std::result::Result<Response<Self::WatchPartitionStream>, Status> {
        not_implemented()
    }

    async fn meta_call(
        &self,
        _: Request<MetaCallRequest>,
    ) -> std::result::Result<Response<MetaCallResponse>, Status> {
        not_implemented()
    }
}
