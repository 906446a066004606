//! Nodes that share a machine or a zone.

use crds::cluster::RebalanceMode;
use insta::assert_snapshot;

use super::world::{World, intent};
use crate::cluster::observed::Machine;

/// A cluster with local volumes that was created on this many machines.
fn created_on(machines: usize, nodes: u32) -> World {
    let mut world = World::new(intent(nodes));
    world.set_machines(machines);
    world.bind_volumes();
    world.run(100);
    world.create_table();
    world
}

#[test]
fn a_node_that_shares_a_machine_is_replaced_once() {
    let mut world = World::on_machines(4);
    world.pod_mut("kv-a-2-0").machine = Some("m1".to_owned());
    world.bind_volumes();
    assert_snapshot!(world.run(100));
    world.run_for_an_hour();
    world.assert_healthy_on(&["m1", "m2", "m3"]);
    assert_eq!(world.view().tombstones.len(), 1);
}

#[test]
fn a_pending_pod_asks_for_a_third_machine_and_blocks_nothing() {
    let mut world = created_on(2, 3);
    let steps = world.run_for_an_hour();
    assert!(!steps.contains("  - "), "{steps}");
    let plan = world.plan();
    assert!(plan.operation.is_none() && plan.problems.is_empty(), "{plan}");
    assert!(
        plan.to_string().contains("kv-a-2-0 shares machine m1 with another node: kv-a-3-0 is pending"),
        "{plan}"
    );

    world.intent.pools[0].inputs = "two".to_owned();
    let steps = world.run(100);
    assert!(world.observed.pods.iter().all(|pod| pod.inputs == "two"), "{steps}");
    world.autoscaled_zones.insert("z3".to_owned());
    world.run(100);
    world.assert_healthy_on(&["m1", "m2", "m3"]);
}

#[test]
fn kubernetes_on_a_single_machine_gets_no_further_pod() {
    let mut world = created_on(1, 3);
    world.run_for_an_hour();
    world.assert_healthy_on(&["m1"; 3]);
}

#[test]
fn a_node_leaves_a_crowded_zone_when_another_zone_has_a_machine() {
    let mut world = created_on(2, 3);
    world.add_machine("z1");
    world.run_for_an_hour();
    world.assert_healthy_on(&["m1", "m2", "m3"]);
    world.add_machine("z3");
    world.run_for_an_hour();
    world.assert_healthy_on(&["m1", "m2", "m4"]);
}

#[test]
fn a_shared_machine_is_only_reported_without_automatic_rebalancing() {
    for mode in [RebalanceMode::Manual, RebalanceMode::Disabled] {
        let mut world = World::on_machines(4);
        world.pod_mut("kv-a-2-0").machine = Some("m1".to_owned());
        world.intent.rebalance.mode = mode;
        let steps = world.run_for_an_hour();
        assert!(!steps.contains("  - ") && steps.contains("set rebalance.mode to Auto"), "{steps}");
    }
}

#[test]
fn nodes_may_share_machines_if_there_are_too_few() {
    let mut world = created_on(3, 5);
    // A machine that suits no pool, like that of a control plane, is no better place.
    world.observed.machines.insert("m4".to_owned(), Machine { ready: true, ..Machine::default() });
    world.assert_healthy_on(&["m1", "m1", "m2", "m2", "m3"]);
}

#[test]
fn a_scale_down_removes_a_node_that_shares_its_machine() {
    let mut world = World::settled(4);
    world.pod_mut("kv-a-0-0").machine = Some("m2".to_owned());
    world.intent.pools[0].replicas = 3;
    let steps = world.run(100);
    assert!(!steps.contains("create"), "{steps}");
    world.assert_healthy_on(&["m2", "m3", "m4"]);
}
