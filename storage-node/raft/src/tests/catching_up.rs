//! Replicas that were down for a while or are too slow.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use peer_network::endpoint::Endpoint;
use peer_network::snapshot_files::SnapshotFiles;
use peer_network::testing::node::TestAddressBook;
use peer_network::vote_guard::VoteGuard;
use raft_log::type_config::{SnapshotMeta, TypeConfig, Vote};
use runtime::memory::{Pool, Purpose, UserId};
use runtime::seams::clock;
use state_machine::memory::MemoryState;
use tokio::task::JoinSet;

use crate::testing::replica_node::{GROUP, ReplicaNode, TIMING, all_equal, leader_of, members, put, write};
use crate::testing::{DEADLINE, eventually};
use crate::{Freshness, GroupError};

#[tokio::test]
async fn a_replica_that_was_down_catches_up_without_a_snapshot() {
    let book = Arc::new(TestAddressBook::default());
    let mut sites = Vec::new();
    for number in 1..=3 {
        sites.push(ReplicaNode::start(number, &book, MemoryState::new()).await);
    }
    sites[0].group.initialize(members(1..=3)).await.unwrap();
    let leader = leader_of(&sites).await;
    let away = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    write(&sites[leader], "key", "before").await;
    all_equal(&sites).await;

    sites[away].node.replicas.endpoints.lock().clear();
    sites[away].group.stop().await;
    for round in 0..3 {
        for number in 0..400 {
            write(&sites[leader], &format!("key-{number}"), &format!("{round}")).await;
        }
        sites[leader].purge_log().await;
        sites[other].purge_log().await;
    }
    eventually("a follower retains no entries for others", || sites[other].purged().is_some()).await;
    sites[away].crash(|| (), VoteGuard::after_restart(clock::now(), TIMING.election_timeout_max)).await;
    all_equal(&sites).await;
    assert_eq!(sites[away].node.received.read().snapshot_bytes_received, 0);
    assert_eq!(sites[away].value("key-399").unwrap(), "2");

    let deadline = clock::now() + DEADLINE;
    while sites[leader].purged().is_none() {
        assert!(clock::now() < deadline, "the log is not purged although no follower needs it");
        sites[leader].purge_log().await;
    }
}

#[tokio::test]
async fn commands_that_wait_without_a_majority_are_rejected_and_release_their_memory() {
    let book = Arc::new(TestAddressBook::default());
    let mut sites = Vec::new();
    for number in 1..=3 {
        sites.push(ReplicaNode::start(number, &book, MemoryState::new()).await);
    }
    sites[0].group.initialize(members(1..=3)).await.unwrap();
    let leader = leader_of(&sites).await;
    write(&sites[leader], "key", "before").await;
    for other in [(leader + 1) % 3, (leader + 2) % 3] {
        sites[other].node.replicas.endpoints.lock().clear();
        sites[other].group.stop().await;
    }
    let room = Arc::new(Pool::new(1).empty_reservation(UserId::SYSTEM.holder(Purpose::Peers)));
    let propose = |key: &str| sites[leader].group.propose(put(key, "v"), Some(Arc::clone(&room)));
    let written = || sites[leader].group.report().last_index;
    let before = written();
    let in_flight = propose("a");
    eventually("the first command is in flight", || written() > before).await;
    let waiting = [propose("b"), propose("c")];
    for answer in waiting {
        let answer = tokio::time::timeout(DEADLINE, answer).await.unwrap();
        assert!(matches!(answer, Err(GroupError::Unavailable)), "{answer:?}");
    }
    eventually("only the command in flight holds memory", || Arc::strong_count(&room) == 2).await;
    drop(in_flight);
}

/// A replica that delays each response to an append by a second while it is slow.
pub(super) struct DelayedEndpoint {
    inner: Arc<dyn Endpoint>,
    is_slow: Arc<AtomicBool>,
    heartbeat_delay: Duration,
    /// Only heartbeats arrive, as on a network that drops large packets.
    loses_appends: bool,
}

impl DelayedEndpoint {
    /// Also delays the responses to heartbeats.
    pub(crate) fn always(inner: Arc<dyn Endpoint>, heartbeat_delay: Duration) -> Self {
        Self { inner, is_slow: Arc::new(true.into()), heartbeat_delay, loses_appends: false }
    }
}

