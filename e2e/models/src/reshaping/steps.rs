//! The steps of the model.

use super::node::{Node, Upper};
use super::{
    Cluster, Command, Leader, Map, NODES, PARTS, Part, Read, Reshaping, Rule, SchedulerAction, Stage,
};

impl Reshaping {
    pub(super) fn act(self, cluster: &mut Cluster, act: SchedulerAction) {
        match act {
            SchedulerAction::Record { from, to, attempt } => {
                let same_stage = cluster.map.stage == from || !self.keeps(Rule::CompareAndSet);
                let same_attempt =
                    cluster.map.attempts_left == attempt || !self.keeps(Rule::CompareTheAttempt);
                if same_stage && same_attempt {
                    cluster.map.record(from, to);
                }
            }
            SchedulerAction::Propose(part, command) => {
                if cluster.leaders[part as usize].is_some() {
                    cluster.logs[part as usize].push(command);
                }
            }
        }
    }

    /// Whether a node is the confirmed leader of a group and serves reads
    /// (`Leadership::serving_term`).
    pub(super) fn serves(cluster: &Cluster, part: Part, node: usize) -> bool {
        let leader = cluster.leaders[part as usize].filter(|leader| leader.node == node);
        leader.is_some_and(|leader| {
            cluster.nodes[node].applied(part).is_some_and(|applied| applied >= leader.from)
        })
    }

    pub(super) fn apply(self, cluster: &mut Cluster, part: Part, at: usize) {
        let node = &mut cluster.nodes[at];
        let Some(applied) = node.applied(part) else { return };
        let Some(command) = cluster.logs[part as usize].get(applied).copied() else { return };
        let done = node.apply(self, part, command);
        if cluster.leaders[part as usize].is_some_and(|leader| leader.node == at) {
            let may_apply = &mut cluster.may_apply[part as usize];
            *may_apply = (*may_apply).max(applied + 1);
            if let (Command::Write(number), true) = (command, done) {
                cluster.acknowledged = cluster.acknowledged.max(number);
            }
        }
    }

    pub(super) fn write(self, cluster: &mut Cluster, part: Part) {
        let owns = |leader: Leader| cluster.nodes[leader.node].owns(part);
        if cluster.written < self.writes && cluster.leaders[part as usize].is_some_and(owns) {
            cluster.written += 1;
            cluster.logs[part as usize].push(Command::Write(cluster.written));
        }
    }

    pub(super) fn answer(self, cluster: &mut Cluster) {
        let Some(Read { part, node, acknowledged }) = cluster.read else { return };
        let still_leads = cluster.leaders[part as usize].is_some_and(|leader| leader.node == node);
        if still_leads && !Self::serves(cluster, part, node) {
            return;
        }
        cluster.read = None;
        let owns = cluster.nodes[node].owns(part) || !self.keeps(Rule::OwnershipBehindTheBarrier);
        let found = cluster.nodes[node].value;
        cluster.stale = Some(found).filter(|found| still_leads && owns && *found < acknowledged);
    }

    /// Whether the leaders of both groups would serve the key at the same time.
    pub(super) fn is_served_twice(cluster: &Cluster) -> bool {
        let answers =
            |part: Part, node: usize| Self::serves(cluster, part, node) && cluster.nodes[node].owns(part);
        PARTS.into_iter().all(|part| (0..NODES).any(|node| answers(part, node)))
    }
}

impl Map {
    pub(super) fn record(&mut self, from: Stage, to: Stage) {
        let [lower, upper] = &mut self.epochs;
        match to {
            Stage::Apart if from == Stage::Splitting => {
                *lower += 1;
                *upper = *lower;
            }
            // The merge was aborted. Both `Freeze` and `Thaw` have increased the epoch.
            Stage::Apart => *upper += 2,
            Stage::Merged => *lower += 1,
            Stage::Freezing => self.attempts_left = self.attempts_left.saturating_sub(1),
            Stage::Whole | Stage::Splitting | Stage::Thawing | Stage::Absorbing => {}
        }
        self.stage = to;
    }
}

impl Cluster {
    /// A read arrives at the leader of a partition that owns the key by the leader's state.
    pub(super) fn read(&mut self, part: Part) {
        let Some(Leader { node, .. }) = self.leaders[part as usize] else { return };
        // Other reads cannot be stale, so the model ignores them.
        let is_behind = self.nodes[node].value < self.acknowledged;
        if self.read.is_none() && is_behind && self.nodes[node].owns(part) {
            self.read = Some(Read { part, node, acknowledged: self.acknowledged });
        }
    }

    pub(super) fn postpone(&mut self, act: SchedulerAction) {
        self.delayed.push(act);
        self.delayed.sort_unstable();
    }

    pub(super) fn crash(&mut self, at: usize) {
        self.crashes += 1;
        self.nodes[at] = self.disks[at].after_crash(&self.nodes[at]);
        self.disks[at] = self.nodes[at];
        for leader in &mut self.leaders {
            *leader = leader.filter(|leader| leader.node != at);
        }
        self.read = self.read.filter(|read| read.node != at);
    }

    /// Removes the entries that every node has applied and flushed.
    pub(super) fn compact(&mut self, crashes: u8) {
        if self.crashes == crashes {
            // There are no more crashes, so the state on disk is irrelevant. This reduces the
            // number of states.
            self.disks = self.nodes;
        }
        for part in PARTS {
            let replicas = self.nodes.iter().chain(&self.disks);
            let is_over = part == Part::Upper && replicas.clone().all(|node| node.upper == Upper::Gone);
            let all = self.logs[part as usize].len();
            let surplus = replicas.map(|node| node.applied(part).unwrap_or(0)).min().unwrap_or(0);
            let surplus = if is_over { all } else { surplus };
            self.logs[part as usize].drain(..surplus);
            self.may_apply[part as usize] = self.may_apply[part as usize].saturating_sub(surplus);
            for node in self.nodes.iter_mut().chain(&mut self.disks) {
                node.forget(part, surplus);
            }
            if let Some(leader) = &mut self.leaders[part as usize] {
                let applied = self.nodes[leader.node].applied(part).unwrap_or(0);
                let left = leader.from.saturating_sub(surplus);
                leader.from = if applied >= left { 0 } else { left };
            }
        }
    }

    pub(super) fn is_settled(&self) -> bool {
        let is_joined = |node: &Node| node.upper == Upper::Gone && node.owns(Part::Lower);
        let is_apart = |node: &Node| node.owns(Part::Upper) && !node.owns(Part::Lower);
        let settled = match self.map.stage {
            Stage::Merged => self.nodes.iter().all(is_joined),
            Stage::Apart => self.map.attempts_left == 0 && self.nodes.iter().all(is_apart),
            _ => false,
        };
        settled && self.delayed.is_empty()
    }
}
