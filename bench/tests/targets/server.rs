//! A small key-value server for tests, over real connections. It implements `KV.Get`, `KV.Put` and
//! `KV.Stream` on a map in memory, and `Admin.Map` for clients that route. It can inject faults.

mod admin;
mod kv;

use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use proto::v1::{MapResponse, NodeEntry, PartitionEntry, TableEntry, kv_server::KvServer};
use scripted::PartialAdmin as _;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;

/// The faults that the server injects.
#[derive(Debug, Clone, Default)]
pub struct Behaviour {
    /// Every n-th operation fails.
    pub fail_every: Option<u64>,
    /// Each stream fails after this many operations.
    pub break_after: Option<u64>,
}

/// The state of a server, shared by its services.
#[derive(Debug, Default)]
pub struct State {
    behaviour: Behaviour,
    /// The index of this server's partition in the partition map.
    number: usize,
    map: MapResponse,
    items: Mutex<HashMap<Bytes, Bytes>>,
    served: AtomicU64,
    misrouted: AtomicU64,
    largest_frame: AtomicUsize,
}

/// A server that runs until its runtime is dropped.
#[derive(Debug)]
pub struct Server {
    state: Arc<State>,
    endpoints: Vec<String>,
}

impl Server {
    /// Starts a server that is the leader of all partitions.
    pub async fn start(behaviour: Behaviour) -> Self {
        let (listener, address) = listen().await;
        let map = map(&[address]);
        Self::serve(listener, State { behaviour, map, ..State::default() })
    }

    /// Starts two servers. Each is the leader of half of the buckets.
    pub async fn start_two(behaviour: Behaviour) -> [Self; 2] {
        let (first, first_address) = listen().await;
        let (second, second_address) = listen().await;
        let map = map(&[first_address, second_address]);
        [(0, first), (1, second)].map(|(number, listener)| {
            let state = State { behaviour: behaviour.clone(), number, map: map.clone(), ..State::default() };
            Self::serve(listener, state)
        })
    }

    /// The listen address.
    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// The number of stored keys.
    pub fn keys(&self) -> usize {
        self.state.items.lock().unwrap().len()
    }

    /// The number of received operations.
    pub fn served(&self) -> u64 {
        self.state.served.load(Ordering::Relaxed)
    }

    /// The number of received operations that belong to the other server.
    pub fn misrouted(&self) -> u64 {
        self.state.misrouted.load(Ordering::Relaxed)
    }

    /// The maximum number of operations in a frame.
    pub fn largest_frame(&self) -> usize {
        self.state.largest_frame.load(Ordering::Relaxed)
    }

    fn serve(listener: TcpListener, state: State) -> Self {
        let state = Arc::new(state);
        let endpoints = vec![listener.local_addr().unwrap().to_string()];
        let router = tonic::transport::Server::builder()
            .add_service(KvServer::new(kv::Kv(Arc::clone(&state))))
            .add_service(admin::Admin(Arc::clone(&state)).into_server());
        tokio::spawn(router.serve_with_incoming(TcpListenerStream::new(listener)));
        Self { state, endpoints }
    }
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// A partition map with a table `default` of 64 buckets, split evenly over the servers.
fn map(servers: &[SocketAddr]) -> MapResponse {
    let share = 64 / servers.len() as u32;
    let node_id = |number: usize| Bytes::from(vec![number as u8 + 1; 16]);
    let table = TableEntry { table: 1, name: "default".to_owned(), buckets: 64, ..TableEntry::default() };
    let nodes = servers.iter().enumerate().map(|(number, address)| NodeEntry {
        node: node_id(number),
        addresses: Some(proto::v1::Addresses { grpc: address.to_string(), ..Default::default() }),
        ..NodeEntry::default()
    });
    let partitions = (0..servers.len()).map(|number| PartitionEntry {
        partition: number as u64 + 1,
        table: 1,
        first_bucket: number as u32 * share,
        last_bucket: (number as u32 + 1) * share - 1,
        leader: node_id(number),
        ..PartitionEntry::default()
    });
    MapResponse {
        tables: vec![table],
        nodes: nodes.collect(),
        partitions: partitions.collect(),
        ..MapResponse::default()
    }
}
