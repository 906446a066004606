//! Annotations of `StatefulSets`, and a label of claims, in which the operator stores its state across restarts.

/// The hash of the last inputs with which all pods of the pool were ready.
pub const GOOD_INPUTS: &str = "kv.trilith.dev/good-inputs";
/// The pod template of these inputs, as JSON.
pub const GOOD_TEMPLATE: &str = "kv.trilith.dev/good-template";
/// The newest cluster version with which these pods were ready.
pub const GOOD_CLUSTER_VERSION: &str = "kv.trilith.dev/good-cluster-version";
/// The hash of the inputs with which a pod did not become ready in time.
pub const FAILED_INPUTS: &str = "kv.trilith.dev/failed-inputs";
/// The hash of the image pull settings at that time.
pub const FAILED_PULL: &str = "kv.trilith.dev/failed-pull";
/// Where the pod may run until its node has joined, as JSON.
pub const PLACEMENT: &str = "kv.trilith.dev/placement";
/// The topology spread constraints of the template without that placement, as JSON.
pub const POOL_CONSTRAINTS: &str = "kv.trilith.dev/pool-constraints";
/// When the operator last made the `StatefulSet` retry the creation of pods, in seconds since 1970.
pub const RETRIED_AT: &str = "kv.trilith.dev/retried-at";
/// On a claim: the id of its node, once all replicas have moved off it.
pub const DRAINED_NODE: &str = "kv.trilith.dev/drained-node";
