//! Which saved data a cluster gets.

use crds::KVCluster;
use placement::ClusterId;
use proto::v1::BackupJob;
use serde_json::{Value, json};
use uuid::Uuid;

use super::world::{World, intent};
use crate::cluster::observed::Predecessor::{self, Absent, Found};
use crate::cluster::plan::{Restore, Step, awaits_restore, restore_state};
use crate::cluster::validate::validate;

const EARLIER: ClusterId = ClusterId(Uuid::from_u128(0xea));
const NEWEST: &str = "restore the newest saved state in s3://own";

/// Declares backups, and this `spec.restore`.
fn declare(world: &mut World, restore: &Value) {
    let cluster = json!({
        "metadata": { "name": "kv", "namespace": "shop", "uid": world.intent.uid.to_string() },
        "spec": { "pools": [{ "name": "a" }], "backup": { "store": "s3://own" }, "restore": restore },
    });
    let valid = validate(&serde_json::from_value::<KVCluster>(cluster).unwrap(), "node:1", None).unwrap();
    world.intent.restore = valid.restore;
    world.intent.settings = valid.runtime_settings;
}

fn new_cluster(predecessor: Predecessor, restore: &Value) -> World {
    let mut world = World::new(intent(3));
    world.observed.predecessor = predecessor;
    declare(&mut world, restore);
    world
}

fn job(world: &mut World) -> &mut BackupJob {
    world.view_mut().job.as_mut().unwrap().job.as_mut().unwrap()
}

/// The step that starts the restore, or the message of the status.
fn decision(world: &World) -> String {
    match restore_state(&world.intent, &world.observed).unwrap() {
        Restore::Due(request) => Step::Restore(Box::new(request)).to_string(),
        Restore::Blocked(why) => format!("blocked: {why}"),
        Restore::Complete(result) => format!("complete: {}", result.unwrap_or_default()),
        other => panic!("nothing is decided: {other:?}"),
    }
}

fn writes_backups(world: &mut World) -> bool {
    world.run(50);
    world.view().settings.keys().any(|name| name.starts_with("backup_"))
}

fn opt_out() -> Value {
    json!({ "mode": "Disabled", "clusterId": intent(3).uid.to_string() })
}

#[test]
fn a_restore_starts_once_when_all_nodes_have_joined() {
    let mut world = new_cluster(Found(EARLIER), &Value::Null);
    let steps = world.run_until(50, |step| matches!(step, Step::Restore(_)));
    assert_eq!(world.view().nodes.len(), 3, "{steps}");
    // Another operator continues.
    let steps = world.run(50);
    assert!(!steps.contains("restore"), "it is running: {steps}");
    assert!(!writes_backups(&mut world));
    assert!(world.view().settings.contains_key("snapshot_bytes_per_second"));

    job(&mut world).ended_ms = 1;
    assert!(world.plan().is_empty(), "a backup would replace the job before its end is recorded");
    assert!(writes_backups(&mut world));
    assert_eq!(world.view().settings["backup_name"].value, "shop/kv");
}

#[test]
fn clients_wait_until_the_restore_has_started_or_is_not_needed() {
    let waits = |world: &World| awaits_restore(&world.intent, &world.observed);
    assert!(!waits(&World::new(intent(3))), "the cluster has no store");

    let mut world = new_cluster(Found(EARLIER), &Value::Null);
    assert!(waits(&world), "no node runs");
    world.run(50);
    assert!(!waits(&world), "the restore runs");

    let mut world = new_cluster(Predecessor::Error("no response".to_owned()), &Value::Null);
    world.run(50);
    assert!(waits(&world), "{}", decision(&world));
    declare(&mut world, &opt_out());
    assert!(!waits(&world), "{}", decision(&world));

    let mut world = World::settled(3);
    world.observed.predecessor = Found(EARLIER);
    declare(&mut world, &Value::Null);
    assert!(!waits(&world), "the cluster has tables: {}", decision(&world));
}

