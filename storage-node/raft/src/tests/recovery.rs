//! A partition that has lost two of its three replicas for good.

use std::sync::Arc;
use std::time::Duration;

use internal::{BecomeOnlyVoterRequest, Command, CommandBatch};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use peer_network::testing::node::node_id;
use placement::{ReplicaId, Revision};
use prost::Message;
use raft_log::log_store::LogStore;
use raft_log::type_config::{Entry, EntryData, ReplicaLocation, TypeConfig, Vote, log_id_of, position_of};
use runtime::seams::clock;
use state_machine::LogPosition;

use crate::Group;
use crate::testing::cluster::{PARENT, TestCluster};
use crate::testing::host::Host;
use crate::testing::replica_node::{logged_put, put};
use crate::testing::{DEADLINE, eventually};

/// The position of the surviving host.
const SURVIVOR: usize = 2;
/// The revision of the map that removes the other two nodes.
const REMOVAL: Revision = Revision(100);

/// How far a recovery came before the node crashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Nothing,
    Vote,
    Configuration,
}

fn log_of(host: &Host) -> (ReplicaId, LogStore) {
    let replica = host.log.replica_records()[0].replica;
    (replica, host.log.store(PARENT, replica).unwrap())
}

/// Two nodes are gone. The third one has an entry that it does not know to be committed.
async fn lose_two_nodes() -> TestCluster {
    let mut world = TestCluster::with_partitions(3, 1).await;
    world.write(PARENT, "committed", "1").await;
    eventually("all replicas have the write", || {
        world.hosts.iter().all(|host| host.value("committed").is_some())
    })
    .await;
    for at in 0..SURVIVOR {
        world.hosts[at].stop().await;
        world.stopped.push(at);
    }
    let host = &mut world.hosts[SURVIVOR];
    host.stop().await;
    {
        let (_, mut log) = log_of(host);
        let last = position_of(&log.get_log_state().await.unwrap().last_log_id.unwrap());
        let commands = vec![Command { command: Some(logged_put(last.index + 1, 1_000, "unconfirmed", "2")) }];
        let data = EntryData(CommandBatch { clock_ms: 1, commands }.encode_to_vec().into());
        let next = log_id_of(LogPosition::new(last.term, last.index + 1));
        let (sender, receiver) = TypeConfig::oneshot();
        let entry = Entry::new(next, EntryPayload::Normal(data));
        log.append(vec![entry], IOFlushed::signal(sender)).await.unwrap();
        receiver.await.unwrap().unwrap();
    }
    host.start_again().await;
    await_configuration(host).await;
    world
}

async fn await_configuration(host: &Host) {
    eventually("the survivor reports its configuration", || group_of(host).report().configuration.is_some())
        .await;
}

fn group_of(host: &Host) -> Arc<Group> {
    host.groups.get(PARENT).unwrap()
}

/// The request of the metadata leader, for the current configuration.
fn request(host: &Host) -> BecomeOnlyVoterRequest {
    let report = group_of(host).report();
    BecomeOnlyVoterRequest {
        partition: PARENT.0,
        replica: report.replica,
        configuration: report.configuration,
        map_revision: REMOVAL.0,
        dropped_tables: Vec::new(),
    }
}

fn remove_others(host: &Host) {
    host.node.peers.removed_nodes().add_from_map([node_id(1), node_id(2)], REMOVAL);
}

async fn await_sole_leader(host: &Host) {
    eventually("the survivor is the leader and the only voter", || {
        let report = group_of(host).report();
        report.is_leader && !report.joint && report.voters == [report.replica]
    })
    .await;
}

#[tokio::test]
async fn the_surviving_replica_keeps_its_whole_log_and_ignores_the_others() {
    let mut world = lose_two_nodes().await;
    let host = &world.hosts[SURVIVOR];
    let first = request(host);
    let early = host.groups.become_only_voter(first.clone()).await.unwrap_err();
    assert!(early.message.contains("does not have revision 100"), "{}", early.message);
    assert!(host.value("unconfirmed").is_none());

    remove_others(host);
    host.groups.become_only_voter(first.clone()).await.unwrap();
    await_sole_leader(host).await;
    eventually("the entry is applied", || host.value("unconfirmed").is_some()).await;
    world.write(PARENT, "after", "3").await;
    let term = group_of(host).leading_term().unwrap();
    assert!(host.groups.become_only_voter(first).await.unwrap().group.unwrap().is_leader);
    assert_eq!(group_of(host).leading_term(), Some(term), "a repeated request changed something");

    // The lost nodes return. They are a majority of the old configuration.
    for host in &mut world.hosts[..SURVIVOR] {
        host.start_again().await;
    }
    let returned = || world.hosts[..SURVIVOR].iter().map(group_of);
    eventually("they elect a leader", || returned().any(|group| group.lease_holds())).await;
    let leader = returned().find(|group| group.lease_holds()).unwrap();
    let deadline = clock::now() + DEADLINE;
    // A new leader rejects writes for a moment.
    while leader.propose(put("elsewhere", "4"), None).await.is_err() {
        assert!(clock::now() < deadline, "the old replicas accept no writes");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let host = &world.hosts[SURVIVOR];
    group_of(host).read_barrier().await.unwrap();
    assert_eq!(group_of(host).leading_term(), Some(term), "a removed node deposed the leader");
    assert!(host.value("elsewhere").is_none() && host.value("after").is_some());
    world.stop().await;
}

#[tokio::test]
async fn a_delayed_request_does_not_remove_new_replicas() {
    let world = lose_two_nodes().await;
    let host = &world.hosts[SURVIVOR];
    remove_others(host);
    let first = request(host);
    host.groups.become_only_voter(first.clone()).await.unwrap();
    world.leader(PARENT).await.add_learner(ReplicaId(99), node_id(4), None).await.unwrap();
    let delayed = host.groups.become_only_voter(first.clone()).await.unwrap_err();
    assert!(delayed.message.contains("has changed"), "{}", delayed.message);
    assert_eq!(group_of(host).report().learners, [99]);
    let other = BecomeOnlyVoterRequest { replica: 98, ..first };
    assert!(host.groups.become_only_voter(other).await.is_err());
    world.stop().await;
}

#[tokio::test]
async fn a_recovery_can_be_repeated_after_a_crash_at_each_step() {
    for step in [Step::Nothing, Step::Vote, Step::Configuration] {
        let mut world = lose_two_nodes().await;
        let host = &mut world.hosts[SURVIVOR];
        remove_others(host);
        host.stop().await;
        {
            let (replica, mut log) = log_of(host);
            let location = ReplicaLocation { node: host.node.id };
            match step {
                Step::Nothing => {}
                Step::Vote => log.save_vote(&Vote::new(1_000, replica.0)).await.unwrap(),
                Step::Configuration => log.append_only_voter(replica, location, None, None).await.unwrap(),
            }
        }
        host.crash().await;
        await_configuration(host).await;
        host.groups.become_only_voter(request(host)).await.unwrap();
        await_sole_leader(host).await;
        let term = group_of(host).report().term;
        assert!(step != Step::Vote || term > 1_000, "the term must exceed the last vote, not be {term}");
        eventually("everything is applied", || host.value("unconfirmed").is_some()).await;
        assert!(host.value("committed").is_some());
        world.stop().await;
    }
}
