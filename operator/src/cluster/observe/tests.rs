use serde_json::{Value, json};

use super::*;

fn pod(state: &Value, last: &Value, restarts: i32) -> Pod {
    let pod = json!({
        "metadata": { "name": "kv-a-1-0", "uid": "u", "creationTimestamp": "2026-01-01T00:00:00Z", "labels": { POOL: "a" } },
        "spec": { "containers": [{ "name": "node", "resources": { "limits": { "memory": "768Mi" } } }] },
        "status": {
            "phase": "Pending",
            "conditions": [{ "type": "Ready", "status": "False", "lastTransitionTime": "2026-01-01T00:05:00Z" }],
            "containerStatuses": [{
                "name": "node", "image": "", "imageID": "", "ready": false, "restartCount": restarts,
                "state": state, "lastState": last,
            }],
        },
    });
    pod_of("kv", &serde_json::from_value(pod).unwrap()).unwrap()
}

fn pod_problem(state: &Value, last: &Value, restarts: i32) -> (bool, String) {
    let pod = pod(state, last, restarts);
    (pod.never_ran, pod.problem)
}

#[test]
fn the_message_does_not_change_while_the_problem_is_the_same() {
    let waiting =
        |reason: &str, message: &str| json!({ "waiting": { "reason": reason, "message": message } });
    let cause = "rpc error: code = NotFound desc = no such image";
    let first = pod_problem(&waiting("ErrImagePull", cause), &json!({}), 0);
    let detail = format!("Back-off pulling image \"x\": ErrImagePull: {cause}");
    assert_eq!(pod_problem(&waiting("ImagePullBackOff", &detail), &json!({}), 0), first);
    assert_eq!(first, (true, format!("ImagePullBackOff: {cause}")));

    let ended = |time: &str| {
        let line =
            json!({ "timestamp": time, "level": "ERROR", "message": "cannot start", "error": "no file" });
        json!({ "terminated": { "exitCode": 1, "message": format!("{line}\n\ntrilith-node: no file\n") } })
    };
    let problem = "CrashLoopBackOff: it exited with status 1: cannot start: no file; trilith-node: no file";
    let crashed = (false, problem.to_owned());
    assert_eq!(pod_problem(&waiting("CrashLoopBackOff", "back-off 10s"), &ended("1"), 3), crashed);
    assert_eq!(pod_problem(&waiting("CrashLoopBackOff", "back-off 20s"), &ended("2"), 4), crashed);
    let running = json!({ "running": {} });
    assert_eq!(pod_problem(&running, &ended("3"), 4), crashed);
    let once = pod_problem(&running, &ended("3"), 1);
    assert_eq!(once, (false, String::new()), "it restarted once and may be healthy");
}

/// A container that ran from 00:00 to `until`, and was killed because of its memory.
fn out_of_memory(until: &str) -> Value {
    json!({ "terminated": {
        "exitCode": 137, "reason": "OOMKilled",
        "startedAt": "2026-01-01T00:00:00Z", "finishedAt": until,
    } })
}

#[test]
fn too_little_memory_is_named_with_the_limit() {
    let waiting = json!({ "waiting": { "reason": "CrashLoopBackOff" } });
    let (_, problem) = pod_problem(&waiting, &out_of_memory("2026-01-01T00:01:00Z"), 2);
    assert!(problem.starts_with("OOMKilled: it needs more than its memory limit of 768Mi"), "{problem}");
}

#[test]
fn a_container_crashes_until_it_has_run_longer_than_before() {
    let running = json!({ "running": { "startedAt": "2026-01-01T00:02:00Z" } });
    let found = pod(&running, &out_of_memory("2026-01-01T00:01:00Z"), 2);
    let restarted = found.created + 120;
    assert!(found.is_crashing(restarted + 60) && !found.is_crashing(restarted + 61));
    // Its machine may have restarted.
    let found = pod(&running, &out_of_memory("2026-01-01T02:00:00Z"), 2);
    assert!(!found.is_crashing(restarted));
    let backs_off = json!({ "waiting": { "reason": "CrashLoopBackOff" } });
    assert!(pod(&backs_off, &out_of_memory("2026-01-01T00:01:00Z"), 1).is_crashing(restarted + 1_000));
}

#[test]
fn the_status_keeps_what_is_needed_while_no_node_responds() {
    let status = json!({
        "clusterVersion": 2,
        "conditions": [{
            "type": "Available", "status": "Unknown", "reason": "Unreachable", "message": "",
            "lastTransitionTime": "1970-01-01T00:01:00Z",
        }],
        "nodes": [
            { "name": "kv-a-0-0", "id": "00000000-0000-0000-0000-000000000001", "state": "Serving" },
            { "name": "kv-a-1-0", "id": "00000000-0000-0000-0000-000000000002", "state": "Removed" },
            { "name": "kv-a-2-0", "state": "Joining" },
        ],
    });
    let found = recorded(serde_json::from_value(status).unwrap(), &Notes::default());
    assert_eq!((found.cluster_version, found.unavailable_since), (Some(2), Some(60)));
    assert_eq!(found.members.into_values().collect::<Vec<_>>(), ["kv-a-0-0"]);
}

