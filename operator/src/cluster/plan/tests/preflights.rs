//! An update stops no pod that could not return.

use insta::assert_snapshot;

use super::world::{NEW_GROUP, Volumes, World, intent};

/// Three nodes on m1, m2 and m3, whose spec changes to these inputs.
fn updated_to(inputs: &str, volumes: Volumes, machines: usize) -> World {
    let mut world = World::new(intent(3));
    world.volumes = volumes;
    world.set_machines(machines);
    world.run(50);
    world.create_table();
    world.transcript.clear();
    world.admits_preflights = true;
    inputs.clone_into(&mut world.intent.pools[0].inputs);
    world.match_machines();
    world
}

#[test]
fn each_pod_restarts_after_its_preflight() {
    assert_snapshot!(updated_to("two", Volumes::Local, 3).run(100));
}

#[test]
fn a_missing_image_stops_no_pod_and_the_update_goes_on_once_it_exists() {
    let mut world = updated_to("two", Volumes::Local, 3);
    world.broken.push("two".to_owned());
    let steps = world.run_for_an_hour();
    assert!(!steps.contains("- restart") && !steps.contains("switch"), "{steps}");
    let expected =
        "! PodFailing: kv-a-1-0 is not restarted, because its new pod would not start: ImagePullBackOff";
    assert!(world.plan().to_string().contains(expected), "{}", world.plan());
    world.broken.clear();
    world.run(100);
    assert!(world.observed.pods.iter().all(|pod| pod.inputs == "two"));
}

#[test]
fn a_revert_deletes_the_preflight_pod() {
    let mut world = updated_to("two", Volumes::Local, 3);
    world.broken.push("two".to_owned());
    world.run_for_an_hour();
    "one".clone_into(&mut world.intent.pools[0].inputs);
    assert_eq!(world.run(100), "no operation\n  - delete pod kv-a-1-preflight\nno operation\n");
}

#[test]
fn a_node_whose_machine_has_no_room_for_its_new_pod_is_replaced() {
    let mut world = updated_to("two", Volumes::Local, 5);
    world.full.insert("m2".to_owned());
    let steps = world.run_for_an_hour();
    assert!(!steps.contains("restart kv-a-1-0"), "{steps}");
    world.assert_healthy_on(&["m1", "m3", "m5"]);
}

#[test]
fn a_pod_with_a_zonal_volume_moves_within_its_zone_and_is_replaced_otherwise() {
    let mut world = updated_to(&format!("one{NEW_GROUP}"), Volumes::Zonal, 3);
    ["z1", "z2", "z1"].into_iter().for_each(|zone| world.add_machine_to_new_group(zone));
    let steps = world.run_for_an_hour();
    let restarted =
        ["kv-a-0-0", "kv-a-1-0", "kv-a-2-0"].map(|pod| steps.contains(&format!("- restart {pod}")));
    assert_eq!(restarted, [true, true, false], "{steps}");
    world.assert_healthy_on(&["m4", "m5", "m6"]);
}

#[test]
fn a_selector_without_machines_keeps_all_nodes_running() {
    for volumes in [Volumes::Local, Volumes::Zonal, Volumes::Network] {
        let mut world = updated_to(&format!("one{NEW_GROUP}"), volumes, 4);
        let steps = world.run_for_an_hour();
        assert!(!steps.contains("- restart") && !steps.contains("- drain"), "{steps}");
        assert!(world.plan().to_string().contains("it cannot be scheduled"), "{}", world.plan());
        // Its `StatefulSet` still has the template that fits.
        world.delete_pod("kv-a-0-0");
        world.run(100);
        assert_eq!(world.view().serving_alive().count(), 3, "{volumes:?}");
    }
}

#[test]
fn a_full_quota_does_not_let_a_pod_stop_that_no_machine_suits() {
    let mut world = updated_to(&format!("one{NEW_GROUP}"), Volumes::Network, 4);
    world.quota = Some(world.used_memory());
    assert!(!world.run_for_an_hour().contains("- restart"));
    assert!(world.plan().to_string().contains("! ObjectRejected"), "{}", world.plan());
}

#[test]
fn a_minimum_for_requests_does_not_let_a_missing_image_stop_a_pod() {
    let mut world = updated_to("two", Volumes::Local, 3);
    world.has_min_requests = true;
    world.broken.push("two".to_owned());
    assert!(!world.run_for_an_hour().contains("- restart"));
    assert!(world.plan().to_string().contains("! PodFailing"), "{}", world.plan());
}

#[test]
fn without_room_for_a_second_pod_with_all_requests_a_node_moves_only_if_its_machine_is_too_small() {
    let mut world = updated_to("two", Volumes::Local, 5);
    world.has_min_requests = true;
    world.full.insert("m2".to_owned());
    world.execute_plan(&world.plan(), |_| false);
    world.settle();
    world.wait(60);
    assert!(world.plan().to_string().contains("- restart kv-a-1-0"), "{}", world.plan());
    world.observed.machines.get_mut("m2").unwrap().suits.clear();
    let plan = world.plan().to_string();
    assert!(plan.contains("create StatefulSet kv-a-3") && !plan.contains("- restart"), "{plan}");
}

#[test]
fn a_restart_on_request_has_a_preflight_too() {
    let mut world = updated_to("one", Volumes::Local, 3);
    world.intent.restarted_at = Some("now".to_owned());
    assert!(world.plan().to_string().contains("create pod kv-a-1-preflight"), "{}", world.plan());
    world.run(100);
    assert!(world.observed.pods.iter().all(|pod| pod.restarts.cluster.is_some()));
}

#[test]
fn a_move_to_other_machines_can_be_reverted_halfway() {
    let mut world = updated_to(&format!("one{NEW_GROUP}"), Volumes::Local, 3);
    ["z1", "z2"].into_iter().for_each(|zone| world.add_machine_to_new_group(zone));
    world.run(100);
    "one".clone_into(&mut world.intent.pools[0].inputs);
    world.match_machines();
    world.advance();
    world.delete_pod("kv-a-3-0");
    world.settle();
    assert!(world.pod_mut("kv-a-3-0").ready, "it returns to its new machine");
    world.run_for_an_hour();
    world.assert_healthy_on(&["m1", "m2", "m3"]);
}

#[test]
fn a_selector_without_machines_prevents_no_repair_and_is_tried_again_with_them() {
    let mut world = updated_to(&format!("one{NEW_GROUP}"), Volumes::Local, 4);
    world.evicts = true;
    world.run(100);
    world.lose_machine("m1");
    world.run_for_an_hour();
    assert_eq!(world.view().under_replicated, 0, "{}", world.plan());
    ["z1", "z2", "z3"].into_iter().for_each(|zone| world.add_machine_to_new_group(zone));
    world.run_for_an_hour();
    world.assert_healthy_on(&["m5", "m6", "m7"]);
}
