//! What a cluster at rest must have reached. This reads the true state of the world, and uses no code of the
//! planner. In particular, room is computed from the machines and quotas, not from the pods that were tried.

use std::collections::BTreeSet;

use crds::cluster::Retention;
use crds::cluster::status::Survives;
use placement::NodeId;

use super::super::world::{DISK_ERROR, NEW_GROUP, UNSCHEDULABLE, Volumes, World, memory};
use crate::cluster::intent::PoolIntent;
use crate::cluster::observed::{Claim, Pod};
use crate::dataplane::NodeView;

/// The replicas of each group.
const REPLICAS: usize = 3;

#[derive(Debug)]
pub struct Goal {
    pub name: &'static str,
    /// Whether the operator could come closer to it without a person.
    pub is_reachable: bool,
}

/// The goals that the cluster has not reached.
pub fn unmet(world: &World) -> Vec<Goal> {
    let mut goals = Vec::new();
    let mut require = |name, holds: bool, has_room: bool| {
        goals.extend((!holds).then(|| Goal { name, is_reachable: has_room && may_act(world) }));
    };
    let intent = &world.intent;
    let nodes: Vec<&NodeView> = world.cluster().nodes.values().collect();
    let running: Vec<&NodeView> = nodes.iter().copied().filter(|node| node.alive).collect();
    let are_all_sound = nodes.iter().all(|node| is_sound(world, node));
    // After two replacements that have failed too, the operator waits for a person.
    let has_given_up = nodes.iter().any(|node| {
        let set = intent.seat_of(&node.name).and_then(|seat| world.observed.sets.get(&seat));
        !node.alive
            && set.is_some_and(|set| set.own.failed_predecessors >= 2)
            && is_broken(world, world.observed.place_of(node).0)
    });
    let may_replace = (intent.repair.enabled && !has_given_up) || are_all_sound;
    let is_size_possible = intent.nodes() as usize >= REPLICAS;
    let is_complete = are_all_sound && is_size_possible && nodes.len() == intent.nodes() as usize;

    let targets = running.iter().filter(|node| !node.disk_failing).count();
    let has_target = targets >= REPLICAS || intent.pools.iter().any(|pool| has_room(world, pool));
    require("full replication", is_fully_replicated(world), may_replace && has_target);
    let mut are_pools_full = true;
    for pool in &intent.pools {
        let prefix = format!("kv-{}-", pool.name);
        let own = || nodes.iter().filter(|node| node.name.starts_with(&prefix) && is_sound(world, node));
        let is_full = own().count() >= pool.replicas as usize;
        are_pools_full &= is_full;
        require("the declared nodes", is_full, may_replace && has_room(world, pool));
        if !is_complete || own().count() != pool.replicas as usize {
            continue;
        }
        let free = free_zones(world, pool);
        let in_zone = |zone: &str| running.iter().filter(|other| other.zone == zone).count();
        let shares =
            own().any(|node| running.iter().any(|other| other.id != node.id && other.host == node.host));
        let lacks_machine = machines(&running) < REPLICAS;
        require(
            "a machine for each node",
            !shares || (free.is_empty() && !lacks_machine),
            has_room(world, pool),
        );
        let is_uneven = own().any(|node| free.iter().any(|zone| in_zone(zone) + 1 < in_zone(&node.zone)));
        require("even zones", !is_uneven, has_room(world, pool));
    }
    require("no other nodes", is_complete, are_pools_full && is_size_possible && may_replace);
    if !are_all_sound {
        return goals;
    }
    let is_spread = |voters: &BTreeSet<NodeId>| {
        let voters: Vec<&NodeView> =
            running.iter().copied().filter(|node| voters.contains(&node.id)).collect();
        machines(&voters) >= machines(&running).min(REPLICAS)
            && zones(&voters) >= zones(&running).min(REPLICAS)
    };
    require("spread replicas", world.groups().iter().all(is_spread), true);
    let declared = &intent.pools[0].inputs;
    let is_declared = |pod: &Pod| intent.pool(&pod.seat.pool).is_some_and(|pool| pool.inputs == pod.inputs);
    let is_updated = world.observed.pods.iter().all(|pod| !pod.ready || is_declared(pod));
    let are_machines_well =
        world.observed.machines.values().all(|machine| machine.ready && !machine.cordoned);
    let is_any_broken = world.observed.machines.keys().any(|name| is_broken(world, name));
    let fits = world.quota.is_none_or(|quota| world.used_memory() <= quota);
    // A pod with a network volume needs a machine that the new selector selects.
    let has_moved =
        |pod: &Pod| pod.seat.pool != "a" || pod.inputs.ends_with(NEW_GROUP) == declared.ends_with(NEW_GROUP);
    let can_move = world.observed.pods.iter().all(has_moved)
        || (intent.repair.enabled && is_size_possible && has_room(world, &intent.pools[0]));
    require(
        "the declared template",
        is_updated,
        intent.pools.iter().all(|pool| works(world, &pool.inputs))
            && are_machines_well
            && !is_any_broken
            && fits
            && can_move,
    );
    let is_used = |claim: &Claim| {
        is_needed(world, claim)
            || (!world.nodes_by_claim.contains_key(&claim.name)
                && (!is_complete || world.observed.sets.contains_key(&claim.seat)))
    };
    require("no unused claims", world.observed.claims.iter().all(is_used), true);
    goals
}

