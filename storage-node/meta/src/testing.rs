//! Test helpers to build states of the meta group.

use std::collections::BTreeSet;

use bytes::Bytes;
use internal::meta_command::Command;
use internal::meta_result::Outcome;
use internal::{
    CreateTable, FollowerReport, GroupReport, InitCluster, MetaCommand, MetaResult, NodeList, RegisterNode,
    RejectionKind, SetNodeState, StartMoves,
};
use placement::{
    Bucket, BucketRange, Epoch, NodeId, Partition, PartitionId, Replica, ReplicaId, Role, TableId,
};
use proto::v1::{Addresses, AlterTableRequest, Move as MoveMessage, NodeEntry};

use super::state::{MetaState, MoveId};

/// The id of a numbered node.
pub(crate) fn node(number: u8) -> NodeId {
    NodeId::from_bytes(&[number; 16]).unwrap()
}

/// A set of replica ids.
pub(crate) fn replicas(ids: &[u64]) -> BTreeSet<ReplicaId> {
    ids.iter().map(|id| ReplicaId(*id)).collect()
}

/// A partition whose replica n is on node n.
pub(crate) fn partition(id: u64, voters: &[u64]) -> Partition {
    let replica = |id: &u64| Replica { id: ReplicaId(*id), node: node(*id as u8), role: Role::Voter };
    Partition {
        id: PartitionId(id),
        table: TableId(1),
        buckets: BucketRange { first: Bucket(0), last: Bucket(63) },
        epoch: Epoch(1),
        replicas: voters.iter().map(replica).collect(),
    }
}

fn caught_up(replica: u64) -> FollowerReport {
    FollowerReport { replica, matched_index: 100, ..FollowerReport::default() }
}

/// The leader's report of a group in which all replicas have caught up to entry 100.
pub(crate) fn group(partition: u64, leader: u64, voters: &[u64], learners: &[u64]) -> GroupReport {
    let others = voters.iter().chain(learners).filter(|replica| **replica != leader);
    GroupReport {
        partition,
        replica: leader,
        is_leader: true,
        term: 1,
        applied_index: 100,
        last_index: 100,
        followers: others.map(|replica| caught_up(*replica)).collect(),
        voters: voters.to_vec(),
        learners: learners.to_vec(),
        ..GroupReport::default()
    }
}

/// The entry of a numbered node.
pub(crate) fn entry(number: u8, zone: &str) -> NodeEntry {
    NodeEntry {
        node: Bytes::copy_from_slice(&node(number).to_bytes()),
        name: format!("node-{number}"),
        addresses: Some(Addresses {
            grpc: format!("10.0.0.{number}:7400"),
            peer: format!("10.0.0.{number}:7401"),
            http: format!("10.0.0.{number}:7402"),
            ..Addresses::default()
        }),
        zone: zone.to_owned(),
        supports_version: 1,
        ..NodeEntry::default()
    }
}

/// Applies a command.
pub(crate) fn apply(state: &mut MetaState, command: Command) -> MetaResult {
    state.apply(MetaCommand { command: Some(command) }).unwrap().result
}

/// Applies a command that must be accepted.
pub(crate) fn must(state: &mut MetaState, command: Command) -> Outcome {
    match apply(state, command).outcome.unwrap() {
        Outcome::Rejected(rejection) => panic!("{}", rejection.failure.unwrap().message),
        outcome => outcome,
    }
}

/// Applies a command that must be rejected, and returns the kind of the rejection.
pub(crate) fn rejected(state: &mut MetaState, command: Command) -> RejectionKind {
    let before = state.clone();
    let applied = state.apply(MetaCommand { command: Some(command) }).unwrap();
    assert!(applied.changes.is_empty());
    assert_eq!(*state, before, "a rejected command changes nothing");
    match applied.result.outcome.unwrap() {
        Outcome::Rejected(rejection) => rejection.kind(),
        outcome => panic!("not rejected: {outcome:?}"),
    }
}

