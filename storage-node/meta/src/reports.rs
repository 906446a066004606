//! The last reports of all nodes. They exist only in memory on the metadata leader. A new leader
//! receives them again within a second.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use internal::{GroupReport, OperationsReport, ReportRequest};
use placement::{Leaders, NodeId, Partition, PartitionId, PartitionMap};
use planner::Loads;
use proto::v1::{DamageReport, RestoreProgress};

use super::load::Samples;
use super::problems::members;

/// The last report of each node. Times are milliseconds on the caller's monotonic clock.
#[derive(Debug, Clone, Default)]
pub struct Reports {
    /// When the collection started or resumed. Before that, no node could report.
    started_at_ms: u64,
    /// The members that have not reported yet.
    expected: BTreeMap<NodeId, ExpectedNode>,
    /// Shared, because reports are cloned for each decision.
    nodes: BTreeMap<NodeId, Arc<NodeReport>>,
    /// The measured load of each node.
    loads: BTreeMap<NodeId, Arc<Samples>>,
    /// The last restarts of each node, at most [`FREQUENT_RESTARTS`].
    restarts: BTreeMap<NodeId, VecDeque<u64>>,
    /// The damaged data of each node. A node that cannot use its data sends only this.
    damage: BTreeMap<NodeId, Arc<DamageReport>>,
    /// The age of the newest backup.
    pub backups: BackupAge,
    /// For how long the last successful restore test has been older than the schedule allows. None: it is
    /// not.
    pub overdue_test_ms: Option<u64>,
    /// For how long the newest changes of tables with continuous backup cannot be restored. None: they can,
    /// or there are no such tables.
    pub late_changes_ms: Option<u64>,
    /// A damaged or missing file in the backup store, and the problem that it causes.
    pub backup_damage: Option<(proto::v1::problem::Kind, String)>,
}

/// A member without a report.
#[derive(Debug, Clone, Copy)]
struct ExpectedNode {
    /// Since when it is known to be a member.
    since_ms: u64,
    /// For how long it has been unreachable, according to pings and events. 0: it is not known to be.
    outage_ms: u64,
}

/// What the metadata leader knows about the newest complete backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BackupAge {
    /// When it was started, in milliseconds since 1970. None: there is none, or it is not known.
    pub newest_ms: Option<u64>,
    /// For how long it has been older than the schedule allows. None: it is not.
    pub overdue_ms: Option<u64>,
}

/// The reports, with the parameters to evaluate them. Times are milliseconds on the caller's
/// monotonic clock.
#[derive(Debug, Clone, Copy)]
pub struct ObservedReports<'a> {
    /// The reports of the nodes.
    pub reports: &'a Reports,
    /// The current time.
    pub now_ms: u64,
    /// A node with a report within this time is alive.
    pub alive_within_ms: u64,
    /// A replica that lags by more entries has not caught up.
    pub max_lag: u64,
}

/// Clocks that differ by more than this do not agree.
pub const MAX_CLOCK_SKEW_MS: u64 = 500;

/// A node restarts frequently if it has restarted this often within [`RESTART_WINDOW_MS`]. Updates
/// restart it less often.
const FREQUENT_RESTARTS: usize = 5;
const RESTART_WINDOW_MS: u64 = 15 * 60 * 1_000;

/// A node's last report.
#[derive(Debug, Clone)]
pub struct NodeReport {
    pub report: ReportRequest,
    /// When it was received.
    pub received_at_ms: u64,
}

/// The groups as reported by their leaders, one leader for each group.
#[derive(Debug, Clone, Default)]
pub struct Groups<'a> {
    leaders: BTreeMap<PartitionId, (NodeId, &'a GroupReport)>,
    /// The pairs of nodes of which the first cannot connect directly to the second.
    broken_links: BTreeSet<(NodeId, NodeId)>,
}

impl Reports {
    /// Starts the collection.
    pub fn starting_at(now_ms: u64) -> Self {
        Self { started_at_ms: now_ms, ..Self::default() }
    }

    /// Continues after a time in which no node could report, because the leader was paused or had no quorum.
    /// That time does not count as the silence of any node.
    pub fn resume(&mut self, now_ms: u64) {
        self.started_at_ms = now_ms;
    }

    /// Expects the first report of a member. `outage_ms` is for how long it is known to be unreachable.
    pub fn expect_report(&mut self, node: NodeId, outage_ms: u64, now_ms: u64) {
        let since_ms = self.expected.get(&node).map_or(now_ms, |expected| expected.since_ms);
        self.expected.insert(node, ExpectedNode { since_ms, outage_ms });
    }

