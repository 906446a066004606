//! The effects and rejections of each command, and the consistency of records and map caches with
//! the state after any sequence of commands.

use bytes::Bytes;
use internal::change_meta::Change;
use internal::{
    AdvanceMove, CancelMove, ChangeMeta, DropTable, MetaVoters, RegisterNode, RejectionKind, SetNodeState,
    StartMoves,
};
use placement::{ClusterId, Move, Revision, TableName, convert};
use proptest::prelude::*;
use proto::v1::{AlterTableRequest, Move as MoveMessage, MoveStage, NodeState as StateMessage, TableOptions};

use super::*;
use crate::map_cache::{MapCache, apply_changes};
use crate::move_records::{MAX_ACTIVE_MOVES, MAX_ENDED_MOVES};
use crate::testing::{
    apply, cluster, entry, init, must, node, node_state, rejected, replicas, start_move, table,
};

fn register(entry: NodeEntry) -> Command {
    Command::RegisterNode(RegisterNode { node: Some(entry) })
}

fn remove(number: u8, presumed_dead: bool) -> Command {
    let node = Bytes::copy_from_slice(&node(number).to_bytes());
    Command::SetNodeState(SetNodeState { node, state: StateMessage::Removed.into(), presumed_dead })
}

fn start(orders: &[Move], expected_revision: u64) -> Command {
    Command::StartMoves(StartMoves {
        moves: orders.iter().map(MoveMessage::from).collect(),
        expected_revision,
    })
}

fn advance(id: MoveId, from: MoveStage, to: MoveStage, ending: MoveStage) -> Command {
    Command::AdvanceMove(AdvanceMove {
        id: id.0,
        from: from.into(),
        to: to.into(),
        ending: ending.into(),
        detail: String::new(),
    })
}

fn replace(partition: u64, replica: u64, from: u8, to: u8) -> Move {
    Move::Replace {
        partition: PartitionId(partition),
        replica: ReplicaId(replica),
        from: node(from),
        to: node(to),
    }
}

#[test]
fn a_cluster_is_created_once() {
    let mut state = MetaState::default();
    assert_eq!(rejected(&mut state, register(entry(2, ""))), RejectionKind::NotInitialised);
    must(&mut state, init());
    assert_eq!(state.cluster(), ClusterId::from_bytes(&[0xcc; 16]));
    assert_eq!(state.meta().replicas[0].node, node(1));
    assert!(apply(&mut state, init()).already);
    let Command::InitCluster(mut other) = init() else { unreachable!() };
    other.cluster = Bytes::from_static(&[0xdd; 16]);
    assert_eq!(rejected(&mut state, Command::InitCluster(other)), RejectionKind::OtherCluster);
}

#[test]
fn an_unknown_command_is_an_error() {
    let mut state = cluster(1);
    assert_eq!(state.apply(MetaCommand { command: None }), Err(UnknownCommand));
}

#[test]
fn a_node_can_register_again_and_keeps_its_name() {
    let mut state = cluster(2);
    assert!(apply(&mut state, register(entry(2, "zone-2"))).already);
    let mut moved = entry(2, "zone-9");
    moved.addresses.as_mut().unwrap().grpc = "10.9.9.9:7400".to_owned();
    let before = state.map().revision;
    must(&mut state, register(moved));
    assert_eq!(state.map().nodes[&node(2)].zone, "zone-9");
    assert!(state.map().revision > before);

    let mut other = entry(3, "");
    other.name = "node-2".to_owned();
    assert_eq!(rejected(&mut state, register(other.clone())), RejectionKind::NodeNameTaken);
    for to in [StateMessage::Draining, StateMessage::Drained, StateMessage::Removed] {
        must(&mut state, node_state(2, to));
    }
    assert_eq!(rejected(&mut state, register(entry(2, ""))), RejectionKind::NodeRemoved);
    must(&mut state, register(other));
    assert_eq!(state.find_node("node-2"), Some(node(3)));
    assert_eq!(state.find_node(&node(1).to_string()), Some(node(1)));

    let nameless = NodeEntry { name: String::new(), ..entry(4, "") };
    let uuid = NodeEntry { name: node(1).to_string(), ..entry(4, "") };
    let nowhere = NodeEntry { addresses: None, ..entry(4, "") };
    let endless = NodeEntry { zone: "z".repeat(254), ..entry(4, "") };
    let no_id = NodeEntry { node: Bytes::from_static(b"short"), ..entry(4, "") };
    for bad in [nameless, uuid, nowhere, endless, no_id] {
        assert_eq!(rejected(&mut state, register(bad)), RejectionKind::Invalid);
    }
}

