//! The state of the meta group, and the application of commands.
//!
//! A command is checked completely before anything changes, so a rejected command leaves the state
//! as it was. The changed records are returned. The caller writes them in the same batch as the
//! applied log id.

use std::collections::{BTreeMap, BTreeSet};

use internal::meta_command::Command;
use internal::meta_result::Outcome;
use internal::{
    AllocateIds, AllocatedIds, InitCluster, MetaCommand, MetaDone, MetaResult, SetClusterVersion,
    StoredScrub, TimelinePosition,
};
use placement::{
    Bucket, BucketRange, ClusterId, Epoch, NodeId, NodeState, Partition, PartitionId, PartitionMap, Replica,
    ReplicaId, Role, TableId,
};
use proto::v1::cluster_event::Kind;
use proto::v1::{BackupJob, Limit, NodeEntry, TableEntry, TokenIssuer, User};

use super::changes::{ChangeIndex, MAX_LISTED_DROPS};
use super::events::EventLog;
use super::records::{RecordChange, RecordKey};
use super::rejection::Rejection;
use super::settings::Settings;

mod details;

pub(crate) use details::{BootstrapData, NodeDetails, PendingMerge, TableDetails};
pub use details::{MoveId, MoveRecord, PendingSplit};

/// The maximum number of replica ids that one command can allocate.
const MAX_IDS_PER_COMMAND: u32 = 10_000;

/// The complete state of the cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct MetaState {
    pub(super) cluster: Option<ClusterId>,
    pub(super) cluster_version: u32,
    pub(super) map: PartitionMap,
    /// Data of the nodes in the map that placement does not need.
    pub(super) nodes: BTreeMap<NodeId, NodeDetails>,
    /// Data of the tables in the map that placement does not need.
    pub(super) tables: BTreeMap<TableId, TableDetails>,
    pub(super) bootstraps: BTreeMap<PartitionId, BootstrapData>,
    /// The meta group itself. Its table and buckets have no meaning.
    pub(super) meta: Partition,
    /// All active moves, and the last ended ones.
    pub(super) moves: BTreeMap<MoveId, MoveRecord>,
    /// The ended moves, in the order in which they ended.
    pub(super) ended: BTreeMap<u64, MoveId>,
    /// The cluster settings.
    pub(super) settings: Settings,
    /// The users, by name; none: there never was one.
    pub(super) users: Option<BTreeMap<String, User>>,
    /// Who signs the tokens of ServiceAccounts. In the same record as the users.
    pub(super) token_issuer: Option<TokenIssuer>,
    /// The running or last backup or restore of the cluster.
    pub(super) job: Option<BackupJob>,
    /// The running restore test and the last ones, newest first.
    pub(super) restore_tests: Vec<BackupJob>,
    /// The last increment of continuous backup that was announced.
    pub(super) timeline_position: TimelinePosition,
    /// The last `file://` store in which the cluster has created its folder.
    pub(super) backup_folder: String,
    /// The running or last scrub; none: it was never scheduled.
    pub(super) scrub: Option<StoredScrub>,
    /// What happened to the cluster.
    pub(super) events: EventLog,
    pub(super) counters: Counters,
    pub(super) changes: ChangeIndex,
    /// The records that the current command has changed; empty between commands.
    changed_records: BTreeSet<RecordKey>,
    /// The time of the current command, in milliseconds since 1970; 0 between commands.
    pub(super) command_ms: u64,
}

/// The next id of each kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Counters {
    pub table: u32,
    pub partition: u64,
    pub replica: u64,
    pub order: u64,
    pub end: u64,
}

/// The result of a command.
#[derive(Debug, Clone, PartialEq)]
pub struct ApplyOutcome {
    /// The response to the proposer.
    pub result: MetaResult,
    /// The changed records, to be written to disk.
    pub changes: Vec<RecordChange>,
}

/// A command that this release does not know. The process must stop: skipping the command would
/// make its state diverge from the other replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the log of the meta group has a command that this release does not know: run a newer release")]
pub struct UnknownCommand;

/// The outcome of a command, and whether the state was already as requested.
pub(super) struct CommandOutcome {
    pub outcome: Outcome,
    pub already: bool,
}

impl CommandOutcome {
    pub(super) fn new(outcome: Outcome) -> Self {
        Self { outcome, already: false }
    }

