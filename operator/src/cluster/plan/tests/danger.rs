//! Failures and other situations that could lose data or availability.

use crds::cluster::Retention;
use insta::assert_snapshot;
use placement::{ClusterId, Move, NodeState, PartitionId};
use uuid::Uuid;

use super::world::{World, id, intent, pool};
use crate::cluster::intent::Intent;
use crate::cluster::observed::{Identity, Recorded, Running, Volume};
use crate::cluster::plan::{Step, Template, plan};
use crate::dataplane::DataPlane;

/// A change of the world, such as a new spec.
type Change<'a> = &'a dyn Fn(&mut World);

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
    world.observed.claims.iter_mut().find(|claim| claim.name == "data-kv-a-3").unwrap().node = Some(old);
    assert_snapshot!(world.run(50));
}

#[test]
fn a_broken_change_affects_one_pod_and_a_corrected_one_continues() {
    let mut world = World::settled(3);
    world.broken = vec!["bad".to_owned()];
    world.intent.pools[0].inputs = "bad".to_owned();
    let broken = world.run(80);
    // A healthy pod that is evicted in the meantime restarts with the previous template.
    world.observed.pods.retain(|pod| pod.name != "kv-a-2");
    world.run(50);
    assert!(world.observed.pods.iter().all(|pod| pod.ready && pod.inputs == "one"));
    world.intent.pools[0].inputs = "three".to_owned();
    let corrected = world.run(80);
    assert_snapshot!(format!("{broken}---\n{corrected}"));
    assert!(world.observed.pods.iter().all(|pod| pod.ready && pod.inputs == "three"));
}

#[test]
fn a_broken_first_spec_is_corrected_at_once() {
    let mut world = World::new(intent(3));
    world.broken = vec!["one".to_owned()];
    let broken = world.run(50);
    world.intent.pools[0].inputs = "two".to_owned();
    let corrected = world.run(80);
    assert_snapshot!(format!("{broken}---\n{corrected}"));
    assert!(world.observed.pods.iter().all(|pod| pod.ready));
}

/// A cluster after a change that no pod starts with, and that was rolled back.
fn after_a_failed_change() -> World {
    let mut world = World::settled(3);
    world.broken = vec!["two".to_owned()];
    world.intent.pools[0].inputs = "two".to_owned();
    world.run(80);
    world
}

/// Only the pull secret was missing. New pull settings restart no running pods.
#[test]
fn pods_waiting_for_an_image_are_recreated_when_the_pull_settings_change() {
    let mut world = World::new(intent(3));
    world.broken = vec!["one".to_owned()];
    world.run(50);
    world.broken.clear();
    assert!(world.run(50).contains("kv-a-0 does not start"), "an existing pod keeps its pull settings");
    world.intent.pull = "with a secret".to_owned();
    world.run(80);
    assert!(world.observed.pods.iter().all(|pod| pod.ready));

    // A change that was rolled back because of the missing secret is retried and completed.
    let mut world = after_a_failed_change();
    assert_eq!(world.observed.sets["a"].failed_inputs.as_deref(), Some("two"));
    world.broken.clear();
    assert!(world.plan().is_empty(), "{}", world.plan());
    world.intent.pull = "with a secret".to_owned();
    world.run(80);
    assert!(world.observed.pods.iter().all(|pod| pod.ready && pod.inputs == "two"));

    // Running pods are not restarted.
    world.intent.pull = "with another one".to_owned();
    assert!(world.plan().is_empty(), "{}", world.plan());
}

/// The pod `kv-a-1` cannot pull the image of a changed template, which is not rolled back yet.
fn during_a_failing_change() -> World {
    let mut world = World::settled(3);
    world.broken = vec!["two".to_owned()];
    world.intent.pools[0].inputs = "two".to_owned();
    world.run_until(50, |step| step.name() == "roll-back-template");
    let set = world.observed.sets.get_mut("a").unwrap();
    (set.inputs, set.failed_inputs) = ("two".to_owned(), None);
    assert!(world.plan().to_string().contains("roll back pool a from template two to one"));
    world
}