#[test]
fn a_draining_node_loses_its_name_to_a_new_node() {
    let mut state = cluster(2);
    must(&mut state, node_state(2, StateMessage::Draining));
    let newcomer = NodeEntry { name: "node-2".to_owned(), ..entry(3, "") };
    must(&mut state, register(newcomer));
    assert_eq!(state.find_node("node-2"), Some(node(3)));
    let renamed = state.map().nodes[&node(2)].name.clone();
    assert!(renamed.starts_with("node-2~"), "{renamed}");
    // The node may return until it is drained, but the new node keeps the name.
    must(&mut state, register(entry(2, "")));
    assert_eq!(rejected(&mut state, node_state(2, StateMessage::Serving)), RejectionKind::NodeState);
    assert_eq!(state.map().nodes[&node(2)].name, renamed);
    assert_eq!(state.find_node("node-2"), Some(node(3)));
}

#[test]
fn the_lifecycle_of_a_node_can_be_reverted_until_it_is_removed() {
    let mut state = cluster(4);
    must(&mut state, table("t", &[&[1, 2, 3]]));
    let set = node_state;
    assert_eq!(rejected(&mut state, set(4, StateMessage::Drained)), RejectionKind::NodeState);
    assert_eq!(rejected(&mut state, remove(4, false)), RejectionKind::NodeState);
    must(&mut state, set(2, StateMessage::Draining));
    must(&mut state, set(2, StateMessage::Serving));
    must(&mut state, set(2, StateMessage::Draining));
    assert_eq!(rejected(&mut state, set(2, StateMessage::Drained)), RejectionKind::NodeNotEmpty);
    assert_eq!(rejected(&mut state, remove(2, true)), RejectionKind::NodeNotEmpty);
    // A meta replica also counts, and so does the target of a queued move.
    must(&mut state, set(1, StateMessage::Draining));
    assert_eq!(rejected(&mut state, set(1, StateMessage::Drained)), RejectionKind::NodeNotEmpty);
    let id = start_move(&mut state, replace(1, 3, 2, 4));
    assert_eq!(rejected(&mut state, remove(4, true)), RejectionKind::NodeNotEmpty);
    must(&mut state, Command::CancelMove(CancelMove { id: id.0 }));
    // A node without replicas can be removed if it is drained or dead.
    must(&mut state, set(4, StateMessage::Draining));
    must(&mut state, set(4, StateMessage::Drained));
    assert!(apply(&mut state, set(4, StateMessage::Draining)).already);
    must(&mut state, set(4, StateMessage::Serving));
    must(&mut state, remove(4, true));
    assert!(apply(&mut state, remove(4, false)).already);
    assert_eq!(rejected(&mut state, set(4, StateMessage::Serving)), RejectionKind::NodeRemoved);
    // The last serving node cannot be drained while it has replicas.
    assert_eq!(rejected(&mut state, set(3, StateMessage::Draining)), RejectionKind::NodeState);
    assert_eq!(rejected(&mut state, set(9, StateMessage::Draining)), RejectionKind::UnknownNode);
}

