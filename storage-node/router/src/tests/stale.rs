//! Reads through the router of a node that is isolated, or has a slow disk.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use internal::PubSubChannel;
use meta::MapCache;
use parking_lot::Mutex;
use peer_network::testing::node::cluster;
use proto::v1::{GetRequest, GetResponse};
use raft::testing::cluster::{PARENT, TestCluster};
use raft::testing::host::{Host, open_groups};
use raft::testing::{DEADLINE, eventually};
use runtime::admission::Admission;
use runtime::config::LiveConfig;
use runtime::memory::Pools;
use runtime::observability::Protocol;
use runtime::observability::metrics::Metrics;
use runtime::observability::slow::SlowOperations;
use runtime::observability::traces::Traces;
use runtime::seams::clock::WallClock;
use runtime::security::access::{AccessControl, Caller};
use state_machine::access::SecurityMode;
use state_machine::partition::execution::Subscribers;
use storage::testing::{Access, ObservedState};
use tokio::sync::watch;

use crate::operations::Parts;
use crate::scripts::Scripts;
use crate::{Context, Limits, Router};

struct NoSubscribers;

impl Subscribers for NoSubscribers {
    fn count(&self, _: &PubSubChannel, _: &mut usize) -> u64 {
        0
    }
}

/// The router of a node with this map.
pub(super) fn router_of(
    host: &Host,
    map: &watch::Sender<Arc<MapCache>>,
    access: Arc<AccessControl>,
) -> Arc<Router> {
    let metrics = Arc::new(Metrics::new());
    Router::new(Parts {
        cluster: cluster(),
        node: host.node.id,
        groups: Arc::clone(&host.groups),
        map: map.subscribe(),
        peers: Arc::clone(&host.node.peers),
        limits: Limits {
            key_bytes: 100,
            value_bytes: 100,
            batch_operations: 10,
            batch_bytes: 1_000,
            page_items: 10,
            page_bytes: 1_000,
        },
        admission: Admission::new(Arc::clone(&access), Arc::default()),
        access,
        map_refresh: Arc::default(),
        slow: Arc::new(SlowOperations::new(None, metrics.registry(), WallClock::default())),
        traces: Arc::new(Traces::start(None, "node", metrics.registry()).unwrap()),
        metrics,
        subscribers: Arc::new(NoSubscribers),
        scripts: Scripts::new(LiveConfig::with_defaults(), None, Pools::default(), 32 << 20),
    })
}

#[tokio::test]
async fn a_replica_without_a_leader_serves_only_stale_reads() {
    let mut world = TestCluster::with_partitions(3, 1).await;
    world.write(PARENT, "key", "value").await;
    let map = watch::Sender::new(Arc::new(world.map()));
    let follower = world.hosts.iter().position(|host| !host.groups.get(PARENT).unwrap().is_leader()).unwrap();
    let survivor = world.hosts.swap_remove(follower);
    eventually("the follower has applied the write", || survivor.value("key").is_some()).await;
    for host in &world.hosts {
        host.stop().await;
    }
    drop(world);

    let router = router_of(&survivor, &map, AccessControl::new(SecurityMode::Open));
    let get = async |stale, timeout| {
        let get =
            GetRequest { table: "orders".to_owned(), key: "key".into(), stale, ..GetRequest::default() };
        router.run(&Context::with_timeout(Protocol::Grpc, timeout, Caller::System), get).await
    };
    let found = get(true, DEADLINE).await;
    let Ok(GetResponse { item: Some(item) }) = found else { panic!("{found:?}") };
    assert_eq!(item.value, "value");
    let rejected = get(false, Duration::from_millis(100)).await;
    assert!(rejected.is_err(), "{rejected:?}");
    survivor.stop().await;
}

/// A simulation has no other threads.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_worker_thread_does_not_wait_for_a_slow_disk() {
    let mut world = TestCluster::with_partitions(3, 1).await;
    world.write(PARENT, "key", "value").await;
    let map = watch::Sender::new(Arc::new(world.map()));
    let host = &mut world.hosts[0];
    eventually("the node has applied the write", || host.value("key").is_some()).await;
    host.stop().await;
    let readers = Arc::new(Mutex::new(Vec::new()));
    let engine = ObservedState::over(Arc::clone(&host.state), {
        let readers = Arc::clone(&readers);
        move |access, _| readers.lock().extend((access == Access::Read).then(|| thread::current().id()))
    });
    host.groups = open_groups(&host.node, &host.log, &engine).await;
    let router = router_of(host, &map, AccessControl::new(SecurityMode::Open));

    readers.lock().clear();
    let get =
        GetRequest { table: "orders".to_owned(), key: "key".into(), stale: true, ..GetRequest::default() };
    let found = router.run(&Context::with_timeout(Protocol::Grpc, DEADLINE, Caller::System), get).await;
    assert_eq!(found.unwrap().item.unwrap().value, "value");
    let runtime_threads =
        [thread::current().id(), tokio::spawn(async { thread::current().id() }).await.unwrap()];
    assert!(readers.lock().iter().any(|reader| !runtime_threads.contains(reader)));
    host.stop().await;
}
