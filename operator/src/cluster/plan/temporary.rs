//! A temporary node takes the place of a lost one, if the other nodes are too few for its replicas.
//!
//! ```text
//!   a node is lost for repair.delay ──▶ heal adds one more pod, on a free machine
//!   its node has joined ──────────────▶ heal rebuilds the replicas there, and removes the lost node
//!   all declared nodes were ready ────▶ the node is no longer wanted, and scale removes it
//!   for repair.delay
//! ```
//!
//! There is at most one. It is the next pod of a pool, and its claim is marked, so that it can be
//! told from a node that is being removed.

use crds::conditions::Reason;
use placement::NodeState;
use units::counted;

use crate::cluster::intent::Intent;
use crate::cluster::observed::{Observed, Seat};
use crate::dataplane::{ClusterView, NodeView};

use super::create::missing_claims;
use super::spread::{untried_machines, with_tried};
use super::{Decision, Problem, Step};

/// The desired state, including the temporary node as long as it is needed.
pub(super) fn with_temporary_node(declared: &Intent, observed: &Observed) -> Intent {
    let mut intent = declared.clone();
    for pool in &mut intent.pools {
        let seat = Seat { pool: pool.name.clone(), ordinal: pool.replicas };
        pool.replicas += u32::from(is_needed(declared, observed, &seat));
    }
    intent
}

/// Marks claims of temporary nodes that are declared by now.
pub(super) fn mark_declared(declared: &Intent, observed: &Observed) -> Vec<Step> {
    let claims = observed.claims.iter().filter(|claim| claim.temporary && declared.wants(&claim.seat));
    claims.map(|claim| Step::MarkTemporary { claim: claim.name.clone(), temporary: false }).collect()
}

/// The seconds until the temporary node is no longer needed, if all declared nodes stay ready.
pub(super) fn removal_in(declared: &Intent, observed: &Observed) -> Option<u64> {
    let is_extra = |seat: &Seat| !declared.wants(seat) && observed.replicas(&seat.pool) > seat.ordinal;
    observed.claims.iter().find(|claim| claim.temporary && is_extra(&claim.seat))?;
    let ready = ready_seconds(declared, observed)?;
    declared.repair.delay.checked_sub(ready).filter(|left| *left > 0)
}

/// Adds a temporary node for a lost one, or waits for it.
pub(super) fn replace(intent: &Intent, observed: &Observed, view: &ClusterView, lost: &NodeView) -> Decision {
    let present = observed.claims.iter().find(|claim| claim.temporary && intent.wants(&claim.seat));
    let present = present.map(|claim| intent.pod_name(&claim.seat));
    if let Some(name) = present.as_ref().filter(|name| view.node_named(name).is_none()) {
        return Decision::Wait(format!("{name} has not joined yet; it takes the place of {}", lost.name));
    }
    // A node that has just joined counts as unreachable until its first report.
    let joined = present.as_ref().and_then(|name| view.node_named(name));
    if let Some(new) = joined.filter(|node| node.id != lost.id && !node.alive && node.replicas == 0) {
        return Decision::Wait(format!(
            "{} has not reported yet; it takes the place of {}",
            new.name, lost.name
        ));
    }
    let own = super::drain::seat_of(intent, observed, &lost.name).map(|seat| seat.pool);
    let others = intent.pools.iter().map(|pool| pool.name.clone()).filter(|pool| Some(pool) != own.as_ref());
    let mut pools = own.iter().cloned().chain(others);
    let added =
        if present.is_some() { None } else { pools.find_map(|pool| add(intent, observed, view, pool)) };
    added.map_or_else(|| Decision::CannotAct(cannot_rebuild(view, lost, present.is_none())), Decision::Act)
}