#[tonic::async_trait]
impl Endpoint for DelayedEndpoint {
    fn append_stream(
        &self,
        input: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
    ) -> BoxStream<'static, Result<AppendResult<TypeConfig>, String>> {
        let is_slow = Arc::clone(&self.is_slow);
        let late = move |answer| {
            let pause = if is_slow.load(Ordering::SeqCst) { Duration::from_secs(1) } else { Duration::ZERO };
            async move {
                tokio::time::sleep(pause).await;
                answer
            }
        };
        let is_slow = Arc::clone(&self.is_slow);
        let loses_appends = self.loses_appends;
        let input =
            input.filter(move |_| std::future::ready(!(loses_appends && is_slow.load(Ordering::SeqCst))));
        self.inner.append_stream(input.boxed()).then(late).boxed()
    }

    async fn append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, String> {
        let result = self.inner.append(request).await;
        tokio::time::sleep(self.heartbeat_delay).await;
        result
    }

    fn set_hibernation(&self, leader: Vote, hibernate: bool) -> bool {
        self.inner.set_hibernation(leader, hibernate)
    }

    async fn vote(&self, request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, String> {
        self.inner.vote(request).await
    }

    async fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, String> {
        self.inner.pre_vote(request).await
    }

    async fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Result<TransferLeaderResponse<TypeConfig>, String> {
        self.inner.transfer_leader(request).await
    }

    async fn install_snapshot(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        files: SnapshotFiles,
    ) -> Result<Vote, String> {
        self.inner.install_snapshot(vote, meta, files).await
    }
}

#[tokio::test]
async fn a_follower_that_gets_heartbeats_but_no_appends_is_behind_while_it_has_a_leader() {
    let book = Arc::new(TestAddressBook::default());
    let mut sites = Vec::new();
    let mut watching = JoinSet::new();
    let are_slow = [(); 3].map(|()| Arc::new(AtomicBool::new(false)));
    for (number, is_slow) in (1..=3).zip(&are_slow) {
        let site = ReplicaNode::start(number, &book, MemoryState::new()).await;
        watching.spawn(site.watch_peers());
        let lossy = DelayedEndpoint {
            inner: site.group.endpoint(),
            is_slow: Arc::clone(is_slow),
            heartbeat_delay: Duration::ZERO,
            loses_appends: true,
        };
        site.node.add_replica(GROUP.0, site.number, Arc::new(lossy));
        assert_eq!(site.group.freshness(), Freshness::Empty);
        sites.push(site);
    }
    sites[0].group.initialize(members(1..=3)).await.unwrap();
    let leader = leader_of(&sites).await;
    let are_current = || sites.iter().all(|site| site.group.freshness() == Freshness::Current);
    write(&sites[leader], "key", "before").await;
    all_equal(&sites).await;
    eventually("all replicas are current", are_current).await;

    let slow = (leader + 1) % 3;
    are_slow[slow].store(true, Ordering::SeqCst);
    write(&sites[leader], "key", "after").await;
    eventually("the follower is behind", || sites[slow].group.freshness() == Freshness::Behind).await;
    assert_eq!(sites[slow].value("key").unwrap(), "before");
    are_slow[slow].store(false, Ordering::SeqCst);
    eventually("the follower has caught up", are_current).await;
    assert_eq!(sites[slow].value("key").unwrap(), "after");
}

/// Raft does not purge entries that are being sent, and a slow follower is always being sent some.
#[tokio::test]
async fn a_slow_follower_does_not_prevent_purging() {
    let book = Arc::new(TestAddressBook::default());
    let mut sites = Vec::new();
    let mut watching = JoinSet::new();
    for number in 1..=3 {
        let site = ReplicaNode::start(number, &book, MemoryState::new()).await;
        watching.spawn(site.watch_peers());
        sites.push(site);
    }
    let are_slow = [(); 3].map(|()| Arc::new(AtomicBool::new(false)));
    for (site, is_slow) in sites.iter().zip(&are_slow) {
        let slow = DelayedEndpoint {
            inner: site.group.endpoint(),
            is_slow: Arc::clone(is_slow),
            heartbeat_delay: Duration::ZERO,
            loses_appends: false,
        };
        site.node.add_replica(GROUP.0, site.number, Arc::new(slow));
    }
    sites[0].group.initialize(members(1..=3)).await.unwrap();
    let leader = leader_of(&sites).await;
    write(&sites[leader], "key", "small").await;
    all_equal(&sites).await;

    let slow = (leader + 1) % 3;
    are_slow[slow].store(true, Ordering::SeqCst);
    let large = "x".repeat(1 << 20);
    for number in 0..200 {
        write(&sites[leader], "key", &large).await;
        if number % 8 == 0 {
            sites[leader].purge_log().await;
        }
    }
    eventually("the leader purges entries that the follower is missing", || {
        sites[leader].purged() > Some(20)
    })
    .await;
    eventually("the follower receives a snapshot", || {
        sites[slow].node.received.read().snapshot_bytes_received > 0
    })
    .await;
    are_slow[slow].store(false, Ordering::SeqCst);
    all_equal(&sites).await;
}
