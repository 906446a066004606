//! Changes of the template that fail, or that meet another failure.

use insta::assert_snapshot;
use placement::{Move, NodeState, PartitionId};

use super::world::{World, id, intent};
use crate::cluster::observed::{CurrentRun, Identity};
use crate::cluster::plan::{Template, plan};
use crate::cluster::update::{FailedChange, FailureCause};
use crate::dataplane::DataPlane;

fn failure_of_two() -> FailedChange {
    let message = "CrashLoopBackOff: it exited with status 1".to_owned();
    FailedChange { inputs: "two".to_owned(), pod: "kv-a-1-0".to_owned(), cause: FailureCause::Other, message }
}

#[test]
fn a_broken_change_affects_one_pod_and_a_corrected_one_continues() {
    let mut world = World::settled(3);
    world.broken = vec!["bad".to_owned()];
    world.intent.pools[0].inputs = "bad".to_owned();
    let broken = world.run(80);
    // A healthy pod that is evicted in the meantime restarts with the previous template.
    world.observed.pods.retain(|pod| pod.name != "kv-a-2-0");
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

#[test]
fn a_failed_change_is_tried_again_after_it_was_reverted() {
    let mut world = after_a_failed_change();
    world.broken.clear();
    for inputs in ["one", "two"] {
        inputs.clone_into(&mut world.intent.pools[0].inputs);
        world.run(80);
        assert!(world.observed.pods.iter().all(|pod| pod.ready && pod.inputs == inputs), "{}", world.plan());
    }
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
    assert!(world.run(50).contains("kv-a-0-0 does not start"), "an existing pod keeps its pull settings");
    world.intent.start = "with a secret".to_owned();
    world.run(80);
    assert!(world.observed.pods.iter().all(|pod| pod.ready));

    // A change that was rolled back because of the missing secret is retried and completed.
    let mut world = after_a_failed_change();
    assert!(world.observed.templates["a"].update.failure_of("two").is_some());
    world.broken.clear();
    assert!(world.plan().is_empty(), "{}", world.plan());
    world.intent.start = "with a secret".to_owned();
    world.run(80);
    assert!(world.observed.pods.iter().all(|pod| pod.ready && pod.inputs == "two"));

    // Running pods are not restarted.
    world.intent.start = "with another one".to_owned();
    assert!(world.plan().is_empty(), "{}", world.plan());
}

/// The pod `kv-a-1-0` cannot pull the image of a changed template, which is not rolled back yet.
fn during_a_failing_change() -> World {
    let mut world = World::settled(3);
    world.broken = vec!["two".to_owned()];
    world.intent.pools[0].inputs = "two".to_owned();
    world.run_until(50, |step| step.name() == "roll-back-template");
    let template = world.template_mut("a");
    template.inputs = "two".to_owned();
    template.update.failed = None;
    assert!(world.plan().to_string().contains("roll back pool a from template two to one"));
    world
}

#[test]
fn a_pod_that_is_recreated_with_new_pull_settings_causes_no_rollback() {
    let mut world = during_a_failing_change();
    world.intent.start = "with a secret".to_owned();
    let plan = world.plan().to_string();
    assert!(plan.contains("restart kv-a-1-0") && !plan.contains("roll back"), "{plan}");
    world.intent.update.paused = true;
    assert!(world.plan().to_string().contains("roll back"), "the pod is not recreated: {}", world.plan());
}

#[test]
fn a_crashed_change_is_not_retried_with_another_pull_secret() {
    let mut world = after_a_failed_change();
    world.template_mut("a").update.failed = Some(failure_of_two());
    world.intent.start = "with a secret".to_owned();
    assert!(world.plan().is_empty(), "{}", world.plan());
}

#[test]
fn a_failing_change_is_rolled_back_early_if_another_node_is_down() {
    let mut world = during_a_failing_change();
    let now = world.observed.now;
    world.pod_mut("kv-a-1-0").created = now - 100;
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
    let pod = world.pod_mut("kv-a-0-0");
    pod.crashed_after = Some(3_000);
    pod.running = Some(CurrentRun { since: now - 1_000, has_started: true });
    assert!(world.plan().is_empty(), "{}", world.plan());
    world.pod_mut("kv-a-0-0").identity = Identity::Unknown;
    assert!(world.plan().to_string().contains("pods crash with it"), "{}", world.plan());
}

#[test]
fn a_change_is_not_rolled_back_because_its_pod_is_cut_off() {
    let mut world = World::settled(3);
    let now = world.observed.now;
    world.intent.pools[0].inputs = "two".to_owned();
    world.template_mut("a").inputs = "two".to_owned();
    let pod = world.pod_mut("kv-a-1-0");
    pod.inputs = "two".to_owned();
    pod.running = Some(CurrentRun { since: now, has_started: true });
    pod.ready = false;
    pod.unready_since = now + 30;
    world.wait(10_000);
    assert!(world.plan().to_string().contains("roll back"), "the others reach it: {}", world.plan());
    world.node_mut("kv-a-1-0").alive = false;
    assert!(!world.plan().to_string().contains("roll back"), "{}", world.plan());
    world.pod_mut("kv-a-1-0").unready_since = now;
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
    let running = |has_started| Some(CurrentRun { since: 0, has_started });
    let pod = world.pod_mut("kv-a-1-0");
    pod.inputs = "two".to_owned();
    pod.ready = false;
    pod.created = 0;
    pod.running = running(false);
    assert!(world.plan().is_empty(), "{}", world.plan());
    world.pod_mut("kv-a-1-0").running = running(true);
    assert!(world.plan().to_string().contains("roll back"), "{}", world.plan());
    // Without a majority, the other nodes are the cause. The timeout starts when they are back.
    world.pod_mut("kv-a-2-0").ready_since = world.observed.now - 10;
    assert!(world.plan().is_empty(), "{}", world.plan());
}

#[test]
fn nodes_that_run_out_of_memory_get_more_without_a_majority() {
    let mut world = World::settled(3);
    world.crashing = vec!["one".to_owned(), "two".to_owned()];
    world.run(50);
    assert_eq!(world.observed.data, DataPlane::Unknown);
    assert_eq!(world.observed.good_inputs("a"), None, "a change must not be rolled back to it");

    world.intent.pools[0].inputs = "two".to_owned();
    world.run(50);
    let changed = world.observed.pods.iter().filter(|pod| pod.inputs == "two").count();
    assert_eq!(changed, 1, "the change does not help, so the others do not get it");
    let waits = world.plan().waiting_for.unwrap_or_default();
    assert!(waits.contains("kv-a-0-0 tests the changed template"), "{waits}");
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
    world.template_mut("a").inputs = "two".to_owned();
    let now = world.observed.now;
    let run = |seconds| Some(CurrentRun { since: now - seconds, has_started: true });
    // The first pod has the changed template. It runs, but is not ready.
    let pod = world.pod_mut("kv-a-0-0");
    pod.inputs = "two".to_owned();
    pod.crashed_after = None;
    pod.running = run(60);
    assert!(world.plan().is_empty(), "{}", world.plan());
    world.pod_mut("kv-a-0-0").running = run(61);
    let next = world.plan().to_string();
    assert!(next.contains("restart kv-a-1-0: it is in a crash loop"), "{next}");
    // A container that runs between two crashes has not outlived the last one.
    world.pod_mut("kv-a-1-0").running = run(60);
    assert!(world.plan().to_string().contains("restart kv-a-1-0"), "{}", world.plan());
    world.pod_mut("kv-a-1-0").running = run(61);
    assert!(world.plan().to_string().contains("restart kv-a-2-0"), "{}", world.plan());
}

#[test]
fn hibernated_nodes_restart_with_the_current_spec() {
    let mut world = World::settled(3);
    world.intent.hibernate = true;
    world.run(50);
    world.lose_quorum();
    world.intent.hibernate = false;
    world.intent.pools[0].inputs = "two".to_owned();
    assert_eq!(world.plan().templates["a"], Template::Declared);
    let mut failed = world.observed.clone();
    failed.templates.get_mut("a").unwrap().update.failed = Some(failure_of_two());
    let template = plan(&world.intent, &failed).templates["a"];
    assert_eq!(template, Template::Current, "a change that has failed is not tried on all nodes");
    world.run(50);
    assert!(world.observed.pods.iter().all(|pod| pod.ready && pod.inputs == "two"));
}

/// Otherwise the next new pod would get an outdated template.
#[test]
fn new_pods_use_the_template_that_all_pods_have() {
    let mut world = World::settled(3);
    world.intent.pools[0].inputs = "two".to_owned();
    world.run_until(50, |step| step.name() == "switch-template");
    world.intent.pools[0].inputs = "one".to_owned();
    world.run(50);
    assert_eq!(world.observed.templates["a"].inputs, "one", "the change was reverted");

    world.intent.pools[0].inputs = "two".to_owned();
    world.run(80);
    let template = world.template_mut("a");
    template.inputs = "one".to_owned();
    template.update.failed = Some(failure_of_two());
    world.run(50);
    let template = &world.observed.templates["a"];
    assert_eq!(
        (template.inputs.as_str(), template.update.failed.as_ref().map(|failed| failed.inputs.as_str())),
        ("two", None),
        "the last pod became ready after all"
    );
}

#[test]
fn a_pod_that_runs_without_becoming_ready_gets_the_last_good_template() {
    let mut world = World::settled(3);
    world.intent.pools[0].inputs = "two".to_owned();
    let template = world.template_mut("a");
    template.update.failed = Some(failure_of_two());
    let pod = world.pod_mut("kv-a-2-0");
    pod.inputs = "two".to_owned();
    pod.ready = false;
    pod.created = 0;
    let plan = world.plan().to_string();
    assert!(plan.contains("restart kv-a-2-0: once it has no leaders and a restart is safe"), "{plan}");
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
        "partition 1 of orders: a new replica on kv-a-1-0",
    );
    let plan = world.plan().to_string();
    let restart = plan.find("restart kv-a");
    let moves = plan.find("start 1 move:");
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
fn a_bad_template_is_rolled_back_while_the_cluster_is_growing() {
    let mut world = World::settled(3);
    world.broken = vec!["bad".to_owned()];
    world.intent.pools[0].inputs = "bad".to_owned();
    world.run_until(50, |step| step.name() == "restart-pod");
    world.intent.pools[0].replicas = 4;
    assert_snapshot!(world.run(80));
    assert_eq!(world.observed.templates["a"].inputs, "one");
}

#[test]
fn a_lost_machine_does_not_block_an_update_of_the_other_pods() {
    let mut world = World::settled(4);
    world.lose("kv-a-3-0", 400);
    world.run_until(50, |step| step.name() == "remove");
    world.pod_mut("kv-a-3-0").deleting = true;
    // The data plane does not confirm that this node was removed.
    world.claim_mut("data-kv-a-3-0").node = Some(id(99));
    world.intent.pools[0].inputs = "two".to_owned();
    assert_snapshot!(world.run(80));
    let changed = world.observed.pods.iter().filter(|pod| pod.ready && pod.inputs == "two").count();
    assert_eq!((changed, world.observed.good_inputs("a").map(String::as_str)), (4, Some("two")));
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
    pod.ready = false;
    pod.unready_since = now - 10;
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
    world.template_mut("a").inputs = "two".to_owned();
    let now = world.observed.now;
    let pod = world.pod_mut("kv-a-1-0");
    pod.inputs = "two".to_owned();
    pod.created = now - 100;
    world.node_mut("kv-a-1-0").leaders = 0;
    world.propose(transfer(id(2)), "partition 1 of orders: leader from kv-a-0-0 to kv-a-1-0");
    assert!(world.plan().to_string().contains("start 1 move:"), "{}", world.plan());
    world.pod_mut("kv-a-1-0").created = now - 700;
    assert!(world.plan().to_string().contains("restart kv-a-2-0"), "{}", world.plan());
}
