//! The state of the meta group, and the application of commands.
//!
//! A command is checked completely before anything changes, so a rejected command leaves the state
//! as it was. The changed records are returned. The caller writes them in the same batch as the
//! applied log id.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use placement::{
    Bucket, BucketRange, ClusterId, Epoch, Move, Node, NodeId, NodeState, Partition, PartitionId,
    PartitionMap, Replica, ReplicaId, Revision, Role, Table, TableId,
};
use proto::convert::{self, BadMessage};
use proto::v1::cluster_event::Kind;
use proto::v1::meta_command::Command;
use proto::v1::meta_result::Outcome;
use proto::v1::pending_merge::Stage;
use proto::v1::{
    Addresses, AllocateIds, AllocatedIds, BackupJob, InitCluster, Limit, MetaCommand, MetaDone, MetaResult,
    MoveStage, NodeEntry, PartitionBootstrap, SetClusterVersion, StoredMove, StoredScrub, TableEntry,
    TableRestore, TableSettings, TokenIssuer, User,
};

use super::changes::{ChangeIndex, MAX_LISTED_DROPS};
use super::events::EventLog;
use super::records::{RecordChange, RecordKey};
use super::rejection::Rejection;
use super::settings::Settings;

/// The maximum number of replica ids that one command can allocate.
const MAX_IDS_PER_COMMAND: u32 = 10_000;

/// The id of a move. It is never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct MoveId(pub u64);

impl fmt::Display for MoveId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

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

/// Node data that placement does not need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeDetails {
    pub addresses: Addresses,
    /// The newest cluster version that its release supports.
    pub supports_version: u32,
    /// The memory that its maximum number of replicas follows from; 0: there is no maximum.
    pub memory_limit_bytes: u64,
}

/// Table data that placement does not need.
#[derive(Debug, Clone, PartialEq)]
pub struct TableDetails {
    /// The owner who declared it; may be empty.
    pub owner: String,
    /// The number of partitions.
    pub partitions: u32,
    /// The requested number of partitions until the table has it; else 0.
    pub wanted_partitions: u32,
    /// The minimum number of partitions.
    pub min_partitions: u32,
    /// The maximum number of partitions; 0: the number of buckets.
    pub max_partitions: u32,
    /// The settings that its partitions need; none: they were never changed.
    pub settings: Option<TableSettings>,
    /// How the table is being restored; none: it is complete.
    pub restore: Option<TableRestore>,
    /// How the table was restored; none: it was created empty.
    pub restored: Option<TableRestore>,
}

/// The bootstrap data of a partition: the state from which every new replica starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootstrapData {
    /// The table of the partition.
    pub table: TableId,
    pub buckets: BucketRange,
    /// Its first voters. The first of them initialises the Raft group.
    pub replicas: Vec<Replica>,
    /// The epoch of the group's own record of its buckets.
    pub epoch: Epoch,
    /// The log index of the last split or merge; 0: none. Buckets, epoch and this field are updated
    /// by each split and merge, because a new replica starts after it.
    pub reshaped_at: u64,
    /// The partition begins with the state of a split or a backup, and is not initialised by its
    /// first voters.
    pub has_initial_state: bool,
    /// The new partition of an active split.
    pub split: Option<PendingSplit>,
    /// The active merge that absorbs this partition.
    pub merge: Option<PendingMerge>,
    /// The surviving replica that is becoming the only voter.
    pub recovery: Option<ReplicaId>,
    /// The versions of a partition that a recovery has created again begin after this one.
    pub version_floor: u64,
}

/// An active merge, in the data of the absorbed partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PendingMerge {
    /// The surviving partition. Its buckets are directly before those of this one.
    pub into: PartitionId,
    pub stage: Stage,
}

