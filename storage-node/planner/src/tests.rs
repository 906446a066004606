//! Snapshots of plans as text, and the planning time for a large cluster.

use std::time::{Duration, Instant};

use placement::{Move, NodeState, PartitionMap, Role, apply};

use super::new_table::NotEnoughNodes;
use super::test_cluster::{TestCluster, is_even, node};
use super::{Policy, place_table};

fn three_nodes() -> TestCluster {
    let mut sketch = TestCluster::with_zones(&["", "", ""]);
    sketch.add_table("orders", 8, 3);
    sketch
}

fn three_zones() -> TestCluster {
    let mut sketch = TestCluster::with_zones(&["a", "a", "b", "b", "c", "c"]);
    sketch.add_table("orders", 6, 3);
    sketch.add_table("users", 3, 3);
    sketch
}

#[test]
fn balanced() {
    insta::assert_snapshot!(three_nodes().render_plans());
}

#[test]
fn fourth_node_added() {
    let mut sketch = three_nodes();
    sketch.add_node("", "");
    insta::assert_snapshot!(sketch.render_plans());
}

#[test]
fn node_drained() {
    let mut sketch = TestCluster::with_zones(&["", "", "", ""]);
    sketch.add_table("orders", 8, 3);
    sketch.set_state(2, NodeState::Draining);
    insta::assert_snapshot!(sketch.render_plans());
}

#[test]
fn drain_without_room() {
    let mut sketch = three_nodes();
    sketch.set_state(2, NodeState::Draining);
    insta::assert_snapshot!(sketch.render_plans());
}

#[test]
fn node_removed() {
    let mut sketch = three_zones();
    sketch.set_state(6, NodeState::Removed);
    insta::assert_snapshot!(sketch.render_plans());
}

#[test]
fn three_zones_of_two() {
    insta::assert_snapshot!(three_zones().render_plans());
}

#[test]
fn zones_became_known() {
    let mut sketch = TestCluster::with_zones(&[""; 6]);
    sketch.add_table("orders", 6, 3);
    for (known, zone) in sketch.map.nodes.values_mut().zip(["a", "a", "b", "b", "c", "c"]) {
        zone.clone_into(&mut known.zone);
    }
    insta::assert_snapshot!(sketch.render_plans());
}

#[test]
fn zone_lost() {
    let mut sketch = three_zones();
    sketch.set_state(5, NodeState::Draining);
    sketch.set_state(6, NodeState::Draining);
    insta::assert_snapshot!(sketch.render_plans());
}

#[test]
fn zones_uneven() {
    let mut sketch = TestCluster::with_zones(&["a", "b", "c"]);
    sketch.add_table("orders", 8, 3);
    for zone in ["a", "a", "b"] {
        sketch.add_node(zone, "");
    }
    insta::assert_snapshot!(sketch.render_plans());
}

#[test]
fn leaders_skewed() {
    let mut sketch = three_nodes();
    sketch.leaders.values_mut().for_each(|leader| *leader = node(1));
    insta::assert_snapshot!(sketch.render_plans());
}

#[test]
fn replicas_raised() {
    let mut sketch = TestCluster::with_zones(&["a", "b", "c", "c"]);
    sketch.add_table("orders", 4, 1);
    sketch.set_replicas(3);
    insta::assert_snapshot!(sketch.render_plans());
}

#[test]
fn replicas_lowered() {
    let mut sketch = three_nodes();
    sketch.set_replicas(1);
    insta::assert_snapshot!(sketch.render_plans());
}

#[test]
fn hosts_shared() {
    let mut sketch = TestCluster::default();
    for host in ["x", "x", "x", "y", "z"] {
        sketch.add_node("", host);
    }
    let places: Vec<_> = (0..4).map(|_| vec![node(1), node(2), node(4)]).collect();
    sketch.add_table_at("orders", 3, &places);
    insta::assert_snapshot!(sketch.render_plans());
}

#[test]
fn a_partition_with_a_move_in_progress_gets_no_other_move() {
    let mut sketch = three_nodes();
    sketch.add_node("", "");
    for partition in sketch.map.partitions.values_mut() {
        partition.replicas[0].role = Role::Learner;
    }
    sketch.set_state(3, NodeState::Draining);
    assert_eq!(sketch.plan(), []);
}

#[test]
fn an_unreachable_node_receives_nothing() {
    let mut sketch = three_nodes();
    sketch.add_node("", "");
    sketch.policy.unreachable.insert(node(4));
    assert_eq!(sketch.plan(), []);
}

#[test]
fn without_balancing_a_plan_has_only_required_moves() {
    let mut sketch = three_nodes();
    sketch.add_node("", "");
    sketch.leaders.values_mut().for_each(|leader| *leader = node(1));
    sketch.policy = Policy { balance_replicas: false, balance_leaders: false, ..Policy::default() };
    assert_eq!(sketch.plan(), []);
    sketch.set_state(1, NodeState::Draining);
    let moves = sketch.plan();
    assert_eq!(moves.len(), 8);
    assert!(moves.iter().all(|mv| matches!(mv, Move::Replace { from, .. } if *from == node(1))), "{moves:?}");
}

