//! Heartbeats, elections and hibernation of replicas whose nodes ping each other.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::raft::VoteRequest;
use peer_network::liveness::ping_peers;
use peer_network::testing::node::TestAddressBook;
use peer_network::vote_guard::VoteGuard;
use raft_log::type_config::{TypeConfig, Vote, log_id_of};
use runtime::seams::clock;
use state_machine::memory::MemoryState;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::catching_up::DelayedEndpoint;
use crate::Freshness;
use crate::testing::cluster::TestCluster;
use crate::testing::replica_node::{GROUP, ReplicaNode, TIMING, all_equal, leader_of, members, put, write};
use crate::testing::{DEADLINE, eventually};

/// Three replicas whose nodes ping each other.
struct ThreeReplicas {
    book: Arc<TestAddressBook>,
    sites: Vec<ReplicaNode>,
    _watching: JoinSet<()>,
}

impl ThreeReplicas {
    async fn start() -> Self {
        let book = Arc::new(TestAddressBook::default());
        let mut sites = Vec::new();
        let mut watching = JoinSet::new();
        for number in 1..=3 {
            let site = ReplicaNode::start(number, &book, MemoryState::new()).await;
            watching.spawn(site.watch_peers());
            sites.push(site);
        }
        sites[0].group.initialize(members(1..=3)).await.unwrap();
        Self { book, sites, _watching: watching }
    }

    /// Makes a node unreachable for the others, and waits until they notice. Returns its address.
    async fn disconnect(&self, site: usize) -> String {
        let id = self.sites[site].node.id;
        let address = self.book.0.lock().remove(&id).unwrap();
        let others = || self.sites.iter().filter(move |site| site.node.id != id);
        others().for_each(|site| site.node.disconnect(id));
        let is_unresponsive = |site: &ReplicaNode| {
            site.node
                .peers
                .liveness()
                .is_unresponsive(id, TIMING.election_timeout_max + TIMING.election_timeout_min)
        };
        eventually("the node does not respond", || others().all(is_unresponsive)).await;
        address
    }

    fn reconnect(&self, site: usize, address: String) {
        self.book.0.lock().insert(self.sites[site].node.id, address);
    }

    /// Starts three replicas, writes a value and waits until all hibernate. Also returns the
    /// position of the leader.
    async fn hibernating() -> (Self, usize) {
        let three = Self::start().await;
        let leader = leader_of(&three.sites).await;
        write(&three.sites[leader], "key", "value").await;
        three.await_hibernation().await;
        (three, leader)
    }

    async fn wait_until(&self, what: &str, mut holds: impl FnMut(&[ReplicaNode]) -> bool) {
        eventually(what, || holds(&self.sites)).await;
    }

    /// Also waits until all leases and election deadlines have passed.
    async fn await_hibernation(&self) {
        self.wait_until("all hibernate", |sites| !sites.iter().any(awake)).await;
        sleep(2 * TIMING.election_timeout_max).await;
    }

    /// Returns how long it has taken.
    async fn await_other_leader(&self, old: usize) -> Duration {
        let since = clock::now();
        let leads = |(at, site): (usize, &ReplicaNode)| at != old && site.group.lease_holds();
        self.wait_until("another replica leads", |sites| sites.iter().enumerate().any(leads)).await;
        since.elapsed()
    }
}

fn awake(site: &ReplicaNode) -> bool {
    !site.group.timers().is_hibernating()
}

fn vote_request(candidate: &ReplicaNode) -> VoteRequest<TypeConfig> {
    let last = candidate.group.applied().progress().applied.map(log_id_of);
    VoteRequest::new(Vote::new(99, candidate.number), last)
}

/// Whether the election timer of a replica fires within two timeouts. Without Pre-Vote, its term shows that.
async fn starts_election(site: &ReplicaNode) -> bool {
    let before = site.group.report().term;
    site.group.raft().runtime_config().pre_vote(false);
    sleep(2 * TIMING.node_timeout()).await;
    site.group.report().term > before
}

