//! A new cluster restores its backups.

use super::*;

#[tokio::test]
async fn a_new_cluster_is_ready_once_its_backup_is_restored() {
    let (server, admin, pods, mut resource, now) = settled(1).await;
    let restore = json!({ "store": "s3://company/backups" });
    resource.spec.restore = Some(serde_json::from_value(restore).unwrap());
    let mut seen = Vec::new();
    for ended_ms in [0, 0, 5_000] {
        if let Some(last) = &mut admin.script.lock().status.job {
            last.job.as_mut().unwrap().ended_ms = ended_ms;
        }
        let context = context(&server, pods.clone(), claims(&server));
        reconcile_at(&resource, &context, now).await.unwrap();
        resource.status = server.object(PATH).map(|it| serde_json::from_value(it["status"].clone()).unwrap());
        let conditions = &resource.status.as_ref().unwrap().conditions;
        let ready = conditions.iter().find(|condition| condition.type_ == "Ready").unwrap();
        seen.push(format!("{} {}", ready.status, ready.reason));
    }
    assert_eq!(seen, ["False Restoring", "False Restoring", "True AsDeclared"]);
    assert_eq!(admin.script.lock().orders, ["restore s3://company/backups"]);
    // A later backup replaces the job of the restore.
    admin.script.lock().status.job = None;
    let context = context(&server, pods, claims(&server));
    reconcile_at(&resource, &context, now).await.unwrap();
    assert_eq!(admin.script.lock().orders.len(), 1);
}

#[tokio::test]
async fn a_cluster_starts_empty_only_if_its_store_responds_and_has_no_predecessor() {
    let (server, admin, pods, mut resource, now) = settled(1).await;
    // Returns whether the cluster is ready, and whether it writes backups.
    let mut apply = async |store: &str| {
        resource.spec.backup = Some(serde_json::from_value(json!({ "store": store })).unwrap());
        for _ in 0..3 {
            let context = context(&server, pods.clone(), claims(&server));
            reconcile_at(&resource, &context, now).await.unwrap();
            resource.status = serde_json::from_value(server.object(PATH).unwrap()["status"].clone()).unwrap();
        }
        let conditions = &resource.status.as_ref().unwrap().conditions;
        let ready = conditions.iter().find(|condition| condition.type_ == "Ready").unwrap();
        let settings = admin.script.lock().settings.clone();
        (ready.reason.clone(), settings.iter().flat_map(|status| &status.set).any(|set| set.value == store))
    };
    admin.script.lock().backup_error = Some(tonic::Status::failed_precondition("the store does not respond"));
    assert_eq!(apply("s3://company/typo").await, ("RestoreFailed".to_owned(), false));
    assert!(server.events().contains(&"Warning RestoreFailed".to_owned()));
    let status: KVClusterStatus =
        serde_json::from_value(server.object(PATH).unwrap()["status"].clone()).unwrap();
    let degraded = status.conditions.iter().find(|condition| condition.type_ == "Degraded").unwrap();
    assert_eq!((degraded.status.as_str(), degraded.reason.as_str()), ("True", "RestoreFailed"));
    admin.script.lock().backup_error = None;
    assert_eq!(apply("s3://company/typo").await, ("AsDeclared".to_owned(), true));

    admin.script.lock().predecessor = Some(node(7));
    assert_eq!(apply("s3://company/backups").await, ("Restoring".to_owned(), false));
    admin.script.lock().status.job.as_mut().unwrap().job.as_mut().unwrap().ended_ms = 1;
    assert_eq!(apply("s3://company/backups").await, ("AsDeclared".to_owned(), true));
    assert_eq!(admin.script.lock().orders, ["restore s3://company/backups"]);
    assert!(server.object(PATH).unwrap()["status"].to_string().contains("0 items of 0 tables as of"));
}

/// The status of such a pod does not say why it does not start.
#[tokio::test]
async fn a_missing_secret_of_the_backup_store_is_reported() {
    let (server, _, mut pods, mut resource, now) = settled(1).await;
    let backup = json!({ "store": "s3://company/backups", "credentials": "s3" });
    resource.spec.backup = Some(serde_json::from_value(backup).unwrap());
    pods[0].status = Some(serde_json::from_value(json!({ "phase": "Pending" })).unwrap());
    for is_missing in [true, false] {
        let context = context(&server, pods.clone(), claims(&server));
        reconcile_at(&resource, &context, now).await.unwrap();
        let status = server.object(PATH).unwrap()["status"].to_string();
        assert_eq!(status.contains("there is no Secret"), is_missing, "{status}");
        server.seed(&format!("{SECRETS}/s3"), &json!({ "metadata": { "name": "s3" } }));
    }
}
