//! Tests of the vote guard on replicas that openraft runs.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::VoteRequest;
use raft_log::type_config::{LogId, TypeConfig, Vote};
use runtime::seams::clock;

use super::eventually;
use super::replicas::{GROUP, Replica, check_all_have, config, group_of_three, leader_of, write};
use crate::endpoint::{Endpoint, Replicas};
use crate::testing::node::{Node, TestAddressBook};
use crate::vote_guard::VoteGuard;

const LONG_GUARD: Duration = Duration::from_secs(3600);

fn endpoint(node: &Node, number: u64) -> Arc<dyn Endpoint> {
    node.replicas.endpoint(GROUP, number).unwrap()
}

/// Restarts a follower with a vote guard of this duration.
async fn restart(nodes: &[Node], replicas: &mut [Replica], number: u64, guard: Duration) {
    let at = usize::try_from(number).unwrap() - 1;
    replicas[at].raft.shutdown().await.unwrap();
    let log = replicas[at].log.clone();
    let guard = VoteGuard::after_restart(clock::now(), guard);
    replicas[at] = Replica::start(&nodes[at], number, log, guard).await;
}

/// A vote request that every replica without a lease or a guard grants.
fn candidate(leadership_transfer_from: Option<Vote>) -> VoteRequest<TypeConfig> {
    let last_log_id = Some(LogId::new_term_index(999, 9999));
    VoteRequest { vote: Vote::new(1000, 99), last_log_id, leadership_transfer_from }
}

/// Restarts a follower with a guard and stops the others. Returns when openraft's own lease has
/// expired, with the endpoint of the follower and the vote of its leader.
async fn follower_without_lease(guard: Duration) -> (Vec<Node>, Arc<dyn Endpoint>, Vote) {
    let (nodes, mut replicas, leader) = group_of_three(&Arc::default()).await;
    let number = (1..=3).find(|number| *number != leader).unwrap();
    let at = usize::try_from(number).unwrap() - 1;
    for other in [(at + 1) % 3, (at + 2) % 3] {
        replicas[other].raft.shutdown().await.unwrap();
    }
    restart(&nodes, &mut replicas, number, guard).await;
    tokio::time::sleep(Duration::from_millis(2 * config().election_timeout_max)).await;
    let vote = replicas[at].raft.metrics().borrow_watched().vote;
    let follower = endpoint(&nodes[at], number);
    (nodes, follower, vote)
}

#[tokio::test]
async fn a_restarted_replica_votes_only_for_the_candidate_of_its_leader() {
    let (_nodes, follower, leader) = follower_without_lease(LONG_GUARD).await;
    for transfer in [None, Some(Vote::new_committed(999, 98))] {
        let vote = follower.vote(candidate(transfer)).await.unwrap();
        assert!(!vote.vote_granted && vote.vote.leader_id().voted_for != 99, "{vote}");
        assert!(vote.last_log_id.is_some());
    }
    assert!(!follower.pre_vote(candidate(None)).await.unwrap().vote_granted);
    assert!(follower.vote(candidate(Some(leader))).await.unwrap().vote_granted);
}

#[tokio::test]
async fn a_restarted_replica_votes_for_any_candidate_after_its_guard() {
    let (_nodes, follower, _) = follower_without_lease(Duration::from_millis(1)).await;
    assert!(follower.vote(candidate(None)).await.unwrap().vote_granted);
}

#[tokio::test]
async fn a_transfer_from_its_leader_ends_the_guard() {
    let book = Arc::new(TestAddressBook::default());
    let (nodes, mut replicas, leader) = group_of_three(&book).await;
    let at = usize::try_from(leader).unwrap() - 1;
    write(&replicas[at], 0..10).await;
    check_all_have(&replicas, 10).await;
    let number = (1..=3).find(|number| *number != leader).unwrap();
    restart(&nodes, &mut replicas, number, LONG_GUARD).await;
    check_all_have(&replicas, 10).await;
    replicas[at].raft.trigger().transfer_leader(number).await.unwrap();
    let moved = || replicas[at].raft.metrics().borrow_watched().current_leader == Some(number);
    eventually("leadership moves to the restarted replica", moved).await;
    let chosen = usize::try_from(number).unwrap() - 1;
    assert_eq!(leader_of(&replicas[chosen]).await, number);
    for other in [(chosen + 1) % 3, (chosen + 2) % 3] {
        replicas[other].raft.shutdown().await.unwrap();
    }
    tokio::time::sleep(Duration::from_millis(2 * config().election_timeout_max)).await;
    // This request would be rejected if the guard were still active.
    assert!(endpoint(&nodes[chosen], number).vote(candidate(None)).await.unwrap().vote_granted);
}
