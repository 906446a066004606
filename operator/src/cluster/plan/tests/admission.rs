//! Pods that the API server rejects. A pod takes 4 of a quota, a small one 2, and a large one 6.

use insta::assert_snapshot;

use super::world::{World, intent, pool};

fn declare(world: &mut World, inputs: &str) {
    inputs.clone_into(&mut world.intent.pools[0].inputs);
}

/// The inputs of the pods that are ready, in the order of their names.
fn ready(world: &World) -> Vec<&str> {
    let mut pods: Vec<_> = world.observed.pods.iter().filter(|pod| pod.ready).collect();
    pods.sort_by_key(|pod| &pod.name);
    pods.iter().map(|pod| pod.inputs.as_str()).collect()
}

fn evict(world: &mut World, name: &str) {
    world.observed.pods.retain(|pod| pod.name != name);
}

#[test]
fn a_new_cluster_reports_the_rejection_of_each_spec_and_starts_with_a_corrected_one() {
    let mut world = World::new(intent(3));
    world.forbidden = vec!["one".to_owned(), "two".to_owned()];
    let first = world.run(80);
    declare(&mut world, "two");
    assert_snapshot!(format!("{first}---\n{}", world.run(80)));
    declare(&mut world, "three");
    world.run(80);
    assert_eq!(ready(&world), ["three"; 3]);
}

#[test]
fn a_new_cluster_that_fits_partly_is_created_once_all_pods_fit() {
    let mut world = World::new(intent(3));
    world.quota = Some(8);
    let transcript = world.run(80);
    assert!(transcript.contains("kv-a-2-0 cannot be created") && !transcript.contains("create the cluster"));
    declare(&mut world, "small");
    world.run(80);
    assert_eq!(ready(&world), ["small"; 3]);
}

#[test]
fn an_update_stops_at_the_pod_that_does_not_fit_and_continues_with_a_higher_quota() {
    let mut world = World::settled(3);
    world.quota = Some(14);
    declare(&mut world, "large");
    assert_snapshot!(world.run(80));
    assert_eq!(ready(&world), ["one", "large", "one"]);
    world.quota = Some(18);
    world.run(80);
    assert_eq!(ready(&world), ["large"; 3]);
}

#[test]
fn a_rejected_change_does_not_reach_the_pod_of_an_eviction() {
    let mut world = World::settled(3);
    world.forbidden = vec!["two".to_owned()];
    declare(&mut world, "two");
    world.run(80);
    evict(&mut world, "kv-a-0-0");
    world.settle();
    assert_eq!(ready(&world), ["one"; 3]);
}

#[test]
fn a_change_is_rolled_back_if_an_evicted_pod_does_not_fit_with_it() {
    let mut world = World::settled(3);
    world.quota = Some(14);
    declare(&mut world, "large");
    world.run(80);
    evict(&mut world, "kv-a-0-0");
    assert_snapshot!(world.run(80));
    assert_eq!(ready(&world), ["one", "large", "one"]);
}

#[test]
fn a_change_is_rolled_back_if_only_the_stateful_set_is_rejected() {
    let mut world = World::settled(3);
    world.forbidden_later = vec!["two".to_owned()];
    declare(&mut world, "two");
    assert_snapshot!(world.run(80));
    assert_eq!(ready(&world), ["one"; 3]);
}

#[test]
fn a_change_is_kept_if_the_last_good_template_does_not_fit_either() {
    let mut world = World::settled(3);
    declare(&mut world, "two");
    world.run_until(80, |step| step.name() == "restart-pod");
    world.quota = Some(8);
    world.run(80);
    world.wait(1_000);
    // The `StatefulSet` would not notice this for a long time.
    world.quota = None;
    world.run(80);
    assert_eq!(ready(&world), ["two"; 3]);
}

#[test]
fn new_pods_that_do_not_fit_never_take_the_room_of_a_node() {
    let mut world = World::settled(3);
    world.quota = Some(16);
    world.intent.pools[0].replicas = 6;
    assert_snapshot!(world.run(80));
    evict(&mut world, "kv-a-0-0");
    world.settle();
    assert!(world.view().nodes.values().all(|node| node.alive));
    declare(&mut world, "small");
    world.run(200);
    assert_eq!(ready(&world), ["small"; 6]);
}

#[test]
fn a_pool_that_shrinks_makes_room_for_one_that_grows() {
    let mut world = World::settled(3);
    world.intent.pools.push(pool("b", 3));
    world.run(80);
    world.quota = Some(24);
    declare(&mut world, "large");
    "small".clone_into(&mut world.intent.pools[1].inputs);
    world.run(200);
    assert_eq!(ready(&world), ["large", "large", "large", "small", "small", "small"]);
}

#[test]
fn a_corrected_spec_reaches_the_rejected_pod_of_a_replacement() {
    let mut world = World::on_machines(4);
    world.quota = Some(14);
    world.lose("kv-a-2-0", 400);
    let transcript = world.run(80);
    assert!(transcript.contains("kv-a-3-0 cannot be created: exceeded quota"), "{transcript}");
    declare(&mut world, "small");
    world.run_until(80, |step| step.name() == "remove");
    assert!(world.view().node_named("kv-a-3-0").is_some() && world.view().node_named("kv-a-2-0").is_none());
}

#[test]
fn no_node_is_fenced_or_replaced_if_the_next_pod_would_be_rejected() {
    let mut world = World::settled(3);
    world.forbidden = vec!["one".to_owned()];
    world.pod_mut("kv-a-1-0").machine = Some("m1".to_owned());
    let plan = world.plan();
    let shared = plan.spread_obstacle.as_ref().unwrap();
    assert!(plan.is_empty() && shared.ends_with("cannot be created: a policy forbids one"), "{plan}");
    world.intent.fence.nodes.insert("kv-a-2-0".to_owned());
    let plan = world.plan();
    assert!(plan.is_empty() && plan.to_string().contains("kv-a-2-0 is not restarted"), "{plan}");
}

#[test]
fn a_rejected_claim_stops_neither_the_admitted_nodes_nor_an_update() {
    let mut world = World::settled(3);
    world.claim_quota = Some(4);
    world.intent.pools[0].replicas = 5;
    world.run(80);
    declare(&mut world, "two");
    world.run(80);
    assert_eq!(ready(&world), ["two"; 4]);
    assert_eq!(world.plan().problems[0].message, "kv-a-4-0 cannot be created: exceeded quota for claims");
    world.claim_quota = None;
    world.run(80);
    assert_eq!(ready(&world), ["two"; 5]);
}