#[test]
fn a_new_table_gets_new_ids_and_bootstrap_data() {
    let mut state = cluster(3);
    must(&mut state, table("a", &[&[1, 2, 3], &[2, 3, 1]]));
    must(&mut state, table("b", &[&[3]]));
    let partitions: Vec<_> = state.map().partitions.values().collect();
    assert_eq!(partitions.iter().map(|part| part.id.0).collect::<Vec<_>>(), [1, 2, 3]);
    assert_eq!(state.voters_of(PartitionId(2)), replicas(&[5, 6, 7]));
    assert_eq!((partitions[1].buckets.to_string(), partitions[1].epoch), ("32-63".to_owned(), Epoch(1)));
    let bootstrap = state.bootstrap(PartitionId(2)).unwrap();
    assert_eq!((bootstrap.table, bootstrap.replicas[0].node), (TableId(1), node(2)));

    for (command, kind) in [
        (table("a", &[&[1, 2, 3], &[2, 3, 1]]), RejectionKind::TableExists),
        (table("bad name", &[&[1]]), RejectionKind::Invalid),
        (table("c", &[&[1, 2]]), RejectionKind::Invalid),
        (table("c", &[&[1, 2, 3], &[1, 2, 2]]), RejectionKind::Invalid),
        (table("c", &[]), RejectionKind::Invalid),
        (table("c", &[&[1, 2, 3, 4, 5]]), RejectionKind::TooFewNodes),
        (table("c", &[&[9]]), RejectionKind::MapChanged),
        (table("c", &[&[1][..]; 65]), RejectionKind::Invalid),
    ] {
        assert_eq!(rejected(&mut state, command.clone()), kind, "{command:?}");
    }
}

#[test]
fn only_the_owner_can_repeat_the_creation_of_a_table() {
    let mut state = cluster(3);
    let owned = |owner: &str, ttl: u64| {
        let Command::CreateTable(mut create) = table("t", &[&[1, 2, 3]]) else { unreachable!() };
        owner.clone_into(&mut create.owner);
        create.options.get_or_insert_default().default_ttl_ms = Some(ttl);
        Command::CreateTable(create)
    };
    must(&mut state, owned("uid-1", 5));
    let again = apply(&mut state, owned("uid-1", 5));
    assert!(again.already && matches!(again.outcome, Some(Outcome::Table(table)) if table.table == 1));
    assert_eq!(rejected(&mut state, owned("uid-1", 6)), RejectionKind::TableExists);
    assert_eq!(rejected(&mut state, owned("uid-2", 5)), RejectionKind::NameTaken);
    assert_eq!(rejected(&mut state, owned("", 5)), RejectionKind::TableExists);
}

#[test]
fn dropping_a_table_cancels_its_moves() {
    let mut state = cluster(4);
    must(&mut state, table("t", &[&[1, 2, 3]]));
    let alter = |ttl: Option<u64>, replicas: Option<u32>| {
        Command::AlterTable(AlterTableRequest {
            name: "t".to_owned(),
            replicas,
            options: Some(TableOptions { default_ttl_ms: ttl, ..TableOptions::default() }),
            ..AlterTableRequest::default()
        })
    };
    must(&mut state, alter(Some(7), Some(1)));
    let changed = &state.map().tables[&TableId(1)];
    assert_eq!((changed.default_ttl_ms, changed.replicas), (7, 1));
    assert!(apply(&mut state, alter(Some(7), None)).already);
    assert_eq!(rejected(&mut state, alter(None, Some(5))), RejectionKind::TooFewNodes);
    assert_eq!(rejected(&mut state, alter(None, Some(2))), RejectionKind::Invalid);

    let id = start_move(&mut state, replace(1, 2, 1, 4));
    must(&mut state, Command::DropTable(DropTable { name: "t".to_owned() }));
    assert!(state.map().tables.is_empty() && state.map().partitions.is_empty());
    assert_eq!(state.move_record(id).unwrap().stage, MoveStage::Cancelled);
    let gone = Command::DropTable(DropTable { name: "t".to_owned() });
    assert_eq!(rejected(&mut state, gone), RejectionKind::UnknownTable);
}

