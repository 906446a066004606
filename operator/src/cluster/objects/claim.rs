//! The claim of a node: the volume for its data.

use std::collections::BTreeMap;

use crds::ByteQuantity;
use crds::annotations::{CLUSTER_ID, FIRST_CLAIM};
use k8s_openapi::api::core::v1::{
    PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use placement::ClusterId;

use super::super::annotations::DECLARED_VOLUME;
use super::super::observed::DeclaredVolume;
use super::super::validate::{ValidCluster, ValidPool};
use super::inheritance::inherit;
use super::labels::{self, Labels};
use super::names;

/// The claim of a pod, created before the pod. It has no owner, so that Kubernetes never deletes it
/// together with another object. Its size in bytes may be larger than declared. The label `first`
/// marks the claim on which the cluster is created.
pub fn claim(
    cluster: &ValidCluster,
    pool: &ValidPool,
    ordinal: u32,
    cluster_id: ClusterId,
    size: u64,
    declared: &DeclaredVolume,
    first: bool,
) -> PersistentVolumeClaim {
    let mut all = self::labels(&cluster.name, &pool.spec.name, cluster_id);
    all.extend(first.then(|| (FIRST_CLAIM.to_owned(), "true".to_owned())));
    PersistentVolumeClaim {
        metadata: inherit(
            &cluster.inherited_metadata,
            ObjectMeta {
                name: Some(names::claim(&cluster.name, &pool.spec.name, ordinal)),
                namespace: Some(cluster.namespace.clone()),
                labels: Some(all),
                annotations: Some(annotations(declared)),
                ..ObjectMeta::default()
            },
        ),
        spec: Some(PersistentVolumeClaimSpec {
            volume_attributes_class_name: declared.attributes_class.clone(),
            ..spec(pool, ByteQuantity::from(size).quantity())
        }),
        ..PersistentVolumeClaim::default()
    }
}

/// The annotation that records what the spec declares for a claim.
pub fn annotations(declared: &DeclaredVolume) -> BTreeMap<String, String> {
    // The record has no map, so its serialization cannot fail.
    [(DECLARED_VOLUME.to_owned(), serde_json::to_string(declared).unwrap_or_default())].into()
}

/// The labels of a pool's claims, including the id of the cluster that owns the data.
pub fn labels(cluster: &str, pool: &str, cluster_id: ClusterId) -> Labels {
    let mut all = labels::of_pool(cluster, pool);
    all.insert(CLUSTER_ID.to_owned(), cluster_id.to_string());
    all
}

/// The spec of a claim.
pub(super) fn spec(pool: &ValidPool, size: Quantity) -> PersistentVolumeClaimSpec {
    PersistentVolumeClaimSpec {
        access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
        storage_class_name: pool.spec.storage.storage_class_name.clone(),
        resources: Some(VolumeResourceRequirements {
            requests: Some([("storage".to_owned(), size)].into()),
            limits: None,
        }),
        ..PersistentVolumeClaimSpec::default()
    }
}
