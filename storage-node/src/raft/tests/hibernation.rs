//! Hibernation of idle groups.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use openraft::raft::{AppendEntriesRequest, VoteRequest};
use state_machine::memory::MemoryState;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::replica_node::{ReplicaNode, TIMING, all_equal, leader_of, members, put, record, write};
use super::{DEADLINE, eventually, step_timeout};
use crate::raft::network::tests::node::TestAddressBook;
use crate::raft::network::vote_guard::VoteGuard;
use crate::raft::type_config::{TypeConfig, Vote, log_id_of};
use crate::seams::{clock, threads};

/// Three replicas whose nodes ping each other.
pub(super) struct ThreeReplicas {
    book: Arc<TestAddressBook>,
    pub(super) sites: Vec<ReplicaNode>,
    _watching: JoinSet<()>,
}

impl ThreeReplicas {
    pub(super) async fn start() -> Self {
        let book = Arc::new(TestAddressBook::default());
        let (mut sites, mut watching) = (Vec::new(), JoinSet::new());
        for number in 1..=3 {
            let site = ReplicaNode::start(number, &book, MemoryState::new()).await;
            watching.spawn(site.watch_peers());
            sites.push(site);
        }
        sites[0].group.initialize(members(1..=3)).await.unwrap();
        Self { book, sites, _watching: watching }
    }

    /// Makes a node unreachable for the others, and waits until they notice. Returns its address.
    pub(super) async fn disconnect(&self, site: usize) -> String {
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
        three.tick_until_hibernating().await;
        // On a busy machine, another replica may have been elected in the meantime.
        let leader = three.sites.iter().position(|site| site.group.is_leader()).unwrap();
        (three, leader)
    }

    /// Runs the periodic hibernation checks until a condition holds.
    async fn tick_until(&self, what: &str, mut holds: impl FnMut(&[ReplicaNode]) -> bool) {
        let deadline = clock::now() + step_timeout();
        while !holds(&self.sites) {
            assert!(clock::now() < deadline, "{what} within {:?}", step_timeout());
            for site in &self.sites {
                site.group.hibernation().tick(1).await;
            }
            tokio::time::sleep(TIMING.heartbeat_interval / 4).await;
        }
    }

    async fn tick_until_hibernating(&self) {
        self.tick_until("all hibernate, and no renewal is due", |sites| {
            sites.iter().all(|site| !awake(site) && !site.group.hibernation().needs_check())
        })
        .await;
    }
}

fn awake(site: &ReplicaNode) -> bool {
    !site.group.hibernation().is_hibernating()
}

pub(super) fn vote_request(candidate: &ReplicaNode) -> VoteRequest<TypeConfig> {
    let last = candidate.group.applied().progress().applied.map(log_id_of);
    VoteRequest::new(Vote::new(99, candidate.number), last)
}

/// Whether the election timer of a replica fires within two timeouts. Without Pre-Vote, its term shows that.
pub(super) async fn starts_election(site: &ReplicaNode) -> bool {
    let before = site.group.report().term;
    site.group.raft().runtime_config().pre_vote(false);
    tokio::time::sleep(2 * TIMING.node_timeout()).await;
    site.group.report().term > before
}

/// Some callers do not retry, such as the index build. And a retried command comes after later
/// ones.
#[tokio::test]
async fn the_first_write_after_hibernation_succeeds() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    let since = clock::now();
    three.tick_until("Raft's own lease runs out", |_| since.elapsed() > TIMING.election_timeout_max).await;
    three.sites[leader].group.propose(put("key", "second"), None).await.unwrap();
}

/// During hibernation the follower received no heartbeats. If it woke too early, it could start an
/// election.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_processes_the_heartbeat_before_it_wakes() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    let since = clock::now();
    three.tick_until("the votes have expired", |_| since.elapsed() > 2 * TIMING.election_timeout_max).await;

    let site = &three.sites[(leader + 1) % 3];
    let last = site.group.applied().progress().applied.map(log_id_of);
    let vote = Vote::new_committed(**last.unwrap().committed_leader_id(), three.sites[leader].number);
    let heartbeat =
        AppendEntriesRequest { vote, prev_log_id: last, entries: Vec::new(), leader_commit: last };
    // Keeps Raft busy for longer than the interval of its timer.
    let (begins, began) = oneshot::channel();
    let (release, released) = std::sync::mpsc::channel::<()>();
    let busy = site.group.raft().with_raft_state(move |_| {
        let _ = begins.send(());
        let _ = released.recv();
    });
    let endpoint = site.group.endpoint();
    let heard = async {
        began.await.unwrap();
        endpoint.append(heartbeat).await.unwrap()
    };
    let while_busy = async {
        // A timer of tokio may depend on the thread that is blocked.
        threads::blocking(|| thread::sleep(2 * TIMING.heartbeat_interval)).await;
        assert!(!awake(site), "the follower woke before it processed the heartbeat");
        drop(release);
    };
    let (_, answer, ()) = tokio::join!(busy, heard, while_busy);
    assert!(answer.is_ok(), "{answer:?}");
    assert!(awake(site));
}