    pub(super) fn already(outcome: Outcome) -> Self {
        Self { outcome, already: true }
    }

    pub(super) fn done() -> Self {
        Self::new(Outcome::Done(MetaDone {}))
    }
}

impl Default for MetaState {
    fn default() -> Self {
        let nothing = BucketRange { first: Bucket(0), last: Bucket(0) };
        Self {
            cluster: None,
            cluster_version: 0,
            map: PartitionMap::default(),
            nodes: BTreeMap::new(),
            tables: BTreeMap::new(),
            bootstraps: BTreeMap::new(),
            meta: Partition {
                id: PartitionId::META,
                table: TableId(0),
                buckets: nothing,
                epoch: Epoch(0),
                replicas: Vec::new(),
            },
            moves: BTreeMap::new(),
            ended: BTreeMap::new(),
            settings: Settings::default(),
            users: None,
            token_issuer: None,
            job: None,
            restore_tests: Vec::new(),
            timeline_position: TimelinePosition::default(),
            backup_folder: String::new(),
            scrub: None,
            events: EventLog::default(),
            // Id 0 is reserved: for tables and partitions it is the meta group, for replicas and
            // moves it means none.
            counters: Counters { table: 1, partition: 1, replica: 1, order: 1, end: 1 },
            changes: ChangeIndex::default(),
            changed_records: BTreeSet::new(),
            command_ms: 0,
        }
    }
}

impl MetaState {
    /// Applies a command with the time of its log entry, which its events get. 0: it adds no events.
    pub fn apply_at(&mut self, command: MetaCommand, clock_ms: u64) -> Result<ApplyOutcome, UnknownCommand> {
        self.command_ms = clock_ms;
        let applied = self.apply(command);
        self.command_ms = 0;
        applied
    }

    /// Applies a command. This is deterministic: the same commands produce the same state, results
    /// and records on every replica.
    pub fn apply(&mut self, command: MetaCommand) -> Result<ApplyOutcome, UnknownCommand> {
        let command = command.command.ok_or(UnknownCommand)?;
        let next_replica = self.cluster.is_some().then_some(self.counters.replica);
        let outcome = match command {
            Command::InitCluster(init) => self.init_cluster(&init),
            _ if self.cluster.is_none() => Err(Rejection::NotInitialised),
            Command::RegisterNode(register) => self.register_node(register),
            Command::SetNodeState(set) => self.set_node_state(&set),
            Command::CreateTable(create) => self.create_table(&create),
            Command::AlterTable(alter) => self.alter_table(&alter),
            Command::DropTable(drop) => self.drop_table(&drop),
            Command::StartMoves(start) => self.start_moves(&start),
            Command::AdvanceMove(advance) => self.advance_move(advance),
            Command::CancelMove(cancel) => self.cancel_move(cancel),
            Command::ChangeMeta(change) => self.change_meta(&change),
            Command::SetClusterVersion(set) => self.set_cluster_version(set),
            Command::AllocateIds(allocate) => self.allocate_ids(allocate),
            Command::StartSplit(start) => self.start_split(start),
            Command::RecordSplit(record) => self.record_split(record),
            Command::StartMerge(start) => self.start_merge(start),
            Command::AdvanceMerge(advance) => self.advance_merge(advance),
            Command::ChangeSettings(change) => self.change_settings(change),
            Command::PutUser(put) => self.put_user(put),
            Command::DropUser(drop) => self.drop_user(&drop),
            Command::PutTokenIssuer(put) => self.put_token_issuer(put),
            Command::StartJob(start) => self.start_job(start),
            Command::EndJob(end) => Ok(self.end_job(end)),
            Command::RestoreTable(restore) => self.restore_table(restore),
            Command::CancelRestore(cancel) => self.cancel_restore(TableId(cancel.table)),
            Command::ShowTable(show) => Ok(self.show_table(show)),
            Command::StartRecovery(start) => self.start_recovery(start),
            Command::RecordRecovery(record) => self.record_recovery(record),
            Command::RecordEvents(record) => Ok(self.record_events(record)),
            Command::RecordScrub(scrub) => Ok(self.record_scrub(scrub)),
            Command::AnnounceIncrement(position) => Ok(self.announce_increment(position)),
            Command::RecordBackupFolder(url) => Ok(self.record_backup_folder(url)),
            Command::SkipIds(_) => Ok(self.skip_ids()),
        };
        assert!(Some(self.counters.replica) >= next_replica, "a command lets replica ids be reused");
        let changes = self.take_changes();
        let answer = match outcome {
            Ok(CommandOutcome { outcome, already }) => {
                MetaResult { revision: self.map.revision.0, outcome: Some(outcome), already }
            }
            Err(refusal) => MetaResult {
                revision: self.map.revision.0,
                outcome: Some(Outcome::Rejected(refusal.to_message())),
                already: false,
            },
        };
        Ok(ApplyOutcome { result: answer, changes })
    }