/// The steps to add the next pod of a pool. None if there is no place for it.
fn add(intent: &Intent, observed: &Observed, view: &ClusterView, pool: String) -> Option<Vec<Step>> {
    let seat = Seat { ordinal: intent.replicas(&pool), pool };
    let replicas = observed.replicas(&seat.pool);
    let claim = observed.claim(&seat);
    let is_marked = claim.is_some_and(|claim| claim.temporary);
    let mark = Step::MarkTemporary { claim: intent.claim_name(&seat), temporary: true };
    let mut steps = missing_claims(intent, observed, std::iter::once(seat.clone()), None);
    steps.extend((!is_marked).then_some(mark));
    // The pod exists, but its claim is not marked yet, at least not in the cache.
    if replicas == seat.ordinal + 1 && !is_marked && view.node_named(&intent.pod_name(&seat)).is_none() {
        return Some(steps);
    }
    // A claim may be left from a node that was removed. It must be usable on a free machine.
    let reachable = claim.and_then(|claim| claim.machines.as_ref());
    let mut free = untried_machines(observed, &seat.pool);
    free.retain(|name| reachable.is_none_or(|machines| machines.contains(*name)));
    if replicas != seat.ordinal || free.is_empty() || claim.is_some_and(|claim| claim.deleting) {
        return None;
    }
    let tried = with_tried(observed, &seat.pool, &free);
    steps.push(Step::AddTemporaryPod { pool: seat.pool, to: replicas + 1, tried });
    Some(steps)
}

/// The problem of a lost node, or one with a failing disk, whose replicas have no other place.
/// `needs_machine`: a temporary node would be added if a machine was free.
pub(super) fn cannot_rebuild(view: &ClusterView, node: &NodeView, needs_machine: bool) -> Problem {
    let (name, replicas) = (&node.name, view.max_replicas());
    let others = view.serving_alive().filter(|other| other.id != node.id).count();
    let failure = match node.alive {
        true => format!("the disk of {name} is failing and its replicas cannot be moved"),
        false => format!("{name} is lost and its replicas cannot be rebuilt"),
    };
    let (obstacle, addition) = match needs_machine {
        true => (", and no other machine is free", "add a machine"),
        false => ("", "raise the replicas of a pool"),
    };
    let message = if others >= replicas as usize {
        format!(
            "{failure}: the other disks have no room for them{obstacle}; raise storage.size, or {addition}"
        )
    } else {
        let recovery = if node.alive { "" } else { ", or recover the lost one" };
        let (needed, others) = (counted(replicas, "replica"), counted(others, "other node"));
        format!(
            "{failure}: a table has {needed}, but only {others} can hold them{obstacle}; {addition}{recovery}"
        )
    };
    Problem { reason: Reason::Blocked, message }
}

/// Whether there is a temporary node at this seat that must stay.
fn is_needed(declared: &Intent, observed: &Observed, seat: &Seat) -> bool {
    declared.repair.enabled
        && observed.replicas(&seat.pool) > seat.ordinal
        && observed.claim(seat).is_some_and(|claim| claim.temporary && !claim.deleting)
        && has_place(declared, observed, seat)
        && ready_seconds(declared, observed).is_none_or(|ready| ready < declared.repair.delay)
}

/// Whether a temporary node has joined, or can still do so on a machine of its own.
fn has_place(declared: &Intent, observed: &Observed, seat: &Seat) -> bool {
    let has_joined =
        observed.data.known().is_none_or(|view| view.node_named(&declared.pod_name(seat)).is_some());
    has_joined
        || observed.pod(seat).is_none_or(|pod| {
            let mut others = observed.pods.iter().filter(|other| other.seat != *seat);
            let is_alone = pod.machine.is_none() || others.all(|other| other.machine != pod.machine);
            // A pod that fails on its machine stays and shows the cause. The next one would fail too.
            let has_machine = pod.machine.is_some() && !observed.is_on_lost_machine(pod);
            is_alone && (has_machine || !pod.is_overdue(observed.now, declared.update.timeout))
        })
}

/// For how long all declared nodes have been ready, in seconds. None if one of them is not.
fn ready_seconds(declared: &Intent, observed: &Observed) -> Option<u64> {
    let view = observed.data.known()?;
    let ready_since = |seat: Seat| {
        let node = view.node_named(&declared.pod_name(&seat))?;
        let pod = observed.pod(&seat).filter(|pod| pod.ready && !pod.deleting)?;
        (node.alive && !node.disk_failing && node.state == NodeState::Serving).then_some(pod.ready_since)
    };
    let since = declared.seats().map(ready_since).collect::<Option<Vec<i64>>>()?.into_iter().max()?;
    u64::try_from(observed.now - since).ok()
}
