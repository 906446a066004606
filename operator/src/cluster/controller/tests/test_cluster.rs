//! A cluster that is reconciled several times, while a test changes its surroundings.

use std::collections::BTreeMap;

use crds::conditions::{ConditionType, find_condition};
use k8s_openapi::api::core::v1::Node;
use serde_json::Value;

use super::*;
use crate::cluster::objects::pod::ZONE;

pub struct TestCluster {
    pub server: ApiServer,
    pub admin: FakeAdmin,
    pub pods: Vec<Pod>,
    pub resource: KVCluster,
    machines: BTreeMap<String, Node>,
    now: Timestamp,
}

impl TestCluster {
    /// A healthy cluster with a node in each of these places, written as `MACHINE/ZONE`.
    pub async fn on(places: &[&str]) -> Self {
        let (server, admin, pods, resource, now) = settled(places.len() as i32).await;
        let mut cluster = Self { server, admin, pods, resource, machines: BTreeMap::new(), now };
        for (pod, place) in cluster.pods.iter_mut().zip(places) {
            let (name, zone) = place.split_once('/').unwrap();
            pod.spec.as_mut().unwrap().node_name = Some(name.to_owned());
            let machine = json!({
                "metadata": { "name": name, "labels": { ZONE: zone } },
                "status": { "conditions": [{ "type": "Ready", "status": "True" }] },
            });
            cluster.machines.insert(name.to_owned(), serde_json::from_value(machine).unwrap());
        }
        cluster
    }

    pub async fn in_three_zones() -> Self {
        Self::on(&["m1/z1", "m2/z2", "m3/z3"]).await
    }

    /// Returns the requests to the API server.
    pub async fn reconcile(&mut self) -> String {
        self.reconcile_with(|_| {}).await
    }

    /// The same, after a change of the caches.
    pub async fn reconcile_with(&mut self, change: impl FnOnce(&mut Caches)) -> String {
        let mut claims = claims(&self.server);
        for unused in claims.iter_mut().skip(self.admin.script.lock().status.nodes.len()) {
            unused.labels_mut().remove(NODE_ID);
        }
        let mut context = context(&self.server, self.pods.clone(), claims);
        context.caches.machines = store(self.machines.values().cloned().collect());
        change(&mut context.caches);
        reconcile_at(&self.resource, &context, self.now).await.unwrap();
        self.resource.status = serde_json::from_value(self.status()).unwrap();
        self.server.take_requests()
    }

    /// Nothing has reached a node for an hour. Kubernetes still considers its pod ready.
    pub fn silence(&mut self, ordinal: usize) {
        self.pods[ordinal].status.as_mut().unwrap().pod_ip = None;
        let status = &mut self.admin.script.lock().status;
        status.nodes[ordinal].alive = false;
        status.nodes[ordinal].silence_ms = 3_600_000;
        status.groups_not_fault_tolerant = 1;
    }

    /// Adds the pod of a `StatefulSet`, for which the scheduler finds no machine.
    pub fn add_pending_pod(&mut self, set: &str) {
        let mut pod = self.set(set).unwrap()["spec"]["template"].clone();
        pod["metadata"]["name"] = json!(format!("{set}-0"));
        pod["metadata"]["namespace"] = json!("shop");
        pod["status"] =
            json!({ "conditions": [{ "type": "PodScheduled", "status": "False", "message": "no room" }] });
        self.pods.push(serde_json::from_value(pod).unwrap());
    }

    pub fn set(&self, name: &str) -> Option<Value> {
        self.server.object(&format!("{SETS}/{name}"))
    }

    pub fn status(&self) -> Value {
        self.server.object(PATH).unwrap()["status"].clone()
    }

    /// A condition as `STATUS REASON: MESSAGE`.
    pub fn condition(&self, type_: ConditionType) -> String {
        let found = find_condition(&self.resource.status.as_ref().unwrap().conditions, type_).unwrap();
        format!("{} {}: {}", found.status, found.reason, found.message)
    }
}
