//! Annotations and labels in which the operator stores its state across restarts.

use kube::ResourceExt;
use serde::de::DeserializeOwned;

/// On a `StatefulSet`: the state of the update of its pool, as JSON.
pub const UPDATE: &str = "kv.trilith.dev/update";
/// On a `StatefulSet`: what applies only to its node, as JSON.
pub const NODE: &str = "kv.trilith.dev/node";
/// On a claim: what the spec declared when the claim was created or last changed, as JSON.
pub const DECLARED_VOLUME: &str = "kv.trilith.dev/declared-volume";
/// On a claim: the id of its node, once all replicas have moved off it.
pub const DRAINED_NODE: &str = "kv.trilith.dev/drained-node";
/// On a pod: the prefix of a label for each pod that it replaces.
pub const REPLACES: &str = "replaces.kv.trilith.dev/";

/// The record in an annotation of an object, or the empty one.
pub fn record<T: DeserializeOwned + Default>(object: &impl ResourceExt, name: &str) -> T {
    object.annotations().get(name).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
}
