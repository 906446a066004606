//! Creation, restart and destruction of a node's replicas.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use internal::meta_command::Command;
use internal::{InitCluster, MetaCommand};
use meta::map_cache::apply_changes;
use meta::{MapCache, MetaState};
use openraft::raft::VoteRequest;
use peer_network::endpoint::Replicas;
use peer_network::testing::node::cluster;
use placement::{PartitionId, ReplicaId};
use raft_log::type_config::{LogId, TypeConfig, Vote};
use runtime::seams::clock;
use state_machine::LogPosition;
use state_machine::engine::{Changes, StateEngine};
use state_machine::keys::{self, GroupRecord};
use state_machine::partition::Progress;

use crate::GroupError;
use crate::testing::host::{Host, entry};
use crate::testing::replica_node::{TIMING, members, put};
use crate::testing::{DEADLINE, eventually};

const META: PartitionId = PartitionId::META;

fn all(engine: &dyn StateEngine) -> BTreeMap<Bytes, Bytes> {
    let mut found = BTreeMap::new();
    for range in [keys::records_of(META), keys::meta_records()] {
        let mut walk = engine.iterate(&range, false).unwrap();
        while let Some((key, value)) = walk.current() {
            found.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            walk.advance().unwrap();
        }
    }
    found
}

/// A vote request that every replica without a lease or a guard grants.
fn candidate() -> VoteRequest<TypeConfig> {
    VoteRequest::new(Vote::new(1000, 99), Some(LogId::new_term_index(999, 9999)))
}

/// Each replica would stop at such an entry, again after each restart.
#[tokio::test]
async fn the_meta_group_rejects_the_commands_of_partitions() {
    let host = Host::start(1, &Arc::default()).await;
    let meta = host.groups.create_meta(ReplicaId(1)).await.unwrap();
    meta.initialize(members([1])).await.unwrap();
    eventually("it is the leader", || meta.lease_holds()).await;
    meta.applied().note_due(0);
    assert!(!meta.expire().await.unwrap(), "the meta group has no items");
    let rejected = meta.propose(put("key", "value"), None).await;
    assert!(matches!(rejected, Err(GroupError::Rejected(_))), "{rejected:?}");
    meta.read_barrier().await.unwrap();
    host.stop().await;
}

#[tokio::test]
async fn only_a_restarted_replica_waits_for_a_lease_before_it_votes() {
    let mut host = Host::start(1, &Arc::default()).await;
    let began = clock::now();
    let meta = host.groups.create_meta(ReplicaId(1)).await.unwrap();
    meta.initialize(members([1])).await.unwrap();
    eventually("a new replica becomes the leader", || meta.is_leader()).await;
    assert!(began.elapsed() < TIMING.election_timeout_max, "a new replica waited for a lease");
    let asked = clock::now();
    assert_eq!(host.groups.hand_over_all(&HashSet::new(), DEADLINE).await, (0, 1));
    assert!(asked.elapsed() < Duration::from_secs(2), "it waited although there is no other node");
    host.stop().await;

    let began = clock::now();
    host.start_again().await;
    let endpoint = host.groups.endpoint(META.0, 1).unwrap();
    assert!(host.groups.endpoint(META.0, 2).is_none(), "a replica has an endpoint for another id");
    let vote = endpoint.vote(candidate()).await.unwrap();
    assert!(!vote.vote_granted && vote.vote.leader_id().voted_for != 99, "{vote}");
    let meta = host.groups.get(META).unwrap();
    // The vote of its former term is still on disk, but writes that it acknowledged then may not be
    // applied yet.
    assert!(!meta.lease_holds(), "the replica reads as the leader of an earlier term");
    eventually("it becomes the leader again", || {
        let leads = meta.is_leader();
        assert!(
            !leads || began.elapsed() >= TIMING.election_timeout_max,
            "it was elected while its guard was active"
        );
        leads
    })
    .await;
    host.stop().await;
}

/// The map of a cluster with only node 1.
fn map_of_node_one() -> MapCache {
    let mut state = MetaState::default();
    let init = InitCluster {
        cluster: Bytes::copy_from_slice(&cluster().to_bytes()),
        first_node: Some(entry(1)),
        first_meta_replica: 1,
        settings: None,
    };
    state.apply(MetaCommand { command: Some(Command::InitCluster(init)) }).unwrap();
    let mut map = MapCache::default();
    apply_changes(&mut map, &state.changes_since(placement::Revision(0))).unwrap();
    map
}

#[tokio::test]
async fn a_replica_is_deleted_if_a_newer_map_does_not_list_it() {
    let host = Host::start(2, &Arc::default()).await;
    let meta = host.groups.create_meta(ReplicaId(5)).await.unwrap();
    meta.initialize([(5, members([2])[&2])].into()).await.unwrap();
    eventually("the replica applies an entry", || {
        meta.applied().progress().applied.is_some_and(|id| id.index >= 1)
    })
    .await;
    host.groups.apply_map(&MapCache::default()).await.unwrap();
    assert!(host.groups.get(META).is_some(), "an empty map destroyed a replica");

    host.groups.apply_map(&map_of_node_one()).await.unwrap();
    assert!(host.groups.get(META).is_none());
    assert_eq!(all(&*host.state), BTreeMap::new());
    assert!(host.log.replica_records().is_empty());
    host.stop().await;
}

#[tokio::test]
async fn a_new_replica_ignores_the_state_of_an_earlier_one() {
    let mut host = Host::start(1, &Arc::default()).await;
    host.stop().await;
    let progress = Progress { applied: Some(LogPosition::new(4, 40)), ..Progress::default() };
    let mut changes = Changes::default();
    changes.put(keys::group_record(META, GroupRecord::Progress), progress.encode());
    host.state.write(changes).unwrap();
    host.start_again().await;
    let meta = host.groups.create_meta(ReplicaId(9)).await.unwrap();
    assert_eq!(meta.applied().progress().applied, None);
    assert!(!meta.is_initialized());
    assert_eq!(all(&*host.state), BTreeMap::new());
    tokio::time::timeout(Duration::from_secs(10), host.stop()).await.unwrap();
}