#[test]
fn leadership_leaves_a_draining_node_even_if_the_replica_cannot() {
    let mut sketch = three_nodes();
    sketch.set_state(1, NodeState::Draining);
    sketch.execute_all_plans();
    assert!(sketch.leaders.values().all(|leader| *leader != node(1)));
    assert!(is_even(&sketch.leader_counts()));
}

#[test]
fn each_table_is_balanced_separately() {
    let mut sketch = TestCluster::with_zones(&["", "", ""]);
    sketch.add_table("orders", 12, 3);
    sketch.add_table("users", 12, 3);
    sketch.add_node("", "");
    sketch.execute_all_plans();
    for table in sketch.map.tables.keys() {
        let on_new =
            sketch.map.partitions_of(*table).iter().filter(|p| p.replica_on(node(4)).is_some()).count();
        assert_eq!(on_new, 9);
    }
}

#[test]
fn small_tables_have_their_leaders_on_different_nodes() {
    let mut sketch = TestCluster::with_zones(&["", "", ""]);
    (0..6).for_each(|number| sketch.add_table(&format!("t{number}"), 1, 3));
    assert_eq!(sketch.leader_counts(), [2, 2, 2]);
}

#[test]
fn a_table_needs_a_node_for_each_replica() {
    let mut sketch = three_nodes();
    assert_eq!(place_table(&sketch.map, 4, 5), Err(NotEnoughNodes { replicas: 5, serving: 3 }));
    sketch.set_state(1, NodeState::Draining);
    let rejected = place_table(&sketch.map, 4, 3).unwrap_err();
    assert_eq!(
        rejected.to_string(),
        "3 replicas need 3 serving nodes, and there are 2: add nodes, or ask for fewer replicas"
    );
    assert_eq!(place_table(&PartitionMap::default(), 0, 0), Ok(vec![]));
}

#[test]
fn full_nodes_get_no_more_replicas_if_others_have_room() {
    let mut sketch = TestCluster::with_zones(&["", "", "", ""]);
    sketch.map.nodes.get_mut(&node(1)).unwrap().max_replicas = 4;
    sketch.add_table("orders", 16, 3);
    assert_eq!(sketch.replica_counts()[0], 4);
    let moves_replicas = |moves: Vec<Move>| moves.iter().any(|mv| !matches!(mv, Move::TransferLeader { .. }));
    assert!(!moves_replicas(sketch.plan()), "the node is not filled up for balance either");
    sketch.map.nodes.get_mut(&node(1)).unwrap().max_replicas = 0;
    assert!(moves_replicas(sketch.plan()));

    // A replica is never left out: drains and repairs must succeed.
    sketch.map.nodes.values_mut().for_each(|known| known.max_replicas = 1);
    sketch.set_state(2, NodeState::Draining);
    sketch.execute_all_plans();
    let drained =
        |part: &placement::map::Partition| part.replicas.len() == 3 && part.replica_on(node(2)).is_none();
    assert!(sketch.map.partitions.values().all(drained));
}

#[test]
fn moves_that_do_not_match_the_map_have_no_effect() {
    let sketch = three_nodes();
    let partition = *sketch.map.partitions.keys().next().unwrap();
    let there = Move::Add { partition, to: node(1) };
    assert_eq!(apply(&sketch.map, &[there]), sketch.map);
}

/// Each plan takes 0.7 to 1 s on two cores without much optimisation, and 20 ms if the cluster is
/// balanced. Only `make bench-limits` enforces the limit.
#[test]
#[ignore = "make test-exhaustive"]
#[expect(clippy::disallowed_methods, reason = "it measures real time")]
fn a_large_cluster_is_planned_quickly() {
    let zones: Vec<&str> = (0..90).map(|number| ["a", "b", "c"][number % 3]).collect();
    let mut sketch = TestCluster::with_zones(&zones);
    let checks_limit = std::env::var_os("E2E_LIMITS").is_some_and(|value| value == "yes");
    let measure = |what: &str, work: &mut dyn FnMut()| {
        let start = Instant::now();
        work();
        let took = start.elapsed();
        eprintln!("{what}: {took:?}");
        assert!(!checks_limit || took < Duration::from_secs(10), "{what}: {took:?}");
    };
    measure("placing 10,000 partitions", &mut || sketch.add_table("orders", 10_000, 3));
    measure("planning a balanced cluster", &mut || assert_eq!(sketch.plan(), []));
    for number in 0..10 {
        sketch.add_node(["a", "b", "c"][number % 3], "");
    }
    measure("planning with ten more nodes", &mut || assert!(sketch.plan().len() <= 3_000));
    sketch.set_state(1, NodeState::Draining);
    measure("planning with a drained node", &mut || assert!(sketch.plan().len() > 3_000));
    sketch.map.nodes.values_mut().for_each(|known| known.zone.clear());
    measure("planning without zones", &mut || assert!(!sketch.plan().is_empty()));
    sketch.leaders.values_mut().for_each(|leader| *leader = node(2));
    measure("planning with all leaders on one node", &mut || assert!(!sketch.plan().is_empty()));
}