#[test]
fn other_data_than_the_newest_needs_a_confirmation_for_this_cluster() {
    let this = intent(3).uid.to_string();
    let earlier = EARLIER.to_string();
    let error = || Predecessor::Error("no response".to_owned());
    let mut world = World::settled(3);
    world.view_mut().tables.clear();
    for (predecessor, restore, expected) in [
        (Absent, Value::Null, "complete: the cluster has started empty"),
        (Absent, json!({ "store": "s3://own" }), "complete: the cluster has started empty"),
        (Absent, json!({ "store": "s3://other" }), "restore the newest saved state in s3://other"),
        (Absent, json!({ "store": "s3://other", "backup": "b", "clusterId": earlier }), "restore backup b"),
        (Found(EARLIER), Value::Null, NEWEST),
        (Found(EARLIER), json!({ "to": "latest" }), NEWEST),
        (Found(EARLIER), json!({ "to": "monday" }), "blocked: cluster"),
        (Found(EARLIER), json!({ "store": "s3://other" }), "blocked: cluster"),
        (Found(EARLIER), json!({ "mode": "Disabled" }), "blocked: cluster"),
        (Found(EARLIER), json!({ "to": "monday", "clusterId": this }), "restore the state at monday"),
        (Found(EARLIER), opt_out(), "complete: the restore was skipped"),
        (Found(EARLIER), json!({ "to": "monday", "clusterId": earlier }), NEWEST),
        (Found(EARLIER), json!({ "store": "s3://other", "clusterId": earlier }), NEWEST),
        (Found(EARLIER), json!({ "mode": "Disabled", "clusterId": earlier }), NEWEST),
        (error(), Value::Null, "blocked: the search"),
        (error(), json!({ "mode": "Disabled", "clusterId": earlier }), "blocked: the search"),
        (error(), opt_out(), "complete: the restore was skipped"),
    ] {
        world.observed.predecessor = predecessor.clone();
        declare(&mut world, &restore);
        assert!(decision(&world).starts_with(expected), "{predecessor:?}, {restore}: {}", decision(&world));
    }
}

#[test]
fn a_failed_restore_is_repeated_until_it_is_skipped() {
    let mut world = new_cluster(Found(EARLIER), &Value::Null);
    world.run(50);
    let ended_ms = world.observed.now.unsigned_abs() * 1000;
    job(&mut world).ended_ms = ended_ms;
    job(&mut world).failure = "a file is damaged".to_owned();
    world.view_mut().tables = World::settled(3).view().tables.clone();
    assert!(decision(&world).starts_with("blocked: a file is damaged"));
    assert!(world.plan().is_empty(), "a backup would save a part of the data as the newest state");
    world.observed.now += 60;
    assert_eq!(decision(&world), NEWEST);
    declare(&mut world, &opt_out());
    assert!(writes_backups(&mut world));
    declare(&mut world, &Value::Null);
    assert_eq!(decision(&world), "complete: ");
}

#[test]
fn backups_that_are_declared_later_do_not_hide_those_of_a_predecessor() {
    for (predecessor, restore, is_backed_up) in [
        (Absent, Value::Null, true),
        (Found(intent(3).uid), Value::Null, true),
        (Found(EARLIER), Value::Null, false),
        (Found(EARLIER), json!({ "to": "monday", "clusterId": intent(3).uid.to_string() }), false),
        (Found(EARLIER), opt_out(), true),
    ] {
        let mut world = World::settled(3);
        world.observed.predecessor = predecessor.clone();
        declare(&mut world, &restore);
        assert_eq!(writes_backups(&mut world), is_backed_up, "{predecessor:?}, {restore}");
        assert_eq!(world.view().job, None, "tables are never mixed with a backup");
    }
}

#[test]
fn kept_claims_need_no_store_and_only_a_cluster_without_tables_is_restored_again() {
    let mut world = new_cluster(Absent, &Value::Null);
    assert!(writes_backups(&mut world));
    world.view_mut().tables = World::settled(3).view().tables.clone();
    world.observed.recorded.restore_hash = None;
    world.observed.predecessor = Predecessor::Unknown;
    assert_eq!(decision(&world), "complete: ");
    declare(&mut world, &json!({ "to": "monday", "clusterId": intent(3).uid.to_string() }));
    assert!(decision(&world).starts_with("complete: spec.restore changes nothing"));
    world.view_mut().tables.clear();
    assert!(!writes_backups(&mut world));
    assert_eq!(job(&mut world).to, "monday");
}
