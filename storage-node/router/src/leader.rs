//! Runs operations on replicas of this node, and rejects growth while a disk is nearly full or a table
//! has reached its storage quota.

use std::sync::Arc;

use futures::FutureExt;
use internal::PartitionRequest;
use proto::OperationKind;
use proto::v1::{Failure, Reason};
use raft::Group;
use runtime::admission::Permit;
use runtime::observability::waits::WaitCause;
use state_machine::partition::execution::NoSpace;
use tokio::time::Instant;

use super::local::{self, LocalError, PendingResult};
use super::operations::Router;

impl Router {
    /// Begins an operation on a replica of this node. A write is in the group's queue when this
    /// returns.
    pub(super) fn begin_local(
        &self,
        group: &Arc<Group>,
        permit: &Permit,
        request: PartitionRequest,
        deadline: Instant,
    ) -> PendingResult {
        if request.is_write() {
            self.update_settings(group);
        }
        // A Redis read that extends a TTL is a write too.
        let may_write = request.is_write() || request.execute().is_some();
        let no_space = may_write.then(|| self.no_space(group)).flatten();
        if let Some(NoSpace { failure, .. }) = no_space.as_ref().filter(|_| request.may_grow()) {
            let limit = match failure.reason() {
                Reason::StorageQuota => WaitCause::StorageQuota,
                _ => WaitCause::DiskReserve,
            };
            self.parts.metrics.waits[limit].count_rejections(1);
            // The evaluation would reject it too, but that takes a log entry.
            if !may_succeed_in_part(&request) {
                return std::future::ready(Err(LocalError::Failed(failure.clone()))).boxed();
            }
        }
        local::begin(self, group, permit, request, no_space.map(Box::new), deadline)
    }

    /// Why a partition must not grow. Only the leader decides, because all replicas' nodes report to it.
    fn no_space(&self, group: &Group) -> Option<NoSpace> {
        self.full_disk(group)
            .or_else(|| self.reached_quota(group).map(NoSpace::from))
            .filter(|_| group.is_leader())
    }

    fn reached_quota(&self, group: &Group) -> Option<Failure> {
        if !self.admission().quotas.has_usage() {
            return None;
        }
        let map = self.map();
        let table = map.map().tables.get(&group.applied().descriptor()?.table)?;
        self.admission().quotas.check_bytes(table, map.stored_settings(table.id)?.max_bytes).err()
    }

    /// The disk of any node with a replica counts: a node that cannot write its log stops.
    pub fn full_disk(&self, group: &Group) -> Option<NoSpace> {
        let (level, node) = self.parts.peers.fullest_disk(|| group.nodes())?;
        Some(NoSpace::on_disk(level, &self.map().name_of(node)))
    }
}

fn may_succeed_in_part(request: &PartitionRequest) -> bool {
    let has_others = |batch: &OperationKind| !batch.inner().all(OperationKind::may_grow);
    request.execute().is_some() || request.non_atomic_batch().is_some_and(has_others)
}