/// Some callers do not retry, such as the index build. And a retried command comes after later
/// ones.
#[tokio::test]
async fn the_first_write_after_hibernation_succeeds() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    three.sites[leader].group.propose(put("key", "second"), None).await.unwrap();
}

#[tokio::test]
async fn an_idle_group_hibernates_and_a_write_wakes_all_replicas() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    three.wait_until("the lease runs out", |sites| !sites[leader].group.lease_holds()).await;
    assert!(!awake(&three.sites[leader]));

    write(&three.sites[leader], "key", "second").await;
    three.wait_until("all are awake", |sites| sites.iter().all(awake)).await;
    all_equal(&three.sites).await;
    assert!(three.sites.iter().all(|site| site.value("key").unwrap() == "second"));

    three.await_hibernation().await;
    three.sites[leader].group.read_barrier().await.unwrap();
    assert!(awake(&three.sites[leader]), "a read wakes the leader");
}

#[tokio::test]
async fn a_hibernating_group_sends_few_heartbeats_and_keeps_its_leader() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    let group = &three.sites[leader].group;
    let term = group.leading_term();
    let mut seconds_with_lease = 0;
    for _ in 0..130 {
        sleep(Duration::from_secs(1)).await;
        seconds_with_lease += u32::from(group.lease_holds());
        assert!(!three.sites.iter().any(awake));
    }
    assert!(seconds_with_lease <= 7, "{seconds_with_lease}");
    assert_eq!(group.leading_term(), term);
}

#[tokio::test]
async fn followers_wake_and_elect_when_the_leaders_node_is_gone() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    three.sites[leader].group.stop().await;
    three.disconnect(leader).await;
    assert!(three.await_other_leader(leader).await < 2 * TIMING.node_timeout());
}

#[tokio::test]
async fn followers_elect_when_a_woken_leader_stops_on_a_node_that_responds() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    three.sites[leader].group.timers().wake().await;
    three.wait_until("all are awake", |sites| sites.iter().all(awake)).await;
    three.sites[leader].group.stop().await;
    assert!(three.await_other_leader(leader).await < 2 * TIMING.node_timeout());
}

#[tokio::test]
async fn followers_elect_within_a_minute_when_a_hibernating_leader_stops_on_a_node_that_responds() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    three.sites[leader].group.stop().await;
    sleep(Duration::from_secs(55)).await;
    assert!(three.await_other_leader(leader).await < Duration::from_secs(5));
}

/// Restarts a follower with a guard of this duration, and lets the group hibernate.
async fn hibernating_with_guard(duration: Duration) -> (ThreeReplicas, usize) {
    let mut three = ThreeReplicas::start().await;
    let leader = leader_of(&three.sites).await;
    let follower = (leader + 1) % 3;
    three.sites[follower].crash(|| (), VoteGuard::after_restart(clock::now(), duration)).await;
    write(&three.sites[leader], "key", "second").await;
    three.await_hibernation().await;
    (three, follower)
}

#[tokio::test]
async fn a_follower_that_wakes_up_starts_no_election_before_its_guard_ends() {
    let (three, follower) = hibernating_with_guard(DEADLINE).await;
    for other in [(follower + 1) % 3, (follower + 2) % 3] {
        three.sites[other].group.stop().await;
        three.disconnect(other).await;
    }
    assert!(!starts_election(&three.sites[follower]).await);
    assert!(awake(&three.sites[follower]));
    sleep(DEADLINE).await;
    assert!(starts_election(&three.sites[follower]).await);
}

#[tokio::test]
async fn the_end_of_the_guard_starts_no_election_during_hibernation() {
    let (three, follower) = hibernating_with_guard(DEADLINE).await;
    sleep(DEADLINE).await;
    assert!(!starts_election(&three.sites[follower]).await);
}

/// The election deadlines of all followers have passed, but none may compete with the candidate.
#[tokio::test]
async fn a_hibernating_group_transfers_its_leadership_in_one_election() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    let term = three.sites[leader].group.report().term;
    assert!(!starts_election(&three.sites[(leader + 1) % 3]).await);
    let candidate = &three.sites[(leader + 2) % 3].group;
    three.sites[leader].group.transfer_leader(candidate.replica, None).await.unwrap();
    three.wait_until("the candidate leads", |_| candidate.lease_holds()).await;
    assert_eq!(candidate.leading_term(), Some(term + 1));
}

