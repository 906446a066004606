//! The record of the scrub, and what follows from the digests of a partition's replicas.
//!
//! A replica that differs from a majority is repaired, unless a bug is the more likely cause. Then the
//! majority may be wrong too, and a repair would destroy the evidence.

use std::collections::{BTreeMap, BTreeSet};

use internal::StoredScrub;
use placement::{NodeId, PartitionId};
use proto::v1::cluster_event::Kind;
use proto::v1::{ReplicaDifference, ScrubStatus};

use super::records::RecordKey;
use super::state::{CommandOutcome, MetaState};

/// Hardware rarely changes data without breaking a checksum. Twice within this time, it is a bug.
const REPEATED_DIFFERENCE_MS: u64 = 7 * 24 * 60 * 60 * 1_000;
const MAX_DIFFERENCES: usize = 32;
/// Two are enough to know that versions were mixed. The others are for the message.
const MAX_VERSIONS: usize = 4;

/// The result of comparing the replicas of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Comparison {
    /// All replicas are equal.
    Equal,
    /// Not all replicas could be compared. The others are equal.
    Incomplete,
    /// Replicas differed from the majority, and are repaired.
    Repaired,
    /// Replicas differ and are not repaired, with the message for a person.
    Different(String),
}

/// The replicas of a partition, divided into sets that have had the same digests in all ranges so far.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Agreement {
    voters: usize,
    /// The largest first.
    sets: Vec<BTreeSet<NodeId>>,
}

impl Agreement {
    /// The start of a comparison between these of a partition's voters.
    pub fn new(voters: usize, nodes: BTreeSet<NodeId>) -> Self {
        Self { voters, sets: vec![nodes] }
    }

    /// Adds the digests of the next range. Nodes without one no longer take part.
    pub fn add<D: Ord>(&mut self, digest_of: impl Fn(NodeId) -> Option<D>) {
        let mut sets: BTreeMap<(usize, D), BTreeSet<NodeId>> = BTreeMap::new();
        for (index, set) in self.sets.iter().enumerate() {
            for (node, digest) in set.iter().filter_map(|node| Some((*node, digest_of(*node)?))) {
                sets.entry((index, digest)).or_default().insert(node);
            }
        }
        self.sets = sets.into_values().collect();
        self.sets.sort_by_key(|set| std::cmp::Reverse(set.len()));
    }

    /// The nodes that take part.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.sets.iter().flatten().copied().collect()
    }

    /// Whether all voters take part.
    pub fn is_complete(&self) -> bool {
        self.nodes().len() == self.voters
    }

    /// Whether any two replicas differ.
    pub fn has_difference(&self) -> bool {
        self.sets.len() > 1
    }

    /// The nodes of a majority of all voters with equal replicas.
    pub fn majority(&self) -> Option<&BTreeSet<NodeId>> {
        self.sets.first().filter(|set| set.len() * 2 > self.voters)
    }

    /// The nodes whose replicas differ from the majority. Empty without a majority.
    pub fn minority(&self) -> Vec<NodeId> {
        self.majority().into_iter().flat_map(|_| self.sets.iter().skip(1).flatten().copied()).collect()
    }

    /// Names all replicas, such as `node-1 = node-2 ≠ node-3`.
    pub fn describe(&self, state: &MetaState) -> String {
        let names = |set: &BTreeSet<NodeId>| {
            let names: BTreeSet<String> = set.iter().map(|node| state.name_of(*node)).collect();
            names.into_iter().collect::<Vec<_>>().join(" = ")
        };
        self.sets.iter().map(names).collect::<Vec<_>>().join(" ≠ ")
    }
}

impl MetaState {
    /// The running or last scrub; none: it was never scheduled.
    pub fn scrub(&self) -> Option<&StoredScrub> {
        self.scrub.as_ref()
    }

