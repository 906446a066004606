//! Metrics of the compactions of the state, and of its reads from the disk.

use std::sync::Arc;

use runtime::observability::metrics::Registry;
use storage::RocksState;

/// Exports the metrics of compactions until the state is closed.
pub(crate) fn export(registry: &Registry, state: &Arc<RocksState>) {
    let of_state = |read: fn(&RocksState) -> u64| {
        let state = Arc::downgrade(state);
        move || state.upgrade().map_or(0, |state| read(&state))
    };
    registry.gauge_fn(
        "trilith_compaction_pending_bytes",
        "Approximate number of bytes of the state that compactions must still rewrite.",
        &[],
        of_state(RocksState::pending_compaction_bytes),
    );
    registry.gauge_fn(
        "trilith_compactions_running",
        "Running compactions of the state.",
        &[],
        of_state(RocksState::running_compactions),
    );
    registry.gauge_fn(
        "trilith_level0_files",
        "Files of the state in level 0. With too many of them, writes are slowed down.",
        &[],
        of_state(RocksState::level0_files),
    );
    registry.gauge_fn(
        "trilith_level0_compaction_trigger",
        "The number of files in level 0 that starts their compaction. It rises while much is written.",
        &[],
        of_state(RocksState::level0_width),
    );
    registry.counter_fn(
        "trilith_writes_slowed_total",
        "Batches of writes that waited because compactions were behind.",
        &[],
        of_state(RocksState::delayed_writes),
    );
}

#[cfg(test)]
mod tests {
    use state_machine::engine::{Changes, StateEngine};
    use storage::RocksStateOptions;

    use super::*;

    #[test]
    fn files_in_level_0_are_exported_until_they_are_compacted() {
        let registry = Registry::default();
        let folder = tempfile::tempdir().unwrap();
        let state = RocksState::open(folder.path(), RocksStateOptions::default()).unwrap();
        export(&registry, &state);
        let level0_files = || -> u64 {
            let text = registry.text();
            let line = text.lines().find(|line| line.starts_with("trilith_level0_files ")).unwrap();
            line.rsplit(' ').next().unwrap().parse().unwrap()
        };
        let before = level0_files();
        let mut changes = Changes::default();
        changes.put(b"key".as_slice().into(), b"value".as_slice().into());
        state.write(changes).unwrap();
        state.flush().unwrap();
        assert_eq!(level0_files(), before + 1);
        state.compact();
        assert_eq!(level0_files(), 0);
    }
}
