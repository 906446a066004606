//! Holding the writes of a partition.

use std::pin::pin;
use std::sync::Arc;

use peer_network::testing::node::TestAddressBook;
use placement::ReplicaId;
use runtime::seams::clock;
use state_machine::memory::MemoryState;
use tokio::task::JoinSet;

use crate::testing::replica_node::{ReplicaNode, TIMING, leader_of, members, put, write};
use crate::testing::{DEADLINE, eventually};

/// Three replicas whose nodes ping each other while the set exists.
async fn three_replicas() -> (Vec<ReplicaNode>, JoinSet<()>) {
    let book = Arc::new(TestAddressBook::default());
    let mut sites = Vec::new();
    let mut watching = JoinSet::new();
    for number in 1..=3 {
        let site = ReplicaNode::start(number, &book, MemoryState::new()).await;
        watching.spawn(site.watch_peers());
        sites.push(site);
    }
    sites[0].group.initialize(members(1..=3)).await.unwrap();
    (sites, watching)
}

#[tokio::test]
async fn held_writes_wait_and_then_succeed() {
    let (sites, _watching) = three_replicas().await;
    let site = &sites[leader_of(&sites).await];
    write(site, "key", "before").await;
    let replaced = site.group.hold_writes(clock::now() + 2 * DEADLINE).await.unwrap();
    let hold = site.group.hold_writes(clock::now() + 2 * DEADLINE).await.unwrap();
    let mut written = pin!(site.group.propose(put("key", "after"), None));

    assert!(!site.group.is_still_held(&replaced).await, "a second hold replaces the first");
    drop(replaced);
    let waiting = tokio::time::timeout(2 * TIMING.heartbeat_interval, written.as_mut()).await;
    assert!(waiting.is_err(), "a held write was applied: {waiting:?}");
    assert!(site.group.is_still_held(&hold).await);
    assert_eq!(site.value("key").unwrap(), "before");

    drop(hold);
    written.await.unwrap();
    assert_eq!(site.value("key").unwrap(), "after");
}

#[tokio::test]
async fn a_hold_ends_at_its_deadline_and_when_the_group_stops() {
    let (sites, _watching) = three_replicas().await;
    let site = &sites[leader_of(&sites).await];
    let hold = site.group.hold_writes(clock::now() + 5 * TIMING.heartbeat_interval).await.unwrap();
    site.group.propose(put("key", "value"), None).await.unwrap();
    assert!(clock::now() >= hold.until);
    assert!(!site.group.is_still_held(&hold).await);

    let _hold = site.group.hold_writes(clock::now() + 2 * DEADLINE).await.unwrap();
    let waiting = site.group.propose(put("key", "never"), None);
    site.group.stop().await;
    assert!(tokio::time::timeout(DEADLINE, waiting).await.unwrap().is_err());
}

/// Another replica may have acknowledged writes in the meantime.
#[tokio::test]
async fn the_hold_of_a_deposed_leader_is_not_confirmed() {
    let (sites, _watching) = three_replicas().await;
    let old = leader_of(&sites).await;
    let new = (old + 1) % 3;
    let hold = sites[old].group.hold_writes(clock::now() + 2 * DEADLINE).await.unwrap();
    for (from, to) in [(old, new), (new, old)] {
        sites[from].group.transfer_leader(ReplicaId(sites[to].number), None).await.unwrap();
        eventually("leadership is transferred", || sites[to].group.lease_holds()).await;
        // Also after it became the leader again, in a later term.
        assert!(!sites[old].group.is_still_held(&hold).await);
    }
}

#[tokio::test]
async fn a_leader_without_a_majority_confirms_no_hold() {
    let (sites, _watching) = three_replicas().await;
    let leader = leader_of(&sites).await;
    let site = &sites[leader];
    let until = clock::now() + 4 * TIMING.election_timeout_max;
    let hold = site.group.hold_writes(until).await.unwrap();
    for other in [1, 2] {
        sites[(leader + other) % 3].group.stop().await;
    }
    eventually("the lease ends", || !site.group.lease_holds()).await;
    assert!(!site.group.is_still_held(&hold).await);
}

#[tokio::test]
async fn a_hibernating_group_can_be_held() {
    let (sites, _watching) = three_replicas().await;
    let site = &sites[leader_of(&sites).await];
    write(site, "key", "value").await;
    eventually("the group hibernates", || site.group.timers().is_hibernating() && !site.group.lease_holds())
        .await;
    let hold = site.group.hold_writes(clock::now() + 2 * DEADLINE).await.unwrap();
    assert!(!site.group.timers().is_hibernating());
    assert!(site.group.is_still_held(&hold).await);
}
