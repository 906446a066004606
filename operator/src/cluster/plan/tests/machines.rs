//! Lost machines and shared machines. Every state must lead to a healthy cluster, or to a message
//! that says what a person must do, and then nothing may change any more.

use std::collections::BTreeSet;

use super::world::{World, intent};
use crate::cluster::plan::{Step, shared_machine};
use crate::cluster::windows::{Window, Windows};

/// Lets an hour pass. Fails if the operator still changes something at the end.
fn pass_time(world: &mut World) -> String {
    let mut steps = String::new();
    for _ in 0..9 {
        steps.push_str(&world.run(100));
        world.observed.now += 400;
    }
    let last = world.run(100);
    assert!(!last.contains("  - "), "this never ends:\n{steps}{last}");
    steps
}

fn restore_machine(world: &mut World, name: &str) {
    world.observed.machines.get_mut(name).unwrap().ready = true;
}

/// Moves a pod to the machine of another one, as after all machines were drained in turn.
fn share_machine(world: &mut World, machine: &str) {
    world.pod_mut("kv-a-2").machine = Some(machine.to_owned());
}

fn is_healthy(world: &World) -> bool {
    let pods = &world.observed.pods;
    pods.len() == 3
        && pods.iter().all(|pod| pod.ready)
        && world.view().nodes.len() == 3
        && world.view().serving_alive().count() == 3
        && world.observed.claims.len() == 3
        && shared_machine(&world.intent, &world.observed).is_none()
}

fn count(steps: &str, step: &str) -> usize {
    steps.matches(step).count()
}

#[test]
fn every_lost_machine_leads_to_a_healthy_cluster_or_to_a_clear_message() {
    for case in 0..24 {
        let (machines, is_local, is_full, returns) =
            (3 + case / 8, case % 2 == 1, case / 2 % 2 == 1, case / 4 % 2 == 1);
        let mut world = World::on_machines(machines);
        if is_local {
            world.bind_volumes();
        }
        if is_full {
            world.full.insert("m4".to_owned());
        }
        world.lose("kv-a-2", 400);
        let name = format!("{machines} machines, local: {is_local}, full: {is_full}, returns: {returns}");
        let mut steps = pass_time(&mut world);
        let has_room = machines > 3 && !(is_full && machines == 4);
        assert_eq!(world.view().serving_alive().count() >= 3, has_room, "{name}:\n{steps}");
        if returns {
            restore_machine(&mut world, "m3");
            steps.push_str(&pass_time(&mut world));
            assert!(is_healthy(&world) || is_local, "{name}:\n{steps}");
        }
        let message = shared_machine(&world.intent, &world.observed);
        let is_explained = message.is_some() || !world.plan().problems.is_empty();
        assert!(is_healthy(&world) || is_explained, "{name}:\n{steps}");
        let added = count(&steps, "for a temporary node");
        assert!(added <= 1, "{name}:\n{steps}");
    }
}

#[test]
fn a_new_cluster_is_not_created_on_volumes_that_share_a_machine() {
    for is_full in [false, true] {
        let mut world = World::new(intent(3));
        world.observed.machines.retain(|name, _| name.as_str() <= "m3");
        world.full.insert("m3".to_owned());
        world.bind_volumes();
        world.run_until(100, |step| matches!(step, Step::DeleteClaim { .. }));
        if !is_full {
            world.full.clear();
        }
        let steps = pass_time(&mut world);
        assert!(is_healthy(&world), "{steps}");
        let machines: BTreeSet<_> = world.observed.pods.iter().map(|pod| &pod.machine).collect();
        assert_eq!(machines.len(), if is_full { 2 } else { 3 }, "{steps}");
    }
}

#[test]
fn a_temporary_node_stays_until_the_lost_one_was_well_for_the_delay() {
    let mut world = World::on_machines(4);
    world.bind_volumes();
    world.lose("kv-a-2", 400);
    pass_time(&mut world);
    let message = world.plan().to_string();
    assert!(message.contains("NodesNotReady: kv-a-2 cannot start: its volume"), "{message}");
    assert!(world.view().node_named("kv-a-3").is_some_and(|node| node.alive));

    restore_machine(&mut world, "m3");
    world.run(100);
    assert_eq!(world.view().serving_alive().count(), 4, "the lost node has joined again");
    assert!(world.plan().requeue.is_some_and(|seconds| seconds > 200), "{:?}", world.plan());
    world.observed.now += 400;
    let removal = world.run(100);
    assert!(removal.contains("drain kv-a-3: the pool is scaled down"), "{removal}");
    assert!(is_healthy(&world), "{removal}");
}

