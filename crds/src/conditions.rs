//! Condition types, their reasons, and how new conditions replace old ones.

use std::fmt;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;

macro_rules! names {
    ($(#[$doc:meta])* $type:ident { $($(#[$each:meta])* $name:ident,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $type {
            $($(#[$each])* $name,)*
        }

        impl $type {
            /// The name in a status.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}

names! {
    /// The type of a condition. All resources have the first three, as kstatus defines them: see [`Progress`].
    /// A `KVTable` also has `Degraded`.
    ConditionType {
        /// The current spec is applied, and the resource works.
        Ready,
        /// The operator works towards the spec, or waits for something that needs no person.
        Reconciling,
        /// The operator cannot continue without a person.
        Stalled,
        /// All partitions accept writes and linearizable reads, and a pod is ready.
        Available,
        /// Something is broken or missing that existed before.
        Degraded,
        /// All partitions keep a majority if any one machine fails.
        FaultTolerant,
        /// No move would improve the balance of replicas and leaders.
        Balanced,
        /// Clients must authenticate. They must also use TLS, unless the reason is `PlaintextClients`.
        Secure,
        /// Backups are scheduled, and none has failed or is overdue.
        BackedUp,
        /// The cluster has restored its saved data, or there is none to restore.
        Restored,
    }
}

names! {
    /// The machine-readable reason of a condition. The message is for humans.
    Reason {
        /// The resource matches its spec.
        AsDeclared,
        /// No operation is in progress.
        Idle,
        /// The cluster is being bootstrapped, or its meta group does not have all its voters yet.
        Bootstrapping,
        /// The cluster exists, but its nodes are starting or have no quorum.
        AwaitingQuorum,
        /// Nodes are being added.
        ScalingUp,
        /// Nodes are being drained and removed.
        ScalingDown,
        /// Nodes are being restarted one at a time.
        Rolling,
        /// A change was rolled back, because a node did not become ready with it.
        RolledBack,
        /// Nodes have to be restarted, but only in a maintenance window.
        OutsideMaintenanceWindow,
        /// The processes of some nodes do not run, because the annotation `fenced` names them.
        Fenced,
        /// Nodes are being replaced.
        Repairing,
        /// The objects of removed nodes are being deleted.
        CleaningUp,
        /// Partitions are being moved, split or merged.
        Rebalancing,
        /// Nodes have no replicas, and the cluster has a reason for that.
        IdleNodes,
        /// A rebalancing plan waits for approval.
        ApprovalNeeded,
        /// Volumes are being expanded.
        GrowingVolumes,
        /// The storage class does not allow volume expansion.
        VolumeCannotGrow,
        /// A volume cannot get the declared attributes class, or its data does not fit into the lowered size.
        VolumeCannotChange,
        /// The claim of a node is being deleted. Its data is lost when its pod stops.
        ClaimDeleted,
        /// The declared storage class does not exist, so no node can be added or replaced.
        StorageClassMissing,
        /// The resource is being created in the data plane.
        Creating,
        /// The resource is being changed in the data plane.
        Altering,
        /// Data of a backup is being restored.
        Restoring,
        /// The backup cannot be restored. The message names the cause.
        RestoreFailed,
        /// The table has existed, but the cluster no longer has it.
        TableMissing,
        /// The backup is being created, or waits for another one.
        BackingUp,
        /// The last backup has failed.
        BackupFailed,
        /// A file of the newest backup, or of the changes since, is damaged or missing.
        BackupDamaged,
        /// The newest backup is older than the schedule allows.
        BackupOverdue,
        /// The newest changes of tables with continuous backup cannot be restored.
        ContinuousBackupLate,
        /// The last restore test has failed, so the backup may be damaged.
        RestoreTestFailed,
        /// The last successful restore test is older than the schedule allows.
        RestoreTestOverdue,
        /// No backups are scheduled.
        NoBackups,
        /// The resource and its data are being deleted.
        Deleting,
        /// The operator is paused for this resource.
        Paused,
        /// The cluster is hibernated. Its claims are kept.
        Hibernated,
        /// The spec is invalid. The message names the fields.
        Invalid,
        /// The change would lose a quorum or data, or the nodes have no room for it. The message
        /// names the cause.
        Blocked,
        /// The data plane rejected the spec.
        Rejected,
        /// No node of the cluster responds, or a request has failed and is retried.
        Unreachable,
        /// The cluster has fewer volumes than a quorum needs.
        VolumesMissing,
        /// Nodes are missing or not ready.
        NodesNotReady,
        /// Replicas share a machine, and their partition has no majority without it.
        SharedMachine,
        /// A table or the meta group has fewer than three replicas.
        TooFewReplicas,
        /// Partitions have no leader.
        NoLeader,
        /// Partitions have fewer replicas than declared.
        UnderReplicated,
        /// A disk is nearly full, so writes are rejected.
        DiskNearlyFull,
        /// Operations are slow, or writes are rejected, because clients send more than the nodes can
        /// process.
        Overloaded,
        /// The table has reached its storage quota, so writes are rejected.
        QuotaExceeded,
        /// The storage nodes report another problem. The message describes it.
        Unhealthy,
        /// An object with this name has another owner.
        ObjectConflict,
        /// The API server rejected an object, or would reject a pod, because of a quota, a policy or
        /// missing permissions.
        ObjectRejected,
        /// A pod cannot start. The message says whether the image, scheduling or a crash is the
        /// cause.
        PodFailing,
        /// A new pod waits for a machine or a volume. After `updates.timeout`, the reason is `Blocked`.
        PodPending,
        /// Another `KVTable` owns the table of this name.
        NameTaken,
        /// There is no `KVCluster` of this name.
        ClusterNotFound,
        /// The cluster exists but is not ready.
        ClusterNotReady,
        /// The Secret with the password of a user does not exist yet.
        SecretMissing,
        /// The other namespace has no Secret that accepts a copy of the user's Secret.
        CopyNotAccepted,
        /// Everyone who reaches a node can read and change all data.
        Open,
        /// Clients must authenticate, but may do so without TLS.
        PlaintextClients,
        /// The nodes do not have their certificates yet.
        CertificatesMissing,
        /// The state could not be determined.
        Unknown,
    }
}

/// The status of a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConditionStatus {
    /// The condition holds.
    True,
    /// The condition does not hold.
    False,
    /// The state could not be determined.
    Unknown,
}

impl ConditionStatus {
    /// The name in a status.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::True => "True",
            Self::False => "False",
            Self::Unknown => "Unknown",
        }
    }
}

impl From<bool> for ConditionStatus {
    fn from(holds: bool) -> Self {
        if holds { Self::True } else { Self::False }
    }
}

/// A newly determined condition, without a transition time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The type of the condition.
    pub type_: ConditionType,
    /// The status of the condition.
    pub status: ConditionStatus,
    /// The machine-readable reason.
    pub reason: Reason,
    /// The explanation for humans. It names nodes and partitions.
    pub message: String,
}

/// How far the operator is with the spec of a resource. Helm, Flux and other users of kstatus read this from
/// the conditions `Ready`, `Reconciling` and `Stalled`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    /// Nothing is left to do.
    Done,
    /// The operator works, or waits for something that needs no person.
    Reconciling(Reason, String),
    /// The operator cannot continue without a person. Tools report a failure at once.
    Stalled(Reason, String),
    /// The operator waits on request, or for a maintenance window.
    Suspended(Reason, String),
}

