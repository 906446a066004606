//! Keeps the last valid spec in the status, so that a mistake in the spec stops neither repairs nor reports.

use crds::KVCluster;

use super::validate::{Invalid, validate};
use crate::context::Context;
use crate::dataplane::NamespacedName;

/// The cluster with this name, with the spec that is in effect.
pub fn cluster(context: &Context, key: &NamespacedName) -> Option<Box<KVCluster>> {
    let declared = context.declared_cluster(key)?;
    Some(Box::new(effective(&declared, &context.node_image).0))
}

/// The resource that the operator works with. If its spec is invalid, this has the last valid one, if any,
/// and the mistakes are returned too.
pub fn effective(resource: &KVCluster, default_image: &str) -> (KVCluster, Option<Invalid>) {
    let invalid = validate(resource, default_image, None).err();
    let recorded = invalid.as_ref().and_then(|_| resource.status.as_ref()?.last_valid_spec.as_ref());
    let mut effective = resource.clone();
    if let Some(spec) = recorded.and_then(|json| serde_json::from_str(json).ok()) {
        effective.spec = spec;
    }
    (effective, invalid)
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