#[tokio::test]
async fn a_hibernating_group_elects_a_leader_after_a_failed_transfer() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    let term = three.sites[leader].group.leading_term();
    let candidate = &three.sites[(leader + 1) % 3].group;
    candidate.stop().await;
    let since = clock::now();
    three.sites[leader].group.transfer_leader(candidate.replica, None).await.unwrap();
    three
        .wait_until("a new term has a leader", |sites| {
            sites.iter().any(|site| site.group.leading_term() > term)
        })
        .await;
    assert!(since.elapsed() < 3 * TIMING.node_timeout());
}

/// The message of a failed transfer may be lost.
#[tokio::test]
async fn a_hibernating_follower_lets_its_own_leader_start_an_election() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    sleep(TIMING.node_timeout()).await;
    let follower = three.sites[(leader + 1) % 3].group.endpoint();
    assert!(follower.pre_vote(vote_request(&three.sites[leader])).await.unwrap().vote_granted);
}

#[tokio::test]
async fn a_group_hibernates_while_a_node_does_not_respond_and_updates_it_afterwards() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    let lost = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let address = three.disconnect(lost).await;
    write(&three.sites[leader], "key", "second").await;
    three.wait_until("the others hibernate", |sites| !awake(&sites[leader]) && !awake(&sites[other])).await;
    assert_eq!(three.sites[lost].value("key").unwrap(), "value");

    three.reconnect(lost, address);
    three.wait_until("the node has the write", |sites| sites[lost].value("key").unwrap() == "second").await;
    three.await_hibernation().await;
}

/// Otherwise it would still count as the leader, although it cannot commit anything.
#[tokio::test]
async fn a_leader_without_a_majority_does_not_hibernate() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    for lost in (0..3).filter(|site| *site != leader) {
        three.disconnect(lost).await;
    }
    let group = &three.sites[leader].group;
    sleep(2 * TIMING.hibernate_after).await;
    assert!(group.is_leader());
    assert!(awake(&three.sites[leader]));
}

/// Raft keeps entries that it is sending, and makes no attempt before the node responds.
#[tokio::test]
async fn a_node_that_does_not_respond_does_not_prevent_purging() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    let lost = (leader + 1) % 3;
    let address = three.disconnect(lost).await;
    let missing = three.sites[lost].applied_index() + 1;
    let large = "x".repeat(1 << 20);
    for _ in 0..40 {
        write(&three.sites[leader], "key", &large).await;
        three.sites[leader].purge_log().await;
    }
    eventually("the leader purges entries that the node is missing", || {
        three.sites[leader].purged() > Some(missing)
    })
    .await;

    three.reconnect(lost, address);
    all_equal(&three.sites).await;
    assert!(three.sites[lost].node.received.read().snapshot_bytes_received > 0);
}

#[tokio::test]
async fn a_candidate_gets_no_votes_from_a_hibernating_group_and_does_not_wake_it() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    for voter in [(leader + 2) % 3, leader] {
        let request = vote_request(&three.sites[(leader + 1) % 3]);
        let endpoint = three.sites[voter].group.endpoint();
        assert!(!endpoint.pre_vote(request.clone()).await.unwrap().vote_granted);
        assert!(!endpoint.vote(request).await.unwrap().vote_granted);
    }
    sleep(TIMING.node_timeout()).await;
    assert!(!three.sites.iter().any(awake));
}

/// Only an awake leader purges its log for a follower that needs a snapshot, or notices that it has lost its quorum.
#[tokio::test]
async fn a_leader_wakes_up_for_a_follower_that_fails_on_a_node_that_responds() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    three.sites[(leader + 1) % 3].group.stop().await;
    three.wait_until("the leader wakes up", |sites| awake(&sites[leader])).await;
    three.sites[(leader + 2) % 3].group.stop().await;
    three
        .wait_until("it has no quorum", |sites| sites[leader].group.freshness() == Freshness::Unconfirmed)
        .await;
}