#[tokio::test]
async fn an_idle_group_hibernates_and_a_write_wakes_all_replicas() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    three.tick_until("the lease runs out", |sites| !sites[leader].group.lease_holds()).await;
    assert!(!awake(&three.sites[leader]));

    write(&three.sites[leader], "key", "second").await;
    three.tick_until("all are awake", |sites| sites.iter().all(awake)).await;
    all_equal(&three.sites).await;
    assert!(three.sites.iter().all(|site| site.value("key").unwrap() == "second"));

    three.tick_until_hibernating().await;
    three.sites[leader].group.read_barrier().await.unwrap();
    assert!(awake(&three.sites[leader]), "a read wakes the leader");
}

/// Otherwise the follower would not know that it has caught up, and would receive no message about
/// it.
#[tokio::test]
async fn a_restarted_follower_hibernates_only_after_a_message_from_its_leader() {
    let mut three = ThreeReplicas::start().await;
    let leader = leader_of(&three.sites).await;
    write(&three.sites[leader], "key", "value").await;
    all_equal(&three.sites).await;
    let last = three.sites[leader].group.applied().progress().applied.map(log_id_of).unwrap();
    let vote = Vote::new_committed(**last.committed_leader_id(), three.sites[leader].number);
    let follower = (leader + 1) % 3;
    let ask =
        async |three: &ThreeReplicas| three.sites[follower].group.endpoint().hibernate(vote, last).await;
    let deadline = clock::now() + step_timeout();
    while !ask(&three).await.unwrap() {
        assert!(clock::now() < deadline, "no hibernation within {:?}", step_timeout());
        tokio::time::sleep(TIMING.heartbeat_interval / 4).await;
    }

    // The committed index is written to disk with the next record.
    let site = &three.sites[follower];
    site.log.put_replica_record(record(site.number)).await.unwrap();
    // Without the others, the follower gets no messages and cannot be elected.
    three.sites[leader].group.stop().await;
    three.sites[(leader + 2) % 3].group.stop().await;
    three.sites[follower].crash(|| (), VoteGuard::none()).await;
    eventually("the follower knows the membership", || {
        !three.sites[follower].group.report().voters.is_empty()
    })
    .await;
    assert_eq!(ask(&three).await, Ok(false));
}

#[tokio::test]
async fn followers_wake_and_elect_when_the_leaders_node_is_gone() {
    let (mut three, leader) = ThreeReplicas::hibernating().await;
    let gone = three.sites.swap_remove(leader);
    gone.group.stop().await;
    drop(gone);
    three
        .tick_until("another replica is the leader", |sites| {
            sites.iter().any(|site| site.group.lease_holds())
        })
        .await;
    let leader = leader_of(&three.sites).await;
    write(&three.sites[leader], "key", "after").await;
    assert_eq!(three.sites[leader].value("key").unwrap(), "after");
}

/// Restarts a follower with a guard of this duration, and lets the group hibernate.
async fn hibernating_with_guard(duration: Duration) -> (ThreeReplicas, usize) {
    let mut three = ThreeReplicas::start().await;
    let leader = leader_of(&three.sites).await;
    let follower = (leader + 1) % 3;
    three.sites[follower].crash(|| (), VoteGuard::after_restart(clock::now(), duration)).await;
    write(&three.sites[leader], "key", "second").await;
    three.tick_until_hibernating().await;
    (three, follower)
}

#[tokio::test]
async fn a_follower_that_wakes_up_starts_no_election_before_its_guard_ends() {
    let (three, follower) = hibernating_with_guard(DEADLINE).await;
    three.sites[follower].group.hibernation().touch();
    assert!(!starts_election(&three.sites[follower]).await);
    for other in [(follower + 1) % 3, (follower + 2) % 3] {
        three.sites[other].group.stop().await;
    }
    tokio::time::sleep(DEADLINE).await;
    assert!(starts_election(&three.sites[follower]).await);
}

#[tokio::test]
async fn the_end_of_the_guard_starts_no_election_during_hibernation() {
    let (three, follower) = hibernating_with_guard(DEADLINE).await;
    tokio::time::sleep(DEADLINE).await;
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
    three.tick_until("the candidate leads", |_| candidate.lease_holds()).await;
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
        .tick_until("a new term has a leader", |sites| {
            sites.iter().any(|site| site.group.leading_term() > term)
        })
        .await;
    assert!(since.elapsed() < 3 * TIMING.node_timeout());
}

