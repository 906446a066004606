//! The `StatefulSet` of a node. Kubernetes starts and restarts its pod. The operator decides when the pod is
//! replaced by one with a newer template.
//!
//! Each node has its own, because a `StatefulSet` can only give up its last pod.

use crds::annotations::ORDINAL;
use k8s_openapi::api::apps::v1::{
    StatefulSet, StatefulSetPersistentVolumeClaimRetentionPolicy, StatefulSetSpec, StatefulSetUpdateStrategy,
};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use placement::ClusterId;

use super::super::validate::{ValidCluster, ValidPool};
use super::inheritance::inherit;
use super::{claim, labels, names, owned_metadata};

/// The parameters of a `StatefulSet` that do not follow from the spec.
#[derive(Debug, Clone, PartialEq)]
pub struct StatefulSetParams {
    /// The id of the cluster, for the labels of its claims.
    pub cluster_id: ClusterId,
    /// The number of the node in its pool.
    pub ordinal: u32,
    /// The number of pods: 1, or 0 during hibernation.
    pub replicas: u32,
    /// The claim template in the existing `StatefulSet`, which is immutable. The claims themselves can
    /// grow, and may belong to an earlier `KVCluster`.
    pub claim_template: Option<PersistentVolumeClaim>,
    /// The pod template: that of the current spec, or an earlier one.
    pub template: PodTemplateSpec,
}

/// The `StatefulSet` of a node.
pub fn stateful_set(cluster: &ValidCluster, pool: &ValidPool, params: &StatefulSetParams) -> StatefulSet {
    let name = names::stateful_set(&cluster.name, &pool.spec.name, params.ordinal);
    let with_ordinal = |mut labels: labels::Labels| {
        labels.insert(ORDINAL.to_owned(), params.ordinal.to_string());
        labels
    };
    let mut template = params.template.clone();
    // An earlier template has inherited from an earlier spec.
    template.metadata = template.metadata.map(|metadata| inherit(&cluster.inherited_metadata, metadata));
    let metadata = template.metadata.get_or_insert_default();
    metadata.labels = Some(with_ordinal(metadata.labels.take().unwrap_or_default()));
    let keep = || Some("Retain".to_owned());
    StatefulSet {
        metadata: inherit(
            &cluster.inherited_metadata,
            ObjectMeta {
                labels: Some(with_ordinal(labels::of_pool(&cluster.name, &pool.spec.name))),
                ..owned_metadata(cluster, name)
            },
        ),
        spec: Some(StatefulSetSpec {
            replicas: Some(i32::try_from(params.replicas).unwrap_or(i32::MAX)),
            selector: labels::selector(with_ordinal(labels::pods_of_pool(&cluster.name, &pool.spec.name))),
            service_name: Some(names::nodes_service(&cluster.name)),
            // Otherwise a pod that is not ready could delay a change of the replicas.
            pod_management_policy: Some("Parallel".to_owned()),
            update_strategy: Some(StatefulSetUpdateStrategy {
                type_: Some("OnDelete".to_owned()),
                rolling_update: None,
            }),
            // Only the operator deletes claims, after the data plane has confirmed that they are
            // unused.
            persistent_volume_claim_retention_policy: Some(StatefulSetPersistentVolumeClaimRetentionPolicy {
                when_deleted: keep(),
                when_scaled: keep(),
            }),
            template,
            volume_claim_templates: Some(vec![claim_template(cluster, pool, params)]),
            ..StatefulSetSpec::default()
        }),
        ..StatefulSet::default()
    }
}

/// The operator creates claims before their pods. Kubernetes uses this template only if a claim was
/// deleted.
fn claim_template(
    cluster: &ValidCluster,
    pool: &ValidPool,
    params: &StatefulSetParams,
) -> PersistentVolumeClaim {
    let mut template = PersistentVolumeClaim {
        metadata: inherit(
            &cluster.inherited_metadata,
            ObjectMeta {
                name: Some(names::DATA.to_owned()),
                labels: Some(claim::labels(&cluster.name, &pool.spec.name, params.cluster_id)),
                ..ObjectMeta::default()
            },
        ),
        spec: Some(claim::spec(pool, pool.spec.storage.size.quantity())),
        ..PersistentVolumeClaim::default()
    };
    // Only the fields that can differ are copied: the API server adds defaults for others.
    if let Some(present) = &params.claim_template {
        template.metadata.labels.clone_from(&present.metadata.labels);
        template.metadata.annotations.clone_from(&present.metadata.annotations);
        if let (Some(spec), Some(present)) = (&mut template.spec, &present.spec) {
            spec.resources.clone_from(&present.resources);
            spec.storage_class_name.clone_from(&present.storage_class_name);
        }
    }
    template
}