/// The new partition of an active split. Its ids are allocated first, so that another scheduler can
/// continue the same split after a crash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingSplit {
    pub child: PartitionId,
    /// Its first bucket. It gets all buckets from there to the end of the old partition.
    pub first: Bucket,
    pub replicas: Vec<Replica>,
    /// The first map revision that includes the split.
    pub revision: Revision,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveRecord {
    pub id: MoveId,
    /// The planned move.
    pub order: Move,
    /// The current stage.
    pub stage: MoveStage,
    /// The final stage after the clean-up.
    pub ending: MoveStage,
    /// The replica that was created for it.
    pub new_replica: Option<ReplicaId>,
    /// Details about the result, as text.
    pub detail: String,
    /// The voters before the move; empty until it starts.
    pub voters_before: BTreeSet<ReplicaId>,
    /// Its position in the order of ended moves; none: the move is active.
    pub ended: Option<u64>,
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

    /// Node data that placement does not need.
    pub fn node_details(&self, node: NodeId) -> Option<&NodeDetails> {
        self.nodes.get(&node)
    }

    /// The bootstrap data of a partition.
    pub fn bootstrap(&self, partition: PartitionId) -> Option<&BootstrapData> {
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
    pub fn reshaping(&self) -> BTreeSet<PartitionId> {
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

impl NodeDetails {
    pub(super) fn of(entry: &NodeEntry) -> Self {
        Self {
            addresses: entry.addresses.clone().unwrap_or_default(),
            supports_version: entry.supports_version,
            memory_limit_bytes: entry.memory_limit_bytes,
        }
    }

    /// The complete entry of the node.
    pub(super) fn entry(&self, node: &Node) -> NodeEntry {
        convert::node_entry(node, &self.addresses, self.supports_version, self.memory_limit_bytes)
    }
}

impl TableDetails {
    pub(super) fn of(entry: &TableEntry) -> Self {
        Self {
            owner: entry.owner.clone(),
            partitions: entry.partitions,
            wanted_partitions: entry.wanted_partitions,
            // Tables from before the minimum existed keep the number that they have.
            min_partitions: match entry.min_partitions {
                0 => entry.partitions.max(entry.wanted_partitions),
                min => min,
            },
            max_partitions: entry.max_partitions,
            settings: entry.settings.clone(),
            restore: entry.restore.clone(),
            restored: entry.restored.clone(),
        }
    }

    /// The complete entry of the table.
    pub(super) fn entry(&self, table: &Table) -> TableEntry {
        TableEntry {
            wanted_partitions: self.wanted_partitions,
            min_partitions: self.min_partitions,
            max_partitions: self.max_partitions,
            restore: self.restore.clone(),
            restored: self.restored.clone(),
            ..convert::table_entry(table, self.partitions, &self.owner, self.settings.clone())
        }
    }
}

impl BootstrapData {
    pub fn to_message(&self, partition: PartitionId) -> PartitionBootstrap {
        PartitionBootstrap {
            partition: partition.0,
            table: self.table.0,
            first_bucket: u32::from(self.buckets.first.0),
            last_bucket: u32::from(self.buckets.last.0),
            replicas: self.replicas.iter().map(Into::into).collect(),
            // Epoch 1 is encoded as 0, as in records from before splits existed.
            epoch: self.epoch.0,
            reshaped_at: self.reshaped_at,
            version_floor: self.version_floor,
            has_initial_state: self.has_initial_state,
            split: self.split.as_ref().map(Into::into),
            merge: self
                .merge
                .map(|join| proto::v1::PendingMerge { into: join.into.0, stage: join.stage.into() }),
            recovery: self.recovery.map_or(0, |replica| replica.0),
        }
    }
}

impl From<&PendingSplit> for proto::v1::PendingSplit {
    fn from(split: &PendingSplit) -> Self {
        Self {
            child: split.child.0,
            first_bucket: split.first.0.into(),
            replicas: split.replicas.iter().map(Into::into).collect(),
            map_revision: split.revision.0,
        }
    }
}

impl TryFrom<&proto::v1::PendingSplit> for PendingSplit {
    type Error = BadMessage;

    fn try_from(split: &proto::v1::PendingSplit) -> Result<Self, BadMessage> {
        Ok(Self {
            child: PartitionId(split.child),
            first: convert::bucket_range(split.first_bucket, split.first_bucket)?.first,
            replicas: split.replicas.iter().map(Replica::try_from).collect::<Result<_, _>>()?,
            revision: Revision(split.map_revision),
        })
    }
}

impl TryFrom<&proto::v1::PendingMerge> for PendingMerge {
    type Error = BadMessage;

    fn try_from(join: &proto::v1::PendingMerge) -> Result<Self, BadMessage> {
        let stage = Stage::try_from(join.stage)
            .map_err(|_| BadMessage::new(format!("unknown merge stage {}", join.stage)))?;
        Ok(Self { into: PartitionId(join.into), stage })
    }
}

impl TryFrom<&PartitionBootstrap> for BootstrapData {
    type Error = BadMessage;

    fn try_from(bootstrap: &PartitionBootstrap) -> Result<Self, BadMessage> {
        Ok(Self {
            table: TableId(bootstrap.table),
            buckets: convert::bucket_range(bootstrap.first_bucket, bootstrap.last_bucket)?,
            replicas: bootstrap.replicas.iter().map(Replica::try_from).collect::<Result<_, _>>()?,
            epoch: Epoch(bootstrap.epoch),
            reshaped_at: bootstrap.reshaped_at,
            version_floor: bootstrap.version_floor,
            has_initial_state: bootstrap.has_initial_state,
            split: bootstrap.split.as_ref().map(PendingSplit::try_from).transpose()?,
            merge: bootstrap.merge.as_ref().map(PendingMerge::try_from).transpose()?,
            recovery: Some(ReplicaId(bootstrap.recovery)).filter(|replica| replica.0 != 0),
        })
    }
}

impl MoveRecord {
    pub fn partition(&self) -> PartitionId {
        self.order.partition()
    }

    /// The replica that the move removes, if any.
    pub fn old_replica(&self) -> Option<ReplicaId> {
        match self.order {
            Move::Replace { replica, .. } | Move::Remove { replica, .. } => Some(replica),
            Move::Add { .. } | Move::TransferLeader { .. } => None,
        }
    }

    pub(super) fn to_message(&self) -> StoredMove {
        StoredMove {
            id: self.id.0,
            r#move: Some((&self.order).into()),
            stage: self.stage.into(),
            ending: self.ending.into(),
            new_replica: self.new_replica.map_or(0, |replica| replica.0),
            detail: self.detail.clone(),
            voters_before: self.voters_before.iter().map(|replica| replica.0).collect(),
            ended: self.ended.unwrap_or(0),
        }
    }
}

impl TryFrom<&StoredMove> for MoveRecord {
    type Error = BadMessage;

    fn try_from(stored: &StoredMove) -> Result<Self, BadMessage> {
        let stage = |number: i32| {
            MoveStage::try_from(number).map_err(|_| BadMessage::new(format!("unknown move stage {number}")))
        };
        let order = stored.r#move.as_ref().ok_or_else(|| BadMessage::new("no move"))?;
        Ok(Self {
            id: MoveId(stored.id),
            order: order.try_into()?,
            stage: stage(stored.stage)?,
            ending: stage(stored.ending)?,
            new_replica: Some(ReplicaId(stored.new_replica)).filter(|replica| replica.0 != 0),
            detail: stored.detail.clone(),
            voters_before: stored.voters_before.iter().map(|replica| ReplicaId(*replica)).collect(),
            ended: Some(stored.ended).filter(|ended| *ended != 0),
        })
    }
}

#[cfg(test)]
mod tests;
