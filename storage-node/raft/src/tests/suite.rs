//! openraft's own conformance tests, with the real log and the real state machine.
//!
//! The suite has no commands, so entries with commands are tested in `partition`. It also expects
//! that a snapshot can be installed as it was built, and that it covers all applied entries. Here a
//! snapshot is sent as files, and covers only flushed entries. [`SuiteMachine`] bridges these
//! differences.

use std::io;
use std::sync::Arc;

use futures::Stream;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::alias::SnapshotOf;
use openraft::{OptionalSend, StorageError};
use peer_network::scratch::Scratch;
use peer_network::snapshot_files::{ReceivedFiles, SnapshotFiles};
use placement::ReplicaId;
use raft_log::log_store::LogStore;
use raft_log::type_config::{LogId, SnapshotMeta, StoredMembership, TypeConfig};
use raft_log::{Log, LogOptions};
use state_machine::engine::StateEngine;
use state_machine::memory::MemoryState;
use storage::disk::DiskMonitor;
use storage::{RocksState, RocksStateOptions};
use tempfile::TempDir;

use crate::group_state::Bootstrap;
use crate::raft_state_machine::{self, StateMachine};
use crate::testing::replica_node::{GROUP, descriptor, record};

struct SuiteMachine {
    machine: StateMachine,
    engine: Arc<dyn StateEngine>,
    scratch: Scratch,
}

impl RaftStateMachine<TypeConfig> for SuiteMachine {
    type SnapshotData = SnapshotFiles;
    type SnapshotBuilder = raft_state_machine::Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        self.machine.applied_state().await
    }

    async fn apply<S>(&mut self, entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        self.machine.apply(entries).await?;
        Ok(self.engine.flush()?)
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Self::SnapshotBuilder> {
        self.machine.try_create_snapshot_builder(force).await
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        self.machine.get_snapshot_builder().await
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFiles,
    ) -> Result<(), io::Error> {
        let SnapshotFiles::Lazy(source) = snapshot else {
            return Err(io::Error::other("the snapshot was not built here"));
        };
        let folder = self.scratch.folder("suite")?;
        let files = source.files(folder.path(), &bytes::Bytes::new())?;
        let files = files.map(|file| Ok(file?.path)).collect::<io::Result<_>>()?;
        let received = SnapshotFiles::Received(Arc::new(ReceivedFiles::new(files, Arc::new(folder))));
        self.machine.install_snapshot(meta, received).await
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, SnapshotFiles>>, io::Error> {
        self.machine.get_current_snapshot().await
    }
}

/// Creates a log and a state machine for each test of the suite.
struct Builder {
    on_disk: bool,
}

impl StoreBuilder<TypeConfig, LogStore, SuiteMachine, (Arc<Log>, TempDir)> for Builder {
    async fn build(&self) -> Result<((Arc<Log>, TempDir), LogStore, SuiteMachine), StorageError<TypeConfig>> {
        let folder = TempDir::new().unwrap();
        let engine: Arc<dyn StateEngine> = if self.on_disk {
            RocksState::open(&folder.path().join("state"), RocksStateOptions::default()).unwrap()
        } else {
            MemoryState::new()
        };
        let log = match self.on_disk {
            true => Log::open(&folder.path().join("raft"), &LogOptions::default()),
            false => Log::in_memory(),
        };
        let log = log.unwrap();
        log.put_replica_record(record(1)).await.unwrap();
        let store = log.store(GROUP, ReplicaId(1)).unwrap();
        let machine =
            StateMachine::load(GROUP, Bootstrap::Partition(descriptor()), Arc::clone(&engine)).unwrap();
        let disk = Arc::new(DiskMonitor::new(folder.path(), 0).unwrap());
        let scratch = Scratch::open(folder.path().join("scratch"), disk).unwrap();
        Ok(((log, folder), store, SuiteMachine { machine, engine, scratch }))
    }
}

#[tokio::test]
async fn openrafts_suite_passes_on_disk() {
    Suite::test_all(Builder { on_disk: true }).await.unwrap();
}

#[tokio::test]
async fn openrafts_suite_passes_in_memory() {
    Suite::test_all(Builder { on_disk: false }).await.unwrap();
}