#[test]
fn a_pod_that_is_recreated_with_new_pull_settings_causes_no_rollback() {
    let mut world = during_a_failing_change();
    world.intent.pull = "with a secret".to_owned();
    let plan = world.plan().to_string();
    assert!(plan.contains("restart kv-a-1") && !plan.contains("roll back"), "{plan}");
    world.intent.update.paused = true;
    assert!(world.plan().to_string().contains("roll back"), "the pod is not recreated: {}", world.plan());
}

#[test]
fn a_crashed_change_is_not_retried_with_another_pull_secret() {
    let mut world = after_a_failed_change();
    let failed = world.observed.recorded.failed_change.as_mut().unwrap();
    failed.problem = "CrashLoopBackOff: it exited with status 1".to_owned();
    world.intent.pull = "with a secret".to_owned();
    assert!(world.plan().is_empty(), "{}", world.plan());
}

#[test]
fn a_failing_change_is_rolled_back_early_if_another_node_is_down() {
    let mut world = during_a_failing_change();
    let now = world.observed.now;
    world.pod_mut("kv-a-1").created = now - 100;
    assert!(!world.plan().to_string().contains("roll back"), "{}", world.plan());
    world.lose_quorum();
    assert!(world.plan().to_string().contains("roll back"), "{}", world.plan());
    world.run(50);
    assert!(world.observed.pods.iter().all(|pod| pod.ready && pod.inputs == "one"));
}

#[test]
fn the_last_node_does_not_count_as_crashing_for_its_earlier_crashes() {
    let mut world = World::settled(3);
    let now = world.observed.now;
    world.intent.pools[0].inputs = "two".to_owned();
    world.lose_quorum();
    let pod = world.pod_mut("kv-a-0");
    pod.crashed_after = Some(3_000);
    pod.running = Some(Running { since: now - 1_000, has_started: true });
    assert!(world.plan().is_empty(), "{}", world.plan());
    world.pod_mut("kv-a-0").identity = Identity::Unknown;
    assert!(world.plan().to_string().contains("pods crash with it"), "{}", world.plan());
}

#[test]
fn a_change_is_not_rolled_back_because_its_pod_is_cut_off() {
    let mut world = World::settled(3);
    let now = world.observed.now;
    world.intent.pools[0].inputs = "two".to_owned();
    world.observed.sets.get_mut("a").unwrap().inputs = "two".to_owned();
    let pod = world.pod_mut("kv-a-1");
    pod.inputs = "two".to_owned();
    pod.running = Some(Running { since: now, has_started: true });
    pod.ready = false;
    pod.unready_since = now + 30;
    world.wait(10_000);
    assert!(world.plan().to_string().contains("roll back"), "the others reach it: {}", world.plan());
    world.node_mut("kv-a-1").alive = false;
    assert!(!world.plan().to_string().contains("roll back"), "{}", world.plan());
    world.pod_mut("kv-a-1").unready_since = now;
    assert!(world.plan().to_string().contains("roll back"), "it was never ready: {}", world.plan());
}

/// The older program could not read the data.
#[test]
fn no_change_is_rolled_back_after_the_cluster_version_was_raised() {
    let mut world = during_a_failing_change();
    world.view_mut().cluster_version = 2;
    assert!(world.plan().is_empty(), "{}", world.plan());
}

/// It would start again from the beginning.
#[test]
fn a_node_that_opens_its_data_is_left_to_start() {
    let mut world = World::settled(3);
    world.intent.pools[0].inputs = "two".to_owned();
    world.run_until(50, |step| step.name() == "switch-template");
    // The timeout has passed since the other nodes became ready.
    world.observed.now += 10_000;
    let running = |has_started| Some(Running { since: 0, has_started });
    let pod = world.pod_mut("kv-a-1");
    (pod.inputs, pod.ready, pod.created, pod.running) = ("two".to_owned(), false, 0, running(false));
    assert!(world.plan().is_empty(), "{}", world.plan());
    world.pod_mut("kv-a-1").running = running(true);
    assert!(world.plan().to_string().contains("roll back"), "{}", world.plan());
    // Without a majority, the other nodes are the cause. The timeout starts when they are back.
    world.pod_mut("kv-a-2").ready_since = world.observed.now - 10;
    assert!(world.plan().is_empty(), "{}", world.plan());
}