impl Progress {
    /// The reason and the message, unless nothing is left to do.
    pub fn cause(&self) -> Option<(Reason, &str)> {
        match self {
            Self::Done => None,
            Self::Reconciling(reason, message)
            | Self::Stalled(reason, message)
            | Self::Suspended(reason, message) => Some((*reason, message)),
        }
    }

    /// The conditions `Ready`, `Reconciling` and `Stalled`. `health` is what `Ready` says once nothing is left
    /// to do. A resource that does not work shows that first, because it is often the cause of the rest.
    pub fn conditions(&self, health: Finding) -> [Finding; 3] {
        let finding = |type_, holds: bool, (reason, message): (Reason, &str)| Finding {
            type_,
            status: holds.into(),
            reason,
            message: message.to_owned(),
        };
        let ready = match self.cause().filter(|_| health.status == ConditionStatus::True) {
            Some(cause) => finding(ConditionType::Ready, false, cause),
            None => health,
        };
        let is_stalled = matches!(self, Self::Stalled(..));
        let work =
            self.cause().filter(|_| !is_stalled).unwrap_or((Reason::Idle, "no operation is in progress"));
        let obstacle =
            self.cause().filter(|_| is_stalled).unwrap_or((Reason::AsDeclared, "there is no obstacle"));
        [
            ready,
            finding(ConditionType::Reconciling, matches!(self, Self::Reconciling(..)), work),
            finding(ConditionType::Stalled, is_stalled, obstacle),
        ]
    }
}

