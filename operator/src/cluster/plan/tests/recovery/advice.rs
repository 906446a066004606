//! A person who reads only the status, and does what it says.

use crds::Switch;
use crds::annotations::PAUSED;
use crds::conditions::{ConditionStatus, ConditionType, Finding, Reason};
use kube::ResourceExt;

use super::super::world::{DISK_ERROR, UNSCHEDULABLE};
use super::goals;
use super::state::{State, ZONES};
use crate::cluster::status::survives;

/// Three faults and their consequences need no more advice than this.
const MAX_ADVICE: usize = 14;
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
        // A node that crashes cannot give up a deleted claim. A person has to save its volume.
        let crashes_on_deleted_claim = world
            .observed
            .pods
            .iter()
            .any(|pod| pod.crashed_after.is_some() && world.observed.must_keep_pod(&pod.seat));
        if crashes_on_deleted_claim && world.observed.data.known().is_none() {
            assert!(shown.iter().any(|condition| condition.message.contains("reclaim policy")));
            return;
        }
        // The logs of a pod show whether its machine is broken.
        let mut suspects = shown.iter().filter_map(|condition| word_after(condition, " on machine "));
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
    } else if let Some(claim) = word_after(condition, "to replace it anyway, delete claim ") {
        world.claim_mut(claim).deleting = true;
    } else if says("select it again") {
        state.edit(|resource| resource.spec.pools[0].pod_template.spec.node_selector = None);
    } else if says("there is no storage class") {
        return state.change_class();
    } else if says("once a free machine suits it") || says("on a free machine that suits the spec") {
        let zone = ZONES
            .into_iter()
            .min_by_key(|zone| world.cluster().serving_alive().filter(|node| node.zone == *zone).count());
        world.add_machine_to_new_group(zone.expect("a zone"));
    } else if ["correct the spec", "OOMKilled", "ImagePullBackOff", "a policy forbids", "a webhook denied"]
        .into_iter()
        .any(says)
    {
        state.update();
    } else if let Some(pod) = word_before(condition, &format!(" is pending, because {UNSCHEDULABLE}")) {
        let seat = world.intent.seat_of(pod).expect("a pod");
        let zone = world.zone_for(&seat, ZONES.into_iter());
        world.add_machine_for(&seat, &zone.expect("a machine that helps"));
    } else if let Some(pod) = word_before(condition, " is not restarted, because its new pod would not start")
    {
        let zone = world.cluster().node_named(pod).expect("a node").zone.clone();
        world.add_machine_to_new_group(&zone);
    } else if says("uncordon") {
        world.restore_machines();
        world.settle();
        let named = world
            .observed
            .pods
            .iter()
            .find(|pod| pod.machine.is_none() && says(&pod.name) && says("or add one"));
        let seat = named.map(|pod| pod.seat.clone());
        if let Some((zone, seat)) =
            seat.and_then(|seat| Some((world.zone_for(&seat, ZONES.into_iter())?, seat)))
        {
            world.add_machine_for(&seat, &zone);
        }
    } else {
        return false;
    }
    true
}

fn word_after<'a>(condition: &'a Finding, text: &str) -> Option<&'a str> {
    condition.message.split_once(text)?.1.split([' ', ',', ';', ':']).next()
}

fn word_before<'a>(condition: &'a Finding, text: &str) -> Option<&'a str> {
    condition.message.split_once(text)?.0.rsplit(' ').next()
}
