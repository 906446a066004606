//! Lost and cordoned machines, and failing disks. Every state must lead to a healthy cluster, or to a message
//! that says what a person must do, and then nothing may change any more.

use crds::cluster::Retention;
use insta::assert_snapshot;

use super::world::{BrokenDisk, GIB, World, id, intent, pool};
use crate::cluster::intent::PoolIntent;
use crate::cluster::plan::{Operation, Step};

/// Three nodes with local volumes.
fn local(machines: usize) -> World {
    let mut world = World::on_machines(machines);
    world.bind_volumes();
    world
}

/// The replacement of a lost node has found no machine.
fn with_pending_replacement() -> World {
    let mut world = local(3);
    world.lose("kv-a-2-0", 400);
    world.run(100);
    assert!(world.pod_mut("kv-a-3-0").is_unschedulable());
    world
}

#[test]
fn a_node_on_a_lost_machine_is_replaced() {
    let mut world = local(4);
    world.lose("kv-a-1-0", 400);
    assert_snapshot!(world.run(100));
    world.assert_healthy_on(&["m1", "m3", "m4"]);
}

#[test]
fn every_lost_machine_leads_to_a_healthy_cluster_or_to_a_clear_message() {
    for (machines, has_room) in [(3, false), (4, false), (5, true)] {
        for mut world in [World::on_machines(machines), local(machines)] {
            world.full.insert("m4".to_owned());
            world.lose("kv-a-2-0", 400);
            let steps = world.run_for_an_hour();
            assert_eq!(steps.matches("create StatefulSet").count(), 1, "{steps}");
            assert_eq!(world.plan().to_string().contains("cannot be scheduled"), !has_room, "{steps}");
            assert_eq!(world.view().under_replicated == 0, has_room, "{steps}");
            // The lost machine is the only one in its zone, so it gets a node again.
            world.restore_machines();
            world.run_for_an_hour();
            world.assert_healthy_on(&["m1", "m2", "m3"]);
        }
    }
}

#[test]
fn a_lost_zone_with_two_nodes_is_repaired() {
    let mut world = World::settled(5);
    world.set_machines(5);
    world.bind_volumes();
    world.lose("kv-a-1-0", 400);
    world.lose("kv-a-4-0", 400);
    let steps = world.run(100);
    assert_eq!(world.view().tombstones, [id(2), id(5)].into(), "{steps}");
    assert!(world.plan().to_string().contains("cannot be scheduled"), "{steps}");
    // No machine is added, so the new nodes share the remaining ones.
    let steps = world.run_for_an_hour();
    assert_eq!(world.view().serving_alive().count(), 5, "{steps}");
}

#[test]
fn another_pool_gets_a_node_while_the_zone_of_a_pool_is_lost() {
    let mut world = World::new(intent(3));
    world.intent.pools = vec![pool("a", 1), pool("b", 1), pool("c", 1)];
    let zones = [("a", "z1"), ("b", "z2"), ("c", "z3")];
    world.pool_zones = zones.map(|(pool, zone)| (pool.to_owned(), zone.to_owned())).into();
    world.set_machines(4);
    world.run(100);
    world.create_table();
    world.lose("kv-c-0-0", 400);
    let lost = world.run(100);
    assert_eq!(world.view().under_replicated, 0, "{lost}");
    world.restore_machines();
    assert_snapshot!(format!("{lost}---\n{}", world.run(100)));
    world.assert_healthy_on(&["m1", "m2", "m3"]);
}

#[test]
fn a_changed_spread_recreates_each_pending_pod_once() {
    let mut world = World::on_machines(3);
    world.pool_zones.insert("b".to_owned(), "a zone without machines".to_owned());
    world.intent.pools.push(pool("b", 1));
    world.run_for_an_hour();
    "another spread".clone_into(&mut world.intent.start);
    let steps = world.run(100);
    let restarts: Vec<_> = steps.lines().filter(|line| line.contains("- restart")).collect();
    assert!(matches!(restarts[..], [restart] if restart.contains("kv-b-0-0")), "{steps}");
}