    /// Replaces a node's last report.
    pub fn record(&mut self, node: NodeId, mut report: ReportRequest, now_ms: u64) {
        self.expected.remove(&node);
        self.record_damage(node, report.damage.take());
        // The leader of an idle group does not notice that a follower has stopped for its repair. And no leader
        // knows how much of its log a follower has applied.
        let damaged = self.damage.values().flat_map(|damage| &damage.replicas);
        let behind = self.nodes.values().flat_map(|last| &last.report.replicas_behind).copied();
        let unhealthy: BTreeSet<u64> = damaged.map(|damaged| damaged.replica).chain(behind).collect();
        let followers = report.groups.iter_mut().flat_map(|group| &mut group.followers);
        for follower in followers.filter(|follower| unhealthy.contains(&follower.replica)) {
            follower.matched_index = 0;
        }
        if let Some(sample) = report.sample.take() {
            Arc::make_mut(self.loads.entry(node).or_default()).record(sample, now_ms);
        }
        let uptime_ms = |report: &ReportRequest| report.load.map_or(0, |load| load.uptime_ms);
        if self.nodes.get(&node).is_some_and(|last| uptime_ms(&report) < uptime_ms(&last.report)) {
            let restarts = self.restarts.entry(node).or_default();
            restarts.push_back(now_ms);
            if restarts.len() > FREQUENT_RESTARTS {
                restarts.pop_front();
            }
        }
        self.nodes.insert(node, Arc::new(NodeReport { report, received_at_ms: now_ms }));
    }

    /// Replaces what a node has reported about damaged data.
    pub fn record_damage(&mut self, node: NodeId, damage: Option<DamageReport>) {
        match damage {
            Some(damage) => self.damage.insert(node, Arc::new(damage)),
            None => self.damage.remove(&node),
        };
    }

    /// What a node has last reported about damaged data.
    pub(crate) fn damage(&self, node: NodeId) -> Option<&DamageReport> {
        self.damage.get(&node).map(|damage| &**damage)
    }

    /// Forgets all reports of a node.
    #[cfg(test)]
    pub(crate) fn remove(&mut self, node: NodeId) {
        self.nodes.remove(&node);
        self.expected.remove(&node);
        self.loads.remove(&node);
        self.restarts.remove(&node);
        self.damage.remove(&node);
    }

    /// For how long a node has been restarting frequently; none: it is not.
    pub(crate) fn restarting_ms(&self, node: NodeId, now_ms: u64) -> Option<u64> {
        let restarts = self.restarts.get(&node).filter(|restarts| restarts.len() == FREQUENT_RESTARTS)?;
        let since_ms = now_ms.saturating_sub(*restarts.front()?);
        (since_ms <= RESTART_WINDOW_MS).then_some(since_ms)
    }

    /// The recent operations of clients, as reported by these nodes.
    pub(crate) fn operations(&self, alive: &BTreeSet<NodeId>) -> impl Iterator<Item = &OperationsReport> {
        let nodes = self.nodes.iter().filter(move |(node, _)| alive.contains(node));
        nodes.flat_map(|(_, node)| &node.report.operations)
    }

    /// The partitions with replicas on these nodes that have not applied any entry yet.
    pub(crate) fn starting_partitions(&self, alive: &BTreeSet<NodeId>) -> BTreeSet<PartitionId> {
        let mut applied: BTreeMap<PartitionId, u64> = BTreeMap::new();
        for (_, node) in self.nodes.iter().filter(|(node, _)| alive.contains(node)) {
            for group in &node.report.groups {
                let known = applied.entry(PartitionId(group.partition)).or_default();
                *known = group.applied_index.max(*known);
            }
        }
        applied.into_iter().filter(|(_, index)| *index == 0).map(|(partition, _)| partition).collect()
    }

    /// The measured load of these nodes.
    pub(crate) fn loads(&self, alive: &BTreeSet<NodeId>) -> Loads {
        let mut loads = Loads::default();
        let measured = self.loads.iter().filter(|(node, _)| alive.contains(node));
        measured.for_each(|(node, samples)| samples.add_to(&mut loads, *node));
        loads
    }

    /// The last report of a node.
    pub fn last_report(&self, node: NodeId) -> Option<&NodeReport> {
        self.nodes.get(&node).map(|last| &**last)
    }

    /// The progress of a partition's restore on a node; none: the node does not restore it.
    pub(crate) fn restore_on(&self, node: NodeId, partition: PartitionId) -> Option<&RestoreProgress> {
        let restores = &self.nodes.get(&node)?.report.restores;
        restores.iter().find(|restore| restore.partition == partition.0)?.progress.as_ref()
    }

