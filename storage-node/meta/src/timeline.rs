//! The metadata can be set back: by a recovery from a replica that was behind, or by volume snapshots. Others
//! then know a future that it has lost.
//!
//! - The backup store does in both cases. So each increment is announced here before it is written, and an
//!   increment that was never announced shows the loss.
//! - Surviving nodes do after a recovery. So the recovery skips the ids and revisions that they can know.

use internal::TimelinePosition;

use super::records::RecordKey;
use super::state::{CommandOutcome, MetaState};

/// More ids of one kind than a replica can have missed. A fixed gap suffices, because a later recovery begins with
/// a state that has this one.
const SKIPPED_IDS: u32 = 1_000_000;

impl MetaState {
    /// The position of the last increment that was announced.
    pub fn timeline_position(&self) -> TimelinePosition {
        self.timeline_position
    }

    pub(super) fn announce_increment(&mut self, position: TimelinePosition) -> CommandOutcome {
        let sequence = self.timeline_position.sequence.max(position.sequence);
        self.timeline_position = TimelinePosition { sequence, ..position };
        self.mark_changed(RecordKey::Head);
        CommandOutcome::done()
    }

    /// Otherwise a new table could adopt the replicas of a lost one, and nodes and partitions would keep maps
    /// and settings that only seem newer.
    pub(super) fn skip_ids(&mut self) -> CommandOutcome {
        let gap = u64::from(SKIPPED_IDS);
        self.counters.table = self.counters.table.saturating_add(SKIPPED_IDS);
        self.counters.partition += gap;
        self.counters.replica += gap;
        self.map.revision.0 += gap;
        self.changes.reset_watchers(self.map.revision);
        for details in self.tables.values_mut() {
            let settings = details.settings.get_or_insert_default();
            settings.version += gap;
            settings.last_index = settings.last_index.saturating_add(SKIPPED_IDS);
        }
        let tables: Vec<_> = self.tables.keys().copied().map(RecordKey::Table).collect();
        for key in tables.into_iter().chain([RecordKey::Head]) {
            self.mark_changed(key);
        }
        CommandOutcome::done()
    }
}

#[cfg(test)]
mod tests {
    use internal::SkipIds;
    use internal::meta_command::Command;
    use placement::TableId;
    use proto::v1::{AlterTableRequest, TableOptions};

    use super::*;
    use crate::testing::{assert_consistent, cluster, must, table};

    fn set_rate(name: &str, max_rate: u32) -> Command {
        let options = Some(TableOptions { max_rate: Some(max_rate), ..TableOptions::default() });
        Command::AlterTable(AlterTableRequest { name: name.to_owned(), options, ..Default::default() })
    }

    fn reloaded(state: &MetaState) -> MetaState {
        let records = state.records().into_iter();
        MetaState::load(records.filter_map(|change| Some((change.key, change.value?)))).unwrap()
    }

    #[test]
    fn a_recovered_state_uses_no_id_or_revision_of_the_lost_one() {
        let mut recovered = cluster(1);
        must(&mut recovered, table("orders", &[&[1]]));
        let mut lost = recovered.clone();
        for command in [table("lost", &[&[1]]), set_rate("orders", 1), set_rate("orders", 2)] {
            must(&mut lost, command);
        }
        for command in [Command::SkipIds(SkipIds {}), table("new", &[&[1]])] {
            must(&mut recovered, command);
        }
        assert_consistent(&recovered);
        assert_eq!(reloaded(&recovered), recovered);

        let last_ids = |state: &MetaState| {
            let partition = state.map().partitions.values().next_back().unwrap();
            let version = state.table_entry(TableId(1)).unwrap().settings.unwrap().version;
            [partition.table.0.into(), partition.id.0, partition.replicas[0].id.0, version]
        };
        assert!(last_ids(&recovered).into_iter().zip(last_ids(&lost)).all(|(new, lost)| new > lost));
        let changes = recovered.changes_since(lost.map().revision);
        assert!(changes.full && changes.revision > lost.map().revision.0);
    }

    #[test]
    fn an_announcement_is_stored_and_changes_no_map() {
        let mut state = cluster(1);
        let revision = state.map().revision;
        let position = TimelinePosition { timeline: 2, sequence: 7 };
        must(&mut state, Command::AnnounceIncrement(position));
        assert_eq!((reloaded(&state).timeline_position(), state.map().revision), (position, revision));
    }
}