    /// The differences between replicas that were not repaired, in partitions that still exist.
    pub fn differences(&self) -> impl Iterator<Item = &ReplicaDifference> {
        let all = self.scrub.iter().flat_map(|scrub| &scrub.status).flat_map(|status| &status.differences);
        all.filter(|found| {
            let id = PartitionId(found.partition);
            id == PartitionId::META || self.map.partitions.contains_key(&id)
        })
    }

    pub(super) fn record_scrub(&mut self, scrub: StoredScrub) -> CommandOutcome {
        let repaired =
            |scrub: &StoredScrub| scrub.status.as_ref().map_or(0, |status| status.repaired_partitions);
        if repaired(&scrub) > self.scrub.as_ref().map_or(0, repaired) {
            let message = "a scrub has found a replica that differs from the others, and has it repaired";
            self.count_event(Kind::Disk, "", message.to_owned());
        }
        self.scrub = Some(scrub);
        self.mark_changed(RecordKey::Scrub);
        CommandOutcome::done()
    }
}

/// Whether a scrub is running.
pub fn is_running(scrub: &StoredScrub) -> bool {
    scrub.status.as_ref().is_some_and(|status| status.ended_ms == 0)
}

/// Starts a scrub, unless one is running. `differences` are those that still exist.
pub fn start(scrub: &mut StoredScrub, differences: Vec<ReplicaDifference>, now_ms: u64) {
    if is_running(scrub) {
        return;
    }
    *scrub = StoredScrub {
        status: Some(ScrubStatus { started_ms: now_ms, differences, ..ScrubStatus::default() }),
        scheduled_from_ms: now_ms,
        last_difference_ms: scrub.last_difference_ms,
        versions: std::mem::take(&mut scrub.versions),
        ..StoredScrub::default()
    };
}

/// Adds the versions that nodes run now.
pub fn record_versions(scrub: &mut StoredScrub, running: &BTreeSet<String>) {
    for known in [&mut scrub.versions, &mut scrub.recent_versions] {
        for version in running {
            if known.len() < MAX_VERSIONS && !known.contains(version) {
                known.push(version.clone());
            }
        }
    }
}

/// Why no replica may be repaired although some differ. None: the minority is repaired.
pub fn reason_not_to_repair(scrub: &StoredScrub, agreement: &Agreement, now_ms: u64) -> Option<String> {
    let last_ms = scrub.last_difference_ms;
    if agreement.majority().is_none() {
        Some("no majority is equal".to_owned())
    } else if scrub.force {
        None
    } else if scrub.versions.len() > 1 {
        Some(format!("nodes ran the versions {} since the replicas were equal", scrub.versions.join(", ")))
    } else if last_ms > 0 && now_ms.saturating_sub(last_ms) < REPEATED_DIFFERENCE_MS {
        Some("replicas have differed before within the last week".to_owned())
    } else {
        None
    }
}

/// Records the result for a partition. The scrub continues with the next one.
pub fn record_comparison(scrub: &mut StoredScrub, partition: PartitionId, result: Comparison, now_ms: u64) {
    scrub.next_partition = partition.0 + 1;
    let Some(status) = &mut scrub.status else { return };
    if result != Comparison::Incomplete {
        status.differences.retain(|known| known.partition != partition.0);
    }
    match result {
        Comparison::Equal => status.equal_partitions += 1,
        Comparison::Incomplete => status.skipped_partitions += 1,
        Comparison::Repaired => {
            status.repaired_partitions += 1;
            scrub.last_difference_ms = now_ms;
        }
        Comparison::Different(message) => {
            status.differences.push(ReplicaDifference { partition: partition.0, message });
            status.differences.truncate(MAX_DIFFERENCES);
            scrub.last_difference_ms = now_ms;
        }
    }
}

/// Ends the running scrub.
pub fn end(scrub: &mut StoredScrub, now_ms: u64) {
    let Some(status) = &mut scrub.status else { return };
    // 0 means that it is running.
    status.ended_ms = now_ms.max(1);
    if status.skipped_partitions == 0 && status.differences.is_empty() {
        scrub.versions.clone_from(&scrub.recent_versions);
    }
}

#[cfg(test)]
mod tests;
