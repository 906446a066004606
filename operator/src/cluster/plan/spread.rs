//! Spreads the pods over machines and zones again, after they had to share one.
//!
//! The scheduler spreads pods when it starts them, but never moves a running one. So two pods share
//! a machine even if another one is free by now. Then one of them is restarted, and the scheduler
//! chooses again. It may know a reason against the free machines, such as too little memory.
//! Therefore they are recorded, and not tried a second time.

use std::collections::{BTreeMap, BTreeSet};

use crds::cluster::RebalanceMode;

use crate::cluster::intent::Intent;
use crate::cluster::observed::{Claim, Identity, Machine, Observed, Pod};
use crate::dataplane::ClusterView;

use super::{Decision, Gate, Step, roll};

/// The number of free machines that are recorded when a pod is moved.
const MAX_MACHINES_PER_TRY: usize = 10;
/// After this many machines, no others are tried.
const MAX_TRIED_MACHINES: usize = 50;

/// A pod that shares its machine or zone with another one, although there is a better place.
struct SharedPod<'a> {
    pod: &'a Pod,
    /// The shared machine or zone, for messages.
    place: String,
    /// The free machines that would be better.
    better: Vec<&'a String>,
}

/// Describes the nodes that share a machine or a zone although a better one is free, and what
/// happens next. None: they are spread as well as possible.
pub fn shared_machine(intent: &Intent, observed: &Observed) -> Option<String> {
    let view = observed.data.known()?;
    let shared = untried(observed, shared_pods(intent, observed));
    let first = shared.first()?;
    let next = match next_to_move(intent, observed, view, &shared) {
        Ok(next) => format!("{} is restarted as soon as this is safe", next.pod.name),
        Err(why) => why,
    };
    let better = first.better.first()?;
    Some(format!("{} shares {} with another node, but {better} is free: {next}", first.pod.name, first.place))
}

/// Restarts a pod that shares its machine or zone, so that it can start in a better place.
pub(super) fn move_pod(intent: &Intent, observed: &Observed, view: &ClusterView) -> Option<Vec<Step>> {
    if !observed.pods.iter().all(|pod| pod.ready) || view.not_fault_tolerant > 0 {
        return None;
    }
    let shared = untried(observed, shared_pods(intent, observed));
    let SharedPod { pod, better, .. } = next_to_move(intent, observed, view, &shared).ok()?;
    let restart = Step::MovePod {
        pod: pod.name.clone(),
        uid: pod.uid.clone(),
        gate: roll::restart_gate(intent, observed, view, pod)?,
        pool: pod.seat.pool.clone(),
        tried: with_tried(observed, &pod.seat.pool, better),
    };
    Some(roll::transfer_leaders(view, pod).into_iter().chain([restart]).collect())
}

/// Spreads the pods of a cluster that does not exist yet. The scheduler may have placed one while another was
/// being replaced. Its volume would keep it there for good, but is still empty.
pub(super) fn move_unused_pod(intent: &Intent, observed: &Observed) -> Option<Decision> {
    let shared = untried(observed, shared_pods(intent, observed));
    let moved = shared.iter().filter(|shared| shared.pod.problem.is_empty()).find_map(|shared| {
        let is_empty = |claim: &&Claim| !claim.first && claim.cluster == Some(intent.uid);
        let claim = observed.claim(&shared.pod.seat).filter(is_empty)?;
        claim.machines.is_some().then_some((shared, claim))
    });
    let Some((SharedPod { pod, better, .. }, claim)) = moved else {
        let deleted = observed
            .claims
            .iter()
            .find(|claim| claim.deleting && observed.pod(&claim.seat).is_some_and(|pod| pod.deleting))?;
        return Some(Decision::Wait(format!("claim {} is being deleted", deleted.name)));
    };
    if pod.identity != Identity::NoCluster {
        return Some(Decision::Wait(format!("{} does not respond yet", pod.name)));
    }
    Some(Decision::Act(vec![
        Step::DeleteClaim { claim: claim.name.clone(), uid: claim.uid.clone(), node: None, unchecked: false },
        Step::MovePod {
            pod: pod.name.clone(),
            uid: pod.uid.clone(),
            gate: Gate::NotInCluster,
            pool: pod.seat.pool.clone(),
            tried: with_tried(observed, &pod.seat.pool, better),
        },
    ]))
}

/// Clears the record of tried machines once a pod runs on one of them, or all pods are spread.
pub(super) fn clear_tried_machines(intent: &Intent, observed: &Observed) -> Vec<Step> {
    let occupied = occupied(observed);
    let is_spread = || observed.pods.iter().all(|pod| pod.ready) && shared_pods(intent, observed).is_empty();
    let obsolete = observed.sets.iter().filter(|(pool, set)| {
        let tried = &set.tried_machines;
        intent.pool(pool).is_some()
            && !tried.is_empty()
            && (tried.iter().any(|machine| occupied.contains(machine)) || is_spread())
    });
    obsolete.map(|(pool, _)| Step::ClearTriedMachines { pool: pool.clone() }).collect()
}

/// The machines without a pod of the cluster that could run one of this pool, and that the
/// scheduler has not passed over yet.
pub(super) fn untried_machines<'a>(observed: &'a Observed, pool: &str) -> Vec<&'a String> {
    let free = free_machines(observed, pool).into_iter().map(|(name, _)| name);
    free.filter(|name| is_untried(observed, pool, name)).collect()
}