#[test]
fn a_new_node_with_another_priority_class_avoids_the_machines_of_the_others() {
    let mut world = World::on_machines(3);
    world.intent.pools.push(PoolIntent { priority_class: Some("database".to_owned()), ..pool("b", 1) });
    let steps = world.run_for_an_hour();
    assert!(world.pod_mut("kv-b-0-0").is_unschedulable(), "{steps}");
    assert!(steps.contains("change only that class first"), "{steps}");

    world.intent.pools[0].priority_class = Some("database".to_owned());
    "two".clone_into(&mut world.intent.pools[0].inputs);
    let steps = world.run_for_an_hour();
    assert_eq!(world.view().nodes.len(), 4, "{steps}");
}

#[test]
fn a_pending_pod_gets_a_priority_class_only_together_with_its_exclusions() {
    let mut world = World::on_machines(3);
    world.full.extend(["m1", "m2", "m3"].map(str::to_owned));
    world.intent.pools.push(pool("b", 1));
    world.run(10);
    assert!(world.pod_mut("kv-b-0-0").is_unschedulable());
    world.intent.pools[1].priority_class = Some("database".to_owned());
    "two".clone_into(&mut world.intent.pools[1].inputs);
    for _ in 0..10 {
        world.advance();
        for pod in world.observed.pods.iter().filter(|pod| pod.priority_class.is_some()) {
            let excluded = world.observed.placement(&pod.seat).map(|own| own.excluded_machines.len());
            assert_eq!(excluded, Some(3), "{}", world.transcript);
        }
    }
    assert!(world.observed.pods.iter().any(|pod| pod.priority_class.is_some()), "{}", world.transcript);
}

#[test]
fn a_node_leaves_a_cordoned_machine_while_a_scale_down_is_blocked() {
    let mut world = local(4);
    world.intent.pools[0].replicas = 2;
    world.cordon("m2");
    let steps = world.run(100);
    assert!(world.view().node_named("kv-a-1-0").is_none(), "{steps}");
    assert_eq!((world.view().nodes.len(), world.view().under_replicated), (3, 0), "{steps}");
}

#[test]
fn a_kept_claim_does_not_block_a_repair() {
    let mut world = World::settled(4);
    world.set_machines(5);
    world.bind_volumes();
    world.intent.claims_when_scaled = Retention::Retain;
    world.intent.pools[0].replicas = 3;
    world.run(100);
    world.cordon("m4");
    world.lose("kv-a-0-0", 400);
    let steps = world.run(100);
    assert_eq!(world.node_mut("kv-a-4-0").host, "m5", "{steps}");
    assert_eq!(world.view().under_replicated, 0, "{steps}");
    assert_eq!(world.observed.claims.len(), 5, "{steps}");
}

#[test]
fn the_budget_allows_no_eviction_until_the_replicas_have_left_a_cordoned_machine() {
    let mut world = local(4);
    world.drain_machine("m2");
    for _ in 0..20 {
        world.advance();
        assert_eq!(world.view().under_replicated, 0, "{}", world.transcript);
    }
    assert_snapshot!(world.run(100));
    world.assert_healthy_on(&["m1", "m3", "m4"]);
}

#[test]
fn a_pending_pod_of_another_pool_does_not_stop_the_move_off_a_cordoned_machine() {
    let mut world = local(4);
    world.pool_zones.insert("b".to_owned(), "a zone without machines".to_owned());
    world.intent.pools.push(pool("b", 1));
    world.run_for_an_hour();
    world.drain_machine("m2");
    for _ in 0..100 {
        world.advance();
        assert_eq!(world.view().under_replicated, 0, "{}", world.transcript);
    }
    assert!(world.view().node_named("kv-a-1-0").is_none(), "{}", world.transcript);
}

/// Otherwise the machine could never be restarted.
#[test]
fn a_node_that_cannot_be_replaced_may_be_evicted() {
    let mut world = local(3);
    world.cordon("m2");
    world.run(100);
    assert!(world.plan().holds_evictions, "an autoscaler may still add a machine");
    world.wait(300);
    assert!(!world.plan().holds_evictions);
    world.drain_machine("m2");
    world.run_for_an_hour();
    world.restore_machines();
    world.run(100);
    world.assert_healthy_on(&["m1", "m2", "m3"]);
    assert!(world.view().tombstones.is_empty());
}

