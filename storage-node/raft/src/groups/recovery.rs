//! A surviving replica that continues without the majority of its group.
//!
//! ```text
//!   stop ─▶ append `SkipVersions` or `SkipIds`, and a membership with this replica only ─▶ start ─▶ elect itself
//! ```
//!
//! The new leader then commits its whole log, as Raft always does. So a write that was acknowledged,
//! and whose commit this replica had not learned, is kept. The lost nodes must have been removed from
//! the cluster before: this node accepts no messages from them.
//!
//! After a crash, the replica starts with its old configuration or with the new one. In both cases
//! the request can be repeated.

use std::sync::Arc;

use internal::{
    BecomeOnlyVoterRequest, BecomeOnlyVoterResponse, Command, CommandBatch, DropTable, MetaCommand, SkipIds,
    SkipVersions, command, meta_command,
};
use placement::{PartitionId, Revision};
use prost::Message as _;
use proto::failure::{self, rejected};
use proto::v1::{Failure, Reason};
use raft_log::engine::ReplicaRecord;
use raft_log::error::LogError;
use raft_log::log_store::LogStore;
use raft_log::type_config::{EntryData, ReplicaLocation};
use runtime::seams::fatal;
use safety_rules::Rule;

use super::split::CreationGuard;
use super::{Groups, GroupsError};
use crate::group::Group;
use crate::raft_state_machine;

impl Groups {
    /// Makes this node's replica the only voter of its group.
    pub async fn become_only_voter(
        self: &Arc<Self>,
        request: BecomeOnlyVoterRequest,
    ) -> Result<BecomeOnlyVoterResponse, Failure> {
        let id = PartitionId(request.partition);
        let replica = request.replica;
        let groups = Arc::clone(self);
        // A task of its own, because the caller may stop waiting at any time.
        let restart = async move { groups.restart_as_only_voter(&request).await };
        let restarted = tokio::spawn(fatal::stop_on_panic(restart)).await;
        restarted.map_err(|error| failure::internal(error.to_string()))??;
        let group = self.replica_of(id, replica)?;
        group.campaign().await;
        Ok(BecomeOnlyVoterResponse { group: Some(group.confirmed_report().await) })
    }

    fn replica_of(&self, id: PartitionId, replica: u64) -> Result<Arc<Group>, Failure> {
        let group = self.get(id).filter(|group| group.replica.0 == replica);
        group.ok_or_else(|| rejected(format!("this node has no replica {replica} of partition {id}")))
    }

    async fn restart_as_only_voter(&self, request: &BecomeOnlyVoterRequest) -> Result<(), Failure> {
        let id = PartitionId(request.partition);
        // While the replica is stopped, it must not be created again without its state.
        let Some(_guard) = CreationGuard::take(self, id) else {
            return Err(failure::not_ready(format!("the replica of partition {id} is being started")));
        };
        let group = self.replica_of(id, request.replica)?;
        if group.nodes() == [self.parts.node] {
            return Ok(());
        }
        if self.parts.peers.removed_nodes().revision() < Revision(request.map_revision) {
            let message = format!("this node does not have revision {} of the map yet", request.map_revision);
            return Err(failure::not_ready(message));
        }
        // A delayed request must not remove replicas that were added since.
        if group.report().configuration != request.configuration {
            return Err(rejected(format!("the Raft configuration of partition {id} has changed")));
        }
        let stored = self.stored_replica(&group).map_err(|error| failure::internal(error.to_string()))?;
        let Some((log, record)) = stored else {
            return Err(rejected(format!("the replica of partition {id} on this node is empty")));
        };
        if !self.remove_running(&group) {
            return Err(rejected(format!("the replica of partition {id} is being destroyed")));
        }
        self.uninitialized.lock().remove(&id);
        match self.restart_alone(&group, &log, record, &request.dropped_tables).await {
            Ok(()) => Ok(()),
            Err(GroupsError::Log(LogError::Closed)) => {
                Err(Failure::new(Reason::Incomplete, "this node is shutting down"))
            }
            // The next start of the node starts the replica too.
            Err(error) => fatal::stop("a surviving replica cannot be restarted", &error),
        }
    }

    /// The log and the record of a replica. None if it has received nothing yet.
    fn stored_replica(&self, group: &Group) -> Result<Option<(LogStore, ReplicaRecord)>, GroupsError> {
        let log = self.parts.log.store(group.group, group.replica)?;
        let applied = raft_state_machine::applied_in(group.group, &*self.parts.engine)?;
        let record = self.parts.log.replica_record(group.replica).ok();
        let has_data = !log.is_empty() || applied.is_some();
        Ok(record.filter(|_| has_data).map(|record| (log, record)))
    }

    /// Restarts a replica with a configuration that has no other replica. `log` stays open meanwhile,
    /// so that no queued record is missed.
    async fn restart_alone(
        &self,
        group: &Group,
        log: &LogStore,
        record: ReplicaRecord,
        dropped_tables: &[String],
    ) -> Result<(), GroupsError> {
        tracing::warn!(
            partition = %group.group,
            replica = %group.replica,
            "this replica continues without the others: what only they had is lost"
        );
        group.stop().await;
        group.applied().ended().await;
        let applied = raft_state_machine::applied_in(group.group, &*self.parts.engine)?;
        let location = ReplicaLocation { node: self.parts.node };
        let commands = (group.group != PartitionId::META
            || safety_rules::is_enabled(Rule::TimelinesAreSeparate))
        .then(|| recovery_entry(group.group, (self.parts.stamp)(), dropped_tables));
        log.append_only_voter(group.replica, location, applied, commands).await?;
        self.start(record, self.restart_guard(self.parts.process_began)).await
    }
}

/// The entry after which a partition uses no version of a lost write, and the meta group no lost id. The tables
/// are dropped in the same entry, so no node gets a map with their outdated replicas.
fn recovery_entry(group: PartitionId, time_ms: u64, dropped_tables: &[String]) -> EntryData {
    let commands = if group == PartitionId::META {
        let drop_table = |name: &String| meta_command::Command::DropTable(DropTable { name: name.clone() });
        let commands =
            dropped_tables.iter().map(drop_table).chain([meta_command::Command::SkipIds(SkipIds {})]);
        let encoded = commands.map(|command| MetaCommand { command: Some(command) }.encode_to_vec());
        encoded.map(|command| command::Command::Meta(command.into())).collect()
    } else {
        vec![command::Command::SkipVersions(SkipVersions { time_ms })]
    };
    let commands = commands.into_iter().map(|command| Command { command: Some(command) }).collect();
    EntryData(CommandBatch { clock_ms: 0, commands }.encode_to_vec().into())
}
