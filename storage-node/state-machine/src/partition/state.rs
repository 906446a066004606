//! The replicated state of a partition: entries go in, results and changes come out.

use std::sync::Arc;

use bytes::Bytes;
use internal::{BuildIndex, Command, CommandBatch, IndexReport, PartitionSettings, command};
use placement::PartitionId;
use prost::Message;

use super::command_result::CommandResult;
use super::descriptor::Descriptor;
use super::expiry::earliest_deadline;
use super::history::{FeedChanges, History};
use super::indexes::{Indexes, PartitionView};
use super::overlay::Overlay;
use super::progress::Progress;
use super::removals::Removals;
use super::replay_reads::ReplayReads;
use super::sessions::{Sessions, SharedSessions};
use super::split::SplitChild;
use crate::LogPosition;
use crate::engine::{Changes, StateEngine, StateError, StateResult, StateView};
use crate::keys::{self, GroupRecord};

/// The part of a partition's state that is in memory: all but its items.
#[derive(Debug)]
pub struct PartitionState {
    pub(super) group: PartitionId,
    /// What it owns.
    pub descriptor: Descriptor,
    /// The last applied entry, the clock and the counters.
    pub progress: Progress,
    /// The settings of its table; `None` until the partition has received them.
    pub settings: Option<PartitionSettings>,
    pub(super) history: History,
    pub(super) indexes: Indexes,
    pub sessions: SharedSessions,
    pub(super) overlay: Overlay,
    pub removals: Arc<Removals>,
    /// Changes outside the items: settings and history.
    pub(super) direct: Changes,
    /// Partitions that were split off and are not published yet.
    pub(super) split_children: Vec<SplitChild>,
    /// Set after a merge, or when history is enabled: watchers must read older changes from disk.
    pub(super) feed_reset: bool,
    /// The earliest deadline that may be due next; `u64::MAX`: none is known.
    pub next_due_ms: u64,
    pub replay_reads: ReplayReads,
}

/// Why an entry cannot be applied. The replica then stops, because it must not skip an entry.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// The data is not a list of commands, or has commands of a newer version.
    #[error(
        "entry {index} of partition {group} holds a command that this program does not know ({why}): upgrade \
         this node"
    )]
    UnknownCommand {
        group: PartitionId,
        /// The entry.
        index: u64,
        why: String,
    },
    /// The state could not be read.
    #[error(transparent)]
    State(#[from] StateError),
}

impl PartitionState {
    /// Loads the stored state. A new partition begins with its bootstrap descriptor.
    pub fn load(group: PartitionId, bootstrap: Descriptor, state: &dyn StateView) -> StateResult<Self> {
        let damaged = |what: &str, why: String| StateError::Damaged {
            what: format!("{what} of partition {group}"),
            why,
        };
        let progress = Progress::read(state, group)?;
        let descriptor = match state.get(&keys::group_record(group, GroupRecord::Descriptor))? {
            Some(bytes) => Descriptor::decode(&bytes).map_err(|why| damaged("the descriptor", why))?,
            None => bootstrap,
        };
        let settings = match state.get(&keys::group_record(group, GroupRecord::Settings))? {
            Some(bytes) => Some(
                PartitionSettings::decode(bytes).map_err(|why| damaged("the settings", why.to_string()))?,
            ),
            None => None,
        };
        let history = History::load(group, settings.as_ref(), state)?;
        let indexes = Indexes::load(group, settings.as_ref().map(PartitionSettings::table), state)?;
        let mut sessions = Sessions::default();
        if let Some(bytes) = state.get(&keys::group_record(group, GroupRecord::SessionWatermarks))? {
            sessions.load_watermarks(&bytes).map_err(|why| damaged("the watermarks of the sessions", why))?;
        }
        let mut walk = state.iterate(&keys::sessions_of(group), false)?;
        while let Some((key, value)) = walk.current() {
            sessions.load(key, value).map_err(|why| damaged("a session", why))?;
            walk.advance()?;
        }
        let mut loaded = Self {
            group,
            descriptor,
            progress,
            settings,
            history,
            indexes,
            sessions: Arc::new(sessions.into()),
            overlay: Overlay::default(),
            removals: Arc::new(Removals::new(progress.counter)),
            direct: Changes::default(),
            split_children: Vec::new(),
            feed_reset: false,
            next_due_ms: u64::MAX,
            replay_reads: ReplayReads::default(),
        };
        loaded.next_due_ms = earliest_deadline(state, &loaded.descriptor, &(0..=u64::MAX))?;
        Ok(loaded)
    }