#[test]
fn all_machines_are_drained_one_after_the_other() {
    let mut world = local(6);
    for machine in ["m1", "m2", "m3"] {
        world.drain_machine(machine);
        world.settle();
        world.run(100);
    }
    world.assert_healthy_on(&["m4", "m5", "m6"]);
}

#[test]
fn a_node_whose_volume_can_follow_is_not_replaced_for_a_drain() {
    let mut world = World::on_machines(5);
    world.drain_machine("m2");
    let steps = world.run_for_an_hour();
    assert!(!steps.contains("  - "), "{steps}");
    world.assert_healthy_on(&["m1", "m3", "m5"]);
}

#[test]
fn a_lost_or_drained_machine_is_not_reported_as_an_update() {
    for fault in [World::lose_machine, World::drain_machine] {
        let mut world = local(3);
        world.intent.restarted_at = Some("monday".to_owned());
        world.run(100);
        fault(&mut world, "m2");
        for _ in 0..150 {
            world.advance();
            assert_ne!(world.plan().operation, Some(Operation::Roll), "{}", world.plan());
        }
    }
}

#[test]
fn only_the_pod_of_a_node_that_nobody_reaches_is_marked_as_not_ready() {
    let mut world = local(3);
    let identity = std::mem::take(&mut world.pod_mut("kv-a-1-0").identity);
    assert!(world.plan().is_empty(), "the other nodes reach it: {}", world.plan());
    world.node_mut("kv-a-1-0").alive = false;
    world.wait(4);
    assert!(world.plan().is_empty(), "{}", world.plan());
    world.wait(1);
    assert!(matches!(&world.plan().steps[..], [Step::MarkUnready { pod, .. }] if pod == "kv-a-1-0"));
    world.pod_mut("kv-a-1-0").identity = identity;
    assert!(world.plan().is_empty(), "the operator reaches it: {}", world.plan());
}

#[test]
fn a_replacement_is_only_added_if_repair_is_enabled() {
    let mut world = World::on_machines(4);
    world.intent.repair.enabled = false;
    world.lose("kv-a-2-0", 400);
    let plan = world.plan();
    assert!(plan.is_empty() && plan.to_string().contains("set repair.mode to Enabled"), "{plan}");
    world.intent.repair.enabled = true;
    world.run_until(100, |step| matches!(step, Step::Join { .. }));
    // The pool has one node too many, and must not give up one that works.
    world.intent.repair.enabled = false;
    world.run(100);
    world.assert_healthy_on(&["m1", "m2", "m4"]);
}

#[test]
fn a_replacement_that_has_just_joined_is_awaited() {
    let mut world = World::on_machines(4);
    world.lose("kv-a-2-0", 400);
    world.run_until(100, |step| matches!(step, Step::Join { .. }));
    world.node_mut("kv-a-3-0").alive = false;
    let plan = world.plan();
    assert_eq!(plan.problems, []);
    assert_eq!(plan.waiting_for.unwrap(), "kv-a-3-0 has not reported yet");
}

/// Kubernetes evicts the pod only after five minutes.
#[test]
fn a_pod_on_a_lost_machine_is_not_expected_to_join() {
    let mut world = World::settled(3);
    world.set_machines(5);
    world.intent.pools[0].replicas = 4;
    world.advance();
    assert_eq!(world.pod_mut("kv-a-3-0").machine.as_deref(), Some("m4"));
    world.lose_machine("m4");
    world.settle();
    world.run(100);
    world.assert_healthy_on(&["m1", "m2", "m3", "m5"]);
}

#[test]
fn a_replacement_avoids_a_silent_machine_that_kubernetes_considers_ready() {
    let mut world = local(4);
    world.cut_off.insert("m3".to_owned());
    world.run_for_an_hour();
    assert_eq!(world.node_mut("kv-a-3-0").host, "m4");
    assert_eq!(world.view().under_replicated, 0);
}

