//! Nodes are added and replaced, while the API server rejects requests or the spec is invalid.

use crds::conditions::ConditionType::{Available, Ready, Reconciling, Stalled};

use super::test_cluster::TestCluster;
use super::*;

const BUDGET: &str = "/apis/policy/v1/namespaces/shop/poddisruptionbudgets/kv";

fn writes(requests: &str) -> Vec<&str> {
    requests.lines().filter(|request| !request.starts_with("GET")).collect()
}

fn make_invalid(cluster: &mut TestCluster) {
    cluster.resource.spec.config = serde_json::from_value(json!({ "memory": "1TiB" })).unwrap();
}

fn start_update(cluster: &mut TestCluster) {
    begin_update(&mut cluster.resource, &mut cluster.pods);
    remove_leaders(&cluster.admin);
    cluster.admin.script.lock().can_restart.can_restart = true;
}

#[tokio::test]
async fn the_pod_of_a_dead_node_leaves_the_service() {
    let mut cluster = TestCluster::in_three_zones().await;
    cluster.silence(1);
    cluster.reconcile().await;
    let readiness = [0, 1, 2].map(|ordinal| {
        let pod = cluster.server.object(&format!("{PODS}/kv-a-{ordinal}-0")).unwrap();
        observe::pod_of("kv", &serde_json::from_value(pod).unwrap()).unwrap().ready
    });
    assert_eq!(readiness, [true, false, true]);
}

#[tokio::test]
async fn a_new_pod_is_not_marked_in_place_of_a_dead_one() {
    let mut cluster = TestCluster::in_three_zones().await;
    cluster.silence(1);
    let path = format!("{PODS}/kv-a-1-0");
    cluster.server.change(&path, &json!({ "metadata": { "uid": "another" } }));
    let before = cluster.server.object(&path);
    let requests = cluster.reconcile().await;
    assert!(requests.contains("kv-a-1-0/status") && !requests.contains("StepFailed"), "{requests}");
    assert_eq!(cluster.server.object(&path), before);
}

#[tokio::test]
async fn a_replacement_has_its_placement_until_the_old_pod_is_gone() {
    let mut cluster = TestCluster::in_three_zones().await;
    let is_restricted =
        |cluster: &TestCluster, set| cluster.set(set).unwrap().to_string().contains("DoNotSchedule");
    cluster.silence(1);
    for _ in 0..2 {
        cluster.reconcile().await;
        assert!(is_restricted(&cluster, "kv-a-3") && !is_restricted(&cluster, "kv-a-0"));
    }
    cluster.admin.script.lock().status.nodes.push(node_status(3));
    cluster.reconcile().await;
    assert_eq!(cluster.admin.script.lock().orders, [format!("drain {}", node(1))]);
    cluster.admin.script.lock().status.nodes[1].entry.as_mut().unwrap().set_state(v1::NodeState::Draining);
    assert!(!cluster.reconcile().await.contains("ClearPlacement"));
    cluster.admin.script.lock().status.nodes.remove(1);
    cluster.pods.remove(1);
    assert!(cluster.reconcile().await.contains("ClearPlacement"));
    assert!(!is_restricted(&cluster, "kv-a-3"));
    assert!(!cluster.reconcile().await.contains("ClearPlacement"));
}

#[tokio::test]
async fn pods_are_spread_over_zones_only_if_machines_have_zones() {
    for (places, has_zones) in [(["m1/z1", "m2/z2", "m3/z3"], true), (["m1/", "m2/", "m3/"], false)] {
        let mut cluster = TestCluster::on(&places).await;
        let requests = cluster.reconcile().await;
        let pod = &cluster.set("kv-a-2").unwrap()["spec"]["template"]["spec"];
        let constraints = pod["topologySpreadConstraints"].to_string();
        assert!(constraints.contains("kubernetes.io/hostname"), "{constraints}");
        assert_eq!(constraints.contains("topology.kubernetes.io/zone"), has_zones, "{constraints}");
        assert!(!requests.contains("DELETE"), "{requests}");
    }
}

#[tokio::test]
async fn a_blocked_step_stops_only_the_steps_that_depend_on_it() {
    let server = ApiServer::default();
    server.seed(&format!("{CLAIMS}/data-kv-a-1-0"), &json!({ "metadata": { "name": "data-kv-a-1-0" } }));
    reconcile_at(&resource(3), &context(&server, Vec::new(), Vec::new()), Timestamp::now()).await.unwrap();
    let sets: Vec<String> =
        server.of_kind::<StatefulSet>("statefulsets").iter().map(ResourceExt::name_any).collect();
    assert_eq!(sets, ["kv-a-0", "kv-a-2"]);
    let status = server.object(PATH).unwrap()["status"].to_string();
    assert!(status.contains("data-kv-a-1-0 already exists"), "{status}");
}

/// The `StatefulSet` would create the claim again.
#[tokio::test]
async fn a_claim_is_deleted_only_after_its_stateful_set() {
    let mut cluster = TestCluster::in_three_zones().await;
    cluster.resource.spec.pools[0].replicas = Some(4);
    cluster.reconcile().await;
    cluster.resource.spec.pools[0].replicas = Some(3);
    let deletions = [format!("DELETE {SETS}/kv-a-3"), format!("DELETE {CLAIMS}/data-kv-a-3-0")];
    cluster.server.reject(&deletions[0], "denied");
    assert_eq!(of_verb(&cluster.reconcile().await, "DELETE"), deletions[..1]);
    cluster.server.accept_all();
    assert_eq!(of_verb(&cluster.reconcile().await, "DELETE"), deletions);
}