    /// How long a node has been silent while it could have reported. Repairs depend on this time.
    pub(crate) fn silence_ms(&self, node: NodeId, now_ms: u64) -> u64 {
        let received_ms = self.nodes.get(&node).map(|last| last.received_at_ms);
        let since_ms = received_ms.or_else(|| Some(self.expected.get(&node)?.since_ms)).unwrap_or_default();
        now_ms.saturating_sub(since_ms.max(self.started_at_ms))
    }

    /// How long ago the outage of a node began. This can be before the collection started.
    pub(crate) fn outage_ms(&self, node: NodeId, now_ms: u64) -> u64 {
        let by_report = self.nodes.get(&node).map(|last| now_ms.saturating_sub(last.received_at_ms));
        let known = self.expected.get(&node).map(|expected| expected.outage_ms);
        by_report.or(known).unwrap_or_default().max(self.silence_ms(node, now_ms))
    }

    /// The nodes with a report within this time.
    pub(crate) fn alive(&self, now_ms: u64, within_ms: u64) -> BTreeSet<NodeId> {
        let fresh = |report: &NodeReport| now_ms.saturating_sub(report.received_at_ms) <= within_ms;
        self.nodes.iter().filter(|(_, report)| fresh(report)).map(|(node, _)| *node).collect()
    }

    /// Of the given nodes, those that were silent for longer.
    pub fn silent_for(
        &self,
        among: impl IntoIterator<Item = NodeId>,
        now_ms: u64,
        longer_than_ms: u64,
    ) -> BTreeSet<NodeId> {
        among.into_iter().filter(|node| self.silence_ms(*node, now_ms) > longer_than_ms).collect()
    }

    /// The groups as reported by these nodes. If two nodes claim to lead a group, the one with the
    /// higher term wins.
    pub fn groups(&self, alive: &BTreeSet<NodeId>) -> Groups<'_> {
        let mut leaders: BTreeMap<PartitionId, (NodeId, &GroupReport)> = BTreeMap::new();
        let mut broken_links = BTreeSet::new();
        for (node, node_report) in self.nodes.iter().filter(|(node, _)| alive.contains(node)) {
            let targets =
                node_report.report.broken_links.iter().filter_map(|target| NodeId::from_bytes(target));
            broken_links
                .extend(targets.filter(|target| alive.contains(target)).map(|target| (*node, target)));
            for group in node_report.report.groups.iter().filter(|group| group.is_leader) {
                let known = leaders.entry(PartitionId(group.partition)).or_insert((*node, group));
                if group.term > known.1.term {
                    *known = (*node, group);
                }
            }
        }
        Groups { leaders, broken_links }
    }

    /// Whether a partition has no known leader but a majority of voters on these nodes, so that an
    /// election will succeed soon.
    pub fn awaits_leaders<'a>(
        &self,
        mut partitions: impl Iterator<Item = &'a Partition>,
        alive: &BTreeSet<NodeId>,
    ) -> bool {
        let groups = self.groups(alive);
        partitions.any(|partition| groups.leader(partition.id).is_none() && partition.has_majority(alive))
    }

    /// The common time of these nodes; none: fewer than two nodes have reported, and the cluster
    /// has more than one.
    pub fn common_clock_ms(&self, alive: &BTreeSet<NodeId>, members: usize, now_ms: u64) -> Option<u64> {
        if alive.len() < members.min(2) {
            return None;
        }
        let reports = self.nodes.iter().filter(|(node, _)| alive.contains(node)).map(|(_, report)| report);
        common_clock(reports.map(|last| {
            let elapsed = now_ms.saturating_sub(last.received_at_ms);
            let now = |reported: u64| if reported > 0 { reported.saturating_add(elapsed) } else { 0 };
            (now(last.report.clock_ms), now(last.report.agreed_clock_ms))
        }))
    }
}

impl ObservedReports<'_> {
    /// The nodes that are alive.
    pub fn alive(&self) -> BTreeSet<NodeId> {
        self.reports.alive(self.now_ms, self.alive_within_ms)
    }

    /// The members that are not alive, but have not had the time to report. They have just joined, or the
    /// metadata leader is new or has just resumed.
    pub fn awaited(&self, map: &PartitionMap) -> BTreeSet<NodeId> {
        let alive = self.alive();
        let missing = members(map).map(|node| node.id).filter(|node| !alive.contains(node));
        missing.filter(|node| self.reports.silence_ms(*node, self.now_ms) <= self.alive_within_ms).collect()
    }
}

