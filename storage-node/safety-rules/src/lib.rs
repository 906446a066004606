//! The safety rules that a simulation can disable, to check that it finds the resulting bugs.
//!
//! Only a build of this crate with debug assertions can do that. In a shipped program, [`is_enabled`] is a
//! constant, so the compiler removes each branch for a bug. This is a crate of its own because the other crates
//! of the node have no debug assertions in any profile.

use std::cell::Cell;

/// A rule without which a node would break a guarantee.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// A restarted follower is bound by the lease of its last leader.
    RestartedFollowersKeepLease,
    /// A Redis connection does not continue in its old table after a transient failure of SELECT.
    FailedSelectClosesConnection,
    /// No Redis command runs behind one that had a transient failure or an unknown outcome.
    PipelinesEndAtFailure,
    /// No attempt begins for a client that has left.
    AttemptsNeedTheirClient,
    /// A node compares its clock with those of other nodes.
    ClocksAreCompared,
    /// A leader's lease is no longer than the time that its followers report.
    FollowersLimitLease,
    /// A restore to a time leaves out later changes.
    RestoresEndAtTheirTime,
    /// A restore without a time includes the changes since the backup.
    RestoresIncludeChanges,
    /// A restore fails if several tables had its name.
    AmbiguousRestoresFail,
    /// An increment that reaches its time limit still saves the rest of its last entry.
    IncrementsEndBetweenEntries,
    /// A new backup does not refer to a damaged file.
    DamagedFilesAreSavedAgain,
    /// Backups tell the tables and changes from before and after a set-back of the metadata apart.
    TimelinesAreSeparate,
    /// A mark is confirmed only if the saved changes reach it without a gap.
    MarksAreRestorable,
    /// The copy for a damaged replica has all entries that were purged from its log.
    CopiesReachTheLog,
    /// A replica that is known to be damaged is not copied.
    CopiesAreFromHealthyReplicas,
    /// A replica that is empty or far behind serves no stale reads and no watches.
    LaggingReplicasServeNoReads,
    /// A replica deletes its old state if its snapshot does not fit beside it.
    OldStatesMakeRoom,
    /// The digests that a scrub compares are of the same entry.
    DigestsAreOfOneEntry,
    /// The effects of writes are applied only to the state that the leader has read.
    EffectsNeedTheirBase,
    /// The responses to writes are stored with their effects, so that a retry is recognised.
    EffectsStoreResponses,
}

const CAN_BE_DISABLED: bool = cfg!(debug_assertions);

thread_local! {
    static DISABLED: Cell<Option<Rule>> = const { Cell::new(None) };
}

/// Disables one rule for the nodes on this thread, or enables all rules.
///
/// # Panics
///
/// If this build cannot disable a rule.
pub fn disable(rule: Option<Rule>) {
    assert!(rule.is_none() || CAN_BE_DISABLED, "this build cannot inject bugs: use `make simulate`");
    DISABLED.set(rule);
}

/// Whether a node must follow this rule.
#[inline]
pub fn is_enabled(rule: Rule) -> bool {
    !CAN_BE_DISABLED || DISABLED.get() != Some(rule)
}