/// The record of tried machines after a pod could choose from these ones.
pub(super) fn with_tried(observed: &Observed, pool: &str, free: &[&String]) -> BTreeSet<String> {
    let before = observed.sets.get(pool).into_iter().flat_map(|set| &set.tried_machines);
    let known = before.filter(|name| observed.machines.contains_key(*name));
    known.chain(free.iter().copied().take(MAX_MACHINES_PER_TRY)).cloned().collect()
}

/// The pods that have a better place. While a pod is not scheduled, there are none, because it may
/// take that place.
fn shared_pods<'a>(intent: &Intent, observed: &'a Observed) -> Vec<SharedPod<'a>> {
    let expected: u32 = observed.sets.values().map(|set| set.replicas).sum();
    let scheduled = observed.pods.iter().filter(|pod| pod.machine.is_some() && !pod.deleting);
    if scheduled.count() < expected as usize {
        return Vec::new();
    }
    let (mut pods_on, mut pods_in) = (BTreeMap::new(), BTreeMap::new());
    for pod in &observed.pods {
        *pods_on.entry(&pod.machine).or_insert(0) += 1;
        *pods_in.entry(observed.zone(pod)).or_insert(0) += 1;
    }
    let is_spread = |pod: &&Pod| {
        intent.wants(&pod.seat) && intent.pool(&pod.seat.pool).is_some_and(|pool| pool.is_spread)
    };
    let shared = observed.pods.iter().filter(is_spread).filter_map(|pod| {
        let (machine, zone) = (pod.machine.as_ref()?, observed.zone(pod));
        let free = || free_machines(observed, &pod.seat.pool).into_iter();
        let (place, better): (String, Vec<&String>) = if pods_on.get(&pod.machine) > Some(&1) {
            (format!("machine {machine}"), free().map(|(name, _)| name).collect())
        } else if !zone.is_empty() && pods_in.get(zone) > Some(&1) {
            let is_empty = |zone: &str| !zone.is_empty() && !pods_in.contains_key(zone);
            let elsewhere = free().filter(|(_, machine)| is_empty(&machine.zone));
            (format!("zone {zone}"), elsewhere.map(|(name, _)| name).collect())
        } else {
            return None;
        };
        (!better.is_empty()).then_some(SharedPod { pod, place, better })
    });
    shared.collect()
}

/// Leaves out the machines that the scheduler has passed over.
fn untried<'a>(observed: &Observed, mut shared: Vec<SharedPod<'a>>) -> Vec<SharedPod<'a>> {
    for SharedPod { pod, better, .. } in &mut shared {
        better.retain(|name| is_untried(observed, &pod.seat.pool, name));
    }
    shared.retain(|shared| !shared.better.is_empty());
    shared
}

/// The pod to move. Otherwise, what a person can do.
fn next_to_move<'a, 'b>(
    intent: &Intent,
    observed: &Observed,
    view: &ClusterView,
    shared: &'b [SharedPod<'a>],
) -> Result<&'b SharedPod<'a>, String> {
    let can_follow = |shared: &&SharedPod<'_>| {
        let machines = observed.claim(&shared.pod.seat).and_then(|claim| claim.machines.as_ref());
        machines.is_none_or(|machines| shared.better.iter().any(|name| machines.contains(*name)))
    };
    let movable = shared.iter().filter(can_follow).min_by_key(|shared| {
        let node = view.node_named(&shared.pod.name);
        let leads_meta = node.is_some_and(|node| view.meta_leader == Some(node.id));
        (leads_meta, node.map_or(0, |node| node.leaders), shared.pod.seat.clone())
    });
    let Some(movable) = movable else {
        return Err("the volume cannot be used there, so replace it".to_owned());
    };
    if intent.rebalance.mode != RebalanceMode::Auto {
        return Err("delete its pod, or set rebalance.mode to Auto".to_owned());
    }
    if intent.update.paused {
        return Err("updates.rollout is Paused, so no node is restarted".to_owned());
    }
    if let Some(next) = intent.update.windows.next_opening(observed.now) {
        return Err(format!(
            "{} is restarted in the next maintenance window, from {next} on",
            movable.pod.name
        ));
    }
    if !intent.update.allow_single_replica && view.tables.iter().any(|table| table.replicas == 1) {
        return Err("a table has one replica, so set updates.allowUnavailable to SingleReplica".to_owned());
    }
    let seat = &movable.pod.seat;
    match observed.sets.get(&seat.pool).and_then(|set| observed.rejection(seat, &set.inputs)) {
        Some(why) => Err(format!("its replacement would be rejected: {why}")),
        None => Ok(movable),
    }
}

/// The ready machines without a pod of the cluster that could run one of this pool.
fn free_machines<'a>(observed: &'a Observed, pool: &str) -> Vec<(&'a String, &'a Machine)> {
    let occupied = occupied(observed);
    let machines = observed.machines.iter();
    machines
        .filter(|(name, machine)| machine.ready && machine.suits.contains(pool) && !occupied.contains(*name))
        .collect()
}

fn is_untried(observed: &Observed, pool: &str, machine: &str) -> bool {
    observed.sets.get(pool).is_none_or(|set| {
        set.tried_machines.len() < MAX_TRIED_MACHINES && !set.tried_machines.contains(machine)
    })
}

fn occupied(observed: &Observed) -> BTreeSet<&String> {
    observed.pods.iter().filter_map(|pod| pod.machine.as_ref()).collect()
}
