//! Pods are restarted for updates and fences, but only while that is safe.

use super::*;
use crate::cluster::plan::Gate;

#[tokio::test]
async fn a_pod_is_restarted_only_when_the_data_plane_allows_it() {
    let (server, admin, mut pods, mut resource, now) = settled(3).await;
    begin_update(&mut resource, &mut pods);
    admin.script.lock().can_restart = v1::CanRestartResponse {
        can_restart: false,
        blocking: vec![4],
        reason: "partition 4 would be without a caught-up quorum".to_owned(),
    };
    remove_leaders(&admin);
    let refused = context(&server, pods.clone(), claims(&server));
    reconcile_at(&resource, &refused, now).await.unwrap();
    let refused = server.take_requests();
    assert!(!refused.contains("DELETE"), "{refused}");

    admin.script.lock().can_restart =
        v1::CanRestartResponse { can_restart: true, ..v1::CanRestartResponse::default() };
    reconcile_at(&resource, &context(&server, pods, claims(&server)), now).await.unwrap();
    let deleted = server.take_requests();
    let deletes = of_verb(&deleted, "DELETE");
    assert_eq!(
        deletes,
        ["DELETE /api/v1/namespaces/shop/pods/kv-a-1-0"],
        "one pod, and not the metadata leader"
    );
}

#[tokio::test]
async fn a_preflight_pod_is_created_before_the_template_changes() {
    let (server, _admin, pods, mut resource, now) = settled(3).await;
    change_image(&mut resource);
    reconcile_at(&resource, &context(&server, pods, claims(&server)), now).await.unwrap();
    let requests = server.take_requests();
    assert!(!requests.contains("DELETE") && !requests.contains("statefulsets"), "{requests}");
    let preflight = server.object(&format!("{PODS}/kv-a-1-preflight")).unwrap();
    assert_eq!(preflight["spec"]["containers"][0]["image"], "trilith-node:2");
}

#[tokio::test]
async fn no_pod_is_stopped_whose_claim_was_just_deleted() {
    for hibernates in [false, true] {
        let (server, admin, mut pods, mut resource, now) = settled(3).await;
        begin_update(&mut resource, &mut pods);
        resource.spec.hibernate = if hibernates { crds::Switch::Enabled } else { crds::Switch::Disabled };
        remove_leaders(&admin);
        admin.script.lock().can_restart.can_restart = true;
        let context = context(&server, pods, claims(&server));
        let deleted = json!({ "metadata": { "deletionTimestamp": "2026-01-02T00:00:00Z" } });
        server.change(&format!("{CLAIMS}/data-kv-a-1-0"), &deleted);
        reconcile_at(&resource, &context, now).await.unwrap();
        assert!(!server.take_requests().contains(&format!("DELETE {PODS}/kv-a-1-0")));
        assert_eq!(server.object(&format!("{SETS}/kv-a-1")).unwrap()["spec"]["replicas"], 1);
        assert!(
            server.object(PATH).unwrap()["status"].to_string().contains("data-kv-a-1-0 is being deleted")
        );
    }
}

#[tokio::test]
async fn a_pod_is_restarted_only_if_its_replacement_is_admitted() {
    let quota =
        |limit| format!("exceeded quota: team, requested: pods=1, used: pods=3, limited: pods={limit}");
    for (why, deletes) in [("violates PodSecurity".to_owned(), 0), (quota(2), 0), (quota(3), 1)] {
        let (server, admin, pods, mut resource, now) = settled(3).await;
        change_image(&mut resource);
        remove_leaders(&admin);
        admin.script.lock().can_restart =
            v1::CanRestartResponse { can_restart: true, ..v1::CanRestartResponse::default() };
        server.reject("DRY-RUN", &why);
        reconcile_at(&resource, &context(&server, pods, claims(&server)), now).await.unwrap();
        assert_eq!(of_verb(&server.take_requests(), "DELETE").len(), deletes, "{why}");
        let is_reported = server.object(PATH).unwrap()["status"]["conditions"].to_string().contains(&why);
        let is_switched = server.object(SET).unwrap()["spec"].to_string().contains("trilith-node:2");
        assert_eq!((is_reported, is_switched), (deletes == 0, deletes == 1), "{why}");
    }
}

