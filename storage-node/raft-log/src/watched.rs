//! Records the damage and the disk errors of an open log. The node stops after them, and its next start
//! must know why.

use std::ops::Range;
use std::sync::Arc;

use placement::ReplicaId;
use storage::damage::{Damage, LogDamage};

use super::engine::{LogEngine, Positions, Record, ReplicaRecord};
use super::error::LogError;
use crate::type_config::Entry;

/// An engine whose errors are recorded.
pub(super) struct WatchedEngine {
    pub engine: Arc<dyn LogEngine>,
    pub damage: Arc<Damage>,
}

impl WatchedEngine {
    fn watch<T>(&self, result: Result<T, LogError>) -> Result<T, LogError> {
        result.inspect_err(|error| {
            error.record_in(&self.damage, LogDamage::WhileRunning);
        })
    }
}

impl LogEngine for WatchedEngine {
    fn write(&self, records: &[Record]) -> Result<(), LogError> {
        self.watch(self.engine.write(records))
    }

    fn read_entries(
        &self,
        replica: ReplicaId,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Result<Vec<Entry>, LogError> {
        self.watch(self.engine.read_entries(replica, range, max_bytes))
    }

    fn positions(&self, replica: ReplicaId) -> Result<Positions, LogError> {
        self.watch(self.engine.positions(replica))
    }

    fn replica_records(&self) -> Result<Vec<ReplicaRecord>, LogError> {
        self.watch(self.engine.replica_records())
    }

    fn replicas(&self) -> Result<Vec<ReplicaId>, LogError> {
        self.watch(self.engine.replicas())
    }

    fn reads_block(&self) -> bool {
        self.engine.reads_block()
    }

    fn may_free_space(&self) -> bool {
        self.engine.may_free_space()
    }

    fn free_space(&self) -> Result<(), LogError> {
        self.watch(self.engine.free_space())
    }
}