#[test]
fn a_temporary_node_is_only_added_if_repair_is_enabled() {
    let mut world = World::on_machines(4);
    world.intent.repair.enabled = false;
    world.lose("kv-a-2", 400);
    assert!(world.plan().is_empty(), "{}", world.plan());
    world.intent.repair.enabled = true;
    world.run_until(100, |step| matches!(step, Step::Join { .. }));
    world.intent.repair.enabled = false;
    let removal = world.run(100);
    assert!(removal.contains("Blocked: no nodes are drained"), "it has replicas of the lost node: {removal}");
}

#[test]
fn a_temporary_node_can_be_declared() {
    let mut world = World::on_machines(4);
    world.lose("kv-a-2", 400);
    world.run(100);
    world.intent.pools[0].replicas = 4;
    world.run(100);
    assert!(world.observed.claims.iter().all(|claim| !claim.temporary));
    pass_time(&mut world);
    assert_eq!(world.view().serving_alive().count(), 4);
}

#[test]
fn a_pod_that_shares_a_machine_is_moved_once() {
    let mut world = World::on_machines(4);
    share_machine(&mut world, "m1");
    let message = shared_machine(&world.intent, &world.observed).unwrap();
    assert!(message.starts_with("kv-a-0 shares machine m1 with another node, but m3 is free"), "{message}");
    let steps = pass_time(&mut world);
    assert_eq!(count(&steps, "on another machine"), 1, "{steps}");
    let transfer =
        "transfer leaders from kv-a-2\n  - restart kv-a-2 on another machine: once it has no leaders";
    assert!(steps.contains(transfer), "{steps}");
    assert!(is_healthy(&world) && world.observed.sets["a"].tried_machines.is_empty());

    // The scheduler finds no room on the free machines.
    let mut world = World::on_machines(4);
    share_machine(&mut world, "m1");
    world.full = ["m3", "m4"].map(str::to_owned).into();
    let steps = pass_time(&mut world);
    assert_eq!(count(&steps, "on another machine"), 1, "{steps}");
    assert_eq!(shared_machine(&world.intent, &world.observed), None, "there is no better place");
    // A machine is added.
    let new = world.observed.machines["m3"].clone();
    world.observed.machines.insert("m5".to_owned(), new);
    let steps = pass_time(&mut world);
    assert_eq!(count(&steps, "on another machine"), 1, "{steps}");
    assert!(is_healthy(&world));
}

#[test]
fn a_shared_machine_is_only_reported_if_no_pod_can_be_moved() {
    let stays = |change: &dyn Fn(&mut World), advice: &str| {
        let mut world = World::on_machines(4);
        share_machine(&mut world, "m1");
        change(&mut world);
        let steps = pass_time(&mut world);
        let message = shared_machine(&world.intent, &world.observed).unwrap();
        assert!(!steps.contains("  - ") && message.contains(advice), "{message}\n{steps}");
    };
    stays(&World::bind_volumes, "the volume cannot be used there");
    stays(&|world| world.intent.rebalance.mode = crds::cluster::RebalanceMode::Disabled, "delete its pod");
    stays(&|world| world.intent.update.paused = true, "updates.rollout");
    // The simulated time begins on a Monday.
    let wednesday = Windows(vec![Window::on(2, 0, 3_600)]);
    stays(&|world| world.intent.update.windows = wednesday.clone(), "in the next maintenance window");
    stays(&|world| world.view_mut().tables[0].replicas = 1, "updates.allowUnavailable");
}

#[test]
fn nodes_may_share_machines_if_there_are_too_few() {
    let mut world = World::new(super::world::intent(5));
    world.observed.machines.retain(|name, _| name.as_str() <= "m3");
    world.run(100);
    assert_eq!(world.observed.pods.iter().filter(|pod| pod.ready).count(), 5);
    assert_eq!(shared_machine(&world.intent, &world.observed), None);
    // A machine that suits no pool, like that of a control plane, is no better place.
    world
        .observed
        .machines
        .insert("m4".to_owned(), crate::cluster::observed::Machine { ready: true, ..Default::default() });
    assert_eq!(shared_machine(&world.intent, &world.observed), None);
    assert!(world.plan().is_empty(), "{}", world.plan());
}

