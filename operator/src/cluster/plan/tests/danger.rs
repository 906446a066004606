//! Situations in which the removal of a node could lose data or availability.

use insta::assert_snapshot;
use placement::NodeState;

use super::world::{World, id, pool, seat};
use crate::cluster::observed::{CurrentRun, Identity, ObservedCluster};
use crate::cluster::plan::{Operation, plan};
use crate::dataplane::DataPlane;

#[test]
fn an_unknown_node_is_never_removed() {
    let mut world = World::settled(4);
    world.intent.pools[0].replicas = 3;
    // The node is neither listed nor known to be removed.
    world.view_mut().nodes.remove(&id(4));
    assert_snapshot!(world.plan().to_string());
    // The data plane does not respond at all.
    world.observed.data = DataPlane::Unknown;
    assert!(world.plan().is_empty());
}

#[test]
fn an_outdated_label_does_not_skip_a_drain() {
    let mut world = World::settled(4);
    world.intent.pools[0].replicas = 3;
    // The claim's label names a node that was removed long ago. Another node uses the claim now.
    let old = id(99);
    world.view_mut().tombstones.insert(old);
    world.claim_mut("data-kv-a-3-0").node = Some(old);
    assert_snapshot!(world.run(50));
}

#[test]
fn a_node_that_opens_its_data_is_not_replaced() {
    let mut world = World::settled(4);
    let pod = world.pod_mut("kv-a-1-0");
    pod.ready = false;
    pod.created = 0;
    pod.identity = Identity::Unknown;
    pod.running = Some(CurrentRun { since: 0, has_started: false });
    let node = world.node_mut("kv-a-1-0");
    node.alive = false;
    node.unreachable_seconds = 10_000;
    assert!(world.plan().is_empty(), "{}", world.plan());
    let mut crashed = world.observed.clone();
    crashed.pods.iter_mut().for_each(|pod| pod.running = None);
    let plan = plan(&world.intent, &crashed).to_string();
    assert!(plan.contains("drain kv-a-1-0: it has been unreachable for too long"), "{plan}");
    // The container's state is outdated if its machine is lost.
    world.lose("kv-a-1-0", 10_000);
    assert!(world.plan().to_string().contains("drain kv-a-1-0"), "{}", world.plan());
}

/// A drain may be stuck because there are too few nodes. It must not block the addition of a node.
#[test]
fn a_node_can_be_added_while_another_one_cannot_be_drained() {
    let mut world = World::settled(4);
    world.drains_end = false;
    world.lose("kv-a-3-0", 400);
    world.run(50);
    world.intent.pools[0].replicas = 5;
    let healing = world.run(50);
    world.drains_end = true;
    assert_snapshot!(format!("{healing}---\n{}", world.run(50)));

    let mut world = World::settled(4);
    world.drains_end = false;
    world.intent.pools[0].replicas = 3;
    world.run(50);
    world.intent.pools.push(pool("b", 1));
    world.run(50);
    assert!(world.view().node_named("kv-b-0-0").is_some(), "it joins while kv-a-3-0 is being drained");
}

#[test]
fn a_lost_node_is_replaced_after_the_delay_and_does_not_rejoin() {
    let mut world = World::settled(4);
    world.lose("kv-a-3-0", 200);
    assert!(world.plan().is_empty());
    assert_eq!(world.plan().requeue, Some(3), "it may return at any time");
    world.node_mut("kv-a-3-0").unreachable_seconds = 300;
    let replaced = world.run_until(50, |step| step.name() == "remove");
    // The machine returns, and the node finds out that it was removed.
    world.restore_machines();
    world.settle();
    assert_eq!(world.pod_mut("kv-a-3-0").identity, Identity::NoCluster);
    assert_snapshot!(format!("{replaced}---\n{}", world.run(50)));
}

#[test]
fn a_young_pod_on_a_lost_machine_is_not_waited_for() {
    let mut world = World::settled(4);
    world.lose("kv-a-3-0", 400);
    world.pod_mut("kv-a-3-0").created = world.observed.now - 10;
    assert!(world.plan().to_string().contains("drain kv-a-3-0"), "{}", world.plan());
    world.observed.machines.get_mut("m4").unwrap().ready = true;
    assert!(world.plan().is_empty(), "it may just be starting");
}

/// The metadata leader counts a node as unreachable from its join until its first report.
#[test]
fn a_node_that_has_just_joined_is_not_replaced() {
    let mut world = World::settled(4);
    world.intent.repair.delay = 1;
    world.lose("kv-a-3-0", 4);
    // The pod has joined before Kubernetes reports its machine as ready.
    world.pod_mut("kv-a-3-0").identity = Identity::Node(id(4));
    assert!(world.plan().is_empty(), "{}", world.plan());
    world.wait(1);
    assert!(world.plan().to_string().contains("drain kv-a-3-0"), "{}", world.plan());
}

