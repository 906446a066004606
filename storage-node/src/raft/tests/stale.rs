//! Reads through the router of a node that is isolated.

use std::sync::Arc;
use std::time::Duration;

use proto::v1::{GetRequest, GetResponse};
use state_machine::access::SecurityMode;
use state_machine::meta::MapCache;
use tokio::sync::watch;

use super::host::Host;
use super::splitting::{PARENT, TestCluster};
use super::{DEADLINE, eventually};
use crate::observability::Protocol;
use crate::observability::metrics::Metrics;
use crate::observability::slow::SlowOperations;
use crate::observability::traces::Traces;
use crate::raft::network::tests::node::cluster;
use crate::router::operations::Parts;
use crate::router::{Context, Limits, Router};
use crate::seams::clock::WallClock;
use crate::security::access::{AccessControl, Caller};
use crate::storage::disk::DiskMonitor;

/// The router of a node with this map.
pub(super) fn router_of(
    host: &Host,
    map: &watch::Sender<Arc<MapCache>>,
    access: Arc<AccessControl>,
) -> Arc<Router> {
    let metrics = Arc::new(Metrics::new());
    let folder = tempfile::tempdir().unwrap();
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
        access,
        map_refresh: Arc::default(),
        max_pending_write_bytes: 1_000,
        max_read_bytes: 32 << 20,
        disk: Arc::new(DiskMonitor::new(folder.path(), 0).unwrap()),
        slow: Arc::new(SlowOperations::new(None, metrics.registry(), WallClock::default())),
        traces: Arc::new(Traces::start(None, "node", metrics.registry()).unwrap()),
        metrics,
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