/// The common time of several nodes. Each node gives its wall clock time, and the time that it
/// derives from the last agreement with other nodes; 0: none.
///
/// The result is the median of the wall clocks. If they form two halves that disagree, it is the
/// median of the agreed times. Without those, the earlier half wins, because a clock that is ahead
/// would make items expire too early.
pub fn common_clock(clocks: impl Iterator<Item = (u64, u64)>) -> Option<u64> {
    let (walls, agreed): (Vec<u64>, Vec<u64>) = clocks.unzip();
    let (early, late) = middle_values(walls)?;
    if late - early <= MAX_CLOCK_SKEW_MS {
        return Some(early);
    }
    Some(middle_values(agreed).map_or(early, |(early, _)| early))
}

/// The two middle values. They are equal if the number of values is odd.
fn middle_values(mut clocks: Vec<u64>) -> Option<(u64, u64)> {
    clocks.retain(|clock| *clock > 0);
    clocks.sort_unstable();
    let early = clocks.get(clocks.len().saturating_sub(1) / 2).copied();
    early.zip(clocks.get(clocks.len() / 2).copied())
}

impl<'a> Groups<'a> {
    /// The report of a group's leader.
    pub fn group(&self, partition: PartitionId) -> Option<&'a GroupReport> {
        self.leaders.get(&partition).map(|(_, group)| *group)
    }

    /// The broken links between nodes that report.
    pub(super) fn broken_links(&self) -> &BTreeSet<(NodeId, NodeId)> {
        &self.broken_links
    }

    /// The node of a group's leader.
    pub fn leader(&self, partition: PartitionId) -> Option<NodeId> {
        self.leaders.get(&partition).map(|(node, _)| *node)
    }

    /// The number of partitions whose leader is on a node, without the meta group.
    pub(crate) fn leader_count(&self, node: NodeId) -> usize {
        let leads = |(partition, (leader, _)): &(&PartitionId, &(NodeId, &GroupReport))| {
            **partition != PartitionId::META && *leader == node
        };
        self.leaders.iter().filter(leads).count()
    }

    /// The leaders of all partitions, for the planner.
    pub fn leaders(&self) -> Leaders {
        let partitions = self.leaders.iter().filter(|(partition, _)| **partition != PartitionId::META);
        partitions.map(|(partition, (node, _))| (*partition, *node)).collect()
    }
}

#[cfg(test)]
mod tests {
    use proto::v1::NodeLoad;

    use super::*;
    use crate::testing::{group, node, partition};

    fn report(clock_ms: u64, groups: Vec<GroupReport>) -> ReportRequest {
        ReportRequest { clock_ms, groups, ..ReportRequest::default() }
    }

    #[test]
    fn silence_counts_from_the_last_report_or_from_the_start() {
        let mut reports = Reports::starting_at(1_000);
        reports.record(node(1), report(0, Vec::new()), 5_000);
        assert_eq!(reports.alive(5_500, 1_000), [node(1)].into());
        assert!(reports.alive(6_001, 1_000).is_empty());
        assert_eq!(reports.silent_for([node(1), node(2)], 5_500, 4_000), [node(2)].into());
        assert!(reports.silent_for([node(2)], 4_500, 4_000).is_empty());
    }

    #[test]
    fn a_node_is_silent_only_while_it_could_report() {
        let mut reports = Reports::starting_at(0);
        reports.expect_report(node(2), 0, 49_000);
        reports.expect_report(node(2), 0, 49_500);
        assert_eq!(reports.silence_ms(node(2), 50_000), 1_000, "it has just joined");
        reports.record(node(1), report(0, Vec::new()), 50_000);
        reports.resume(90_000);
        assert_eq!(reports.silence_ms(node(1), 91_000), 1_000, "the leader was paused");
        assert_eq!(reports.outage_ms(node(1), 95_000), 45_000, "the node has not returned");
    }

    #[test]
    fn pings_tell_a_new_leader_when_an_outage_began_but_do_not_hasten_a_repair() {
        let mut reports = Reports::starting_at(10_000);
        reports.expect_report(node(1), 1_000, 10_000);
        reports.expect_report(node(1), 5_000, 14_000);
        assert_eq!((reports.outage_ms(node(1), 14_000), reports.silence_ms(node(1), 14_000)), (5_000, 4_000));
    }

