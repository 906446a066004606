//! A leader loses entries that its disk had not synced, although other replicas have them.

use std::sync::Arc;

use peer_network::testing::node::TestAddressBook;
use peer_network::vote_guard::VoteGuard;
use runtime::seams::clock;
use state_machine::memory::MemoryState;
use tokio::time::timeout;

use crate::testing::DEADLINE;
use crate::testing::replica_node::{ReplicaNode, all_equal, dump, leader_of, members, write};

/// The final state of the three replicas.
struct Outcome {
    /// Acknowledged writes that are missing on some replica.
    lost: Vec<String>,
    /// Whether all replicas have the same state.
    equal: bool,
}

/// Writes, then writes more without syncing the leader's disk. Crashes the leader, restarts it
/// before the others notice, and writes through the new leader.
async fn a_leader_loses_its_tail() -> Outcome {
    let book = Arc::new(TestAddressBook::default());
    let mut sites = Vec::new();
    let mut states = Vec::new();
    for number in 1..=3 {
        let state = MemoryState::new();
        states.push(Arc::clone(&state));
        sites.push(ReplicaNode::start(number, &book, state).await);
    }
    sites[0].group.initialize(members(1..=3)).await.unwrap();
    let leader = leader_of(&sites).await;
    let mut acknowledged = Vec::new();
    for number in 0..20 {
        write(&sites[leader], &format!("before-{number}"), "x").await;
        acknowledged.push(format!("before-{number}"));
    }
    // The other two replicas are a quorum without this disk.
    sites[leader].stall_disk();
    for number in 0..30 {
        write(&sites[leader], &format!("tail-{number}"), "x").await;
        acknowledged.push(format!("tail-{number}"));
    }
    let lose = || states[leader].crash();
    sites[leader]
        .crash(
            lose,
            VoteGuard::after_restart(clock::now(), crate::testing::replica_node::TIMING.election_timeout_max),
        )
        .await;
    assert!(sites[leader].value("tail-0").is_none(), "the crash did not lose the tail");

    let leader = leader_of(&sites).await;
    for number in 0..60 {
        write(&sites[leader], &format!("after-{number}"), "x").await;
        acknowledged.push(format!("after-{number}"));
    }
    all_equal(&sites).await;
    let has_all = |key: &String| sites.iter().all(|site| site.value(key).is_some());
    let first = dump(&sites[0].group);
    Outcome {
        lost: acknowledged.into_iter().filter(|key| !has_all(key)).collect(),
        equal: sites.iter().all(|site| dump(&site.group) == first),
    }
}

#[tokio::test]
async fn a_leader_that_lost_its_tail_recovers_it() {
    let outcome = timeout(DEADLINE, a_leader_loses_its_tail()).await.expect("the group stopped responding");
    assert!(outcome.lost.is_empty(), "{:?}", outcome.lost);
    assert!(outcome.equal);
}
