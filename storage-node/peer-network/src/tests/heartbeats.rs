//! A late response also answers the heartbeat that has waited behind it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use openraft::network::{NetStreamAppend as _, RPCOption, RaftNetworkFactory as _};
use openraft::raft::AppendEntriesRequest;
use placement::{PartitionId, ReplicaId};
use raft_log::type_config::{ReplicaLocation, Vote};

use super::all_applied;
use super::exchange::Recorder;
use crate::raft_network::Network;
use crate::testing::node::{Node, TestAddressBook};
use crate::testing::simulated;
use crate::timer_signals::TimerSignals;

const INTERVAL: Duration = Duration::from_millis(100);
const LATE_RESPONSE_DELAY: Duration = INTERVAL.saturating_mul(3);

/// The connection of replica 1 to its follower, replica 2.
struct Leader {
    network: Network,
    signals: Arc<TimerSignals>,
    follower: Arc<Recorder>,
    _nodes: [Node; 2],
}

impl Leader {
    async fn with_response_delay(delay: Duration) -> Self {
        simulated::begin();
        let book = Arc::new(TestAddressBook::default());
        let first = Node::start(1, &book).await;
        let second = Node::start(2, &book).await;
        let follower = Arc::new(Recorder { heartbeat_delay: Some(delay), ..Recorder::default() });
        second.add_replica(1, 2, follower.clone());
        let mut factory = first.peers.factory(PartitionId(1), ReplicaId(1), all_applied());
        let network = factory.new_heartbeat_client(2, &ReplicaLocation { node: second.id }).await;
        Self { network, signals: factory.signals(), follower, _nodes: [first, second] }
    }

    /// Completes a heartbeat. Returns whether it has reached the follower.
    async fn sends_heartbeat(&mut self) -> bool {
        let received = self.follower.appended.load(Ordering::Relaxed);
        let heartbeat = AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        let results = self.network.stream_append(stream::iter([heartbeat]), RPCOption::new(INTERVAL)).await;
        let result = results.unwrap().next().await;
        assert!(matches!(result, Some(Ok(Ok(_)))), "{result:?}");
        self.follower.appended.load(Ordering::Relaxed) > received
    }

    /// When the last acknowledged heartbeat was sent.
    fn last_acknowledged(&self) -> tokio::time::Instant {
        self.signals.response(2, 1).unwrap().sent
    }
}

#[tokio::test]
async fn no_heartbeat_is_skipped_after_a_response_in_time() {
    let mut leader = Leader::with_response_delay(INTERVAL).await;
    assert!(leader.sends_heartbeat().await);
    assert!(leader.sends_heartbeat().await);
}

#[tokio::test]
async fn one_heartbeat_is_skipped_right_after_a_late_response() {
    let mut leader = Leader::with_response_delay(LATE_RESPONSE_DELAY).await;
    assert!(leader.sends_heartbeat().await);
    let acknowledged = leader.last_acknowledged();
    assert!(!leader.sends_heartbeat().await);
    assert_eq!(leader.last_acknowledged(), acknowledged, "a skipped heartbeat proves no contact");
    assert!(leader.sends_heartbeat().await);
    tokio::time::advance(INTERVAL).await;
    assert!(leader.sends_heartbeat().await, "the late response is too old");
}

#[tokio::test]
async fn a_heartbeat_that_starts_or_ends_hibernation_is_not_skipped() {
    let mut leader = Leader::with_response_delay(LATE_RESPONSE_DELAY).await;
    for is_idle in [false, true, false] {
        leader.signals.record_check(false, is_idle);
        assert!(leader.sends_heartbeat().await);
    }
}
