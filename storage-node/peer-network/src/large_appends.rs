//! The window for large appends, which all pipelines to one peer share.
//!
//! An append is in the memory of the leader or the follower until the follower has synced it. A majority does not
//! wait for a slow follower, so each group could otherwise have a large entry on its way there.

use std::io;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use openraft::raft::AppendEntriesRequest;
use raft_log::entry::without_commands;
use raft_log::log_store::LogStore;
use raft_log::type_config::TypeConfig;
use state_machine::sizes::LARGE_APPEND_WINDOW_BYTES;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

type Append = AppendEntriesRequest<TypeConfig>;

/// An append that waits for its part of the window.
pub(crate) type WaitingAppend = BoxFuture<'static, io::Result<(Append, OwnedSemaphorePermit)>>;

pub(crate) struct LargeAppends {
    window: Arc<Semaphore>,
}

impl Default for LargeAppends {
    fn default() -> Self {
        Self { window: Arc::new(Semaphore::new(LARGE_APPEND_WINDOW_BYTES)) }
    }
}

impl LargeAppends {
    /// Waits until the window has room. Meanwhile the commands are only in the log, if there is one. This fails if
    /// they are purged or truncated there.
    pub(crate) fn admit(&self, mut append: Append, bytes: usize, log: Option<LogStore>) -> WaitingAppend {
        let window = Arc::clone(&self.window);
        let bytes = bytes.min(LARGE_APPEND_WINDOW_BYTES) as u32;
        async move {
            if let Ok(permit) = Arc::clone(&window).try_acquire_many_owned(bytes) {
                return Ok((append, permit));
            }
            if log.is_some() {
                append.entries = append.entries.into_iter().map(without_commands).collect();
            }
            let permit = window.acquire_many_owned(bytes).await.map_err(io::Error::other)?;
            if let Some(log) = log {
                let mut reader = log.command_reader();
                let mut entries = std::mem::take(&mut append.entries).into_iter();
                while let Some(entry) = entries.next() {
                    append.entries.push(reader.complete(entry, entries.len()).await?);
                }
            }
            Ok((append, permit))
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::poll;
    use openraft::EntryPayload;
    use openraft::entry::RaftEntry;
    use placement::{PartitionId, ReplicaId};
    use raft_log::Log;
    use raft_log::engine::{ReplicaRecord, ReplicaState};
    use raft_log::type_config::{Entry, EntryData, LogId, Vote};

    use super::*;

    fn append(term: u64, commands: &Bytes) -> Append {
        let payload = || EntryPayload::Normal(EntryData(commands.clone()));
        let payloads = (0..).zip([payload(), EntryPayload::Blank, payload()]);
        let entries =
            payloads.map(|(index, payload)| Entry::new(LogId::new_term_index(term, index), payload));
        Append {
            vote: Vote::new_committed(term, 1),
            prev_log_id: None,
            entries: entries.collect(),
            leader_commit: None,
        }
    }

    #[tokio::test]
    async fn a_waiting_append_is_dropped_and_read_again() {
        let group = PartitionId(1);
        let replica = ReplicaId(1);
        let log = Log::in_memory().unwrap();
        let record = ReplicaRecord { group, replica, bootstrap: Bytes::new(), state: ReplicaState::Alive };
        log.put_replica_record(record).await.unwrap();
        let store = log.store(group, replica).unwrap();
        let stored = append(2, &Bytes::from_static(b"commands"));
        log.replica(group, replica).unwrap().append(stored.entries.clone(), Box::new(|| {})).unwrap();

        let window = LargeAppends::default();
        let admit = |append| window.admit(append, usize::MAX, Some(store.clone()));
        let first = admit(stored.clone()).await.unwrap();
        let commands = Bytes::copy_from_slice(b"commands");
        let mut second = admit(append(2, &commands));
        let mut replaced = admit(append(1, &commands));
        assert!(poll!(&mut second).is_pending() && poll!(&mut replaced).is_pending());
        assert!(commands.is_unique(), "a waiting append keeps its commands");
        drop(first);
        assert_eq!(second.await.unwrap().0.entries, stored.entries);
        assert!(replaced.await.is_err(), "the log has the entries of another term");
    }
}