#[test]
fn a_failing_disk_is_drained_before_its_volume_is_replaced() {
    let mut world = World::on_machines(4);
    let old = world.node_mut("kv-a-1").id;
    world.node_mut("kv-a-1").disk_failing = true;
    let steps = pass_time(&mut world);
    assert!(is_healthy(&world) && world.view().tombstones.contains(&old), "{steps}");
    assert_eq!(count(&steps, "drain kv-a-1: its disk is failing"), 1, "{steps}");
    assert_eq!(count(&steps, "delete claim data-kv-a-1"), 1, "{steps}");
}

#[test]
fn nothing_is_replaced_while_two_disks_are_failing() {
    let mut world = World::on_machines(4);
    for name in ["kv-a-1", "kv-a-2"] {
        world.node_mut(name).disk_failing = true;
    }
    let steps = pass_time(&mut world);
    assert!(!steps.contains("  - "), "{steps}");
}

#[test]
fn a_failing_disk_does_not_delay_the_replacement_of_a_lost_node() {
    for lost in ["kv-a-1", "kv-a-2"] {
        let mut world = World::on_machines(5);
        let old = ["kv-a-1", lost].map(|name| world.node_mut(name).id);
        world.node_mut("kv-a-1").disk_failing = true;
        world.lose(lost, 400);
        let steps = pass_time(&mut world);
        assert!(old.iter().all(|node| world.view().tombstones.contains(node)), "{lost}:\n{steps}");
        assert!(world.view().serving_alive().count() >= 3, "{lost}:\n{steps}");
    }
}

/// The messages of the problems, once the operator has come to rest.
fn problems(world: &mut World) -> Vec<String> {
    pass_time(world);
    world.plan().problems.into_iter().map(|problem| problem.message).collect()
}

#[test]
fn a_temporary_node_that_has_just_joined_is_awaited() {
    let mut world = World::on_machines(4);
    world.lose("kv-a-2", 400);
    world.run_until(100, |step| matches!(step, Step::Join { .. }));
    world.node_mut("kv-a-3").alive = false;
    let plan = world.plan();
    assert_eq!(plan.problems, []);
    assert_eq!(plan.waiting_for.unwrap(), "kv-a-3 has not reported yet; it takes the place of kv-a-2");
}

/// Kubernetes evicts the pod only after five minutes.
#[test]
fn a_pod_on_a_lost_machine_is_not_expected_to_join() {
    let mut world = World::settled(4);
    let machine = world.pod_mut("kv-a-3").machine.clone().unwrap();
    world.lose_machine(&machine);
    world.settle();
    world.wait(310);
    world.run(100);
    let plan = world.plan();
    assert_eq!(plan.operation, None, "{plan}");
    let cause = format!("kv-a-3 cannot join, because its machine {machine} is unreachable");
    assert!(plan.problems[0].message.starts_with(&cause), "{plan}");
}

#[test]
fn a_failing_disk_that_cannot_be_drained_is_reported_with_the_cause() {
    let failing = |nodes: u32, machines: usize| {
        let mut world = World::settled(nodes);
        let last = format!("m{machines}");
        world.observed.machines.retain(|name, _| *name <= last);
        world.view_mut().nodes.values_mut().for_each(|node| (node.disk_used, node.disk_room) = (9, Some(1)));
        world.node_mut("kv-a-1").disk_failing = true;
        world
    };
    let message =
        |cause: &str| [format!("the disk of kv-a-1 is failing and its replicas cannot be moved: {cause}")];
    let too_few = "a table has 3 replicas, but only 2 other nodes can hold them, and no other machine is free; \
                   add a machine";
    assert_eq!(problems(&mut failing(3, 3)), message(too_few));
    let no_room = "the other disks have no room for them, and no other machine is free; raise storage.size, or \
                   add a machine";
    assert_eq!(problems(&mut failing(4, 4)), message(no_room));

    // There is at most one temporary node, so another machine would not help.
    let mut world = failing(3, 5);
    world.run_until(100, |step| matches!(step, Step::Join { .. }));
    world.node_mut("kv-a-3").disk_room = Some(1);
    let no_room =
        "the other disks have no room for them; raise storage.size, or raise the replicas of a pool";
    assert_eq!(problems(&mut world), message(no_room));
}
