//! A node is replaced if it does not serve or cannot stay, whatever the cause.

use insta::assert_snapshot;

use super::world::{GIB, NEW_GROUP, World};

/// Three nodes with local volumes on m1, m2 and m3.
fn local(machines: usize) -> World {
    let mut world = World::on_machines(machines);
    world.bind_volumes();
    world.admits_preflights = true;
    world
}

/// Runs until the operator rests. No partition may lack a replica on the way.
fn run_fully_replicated(world: &mut World) -> String {
    for _ in 0..100 {
        world.advance();
        assert_eq!(world.view().under_replicated, 0, "{}", world.transcript);
    }
    world.run(1)
}

#[test]
fn a_node_whose_kubelet_hangs_is_replaced_after_the_delay() {
    let mut world = local(4);
    world.hang_kubelet("m2");
    assert!(!world.run(100).contains("create"));
    world.wait(300);
    assert_snapshot!(run_fully_replicated(&mut world));
    world.assert_healthy_on(&["m1", "m3", "m4"]);
}

/// With a DNS cache on each machine, a hung kubelet takes the DNS of its pods.
#[test]
fn a_node_that_does_not_serve_leads_no_moves() {
    let mut world = local(4);
    world.drains_end = false;
    world.hang_kubelet("m2");
    assert!(world.run_for_an_hour().contains("transfer leaders from kv-a-1-0"));
}

#[test]
fn a_node_that_is_not_ready_is_replaced_unless_it_catches_up() {
    let mut world = local(4);
    world.never_ready.insert("kv-a-1-0".to_owned());
    world.delete_pod("kv-a-1-0");
    world.node_mut("kv-a-1-0").entries_behind = 1_000_000;
    assert!(!world.run_for_an_hour().contains("create"));
    world.node_mut("kv-a-1-0").entries_behind = 0;
    assert!(world.run_for_an_hour().contains("drain kv-a-1-0: its pod has not been ready for too long"));
    assert_eq!(world.plan().to_string(), "no operation\n");
}

#[test]
fn replacements_that_do_not_help_end_and_the_status_says_so() {
    let mut world = local(9);
    world.never_ready =
        (1..20).filter(|ordinal| *ordinal != 2).map(|ordinal| format!("kv-a-{ordinal}-0")).collect();
    let steps = world.run_for_an_hour() + &world.run_for_an_hour();
    assert_eq!(steps.matches("- create StatefulSet").count(), 2, "{steps}");
    assert_snapshot!(world.plan().to_string());

    world.never_ready = ["kv-a-4-0".to_owned()].into();
    world.claim_mut("data-kv-a-4-0").deleting = true;
    world.run_for_an_hour();
    assert_eq!(world.plan().to_string(), "no operation\n");
}

#[test]
fn a_long_fence_does_not_count_as_an_outage() {
    let mut world = local(4);
    world.intent.fence.nodes.insert("kv-a-1-0".to_owned());
    world.run_for_an_hour();
    world.intent.fence.nodes.clear();
    world.full.insert("m2".to_owned());
    let steps = world.run(100);
    assert!(
        steps.contains("start the process") && !steps.contains("create"),
        "its pod is only slow: {steps}"
    );
}

#[test]
fn a_drain_that_makes_no_progress_holds_evictions_for_an_hour() {
    let mut world = local(4);
    world.drains_end = false;
    world.cordon("m2");
    world.run(100);
    world.wait(3_000);
    assert!(world.plan().holds_evictions);
    world.wait(600);
    assert!(!world.plan().holds_evictions);
}

#[test]
fn a_lost_node_does_not_keep_its_replacement_out_of_its_zone() {
    let mut world = local(4);
    world.one_per_zone = true;
    world.lose_machine("m1");
    world.run_for_an_hour();
    world.assert_healthy_on(&["m2", "m3", "m4"]);
}

#[test]
fn a_short_taint_copies_nothing_and_a_lasting_one_moves_the_node() {
    let mut world = local(4);
    for _ in 0..3 {
        world.taint("m1", true);
        world.settle();
        world.wait(200);
        assert_eq!(world.run(100), "no operation\n");
        world.taint("m1", false);
        world.settle();
    }
    world.taint("m1", true);
    world.run_for_an_hour();
    world.assert_healthy_on(&["m2", "m3", "m4"]);
}

#[test]
fn an_evicted_node_keeps_its_claim_although_other_nodes_could_hold_its_replicas() {
    let mut world = World::settled(5);
    world.set_machines(5);
    world.bind_volumes();
    world.drain_machine("m2");
    world.run(100);
    world.wait(300);
    world.advance();
    let evicted = world.run(100);
    assert!(evicted.contains("kv-a-1-0 is evicted"), "{evicted}");
    world.restore_machines();
    let returned = world.run(100);
    assert!(!(evicted + &returned).contains("drain kv-a-1-0"), "{returned}");
    world.assert_healthy_on(&["m1", "m2", "m3", "m4", "m5"]);
}

#[test]
fn nodes_with_deleted_claims_are_replaced_before_the_cluster_hibernates() {
    let mut world = local(3);
    world.observed.claims.iter_mut().for_each(|claim| claim.deleting = true);
    world.intent.hibernate = true;
    world.intent.restarted_at = Some("now".to_owned());
    assert_snapshot!(world.run(100));
    assert_eq!((world.observed.pods.len(), world.nodes_by_claim.len()), (0, 3));
}

#[test]
fn a_new_selector_and_class_move_all_nodes_without_a_missing_replica() {
    let mut world = local(3);
    ["z1", "z2", "z3"].into_iter().for_each(|zone| world.add_machine_to_new_group(zone));
    let pool = &mut world.intent.pools[0];
    pool.inputs = format!("one{NEW_GROUP}");
    pool.storage_class = Some("fast".to_owned());
    world.match_machines();
    assert_snapshot!(run_fully_replicated(&mut world));
    world.assert_healthy_on(&["m4", "m5", "m6"]);
}