    /// Applies the commands of an entry, in their order.
    ///
    /// Index builds and changed settings iterate over the stored state. So the pending
    /// changes of earlier entries are written first. Otherwise the result would depend on how many
    /// entries a replica happens to apply together. Index builds run before the other
    /// commands of the entry.
    ///
    /// Splits and merges read the records of groups, so the same applies to them. They take effect
    /// at the end of the entry, as freezes and thaws do.
    pub fn apply_commands(
        &mut self,
        id: LogPosition,
        data: Bytes,
        state: &dyn StateEngine,
    ) -> Result<Vec<CommandResult>, ApplyError> {
        let group = self.group;
        let unknown = |why: String| ApplyError::UnknownCommand { group, index: id.index, why };
        let batch = CommandBatch::decode(data).map_err(|error| unknown(error.to_string()))?;
        if self.descriptor.frozen_for.is_some() {
            let answers =
                batch.commands.into_iter().map(|command| self.apply_while_frozen(command, id.index));
            let answers: Option<Vec<CommandResult>> = answers.collect();
            self.progress.applied = Some(id);
            return answers.ok_or_else(|| unknown("no known field is set".to_owned()));
        }
        let last_effects = std::mem::take(&mut self.progress.last_effects);
        let command_count = batch.commands.len();
        let reads_stored_state = |command: &Command| {
            let command = command.command.as_ref();
            command.is_some_and(|command| {
                matches!(
                    command,
                    command::Command::BuildIndex(_)
                        | command::Command::Reorder(_)
                        | command::Command::Configure(_)
                        | command::Command::Split(_)
                        | command::Command::Absorb(_)
                )
            })
        };
        if batch.commands.iter().any(reads_stored_state) {
            state.write(self.take_changes())?;
        }
        // Advance the clock first: keys expire by the time of the entry.
        let earlier_ms = self.progress.clock_ms;
        self.progress.clock_ms = earlier_ms.max(batch.clock_ms);
        self.expire_request_ids(earlier_ms);
        self.sessions.lock().expire(self.progress.clock_ms);
        self.skip_to_version_floor();
        for command in &batch.commands {
            if let Some(command::Command::BuildIndex(build)) = &command.command {
                self.build_index(build, state)?;
            }
        }
        // A second step would not see the changes of the first.
        let step = batch.commands.iter().find_map(|command| match command.command {
            Some(command::Command::Reorder(step)) => Some(step),
            _ => None,
        });
        if let Some(step) = step {
            self.reorder(step, state)?;
        }
        let mut answers = Vec::with_capacity(batch.commands.len());
        let mut reshaping = Vec::new();
        for command in batch.commands {
            let answer = match command.command {
                Some(
                    command @ (command::Command::Split(_)
                    | command::Command::Freeze(_)
                    | command::Command::Thaw(_)
                    | command::Command::Absorb(_)),
                ) => {
                    reshaping.push((answers.len(), command));
                    Some(CommandResult::Reshaped(false))
                }
                Some(command::Command::Effects(effects)) if command_count == 1 => {
                    self.apply_effects(effects, last_effects, state)?
                }
                _ => self.apply_command(command, state)?,
            };
            answers.push(answer.ok_or_else(|| unknown("no known field is set".to_owned()))?);
        }
        self.history.end_entry(&self.descriptor, &mut self.progress, &mut self.direct);
        self.skip_to_version_floor();
        self.progress.applied = Some(id);
        for (position, command) in reshaping {
            let done = self.reshape(&command, id.index, state)?;
            if let Some(answer) = answers.get_mut(position) {
                *answer = CommandResult::Reshaped(done);
            }
        }
        Ok(answers)
    }

    /// Applies a split, freeze, thaw or merge, unless it was applied before or is not possible.
    /// Returns whether the partition is now as the command says.
    fn reshape(
        &mut self,
        command: &command::Command,
        entry: u64,
        state: &dyn StateView,
    ) -> StateResult<bool> {
        match command {
            command::Command::Split(split) => self.split(split, entry, state),
            command::Command::Freeze(freeze) => Ok(self.freeze(freeze)),
            command::Command::Thaw(thaw) => Ok(self.thaw(*thaw, entry)),
            command::Command::Absorb(absorb) => self.absorb(absorb, entry, state),
            _ => Ok(false),
        }
    }

    fn apply_command(
        &mut self,
        command: Command,
        state: &dyn StateView,
    ) -> Result<Option<CommandResult>, ApplyError> {
        Ok(match command.command {
            Some(command::Command::BuildIndex(_) | command::Command::Reorder(_)) => Some(CommandResult::Done),
            Some(command::Command::Digest(digest)) => Some(CommandResult::Digest(digest.id)),
            Some(command::Command::Configure(configure)) => {
                self.configure(configure.settings.unwrap_or_default(), state)?;
                Some(CommandResult::Done)
            }
            Some(command::Command::EnableHistory(_)) => {
                self.enable_history();
                Some(CommandResult::Done)
            }
            Some(command::Command::SkipVersions(skip)) => {
                self.raise_version_floor(skip.time_ms);
                Some(CommandResult::Done)
            }
            Some(command::Command::TrimSessions(trim)) => {
                self.sessions.lock().keep(trim.user, trim.keep as usize);
                Some(CommandResult::Done)
            }
            Some(command::Command::TrimHistory(trim)) => {
                let progress = &mut self.progress;
                let changes = &mut self.direct;
                self.history.trim(trim.up_to, &self.descriptor, progress, changes);
                Some(CommandResult::Done)
            }
            Some(
                command::Command::Effects(_)
                | command::Command::Split(_)
                | command::Command::Freeze(_)
                | command::Command::Thaw(_)
                | command::Command::Absorb(_)
                | command::Command::Meta(_),
            )
            | None => None,
        })
    }