#[tokio::test]
async fn an_interrupted_change_of_the_template_is_completed_before_a_restart() {
    let mut cluster = TestCluster::in_three_zones().await;
    let changed = |cluster: &TestCluster| {
        ["kv-a-0", "kv-a-1", "kv-a-2"]
            .map(|set| cluster.set(set).unwrap()["spec"].to_string().contains("trilith-node:2"))
    };
    start_update(&mut cluster);
    let patch = format!("PATCH {SETS}/kv-a-1");
    cluster.server.reject(&patch, "denied");
    // The second plan sees the first `StatefulSet`, and has no step for the template.
    for _ in 0..2 {
        let requests = cluster.reconcile().await;
        assert!(!requests.contains("DELETE"), "{requests}");
        assert_eq!(changed(&cluster), [true, false, false]);
    }
    cluster.server.accept_all();
    let requests = cluster.reconcile().await;
    assert_eq!(changed(&cluster), [true; 3]);
    assert!(requests.find(&patch) < requests.find(&format!("DELETE {PODS}/kv-a-1-0")), "{requests}");
}

#[tokio::test]
async fn a_node_that_a_dry_run_rejects_gets_no_objects_and_does_not_stop_an_update() {
    for kind in [CLAIMS, SETS] {
        let mut cluster = TestCluster::in_three_zones().await;
        cluster.server.reject(&format!("DRY-RUN {kind}"), "exceeded quota");
        cluster.resource.spec.pools[0].replicas = Some(4);
        cluster.reconcile().await;
        assert_eq!(
            cluster.condition(Stalled),
            "True ObjectRejected: kv-a-3-0 cannot be created: exceeded quota"
        );
        start_update(&mut cluster);
        assert_eq!(of_verb(&cluster.reconcile().await, "DELETE"), [format!("DELETE {PODS}/kv-a-1-0")]);
        assert_eq!(cluster.set("kv-a-3"), None);
        assert_eq!(claims(&cluster.server).len(), 3);
    }
}

/// Helm would roll a good release back.
#[tokio::test]
async fn a_webhook_that_is_down_delays_a_change_but_does_not_stall_it() {
    let mut cluster = TestCluster::in_three_zones().await;
    cluster.server.fail(&format!("DRY-RUN {PODS}"), "failed calling webhook");
    cluster.resource.spec.pools[0].replicas = Some(4);
    cluster.reconcile().await;
    assert!(cluster.condition(Stalled).starts_with("False"));
    let expected = "True Unreachable: kv-a-3-0 cannot be created: failed calling webhook";
    assert_eq!(cluster.condition(crds::conditions::ConditionType::Reconciling), expected);
    assert_eq!(cluster.set("kv-a-3"), None);
}

#[tokio::test]
async fn repair_status_and_budget_continue_with_the_last_valid_spec() {
    let mut cluster = TestCluster::in_three_zones().await;
    let min_available =
        |cluster: &TestCluster| cluster.server.object(BUDGET).unwrap()["spec"]["minAvailable"].clone();
    change_image(&mut cluster.resource);
    cluster.resource.spec.pools[0].replicas = Some(5);
    make_invalid(&mut cluster);
    assert_eq!(writes(&cluster.reconcile().await), ["POST event Invalid", &format!("PATCH {PATH}/status")]);
    assert!(cluster.condition(Stalled).starts_with("True Invalid"));
    assert_eq!(min_available(&cluster), 2);
    assert!(writes(&cluster.reconcile().await).is_empty());

    cluster.silence(1);
    cluster.reconcile().await;
    assert!(
        cluster.server.object(BUDGET).unwrap()["status"]["disruptedPods"].is_object(),
        "evictions are held"
    );
    assert_eq!(cluster.status()["nodes"][1]["state"], "Lost");
    assert!(cluster.set("kv-a-3").unwrap()["spec"].to_string().contains("trilith-node:1"));
    assert_eq!(cluster.status()["operation"]["kind"], "Repair");
    for (type_, expected) in [(Available, "True"), (Stalled, "True Invalid"), (Ready, "False Invalid")] {
        assert!(cluster.condition(type_).starts_with(expected), "{}", cluster.condition(type_));
    }

    cluster.resource.metadata.generation = Some(3);
    cluster.resource.spec.config.clear();
    cluster.reconcile().await;
    assert_eq!(cluster.status()["pools"][0]["declared"], 5);
}

#[tokio::test]
async fn cached_notes_do_not_bring_back_an_older_spec() {
    let mut cluster = TestCluster::in_three_zones().await;
    let cached = caches(&cluster.server).config_maps;
    cluster.resource.metadata.generation = Some(2);
    cluster.resource.spec.pools[0].replicas = Some(4);
    cluster.reconcile().await;
    cluster.resource.metadata.generation = Some(3);
    make_invalid(&mut cluster);
    let requests = cluster.reconcile_with(|caches| caches.config_maps = cached).await;
    assert!(!requests.contains("DELETE"), "{requests}");
    assert_eq!(cluster.status()["pools"][0]["declared"], 4);
}

#[tokio::test]
async fn the_nodes_of_a_renamed_pool_count_as_ready() {
    let mut cluster = TestCluster::in_three_zones().await;
    cluster.resource.spec.pools[0].name = "b".to_owned();
    cluster.reconcile().await;
    assert!(cluster.set("kv-b-0").is_some());
    assert_eq!(cluster.status()["readyNodes"], "3/3");
}

#[tokio::test]
async fn an_undrain_is_not_reported_as_a_scale_down() {
    let mut cluster = TestCluster::in_three_zones().await;
    cluster.admin.script.lock().status.nodes[2].entry.as_mut().unwrap().set_state(v1::NodeState::Draining);
    cluster.reconcile().await;
    assert_eq!(cluster.status()["operation"]["kind"], "Rebalance");
    assert!(cluster.condition(Reconciling).starts_with("False Idle"));
}
