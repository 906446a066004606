//! Keeps the last valid spec in the status, so that a mistake in the spec stops neither repairs nor reports.

use std::sync::Arc;

use crds::KVCluster;
use kube::{Api, ResourceExt};

use super::validate::{InvalidSpec, validate};
use crate::context::Context;
use crate::dataplane::NamespacedName;

/// The cluster with this name, with the spec that is in effect.
pub fn cluster(context: &Context, key: &NamespacedName) -> Option<Arc<KVCluster>> {
    let declared = context.declared_cluster(key)?;
    Some(match validate(&declared, &context.node_image, None) {
        Ok(_) => declared,
        Err(_) => Arc::new(with_recorded_spec(Arc::unwrap_or_clone(declared))),
    })
}

/// The resource that the operator works with. If its spec is invalid, this has the last valid one, if any,
/// and the mistakes are returned too.
pub async fn effective(
    context: &Context,
    declared: &KVCluster,
) -> kube::Result<(KVCluster, Option<InvalidSpec>)> {
    let mut resource = declared.clone();
    let Err(invalid) = validate(declared, &context.node_image, None) else { return Ok((resource, None)) };
    // The cached status may still lack the record of the previous spec, which would then be overwritten with
    // an older one.
    let status = declared.status.as_ref();
    if status.is_some_and(|status| status.observed_generation != declared.metadata.generation) {
        let api: Api<KVCluster> =
            Api::namespaced(context.client.clone(), &declared.namespace().unwrap_or_default());
        let current = api.get_opt(&declared.name_any()).await?.and_then(|current| current.status);
        resource.status = current.or(resource.status);
    }
    Ok((with_recorded_spec(resource), Some(invalid)))
}

/// The record of a valid spec. It names the size of each pool, which can also depend on an annotation.
pub fn record(resource: &KVCluster) -> Option<String> {
    let mut spec = resource.spec.clone();
    for pool in &mut spec.pools {
        pool.replicas = Some(resource.replicas_of(pool));
    }
    spec.replicas = resource.scaled_pool().map(|pool| resource.replicas_of(pool));
    serde_json::to_string(&spec).ok()
}

/// The resource with the spec that its status has recorded, if any.
pub fn with_recorded_spec(mut resource: KVCluster) -> KVCluster {
    let recorded = resource.status.as_ref().and_then(|status| status.last_valid_spec.as_ref());
    if let Some(spec) = recorded.and_then(|json| serde_json::from_str(json).ok()) {
        resource.spec = spec;
    }
    resource
}
