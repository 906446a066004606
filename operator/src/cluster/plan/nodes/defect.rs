//! Decides whether a node has to be replaced: it has not served for `repair.delay`, whatever the cause, or it
//! cannot stay where it is.
//!
//! Any number of nodes can be replaced at once. Raft moves a replica only with a majority of its partition,
//! and a node keeps its data until all its replicas have moved. So a wrong decision only costs a copy.

use crds::conditions::Reason;

use super::roster::{Member, Roster};
use crate::cluster::intent::Intent;
use crate::cluster::observed::{Identity, ObservedCluster, Pod, Seat};
use crate::cluster::plan::displaced::is_displaced;
use crate::cluster::plan::failed_change::was_rolled_back;
use crate::cluster::plan::timers::{machine_closed_for, out_of_service_for, seen_out_of_service_for};
use crate::cluster::plan::{DrainReason, Problem, claims};
use crate::dataplane::NodeView;

/// A node must be unreachable for this many seconds to count as down. It may have just joined or
/// be overloaded for a moment.
const MIN_UNREACHABLE_SECONDS: u64 = 5;
/// If this many replacements in a row have failed like the node before them, the cause is not in the nodes.
const MAX_FAILED_PREDECESSORS: u32 = 2;
/// A replacement has helped once it is this many seconds old.
const PROBATION_SECONDS: i64 = 86_400;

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
    let moves = reason_to_move(intent, observed, seat, node)
        .filter(|why| intent.repair.enabled && !is_paused(intent, *why));
    if has_other_identity && !node.alive {
        // An empty volume that cannot stay gets no new node.
        return Some(if moves.is_some() { DrainReason::Unreachable } else { DrainReason::IdentityLost });
    }
    let is_given_up = intent.repair.enabled
        && has_failed(intent, observed, seat, node)
        && !is_replacement_futile(observed, seat);
    match moves {
        Some(DrainReason::DiskFailing) => moves,
        _ if !node.alive && (is_given_up || node.is_leaving()) => Some(DrainReason::Unreachable),
        _ if is_given_up => Some(DrainReason::NotReady),
        _ => moves,
    }
}

pub fn is_down(node: &NodeView) -> bool {
    !node.alive && node.unreachable_seconds >= MIN_UNREACHABLE_SECONDS
}

/// The number of failed predecessors of a node that takes the place of this member.
pub fn failures_in_a_row(observed: &ObservedCluster, member: &Member<'_>) -> u32 {
    let has_failed = matches!(member.leaves, Some(DrainReason::Unreachable | DrainReason::NotReady));
    match has_failed && is_unexplained(observed, &member.seat) {
        true => failed_predecessors(observed, &member.seat) + 1,
        false => 0,
    }
}

/// Explains why a node that has failed or cannot stay is not being replaced.
pub fn unrepaired(roster: &Roster<'_>) -> Option<Problem> {
    let Roster { intent, observed, .. } = *roster;
    roster.members.iter().filter(|member| member.leaves.is_none()).find_map(|member| {
        let Member { seat, node, .. } = member;
        let name = &node.name;
        let is_failed = has_failed(intent, observed, seat, node);
        let failure = if is_down(node) && !is_expected_back(intent, observed, seat, node) {
            format!("{name} is unreachable")
        } else if is_failed {
            format!("{name} is not ready")
        } else {
            // Without repairs, a cordon is left to the drain.
            let why = reason_to_move(intent, observed, seat, node).filter(|why| *why != DrainReason::Cordoned)?;
            if is_paused(intent, why) {
                let message = format!("{name} is not replaced, because updates.rollout is Paused");
                return Some(Problem { reason: Reason::Paused, message });
            }
            format!("{name} cannot stay, because {why}")
        };
        Some(if !intent.repair.enabled {
            Problem::blocked(format!("{failure}, but it is not replaced: set repair.mode to Enabled"))
        } else if is_failed {
            Problem::blocked(format!(
                "{failure}, like the {MAX_FAILED_PREDECESSORS} nodes before it, so it is not replaced: {}; its \
                 logs show whether it reaches DNS and the other nodes; to replace it anyway, delete claim {}",
                observed.pod(seat).map_or_default(Pod::failure),
                intent.claim_name(seat)
            ))
        } else {
            Problem { reason: Reason::NodesNotReady, message: format!("{failure}; it is replaced after repair.delay") }
        })
    })
}