#[test]
fn a_node_that_opens_its_data_is_not_replaced() {
    let mut world = World::settled(4);
    let pod = world.pod_mut("kv-a-1");
    (pod.ready, pod.created, pod.identity) = (false, 0, Identity::Unknown);
    pod.running = Some(Running { since: 0, has_started: false });
    let node = world.node_mut("kv-a-1");
    (node.alive, node.unreachable_seconds) = (false, 10_000);
    assert!(world.plan().is_empty(), "{}", world.plan());
    let mut crashed = world.observed.clone();
    crashed.pods.iter_mut().for_each(|pod| pod.running = None);
    let plan = plan(&world.intent, &crashed).to_string();
    assert!(plan.contains("drain kv-a-1: it has been unreachable for too long"), "{plan}");
    // The container's state is outdated if its machine is lost.
    world.lose("kv-a-1", 10_000);
    assert!(world.plan().to_string().contains("drain kv-a-1"), "{}", world.plan());
}

#[test]
fn nodes_that_run_out_of_memory_get_more_without_a_majority() {
    let mut world = World::settled(3);
    world.crashing = vec!["one".to_owned(), "two".to_owned()];
    world.run(50);
    assert_eq!(world.observed.data, DataPlane::Unknown);
    assert_eq!(world.observed.sets["a"].good_inputs, None, "a change must not be rolled back to it");

    world.intent.pools[0].inputs = "two".to_owned();
    world.run(50);
    let changed = world.observed.pods.iter().filter(|pod| pod.inputs == "two").count();
    assert_eq!(changed, 1, "the change does not help, so the others do not get it");
    let waits = world.plan().waiting_for.unwrap_or_default();
    assert!(waits.contains("kv-a-0 tests the changed template"), "{waits}");
    world.observed.now += 10_000;
    assert!(world.plan().is_empty(), "a change is not given up without a majority: {}", world.plan());

    world.intent.pools[0].inputs = "three".to_owned();
    assert_snapshot!(world.run(80));
    assert!(world.observed.pods.iter().all(|pod| pod.ready && pod.inputs == "three"));
}

#[test]
fn the_next_crashing_pod_is_replaced_once_the_last_one_has_outlived_its_crash() {
    let mut world = World::settled(3);
    world.crashing = vec!["one".to_owned()];
    world.run(50);
    world.intent.pools[0].inputs = "two".to_owned();
    world.observed.sets.get_mut("a").unwrap().inputs = "two".to_owned();
    let now = world.observed.now;
    let run = |seconds| Some(Running { since: now - seconds, has_started: true });
    // The first pod has the changed template. It runs, but is not ready.
    let pod = world.pod_mut("kv-a-0");
    (pod.inputs, pod.crashed_after, pod.running) = ("two".to_owned(), None, run(60));
    assert!(world.plan().is_empty(), "{}", world.plan());
    world.pod_mut("kv-a-0").running = run(61);
    let next = world.plan().to_string();
    assert!(next.contains("restart kv-a-1: it is in a crash loop"), "{next}");
    // A container that runs between two crashes has not outlived the last one.
    world.pod_mut("kv-a-1").running = run(60);
    assert!(world.plan().to_string().contains("restart kv-a-1"), "{}", world.plan());
    world.pod_mut("kv-a-1").running = run(61);
    assert!(world.plan().to_string().contains("restart kv-a-2"), "{}", world.plan());
}