/// The scheduler prefers that machine, because its zone has no other node.
#[test]
fn a_replacement_that_fails_on_a_broken_disk_is_tried_on_another_machine() {
    for disk in [BrokenDisk::Provisions, BrokenDisk::CannotProvision] {
        let mut world = local(4);
        world.broken_disks.insert("m3".to_owned(), disk);
        let steps = world.run_for_an_hour();
        assert_eq!(world.view().under_replicated, 0, "{disk:?}\n{steps}");
        assert_eq!(world.node_mut("kv-a-4-0").host, "m4");
    }
}

/// After the repair, a pod for a better spread keeps failing on the broken disk.
#[test]
fn a_broken_disk_without_a_node_does_not_roll_back_an_update() {
    let mut world = local(4);
    world.broken_disks.insert("m3".to_owned(), BrokenDisk::Provisions);
    world.run_for_an_hour();
    "two".clone_into(&mut world.intent.pools[0].inputs);
    let steps = world.run_for_an_hour();
    let ready = world.observed.pods.iter().filter(|pod| pod.ready && pod.inputs == "two");
    assert_eq!(ready.count(), 3, "{steps}");
}

#[test]
fn only_three_machines_are_tried_if_new_pods_fail_everywhere() {
    let mut world = local(9);
    world.cut_off.extend((3..=9).map(|number| format!("m{number}")));
    let steps = world.run_for_an_hour();
    assert_eq!(steps.matches("create StatefulSet").count(), 3, "{steps}");
    assert!(world.plan().to_string().contains("did not become ready in time on machine m4"), "{steps}");
}

#[test]
fn a_replacement_continues_if_its_first_report_is_late() {
    let mut world = local(4);
    world.lose("kv-a-2-0", 400);
    world.run_until(100, |step| matches!(step, Step::Join { .. }));
    // A new metadata leader counts from the beginning.
    world.node_mut("kv-a-2-0").unreachable_seconds = 1;
    world.node_mut("kv-a-3-0").alive = false;
    world.run(100);
    world.assert_healthy_on(&["m1", "m2", "m4"]);
}

/// The scheduler does not choose again.
#[test]
fn a_claim_that_waits_for_a_volume_on_a_lost_machine_is_given_up() {
    let mut world = with_pending_replacement();
    world.claim_mut("data-kv-a-3-0").machines = Some(["m3".to_owned()].into());
    world.add_machine("z3");
    world.run(100);
    world.assert_healthy_on(&["m1", "m2", "m4"]);
}

#[test]
fn an_unbound_claim_is_created_again_with_a_lower_size() {
    let mut world = with_pending_replacement();
    world.intent.pools[0].storage = 5 * GIB;
    world.run(100);
    let sizes: Vec<u64> = world.observed.claims.iter().map(|claim| claim.requested / GIB).collect();
    assert_eq!(sizes, [5; 4], "the other nodes are replaced");
}

/// The new volume can be on the same machine.
#[test]
fn a_failing_disk_is_drained_before_its_volume_is_deleted() {
    let mut world = World::on_machines(3);
    world.node_mut("kv-a-1-0").disk_failing = true;
    assert_snapshot!(world.run(100));
    world.assert_healthy_on(&["m1", "m2", "m3"]);
}

#[test]
fn a_failing_local_disk_is_replaced_on_a_free_machine_of_its_zone() {
    let mut world = local(4);
    world.node_mut("kv-a-0-0").disk_failing = true;
    world.run_for_an_hour();
    world.assert_healthy_on(&["m2", "m3", "m4"]);
}

#[test]
fn two_failing_disks_are_replaced() {
    let mut world = World::on_machines(4);
    for name in ["kv-a-1-0", "kv-a-2-0"] {
        world.node_mut(name).disk_failing = true;
    }
    let steps = world.run_for_an_hour();
    assert_eq!(world.view().tombstones, [id(2), id(3)].into(), "{steps}");
    world.assert_healthy_on(&["m1", "m2", "m3"]);
}

#[test]
fn a_failing_disk_does_not_delay_the_replacement_of_a_lost_node() {
    for lost in ["kv-a-1-0", "kv-a-2-0"] {
        let mut world = World::on_machines(5);
        let old = ["kv-a-1-0", lost].map(|name| world.node_mut(name).id);
        world.node_mut("kv-a-1-0").disk_failing = true;
        world.lose(lost, 400);
        let steps = world.run_for_an_hour();
        assert!(old.iter().all(|node| world.view().tombstones.contains(node)), "{lost}:\n{steps}");
        assert!(world.view().serving_alive().count() >= 3, "{lost}:\n{steps}");
    }
}

