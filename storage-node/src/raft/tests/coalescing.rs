//! Three replicas whose leader coalesces its heartbeats.

use futures::future::join_all;

use super::hibernation::{ThreeReplicas, starts_election, vote_request};
use super::replica_node::{ReplicaNode, TIMING, leader_of, put, write};
use super::step_timeout;
use crate::seams::clock;

/// Runs the periodic checks until a condition holds.
async fn check_until(sites: &[ReplicaNode], what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = clock::now() + step_timeout();
    while !holds() {
        assert!(clock::now() < deadline, "{what} within {:?}", step_timeout());
        for site in sites {
            site.group.coalesce_heartbeats(true, None, TIMING).await;
        }
        tokio::time::sleep(TIMING.heartbeat_interval).await;
    }
}

fn all_coalesce(sites: &[ReplicaNode]) -> bool {
    sites.iter().all(|site| site.group.hibernation().is_coalescing())
}

/// Also returns the position of the leader.
async fn coalescing() -> (ThreeReplicas, usize) {
    let three = ThreeReplicas::start().await;
    write(&three.sites[leader_of(&three.sites).await], "key", "value").await;
    three.sites.iter().for_each(|site| site.node.peers.liveness().announce_coalescing(true));
    check_until(&three.sites, "all coalesce", || all_coalesce(&three.sites)).await;
    let leader = leader_of(&three.sites).await;
    (three, leader)
}

async fn another_leader(sites: &[ReplicaNode], old: usize) {
    let leads = |(at, site): (usize, &ReplicaNode)| at != old && site.group.is_leader();
    check_until(sites, "another replica leads", || sites.iter().enumerate().any(leads)).await;
}

#[tokio::test]
async fn a_leader_without_a_lease_keeps_its_role_and_accepts_writes() {
    let (three, leader) = coalescing().await;
    let (sites, group) = (&three.sites, &three.sites[leader].group);
    let (term, since) = (group.leading_term(), clock::now());
    check_until(sites, "several heartbeats are sent", || since.elapsed() > 5 * TIMING.node_timeout()).await;
    assert!(all_coalesce(sites));
    tokio::time::sleep(TIMING.node_timeout()).await;
    assert!(!group.lease_holds());
    for voter in [leader, (leader + 1) % 3] {
        let response = sites[voter].group.endpoint().pre_vote(vote_request(&sites[(leader + 2) % 3])).await;
        assert!(!response.unwrap().vote_granted);
    }
    group.propose(put("key", "second"), None).await.unwrap();
    assert_eq!(group.leading_term(), term);
}

#[tokio::test]
async fn a_leader_that_serves_reads_keeps_its_lease() {
    let (three, leader) = coalescing().await;
    let (group, since) = (&three.sites[leader].group, clock::now());
    check_until(&three.sites, "the time has passed", || {
        group.count_reads(1);
        assert!(group.lease_holds());
        since.elapsed() > 5 * TIMING.node_timeout()
    })
    .await;
    assert!(all_coalesce(&three.sites));
}

#[tokio::test]
async fn followers_elect_as_soon_as_the_leaders_node_is_gone() {
    let (three, leader) = coalescing().await;
    let since = clock::now();
    three.disconnect(leader).await;
    three.sites[leader].group.stop().await;
    let follower = &three.sites[(leader + 1) % 3].group;
    follower.coalesce_heartbeats(true, None, TIMING).await;
    assert!(!follower.hibernation().is_coalescing(), "after {:?}", since.elapsed());
    another_leader(&three.sites, leader).await;
}

#[tokio::test]
async fn followers_elect_when_the_leader_stops_on_a_node_that_responds() {
    let (three, leader) = coalescing().await;
    three.sites[leader].group.stop().await;
    another_leader(&three.sites, leader).await;
}

/// Raft skips a heartbeat shortly after an acknowledgement, and no timer sends another.
#[tokio::test]
async fn reads_that_find_no_lease_do_not_wait_for_the_next_heartbeat() {
    let (three, leader) = coalescing().await;
    tokio::time::sleep(TIMING.node_timeout()).await;
    let (group, since) = (&three.sites[leader].group, clock::now());
    join_all((0..8).map(async |turns| {
        for _ in 0..turns {
            tokio::task::yield_now().await;
        }
        group.read_barrier().await.unwrap();
    }))
    .await;
    assert!(since.elapsed() < TIMING.heartbeat_interval);
}

#[tokio::test]
async fn the_first_write_after_coalescing_succeeds() {
    let (three, leader) = coalescing().await;
    tokio::time::sleep(TIMING.node_timeout()).await;
    let group = &three.sites[leader].group;
    group.coalesce_heartbeats(false, None, TIMING).await;
    group.propose(put("key", "second"), None).await.unwrap();
}

#[tokio::test]
async fn coalescing_and_deferred_followers_start_no_election() {
    let (three, leader) = coalescing().await;
    let follower = &three.sites[(leader + 1) % 3];
    assert!(!starts_election(follower).await);
    follower.group.hibernation().defer_if_busy(usize::MAX);
    assert!(!starts_election(follower).await);
    follower.group.hibernation().touch();
    assert!(starts_election(follower).await);
}

#[tokio::test]
async fn throttled_timers_run_only_between_their_pauses() {
    let three = ThreeReplicas::start().await;
    let leader = leader_of(&three.sites).await;
    write(&three.sites[leader], "key", "value").await;
    let pause = 10 * TIMING.node_timeout();
    let check = async |site: &ReplicaNode| {
        site.group.coalesce_heartbeats(false, Some(clock::now() + pause), TIMING).await;
    };
    join_all(three.sites.iter().map(&check)).await;
    let follower = &three.sites[(leader + 1) % 3];
    for _ in 0..2 {
        assert!(!starts_election(follower).await);
        assert!(!three.sites[leader].group.lease_holds());
        three.sites[leader].group.propose(put("key", "second"), None).await.unwrap();
        check(follower).await;
    }
    tokio::time::sleep(pause).await;
    check(follower).await;
    assert!(starts_election(follower).await);
}
