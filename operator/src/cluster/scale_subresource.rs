//! Keeps `spec.replicas`, the field of the scale subresource, equal to the size of the scaled pool.
//!
//! The API server cannot serve the subresource without the field, and an autoscaler computes from its
//! value. Planning does not wait for this: [`KVCluster::replicas_of`] is the same before and after it.

use crds::KVCluster;
use crds::annotations::SCALED;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};

use crate::runtime::objects::MANAGER;

/// Writes the declared size to the fields that have another one.
pub async fn synchronize(client: &Client, resource: &KVCluster) -> kube::Result<()> {
    let Some(operations) = json_patch(resource) else { return Ok(()) };
    let patch = Patch::<()>::Json(serde_json::from_value(operations).map_err(kube::Error::SerdeError)?);
    let api: Api<KVCluster> = Api::namespaced(client.clone(), &resource.namespace().unwrap_or_default());
    let params = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    match api.patch(&resource.name_any(), &params, &patch).await {
        // The resource was changed or deleted in the meantime, which triggers the next reconcile.
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
        patched => patched.map(drop),
    }
}

/// The operations that set both fields and their record at once. None: they are equal.
fn json_patch(resource: &KVCluster) -> Option<Value> {
    let pool = resource.scaled_pool()?;
    let index = resource.spec.pools.iter().position(|other| other.name == pool.name)?;
    let replicas = resource.replicas_of(pool);
    let set = |path: &str, value: Value| json!({ "op": "add", "path": path, "value": value });
    let mut operations = Vec::new();
    if resource.spec.replicas != Some(replicas) {
        operations.push(set("/spec/replicas", json!(replicas)));
    }
    // A pool without the field must not get it: `kubectl apply` replaces the whole list of pools.
    if pool.replicas.is_some_and(|own| own != replicas) {
        operations.push(set(&format!("/spec/pools/{index}/replicas"), json!(replicas)));
    }
    let mut annotations = resource.annotations().clone();
    annotations.insert(SCALED.to_owned(), format!("{}={replicas}", pool.name));
    if annotations != *resource.annotations() {
        operations.push(set("/metadata/annotations", json!(annotations)));
    }
    if operations.is_empty() {
        return None;
    }
    operations.push(set("/metadata/resourceVersion", json!(resource.resource_version())));
    Some(operations.into())
}