/// The command that creates the cluster on node 1.
pub(crate) fn init() -> Command {
    Command::InitCluster(InitCluster {
        cluster: Bytes::from_static(&[0xcc; 16]),
        first_node: Some(entry(1, "zone-1")),
        first_meta_replica: 1,
        settings: None,
    })
}

/// A cluster of several nodes, each in its own zone.
pub(crate) fn cluster(nodes: u8) -> MetaState {
    let mut state = MetaState::default();
    must(&mut state, init());
    for number in 2..=nodes {
        let node = Some(entry(number, &format!("zone-{number}")));
        must(&mut state, Command::RegisterNode(RegisterNode { node }));
    }
    state
}

/// The command that creates a table. `partitions` has the nodes of each partition.
pub(crate) fn table(name: &str, partitions: &[&[u8]]) -> Command {
    let list = |nodes: &&[u8]| NodeList {
        nodes: nodes.iter().map(|number| Bytes::copy_from_slice(&node(*number).to_bytes())).collect(),
    };
    Command::CreateTable(CreateTable {
        name: name.to_owned(),
        buckets: 64,
        replicas: partitions.first().map_or(0, |nodes| nodes.len() as u32),
        owner: String::new(),
        partitions: partitions.iter().map(list).collect(),
        indexes: Vec::new(),
        max_partitions: 0,
        min_partitions: 0,
        identity: 0,
        options: None,
    })
}

/// The command that gives the table `orders` exactly this number of partitions.
pub(crate) fn set_partitions(partitions: u32) -> Command {
    let name = "orders".to_owned();
    let max_partitions = Some(partitions);
    let partitions = Some(partitions);
    Command::AlterTable(AlterTableRequest {
        name,
        partitions,
        max_partitions,
        ..AlterTableRequest::default()
    })
}

/// The command that changes the state of a node.
pub(crate) fn node_state(number: u8, state: proto::v1::NodeState) -> Command {
    Command::SetNodeState(SetNodeState {
        node: Bytes::copy_from_slice(&node(number).to_bytes()),
        state: state.into(),
        presumed_dead: false,
    })
}

/// Starts a move that must be accepted.
pub(crate) fn start_move(state: &mut MetaState, order: placement::Move) -> MoveId {
    let start = StartMoves { moves: vec![MoveMessage::from(&order)], expected_revision: 0 };
    match must(state, Command::StartMoves(start)) {
        Outcome::Started(started) => MoveId(started.moves[0]),
        outcome => panic!("{outcome:?}"),
    }
}

/// The first and last buckets of the partitions of the first table.
pub(crate) fn bucket_ranges(state: &MetaState) -> Vec<(u16, u16)> {
    let table = state.map().tables.keys().next().copied().unwrap();
    let partitions = state.map().partitions_of(table);
    partitions.iter().map(|partition| (partition.buckets.first.0, partition.buckets.last.0)).collect()
}

/// Checks that each bucket has one owner, that all replica ids are unique, and that the state can
/// be stored and loaded.
pub(crate) fn assert_consistent(state: &MetaState) {
    let mut next = 0;
    for (first, last) in bucket_ranges(state) {
        assert_eq!(first, next, "{:?}", bucket_ranges(state));
        next = last + 1;
    }
    assert_eq!(next, 64);
    let replicas: Vec<ReplicaId> = state
        .map()
        .partitions
        .values()
        .flat_map(|partition| partition.replicas.iter().map(|replica| replica.id))
        .chain(state.active_splits().flat_map(|(_, pending)| pending.replicas.iter().map(|r| r.id)))
        .collect();
    assert_eq!(replicas.iter().collect::<BTreeSet<_>>().len(), replicas.len(), "replica ids must be unique");
    let records = state.records().into_iter();
    let loaded = MetaState::load(records.filter_map(|change| Some((change.key, change.value?)))).unwrap();
    assert_eq!(&loaded, state, "the loaded state must be the same");
}