    /// The id of the cluster; none until it is initialised.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// The active cluster version.
    pub fn cluster_version(&self) -> u32 {
        self.cluster_version
    }

    /// The nodes, tables and partitions.
    pub fn map(&self) -> &PartitionMap {
        &self.map
    }

    /// The bootstrap data of a partition.
    pub(crate) fn bootstrap(&self, partition: PartitionId) -> Option<&BootstrapData> {
        self.bootstraps.get(&partition)
    }

    /// The replicas of the meta group.
    pub fn meta(&self) -> &Partition {
        &self.meta
    }

    /// An active move, or one of the last ended ones.
    pub fn move_record(&self, id: MoveId) -> Option<&MoveRecord> {
        self.moves.get(&id)
    }

    /// The active moves, oldest first.
    pub fn active_moves(&self) -> impl Iterator<Item = &MoveRecord> {
        self.moves.values().filter(|record| record.ended.is_none())
    }

    /// The partitions with an active move.
    pub fn moving(&self) -> BTreeSet<PartitionId> {
        self.active_moves().map(MoveRecord::partition).collect()
    }

    /// The partitions that are being split, merged or recovered.
    pub(crate) fn reshaping(&self) -> BTreeSet<PartitionId> {
        let split = self.active_splits().map(|(partition, _)| partition.id);
        let recovered = self.active_recoveries().map(|(partition, _)| partition.id);
        let merged = self.active_merges().flat_map(|(source, join)| [source.id, join.into]);
        split.chain(merged).chain(recovered).collect()
    }

    /// The partitions that cannot be moved, split or merged now.
    pub fn busy_partitions(&self) -> BTreeSet<PartitionId> {
        self.moving().into_iter().chain(self.reshaping()).collect()
    }

    /// The last ended moves, newest first.
    pub fn ended_moves(&self) -> impl Iterator<Item = &MoveRecord> {
        self.ended.values().rev().filter_map(|id| self.moves.get(id))
    }

    /// Finds a node by its UUID, or by the name of a node that was not removed.
    pub fn find_node(&self, text: &str) -> Option<NodeId> {
        self.map.find_node(text).map(|node| node.id)
    }

    /// The name of a node, or its id if it is unknown.
    pub fn name_of(&self, node: NodeId) -> String {
        self.map.nodes.get(&node).map_or_else(|| node.to_string(), |known| known.name.clone())
    }

    /// The complete entry of a node.
    pub fn node_entry(&self, node: NodeId) -> Option<NodeEntry> {
        Some(self.nodes.get(&node)?.entry(self.map.nodes.get(&node)?))
    }

    /// The complete entry of a table.
    pub fn table_entry(&self, table: TableId) -> Option<TableEntry> {
        let details = self.tables.get(&table)?;
        Some(details.entry(self.map.tables.get(&table)?))
    }

    /// Marks a record as created, changed or removed by the current command.
    pub(super) fn mark_changed(&mut self, key: RecordKey) {
        self.changed_records.insert(key);
    }

    /// Allocates a replica id.
    pub(super) fn next_replica(&mut self) -> ReplicaId {
        let id = self.counters.replica;
        self.counters.replica += 1;
        self.mark_changed(RecordKey::Head);
        ReplicaId(id)
    }