    #[test]
    fn five_restarts_within_the_window_are_frequent() {
        let mut reports = Reports::starting_at(0);
        let mut report_at = |minute: u64, uptime_ms: u64| {
            let load = Some(NodeLoad { uptime_ms, ..NodeLoad::default() });
            reports.record(node(1), ReportRequest { load, ..report(0, Vec::new()) }, minute * 60_000);
            reports.restarting_ms(node(1), minute * 60_000)
        };
        assert_eq!(report_at(0, 9_000_000), None, "the first report is no restart");
        for minute in [1, 3, 5, 7] {
            assert_eq!(report_at(minute, 1_000), None);
            assert_eq!(report_at(minute + 1, 61_000), None, "the process is the same");
        }
        assert_eq!(report_at(9, 1_000), Some(8 * 60_000));
        assert_eq!(report_at(16, 421_000), Some(15 * 60_000));
        assert_eq!(report_at(17, 481_000), None, "the first restart is outside of the window");
    }

    #[test]
    fn the_leader_with_the_highest_term_wins_while_its_node_is_alive() {
        let mut reports = Reports::starting_at(0);
        let old = group(7, 1, &[1, 2, 3], &[]);
        let new = GroupReport { term: 2, ..group(7, 2, &[1, 2, 3], &[]) };
        reports.record(node(1), report(0, vec![old]), 0);
        reports.record(node(2), report(0, vec![new]), 0);
        let partition = PartitionId(7);
        assert_eq!(reports.groups(&[node(1), node(2)].into()).leader(partition), Some(node(2)));
        assert_eq!(reports.groups(&[node(1)].into()).leader(partition), Some(node(1)));
        assert_eq!(reports.groups(&BTreeSet::new()).leader(partition), None);
    }

    #[test]
    fn a_leader_is_awaited_if_there_is_a_majority() {
        let partitions = [(7, &[1, 2, 3][..]), (8, &[1, 2, 3])];
        let partitions = partitions.map(|(id, voters)| (PartitionId(id), partition(id, voters)));
        let partitions = BTreeMap::from(partitions);
        let mut reports = Reports::starting_at(0);
        reports.record(node(1), report(0, vec![group(7, 1, &[1, 2, 3], &[])]), 0);
        assert!(
            reports.awaits_leaders(partitions.values(), &[node(1), node(2)].into()),
            "the second partition has no leader yet"
        );
        assert!(
            !reports.awaits_leaders(partitions.values(), &[node(1)].into()),
            "only one of three voters is reachable"
        );
        reports.record(node(2), report(0, vec![group(8, 2, &[1, 2, 3], &[])]), 0);
        assert!(!reports.awaits_leaders(partitions.values(), &[node(1), node(2)].into()));
        assert!(
            reports.awaits_leaders(partitions.values(), &[node(2), node(3)].into()),
            "the leader of the first partition is unreachable"
        );
    }

    /// The common clock of nodes that report a wall clock time and an agreed time.
    fn common(clocks: &[(u64, u64)], members: usize) -> Option<u64> {
        let mut reports = Reports::starting_at(0);
        for (number, (clock_ms, agreed_clock_ms)) in (1..).zip(clocks) {
            let report = ReportRequest { agreed_clock_ms: *agreed_clock_ms, ..report(*clock_ms, Vec::new()) };
            reports.record(node(number), report, 10);
        }
        let alive = (1..).zip(clocks).map(|(number, _)| node(number)).collect();
        reports.common_clock_ms(&alive, members, 15)
    }

    #[test]
    fn a_single_clock_with_skew_does_not_change_the_common_clock() {
        assert_eq!(common(&[(1_000, 0), (1_020, 0), (9_000_000, 9_000_000)], 3), Some(1_025));
        assert_eq!(common(&[], 3), None);
    }

    #[test]
    fn two_clocks_that_disagree_are_compared_with_the_last_agreement() {
        // The first clock jumped back. Both nodes know the agreed time.
        assert_eq!(common(&[(1_000, 700_000), (700_010, 700_010)], 3), Some(700_005));
        // The first node was started with a clock that is behind or ahead.
        assert_eq!(common(&[(1_000, 0), (700_010, 700_010)], 3), Some(700_015));
        assert_eq!(common(&[(9_000_000, 0), (700_010, 700_010)], 3), Some(700_015));
        // Both were started that way. No item may expire too early.
        assert_eq!(common(&[(1_000, 0), (700_010, 0)], 3), Some(1_005));
        // All clocks were corrected at once.
        assert_eq!(common(&[(700_000, 1_000), (700_010, 1_000)], 3), Some(700_005));
    }

    #[test]
    fn a_single_report_counts_only_in_a_cluster_of_one_node() {
        assert_eq!(common(&[(1_000, 1_000)], 3), None);
        assert_eq!(common(&[(1_000, 1_000)], 1), Some(1_005));
    }
}
