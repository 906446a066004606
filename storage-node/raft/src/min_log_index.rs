//! Rejects log entries and snapshots that a replica must not take from its leader.
//!
//! A snapshot is rejected if it contains keys of other groups. An empty replica also rejects
//! entries and snapshots from before the partition's last split or merge:
//! - Entries from before a split write keys that now belong to the other partition. That partition
//!   may have a replica on this node.
//! - Entries from before an aborted merge include writes that were rejected at the time. A replica
//!   that starts with the current epoch would accept them.
//!
//! An empty replica therefore starts from a snapshot that is taken after the split or merge. The
//! leader purges the older entries from its log before it adds a replica. A replica that already
//! has state applies the same entries as the other replicas, and has no minimum index.

use std::future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use peer_network::endpoint::Endpoint;
use peer_network::snapshot_files::{ReceivedFiles, SnapshotFiles};
use placement::PartitionId;
use raft_log::type_config::{LogId, SnapshotMeta, TypeConfig};
use runtime::seams::threads;
use state_machine::engine::StateEngine;
use state_machine::keys::KeyRange;

use super::raft_state_machine::AppliedState;
use crate::group_state::max_ranges;

const NEEDS_SNAPSHOT: &str =
    "the entries are from before the partition's last split or merge: this replica needs a snapshot";

/// Rejects snapshots with keys of other groups. As long as the replica is empty, it also rejects
/// entries and snapshots from before the partition's last split or merge.
pub(crate) struct MinLogIndex {
    group: PartitionId,
    engine: Arc<dyn StateEngine>,
    applied: Arc<AppliedState>,
    /// The index of the last split or merge. 0: there is no minimum.
    index: AtomicU64,
}

impl MinLogIndex {
    /// Creates the checks for a replica with this applied state.
    pub(crate) fn new(group: PartitionId, engine: Arc<dyn StateEngine>, applied: Arc<AppliedState>) -> Self {
        let index = AtomicU64::new(applied.descriptor().map_or(0, |owned| owned.reshaped_at));
        Self { group, engine, applied, index }
    }

    /// Passes a stream of appends to an endpoint. The stream ends at the first rejected append, and
    /// its sender opens another.
    pub(crate) fn append_stream(
        self: &Arc<Self>,
        endpoint: &impl Endpoint,
        input: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
    ) -> BoxStream<'static, Result<AppendResult<TypeConfig>, String>> {
        if !self.rejects(None) {
            return endpoint.append_stream(input);
        }
        let min_index = Arc::clone(self);
        let allowed =
            input.take_while(move |request| future::ready(min_index.check_entries(request).is_ok()));
        let min_index = Arc::clone(self);
        let rejection = stream::once(async move { min_index.rejects(None) });
        let rejection = rejection
            .filter_map(|is_rejected| future::ready(is_rejected.then(|| Err(NEEDS_SNAPSHOT.to_owned()))));
        endpoint.append_stream(allowed.boxed()).chain(rejection).boxed()
    }

    /// Rejects entries from before the last split or merge.
    pub(crate) fn check_entries(&self, request: &AppendEntriesRequest<TypeConfig>) -> Result<(), String> {
        match request.entries.first().is_some_and(|first| self.rejects(Some(first.log_id.index()))) {
            true => Err(NEEDS_SNAPSHOT.to_owned()),
            false => Ok(()),
        }
    }

    /// Rejects a snapshot from before the last split or merge, or with keys of other groups.
    pub(crate) async fn check_snapshot(
        &self,
        meta: &SnapshotMeta,
        files: &SnapshotFiles,
    ) -> Result<(), String> {
        let last = meta.last_log_id.as_ref().map(LogId::index);
        // The snapshot may end exactly at the split or merge.
        if self.rejects(last.map(|last| last + 1)) {
            return Err("the snapshot is from before the partition's last split or merge".to_owned());
        }
        match files {
            SnapshotFiles::Received(files) => self.check_keys(files).await,
            SnapshotFiles::Lazy(_) => Ok(()),
        }
    }

    /// Whether an entry of this index is rejected: it is the last split or merge, or older.
    fn rejects(&self, index: Option<u64>) -> bool {
        let min_index = self.index.load(Ordering::Acquire);
        if min_index == 0 {
            return false;
        }
        if self.applied.progress().applied.is_some() {
            self.index.store(0, Ordering::Release);
            return false;
        }
        index.is_none_or(|index| index <= min_index)
    }

    /// Rejects files that would replace keys of other groups. Once Raft has accepted a snapshot, it
    /// can no longer be rejected.
    async fn check_keys(&self, files: &Arc<ReceivedFiles>) -> Result<(), String> {
        let engine = Arc::clone(&self.engine);
        let files = Arc::clone(files);
        let covered = threads::blocking(move || engine.key_ranges_of(files.files())).await;
        let covered = covered.map_err(|error| error.to_string())?;
        let group = self.group;
        let allowed = max_ranges(group, self.applied.descriptor());
        let is_allowed = |file: &KeyRange| allowed.iter().any(|range| range.covers(file));
        match covered.iter().all(is_allowed) {
            true => Ok(()),
            false => Err(format!(
                "the snapshot has keys outside the ranges of partition {group}: the sender is faulty"
            )),
        }
    }
}
