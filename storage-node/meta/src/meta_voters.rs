//! Membership of the meta group: the next change of its voters.
//!
//! The meta group has one voter with fewer than three serving nodes, three voters from three nodes
//! on, and five from nine nodes on. They are spread over zones and machines as far as possible. A
//! voter is replaced if its node is being drained or was unreachable for too long. The group grows
//! before it shrinks, one step at a time. Each step is derived from the records and from the Raft
//! state:
//!
//! ```text
//!   AddLearner(node) ─▶ Request(AddLearner) ─▶ … caught up ─▶ Request(SetVoters) ─▶ RecordVoters
//!     recorded            by Raft                              one joint change          recorded
//!   RemoveLearner(replica)   a learner that is not needed and not in Raft's configuration
//! ```
//!
//! The number of voters depends on the serving nodes in the map, reachable or not: node failures
//! never shrink the meta group.

use std::collections::{BTreeMap, BTreeSet};

use internal::change_meta::Change;
use internal::meta_command::Command;
use internal::{ChangeMeta, ChangeReplicasRequest, GroupReport, LogId, MetaCommand, MetaVoters};
use placement::{NodeId, NodeState, ReplicaId, Role};

use super::state::MetaState;
use super::voter_change::{GroupView, LeaderStep, VoterChange};

/// Observed state that is not in the records.
#[derive(Debug, Clone, Copy)]
pub struct MetaObservation<'a> {
    /// The meta group's own report. This node is its leader (see [`GroupView`]).
    pub group: &'a GroupReport,
    /// The nodes with a recent report.
    pub alive: &'a BTreeSet<NodeId>,
    /// The nodes that were silent for longer than the policy allows.
    pub gone: &'a BTreeSet<NodeId>,
    /// A replica that lags by more entries has not caught up.
    pub max_lag: u64,
}

/// The next membership change of the meta group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MetaChange {
    /// Recorded: this node gets a learner.
    AddLearner(NodeId),
    /// A request to the meta group's Raft: add a learner, set the voters, or transfer leadership.
    Request(LeaderStep),
    /// Recorded: these are the voters in Raft.
    RecordVoters(BTreeSet<ReplicaId>),
    /// Recorded: this learner is removed, and its node destroys it.
    RemoveLearner(ReplicaId),
}

impl MetaChange {
    /// The command that records the change; none if it is not recorded.
    pub fn to_command(&self, state: &MetaState) -> Option<MetaCommand> {
        let change = match self {
            Self::AddLearner(node) => Change::AddLearner(placement::convert::node_bytes(*node)),
            Self::RecordVoters(voters) => {
                Change::RecordVoters(MetaVoters { replicas: voters.iter().map(|voter| voter.0).collect() })
            }
            Self::RemoveLearner(replica) => Change::RemoveLearner(replica.0),
            Self::Request(_) => return None,
        };
        let change = ChangeMeta { expected_epoch: state.meta().epoch.0, change: Some(change) };
        Some(MetaCommand { command: Some(Command::ChangeMeta(change)) })
    }

    /// The request to the meta group's Raft, for the configuration that the decision is based on;
    /// none if there is no request.
    pub fn to_request(&self, configuration: Option<LogId>) -> Option<ChangeReplicasRequest> {
        match self {
            Self::Request(step) => Some(step.to_request(placement::PartitionId::META, configuration)),
            _ => None,
        }
    }
}

/// The number of voters for a number of serving nodes.
pub(crate) fn desired_voters(serving: usize) -> usize {
    match serving {
        0..3 => 1,
        3..9 => 3,
        _ => 5,
    }
}

/// The next change; none: the membership is as desired, or no change is possible now.
pub fn next_change(state: &MetaState, observed: &MetaObservation<'_>) -> Option<MetaChange> {
    let meta = state.meta();
    let view = GroupView::new(meta, observed.group, observed.alive, observed.max_lag);
    let voters = view.voters();
    let recorded = recorded_voters(state);
    // First record what Raft has committed: all other steps build on it. A replica is recorded
    // before Raft gets it, so all of Raft's voters are in the record.
    if !view.is_joint() && voters != recorded {
        let known = voters.iter().all(|voter| meta.replicas.iter().any(|replica| replica.id == *voter));
        return (known && !voters.is_empty()).then_some(MetaChange::RecordVoters(voters));
    }
    let wanted = desired_nodes(state, observed);
    let on: BTreeMap<NodeId, ReplicaId> =
        meta.replicas.iter().map(|replica| (replica.node, replica.id)).collect();

    // Remove unneeded learners first: a joint change that drops them would also drop needed ones.
    let stray = meta.replicas.iter().find(|replica| {
        replica.role == Role::Learner && !wanted.contains(&replica.node) && !voters.contains(&replica.id)
    });
    if let Some(stray) = stray {
        return Some(if view.learners().contains(&stray.id) {
            MetaChange::Request(LeaderStep::SetVoters(recorded))
        } else {
            MetaChange::RemoveLearner(stray.id)
        });
    }
    if let Some(node) = wanted.iter().find(|node| !on.contains_key(node)) {
        return Some(MetaChange::AddLearner(*node));
    }
    let target: BTreeSet<ReplicaId> = wanted.iter().filter_map(|node| on.get(node).copied()).collect();
    match view.next_change_to(&target) {
        VoterChange::Request(step) => Some(MetaChange::Request(step)),
        VoterChange::Wait(_) => None,
        VoterChange::Done => {
            view.learners().first().map(|_| MetaChange::Request(LeaderStep::SetVoters(target)))
        }
    }
}

