//! The Raft group, and its relation to the partition map and the nodes.

use super::ids::Ids;
use super::{Cluster, Disk, LeaderReport, MAX_LOG_ENTRIES, MoveRecord, Stage, Voters};

impl Cluster {
    pub(super) fn map_voters(&self) -> Ids {
        self.map.iter().flatten().filter(|member| member.votes).map(|member| member.id).collect()
    }

    /// The latest configuration of the leader.
    pub(super) fn in_force(&self) -> Voters {
        self.log.last().copied().unwrap_or_default()
    }

    pub(super) fn with_at_least(&self, entries: usize) -> Ids {
        self.disks.iter().flatten().filter(|disk| disk.entries >= entries).map(|disk| disk.id).collect()
    }

    /// The report of the leader (`Group::report`).
    pub(super) fn view(&self, committed_only: bool) -> Option<LeaderReport> {
        let leader = self.leader?;
        let reported = if committed_only { self.committed } else { self.log.len() };
        let voters = self.log.get(reported - 1).copied()?;
        let joint = voters.old.is_some() || reported < self.log.len();
        Some(LeaderReport {
            leader,
            voters: voters.voters(),
            learners: voters.learners,
            joint,
            healthy: self.with_at_least(1),
            number: self.compacted + reported,
        })
    }

    /// The leader appends a configuration, if the previous one is committed.
    pub(super) fn propose(&mut self, next: Voters) -> bool {
        if self.leader.is_none() || self.committed < self.log.len() || self.log.len() == MAX_LOG_ENTRIES {
            return false;
        }
        self.log.push(next);
        let leader = self.leader;
        let entries = self.log.len();
        for disk in self.disks.iter_mut().flatten().filter(|disk| Some(disk.id) == leader) {
            disk.entries = entries;
        }
        self.commit();
        true
    }

    pub(super) fn commit(&mut self) {
        let in_force = self.in_force();
        let is_committed = |entries: &usize| in_force.is_quorum(self.with_at_least(*entries));
        if let Some(entries) = (self.committed + 1..=self.log.len()).rev().find(is_committed) {
            self.committed = entries;
        }
    }

    pub(super) fn replicate(&mut self, at: usize) -> bool {
        let members = self.in_force().all();
        let entries = self.log.len();
        let Some(disk) = &mut self.disks[at] else { return false };
        if self.leader.is_none() || disk.entries == entries || !members.has(disk.id) {
            return false;
        }
        disk.entries = entries;
        self.commit();
        true
    }

    /// Whether a replica can get the votes of a majority, by the latest configuration in its log.
    pub(super) fn can_be_elected(&self, at: usize) -> bool {
        let Some(Disk { id, entries }) = self.disks[at] else { return false };
        let Some(config) = entries.checked_sub(1).and_then(|last| self.log.get(last)) else { return false };
        let grants = |disk: &&Disk| disk.entries <= entries;
        let votes: Ids = self.disks.iter().flatten().filter(grants).map(|disk| disk.id).collect();
        config.voters().has(id) && config.is_quorum(votes)
    }

    pub(super) fn elect(&mut self, at: usize) -> bool {
        let Some(Disk { id, entries }) = self.disks[at].filter(|_| self.can_be_elected(at)) else {
            return false;
        };
        if self.leader == Some(id) {
            return false;
        }
        self.leader = Some(id);
        self.log.truncate(entries);
        for disk in self.disks.iter_mut().flatten() {
            disk.entries = disk.entries.min(entries);
        }
        self.committed = self.committed.min(entries);
        self.commit();
        true
    }

    /// Removes the entries that every replica has, except for the last one.
    pub(super) fn compact(&mut self, count: bool) {
        let held = self.disks.iter().flatten().map(|disk| disk.entries).filter(|entries| *entries > 0);
        let surplus = held.min().unwrap_or(1).min(self.committed).saturating_sub(1);
        self.log.drain(..surplus);
        self.committed -= surplus;
        self.compacted += if count { surplus } else { 0 };
        for disk in self.disks.iter_mut().flatten() {
            disk.entries = disk.entries.saturating_sub(surplus);
        }
    }

    pub(super) fn order(&mut self) -> bool {
        let free = self.map.iter().position(Option::is_none);
        let (Some(to), Some(oldest)) = (free, self.map.iter().flatten().map(|member| member.id).min()) else {
            return false;
        };
        if self.order.stage != Stage::Ended || self.orders_left == 0 {
            return false;
        }
        self.orders_left -= 1;
        self.order = MoveRecord { stage: Stage::Queued, fails: false, old: oldest, to, ..self.order };
        true
    }

    /// Whether all moves have ended, and the replicas and voters match the partition map.
    pub(super) fn is_settled(&self) -> bool {
        let settled = Voters { old: None, now: self.map_voters(), learners: Ids::default() };
        let held = self
            .map
            .iter()
            .zip(&self.disks)
            .all(|(member, disk)| member.map(|member| member.id) == disk.map(|disk| disk.id));
        let ended = self.order.stage == Stage::Ended && self.orders_left == 0 && self.delayed.is_empty();
        ended && held && self.committed == self.log.len() && self.in_force() == settled
    }
}