#[tokio::test]
async fn a_missing_pod_is_retried_and_reported_with_the_event_about_it() {
    let denied = "the webhook denied the request";
    let unknown = "a dry run admits it";
    for (age, expected) in [(1, denied), (60, unknown)] {
        let (server, _admin, mut pods, mut resource, now) = settled(3).await;
        pods.pop();
        let at = (now - Duration::from_secs(age)).to_string();
        let event = json!({ "metadata": {}, "involvedObject": {}, "message": denied, "lastTimestamp": at });
        server.seed("/api/v1/namespaces/shop/events/failed", &event);
        for seconds in [0, 9, 10, 11] {
            let context = context(&server, pods.clone(), claims(&server));
            reconcile_at(&resource, &context, now + Duration::from_secs(seconds)).await.unwrap();
            resource.status = serde_json::from_value(server.object(PATH).unwrap()["status"].clone()).unwrap();
            let is_retried = stored_update(&server).record.retried_at.is_some();
            assert_eq!(is_retried, seconds >= 10, "after {seconds} s");
        }
        let status = server.object(PATH).unwrap()["status"].to_string();
        assert!(status.contains(&format!("kv-a-2-0 cannot be created: {expected}")), "{age}: {status}");
    }
}

/// Otherwise an eviction could start the process at any time.
#[tokio::test]
async fn a_fence_is_recorded_before_the_pod_is_restarted() {
    let (server, admin, pods, mut resource, now) = settled(3).await;
    remove_leaders(&admin);
    admin.script.lock().can_restart =
        v1::CanRestartResponse { can_restart: true, ..v1::CanRestartResponse::default() };
    resource.metadata.annotations = Some([(FENCED.to_owned(), "kv-a-1-0".to_owned())].into());
    reconcile_at(&resource, &context(&server, pods, claims(&server)), now).await.unwrap();
    let conversation = server.take_requests();
    let recorded = conversation.find(&format!("PATCH {SETS}/kv-a-1"));
    let deleted = conversation.find("DELETE");
    assert!(recorded.is_some() && recorded < deleted, "{conversation}");
    assert_eq!(of_verb(&conversation, "DELETE"), ["DELETE /api/v1/namespaces/shop/pods/kv-a-1-0"]);
    let template = server.object(&format!("{SETS}/kv-a-1")).unwrap()["spec"]["template"]["metadata"].clone();
    assert_eq!(template["annotations"][FENCED], "kv-a-1-0");
}

#[tokio::test]
async fn no_pod_is_restarted_while_it_has_leaders() {
    let (server, admin, mut pods, mut resource, now) = settled(3).await;
    begin_update(&mut resource, &mut pods);
    admin.script.lock().can_restart =
        v1::CanRestartResponse { can_restart: true, ..v1::CanRestartResponse::default() };
    admin.script.lock().leaders_left = 3;
    reconcile_at(&resource, &context(&server, pods.clone(), claims(&server)), now).await.unwrap();
    assert!(of_verb(&server.take_requests(), "DELETE").is_empty());
    let status = server.object(PATH).unwrap()["status"].to_string();
    assert!(status.contains("The node still leads 3 groups."), "{status}");

    // The policy Proceed prefers an election over waiting.
    resource.spec.updates.on_leader_transfer_timeout = crds::cluster::LeaderTransferTimeoutAction::Proceed;
    reconcile_at(&resource, &context(&server, pods, claims(&server)), now).await.unwrap();
    assert_eq!(of_verb(&server.take_requests(), "DELETE").len(), 1);
}

#[tokio::test]
async fn no_pod_is_restarted_while_another_one_terminates() {
    let (server, admin, mut pods, mut resource, now) = settled(3).await;
    begin_update(&mut resource, &mut pods);
    remove_leaders(&admin);
    admin.script.lock().can_restart =
        v1::CanRestartResponse { can_restart: true, ..v1::CanRestartResponse::default() };
    // The cache and the data plane still show the pod as healthy.
    let terminating = json!({ "metadata": { "deletionTimestamp": "2026-01-02T00:00:00Z" } });
    server.change(&format!("{PODS}/kv-a-2-0"), &terminating);
    let context = context(&server, pods, claims(&server));
    let action = reconcile_at(&resource, &context, now).await.unwrap();
    assert_eq!(action, Action::requeue(CONFLICT_RETRY_DELAY));
    let conversation = server.take_requests();
    assert!(of_verb(&conversation, "DELETE").is_empty(), "{conversation}");
    assert!(
        !conversation.contains("event Waiting"),
        "an outdated cache is no problem to report: {conversation}"
    );
}