fn recorded_voters(state: &MetaState) -> BTreeSet<ReplicaId> {
    state.meta().voters().map(|voter| voter.id).collect()
}

/// The nodes that should have the voters. If there are too few candidates, the current voters stay,
/// even where they should not: the group never shrinks before it has grown.
fn desired_nodes(state: &MetaState, observed: &MetaObservation<'_>) -> BTreeSet<NodeId> {
    let nodes = &state.map().nodes;
    let size = desired_voters(state.serving_nodes().count());
    let voting: BTreeSet<NodeId> = state.meta().voters().map(|voter| voter.node).collect();
    let learning = |node: &NodeId| state.meta().replica_on(*node).is_some();
    let usable = |node: &NodeId| state.is_serving(*node) && !observed.gone.contains(node);
    let leader = ReplicaId(observed.group.replica);
    let leads = |node: &NodeId| state.meta().replica_on(*node).is_some_and(|replica| replica.id == leader);

    // A current replica may be silent for a while. A new one needs a reachable node.
    let candidates: Vec<NodeId> = nodes
        .values()
        .filter(|node| node.state == NodeState::Serving)
        .map(|node| node.id)
        .filter(|node| usable(node) && (learning(node) || observed.alive.contains(node)))
        .collect();
    let mut chosen: BTreeSet<NodeId> = BTreeSet::new();
    let keep: Vec<NodeId> = candidates.iter().copied().filter(|node| voting.contains(node)).collect();
    add_candidates(state, &mut chosen, &keep, size, |node| (!leads(node), false));
    add_candidates(state, &mut chosen, &candidates, size, |node| {
        (!learning(node), !observed.alive.contains(node))
    });
    if chosen.len() < size {
        // Not enough candidates: 2 voters are weaker than 1, and 4 no better than 3, so the voters
        // stay until there are more nodes.
        return voting;
    }
    improve_spread(state, &mut chosen, &candidates, leads, |node| observed.alive.contains(node));
    chosen
}

/// Adds candidates until there are `size`. Each time it prefers one that adds a zone, then one that
/// adds a machine, then the order of `prefer`, then the lowest id.
fn add_candidates(
    state: &MetaState,
    chosen: &mut BTreeSet<NodeId>,
    candidates: &[NodeId],
    size: usize,
    prefer: impl Fn(&NodeId) -> (bool, bool),
) {
    while chosen.len() < size {
        let before = count_failure_domains(state, chosen);
        let rank = |node: &NodeId| {
            let mut with = chosen.clone();
            with.insert(*node);
            let after = count_failure_domains(state, &with);
            let gain = (before.0 >= after.0, before.1 >= after.1);
            let (first, second) = prefer(node);
            (gain, first, second, *node)
        };
        let best = candidates.iter().filter(|node| !chosen.contains(node)).min_by_key(|node| rank(node));
        let Some(best) = best else { break };
        chosen.insert(*best);
    }
}

/// Replaces one chosen node if that spreads the voters over more zones or machines. The leader is
/// replaced only if no other replacement is as good.
fn improve_spread(
    state: &MetaState,
    chosen: &mut BTreeSet<NodeId>,
    candidates: &[NodeId],
    leads: impl Fn(&NodeId) -> bool,
    alive: impl Fn(&NodeId) -> bool,
) {
    let before = count_failure_domains(state, chosen);
    let mut best: Option<((usize, usize), bool, NodeId, NodeId)> = None;
    for out in chosen.iter() {
        for new in candidates.iter().filter(|node| !chosen.contains(node) && alive(node)) {
            let mut with = chosen.clone();
            with.remove(out);
            with.insert(*new);
            let after = count_failure_domains(state, &with);
            let found = (after, !leads(out), *out, *new);
            if after > before && best.as_ref().is_none_or(|best| (found.0, found.1) > (best.0, best.1)) {
                best = Some(found);
            }
        }
    }
    if let Some((_, _, out, new)) = best {
        chosen.remove(&out);
        chosen.insert(new);
    }
}

/// The number of zones and machines of these nodes. Nodes without a zone share one zone; nodes
/// without a machine each have their own.
fn count_failure_domains(state: &MetaState, chosen: &BTreeSet<NodeId>) -> (usize, usize) {
    let known = || chosen.iter().filter_map(|node| state.map().nodes.get(node));
    let zones: BTreeSet<&str> = known().map(|node| node.zone.as_str()).collect();
    let hosts: BTreeSet<(&str, Option<NodeId>)> =
        known().map(|node| (node.host.as_str(), node.host.is_empty().then_some(node.id))).collect();
    (zones.len(), hosts.len())
}

#[cfg(test)]
mod tests;