    /// Applies table settings if they are newer than the current ones.
    pub(super) fn configure(
        &mut self,
        mut settings: PartitionSettings,
        state: &dyn StateView,
    ) -> StateResult<()> {
        if self.settings.as_ref().is_some_and(|known| known.table().version >= settings.table().version) {
            return Ok(());
        }
        let descriptor = &self.descriptor;
        let overlay = &self.overlay;
        self.indexes.configure(settings.table(), descriptor, || {
            Ok(overlay.is_empty() && !holds_items(state, descriptor)?)
        })?;
        // A partition that keeps history for watchers continues to do so.
        settings.unwatched &= !self.is_watched();
        self.apply_settings(settings);
        Ok(())
    }

    /// Whether the partition keeps history for watchers, and not only for continuous backups.
    pub(super) fn is_watched(&self) -> bool {
        self.history.is_on() && self.settings.as_ref().is_some_and(|settings| !settings.unwatched)
    }

    /// Enables history for the first watcher, if the table keeps any.
    pub(super) fn enable_history(&mut self) {
        if let Some(settings) = self.settings.take_if(|settings| settings.unwatched) {
            self.apply_settings(PartitionSettings { unwatched: false, ..settings });
        }
    }

    /// Replaces the settings. If they enable history, earlier changes are not available.
    pub(super) fn apply_settings(&mut self, mut settings: PartitionSettings) {
        let kept = self.history.is_on();
        let was_backed_up = self.history.records_renewals();
        self.history.configure(&settings);
        settings.backup_after = match (was_backed_up, self.history.records_renewals()) {
            (true, true) => self.settings.as_ref().unwrap_or(&settings).backup_after,
            (false, true) => {
                // Until now, deadlines were renewed without a revision. Earlier backups lack them, and must
                // not fit.
                self.progress.counter += u64::from(self.progress.counter > 0);
                self.progress.counter
            }
            (_, false) => 0,
        };
        match (kept, self.history.is_on()) {
            (false, true) => {
                self.progress.history_from = self.progress.counter;
                self.feed_reset = true;
            }
            (true, false) => {
                let progress = &mut self.progress;
                let changes = &mut self.direct;
                self.history.trim(u64::MAX, &self.descriptor, progress, changes);
            }
            _ => {}
        }
        let record = keys::group_record(self.group, GroupRecord::Settings);
        self.direct.put(record, settings.encode_to_vec().into());
        self.settings = Some(settings);
    }

    /// Continues the build of an index.
    fn build_index(&mut self, build: &BuildIndex, state: &dyn StateView) -> StateResult<()> {
        let descriptor = &self.descriptor;
        let overlay = &self.overlay;
        let clock_ms = self.progress.clock_ms;
        self.replay_reads.record_build(build.items);
        self.indexes.build(build, &PartitionView { descriptor, overlay, state, clock_ms })
    }

    /// The approximate size of the pending changes.
    pub fn pending_bytes(&self) -> usize {
        self.overlay.bytes() + self.direct.bytes() + self.indexes.bytes()
    }

    /// The progress of all indexes, or `None` if nothing has changed since the last call.
    pub fn take_indexes(&mut self) -> Option<Vec<IndexReport>> {
        self.indexes.take_changed(&self.descriptor)
    }

    /// The partitions that were split off since the last call.
    pub fn take_split_children(&mut self) -> Vec<SplitChild> {
        std::mem::take(&mut self.split_children)
    }

    /// Whether any partitions were split off since the last [`PartitionState::take_split_children`].
    pub fn has_split_children(&self) -> bool {
        !self.split_children.is_empty()
    }

    /// Whether something since the last call requires watchers to read older changes from disk.
    pub fn take_feed_reset(&mut self) -> bool {
        std::mem::take(&mut self.feed_reset)
    }

    /// The changes of entries since the last call, for watchers.
    pub fn take_feed_changes(&mut self) -> Vec<FeedChanges> {
        self.history.take_feed_changes()
    }

    /// All pending changes, together with the progress that they lead to.
    pub fn take_changes(&mut self) -> Changes {
        let mut changes = std::mem::take(&mut self.direct);
        self.overlay.record_removals(&self.removals, self.progress.counter);
        self.overlay.drain_into(&self.descriptor, &mut changes);
        self.indexes.drain_into(&mut changes);
        self.sessions.lock().drain_into(self.group, &mut changes);
        changes.put(keys::group_record(self.group, GroupRecord::Progress), self.progress.encode());
        changes
    }
}

/// Whether anything is stored in a partition, expired items included.
pub(super) fn holds_items(state: &dyn StateView, descriptor: &Descriptor) -> StateResult<bool> {
    for range in super::read::item_ranges(descriptor) {
        if state.iterate(&range, false)?.current().is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
pub(in crate::partition) mod tests;
