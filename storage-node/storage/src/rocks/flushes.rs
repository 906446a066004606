//! Manual flushes. Each one adds a file to level 0, however little it writes.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use state_machine::engine::StateResult;

use super::RocksState;

/// Runs one flush at a time. All callers that arrive meanwhile share the next one, as in a group commit.
#[derive(Default)]
pub(super) struct FlushQueue {
    requests: AtomicU64,
    /// The number of requests from before the start of the last successful flush.
    completed: Mutex<u64>,
}

impl FlushQueue {
    pub(crate) fn run(&self, flush: impl FnOnce() -> StateResult<()>) -> StateResult<()> {
        let request = self.requests.fetch_add(1, Ordering::AcqRel) + 1;
        let mut completed = self.completed.lock();
        if *completed < request {
            let covered = self.requests.load(Ordering::Acquire);
            flush()?;
            *completed = covered;
        }
        Ok(())
    }
}

impl RocksState {
    pub(super) fn flush_memtables(&self, allow_write_stall: bool) -> StateResult<()> {
        let flushed = if allow_write_stall {
            blob_files::flush_allowing_write_stall(&self.db)
        } else {
            self.db.flush().map_err(String::from)
        };
        flushed.map_err(|why| self.errors.of_write("cannot be flushed", why))?;
        self.update_blob_sizes();
        Ok(())
    }

    pub(super) fn would_flush_stop_writes(&self) -> bool {
        let memtables = self.property("rocksdb.num-immutable-mem-table") + 1;
        self.level0_files() + memtables >= self.stall_limits().level0_stop_files
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::{Arc, mpsc};
    use std::thread;
    use std::time::Duration;

    use state_machine::engine::{Changes, StateEngine, StateError};
    use state_machine::keys;

    use super::*;
    use crate::options::RocksStateOptions;
    use crate::read_cache::ReadCache;
    use crate::rocks::FORMAT;

    /// It only ends hangs.
    const TIMEOUT: Duration = Duration::from_secs(60);

    #[test]
    fn callers_share_only_a_successful_flush_that_started_after_their_call() {
        let queue = FlushQueue::default();
        let later_flushes = AtomicU64::new(0);
        let fail_once = || match later_flushes.fetch_add(1, Ordering::Relaxed) {
            0 => Err(StateError::WouldBlock),
            _ => Ok(()),
        };
        thread::scope(|scope| {
            let mut callers = Vec::new();
            let first_flush = || {
                callers.extend((0..5).map(|_| scope.spawn(|| queue.run(fail_once))));
                while queue.requests.load(Ordering::Relaxed) < 6 {
                    thread::yield_now();
                }
                Ok(())
            };
            queue.run(first_flush).unwrap();
            assert_eq!(callers.into_iter().filter_map(|caller| caller.join().unwrap().err()).count(), 1);
        });
        assert_eq!(later_flushes.into_inner(), 2);
    }

    /// Opens a state whose compactions wait until the returned sender is dropped.
    fn with_blocked_compactions(folder: &Path) -> (Arc<RocksState>, mpsc::Sender<()>) {
        let chosen = RocksStateOptions { disk_bytes: Some(10 << 30), ..Default::default() };
        let mut options = chosen.database();
        let (blocker, released) = mpsc::channel();
        options.set_compaction_filter("blocked", move |_, _: &[u8], _: &[u8]| {
            let _ = released.recv();
            rocksdb::CompactionDecision::Keep
        });
        (RocksState::open_with(folder, chosen, options).unwrap(), blocker)
    }

    #[test]
    fn an_urgent_flush_waits_for_compactions_only_if_it_would_stop_writes() {
        let folder = tempfile::tempdir().unwrap();
        let (state, blocker) = with_blocked_compactions(folder.path());
        let engine = ReadCache::of(state.clone(), 1 << 20);
        let write = |number: u8| {
            let mut changes = Changes::default();
            // The first file has this key. Without an overlap, it could leave level 0 by a trivial move.
            changes.put(keys::format(), vec![FORMAT].into());
            changes.put(b"key".as_slice().into(), vec![number].into());
            state.write(changes).unwrap();
        };
        let (sender, done) = mpsc::channel();
        thread::scope(|scope| {
            let _blocker = blocker;
            scope.spawn(|| {
                for number in (0..20).take_while(|_| !state.would_flush_stop_writes()) {
                    write(number);
                    engine.flush_urgently().unwrap();
                    assert_eq!(state.get_flushed(b"key").unwrap().unwrap()[..], [number]);
                }
                sender.send(()).unwrap();
            });
            done.recv_timeout(TIMEOUT).expect("a flush waits for compactions");
            assert_eq!(state.level0_files(), state.stall_limits().level0_stop_files - 1);
            assert_eq!(state.property("rocksdb.is-write-stopped"), 0);
        });
    }
}