    /// Assigns a revision to the changed records, and returns their new values.
    fn take_changes(&mut self) -> Vec<RecordChange> {
        let touched = std::mem::take(&mut self.changed_records);
        if touched.is_empty() {
            return Vec::new();
        }
        if touched.iter().any(|key| key.is_watched() || matches!(key, RecordKey::Meta)) {
            self.map.revision.0 += 1;
        }
        let revision = self.map.revision;
        let mut out = Vec::with_capacity(touched.len() + 1);
        for key in touched.into_iter().filter(|key| *key != RecordKey::Head) {
            let value = self.record(key, revision);
            if value.is_some() && key.is_watched() {
                self.changes.record(key, revision);
            }
            if value.is_none() {
                self.changes.remove(key);
                if let Some(dropped) = key.dropped() {
                    self.changes.record(dropped, revision);
                    out.push(RecordChange { key: dropped.to_bytes(), value: self.record(dropped, revision) });
                }
            }
            out.push(RecordChange { key: key.to_bytes(), value });
        }
        for key in self.changes.prune_drops(MAX_LISTED_DROPS) {
            out.push(RecordChange { key: key.to_bytes(), value: None });
        }
        // The head comes last, because it includes the number of pruned drops.
        out.push(RecordChange {
            key: RecordKey::Head.to_bytes(),
            value: self.record(RecordKey::Head, revision),
        });
        out
    }

    fn init_cluster(&mut self, init: &InitCluster) -> Result<CommandOutcome, Rejection> {
        let wanted = ClusterId::from_bytes(&init.cluster)
            .ok_or_else(|| Rejection::Invalid("a cluster id must have 16 bytes".to_owned()))?;
        if let Some(actual) = self.cluster {
            return if actual == wanted {
                Ok(CommandOutcome::already(Outcome::Done(MetaDone {})))
            } else {
                Err(Rejection::OtherCluster { expected: wanted, actual })
            };
        }
        let entry = init.first_node.clone().unwrap_or_default();
        let node = self.check_registration(&entry)?;
        if init.first_meta_replica == 0 {
            return Err(Rejection::Invalid("the first meta replica has no id".to_owned()));
        }
        if let Some(settings) = &init.settings {
            self.change_settings(settings.clone())?;
        }
        self.cluster = Some(wanted);
        self.cluster_version = entry.supports_version.max(1);
        self.counters.replica = init.first_meta_replica + 1;
        let replica = Replica { id: ReplicaId(init.first_meta_replica), node: node.id, role: Role::Voter };
        self.meta.replicas = vec![replica];
        self.meta.epoch = Epoch(1);
        self.mark_changed(RecordKey::Meta);
        self.put_node(node, &entry);
        Ok(CommandOutcome::done())
    }

    fn set_cluster_version(&mut self, set: SetClusterVersion) -> Result<CommandOutcome, Rejection> {
        if set.version == self.cluster_version {
            return Ok(CommandOutcome::already(Outcome::Done(MetaDone {})));
        }
        if set.version < self.cluster_version {
            return Err(Rejection::VersionRejected(format!(
                "the cluster version is {} and cannot be lowered",
                self.cluster_version
            )));
        }
        let behind = self.map.nodes.values().find(|node| {
            let supports = self.nodes.get(&node.id).map_or(0, |details| details.supports_version);
            node.state != NodeState::Removed && supports < set.version
        });
        if let Some(node) = behind {
            return Err(Rejection::VersionRejected(format!(
                "{} does not support cluster version {}: upgrade this node first",
                node.name, set.version
            )));
        }
        self.cluster_version = set.version;
        self.count_event(Kind::Cluster, "", format!("cluster version {} is active", set.version));
        // The version is part of the map, so watchers must get it at once.
        self.mark_changed(RecordKey::Meta);
        Ok(CommandOutcome::done())
    }

    fn allocate_ids(&mut self, allocate: AllocateIds) -> Result<CommandOutcome, Rejection> {
        if allocate.replicas > MAX_IDS_PER_COMMAND {
            return Err(Rejection::LimitExceeded {
                what: Limit::AllocatedIds,
                limit: u64::from(MAX_IDS_PER_COMMAND),
                actual: u64::from(allocate.replicas),
            });
        }
        let first_replica = self.counters.replica;
        self.counters.replica += u64::from(allocate.replicas);
        self.mark_changed(RecordKey::Head);
        Ok(CommandOutcome::new(Outcome::Allocated(AllocatedIds {
            first_replica,
            replicas: allocate.replicas,
        })))
    }
}

#[cfg(test)]
mod tests;
