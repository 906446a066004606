//! Continues with the last valid spec, so that a mistake in the spec stops neither repairs nor reports.

use std::sync::Arc;

use crds::KVCluster;

use super::notes::Notes;
use super::validate::{InvalidSpec, validate};
use crate::context::Context;
use crate::dataplane::NamespacedName;

/// The cluster with this name, with the spec that is in effect.
pub fn cluster(context: &Context, key: &NamespacedName) -> Option<Arc<KVCluster>> {
    let declared = context.declared_cluster(key)?;
    Some(match validate(&declared, &context.node_image, None) {
        Ok(_) => declared,
        Err(_) => Arc::new(with_recorded_spec(&declared, Notes::cached(&context.caches, &declared))),
    })
}

/// The resource that the operator works with. If its spec is invalid, this has the last valid one, if any,
/// and the mistakes are returned too.
pub async fn effective(
    context: &Context,
    declared: &KVCluster,
) -> kube::Result<(KVCluster, Option<InvalidSpec>)> {
    let Err(invalid) = validate(declared, &context.node_image, None) else {
        return Ok((declared.clone(), None));
    };
    // The cache may still have a spec that is older than the previous one.
    let notes = Notes::current(context, declared).await?;
    Ok((with_recorded_spec(declared, notes), Some(invalid)))
}

fn with_recorded_spec(declared: &KVCluster, notes: Notes) -> KVCluster {
    let mut resource = declared.clone();
    if let Some(spec) = notes.last_valid_spec {
        resource.spec = spec;
    }
    resource
}
