//! Lost and foreign volumes, and clusters that start from existing claims.

use crds::cluster::Retention;
use insta::assert_snapshot;
use placement::ClusterId;
use uuid::Uuid;

use super::world::{World, id, intent, pool};
use crate::cluster::intent::Intent;
use crate::cluster::intent::PoolIntent;
use crate::cluster::observed::{RecordedStatus, Volume};
use crate::cluster::plan::Step;

#[test]
fn a_cluster_whose_volumes_are_lost_is_not_created_again() {
    let mut world = World::settled(3);
    world.delete_all_claims_and_pods();
    let end = world.run(50);
    assert!(end.contains("VolumesMissing: the volumes of 0 of 3 nodes are left"), "{end}");
    assert!(end.contains("(lost: kv-a-0-0, kv-a-1-0, kv-a-2-0)"), "{end}");
    assert_eq!(world.observed.pods.len(), 3, "new, empty pods run");
}

#[test]
fn claims_of_removed_nodes_do_not_replace_lost_ones() {
    let mut world = World::settled(5);
    world.intent.claims_when_scaled = Retention::Retain;
    world.intent.pools[0].replicas = 3;
    world.run(80);
    world.delete_claim_and_pod("kv-a-0-0");
    world.delete_claim_and_pod("kv-a-1-0");
    world.lose_quorum();
    let end = world.run(50);
    assert!(end.contains("VolumesMissing: the volumes of 1 of 3 nodes are left"), "{end}");
}

#[test]
fn a_cluster_restarts_while_a_lost_volume_is_being_replaced() {
    let mut world = World::settled(3);
    world.delete_claim_and_pod("kv-a-1-0");
    // The claim does not have the label of the new node yet.
    world.run_until(50, |step| step.name() == "join");
    world.crashing = vec!["one".to_owned()];
    world.settle();
    world.intent.hibernate = true;
    world.run(50);
    world.intent.hibernate = false;
    world.intent.pools[0].inputs = "two".to_owned();
    let end = world.run(80);
    assert_eq!(world.observed.pods.iter().filter(|pod| pod.ready).count(), 3, "{end}");
}

#[test]
fn a_hibernated_cluster_reports_a_lost_volume_and_a_lost_machine() {
    let mut world = World::settled(3);
    world.bind_volumes();
    world.intent.hibernate = true;
    world.run(50);
    assert_eq!(world.plan().problems, []);
    world.delete_claim_and_pod("kv-a-0-0");
    world.delete_machine("m2");
    let plan = world.plan().to_string();
    assert!(plan.contains("! VolumesMissing: ") && plan.contains("for kv-a-0-0, kv-a-1-0:"), "{plan}");
}

/// The meta group has three members, whatever the number of nodes.
#[test]
fn the_loss_of_the_meta_group_is_found_although_most_volumes_are_left() {
    let mut world = World::settled(5);
    world.delete_claim_and_pod("kv-a-0-0");
    world.delete_claim_and_pod("kv-a-1-0");
    world.lose_quorum();
    world.observed.now += 1_000;
    assert!(world.plan().problems.is_empty(), "a new leader may be elected: {}", world.plan());
    world.observed.recorded.unavailable_since = Some(world.observed.now - 100);
    let plan = world.plan().to_string();
    assert!(plan.contains("VolumesMissing: the volumes of 3 of 5 nodes are left"), "{plan}");
}

#[test]
fn a_wrong_storage_class_is_corrected_before_there_are_volumes() {
    let mut first = intent(3);
    first.pools[0].storage_class = Some("fsat".to_owned());
    let mut world = World::new(first);
    world.execute_plan(&world.plan(), |_| false);
    world.observed.claims.iter_mut().for_each(|claim| claim.missing_class.clone_from(&claim.class));
    world.run(50);
    world.intent.pools[0].storage_class = Some("fast".to_owned());
    let corrected = world.run(50);
    let at = |step: &str| corrected.find(step).unwrap_or_else(|| panic!("no {step:?} in {corrected}"));
    // The `StatefulSet` would create the old claims again.
    assert!(at("delete StatefulSet kv-a-0") < at("delete claim data-kv-a-0-0"));
    assert!(world.observed.claims.iter().all(|claim| claim.class.as_deref() == Some("fast")));
    assert!(world.observed.pods.iter().all(|pod| pod.ready));
    // A volume that exists is deleted only after its node was replaced.
    world.intent.pools[0].storage_class = Some("other".to_owned());
    assert!(!world.plan().to_string().contains("delete"), "{}", world.plan());
}