pub fn is_fully_replicated(world: &World) -> bool {
    let is_alive = |voter| world.cluster().nodes[voter].alive;
    world.partitions.iter().all(|voters| voters.len() == REPLICAS && voters.iter().all(is_alive))
}

/// Whether a group has lost the volumes of a majority.
pub fn has_lost_data(world: &World) -> bool {
    !have_majority(world, |node| {
        world.observed.claims.iter().any(|claim| {
            world.nodes_by_claim.get(&claim.name) == Some(&node.id)
                && !(claim.is_local && claim.machines.as_ref().is_some_and(BTreeSet::is_empty))
        })
    })
}

/// What the cluster survives, by trying each failure.
pub fn survives(world: &World) -> Survives {
    let machines = &world.observed.machines;
    if machines.values().all(|lost| have_majority(world, |node| node.alive && node.zone != lost.zone)) {
        Survives::Zone
    } else if machines.keys().all(|lost| have_majority(world, |node| node.alive && node.host != *lost)) {
        Survives::Machine
    } else {
        Survives::Nothing
    }
}

fn may_act(world: &World) -> bool {
    !world.intent.paused && have_majority(world, |node| node.alive)
}

fn have_majority(world: &World, counts: impl Fn(&NodeView) -> bool) -> bool {
    let nodes = &world.cluster().nodes;
    world
        .groups()
        .iter()
        .all(|voters| voters.iter().filter(|voter| counts(&nodes[voter])).count() * 2 > voters.len())
}

/// Whether a node can stay where it is. Without repairs, a cordon is no reason to move.
fn is_sound(world: &World, node: &NodeView) -> bool {
    let seat = world.intent.seat_of(&node.name).filter(|_| node.alive);
    let Some((seat, claim)) = seat.as_ref().and_then(|seat| Some((seat, world.observed.claim(seat)?))) else {
        return false;
    };
    let machine = &world.observed.machines[&node.host];
    let pool = world.intent.pool(&seat.pool).expect("a pool");
    let is_local = world.volumes == Volumes::Local;
    let is_selected =
        world.selects(&node.host, machine, &pool.name, &pool.inputs) || !works(world, &pool.inputs);
    machine.ready
        && !node.disk_failing
        && !claim.deleting
        && claim.class == pool.storage_class
        && (is_selected || !is_local)
        && !(world.intent.repair.enabled && is_local && machine.cordoned)
}

