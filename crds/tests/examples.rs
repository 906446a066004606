//! The samples in `examples/` and the resources of all releases use only fields that the types know.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

use std::path::Path;

use crds::annotations::COPY_OF;
use crds::{KVBackup, KVCluster, KVTable, KVUser};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::ResourceExt as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Whether every field of `given` is unchanged in `kept`, after a round trip through the types.
fn contains(given: &Value, kept: &Value) -> bool {
    match (given, kept) {
        (Value::Object(given), Value::Object(kept)) => {
            given.iter().all(|(name, value)| kept.get(name).is_some_and(|kept| contains(value, kept)))
        }
        (Value::Array(given), Value::Array(kept)) => {
            given.len() == kept.len() && given.iter().zip(kept).all(|(given, kept)| contains(given, kept))
        }
        _ => given == kept,
    }
}

fn round_trip<T: DeserializeOwned + Serialize>(given: &Value) -> T {
    let read: T = serde_json::from_value(given.clone()).unwrap();
    let kept = serde_json::to_value(&read).unwrap();
    assert!(contains(given, &kept), "the types drop or change a field:\n{given:#}\n{kept:#}");
    read
}

fn documents(file: &str) -> Vec<Value> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples").join(file);
    let text = std::fs::read_to_string(path).unwrap();
    serde_yaml::Deserializer::from_str(&text).map(|document| Value::deserialize(document).unwrap()).collect()
}

fn sample(file: &str) -> (KVCluster, KVTable) {
    let documents = documents(file);
    let [cluster, table] = documents.as_slice() else { panic!("{file} has a cluster and a table") };
    (round_trip(cluster), round_trip(table))
}

#[test]
fn samples_use_only_known_fields() {
    for file in ["smallest.yaml", "three-zones.yaml", "development.yaml", "eks/cluster.yaml"] {
        let (cluster, table) = sample(file);
        assert_eq!(Some(&table.spec.cluster), cluster.metadata.name.as_ref(), "{file}");
        assert!(table.spec.replicas <= cluster.nodes(), "{file}");
    }
    let user: KVUser = round_trip(&documents("user.yaml")[0]);
    let (cluster, _) = sample("smallest.yaml");
    assert_eq!(Some(user.spec.cluster), cluster.metadata.name);
    let user: KVUser = round_trip(&documents("service-account.yaml")[1]);
    assert!(!user.spec.authentication.is_default());
    let celery = documents("celery/trilith.yaml");
    round_trip::<KVCluster>(&celery[0]);
    round_trip::<KVTable>(&celery[1]);
    round_trip::<KVUser>(&celery[2]);
}

#[test]
fn the_resources_of_all_releases_are_readable_and_valid() {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../e2e/fixtures");
    let releases = std::fs::read_dir(fixtures.join("releases")).unwrap();
    for folder in
        releases.map(|release| release.unwrap().path()).filter(|path| path.is_dir()).chain([fixtures])
    {
        // An absolute path replaces the folder of the examples.
        let resources = documents(folder.join("resources.yaml").to_str().unwrap());
        for definition in crds::definitions::all() {
            let kind = definition.spec.names.kind.as_str();
            let schema = serde_json::to_value(&definition.spec.versions[0].schema).unwrap();
            for resource in resources.iter().filter(|resource| resource["kind"] == kind) {
                let stored = match kind {
                    "KVBackup" => serde_json::to_value(round_trip::<KVBackup>(resource)),
                    "KVCluster" => serde_json::to_value(round_trip::<KVCluster>(resource)),
                    "KVTable" => serde_json::to_value(round_trip::<KVTable>(resource)),
                    "KVUser" => serde_json::to_value(round_trip::<KVUser>(resource)),
                    _ => panic!("add the kind {kind} to this test"),
                };
                let stored = stored.unwrap();
                let validator = kube_cel::Validator::new();
                if let Err(errors) = validator.validate(&schema["openAPIV3Schema"], &stored, Some(&stored)) {
                    panic!("the {kind} of {} is invalid: {errors}", folder.display());
                }
            }
        }
    }
}

#[test]
fn the_autoscaler_fits_the_smallest_cluster() {
    let autoscaler: HorizontalPodAutoscaler = round_trip(&documents("autoscaler.yaml")[0]);
    let spec = serde_json::to_value(autoscaler.spec).unwrap();
    let (cluster, table) = sample("smallest.yaml");
    assert_eq!(spec["scaleTargetRef"]["name"].as_str(), cluster.metadata.name.as_deref());
    assert!(spec["minReplicas"].as_i64() >= Some(table.spec.replicas.into()));
    // Each apply of the manifest would undo what the autoscaler has set.
    assert!(
        documents("smallest.yaml")[0]["spec"]["replicas"].is_null()
            && cluster.spec.pools[0].replicas.is_none()
    );
}

#[test]
fn the_secret_of_the_team_accepts_the_copy_of_its_user() {
    let documents = documents("other-namespace.yaml");
    let user: KVUser = round_trip(&documents[0]);
    let secret: Secret = round_trip(&documents[1]);
    assert_eq!(
        (secret.name_any(), secret.namespace()),
        (user.secret_name(), user.spec.secret.copy_to.clone())
    );
    assert_eq!(secret.annotations()[COPY_OF], format!("{}/{}", user.namespace().unwrap(), user.name_any()));
}

#[test]
fn the_files_for_eks_belong_together() {
    let (cluster, _) = sample("eks/cluster.yaml");
    let class: StorageClass = round_trip(&documents("eks/storage-class.yaml")[0]);
    assert_eq!(class.metadata.name, cluster.spec.pools[0].storage.storage_class_name);
}

#[test]
fn unknown_fields_are_detected() {
    let given = serde_json::json!({ "metadata": { "name": "a" }, "spec": { "cluster": "a", "ttl": "1h" } });
    let kept = serde_json::to_value(serde_json::from_value::<KVTable>(given.clone()).unwrap()).unwrap();
    assert!(!contains(&given, &kept));
}
