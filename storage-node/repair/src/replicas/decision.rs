//! Decides whether the state of replicas is deleted. No other code of a repair decides that.
//!
//! | observation | decision |
//! |---|---|
//! | A replica differs from the others, and has a source. | discard |
//! | A replica cannot run. | quarantine |
//! | A file is damaged, and replicas with keys in it have sources. | quarantine |
//! | A file is damaged, no source comes, and all keys of its replicas can be read. | quarantine |
//! | A snapshot fits only without the old state, and the other replicas are a healthy majority. | discard |
//! | anything else | keep |
//!
//! A quarantine keeps the deleted state on this disk, until all its replicas have a copy.

use std::collections::BTreeSet;

use placement::PartitionId;
use raft::health::Health;

/// What a node knows about the replicas whose state it may have to delete.
#[derive(Debug, Clone, Default)]
pub(super) struct Observation {
    pub replicas: Vec<ObservedReplica>,
    pub files: DamagedFiles,
    /// Whether a replica that does not run still has its state.
    pub has_stopped_replica: bool,
    /// Whether other nodes have had the time to restart.
    pub has_waited: bool,
    /// Whether all replicas can be copied on this disk. None: it was not tested, which reads all their keys.
    pub can_copy_locally: Option<bool>,
    /// Set if one of the replicas needs a snapshot that does not fit on the disk. The others would stop with it.
    pub shortage: Option<Shortage>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shortage {
    /// The snapshot fits without the state of the replicas.
    OldState,
    /// It does not fit even then.
    OtherData,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct ObservedReplica {
    pub partition: PartitionId,
    pub health: Health,
    pub others: OtherReplicas,
}

/// The replicas of a partition on other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OtherReplicas {
    /// The partition has one replica.
    None,
    /// None of them is healthy and has applied as much as this one.
    NoSource,
    /// One of them can be copied, but the partition needs this replica for its majority.
    Source,
    /// One of them can be copied, and they are a majority.
    Majority,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum DamagedFiles {
    #[default]
    None,
    Removable,
    /// One of them cannot be removed from an open database.
    NotRemovable,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    Keep,
    /// Find out [`Observation::can_copy_locally`], and decide again.
    TestLocalCopy,
    /// Delete the state of these replicas for good.
    Discard(BTreeSet<PartitionId>),
    /// Create a checkpoint. Then delete the state of these replicas, of the stopped ones, and of those with keys in
    /// the damaged files.
    Quarantine(BTreeSet<PartitionId>),
    /// Restart, and set the whole state aside.
    QuarantineAll,
}

pub(super) fn decide(observed: &Observation) -> Decision {
    match observed.shortage {
        None => decide_on_damage(observed),
        Some(Shortage::OldState) if observed.can_spare_all() => {
            Decision::Discard(observed.partitions(|_| true))
        }
        Some(Shortage::OldState | Shortage::OtherData) => Decision::Keep,
    }
}

fn decide_on_damage(observed: &Observation) -> Decision {
    let divergent =
        observed.partitions(|replica| replica.health == Health::Divergent && observed.has_source(replica));
    // Wrong data must never be copied back. A stopped replica would be deleted too, and needs its checkpoint.
    if !divergent.is_empty() && !observed.has_stopped_replica {
        return Decision::Discard(divergent);
    }
    let failed = observed.partitions(|replica| replica.health == Health::Failed);
    let has_failed = observed.has_stopped_replica || !failed.is_empty();
    let quarantine = match observed.files {
        DamagedFiles::NotRemovable => Decision::QuarantineAll,
        DamagedFiles::None | DamagedFiles::Removable => Decision::Quarantine(failed),
    };
    if has_failed {
        return quarantine;
    }
    if observed.files == DamagedFiles::None {
        return Decision::Keep;
    }
    if observed.has_sources() {
        return quarantine;
    }
    if observed.awaits_sources() {
        return Decision::Keep;
    }
    // Without a source, only what is readable can be copied back from the checkpoint.
    match observed.can_copy_locally {
        None => Decision::TestLocalCopy,
        Some(true) => quarantine,
        Some(false) => Decision::Keep,
    }
}

impl Observation {
    fn partitions(&self, test: impl Fn(&ObservedReplica) -> bool) -> BTreeSet<PartitionId> {
        self.replicas.iter().filter(|replica| test(replica)).map(|replica| replica.partition).collect()
    }

    /// Whether no partition needs its replica, however long it has waited. Damage is repaired first: it stops the
    /// compactions that free the space.
    fn can_spare_all(&self) -> bool {
        let is_spare = |replica: &ObservedReplica| {
            replica.health == Health::Healthy && replica.others == OtherReplicas::Majority
        };
        self.files == DamagedFiles::None && !self.has_stopped_replica && self.replicas.iter().all(is_spare)
    }

    /// A partition that needs this replica for its majority is unavailable during the repair. So it waits first.
    fn has_source(&self, replica: &ObservedReplica) -> bool {
        match replica.others {
            OtherReplicas::None | OtherReplicas::NoSource => false,
            OtherReplicas::Source => self.has_waited,
            OtherReplicas::Majority => true,
        }
    }

    /// Whether all replicated partitions have a source. After the wait, one is enough.
    fn has_sources(&self) -> bool {
        self.replicated().any(|replica| self.has_source(replica))
            && (self.has_waited || self.replicated().all(|replica| self.has_source(replica)))
    }

    fn awaits_sources(&self) -> bool {
        !self.has_waited && self.replicated().next().is_some()
    }

    fn replicated(&self) -> impl Iterator<Item = &ObservedReplica> {
        self.replicas.iter().filter(|replica| replica.others != OtherReplicas::None)
    }
}

#[cfg(test)]
mod tests;