#[test]
fn a_failing_disk_that_cannot_be_drained_is_reported_with_the_cause() {
    let mut world = World::on_machines(3);
    world.full.insert("m2".to_owned());
    world.node_mut("kv-a-1-0").disk_failing = true;
    world.run_for_an_hour();
    let plan = world.plan().to_string();
    assert!(
        plan.contains("kv-a-1-0 must be replaced, because its disk is failing; kv-a-3-0 is pending"),
        "{plan}"
    );

    world.full.clear();
    world.drains_end = false;
    world.run(100);
    // The data plane finds no move.
    world.view_mut().balanced = true;
    let plan = world.plan().to_string();
    assert!(plan.contains("no room for the replicas of kv-a-1-0: raise storage.size"), "{plan}");
}

#[test]
fn the_claim_of_a_node_that_serves_again_is_not_marked_as_drained() {
    let mut world = World::settled(4);
    world.intent.pools[0].replicas = 3;
    world.run_until(100, |step| matches!(step, Step::MarkDrained { .. }));
    world.intent.pools[0].replicas = 4;
    let steps = world.run(100);
    assert!(steps.contains("undrain"), "{steps}");
    assert!(world.observed.claims.iter().all(|claim| claim.drained_node.is_none()), "{steps}");
}

/// Its volume may have the only copy of writes.
#[test]
fn the_claim_of_a_node_that_a_recovery_has_removed_is_kept() {
    let mut world = local(4);
    world.lose("kv-a-2-0", 1);
    world.view_mut().nodes.remove(&id(3));
    world.view_mut().tombstones.insert(id(3));
    // A recovery also takes the node out of its groups.
    world.partitions.iter_mut().for_each(|voters| voters.retain(|voter| *voter != id(3)));
    let steps = world.run_for_an_hour();
    assert_eq!(world.view().serving_alive().count(), 3, "{steps}");
    assert_eq!(world.claim_mut("data-kv-a-2-0").removed_node, Some(id(3)), "{steps}");
}

#[test]
fn a_pending_replacement_does_not_join_on_the_machine_of_a_pod_that_restarts() {
    let mut world = with_pending_replacement();
    world.delete_pod("kv-a-1-0");
    world.settle();
    assert_eq!(world.pod_mut("kv-a-3-0").machine.as_deref(), Some("m2"));
    let steps = world.run_for_an_hour();
    assert!(steps.contains("delete StatefulSet kv-a-3") && !steps.contains("- join"), "{steps}");
}

#[test]
fn a_pending_replacement_gives_up_the_room_that_a_majority_needs() {
    let mut world = with_pending_replacement();
    world.delete_pod("kv-a-1-0");
    world.full.insert("m2".to_owned());
    world.settle();
    let steps = world.run(100);
    assert!(steps.contains("scale StatefulSet kv-a-3 to 0 pods"), "{steps}");
}

#[test]
fn a_volume_that_is_not_provisioned_is_named_and_stops_nothing() {
    let mut world = with_pending_replacement();
    world.pod_mut("kv-a-3-0").problem.clear();
    world.pod_mut("kv-a-3-0").warning = Some("the quota of disks is exceeded".to_owned());
    world.wait(1_000);
    let plan = world.plan();
    assert_eq!(plan.operation, None, "{plan}");
    assert!(
        plan.is_empty() && plan.to_string().contains("waits for its volume: the quota of disks is exceeded"),
        "{plan}"
    );
}

#[test]
fn pods_stay_in_the_service_if_most_nodes_are_silent() {
    let mut world = World::settled(5);
    for (name, expected) in [("kv-a-4-0", 1), ("kv-a-3-0", 2), ("kv-a-2-0", 0)] {
        world.lose(name, 10);
        world.pod_mut(name).ready = true;
        let plan = world.plan();
        let marked = plan.steps.iter().filter(|step| matches!(step, Step::MarkUnready { .. }));
        assert_eq!(marked.count(), expected, "{plan}");
    }
}
