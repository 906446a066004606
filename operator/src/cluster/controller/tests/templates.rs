//! The last good template and the image of a cluster are recorded, and used for rollbacks.

use super::*;

/// The template with which all pods are ready is the rollback target, even if another template is
/// declared at the same time.
#[tokio::test]
async fn the_last_good_template_is_recorded_before_it_is_replaced() {
    let (server, admin, mut pods, mut resource, now) = settled(3).await;
    remove_leaders(&admin);
    let good = stored_update(&server).record.good.unwrap();
    // As if it had not been recorded yet.
    server.change(SET, &json!({ "metadata": { "annotations": { UPDATE: "{}" } } }));
    begin_update(&mut resource, &mut pods);
    reconcile_at(&resource, &context(&server, pods, claims(&server)), now).await.unwrap();
    let recorded = stored_update(&server);
    assert_eq!(recorded.record.good, Some(good));
    assert_eq!(stateful_sets::image(&recorded.good_template.unwrap()), Some("trilith-node:1"));
    let image = server.object(SET).unwrap()["spec"]["template"]["spec"]["containers"][0]["image"].clone();
    assert_eq!(image, "trilith-node:2", "the new template is active");
}

#[tokio::test]
async fn the_current_image_is_the_one_that_all_nodes_run() {
    let (server, _admin, pods, mut resource, now) = settled(3).await;
    change_image(&mut resource);
    reconcile_at(&resource, &context(&server, pods, claims(&server)), now).await.unwrap();
    let status = server.object(PATH).unwrap()["status"].clone();
    assert_eq!(status["image"], "trilith-node:2");
    assert_eq!(status["currentImage"], "trilith-node:1");
}

/// The status shows the last declared image, which never ran.
#[tokio::test]
async fn removing_a_bad_image_from_the_spec_restores_the_previous_image() {
    let (server, _admin, pods, mut resource, now) = settled(3).await;
    let image = |server: &ApiServer| server.object(PATH).unwrap()["status"]["image"].clone();
    server.change(PATH, &json!({ "status": { "image": "trilith-node:bad" } }));
    resource.metadata.generation = Some(3);
    resource.status.as_mut().unwrap().image = Some("trilith-node:bad".to_owned());
    let mut context = context(&server, pods, claims(&server));
    "trilith-node:9".clone_into(&mut context.node_image);
    reconcile_at(&resource, &context, now).await.unwrap();
    assert_eq!(image(&server), "trilith-node:1", "the previous image, not the default of the newer operator");
    let template = server.object(SET).unwrap()["spec"]["template"]["spec"].clone();
    assert_eq!(template["containers"][0]["image"], "trilith-node:1");

    // If no node holds data yet, no image has proved good.
    let server = ApiServer::default();
    let mut first = self::resource(2);
    first.spec.image = Some("trilith-node:bad".to_owned());
    reconcile_at(&first, &self::context(&server, Vec::new(), Vec::new()), now).await.unwrap();
    assert_eq!(image(&server), "trilith-node:bad");
    let mut corrected = self::resource(2);
    corrected.metadata.generation = Some(2);
    corrected.status = server.object(PATH).map(|it| serde_json::from_value(it["status"].clone()).unwrap());
    let claims = server.of_kind("persistentvolumeclaims");
    reconcile_at(&corrected, &self::context(&server, Vec::new(), claims), now).await.unwrap();
    assert_eq!(image(&server), "trilith-node:1");
}

#[tokio::test]
async fn an_operator_upgrade_keeps_the_image_of_an_unfinished_deployment() {
    let server = ApiServer::default();
    let now = Timestamp::now();
    reconcile_at(&resource(2), &context(&server, Vec::new(), Vec::new()), now).await.unwrap();
    let mut begun = resource(2);
    begun.status = server.object(PATH).map(|it| serde_json::from_value(it["status"].clone()).unwrap());
    // No claim has a node label yet.
    let mut newer = context(&server, Vec::new(), server.of_kind("persistentvolumeclaims"));
    "trilith-node:9".clone_into(&mut newer.node_image);
    reconcile_at(&begun, &newer, now).await.unwrap();
    assert_eq!(server.object(PATH).unwrap()["status"]["image"], "trilith-node:1");
    let template = server.object(SET).unwrap()["spec"]["template"]["spec"].clone();
    assert_eq!(template["containers"][0]["image"], "trilith-node:1");
}

#[test]
fn a_first_version_that_was_never_healthy_is_dropped_with_the_next_change() {
    let claims = vec![Claim { node: Some(placement::NodeId(node(0))), ..Claim::default() }];
    let found = ClusterState {
        observed: ObservedCluster { claims, ..ObservedCluster::default() },
        ..ClusterState::default()
    };
    let mut resource = resource(3);
    let mut recorded = |generation: i64, version: Option<&str>| {
        resource.metadata.generation = Some(generation);
        resource.status = Some(KVClusterStatus {
            observed_generation: Some(1),
            image: Some("trilith-node:bad".to_owned()),
            version: version.map(str::to_owned),
            ..KVClusterStatus::default()
        });
        recorded_image(&resource, &found)
    };
    assert_eq!(recorded(1, None).as_deref(), Some("trilith-node:bad"), "the spec is unchanged");
    assert_eq!(recorded(2, None), None, "the operator's default applies");
    assert_eq!(
        recorded(2, Some("bad")).as_deref(),
        Some("trilith-node:bad"),
        "all nodes have run this image"
    );
}

#[test]
fn an_image_change_that_reached_some_pools_is_rolled_back_in_all() {
    let set = |image: &str| -> Arc<StatefulSet> {
        let good = json!({ "spec": { "containers": [{ "name": "node", "image": image }] } });
        let set =
            json!({ "metadata": { "annotations": { UPDATE: json!({ "goodTemplate": good }).to_string() } } });
        Arc::new(serde_json::from_value(set).unwrap())
    };
    let first = |pool: &str| Seat { pool: pool.to_owned(), ordinal: 0 };
    let sets = [(first("a"), set("trilith-node:2")), (first("b"), set("trilith-node:1"))].into();
    let claims = vec![Claim { node: Some(placement::NodeId(node(0))), ..Claim::default() }];
    let found = ClusterState {
        sets,
        observed: ObservedCluster { claims, ..ObservedCluster::default() },
        ..ClusterState::default()
    };
    let mut resource = resource(3);
    resource.spec.pools.push(Pool::new("b", 3));
    let mut recorded = |version: &str| {
        let image = Some("trilith-node:2".to_owned());
        let version = Some(version.to_owned());
        resource.status = Some(KVClusterStatus { image, version, ..KVClusterStatus::default() });
        recorded_image(&resource, &found)
    };
    assert_eq!(recorded("1").as_deref(), Some("trilith-node:1"), "all nodes ran this image before");
    assert_eq!(recorded("2").as_deref(), Some("trilith-node:2"), "all nodes run the new image");
}
