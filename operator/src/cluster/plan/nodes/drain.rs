//! Moves the replicas off the nodes that leave, and then removes these nodes from the cluster.
//!
//! The replicas of an unreachable node are rebuilt as soon as enough other nodes can hold them. A node that
//! works waits until its replacement is ready and has room, and serves again if the others become too few.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crds::conditions::Reason;
use placement::{NodeId, NodeState};
use units::counted;

use super::Changes;
use super::defect::{is_down, is_expected_back};
use super::roster::{Member, Roster};
use crate::cluster::plan::due::is_due;
use crate::cluster::plan::{DrainReason, Operation, Problem, Step};
use crate::dataplane::{ClusterView, NodeView};

/// Why a replacement that has joined cannot take the place of a node that works.
enum Unfit<'a> {
    /// The pod with this name is expected to become ready.
    Starting(&'a str),
    Failed(Problem),
}

/// Plans the next step of each node that leaves. `is_adding` is whether further nodes are about to join.
pub fn drain_nodes(roster: &Roster<'_>, is_adding: bool, changes: &mut Changes) {
    let view = roster.view;
    let mut serving: Vec<&Member<'_>> = roster.members.iter().filter(|member| member.node.alive).collect();
    // A node that restarts or has just joined will take replicas soon.
    let awaited: Vec<&Member<'_>> = roster.staying().filter(|member| !member.node.alive).collect();
    let unfit = unfit_replacement(roster);
    let mut members: Vec<&Member<'_>> = roster.members.iter().rev().collect();
    members.sort_by_cached_key(|member| drain_order(roster, member));
    for member in members {
        let node = member.node;
        let others = serving.len() - usize::from(node.alive);
        let has_replacement = || {
            // Another pool may lack nodes for as long as its zone is down.
            let wanted = roster.intent.replicas(&member.seat.pool) as usize;
            let in_pool = serving.iter().filter(|other| other.seat.pool == member.seat.pool);
            let has_full_pool =
                wanted > 0 && in_pool.filter(|other| other.node.id != node.id).count() >= wanted;
            others >= roster.intent.nodes() as usize || (member.is_replaced() && has_full_pool)
        };
        let drains = match member.leaves {
            // The cluster drains a failing disk by itself.
            _ if node.is_leaving() && (node.disk_failing || !node.alive) => true,
            None => false,
            Some(DrainReason::IdentityLost) => true,
            Some(_) if node.is_leaving() => others + awaited.len() >= roster.needed_nodes(),
            Some(_) if others < roster.needed_nodes() => false,
            // For the other reasons, the node may only have been evicted. It needs its claim if it returns.
            Some(DrainReason::Unreachable | DrainReason::DiskFailing | DrainReason::Surplus)
                if !node.alive =>
            {
                true
            }
            Some(_) if is_adding || !awaited.is_empty() => false,
            Some(DrainReason::DiskFailing | DrainReason::NotReady | DrainReason::ClaimDeleted) => true,
            Some(_) => unfit.is_none() && has_replacement(),
        };
        if !drains || node.state != NodeState::Drained {
            changes.steps.extend(unmark_drained(roster, member));
        }
        if drains {
            serving.retain(|other| other.node.id != node.id);
        } else if node.is_leaving() {
            changes.act(Operation::Rebalance, [Step::Undrain { node: node.id, name: node.name.clone() }]);
        }
        let Some(why) = member.leaves else { continue };
        let new = awaited.iter().find(|member| !is_down(member.node));
        let waits = match (new, &unfit) {
            (Some(new), _) => Some(format!("{} has not reported yet", new.node.name)),
            (None, Some(Unfit::Starting(name))) => Some(format!("{name} is not ready yet")),
            (None, _) => None,
        };
        let advances = if drains { drain(roster, node, why, changes) } else { is_adding || waits.is_some() };
        if let Some(waits) = waits.filter(|_| !drains) {
            changes.wait(operation(why), waits);
        }
        let is_cordoned = roster.observed.is_bound_to_cordoned_machine(&member.seat);
        changes.empties_machine |= is_cordoned && node.alive && advances;
    }
    // A node without a seat has given its name to a new node.
    let former = view.nodes.values().filter(|node| node.is_leaving() && !node.alive);
    for node in former.filter(|node| roster.intent.seat_of(&node.name).is_none()) {
        drain(roster, node, DrainReason::IdentityLost, changes);
    }
    changes.problems.extend(too_few_declared(roster));
    if let Some(Unfit::Failed(problem)) = unfit {
        changes.problems.push(problem);
    }
}

/// Names the nodes without which partitions have no majority. No replacement helps them.
pub fn lost_majority(roster: &Roster<'_>) -> Option<Problem> {
    let Roster { intent, observed, view, .. } = *roster;
    let is_restarting = |node: &NodeView| {
        let seat = intent.seat_of(&node.name).filter(|seat| observed.sets.contains_key(seat));
        seat.is_some_and(|seat| is_expected_back(intent, observed, &seat, node))
    };
    let voters = view.voter_sets.iter().filter(|voters| !has_majority(view, voters)).flatten();
    let down = voters.filter_map(|voter| view.nodes.get(voter)).filter(|node| is_down(node));
    let problem = Problem::lost_majority(
        observed,
        down.filter(|node| !is_restarting(node)).map(|node| node.name.as_str()),
    )?;
    Some(Problem::failing_member(roster.observed).unwrap_or(problem))
}