impl Finding {
    /// The condition `Ready`.
    pub fn ready(holds: bool, reason: Reason, message: impl Into<String>) -> Self {
        Self { type_: ConditionType::Ready, status: holds.into(), reason, message: message.into() }
    }
}

/// The maximum length of a condition's message in the API server.
const MAX_MESSAGE_LEN: usize = 32_768;

/// The condition of this type.
pub fn find_condition(conditions: &[Condition], type_: ConditionType) -> Option<&Condition> {
    conditions.iter().find(|condition| condition.type_ == type_.as_str())
}

/// Replaces the conditions whose types are in `found`. If the status of a condition is unchanged,
/// it keeps its transition time, so that the resource is not written without a change. The result
/// is sorted by type for the same reason.
#[must_use]
pub fn merge_conditions(
    before: &[Condition],
    found: &[Finding],
    generation: i64,
    now: Timestamp,
) -> Vec<Condition> {
    let replaced = |condition: &&Condition| found.iter().all(|f| f.type_.as_str() != condition.type_);
    let mut conditions: Vec<Condition> = before.iter().filter(replaced).cloned().collect();
    for finding in found {
        let since = before
            .iter()
            .find(|old| old.type_ == finding.type_.as_str() && old.status == finding.status.as_str())
            .map_or_else(|| Time(now), |old| old.last_transition_time.clone());
        conditions.push(Condition {
            type_: finding.type_.to_string(),
            status: finding.status.as_str().to_owned(),
            reason: finding.reason.to_string(),
            message: finding.message.chars().take(MAX_MESSAGE_LEN / 4).collect(),
            last_transition_time: since,
            observed_generation: Some(generation),
        });
    }
    conditions.sort_by(|a, b| a.type_.cmp(&b.type_));
    conditions
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(holds: bool, reason: Reason) -> Finding {
        Finding { type_: ConditionType::Ready, status: holds.into(), reason, message: "node a-0".to_owned() }
    }

    #[test]
    fn the_transition_time_changes_only_with_the_status() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let first = merge_conditions(&[], &[finding(false, Reason::NodesNotReady)], 1, at(100));
        let same = merge_conditions(&first, &[finding(false, Reason::Bootstrapping)], 2, at(200));
        assert_eq!(same[0].last_transition_time, Time(at(100)));
        assert_eq!((same[0].reason.as_str(), same[0].observed_generation), ("Bootstrapping", Some(2)));
        let turned = merge_conditions(&same, &[finding(true, Reason::AsDeclared)], 2, at(300));
        assert_eq!(turned[0].last_transition_time, Time(at(300)));
        assert_eq!(merge_conditions(&turned, &[finding(true, Reason::AsDeclared)], 2, at(400)), turned);
    }

    #[test]
    fn a_resource_is_ready_only_if_it_works_and_nothing_is_left_to_do() {
        let holds = |progress: Progress, works| {
            let conditions = progress.conditions(finding(works, Reason::AsDeclared));
            conditions.map(|condition| condition.status == ConditionStatus::True)
        };
        assert_eq!(holds(Progress::Done, true), [true, false, false]);
        assert_eq!(holds(Progress::Done, false), [false, false, false]);
        assert_eq!(holds(Progress::Reconciling(Reason::Rolling, String::new()), true), [false, true, false]);
        assert_eq!(holds(Progress::Stalled(Reason::RolledBack, String::new()), true), [false, false, true]);
        assert_eq!(holds(Progress::Suspended(Reason::Paused, String::new()), true), [false, false, false]);
    }

    #[test]
    fn conditions_of_other_types_are_kept() {
        let at = Timestamp::from_second(100).unwrap();
        let ready = merge_conditions(&[], &[finding(true, Reason::AsDeclared)], 1, at);
        let balanced = Finding { type_: ConditionType::Balanced, ..finding(true, Reason::AsDeclared) };
        let types: Vec<_> =
            merge_conditions(&ready, &[balanced], 1, at).into_iter().map(|c| c.type_).collect();
        assert_eq!(types, ["Balanced", "Ready"]);
    }
}