/// Whether a pool could get one more node, on a machine of its own.
fn has_room<'a>(world: &'a World, pool: &PoolIntent) -> bool {
    let observed = &world.observed;
    let nodes = world.cluster().nodes.values().filter(|node| !node.name.contains('~')).count() as u32;
    let claims = observed.claims.iter().filter(|claim| is_needed(world, claim)).count();
    // A known limit: a pod of another pool that waits for a full machine keeps its part of a quota.
    let waits = |pod: &&Pod| {
        let suits =
            |name| observed.machines.get(name).is_some_and(|machine| machine.suits.contains(&pod.seat.pool));
        pod.machine.is_none()
            && pod.seat.pool != pool.name
            && world.cluster().node_named(&pod.name).is_none()
            && world.full.iter().any(suits)
    };
    // So does a new pod that has failed on a broken machine.
    let new_pods = observed.pods.iter().filter(|pod| world.cluster().node_named(&pod.name).is_none());
    let machine_of =
        |pod: &'a Pod| pod.machine.as_ref().or_else(|| observed.claim(&pod.seat)?.machines.as_ref()?.first());
    let failed: Vec<&Pod> =
        new_pods.filter(|pod| machine_of(pod).is_some_and(|name| is_broken(world, name))).collect();
    let waiting = observed.pods.iter().filter(waits).count() + failed.len();
    let fits_quotas =
        world.quota.is_none_or(|quota| (nodes + waiting as u32 + 1) * memory(&pool.inputs) <= quota)
            && world.claim_quota.is_none_or(|quota| claims + waiting < quota);
    // Free machines are counted for the declared selector.
    let selects_same = |good: &&String| good.ends_with(NEW_GROUP) == pool.inputs.ends_with(NEW_GROUP);
    let good = observed.good_inputs(&pool.name).filter(selects_same);
    let has_template = good.into_iter().chain([&pool.inputs]).any(|inputs| works(world, inputs));
    let has_class = pool.storage_class.as_ref().is_none_or(|class| !world.retired_classes.contains(class));
    // A known limit: only a pod that is on a machine can keep others off it.
    let is_misled =
        failed.iter().any(|pod| observed.pods.iter().all(|other| other.machine.as_ref() != machine_of(pod)));
    let has_machine = !free_zones(world, pool).is_empty() || !world.autoscaled_zones.is_empty();
    fits_quotas && has_template && has_class && has_machine && !is_misled
}

/// The zones of the schedulable machines with room for a pod of a pool, and without a running node.
fn free_zones<'a>(world: &'a World, pool: &PoolIntent) -> BTreeSet<&'a str> {
    let repels = |zone: &str| {
        world.one_per_zone
            && world.cluster().nodes.values().any(|node| node.zone == zone && is_sound(world, node))
    };
    let free = world.observed.machines.iter().filter(|(name, machine)| {
        machine.ready
            && !machine.cordoned
            && !world.full.contains(*name)
            && !is_broken(world, name)
            && world.selects(name, machine, &pool.name, &pool.inputs)
            && !repels(&machine.zone)
            && world.cluster().nodes.values().all(|node| !node.alive || node.host != **name)
    });
    free.map(|(_, machine)| machine.zone.as_str()).collect()
}

/// Whether no pod works on a machine that Kubernetes may consider ready.
pub fn is_broken(world: &World, machine: &str) -> bool {
    world.cut_off.contains(machine) || world.broken_disks.contains_key(machine)
}

/// Whether a claim belongs to a node, or the policy keeps it.
fn is_needed(world: &World, claim: &Claim) -> bool {
    world.cluster().node_named(&world.intent.pod_name(&claim.seat)).is_some()
        || (world.intent.claims_when_scaled == Retention::Retain && claim.node.is_some())
}

/// Whether new pods with these inputs start. A change that was first tried on a broken machine, or found only a
/// full one, seems not to.
fn works(world: &World, inputs: &String) -> bool {
    let lists = [&world.broken, &world.crashing, &world.forbidden, &world.forbidden_later];
    let failed = world.observed.templates.values().find_map(|template| template.update.failure_of(inputs));
    lists.iter().all(|list| !list.contains(inputs))
        && !failed.is_some_and(|failed| {
            failed.message.contains(" on machine ")
                || failed.message == DISK_ERROR
                || (failed.message == UNSCHEDULABLE && !world.full.is_empty())
        })
}

fn machines(nodes: &[&NodeView]) -> usize {
    nodes.iter().map(|node| &node.host).collect::<BTreeSet<_>>().len()
}

fn zones(nodes: &[&NodeView]) -> usize {
    nodes.iter().map(|node| &node.zone).collect::<BTreeSet<_>>().len()
}