/// A rollback does not wait for other pods in its plan, and the data plane notices a stop only after some seconds.
#[tokio::test]
async fn the_gate_blocks_any_restart_while_a_node_that_counts_as_alive_is_stopping() {
    let (server, admin, mut pods, resource, now) = settled(3).await;
    remove_leaders(&admin);
    admin.script.lock().can_restart.can_restart = true;
    pods[2].metadata.deletion_timestamp = Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(now));
    server.change(&format!("{PODS}/kv-a-2-0"), &json!(pods[2]));
    let context = context(&server, pods, claims(&server));
    let mut found = observe::objects(&context.caches, &resource, now.as_second());
    let key = caches::namespaced_name(&resource);
    observe::query_data_plane(&context.connections, &key, (None, resource.spec.security.mode), &mut found)
        .await;
    let pod = &found.observed.pods[1];
    let gate =
        Gate::CanRestart { node: placement::NodeId(node(1)), with_leaders: false, single_replica: false };
    let restart =
        Step::RestartPod { pod: pod.name.clone(), uid: pod.uid.clone(), gate, pool: "a".to_owned() };
    let plan = Plan { steps: vec![restart], ..Plan::default() };
    let outcome = Executor::new(&context, &resource, None, &found, &plan).execute().await;
    assert_eq!(outcome.blocked.map(|blocked| blocked.why).as_deref(), Some("kv-a-2-0 is restarting."));
}

/// The status of a pod whose image cannot be pulled.
fn without_image() -> serde_json::Value {
    json!({
        "conditions": [{ "type": "Ready", "status": "False" }],
        "containerStatuses": [{
            "name": "node", "image": "", "imageID": "", "ready": false, "restartCount": 0,
            "state": { "waiting": { "reason": "ImagePullBackOff" } },
        }],
    })
}

#[tokio::test]
async fn a_pod_that_cannot_pull_its_image_is_recreated_with_a_new_pull_secret() {
    let (server, _admin, mut pods, mut resource, now) = settled(3).await;
    pods[1].status = serde_json::from_value(without_image()).unwrap();
    server.change(&format!("{PODS}/kv-a-1-0"), &json!({ "status": without_image() }));
    reconcile_at(&resource, &context(&server, pods.clone(), claims(&server)), now).await.unwrap();
    assert!(of_verb(&server.take_requests(), "DELETE").is_empty(), "a restart would not help yet");

    resource.metadata.generation = Some(2);
    resource.spec.image_pull_secrets = vec![LocalObjectReference { name: "registry".to_owned() }];
    reconcile_at(&resource, &context(&server, pods, claims(&server)), now).await.unwrap();
    assert_eq!(of_verb(&server.take_requests(), "DELETE"), ["DELETE /api/v1/namespaces/shop/pods/kv-a-1-0"]);
    let template = server.object(SET).unwrap()["spec"]["template"]["spec"].clone();
    assert_eq!(template["imagePullSecrets"], json!([{ "name": "registry" }]));
}

/// The status of a pod whose container was killed again and again.
fn out_of_memory() -> serde_json::Value {
    json!({
        "conditions": [{ "type": "Ready", "status": "False" }],
        "containerStatuses": [{
            "name": "node", "image": "", "imageID": "", "ready": false, "restartCount": 3,
            "state": { "waiting": { "reason": "CrashLoopBackOff" } },
            "lastState": { "terminated": { "exitCode": 137, "reason": "OOMKilled" } },
        }],
    })
}

#[tokio::test]
async fn a_crashing_pod_gets_more_memory_although_no_node_responds() {
    let (server, _admin, mut pods, mut resource, now) = settled(3).await;
    for pod in &mut pods {
        pod.status = serde_json::from_value(out_of_memory()).unwrap();
        server.change(&format!("{PODS}/{}", pod.name_any()), &json!({ "status": out_of_memory() }));
    }
    resource.metadata.generation = Some(2);
    let more = json!({ "limits": { "memory": "2Gi" } });
    resource.spec.pools[0].resources = serde_json::from_value(more).unwrap();
    reconcile_at(&resource, &context(&server, pods, claims(&server)), now).await.unwrap();
    assert_eq!(of_verb(&server.take_requests(), "DELETE"), ["DELETE /api/v1/namespaces/shop/pods/kv-a-0-0"]);
    let template = server.object(SET).unwrap()["spec"]["template"]["spec"].clone();
    assert_eq!(template["containers"][0]["resources"]["limits"]["memory"], "2Gi");
    assert!(server.object(PATH).unwrap()["status"].to_string().contains("kv-a-0-0: OOMKilled"));
}

#[tokio::test]
async fn a_pod_that_started_in_the_meantime_is_not_deleted() {
    let (server, _admin, mut pods, mut resource, now) = settled(3).await;
    change_image(&mut resource);
    pods[1].status = serde_json::from_value(without_image()).unwrap();
    reconcile_at(&resource, &context(&server, pods, claims(&server)), now).await.unwrap();
    let conversation = server.take_requests();
    assert!(conversation.contains("GET /api/v1/namespaces/shop/pods/kv-a-1-0"), "{conversation}");
    assert!(of_verb(&conversation, "DELETE").is_empty(), "{conversation}");
}
