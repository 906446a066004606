//! Known bugs that can be injected, to test that the simulation finds them.
//!
//! Most bugs do not change the node's code. They break a guarantee of its environment: disks that
//! really sync, the time since the start of the process, a backup store that keeps its objects, or
//! correct clients. The others disable a safety rule of the nodes.

use std::time::Duration;

use clap::ValueEnum;
use e2e::workload::ClientBug;
use raft_log::engine::Record;
use safety_rules::Rule;

use crate::workload::Workload;

/// A bug that can be injected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Bug {
    /// Entries are acknowledged before they are synced.
    AcknowledgedBeforeSync,
    /// Votes are not synced.
    VoteNotSynced,
    /// The applied index is on disk before the changes of the applied entries.
    AppliedIndexBeforeData,
    /// The log is purged while the state of the purged entries is only in memory.
    PurgedBeforeFlush,
    /// A restarted node votes at once, although it may have acknowledged the lease of a leader.
    MissingVoteGuard,
    /// Each node computes expiry times from its own clock, even if that clock jumps.
    UncheckedClock,
    /// The lease of one leader is longer than the election timeout of its followers.
    LeaseTooLong,
    /// Clients treat reads from any replica as linearizable.
    ReadFromAnyReplica,
    /// Clients retry a write with an unknown outcome as a new write.
    RetryAsNewWrite,
    /// A pinned state counts for a moment without the confirmation that writes were held until then.
    UnconfirmedMoment,
    /// The backup store loses incremental backups that it has acknowledged.
    LostIncrement,
    /// A restore to a time includes later changes.
    LaterChangesRestored,
    /// A restore without a time leaves out the changes since the backup.
    RestoreWithoutChanges,
    /// New backups refer to a file that is known to be damaged.
    DamagedFileReused,
    /// The backup of a table that was created again hides the dropped table.
    DroppedTableHidden,
    /// Backups assume that the metadata is never set back, so they know a table only by its id.
    TimelinesMixed,
    /// A mark is confirmed although changes between the last backup and the mark are missing.
    MarkAfterGap,
    /// The log of a replica is deleted together with its damaged state.
    RepairForgetsLog,
    /// The vote of a replica is deleted together with its damaged state.
    RepairForgetsVote,
    /// A damaged replica accepts a copy that is older than its log.
    RepairFromOldCopy,
    /// A replica that is known to differ is copied.
    RepairFromDamagedReplica,
    /// An empty replica serves stale reads while it waits for its snapshot.
    StaleReadFromEmptyReplica,
    /// A follower keeps its old state, although its snapshot does not fit beside it.
    NoRoomForSnapshot,
    /// A scrub compares the current states of replicas, which are at different entries.
    DigestsOfDifferentEntries,
    /// The effects of writes are applied to another state than the one that the leader has read.
    EffectsWithoutBase,
    /// The responses to writes are not stored, so a node's retry is applied again.
    EffectsWithoutResponses,
    /// A Redis connection continues in its old table after a transient failure of SELECT.
    FailedSelectIgnored,
    /// A Redis pipeline continues after a command that has failed for a transient reason.
    PipelineWithHole,
    /// A blocking pop is retried after its client has left.
    PopWithoutClient,
    /// An incremental backup ends within a transaction over several buckets.
    IncrementWithinEntry,
    /// A prefetch puts a value into the cache although it was overwritten during the read.
    PrefetchOfOldValue,
}

/// Records that a disk reports as synced although they are not.
#[derive(Clone, Copy)]
pub(crate) struct FalseSync {
    pub(crate) affects: fn(&Record) -> bool,
    /// Whether these records are written with the next sync. Otherwise they are lost.
    pub(crate) is_delayed: bool,
}

impl Bug {
    pub(crate) fn false_sync(self) -> Option<FalseSync> {
        let lie = |about, comes_late| Some(FalseSync { affects: about, is_delayed: comes_late });
        match self {
            Self::AcknowledgedBeforeSync => lie(|record| matches!(record, Record::Append { .. }), true),
            Self::VoteNotSynced => lie(|record| matches!(record, Record::Vote { .. }), false),
            _ => None,
        }
    }

    /// The uptime that a node assumes when it starts.
    pub(crate) fn assumed_uptime(self) -> Duration {
        Duration::from_secs(if self == Self::MissingVoteGuard { 3600 } else { 0 })
    }

