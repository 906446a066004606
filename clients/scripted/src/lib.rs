//! A cluster of scripted nodes, for tests of clients in all languages: real gRPC servers over one
//! shared store, behind a proxy that can close their connections.

#![expect(clippy::unwrap_used, reason = "a test fails where its scripted cluster does")]

mod admin;
mod cut;
mod node;
mod store;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::v1::{Addresses, MapResponse, NodeEntry, PartitionEntry, TableEntry};
use trilith_client::{Client, Options};

pub use admin::{MapStream, PartialAdmin};
pub use node::{Node, Step};
pub use store::Store;

const TICK: Duration = Duration::from_millis(1);

/// Several nodes over one store.
pub struct Cluster {
    pub store: Arc<Store>,
    pub nodes: Vec<Node>,
}

impl Cluster {
    pub async fn of(count: usize) -> Self {
        let store = Arc::new(Store::default());
        let mut nodes = Vec::new();
        for _ in 0..count {
            nodes.push(Node::start(Arc::clone(&store)).await);
        }
        Self { store, nodes }
    }

    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.address()).collect()
    }

    /// A client that only knows the first node and does not watch the partition map.
    pub async fn simple_client(&self, deadline: Duration) -> Client {
        let options = Options { deadline, watch_map: false, ..quick() };
        Client::connect(vec![self.nodes[0].address()], options).await.unwrap()
    }

    /// Publishes a map in which the table `default` has two partitions with these leaders.
    pub fn publish_map(&self, revision: u64, leaders: [usize; 2]) {
        let id = |index: usize| Bytes::from(vec![index as u8 + 1; 16]);
        let partition = |half: u32| PartitionEntry {
            partition: u64::from(half) + 1,
            table: 1,
            first_bucket: half * 32,
            last_bucket: half * 32 + 31,
            epoch: 1,
            replicas: Vec::new(),
            leader: id(leaders[half as usize]),
        };
        let node = |(index, node): (usize, &Node)| NodeEntry {
            node: id(index),
            addresses: Some(Addresses { grpc: node.address(), ..Addresses::default() }),
            ..NodeEntry::default()
        };
        let table = TableEntry { table: 1, name: "default".into(), buckets: 64, ..TableEntry::default() };
        self.store.map.send_replace(MapResponse {
            cluster: Bytes::from_static(&[9; 16]),
            revision,
            tables: vec![table],
            partitions: vec![partition(0), partition(1)],
            nodes: self.nodes.iter().enumerate().map(node).collect(),
            ..MapResponse::default()
        });
    }
}

/// Options with a short attempt timeout, so that tests are fast.
pub fn quick() -> Options {
    Options { attempt_timeout: Duration::from_millis(300), ..Options::default() }
}

/// Lets the clock of this test advance only while all its tasks wait, and never faster than real time. So a
/// busy machine causes no timeouts. A paused clock alone would not wait for TCP.
pub fn slow_clock() {
    tokio::time::pause();
    tokio::spawn(async {
        loop {
            tokio::time::sleep(TICK).await;
            std::thread::sleep(TICK);
        }
    });
}

/// Waits for a condition.
pub async fn eventually<F: Future<Output = bool>>(what: &str, condition: impl Fn() -> F) {
    let fulfilled = async {
        while !condition().await {
            tokio::time::sleep(TICK).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(4), fulfilled)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting until {what}"));
}