/// Whether a node that does not serve is only restarting. Each reason ends after a timeout.
pub fn is_expected_back(intent: &Intent, observed: &ObservedCluster, seat: &Seat, node: &NodeView) -> bool {
    let Some(pod) = observed.pod(seat) else { return observed.overdue_pod(&seat.pool).is_none() };
    if observed.is_on_lost_machine(pod) || observed.is_stranded(pod) {
        return false;
    }
    let timeout = intent.update.timeout;
    let absence = i64::try_from(out_of_service_for(observed, seat, node).unwrap_or(0)).unwrap_or(i64::MAX);
    let good = observed.good_inputs(&seat.pool);
    // A change is rolled back after the timeout, and then the pod restarts.
    let is_changed = good.is_some_and(|good| *good != pod.inputs);
    let is_young = observed.now - pod.created < if is_changed { timeout.saturating_mul(2) } else { timeout };
    // Something may delete the pod again and again.
    let seen = seen_out_of_service_for(observed, node);
    let is_young = is_young && seen / 4 < timeout.unsigned_abs();
    if pod.deleting {
        return (pod.fenced && seen < timeout.unsigned_abs()) || is_young || absence < timeout;
    }
    // After a crash, a node may open its data for hours. Its startup probe limits that.
    pod.is_starting() || (is_young && !pod.has_lost_readiness() && (!pod.ready || pod.responds()))
}

/// Why a node cannot stay, although it may work.
fn reason_to_move(
    intent: &Intent,
    observed: &ObservedCluster,
    seat: &Seat,
    node: &NodeView,
) -> Option<DrainReason> {
    let claim = observed.claim(seat)?;
    let pool = intent.pool(&seat.pool);
    let is_closed = observed.machine_of_disk(seat).is_some_and(|machine| {
        let has_lasted =
            machine_closed_for(observed, seat).is_some_and(|seconds| seconds >= intent.repair.delay);
        machine.is_leaving || (machine.cordoned && has_lasted)
    });
    if node.disk_failing && claim.node == Some(node.id) {
        Some(DrainReason::DiskFailing)
    } else if observed.must_keep_pod(seat) {
        Some(DrainReason::ClaimDeleted)
    } else if is_closed {
        Some(DrainReason::Cordoned)
    } else if is_displaced(intent, observed, seat) && !was_rolled_back(intent, observed, &seat.pool) {
        Some(DrainReason::Displaced)
    } else if pool.is_some_and(|pool| claims::is_outdated(pool, observed, claim)) {
        Some(DrainReason::VolumeChanged)
    } else {
        None
    }
}

/// A replacement for a change of the spec is part of an update.
fn is_paused(intent: &Intent, why: DrainReason) -> bool {
    intent.update.paused && matches!(why, DrainReason::Displaced | DrainReason::VolumeChanged)
}

fn has_failed(intent: &Intent, observed: &ObservedCluster, seat: &Seat, node: &NodeView) -> bool {
    let delay = intent.repair.delay.max(MIN_UNREACHABLE_SECONDS);
    out_of_service_for(observed, seat, node).is_some_and(|seconds| seconds >= delay)
        && !is_expected_back(intent, observed, seat, node)
}

fn is_replacement_futile(observed: &ObservedCluster, seat: &Seat) -> bool {
    is_unexplained(observed, seat) && failed_predecessors(observed, seat) >= MAX_FAILED_PREDECESSORS
}

/// Whether the pod of a failed node is on a machine that Kubernetes considers ready, and may stay there.
fn is_unexplained(observed: &ObservedCluster, seat: &Seat) -> bool {
    observed.pod(seat).is_some_and(|pod| pod.machine.is_some() && !observed.is_on_lost_machine(pod))
        && !observed.must_keep_pod(seat)
}

fn failed_predecessors(observed: &ObservedCluster, seat: &Seat) -> u32 {
    let on_probation = observed.sets.get(seat).filter(|set| observed.now - set.created < PROBATION_SECONDS);
    on_probation.map_or(0, |set| set.own.failed_predecessors)
}