#[test]
fn no_recovery_is_advised_for_nodes_that_open_their_data() {
    let mut world = World::settled(5);
    for name in ["kv-a-2-0", "kv-a-3-0"] {
        world.pod_mut(name).running = Some(CurrentRun { since: 0, has_started: false });
    }
    world.settle();
    world.wait(1_000);
    assert_eq!(world.plan().problems, []);
    world.lose_machine("m4");
    assert!(world.plan().to_string().contains("no majority without kv-a-3-0:"), "{}", world.plan());
}

#[test]
fn a_lost_node_is_kept_if_its_replicas_cannot_be_rebuilt() {
    let mut world = World::settled(3);
    world.observed.machines.retain(|name, _| name.as_str() <= "m3");
    world.lose("kv-a-2-0", 400);
    assert_snapshot!(world.run(50));
}

#[test]
fn lost_nodes_keep_their_data_while_a_partition_has_no_majority() {
    let mut world = World::settled(5);
    world.lose("kv-a-2-0", 400);
    world.lose("kv-a-3-0", 400);
    world.intent.pools[0].inputs = "two".to_owned();
    world.intent.pools[0].replicas = 4;
    assert_snapshot!(world.run(80));
    assert!(world.view().tombstones.is_empty());
}

#[test]
fn a_lost_table_with_one_replica_ends_with_the_advice_to_recover() {
    let mut world = World::settled(3);
    world.partitions.push([id(3)].into());
    world.lose("kv-a-2-0", 400);
    world.run_for_an_hour();
    let plan = world.plan();
    assert!(matches!(plan.operation, None | Some(Operation::Rebalance)), "it would hide the advice: {plan}");
    assert!(plan.problems[0].message.contains("no majority without kv-a-2-0:"), "{plan}");
    assert!(world.view().tombstones.is_empty());
}

#[test]
fn a_node_that_comes_back_while_it_is_replaced_stays() {
    let mut world = World::settled(4);
    world.set_machines(4);
    world.drains_end = false;
    world.lose("kv-a-3-0", 400);
    world.run(50);
    assert_eq!(world.node_mut("kv-a-3-0").state, NodeState::Draining);
    let pod = world.pod_mut("kv-a-3-0");
    pod.ready = true;
    pod.identity = Identity::Node(id(4));
    world.observed.machines.get_mut("m4").unwrap().ready = true;
    assert_snapshot!(world.run(50));
}

#[test]
fn a_stateful_set_scaled_down_by_another_client_is_restored_without_repair() {
    let mut world = World::settled(5);
    for ordinal in 2..5 {
        world.set_mut(&seat("a", ordinal)).replicas = 0;
    }
    world.observed.pods.retain(|pod| pod.seat.ordinal < 2);
    for node in world.view_mut().nodes.values_mut().filter(|node| node.name.as_str() > "kv-a-1-0") {
        node.alive = false;
        node.unreachable_seconds = 1_000;
    }
    assert_snapshot!(world.run(50));
    assert!(world.view().tombstones.is_empty());
}

#[test]
fn a_stateful_set_scaled_down_below_the_quorum_is_restored() {
    let mut world = World::settled(3);
    for ordinal in 1..3 {
        world.set_mut(&seat("a", ordinal)).replicas = 0;
    }
    world.observed.pods.retain(|pod| pod.seat.ordinal < 1);
    world.lose_quorum();
    world.run(50);
    assert_eq!(world.observed.pods.iter().filter(|pod| pod.ready).count(), 3);
}

#[test]
fn a_pod_that_never_joined_is_force_deleted_on_a_lost_machine() {
    let mut world = World::settled(4);
    world.lose("kv-a-3-0", 400);
    world.pod_mut("kv-a-3-0").deleting = true;
    world.claim_mut("data-kv-a-3-0").node = None;
    assert!(!world.plan().to_string().contains("force-delete"), "it is listed: {}", world.plan());
    world.view_mut().nodes.remove(&id(4));
    assert!(world.plan().to_string().contains("force-delete pod kv-a-3-0"), "{}", world.plan());
}

#[test]
fn an_operator_that_exits_at_any_step_resumes_there() {
    let changes: [fn(&mut World); 3] = [
        |world| world.intent.pools[0].replicas = 3,
        |world| world.intent.pools[0].inputs = "two".to_owned(),
        |world| world.lose("kv-a-3-0", 400),
    ];
    for change in changes {
        let mut changed = World::settled(4);
        change(&mut changed);
        let mut whole = changed.clone();
        let mut steps = Vec::new();
        whole.run_until(100, |step| {
            steps.push(step.clone());
            false
        });
        assert!(!steps.is_empty());
        for last in steps {
            let mut world = changed.clone();
            world.run_until(100, |step| *step == last);
            world.run(100);
            let summary = |world: &World| {
                let ObservedCluster { pods, claims, sets, templates, .. } = world.observed.clone();
                let pods: Vec<_> = pods.into_iter().map(|pod| (pod.name, pod.inputs, pod.ready)).collect();
                (pods, claims.len(), sets, templates, world.view().nodes.len())
            };
            assert_eq!(summary(&world), summary(&whole), "after {last}");
        }
    }
}