#[test]
fn a_claim_with_a_node_or_a_source_is_restored() {
    let volume = |label: &str, spec: &Value| {
        let claim = json!({
            "metadata": { "name": "data-kv-a-0-0", "labels": { POOL: "a", CLUSTER_ID: "1", label: "2" } },
            "spec": spec,
            "status": { "phase": "Pending" },
        });
        claim_of("kv", &serde_json::from_value(claim).unwrap(), &[]).unwrap().volume
    };
    let new = json!({ "storageClassName": "fast" });
    assert_eq!(volume("team", &new), Volume::Pending);
    assert_eq!(volume(NODE_ID, &new), Volume::Restoring);
    let snapshot = json!({ "dataSource": { "kind": "VolumeSnapshot", "name": "monday" } });
    assert_eq!(volume("team", &snapshot), Volume::Restoring);
    assert_eq!(volume("team", &json!({ "volumeName": "pv-1" })), Volume::Restoring);
}

/// The scheduler only reports that no machine fits.
#[test]
fn a_missing_storage_class_or_zone_is_named() {
    let mut cluster =
        KVCluster::new("kv", crds::KVClusterSpec::of_pools(vec![crds::cluster::Pool::new("a", 1)]));
    let seat = Seat { pool: "a".to_owned(), ordinal: 0 };
    let claim = Claim {
        seat: seat.clone(),
        volume: Volume::Pending,
        missing_class: Some("fsat".to_owned()),
        ..Claim::default()
    };
    let machines =
        [("m1".to_owned(), Machine { zone: "z1".to_owned(), ready: true, ..Machine::default() })].into();
    let missing =
        |cluster: &KVCluster, claims: &[Claim]| missing_requirement(cluster, claims, &machines, &seat);
    assert_eq!(missing(&cluster, &[claim]).as_deref(), Some("there is no storage class \"fsat\""));
    assert_eq!(missing(&cluster, &[]), None);
    cluster.spec.pools[0].zone = Some("z11".to_owned());
    assert_eq!(missing(&cluster, &[]).as_deref(), Some("no machine is in zone \"z11\""));
}

#[test]
fn a_starting_pod_never_ran_but_a_restarting_pod_did() {
    let creating = json!({ "waiting": { "reason": "ContainerCreating" } });
    assert_eq!(pod_problem(&creating, &json!({}), 0), (true, String::new()));
    assert_eq!(pod_problem(&creating, &json!({}), 1), (false, String::new()));
}

#[test]
fn only_image_pull_errors_count_as_waiting_for_the_image() {
    let waits = |reason: &str| pod(&json!({ "waiting": { "reason": reason } }), &json!({}), 0).lacks_image;
    assert!(["ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull"].into_iter().all(waits));
    assert!(!["ContainerCreating", "CrashLoopBackOff", "InvalidImageName"].into_iter().any(waits));
}

#[test]
fn the_timeout_starts_when_a_pod_stops_being_ready() {
    let pod = pod(&json!({ "running": {} }), &json!({}), 0);
    assert_eq!(pod.unready_since - pod.created, 300);
    assert!(!pod.is_overdue(pod.created + 500, 300));
    assert!(pod.is_overdue(pod.created + 600, 300));
}

#[test]
fn seats_are_parsed_from_names_and_ordered_by_number() {
    let seat = |name: &str| names::seat_of_pod("kv", name);
    assert_eq!(seat("kv-zone-1-10-0"), Some(Seat { pool: "zone-1".to_owned(), ordinal: 10 }));
    assert!(seat("kv-a-10-0") > seat("kv-a-2-0"));
    for other in ["kv-a-x-0", "kv-a-0", "kv-a-2-1", "kv2-a-2-0", "kv-a-2-0~7"] {
        assert_eq!(seat(other), None, "{other}");
    }
}

#[test]
fn a_pod_is_fenced_if_its_annotation_names_it() {
    let fenced = |names: &str| {
        let metadata =
            json!({ "name": "kv-a-1-0", "labels": { POOL: "a" }, "annotations": { FENCED: names } });
        let pod = serde_json::from_value(json!({ "metadata": metadata })).unwrap();
        pod_of("kv", &pod).unwrap().fenced
    };
    assert!(fenced("kv-a-1-0") && fenced("kv-a-0-0,kv-a-1-0"));
    assert!(!fenced("") && !fenced("kv-a-10-0"));
}
