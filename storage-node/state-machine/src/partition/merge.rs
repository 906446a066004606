//! Merging a partition with the one that follows it.
//!
//! ```text
//!   absorbed partition (upper)    Freeze ─▶ rejects reads and writes ─▶ its replicas are removed
//!                                             │ on every node, and on disk
//!   surviving partition (lower)             Absorb ─▶ owns the buckets of both
//!                                                     (items, history and indexes are stored by
//!                                                      bucket and stay where they are)
//! ```
//!
//! Both partitions have replicas on the same nodes. So a replica that applies `Absorb` finds the
//! other partition's records in the same database. They are the same on all nodes, because the
//! entries of a frozen partition change nothing. The counter and the clock continue from the
//! greater value, so that versions, resume tokens and deadlines of both partitions stay valid.

use internal::{Absorb, Command, Freeze, PartitionSettings, Thaw, command};
use placement::{Bucket, BucketRange, Epoch, PartitionId};

use super::command_result::CommandResult;
use super::descriptor::Descriptor;
use super::state::PartitionState;
use crate::engine::{StateError, StateResult, StateView};
use crate::keys::{self, GroupRecord};

impl PartitionState {
    /// Freezes the partition, so that another one can absorb it.
    pub(super) fn freeze(&mut self, freeze: &Freeze) -> bool {
        let into = Some(PartitionId(freeze.into));
        let epoch = Epoch(freeze.epoch);
        if self.descriptor.frozen_for.is_none() && epoch.0 == self.descriptor.epoch.0 + 1 {
            self.set_descriptor(Descriptor { epoch, frozen_for: into, ..self.descriptor });
        }
        self.descriptor.epoch == epoch && self.descriptor.frozen_for == into
    }

    /// Thaws the partition. A freeze that was ordered earlier but arrives later is then rejected.
    ///
    /// A new replica may start with a descriptor that already has the epoch of this thaw. It would
    /// reject the earlier freeze too, and apply writes that the other replicas rejected. So new
    /// replicas do not apply log entries from before the thaw.
    pub(super) fn thaw(&mut self, thaw: Thaw, entry: u64) -> bool {
        let epoch = Epoch(thaw.epoch);
        if self.descriptor.epoch < epoch {
            self.set_descriptor(Descriptor {
                epoch,
                frozen_for: None,
                reshaped_at: entry,
                ..self.descriptor
            });
        }
        self.descriptor.epoch == epoch && self.descriptor.frozen_for.is_none()
    }

    /// Applies a command to a frozen partition. `None`: the command is unknown.
    pub(super) fn apply_while_frozen(&mut self, command: Command, entry: u64) -> Option<CommandResult> {
        Some(match command.command? {
            command::Command::Effects(_) => CommandResult::EffectsRejected,
            command::Command::Freeze(freeze) => CommandResult::Reshaped(self.freeze(&freeze)),
            command::Command::Thaw(thaw) => CommandResult::Reshaped(self.thaw(thaw, entry)),
            command::Command::Split(_) | command::Command::Absorb(_) => CommandResult::Reshaped(false),
            command::Command::SkipVersions(skip) => {
                self.raise_version_floor(skip.time_ms);
                CommandResult::Done
            }
            command::Command::Digest(_)
            | command::Command::Configure(_)
            | command::Command::EnableHistory(_)
            | command::Command::TrimHistory(_)
            | command::Command::TrimSessions(_)
            | command::Command::Reorder(_)
            | command::Command::BuildIndex(_) => CommandResult::Done,
            command::Command::Meta(_) => return None,
        })
    }

    /// Absorbs another partition, unless that was done before or is not possible.
    pub(super) fn absorb(&mut self, absorb: &Absorb, entry: u64, state: &dyn StateView) -> StateResult<bool> {
        let Some(upper) = absorbed_range(absorb) else { return Ok(false) };
        let owned = self.descriptor;
        if owned.epoch == Epoch(absorb.epoch) {
            // Repeated command: it succeeds if it is the same merge.
            return Ok(owned.covers(upper) && owned.reshaped_at > 0);
        }
        let follows = u32::from(owned.buckets.last.0) + 1 == absorb.first_bucket;
        if !follows || owned.frozen_for.is_some() || absorb.epoch != owned.epoch.0 + 1 {
            return Ok(false);
        }
        let other = self.load_frozen(PartitionId(absorb.source), upper, state)?;
        if let Some(settings) = other.settings.clone() {
            // The absorbed partition may have newer settings.
            self.configure(settings, state)?;
        }
        if other.is_watched() {
            self.enable_history();
        }
        // The revisions of both partitions are independent.
        let backup_after = other.settings.as_ref().map_or(0, |settings| settings.backup_after);
        if let Some(settings) = self.settings.take_if(|settings| settings.backup_after > backup_after) {
            self.apply_settings(PartitionSettings { backup_after, ..settings });
        }
        self.indexes.absorb(&other.indexes, &owned, &other.descriptor);
        let floors =
            [self.history.floor(owned.buckets, &self.progress), other.history.floor(upper, &other.progress)];
        self.progress.absorb(&other.progress);
        self.removals.record_all(self.progress.counter);
        self.sessions.lock().absorb(std::mem::take(&mut other.sessions.lock()));
        let both = BucketRange { first: owned.buckets.first, last: upper.last };
        self.set_descriptor(Descriptor {
            buckets: both,
            epoch: Epoch(absorb.epoch),
            reshaped_at: entry,
            ..owned
        });
        let progress = &mut self.progress;
        let changes = &mut self.direct;
        self.history.absorb(&other.history, &floors, progress, changes);
        if !self.history.is_on() {
            // The absorbed partition may not know yet that no history is kept.
            self.history.trim(u64::MAX, &self.descriptor, progress, changes);
        }
        self.next_due_ms = self.next_due_ms.min(other.next_due_ms);
        self.feed_reset = true;
        Ok(true)
    }

    /// The state of the absorbed partition on this node. It was checked to be frozen before the
    /// merge was proposed. If it is not, continuing would lose its data.
    fn load_frozen(
        &self,
        source: PartitionId,
        upper: BucketRange,
        state: &dyn StateView,
    ) -> StateResult<Self> {
        let unknown = Descriptor { buckets: upper, frozen_for: None, ..self.descriptor };
        let other = Self::load(source, unknown, state)?;
        if other.descriptor.frozen_for == Some(self.group) && other.descriptor.buckets == upper {
            return Ok(other);
        }
        Err(StateError::Damaged {
            what: format!("partition {source}, which is to be merged into partition {},", self.group),
            why: format!("it is not frozen here with buckets {upper}"),
        })
    }

    pub(super) fn set_descriptor(&mut self, descriptor: Descriptor) {
        self.descriptor = descriptor;
        self.direct.put(keys::group_record(self.group, GroupRecord::Descriptor), descriptor.encode());
    }
}

fn absorbed_range(absorb: &Absorb) -> Option<BucketRange> {
    let bucket = |number: u32| u16::try_from(number).ok().map(Bucket);
    let run = BucketRange { first: bucket(absorb.first_bucket)?, last: bucket(absorb.last_bucket)? };
    (run.first <= run.last).then_some(run)
}

#[cfg(test)]
mod tests;