#[test]
fn moves_are_accepted_all_or_none_and_only_if_the_map_allows_them() {
    let mut state = cluster(4);
    must(&mut state, table("t", &[&[1, 2, 3], &[1, 2, 3]]));
    must(&mut state, table("one", &[&[1]]));
    let planned = state.map().revision.0;
    let good = replace(1, 2, 1, 4);
    let add = |partition: u64, to: u8| Move::Add { partition: PartitionId(partition), to: node(to) };
    let transfer = |to: u8| Move::TransferLeader { partition: PartitionId(2), from: node(1), to: node(to) };
    let last = Move::Remove { partition: PartitionId(3), replica: ReplicaId(8), from: node(1) };
    for (bad, kind) in [
        (replace(9, 2, 1, 4), RejectionKind::UnknownPartition),
        (replace(2, 2, 1, 4), RejectionKind::MoveRejected),
        (replace(2, 5, 1, 2), RejectionKind::MoveRejected),
        (add(2, 1), RejectionKind::MoveRejected),
        (add(2, 9), RejectionKind::MoveRejected),
        (add(1, 4), RejectionKind::MoveRejected),
        (transfer(4), RejectionKind::MoveRejected),
        (last, RejectionKind::MoveRejected),
    ] {
        assert_eq!(rejected(&mut state, start(&[good, bad], 0)), kind, "{bad:?}");
    }
    let unknown = StartMoves { moves: vec![MoveMessage::default()], expected_revision: 0 };
    assert_eq!(rejected(&mut state, Command::StartMoves(unknown)), RejectionKind::Invalid);
    assert_eq!(
        rejected(&mut state, start(&vec![good; MAX_ACTIVE_MOVES + 1], 0)),
        RejectionKind::LimitExceeded
    );

    let Outcome::Started(started) = must(&mut state, start(&[good], planned)) else { panic!() };
    let id = MoveId(started.moves[0]);
    must(&mut state, advance(id, MoveStage::Queued, MoveStage::CatchingUp, MoveStage::Done));
    let moved = state.map().partitions[&PartitionId(1)].clone();
    assert_eq!((moved.epoch, moved.replica_on(node(4)).unwrap().role), (Epoch(2), Role::Learner));
    must(&mut state, Command::CancelMove(CancelMove { id: id.0 }));
    must(&mut state, advance(id, MoveStage::CleaningUp, MoveStage::Cancelled, MoveStage::Cancelled));
    assert_eq!(rejected(&mut state, start(&[good], planned)), RejectionKind::MapChanged);
    let now = state.map().revision.0;
    must(&mut state, start(&[good], now));
}

#[test]
fn a_step_can_only_be_taken_once_and_no_stage_can_be_skipped() {
    let mut state = cluster(4);
    must(&mut state, table("t", &[&[1, 2, 3]]));
    let id = start_move(&mut state, replace(1, 2, 1, 4));
    let queued = MoveStage::Queued;
    let catching = MoveStage::CatchingUp;
    let switching = MoveStage::Switching;
    let cleaning = MoveStage::CleaningUp;
    let done = MoveStage::Done;
    assert_eq!(rejected(&mut state, advance(id, queued, switching, done)), RejectionKind::MoveStage);
    must(&mut state, advance(id, queued, catching, done));
    assert_eq!(rejected(&mut state, advance(id, queued, catching, done)), RejectionKind::MoveStage);
    assert_eq!(rejected(&mut state, advance(id, catching, cleaning, done)), RejectionKind::MoveStage);
    must(&mut state, advance(id, catching, switching, done));
    let cancel = Command::CancelMove(CancelMove { id: id.0 });
    assert_eq!(rejected(&mut state, cancel.clone()), RejectionKind::MoveStage);
    must(&mut state, advance(id, switching, cleaning, done));
    assert_eq!(state.voters_of(PartitionId(1)), replicas(&[3, 4, 5]));
    assert_eq!(
        rejected(&mut state, advance(id, cleaning, MoveStage::Failed, done)),
        RejectionKind::MoveStage
    );
    must(&mut state, advance(id, cleaning, done, done));
    assert_eq!(rejected(&mut state, cancel), RejectionKind::MoveStage);
    assert_eq!(rejected(&mut state, advance(MoveId(77), queued, done, done)), RejectionKind::UnknownMove);
}

