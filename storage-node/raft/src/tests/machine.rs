//! The state that a crash can leave on disk.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use internal::{BuildIndex, Command, CommandBatch, Configure, Reorder, command};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::storage::RaftStateMachine;
use parking_lot::Mutex;
use prost::Message;
use proto::v1::history_settings::Keep;
use proto::v1::{HistorySettings, TableSettings};
use raft_log::type_config::{Entry, EntryData, LogId, Membership, SnapshotMeta};
use runtime::memory::{Pool, Purpose, UserId};
use runtime::seams::clock;
use state_machine::engine::StateView;
use state_machine::memory::MemoryState;
use state_machine::watch::interest::Interest;
use storage::testing::{Access, ObservedState, WRITE_BYTES_PER_SECOND};

use crate::group_state::Bootstrap;
use crate::raft_state_machine::{StateMachine, meta_of};
use crate::testing::eventually;
use crate::testing::replica_node::{GROUP, descriptor, logged_put, members};

fn commands(index: u64, commands: Vec<command::Command>) -> Entry {
    let commands = commands.into_iter().map(|command| Command { command: Some(command) }).collect();
    let data = CommandBatch { clock_ms: 1, commands }.encode_to_vec();
    Entry::new(LogId::new_term_index(1, index), EntryPayload::Normal(EntryData(data.into())))
}

fn membership(index: u64, voters: u64) -> Entry {
    let config = vec![(1..=voters).collect()];
    let membership = Membership::new(config, members(1..=voters)).unwrap();
    Entry::new(LogId::new_term_index(1, index), EntryPayload::Membership(membership))
}

#[tokio::test]
async fn written_entries_never_overtake_a_membership() {
    let seen: Arc<Mutex<Vec<SnapshotMeta>>> = Arc::default();
    // A crash or a pin may come after each write.
    let engine = ObservedState::with_observer({
        let seen = Arc::clone(&seen);
        move |moment, state| {
            if moment == Access::AfterWrite {
                seen.lock().push(meta_of(GROUP, |key| state.get(key)).unwrap());
            }
        }
    });
    let bootstrap = Bootstrap::Partition(descriptor());
    let mut machine = StateMachine::load(GROUP, bootstrap, engine).unwrap();
    let entries = [
        membership(0, 1),
        commands(1, vec![logged_put(1, 1, "a", "1")]),
        membership(2, 3),
        // An index build writes pending changes before it reads the items.
        commands(3, vec![command::Command::BuildIndex(BuildIndex::default())]),
        commands(4, vec![logged_put(4, 2, "b", "1")]),
    ];
    machine.apply(stream::iter(entries.map(|entry| Ok((entry, None))))).await.unwrap();
    let seen = seen.lock();
    assert_eq!(seen.last().unwrap().last_log_id, Some(LogId::new_term_index(1, 4)));
    for meta in seen.iter() {
        let applied = meta.last_log_id.unwrap().index();
        let expected = if applied >= 2 { 2 } else { 0 };
        assert_eq!(meta.last_membership.log_id().map(|id| id.index()), Some(expected), "at {applied}");
    }
}

/// Both changes of the settings may come between two checks of a watch.
#[tokio::test]
async fn a_watch_notices_changes_that_were_not_recorded() {
    let configure = |version, keep: Keep| {
        let history = HistorySettings { keep: keep.into(), ..HistorySettings::default() };
        let settings = TableSettings { version, history: Some(history), ..TableSettings::default() };
        command::Command::Configure(Configure { settings: Some(settings.into()) })
    };
    let bootstrap = Bootstrap::Partition(descriptor());
    let mut machine = StateMachine::load(GROUP, bootstrap, MemoryState::new()).unwrap();
    let kept = [
        membership(0, 1),
        commands(1, vec![configure(1, Keep::Default)]),
        commands(2, vec![logged_put(2, 1, "a", "1")]),
    ];
    machine.apply(stream::iter(kept.map(|entry| Ok((entry, None))))).await.unwrap();
    let feed = Arc::clone(machine.applied().feed());
    let signal = Arc::default();
    let memory = Pool::new(1 << 20).empty_reservation(UserId::SYSTEM.holder(Purpose::Peers));
    let followed = feed.subscribe(&Interest::Prefix(Bytes::new()), GROUP, &signal, memory);
    let for_a_while = [
        commands(3, vec![configure(2, Keep::Off)]),
        commands(4, vec![logged_put(4, 2, "a", "2")]),
        commands(5, vec![configure(3, Keep::Default)]),
        commands(6, vec![logged_put(6, 3, "a", "3")]),
    ];
    machine.apply(stream::iter(for_a_while.map(|entry| Ok((entry, None))))).await.unwrap();
    eventually("all changes are sorted", || feed.dispatched_up_to() == 3).await;
    assert!(followed.between(1, 3).is_none(), "the watch does not notice the missing change");
}

#[tokio::test(start_paused = true)]
async fn a_small_entry_with_large_changes_is_slowed_down_like_a_large_one() {
    let engine = ObservedState::with_observer(|_, _| ());
    let mut machine = StateMachine::load(GROUP, Bootstrap::Partition(descriptor()), engine).unwrap();
    let mut time_of = async |entries: Vec<Entry>| {
        let began = clock::now();
        machine.apply(stream::iter(entries.into_iter().map(|entry| Ok((entry, None))))).await.unwrap();
        began.elapsed()
    };
    let value = "x".repeat(WRITE_BYTES_PER_SECOND as usize / 10).leak();
    time_of(vec![membership(0, 1), commands(1, vec![logged_put(1, 1, "a", value)])]).await;
    let step = command::Command::Reorder(Reorder { single_order: true, items: 10, bytes: u32::MAX });
    let steps = |indexes: Range<u64>| indexes.map(|index| commands(index, vec![step.clone()])).collect();
    assert!(time_of(steps(2..6)).await >= Duration::from_millis(100));
    assert_eq!(time_of(steps(6..10)).await, Duration::ZERO, "nothing is left to move");
}