fn unfit_replacement<'a>(roster: &Roster<'a>) -> Option<Unfit<'a>> {
    let Roster { intent, observed, .. } = *roster;
    let is_replacement =
        |member: &&Member<'_>| member.node.alive && observed.placement(&member.seat).is_some();
    roster.staying().filter(is_replacement).find_map(|Member { seat, node, .. }| {
        if node.disk_room == Some(0) && node.replicas == 0 {
            let message =
                format!("{} gets no replicas, because its volume has no room: raise storage.size", node.name);
            return Some(Unfit::Failed(Problem::blocked(message)));
        }
        let pod = observed.pod(seat).filter(|pod| !pod.ready)?;
        Some(if !pod.problem.is_empty() && is_due(intent, observed, pod) {
            // The update must go on, because the spec may have been corrected.
            Unfit::Failed(Problem { reason: Reason::NodesNotReady, ..Problem::failing(pod) })
        } else if pod.is_overdue(observed.now, intent.update.timeout) {
            Unfit::Failed(Problem::failing(pod))
        } else {
            Unfit::Starting(&pod.name)
        })
    })
}

/// The sort key of the nodes. If replacements arrive one by one, the node in the place of the new one leaves first.
/// That makes room for the next replacement, and keeps the spread.
fn drain_order(roster: &Roster<'_>, member: &Member<'_>) -> impl Ord + use<> {
    let Member { node, seat, leaves, .. } = member;
    let is_urgent =
        matches!(leaves, Some(DrainReason::Cordoned | DrainReason::ClaimDeleted | DrainReason::NotReady));
    let in_pool = roster.members.iter().filter(|other| other.seat.pool == seat.pool).count();
    let has_surplus = in_pool > roster.intent.replicas(&seat.pool) as usize;
    let priority = Reverse((is_urgent, has_surplus, roster.colocation(member)));
    (!node.alive, !node.is_leaving(), !node.disk_failing, priority)
}

/// Returns false if the drain cannot go on.
fn drain(roster: &Roster<'_>, node: &NodeView, why: DrainReason, changes: &mut Changes) -> bool {
    let view = roster.view;
    let name = node.name.clone();
    match node.state {
        NodeState::Serving => changes.act(operation(why), [Step::Drain { node: node.id, name, why }]),
        NodeState::Drained => {
            changes.steps.extend(mark_drained(roster, node, why));
            changes.act(operation(why), [Step::Remove { node: node.id, name }]);
        }
        NodeState::Removed => {}
        NodeState::Draining => {
            let held = || view.voter_sets.iter().filter(|voters| voters.contains(&node.id));
            // In these cases, another problem names the cause.
            let lacks_nodes = view.serving_alive().count() < roster.needed_nodes();
            if lacks_nodes || held().any(|voters| !has_majority(view, voters)) {
                return false;
            }
            // A balanced cluster has no move left to make.
            if held().next().is_some() && view.balanced {
                changes.problems.push(Problem::blocked(format!(
                    "the other nodes have no room for the replicas of {name}: raise storage.size, their memory, \
                     or the replicas of a pool"
                )));
                return false;
            }
            // A leader sends the new replicas their data. One on a broken machine may not reach them, or DNS.
            if why == DrainReason::NotReady && (node.leaders > 0 || view.meta_leader == Some(node.id)) {
                changes.steps.push(Step::TransferLeaders { node: node.id, name: name.clone() });
            }
            let replicas = counted(node.replicas, "replica");
            changes.wait(operation(why), format!("{replicas} on {name} must be moved"));
        }
    }
    true
}

/// Records that the claim of a node has no data any more. The node may have failed before its claim got the label.
fn mark_drained(roster: &Roster<'_>, node: &NodeView, why: DrainReason) -> Vec<Step> {
    let seat = roster.intent.seat_of(&node.name).filter(|_| why != DrainReason::IdentityLost);
    let Some(claim) = seat.and_then(|seat| roster.observed.claim(&seat)) else { return Vec::new() };
    let label =
        (claim.node != Some(node.id)).then(|| Step::LabelClaim { claim: claim.name.clone(), node: node.id });
    label.into_iter().chain([Step::MarkDrained { claim: claim.name.clone(), node: node.id }]).collect()
}

/// With this mark, a later recovery would let the operator delete what may be the last copy of writes.
fn unmark_drained(roster: &Roster<'_>, member: &Member<'_>) -> Option<Step> {
    let node = member.node.id;
    let claim = roster.observed.claim(&member.seat).filter(|claim| claim.drained_node == Some(node))?;
    Some(Step::UnmarkDrained { claim: claim.name.clone(), node })
}

fn operation(why: DrainReason) -> Operation {
    if why == DrainReason::Surplus { Operation::ScaleDown } else { Operation::Repair }
}

fn has_majority(view: &ClusterView, voters: &BTreeSet<NodeId>) -> bool {
    view.has_majority(voters, |node| node.alive)
}

fn too_few_declared(roster: &Roster<'_>) -> Option<Problem> {
    let declared = roster.intent.nodes();
    let table = roster.view.tables.iter().max_by_key(|table| table.replicas)?;
    (roster.is_declared_too_small() && roster.members.len() > declared as usize).then(|| {
        Problem::blocked(format!(
            "the cluster does not shrink: {} would remain, but a table has {} replicas (table {}); reduce the \
             table's replicas first, or keep more nodes",
            counted(declared, "node"),
            table.replicas,
            table.name
        ))
    })
}