#[test]
fn only_the_last_ended_moves_are_kept() {
    let mut state = cluster(4);
    must(&mut state, table("t", &[&[1, 2, 3]]));
    for _ in 0..MAX_ENDED_MOVES + 5 {
        let id = start_move(&mut state, replace(1, 2, 1, 4));
        must(&mut state, Command::CancelMove(CancelMove { id: id.0 }));
    }
    assert_eq!(state.ended_moves().count(), MAX_ENDED_MOVES);
    assert_eq!(state.ended_moves().next().unwrap().id, MoveId(MAX_ENDED_MOVES as u64 + 5));
    assert!(state.move_record(MoveId(5)).is_none());
}

#[test]
fn the_cluster_version_increases_only_if_every_node_supports_it() {
    let mut state = cluster(2);
    let set = |version: u32| Command::SetClusterVersion(SetClusterVersion { version });
    assert_eq!(rejected(&mut state, set(2)), RejectionKind::VersionRejected);
    for number in 1..=2 {
        must(&mut state, register(NodeEntry { supports_version: 2, ..entry(number, "") }));
    }
    must(&mut state, set(2));
    assert!(apply(&mut state, set(2)).already);
    assert_eq!(rejected(&mut state, set(1)), RejectionKind::VersionRejected);
    assert_eq!(rejected(&mut state, register(entry(3, ""))), RejectionKind::VersionRejected);
}

#[test]
fn ids_and_meta_replicas_are_allocated_once() {
    let mut state = cluster(3);
    let Outcome::Allocated(first) = must(&mut state, Command::AllocateIds(AllocateIds { replicas: 5 }))
    else {
        panic!()
    };
    assert_eq!((first.first_replica, first.replicas), (2, 5));
    assert_eq!(
        rejected(&mut state, Command::AllocateIds(AllocateIds { replicas: 10_001 })),
        RejectionKind::LimitExceeded
    );

    let change = |state: &MetaState, change: Change| {
        Command::ChangeMeta(ChangeMeta { expected_epoch: state.meta().epoch.0, change: Some(change) })
    };
    let learner = Change::AddLearner(convert::node_bytes(node(2)));
    let add = change(&state, learner.clone());
    must(&mut state, add.clone());
    assert_eq!(state.meta().replica_on(node(2)).unwrap().id, ReplicaId(7));
    assert_eq!(rejected(&mut state, add), RejectionKind::MetaChanged);
    let voters = |ids: &[u64]| Change::RecordVoters(MetaVoters { replicas: ids.to_vec() });
    for bad in [learner, voters(&[]), voters(&[1, 99]), Change::RemoveLearner(1)] {
        let bad = change(&state, bad);
        assert_eq!(rejected(&mut state, bad), RejectionKind::MetaChanged);
    }
    let switch = change(&state, voters(&[7]));
    must(&mut state, switch);
    let held: Vec<_> = state.meta().voters().map(|voter| voter.node).collect();
    assert_eq!(held, [node(2)]);
}

