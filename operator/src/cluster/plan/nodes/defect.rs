//! Decides whether a node has to be replaced.
//!
//! Any number of nodes can be replaced at once. Raft moves a replica only with a majority of its partition,
//! and a node keeps its data until all its replicas have moved. So a wrong decision only costs a copy.

use crds::conditions::Reason;

use super::roster::Roster;
use crate::cluster::intent::Intent;
use crate::cluster::observed::{Identity, ObservedCluster, Seat};
use crate::cluster::plan::{DrainReason, Problem};
use crate::dataplane::NodeView;

/// A node must be unreachable for this many seconds to count as down. It may have just joined or
/// be overloaded for a moment.
const MIN_UNREACHABLE_SECONDS: u64 = 5;

/// Why a node is replaced. None: it is not.
pub fn defect(
    intent: &Intent,
    observed: &ObservedCluster,
    seat: &Seat,
    node: &NodeView,
) -> Option<DrainReason> {
    let has_other_identity = observed.pod(seat).is_some_and(|pod| match pod.identity {
        Identity::NoCluster => true,
        Identity::Node(other) => other != node.id,
        Identity::Unknown | Identity::OtherCluster(_) => false,
    });
    let has_same_volume = observed.claim(seat).is_some_and(|claim| claim.node == Some(node.id));
    if intent.repair.enabled && node.disk_failing && has_same_volume {
        Some(DrainReason::DiskFailing)
    } else if intent.repair.enabled && observed.is_bound_to_cordoned_machine(seat) {
        Some(DrainReason::Cordoned)
    } else if node.alive {
        None
    } else if has_other_identity {
        Some(DrainReason::IdentityLost)
    } else {
        let is_lost = intent.repair.enabled && is_lost(intent, observed, seat, node);
        (is_lost || node.is_leaving()).then_some(DrainReason::Unreachable)
    }
}

pub fn is_down(node: &NodeView) -> bool {
    !node.alive && node.unreachable_seconds >= MIN_UNREACHABLE_SECONDS
}

/// Explains why a node that has failed is not being replaced.
pub fn unrepaired(roster: &Roster<'_>) -> Option<Problem> {
    let Roster { intent, observed, .. } = *roster;
    roster.members.iter().filter(|member| member.leaves.is_none()).find_map(|member| {
        let name = &member.node.name;
        let failure =
            if is_down(member.node) && !is_expected_back(intent, observed, &member.seat, member.node) {
                format!("{name} is unreachable")
            } else if member.node.disk_failing && !intent.repair.enabled {
                format!("the disk of {name} is failing")
            } else {
                return None;
            };
        Some(match intent.repair.enabled {
            true => Problem {
                reason: Reason::NodesNotReady,
                message: format!("{failure}; it is replaced after repair.delay"),
            },
            false => {
                Problem::blocked(format!("{failure}, but it is not replaced: set repair.mode to Enabled"))
            }
        })
    })
}

fn is_lost(intent: &Intent, observed: &ObservedCluster, seat: &Seat, node: &NodeView) -> bool {
    // A new metadata leader counts the seconds from the beginning.
    let mut placements = observed.sets.values().filter_map(|set| set.placement.as_ref());
    let has_replacement = placements.any(|placement| placement.replaces.contains(&node.name));
    let is_overdue = is_down(node) && node.unreachable_seconds >= intent.repair.delay;
    has_replacement || (is_overdue && !is_expected_back(intent, observed, seat, node))
}

/// Whether an unreachable node is only restarting. Each reason ends after a timeout.
pub fn is_expected_back(intent: &Intent, observed: &ObservedCluster, seat: &Seat, node: &NodeView) -> bool {
    let Some(pod) = observed.pod(seat) else { return observed.overdue_pod(&seat.pool).is_none() };
    if observed.is_on_lost_machine(pod) || observed.is_stranded(pod) {
        return false;
    }
    let timeout = intent.update.timeout;
    let good = observed.good_inputs(&seat.pool);
    // A change is rolled back after the timeout, and then the pod restarts.
    let is_changed = good.is_some_and(|good| *good != pod.inputs);
    let is_young = observed.now - pod.created < if is_changed { timeout.saturating_mul(2) } else { timeout };
    if pod.deleting {
        return pod.fenced || is_young || (node.unreachable_seconds as i64) < timeout;
    }
    // After a crash, a node may open its data for hours. Its startup probe limits that.
    pod.is_starting() || (is_young && !pod.has_lost_readiness() && (!pod.ready || pod.responds()))
}
