//! What a person requests: restarts, maintenance windows and fenced nodes.

use super::world::{World, seat};
use crate::cluster::plan::Operation;
use crate::cluster::validate::Fence;
use crate::cluster::windows::{Window, Windows};
use crate::dataplane::DataPlane;

fn restarts(steps: &str) -> usize {
    steps.matches("- restart kv-a-").count()
}

fn is_healthy(world: &World) -> bool {
    world.observed.pods.iter().filter(|pod| pod.ready).count() == 3
        && world.view().serving_alive().count() == 3
        && world.view().tombstones.is_empty()
}

#[test]
fn every_request_restarts_all_pods_once() {
    let mut world = World::settled(3);
    world.intent.restarted_at = Some("monday".to_owned());
    let steps = world.run(80);
    assert_eq!(restarts(&steps), 3, "{steps}");
    // `kubectl rollout restart` changes the template.
    for set in world.observed.sets.values_mut() {
        set.restarted_at = Some("tuesday".to_owned());
    }
    let steps = world.run(80);
    assert_eq!(restarts(&steps), 3, "{steps}");
    world.intent.restarted_at = None;
    assert!(world.plan().is_empty(), "no restart is requested: {}", world.plan());
}

#[test]
fn the_restart_of_one_stateful_set_restarts_only_its_node() {
    let mut world = World::settled(3);
    world.set_mut(&seat("a", 0)).restarted_at = Some("monday".to_owned());
    let steps = world.run(80);
    assert!(steps.contains("restart kv-a-0-0") && restarts(&steps) == 1, "{steps}");
}

#[test]
fn a_pod_that_does_not_work_is_restarted_first() {
    let mut world = World::settled(3);
    world.pod_mut("kv-a-2-0").ready = false;
    assert!(world.plan().is_empty(), "{}", world.plan());
    world.intent.restarted_at = Some("monday".to_owned());
    let plan = world.plan().to_string();
    assert!(plan.contains("restart kv-a-2-0") && restarts(&plan) == 1, "{plan}");
}

#[test]
fn pods_that_work_are_restarted_only_in_a_maintenance_window() {
    // The simulated time begins on a Monday.
    let window = Windows(vec![Window::on(1, 2 * 3_600, 3_600)]);
    let opens = 1_044_000;
    let mut world = World::settled(3);
    world.intent.update.windows = window;
    world.intent.pools[0].inputs = "two".to_owned();
    let plan = world.plan();
    assert!(plan.is_empty(), "{plan}");
    let postponed = "3 nodes are restarted in the next maintenance window, from 1970-01-13T02:00:00Z on";
    assert_eq!(plan.postponed.as_ref().unwrap().message, postponed);
    assert_eq!(plan.requeue, Some((opens - world.observed.now).unsigned_abs()));

    world.pod_mut("kv-a-1-0").ready = false;
    assert!(world.plan().is_empty(), "it was just recreated: {}", world.plan());
    world.pod_mut("kv-a-1-0").created = 0;
    let plan = world.plan().to_string();
    assert!(plan.contains("restart kv-a-1-0"), "a pod that does not work may need the change: {plan}");
    world.pod_mut("kv-a-1-0").ready = true;

    world.observed.now = opens;
    world.run(80);
    assert!(world.observed.pods.iter().all(|pod| pod.ready && pod.inputs == "two"));
    assert_eq!(world.plan().postponed, None);
}

#[test]
fn a_fenced_node_is_left_alone_until_the_fence_is_removed() {
    let mut world = World::settled(3);
    world.intent.fence = Fence::from("kv-a-1-0");
    let fenced = world.run(80);
    let stop = "stop the process of kv-a-1-0: once it has no leaders and a restart is safe";
    assert!(fenced.contains(stop) && fenced.contains("Fenced: kv-a-1-0 is fenced"), "{fenced}");

    world.node_mut("kv-a-1-0").unreachable_seconds = 10_000;
    world.observed.now += 10_000;
    let declared = world.intent.clone();
    world.intent.pools[0].inputs = "two".to_owned();
    world.intent.pools[0].replicas = 4;
    assert!(world.plan().is_empty(), "{}", world.plan());

    world.intent = declared;
    world.intent.fence = Fence::default();
    world.run_until(80, |step| step.name() == "unfence-pod");
    assert_eq!(world.observed.pods.len(), 2, "the pod is being recreated");
    assert!(world.plan().is_empty(), "it must not be replaced now: {}", world.plan());
    world.run(80);
    assert!(is_healthy(&world));
}

#[test]
fn a_fenced_node_whose_machine_is_lost_is_replaced_once_the_fence_is_removed() {
    let mut world = World::on_machines(4);
    world.intent.fence = Fence::from("kv-a-1-0");
    world.run(80);
    world.lose_machine("m2");
    assert!(!world.run_for_an_hour().contains("- create"));
    world.intent.fence = Fence::default();
    world.run_for_an_hour();
    world.assert_healthy_on(&["m1", "m3", "m4"]);
}

#[test]
fn partitions_lose_their_quorum_only_if_the_fence_is_forced() {
    let fenced = |world: &World| world.observed.pods.iter().filter(|pod| pod.fenced).count();
    let mut world = World::settled(3);
    world.intent.fence = Fence::from("all");
    let end = world.run(80);
    let refusal = "kv-a-1-0 cannot be fenced: partitions would lose their quorum";
    assert!(fenced(&world) == 1 && end.contains(refusal), "{end}");

    world.intent.fence = Fence::from("all, force");
    world.run(80);
    assert_eq!(fenced(&world), 3);
    world.lose_quorum();
    let plan = world.plan();
    assert!(
        plan.is_empty() && plan.to_string().contains("Fenced: kv-a-0-0, kv-a-1-0, kv-a-2-0 are"),
        "{plan}"
    );

    world.intent.fence = Fence::default();
    world.run(80);
    assert!(is_healthy(&world));
}

/// Its data may be damaged.
#[test]
fn a_crashing_node_is_fenced_without_a_majority() {
    let mut world = World::settled(3);
    world.crashing = vec!["one".to_owned()];
    world.run(50);
    assert_eq!(world.observed.data, DataPlane::Unknown);
    world.intent.fence = Fence::from("kv-a-1-0");
    let plan = world.plan().to_string();
    assert!(plan.contains("stop the process of kv-a-1-0: it is in a crash loop"), "{plan}");
}

#[test]
fn a_wrong_name_in_the_fence_is_reported_and_stops_nothing() {
    let mut world = World::settled(3);
    world.intent.fence = Fence::from("kv-a-7-0");
    world.intent.pools[0].inputs = "two".to_owned();
    let plan = world.plan();
    assert!(plan.to_string().contains("names kv-a-7-0, but there is no such node"), "{plan}");
    assert_eq!(plan.operation, Some(Operation::Roll));
}
