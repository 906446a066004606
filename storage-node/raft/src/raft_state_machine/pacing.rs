//! Decides when a group applies its next entry. Nothing here changes what the entry does.
//!
//! An entry waits for its keys to be prefetched, for the database to catch up, and for other large entries.

use std::io;

use bytes::Bytes;
use placement::PartitionId;
use raft_log::entry::without_commands;
use raft_log::log_store::{CommandReader, LogStore};
use raft_log::type_config::Entry;
use runtime::admission::fair_share::MIN_SHARED_BYTES;
use runtime::admission::{ApplyGuard, Load};
use runtime::memory::{Holder, Purpose, UserId};
use state_machine::partition::read_set::ReadSet;
use storage::prefetch::Prefetch;

use super::{PendingResponse, StateMachine, commands_of};
use crate::group_state::GroupState;

/// An entry with larger changes would delay the heartbeats on its worker thread.
const MAX_INLINE_BYTES: usize = 2 << 20;
/// After such an entry, this many others count as large.
const SUSPECT_ENTRIES: u32 = 256;
/// A small entry with changes of this size is slowed down like a large one.
const MIN_PACED_CHANGE_BYTES: usize = 128 << 10;

/// What a small entry derives is known only afterwards, so the recent entries stand in for it.
#[derive(Debug, Default)]
pub(super) struct RecentChanges {
    suspect_entries: u32,
    /// The large changes of the last entry, if that was small: a delta, or a move of items. The next one waits for them.
    unpaced_bytes: usize,
}

/// Paces the entries of one batch.
pub(super) struct Pacing<'a> {
    guard: ApplyGuard<'a>,
    prefetched_entries: usize,
}

impl RecentChanges {
    /// `entry_bytes` is none for an entry without commands.
    pub(super) fn record(&mut self, entry_bytes: Option<usize>, changed_bytes: usize) {
        let is_small = entry_bytes.is_some_and(|bytes| bytes < MIN_SHARED_BYTES);
        self.unpaced_bytes =
            if is_small && changed_bytes >= MIN_PACED_CHANGE_BYTES { changed_bytes } else { 0 };
        let was_large = changed_bytes > MAX_INLINE_BYTES;
        self.suspect_entries =
            if was_large { SUSPECT_ENTRIES } else { self.suspect_entries.saturating_sub(1) };
    }

    /// Whether the next entry waits for the changes of the last one.
    pub(super) fn need_pacing(&self) -> bool {
        self.unpaced_bytes > 0
    }
}

impl<'a> Pacing<'a> {
    pub(super) fn new(load: &'a Load) -> Self {
        Self { guard: ApplyGuard::new(load), prefetched_entries: 0 }
    }

    /// Waits until the entry may be applied. Returns whether it must leave the worker thread.
    pub(super) async fn wait(
        &mut self,
        machine: &mut StateMachine,
        entry: &mut Entry,
        reader: Option<&CommandReader>,
        pending: &mut Vec<PendingResponse>,
    ) -> io::Result<bool> {
        let size = commands_of(entry).map_or(0, Bytes::len);
        // Many groups may wait here. So a large entry is dropped, and read again when it may be applied.
        let log = machine.log.as_ref().filter(|_| size > MAX_INLINE_BYTES);
        let second_reader = log.map(LogStore::command_reader);
        if second_reader.is_some() {
            *entry = without_commands(entry.clone());
        }
        if let Some((prefetch, holder)) = self.plan_prefetch(machine, entry, reader) {
            // Other groups must not wait for this one while it waits for the disk.
            write_pending(machine, pending)?;
            self.guard.release();
            // Proposers hold memory of this pool while they wait for the apply.
            prefetch.run_with_free_memory(&machine.load.pools.evaluations, holder).await;
        }
        let paced_bytes = size + std::mem::take(&mut machine.recent_changes.unpaced_bytes);
        if is_paced(machine, paced_bytes) {
            write_pending(machine, pending)?;
            self.guard.pace(&*machine.engine, paced_bytes).await;
        }
        let is_large = size > MAX_INLINE_BYTES || machine.recent_changes.suspect_entries > 0;
        self.guard.acquire(is_large, machine.engine.is_stalled()).await;
        if let Some(mut reader) = second_reader {
            *entry = reader.complete(entry.clone(), 0).await?;
        }
        Ok(is_large)
    }

    /// Lets other groups go on. The changes so far must be written.
    pub(super) fn release(&mut self) {
        self.guard.release();
    }

    /// The reads of this entry and the following ones that would wait for the disk. The leader has usually read their
    /// keys just before.
    fn plan_prefetch(
        &mut self,
        machine: &StateMachine,
        entry: &Entry,
        reader: Option<&CommandReader>,
    ) -> Option<(Prefetch, Holder)> {
        self.prefetched_entries = self.prefetched_entries.saturating_sub(1);
        if self.prefetched_entries > 0 {
            return None;
        }
        let entries = [entry].into_iter().chain(reader.into_iter().flat_map(CommandReader::read_ahead));
        self.prefetched_entries = entries.clone().count();
        let GroupState::Partition(partition) = &machine.state else { return None };
        let reads = || Some(ReadSet::of_entries(partition, entries.filter_map(commands_of).cloned()));
        let prefetch = Prefetch::plan(&machine.engine, || partition.progress, reads)?;
        Some((prefetch, UserId::SYSTEM.holder(Purpose::Writes(partition.descriptor.table))))
    }
}

/// Whether an entry of this size must slow down. The control plane never does.
fn is_paced(machine: &StateMachine, bytes: usize) -> bool {
    bytes >= MIN_SHARED_BYTES
        && machine.group != PartitionId::META
        && machine.engine.max_write_rate().is_some()
}

fn write_pending(machine: &mut StateMachine, pending: &mut Vec<PendingResponse>) -> io::Result<()> {
    if pending.is_empty() && machine.state.pending_bytes() == 0 { Ok(()) } else { machine.write(pending) }
}