#[test]
fn with_one_free_machine_the_nodes_change_their_class_one_after_the_other() {
    let mut world = local(4);
    world.one_per_zone = true;
    world.intent.pools[0].storage_class = Some("fast".to_owned());
    run_fully_replicated(&mut world);
    assert!(world.observed.claims.iter().all(|claim| claim.class.as_deref() == Some("fast")));
    world.intent.pools[0].storage_class = None;
    run_fully_replicated(&mut world);
    assert!(world.observed.claims.iter().all(|claim| claim.class.is_none()), "the change is reverted");
}

#[test]
fn a_lowered_size_replaces_the_volumes_if_it_holds_the_data() {
    let mut world = local(3);
    world.intent.pools[0].storage = 5 * GIB;
    world.node_mut("kv-a-1-0").disk_used = 4 * GIB;
    let refused = world.run(100);
    assert!(refused.contains("! VolumeCannotChange") && !refused.contains("  - "), "{refused}");
    world.node_mut("kv-a-1-0").disk_used = GIB;
    run_fully_replicated(&mut world);
    assert!(world.observed.claims.iter().all(|claim| claim.requested == 5 * GIB));
}

#[test]
fn a_volume_that_has_grown_is_no_reason() {
    let mut world = local(4);
    world.intent.pools[0].max_storage = Some(100 * GIB);
    world.node_mut("kv-a-1-0").disk_used = 8 * GIB;
    world.run(100);
    world.node_mut("kv-a-1-0").disk_used = GIB;
    world.intent.pools[0].max_storage = None;
    assert_eq!(world.observed.claims[0].requested, 13 * GIB);
    assert_eq!(world.run(100), "no operation\n");
}

#[test]
fn an_attributes_class_is_set_in_place_and_removed_by_a_replacement() {
    let mut world = local(3);
    world.intent.pools[0].attributes_class = Some("gold".to_owned());
    assert_snapshot!(world.run(100));
    world.claim_mut("data-kv-a-0-0").modify_problem = Some("no such class".to_owned());
    assert!(
        world.plan().to_string().contains("does not get the volume attributes class gold: no such class")
    );
    world.intent.pools[0].attributes_class = None;
    run_fully_replicated(&mut world);
    assert!(world.observed.claims.iter().all(|claim| claim.attributes_class.is_none()));
}

#[test]
fn a_pause_of_updates_and_a_disabled_repair_hold() {
    for is_paused in [true, false] {
        let mut world = local(3);
        ["z1", "z2", "z3"].into_iter().for_each(|zone| world.add_machine_to_new_group(zone));
        let pool = &mut world.intent.pools[0];
        pool.inputs = format!("one{NEW_GROUP}");
        pool.storage_class = Some("fast".to_owned());
        world.match_machines();
        world.intent.update.paused = is_paused;
        world.intent.repair.enabled = is_paused;
        let steps = world.run_for_an_hour();
        assert!(!steps.contains("create") && !steps.contains("- restart"), "{steps}");
        let expected = if is_paused { "updates.rollout is Paused" } else { "set repair.mode to Enabled" };
        assert!(world.plan().to_string().contains(expected), "{}", world.plan());
    }
}

/// A cluster in which the replacement kv-a-3-0 of a cordoned node has just joined.
fn with_joined_replacement() -> World {
    let mut world = local(4);
    world.cordon("m1");
    world.run_until(50, |step| step.name() == "join");
    world.settle();
    assert!(world.plan().to_string().contains("- drain kv-a-0-0"), "{}", world.plan());
    world
}

/// Its node works, but a sidecar does not.
#[test]
fn a_replacement_whose_pod_is_not_ready_gets_no_replicas() {
    let mut world = with_joined_replacement();
    world.pod_mut("kv-a-3-0").ready = false;
    let plan = world.plan();
    assert_eq!(plan.waiting_for.as_deref(), Some("kv-a-3-0 is not ready yet"), "{plan}");
    assert!(plan.holds_evictions && !plan.to_string().contains("- drain"), "{plan}");
    world.observed.now += world.intent.update.timeout;
    let plan = world.plan().to_string();
    assert!(plan.contains("! PodFailing: kv-a-3-0") && !plan.contains("- drain kv-a-0-0"), "{plan}");
}

#[test]
fn a_corrected_spec_reaches_a_replacement_whose_sidecar_fails() {
    let mut world = with_joined_replacement();
    let pod = world.pod_mut("kv-a-3-0");
    pod.ready = false;
    "container proxy: its image cannot be pulled".clone_into(&mut pod.problem);
    "two".clone_into(&mut world.intent.pools[0].inputs);
    assert!(world.plan().to_string().contains("- restart kv-a-3-0"), "{}", world.plan());
}

#[test]
fn a_replacement_whose_volume_is_too_small_gets_no_replicas() {
    let mut world = with_joined_replacement();
    world.node_mut("kv-a-3-0").disk_room = Some(0);
    let plan = world.plan().to_string();
    assert!(plan.contains("has no room: raise storage.size") && !plan.contains("- drain"), "{plan}");
}

#[test]
fn without_a_majority_the_advice_releases_network_volumes_but_not_local_ones() {
    for (mut world, is_released) in [(World::on_machines(5), true), (local(5), false)] {
        world.lose_machine("m1");
        world.lose_machine("m2");
        world.run(50);
        let plan = world.plan().to_string();
        assert!(plan.contains("no majority without kv-a-0-0, kv-a-1-0:"), "{plan}");
        assert_eq!(plan.contains("kubectl taint node m1 m2 "), is_released, "{plan}");
    }
}