#[test]
fn a_cluster_whose_volumes_are_lost_is_not_created_again() {
    let mut world = World::settled(3);
    world.delete_all_claims_and_pods();
    let end = world.run(50);
    assert!(end.contains("VolumesMissing: the volumes of 0 of 3 nodes are left"), "{end}");
    assert!(end.contains("(lost: kv-a-0, kv-a-1, kv-a-2)"), "{end}");
    assert_eq!(world.observed.pods.len(), 3, "new, empty pods run");
}

#[test]
fn claims_of_removed_nodes_do_not_replace_lost_ones() {
    let mut world = World::settled(5);
    world.intent.claims_when_scaled = Retention::Retain;
    world.intent.pools[0].replicas = 3;
    world.run(80);
    world.delete_claim_and_pod("kv-a-0");
    world.delete_claim_and_pod("kv-a-1");
    world.lose_quorum();
    let end = world.run(50);
    assert!(end.contains("VolumesMissing: the volumes of 1 of 3 nodes are left"), "{end}");
}

#[test]
fn a_cluster_restarts_while_a_lost_volume_is_being_replaced() {
    let mut world = World::settled(3);
    world.replace_volume("kv-a-1");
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

/// The meta group has three members, whatever the number of nodes.
#[test]
fn the_loss_of_the_meta_group_is_found_although_most_volumes_are_left() {
    let mut world = World::settled(5);
    world.delete_claim_and_pod("kv-a-0");
    world.delete_claim_and_pod("kv-a-1");
    world.lose_quorum();
    world.observed.now += 1_000;
    assert!(world.plan().problems.is_empty(), "a new leader may be elected: {}", world.plan());
    world.observed.recorded.unavailable_since = Some(world.observed.now - 100);
    let plan = world.plan().to_string();
    assert!(plan.contains("VolumesMissing: the volumes of 3 of 5 nodes are left"), "{plan}");
}

#[test]
fn hibernated_nodes_restart_with_the_current_spec() {
    let mut world = World::settled(3);
    world.intent.hibernate = true;
    world.run(50);
    world.lose_quorum();
    world.intent.hibernate = false;
    world.intent.pools[0].inputs = "two".to_owned();
    assert_eq!(world.plan().sets["a"].template, Template::Declared);
    let mut failed = world.observed.clone();
    failed.sets.get_mut("a").unwrap().failed_inputs = Some("two".to_owned());
    let template = plan(&world.intent, &failed).sets["a"].template.clone();
    assert_eq!(template, Template::Current, "a change that has failed is not tried on all nodes");
    world.run(50);
    assert!(world.observed.pods.iter().all(|pod| pod.ready && pod.inputs == "two"));
}

#[test]
fn a_wrong_storage_class_is_corrected_before_there_are_volumes() {
    let mut first = intent(3);
    first.pools[0].storage_class = Some("fsat".to_owned());
    let mut world = World::new(first);
    world.run_until(50, |step| step.name() == "scale-stateful-set");
    world.observed.claims.iter_mut().for_each(|claim| claim.volume = Volume::Pending);
    world.intent.pools[0].storage_class = Some("fast".to_owned());
    let corrected = world.run(50);
    let at = |step: &str| corrected.find(step).unwrap_or_else(|| panic!("no {step:?} in {corrected}"));
    // The `StatefulSet` would create the old claims again.
    assert!(at("delete the empty pool a") < at("delete claim data-kv-a-0"));
    assert!(world.observed.claims.iter().all(|claim| claim.class.as_deref() == Some("fast")));
    assert!(world.observed.pods.iter().all(|pod| pod.ready));
    // Volumes that exist are never replaced.
    world.intent.pools[0].storage_class = Some("other".to_owned());
    assert!(world.plan().is_empty(), "{}", world.plan());
}

#[test]
fn restored_claims_may_have_another_storage_class() {
    let mut world = World::settled(3);
    world.observed.claims.iter_mut().for_each(|claim| claim.volume = Volume::Pending);
    world.intent.pools[0].storage_class = Some("fast".to_owned());
    assert!(world.plan().to_string().contains("delete the empty pool a"), "{}", world.plan());
    world.observed.claims[1].volume = Volume::Restoring;
    assert!(world.plan().is_empty(), "{}", world.plan());
}

#[test]
fn a_pod_whose_claim_was_deleted_becomes_a_new_node() {
    let mut world = World::settled(4);
    world.delete_claim_and_pod("kv-a-2");
    assert_snapshot!(world.run(50));
    assert!(world.view().tombstones.contains(&id(3)));
    assert_eq!(world.view().nodes.len(), 4);
}

#[test]
fn a_pod_whose_claim_was_deleted_becomes_a_new_node_without_a_spare_node() {
    let mut world = World::settled(3);
    world.delete_claim_and_pod("kv-a-2");
    assert_snapshot!(world.run(50));
}

/// A drain may be stuck because there are too few nodes. It must not block the addition of a node.
#[test]
fn a_node_can_be_added_while_another_one_cannot_be_drained() {
    let mut world = World::settled(4);
    world.drains_end = false;
    world.lose("kv-a-3", 400);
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
    assert!(world.view().node_named("kv-b-0").is_some(), "it joins while kv-a-3 is being drained");
}

#[test]
fn a_lost_node_is_replaced_after_the_delay_and_rejoins_when_it_returns() {
    let mut world = World::settled(4);
    world.lose("kv-a-3", 200);
    assert!(world.plan().is_empty());
    assert_eq!(world.plan().requeue, Some(3), "it may return at any time");
    world.node_mut("kv-a-3").unreachable_seconds = 300;
    let replaced = world.run(50);
    // Kubernetes deletes the pod; the machine is still lost.
    world.pod_mut("kv-a-3").deleting = true;
    let force_deleted = world.plan().to_string();
    // The machine returns, and the node finds out that it was removed.
    world.observed.machines.get_mut("m4").unwrap().ready = true;
    let pod = world.pod_mut("kv-a-3");
    (pod.deleting, pod.identity) = (false, Identity::NoCluster);
    let returned = world.run(50);
    assert_snapshot!(format!("{replaced}---\n{force_deleted}---\n{returned}"));
}

#[test]
fn a_young_pod_on_a_lost_machine_is_not_waited_for() {
    let mut world = World::settled(4);
    world.lose("kv-a-3", 400);
    world.pod_mut("kv-a-3").created = world.observed.now - 10;
    assert!(world.plan().to_string().contains("drain kv-a-3"), "{}", world.plan());
    world.observed.machines.get_mut("m4").unwrap().ready = true;
    assert!(world.plan().is_empty(), "it may just be starting");
}

#[test]
fn a_node_that_has_just_joined_is_not_replaced() {
    let mut world = World::settled(4);
    world.lose("kv-a-3", 400);
    // The pod runs again and has just joined, before Kubernetes reports the machine as ready.
    world.pod_mut("kv-a-3").identity = Identity::Node(id(4));
    world.node_mut("kv-a-3").replicas = 0;
    assert!(world.plan().is_empty(), "{}", world.plan());
    world.node_mut("kv-a-3").replicas = 1;
    assert!(world.plan().to_string().contains("drain kv-a-3"), "{}", world.plan());
}

#[test]
fn a_lost_node_is_kept_if_its_replicas_cannot_be_rebuilt() {
    let mut world = World::settled(3);
    world.observed.machines.retain(|name, _| name.as_str() <= "m3");
    world.lose("kv-a-2", 400);
    assert_snapshot!(world.plan().to_string());
}

#[test]
fn nothing_is_repaired_while_two_failures_are_unexplained() {
    let mut world = World::settled(5);
    world.lose("kv-a-2", 400);
    world.lose("kv-a-3", 400);
    world.intent.pools[0].inputs = "two".to_owned();
    world.intent.pools[0].replicas = 4;
    assert_snapshot!(world.plan().to_string());
}

#[test]
fn a_node_that_comes_back_while_it_is_replaced_stays() {
    let mut world = World::settled(4);
    world.drains_end = false;
    world.lose("kv-a-3", 400);
    world.run(50);
    assert_eq!(world.node_mut("kv-a-3").state, NodeState::Draining);
    let pod = world.pod_mut("kv-a-3");
    (pod.ready, pod.identity) = (true, Identity::Node(id(4)));
    world.observed.machines.get_mut("m4").unwrap().ready = true;
    assert_snapshot!(world.run(50));
}

#[test]
fn a_cluster_is_never_created_over_existing_claims() {
    let mut world = World::settled(3);
    // The KVCluster was deleted with its claims retained, and is created again.
    world.observed.sets.clear();
    world.observed.pods.clear();
    world.observed.data = DataPlane::Unknown;
    world.observed.recorded = Recorded::default();
    world.intent.uid = ClusterId(Uuid::from_u128(0xc2));
    let all = world.plan().to_string();
    world.observed.claims.truncate(1);
    world.observed.claims[0].seat.ordinal = 2;
    let few = world.plan().to_string();
    world.observed.claims[0].node = None;
    world.observed.claims[0].seat.ordinal = 0;
    world.observed.claims[0].first = false;
    world.intent.pools[0].replicas = 1;
    world.observed.sets.insert(
        "a".to_owned(),
        crate::cluster::observed::Set { replicas: 1, inputs: "one".to_owned(), ..Default::default() },
    );
    let unknown = world.plan().to_string();
    assert_snapshot!(format!("all are there\n{all}one of three\n{few}unlabelled\n{unknown}"));
}

#[test]
fn no_pool_is_lost_when_the_end_of_hibernation_is_interrupted() {
    let two_pools = |intent: &mut Intent| intent.pools = vec![pool("a", 3), pool("b", 2)];
    // Pool b is removed from the spec during hibernation: its nodes restart and are then drained.
    let only_a = |intent: &mut Intent| intent.pools = vec![pool("a", 3)];
    let changes: [&dyn Fn(&mut Intent); 2] = [&two_pools, &only_a];
    for (after, change) in [(0, changes[0]), (1, changes[0]), (0, changes[1]), (1, changes[1])] {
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
fn a_stateful_set_scaled_down_by_another_client_is_restored_without_repair() {
    let mut world = World::settled(5);
    world.observed.sets.get_mut("a").unwrap().replicas = 2;
    world.observed.pods.retain(|pod| pod.seat.ordinal < 2);
    for node in world.view_mut().nodes.values_mut().filter(|node| node.name.as_str() > "kv-a-1") {
        (node.alive, node.unreachable_seconds) = (false, 1_000);
    }
    assert_snapshot!(world.run(50));
    assert!(world.view().tombstones.is_empty());
}

#[test]
fn a_stateful_set_scaled_down_below_the_quorum_is_restored() {
    let mut world = World::settled(3);
    world.observed.sets.get_mut("a").unwrap().replicas = 1;
    world.observed.pods.retain(|pod| pod.seat.ordinal < 1);
    world.lose_quorum();
    world.run(50);
    assert_eq!(world.observed.pods.iter().filter(|pod| pod.ready).count(), 3);
}

/// Otherwise the next new pod would get an outdated template.
#[test]
fn new_pods_use_the_template_that_all_pods_have() {
    let mut world = World::settled(3);
    world.intent.pools[0].inputs = "two".to_owned();
    world.run_until(50, |step| step.name() == "switch-template");
    world.intent.pools[0].inputs = "one".to_owned();
    world.run(50);
    assert_eq!(world.observed.sets["a"].inputs, "one", "the change was reverted");

    world.intent.pools[0].inputs = "two".to_owned();
    world.run(80);
    let set = world.observed.sets.get_mut("a").unwrap();
    (set.inputs, set.failed_inputs) = ("one".to_owned(), Some("two".to_owned()));
    world.run(50);
    let set = &world.observed.sets["a"];
    assert_eq!(
        (set.inputs.as_str(), set.failed_inputs.as_deref()),
        ("two", None),
        "the last pod became ready after all"
    );
}

#[test]
fn a_pod_that_runs_without_becoming_ready_gets_the_last_good_template() {
    let mut world = World::settled(3);
    world.intent.pools[0].inputs = "two".to_owned();
    let set = world.observed.sets.get_mut("a").unwrap();
    set.failed_inputs = Some("two".to_owned());
    let pod = world.pod_mut("kv-a-2");
    (pod.inputs, pod.ready, pod.created) = ("two".to_owned(), false, 0);
    let plan = world.plan().to_string();
    assert!(plan.contains("restart kv-a-2: once it has no leaders and a restart is safe"), "{plan}");
    let end = world.run(50);
    assert!(end.contains("RolledBack"), "{end}");
    assert!(world.observed.pods.iter().all(|pod| pod.ready && pod.inputs == "one"));
}

#[test]
fn missing_replicas_are_added_so_that_a_pod_can_restart() {
    let mut world = World::settled(3);
    world.intent.pools[0].inputs = "two".to_owned();
    world.propose(
        Move::Add { partition: PartitionId(1), to: id(2) },
        "partition 1 of orders: a new replica on kv-a-1",
    );
    let plan = world.plan().to_string();
    let (restart, moves) = (plan.find("restart kv-a"), plan.find("start 1 move:"));
    assert!(restart.is_some() && moves > restart, "the moves start even if the restart is blocked: {plan}");
}

#[test]
fn a_correction_reaches_a_pod_that_never_ran_while_another_node_cannot_be_drained() {
    let mut world = World::settled(6);
    world.broken = vec!["bad".to_owned()];
    world.intent.pools[0].inputs = "bad".to_owned();
    world.run_until(80, |step| step.name() == "roll-back-template");
    world.intent.update.paused = true;
    let broken = world.observed.pods.iter().find(|pod| !pod.ready).unwrap().name.clone();
    let other = world.observed.pods.iter().find(|pod| pod.ready).unwrap().name.clone();
    world.drains_end = false;
    world.lose(&other, 400);
    world.run(50);
    assert_eq!(world.node_mut(&other).state, NodeState::Draining);
    world.intent.update.paused = false;
    world.intent.pools[0].inputs = "three".to_owned();
    world.run(50);
    let pod = world.pod_mut(&broken);
    assert_eq!((pod.inputs.as_str(), pod.ready), ("three", true));
}

#[test]
fn a_pod_that_never_joined_is_force_deleted_on_a_lost_machine() {
    let mut world = World::settled(4);
    world.lose("kv-a-3", 400);
    world.pod_mut("kv-a-3").deleting = true;
    world.observed.claims.iter_mut().find(|claim| claim.name == "data-kv-a-3").unwrap().node = None;
    assert!(!world.plan().to_string().contains("force-delete"), "it is listed: {}", world.plan());
    world.view_mut().nodes.remove(&id(4));
    assert!(world.plan().to_string().contains("force-delete pod kv-a-3"), "{}", world.plan());
}

#[test]
fn a_bad_template_is_rolled_back_while_the_cluster_is_growing() {
    let mut world = World::settled(3);
    world.broken = vec!["bad".to_owned()];
    world.intent.pools[0].inputs = "bad".to_owned();
    world.run_until(50, |step| step.name() == "restart-pod");
    world.intent.pools[0].replicas = 4;
    assert_snapshot!(world.run(80));
    assert_eq!(world.observed.sets["a"].inputs, "one");
}

#[test]
fn a_lost_machine_does_not_block_an_update_of_the_other_pods() {
    let mut world = World::settled(4);
    world.lose("kv-a-3", 400);
    world.run(50);
    world.pod_mut("kv-a-3").deleting = true;
    // The data plane does not confirm that this node was removed.
    world.observed.claims.iter_mut().find(|claim| claim.name == "data-kv-a-3").unwrap().node = Some(id(99));
    world.intent.pools[0].inputs = "two".to_owned();
    assert_snapshot!(world.run(80));
    let changed = world.observed.pods.iter().filter(|pod| pod.ready && pod.inputs == "two").count();
    assert_eq!((changed, world.observed.sets["a"].good_inputs.as_deref()), (3, Some("two")));
}

#[test]
fn the_timeout_restarts_when_a_changed_pod_stops_being_ready() {
    let mut world = World::settled(3);
    world.intent.pools[0].inputs = "two".to_owned();
    let mut restarted = 0;
    world.run_until(50, |step| {
        restarted += usize::from(step.name() == "restart-pod");
        restarted == 2
    });
    let now = world.observed.now + 5_000;
    world.observed.now = now;
    let pod = world.observed.pods.iter_mut().find(|pod| pod.inputs == "two").unwrap();
    (pod.ready, pod.unready_since) = (false, now - 10);
    assert!(!world.plan().to_string().contains("roll back"), "{}", world.plan());
    let pod = world.observed.pods.iter_mut().find(|pod| pod.inputs == "two").unwrap();
    pod.unready_since = now - 700;
    assert!(world.plan().to_string().contains("roll back"), "{}", world.plan());
}

#[test]
fn an_update_continues_if_leaders_do_not_return() {
    let mut world = World::settled(3);
    let transfer = |to| Move::TransferLeader { partition: PartitionId(1), from: id(1), to };
    world.intent.pools[0].inputs = "two".to_owned();
    world.observed.sets.get_mut("a").unwrap().inputs = "two".to_owned();
    let now = world.observed.now;
    let pod = world.pod_mut("kv-a-1");
    (pod.inputs, pod.created) = ("two".to_owned(), now - 100);
    world.node_mut("kv-a-1").leaders = 0;
    world.propose(transfer(id(2)), "partition 1 of orders: leader from kv-a-0 to kv-a-1");
    assert!(world.plan().to_string().contains("start 1 move:"), "{}", world.plan());
    world.pod_mut("kv-a-1").created = now - 700;
    assert!(world.plan().to_string().contains("restart kv-a-2"), "{}", world.plan());
}

#[test]
fn a_claim_of_another_cluster_is_not_deleted() {
    let mut world = World::settled(4);
    world.intent.pools[0].replicas = 3;
    let claim = world.observed.claims.iter_mut().find(|claim| claim.name == "data-kv-a-3").unwrap();
    claim.cluster = Some(ClusterId(Uuid::from_u128(0xdead)));
    world.run(50);
    assert_eq!(world.observed.claims.len(), 4);
}

#[test]
fn an_operator_that_exits_at_any_step_resumes_there() {
    let shrink = |world: &mut World| {
        world.intent.pools[0].replicas = 3;
        world.intent.claims_when_scaled = Retention::Delete;
    };
    let roll = |world: &mut World| world.intent.pools[0].inputs = "two".to_owned();
    let shrink: Change<'_> = &shrink;
    for (name, change) in [("shrink", shrink), ("roll", &roll)] {
        let mut whole = World::settled(4);
        change(&mut whole);
        whole.run(100);
        let steps = [
            "drain",
            "remove",
            "scale-stateful-set",
            "delete-claim",
            "switch-template",
            "transfer-leaders",
            "restart-pod",
            "record-good-template",
        ];
        for at in steps {
            let mut world = World::settled(4);
            change(&mut world);
            world.run_until(100, |step: &Step| step.name() == at);
            world.run(100);
            let summary = |world: &World| {
                let pods: Vec<_> = world
                    .observed
                    .pods
                    .iter()
                    .map(|pod| (pod.name.clone(), pod.inputs.clone(), pod.ready))
                    .collect();
                (
                    pods.len(),
                    world.observed.claims.len(),
                    world.observed.sets.clone(),
                    world.view().nodes.len(),
                )
            };
            assert_eq!(summary(&world), summary(&whole), "{name} after {at}");
        }
    }
}
