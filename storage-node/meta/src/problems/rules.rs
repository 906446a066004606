//! The severity, the message and the advice of each kind of problem.

use proto::v1::problem::{Kind, Severity};

pub(crate) const SECOND: u64 = 1_000;
pub(crate) const MINUTE: u64 = 60 * SECOND;

/// The severity of a kind of problem, and its texts.
pub(crate) struct Rule {
    pub kind: Kind,
    /// The severity of a symptom that has lasted for this long. Before the first time, it is normal.
    pub severities: &'static [(u64, Severity)],
    /// The message about one subject, with `NAME` for its name.
    pub one: &'static str,
    /// The message about several, between their number and their names.
    pub several: &'static str,
    /// What to do, in at most 80 characters.
    pub advice: &'static str,
}

/// All kinds of problems. Among those with the same severity, the first is the most important.
/// `docs/operating/observability.md` has the same table.
pub(crate) const RULES: [Rule; 32] = [
    Rule {
        kind: Kind::NoMetadataLeader,
        severities: &[(5 * SECOND, Severity::Critical)],
        one: "there is no metadata leader, so the cluster cannot be changed",
        several: "",
        advice: "Bring back the nodes. As a last resort: `trilith cluster recover --metadata`.",
    },
    Rule {
        kind: Kind::NoLeader,
        severities: &[(5 * SECOND, Severity::Critical)],
        one: "partition NAME has no leader",
        several: "partitions have no leader",
        advice: "Bring back the nodes. Last resort, may lose data: `trilith cluster recover`.",
    },
    Rule {
        kind: Kind::PartitionsStarting,
        severities: &[(5 * SECOND, Severity::Info), (MINUTE, Severity::Critical)],
        one: "partition NAME is new, and has not elected a leader yet",
        several: "partitions are new, and have not elected leaders yet",
        advice: "If this lasts: check whether the nodes have enough processors and fast disks.",
    },
    Rule {
        kind: Kind::DiskNearlyFull,
        severities: &[(0, Severity::Critical)],
        one: "NAME rejects writes, because its disk is nearly full",
        several: "nodes reject writes, because their disks are nearly full",
        advice: "Reads and deletes still work. Delete data, enlarge the disk, or add nodes.",
    },
    Rule {
        kind: Kind::NoHealthyReplica,
        severities: &[(30 * SECOND, Severity::Critical)],
        one: "partition NAME is damaged, and has no healthy replica to repair it from",
        several: "partitions are damaged, and have no healthy replica to repair them from",
        advice: "Bring back its other nodes. Otherwise drop the table, and restore a backup.",
    },
    Rule {
        kind: Kind::ReplicasDiffer,
        severities: &[(0, Severity::Critical)],
        one: "the replicas of partition NAME differ",
        several: "partitions have replicas that differ",
        advice: "Report it as a bug. `trilith cluster scrub --force` repairs from a majority.",
    },
    Rule {
        kind: Kind::FailedOperations,
        severities: &[(0, Severity::Info), (MINUTE, Severity::Critical)],
        one: "more than 1 % of the operations on NAME fail",
        several: "tables have more than 1 % of failed operations",
        advice: "See the other problems, and the logs of the nodes. Elections end by themselves.",
    },
    Rule {
        kind: Kind::DiskStalled,
        severities: &[(0, Severity::Warning)],
        one: "the disk of NAME does not complete a write",
        several: "nodes have disks that do not complete a write",
        advice: "Check the disk and the kernel's log. If it does not recover, replace the node.",
    },
    Rule {
        kind: Kind::DiskFailing,
        severities: &[(0, Severity::Warning)],
        one: "the disk of NAME has failed twice within a week",
        several: "nodes have disks that failed twice within a week",
        advice: "Replace the disk. If it is sound, delete damage.yaml in the data folder.",
    },
    Rule {
        kind: Kind::DamagedData,
        severities: &[(0, Severity::Warning)],
        one: "NAME has damaged data",
        several: "nodes have damaged data",
        advice: "The node repairs it from other replicas. If this lasts, see its log.",
    },
    Rule {
        kind: Kind::NoSpaceToCatchUp,
        severities: &[(10 * SECOND, Severity::Info), (MINUTE, Severity::Warning)],
        one: "a replica on NAME cannot catch up, because the disk has no space for a snapshot",
        several: "nodes have replicas that cannot catch up, because their disks have no space",
        advice: "Enlarge the disk, or free space on it.",
    },
    Rule {
        kind: Kind::NodeUnreachable,
        severities: &[(3 * SECOND, Severity::Info), (MINUTE, Severity::Warning)],
        one: "NAME is unreachable",
        several: "nodes are unreachable",
        advice: "Check the process, the machine and the network. Drain and remove a lost node.",
    },
    Rule {
        kind: Kind::BrokenLink,
        severities: &[(5 * SECOND, Severity::Info), (MINUTE, Severity::Warning)],
        one: "the network link from NAME is broken",
        several: "network links are broken",
        advice: "Check the network, the firewall and DNS. Other nodes relay what they can.",
    },
    Rule {
        kind: Kind::FrequentRestarts,
        severities: &[(0, Severity::Warning)],
        one: "NAME is in a crash loop",
        several: "nodes are in a crash loop",
        advice: "See the end of its log. If it has no error, the process may be out of memory.",
    },
    Rule {
        kind: Kind::ClockSkew,
        severities: &[(MINUTE, Severity::Warning)],
        one: "the clock of NAME differs from those of the other nodes",
        several: "nodes have clocks that differ from the others",
        advice: "Synchronize the clocks of the machines. Such a node leads no partitions.",
    },
    Rule {
        kind: Kind::UnderReplicated,
        severities: &[(10 * SECOND, Severity::Info), (MINUTE, Severity::Warning)],
        one: "partition NAME has too few healthy replicas",
        several: "partitions have too few healthy replicas",
        advice: "See the other problems. Without any, the replicas are catching up.",
    },
    Rule {
        kind: Kind::MissingMetaVoters,
        severities: &[(10 * SECOND, Severity::Info), (MINUTE, Severity::Warning)],
        one: "the meta group does not have all its voters",
        several: "",
        advice: "Bring back unreachable nodes. Changes need a majority of the voters.",
    },
    Rule {
        kind: Kind::WriteQueueFull,
        severities: &[(0, Severity::Warning)],
        one: "NAME rejects writes, because its write queue is full",
        several: "nodes reject writes, because their write queues are full",
        advice: "Clients write too fast. Add nodes, or use more processors or faster disks.",
    },
    Rule {
        kind: Kind::SlowOperations,
        severities: &[(0, Severity::Info), (MINUTE, Severity::Warning)],
        one: "operations on NAME are slow: the p99 latency is over a second",
        several: "tables have a p99 latency of over a second",
        advice: "`trilith top` shows who causes the load, and where requests wait.",
    },
    Rule {
        kind: Kind::HotKey,
        severities: &[(5 * SECOND, Severity::Info)],
        one: "one key has over a third of the calls on NAME, and a split cannot spread them",
        several: "tables have a key with over a third of their calls, and splits cannot spread them",
        advice: "`trilith top` names the key. Cache its reads, or divide it into several keys.",
    },
    Rule {
        kind: Kind::StorageQuotaExceeded,
        severities: &[(0, Severity::Warning)],
        one: "table NAME rejects writes, because it has reached its storage quota",
        several: "tables reject writes, because they have reached their storage quotas",
        advice: "Delete data, or raise the quota: `trilith table alter NAME --max-bytes SIZE`.",
    },
    Rule {
        kind: Kind::RateQuotaExceeded,
        severities: &[(0, Severity::Info), (MINUTE, Severity::Warning)],
        one: "table NAME rejects operations, because clients exceed its rate quota",
        several: "tables reject operations, because clients exceed their rate quotas",
        advice: "Slow the clients, or raise the quota: `trilith table alter NAME --max-rate N`.",
    },
    Rule {
        kind: Kind::TableTooLarge,
        severities: &[(MINUTE, Severity::Warning)],
        one: "table NAME fills three quarters of a disk, and transactions over any keys prevent a split",
        several: "tables fill three quarters of a disk, and transactions over any keys prevent splits",
        advice: "Enlarge the disks, or run `trilith table alter NAME --transactions one-slot`.",
    },
    Rule {
        kind: Kind::BackupFailed,
        severities: &[(0, Severity::Warning)],
        one: "the last backup has failed",
        several: "",
        advice: "Fix the cause, and run `trilith backup now`.",
    },
    Rule {
        kind: Kind::BackupOverdue,
        severities: &[(0, Severity::Warning)],
        one: "the scheduled backup is overdue",
        several: "",
        advice: "`trilith backup now` starts one, or says why the running one is stuck.",
    },
    Rule {
        kind: Kind::BackupDamaged,
        severities: &[(0, Severity::Warning)],
        one: "the newest backup or the changes since cannot be restored",
        several: "",
        advice: "A new backup starts by itself. Check the backup store and the `encryption_key`.",
    },
    Rule {
        kind: Kind::OldBackupDamaged,
        severities: &[(0, Severity::Info)],
        one: "an earlier backup is damaged",
        several: "",
        advice: "`trilith backup list` shows it. Delete it, or repair the file and verify it.",
    },
    Rule {
        kind: Kind::RestoreTestFailed,
        severities: &[(0, Severity::Warning)],
        one: "the last restore test has failed",
        several: "",
        advice: "After damage, a new backup starts by itself. Then run `trilith backup test`.",
    },
    Rule {
        kind: Kind::RestoreTestOverdue,
        severities: &[(0, Severity::Warning)],
        one: "the scheduled restore test is overdue",
        several: "",
        advice: "`trilith backup test` starts one, or says why the running one is stuck.",
    },
    Rule {
        kind: Kind::ContinuousBackupLate,
        severities: &[(MINUTE, Severity::Warning)],
        one: "the newest changes of tables with continuous backup cannot be restored",
        several: "",
        advice: "Check the backup store: `trilith backup now` reports its errors.",
    },
    Rule {
        kind: Kind::DataRepaired,
        severities: &[(0, Severity::Info)],
        one: "NAME has recovered from damaged data or a disk error",
        several: "nodes have recovered from damaged data or disk errors",
        advice: "Check the disk and the kernel's log.",
    },
    Rule {
        kind: Kind::SettingsPendingRestart,
        severities: &[(0, Severity::Info)],
        one: "NAME applies changed settings only after a restart",
        several: "nodes apply changed settings only after a restart",
        advice: "Restart one node after the other.",
    },
];
