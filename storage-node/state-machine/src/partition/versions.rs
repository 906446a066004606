//! Versions after a loss of writes: a recovery without a majority, or a restore.
//!
//! Clients may know versions that no replica and no backup has. A fixed gap does not avoid them, because
//! the state that recorded an earlier gap can be lost too. So the counter continues from the time in
//! microseconds. It never catches up with that time: a partition makes far fewer than a million changes
//! per second.

use super::descriptor::Descriptor;
use super::state::PartitionState;

/// JavaScript represents all integers up to this one. The time reaches it in the year 2255.
const MAX_TIME_MICROSECONDS: u64 = 1 << 53;

/// A version above all that a partition can have used before this time. `counter` is the last known one.
pub fn version_floor(counter: u64, time_ms: u64) -> u64 {
    time_ms.saturating_mul(1_000).min(MAX_TIME_MICROSECONDS).max(counter.saturating_add(1))
}

impl PartitionState {
    /// Records a recovery. The counter of a frozen partition must not change, so that is a separate step.
    pub(super) fn raise_version_floor(&mut self, time_ms: u64) {
        let version_floor = version_floor(self.progress.counter, time_ms.max(self.progress.clock_ms));
        self.set_descriptor(Descriptor { version_floor, ..self.descriptor });
    }

    /// Advances the counter to the floor. The history begins again there, because watchers and continuous
    /// backups may have changes that are lost.
    pub(super) fn skip_to_version_floor(&mut self) {
        if self.progress.counter < self.descriptor.version_floor {
            self.progress.counter = self.descriptor.version_floor;
            self.history.trim(u64::MAX, &self.descriptor, &mut self.progress, &mut self.direct);
            self.feed_reset = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use internal::command::Command;
    use internal::{Freeze, SkipVersions, Thaw, TypedOperation as _};
    use proto::v1::PutRequest;

    use crate::partition::state::tests::{Fixture, fixture};

    fn next_version(it: &mut Fixture) -> u64 {
        let put = PutRequest { key: "k".into(), ..PutRequest::default() };
        PutRequest::response(it.run(1, put)).unwrap().version
    }

    fn recover(it: &mut Fixture, time_ms: u64) {
        it.entry(0, vec![Command::SkipVersions(SkipVersions { time_ms }).into()]);
        it.reload();
    }

    #[test]
    fn a_second_recovery_from_the_same_state_uses_other_versions() {
        let versions = [5_000, 6_000].map(|time_ms| {
            let mut it = fixture();
            assert_eq!(next_version(&mut it), 1);
            recover(&mut it, time_ms);
            (it.partition().progress.history_from, next_version(&mut it))
        });
        assert_eq!(versions, [(5_000_000, 5_000_001), (6_000_000, 6_000_001)]);
    }

    #[test]
    fn a_frozen_partition_skips_versions_after_its_thaw() {
        let mut it = fixture();
        it.entry(1, vec![Command::Freeze(Freeze { into: 3, epoch: 2 }).into()]);
        recover(&mut it, 5_000);
        assert_eq!(it.partition().progress.counter, 0);
        it.entry(1, vec![Command::Thaw(Thaw { epoch: 3 }).into()]);
        assert_eq!(next_version(&mut it), 5_000_001);
    }
}