#[test]
fn a_wrong_size_or_attributes_class_is_corrected_before_there_are_volumes() {
    let mistakes: [fn(&mut PoolIntent); 2] =
        [|pool| pool.storage *= 1_000, |pool| pool.attributes_class = Some("fsat".to_owned())];
    for mistake in mistakes {
        let mut first = intent(3);
        first.pools[0].attributes_class = Some("fast".to_owned());
        let correct = first.clone();
        mistake(&mut first.pools[0]);
        let mut world = World::new(first);
        world.set_machines(0);
        world.run(50);
        world.intent = correct.clone();
        world.run(50);
        world.set_machines(3);
        let steps = world.run(50);
        assert!(!steps.contains("- drain"), "{steps}");
        let pool = &correct.pools[0];
        let claims = world.observed.claims.iter().map(|claim| (claim.requested, &claim.attributes_class));
        assert_eq!(claims.collect::<Vec<_>>(), [(pool.storage, &pool.attributes_class); 3]);
    }
}

#[test]
fn restored_claims_with_another_storage_class_are_not_deleted() {
    let mut world = World::settled(3);
    world.observed.claims.iter_mut().for_each(|claim| claim.volume = Volume::Pending);
    world.intent.pools[0].storage_class = Some("fast".to_owned());
    assert!(world.plan().to_string().contains("delete StatefulSet kv-a-0"), "{}", world.plan());
    world.observed.claims[1].volume = Volume::Restoring;
    assert!(!world.plan().to_string().contains("delete"), "{}", world.plan());
}

#[test]
fn a_pod_whose_claim_was_deleted_becomes_a_new_node() {
    let mut world = World::settled(4);
    world.delete_claim_and_pod("kv-a-2-0");
    assert_snapshot!(world.run(50));
    assert!(world.view().tombstones.contains(&id(3)));
    assert_eq!(world.view().nodes.len(), 4);
}

#[test]
fn a_pod_whose_claim_was_deleted_becomes_a_new_node_without_a_spare_node() {
    let mut world = World::settled(3);
    world.delete_claim_and_pod("kv-a-2-0");
    assert_snapshot!(world.run(50));
}

#[test]
fn a_cluster_is_never_created_over_existing_claims() {
    let mut world = World::settled(3);
    // The KVCluster was deleted with its claims retained, and is created again.
    world.observed.sets.clear();
    world.observed.templates.clear();
    world.observed.pods.clear();
    world.lose_quorum();
    world.observed.recorded = RecordedStatus::default();
    world.intent.uid = ClusterId(Uuid::from_u128(0xc2));
    let all = world.plan().to_string();
    world.observed.claims.truncate(1);
    let few = world.clone().run(50);
    world.observed.claims[0].node = None;
    world.observed.claims[0].first = false;
    world.intent.pools[0].replicas = 1;
    world.run_until(50, |step| step.name() == "create-stateful-set");
    let unknown = world.plan().to_string();
    assert_snapshot!(format!("all are there\n{all}one of three\n{few}unlabelled\n{unknown}"));
}

#[test]
fn no_pool_is_lost_when_the_end_of_hibernation_is_interrupted() {
    let two_pools = |intent: &mut Intent| intent.pools = vec![pool("a", 3), pool("b", 2)];
    // Pool b is removed from the spec during hibernation: its nodes restart and are then drained.
    let only_a = |intent: &mut Intent| intent.pools = vec![pool("a", 3)];
    let changes: [&dyn Fn(&mut Intent); 2] = [&two_pools, &only_a];
    for (after, change) in (0..5).flat_map(|after| changes.map(|change| (after, change))) {
        let mut first = intent(3);
        two_pools(&mut first);
        let mut world = World::new(first);
        world.run(80);
        world.intent.hibernate = true;
        world.run(50);
        world.lose_quorum();
        world.intent.hibernate = false;
        change(&mut world.intent);
        let mut started = 0;
        world.run_until(50, |step| {
            started += usize::from(matches!(step, Step::ScaleStatefulSet { .. }));
            started > after
        });
        world.run(100);
        let wanted = world.intent.nodes() as usize;
        assert_eq!(world.observed.pods.iter().filter(|pod| pod.ready).count(), wanted);
        assert_eq!(world.view().nodes.len(), wanted, "every node kept its identity or was drained");
        assert!(world.plan().is_empty());
    }
}

#[test]
fn a_claim_of_another_cluster_is_not_deleted() {
    let mut world = World::settled(4);
    world.intent.pools[0].replicas = 3;
    let claim = world.claim_mut("data-kv-a-3-0");
    claim.cluster = Some(ClusterId(Uuid::from_u128(0xdead)));
    world.run(50);
    assert_eq!(world.observed.claims.len(), 4);
}
