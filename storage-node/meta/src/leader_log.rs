//! The leaders of all partitions, ordered by their last change. A node gets only what is new to it, so a report
//! costs as much as its node has leaders, however large the cluster is.

use std::collections::{BTreeMap, BTreeSet};

use internal::GroupReport;
use placement::{NodeId, PartitionId};

/// It exists only in memory on the metadata leader.
#[derive(Debug, Default)]
pub struct LeaderLog {
    leaders: BTreeMap<PartitionId, Leader>,
    by_version: BTreeMap<u64, PartitionId>,
    /// The partitions that each node leads according to its last report.
    claims: BTreeMap<NodeId, BTreeSet<PartitionId>>,
    version: u64,
}

#[derive(Debug, Clone, Copy)]
struct Leader {
    node: NodeId,
    term: u64,
    version: u64,
}

impl LeaderLog {
    /// Starts the log for a term of the meta group. Its versions are above those of earlier terms.
    pub fn for_term(term: u64) -> Self {
        Self { version: term << 32, ..Self::default() }
    }

    /// Records the groups of a node's report. If two alive nodes claim to lead a partition, the higher term wins.
    pub fn record(&mut self, node: NodeId, groups: &[GroupReport], alive: &BTreeSet<NodeId>) {
        let led = || groups.iter().filter(|group| group.is_leader && group.partition != PartitionId::META.0);
        let claims: BTreeSet<_> = led().map(|group| PartitionId(group.partition)).collect();
        for lost in self.claims.remove(&node).unwrap_or_default().difference(&claims) {
            if self.leaders.get(lost).is_some_and(|known| known.node == node) {
                self.remove(*lost);
            }
        }
        self.claims.insert(node, claims);
        for group in led() {
            let partition = PartitionId(group.partition);
            match self.leaders.get_mut(&partition) {
                Some(known) if known.node == node => known.term = group.term,
                Some(known) if known.term >= group.term && alive.contains(&known.node) => {}
                _ => {
                    self.remove(partition);
                    self.version += 1;
                    self.leaders.insert(partition, Leader { node, term: group.term, version: self.version });
                    self.by_version.insert(self.version, partition);
                }
            }
        }
    }

    /// The version after the last change.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The leaders that have changed after a version. After a version of another term, these are all.
    pub fn since(&self, version: u64) -> impl Iterator<Item = (PartitionId, NodeId)> {
        let changed = self.by_version.range(if version > self.version { 0 } else { version + 1 }..);
        changed.filter_map(|(_, partition)| Some((*partition, self.leaders.get(partition)?.node)))
    }

    fn remove(&mut self, partition: PartitionId) {
        if let Some(known) = self.leaders.remove(&partition) {
            self.by_version.remove(&known.version);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::node;

    fn leads(partition: u64, term: u64) -> GroupReport {
        GroupReport { partition, term, is_leader: true, ..GroupReport::default() }
    }

    #[test]
    fn a_node_gets_only_the_leaders_that_are_new_to_it() {
        let mut log = LeaderLog::for_term(3);
        let alive = BTreeSet::from([node(1), node(2)]);
        let since =
            |log: &LeaderLog, version| log.since(version).map(|(id, node)| (id.0, node)).collect::<Vec<_>>();
        log.record(node(1), &[leads(0, 3), leads(1, 1), leads(2, 1)], &alive);
        let known = log.version();
        log.record(node(1), &[leads(1, 1), leads(2, 1)], &alive);
        assert_eq!(since(&log, known), []);

        log.record(node(2), &[leads(2, 2)], &alive);
        log.record(node(1), &[leads(1, 1), leads(2, 1)], &alive);
        assert_eq!(since(&log, known), [(2, node(2))], "the deposed leader does not know it yet");
        for other_term in [0, LeaderLog::for_term(2).version() + 7, LeaderLog::for_term(4).version()] {
            assert_eq!(since(&log, other_term), [(1, node(1)), (2, node(2))]);
        }

        log.record(node(1), &[leads(2, 1)], &BTreeSet::from([node(1)]));
        assert_eq!(since(&log, 0), [(2, node(1))], "a recovery may begin with a lower term");
    }
}