    /// The safety rule of the nodes that is disabled.
    pub(crate) fn disabled_rule(self) -> Option<Rule> {
        match self {
            Self::MissingVoteGuard => Some(Rule::RestartedFollowersKeepLease),
            Self::UncheckedClock => Some(Rule::ClocksAreCompared),
            Self::LeaseTooLong => Some(Rule::FollowersLimitLease),
            Self::LaterChangesRestored => Some(Rule::RestoresEndAtTheirTime),
            Self::RestoreWithoutChanges => Some(Rule::RestoresIncludeChanges),
            Self::DamagedFileReused => Some(Rule::DamagedFilesAreSavedAgain),
            Self::DroppedTableHidden => Some(Rule::AmbiguousRestoresFail),
            Self::TimelinesMixed => Some(Rule::TimelinesAreSeparate),
            Self::MarkAfterGap => Some(Rule::MarksAreRestorable),
            Self::RepairFromOldCopy => Some(Rule::CopiesReachTheLog),
            Self::RepairFromDamagedReplica => Some(Rule::CopiesAreFromHealthyReplicas),
            Self::StaleReadFromEmptyReplica => Some(Rule::LaggingReplicasServeNoReads),
            Self::NoRoomForSnapshot => Some(Rule::OldStatesMakeRoom),
            Self::DigestsOfDifferentEntries => Some(Rule::DigestsAreOfOneEntry),
            Self::EffectsWithoutBase => Some(Rule::EffectsNeedTheirBase),
            Self::EffectsWithoutResponses => Some(Rule::EffectsStoreResponses),
            Self::FailedSelectIgnored => Some(Rule::FailedSelectClosesConnection),
            Self::PipelineWithHole => Some(Rule::PipelinesEndAtFailure),
            Self::PopWithoutClient => Some(Rule::AttemptsNeedTheirClient),
            Self::IncrementWithinEntry => Some(Rule::IncrementsEndBetweenEntries),
            _ => None,
        }
    }

    /// The workload that shows it.
    pub(crate) fn workload(self) -> Workload {
        match self {
            Self::FailedSelectIgnored
            | Self::PipelineWithHole
            | Self::PopWithoutClient
            | Self::IncrementWithinEntry => Workload::Protocols,
            _ => Workload::History,
        }
    }

    /// Whether only an outage that outlasts the timeouts shows it.
    pub(crate) fn needs_long_outage(self) -> bool {
        matches!(self, Self::FailedSelectIgnored | Self::PipelineWithHole)
    }

    /// Whether moments are taken, and clients make transfers to check them. Other bugs are found without
    /// this load.
    pub(crate) fn has_moments(bug: Option<Self>) -> bool {
        matches!(bug, None | Some(Self::UnconfirmedMoment))
    }

    /// Whether the history has Redis and REST clients. Other bugs are found without this load.
    pub(crate) fn has_redis(bug: Option<Self>) -> bool {
        matches!(bug, None | Some(Self::EffectsWithoutBase | Self::EffectsWithoutResponses))
    }

    /// Whether only a cluster with backups shows it.
    pub(crate) fn needs_backups(self) -> bool {
        matches!(self, Self::LostIncrement | Self::LaterChangesRestored | Self::IncrementWithinEntry)
    }

    /// Whether only a run of restores shows it.
    pub fn needs_restores(self) -> bool {
        matches!(self, Self::RestoreWithoutChanges | Self::DamagedFileReused | Self::DroppedTableHidden)
    }

    /// Whether only a run with set-backs shows it.
    pub fn needs_set_backs(self) -> bool {
        matches!(self, Self::TimelinesMixed | Self::MarkAfterGap)
    }

    /// Whether only a run with damaged data and scrubs shows it.
    pub(crate) fn needs_damage(self) -> bool {
        matches!(
            self,
            Self::RepairForgetsLog
                | Self::RepairForgetsVote
                | Self::RepairFromOldCopy
                | Self::RepairFromDamagedReplica
                | Self::DigestsOfDifferentEntries
        )
    }

    /// Whether only a run with small disks shows it.
    pub fn needs_small_disks(self) -> bool {
        matches!(self, Self::StaleReadFromEmptyReplica | Self::NoRoomForSnapshot)
    }

    /// The error of the clients.
    pub(crate) fn client_bug(self) -> Option<ClientBug> {
        match self {
            Self::ReadFromAnyReplica => Some(ClientBug::TrustsStaleReads),
            Self::RetryAsNewWrite => Some(ClientBug::RepeatsUnknownWrites),
            _ => None,
        }
    }
}
