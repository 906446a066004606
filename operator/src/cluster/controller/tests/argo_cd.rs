//! The health that Argo CD shows for a cluster after a reconcile.

use crds::annotations::PAUSED;
use v1::problem::Severity;

use super::*;

/// What a case changes in a healthy cluster.
struct Case {
    server: ApiServer,
    admin: FakeAdmin,
    pods: Vec<Pod>,
    claims: Vec<PersistentVolumeClaim>,
    resource: KVCluster,
}

impl Case {
    fn declare(&mut self, field: &str, value: serde_json::Value) {
        let mut spec = serde_json::to_value(&self.resource.spec).unwrap();
        spec[field] = value;
        self.resource.spec = serde_json::from_value(spec).unwrap();
        self.resource.metadata.generation = Some(2);
    }

    fn report(&self, kind: ProblemKind, severity: Severity) {
        let problem = v1::Problem { kind: kind.into(), severity: severity.into(), ..v1::Problem::default() };
        self.admin.script.lock().status.problems.push(problem);
    }
}

async fn health_after(change: impl FnOnce(&mut Case)) -> String {
    let (server, admin, pods, resource, now) = settled(3).await;
    let mut case = Case { claims: claims(&server), server, admin, pods, resource };
    change(&mut case);
    let Case { server, pods, claims, mut resource, admin: _admin } = case;
    // The second reconcile sees the objects that the first one has changed.
    for _ in 0..2 {
        reconcile_at(&resource, &context(&server, pods.clone(), claims.clone()), now).await.unwrap();
        resource.status = serde_json::from_value(server.object(PATH).unwrap()["status"].clone()).unwrap();
    }
    fixtures::health(&resource)
}

#[tokio::test]
async fn a_cluster_that_matches_its_spec_is_healthy() {
    assert_eq!(health_after(|_| {}).await, "Healthy");
    for kind in [ProblemKind::SlowOperations, ProblemKind::BackupFailed] {
        assert_eq!(health_after(|case| case.report(kind, Severity::Warning)).await, "Healthy", "{kind:?}");
    }
    let nothing_to_update = |case: &mut Case| case.declare("updates", json!({ "rollout": "Paused" }));
    assert_eq!(health_after(nothing_to_update).await, "Healthy");
    let moving = |case: &mut Case| {
        let order = placement::Move::Replace {
            partition: placement::PartitionId(1),
            replica: placement::ReplicaId(1),
            from: placement::NodeId(node(0)),
            to: placement::NodeId(node(1)),
        };
        let active = v1::MoveStatus { r#move: Some((&order).into()), ..v1::MoveStatus::default() };
        let mut script = case.admin.script.lock();
        script.status.active_moves = 1;
        script.moves = vec![active];
    };
    assert_eq!(health_after(moving).await, "Healthy");
}

#[tokio::test]
async fn a_cluster_is_progressing_until_its_current_spec_is_applied() {
    let server = ApiServer::default();
    let mut new = resource(3);
    assert_eq!(fixtures::health(&new), "Progressing");
    reconcile_at(&new, &context(&server, Vec::new(), Vec::new()), Timestamp::now()).await.unwrap();
    new.status = serde_json::from_value(server.object(PATH).unwrap()["status"].clone()).unwrap();
    assert_eq!(fixtures::health(&new), "Progressing");

    let (.., mut ready, _) = settled(3).await;
    change_image(&mut ready);
    assert_eq!(fixtures::health(&ready), "Progressing", "the status is that of the previous spec");
    assert_eq!(health_after(|case| change_image(&mut case.resource)).await, "Progressing");
    let stopping = |case: &mut Case| case.declare("hibernate", json!("Enabled"));
    assert_eq!(health_after(stopping).await, "Progressing");
}

#[tokio::test]
async fn a_cluster_that_needs_a_person_is_degraded() {
    let lost_volumes = |case: &mut Case| {
        case.admin.script.lock().status = v1::StatusResponse::default();
        case.claims = case.server.of_kind("persistentvolumeclaims");
    };
    assert_eq!(health_after(lost_volumes).await, "Degraded");
    assert_eq!(health_after(|case| case.report(ProblemKind::NoLeader, Severity::Critical)).await, "Degraded");
    assert_eq!(health_after(|case| case.declare("config", json!({ "data": "/" }))).await, "Degraded");
    let over_quota = |case: &mut Case| {
        case.server.reject(&format!("POST {CLAIMS}"), "exceeded quota");
        case.declare("pools", json!([{ "name": "a", "replicas": 4 }]));
    };
    assert_eq!(health_after(over_quota).await, "Degraded");
    let unreachable_store = |case: &mut Case| {
        case.admin.script.lock().backup_error = Some(tonic::Status::failed_precondition("no response"));
        case.declare("backup", json!({ "store": "s3://company/typo" }));
    };
    assert_eq!(health_after(unreachable_store).await, "Degraded");
}

#[tokio::test]
async fn a_cluster_that_waits_on_purpose_is_suspended() {
    for (value, expected) in [("true", "Suspended"), ("false", "Healthy")] {
        let pause = |case: &mut Case| {
            case.resource.annotations_mut().insert(PAUSED.to_owned(), value.to_owned());
        };
        assert_eq!(health_after(pause).await, expected);
    }
    let hibernated = |case: &mut Case| {
        case.declare("hibernate", json!("Enabled"));
        case.pods.clear();
    };
    assert_eq!(health_after(hibernated).await, "Suspended");
    let closed = json!({ "windows": [{ "days": ["Sunday"], "start": "02:00", "duration": "1h" }] });
    for updates in [closed, json!({ "rollout": "Paused" })] {
        let postponed = |case: &mut Case| {
            case.declare("updates", updates.clone());
            change_image(&mut case.resource);
        };
        assert_eq!(health_after(postponed).await, "Suspended", "{updates}");
    }
}