/// It may have been sent before late votes have elected the leader.
#[tokio::test]
async fn a_late_pre_vote_of_the_leader_causes_no_election() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    let term = three.sites[leader].group.leading_term();
    for follower in [(leader + 1) % 3, (leader + 2) % 3] {
        three.sites[follower].group.endpoint().pre_vote(vote_request(&three.sites[leader])).await.unwrap();
        sleep(TIMING.node_timeout()).await;
        three.await_hibernation().await;
    }
    assert_eq!(three.sites[leader].group.leading_term(), term);
}

/// Its node is not ready before it knows what is committed.
#[tokio::test]
async fn a_restarted_follower_catches_up_with_a_hibernating_leader() {
    let (mut three, leader) = ThreeReplicas::hibernating().await;
    let term = three.sites[leader].group.leading_term();
    let follower = (leader + 1) % 3;
    three.sites[follower].crash(|| (), VoteGuard::none()).await;
    three.wait_until("it is current", |sites| sites[follower].group.freshness() == Freshness::Current).await;
    three.await_hibernation().await;
    assert_eq!(three.sites[leader].group.leading_term(), term);
}

#[tokio::test]
async fn reads_that_find_no_lease_do_not_wait_for_a_tick() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    let since = clock::now();
    join_all((0..8).map(async |turns| {
        for _ in 0..turns {
            tokio::task::yield_now().await;
        }
        three.sites[leader].group.read_barrier().await.unwrap();
    }))
    .await;
    assert!(since.elapsed() < TIMING.heartbeat_interval / 10);
}

#[tokio::test]
async fn a_starved_group_serves_requests_although_each_response_comes_after_the_lease() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    let group = &three.sites[leader].group;
    let term = group.leading_term();
    for site in &three.sites {
        let slow = DelayedEndpoint::always(site.group.endpoint(), TIMING.election_timeout_max * 5 / 4);
        site.node.add_replica(GROUP.0, site.number, Arc::new(slow));
    }
    for _ in 0..5 {
        three.sites[leader].node.peers.load().report(runtime::admission::Signal::MissedHeartbeat);
        group.propose(put("key", "second"), None).await.unwrap();
        sleep(TIMING.node_timeout()).await;
        assert!(!group.lease_holds());
        group.read_barrier().await.unwrap();
    }
    assert_eq!(group.leading_term(), term);
}

/// One node leads all groups. Each check is late, so it grants one heartbeat.
#[tokio::test]
async fn followers_wait_for_heartbeats_that_the_budget_delays() {
    let cluster = TestCluster::with_partitions(3, 64).await;
    let mut pings = JoinSet::new();
    for host in &cluster.hosts {
        let peers = Arc::clone(&host.node.peers);
        pings.spawn(ping_peers(peers, TIMING.heartbeat_interval, TIMING.election_timeout_max));
    }
    let node = &cluster.hosts[0];
    let partitions = node.groups.matching(|group| group.applied().descriptor().is_some());
    cluster.settle().await;
    eventually("one node leads all groups", || partitions.iter().all(|group| group.is_leader())).await;
    let terms = || partitions.iter().map(|group| group.leading_term()).collect::<Vec<_>>();
    let before = terms();
    for _ in 0..200 {
        partitions.iter().for_each(|group| group.timers().record_request());
        tokio::time::advance(TIMING.heartbeat_interval * 7 / 4).await;
        sleep(Duration::from_millis(1)).await;
    }
    let liveness = node.node.peers.liveness();
    assert!(liveness.heartbeat_delay() > 5 * TIMING.node_timeout(), "{:?}", liveness.heartbeat_delay());
    eventually("all groups hibernate", || partitions.iter().all(|group| group.timers().is_hibernating()))
        .await;
    eventually("no heartbeat waits", || liveness.heartbeat_delay().is_zero()).await;
    assert_eq!(terms(), before);
}
