//! A person who reads only the status, and does what it says.

use crds::Switch;
use crds::annotations::PAUSED;
use crds::conditions::{ConditionStatus, ConditionType, Finding, Reason};
use kube::ResourceExt;

use super::super::world::DISK_ERROR;
use super::goals;
use super::state::{State, ZONES};
use crate::cluster::status::survives;

/// Three faults and their consequences need no more advice than this.
const MAX_ADVICE: usize = 10;
/// The conditions that the person reads, in this order.
const CONDITIONS: [ConditionType; 5] = [
    ConditionType::Stalled,
    ConditionType::Reconciling,
    ConditionType::Degraded,
    ConditionType::FaultTolerant,
    ConditionType::Ready,
];

/// Checks a cluster at rest, and follows the advice of its status until it has reached all goals.
pub fn follow_until_healthy(state: &mut State) {
    for _ in 0..=MAX_ADVICE {
        let conditions = state.conditions();
        let shown = CONDITIONS
            .map(|type_| conditions.iter().find(|found| found.type_ == type_).expect("a condition"));
        for condition in shown {
            state.world.note(&format!("{} {}: {}", condition.type_, condition.reason, condition.message));
        }
        let world = &state.world;
        let unmet = goals::unmet(world);
        if let Some(goal) = unmet.iter().find(|goal| goal.is_reachable) {
            panic!("the cluster lacks {}, although there is room", goal.name);
        }
        assert!(survives(&world.observed).is_none_or(|shown| shown == goals::survives(world)));
        let [stalled, .., ready] = shown;
        if unmet.is_empty() && ready.status == ConditionStatus::True {
            return;
        }
        let advises_recovery =
            stalled.reason == Reason::VolumesMissing || stalled.message.contains("trilith cluster recover");
        if advises_recovery && goals::has_lost_data(world) {
            return;
        }
        // The logs of a pod show whether its machine is broken.
        let mut suspects = shown.iter().filter_map(|condition| word_after(condition, "cordon machine "));
        let broken =
            suspects.find(|name| goals::is_broken(world, name) && !world.observed.machines[*name].cordoned);
        let names_disk = shown.iter().any(|condition| condition.message.contains(DISK_ERROR));
        // No other change of the spec has an effect before this one.
        if ready.reason == Reason::Invalid {
            state.edit(|resource| resource.spec.config.clear());
        } else if let Some(machine) = broken {
            state.world.cordon(machine);
        } else if names_disk && !world.broken_disks.is_empty() {
            state.world.repair_disks();
        } else {
            assert!(shown.iter().any(|condition| follow(state, condition)), "the status has no advice");
        }
        state.world.settle();
        state.rest(|_, _| {});
    }
    panic!("the advice does not help");
}

/// Returns false if the condition has no advice.
fn follow(state: &mut State, condition: &Finding) -> bool {
    let says = |text: &str| condition.message.contains(text);
    let world = &mut state.world;
    if says("kv.trilith.dev/paused: remove it") {
        state.edit(|resource| drop(resource.annotations_mut().remove(PAUSED)));
    } else if says("set repair.mode to Enabled") {
        state.edit(|resource| resource.spec.repair.mode = Switch::Enabled);
    } else if says("keep more nodes") {
        state.edit(|resource| resource.spec.pools[0].replicas = Some(3));
    } else if says("exceeded quota for claims") && world.claim_quota.is_some() {
        world.claim_quota = None;
    } else if says("exceeded quota, requested") && world.quota.is_some() {
        world.quota = None;
    } else if ["correct the spec", "OOMKilled", "ImagePullBackOff", "a policy forbids", "a webhook denied"]
        .into_iter()
        .any(says)
    {
        state.update();
    } else if let Some(pod) = word_after(condition, "add a machine with room for ") {
        let zone = world.zone_for(&world.intent.seat_of(pod).expect("a pod"), ZONES.into_iter());
        world.add_machine(&zone.expect("a machine that helps"));
    } else if says("uncordon") {
        world.restore_machines();
        world.settle();
        let named = world
            .observed
            .pods
            .iter()
            .find(|pod| pod.machine.is_none() && says(&pod.name) && says("or add one"));
        if let Some(zone) = named.and_then(|pod| world.zone_for(&pod.seat, ZONES.into_iter())) {
            world.add_machine(&zone);
        }
    } else {
        return false;
    }
    true
}

fn word_after<'a>(condition: &'a Finding, text: &str) -> Option<&'a str> {
    condition.message.split_once(text)?.1.split([' ', ',', ';']).next()
}