/// A random command, which may be invalid for the state.
fn command() -> impl Strategy<Value = Command> {
    let partition = 1_u64..6;
    let number = 1_u8..6;
    let states = prop::sample::select(vec![
        StateMessage::Serving,
        StateMessage::Draining,
        StateMessage::Drained,
        StateMessage::Removed,
    ]);
    let stages = || {
        prop::sample::select(vec![
            MoveStage::Queued,
            MoveStage::CatchingUp,
            MoveStage::Switching,
            MoveStage::CleaningUp,
            MoveStage::Done,
            MoveStage::Failed,
        ])
    };
    let name = || prop::sample::select(vec!["a", "b", "c"]);
    prop_oneof![
        1 => Just(init()),
        3 => (number.clone(), "[xy]").prop_map(|(number, zone)| register(entry(number, &zone))),
        2 => (number.clone(), states).prop_map(|(number, state)| node_state(number, state)),
        1 => number.clone().prop_map(|number| remove(number, true)),
        3 => (name(), 1_usize..4, number.clone()).prop_map(|(name, count, number)| {
            table(name, &vec![&[number][..]; count])
        }),
        2 => (name(), number.clone()).prop_map(|(name, _)| table(name, &[&[1, 2, 3]])),
        1 => name().prop_map(|name| Command::DropTable(DropTable { name: name.to_owned() })),
        1 => (name(), 0_u64..3).prop_map(|(name, ttl)| Command::AlterTable(AlterTableRequest {name: name.to_owned(), options: Some(TableOptions { default_ttl_ms: Some(ttl), ..TableOptions::default() }), ..AlterTableRequest::default()})),
        4 => (partition.clone(), 1_u64..20, number.clone(), number.clone())
            .prop_map(|(partition, replica, from, to)| start(&[replace(partition, replica, from, to)], 0)),
        3 => (partition.clone(), number.clone())
            .prop_map(|(partition, to)| start(&[Move::Add { partition: PartitionId(partition), to: node(to) }], 0)),
        8 => (1_u64..8, stages(), stages(), stages())
            .prop_map(|(id, from, to, ending)| advance(MoveId(id), from, to, ending)),
        1 => (1_u64..8).prop_map(|id| Command::CancelMove(CancelMove { id })),
        2 => (1_u64..8, number).prop_map(|(expected_epoch, number)| Command::ChangeMeta(ChangeMeta {
            expected_epoch, change: Some(Change::AddLearner(convert::node_bytes(node(number)))),
        })),
        1 => (1_u64..8, 1_u64..20).prop_map(|(expected_epoch, replica)| Command::ChangeMeta(ChangeMeta {
            expected_epoch, change: Some(Change::RecordVoters(MetaVoters { replicas: vec![1, replica] })),
        })),
        1 => (0_u32..3).prop_map(|replicas| Command::AllocateIds(AllocateIds { replicas })),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn records_and_map_caches_always_agree_with_the_state(
        commands in prop::collection::vec((command(), 0_u8..4), 1..120),
    ) {
        let mut state = cluster(3);
        let mut twin = state.clone();
        let mut disk: BTreeMap<Vec<u8>, Bytes> =
            state.records().into_iter().filter_map(|record| Some((record.key, record.value?))).collect();
        let mut followed = MapCache::default();
        for (command, follow) in commands {
            let command = MetaCommand { command: Some(command) };
            let before = state.map().revision;
            let applied = state.apply(command.clone()).unwrap();
            prop_assert_eq!(twin.apply(command).unwrap(), applied.clone(), "every replica must have the same result");
            prop_assert!(state.map().revision >= before);
            for record in applied.changes {
                match record.value {
                    Some(value) => disk.insert(record.key, value),
                    None => disk.remove(&record.key),
                };
            }
            let loaded = MetaState::load(disk.clone());
            prop_assert_eq!(loaded.as_ref(), Ok(&state), "the records on disk must contain the state");
            if follow == 0 {
                let changes = state.changes_since(followed.revision());
                apply_changes(&mut followed, &changes).unwrap();
            }
            for partition in state.map().partitions.values() {
                let nodes: BTreeSet<_> = partition.replicas.iter().map(|replica| replica.node).collect();
                prop_assert_eq!(nodes.len(), partition.replicas.len(), "replicas must be on different nodes");
                prop_assert!(partition.voters().count() > 0);
            }
        }
        let changes = state.changes_since(followed.revision());
        apply_changes(&mut followed, &changes).unwrap();
        let mut complete = MapCache::default();
        apply_changes(&mut complete, &state.changes_since(Revision(0))).unwrap();
        prop_assert_eq!(&followed, &complete, "incremental changes must lead to the same map");
        prop_assert_eq!(followed.map(), state.map());
        let whole: BTreeMap<Vec<u8>, Bytes> =
            state.records().into_iter().filter_map(|record| Some((record.key, record.value?))).collect();
        let loaded = MetaState::load(whole);
        prop_assert_eq!(loaded.as_ref(), Ok(&state));
    }
}

#[test]
fn unknown_names_are_not_found() {
    let state = cluster(1);
    assert_eq!(state.find_node("unknown"), None);
    assert!(state.map().table_named(&TableName::parse("t").unwrap()).is_none());
}