/// The message of a failed transfer may be lost.
#[tokio::test]
async fn a_hibernating_follower_lets_its_own_leader_start_an_election() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    tokio::time::sleep(TIMING.node_timeout()).await;
    let follower = three.sites[(leader + 1) % 3].group.endpoint();
    assert!(follower.pre_vote(vote_request(&three.sites[leader])).await.unwrap().vote_granted);
}

#[tokio::test]
async fn a_group_hibernates_while_a_node_does_not_respond_and_wakes_when_it_does() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    let (lost, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let address = three.disconnect(lost).await;
    write(&three.sites[leader], "key", "second").await;
    three.tick_until("the others hibernate", |sites| !awake(&sites[leader]) && !awake(&sites[other])).await;
    assert_eq!(three.sites[lost].value("key").unwrap(), "value");

    three.reconnect(lost, address);
    three.tick_until("the leader wakes", |sites| awake(&sites[leader])).await;
    three.tick_until("the node has the write", |sites| sites[lost].value("key").unwrap() == "second").await;
    three.tick_until_hibernating().await;
}

/// Otherwise it would still count as the leader, although it cannot commit anything.
#[tokio::test]
async fn a_leader_without_a_majority_does_not_hibernate() {
    let (three, leader) = ThreeReplicas::hibernating().await;
    for lost in (0..3).filter(|site| *site != leader) {
        three.disconnect(lost).await;
    }
    let group = &three.sites[leader].group;
    group.hibernation().touch();
    let since = clock::now();
    three
        .tick_until("the leader has been idle for a while", |_| since.elapsed() > 10 * TIMING.hibernate_after)
        .await;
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

/// On busy nodes, the last heartbeat reaches both followers after the request to hibernate. They are a
/// majority, so each attempt to hibernate would end in an election.
#[tokio::test]
async fn followers_that_a_late_heartbeat_woke_hibernate_again_before_they_ask_for_votes() {
    const MAX_ATTEMPTS: usize = 10;
    let (three, _) = ThreeReplicas::hibernating().await;
    // On a busy machine, an election can disturb an attempt.
    for _ in 0..MAX_ATTEMPTS {
        let leader = &three.sites[leader_of(&three.sites).await];
        leader.group.hibernation().touch();
        three.tick_until("all hibernate", |sites| !sites.iter().any(awake)).await;
        let followers = three.sites.iter().filter(|site| !site.group.is_leader());
        followers.for_each(|site| site.group.hibernation().touch());
        leader.group.hibernation().tick(1).await;
        if !three.sites.iter().any(awake) {
            return;
        }
    }
    panic!("the followers stay awake");
}

/// Such a candidate has received a heartbeat that was sent before its leader hibernated. On busy nodes,
/// most groups have one. If they all woke up, the nodes would stay busy.
#[tokio::test]
async fn a_candidate_gets_no_votes_from_a_hibernating_group_and_hibernates_again() {
    const MAX_ATTEMPTS: usize = 10;
    let (three, leader) = ThreeReplicas::hibernating().await;
    // A message that was sent before the group hibernated can wake it during an attempt.
    let mut failures = Vec::new();
    while let Err(failure) = ask_for_votes(&three, leader).await {
        failures.push(failure);
        assert!(failures.len() < MAX_ATTEMPTS, "{failures:?}");
        three.tick_until_hibernating().await;
    }
}

/// Lets a follower of a hibernating group wake up and ask for votes. Returns what went wrong.
async fn ask_for_votes(three: &ThreeReplicas, leader: usize) -> Result<(), &'static str> {
    let (candidate, other) = ((leader + 1) % 3, (leader + 2) % 3);
    three.sites[candidate].group.hibernation().touch();
    for voter in [other, leader] {
        let request = vote_request(&three.sites[candidate]);
        if three.sites[voter].group.endpoint().pre_vote(request).await.unwrap().vote_granted {
            return Err("the candidate got a vote");
        }
    }
    if awake(&three.sites[leader]) {
        return Err("the request woke the leader");
    }
    assert!(awake(&three.sites[candidate]));
    three.sites[leader].group.hibernation().tick(1).await;
    if three.sites.iter().any(awake) { Err("the candidate does not hibernate again") } else { Ok(()) }
}

/// The candidate may be missing entries, and does not know what is committed.
#[tokio::test]
async fn a_leader_wakes_up_for_a_restarted_candidate() {
    let (mut three, leader) = ThreeReplicas::hibernating().await;
    let candidate = (leader + 1) % 3;
    let guard = VoteGuard::after_restart(clock::now(), 2 * DEADLINE);
    three.sites[candidate].crash(|| (), guard).await;
    let request = vote_request(&three.sites[candidate]);
    let answer = three.sites[leader].group.endpoint().pre_vote(request).await.unwrap();
    assert!(!answer.vote_granted);
    three.sites[leader].group.hibernation().tick(1).await;
    assert!(awake(&three.sites[leader]));
}
