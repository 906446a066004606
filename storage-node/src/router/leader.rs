//! Runs operations on replicas of this node, and rejects growth while a disk is nearly full or a table
//! has reached its storage quota.

use std::sync::Arc;

use futures::FutureExt;
use proto::failure;
use proto::v1::{Failure, Operation};
use proto::{OperationKind, ResultKind};
use tokio::time::Instant;

use super::local::{self, LocalError, PendingResult};
use super::operations::Router;
use crate::raft::Group;

/// Rejected operations of a batch, with their indexes in it.
type RejectedOperations = Vec<(usize, Failure)>;

impl Router {
    /// Begins an operation on a replica of this node. A write is in the group's queue when this
    /// returns.
    pub(super) fn begin_local(
        &self,
        group: &Arc<Group>,
        mut kind: OperationKind,
        deadline: Instant,
    ) -> PendingResult {
        if kind.is_write() {
            self.update_settings(group);
        }
        let left_out = match self.take_out_growth(group, &mut kind) {
            Ok(left_out) => left_out,
            Err(failure) => return std::future::ready(Err(LocalError::Failed(failure))).boxed(),
        };
        let done = local::begin(self, group, kind, deadline);
        if left_out.is_empty() {
            return done;
        }
        done.map(|done| done.map(|outcome| insert_rejected(outcome, left_out))).boxed()
    }

    /// Checks for space. From a non-atomic batch it removes the operations that would need
    /// more, and Redis commands are rejected one by one. Any other operation is rejected as a whole.
    fn take_out_growth(
        &self,
        group: &Group,
        kind: &mut OperationKind,
    ) -> Result<RejectedOperations, Failure> {
        let space = self.check_disk_space(group, kind).and_then(|()| self.check_storage_quota(group, kind));
        let Err(failure) = space else { return Ok(RejectedOperations::new()) };
        if let OperationKind::Execute(execute) = kind
            && let Some(environment) = &mut execute.environment
            && let failure::Redis::Error(code) = failure.row().redis
        {
            environment.no_space = format!("{code} {}", failure.message);
            return Ok(RejectedOperations::new());
        }
        let OperationKind::Batch(batch) = kind else { return Err(failure) };
        let grows = |operation: &Operation| operation.operation.as_ref().is_some_and(OperationKind::may_grow);
        if batch.atomic || batch.operations.iter().all(grows) {
            return Err(failure);
        }
        let growing = batch.operations.iter().enumerate().filter(|(_, operation)| grows(operation));
        let left_out = growing.map(|(index, _)| (index, failure.clone())).collect();
        batch.operations.retain(|operation| !grows(operation));
        Ok(left_out)
    }

    fn check_storage_quota(&self, group: &Group, kind: &OperationKind) -> Result<(), Failure> {
        if !self.quotas.has_usage() || !kind.may_grow() || !group.is_leader() {
            return Ok(());
        }
        let Some(owned) = group.applied().descriptor() else { return Ok(()) };
        let map = self.map();
        let Some(table) = map.map().tables.get(&owned.table) else { return Ok(()) };
        self.quotas.check_bytes(table, map.stored_settings(table.id).map_or(0, |settings| settings.max_bytes))
    }

    /// Rejects operations that may grow the data while a disk is nearly full on any node with a
    /// replica: a node that cannot write its log stops. Only the leader decides, because all
    /// replicas' nodes report to it.
    fn check_disk_space(&self, group: &Group, kind: &OperationKind) -> Result<(), Failure> {
        let full = if self.parts.disk.is_nearly_full() {
            Some(self.parts.node)
        } else {
            self.parts.peers.liveness().nearly_full(|| group.nodes())
        };
        let Some(node) = full.filter(|_| kind.may_grow() && group.is_leader()) else { return Ok(()) };
        self.parts.metrics.writes_rejected_disk.inc();
        Err(failure::disk_nearly_full(&self.map().name_of(node)))
    }
}

fn insert_rejected(mut outcome: ResultKind, left_out: RejectedOperations) -> ResultKind {
    if let ResultKind::Batch(batch) = &mut outcome {
        for (index, failure) in left_out {
            batch.results.insert(index.min(batch.results.len()), failure.into());
        }
    }
    outcome
}
